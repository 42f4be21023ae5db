//! [`RaftNode`]: processes the inputs of a turn and returns the effects.
//!
//! [`RaftNode::turn_into`] is the list of the steps. The node owns raft-rs and the parts that the
//! documentation of this crate lists, and passes each part what it needs. It keeps the steps that
//! can change the term, the role or the configuration, and those that append to the log.

use std::collections::BTreeMap;

use marks::mark;
use platform::Rng;
use raft::eraftpb;
use raft::{ProgressState, RawNode, SnapshotStatus, StateRole};
use raftpb::{ConfState, Entry, MemberId, Message, MessageType, Snapshot, convert};

use crate::ack_dedup::AckDedup;
use crate::admit::{Refusal, View, admit};
use crate::apply_monitor::{ApplyMonitor, Decision};
use crate::bootstrap::{check_recovered, first_conf_state};
use crate::campaign_delay::{CampaignDelay, Candidacy};
use crate::commit_monitor::{CommitMonitor, Fault, Indexes, may_have_blocked, others_are_quorum};
use crate::delivery::Delivery;
use crate::forwarded::{self, Forwarded};
use crate::inflight::Inflight;
use crate::log::Log;
use crate::logger::logger;
use crate::outbox::coalesce;
use crate::probes::Probes;
use crate::proposals::{Batch, entry_of};
use crate::reads::Reads;
use crate::removed_leader::{RemovedLeader, rejects_vote};
use crate::status::{MemberStatus, Replication, Role, Status};
use crate::turn::{
    ConfChangeChecker, ConfResult, Config, DropReason, Dropped, Effects, Fetched, Inputs, Payload,
    Persist, PersistNumber, Proposal, ReadFailure, Recovered, Refused, SoftState, Stop,
};
use crate::voters::{Voter, other_voters};
use crate::writes::Writes;
use crate::{Error, INFLIGHT_MESSAGES_MAX, MESSAGE_BYTES_MAX, UNCOMMITTED_BYTES_MAX};

/// The raft state machine of a member; see the documentation of this crate.
pub struct RaftNode {
    raw: RawNode<Log>,
    rng: Box<dyn Rng>,
    checker: Option<Box<dyn ConfChangeChecker>>,
    election_ticks: u64,
    unapplied_bytes_max: u64,
    follower_unapplied_bytes_max: u64,
    apply_monitor: ApplyMonitor,
    campaign_delay: CampaignDelay,
    commit_monitor: CommitMonitor,
    /// Ticks since the start.
    now: u64,
    /// Term, role and leader after the last call into raft-rs, see `on_raft_change`.
    last_state: (u64, StateRole, u64),
    /// The soft state that was last returned.
    reported: SoftState,
    writes: Writes,
    delivery: Delivery,
    ack_dedup: AckDedup,
    probes: Probes,
    inflight: Inflight,
    forwarded: Forwarded,
    reads: Reads,
    /// See [`Config::tick`].
    tick: std::time::Duration,
    /// The tick of the last valid message from each peer.
    contacts: BTreeMap<u64, u64>,
    /// Set if the leader has proved that the disk has lost entries.
    lost_entries: Option<Stop>,
    /// Set if this member was removed, with the index of the conf change.
    removed: Option<(u64, RemovedLeader)>,
    stop_reported: bool,
}

impl RaftNode {
    /// Creates a node from the recovered state, as a follower without a leader.
    ///
    /// # Errors
    ///
    /// An invalid raft configuration, a log with a gap, or a log that ends before the applied index
    /// of the database. In the last case the WAL has lost entries, and this member could help to
    /// elect a leader without committed entries.
    pub fn new(config: Config, recovered: Recovered) -> Result<RaftNode, Error> {
        let Config {
            id,
            heartbeat_ticks,
            election_ticks,
            tick,
            read_retry_ticks,
            read_timeout_ticks,
            pre_vote,
            log_bytes_max,
            unapplied_bytes_max,
            follower_unapplied_bytes_max,
            mut rng,
            checker,
        } = config;
        let hard_state = check_recovered(&recovered)?;
        let applied = recovered.applied;
        let conf_state = if recovered.conf_state.voters.is_empty() {
            first_conf_state(&recovered.entries, hard_state.commit)
        } else {
            recovered.conf_state
        };
        let entries = recovered
            .entries
            .into_iter()
            .map(convert::entry_to_raft)
            .collect::<Result<Vec<_>, _>>()?;
        let mut log = Log::new(
            convert::hard_state_to_raft(&hard_state),
            convert::conf_state_to_raft(conf_state),
            recovered.snapshot_index,
            recovered.snapshot_term,
            entries,
            log_bytes_max,
        );
        log.set_applied(applied);
        let was_removed = recovered.removed;
        let raft_config = raft::Config {
            id: id.0,
            heartbeat_tick: heartbeat_ticks as usize,
            election_tick: election_ticks as usize,
            applied,
            max_size_per_msg: MESSAGE_BYTES_MAX,
            max_inflight_msgs: INFLIGHT_MESSAGES_MAX,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
            check_quorum: true,
            pre_vote,
            ..raft::Config::default()
        };
        raft_config.validate()?;
        let raw = RawNode::new(&raft_config, log, &logger())?;
        let first_context = rng.next_u64();
        let mut node = RaftNode {
            raw,
            rng,
            checker,
            election_ticks: u64::from(election_ticks),
            unapplied_bytes_max,
            follower_unapplied_bytes_max,
            apply_monitor: ApplyMonitor::new(election_ticks, applied),
            campaign_delay: CampaignDelay::new(election_ticks, config.tick),
            commit_monitor: CommitMonitor::new(election_ticks.into(), tick),
            now: 0,
            last_state: (0, StateRole::Leader, 0),
            reported: SoftState { leader: None, role: Role::Follower, term: hard_state.term },
            writes: Writes::new(hard_state, recovered.hard_state),
            delivery: Delivery::new(applied),
            ack_dedup: AckDedup::default(),
            probes: Probes::default(),
            inflight: Inflight::default(),
            forwarded: Forwarded::new(u64::from(read_timeout_ticks)),
            reads: Reads::new(
                first_context,
                u64::from(read_retry_ticks),
                u64::from(read_timeout_ticks),
            ),
            tick,
            contacts: BTreeMap::new(),
            lost_entries: None,
            removed: None,
            stop_reported: false,
        };
        if was_removed {
            node.removed = Some((applied, RemovedLeader::new(&node.raw.raft)));
            node.stop_reported = true; // the caller has passed it
        }
        if may_have_blocked(&node.raw.raft) {
            mark!("restarted leader lets the others campaign first");
            // It still accepts a transfer, which a rolling restart needs next.
            node.campaign_delay.may_have_blocked();
        }
        node.on_raft_change();
        Ok(node)
    }

