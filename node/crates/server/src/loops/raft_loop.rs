//! The raft loop: one task that calls the raft core with all collected input, one turn after
//! another. The thread that has the input runs the turn.
//!
//! It waits only for its inbox, and never accesses a disk or a socket. It passes work to the WAL
//! writer and to the applier without waiting. If the applier's queue is full, the loop keeps the
//! rest in a queue of its own and continues. In the other direction, `persisted` and `applied` are
//! latest values, and the results of conf changes are an ordered list.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use failpoint::failpoint;
use marks::mark;
use raftnode::{
    DropReason, Effects, Fetch, Inputs, Payload, Proposal, RaftNode, ReadFailure, Refusal, Role,
    Stop,
};
use raftpb::{MemberId, Message, MessageType};
use workers::Timer;

use crate::log_window::LogWindow;
use crate::loops::applier::inbox::{ApplierInbox, Job};
use crate::loops::committer;
use crate::loops::lifecycle::Lifecycle;
use crate::loops::raft_client::{RaftClients, Until};
use crate::loops::raft_inbox::{RaftInbox, split_read_tag};
use crate::loops::snapshots::PinnedSnapshots;
use crate::loops::wal_writer::{WalInbox, WalJob};
use crate::metrics::stats::Stats;
use crate::state::health::HealthState;
use crate::state::progress::RaftProgress;

/// Proposals that wait for a leader. As in etcd, each may wait until it times out. This is the
/// number of requests that one raft client accepts; further proposals are dropped.
const HELD_PROPOSALS_MAX: usize = 100_000;

/// The limit of all their bytes, since proposals may be large. One always fits.
const HELD_BYTES_MAX: usize = 64 << 20;

/// If the applier's queue was full, the loop tries again after this time.
const APPLIER_RETRY: Duration = Duration::from_millis(1);

/// Returns the ticks that are due when the loop is `late` for its next tick. After a long pause of
/// the process they are limited to one election timeout.
fn ticks_due(late: Duration, tick: Duration, election_ticks: u32) -> u32 {
    let missed = late.as_nanos() / tick.as_nanos().max(1);
    u32::try_from(missed).unwrap_or(u32::MAX).saturating_add(1).min(election_ticks)
}

/// Sends raft messages to the peers, without waiting.
pub(crate) trait Outbound: Send {
    fn send(&mut self, messages: Vec<Message>);
    /// Sends a MsgSnap, followed by the database.
    fn send_snapshot(&mut self, message: Message);
    /// Ends the transfers of snapshots that began in an earlier term.
    fn set_term(&mut self, term: u64);
}

/// Work that takes too long for the raft loop. The results return through its inbox.
pub(crate) trait BackgroundWork: Send {
    /// Creates a snapshot for this peer.
    fn make_snapshot(&self, peer: MemberId);
    /// Reads entries from the WAL.
    fn fetch(&self, fetch: Fetch);
    /// Removes the received database of a snapshot that raft has not accepted.
    fn snapshot_ignored(&self, index: u64);
}

pub(crate) struct RaftLoop {
    pub node: RaftNode,
    pub(crate) inbox: Arc<RaftInbox>,
    pub wal: Arc<WalInbox>,
    pub(crate) applier: Arc<ApplierInbox>,
    /// Reports whether the database can be written.
    pub committer: Arc<committer::Control>,
    pub(crate) health: Arc<HealthState>,
    pub(crate) outbound: Box<dyn Outbound>,
    pub background: Box<dyn BackgroundWork>,
    pub pinned: Arc<PinnedSnapshots>,
    pub progress: Arc<RaftProgress>,
    pub lifecycle: Arc<Lifecycle>,
    pub raft_clients: Arc<RaftClients>,
    pub stats: Arc<Stats>,
    pub tick: Duration,
    pub election_ticks: u32,
}

/// Proposals that wait for a leader.
#[derive(Default)]
struct Held {
    proposals: Vec<Proposal>,
    bytes: usize,
}

impl Held {
    /// Returns false if a limit is reached and the proposal is dropped.
    fn push(&mut self, proposal: Proposal) -> bool {
        let bytes = match &proposal.payload {
            Payload::Data(data) | Payload::DataHere { data, .. } => data.len(),
            Payload::ConfChange(change) | Payload::ConfChangeHere { change, .. } => {
                change.context.len()
            }
        };
        let is_full =
            self.proposals.len() >= HELD_PROPOSALS_MAX || self.bytes + bytes > HELD_BYTES_MAX;
        if is_full && !self.proposals.is_empty() {
            return false;
        }
        self.bytes += bytes;
        self.proposals.push(proposal);
        true
    }

