//! The responses of this member to requests on its peer port. Statuses and texts are etcd's.
//!
//! Some requests act for a client. Except for `promote`, they contain neither the name of the client
//! nor its token, and this member relies on the sender to check the permission:
//!
//! | request | sent for | the permission is checked by |
//! |---|---|---|
//! | `POST /leases` | `LeaseKeepAlive` | the sender, which checks the attached keys against the client's permissions before it forwards the request; this member rejects it if its own users or roles are newer |
//! | `POST /leases/internal` | `LeaseTimeToLive` | the sender, which must check the attached keys against the client's permissions before it responds |
//! | `POST /members/promote/<id>` | `MemberPromote` | this member, with the client's token in the header `Authorization`, as in etcd |
//! | `POST /quorate/membership` | `MemberAdd`, `MemberRemove`, `MemberUpdate`, `MemberPromote` | the sender, before it forwards the request |
//! | `POST /quorate/disks` | the test before a membership change | not checked, because it changes nothing |
//! | `POST /quorate/repair` | no client: see `peers/repair.rs` | not checked, because the sender receives no data and cannot stop a member |
//! | `GET /quorate/tunnel` | the calls of a client of a sick member | this member, as for a client of its own; see `peers/relay.rs` |
//! | `POST /quorate/relay`, `/quorate/caught-up`, `/quorate/lease-times` | no client | not checked, because they return no keys and change none |
//! | `GET /members/hashkv` | no client: members compare their data | not checked, because the response is a hash |
//!
//! Without TLS, anyone who can reach the peer port can therefore change the membership. `SECURITY.md`
//! describes how to protect the port.

use std::sync::{Arc, OnceLock, Weak};

use api::etcdserverpb as pb;
use bytes::Bytes;
use membership::json;
use rafthttp::{
    Answer, BoxFuture, HashKv, LeaseTimeToLive, PeerApi, Question, Refusal, ServeTunnel,
};
use raftpb::MemberId;

use crate::loops::raft_client::RaftClient;
use crate::member::Member;
use crate::member::access::Credentials;
use crate::peers::repair;

/// etcd's text for a lease that does not exist.
const LEASE_NOT_FOUND: &str = "lease not found";

/// Answers requests of peers. The transport needs it before the member exists.
#[derive(Default)]
pub(crate) struct MemberApi {
    member: OnceLock<(Weak<Member>, Arc<RaftClient>)>,
}

impl MemberApi {
    /// Sets the member, once. Requests that arrive before are rejected.
    pub(crate) fn set(&self, member: &Arc<Member>, raft_client: Arc<RaftClient>) {
        let set = self.member.set((Arc::downgrade(member), raft_client));
        assert!(set.is_ok(), "the member is set once");
    }

    fn get(&self) -> Answer<(Arc<Member>, Arc<RaftClient>)> {
        let starting = || unavailable(crate::peers::STARTING_OR_STOPPING);
        let (member, raft_client) = self.member.get().ok_or_else(starting)?;
        Ok((member.upgrade().ok_or_else(starting)?, raft_client.clone()))
    }
}

impl PeerApi for MemberApi {
    fn version(&self) -> Bytes {
        self.get().map_or_else(|_| Bytes::new(), |(member, _)| member.peer_version_json().into())
    }

    fn members(&self) -> Bytes {
        self.get().map_or_else(
            |_| Bytes::from_static(b"[]"),
            |(member, _)| {
                json::encode_member_list(member.state.get().cluster.get().members()).into()
            },
        )
    }

