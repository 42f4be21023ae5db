//! The deletion of the records that a compaction has made obsolete.
//!
//! Applying a compaction only sets its revision. Another thread then computes the hash of the
//! records, and the applier deletes them in short steps between two batches of entries.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use mvcc::{COMPACT_STEP_RECORDS, CompactStep, HASH_STEP_RECORDS, Mvcc};

use crate::config;
use crate::loops::lifecycle::Lifecycle;
use crate::metrics::stats::Stats;
use crate::state::CurrentState;

/// A step of a compaction ends after this time, finished or not. A write therefore never waits for
/// more than a few milliseconds, even if deleting a record takes long.
const COMPACTION_STEP_MAX: Duration = Duration::from_millis(2);

/// The applier's part that runs compactions.
pub(crate) struct Compaction {
    pub pace: CompactionPace,
    /// Its blocking threads compute the hashes.
    pub runtime: tokio::runtime::Handle,
    pub lifecycle: Arc<Lifecycle>,
    pub state: Arc<CurrentState>,
    pub stats: Arc<Stats>,
}

impl Compaction {
    /// Continues a compaction during which the previous process stopped.
    pub(super) fn resume(&self, mvcc: &Arc<Mvcc>) {
        if mvcc.is_compacting() {
            self.hash(mvcc);
        }
    }

    /// Starts the compaction that an entry has scheduled.
    pub(super) fn start(&self, mvcc: &Arc<Mvcc>) {
        *self.stats.compaction_began.lock() = Some(Instant::now());
        self.hash(mvcc);
    }

    /// Continues with the database of a received snapshot.
    pub(super) fn on_installed(&mut self, mvcc: &Arc<Mvcc>) {
        self.pace.finished();
        if mvcc.is_compacting() {
            // The leader's database was committed during a compaction, which continues here.
            self.hash(mvcc);
        } else {
            // The leader's database does not have the records that a compaction here was deleting.
            self.state.compaction_finished(mvcc.compact_revision());
        }
    }

    /// Deletes the next records, if a compaction is running and not paused.
    pub(super) fn step(&mut self, applier: &mut apply::Applier) -> Result<(), String> {
        let began = Instant::now();
        if applier.mvcc().is_compacting()
            && applier.backend().has_spare_room()
            && let Some(records) = self.pace.budget(began)
        {
            let (mvcc, writer) = applier.mvcc_writer();
            let mut in_time = || began.elapsed() < COMPACTION_STEP_MAX;
            let work = mvcc
                .compact_step_while(writer, records, &mut in_time)
                .map_err(|error| format!("compaction failed: {error}"))?;
            writer.end_local();
            let stats = &self.stats;
            if work.keys_visited + work.deleted > 0 {
                stats.compaction_steps.observe(began.elapsed());
            }
            self.pace.count(work.deleted, Instant::now());
            if let CompactStep::Finished { hash, removed } = work.step {
                self.pace.finished();
                tracing::info!(
                    compact_revision = hash.revision,
                    removed,
                    hash = hash.hash,
                    "finished scheduled compaction"
                );
                let unix = std::time::UNIX_EPOCH
                    .elapsed()
                    .map_or(0, |since| since.as_secs());
                stats.compacted_at.store(unix, Ordering::Relaxed);
                stats
                    .compacted_records
                    .fetch_add(removed as u64, Ordering::Relaxed);
                if let Some(began) = stats.compaction_began.lock().take() {
                    stats.compactions.observe(began.elapsed());
                }
                self.state.compaction_finished(hash.revision);
            }
        }
        Ok(())
    }

    /// Computes the hash of the records that a compaction deletes, on another thread. The deletion
    /// waits for it.
    fn hash(&self, mvcc: &Arc<Mvcc>) {
        let mvcc = mvcc.clone();
        let lifecycle = self.lifecycle.clone();
        self.runtime.spawn_blocking(move || {
            loop {
                match mvcc.compaction_hash_step(HASH_STEP_RECORDS) {
                    Ok(true) => {}
                    Ok(false) => return,
                    Err(error) => {
                        lifecycle.fatal(format!("hashing before a compaction failed: {error}"));
                        return;
                    }
                }
            }
        });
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
            .then(|| COMPACT_STEP_RECORDS.min(self.batch_limit - self.deleted))
    }

    pub(super) fn pause_left(&self, now: Instant) -> Option<Duration> {
        self.not_before?
            .checked_duration_since(now)
            .filter(|left| !left.is_zero())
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
        (self.deleted, self.not_before) = (0, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compaction_pauses_after_each_batch() {
        let pause = Duration::from_millis(10);
        let mut pace = CompactionPace::new(COMPACT_STEP_RECORDS + 44, pause);
        let now = Instant::now();
        assert_eq!(pace.budget(now), Some(COMPACT_STEP_RECORDS));
        pace.count(COMPACT_STEP_RECORDS, now);
        assert_eq!(pace.budget(now), Some(44));
        pace.count(0, now);
        assert_eq!(pace.budget(now), Some(44));
        pace.count(44, now);
        assert_eq!(pace.budget(now), None);
        assert_eq!(pace.budget(now + pause / 2), None);
        assert_eq!(pace.pause_left(now + pause / 2), Some(pause / 2));
        assert_eq!(pace.budget(now + pause), Some(COMPACT_STEP_RECORDS));
        pace.count(COMPACT_STEP_RECORDS + 44, now + pause);
        pace.finished();
        assert_eq!(pace.budget(now + pause), Some(COMPACT_STEP_RECORDS));
    }

    #[test]
    fn zero_means_the_default_of_etcd() {
        let pace = CompactionPace::new(0, Duration::ZERO);
        assert_eq!(
            (pace.batch_limit, pace.pause),
            (1000, Duration::from_millis(10))
        );
    }
}