    fn take(&mut self) -> Vec<Proposal> {
        std::mem::take(self).proposals
    }
}

/// What the loop keeps from one turn to the next.
#[derive(Default)]
struct Kept {
    effects: Effects,
    /// Jobs for which the applier's queue has no room.
    overflow: VecDeque<Job>,
    held: Held,
    refusals: LogWindow,
}

impl RaftLoop {
    /// Runs until the inbox or the raft core requests a stop.
    ///
    /// The leader's heartbeats wake a follower once per tick anyway. While they arrive, a follower
    /// therefore ticks with the first input after a tick is due, and its timer is one tick later.
    pub(crate) async fn run(mut self, mut timer: Timer) {
        let mut inputs = Inputs::default();
        let mut kept = Kept::default();
        let mut next_tick = Instant::now() + self.tick;
        let mut has_heard = false;
        let mut had_heard = false;
        loop {
            let follows = had_heard && self.progress.leader() != 0 && !self.progress.is_leader();
            let mut deadline = next_tick + self.tick * u32::from(follows);
            // While the applier is stopped, each tick is early enough to try again.
            if !kept.overflow.is_empty() && !self.progress.status().apply_stalled {
                deadline = deadline.min(Instant::now() + APPLIER_RETRY);
            }
            self.inbox.wait(&mut timer, deadline).await;
            if self.inbox.take(&mut inputs) {
                if let Some(persist) = self.node.last_write() {
                    self.wal.push(WalJob::Persist(persist));
                }
                return;
            }
            has_heard |= !inputs.messages.is_empty();
            let now = Instant::now();
            let Some(late) = now.checked_duration_since(next_tick) else {
                match self.turn(&mut inputs, &mut kept, false) {
                    ControlFlow::Continue(()) => continue,
                    ControlFlow::Break(()) => return,
                }
            };
            let ticks = ticks_due(late, self.tick, self.election_ticks);
            next_tick = if late < self.tick * ticks {
                next_tick + self.tick * ticks
            } else {
                now + self.tick
            };
            had_heard = std::mem::take(&mut has_heard);
            if follows && had_heard {
                timer.set(next_tick + self.tick);
            }
            // A tick that has waited for these messages comes before them. It would otherwise count
            // as time since the last heartbeat, and shorten the election timeout.
            let after_tick = if follows && ticks <= 2 {
                std::mem::take(&mut inputs.messages)
            } else {
                Vec::new()
            };
            self.tick(ticks, &mut inputs, &mut kept);
            if self.turn(&mut inputs, &mut kept, true).is_break() {
                return;
            }
            inputs.messages.extend(after_tick);
            if !inputs.messages.is_empty() && self.turn(&mut inputs, &mut kept, false).is_break() {
                return;
            }
        }
    }

    /// Adds ticks to the inputs, and does what is due once per tick.
    fn tick(&self, ticks: u32, inputs: &mut Inputs, kept: &mut Kept) {
        inputs.add_due_ticks(ticks);
        self.progress.ticked(self.node.may_be_deposed());
        self.progress.set_database_fails(self.committer.has_failed());
        self.committer.set_has_other_voters(self.node.voters() > 1);
        self.pinned.drop_expired();
        inputs.is_fit_to_lead =
            Some(self.committer.is_writable() && !self.health.should_not_lead());
        self.release_held(&mut kept.held, inputs);
        self.drop_late_reads(&mut kept.overflow);
    }

    /// Passes the inputs to the raft core, and its effects on.
    fn turn(&mut self, inputs: &mut Inputs, kept: &mut Kept, ticked: bool) -> ControlFlow<()> {
        failpoint!("raftAfterSave", if inputs.persisted.is_some());
        let received = received_snapshots(&inputs.messages);
        self.node.turn_into(inputs, &mut kept.effects);
        self.drop_ignored_snapshots(&received, &kept.effects);
        // Before the messages that let followers acknowledge these entries to their clients.
        self.progress.set_acknowledged_max(self.node.acknowledged_max());
        self.dispatch(kept);
        self.progress.offer_status(ticked, || self.node.status());
        if let Some(stop) = kept.effects.stop.take() {
            if !matches!(stop, Stop::Removed { .. }) {
                self.lifecycle.fatal(stop_reason(&stop));
                return ControlFlow::Break(());
            }
            // A removed member votes while the others may need its vote, see `removed_member`.
            self.lifecycle.removed(stop_reason(&stop));
        }
        kept.effects.clear();
        ControlFlow::Continue(())
    }

