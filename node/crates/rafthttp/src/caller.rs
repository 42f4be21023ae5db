//! What a task needs to send raft's requests to a peer in the name of this member.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue, Request};

use crate::client::Client;
use crate::config::Config;
use crate::error::Error;
use crate::traits::Raft;
use crate::url::PeerUrl;
use crate::version::header;

/// One kind of requests: streams, posted messages or snapshots. Each kind has its own client.
pub(crate) struct Caller {
    pub(crate) config: Arc<Config>,
    /// Receives the messages of streams, and the rejections by peers.
    pub(crate) raft: Arc<dyn Raft>,
    pub(crate) client: Client,
    identity: HeaderMap,
}

impl Caller {
    /// Fails if this member's peer URLs are not valid in a header.
    pub(crate) fn new(
        config: Arc<Config>,
        raft: Arc<dyn Raft>,
        client: Client,
    ) -> Result<Caller, Error> {
        Ok(Caller { identity: identity(&config)?, config, raft, client })
    }

    /// Sets the headers that identify this member.
    pub(crate) fn identify(&self, headers: &mut HeaderMap, url: &PeerUrl) {
        headers.clone_from(&self.identity);
        if let Ok(host) = HeaderValue::try_from(url.authority()) {
            headers.insert(http::header::HOST, host);
        }
    }

    /// A POST with etcd's headers, for messages and snapshots.
    pub(crate) fn post_request<B>(
        &self,
        url: &PeerUrl,
        path: &'static str,
        content_type: &'static str,
        body: B,
    ) -> Request<B> {
        let mut request = Request::new(body);
        *request.method_mut() = http::Method::POST;
        *request.uri_mut() = http::Uri::from_static(path);
        let headers = request.headers_mut();
        self.identify(headers, url);
        headers.insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static(content_type));
        request
    }
}

fn identity(config: &Config) -> Result<HeaderMap, Error> {
    let mut headers = HeaderMap::new();
    let urls = config.peer_urls.join(",");
    let values = [
        (header::SERVER_FROM, config.member_id.to_string()),
        (header::SERVER_VERSION, config.server_version.to_string()),
        (header::MIN_CLUSTER_VERSION, config.min_cluster_version.to_string()),
        (header::CLUSTER_ID, config.cluster_id.to_string()),
        (header::PEER_URLS, urls.clone()),
    ];
    for (name, value) in values {
        let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| Error::BadUrl {
            url: urls.clone(),
            reason: "it cannot be put into a header",
        })?;
        headers.insert(name, value);
    }
    if config.process != 0 {
        let process = HeaderValue::try_from(format!("{:x}", config.process))
            .expect("hexadecimal digits are a valid header");
        headers.insert(header::PROCESS, process);
    }
    Ok(headers)
}
