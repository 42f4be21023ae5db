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
//! `finishedCompactRev`, and the compaction starts again. Because of the order, the records left of
//! a deleted key always end with its tombstone.
//!
//! The index says which records to delete; etcd finds them by scanning all records. So the
//! applier's work grows with the number of removed records only. Computing the hash still needs
//! that scan, but runs on another thread.

use std::collections::VecDeque;

use backend::{Bucket, Writer};
use bytes::Bytes;
use failpoint::failpoint;

use crate::hash::{Hashing, KeyValueHash};
use crate::obsolete::Obsolete;
use crate::store::{FINISHED_COMPACT, SCHEDULED_COMPACT};
use crate::{Error, Mvcc, MvccWriter, Revision};

/// Recommended `records_max` for [`MvccWriter::compact_step`]: such a step takes well below a
/// millisecond, also on a slow machine, so that it does not noticeably delay a write.
pub const COMPACT_STEP_RECORDS: usize = 256;
/// Keys that a step may visit for each record that it may delete: visiting one costs less than a
/// tenth of a deletion. Without this limit, a step that finds nothing to delete would visit the
/// whole index.
const KEYS_PER_RECORD: usize = 8;
/// Deletions between two calls of `keep_going`.
const DELETIONS_PER_CHECK: usize = 32;
/// Recommended `records_max` for [`Mvcc::compaction_hash_step`].
pub const HASH_STEP_RECORDS: usize = 512;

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

/// The running compactions, in order.
#[derive(Debug, Default)]
pub(crate) struct Compactions {
    hashing: VecDeque<Job>,
    ready: VecDeque<Ready>,
    /// Hash jobs that a thread has taken out of `hashing` to work on.
    taken: usize,
    /// The writer has taken the first job out of `ready`, and has not finished it.
    is_deleting: bool,
    /// Incremented when the store is replaced: jobs taken out before that are dropped.
    epoch: u64,
}

#[derive(Debug)]
struct Job {
    hashing: Hashing,
    store_hash: bool,
}

#[derive(Debug)]
struct Ready {
    hash: KeyValueHash,
    store_hash: bool,
    /// The first key of the next leaf of the index; `None` after the last leaf.
    next: Option<Box<[u8]>>,
    /// Records already removed from the index, but not yet from the backend.
    to_delete: Obsolete,
    removed: usize,
}

impl Compactions {
    pub(crate) fn clear(&mut self) {
        *self = Self {
            epoch: self.epoch + 1,
            ..Self::default()
        };
    }
}

impl Mvcc {
    /// Continues the hash of a running compaction by up to `records_max` records and returns
    /// whether there is more to hash now. Must not run on the applier's thread.
    pub fn compaction_hash_step(&self, records_max: usize) -> Result<bool, Error> {
        let (mut job, epoch) = {
            let mut compactions = self.compactions.lock();
            let Some(job) = compactions.hashing.pop_front() else {
                return Ok(false);
            };
            compactions.taken += 1;
            (job, compactions.epoch)
        };
        // Until the job is done, the index keeps what reads at the job's revision need: this
        // compaction's deletions wait for the hash, and later compactions wait for this one.
        let valid = |_: &_, _: &_| self.compactions.lock().epoch == epoch;
        let more = job.hashing.step(self, records_max, valid);
        let mut compactions = self.compactions.lock();
        if compactions.epoch != epoch {
            return Ok(!compactions.hashing.is_empty());
        }
        compactions.taken -= 1;
        if more? == Some(true) {
            compactions.hashing.push_front(job);
            return Ok(true);
        }
        let place = compactions
            .ready
            .partition_point(|ready| ready.hash.revision < job.hashing.revision);
        compactions.ready.insert(place, job.into());
        Ok(!compactions.hashing.is_empty())
    }

    /// Whether a compaction is under way.
    pub fn is_compacting(&self) -> bool {
        let compactions = self.compactions.lock();
        let is_waiting = !compactions.hashing.is_empty() || !compactions.ready.is_empty();
        is_waiting || compactions.taken > 0 || compactions.is_deleting
    }
}

impl From<Job> for Ready {
    fn from(job: Job) -> Self {
        Ready {
            hash: job.hashing.done(),
            store_hash: job.store_hash,
            next: Some(Box::default()),
            to_delete: Obsolete::default(),
            removed: 0,
        }
    }
}

