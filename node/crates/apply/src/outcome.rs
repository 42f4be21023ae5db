//! The result of applying one log entry.

use api::etcdserverpb as pb;

use crate::ConfResult;

/// The result of applying one log entry: the response, and what the server must do next.
#[derive(Debug, Default)]
pub struct Outcome {
    pub index: u64,
    pub term: u64,
    /// The database had already applied the entry before a restart. Nothing was changed.
    pub replayed: bool,
    /// The ID of the request, under which a client may wait; 0 for none.
    pub request_id: u64,
    /// See [`request_type`](crate::request_type); empty for an entry that is no request.
    pub request_type: &'static str,
    /// The response to the client; `None` if there is none.
    pub result: Option<Result<Response, api::Error>>,
    /// The result, if the entry is a conf change.
    pub conf_change: Option<Box<ConfResult>>,
    /// Further actions for the server.
    pub hints: Hints,
    /// Why the entry was skipped, for the log; `None` if it was not.
    pub ignored: Option<String>,
}

/// Actions that the server must take after an entry.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Hints {
    /// The entry is empty: the first of a new leader, which means that all entries of earlier terms
    /// are applied. If this member is the leader, it now promotes its lessor.
    pub first_in_term: bool,
    /// The database has exceeded its quota and there is no alarm yet: propose a `NOSPACE` alarm for
    /// this member, and send the response only after that was applied or has failed.
    pub raise_no_space: bool,
    /// Create a snapshot soon: the log has entries that an etcd of the cluster's version cannot
    /// apply.
    pub force_snapshot: bool,
    /// The cluster version was set.
    pub version_changed: bool,
}

/// The response to a request. Its header contains only the revision; the server adds cluster,
/// member and term, see [`Response::header_mut`].
#[derive(Debug, Clone, PartialEq)]
pub enum Response {
    /// Requests between members have an empty response.
    Empty,
    Range(pb::RangeResponse),
    Put(pb::PutResponse),
    DeleteRange(pb::DeleteRangeResponse),
    Txn(pb::TxnResponse),
    Compaction(pb::CompactionResponse),
    LeaseGrant(pb::LeaseGrantResponse),
    LeaseRevoke(pb::LeaseRevokeResponse),
    LeaseCheckpoint(pb::LeaseCheckpointResponse),
    Alarm(pb::AlarmResponse),
    /// A login, or a change of users, roles or permissions.
    Auth {
        header: Option<pb::ResponseHeader>,
        /// The simple token of a login; empty for other requests, and if this member does not use
        /// simple tokens.
        token: String,
    },
}

impl Response {
    /// Returns the header of the response, creating it if necessary; `None` for
    /// [`Response::Empty`].
    pub fn header_mut(&mut self) -> Option<&mut pb::ResponseHeader> {
        let header = match self {
            Response::Empty => return None,
            Response::Range(response) => &mut response.header,
            Response::Put(response) => &mut response.header,
            Response::DeleteRange(response) => &mut response.header,
            Response::Txn(response) => &mut response.header,
            Response::Compaction(response) => &mut response.header,
            Response::LeaseGrant(response) => &mut response.header,
            Response::LeaseRevoke(response) => &mut response.header,
            Response::LeaseCheckpoint(response) => &mut response.header,
            Response::Alarm(response) => &mut response.header,
            Response::Auth { header, .. } => header,
        };
        Some(header.get_or_insert_default())
    }
}

/// Creates a header that contains only the revision.
pub(crate) fn header(revision: i64) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader { revision, ..pb::ResponseHeader::default() })
}
