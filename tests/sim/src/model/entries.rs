//! Reads the request of the API from an entry of the log, which has etcd's format.

use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::{InternalRaftRequest, TxnRequest};
use prost::Message as _;
use raftpb::{Entry, EntryType};

use super::Caller;
use crate::calls::{AuthChange, Request, ops};

/// `None` for entries that change nothing in the model: conf changes, the first one of a term, and
/// logins.
pub(super) fn request_of(entry: &Entry) -> Option<(Request, Caller)> {
    if entry.entry_type != i32::from(EntryType::EntryNormal) || entry.data.is_empty() {
        return None;
    }
    let mut logged = InternalRaftRequest::decode(entry.data.clone())
        .expect("only the simulation's members propose");
    let header = logged.header.take().unwrap_or_default();
    let caller = Caller { user: header.username, auth_revision: header.auth_revision };
    let request = if let Some(put) = logged.put {
        Request::Kv(Op::RequestPut(put))
    } else if let Some(delete) = logged.delete_range {
        Request::Kv(Op::RequestDeleteRange(delete))
    } else if let Some(txn) = logged.txn {
        Request::Kv(Op::RequestTxn(disclosed(&txn)))
    } else if let Some(compaction) = logged.compaction {
        Request::Compact(compaction.revision)
    } else if let Some(grant) = logged.lease_grant {
        Request::LeaseGrant { id: grant.id, ttl: grant.ttl }
    } else if let Some(revoke) = logged.lease_revoke {
        Request::LeaseRevoke(revoke.id)
    } else if let Some(alarm) = logged.alarm {
        Request::Alarm(alarm)
    } else {
        Request::Auth(auth_change_of(logged)?)
    };
    Some((request, caller))
}

/// A member encloses some transactions in another one without comparisons, which no client sends.
fn disclosed(txn: &TxnRequest) -> TxnRequest {
    match ops(&txn.success).next() {
        Some(Op::RequestTxn(inner)) if txn.compare.is_empty() => inner.clone(),
        _ => txn.clone(),
    }
}

fn auth_change_of(logged: InternalRaftRequest) -> Option<AuthChange> {
    Some(if logged.auth_enable.is_some() {
        AuthChange::Enable
    } else if logged.auth_disable.is_some() {
        AuthChange::Disable
    } else if let Some(add) = logged.auth_user_add {
        AuthChange::UserAdd(add.name)
    } else if let Some(change) = logged.auth_user_change_password {
        AuthChange::UserChangePassword(change.name)
    } else if let Some(grant) = logged.auth_user_grant_role {
        AuthChange::UserGrantRole { user: grant.user, role: grant.role }
    } else if let Some(add) = logged.auth_role_add {
        AuthChange::RoleAdd(add.name)
    } else if let Some(grant) = logged.auth_role_grant_permission {
        AuthChange::RoleGrantPermission(grant.name, grant.perm?)
    } else {
        let revoke = logged.auth_role_revoke_permission?;
        AuthChange::RoleRevokePermission {
            role: revoke.role,
            key: revoke.key,
            range_end: revoke.range_end,
        }
    })
}
