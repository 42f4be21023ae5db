//! Compaction: removes the history below a revision.
//!
//! ```text
//! applier       compact(rev)            reads below rev fail from now on
//! other thread  hash_step, hash_step …  the hash of the records between the two compactions
//! applier       step, step, …           one part of the index at a time: collect its old records
//!               step, step, …           delete them, the oldest first
//!               last step               finishedCompactRev is written, the hash is stored
//! ```
//!
//! A crash in between is harmless: at start, `scheduledCompactRev` is then above
//! `finishedCompactRev`, and the compaction starts again.
//!
//! Compactions run one after the other, which their `Queue` ensures. `finishedCompactRev` therefore only
//! grows, and no record that a compaction at this revision removes is left.
//!
//! The index says which records to delete; etcd finds them by scanning all records. So the
//! applier's work grows with the number of removed records only. Computing the hash still needs
//! that scan, but runs on another thread. It also finds the stale records, which an earlier
//! compaction should have deleted and the index does not name, and they are deleted with the others.
//!
//! # Invariants
//!
//! 1. Reads below the revision fail before anything is removed, so no read sees a partial history.
//! 2. The hash is complete before anything is removed. It covers the records that the compaction
//!    deletes, and must be the same on all members.
//! 3. A record leaves the index before it leaves the backend. The two differ in between, so neither
//!    the cache nor a comparison uses the index during a compaction.
//! 4. Records are deleted in the order of their revisions, and a commit may follow any step. If a
//!    tombstone went before an older put of its key, a start after a crash would find the key live.
//! 5. `finishedCompactRev` is written after the last deletion, so no commit has it earlier.
//!
//! `compaction_queue` has the diagram of states.

use backend::{Bucket, Writer};
use bytes::Bytes;
use failpoint::failpoint;
use marks::Limit;

use crate::compaction_queue::{Scheduled, Stage};
use crate::hash::KeyValueHash;
use crate::indexed::{FINISHED_COMPACT, SCHEDULED_COMPACT, compactions};
use crate::{Error, Mvcc, MvccWriter, Revision};

/// Recommended `records_max` for [`MvccWriter::compact_step`]: such a step takes well below a
/// millisecond, also on a slow machine, so that it does not noticeably delay a write.
pub static COMPACT_STEP_RECORDS: Limit = Limit::new("mvcc::COMPACT_STEP_RECORDS", 256);
/// Keys that a step may visit for each record that it may delete: visiting one costs less than a
/// tenth of a deletion. Without this limit, a step that finds nothing to delete would visit the
/// whole index.
const KEYS_PER_RECORD: usize = 8;
/// Deletions between two calls of `keep_going`.
const DELETIONS_PER_CHECK: usize = 32;
/// Recommended `records_max` for [`Mvcc::compaction_hash_step`].
pub static HASH_STEP_RECORDS: Limit = Limit::new("mvcc::HASH_STEP_RECORDS", 512);

/// The result of [`MvccWriter::compact_step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactStep {
    /// No compaction is running.
    Idle,
    /// A compaction is waiting for its hash ([`Mvcc::compaction_hash_step`]).
    Hashing,
    /// The compaction has more records to delete.
    More,
    Finished {
        hash: KeyValueHash,
        /// Number of removed records.
        removed: usize,
        /// Those among them that the index did not name. Any is a sign of a bug or of an edited file.
        stale: usize,
    },
}

/// The result of a step, and how much work it did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactWork {
    pub step: CompactStep,
    /// Keys of the index that were visited.
    pub keys_visited: usize,
    /// Records that were deleted.
    pub deleted: usize,
}

impl Mvcc {
    /// Continues the hash of the first unfinished compaction by up to `records_max` records, and
    /// returns whether there is more to hash now. Does nothing while another thread is in this
    /// function. Must not run on the applier's thread.
    pub fn compaction_hash_step(&self, records_max: usize) -> Result<bool, Error> {
        let mut queue = self.compactions.lock();
        let Some(mut hashing) = queue.take_hashing() else {
            return Ok(false);
        };
        let epoch = queue.epoch();
        // The step takes the lock of the state, which comes before that of the queue.
        drop(queue);
        // Nothing is removed from the index until this hash is put back as complete. Later
        // compactions only wait in the queue, so only a snapshot can make the index invalid.
        let valid = |_: &_, _: &_| self.compactions.lock().epoch() == epoch;
        let stage = hashing.step(&self.state, records_max, valid).map(|more| {
            if more == Some(false) {
                Stage::Deleting(hashing.into())
            } else {
                Stage::Hashing(hashing)
            }
        });
        let mut queue = self.compactions.lock();
        // After a snapshot, the result and its error belong to a database that is gone. Otherwise
        // the hash begins again after an error, because nothing is deleted without one.
        if queue.epoch() == epoch {
            let stage = stage.inspect_err(|_| queue.put_back(Stage::NotBegun))?;
            queue.put_back(stage);
        }
        Ok(queue.needs_hashing())
    }

    /// Whether a compaction is under way.
    pub fn is_compacting(&self) -> bool {
        !self.compactions.lock().is_empty()
    }

    /// Whether a compaction waits for another.
    pub fn has_compaction_backlog(&self) -> bool {
        self.compactions.lock().has_backlog()
    }
}

