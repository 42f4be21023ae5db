//! The applier loop: one task that applies committed entries to the state, in the order of the
//! log, and sends the responses.
//!
//! It takes all queued jobs, applies their entries one by one, publishes the applied index, and
//! passes the results to the raft clients, with one list and one wake-up for each client. Between
//! two batches it does a small step of the work that can wait: compactions, and this member's own
//! snapshots.
//!
//! ```text
//!   inbox ──▶ ApplierLoop ──▶ apply::Applier ──▶ publisher ──▶ raft loop, raft clients
//!                  └─ between batches: compaction, snapshots, storage_version
//! ```
//!
//! The applier waits for the committer of the database only in [`ApplierLoop::wait_for_room`], and
//! a stop ends that wait.

mod audited;
pub(crate) mod compaction;
mod damaged;
pub(crate) mod inbox;
mod log_lines;
pub(crate) mod publisher;
pub(crate) mod replacement;
pub(crate) mod storage_version;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use apply::Response;
use failpoint::failpoint;
use marks::{Limit, mark};
use membership::V2Keys;
use platform::Clock;
use raftnode::ConfResult;
use raftpb::{Entry, Snapshot};
use workers::Timer;

use crate::damage;
use crate::log_window::LogWindow;
use crate::loops::applier::audited::AuditedEntry;
use crate::loops::applier::compaction::Compaction;
use crate::loops::applier::inbox::{ApplierInbox, Job};
use crate::loops::applier::publisher::Publisher;
use crate::loops::applier::replacement::Replacements;
use crate::loops::applier::storage_version::StorageVersion;
use crate::loops::lifecycle::Lifecycle;
use crate::loops::snapshots::Snapshots;
use crate::metrics::stats::Stats;
use crate::state::CurrentState;
use crate::state::health::HealthState;
use crate::state::peer_diagnostics::PeerDiagnostics;
use crate::state::progress::RaftProgress;
use crate::state::space::Space;

/// After this number of entries the applied index and the responses are published, also within a
/// batch. After a restart one batch may contain the whole log, and raft must see that entries are
/// being applied.
static ENTRIES_PER_PUBLISH: Limit = Limit::new("server::ENTRIES_PER_PUBLISH", 1000);

/// While the database accepts no changes, the applier checks this often whether it must stop.
const ROOM_POLL: Duration = Duration::from_millis(100);

/// The interval between two steps of a compaction while there is nothing to apply.
const COMPACTION_POLL: Duration = Duration::from_millis(1);

/// The wait of an applier that has no step to do: only a job can give it one.
const NOTHING_TO_DO: Duration = Duration::from_secs(3600);

/// The types of requests whose commit to the database may be deferred.
const KEYS_AND_LEASES: [&str; 7] =
    ["Put", "Txn", "DeleteRange", "LeaseGrant", "LeaseRevoke", "LeaseCheckpoint", "Authenticate"];

/// Whether the applier continues.
enum Flow {
    Continue,
    Stop,
}

pub(crate) struct ApplierLoop {
    pub applier: apply::Applier,
    pub snapshots: Snapshots,
    pub publisher: Publisher,
    pub compaction: Compaction,
    pub storage_version: StorageVersion,
    pub progress: Arc<RaftProgress>,
    pub state: Arc<CurrentState>,
    pub lifecycle: Arc<Lifecycle>,
    pub(crate) peer_diagnostics: Arc<PeerDiagnostics>,
    pub(crate) health: Arc<HealthState>,
    pub(crate) space: Arc<Space>,
    pub stats: Arc<Stats>,
    /// For the expiry of leases.
    pub clock: Arc<dyn Clock>,
    /// `--warning-apply-duration`
    pub warning: Duration,
    /// A new leader extends all leases by this time.
    pub election_timeout: Duration,
    /// Limits the log lines about membership changes that an etcd member forwarded and that are not
    /// valid.
    pub(crate) invalid_changes: LogWindow,
    /// Limits the log lines about requests that have failed.
    pub(crate) failed_requests: LogWindow,
    pub audit: Option<Arc<audit::Log>>,
    /// At the applied index.
    pub v2_keys: V2Keys,
    pub replacements: Arc<Replacements>,
    /// While the applier is halted, the last entry that it has passed over; see [`damaged`].
    pub passed_over: Option<u64>,
}