    /// Processes one batch of inputs and returns the effects.
    ///
    /// # Panics
    ///
    /// If the caller violates the contract of [`Inputs`]: it reports a write as durable that was
    /// never returned, an applied index that was not committed, or conf results in the wrong order.
    /// A message from a peer never causes a panic.
    pub fn turn(&mut self, mut inputs: Inputs) -> Effects {
        let mut effects = Effects::default();
        self.turn_into(&mut inputs, &mut effects);
        effects
    }

    /// Like [`RaftNode::turn`], with the caller's buffers: clears `inputs`, and appends to
    /// `effects`, which the caller has cleared.
    pub fn turn_into(&mut self, inputs: &mut Inputs, effects: &mut Effects) {
        // Persisted writes come first: a response to a vote request may arrive in the same turn as
        // the confirmation that the own vote is durable, and is only valid after it.
        if let Some(number) = inputs.persisted {
            self.on_persisted(number, effects);
        }
        // Before the messages, so that their senders are checked against the newest configuration.
        self.on_applier(inputs, effects);
        if let Some(is_fit) = inputs.is_fit_to_lead {
            self.apply_monitor.set_fit(is_fit);
        }
        for fetched in inputs.fetched.drain(..) {
            self.on_fetched(fetched);
        }
        for ready in inputs.snapshots_ready.drain(..) {
            self.on_snapshot_ready(ready.peer, ready.snapshot);
        }
        self.on_transport(inputs);
        for message in inputs.messages.drain(..) {
            self.on_message(message, true, effects);
        }
        for message in inputs.posted.drain(..) {
            self.on_message(message, false, effects);
        }
        if let Some(peer) = inputs.transfer_to
            && self.raw.raft.state == StateRole::Leader
        {
            self.raw.transfer_leader(peer.0);
        }
        // After the messages, which may have brought a leader. The forwarded proposals have waited
        // longer than the own ones.
        self.release_forwarded(effects);
        self.propose(&mut inputs.proposals, effects);
        for tag in inputs.reads.drain(..) {
            self.reads.add_own(tag, self.removed.is_some(), self.now, effects);
        }
        self.now += u64::from(inputs.missed_ticks);
        for _ in 0..inputs.ticks {
            self.tick(effects);
        }
        if inputs.ticks > 0 {
            self.reads.log_slow(self.now, self.tick);
            self.reads.expire(self.now, &mut effects.reads);
        }
        // Before the `Ready`, which would take raft's confirmed reads away, and which must contain
        // the heartbeats of a new round.
        self.reads.run(&mut self.raw, self.now, effects);
        self.drain_ready(effects);
        if inputs.ticks > 0 {
            self.writes.write_commit(&self.raw.raft, effects);
        }
        let committed = self.raw.raft.raft_log.committed;
        self.ack_dedup.pass(&mut effects.messages, committed, inputs.ticks > 0);
        // After the `Ready`, so that the appends of this turn still found their entries in memory.
        if let Some(index) = inputs.compact_to {
            self.compact(index);
        }
        self.trim();
        self.report(effects);
        self.assert_invariants();
        self.writes.assert_terms_are_durable(&effects.messages);
        inputs.clear();
    }

    /// Returns the last write before a stop: the commit index, if it has not been written.
    pub fn last_write(&mut self) -> Option<Persist> {
        let mut effects = Effects::default();
        self.writes.write_commit(&self.raw.raft, &mut effects);
        effects.persist
    }

