//! The compactions that are not finished, in the order of their revisions.
//!
//! There is one [`Stage`], which belongs to the first compaction; the others are only revisions. So
//! however many threads ask for work, none can hash or delete for a later compaction before the
//! first has finished.
//!
//! ```text
//!             take_hashing            put_back: complete             take_deletion
//! NotBegun ───────────────▶ Taken ───────────────────────▶ Deleting ───────────────▶ Taken
//!    ▲                       │ ▲                               ▲                      │ │
//!    │        put_back: more ▼ │ take_hashing                  └─── put_back: more ───┘ │
//!    │                     Hashing                                                      │
//!    └───────────────── finish: the next compaction becomes the first ──────────────────┘
//! ```
//!
//! `restart` leads from any stage to `NotBegun`, in a new epoch.
//!
//! # Invariants
//!
//! - Each compaction's `previous` is the revision of the one before it, and that of the first is
//!   `finishedCompactRev` until its last step.
//! - The work is moved out for a step, so the lock is not held during the step and no second thread
//!   can get the same work. Only the thread that took it ends `Taken`, and only in the same epoch.
//! - An empty queue has the stage `NotBegun`.

use std::collections::VecDeque;

use marks::mark;

use crate::hash::{Hashing, KeyValueHash};
use crate::obsolete::Obsolete;

#[derive(Debug, Default)]
pub(crate) struct Queue {
    scheduled: VecDeque<Scheduled>,
    stage: Stage,
    /// Incremented when the store is replaced: work that was taken out before that is dropped.
    epoch: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scheduled {
    /// The revision of the compaction before it; -1 if there was none.
    pub(crate) previous: i64,
    pub(crate) revision: i64,
    pub(crate) stores_hash: bool,
}

/// The progress of the first compaction.
#[derive(Debug, Default)]
pub(crate) enum Stage {
    #[default]
    NotBegun,
    Hashing(Hashing),
    Deleting(Deletion),
    /// A thread has taken out the work for one step.
    Taken,
}

/// The part of a compaction after its hash.
#[derive(Debug)]
pub(crate) struct Deletion {
    pub(crate) hash: KeyValueHash,
    /// The first key of the next leaf of the index; `None` after the last leaf.
    pub(crate) next: Option<Box<[u8]>>,
    /// Records already removed from the index, but not yet from the backend.
    pub(crate) to_delete: Obsolete,
    pub(crate) removed: usize,
    pub(crate) stale: usize,
}

impl From<Hashing> for Deletion {
    fn from(hashing: Hashing) -> Self {
        let mut deletion = Deletion {
            hash: hashing.done(),
            next: Some(Box::default()),
            to_delete: Obsolete::default(),
            removed: 0,
            stale: 0,
        };
        // They join the same order as the others, because a stale tombstone may hide a stale put.
        for record in hashing.into_stale() {
            deletion.to_delete.push(record);
            deletion.stale += 1;
        }
        deletion
    }
}

impl Queue {
    pub(crate) fn push(&mut self, next: Scheduled) {
        // The hash of a compaction starts at `previous`, so a gap would give a wrong hash.
        let last = self.scheduled.back();
        assert!(
            last.is_none_or(|last| last.revision == next.previous),
            "{next:?} does not continue {last:?}"
        );
        if last.is_some() {
            mark!("compaction is queued behind another");
        }
        self.scheduled.push_back(next);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.scheduled.is_empty()
    }

    pub(crate) fn has_backlog(&self) -> bool {
        self.scheduled.len() > 1
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Whether [`Queue::take_hashing`] would return work.
    pub(crate) fn needs_hashing(&self) -> bool {
        !self.is_empty() && matches!(self.stage, Stage::NotBegun | Stage::Hashing(_))
    }

    /// Takes out the unfinished hash of the first compaction, until [`Queue::put_back`].
    pub(crate) fn take_hashing(&mut self) -> Option<Hashing> {
        let first = self.scheduled.front()?;
        match std::mem::replace(&mut self.stage, Stage::Taken) {
            Stage::NotBegun => Some(Hashing::of_compaction(first.previous, first.revision)),
            Stage::Hashing(hashing) => Some(hashing),
            other => {
                self.stage = other;
                None
            }
        }
    }

    /// Takes out the deletion of the first compaction if its hash is complete, until
    /// [`Queue::put_back`] or [`Queue::finish`].
    pub(crate) fn take_deletion(&mut self) -> Option<(Scheduled, Deletion)> {
        let first = *self.scheduled.front()?;
        match std::mem::replace(&mut self.stage, Stage::Taken) {
            Stage::Deleting(deletion) => Some((first, deletion)),
            other => {
                self.stage = other;
                None
            }
        }
    }

    pub(crate) fn put_back(&mut self, stage: Stage) {
        assert!(matches!(self.stage, Stage::Taken), "only work that was taken out is put back");
        self.stage = stage;
    }

    /// Removes the first compaction, whose deletion was taken out.
    pub(crate) fn finish(&mut self) {
        self.put_back(Stage::NotBegun);
        self.scheduled.pop_front();
    }

    /// Drops all compactions for a database that was opened, and restarts the one that is
    /// unfinished there, if any.
    pub(crate) fn restart(&mut self, finished: i64, compacted: i64) {
        *self = Self { epoch: self.epoch + 1, ..Self::default() };
        // The file has only the last scheduled revision, so all unfinished compactions become one;
        // it removes everything that they would have. Records may be deleted already, so its hash
        // cannot be compared with that of another member.
        if finished < compacted {
            mark!("opened database has an unfinished compaction");
            self.push(Scheduled { previous: finished, revision: compacted, stores_hash: false });
        }
    }
}