impl ApplierLoop {
    /// Applies jobs until the inbox requests a stop or an error stops the member.
    pub(crate) async fn run(mut self, inbox: Arc<ApplierInbox>, mut timer: Timer) {
        let mut jobs = VecDeque::new();
        loop {
            let deadline = Instant::now() + self.idle();
            inbox.wait(&mut timer, deadline).await;
            if inbox.take(&mut jobs) && jobs.is_empty() {
                return;
            }
            for job in jobs.drain(..) {
                let result = match job {
                    Job::Entries(entries) => self.apply_all(&entries, &inbox),
                    Job::Install(snapshot) => {
                        // Raft needs the results of earlier conf changes before the snapshot.
                        self.publish();
                        self.install(&snapshot).map(|()| Flow::Continue)
                    }
                    Job::Replace => self.take_offer().map(|()| Flow::Continue),
                    Job::Read { raft_client, round, index } => {
                        self.publisher.add_read(index, raft_client, round);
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
            self.publish();
            // After the replies, which need not wait for a compaction or a snapshot.
            match self.steps() {
                Ok(()) => {}
                Err(_) if self.state.get().damage().is_some() => self.halt(),
                Err(error) => return self.lifecycle.fatal(error),
            }
        }
    }

    /// Applies a batch. The results of its last part are not published yet.
    fn apply_all(&mut self, entries: &[Entry], inbox: &ApplierInbox) -> Result<Flow, String> {
        let watches = &self.health.returning_watches;
        if watches.are_expected() && entries.iter().any(audited::is_compaction) {
            mark!("compaction waits for watches that were sent away");
            self.publish();
            self.health.returning_watches.wait();
        }
        for (number, part) in entries.chunks(ENTRIES_PER_PUBLISH.size()).enumerate() {
            if number > 0 {
                self.publish();
            }
            if let Flow::Stop = self.apply(part, inbox)? {
                return Ok(Flow::Stop);
            }
        }
        Ok(Flow::Continue)
    }

    /// Waits while the database accepts no changes, because its disk is full, hangs, or is slower
    /// than that of the log. Raft does not wait for this.
    fn wait_for_room(&mut self, inbox: &ApplierInbox) -> Flow {
        mark!("applier waits for the committer");
        // The responses of applied entries need not wait.
        self.publish();
        while !self.applier.backend().wait_for_room(ROOM_POLL) {
            if inbox.is_stopping() {
                mark!("stop ends the wait of the applier for the committer");
                return Flow::Stop;
            }
            if self.state.get().findings.is_halted() {
                self.halt();
                break;
            }
        }
        Flow::Continue
    }

    /// How long the applier may wait for a job until its next step.
    fn idle(&self) -> Duration {
        let is_due = self.snapshots.is_waiting() || self.storage_version.is_due;
        if !is_due && !self.applier.mvcc().is_compacting() {
            return NOTHING_TO_DO;
        }
        if self.state.get().damage().is_some() {
            return ROOM_POLL;
        }
        if is_due {
            return COMPACTION_POLL;
        }
        if !self.applier.backend().has_spare_room() {
            return ROOM_POLL;
        }
        let pause = self.compaction.pace.pause_left(Instant::now());
        pause.map_or(COMPACTION_POLL, |left| left.min(Duration::from_secs(1)))
    }

    fn apply(&mut self, entries: &[Entry], inbox: &ApplierInbox) -> Result<Flow, String> {
        let now = self.clock.now();
        let mut began = Instant::now();
        if self.state.get().findings.is_halted() {
            self.halt();
        }
        for entry in entries {
            if self.passed_over.is_none()
                && !self.applier.backend().has_room()
                && let Flow::Stop = self.wait_for_room(inbox)
            {
                return Ok(Flow::Stop);
            }
            // Raft starts from the index of this database, and a received one is checked against its
            // snapshot. After a gap this member would differ from the others without any error.
            let applied = self.position();
            assert!(entry.index == applied + 1, "entry {} follows entry {applied}", entry.index);
            if self.passed_over.is_some() {
                self.pass_over(entry)?;
                continue;
            }
            failpoint!("beforeApplyOneEntryNormal",
                if entry.entry_type() == raftpb::EntryType::EntryNormal);
            failpoint!("beforeApplyOneConfChange",
                if entry.entry_type() != raftpb::EntryType::EntryNormal);
            let is_conf_change = entry.entry_type() != raftpb::EntryType::EntryNormal;
            let members_before = is_conf_change.then(|| self.applier.cluster().get());
            let audited = self
                .audit
                .as_deref()
                .map(|log| (log, AuditedEntry::read(log, &self.applier, entry)));
            let is_local = |id| self.publisher.is_local(id);
            let outcome = match self.applier.apply_entry(entry, &is_local, now) {
                Ok(outcome) => outcome,
                Err(error) if damage::is_in_state(&error) => {
                    self.state.get().set_damage(error.to_string());
                    self.halt();
                    self.pass_over(entry)?;
                    continue;
                }
                Err(error) => return Err(error.to_string()),
            };
            if let Some((log, audited)) = audited {
                audited.log(log, &outcome);
            }
            // This includes the wait for space, and `follow` of the previous entry: the clock is
            // read only once for each entry.
            let ended = Instant::now();
            self.count(entry, &outcome, ended - began);
            if let Some(members) = members_before {
                log_lines::membership(&members, &outcome);
            }
            began = ended;
            self.snapshots.applied_bytes += entry.data.len() as u64;
            if outcome.ignored.is_some() || outcome.hints.version_changed {
                self.v2_keys.apply_entry(entry);
                self.lifecycle.set_has_v2_keys(!self.v2_keys.is_empty());
            }
            // The checks before a start, and tools, read members, users and alarms from the database.
            if !KEYS_AND_LEASES.contains(&outcome.request_type) {
                self.snapshots.committer.hurry(entry.index);
            }
            self.follow(outcome);
        }
        Ok(Flow::Continue)
    }

    fn count(&mut self, entry: &Entry, outcome: &apply::Outcome, took: Duration) {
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
            self.stats.slow_apply.inc();
            log_lines::slow(entry, outcome, took, self.warning);
        }
        if !success && let Some(suppressed) = self.failed_requests.line(Instant::now()) {
            log_lines::failed(entry, outcome, took, suppressed);
        }
    }

    /// Does what follows from an applied entry outside the stores.
    fn follow(&mut self, outcome: apply::Outcome) {
        let apply::Outcome { index, request_id, result, conf_change, hints, ignored, .. } = outcome;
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
                self.peer_diagnostics.removed(*member, index, outcome.term);
            }
            // Also for a rejected change, which other members may have accepted.
            self.state.membership_changed();
            let valid = change.raft.node_id != 0;
            self.publisher
                .add_conf_result(ConfResult { index, change: valid.then_some(change.raft) });
            reply = Some(change.result.map(|_| Response::Empty));
        }
        if hints.first_in_term {
            self.promote_lessor(outcome.term);
        }
        if hints.force_snapshot {
            self.snapshots.force();
        }
        if hints.version_changed {
            self.storage_version.is_due = true;
        }
        let Some(reply) = reply else { return };
        if hints.raise_no_space {
            self.publisher.reply_after_alarm(request_id, reply);
        } else {
            self.publisher.add_reply(request_id, reply);
        }
    }

