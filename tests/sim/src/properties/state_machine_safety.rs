//! State machine safety: no two members apply different entries at the same index, and each member
//! applies its entries in order, without gaps.

use raftpb::{Entry, MemberId};

use super::{Checked, Violation};
use crate::trace::{digest, digest_on};

#[derive(Debug, Default)]
pub(super) struct StateMachineSafety {
    /// Digest of each committed entry, from index 1 on.
    entries: Vec<u64>,
}

impl StateMachineSafety {
    /// Returns true for an entry that no other member has reported as committed.
    pub(super) fn commit(&mut self, member: MemberId, entry: &Entry) -> Checked<bool> {
        if entry.index == self.committed() + 1 {
            self.entries.push(digest_of(entry));
            return Ok(true);
        }
        self.check_applied(member, entry).map(|()| false)
    }

    pub(super) fn check_applied(&mut self, member: MemberId, entry: &Entry) -> Checked {
        let at = usize::try_from(entry.index).unwrap_or(usize::MAX) - 1;
        if self.entries.get(at) == Some(&digest_of(entry)) {
            return Ok(());
        }
        Err(Violation::new(
            "state machine safety",
            format!(
                "{member} applies entry {} of term {} which differs from the committed entry or is not committed yet (the last committed entry is {})",
                entry.index,
                entry.term,
                self.committed()
            ),
        ))
    }

    pub(super) fn committed(&self) -> u64 {
        self.entries.len() as u64
    }
}

fn digest_of(entry: &Entry) -> u64 {
    let head = digest(&entry.term.to_le_bytes());
    digest_on(digest_on(head, &entry.entry_type.to_le_bytes()), &entry.data)
}
