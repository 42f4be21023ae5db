//! The handlers of the peer port that are not raft: members, hashes, leases and versions.
//!
//! Each decodes a request, calls the member through [`PeerApi`], and encodes the result as etcd
//! does. None uses the peers or the streams of the transport.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{HeaderValue, Method, Request, StatusCode, header as names};
use hyper::body::Incoming;
use raftpb::MemberId;
use serde::Deserialize;

use crate::config::ClusterId;
use crate::leases;
use crate::request::{Unread, allow, number_in, read_body};
use crate::response::{Answer, Refused, json, put, refuse, text, whole, with_cluster_id};
use crate::traits::{BoxFuture, HashKv, PeerApi, Question, Refusal};
use crate::version::{CLUSTER_ID_MISMATCH, header};

/// The body of a request about leases or hashes. etcd: 64 KiB for leases, no limit for hashes.
pub const REQUEST_BYTES_MAX: usize = 64 << 10;

/// Serves a [`PeerApi`] over HTTP.
pub(crate) struct MemberApi {
    pub(crate) api: Arc<dyn PeerApi>,
    pub(crate) cluster_id: ClusterId,
    /// The longest pause within the body of a request.
    pub(crate) read_timeout: Duration,
}

#[derive(Deserialize)]
struct HashKvRequest {
    #[serde(default)]
    revision: i64,
}

impl MemberApi {
    /// `GET /members`
    pub(crate) fn members(&self, method: &Method) -> Answer {
        if let Err(refused) = allow(method, Method::GET) {
            return *refused;
        }
        with_cluster_id(self.cluster_id, members_json(self.api.members()))
    }

    /// `POST /members/promote/{id}`
    pub(crate) async fn promote(&self, request: &Request<Incoming>, id: &str) -> Answer {
        if let Err(refused) = allow(request.method(), Method::POST) {
            return *refused;
        }
        let answer = match id.parse::<u64>() {
            Err(_) => {
                let refusal = format!("member {id} not found in cluster");
                text(StatusCode::NOT_FOUND, &refusal)
            }
            Ok(id) => {
                let token = request.headers().get(names::AUTHORIZATION);
                let token = token.and_then(|token| token.to_str().ok()).map(str::to_owned);
                match self.api.promote(MemberId(id), token).await {
                    Ok(members) => members_json(members),
                    Err(refusal) => refused(&refusal),
                }
            }
        };
        with_cluster_id(self.cluster_id, answer)
    }

    /// `POST /quorate/membership`
    pub(crate) async fn membership(&self, request: Request<Incoming>) -> Answer {
        self.post_json(request, |api, body| api.membership(body)).await
    }

    /// `POST /quorate/repair`
    pub(crate) async fn repair(&self, request: Request<Incoming>) -> Answer {
        self.post_json(request, |api, body| api.repair(body)).await
    }

    /// The POST of a [`Question`].
    pub(crate) async fn answer(&self, question: Question, request: Request<Incoming>) -> Answer {
        self.post_json(request, |api, body| api.answer(question, body)).await
    }

    /// A request of a Quorate member of this cluster, whose JSON the member reads itself.
    async fn post_json(
        &self,
        request: Request<Incoming>,
        handle: impl FnOnce(&dyn PeerApi, Bytes) -> BoxFuture<'static, Result<Bytes, Refusal>>,
    ) -> Answer {
        if let Err(refused) = allow(request.method(), Method::POST) {
            return *refused;
        }
        let theirs = request.headers().get(header::CLUSTER_ID);
        let ours = self.cluster_id.to_string();
        if theirs.map(HeaderValue::as_bytes) != Some(ours.as_bytes()) {
            return text(StatusCode::PRECONDITION_FAILED, CLUSTER_ID_MISMATCH);
        }
        let body = match self.read_request(request).await {
            Ok(body) => body,
            Err(refused) => return *refused,
        };
        let answer = match handle(self.api.as_ref(), body).await {
            Ok(answer) => json(answer),
            Err(refusal) => refused(&refusal),
        };
        with_cluster_id(self.cluster_id, answer)
    }

    /// `POST /quorate/disks`
    pub(crate) async fn test_disks(&self, method: &Method) -> Answer {
        if let Err(refused) = allow(method, Method::POST) {
            return *refused;
        }
        let answer = match self.api.test_disks().await {
            Ok(errors) => json(serde_json::json!({ "errors": errors }).to_string().into()),
            Err(refusal) => refused(&refusal),
        };
        with_cluster_id(self.cluster_id, answer)
    }