    /// Raft ignores a snapshot that it does not need any more, and the admission check rejects invalid
    /// ones. Their databases would stay on the disk.
    fn drop_ignored_snapshots(&self, received: &[u64], effects: &Effects) {
        let persist = effects.persist.as_ref();
        let accepted = persist.and_then(|persist| persist.snapshot.as_ref());
        let accepted = accepted.map(raftpb::Snapshot::index);
        for index in received.iter().filter(|index| Some(**index) != accepted) {
            self.background.snapshot_ignored(*index);
        }
    }

    fn dispatch(&mut self, kept: &mut Kept) {
        let Kept { effects, overflow, held, refusals } = kept;
        failpoint!("raftBeforeLeaderSend",
            if effects.persist.is_some() && self.progress.is_leader());
        failpoint!("raftBeforeSave", if effects.persist.is_some() || !effects.messages.is_empty());
        // First, so that the disk works while the messages travel. It also puts this write ahead of
        // the record of any own snapshot that includes the entries committed in this turn.
        if let Some(persist) = effects.persist.take() {
            self.wal.push(WalJob::Persist(persist));
        }
        if let Some(term) = effects.hands_over {
            self.progress.set_handed_over(term);
        }
        if !effects.messages.is_empty() {
            failpoint!("raftBeforeFollowerSend", if !self.progress.is_leader());
            let mut messages = std::mem::take(&mut effects.messages);
            if messages.iter().any(|message| message.msg_type() == MessageType::MsgTimeoutNow) {
                self.progress.confirmation.write().record_transfer(Instant::now());
            }
            if messages.iter().any(is_snapshot) {
                let (snapshots, others): (Vec<_>, Vec<_>) =
                    messages.into_iter().partition(is_snapshot);
                for message in snapshots {
                    self.outbound.send_snapshot(message);
                }
                messages = others;
            }
            self.outbound.send(messages);
        }
        if let Some(soft) = effects.soft_state {
            self.progress.set_soft_state(soft);
            self.outbound.set_term(soft.term);
            self.pinned.set_leader(soft.role == Role::Leader);
            if soft.leader.is_some() && !held.proposals.is_empty() {
                mark!("held proposals are released to a new leader");
                self.inbox.submit(held.take(), None);
            }
        }
        failpoint!("raftBeforeApplySnap", if effects.install.is_some());
        // All jobs pass one queue, because the entries after a snapshot must be applied to its
        // database, and those before it to the old one.
        overflow.extend(effects.install.take().map(|snapshot| Job::Install(Box::new(snapshot))));
        failpoint!("raftAfterApplySnap", if matches!(overflow.back(), Some(Job::Install(_))));
        if !effects.committed.is_empty() {
            let entries = std::mem::take(&mut effects.committed);
            if let Some(last) = entries.last() {
                // Reads compare their index with the applied one, so an entry that counts as applied
                // before the applier has it would let them miss its write.
                assert!(
                    self.progress.applied() < entries[0].index,
                    "entry {} is passed to the applier, which has published {}",
                    entries[0].index,
                    self.progress.applied()
                );
                self.progress.set_committed(last.index);
            }
            overflow.push_back(Job::Entries(entries));
        }
        for read in effects.reads.drain(..) {
            let (raft_client, round) = split_read_tag(read.tag);
            let result = match read.result {
                Ok(index) if index <= self.progress.applied() => Ok(()),
                Ok(_) if Until::of_round(round) == Until::Confirmed => Ok(()),
                // The index comes from the leader, and this member may not have the entry yet. A
                // read that was answered now could miss an acknowledged write.
                Ok(index) => {
                    overflow.push_back(Job::Read { raft_client, round, index });
                    continue;
                }
                Err(failure) => {
                    self.stats.read_indexes_failed.inc();
                    // The leader's reply was late, or too many rounds wait: etcd counts both as
                    // slow.
                    self.stats.slow_read_indexes.inc();
                    Err(match failure {
                        ReadFailure::TimedOut => api::Error::Timeout,
                        ReadFailure::TooMany => api::Error::TooManyRequests,
                        ReadFailure::Removed => api::Error::Stopped,
                    })
                }
            };
            if let Some(raft_client) = self.raft_clients.get(raft_client) {
                raft_client.push_read(round, result);
            }
        }
        while let Some(job) = overflow.pop_front() {
            if let Err(job) = self.applier.try_push(job) {
                mark!("queue of the applier is full");
                overflow.push_front(job);
                break;
            }
        }
        for dropped in effects.dropped.drain(..) {
            // Raft has neither appended nor forwarded these, so another attempt cannot apply one twice.
            let may_wait = matches!(
                dropped.reason,
                DropReason::NoLeader | DropReason::Transferring(_) | DropReason::ConfChangePending
            );
            let proposal = Proposal { tag: dropped.tag, payload: dropped.payload };
            if !may_wait || !held.push(proposal) {
                self.reject(dropped.tag, &dropped.reason);
            }
        }
        for (tag, reason) in effects.declined.drain(..) {
            self.reject(tag, &reason);
        }
        for peer in effects.snapshots_wanted.drain(..) {
            self.background.make_snapshot(peer);
        }
        for fetch in effects.fetches.drain(..) {
            self.background.fetch(fetch);
        }
        if !effects.refused.is_empty() {
            self.stats.raft_messages_rejected.inc_by(effects.refused.len() as u64);
        }
        for refused in effects.refused.drain(..) {
            // The reconfiguration check has already logged its numbers.
            if matches!(refused.reason, Refusal::Refused(_)) {
                continue;
            }
            if let Some(suppressed) = refusals.line(Instant::now()) {
                tracing::warn!(
                    from = %refused.from, message_type = refused.msg_type, reason = %refused.reason,
                    suppressed,
                    "rejected a raft message"
                );
            }
        }
    }

