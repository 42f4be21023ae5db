//! The WAL writer: the task that owns the files of the write-ahead log.
//!
//! It writes all queued entries and calls `fdatasync` once for them. Then it reports the number of
//! the last durable write to the raft loop; it sends no messages, and waits only for its disk. If a
//! write fails, the member stops: nothing that was not synced has been acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use failpoint::failpoint;
use marks::mark;
use raftnode::Persist;
use raftpb::Snapshot;
use snap::Snapshotter;
use wal::{SnapshotRecord, Wal};
use workers::Timer;

use crate::loops::committer;
use crate::loops::inbox::Inbox;
use crate::loops::lifecycle::Lifecycle;
use crate::loops::raft_inbox::RaftInbox;
use crate::loops::snapshot_writer::OwnSnapshot;
use crate::loops::wal_activity::WalActivity;
use crate::state::progress::RaftProgress;
use metrics::Histogram;

/// A sync of the log that takes longer is logged (etcd `warnSyncDuration`).
const SLOW_SYNC: Duration = Duration::from_secs(1);

/// The interval between two searches for old segments or snapshot files (etcd `purgeFileInterval`).
pub(super) const PURGE_INTERVAL: Duration = Duration::from_secs(30);

/// The pause between two removals of old segments. A snapshot can release hundreds, and the file
/// system delays syncs while it frees them.
const SEGMENT_PAUSE: Duration = Duration::from_millis(50);

/// The least time between two attempts to create the next segment.
const PREALLOCATION_PAUSE: Duration = Duration::from_millis(100);

/// The same after a failure, while nothing is written.
const IDLE_PREALLOCATION_PAUSE: Duration = Duration::from_secs(2);

/// Work for the WAL writer, done in order.
pub(crate) enum WalJob {
    /// The entries, hard state and snapshot of one turn of raft.
    Persist(Persist),
    /// A snapshot of this member, whose file is written.
    Snapshot(OwnSnapshot),
    /// Writes the hard state again and syncs it, to test the disk.
    Test,
    /// Makes this commit index durable, or a higher one.
    Commit(u64),
}

/// The queue of the WAL writer. It needs no limit: raft limits the uncommitted bytes of a leader,
/// and a follower acknowledges entries after the sync, so that the leader's window limits them.
/// After [`Inbox::stop`] the writer finishes the queued jobs.
pub(crate) type WalInbox = Inbox<Vec<WalJob>>;