    /// On a leader, no member can have applied an entry after this index. It can be ahead of
    /// [`Effects::committed`]: two followers commit an entry before it is durable on their leader. A new
    /// leader does not know yet what its predecessor has committed.
    pub fn acknowledged_max(&self) -> u64 {
        let raft = &self.raw.raft;
        if raft.state == StateRole::Leader && !raft.commit_to_current_term() {
            raft.raft_log.last_index()
        } else {
            raft.raft_log.committed
        }
    }

    /// Returns the current state of this member.
    pub fn status(&self) -> Status {
        let raft = &self.raw.raft;
        let leads = raft.state == StateRole::Leader;
        let mut members: Vec<MemberStatus> = raft
            .prs()
            .iter()
            .map(|(&id, progress)| {
                let contact = self.contacts.get(&id).map(|tick| self.now - tick);
                let known = |value: u64| if leads { value } else { 0 };
                MemberStatus {
                    id: MemberId(id),
                    learner: raft.prs().conf().learners().contains(&id),
                    matched: known(progress.matched),
                    next: known(progress.next_idx),
                    replication: match progress.state {
                        ProgressState::Replicate if leads => Replication::Replicate,
                        ProgressState::Snapshot if leads => Replication::Snapshot,
                        _ => Replication::Probe,
                    },
                    last_contact_ticks: if id == raft.id { Some(0) } else { contact },
                }
            })
            .collect();
        members.sort_unstable_by_key(|member| member.id);
        Status {
            id: MemberId(raft.id),
            term: raft.term,
            vote: member_id(raft.vote),
            leader: member_id(raft.leader_id),
            role: role(raft.state),
            committed: raft.raft_log.committed,
            applied: self.delivery.applied(),
            first_index: raft.raft_log.first_index(),
            last_index: raft.raft_log.last_index(),
            persisted: raft.raft_log.persisted,
            conf_change_pending: self.is_conf_change_pending(),
            transferring_to: raft.lead_transferee.map(MemberId),
            installing: self.delivery.is_installing(),
            removed: self.removed.is_some(),
            apply_stalled: self.apply_monitor.is_stalled(),
            log_bytes: self.raw.store().bytes(),
            unapplied_bytes: self.raw.store().unapplied_bytes(),
            members,
        }
    }

    /// Returns the number of voters.
    pub fn voters(&self) -> usize {
        self.raw.raft.prs().conf().voters().ids().len()
    }

    /// Returns the current voters and learners, sorted.
    pub fn conf_state(&self) -> ConfState {
        let inner = self.raw.raft.prs().conf().to_conf_state();
        let mut conf_state = convert::conf_state_from_raft(inner);
        conf_state.voters.sort_unstable();
        conf_state.learners.sort_unstable();
        conf_state
    }

    /// Returns the term of a log entry, or `None` if it is not in the log.
    pub fn term_of(&self, index: u64) -> Option<u64> {
        let log = &self.raw.raft.raft_log;
        if index > log.last_index() || index + 1 < log.first_index() {
            return None;
        }
        log.term(index).ok()
    }

    // ---- results of the disk and of the applier ----

    fn on_persisted(&mut self, number: PersistNumber, effects: &mut Effects) {
        if let Some(number) = self.writes.on_persisted(number, effects) {
            self.raw.on_persist_ready(number);
            self.on_raft_change();
        }
        // The report above is held back while a pending write replaces entries, but the installation
        // begins now. raft-rs panics if it ends before the snapshot counts as persisted. No write
        // can replace a snapshot's entries, which are committed.
        if let Some(snapshot) = &effects.install {
            self.raw.raft.on_persist_snap(snapshot.index());
        }
        // A conf change may have waited for the commit index in this write.
        self.delivery.deliver(Vec::new(), self.writes.durable_commit(), effects);
    }

    /// Processes the conf results in log order, with the installed snapshot at its position among
    /// them, and then the applied index.
    fn on_applier(&mut self, inputs: &Inputs, effects: &mut Effects) {
        let results = &inputs.conf_results;
        let installed = inputs.snapshot_installed;
        // The inputs of a turn are collected, so results from both sides of the installation can
        // arrive together.
        let before = results.partition_point(|result| installed.is_some_and(|i| result.index <= i));
        for result in &results[..before] {
            self.apply_conf_result(result, effects);
        }
        if let Some(index) = installed {
            self.delivery.on_installed(&mut self.raw, index);
        }
        for result in &results[before..] {
            self.apply_conf_result(result, effects);
        }
        if let Some(applied) = inputs.applied {
            self.delivery.on_applied(&mut self.raw, applied);
        }
    }

    fn apply_conf_result(&mut self, result: &ConfResult, effects: &mut Effects) {
        if !self.delivery.on_conf_result(result.index) {
            return;
        }
        let change = match &result.change {
            Some(change) => convert::conf_change_to_raft(change),
            None => Ok(convert::empty_conf_change_to_raft()),
        };
        // Every committed change must be passed to raft-rs, or it accepts no further one. A change
        // that it cannot execute (the removal of the last voter) has no effect on any member.
        let applied = change.map_err(|error| error.to_string()).and_then(|change| {
            self.raw.apply_conf_change(&change).map_err(|error| error.to_string())
        });
        if let Err(error) = applied {
            tracing::error!(index = result.index, error, "conf change without effect");
            return;
        }
        // Absence from the configuration is not enough: a joining member applies the changes from
        // before its own addition.
        let is_member = self.raw.raft.prs().get(self.raw.raft.id).is_some();
        let is_own_removal = result.change.as_ref().is_some_and(|change| {
            change.change_type == i32::from(raftpb::ConfChangeType::ConfChangeRemoveNode)
                && change.node_id == self.raw.raft.id
        });
        if is_own_removal && !is_member {
            self.on_removed(result.index, effects);
        }
        self.on_raft_change();
        let prs = self.raw.raft.prs();
        self.contacts.retain(|id, _| prs.get(*id).is_some());
        effects.conf_state = Some(self.conf_state());
    }

