//! The model of users, roles and permissions.

use std::collections::{BTreeMap, BTreeSet};

use api::Error;
use api::authpb::permission::Type;
use api::etcdserverpb::request_op::Request as Op;
use bytes::Bytes;

use super::Pairs;
use crate::calls::{AuthChange, ROOT, Request, ops};

/// The user of a request; empty without a login.
#[derive(Debug, Clone, Default)]
pub(crate) struct Caller {
    pub user: String,
    /// The revision of users and roles at which a member has identified the user.
    pub auth_revision: u64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Users {
    is_enabled: bool,
    /// The auth revision is one more.
    changes: u64,
    users: BTreeMap<String, User>,
    /// The type of each permission, by its first key and its end. None is open or for a single key.
    roles: BTreeMap<String, BTreeMap<(Bytes, Bytes), Type>>,
}

#[derive(Debug, Clone, Default)]
struct User {
    roles: BTreeSet<String>,
    /// The position at which its earlier tokens have ended.
    tokens_from: usize,
}

/// The checks of one request while authentication is enabled.
struct Check<'a> {
    users: &'a Users,
    caller: &'a Caller,
    pairs: &'a Pairs,
}

impl Users {
    /// Whether the token that `user` has received at this position must be rejected.
    pub(crate) fn rejects_token(&self, user: &str, position: usize) -> bool {
        self.is_enabled && self.users.get(user).is_some_and(|user| user.tokens_from > position)
    }

    /// Whether there has ever been a change.
    pub(crate) fn has_changed(&self) -> bool {
        self.changes > 0
    }

    /// Checks the permissions for a request on these pairs.
    pub(super) fn permit(
        &self,
        caller: &Caller,
        request: &Request,
        pairs: &Pairs,
    ) -> Result<(), Error> {
        let check = Check { users: self, caller, pairs };
        match request {
            _ if !self.is_enabled => Ok(()),
            Request::Kv(op) => check.op(op),
            Request::LeaseRevoke(id) => check.lease(*id),
            Request::Auth(_) if caller.user.is_empty() => Err(Error::UserEmpty),
            Request::Auth(_) if !check.is_root() => Err(Error::PermissionDenied),
            _ => Ok(()),
        }
    }

    /// Makes the change that leads to `position`.
    pub(super) fn change(&mut self, change: &AuthChange, position: usize) -> Result<(), Error> {
        match change {
            AuthChange::Enable => {
                let root = self.users.get(ROOT).ok_or(Error::RootUserNotExist)?;
                if !root.roles.contains(ROOT) {
                    return Err(Error::RootRoleNotExist);
                }
                self.is_enabled = true;
                return Ok(());
            }
            AuthChange::Disable if !self.is_enabled => return Ok(()),
            AuthChange::Disable => {
                self.is_enabled = false;
                for user in self.users.values_mut() {
                    user.tokens_from = position;
                }
            }
            AuthChange::UserAdd(name) if self.users.contains_key(name) => {
                return Err(Error::UserAlreadyExists);
            }
            AuthChange::UserAdd(name) => drop(self.users.insert(name.clone(), User::default())),
            AuthChange::UserChangePassword(name) => {
                self.users.get_mut(name).ok_or(Error::UserNotFound)?.tokens_from = position;
            }
            AuthChange::UserGrantRole { user, role } => {
                let user = self.users.get_mut(user).ok_or(Error::UserNotFound)?;
                if role != ROOT && !self.roles.contains_key(role) {
                    return Err(Error::RoleNotFound);
                }
                if !user.roles.insert(role.clone()) {
                    return Ok(());
                }
            }
            AuthChange::RoleAdd(name) if self.roles.contains_key(name) => {
                return Err(Error::RoleAlreadyExists);
            }
            AuthChange::RoleAdd(name) => drop(self.roles.insert(name.clone(), BTreeMap::new())),
            AuthChange::RoleGrantPermission(role, permission) => {
                let role = self.roles.get_mut(role).ok_or(Error::RoleNotFound)?;
                let range = (permission.key.clone(), permission.range_end.clone());
                role.insert(range, permission.perm_type());
            }
            AuthChange::RoleRevokePermission { role, key, range_end } => {
                let role = self.roles.get_mut(role).ok_or(Error::RoleNotFound)?;
                let range = (key.clone(), range_end.clone());
                role.remove(&range).ok_or(Error::PermissionNotGranted)?;
            }
        }
        self.changes += 1;
        Ok(())
    }
}

impl Check<'_> {
    /// A transaction needs the permissions of both branches.
    fn op(&self, op: &Op) -> Result<(), Error> {
        match op {
            Op::RequestRange(range) => self.access(Type::Read, &range.key, &range.range_end),
            Op::RequestPut(put) => {
                self.write(&put.key, b"", put.prev_kv)?;
                self.lease(put.lease)
            }
            Op::RequestDeleteRange(delete) => {
                self.write(&delete.key, &delete.range_end, delete.prev_kv)
            }
            Op::RequestTxn(txn) => {
                for compare in &txn.compare {
                    self.access(Type::Read, &compare.key, &compare.range_end)?;
                }
                ops(&txn.success).chain(ops(&txn.failure)).try_for_each(|op| self.op(op))
            }
        }
    }

    /// To use a lease is to write all its keys.
    fn lease(&self, id: i64) -> Result<(), Error> {
        if id == 0 || self.is_root() {
            return Ok(());
        }
        let mut attached = self.pairs.values().filter(|kv| kv.lease == id);
        attached.try_for_each(|kv| self.access(Type::Write, &kv.key, b""))
    }

    fn write(&self, key: &[u8], end: &[u8], returns_pairs: bool) -> Result<(), Error> {
        self.access(Type::Write, key, end)?;
        if returns_pairs { self.access(Type::Read, key, end) } else { Ok(()) }
    }

    /// Several permissions may cover a range together.
    fn access(&self, access: Type, key: &[u8], end: &[u8]) -> Result<(), Error> {
        if self.caller.user.is_empty() {
            return Err(Error::UserEmpty);
        }
        if self.caller.auth_revision <= self.users.changes {
            return Err(Error::AuthOldRevision);
        }
        if self.is_root() {
            return Ok(());
        }
        let mut from = key;
        loop {
            from = self.end_of_permission(access, from).ok_or(Error::PermissionDenied)?;
            if from >= end {
                return Ok(());
            }
        }
    }

    fn end_of_permission(&self, access: Type, key: &[u8]) -> Option<&[u8]> {
        let user = self.users.users.get(&self.caller.user)?;
        let mut permissions =
            user.roles.iter().filter_map(|role| self.users.roles.get(role)).flatten();
        permissions.find_map(|((begin, end), granted)| {
            let has_access = *granted == access || *granted == Type::Readwrite;
            (has_access && begin[..] <= *key && *key < end[..]).then_some(&end[..])
        })
    }

    fn is_root(&self) -> bool {
        self.users.users.get(&self.caller.user).is_some_and(|user| user.roles.contains(ROOT))
    }
}