    /// `GET /members/hashkv`
    pub(crate) async fn hash_kv(&self, request: Request<Incoming>) -> Answer {
        if let Err(refused) = allow(request.method(), Method::GET) {
            return *refused;
        }
        let theirs = request.headers().get(header::CLUSTER_ID);
        let theirs = theirs.map(HeaderValue::as_bytes).unwrap_or_default();
        let ours = self.cluster_id.to_string();
        if !theirs.is_empty() && theirs != ours.as_bytes() {
            return text(StatusCode::PRECONDITION_FAILED, CLUSTER_ID_MISMATCH);
        }
        let body = match self.read_request(request).await {
            Ok(body) => body,
            Err(refused) => return *refused,
        };
        let Ok(asked) = serde_json::from_slice::<HashKvRequest>(&body) else {
            return text(StatusCode::BAD_REQUEST, "error unmarshalling request");
        };
        match self.api.hash_kv(asked.revision).await {
            Ok(hash) => with_cluster_id(self.cluster_id, json(hash_kv_json(&hash).into())),
            Err(refusal) => refused(&refusal),
        }
    }

    /// `POST /leases` and `POST /leases/internal`
    pub(crate) async fn leases(&self, request: Request<Incoming>) -> Answer {
        if request.method() != Method::POST {
            return text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
        }
        let internal = servemux::percent_decode(request.uri().path()) == "/leases/internal";
        let auth_version = number_in(request.headers(), header::AUTH_VERSION);
        let body = match self.read_request(request).await {
            Ok(body) => body,
            Err(refused) => return *refused,
        };
        let unreadable = || text(StatusCode::BAD_REQUEST, "error unmarshalling request");
        let answered = if internal {
            let Some((lease, keys)) = leases::read_time_to_live(body) else {
                return unreadable();
            };
            let answered = self.api.lease_time_to_live(lease, keys).await;
            answered.map(leases::time_to_live_answer)
        } else {
            let Some(lease) = leases::read_renew(body) else {
                return unreadable();
            };
            let answered = self.api.lease_renew(lease, auth_version).await;
            answered.map(|ttl| leases::renew_answer(lease, ttl))
        };
        match answered {
            Ok(body) => {
                let mut answer = whole(StatusCode::OK, body);
                put(answer.headers_mut(), "content-type", "application/protobuf");
                answer
            }
            Err(refusal) => refused(&refusal),
        }
    }

    /// `GET /downgrade/enabled?serving`
    pub(crate) async fn check_serving(&self, method: &Method) -> Answer {
        if self.api.is_fit_for_clients() {
            return self.downgrade_enabled(method).await;
        }
        let text = "this member is out of service, or its disk is slow";
        let refusal = Refusal::text(StatusCode::SERVICE_UNAVAILABLE, text);
        with_cluster_id(self.cluster_id, refused(&refusal))
    }

    /// `GET /downgrade/enabled`
    pub(crate) async fn downgrade_enabled(&self, method: &Method) -> Answer {
        if let Err(refused) = allow(method, Method::GET) {
            return *refused;
        }
        let answer = match self.api.downgrade_enabled().await {
            Ok(enabled) => {
                let mut answer = whole(StatusCode::OK, enabled.to_string());
                put(answer.headers_mut(), "content-type", "text/plain");
                answer
            }
            Err(refusal) => refused(&refusal),
        };
        with_cluster_id(self.cluster_id, answer)
    }

    /// `GET /version`
    pub(crate) fn version(&self, method: &Method) -> Answer {
        match allow(method, Method::GET) {
            Ok(()) => json(self.api.version()),
            Err(refused) => *refused,
        }
    }

    async fn read_request(&self, request: Request<Incoming>) -> Result<Bytes, Refused> {
        let read =
            read_body(request.into_body(), REQUEST_BYTES_MAX, self.read_timeout, |_| true).await;
        read.map_err(|unread| match unread {
            Unread::TooLarge => refuse(StatusCode::PAYLOAD_TOO_LARGE, "request body too large"),
            Unread::Refused | Unread::Broken(_) => {
                refuse(StatusCode::BAD_REQUEST, "error reading body")
            }
        })
    }
}

fn members_json(members: Bytes) -> Answer {
    let mut line = BytesMut::from(&members[..]);
    line.extend_from_slice(b"\n");
    json(line.freeze())
}

/// Zero fields are omitted, as in Go; the header is always present.
fn hash_kv_json(hash: &HashKv) -> String {
    let mut body = match hash.revision {
        0 => "{\"header\":{}".to_owned(),
        revision => format!("{{\"header\":{{\"revision\":{revision}}}"),
    };
    for (name, value) in [
        ("hash", i64::from(hash.hash)),
        ("compact_revision", hash.compact_revision),
        ("hash_revision", hash.hash_revision),
    ] {
        if value != 0 {
            body.push_str(&format!(",\"{name}\":{value}"));
        }
    }
    body.push('}');
    body
}

fn refused(refusal: &Refusal) -> Answer {
    if refusal.json {
        json_message(refusal.status, &refusal.text)
    } else {
        text(refusal.status, &refusal.text)
    }
}

fn json_message(status: StatusCode, message: &str) -> Answer {
    let body = serde_json::json!({ "message": message }).to_string();
    let mut answer = json(body.into());
    *answer.status_mut() = status;
    answer
}
