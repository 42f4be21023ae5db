//! Hashes: two members have the same hash for the same revisions, whether it is stored by a
//! compaction or computed. Otherwise a leader would raise the alarm CORRUPT.

use std::collections::BTreeMap;

use api::etcdserverpb as pb;
use simkernel::MachineId;

use crate::model::Model;
use crate::violation::{Checked, Violation};

#[derive(Debug, Default)]
pub(super) struct Hashes {
    /// The first member with a hash, by its compact revision and its revision.
    known: BTreeMap<(i64, i64), (MachineId, u32)>,
}

impl Hashes {
    pub(super) fn check(
        &mut self,
        machine: MachineId,
        found: &pb::HashKvResponse,
        model: &Model,
    ) -> Checked {
        let violation = |what: String| Err(Violation::new("hashes", format!("n{machine} {what}")));
        if found.hash_revision > model.latest().revision {
            return violation(format!("has hashed the future: {found:?}"));
        }
        // As in etcd, the hash of a store without keys depends on the progress of its compactions.
        if model.at(found.hash_revision).pairs.is_empty() {
            return Ok(());
        }
        let covered = (found.compact_revision, found.hash_revision);
        let (first, hash) = *self.known.entry(covered).or_insert((machine, found.hash));
        if hash == found.hash {
            Ok(())
        } else {
            violation(format!("has {found:?}, n{first} had {hash}"))
        }
    }
}
