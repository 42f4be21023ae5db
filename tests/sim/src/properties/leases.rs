//! Leases: a granted or renewed lease exists for its whole TTL, regardless of changes of the
//! leadership.
//!
//! The TTL begins with the holder's request. If a lease behind a lock were revoked earlier, two
//! clients would hold the lock.

use std::collections::{BTreeMap, BTreeSet};

use api::etcdserverpb::InternalRaftRequest;
use prost::Message as _;
use raftpb::{Entry, EntryType};

use super::{Checked, Violation};

#[derive(Debug, Default)]
pub(super) struct Leases {
    /// The end of the time for which the holder of each lease may rely on it.
    until_us: BTreeMap<i64, u64>,
    revoked: BTreeSet<i64>,
}

impl Leases {
    /// Called when a holder receives a response. The lease must exist until `until_us`.
    pub(super) fn valid_until(&mut self, lease: i64, until_us: u64) -> Checked {
        if self.revoked.contains(&lease) {
            return Err(violation(lease, "was renewed after its revoke was committed"));
        }
        let until = self.until_us.entry(lease).or_default();
        *until = until_us.max(*until);
        Ok(())
    }

    /// Called with each newly committed entry. In the simulation only expiry revokes leases.
    pub(super) fn commit(&mut self, entry: &Entry, now_us: u64) -> Checked {
        if entry.entry_type != i32::from(EntryType::EntryNormal) || entry.data.is_empty() {
            return Ok(());
        }
        let request = InternalRaftRequest::decode(entry.data.clone())
            .expect("only the simulation's clients propose");
        let Some(revoke) = request.lease_revoke else {
            return Ok(());
        };
        self.revoked.insert(revoke.id);
        match self.until_us.get(&revoke.id) {
            Some(until) if *until > now_us => Err(violation(
                revoke.id,
                &format!("is revoked {} us before its end", until - now_us),
            )),
            _ => Ok(()),
        }
    }
}

fn violation(lease: i64, description: &str) -> Violation {
    Violation::new("leases", format!("lease {lease} {description}"))
}
