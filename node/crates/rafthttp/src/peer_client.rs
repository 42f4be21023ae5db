//! Single requests to a peer: version, members, promotion, hash, leases.
//!
//! They need no [`crate::Transport`], so that a member can also use them before it joins.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Uri};
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use jiff::Timestamp;
use prost::Message as _;
use raftpb::{MemberId, Message, MessageType};
use serde::Deserialize;

use crate::client::{Client, Resend, Whole, read_whole};
use crate::config::{ClusterId, Config, Limits, Timeouts};
use crate::error::{Error, chain};
use crate::leases;
use crate::peer_status::is_from_cluster;
use crate::probe;
use crate::traits::{Duplex, HashKv, LeaseTimeToLive, Question};
use crate::tunnel;
use crate::url::PeerUrl;
use crate::version::header;

/// The response of `/version`. `cluster` may be `not_decided`, `storage` may be `unknown`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct Versions {
    /// The version that the member announces.
    #[serde(rename = "etcdserver", default)]
    pub server: String,
    /// The version that the cluster agreed on.
    #[serde(rename = "etcdcluster", default)]
    pub cluster: String,
    /// The version of the data on disk; empty from members before 3.6.
    #[serde(default)]
    pub storage: String,
    /// The version of Quorate; only from Quorate members.
    #[serde(default)]
    pub quorate: Option<String>,
    /// `--max-learners`; only from Quorate members.
    #[serde(default, rename = "maxLearners")]
    pub max_learners: Option<usize>,
}

#[derive(Deserialize)]
struct DisksAnswer {
    errors: Vec<String>,
}

/// A client for the peer port, cheap to clone.
#[derive(Clone)]
pub struct PeerClient {
    client: Client,
    within: Duration,
    answer_bytes_max: usize,
}

impl PeerClient {
    /// A client with the transport's timeouts, limits and TLS settings.
    pub fn new(timeouts: &Timeouts, limits: &Limits, tls: &tls::Connector) -> PeerClient {
        PeerClient {
            client: Client::for_requests(timeouts, tls),
            within: timeouts.ask,
            answer_bytes_max: limits.answer_bytes_max,
        }
    }

    /// Returns the same client with another timeout for each request.
    pub fn within(&self, within: Duration) -> PeerClient {
        PeerClient { within, ..self.clone() }
    }