    /// raft-rs panics when a leader without progress for itself receives an acknowledgement. The
    /// leader therefore steps down in the same turn. From then on it is a follower that never
    /// campaigns and accepts no requests, but votes and acknowledges entries: see
    /// `removed_leader.rs`.
    fn on_removed(&mut self, index: u64, effects: &mut Effects) {
        self.removed = Some((index, RemovedLeader::new(&self.raw.raft)));
        let term = self.raw.raft.term;
        self.raw.raft.become_follower(term, raft::INVALID_ID);
        self.reads.fail_all(ReadFailure::Removed, &mut effects.reads);
    }

    fn on_fetched(&mut self, fetched: Fetched) {
        let entries = fetched.entries.and_then(|entries| self.checked_fetch(fetched.from, entries));
        let log = self.raw.mut_store();
        let contexts = match entries {
            Some(entries) => log.fetched(fetched.from, entries),
            None => log.fetch_failed(fetched.from),
        };
        for context in contexts {
            self.raw.on_entries_fetched(context);
        }
        // Kept for later, these entries would be memory that no limit counts.
        self.raw.mut_store().drop_fetched();
    }

    /// Checks that the entries from the WAL match the log.
    fn checked_fetch(&self, from: u64, entries: Vec<Entry>) -> Option<Vec<eraftpb::Entry>> {
        if entries.is_empty() {
            return None;
        }
        let mut checked = Vec::with_capacity(entries.len());
        for (index, entry) in (from..).zip(entries) {
            // The terms in memory are the reference. An entry that the WAL has overwritten, or that
            // is damaged there, would otherwise be committed on a follower.
            if entry.index != index || self.term_of(index) != Some(entry.term) {
                tracing::error!(
                    index,
                    found_index = entry.index,
                    found_term = entry.term,
                    expected_term = self.term_of(index),
                    "the WAL has a different entry than the log"
                );
                return None;
            }
            checked.push(convert::entry_to_raft(entry).ok()?);
        }
        Some(checked)
    }

    fn on_snapshot_ready(&mut self, peer: MemberId, snapshot: Option<Snapshot>) {
        let snapshot = snapshot.map(convert::snapshot_to_raft);
        let usable = self.raw.mut_store().snapshot_ready(peer.0, snapshot);
        let raft = &mut self.raw.raft;
        let leads = raft.state == StateRole::Leader;
        if usable && leads && raft.prs().get(peer.0).is_some() {
            raft.send_append(peer.0);
        }
    }

    // ---- messages ----

    /// Processes the reports on what was sent.
    fn on_transport(&mut self, inputs: &Inputs) {
        for peer in &inputs.snapshots_stuck {
            if self.is_connected(peer.0) {
                self.commit_monitor.stuck(peer.0);
            }
        }
        for sent in &inputs.snapshots_sent {
            let peer = sent.peer.0;
            let progress = self.raw.raft.prs().get(peer);
            let pending = progress.map(|progress| progress.pending_snapshot);
            if sent.term != self.raw.raft.term || pending != Some(sent.index) {
                continue; // an earlier transfer
            }
            if sent.ok {
                self.raw.report_snapshot(peer, SnapshotStatus::Finish);
                self.commit_monitor.delivered(peer);
            } else {
                self.raw.report_snapshot(peer, SnapshotStatus::Failure);
                self.count_loss(peer);
            }
        }
        for peer in &inputs.unreachable {
            self.raw.report_unreachable(peer.0);
            self.count_loss(peer.0);
        }
        // Not reported to raft, which would send a follower whose disk hangs the same entries again
        // in each tick.
        for peer in &inputs.streams_ended {
            self.count_loss(peer.0);
        }
    }

    /// A loss says nothing about the link if the peer is down, or if a snapshot fills the link.
    fn count_loss(&mut self, peer: u64) {
        let state = self.raw.raft.prs().get(peer).map(|progress| progress.state);
        if self.is_connected(peer) && state != Some(ProgressState::Snapshot) {
            self.commit_monitor.lost(peer);
        }
    }

    /// `is_proof`: the message came from the process at the URL of its sender, and can therefore
    /// prove a loss of entries, see [`Stop::LostEntries`].
    fn on_message(&mut self, message: Message, is_proof: bool, effects: &mut Effects) {
        let from = message.from;
        let msg_type = message.msg_type;
        if let Err(reason) = self.step(message, effects) {
            if let Refusal::LostEntries { commit, last_index } = reason
                && is_proof
            {
                self.lost_entries.get_or_insert(Stop::LostEntries {
                    leader: MemberId(from),
                    commit,
                    last_index,
                });
            }
            effects.refused.push(Refused { from: MemberId(from), msg_type, reason });
        }
    }

