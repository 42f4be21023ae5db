//! The routes of the peer port. Statuses, headers and texts are etcd's, since etcd members depend
//! on them.
//!
//! Paths below `/raft` go to [`raft_intake`], all others to [`MemberApi`].

use std::collections::BTreeMap;
use std::sync::Arc;

use http::{Request, StatusCode};
use hyper::body::Incoming;
use parking_lot::Mutex;
use raftpb::MemberId;
use servemux::Found;

use crate::member_api::MemberApi;
use crate::peers::Peers;
use crate::raft_intake::{self, RaftIntake};
use crate::repair::{self, RepairInbox};
use crate::request::number_in;
use crate::response::{Answer, PeerBody, text};
use crate::sender::{OTHER_MEMBER, Sender};
use crate::traits::Question;
use crate::tunnel;
use crate::version::header;

/// The handlers of the peer port.
pub(crate) struct Server {
    peers: Arc<Peers>,
    intake: RaftIntake,
    member_api: MemberApi,
    pub(crate) repair_inbox: RepairInbox,
    /// Requests by the status of their rejection. A server only sends a few different statuses.
    rejected: Mutex<BTreeMap<u16, u64>>,
}

impl Server {
    pub(crate) fn new(
        peers: Arc<Peers>,
        intake: RaftIntake,
        member_api: MemberApi,
        repair_inbox: RepairInbox,
    ) -> Server {
        Server { peers, intake, member_api, repair_inbox, rejected: Mutex::default() }
    }

    /// The number of rejected requests, by HTTP status.
    pub(crate) fn rejected_requests(&self) -> Vec<(u16, u64)> {
        self.rejected.lock().iter().map(|(status, count)| (*status, *count)).collect()
    }

    /// Answers a request on the peer port, and counts it if it is rejected.
    pub(crate) async fn answer(&self, sender: Sender, request: Request<Incoming>) -> Answer {
        let answer = self.dispatch(sender, request).await;
        let status = answer.status();
        if status.is_client_error() || status.is_server_error() {
            *self.rejected.lock().entry(status.as_u16()).or_default() += 1;
        }
        answer
    }

    async fn dispatch(&self, sender: Sender, request: Request<Incoming>) -> Answer {
        let path = match servemux::find(&request) {
            Found::Path(path) => path,
            Found::Moved(redirect) => return redirect.map(|body| PeerBody::Whole(Some(body))),
        };
        let stream_of = path.strip_prefix("/raft/stream/").and_then(|rest| rest.split_once('/'));
        let claims = [
            number_in(request.headers(), header::SERVER_FROM).map(MemberId),
            stream_of.and_then(|(_, id)| MemberId::from_hex(id)),
        ];
        if !claims.into_iter().flatten().all(|id| sender.may_be(&self.peers, id)) {
            // Not 403, at which an etcd member stops.
            return text(StatusCode::UNAUTHORIZED, OTHER_MEMBER);
        }
        let api = &self.member_api;
        match path.as_str() {
            "/raft" => raft_intake::post_message(&self.intake, sender, request).await,
            "/raft/snapshot" => raft_intake::post_snapshot(&self.intake, sender, request).await,
            "/raft/probing" => raft_intake::probing(),
            "/members" => api.members(request.method()),
            "/quorate/membership" => api.membership(request).await,
            "/quorate/repair" => api.repair(request).await,
            repair::DATABASE_PATH => repair::receive(&self.repair_inbox, request)
                .await
                .unwrap_or_else(|error| text(StatusCode::BAD_REQUEST, &error.to_string())),
            "/quorate/disks" => api.test_disks(request.method()).await,
            tunnel::PATH => tunnel::accept(api.api.as_ref(), request).await,
            "/members/hashkv" => api.hash_kv(request).await,
            "/leases" | "/leases/internal" => api.leases(request).await,
            "/downgrade/enabled" if request.uri().query() == Some("serving") => {
                api.check_serving(request.method()).await
            }
            "/downgrade/enabled" => api.downgrade_enabled(request.method()).await,
            "/version" => api.version(request.method()),
            other => {
                if let Some(rest) = other.strip_prefix("/raft/stream/") {
                    raft_intake::stream(&self.intake, &request, rest)
                } else if let Some(id) = other.strip_prefix("/members/promote/") {
                    api.promote(&request, id).await
                } else if let Some(question) =
                    Question::ALL.iter().find(|known| known.path() == other)
                {
                    api.answer(*question, request).await
                } else {
                    text(StatusCode::NOT_FOUND, "404 page not found")
                }
            }
        }
    }
}