impl MvccWriter {
    /// Starts a compaction: it removes what reads at `revision` or later do not need. Reads below
    /// `revision` fail from now on. [`MvccWriter::compact_step`] does the work.
    ///
    /// # Errors
    /// `Compacted` or `Future`, both errors of the client; nothing has changed then.
    pub fn compact(&mut self, writer: &mut Writer, revision: i64) -> Result<(), Error> {
        // Before the lock, because these may read from the disk, and before any change, so that an
        // error leaves nothing behind.
        let scheduled = writer.get(Bucket::Meta, SCHEDULED_COMPACT)?;
        let finished = writer.get(Bucket::Meta, FINISHED_COMPACT)?;
        let mut state = self.mvcc.state.write();
        // Compared with the last compaction that was applied, not the last that has finished: the
        // response must not depend on the speed of this member.
        if revision <= state.compacted {
            return Err(Error::Compacted);
        }
        if revision > state.current {
            return Err(Error::Future);
        }
        let previous = state.compacted;
        // In the entry of the request, so a commit has both this and the applied index, or neither.
        writer.put(Bucket::Meta, SCHEDULED_COMPACT, meta_value(revision));
        state.compacted = revision;
        self.mvcc.publish(&state);
        // Under the lock of the state: a thread that holds it and finds the queue empty can rely on
        // the compaction at `compacted` having finished (`Mvcc::compare`).
        self.mvcc.compactions.lock().push(Scheduled {
            previous,
            revision,
            // A hash can be compared with that of another member only if it covers everything since
            // the last finished compaction. In a request for a hash, 0 means the current revision.
            stores_hash: scheduled == finished && revision > 0,
        });
        drop(state);
        failpoint!("compactBeforeCommitScheduledCompact");
        Ok(())
    }

    /// [`MvccWriter::compact_step_while`] without a time limit.
    pub fn compact_step(
        &mut self,
        writer: &mut Writer,
        records_max: usize,
    ) -> Result<CompactStep, Error> {
        let work = self.compact_step_while(writer, records_max, &mut || true)?;
        Ok(work.step)
    }

    /// Continues the compactions: collects or deletes up to `records_max` records, and visits up to
    /// eight times as many keys plus the rest of a leaf of the index. `keep_going` is called every
    /// few deletions and after each leaf; a caller with a clock returns `false` to end the step
    /// early, though not before it has made some progress. One operation is not divided: all old
    /// revisions of a key are collected at once.
    ///
    /// Afterwards the caller ends an entry on the writer, so that the step can be committed. While
    /// there is more to do, it calls again after other waiting work.
    pub fn compact_step_while(
        &mut self,
        writer: &mut Writer,
        records_max: usize,
        keep_going: &mut dyn FnMut() -> bool,
    ) -> Result<CompactWork, Error> {
        let mut queue = self.mvcc.compactions.lock();
        let Some((scheduled, mut deletion)) = queue.take_deletion() else {
            return Ok(CompactWork {
                step: if queue.is_empty() { CompactStep::Idle } else { CompactStep::Hashing },
                keys_visited: 0,
                deleted: 0,
            });
        };
        // The lock of the state comes before that of the queue. Unlike the hash, this needs no
        // epoch: replacing the store takes the same `&mut self`.
        drop(queue);
        failpoint!("compactAfterAcquiredBatchTxLock");
        let mut keys_visited = 0;
        let mut more_time = true;
        let mut collected = Vec::new();
        while more_time
            && collected.len() < records_max
            && keys_visited < records_max.saturating_mul(KEYS_PER_RECORD)
            && let Some(from) = deletion.next.take()
        {
            // The lock is held for one leaf, so that reads continue. Writes between two steps have
            // revisions above the compaction, so they add nothing that it would have to remove.
            let leaf = self.mvcc.state.write().index.compact_leaf(
                scheduled.revision,
                &from,
                records_max,
                &mut collected,
            );
            deletion.next = leaf.next;
            keys_visited += leaf.keys_visited;
            more_time = keep_going();
        }
        for record in collected {
            deletion.to_delete.push(record);
        }
        // No deletion before the whole index was visited: it is in the order of keys, so the oldest
        // record may be in its last leaf. A step that is out of time still deletes a few records,
        // or a slow machine would never finish.
        let mut deleted = 0;
        while deletion.next.is_none()
            && deleted < records_max
            && (more_time || deleted < DELETIONS_PER_CHECK)
            && let Some(record) = deletion.to_delete.pop()
        {
            writer.delete(Bucket::Key, &record.to_bytes());
            deleted += 1;
            more_time = more_time && (deleted % DELETIONS_PER_CHECK != 0 || keep_going());
        }
        deletion.removed += deleted;
        let work = |step| CompactWork { step, keys_visited, deleted };
        if deletion.next.is_some() || !deletion.to_delete.is_empty() {
            failpoint!("compactBeforeCommitBatch");
            let stage = Stage::Deleting(deletion);
            self.mvcc.compactions.lock().put_back(stage);
            return Ok(work(CompactStep::More));
        }
        // `finishedCompactRev` must only grow, and claims that all earlier compactions are
        // complete. The member stops rather than store a value for which that is false.
        let (finished, _) = compactions(&writer.view())?;
        assert_eq!(
            finished, scheduled.previous,
            "the compaction at {} finishes out of order",
            scheduled.revision
        );
        failpoint!("compactBeforeSetFinishedCompact");
        writer.put(Bucket::Meta, FINISHED_COMPACT, meta_value(scheduled.revision));
        failpoint!("compactAfterSetFinishedCompact");
        if scheduled.stores_hash {
            self.mvcc.store_hash(deletion.hash);
        }
        // Last, because it lets the hash of the next compaction begin. That hash takes each older
        // record that the index lacks for stale.
        self.mvcc.compactions.lock().finish();
        Ok(work(CompactStep::Finished {
            hash: deletion.hash,
            removed: deletion.removed,
            stale: deletion.stale,
        }))
    }
}

pub(crate) fn meta_value(revision: i64) -> Bytes {
    Bytes::copy_from_slice(&Revision::new(revision, 0).to_bytes())
}

#[cfg(test)]
mod tests;