    fn step(&mut self, message: Message, effects: &mut Effects) -> Result<(), Refusal> {
        if let Some((_, removed_leader)) = &mut self.removed {
            removed_leader.on_message(&message);
        }
        let view = View {
            all_durable: self.all_durable(),
            installing: self.delivery.is_installing(),
            removed: self.removed.is_some(),
            can_lead: self.apply_monitor.can_lead(),
            too_many_unapplied: self.too_many_unapplied(),
        };
        admit(&message, &self.raw.raft, view)?;
        // Only members, or any sender could make this map grow.
        if self.raw.raft.prs().get(message.from).is_some() {
            self.contacts.insert(message.from, self.now);
        }
        if message.msg_type == i32::from(MessageType::MsgReadIndex) {
            return self.reads.on_request(&self.raw.raft, message, self.now, effects);
        }
        if message.msg_type == i32::from(MessageType::MsgReadIndexResp) {
            self.reads.on_response(&self.raw.raft, &message, effects);
            return Ok(());
        }
        if message.msg_type == i32::from(MessageType::MsgProp) {
            return self.on_forwarded(message, effects);
        }
        if message.msg_type == i32::from(MessageType::MsgUnreachable) {
            forwarded::on_declined(&message, effects);
            return Ok(());
        }
        if message.msg_type == i32::from(MessageType::MsgAppResp) {
            self.inflight.before_acknowledgement(&mut self.raw.raft, message.from);
        }
        let committed = (rejects_vote(&message) && message.log_term > 0)
            .then_some((message.commit, message.log_term));
        self.step_inner(message)?;
        if let Some((index, term)) = committed {
            self.update_commit(index, term);
        }
        Ok(())
    }

    /// Updates the commit index from the rejection of a vote. A removed member rejects a vote if
    /// its log is longer, even by entries that were never committed. Because it never campaigns,
    /// the candidate must learn from the rejection which entries are committed.
    fn update_commit(&mut self, index: u64, term: u64) {
        let raft = &mut self.raw.raft;
        if raft.state == StateRole::Leader || !raft.raft_log.maybe_commit(index, term) {
            return;
        }
        // These entries may change the configuration, so this member must apply them before it
        // campaigns again.
        let term = raft.term;
        raft.become_follower(term, raft::INVALID_ID);
        self.on_raft_change();
    }

    fn step_inner(&mut self, message: Message) -> Result<(), Refusal> {
        let message = convert::message_to_raft(message)?;
        // The only expected error is a proposal beyond the limit of uncommitted bytes.
        let stepped = self.probes.step(&mut self.raw, message);
        self.on_raft_change();
        stepped.map_err(|_| Refusal::NotNow("raft has rejected the message"))
    }

    // ---- proposals of peers ----

    fn on_forwarded(&mut self, message: Message, effects: &mut Effects) -> Result<(), Refusal> {
        let from = message.from;
        let tags = forwarded::tags(&message);
        let result = self.take_forwarded(message, effects);
        if matches!(result, Err(Refusal::NotNow(_))) {
            forwarded::decline(&self.raw.raft, from, tags, effects);
        }
        result
    }

    /// After an error, no entry of the message is appended, queued or sent on.
    fn take_forwarded(&mut self, message: Message, effects: &mut Effects) -> Result<(), Refusal> {
        let routed = self.forwarded.route(&self.raw.raft, message, self.now, effects)?;
        let Some(mut message) = routed else {
            return Ok(());
        };
        if self.too_many_unapplied() {
            return Err(Refusal::NotNow("too many unapplied bytes in the log"));
        }
        self.check_forwarded(&mut message)?;
        self.step_inner(message)
    }

    /// Processes the forwarded proposals that wait for a leader, if there is one.
    fn release_forwarded(&mut self, effects: &mut Effects) {
        for message in self.forwarded.release(&self.raw.raft) {
            let from = MemberId(message.from);
            let msg_type = message.msg_type;
            if let Err(reason) = self.on_forwarded(message, effects) {
                effects.refused.push(Refused { from, msg_type, reason });
            }
        }
    }

    /// Checks the conf changes in a forwarded proposal like those of this member.
    fn check_forwarded(&mut self, message: &mut Message) -> Result<(), Refusal> {
        let from = MemberId(message.from);
        let mut verdict = Ok(());
        let entries = std::mem::take(&mut message.entries);
        for entry in entries {
            if let Ok(Some((change, _))) = raftpb::conf::check_conf_change(&entry) {
                // Only this entry is dropped: the others are writes of unrelated clients.
                if self.is_conf_change_pending() {
                    verdict = Err(Refusal::NotNow("an earlier conf change is not applied yet"));
                    continue;
                }
                if let Err(reason) = self.check_conf_change(&change, Some(from), None) {
                    verdict = Err(Refusal::Refused(reason));
                    continue;
                }
            }
            message.entries.push(entry);
        }
        if message.entries.is_empty() { verdict } else { Ok(()) }
    }

