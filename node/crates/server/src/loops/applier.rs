//! The applier loop: one thread that applies committed entries to the state, in the order of the
//! log, and sends the responses.
//!
//! It takes all queued jobs, applies their entries one by one, publishes the applied index, and
//! passes the results to the raft clients, with one list and one wake-up for each client. Between
//! two batches it does a small step of the work that can wait: compactions, and this member's own
//! snapshots.
//!
//! The applier waits for the committer of the database only in [`ApplierLoop::wait_for_room`], and
//! a stop ends that wait.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use apply::Response;
use failpoint::failpoint;
use mvcc::{COMPACT_STEP_RECORDS, CompactStep, HASH_STEP_RECORDS};
use parking_lot::{Condvar, Mutex};
use platform::Clock;
use raftnode::ConfResult;
use raftpb::{Entry, Snapshot};
use tokio::sync::mpsc;

use crate::config;
use crate::log_window::LogWindow;
use crate::loops::lifecycle::Lifecycle;
use crate::loops::raft_client::{RaftClients, Reply};
use crate::loops::raft_inbox::RaftInbox;
use crate::loops::snapshots::Snapshots;
use crate::metrics::stats::Stats;
use crate::state::CurrentState;
use crate::state::peer_diagnostics::PeerDiagnostics;
use crate::state::progress::RaftProgress;

/// Queued jobs of the applier. With more of them, the raft loop keeps the rest in its own queue.
pub(super) const JOBS_MAX: usize = 1024;

/// After this number of entries the applied index and the responses are published, also within a
/// batch. After a restart one batch may contain the whole log, and raft must see that entries are
/// being applied.
const ENTRIES_PER_PUBLISH: usize = 1000;

/// While the database accepts no changes, the applier checks this often whether it must stop.
const ROOM_POLL: Duration = Duration::from_millis(100);

/// The interval between two steps of a compaction while there is nothing to apply.
const COMPACTION_POLL: Duration = Duration::from_millis(1);

/// A step of a compaction ends after this time, finished or not. A write therefore never waits for
/// more than a few milliseconds, even if deleting a record takes long.
const COMPACTION_STEP_MAX: Duration = Duration::from_millis(2);

/// Work for the applier, in this order.
#[derive(Debug)]
pub(crate) enum Job {
    /// Apply committed entries.
    Entries(Vec<Entry>),
    /// Install a snapshot of the leader. Its database has been received.
    Install(Box<Snapshot>),
    /// Reply to a read round when `index` is applied.
    Read {
        /// The index of the raft client.
        raft_client: u8,
        round: u64,
        index: u64,
    },
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    stop: bool,
    sleeping: bool,
}

/// The queue of the applier.
#[derive(Default)]
pub struct ApplierInbox {
    queue: Mutex<Queue>,
    wake: Condvar,
}

impl ApplierInbox {
    /// Queues a job, or returns it if the queue is full.
    pub(crate) fn try_push(&self, job: Job) -> Result<(), Job> {
        let mut queue = self.queue.lock();
        if queue.jobs.len() >= JOBS_MAX {
            return Err(job);
        }
        queue.jobs.push_back(job);
        self.wake_up(queue);
        Ok(())
    }

    /// Stops the applier after the queued jobs. If the database accepts no changes, it stops
    /// earlier; the other entries are in the log.
    pub fn stop(&self) {
        let mut queue = self.queue.lock();
        queue.stop = true;
        self.wake_up(queue);
    }

    fn is_stopping(&self) -> bool {
        self.queue.lock().stop
    }

    fn wake_up(&self, mut queue: parking_lot::MutexGuard<'_, Queue>) {
        if queue.sleeping {
            queue.sleeping = false;
            drop(queue);
            self.wake.notify_one();
        }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.queue.lock().jobs.len()
    }