    fn promote(&self, id: MemberId, token: Option<String>) -> BoxFuture<'static, Answer<Bytes>> {
        let found = self.get();
        Box::pin(async move {
            let (member, raft_client) = found?;
            let credentials = Credentials::forwarded(token.as_deref());
            let promoted = async {
                member.require_root(&raft_client, &credentials).await?;
                member.member_promote_here(&raft_client, id).await
            };
            match promoted.await {
                Ok(members) => Ok(json::encode_member_list(&members).into()),
                Err(error) => {
                    use http::StatusCode as Code;
                    let status = match error.without_reason() {
                        api::Error::MemberNotFound => Code::NOT_FOUND,
                        api::Error::MemberNotLearner | api::Error::LearnerNotReady => {
                            Code::PRECONDITION_FAILED
                        }
                        api::Error::Timeout => Code::REQUEST_TIMEOUT,
                        _ => Code::INTERNAL_SERVER_ERROR,
                    };
                    Err(Refusal::text(status, promote_text(&error)))
                }
            }
        })
    }

    fn membership(&self, request: Bytes) -> BoxFuture<'static, Answer<Bytes>> {
        let found = self.get();
        Box::pin(async move {
            let (member, raft_client) = found?;
            match member.answer_membership(&raft_client, &request).await {
                Some(response) => Ok(response.into()),
                None => {
                    Err(Refusal::text(http::StatusCode::BAD_REQUEST, "error unmarshalling request"))
                }
            }
        })
    }

    fn repair(&self, request: Bytes) -> BoxFuture<'static, Answer<Bytes>> {
        let found = self.get();
        Box::pin(async move {
            let (member, raft_client) = found?;
            let refusal = |text| Refusal::text(http::StatusCode::BAD_REQUEST, text);
            let request = repair::Request::decode(&request)
                .ok_or_else(|| refusal("error unmarshalling request".to_owned()))?;
            match request {
                repair::Request::Send { to, token } => {
                    member.send_for_repair(&raft_client, to, token).await.map_err(refusal)?;
                }
                repair::Request::Compare { revision } => {
                    member.compare_with_peers(revision).await.map_err(refusal)?;
                }
                repair::Request::Hash { revision } => {
                    return Ok(member.hash_for_peer(revision).await.map_err(refusal)?.encode());
                }
            }
            Ok(Bytes::from_static(b"{}"))
        })
    }

    fn answer(&self, question: Question, request: Bytes) -> BoxFuture<'static, Answer<Bytes>> {
        let found = self.get();
        Box::pin(async move {
            let (member, raft_client) = found?;
            let answer = match question {
                Question::Relay => member.check_relay(&request).await,
                Question::LeaseTimes => member.lease_times(&request).await,
                Question::CaughtUp => {
                    let is_connected = |peer| member.peers.active_since(peer).is_some();
                    let has_moved_watches = member.health.service().is_withdrawn()
                        && member.health.relay().is_none_or(is_connected);
                    let may_move_watches = member.config.requests.auto_withdraw
                        && member.state.get().mvcc.watch_hub().has_streams()
                        && !has_moved_watches;
                    if may_move_watches {
                        let _ = raft_client.linearizable_read().await;
                    }
                    Ok(Bytes::from_static(b"{}"))
                }
            };
            answer.map_err(unavailable)
        })
    }

    fn tunnel(&self, request: Bytes) -> BoxFuture<'static, Answer<ServeTunnel>> {
        let found = self.get();
        Box::pin(async move { found?.0.accept_tunnel(&request).await.map_err(unavailable) })
    }

    fn test_disks(&self) -> BoxFuture<'static, Answer<Vec<String>>> {
        let found = self.get();
        Box::pin(async move {
            let (member, _) = found?;
            Ok(member.own_errors(true).await.iter().map(ToString::to_string).collect())
        })
    }

    fn hash_kv(&self, revision: i64) -> BoxFuture<'static, Answer<HashKv>> {
        let found = self.get();
        Box::pin(async move {
            let (member, _) = found?;
            // The caller raises an alarm for a hash that differs, but not for an error. So a hash
            // that may differ between correct members is not sent.
            let refusal = |text| Err(Refusal::text(http::StatusCode::BAD_REQUEST, text));
            if revision == 0 && member.state.get().mvcc.compact_revision() >= 0 {
                // Only a member that has stored the hash of a compaction at 0 asks for this.
                return refusal(
                    "revision 0 may mean a compaction or the current revision; expected a positive one",
                );
            }
            match member.hash_kv(revision).await {
                Ok((hash, _)) if !hash.is_comparable() => refusal(crate::peers::NO_KEYS_TO_HASH),
                Ok((hash, current)) => Ok(HashKv {
                    revision: current,
                    hash: hash.hash,
                    compact_revision: hash.compact_revision,
                    hash_revision: hash.revision,
                }),
                Err(error) => {
                    // The text of the store, without the prefix for clients.
                    let text = error.to_string();
                    let text = text.strip_prefix("etcdserver: ").unwrap_or(&text);
                    Err(Refusal::text(http::StatusCode::BAD_REQUEST, text))
                }
            }
        })
    }

    fn is_fit_for_clients(&self) -> bool {
        // If all disks are slow, those that happen to sync in step serve prompt reads.
        self.get().is_ok_and(|(member, _)| {
            !member.health.service().is_withdrawn()
                && !member.health.doubts_its_data()
                && !member.wal_metrics.activity.is_slow()
        })
    }

    fn downgrade_enabled(&self) -> BoxFuture<'static, Answer<bool>> {
        let found = self.get();
        Box::pin(async move {
            let (member, raft_client) = found?;
            raft_client.linearizable_read().await.map_err(|error| {
                Refusal::text(
                    http::StatusCode::INTERNAL_SERVER_ERROR,
                    format!("failed linearized read: {error}"),
                )
            })?;
            Ok(member.state.get().cluster.get().downgrade().enabled)
        })
    }

    fn lease_renew(
        &self,
        lease: i64,
        auth_version: Option<u64>,
    ) -> BoxFuture<'static, Answer<i64>> {
        let found = self.get();
        Box::pin(async move {
            let (member, raft_client) = found?;
            let auth = member.state.get().auth.clone();
            if auth.is_enabled() && auth_version.is_some_and(|version| version < auth.version()) {
                let text = api::Error::AuthOldRevision.to_string();
                return Err(Refusal::text(http::StatusCode::CONFLICT, text));
            }
            member
                .lease_renew_here(&raft_client, lease)
                .await
                .map_err(|error| lease_refusal(&error))
        })
    }

    fn lease_time_to_live(
        &self,
        lease: i64,
        keys: bool,
    ) -> BoxFuture<'static, Answer<LeaseTimeToLive>> {
        let found = self.get();
        Box::pin(async move {
            let (member, raft_client) = found?;
            let request = pb::LeaseTimeToLiveRequest { id: lease, keys };
            let known = member
                .lease_time_to_live_here(&raft_client, &request)
                .await
                .map_err(|error| lease_refusal(&error))?;
            Ok(LeaseTimeToLive {
                id: known.id,
                ttl: known.ttl,
                granted_ttl: known.granted_ttl,
                keys: known.keys,
            })
        })
    }
}

fn unavailable(text: &str) -> Refusal {
    Refusal::text(http::StatusCode::SERVICE_UNAVAILABLE, text)
}

/// The texts on the peer port, which differ from those for clients.
fn promote_text(error: &api::Error) -> String {
    match error.without_reason() {
        api::Error::MemberNotFound => "membership: ID not found".to_owned(),
        api::Error::MemberNotLearner => "membership: can only promote a learner member".to_owned(),
        other => other.to_string(),
    }
}

fn lease_refusal(error: &api::Error) -> Refusal {
    use http::StatusCode as Code;
    match error {
        api::Error::LeaseNotFound => Refusal::text(Code::NOT_FOUND, LEASE_NOT_FOUND),
        api::Error::TimeoutWaitAppliedIndex | api::Error::Timeout => Refusal::text(
            Code::REQUEST_TIMEOUT,
            "waiting for node to catch up its applied index has timed out",
        ),
        api::Error::NotPrimary => Refusal::text(Code::BAD_REQUEST, "not a primary lessor"),
        other => Refusal::text(Code::BAD_REQUEST, other.to_string()),
    }
}