    /// Whether it is unknown from which configuration a conf change would start: the log may have
    /// an unapplied one, or this leader has not applied an entry of its own term. Until then its
    /// configuration may be outdated, and two majorities without a common member could commit
    /// different entries.
    fn is_conf_change_pending(&self) -> bool {
        let raft = &self.raw.raft;
        raft.has_pending_conf()
            || raft.state == StateRole::Leader
                && self.term_of(self.delivery.applied()) != Some(raft.term)
    }

    fn check_conf_change(
        &mut self,
        change: &raftpb::ConfChange,
        from: Option<MemberId>,
        condition: Option<u64>,
    ) -> Result<(), String> {
        let Some(mut checker) = self.checker.take() else {
            return Ok(());
        };
        let verdict = checker.check(change, from, condition, &self.status());
        self.checker = Some(checker);
        verdict
    }

    // ---- proposals of this member ----

    fn propose(&mut self, proposals: &mut Vec<Proposal>, effects: &mut Effects) {
        if proposals.is_empty() {
            return;
        }
        let mut batch = Batch::default();
        for proposal in proposals.drain(..) {
            let entry = match entry_of(&proposal, &self.raw.raft, self.removed.is_some()) {
                Ok(entry) => entry,
                Err(reason) => {
                    effects.dropped.push(Dropped {
                        tag: proposal.tag,
                        reason,
                        payload: proposal.payload,
                    });
                    continue;
                }
            };
            // A conf change is proposed separately, so that it can be dropped separately.
            let is_conf_change =
                matches!(proposal.payload, Payload::ConfChange(_) | Payload::ConfChangeHere { .. });
            if is_conf_change || batch.bytes + entry.data.len() > MESSAGE_BYTES_MAX as usize {
                self.append(std::mem::take(&mut batch), effects);
            }
            batch.push(entry, proposal);
            if is_conf_change {
                self.append_conf_change(std::mem::take(&mut batch), effects);
            }
        }
        self.append(batch, effects);
    }

    fn append_conf_change(&mut self, batch: Batch, effects: &mut Effects) {
        let (change, is_local, condition) = match batch.proposals.first().map(|p| &p.payload) {
            Some(Payload::ConfChange(change)) => (change.clone(), false, None),
            Some(Payload::ConfChangeHere { change, condition }) => {
                (change.clone(), true, *condition)
            }
            _ => unreachable!("a batch of one conf change"),
        };
        if self.raw.raft.state != StateRole::Leader {
            if is_local {
                return batch.drop(&DropReason::NotLeader, effects);
            }
            self.append(batch, effects);
            return;
        }
        if let Some(target) = self.raw.raft.lead_transferee {
            return batch.drop(&DropReason::Transferring(MemberId(target)), effects);
        }
        // raft-rs would append an empty entry instead, without an error.
        if self.is_conf_change_pending() {
            mark!("membership change waits for a pending one");
            return batch.drop(&DropReason::ConfChangePending, effects);
        }
        if let Err(reason) = self.check_conf_change(&change, None, condition) {
            return batch.drop(&DropReason::Refused(reason), effects);
        }
        self.append(batch, effects);
    }

    /// Appends a batch on the leader, and forwards it on a follower.
    fn append(&mut self, batch: Batch, effects: &mut Effects) {
        if batch.entries.is_empty() {
            return;
        }
        let raft = &self.raw.raft;
        let id = raft.id;
        let leader = raft.leader_id;
        match raft.state {
            StateRole::Leader => {
                if let Some(target) = raft.lead_transferee {
                    return batch.drop(&DropReason::Transferring(MemberId(target)), effects);
                }
                if self.too_many_unapplied() {
                    return batch.drop(&DropReason::TooManyUnapplied, effects);
                }
                let stepped = self.raw.step(batch.message(id));
                self.on_raft_change();
                if stepped.is_err() {
                    batch.drop(&DropReason::TooManyUncommitted, effects);
                }
            }
            StateRole::Follower if leader != raft::INVALID_ID => effects.messages.push(Message {
                msg_type: MessageType::MsgProp.into(),
                from: id,
                to: leader,
                entries: batch.into_forwarded(),
                ..Message::default()
            }),
            _ => batch.drop(&DropReason::NoLeader, effects),
        }
    }

    // ---- time ----

    fn tick(&mut self, effects: &mut Effects) {
        self.now += 1;
        self.probes.tick();
        self.forwarded.expire(self.now);
        if let Some((_, removed_leader)) = &mut self.removed {
            removed_leader.tick(&mut effects.messages);
            // It does not campaign, but its election timer must run: otherwise it would consider a
            // stopped leader as connected, and reject the vote requests of other members.
            self.raw.tick();
            return;
        }
        let raft = &self.raw.raft;
        let next = raft.election_elapsed + 1;
        let would_campaign = raft.state != StateRole::Leader
            && raft.promotable()
            && next >= raft.randomized_election_timeout();
        self.apply_monitor.tick(raft.raft_log.committed, self.delivery.applied());
        let candidacy = Candidacy {
            is_due: would_campaign,
            is_durable: self.all_durable(),
            is_only_voter: raft.prs().conf().voters().ids().len() == 1,
            has_leader: raft.leader_id != raft::INVALID_ID,
            can_lead: self.apply_monitor.can_lead(),
        };
        // The election timer runs while a campaign waits, because raft grants no vote within an
        // election timeout of the last message from a leader.
        if self.campaign_delay.tick(candidacy) {
            mark!("campaign is delayed by a slow disk or applier");
            self.raw.raft.election_elapsed = next;
            return;
        }
        self.raw.tick();
        self.on_raft_change();
        if self.raw.raft.state == StateRole::Leader {
            let voters = other_voters(&self.raw.raft, |id| self.is_connected(id));
            self.check_commits(&voters);
            self.check_leadership(&voters, effects);
        }
    }

