//! The space quota, and the space that requests need.
//!
//! The server checks the quota before it proposes a request. The applier checks it again, because
//! several requests that were accepted at the same time may exceed the quota together. Deletes and
//! reads need no space, so that keys can be deleted when the quota is exceeded.

use api::etcdserverpb::{
    LeaseGrantRequest, PutRequest, RequestOp, TxnRequest, request_op::Request,
};
use backend::Backend;

/// The default quota: 2 GiB.
pub const BYTES_DEFAULT: u64 = 2 << 30;

/// Estimated metadata of a key, in addition to key and value.
const KEY_OVERHEAD: u64 = 256;

/// Estimated size of a lease's record.
const LEASE_OVERHEAD: u64 = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota {
    bytes: Option<u64>,
    ignores_free_pages: bool,
}

impl Quota {
    /// Converts the flag `--quota-backend-bytes`: 0 is the default, a negative value disables the
    /// quota.
    #[must_use]
    pub fn from_flag(bytes: i64) -> Quota {
        let bytes = match bytes {
            0 => Some(BYTES_DEFAULT),
            _ => u64::try_from(bytes).ok(),
        };
        Quota { bytes, ignores_free_pages: false }
    }

    /// The quota of a member that defragments by itself. It limits the part in use; the file may
    /// exceed it by a quarter until it is replaced.
    #[must_use]
    pub fn without_free_pages(self) -> Quota {
        Quota { ignores_free_pages: true, ..self }
    }

    /// The quota in bytes; `None` if it is disabled.
    #[must_use]
    pub fn bytes(&self) -> Option<u64> {
        self.bytes
    }

    /// Whether a request that needs `cost` bytes fits into the database.
    #[must_use]
    pub fn allows(&self, backend: &Backend, cost: u64) -> bool {
        // A reader holds the pages that a compaction has just replaced, and they must not raise the alarm.
        self.fits(backend.size_bytes(), backend.tree_bytes(), cost)
    }

    /// The size of the file at which requests are rejected, however much of it is free.
    #[must_use]
    pub fn file_bytes_max(&self) -> u64 {
        let quota = self.bytes.unwrap_or(u64::MAX);
        if self.ignores_free_pages { quota.saturating_add(quota / 4) } else { quota }
    }

    fn fits(&self, size: u64, in_use: u64, cost: u64) -> bool {
        self.bytes.filter(|_| cost > 0).is_none_or(|quota| {
            in_use.saturating_add(cost) < quota && size.saturating_add(cost) < self.file_bytes_max()
        })
    }
}

/// The space needed by a put.
#[must_use]
pub fn put_cost(request: &PutRequest) -> u64 {
    KEY_OVERHEAD + request.key.len() as u64 + request.value.len() as u64
}

/// The space needed by a transaction: that of its larger branch, including nested transactions.
#[must_use]
pub fn txn_cost(request: &TxnRequest) -> u64 {
    let branch = |ops: &[RequestOp]| -> u64 { ops.iter().map(op_cost).sum() };
    branch(&request.success).max(branch(&request.failure))
}

/// The space needed by a lease.
#[must_use]
pub fn lease_grant_cost(_: &LeaseGrantRequest) -> u64 {
    LEASE_OVERHEAD
}

fn op_cost(op: &RequestOp) -> u64 {
    match &op.request {
        Some(Request::RequestPut(put)) => put_cost(put),
        Some(Request::RequestTxn(txn)) => txn_cost(txn),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str, value: &str) -> RequestOp {
        let put = PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..PutRequest::default()
        };
        RequestOp { request: Some(Request::RequestPut(put)) }
    }

    #[test]
    fn requests_are_allowed_up_to_the_quota() {
        let nested =
            TxnRequest { success: vec![put("a", ""), put("b", "12")], ..TxnRequest::default() };
        let txn = TxnRequest {
            success: vec![put("abc", "")],
            failure: vec![
                RequestOp { request: Some(Request::RequestTxn(nested)) },
                RequestOp { request: None },
            ],
            ..TxnRequest::default()
        };
        assert_eq!(txn_cost(&txn), 2 * 256 + 4);
        assert_eq!(lease_grant_cost(&LeaseGrantRequest::default()), 64);

        let quota = Quota::from_flag(1000);
        assert!(quota.fits(699, 0, 300));
        assert!(!quota.fits(700, 0, 300));
        assert!(quota.fits(u64::MAX, 0, 0));
        assert!(!quota.fits(u64::MAX, 0, 1));
        let quota = quota.without_free_pages();
        assert!(quota.fits(1248, 998, 1));
        assert!(!quota.fits(999, 999, 1));
        assert!(!quota.fits(1249, 0, 1));
        assert_eq!(Quota::from_flag(0).bytes(), Some(BYTES_DEFAULT));
        assert!(Quota::from_flag(-1).fits(u64::MAX, u64::MAX, u64::MAX));
    }
}