    /// Waits for jobs, at most for `timeout`. Returns false when the applier must stop.
    pub(super) fn take(&self, jobs: &mut VecDeque<Job>, timeout: Duration) -> bool {
        let mut queue = self.queue.lock();
        if queue.jobs.is_empty() && !queue.stop {
            queue.sleeping = true;
            let _ = self.wake.wait_for(&mut queue, timeout);
            queue.sleeping = false;
        }
        std::mem::swap(&mut queue.jobs, jobs);
        !queue.stop || !jobs.is_empty()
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

    fn pause_left(&self, now: Instant) -> Option<Duration> {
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

/// Whether the applier continues.
enum Flow {
    Continue,
    Stop,
}

pub(crate) struct ApplierLoop {
    pub applier: apply::Applier,
    pub snapshots: Snapshots,
    pub raft: Arc<RaftInbox>,
    pub progress: Arc<RaftProgress>,
    pub state: Arc<CurrentState>,
    pub lifecycle: Arc<Lifecycle>,
    pub raft_clients: Arc<RaftClients>,
    /// Replies that are sent when the NOSPACE alarm is applied.
    pub no_space: mpsc::UnboundedSender<(u64, Reply)>,
    pub(crate) peer_diagnostics: Arc<PeerDiagnostics>,
    pub stats: Arc<Stats>,
    /// For the expiry of leases.
    pub clock: Arc<dyn Clock>,
    /// `--warning-apply-duration`
    pub warning: Duration,
    /// A new leader extends all leases by this time.
    pub election_timeout: Duration,
    /// Its blocking threads compute the hashes of compactions.
    pub runtime: tokio::runtime::Handle,
    /// The cluster version may have changed since the schema of the database was checked. True at
    /// the start.
    pub version_changed: bool,
    pub compaction: CompactionPace,
    /// Limits the log lines about membership changes that an etcd member forwarded and that are not
    /// valid.
    pub(crate) invalid_changes: LogWindow,
}

/// Results that are not published yet.
#[derive(Default)]
struct Results {
    conf_results: Vec<ConfResult>,
    /// The replies for each raft client.
    replies: Vec<Vec<(u64, Reply)>>,
    /// Waiting read rounds: index, raft client, round.
    reads: Vec<(u64, u8, u64)>,
}

impl ApplierLoop {
    /// Applies jobs until the inbox requests a stop or an error stops the member.
    pub(crate) fn run(mut self, inbox: &ApplierInbox) {
        let mut jobs = VecDeque::new();
        let mut results = Results::default();
        results
            .replies
            .resize_with(self.raft_clients.all().len(), Vec::new);
        if self.applier.mvcc().is_compacting() {
            // The previous process stopped during a compaction, which continues now.
            self.hash_compaction();
        }
        loop {
            let idle = self.idle();
            if !inbox.take(&mut jobs, idle) {
                return;
            }
            for job in jobs.drain(..) {
                let result = match job {
                    Job::Entries(entries) => self.apply_all(&entries, inbox, &mut results),
                    Job::Install(snapshot) => {
                        // Raft needs the results of earlier conf changes before the snapshot.
                        self.publish(&mut results);
                        self.install(&snapshot).map(|()| Flow::Continue)
                    }
                    Job::Read {
                        raft_client,
                        round,
                        index,
                    } => {
                        results.reads.push((index, raft_client, round));
                        Ok(Flow::Continue)
                    }
                };
                match result {
                    Ok(Flow::Continue) => {}
                    Ok(Flow::Stop) => return,
                    Err(error) => {
                        self.lifecycle.fatal(error);
                        return;
                    }
                }
            }
            self.publish(&mut results);
            if let Err(error) = self.steps() {
                self.lifecycle.fatal(error);
                return;
            }
        }
    }

    /// Applies a batch. The results of its last part are not published yet.
    fn apply_all(
        &mut self,
        entries: &[Entry],
        inbox: &ApplierInbox,
        results: &mut Results,
    ) -> Result<Flow, String> {
        for (number, part) in entries.chunks(ENTRIES_PER_PUBLISH).enumerate() {
            if number > 0 {
                self.publish(results);
            }
            if let Flow::Stop = self.apply(part, inbox, results)? {
                return Ok(Flow::Stop);
            }
        }
        Ok(Flow::Continue)
    }

    /// Waits while the database accepts no changes, because its disk is full, hangs, or is slower
    /// than that of the log. Raft does not wait for this.
    fn wait_for_room(&mut self, inbox: &ApplierInbox, results: &mut Results) -> Flow {
        // The responses of applied entries need not wait.
        self.publish(results);
        while !self.applier.backend().wait_for_room(ROOM_POLL) {
            if inbox.is_stopping() {
                return Flow::Stop;
            }
        }
        Flow::Continue
    }

    /// How long the applier may wait for a job until its next step.
    fn idle(&self) -> Duration {
        if self.snapshots.is_waiting() || self.version_changed {
            return COMPACTION_POLL;
        }
        if !self.applier.mvcc().is_compacting() {
            return Duration::from_secs(1);
        }
        if !self.applier.backend().has_room() {
            return ROOM_POLL;
        }
        let pause = self.compaction.pause_left(Instant::now());
        pause.map_or(COMPACTION_POLL, |left| left.min(Duration::from_secs(1)))
    }

    fn apply(
        &mut self,
        entries: &[Entry],
        inbox: &ApplierInbox,
        results: &mut Results,
    ) -> Result<Flow, String> {
        let now = self.clock.now();
        let mut began = Instant::now();
        for entry in entries {
            if !self.applier.backend().has_room()
                && let Flow::Stop = self.wait_for_room(inbox, results)
            {
                return Ok(Flow::Stop);
            }
            failpoint!("beforeApplyOneEntryNormal",
                if entry.entry_type() == raftpb::EntryType::EntryNormal);
            failpoint!("beforeApplyOneConfChange",
                if entry.entry_type() != raftpb::EntryType::EntryNormal);
            let raft_clients = &self.raft_clients;
            let outcome = self
                .applier
                .apply_entry(entry, &|id| raft_clients.index_of(id).is_some(), now)
                .map_err(|error| error.to_string())?;
            // This includes the wait for space, and `follow` of the previous entry: the clock is
            // read only once for each entry.
            let ended = Instant::now();
            self.count(&outcome, ended - began);
            began = ended;
            self.follow(outcome, results);
        }
        Ok(Flow::Continue)
    }

    fn count(&self, outcome: &apply::Outcome, took: Duration) {
        let request = outcome.request_type;
        if request.is_empty() {
            return;
        }
        let success = match &outcome.result {
            Some(Err(error)) => *error == api::Error::Compacted,
            _ => true,
        };
        self.stats.count_apply(request, success, took);
        if took > self.warning {
            self.stats.slow_apply.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(
                index = outcome.index,
                request,
                ?took,
                expected_duration = ?self.warning,
                "apply request took too long"
            );
        }
    }

    /// Does what follows from an applied entry outside the stores.
    fn follow(&mut self, outcome: apply::Outcome, results: &mut Results) {
        let apply::Outcome {
            index,
            request_id,
            result,
            conf_change,
            hints,
            ignored,
            ..
        } = outcome;
        if let Some(why) = ignored {
            tracing::warn!(index, why, "ignored an entry that has no effect");
        }
        if let Some(Ok(response)) = &result {
            self.stats.count_applied(response);
        }
        let mut reply = result;
        if let Some(change) = conf_change {
            if let Some(error) = &change.refused
                && let Some(suppressed) = self.invalid_changes.line(Instant::now())
            {
                tracing::warn!(index, %error, suppressed, "a membership change was not valid when it was applied");
            }
            if let Some(membership::Applied::Removed(member)) = &change.applied {
                let when = self.peer_diagnostics.removed(*member, index, outcome.term);
                tracing::info!(%member, when, "removed a member; its ID cannot be used again");
            }
            // Also for a rejected change, which other members may have accepted.
            self.state.membership_changed();
            let valid = change.raft.node_id != 0;
            results.conf_results.push(ConfResult {
                index,
                change: valid.then_some(change.raft),
            });
            reply = Some(change.result.map(|_| Response::Empty));
        }
        let term = outcome.term;
        if hints.first_in_term && self.progress.leading_term() == Some(term) {
            let lessor = self.applier.lessor();
            lessor.promote(term, self.election_timeout, self.clock.now());
            // This member may have lost the leadership, and demoted the lessor, since the check
            // above.
            if self.progress.leading_term() != Some(term) {
                lessor.demote(term);
            }
        }
        if hints.force_snapshot {
            self.snapshots.force();
        }
        if hints.version_changed {
            self.version_changed = true;
        }
        if hints.compacting.is_some() {
            *self.stats.compaction_began.lock() = Some(Instant::now());
            self.hash_compaction();
        }
        let Some(reply) = reply else { return };
        if hints.raise_no_space {
            // As in etcd, the reply is sent when the alarm is applied. A closed channel means that
            // the member stops.
            let _ = self.no_space.send((request_id, reply));
            return;
        }
        if let Some(raft_client) = self.raft_clients.index_of(request_id)
            && let Some(replies) = results.replies.get_mut(usize::from(raft_client))
        {
            replies.push((request_id, reply));
        }
    }

    /// Computes the hash of the records that a compaction deletes, on another thread. The deletion
    /// waits for it.
    fn hash_compaction(&self) {
        let mvcc = self.applier.mvcc().clone();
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

    /// Publishes the applied index, and then sends the replies: a client that has its reply finds
    /// the index.
    fn publish(&mut self, results: &mut Results) {
        let Results {
            conf_results,
            replies,
            reads,
        } = results;
        let applied = self.applier.applied().index;
        if applied > self.progress.applied() || !conf_results.is_empty() {
            self.progress.set_applied(applied);
            self.raft.applied(applied, conf_results);
        }
        for (raft_client, replies) in self.raft_clients.all().iter().zip(replies) {
            if !replies.is_empty() {
                raft_client.push_replies(replies);
            }
        }
        reads.retain(|&(index, raft_client, round)| {
            if index > applied {
                return true;
            }
            if let Some(raft_client) = self.raft_clients.get(raft_client) {
                raft_client.push_read(round, Ok(()));
            }
            false
        });
    }

    fn install(&mut self, snapshot: &Snapshot) -> Result<(), String> {
        let in_progress = &self.stats.applying_snapshot;
        in_progress.store(1, Ordering::Relaxed);
        let applied = self
            .snapshots
            .install(&mut self.applier, snapshot, &self.state)?;
        in_progress.store(0, Ordering::Relaxed);
        // The snapshot may replace the entry that sets the cluster version.
        self.version_changed = true;
        let mvcc = self.applier.mvcc();
        self.compaction.finished();
        if mvcc.is_compacting() {
            // The leader's database was committed during a compaction, which continues here.
            self.hash_compaction();
        } else {
            // The leader's database does not have the records that a compaction here was deleting.
            self.state.compaction_finished(mvcc.compact_revision());
        }
        self.progress.set_committed(applied);
        self.progress.set_applied(applied);
        self.raft.snapshot_installed(applied);
        Ok(())
    }

    /// Does one step of the work that can wait: deletes the next records of a compaction, updates
    /// the schema version of the database, creates an own snapshot.
    fn steps(&mut self) -> Result<(), String> {
        let began = Instant::now();
        if self.applier.mvcc().is_compacting()
            && self.applier.backend().has_room()
            && let Some(records) = self.compaction.budget(began)
        {
            let (mvcc, writer) = self.applier.mvcc_writer();
            let mut in_time = || began.elapsed() < COMPACTION_STEP_MAX;
            let work = mvcc
                .compact_step_while(writer, records, &mut in_time)
                .map_err(|error| format!("compaction failed: {error}"))?;
            writer.end_local();
            let stats = &self.stats;
            if work.keys_visited + work.deleted > 0 {
                stats.compaction_steps.observe(began.elapsed());
            }
            self.compaction.count(work.deleted, Instant::now());
            if let CompactStep::Finished { hash, removed } = work.step {
                self.compaction.finished();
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
        self.snapshots.step(&self.applier)?;
        // A lower storage version shows that the older program can start, which needs the snapshot.
        if !self.snapshots.is_waiting() && std::mem::take(&mut self.version_changed) {
            self.migrate()?;
        }
        Ok(())
    }

    /// Updates the schema of the database to the cluster version (etcd `monitorStorageVersion`).
    fn migrate(&mut self) -> Result<(), String> {
        let Some(version) = self.applier.cluster().get().version().cloned() else {
            return Ok(());
        };
        // The version of a cluster is 3.0.0 until the versions of all members are known. There is
        // no schema for it.
        if version < membership::Version::new(3, 5) {
            self.lifecycle.set_version_decided();
            return Ok(());
        }
        let view = self.applier.backend().view();
        let known = membership::store::schema_version(&view)
            .map_err(|error| format!("reading the storage version failed: {error}"))?;
        if known.is_none() {
            // A joining member has the cluster version before it has applied its first entry.
            self.version_changed = true;
            return Ok(());
        }
        let writer = self.applier.writer();
        let now = match membership::store::migrate(&view, writer, &version, None) {
            Ok(now) => now,
            Err(error @ membership::Error::Migration(_)) => {
                tracing::error!(%version, %error, "failed to update storage version");
                self.lifecycle.set_version_decided();
                return Ok(());
            }
            Err(error) => {
                return Err(format!(
                    "migrating the database to version {version} failed: {error}"
                ));
            }
        };
        writer.end_local();
        self.lifecycle.set_version_decided();
        tracing::info!(was = %now, storage_version = %version, "the storage version follows the cluster version");
        Ok(())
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