    /// Steps down if this leader keeps the others from committing.
    fn check_commits(&mut self, voters: &[Voter]) {
        let log = &self.raw.raft.raft_log;
        let indexes =
            Indexes { last: log.last_index(), committed: log.committed, persisted: log.persisted };
        match self.commit_monitor.tick(indexes, voters) {
            None => return,
            Some(Fault::LogHangs) => tracing::warn!(
                last_index = indexes.last,
                committed = indexes.committed,
                persisted = indexes.persisted,
                "nothing commits, and the log of this leader hangs: stepping down; check its disk"
            ),
            Some(Fault::Undelivered { peer }) => tracing::warn!(
                last_index = indexes.last,
                committed = indexes.committed,
                peer = %MemberId(peer),
                "nothing commits, and entries or a snapshot do not reach a peer: stepping down; check the link to it, and the disk of this member's database"
            ),
        }
        mark!("leader that blocks the commits steps down");
        self.step_down();
    }

    /// Transfers the leadership or steps down if this leader cannot apply entries.
    fn check_leadership(&mut self, voters: &[Voter], effects: &mut Effects) {
        let raft = &self.raw.raft;
        if raft.state != StateRole::Leader || raft.lead_transferee.is_some() {
            return;
        }
        let committed = raft.raft_log.committed;
        match self.apply_monitor.decide(voters) {
            Decision::Stay => {}
            Decision::Transfer(to) => {
                mark!("leader that cannot apply transfers its leadership");
                tracing::warn!(
                    to = %MemberId(to), committed, applied = self.delivery.applied(),
                    "this leader cannot apply entries or write its database, or is slower than its peers: transferring leadership"
                );
                effects.hands_over = Some(self.raw.raft.term);
                self.raw.transfer_leader(to);
            }
            Decision::StepDown => {
                mark!("leader that cannot apply steps down");
                tracing::warn!(
                    committed,
                    applied = self.delivery.applied(),
                    "this leader applies no entries and no other voter took over: stepping down"
                );
                self.step_down();
            }
        }
    }

    fn step_down(&mut self) {
        // A follower's messages wait for its log. If that hangs, the heartbeats of this tick would
        // arrive just before the next campaign, and make their receivers ignore it.
        let heartbeat = raft::eraftpb::MessageType::MsgHeartbeat;
        self.raw.raft.msgs.retain(|message| message.get_msg_type() != heartbeat);
        let term = self.raw.raft.term;
        self.raw.raft.become_follower(term, raft::INVALID_ID);
        self.on_raft_change();
    }

    /// Whether this member leads, but has had no message from a quorum for half an election timeout.
    /// raft ends such a leadership only after up to two timeouts, although a transfer elects a
    /// successor at once.
    #[must_use]
    pub fn may_be_deposed(&self) -> bool {
        let raft = &self.raw.raft;
        if raft.state != StateRole::Leader {
            return false;
        }
        let since = self.now.saturating_sub(self.election_ticks / 2);
        let recent = self.contacts.iter().filter(|(_, tick)| **tick >= since).map(|(id, _)| *id);
        !raft.prs().has_quorum(&recent.chain([raft.id]).collect())
    }

    /// Whether a peer has sent a message within an election timeout.
    fn is_connected(&self, id: u64) -> bool {
        self.contacts.get(&id).is_some_and(|tick| self.now - tick <= self.election_ticks)
    }

    /// Whether the limit of unapplied bytes is exceeded: the applier has stopped, or is slower than
    /// the log.
    fn too_many_unapplied(&self) -> bool {
        let max = match self.raw.raft.state {
            StateRole::Leader => self.unapplied_bytes_max,
            _ => self.follower_unapplied_bytes_max,
        };
        self.raw.store().unapplied_bytes() > max
    }

    /// Whether all writes are durable and no snapshot is being installed. Only then can this member
    /// campaign or count votes: raft-rs asserts that a new leader's log is persisted, and a vote
    /// request must wait for it anyway.
    fn all_durable(&self) -> bool {
        self.writes.all_durable(&self.raw.raft) && !self.delivery.is_installing()
    }