    /// `GET /version` of a member, at the first of its URLs that answers. Returns the error of the
    /// last one.
    pub async fn version(&self, urls: &[String]) -> Result<Versions, Error> {
        let mut last = Error::NoUrl { what: "the version request" };
        for url in urls {
            match self.get(url, "/version").await {
                Ok((_, answer)) => match read_json(url, "/version", &answer.body) {
                    Ok(versions) => return Ok(versions),
                    Err(error) => last = error,
                },
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// `GET /members` at one URL: the cluster ID, and the members as etcd's JSON array.
    pub async fn members(&self, url: &str) -> Result<(Bytes, ClusterId), Error> {
        let (requested_url, answer) = self.get(url, "/members").await?;
        let theirs = text_header(&answer, header::CLUSTER_ID);
        let id = theirs.and_then(ClusterId::from_hex).ok_or_else(|| Error::Unreadable {
            url: requested_url,
            reason: format!("its X-Etcd-Cluster-ID is {theirs:?}, expected a hexadecimal ID"),
        })?;
        Ok((answer.body, id))
    }

    /// Checks whether the process that listens at a URL is this member of this cluster. It sends a
    /// raft message without effect (etcd ignores local messages from a peer) that only this member
    /// accepts; with `process`, only the Quorate process with that [`Config::process`].
    pub async fn is_member(
        &self,
        url: &str,
        cluster: ClusterId,
        id: MemberId,
        process: Option<u64>,
    ) -> Result<bool, Error> {
        const PATH: &str = "/raft";
        let peer = PeerUrl::parse(url)?;
        let message = Message {
            msg_type: MessageType::MsgBeat.into(),
            from: id.0,
            to: id.0,
            ..Message::default()
        };
        let body = Bytes::from(message.encode_to_vec());
        let mut request = request(&peer, Method::POST, PATH, body)?;
        let config = Config::new(id, cluster, Vec::new());
        let versions = [
            (header::SERVER_VERSION, config.server_version),
            (header::MIN_CLUSTER_VERSION, config.min_cluster_version),
        ];
        let ids =
            [(header::SERVER_FROM, id.to_string()), (header::CLUSTER_ID, cluster.to_string())];
        let versions = versions.map(|(name, version)| (name, version.to_string()));
        let process = process.map(|process| (header::PROCESS, format!("{process:x}")));
        for (name, value) in ids.into_iter().chain(versions).chain(process) {
            let value = HeaderValue::try_from(value).expect("digits and dots are a valid header");
            request.headers_mut().insert(name, value);
        }
        let answer = self.once(&peer, PATH, request).await?;
        Ok(answer.status == http::StatusCode::NO_CONTENT
            && is_from_cluster(&answer.headers, cluster))
    }

    /// Returns by how many milliseconds a member's clock is ahead of this one's (negative: behind).
    /// The real difference may be larger by up to the round-trip time.
    pub async fn clock_drift_ms(&self, url: &str) -> Result<i64, Error> {
        let began = std::time::Instant::now();
        let (requested_url, answer) = self.get(url, probe::PATH).await?;
        let now = Timestamp::now();
        let rtt = began.elapsed();
        let theirs = probe::time_in(&answer.body)
            .map_err(|reason| Error::Unreadable { url: requested_url, reason })?;
        Ok(probe::drift_ms(theirs, now, rtt))
    }

    /// `POST /members/promote/<id>` at the leader. Returns the new members as JSON. `token` is the
    /// client's, if it has one. The leader's errors are [`Error::Status`]: 404 unknown member, 408
    /// timeout, 412 not a learner or not in sync (see its text).
    pub async fn promote(
        &self,
        url: &str,
        id: MemberId,
        token: Option<&str>,
    ) -> Result<Bytes, Error> {
        let path = format!("/members/promote/{}", id.0);
        let peer = PeerUrl::parse(url)?;
        let mut request = request(&peer, Method::POST, &path, Bytes::new())?;
        if let Some(token) = token {
            let token = HeaderValue::from_str(token).map_err(|_| Error::Unreadable {
                url: peer.with(&path),
                reason: "the token cannot be put into a header".to_owned(),
            })?;
            let headers = request.headers_mut();
            headers.insert(http::header::AUTHORIZATION, token);
        }
        // On a new connection, since it must not be sent twice.
        let answer = self.once(&peer, &path, request).await?;
        expect_ok(&peer, &path, &answer)?;
        Ok(answer.body)
    }

    /// `POST /quorate/membership` at a Quorate leader. It is sent once: after any error except
    /// [`Error::Unreachable`] and [`Error::Status`] it is unknown whether the leader has processed
    /// it.
    pub async fn membership(
        &self,
        url: &str,
        cluster: ClusterId,
        body: Bytes,
    ) -> Result<Bytes, Error> {
        self.post_json(url, "/quorate/membership", cluster, body).await
    }

    /// `POST /quorate/repair`. [`Error::Status`]: 404 from etcd and from earlier versions.
    pub async fn repair(&self, url: &str, cluster: ClusterId, body: Bytes) -> Result<Bytes, Error> {
        self.post_json(url, "/quorate/repair", cluster, body).await
    }

    /// Posts a question. [`Error::Status`]: 404 from etcd and from earlier versions.
    pub async fn ask(
        &self,
        url: &str,
        cluster: ClusterId,
        question: Question,
        body: Bytes,
    ) -> Result<Bytes, Error> {
        self.post_json(url, question.path(), cluster, body).await
    }

    /// Opens a tunnel, see `tunnel.rs`. Also returns whether it has TLS.
    pub async fn tunnel(
        &self,
        url: &str,
        content: &[u8],
    ) -> Result<(Box<dyn Duplex>, bool), Error> {
        let peer = PeerUrl::parse(url)?;
        let mut request = request(&peer, Method::GET, tunnel::PATH, Bytes::new())?;
        tunnel::ask(&mut request, content);
        let opened = async {
            let url = peer.with(tunnel::PATH);
            let answer = self.client.send_once(&peer, request).await?;
            let status = answer.status();
            if status != http::StatusCode::SWITCHING_PROTOCOLS {
                let limit = self.answer_bytes_max;
                let body = read_whole(answer.into_body(), limit, &peer, tunnel::PATH).await?;
                let body = String::from_utf8_lossy(&body).trim_end().to_owned();
                return Err(Error::Status { url, status: status.as_u16(), body });
            }
            let upgraded = hyper::upgrade::on(answer).await;
            upgraded.map_err(|error| Error::Broken { url, reason: chain(&error) })
        };
        let upgraded = Box::pin(self.in_time(&peer, tunnel::PATH, opened)).await?;
        Ok((Box::new(TokioIo::new(upgraded)), peer.is_tls()))
    }

    async fn post_json(
        &self,
        url: &str,
        path: &'static str,
        cluster: ClusterId,
        body: Bytes,
    ) -> Result<Bytes, Error> {
        let peer = PeerUrl::parse(url)?;
        let mut request = request(&peer, Method::POST, path, body)?;
        let headers = request.headers_mut();
        let json = HeaderValue::from_static("application/json");
        headers.insert(http::header::CONTENT_TYPE, json);
        let id = HeaderValue::try_from(cluster.to_string())
            .expect("hexadecimal digits are a valid header");
        headers.insert(header::CLUSTER_ID, id);
        let answer = self.once(&peer, path, request).await?;
        expect_ok(&peer, path, &answer)?;
        Ok(answer.body)
    }

    /// `POST /quorate/disks` at the first URL of a member that answers. Returns the errors of its
    /// disks. [`Error::Status`]: 404 from etcd.
    pub async fn test_disks(&self, urls: &[String]) -> Result<Vec<String>, Error> {
        const PATH: &str = "/quorate/disks";
        let mut last = Error::NoUrl { what: "the test of the disks" };
        for url in urls {
            let peer = PeerUrl::parse(url)?;
            let request = request(&peer, Method::POST, PATH, Bytes::new())?;
            match self.once(&peer, PATH, request).await {
                Ok(answer) => {
                    expect_ok(&peer, PATH, &answer)?;
                    let tested: DisksAnswer = read_json(url, PATH, &answer.body)?;
                    return Ok(tested.errors);
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// `GET /members/hashkv`: the hash at a revision. [`Error::Status`]: 400 with the store's error
    /// (compacted, future revision), 412 for another cluster.
    pub async fn hash_kv(
        &self,
        url: &str,
        cluster: ClusterId,
        revision: i64,
    ) -> Result<HashKv, Error> {
        const PATH: &str = "/members/hashkv";
        let peer = PeerUrl::parse(url)?;
        let body = match revision {
            0 => "{}".to_owned(),
            revision => format!("{{\"revision\":{revision}}}"),
        };
        let mut request = request(&peer, Method::GET, PATH, body.into())?;
        let headers = request.headers_mut();
        let json = HeaderValue::from_static("application/json");
        headers.insert(http::header::CONTENT_TYPE, json);
        let id = HeaderValue::try_from(cluster.to_string())
            .expect("hexadecimal digits are a valid header");
        headers.insert(header::CLUSTER_ID, id);
        let answer = self.exchange(&peer, PATH, request).await?;
        expect_ok(&peer, PATH, &answer)?;
        let response: HashKvAnswer = read_json(url, PATH, &answer.body)?;
        Ok(HashKv {
            revision: response.header.unwrap_or_default().revision,
            hash: response.hash,
            compact_revision: response.compact_revision,
            hash_revision: response.hash_revision,
        })
    }

    /// `GET /downgrade/enabled` of a member, at the first of its URLs that answers.
    pub async fn downgrade_enabled(&self, urls: &[String]) -> Result<bool, Error> {
        const PATH: &str = "/downgrade/enabled";
        let mut last = Error::NoUrl { what: "the downgrade request" };
        for url in urls {
            match self.get(url, PATH).await {
                Ok((requested_url, answer)) => match &answer.body[..] {
                    b"true" => return Ok(true),
                    b"false" => return Ok(false),
                    other => {
                        let response = String::from_utf8_lossy(&other[..other.len().min(100)]);
                        last = Error::Unreadable {
                            url: requested_url,
                            reason: format!("{response:?}, expected true or false"),
                        };
                    }
                },
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Succeeds if a member serves a linearizable read, and is fit for more clients. Every version of
    /// etcd and Quorate makes that read for this path; etcd ignores the query.
    pub async fn check_serving(&self, url: &str) -> Result<(), Error> {
        self.get(url, "/downgrade/enabled?serving").await.map(drop)
    }

    /// `POST /leases` at the leader: renews a lease; returns its time to live in seconds.
    /// [`Error::Status`]: 404 if there is no such lease, 408 if the leader has not applied its log
    /// yet, 409 if it runs Quorate and has newer users or roles than `auth_version`.
    pub async fn lease_renew(
        &self,
        url: &str,
        lease: i64,
        auth_version: Option<u64>,
    ) -> Result<i64, Error> {
        const PATH: &str = "/leases";
        let (requested_url, body) =
            self.post_lease(url, PATH, leases::renew_request(lease), auth_version).await?;
        match leases::read_renew_answer(body) {
            Ok((id, ttl)) if id == lease => Ok(ttl),
            Ok((id, _)) => Err(Error::Unreadable {
                url: requested_url,
                reason: format!("it has lease {id:x}, expected {lease:x}"),
            }),
            Err(error) => Err(Error::Unreadable { url: requested_url, reason: error.to_string() }),
        }
    }

    /// `POST /leases/internal` at the leader. [`Error::Status`]: 404 if there is no such lease;
    /// retry after 408 and 500.
    pub async fn lease_time_to_live(
        &self,
        url: &str,
        lease: i64,
        keys: bool,
    ) -> Result<LeaseTimeToLive, Error> {
        const PATH: &str = "/leases/internal";
        let body = leases::time_to_live_request(lease, keys);
        let (requested_url, body) = self.post_lease(url, PATH, body, None).await?;
        let unreadable = |reason: String| Error::Unreadable { url: requested_url, reason };
        match leases::read_time_to_live_answer(body) {
            Ok(Some(answer)) if answer.id == lease => Ok(answer),
            Ok(Some(answer)) => {
                Err(unreadable(format!("it has lease {:x}, expected {lease:x}", answer.id)))
            }
            Ok(None) => Err(unreadable("it is empty".to_owned())),
            Err(error) => Err(unreadable(error.to_string())),
        }
    }

    async fn post_lease(
        &self,
        url: &str,
        path: &'static str,
        body: Bytes,
        auth_version: Option<u64>,
    ) -> Result<(String, Bytes), Error> {
        let peer = PeerUrl::parse(url)?;
        let mut request = request(&peer, Method::POST, path, body)?;
        let protobuf = HeaderValue::from_static("application/protobuf");
        let headers = request.headers_mut();
        headers.insert(http::header::CONTENT_TYPE, protobuf);
        if let Some(version) = auth_version {
            let version = HeaderValue::try_from(format!("{version:x}"));
            headers.insert(
                header::AUTH_VERSION,
                version.expect("hexadecimal digits are a valid header"),
            );
        }
        // A renewal may arrive twice, so a connection may be reused.
        let answer = self.exchange(&peer, path, request).await?;
        expect_ok(&peer, path, &answer)?;
        Ok((peer.with(path), answer.body))
    }

    /// A GET that expects 200. Also returns the whole URL, for error texts.
    async fn get(&self, url: &str, path: &'static str) -> Result<(String, Whole), Error> {
        let peer = PeerUrl::parse(url)?;
        let request = request(&peer, Method::GET, path, Bytes::new())?;
        let answer = self.once(&peer, path, request).await?;
        expect_ok(&peer, path, &answer)?;
        Ok((peer.with(path), answer))
    }

    /// Sends the request on a new connection.
    async fn once(
        &self,
        peer: &PeerUrl,
        path: &str,
        request: Request<Full<Bytes>>,
    ) -> Result<Whole, Error> {
        let requested_url = async {
            let answer = self.client.send_once(peer, request).await?;
            let (head, body) = answer.into_parts();
            let limit = self.answer_bytes_max;
            let body = read_whole(body, limit, peer, path).await?;
            Ok(Whole { status: head.status, headers: head.headers, body })
        };
        Box::pin(self.in_time(peer, path, requested_url)).await
    }

    /// Sends the request on an idle connection if possible. It may arrive twice.
    async fn exchange(
        &self,
        peer: &PeerUrl,
        path: &str,
        request: Request<Full<Bytes>>,
    ) -> Result<Whole, Error> {
        let requested_url =
            self.client.exchange(peer, request, Resend::Always, self.answer_bytes_max);
        Box::pin(self.in_time(peer, path, requested_url)).await
    }

    /// Callers box this future, because the tasks of all client requests contain theirs.
    async fn in_time<T>(
        &self,
        peer: &PeerUrl,
        path: &str,
        requested_url: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::time::timeout(self.within, requested_url)
            .await
            .map_err(|_| Error::Timeout { url: peer.with(path), waited: self.within })?
    }
}

#[derive(Deserialize)]
struct HashKvAnswer {
    #[serde(default)]
    header: Option<AnswerHeader>,
    #[serde(default)]
    hash: u32,
    #[serde(default)]
    compact_revision: i64,
    #[serde(default)]
    hash_revision: i64,
}

#[derive(Default, Deserialize)]
struct AnswerHeader {
    #[serde(default)]
    revision: i64,
}

fn request(
    peer: &PeerUrl,
    method: Method,
    path: &str,
    body: Bytes,
) -> Result<Request<Full<Bytes>>, Error> {
    let bad = || Error::BadUrl { url: peer.with(path), reason: "it cannot be put into a request" };
    let mut request = Request::new(Full::new(body));
    *request.method_mut() = method;
    *request.uri_mut() = path.parse::<Uri>().map_err(|_| bad())?;
    let host = HeaderValue::try_from(peer.authority()).map_err(|_| bad())?;
    request.headers_mut().insert(http::header::HOST, host);
    Ok(request)
}

fn expect_ok(peer: &PeerUrl, path: &str, answer: &Whole) -> Result<(), Error> {
    if answer.status == http::StatusCode::OK {
        return Ok(());
    }
    let body = &answer.body[..answer.body.len().min(1000)];
    Err(Error::Status {
        url: peer.with(path),
        status: answer.status.as_u16(),
        body: String::from_utf8_lossy(body).trim_end().to_owned(),
    })
}

fn read_json<T: for<'de> Deserialize<'de>>(url: &str, path: &str, body: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(body).map_err(|error| Error::Unreadable {
        url: format!("{url}{path}"),
        reason: error.to_string(),
    })
}

fn text_header<'a>(answer: &'a Whole, name: &str) -> Option<&'a str> {
    answer.headers.get(name)?.to_str().ok()
}
