//! The routes of the peer port. Statuses, headers and texts are etcd's, since etcd members depend
//! on them.
//!
//! Paths below `/raft` go to [`raft_intake`], all others to
//! [`MemberApi`](crate::member_api::MemberApi).

use std::sync::Arc;

use http::{Request, StatusCode};
use hyper::body::Incoming;
use raftpb::MemberId;
use servemux::Found;

use crate::raft_intake;
use crate::request::number_in;
use crate::response::{Answer, PeerBody, text};
use crate::sender::{OTHER_MEMBER, Sender};
use crate::transport::Shared;
use crate::version::header;

/// Answers a request on the peer port, and counts it if it is rejected.
pub(crate) async fn answer(
    shared: Arc<Shared>,
    sender: Sender,
    request: Request<Incoming>,
) -> Answer {
    let answer = dispatch(&shared, sender, request).await;
    let status = answer.status();
    if status.is_client_error() || status.is_server_error() {
        *shared.rejected.lock().entry(status.as_u16()).or_default() += 1;
    }
    answer
}

async fn dispatch(shared: &Arc<Shared>, sender: Sender, request: Request<Incoming>) -> Answer {
    let path = match servemux::find(&request) {
        Found::Path(path) => path,
        Found::Moved(redirect) => return redirect.map(|body| PeerBody::Whole(Some(body))),
    };
    let stream_of = path.strip_prefix("/raft/stream/").and_then(|rest| rest.split_once('/'));
    let claims = [
        number_in(request.headers(), header::SERVER_FROM).map(MemberId),
        stream_of.and_then(|(_, id)| MemberId::from_hex(id)),
    ];
    if !claims.into_iter().flatten().all(|id| sender.may_be(shared, id)) {
        // Not 403, at which an etcd member stops.
        return text(StatusCode::UNAUTHORIZED, OTHER_MEMBER);
    }
    let api = &shared.member_api;
    match path.as_str() {
        "/raft" => raft_intake::post_message(shared, sender, request).await,
        "/raft/snapshot" => raft_intake::post_snapshot(shared, sender, request).await,
        "/raft/probing" => raft_intake::probing(),
        "/members" => api.members(request.method()),
        "/quorate/membership" => api.membership(request).await,
        "/quorate/disks" => api.test_disks(request.method()).await,
        "/members/hashkv" => api.hash_kv(request).await,
        "/leases" | "/leases/internal" => api.leases(request).await,
        "/downgrade/enabled" => api.downgrade_enabled(request.method()).await,
        "/version" => api.version(request.method()),
        other => {
            if let Some(rest) = other.strip_prefix("/raft/stream/") {
                raft_intake::stream(shared, &request, rest)
            } else if let Some(id) = other.strip_prefix("/members/promote/") {
                api.promote(&request, id).await
            } else {
                text(StatusCode::NOT_FOUND, "404 page not found")
            }
        }
    }
}