    /// Lets leases expire here, if this member leads the term of an entry that it has applied.
    fn promote_lessor(&self, term: u64) {
        if self.progress.leading_term() != Some(term) {
            return;
        }
        let lessor = self.applier.lessor();
        lessor.promote(term, self.election_timeout, self.clock.now());
        // This member may have lost the leadership, and demoted the lessor, since the check above.
        if self.progress.leading_term() != Some(term) {
            lessor.demote(term);
        }
    }

    fn publish(&mut self) {
        // Before the replies, after which the clients write again.
        self.space.judge(&self.applier, || self.clock.now());
        self.publisher.publish(self.applier.applied().index);
        if let Some(index) = self.passed_over {
            self.publisher.publish_passed_over(index);
        }
        self.applier.mvcc().flush_watches();
    }

    fn install(&mut self, snapshot: &Snapshot) -> Result<(), String> {
        let in_progress = &self.stats.applying_snapshot;
        in_progress.set(1);
        let applied = self.snapshots.install(&mut self.applier, snapshot, &self.state)?;
        in_progress.set(0);
        self.v2_keys = V2Keys::after(&self.applier.cluster().get(), snapshot, &[]);
        self.on_replaced();
        self.publisher.publish_snapshot(applied);
        Ok(())
    }

    /// Continues with another database.
    fn on_replaced(&mut self) {
        self.passed_over = None;
        self.lifecycle.set_has_v2_keys(!self.v2_keys.is_empty());
        // It may have the entry that sets the cluster version.
        self.storage_version.is_due = true;
        self.compaction.on_installed(self.applier.mvcc());
    }

    /// Does one step of the work that can wait: deletes the next records of a compaction, creates
    /// an own snapshot, updates the schema version of the database.
    fn steps(&mut self) -> Result<(), String> {
        let state = self.state.get();
        if state.findings.is_halted() {
            self.halt();
            return Ok(());
        }
        // A compaction reads all records, and would halt a member that can still serve most of them.
        if self.applier.mvcc().is_compacting() && state.damage().is_none() {
            self.compaction.step(&mut self.applier)?;
        }
        if state.findings.is_being_repaired() {
            return Ok(());
        }
        // A snapshot drops the keys, and a learner that ends for them would not find them again.
        if self.v2_keys.is_empty() || self.lifecycle.is_published() {
            self.snapshots.step(&self.applier)?;
        }
        // The storage version shows that etcd of this version can start, which needs the snapshot.
        if !self.snapshots.is_waiting() {
            self.storage_version.step(&mut self.applier)?;
        }
        Ok(())
    }
}
