//! The deletion of the records that a compaction has made obsolete.
//!
//! Applying a compaction only sets its revision and queues it in `mvcc`. For the first one in that
//! queue, another thread computes the hash of the records, and then the applier deletes them in short
//! steps between two batches of entries.
//!
//! ```text
//!            entry applied             hash complete              last step
//! no work ─────────────────▶ hashing ─────────────────▶ deleting ───────────▶ finished: the next
//!                            (hasher)                   (applier) ◀─▶ pause   one, or no work
//! ```
//!
//! # Invariants
//!
//! - The order of compactions is that of the queue in `mvcc`. Nothing here passes a revision to the
//!   hasher or to a step, so nothing here can change it.
//! - The hasher does not wake the applier. While a compaction is queued, the applier returns to
//!   [`Compaction::step`] by its timer (`ApplierLoop::idle`), so no completion can be missed.
//! - "Finished" means deleted in memory. A request with `physical` waits for that, and then for a
//!   commit (`Member::wait_compacted`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use backend::Backend;
use mvcc::{COMPACT_STEP_RECORDS, CompactStep, HASH_STEP_RECORDS, KeyValueHash, Mvcc};
use tokio::task::JoinHandle;

use crate::config;
use crate::loops::lifecycle::Lifecycle;
use crate::metrics::stats::Stats;
use crate::state::CurrentState;

/// A step of a compaction ends after this time, finished or not. A write therefore never waits for
/// more than a few milliseconds, even if deleting a record takes long.
const COMPACTION_STEP_MAX: Duration = Duration::from_millis(2);

/// If clients wrote during a step of the hash, the hasher pauses for this many times as long. All
/// members hash at the same moment, so a quorum would otherwise lack a core for as long as that takes.
/// It does not pause while a request or another compaction waits.
const HASH_PAUSE_FACTOR: u32 = 8;

/// A step that takes longer has mostly waited for the disk or for a core.
const HASH_PAUSE_MAX: Duration = Duration::from_millis(10);

/// The applier's part that runs compactions.
pub(crate) struct Compaction {
    pub pace: CompactionPace,
    /// Its blocking threads compute the hashes.
    pub runtime: tokio::runtime::Handle,
    pub lifecycle: Arc<Lifecycle>,
    pub state: Arc<CurrentState>,
    pub stats: Arc<Stats>,
    /// The only task that hashes, so that a long queue occupies one thread of the pool.
    pub hasher: Option<JoinHandle<()>>,
    /// The first step of the first compaction in the queue.
    pub began: Option<Instant>,
}

impl Compaction {
    /// Continues with the database of a received snapshot. If that was committed during a compaction,
    /// the next steps continue it.
    pub(super) fn on_installed(&mut self, mvcc: &Arc<Mvcc>) {
        // The queue was restarted, so the batch and the time belong to a compaction that is gone.
        self.pace.finished();
        self.began = None;
        if !mvcc.is_compacting() {
            // The leader's database does not have the records that a compaction here was deleting.
            // No step will report that one as finished, and a request may be waiting for it.
            self.state.compaction_finished(mvcc.compact_revision());
        }
    }

    /// Starts the hash or deletes the next records, if a compaction is running and not paused.
    pub(super) fn step(&mut self, applier: &mut apply::Applier) -> Result<(), String> {
        // While the committer is behind, deletions wait, and leave the room to clients' writes.
        if !applier.mvcc().is_compacting() || !applier.backend().has_spare_room() {
            return Ok(());
        }
        let now = Instant::now();
        let began = *self.began.get_or_insert(now);
        let Some(records) = self.pace.budget(now) else {
            return Ok(());
        };
        let (mvcc, writer) = applier.mvcc_writer();
        let mut in_time = || now.elapsed() < COMPACTION_STEP_MAX;
        let work = mvcc
            .compact_step_while(writer, records, &mut in_time)
            .map_err(|error| format!("compaction failed: {error}"))?;
        // A commit can begin only between entries. The step has no index in the log: each member
        // deletes at its own pace.
        writer.end_local();
        // A step that only waits for the hash would fill the histogram with zeros.
        if work.keys_visited + work.deleted > 0 {
            self.stats.compaction_steps.observe(now.elapsed());
        }
        self.pace.count(work.deleted, Instant::now());
        match work.step {
            CompactStep::Idle | CompactStep::More => {}
            CompactStep::Hashing => self.hash(applier.mvcc()),
            CompactStep::Finished { hash, removed, stale } => {
                if stale > 0 {
                    tracing::error!(
                        records = stale,
                        "a compaction has deleted stale records that the key index lacked; backups and snapshots taken from this member before now may contain deleted keys. Take a new backup, and report this message unless the database was edited"
                    );
                }
                self.finish(applier.backend(), hash, removed, began.elapsed());
            }
        }
        Ok(())
    }

