//! [`RaftNode`]: processes the inputs of a turn and returns the effects.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use platform::Rng;
use raft::eraftpb;
use raft::{ProgressState, RawNode, SnapshotStatus, StateRole};
use raftpb::{ConfState, Entry, EntryType, HardState, MemberId, Message, MessageType, Snapshot};
use raftpb::{conf::Change, convert};

use crate::ack_dedup::AckDedup;
use crate::admit::{Refusal, View, admit};
use crate::apply_monitor::{ApplyMonitor, Decision, Voter};
use crate::bootstrap::first_conf_state;
use crate::forwarded::Forwarded;
use crate::log::Log;
use crate::logger::logger;
use crate::outbox::coalesce;
use crate::reads::{Reader, Reads};
use crate::removed_leader::RemovedLeader;
use crate::status::{MemberStatus, Replication, Role, Status};
use crate::turn::{
    ConfChangeChecker, ConfResult, Config, DropReason, Dropped, Effects, Fetched, Inputs, Payload,
    Persist, PersistNumber, Proposal, ReadFailure, ReadResult, Recovered, Refused, SoftState, Stop,
};
use crate::{
    Error, INFLIGHT_MESSAGES_MAX, MESSAGE_BYTES_MAX, PROPOSAL_BYTES_MAX, UNCOMMITTED_BYTES_MAX,
};

/// The context of a message that a follower has forwarded to the leader. The leader only checks
/// whether it is empty; etcd ignores it.
const FORWARDED: &[u8] = b"forwarded";

/// The raft state machine of a member; see the documentation of this crate.
pub struct RaftNode {
    raw: RawNode<Log>,
    rng: Box<dyn Rng>,
    checker: Option<Box<dyn ConfChangeChecker>>,
    election_ticks: u64,
    unapplied_bytes_max: u64,
    follower_unapplied_bytes_max: u64,
    apply_monitor: ApplyMonitor,
    /// Ticks since the start.
    now: u64,
    /// Term, role and leader after the last call into raft-rs, see `on_raft_change`.
    last_state: (u64, StateRole, u64),
    /// The soft state that was last returned.
    reported: SoftState,
    /// Writes that were returned and are not durable yet, with the messages that depend on them.
    pending_writes: VecDeque<PendingWrite>,
    /// The durable term and vote.
    durable: (u64, u64),
    /// The durable commit index, see `deliver_committed`.
    durable_commit: u64,
    /// The last durable entry that has not been reported to raft-rs yet, see
    /// [`RaftNode::on_persisted`]; 0 for none.
    unreported_entry: u64,
    /// Committed entries that are not delivered yet; the first one is a conf change, see
    /// `deliver_committed`.
    undelivered: VecDeque<Entry>,
    /// The last hard state that was returned for writing.
    written: HardState,
    /// Whether the commit index has changed since the last write.
    commit_unwritten: bool,
    ack_dedup: AckDedup,
    forwarded: Forwarded,
    /// Ticks after which a forwarded proposal that waits for a leader is dropped.
    forwarded_ticks_max: u64,
    /// The number of the last `Ready`.
    number: PersistNumber,
    /// The last index returned in `committed`, or of a snapshot in `install`.
    delivered: u64,
    /// The last index that the applier has reported.
    applied: u64,
    /// Indexes of the committed conf changes for which the applier has not returned a result.
    conf_results_pending: VecDeque<u64>,
    /// Index of the last received snapshot: raft's configuration includes all conf changes up to
    /// it.
    conf_base: u64,
    /// Index of the received snapshot that has not replaced the database yet.
    installing: Option<u64>,
    reads: Reads,
    /// The tick of the last valid message from each peer.
    contacts: BTreeMap<u64, u64>,
    /// Set if the leader has proved that the disk has lost entries.
    lost_entries: Option<Stop>,
    /// Set if this member was removed, with the index of the conf change.
    removed: Option<(u64, RemovedLeader)>,
    stop_reported: bool,
}

