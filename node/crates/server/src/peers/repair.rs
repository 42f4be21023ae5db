//! The requests of `POST /quorate/repair`, and the transfer of a database for a repair.

use std::time::Duration;

use bytes::Bytes;
use raftpb::MemberId;
use serde_json::{Value, json};

use crate::loops::snapshots::Pinned;
use crate::peers::outbound::DatabaseSource;
use crate::peers::{Peers, STARTING_OR_STOPPING};

/// How long a member may take to compare itself with its peers, all of which may have to read their
/// databases.
const COMPARISON_TIME_MAX: Duration = Duration::from_secs(300);

/// A request. Its response is a JSON object, or 400 with the reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Request {
    /// The receiver starts to send its database to the peer URL of a member.
    Send { to: MemberId, token: u64 },
    /// The receiver compares its hash with those of its peers, and reports `Diverged` unless a
    /// majority has its hash. It does not take the sender's word for that.
    Compare { revision: i64 },
    /// The receiver computes its hash now, and returns it as [`ComputedHash`]. For the revision of a
    /// compaction, `/members/hashkv` would return the hash of that time.
    Hash { revision: i64 },
}

/// The response to [`Request::Hash`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ComputedHash {
    pub hash: u32,
    pub compact_revision: i64,
}

impl ComputedHash {
    /// The part of a hash that peers exchange.
    pub(crate) fn of(hash: mvcc::KeyValueHash) -> ComputedHash {
        ComputedHash { hash: hash.hash, compact_revision: hash.compact_revision }
    }

    /// The body of the response.
    pub(crate) fn encode(self) -> Bytes {
        json!({ "hash": self.hash, "compact_revision": self.compact_revision }).to_string().into()
    }

    /// The response in a body, if it is valid.
    pub(crate) fn decode(body: &[u8]) -> Option<ComputedHash> {
        let json: Value = serde_json::from_slice(body).ok()?;
        let hash = json["hash"].as_u64()?.try_into().ok()?;
        Some(ComputedHash { hash, compact_revision: json["compact_revision"].as_i64()? })
    }
}

impl Request {
    /// The body of the request.
    pub(crate) fn encode(self) -> Bytes {
        let json = match self {
            Request::Send { to, token } => json!({ "send_to": to.0, "token": token }),
            Request::Compare { revision } => json!({ "compare_at": revision }),
            Request::Hash { revision } => json!({ "hash_at": revision }),
        };
        json.to_string().into()
    }

    /// The request in a body, if it is valid.
    pub(crate) fn decode(body: &[u8]) -> Option<Request> {
        let json: Value = serde_json::from_slice(body).ok()?;
        if let Some(revision) = json["compare_at"].as_i64() {
            return (revision > 0).then_some(Request::Compare { revision });
        }
        if let Some(revision) = json["hash_at"].as_i64() {
            return (revision > 0).then_some(Request::Hash { revision });
        }
        let to = MemberId(json["send_to"].as_u64()?);
        Some(Request::Send { to, token: json["token"].as_u64()? })
    }
}

impl Peers {
    /// Sends a database to a member that has requested it with this token.
    pub(crate) async fn send_for_repair(
        &self,
        to: MemberId,
        token: u64,
        database: Pinned,
    ) -> Result<(), rafthttp::Error> {
        let source = DatabaseSource::new(database, tokio::runtime::Handle::current());
        self.handle.send_for_repair(to, token, Box::new(source)).await
    }

    /// Sends [`Request::Compare`].
    ///
    /// # Errors
    /// Why the member does not report a difference. It is no error if the member has gone since it
    /// sent its hash; if it returns with that hash, the next check finds it.
    pub(crate) async fn request_comparison(
        &self,
        id: MemberId,
        revision: i64,
    ) -> Result<(), String> {
        use rafthttp::Error::{Broken, Status, Unreachable};
        let peer_client = self.peer_client.within(COMPARISON_TIME_MAX);
        for url in self.urls(id) {
            let request = Request::Compare { revision }.encode();
            match peer_client.repair(&url, self.cluster_id, request).await {
                Ok(_) => break,
                Err(Unreachable { .. } | Broken { .. }) => {}
                Err(Status { body, .. }) if body.contains(STARTING_OR_STOPPING) => break,
                Err(Status { status: 404, .. }) => {
                    return Err("it runs etcd or an earlier version of Quorate".to_owned());
                }
                Err(error) => return Err(error.to_string()),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_requests_are_decoded() {
        let send = Request::Send { to: MemberId(u64::MAX), token: u64::MAX - 1 };
        for request in [send, Request::Compare { revision: 9 }, Request::Hash { revision: 9 }] {
            assert_eq!(Request::decode(&request.encode()), Some(request));
        }
        for body in ["", "[]", "7", r#"{"send_to":1}"#, r#"{"compare_at":0}"#] {
            assert_eq!(Request::decode(body.as_bytes()), None, "{body}");
        }
    }
}
