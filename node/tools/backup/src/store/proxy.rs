//! Keeps the requests for an identity away from an HTTP proxy.
//!
//! A metadata service answers for the machine that calls it, so a proxy would return its own
//! identity or none, and would see the credentials. All these services use plain HTTP. The token
//! services on the internet use TLS, and are reached through the proxy, as the store is.

use std::time::Duration;

use async_trait::async_trait;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use object_store::{ClientConfigKey, ClientOptions, Error};
use reqwest::Url;

use super::READ_TIMEOUT;

/// That of the library for a metadata service, which most machines lack.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Connector {
    store: Option<Url>,
}

impl Connector {
    /// `endpoint` is that of the store, unless it is the provider's own.
    pub(super) fn new(endpoint: Option<&str>) -> Self {
        Self { store: endpoint.and_then(|url| Url::parse(url).ok()) }
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient, Error> {
        let usual = ReqwestConnector::default().connect(options)?;
        if options.get_config_value(&ClientConfigKey::AllowHttp).as_deref() != Some("true") {
            return Ok(usual);
        }
        let direct = reqwest::Client::builder()
            .no_proxy()
            .tls_certs_only([])
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT)
            .build()
            .map_err(|error| Error::Generic { store: "HTTP", source: error.into() })?;
        let direct = HttpClient::new(direct);
        Ok(HttpClient::new(Router { store: self.store.clone(), usual, direct }))
    }
}

#[derive(Debug)]
struct Router {
    store: Option<Url>,
    usual: HttpClient,
    direct: HttpClient,
}

#[async_trait]
impl HttpService for Router {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_for_identity = Url::parse(&request.uri().to_string()).is_ok_and(|url| {
            url.scheme() == "http" && self.store.as_ref().map(Url::origin) != Some(url.origin())
        });
        let client = if is_for_identity { &self.direct } else { &self.usual };
        client.execute(request).await
    }
}