impl WalInbox {
    /// Queues a job without waiting.
    pub(crate) fn push(&self, job: WalJob) {
        self.change(|jobs| jobs.push(job));
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("writing the write-ahead log failed: {0}")]
    Wal(#[from] wal::Error),
    #[error("writing a snapshot file failed: {0}")]
    Snap(#[from] snap::Error),
}

pub(crate) struct WalWriter {
    pub wal: Wal,
    pub snapshotter: Snapshotter,
    /// `--max-wals`
    pub max_wals: usize,
    pub metrics: Arc<WalMetrics>,
}

/// `--force-new-cluster` drops the entries after the commit index, unless the database has them. While
/// its commits are deferred, that index is therefore synced when they would have been due.
pub(crate) struct CommitSync {
    pub interval: Duration,
    pub progress: Arc<RaftProgress>,
    pub committer: Arc<committer::Control>,
}

impl CommitSync {
    fn due(&self, wal: &Wal, synced_at: Instant) -> Option<Instant> {
        let is_behind = wal.has_unsynced() || wal.hard_state().commit < wal.last_index();
        (is_behind && self.committer.may_defer()).then(|| synced_at + self.interval)
    }
}

#[derive(Debug, Default)]
pub(crate) struct WalMetrics {
    /// `etcd_disk_wal_fsync_duration_seconds`
    pub(crate) fsync_seconds: Histogram,
    /// `etcd_disk_wal_write_duration_seconds`: encoding entries into the buffer, which the next
    /// sync writes
    pub(crate) write_seconds: Histogram,
    /// `etcd_debugging_snap_save_total_duration_seconds`
    pub(crate) snap_save_seconds: Histogram,
    /// `etcd_disk_wal_write_bytes_total`
    pub written_bytes: AtomicU64,
    pub(crate) activity: WalActivity,
}

impl WalMetrics {
    /// Writes the file of a snapshot, and records the time that it takes.
    pub(super) fn save_file(
        &self,
        snapshotter: &Snapshotter,
        snapshot: &Snapshot,
    ) -> Result<(), snap::Error> {
        let began = Instant::now();
        snapshotter.save(snapshot)?;
        self.snap_save_seconds.observe(began.elapsed());
        Ok(())
    }
}

impl WalWriter {
    /// Writes a batch. Returns the number of the last durable [`Persist`], if the batch contained
    /// one.
    pub(crate) fn turn(
        &mut self,
        jobs: &mut Vec<WalJob>,
        mut compacted: impl FnMut(u64),
    ) -> Result<Option<u64>, Error> {
        let mut number = None;
        let mut must_sync = false;
        for job in jobs.drain(..) {
            match job {
                WalJob::Persist(persist) => {
                    if let Some(snapshot) = &persist.snapshot {
                        failpoint!("raftBeforeSaveSnap");
                        // As in etcd: the file first, and then the record that makes it valid.
                        self.metrics.save_file(&self.snapshotter, snapshot)?;
                        self.save_record(snapshot)?;
                        // Before the entries that follow the snapshot: if a power failure kept
                        // these entries but not the hard state after them, a restart would append
                        // them to the old log.
                        self.save_commit(snapshot.index())?;
                        failpoint!("raftAfterSaveSnap");
                    }
                    let began = Instant::now();
                    let is_promise =
                        self.wal.save(persist.hard_state.as_ref(), &persist.entries)?;
                    self.metrics.write_seconds.observe(began.elapsed());
                    // Raft takes the report of this number as proof that the write is durable.
                    assert!(
                        persist.must_sync || !(is_promise || persist.snapshot.is_some()),
                        "write {} has more than a commit index, but asks for no sync",
                        persist.number
                    );
                    must_sync |= persist.must_sync;
                    number = Some(persist.number);
                }
                WalJob::Test => {
                    self.metrics.activity.test_began();
                    let state = self.wal.hard_state();
                    self.wal.save(Some(&state), &[])?;
                    must_sync = true;
                }
                WalJob::Commit(index) => {
                    self.save_commit(index)?;
                    must_sync |= self.wal.has_unsynced();
                }
                // A received snapshot has overtaken it, and etcd starts from the last record.
                WalJob::Snapshot(own) if self.wal.has_snapshot_after(own.snapshot.index()) => {
                    mark!("received snapshot overtakes an own snapshot");
                }
                WalJob::Snapshot(own) => {
                    let index = own.snapshot.index();
                    // Entries are applied only when they are durable here. The record would hide
                    // their absence, because the log continues after a snapshot.
                    assert!(
                        index <= self.wal.last_index(),
                        "an own snapshot at {index} is ahead of the log, which ends at {}",
                        self.wal.last_index()
                    );
                    self.save_commit(index)?;
                    self.save_record(&own.snapshot)?;
                    // The sync of the record has covered all earlier jobs.
                    must_sync = false;
                    // Only now: until the record is durable, a restart needs the older segments.
                    self.wal.release_to(own.keep_after)?;
                    tracing::info!(snapshot_index = index, "saved snapshot to disk");
                    compacted(own.compact_to);
                }
            }
        }
        // A restart refuses a log that ends before its commit index, so such a state must not be
        // synced. `RaftNode::new` has rejected a log that already had one.
        assert!(
            self.wal.hard_state().commit <= self.wal.last_index(),
            "{:?} is written to a log that ends at {}",
            self.wal.hard_state(),
            self.wal.last_index()
        );
        if must_sync {
            let began = Instant::now();
            self.wal.sync()?;
            let took = began.elapsed();
            self.metrics.fsync_seconds.observe(took);
            if took > SLOW_SYNC {
                tracing::warn!(?took, expected_duration = ?SLOW_SYNC, "slow fdatasync");
            }
        }
        self.metrics.written_bytes.store(self.wal.written_bytes(), Ordering::Relaxed);
        Ok(number)
    }

    /// Removes a segment that a snapshot has released. Returns whether there was one.
    fn purge_segment(&mut self) -> bool {
        match self.wal.purge(self.max_wals) {
            Ok(Some(file)) => {
                // If the thread cannot start, the file is freed here.
                let _ = std::thread::Builder::new().spawn(move || drop(file));
                true
            }
            Ok(None) => false,
            Err(error) => {
                tracing::warn!(%error, "an old log segment cannot be removed; trying again");
                false
            }
        }
    }

    /// Creates the next segment on another thread: a busy file system may need longer for it than a
    /// request should wait. A full disk is noticed here, before an entry needs the space.
    fn preallocate(&self) {
        let preallocation = self.wal.preallocation();
        let metrics = self.metrics.clone();
        let run = move || {
            let error = preallocation.run().err().map(|error| error.to_string());
            metrics.activity.set_preallocation_error(error.clone());
            if let Some(error) = error {
                tracing::warn!(%error, "the next log segment cannot be created in advance; free disk space or repair the disk, or this member stops when the current segment is full");
            }
        };
        // If the thread cannot start, the switch to the next segment creates it.
        let _ = std::thread::Builder::new().spawn(run);
    }

    /// Ends the report of a full disk when there is space again, also without a write.
    fn preallocate_again(&self) {
        let activity = &self.metrics.activity;
        if !self.wal.should_preallocate() {
            activity.set_preallocation_error(None);
        } else if activity.has_preallocation_error() {
            self.preallocate();
        }
    }

    /// Raises the commit index, which raft would write only with its next write or tick. A restart
    /// ignores snapshot records above it.
    fn save_commit(&mut self, index: u64) -> Result<(), Error> {
        let mut state = self.wal.hard_state();
        if state.commit < index {
            state.commit = index;
            self.wal.save(Some(&state), &[])?;
        }
        Ok(())
    }

    fn save_record(&mut self, snapshot: &Snapshot) -> Result<(), Error> {
        let metadata = snapshot.metadata.clone().unwrap_or_default();
        self.wal.save_snapshot(&SnapshotRecord {
            index: metadata.index,
            term: metadata.term,
            conf_state: metadata.conf_state,
        })?;
        Ok(())
    }

    /// Writes jobs until the inbox requests a stop or an error stops the member.
    pub(crate) async fn run(
        mut self,
        inbox: Arc<WalInbox>,
        raft: Arc<RaftInbox>,
        lifecycle: Arc<Lifecycle>,
        commit_sync: Option<CommitSync>,
        mut timer: Timer,
    ) {
        let mut jobs = Vec::new();
        let mut purge_at = Instant::now();
        let mut preallocate_at = Instant::now();
        let mut segment_at: Option<Instant> = None;
        let mut reported = 0;
        let mut synced_at = Instant::now();
        loop {
            let mut until = segment_at.map_or(purge_at, |at| at.min(purge_at));
            if self.metrics.activity.has_preallocation_error() {
                until = until.min(preallocate_at + IDLE_PREALLOCATION_PAUSE);
            }
            let sync_at = commit_sync.as_ref().and_then(|sync| sync.due(&self.wal, synced_at));
            until = sync_at.map_or(until, |at| at.min(until));
            self.metrics.activity.set_began(None);
            inbox.wait(&mut timer, until).await;
            // Before the jobs are taken, so that no later one has a lower commit index.
            let committed = commit_sync.as_ref().map_or(0, |sync| sync.progress.committed());
            if inbox.take(&mut jobs) && jobs.is_empty() {
                break;
            }
            let now = Instant::now();
            self.metrics.activity.set_began(Some(now));
            if sync_at.is_some_and(|at| now >= at) {
                jobs.push(WalJob::Commit(committed));
            }
            if now >= purge_at {
                purge_at = Instant::now() + PURGE_INTERVAL;
                // A stop or an error may have left segments behind.
                segment_at.get_or_insert_with(Instant::now);
            }
            if segment_at.is_some_and(|at| Instant::now() >= at) {
                segment_at = self.purge_segment().then(|| Instant::now() + SEGMENT_PAUSE);
            }
            if jobs.is_empty() {
                if now >= preallocate_at + IDLE_PREALLOCATION_PAUSE {
                    preallocate_at = now;
                    self.preallocate_again();
                }
                continue;
            }
            let compacted = |index| {
                raft.compact_to(index);
                segment_at.get_or_insert_with(Instant::now);
            };
            match self.turn(&mut jobs, compacted) {
                Ok(number) => {
                    if !self.wal.has_unsynced() {
                        synced_at = now;
                    }
                    if let Some(number) = number {
                        // The inbox of the raft loop keeps only the last number, which must
                        // therefore include all before it.
                        assert!(
                            number >= reported,
                            "write {number} is done after write {reported}"
                        );
                        reported = number;
                        workers::run_next(|| raft.persisted(number));
                    }
                    if self.wal.should_preallocate() && Instant::now() >= preallocate_at {
                        preallocate_at = Instant::now() + PREALLOCATION_PAUSE;
                        self.preallocate();
                    }
                }
                Err(error) => {
                    lifecycle.fatal(format!(
                        "{error}; nothing that was not on disk has been acknowledged. Free disk space or repair the disk, then start this member again"
                    ));
                    return;
                }
            }
        }
        // The commit index is not synced on its own, and `--force-new-cluster` drops the entries
        // after it.
        if let Err(error) = self.wal.close() {
            tracing::warn!(%error, "the last commit index cannot be written to the log");
        }
    }
}
