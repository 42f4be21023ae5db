//! The committed entries on their way to the applier, and the applier's progress.
//!
//! ```text
//!   committed ──▶ undelivered ──▶ delivered ──▶ conf results ──▶ applied
//!   received snapshot ──────────▶ installing ──────────────────▶ applied
//! ```
//!
//! This module asserts that the applier reports only what was delivered, in the order of the log.

use std::collections::VecDeque;

use raft::{Raft, RawNode, eraftpb};
use raftpb::{Entry, EntryType, Snapshot, convert};

use crate::log::Log;
use crate::turn::Effects;

/// What was returned for applying, and what the applier has reported.
pub(crate) struct Delivery {
    /// Committed entries that are not delivered yet; the first one is a conf change, see
    /// [`Delivery::deliver`].
    undelivered: VecDeque<Entry>,
    /// The last index returned in `committed`, or of a snapshot in `install`.
    delivered: u64,
    /// The last index that the applier has reported.
    applied: u64,
    /// Indexes of the committed conf changes for which the applier has not returned a result.
    conf_results_pending: VecDeque<u64>,
    /// Index of the last received snapshot: raft's configuration includes all conf changes up to
    /// it.
    conf_base: u64,
    /// Index of the received snapshot that has not replaced the database yet.
    installing: Option<u64>,
}

impl Delivery {
    pub(crate) fn new(applied: u64) -> Delivery {
        Delivery {
            undelivered: VecDeque::new(),
            delivered: applied,
            applied,
            conf_results_pending: VecDeque::new(),
            conf_base: 0,
            installing: None,
        }
    }

    pub(crate) fn applied(&self) -> u64 {
        self.applied
    }

    pub(crate) fn is_installing(&self) -> bool {
        self.installing.is_some()
    }

    /// Asserts what holds between two turns.
    pub(crate) fn assert_invariants(&self, raft: &Raft<Log>) {
        let Delivery { applied, delivered, .. } = *self;
        let log = &raft.raft_log;
        // raft-rs campaigns only without unapplied conf changes, which it finds by its own index.
        assert_eq!(log.applied, applied, "raft and the applier have different applied indexes");
        assert!(
            applied <= delivered && delivered <= log.committed,
            "{applied} is applied, {delivered} delivered and {} committed",
            log.committed
        );
        // A database that is ahead of the log after a crash prevents the next start. A snapshot
        // counts as delivered while its record is still being written.
        assert!(
            delivered <= log.persisted || self.installing == Some(delivered),
            "{delivered} is delivered, but only {} is durable",
            log.persisted
        );
    }

    /// Returns committed entries for applying. A conf change is only returned when the commit index
    /// that includes it is durable, because other members rely on the applied configuration: a
    /// removed member shuts down when this member has reported that it has applied the removal. If
    /// a crash could undo this, this member would need the vote of a member that no longer exists.
    pub(crate) fn deliver(
        &mut self,
        committed: Vec<eraftpb::Entry>,
        durable_commit: u64,
        effects: &mut Effects,
    ) {
        let committed = committed.into_iter().map(convert::entry_from_raft);
        self.undelivered.extend(committed);
        while let Some(entry) = self.undelivered.front() {
            let is_conf_change = entry.entry_type == i32::from(EntryType::EntryConfChange);
            if is_conf_change && entry.index > durable_commit {
                return;
            }
            // A member that skips or repeats an entry differs from the others from then on.
            assert_eq!(entry.index, self.delivered + 1, "committed entries are out of order");
            self.delivered = entry.index;
            if is_conf_change {
                self.conf_results_pending.push_back(entry.index);
            }
            effects.committed.extend(self.undelivered.pop_front());
        }
    }

    /// Counts the applier's result for the conf change at `index`. Returns false if raft must not
    /// execute the change, because a snapshot that was received since then includes it.
    pub(crate) fn on_conf_result(&mut self, index: u64) -> bool {
        let expected = self.conf_results_pending.pop_front();
        assert!(expected == Some(index), "conf result for index {index}, expected {expected:?}");
        index > self.conf_base
    }

    pub(crate) fn on_applied(&mut self, raw: &mut RawNode<Log>, applied: u64) {
        let end = self.installing.map_or(self.delivered, |index| index - 1);
        assert!(applied <= end, "applied index {applied} reported, but only {end} was delivered");
        assert!(
            self.conf_results_pending.front().is_none_or(|&index| index > applied),
            "applied index {applied} reported before the result of the conf change at {:?}",
            self.conf_results_pending.front()
        );
        if applied > self.applied {
            self.applied = applied;
            raw.mut_store().set_applied(applied);
            raw.advance_apply_to(applied);
        }
    }

    /// A received snapshot replaces the log immediately, and the database later.
    pub(crate) fn take_snapshot(
        &mut self,
        raw: &mut RawNode<Log>,
        ready: &raft::Ready,
    ) -> Option<Snapshot> {
        if ready.snapshot().is_empty() {
            return None;
        }
        let snapshot = convert::snapshot_from_raft(ready.snapshot().clone());
        // `admit` rejects a snapshot during an installation, and raft-rs ignores one that is not
        // ahead of the commit index. Either would put an older database over a newer one.
        assert!(
            self.installing.is_none() && snapshot.index() > self.delivered,
            "snapshot {} accepted after {} was delivered, while installing {:?}",
            snapshot.index(),
            self.delivered,
            self.installing
        );
        raw.mut_store().restore(snapshot.index(), snapshot.term());
        self.installing = Some(snapshot.index());
        self.delivered = snapshot.index();
        self.undelivered.clear(); // included in the snapshot
        self.conf_base = snapshot.index();
        Some(snapshot)
    }

    pub(crate) fn on_installed(&mut self, raw: &mut RawNode<Log>, index: u64) {
        assert!(
            self.installing == Some(index),
            "snapshot {index} reported as installed, expected {:?}",
            self.installing
        );
        self.installing = None;
        self.applied = self.applied.max(index);
        // The applier works in order, so it has finished all that was delivered before the snapshot.
        assert!(
            self.conf_results_pending.front().is_none_or(|&pending| pending > index),
            "snapshot {index} reported as installed before the result of the conf change at {:?}",
            self.conf_results_pending.front()
        );
        raw.mut_store().set_applied(self.applied);
        raw.advance_apply_to(self.applied);
    }
}
