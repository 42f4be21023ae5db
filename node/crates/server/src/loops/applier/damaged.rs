//! The applier of a member whose database is damaged.
//!
//! ```text
//!             an entry or a commit needs damaged bytes
//!   applying ─────────────────────────────────────────▶ halted: passes over the entries
//!      ▲                                                   │
//!      └──── a replacement, or a snapshot of the leader ◀──┘
//! ```
//!
//! A halted applier reports the entries to raft as done, so that the member goes on storing entries
//! and voting. It follows only the changes of the membership. The index that reads wait for stays
//! where it was, and no own snapshot releases the log, from which a replacement gets the entries.

use std::sync::Arc;

use marks::mark;
use raftpb::Entry;

use crate::damage;
use crate::loops::applier::ApplierLoop;
use crate::loops::applier::replacement::{Offer, Replacement};
use crate::state::State;

/// A start holds all entries since the last snapshot. A halted member therefore stops when these take
/// this part of the memory.
const MEMORY_DIVISOR: u64 = 3;

impl ApplierLoop {
    /// The last entry that was applied or passed over.
    pub(super) fn position(&self) -> u64 {
        self.passed_over.unwrap_or_else(|| self.applier.applied().index)
    }

    /// Stops applying entries, if it has not yet.
    pub(super) fn halt(&mut self) {
        if self.passed_over.is_some() {
            return;
        }
        mark!("applier halts at damaged data");
        let index = self.applier.applied().index;
        tracing::error!(
            index,
            "this member cannot apply further entries to its damaged database; it goes on storing them and voting"
        );
        self.state.get().findings.halt();
        self.passed_over = Some(index);
        // It would end leases whose renewals it cannot check any more.
        self.applier.lessor().demote(u64::MAX);
    }

    pub(super) fn pass_over(&mut self, entry: &Entry) -> Result<(), String> {
        let outcome = self.applier.pass_over(entry).map_err(|error| error.to_string())?;
        self.passed_over = Some(entry.index);
        self.v2_keys.apply_entry(entry);
        self.follow(outcome);
        self.snapshots.applied_bytes += entry.data.len() as u64;
        let bytes = self.snapshots.applied_bytes;
        if bytes > self.snapshots.config.memory_bytes / MEMORY_DIVISOR {
            return Err(format!(
                "the database is damaged and was not repaired while the log has grown by {bytes} bytes, which is as much as a start can read; the next start repairs it from a peer"
            ));
        }
        Ok(())
    }

    /// Changes to the database that waits, if it still fits. An error stops the member.
    pub(super) fn take_offer(&mut self) -> Result<(), String> {
        let Some(offer) = self.replacements.offer.lock().take() else {
            return Ok(());
        };
        let Offer { mut replacement, damaged, done } = offer;
        let is_current = std::ptr::eq(damaged.as_ptr(), Arc::as_ptr(&self.state.get()));
        let prepared = if is_current {
            self.prepare(&mut replacement)
        } else {
            Err("a snapshot of the leader has replaced the database meanwhile".to_owned())
        };
        if prepared.is_ok() {
            self.change_to(replacement)?;
        }
        let _ = done.send(prepared.map(|()| self.position()));
        Ok(())
    }

    fn prepare(&self, replacement: &mut Replacement) -> Result<(), String> {
        let position = self.position();
        replacement.catch_up(&self.replacements.log, position)?;
        let index = replacement.applier.applied().index;
        if index != position {
            return Err(format!("its database has entry {index}, and this member only {position}"));
        }
        // Raft keeps its configuration.
        let theirs = replacement.applier.cluster().get();
        let ours = self.applier.cluster().get();
        damage::check_same_members(theirs.members(), ours.members())
    }

    fn change_to(&mut self, replacement: Replacement) -> Result<(), String> {
        mark!("running member changes to the database of a peer");
        let Replacement { applier, mut committer, file } = replacement;
        // The old committer must not write, or rename a defragmented file, after the new database
        // has taken the path.
        self.snapshots.committer.stop();
        let failed = |error: String| format!("installing the database of a peer failed: {error}");
        self.applier.continue_as(applier).map_err(|error| failed(error.to_string()))?;
        let installed = self.snapshots.received.install_for_repair(file, &mut committer);
        installed.map_err(|error| failed(error.to_string()))?;
        self.state.replace(State::of(&self.applier));
        self.snapshots.committer.restart(committer);
        self.state.membership_changed();
        // The entries that were passed over may have asked for these.
        self.snapshots.force();
        self.on_replaced();
        self.promote_lessor(self.applier.applied().term);
        Ok(())
    }
}