    /// Must be called after each call into raft-rs that can change the term, the role or the
    /// leader. raft-rs draws its election timeouts from the random number generator of the thread.
    /// This function replaces the timeout by one from the given generator, so that a run is
    /// reproducible from its seed.
    fn on_raft_change(&mut self) {
        let raft = &mut self.raw.raft;
        let state = (raft.term, raft.state, raft.leader_id);
        if state == self.last_state {
            return;
        }
        self.last_state = state;
        let timeout = self.election_ticks + self.rng.below(self.election_ticks);
        raft.set_randomized_election_timeout(timeout as usize);
        if raft.state != StateRole::Leader {
            // These requests belong to the term that was led. In a later one, the peers have another
            // progress, and the log may have other entries.
            raft.mut_store().drop_pending();
            self.reads.drop_forwarded();
            if self.commit_monitor.reset() && others_are_quorum(raft) {
                // Its log is the longest, so it would be likely to win the next election.
                self.campaign_delay.blocked();
                self.apply_monitor.stand_back();
            }
        } else {
            self.apply_monitor.elected();
        }
    }

    // ---- raft's `Ready` ----

    fn drain_ready(&mut self, effects: &mut Effects) {
        let first_new = effects.messages.len();
        while self.raw.has_ready() {
            let ready = self.raw.ready();
            let snapshot = self.delivery.take_snapshot(&mut self.raw, &ready);
            let is_removed = self.removed.is_some();
            let committed =
                self.writes.on_ready(&mut self.raw, ready, snapshot, is_removed, effects);
            self.delivery.deliver(committed, self.writes.durable_commit(), effects);
        }
        self.inflight.adjust(&mut self.raw.raft, &effects.messages[first_new..]);
        coalesce(&mut effects.messages, first_new, MESSAGE_BYTES_MAX);
    }

    // ---- end of a turn ----

    fn compact(&mut self, index: u64) {
        // raft-rs reads the log from its own applied index on.
        let index = index.min(self.raw.raft.raft_log.applied);
        self.raw.mut_store().compact(index);
    }

    /// Removes entries from memory if the log exceeds its limits.
    fn trim(&mut self) {
        let raft = &self.raw.raft;
        let applied = raft.raft_log.applied;
        if !raft.store().is_too_large() {
            return;
        }
        let mut needed_from = applied + 1;
        if raft.state == StateRole::Leader {
            for (id, progress) in raft.prs().iter() {
                // A peer that is down, or that gets a snapshot, would hold entries without a use.
                if *id != raft.id
                    && self.is_connected(*id)
                    && progress.state != ProgressState::Snapshot
                {
                    needed_from = needed_from.min(progress.matched + 1);
                }
            }
        }
        self.raw.mut_store().trim(applied, needed_from);
    }

    /// Asserts what holds between two turns. It runs after each one, so it only compares numbers.
    fn assert_invariants(&self) {
        let raft = &self.raw.raft;
        let log = &raft.raft_log;
        let last = log.last_index();
        let last_term = log.last_term();
        // An entry that only raft-rs has is in no write, so it would never become durable.
        let stored = raft.store().last();
        assert!(stored == last, "raft's log ends at {last}, but {stored} was returned for writing");
        assert!(
            log.committed <= last && log.persisted <= last,
            "the log ends at {last}, but {} is committed and {} is durable",
            log.committed,
            log.persisted
        );
        // Voters compare last terms, so an entry from a future term would win elections for a log
        // that lacks committed entries.
        assert!(last_term <= raft.term, "entry {last} has term {last_term} in term {}", raft.term);
        if raft.state == StateRole::Leader {
            // Without an entry of its term a leader commits nothing, and without its own vote it
            // could help to elect a second one.
            assert!(
                raft.vote == raft.id && last_term == raft.term,
                "the leader {:x} of term {} has voted for {:x}, and its log ends in term {last_term}",
                raft.id,
                raft.term,
                raft.vote
            );
            // It would send its old database to peers whose logs continue the new one.
            assert!(
                !self.delivery.is_installing(),
                "the leader of term {} has not installed its snapshot",
                raft.term
            );
        }
        raft.store().assert_invariants();
        self.delivery.assert_invariants(raft);
        self.reads.assert_invariants();
    }

    fn report(&mut self, effects: &mut Effects) {
        let log = self.raw.mut_store();
        log.take_fetches(&mut effects.fetches);
        let wanted = log.take_snapshots_wanted();
        effects.snapshots_wanted.extend(wanted.into_iter().map(MemberId));
        let raft = &self.raw.raft;
        let soft_state = SoftState {
            leader: member_id(raft.leader_id),
            role: role(raft.state),
            term: raft.term,
        };
        if soft_state != self.reported {
            self.reported = soft_state;
            effects.soft_state = Some(soft_state);
        }
        let removed = self.removed.as_ref();
        let removed = removed
            .filter(|(_, removed_leader)| removed_leader.is_over())
            .map(|(index, _)| Stop::Removed { index: *index });
        if let Some(stop) = self.lost_entries.clone().or(removed)
            && !self.stop_reported
        {
            self.stop_reported = true;
            effects.stop = Some(stop);
        }
    }
}

impl std::fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftNode").field("status", &self.status()).finish_non_exhaustive()
    }
}

fn role(state: StateRole) -> Role {
    match state {
        StateRole::Follower => Role::Follower,
        StateRole::PreCandidate => Role::PreCandidate,
        StateRole::Candidate => Role::Candidate,
        StateRole::Leader => Role::Leader,
    }
}

fn member_id(id: u64) -> Option<MemberId> {
    (id != raft::INVALID_ID).then_some(MemberId(id))
}