    /// Computes the hash of the records that a compaction deletes on another thread, unless that is
    /// running. The deletion waits for it.
    fn hash(&mut self, mvcc: &Arc<Mvcc>) {
        // A hasher that is about to return may have missed the compaction. The next step finds it
        // finished, and starts another.
        if !self.hasher.as_ref().is_none_or(JoinHandle::is_finished) {
            return;
        }
        let mvcc = mvcc.clone();
        let lifecycle = self.lifecycle.clone();
        let current = self.state.clone();
        let state = self.state.get();
        self.hasher = Some(self.runtime.spawn_blocking(move || {
            // A panic would leave the hash taken and all compactions waiting, so it stops the
            // member.
            let _guard = lifecycle.guard("the hash of a compaction");
            let is_urgent = || current.is_compaction_awaited() || mvcc.has_compaction_backlog();
            loop {
                let began = Instant::now();
                let revision = mvcc.revision();
                match mvcc.compaction_hash_step(HASH_STEP_RECORDS.size()) {
                    Ok(true) if mvcc.revision() != revision && !is_urgent() => {
                        std::thread::sleep(HASH_PAUSE_MAX.min(began.elapsed() * HASH_PAUSE_FACTOR));
                    }
                    Ok(true) => {}
                    // The hash of the next compaction must wait until this one has deleted its
                    // records.
                    Ok(false) => return,
                    Err(error) => {
                        if !state.note_error(&error) {
                            lifecycle.fatal(format!("hashing before a compaction failed: {error}"));
                        }
                        return;
                    }
                }
            }
        }));
    }

    fn finish(&mut self, backend: &Backend, hash: KeyValueHash, removed: usize, took: Duration) {
        self.pace.finished();
        self.began = None;
        // The freed pages count for the quota only after a commit, which may otherwise be deferred.
        backend.request_commit();
        let size = backend.size_bytes();
        let in_use = backend.size_in_use_bytes();
        tracing::info!(
            compact_revision = hash.revision,
            ?took,
            number_of_keys_compacted = removed,
            hash = hash.hash,
            current_db_size_bytes = size,
            current_db_size = readable::size(size),
            current_db_size_in_use_bytes = in_use,
            current_db_size_in_use = readable::size(in_use),
            removed,
            "finished scheduled compaction"
        );
        let stats = &self.stats;
        let unix = std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
        stats.compacted_at.set(unix.cast_signed());
        stats.compacted_records.inc_by(removed as u64);
        stats.compactions.observe(took);
        self.state.compaction_finished(hash.revision);
    }
}

/// The speed of compactions: `--compaction-batch-limit` records, then a pause of
/// `--compaction-sleep-interval`.
#[derive(Debug)]
pub(crate) struct CompactionPace {
    batch_limit: usize,
    pause: Duration,
    /// Records deleted in the current batch.
    deleted: usize,
    /// The end of the current pause.
    not_before: Option<Instant>,
}

impl CompactionPace {
    /// As in etcd, zero means the default: 1000 records, 10 ms.
    pub(crate) fn new(batch_limit: usize, pause: Duration) -> Self {
        let default = config::Background::default();
        Self {
            batch_limit: match batch_limit {
                0 => default.compaction_batch_limit,
                limit => limit,
            },
            pause: match pause {
                Duration::ZERO => default.compaction_sleep_interval,
                pause => pause,
            },
            deleted: 0,
            not_before: None,
        }
    }

    /// The number of records that may be deleted now; `None` during a pause.
    fn budget(&self, now: Instant) -> Option<usize> {
        self.pause_left(now)
            .is_none()
            .then(|| COMPACT_STEP_RECORDS.size().min(self.batch_limit - self.deleted))
    }

    pub(super) fn pause_left(&self, now: Instant) -> Option<Duration> {
        self.not_before?.checked_duration_since(now).filter(|left| !left.is_zero())
    }

    /// Counts deleted records. A pause starts when the batch is full.
    fn count(&mut self, deleted: usize, now: Instant) {
        self.deleted += deleted;
        if self.deleted >= self.batch_limit {
            self.deleted = 0;
            self.not_before = Some(now + self.pause);
        }
    }

    /// The next compaction starts with a new batch.
    fn finished(&mut self) {
        self.deleted = 0;
        self.not_before = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compaction_pauses_after_each_batch() {
        let pause = Duration::from_millis(10);
        let step = COMPACT_STEP_RECORDS.size();
        let mut pace = CompactionPace::new(step + 44, pause);
        let now = Instant::now();
        assert_eq!(pace.budget(now), Some(step));
        pace.count(step, now);
        assert_eq!(pace.budget(now), Some(44));
        pace.count(0, now);
        assert_eq!(pace.budget(now), Some(44));
        pace.count(44, now);
        assert_eq!(pace.budget(now), None);
        assert_eq!(pace.budget(now + pause / 2), None);
        assert_eq!(pace.pause_left(now + pause / 2), Some(pause / 2));
        assert_eq!(pace.budget(now + pause), Some(step));
        pace.count(step + 44, now + pause);
        pace.finished();
        assert_eq!(pace.budget(now + pause), Some(step));
    }

    #[test]
    fn zero_means_the_default_of_etcd() {
        let pace = CompactionPace::new(0, Duration::ZERO);
        assert_eq!((pace.batch_limit, pace.pause), (1000, Duration::from_millis(10)));
    }
}