    /// Sends an error for a proposal that raft dropped.
    fn reject(&self, id: u64, reason: &DropReason) {
        // As in etcd, a rejected membership change is not a failed proposal. Otherwise a caller
        // that retries could trigger an alert.
        if !matches!(reason, DropReason::Refused(_) | DropReason::ConfChangePending) {
            self.stats.proposals_failed.fetch_add(1, Ordering::Relaxed);
        }
        let error = match reason {
            DropReason::NoLeader | DropReason::Transferring(_) => api::Error::NoLeader,
            DropReason::NotLeader => api::Error::NotLeader,
            DropReason::TooManyUncommitted | DropReason::TooManyUnapplied => {
                api::Error::TooManyRequests
            }
            DropReason::TooLarge { .. } => api::Error::RequestTooLarge,
            DropReason::ConfChangePending => api::Error::TooManyRequests,
            DropReason::Invalid(error) => api::Error::Other(error.to_string().into()),
            DropReason::Refused(text) => api::Error::from_lines(text),
            DropReason::Removed => api::Error::Stopped,
        };
        tracing::debug!(request = id, %reason, "a proposal was dropped");
        self.raft_clients.reply(id, Err(error));
    }

    /// Once per tick, proposes the held proposals again if there is a leader, and drops those that
    /// no handler waits for.
    fn release_held(&self, held: &mut Held, inputs: &mut Inputs) {
        if held.proposals.is_empty() {
            return;
        }
        let mut waiting = held.take();
        waiting.retain(|proposal| self.raft_clients.is_waiting(proposal.tag));
        if self.progress.leader() != 0 {
            inputs.proposals.append(&mut waiting);
        }
        for proposal in waiting {
            // These proposals were within the limits before, so none is lost without a reply.
            let tag = proposal.tag;
            let is_held = held.push(proposal);
            assert!(is_held, "proposal {tag} no longer fits next to {} bytes", held.bytes);
        }
    }

    /// Once per tick, drops the read rounds that have timed out. Without this, their number would
    /// grow while the applier accepts no jobs.
    fn drop_late_reads(&self, overflow: &mut VecDeque<Job>) {
        overflow.retain(|job| match job {
            Job::Read { raft_client, round, .. } => self
                .raft_clients
                .get(*raft_client)
                .is_some_and(|raft_client| raft_client.waits_for_read(*round)),
            Job::Entries(_) | Job::Install(_) | Job::Replace => true,
        });
    }
}

fn is_snapshot(message: &Message) -> bool {
    message.msg_type() == MessageType::MsgSnap
}

/// The indexes of the snapshots among these messages.
fn received_snapshots(messages: &[Message]) -> Vec<u64> {
    let snapshots = messages.iter().filter(|message| is_snapshot(message));
    snapshots.filter_map(|message| message.snapshot.as_ref().map(raftpb::Snapshot::index)).collect()
}

/// The next step for the user after the raft core has stopped.
fn stop_reason(stop: &Stop) -> String {
    match stop {
        Stop::Removed { .. } => format!(
            "{stop}: the member has been permanently removed from the cluster; its data directory can be removed"
        ),
        Stop::LostEntries { .. } => format!(
            "{stop}. Replace this member by running `quorate repair --force` with its settings, unless this is an old copy of the directory of a member that runs elsewhere"
        ),
    }
}