impl MvccWriter {
    /// Starts a compaction: it removes what reads at `revision` or later do not need. Reads below
    /// `revision` fail from now on. [`MvccWriter::compact_step`] does the work.
    ///
    /// # Errors
    /// `Compacted` or `Future`, both errors of the client; nothing has changed then.
    pub fn compact(&mut self, writer: &mut Writer, revision: i64) -> Result<(), Error> {
        let scheduled = writer.get(Bucket::Meta, SCHEDULED_COMPACT)?;
        let finished = writer.get(Bucket::Meta, FINISHED_COMPACT)?;
        let mut state = self.mvcc.state.write();
        if revision <= state.compacted {
            return Err(Error::Compacted);
        }
        if revision > state.current {
            return Err(Error::Future);
        }
        let previous = state.compacted;
        writer.put(Bucket::Meta, SCHEDULED_COMPACT, meta_value(revision));
        state.compacted = revision;
        self.mvcc.publish(&state);
        let hashing = Hashing::new(previous, revision);
        drop(state);
        // A hash can be compared with that of another member only if it covers everything since the
        // last finished compaction.
        let store_hash = scheduled == finished;
        self.mvcc.compactions.lock().hashing.push_back(Job {
            hashing,
            store_hash,
        });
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
        let mut compactions = self.mvcc.compactions.lock();
        // A later compaction may have been hashed first; it waits for the earlier ones.
        let hashing = compactions.taken > 0 || !compactions.hashing.is_empty();
        let Some(mut ready) = compactions.ready.pop_front() else {
            return Ok(CompactWork {
                step: if hashing {
                    CompactStep::Hashing
                } else {
                    CompactStep::Idle
                },
                keys_visited: 0,
                deleted: 0,
            });
        };
        compactions.is_deleting = true;
        drop(compactions);
        failpoint!("compactAfterAcquiredBatchTxLock");
        let mut keys_visited = 0;
        let mut more_time = true;
        let mut collected = Vec::new();
        while more_time
            && collected.len() < records_max
            && keys_visited < records_max.saturating_mul(KEYS_PER_RECORD)
            && let Some(from) = ready.next.take()
        {
            let leaf = self.mvcc.state.write().index.compact_leaf(
                ready.hash.revision,
                &from,
                records_max,
                &mut collected,
            );
            ready.next = leaf.next;
            keys_visited += leaf.keys_visited;
            more_time = keep_going();
        }
        (collected.into_iter()).for_each(|record| ready.to_delete.push(record));
        let mut deleted = 0;
        while ready.next.is_none()
            && deleted < records_max
            && (more_time || deleted < DELETIONS_PER_CHECK)
            && let Some(record) = ready.to_delete.pop()
        {
            writer.delete(Bucket::Key, &record.to_bytes());
            deleted += 1;
            more_time = more_time && (deleted % DELETIONS_PER_CHECK != 0 || keep_going());
        }
        ready.removed += deleted;
        let work = |step| CompactWork {
            step,
            keys_visited,
            deleted,
        };
        if ready.next.is_some() || !ready.to_delete.is_empty() {
            failpoint!("compactBeforeCommitBatch");
            self.mvcc.compactions.lock().ready.push_front(ready);
            return Ok(work(CompactStep::More));
        }
        failpoint!("compactBeforeSetFinishedCompact");
        writer.put(
            Bucket::Meta,
            FINISHED_COMPACT,
            meta_value(ready.hash.revision),
        );
        failpoint!("compactAfterSetFinishedCompact");
        if ready.store_hash {
            Mvcc::store_hash(&self.mvcc.hashes, ready.hash);
        }
        self.mvcc.compactions.lock().is_deleting = false;
        Ok(work(CompactStep::Finished {
            hash: ready.hash,
            removed: ready.removed,
        }))
    }

    /// Restarts a compaction that was interrupted by a crash; `scheduled` is 0 if there is none.
    pub(crate) fn resume_compaction(
        &mut self,
        writer: &mut Writer,
        scheduled: i64,
    ) -> Result<(), Error> {
        if scheduled > 0 {
            self.compact(writer, scheduled)
        } else {
            Ok(())
        }
    }
}

fn meta_value(revision: i64) -> Bytes {
    Bytes::copy_from_slice(&Revision::new(revision, 0).to_bytes())
}
