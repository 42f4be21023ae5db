//! The calls of etcd's API that clients make, and their replies.
//!
//! Workloads, the model and the properties exchange only these and the messages of a watch stream
//! with a member, so they do not depend on how it is implemented.

use std::fmt;

use api::authpb::Permission;
use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::response_op::Response as OpResponse;
use api::{Code, Error};
use bytes::Bytes;

/// The user and the role with all permissions.
pub(crate) const ROOT: &str = "root";

/// The name of the lock.
pub(crate) const LOCK: &str = "lock";

/// No request counts more against the quota.
pub(crate) const REQUEST_BYTES_MAX: u64 = 24 << 10;

/// A request with the metadata of its call.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub request: Request,
    pub login: Option<Login>,
}

/// The result of `Authenticate`.
#[derive(Debug, Clone)]
pub(crate) struct Login {
    pub user: String,
    pub token: String,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Request {
    /// `Range`, `Put`, `DeleteRange` or `Txn`.
    Kv(Op),
    Compact(i64),
    LeaseGrant {
        id: i64,
        ttl: i64,
    },
    LeaseRevoke(i64),
    LeaseKeepAlive(i64),
    /// The call of the Lock service for [`LOCK`], with this lease.
    Lock(i64),
    Alarm(pb::AlarmRequest),
    Defragment,
    Authenticate(String),
    Auth(AuthChange),
}

/// The methods that change users and roles. Passwords are left to the connection.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum AuthChange {
    Enable,
    Disable,
    UserAdd(String),
    UserChangePassword(String),
    UserGrantRole { user: String, role: String },
    RoleAdd(String),
    RoleGrantPermission(String, Permission),
    RoleRevokePermission { role: String, key: Bytes, range_end: Bytes },
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Response {
    /// The revision of the outermost header, and the response without any header.
    Kv(i64, OpResponse),
    /// The TTL of a granted or renewed lease in seconds; 0 if the lease does not exist.
    Ttl(i64),
    Alarms(Vec<pb::AlarmMember>),
    Token(String),
    /// The response has only a header.
    Done,
}

/// A client whose call times out has `Err(Timeout)`.
pub(crate) type Reply = Result<Response, Error>;

impl Request {
    /// Whether it only reads keys.
    pub(crate) fn is_read(&self) -> bool {
        let is_range = |op: &pb::RequestOp| matches!(op.request, Some(Op::RequestRange(_)));
        match self {
            Request::Kv(Op::RequestRange(_)) => true,
            Request::Kv(Op::RequestTxn(txn)) => {
                txn.success.iter().chain(&txn.failure).all(is_range)
            }
            _ => false,
        }
    }
}

impl Response {
    /// Removes the headers. etcd does not define those inside a transaction.
    pub(crate) fn of_kv(mut response: OpResponse) -> Response {
        Response::Kv(take_headers(&mut response), response)
    }
}

/// A line for the trace, without values.
impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Request::Kv(op) => write_op(f, op),
            other => write!(f, "{other:?}"),
        }
    }
}

/// A line for the trace, without values.
impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Response::Kv(revision, response) = self else {
            return write!(f, "{self:?}");
        };
        write!(f, "revision {revision}")?;
        match response {
            OpResponse::ResponseRange(range) => write!(f, ", {} keys", range.count),
            OpResponse::ResponsePut(_) => Ok(()),
            OpResponse::ResponseDeleteRange(delete) => write!(f, ", {} deleted", delete.deleted),
            OpResponse::ResponseTxn(txn) => write!(f, ", succeeded {}", txn.succeeded),
        }
    }
}

/// Whether an error says only that this member cannot serve the call now, or has not in time.
pub(crate) fn is_transient(error: &Error) -> bool {
    error.code() == Code::Unavailable
        || matches!(error, Error::TooManyRequests | Error::NotSupportedForLearner)
}

/// Whether a range contains a key. An empty end means one key, and `\0` all keys from `begin` on.
pub(crate) fn contains(begin: &[u8], end: &[u8], key: &[u8]) -> bool {
    match end {
        b"" => key == begin,
        b"\0" => key >= begin,
        _ => begin <= key && key < end,
    }
}

/// The operations of a branch of a transaction.
pub(crate) fn ops(branch: &[pb::RequestOp]) -> impl Iterator<Item = &Op> {
    branch.iter().flat_map(|op| &op.request)
}

fn take_headers(response: &mut OpResponse) -> i64 {
    let header = match response {
        OpResponse::ResponseRange(range) => range.header.take(),
        OpResponse::ResponsePut(put) => put.header.take(),
        OpResponse::ResponseDeleteRange(delete) => delete.header.take(),
        OpResponse::ResponseTxn(txn) => {
            for inner in txn.responses.iter_mut().flat_map(|op| &mut op.response) {
                take_headers(inner);
            }
            txn.header.take()
        }
    };
    header.map_or(0, |header| header.revision)
}

fn write_op(f: &mut fmt::Formatter<'_>, op: &Op) -> fmt::Result {
    let text = <[u8]>::escape_ascii;
    match op {
        Op::RequestRange(range) => {
            write!(
                f,
                "range {}..{} at {}",
                text(&range.key),
                text(&range.range_end),
                range.revision
            )
        }
        Op::RequestPut(put) => write!(f, "put {} lease {}", text(&put.key), put.lease),
        Op::RequestDeleteRange(delete) => {
            write!(f, "delete {}..{}", text(&delete.key), text(&delete.range_end))
        }
        Op::RequestTxn(txn) => {
            write!(f, "txn with {} comparisons", txn.compare.len())?;
            for branch in [&txn.success, &txn.failure] {
                f.write_str(" {")?;
                for op in ops(branch) {
                    write_op(f, op)?;
                    f.write_str(";")?;
                }
                f.write_str("}")?;
            }
            Ok(())
        }
    }
}
