//! The requests that the model answers, and the parts of their responses that it judges.

use api::authpb::Permission;
use api::etcdserverpb as pb;
use bytes::Bytes;
use pb::response_op::Response;

/// The roles of [`Caller::User`].
pub(crate) const ROLES: [&str; 2] = ["first", "second"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caller {
    Root,
    User,
    WithoutLogin,
}

#[derive(Debug, Clone)]
pub(crate) enum Request {
    Range(pb::RangeRequest),
    RangeStream(pb::RangeRequest),
    Put(pb::PutRequest),
    Delete(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
    Compact(i64),
    LeaseGrant(i64),
    LeaseRevoke(i64),
    /// `LeaseTimeToLive` with keys.
    LeaseKeys(i64),
    Grant(&'static str, Permission),
    Revoke(&'static str, Permission),
    RoleGet(&'static str),
}

#[derive(Debug, PartialEq)]
pub(crate) enum Answer {
    /// The revision of the outermost header, and the response without any header: inner ones
    /// "shouldn't be interpreted in any way".
    Kv(i64, Response),
    Done,
    /// Sorted; `None` if the lease does not exist.
    Keys(Option<Vec<Bytes>>),
    /// Key, end and type, sorted.
    Permissions(Vec<(Bytes, Bytes, i32)>),
}

impl Answer {
    pub(super) fn of_kv(mut response: Response) -> Answer {
        Answer::Kv(take_headers(&mut response), response)
    }

    pub(super) fn of_permissions(permissions: &[Permission]) -> Answer {
        let fields =
            |known: &Permission| (known.key.clone(), known.range_end.clone(), known.perm_type);
        let mut sorted: Vec<_> = permissions.iter().map(fields).collect();
        sorted.sort();
        Answer::Permissions(sorted)
    }
}

/// Whether a range contains a key: "if range_end is not given, the request only looks up key"; "if
/// range_end is '\0', the range is all keys >= key".
pub(super) fn contains(begin: &[u8], end: &[u8], key: &[u8]) -> bool {
    match end {
        b"" => key == begin,
        b"\0" => key >= begin,
        _ => begin <= key && key < end,
    }
}

/// Returns the revision of the outermost header.
fn take_headers(response: &mut Response) -> i64 {
    let header = match response {
        Response::ResponseRange(range) => range.header.take(),
        Response::ResponsePut(put) => put.header.take(),
        Response::ResponseDeleteRange(delete) => delete.header.take(),
        Response::ResponseTxn(txn) => {
            for inner in txn.responses.iter_mut().flat_map(|op| &mut op.response) {
                take_headers(inner);
            }
            txn.header.take()
        }
    };
    header.map_or(0, |header| header.revision)
}
