//! The permissions that requests need while authentication is enabled.
//!
//! The applier decides, because only there is the order of requests and changes of permissions the
//! same on all members. The member that receives a request calls the same functions before, so that
//! a client without permission cannot fill the log.

use std::collections::BTreeSet;

use api::Error;
use api::etcdserverpb::{
    DeleteRangeRequest, InternalRaftRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    request_op::Request,
};
use auth::{Auth, Check, Identity};
use bytes::Bytes;
use lease::{LeaseId, LeaseKeys, Lessor};

/// Checks whether a user may make a request. Holds a lock, see [`Check`].
pub struct PermissionCheck<'a> {
    check: Check<'a>,
    lessor: &'a Lessor,
}

impl<'a> PermissionCheck<'a> {
    /// Checks for the user `caller`.
    #[must_use]
    pub fn new(auth: &'a Auth, lessor: &'a Lessor, caller: &'a Identity) -> PermissionCheck<'a> {
        PermissionCheck { check: auth.check(caller), lessor }
    }

    /// Checks any request that goes through the log.
    ///
    /// # Errors
    /// etcd's errors for a missing permission, here and in the other functions.
    pub fn request(&self, request: &InternalRaftRequest) -> Result<(), Error> {
        if let Some(put) = &request.put {
            self.put(put)
        } else if let Some(txn) = &request.txn {
            self.txn(txn)
        } else if let Some(range) = &request.range {
            self.range(range)
        } else if let Some(delete) = &request.delete_range {
            self.delete_range(delete)
        } else if let Some(revoke) = &request.lease_revoke {
            self.write_lease(revoke.id)
        } else if changes_auth(request) {
            self.check.root()
        } else {
            Ok(())
        }
    }

    /// Checks the permission to read a range.
    pub fn range(&self, range: &RangeRequest) -> Result<(), Error> {
        self.check.read(&range.key, &range.range_end)
    }

    /// Checks the permission to write a key, to read its previous value if requested, and to write
    /// the other keys of its lease: the user could delete them by revoking the lease.
    pub fn put(&self, put: &PutRequest) -> Result<(), Error> {
        self.put_key(put)?;
        self.write_lease(put.lease)
    }

    fn put_key(&self, put: &PutRequest) -> Result<(), Error> {
        self.check.write(&put.key, &[])?;
        if put.prev_kv {
            self.check.read(&put.key, &[])?;
        }
        Ok(())
    }

    /// Checks the permission to delete a range, and to read the previous values if requested.
    pub fn delete_range(&self, delete: &DeleteRangeRequest) -> Result<(), Error> {
        self.check.write(&delete.key, &delete.range_end)?;
        if delete.prev_kv {
            self.check.read(&delete.key, &delete.range_end)?;
        }
        Ok(())
    }

    /// Checks all comparisons and the operations of both branches, on all levels.
    pub fn txn(&self, txn: &TxnRequest) -> Result<(), Error> {
        if self.check.is_disabled() {
            return Ok(());
        }
        // Thousands of puts may name the same lease, which may have as many keys.
        let mut leases = BTreeSet::new();
        self.txn_keys(txn, &mut leases)?;
        leases.into_iter().try_for_each(|id| self.write_lease(id))
    }

    /// Checks the keys that a transaction names, and collects the leases of its puts.
    fn txn_keys(&self, txn: &TxnRequest, leases: &mut BTreeSet<i64>) -> Result<(), Error> {
        for compare in &txn.compare {
            self.check.read(&compare.key, &compare.range_end)?;
        }
        let ops = txn.success.iter().chain(&txn.failure);
        ops.into_iter().try_for_each(|op| self.op(op, leases))
    }

    fn op(&self, op: &RequestOp, leases: &mut BTreeSet<i64>) -> Result<(), Error> {
        match &op.request {
            Some(Request::RequestRange(range)) => self.range(range),
            Some(Request::RequestPut(put)) => {
                if put.lease != 0 {
                    leases.insert(put.lease);
                }
                self.put_key(put)
            }
            Some(Request::RequestDeleteRange(delete)) => self.delete_range(delete),
            Some(Request::RequestTxn(txn)) => self.txn_keys(txn, leases),
            None => Ok(()),
        }
    }

    /// Checks the permission to write all keys of a lease: to revoke it, or to attach a key.
    pub(crate) fn write_lease(&self, id: i64) -> Result<(), Error> {
        self.lease(id, |key, end| self.check.write(key, end))
    }

    /// Checks the permission to read all keys of a lease.
    pub fn read_lease(&self, id: i64) -> Result<(), Error> {
        self.lease(id, |key, end| self.check.read(key, end))
    }

    /// Checks the permission to read the keys of a lease that the leader has returned.
    pub fn read_lease_keys(&self, keys: &[Bytes]) -> Result<(), Error> {
        if self.check.root().is_ok() {
            return Ok(());
        }
        keys.iter().try_for_each(|key| self.check.read(key, &[]))
    }

    fn lease(
        &self,
        id: i64,
        permit: impl Fn(&[u8], &[u8]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if id == 0 || self.check.root().is_ok() {
            return Ok(());
        }
        // A lease that does not exist has no keys; the request then fails for this reason.
        self.lessor.with_keys(LeaseId(id), |keys| permit_keys(keys, permit))
    }

    /// Returns all leases, if the user may read all their keys.
    pub fn leases(&self) -> Result<Vec<LeaseId>, Error> {
        let is_root = self.check.root().is_ok();
        self.lessor.leases(|keys| {
            if is_root {
                return Ok(());
            }
            permit_keys(keys, |key, end| self.check.read(key, end))
        })
    }

    /// Checks that a client that renews a lease has logged in and may write all its keys.
    pub fn renew_lease(&self, id: i64) -> Result<(), Error> {
        self.check.user()?;
        self.write_lease(id)
    }
}

fn permit_keys(
    keys: LeaseKeys<'_, '_>,
    permit: impl Fn(&[u8], &[u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let Some(first) = keys.next() else {
        return Ok(());
    };
    permit(first, &[])?;
    let Some(last) = keys.next_back() else {
        return Ok(());
    };
    permit(last, &[])?;
    // Usually one permission covers all keys, whatever their number.
    if !first.is_empty() && permit(first, last).is_ok() {
        return Ok(());
    }
    for key in keys {
        permit(key, &[])?;
    }
    Ok(())
}

/// Whether a request changes users, roles, permissions or authentication.
pub(crate) fn changes_auth(request: &InternalRaftRequest) -> bool {
    request.auth_enable.is_some()
        || request.auth_disable.is_some()
        || request.auth_user_add.is_some()
        || request.auth_user_delete.is_some()
        || request.auth_user_change_password.is_some()
        || request.auth_user_grant_role.is_some()
        || request.auth_user_revoke_role.is_some()
        || request.auth_role_add.is_some()
        || request.auth_role_delete.is_some()
        || request.auth_role_grant_permission.is_some()
        || request.auth_role_revoke_permission.is_some()
}