/// A write that is not durable yet.
struct PendingWrite {
    number: PersistNumber,
    /// False if there was nothing to write: its messages only wait for the writes before it.
    writes: bool,
    /// First and last index of its entries.
    entries: Option<(u64, u64)>,
    /// Term and vote after this write.
    hard: (u64, u64),
    /// The commit index after this write.
    commit: u64,
    messages: Vec<Message>,
    install: Option<Snapshot>,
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
            now: 0,
            last_state: (0, StateRole::Leader, 0),
            reported: SoftState {
                leader: None,
                role: Role::Follower,
                term: hard_state.term,
            },
            pending_writes: VecDeque::new(),
            durable: (hard_state.term, hard_state.vote),
            durable_commit: hard_state.commit,
            unreported_entry: 0,
            undelivered: VecDeque::new(),
            written: recovered.hard_state,
            commit_unwritten: false,
            ack_dedup: AckDedup::default(),
            forwarded: Forwarded::default(),
            forwarded_ticks_max: u64::from(read_timeout_ticks),
            number: 0,
            delivered: applied,
            applied,
            conf_results_pending: VecDeque::new(),
            conf_base: 0,
            installing: None,
            reads: Reads::new(
                first_context,
                u64::from(read_retry_ticks),
                u64::from(read_timeout_ticks),
            ),
            contacts: BTreeMap::new(),
            lost_entries: None,
            removed: None,
            stop_reported: false,
        };
        if was_removed {
            node.removed = Some((applied, RemovedLeader::new(&node.raw.raft)));
            node.stop_reported = true; // the caller has passed it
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
        self.on_applier(inputs, effects);
        if let Some(writable) = inputs.database_writable {
            self.apply_monitor.set_writable(writable);
        }
        for fetched in inputs.fetched.drain(..) {
            self.on_fetched(fetched);
        }
        for ready in inputs.snapshots_ready.drain(..) {
            self.on_snapshot_ready(ready.peer, ready.snapshot);
        }
        for sent in &inputs.snapshots_sent {
            let progress = self.raw.raft.prs().get(sent.peer.0);
            if progress.is_none_or(|progress| progress.pending_snapshot != sent.index) {
                continue; // a transfer of an earlier term
            }
            let status = if sent.ok {
                SnapshotStatus::Finish
            } else {
                SnapshotStatus::Failure
            };
            self.raw.report_snapshot(sent.peer.0, status);
        }
        for peer in &inputs.unreachable {
            self.raw.report_unreachable(peer.0);
        }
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
        self.release_forwarded(effects);
        self.propose(&mut inputs.proposals, effects);
        for tag in inputs.reads.drain(..) {
            self.add_read(tag, effects);
        }
        for _ in 0..inputs.ticks {
            self.tick(effects);
        }
        if inputs.ticks > 0 {
            self.reads.expire(self.now, &mut effects.reads);
        }
        self.run_reads(effects);
        self.drain_ready(effects);
        if inputs.ticks > 0 {
            self.write_commit(effects);
        }
        let committed = self.raw.raft.raft_log.committed;
        self.ack_dedup
            .pass(&mut effects.messages, committed, inputs.ticks > 0);
        if let Some(index) = inputs.compact_to {
            self.compact(index);
        }
        self.trim();
        self.report(effects);
        inputs.clear();
    }

    /// Returns the last write before a stop: the commit index, if it has not been written.
    pub fn last_write(&mut self) -> Option<Persist> {
        let mut effects = Effects::default();
        self.write_commit(&mut effects);
        effects.persist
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
            applied: self.applied,
            first_index: raft.raft_log.first_index(),
            last_index: raft.raft_log.last_index(),
            persisted: raft.raft_log.persisted,
            conf_change_pending: self.is_conf_change_pending(),
            transferring_to: raft.lead_transferee.map(MemberId),
            installing: self.installing.is_some(),
            removed: self.removed.is_some(),
            apply_stalled: self.apply_monitor.is_stalled(),
            log_bytes: self.raw.store().bytes(),
            unapplied_bytes: self.raw.store().unapplied_bytes(),
            members,
        }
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
        assert!(
            number <= self.number,
            "write {number} reported as durable, but the last one was {}",
            self.number
        );
        let mut last = None;
        let mut last_entry = self.unreported_entry;
        while let Some(write) = self.pending_writes.front()
            && (write.number <= number || !write.writes)
        {
            let write = self.pending_writes.pop_front().expect("checked above");
            last = Some(write.number);
            last_entry = write.entries.map_or(last_entry, |(_, last)| last);
            self.durable = write.hard;
            if write.writes {
                self.durable_commit = self.durable_commit.max(write.commit);
            }
            effects.messages.extend(write.messages);
            if write.install.is_some() {
                effects.install = write.install;
            }
        }
        // raft-rs only compares index and term. If two leaders alternated, an entry may have been
        // overwritten and then written again. Until the last of these writes is durable, the disk
        // may contain the other entry.
        let is_rewritten =
            |write: &PendingWrite| write.entries.is_some_and(|(first, _)| first <= last_entry);
        let is_rewritten = self.pending_writes.iter().any(is_rewritten);
        match last {
            Some(_) if is_rewritten => self.unreported_entry = last_entry,
            Some(last) => {
                self.unreported_entry = 0;
                self.raw.on_persist_ready(last);
                self.on_raft_change();
            }
            None => {}
        }
        self.deliver_committed(Vec::new(), effects);
    }

    /// Processes the conf results in log order, with the installed snapshot at its position among
    /// them, and then the applied index.
    fn on_applier(&mut self, inputs: &Inputs, effects: &mut Effects) {
        let results = &inputs.conf_results;
        let installed = inputs.snapshot_installed;
        let before = results.partition_point(|result| installed.is_some_and(|i| result.index <= i));
        for result in &results[..before] {
            self.apply_conf_result(result, effects);
        }
        if let Some(index) = installed {
            self.on_installed(index);
        }
        for result in &results[before..] {
            self.apply_conf_result(result, effects);
        }
        if let Some(applied) = inputs.applied {
            self.on_applied(applied);
        }
    }

    fn on_applied(&mut self, applied: u64) {
        let end = self.installing.map_or(self.delivered, |index| index - 1);
        assert!(
            applied <= end,
            "applied index {applied} reported, but only {end} was delivered"
        );
        assert!(
            self.conf_results_pending
                .front()
                .is_none_or(|&index| index > applied),
            "applied index {applied} reported before the result of the conf change at {:?}",
            self.conf_results_pending.front()
        );
        if applied > self.applied {
            self.applied = applied;
            self.raw.mut_store().set_applied(applied);
            self.raw.advance_apply_to(applied);
        }
    }

    fn apply_conf_result(&mut self, result: &ConfResult, effects: &mut Effects) {
        let expected = self.conf_results_pending.pop_front();
        assert!(
            expected == Some(result.index),
            "conf result for index {}, expected {expected:?}",
            result.index
        );
        if result.index <= self.conf_base {
            return; // a snapshot that was received since then includes it
        }
        let change = match &result.change {
            Some(change) => convert::conf_change_to_raft(change),
            None => Ok(convert::empty_conf_change_to_raft()),
        };
        // Every committed change must be passed to raft-rs, or it accepts no further one. A change
        // that it cannot execute (the removal of the last voter) has no effect on any member.
        let applied = change
            .map_err(|error| error.to_string())
            .and_then(|change| {
                self.raw
                    .apply_conf_change(&change)
                    .map_err(|error| error.to_string())
            });
        if let Err(error) = applied {
            tracing::error!(index = result.index, error, "conf change without effect");
            return;
        }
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
        self.reads
            .fail_all(ReadFailure::Removed, &mut effects.reads);
    }

    fn on_installed(&mut self, index: u64) {
        assert!(
            self.installing == Some(index),
            "snapshot {index} reported as installed, expected {:?}",
            self.installing
        );
        self.installing = None;
        self.applied = self.applied.max(index);
        // The snapshot includes the results of all conf changes before it.
        self.conf_results_pending.retain(|&pending| pending > index);
        self.raw.mut_store().set_applied(self.applied);
        self.raw.advance_apply_to(self.applied);
    }

    fn on_fetched(&mut self, fetched: Fetched) {
        let entries = fetched
            .entries
            .and_then(|entries| self.checked_fetch(fetched.from, entries));
        let log = self.raw.mut_store();
        let contexts = match entries {
            Some(entries) => log.fetched(fetched.from, entries),
            None => log.fetch_failed(fetched.from),
        };
        for context in contexts {
            self.raw.on_entries_fetched(context);
        }
        self.raw.mut_store().drop_fetched();
    }

    /// Checks that the entries from the WAL match the log.
    fn checked_fetch(&self, from: u64, entries: Vec<Entry>) -> Option<Vec<eraftpb::Entry>> {
        if entries.is_empty() {
            return None;
        }
        let mut checked = Vec::with_capacity(entries.len());
        for (index, entry) in (from..).zip(entries) {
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

    /// `is_proof`: the message came from the process at the URL of its sender, and can therefore
    /// prove a loss of entries, see [`Stop::LostEntries`].
    fn on_message(&mut self, message: Message, is_proof: bool, effects: &mut Effects) {
        let (from, msg_type) = (message.from, message.msg_type);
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
            effects.refused.push(Refused {
                from: MemberId(from),
                msg_type,
                reason,
            });
        }
    }

    fn step(&mut self, message: Message, effects: &mut Effects) -> Result<(), Refusal> {
        if let Some((_, removed_leader)) = &mut self.removed {
            removed_leader.on_message(&message);
        }
        let view = View {
            all_durable: self.all_durable(),
            installing: self.installing.is_some(),
            removed: self.removed.is_some(),
            can_lead: self.apply_monitor.can_lead(),
            too_many_unapplied: self.too_many_unapplied(),
        };
        admit(&message, &self.raw.raft, view)?;
        if self.raw.raft.prs().get(message.from).is_some() {
            self.contacts.insert(message.from, self.now);
        }
        if message.msg_type == i32::from(MessageType::MsgReadIndex) {
            return self.on_read_index(message, effects);
        }
        if message.msg_type == i32::from(MessageType::MsgReadIndexResp) {
            self.on_read_index_response(&message, effects);
            return Ok(());
        }
        if message.msg_type == i32::from(MessageType::MsgProp) {
            if !self.can_process_forwarded() {
                return self.forwarded.hold(message, self.now);
            }
            return self.process_forwarded(message, effects);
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

    /// Converts a message to etcd's format. A removed member adds the commit index and its term to
    /// the rejection of a vote, see `update_commit`; etcd ignores these fields.
    fn outgoing(&self, message: eraftpb::Message) -> Message {
        let mut message = convert::message_from_raft(message);
        if self.removed.is_some() && rejects_vote(&message) {
            (message.commit, message.log_term) = self.raw.raft.raft_log.commit_info();
        }
        message
    }

    fn step_inner(&mut self, message: Message) -> Result<(), Refusal> {
        let message = convert::message_to_raft(message)?;
        // The only expected error is a proposal beyond the limit of uncommitted bytes.
        let stepped = self.raw.step(message);
        self.on_raft_change();
        stepped.map_err(|_| Refusal::NotNow("raft has rejected the message"))
    }

    /// Whether there is a leader for forwarded proposals: this member, or one that it knows. False
    /// during a leadership transfer; they then wait, see `forwarded.rs`.
    fn can_process_forwarded(&self) -> bool {
        let raft = &self.raw.raft;
        match raft.state {
            StateRole::Leader => raft.lead_transferee.is_none(),
            StateRole::Follower => raft.leader_id != raft::INVALID_ID,
            StateRole::PreCandidate | StateRole::Candidate => false,
        }
    }

    fn process_forwarded(
        &mut self,
        mut message: Message,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let raft = &self.raw.raft;
        if raft.state == StateRole::Leader {
            if self.too_many_unapplied() {
                return Err(Refusal::NotNow("too many unapplied bytes in the log"));
            }
            self.check_forwarded(&mut message)?;
            return self.step_inner(message);
        }
        if raft.leader_id == message.from {
            // The sender has become the leader since it sent the message.
            message.from = raft.id;
        }
        self.forward(message, effects)
    }

    /// Processes the forwarded proposals that wait for a leader, if there is one.
    fn release_forwarded(&mut self, effects: &mut Effects) {
        if self.forwarded.is_empty() || !self.can_process_forwarded() {
            return;
        }
        for message in self.forwarded.take() {
            let (from, msg_type) = (MemberId(message.from), message.msg_type);
            if let Err(reason) = self.process_forwarded(message, effects) {
                effects.refused.push(Refused {
                    from,
                    msg_type,
                    reason,
                });
            }
        }
    }

    /// Forwards a proposal or read of a peer to the leader, but only once: two members that
    /// consider each other the leader would otherwise exchange the message endlessly. The context,
    /// which is not used in these messages, marks a forwarded message.
    fn forward(&self, mut message: Message, effects: &mut Effects) -> Result<(), Refusal> {
        let leader = self.raw.raft.leader_id;
        if leader == raft::INVALID_ID || leader == message.from {
            return Err(Refusal::NotNow("there is no other leader to forward it to"));
        }
        if !message.context.is_empty() {
            return Err(Refusal::NotNow("the message was already forwarded"));
        }
        message.context = Bytes::from_static(FORWARDED);
        message.to = leader;
        effects.messages.push(message);
        Ok(())
    }

    /// Checks the conf changes in a forwarded proposal like those of this member.
    fn check_forwarded(&mut self, message: &mut Message) -> Result<(), Refusal> {
        let from = MemberId(message.from);
        let mut verdict = Ok(());
        let entries = std::mem::take(&mut message.entries);
        for entry in entries {
            if let Ok(Some((change, _))) = raftpb::conf::check_conf_change(&entry) {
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
        if message.entries.is_empty() {
            verdict
        } else {
            Ok(())
        }
    }

    /// Whether it is unknown from which configuration a conf change would start: the log may have
    /// an unapplied one, or this leader has not applied an entry of its own term. Until then its
    /// configuration may be outdated, and two majorities without a common member could commit
    /// different entries.
    fn is_conf_change_pending(&self) -> bool {
        let raft = &self.raw.raft;
        raft.has_pending_conf()
            || raft.state == StateRole::Leader && self.term_of(self.applied) != Some(raft.term)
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

    // ---- requests ----

    fn propose(&mut self, proposals: &mut Vec<Proposal>, effects: &mut Effects) {
        if proposals.is_empty() {
            return;
        }
        let mut batch = Batch::default();
        for proposal in proposals.drain(..) {
            let entry = match self.entry_to_propose(&proposal) {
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
            let is_conf_change = matches!(
                proposal.payload,
                Payload::ConfChange(_) | Payload::ConfChangeHere { .. }
            );
            if is_conf_change || batch.bytes + entry.data.len() > MESSAGE_BYTES_MAX as usize {
                self.append(std::mem::take(&mut batch), effects);
            }
            batch.bytes += entry.data.len();
            batch.entries.push(entry);
            batch.proposals.push(proposal);
            if is_conf_change {
                self.append_conf_change(std::mem::take(&mut batch), effects);
            }
        }
        self.append(batch, effects);
    }

    fn entry_to_propose(&self, proposal: &Proposal) -> Result<Entry, DropReason> {
        if self.removed.is_some() {
            return Err(DropReason::Removed);
        }
        if let Payload::DataHere { term, .. } = proposal.payload {
            let raft = &self.raw.raft;
            let leads = raft.state == StateRole::Leader && raft.lead_transferee.is_none();
            if !leads || raft.term != term {
                return Err(DropReason::NotLeader);
            }
        }
        let entry = match &proposal.payload {
            Payload::Data(data) | Payload::DataHere { data, .. } => Entry {
                data: data.clone(),
                ..Entry::default()
            },
            Payload::ConfChange(change) | Payload::ConfChangeHere { change, .. } => {
                Change::from_conf_change(change).map_err(DropReason::Invalid)?;
                Entry {
                    entry_type: EntryType::EntryConfChange.into(),
                    data: prost::Message::encode_to_vec(change).into(),
                    ..Entry::default()
                }
            }
        };
        if entry.data.len() > PROPOSAL_BYTES_MAX {
            return Err(DropReason::TooLarge {
                bytes: entry.data.len(),
                max: PROPOSAL_BYTES_MAX,
            });
        }
        Ok(entry)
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
        let (id, leader) = (raft.id, raft.leader_id);
        match raft.state {
            StateRole::Leader => {
                if let Some(target) = raft.lead_transferee {
                    return batch.drop(&DropReason::Transferring(MemberId(target)), effects);
                }
                if self.too_many_unapplied() {
                    return batch.drop(&DropReason::TooManyUnapplied, effects);
                }
                let step = eraftpb::Message {
                    msg_type: eraftpb::MessageType::MsgPropose,
                    from: id,
                    entries: batch
                        .entries
                        .iter()
                        .map(|entry| {
                            convert::entry_to_raft(entry.clone())
                                .expect("a normal entry, or a conf change that was checked")
                        })
                        .collect::<Vec<_>>()
                        .into(),
                    ..Default::default()
                };
                let stepped = self.raw.step(step);
                self.on_raft_change();
                if stepped.is_err() {
                    batch.drop(&DropReason::TooManyUncommitted, effects);
                }
            }
            StateRole::Follower if leader != raft::INVALID_ID => effects.messages.push(Message {
                msg_type: MessageType::MsgProp.into(),
                from: id,
                to: leader,
                entries: batch.entries,
                ..Message::default()
            }),
            _ => batch.drop(&DropReason::NoLeader, effects),
        }
    }

    fn add_read(&mut self, tag: u64, effects: &mut Effects) {
        let failure = if self.removed.is_some() {
            ReadFailure::Removed
        } else if self.reads.add(Reader::Own(tag), self.now) {
            return;
        } else {
            ReadFailure::TooMany
        };
        effects.reads.push(ReadResult {
            tag,
            result: Err(failure),
        });
    }

    fn on_read_index(
        &mut self,
        mut message: Message,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        if self.raw.raft.state != StateRole::Leader {
            return self.forward(message, effects);
        }
        let entry = message.entries.pop().expect("checked by `admit`");
        let reader = Reader::Peer(MemberId(message.from), entry);
        if self.reads.add(reader, self.now) {
            Ok(())
        } else {
            Err(Refusal::NotNow("too many reads are waiting"))
        }
    }

    /// Processes the leader's response to a round of reads. It is valid even if there is another
    /// leader now, because a majority confirmed it after these reads had begun.
    fn on_read_index_response(&mut self, message: &Message, effects: &mut Effects) {
        let data = message.entries.first().map(|entry| entry.data.as_ref());
        if let Some(context) = data.and_then(|data| <[u8; 8]>::try_from(data).ok()) {
            let readers = self.reads.confirmed(u64::from_be_bytes(context));
            self.respond_to_readers(readers, message.index, effects);
        }
    }

    fn respond_to_readers(&self, readers: Vec<Reader>, index: u64, effects: &mut Effects) {
        for reader in readers {
            match reader {
                Reader::Own(tag) => effects.reads.push(ReadResult {
                    tag,
                    result: Ok(index),
                }),
                Reader::Peer(peer, entry) => effects.messages.push(Message {
                    msg_type: MessageType::MsgReadIndexResp.into(),
                    to: peer.0,
                    from: self.raw.raft.id,
                    term: self.raw.raft.term,
                    index,
                    entries: vec![entry],
                    ..Message::default()
                }),
            }
        }
    }

    /// Ends the round that raft has confirmed, and starts the next one if reads are waiting.
    fn run_reads(&mut self, effects: &mut Effects) {
        // At most the current round, the next one, and in a cluster with one voter its immediate
        // response.
        for _ in 0..3 {
            for state in std::mem::take(&mut self.raw.raft.read_states) {
                if let Ok(context) = <[u8; 8]>::try_from(state.request_ctx.as_slice()) {
                    let readers = self.reads.confirmed(u64::from_le_bytes(context));
                    self.respond_to_readers(readers, state.index, effects);
                }
            }
            if self.reads.is_empty() {
                return;
            }
            let raft = &self.raw.raft;
            let (id, leader) = (raft.id, raft.leader_id);
            let target = (raft.term, MemberId(leader));
            match raft.state {
                // A new leader does not know the commit index before it has committed an entry of
                // its term.
                StateRole::Leader if raft.commit_to_current_term() => {
                    let Some(context) = self.reads.request(target, self.now) else {
                        return;
                    };
                    let context = context.to_le_bytes().to_vec();
                    self.raw.read_index(context);
                }
                StateRole::Follower if leader != raft::INVALID_ID => {
                    if let Some(context) = self.reads.request(target, self.now) {
                        let data = context.to_be_bytes().to_vec().into();
                        effects.messages.push(Message {
                            msg_type: MessageType::MsgReadIndex.into(),
                            from: id,
                            to: leader,
                            entries: vec![Entry {
                                data,
                                ..Entry::default()
                            }],
                            ..Message::default()
                        });
                    }
                    return;
                }
                _ => return,
            }
        }
    }

    // ---- time ----

    fn tick(&mut self, effects: &mut Effects) {
        self.now += 1;
        self.forwarded
            .drop_before(self.now.saturating_sub(self.forwarded_ticks_max));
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
        let committed = raft.raft_log.committed;
        let is_alone = raft.prs().conf().voters().ids().len() == 1;
        self.apply_monitor.tick(committed, self.applied);
        // No campaign while writes are pending or a snapshot is being installed. A member that
        // cannot apply entries lets the others campaign first. Its election timer still runs,
        // because raft grants no vote within an election timeout of the last message from a leader.
        let delays_campaign = would_campaign && !self.all_durable()
            || self
                .apply_monitor
                .delays_campaign(would_campaign && !is_alone);
        if delays_campaign {
            self.raw.raft.election_elapsed = next;
            return;
        }
        self.raw.tick();
        self.on_raft_change();
        self.check_leadership();
    }

    /// Transfers the leadership or steps down if this leader cannot apply entries.
    fn check_leadership(&mut self) {
        let raft = &self.raw.raft;
        if raft.state != StateRole::Leader || raft.lead_transferee.is_some() {
            return;
        }
        let (id, term, committed) = (raft.id, raft.term, raft.raft_log.committed);
        let voters = raft.prs().conf().voters();
        let others: Vec<Voter> = raft
            .prs()
            .iter()
            .filter(|(other, _)| **other != id && voters.contains(**other))
            .map(|(&id, progress)| Voter {
                id,
                matched: progress.matched,
                last_contact_ticks: self.contacts.get(&id).map(|tick| self.now - tick),
            })
            .collect();
        match self.apply_monitor.decide(&others) {
            Decision::Stay => {}
            Decision::Transfer(to) => {
                tracing::warn!(
                    to = %MemberId(to), committed, applied = self.applied,
                    "this leader cannot apply entries or write its database: transferring leadership"
                );
                self.raw.transfer_leader(to);
            }
            Decision::StepDown => {
                tracing::warn!(
                    committed,
                    applied = self.applied,
                    "this leader applies no entries and no other voter took over: stepping down"
                );
                self.raw.raft.become_follower(term, raft::INVALID_ID);
                self.on_raft_change();
            }
        }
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
        let raft = &self.raw.raft;
        self.pending_writes.is_empty()
            && raft.raft_log.unstable_entries().is_empty()
            && raft.raft_log.unstable_snapshot().is_none()
            && self.durable == (raft.term, raft.vote)
            && self.installing.is_none()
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
            raft.mut_store().drop_pending();
            self.reads.drop_forwarded();
        } else {
            self.apply_monitor.elected();
        }
    }

    // ---- raft's `Ready` ----

    fn drain_ready(&mut self, effects: &mut Effects) {
        let first_new = effects.messages.len();
        while self.raw.has_ready() {
            let mut ready = self.raw.ready();
            self.number = ready.number();
            let snapshot = self.take_snapshot(&ready);
            let entries = ready.take_entries();
            let must_write = !entries.is_empty() || snapshot.is_some();
            let hard = (self.raw.raft.term, self.raw.raft.vote);
            let moved = hard != (self.written.term, self.written.vote);
            let committed = ready.take_committed_entries();
            let mut messages = ready.take_messages();
            messages.append(&mut ready.take_persisted_messages());

            let writes = must_write || moved || self.commits_conf_change(&committed);
            let span = entries.first().zip(entries.last());
            let span = span.map(|(first, last)| (first.index, last.index));
            if writes {
                self.write(entries, snapshot.clone(), effects);
            } else if self.raw.raft.raft_log.committed > self.written.commit {
                self.commit_unwritten = true;
            }
            self.raw.advance_append_async(ready);
            let write = PendingWrite {
                number: self.number,
                writes,
                entries: span,
                hard,
                commit: self.written.commit,
                messages: Vec::new(),
                install: snapshot,
            };
            self.send(messages, write, effects);
            self.deliver_committed(committed, effects);
        }
        coalesce(&mut effects.messages, first_new, MESSAGE_BYTES_MAX);
    }

    /// A received snapshot replaces the log immediately, and the database later.
    fn take_snapshot(&mut self, ready: &raft::Ready) -> Option<Snapshot> {
        if ready.snapshot().is_empty() {
            return None;
        }
        let snapshot = convert::snapshot_from_raft(ready.snapshot().clone());
        self.raw
            .mut_store()
            .restore(snapshot.index(), snapshot.term());
        self.installing = Some(snapshot.index());
        self.delivered = snapshot.index();
        self.undelivered.clear(); // included in the snapshot
        self.conf_base = snapshot.index();
        Some(snapshot)
    }

    fn write(
        &mut self,
        entries: Vec<eraftpb::Entry>,
        snapshot: Option<Snapshot>,
        effects: &mut Effects,
    ) {
        let hard_state = self.hard_state();
        let persist = effects.persist.get_or_insert_default();
        persist.number = self.number;
        persist.must_sync = true;
        if hard_state != self.written {
            persist.hard_state = Some(hard_state);
            self.written = hard_state;
        }
        if snapshot.is_some() {
            persist.snapshot = snapshot;
        }
        let written = entries.iter().cloned().map(convert::entry_from_raft);
        persist.entries.extend(written);
        self.raw.mut_store().append(entries);
        self.commit_unwritten = false;
    }

    /// Writes the commit index if nothing else has been written since the last tick. It needs no
    /// sync and no message depends on it, but after a restart fewer entries must be committed
    /// again.
    fn write_commit(&mut self, effects: &mut Effects) {
        if !self.commit_unwritten {
            return;
        }
        self.commit_unwritten = false;
        self.written = self.hard_state();
        let persist = effects.persist.get_or_insert_default();
        persist.number = self.number;
        persist.hard_state = Some(self.written);
    }

    fn hard_state(&self) -> HardState {
        convert::hard_state_from_raft(&self.raw.raft.hard_state())
    }

    /// Returns the messages that can be sent now, and keeps the others until this write and all
    /// before it are durable.
    ///
    /// A leader's messages do not depend on its own disk, except for its vote for itself. All other
    /// messages acknowledge data that must be durable. The only exception is the response to a
    /// heartbeat, which only depends on the term. Reads therefore do not wait for the syncs of
    /// writes, and a leader does not lose its leadership because of a follower's slow disk.
    fn send(
        &mut self,
        messages: Vec<eraftpb::Message>,
        mut write: PendingWrite,
        effects: &mut Effects,
    ) {
        if !write.writes && self.pending_writes.is_empty() {
            let messages = messages.into_iter().map(|message| self.outgoing(message));
            effects.messages.extend(messages);
            self.raw.on_persist_ready(self.number);
            return;
        }
        let is_durable = self.durable == write.hard;
        let leads = self.raw.raft.state == StateRole::Leader;
        for message in messages {
            let message = self.outgoing(message);
            let is_heartbeat_response = message.msg_type
                == i32::from(MessageType::MsgHeartbeatResp)
                && message.term == write.hard.0;
            if is_durable && (leads || is_heartbeat_response) {
                effects.messages.push(message);
            } else {
                write.messages.push(message);
            }
        }
        if write.writes || !write.messages.is_empty() {
            self.pending_writes.push_back(write);
        }
    }

    /// Whether these entries include a conf change whose commit index is not durable.
    fn commits_conf_change(&self, committed: &[eraftpb::Entry]) -> bool {
        committed.iter().any(|entry| {
            entry.entry_type == eraftpb::EntryType::EntryConfChange
                && entry.index > self.durable_commit
        })
    }

    /// Returns committed entries for applying. A conf change is only returned when the commit index
    /// that includes it is durable, because other members rely on the applied configuration: a
    /// removed member shuts down when this member has reported that it has applied the removal. If
    /// a crash could undo this, this member would need the vote of a member that no longer exists.
    fn deliver_committed(&mut self, committed: Vec<eraftpb::Entry>, effects: &mut Effects) {
        let committed = committed.into_iter().map(convert::entry_from_raft);
        self.undelivered.extend(committed);
        while let Some(entry) = self.undelivered.front() {
            let is_conf_change = entry.entry_type == i32::from(EntryType::EntryConfChange);
            if is_conf_change && entry.index > self.durable_commit {
                return;
            }
            debug_assert_eq!(entry.index, self.delivered + 1);
            self.delivered = entry.index;
            if is_conf_change {
                self.conf_results_pending.push_back(entry.index);
            }
            effects.committed.extend(self.undelivered.pop_front());
        }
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
            let is_connected = |id: &u64| {
                self.contacts
                    .get(id)
                    .is_some_and(|tick| self.now - tick <= self.election_ticks)
            };
            for (id, progress) in raft.prs().iter() {
                if *id != raft.id && is_connected(id) && progress.state != ProgressState::Snapshot {
                    needed_from = needed_from.min(progress.matched + 1);
                }
            }
        }
        self.raw.mut_store().trim(applied, needed_from);
    }

    fn report(&mut self, effects: &mut Effects) {
        let log = self.raw.mut_store();
        log.take_fetches(&mut effects.fetches);
        let wanted = log.take_snapshots_wanted();
        effects
            .snapshots_wanted
            .extend(wanted.into_iter().map(MemberId));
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
        f.debug_struct("RaftNode")
            .field("status", &self.status())
            .finish_non_exhaustive()
    }
}

/// Proposals that are appended together.
#[derive(Default)]
struct Batch {
    bytes: usize,
    entries: Vec<Entry>,
    proposals: Vec<Proposal>,
}

impl Batch {
    fn drop(self, reason: &DropReason, effects: &mut Effects) {
        for proposal in self.proposals {
            effects.dropped.push(Dropped {
                tag: proposal.tag,
                reason: reason.clone(),
                payload: proposal.payload,
            });
        }
    }
}

/// Checks the recovered state, and returns the initial hard state.
fn check_recovered(recovered: &Recovered) -> Result<HardState, Error> {
    let mut index = recovered.snapshot_index;
    let mut term = recovered.snapshot_term;
    for entry in &recovered.entries {
        if entry.index != index + 1 || entry.term < term {
            return Err(Error::LogGap {
                index: entry.index,
                term: entry.term,
                after_index: index,
                after_term: term,
            });
        }
        (index, term) = (entry.index, entry.term);
    }
    if recovered.applied < recovered.snapshot_index {
        return Err(Error::AppliedBeforeLog {
            applied: recovered.applied,
            snapshot_index: recovered.snapshot_index,
        });
    }
    let mut hard_state = recovered.hard_state;
    // After a crash the database may be ahead of the last commit index that was synced. All applied
    // entries were committed.
    hard_state.commit = hard_state.commit.max(recovered.applied);
    if hard_state.commit > index {
        return Err(Error::LogEndsEarly {
            last_index: index,
            committed: recovered.hard_state.commit,
            applied: recovered.applied,
        });
    }
    // A torn write can leave entries of a term without the hard state that followed them. No
    // message that depends on this write was sent, so this member has not voted in that term.
    if hard_state.term < term {
        hard_state.term = term;
        hard_state.vote = 0;
    }
    Ok(hard_state)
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

fn rejects_vote(message: &Message) -> bool {
    message.reject
        && (message.msg_type == i32::from(MessageType::MsgVoteResp)
            || message.msg_type == i32::from(MessageType::MsgPreVoteResp))
}
