//! A simulated member: the production crates, connected by queues as in the server. Delays in
//! simulated time replace the threads at the other end of each queue.
//!
//! ```text
//!   inputs ─▶ turn ─┬─▶ messages                     network
//!     ▲  ▲          ├─▶ WAL queue ── fsync time ──▶ save, sync ─▶ persisted
//!     │  └──────────┼──────────────────────────────────────────────┘
//!     │             └─▶ apply queue ─ delay ─▶ apply ─▶ responses, conf results, applied
//!     └────────────────────────────────────────────────────────────┘
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use apply::{Applier, Response};
use backend::Committer;
use bytes::Bytes;
use lease::{LeaseId, Renewal};
use membership::Membership;
use mvcc::{COMPACT_STEP_RECORDS, HASH_STEP_RECORDS};
use platform::{Disk, Rng, SeededRng};
use prost::Message as _;
use raftnode::{
    ConfResult, Config, DropReason, Effects, Fetched, Inputs, Payload, Persist, Proposal, RaftNode,
    Role, SnapshotReady, SnapshotSent, Stop,
};
use raftpb::{ConfChange, ConfState, Entry, MemberId, Message, MessageType, Snapshot};
use server::bootstrap::{self, Bootstrapped};
use server::config::Config as ServerConfig;
use server::loops::raft_loop::ticks_due;
use server::loops::snapshot_writer::{OwnSnapshot, SnapshotWriter};
use server::loops::snapshots;
use server::loops::wal_writer::{WalJob, WalWriter};
use testplatform::MemDisk;

use crate::faults::Database;
use crate::properties::{Checked, CheckedResponse, ClientRequest, Mirror, Properties, Violation};
use crate::recovery;
use crate::report::Counters;
use crate::trace::Trace;
use crate::{Breakage, MILLISECOND_US};

/// Size of the log in memory (8 MiB in production): so small that entries for peers are often read
/// from the WAL.
const LOG_BYTES_MAX: u64 = 2 << 10;

const TICK: Duration = Duration::from_millis(100);

/// Time between two checks for expired leases.
const LEASE_INTERVAL_US: u64 = lease::EXPIRY_CHECK_INTERVAL.as_micros() as u64;

const LEASE_TTL_SECONDS: i64 = 4;

/// A new leader extends all leases by an election timeout.
const LEASE_EXTENSION: Duration = Duration::from_secs(1);

/// The longest time that the file of an own snapshot takes.
const SNAPSHOT_WRITE_US_MAX: u64 = 500 * MILLISECOND_US;

/// Entries that the applier takes at a time.
const APPLY_BATCH: usize = 64;

/// Identifies the request of a client that waits for its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Waiter {
    pub client: usize,
    /// Number of the request among those of the client.
    pub operation: u64,
}

/// A member's response to a client.
#[derive(Debug, Clone)]
pub(crate) enum Reply {
    /// The request was executed, and its response can be checked.
    Done(CheckedResponse),
    /// The request was executed. Its response contains nothing to check.
    Ok,
    /// The TTL of a granted or renewed lease in seconds; 0 if the lease does not exist.
    Lease(i64),
    /// The request was not executed.
    Failed,
}

/// An event of one member.
#[derive(Debug)]
pub(crate) enum Local {
    /// A raft tick is due.
    Tick,
    /// Inputs for raft are waiting.
    Turn,
    /// The WAL writer's batch is synced.
    WalDone,
    /// The snapshot writer has written its file.
    SnapshotWritten,
    /// The applier has work.
    Apply,
    /// The batch interval of the database is over.
    Commit,
    /// The check for expired leases is due.
    Leases,
    /// A lease expired according to the leader of this term.
    Revoke(LeaseId, u64),
    /// Entries were read from the WAL.
    Fetched(Fetched),
    /// A snapshot was created for a peer.
    SnapshotReady(SnapshotReady),
    /// The transfer of a snapshot has ended.
    SnapshotSent(SnapshotSent),
}

/// A request of a member to the simulation.
#[derive(Debug)]
pub(crate) enum Action {
    /// Schedule this event after a delay in microseconds.
    After(u64, Local),
    /// Send a message to a peer.
    Send(Message),
    /// Send a snapshot to a peer: the message and the database.
    SendSnapshot(Message, Bytes),
    /// Send a response to a client.
    Reply(Waiter, Reply),
    /// The member stops.
    Stop(Stop),
}

/// The parts of the simulation that a member uses while it handles an event.
#[derive(Debug)]
pub(crate) struct Context<'a> {
    pub now_us: u64,
    pub rng: &'a mut SeededRng,
    pub properties: &'a mut Properties,
    pub trace: &'a mut Trace,
    pub counters: &'a mut Counters,
    /// Filled by the member.
    pub actions: Vec<Action>,
    pub breakage: Breakage,
    /// Duration of an fsync, from and to.
    pub sync_us: (u64, u64),
    /// State of the disk under the database.
    pub database: Database,
}

/// The read that is executed once the read index is applied.
enum Read {
    Key(Bytes),
    Renew(LeaseId),
}

enum ApplyJob {
    Entry(Entry),
    Install(Snapshot),
}

/// A running member.
pub(crate) struct Running {
    id: MemberId,
    config: ServerConfig,
    disk: MemDisk,
    raft: RaftNode,
    term: u64,
    election_ticks: u32,
    /// When the next tick is due. After a pause it is late.
    next_tick_us: u64,
    /// The term in which the member considers itself the leader.
    leading: Option<u64>,
    inputs: Inputs,
    turn_due: bool,
    wal: WalWriter,
    wal_queue: Vec<WalJob>,
    /// The jobs that the disk is writing; empty when it is idle.
    wal_batch: Vec<WalJob>,
    snapshot_writer: SnapshotWriter,
    /// The snapshot whose file is being written.
    snapshot_unwritten: Option<OwnSnapshot>,
    applier: Applier,
    apply_queue: VecDeque<ApplyJob>,
    apply_due: bool,
    committer: Committer,
    mirror: Mirror,
    waiting: BTreeMap<u64, Waiter>,
    retries: Vec<Proposal>,
    reads: BTreeMap<u64, (Waiter, Read)>,
    reads_confirmed: BTreeMap<(u64, u64), (Waiter, Read)>,
    next_request: u64,
    /// Index of the last snapshot. `snapshot_pending` is the index of the next one, which waits for
    /// a commit of the database.
    snapshot_last: u64,
    snapshot_pending: Option<u64>,
    sending: BTreeMap<MemberId, backend::Snapshot>,
}

impl Running {
    /// Starts a member from the recovered state of its disk; `boot` is the number of this start.
    pub(crate) fn start(
        id: MemberId,
        boot: u64,
        disk: &MemDisk,
        bootstrapped: Bootstrapped,
        context: &mut Context<'_>,
    ) -> Checked<Running> {
        let config = recovery::config();
        let Bootstrapped { mut wal, snapshotter, recovered, applier, committer, .. } = bootstrapped;
        wal.set_unsafe_no_fsync(context.breakage == Breakage::NoSync);
        let snapshot_writer = SnapshotWriter {
            snapshotter: snapshotter.clone(),
            max_snapshots: config.storage.max_snapshots,
            metrics: Arc::default(),
        };
        let wal = WalWriter {
            wal,
            snapshotter,
            max_wals: config.storage.max_wals,
            metrics: Arc::default(),
        };
        let mirror = context.properties.start(recovered.snapshot_index, &recovered.entries)?;
        let snapshot_last = recovered.snapshot_index;
        let seed = context.rng.next_u64();
        let mut raft_config = Config::new(id, Box::new(SeededRng::new(seed)));
        raft_config.log_bytes_max = LOG_BYTES_MAX;
        let election_ticks = raft_config.election_ticks;
        let last_change_but_one = conf_changes(&recovered.entries).rev().nth(1);
        let raft = RaftNode::new(raft_config, recovered)
            .map_err(|error| Violation::new("restart", format!("{id}: {error}")))?;
        if last_change_but_one.is_some_and(|index| index > raft.status().committed) {
            let what = format!("{id} could campaign with voters that are two changes old");
            return Err(Violation::new("restart", what));
        }
        let term = raft.status().term;
        let mut member = Running {
            id,
            config,
            disk: disk.clone(),
            raft,
            term,
            election_ticks,
            next_tick_us: 0,
            leading: None,
            inputs: Inputs::default(),
            turn_due: false,
            wal,
            wal_queue: Vec::new(),
            wal_batch: Vec::new(),
            snapshot_writer,
            snapshot_unwritten: None,
            applier,
            apply_queue: VecDeque::new(),
            apply_due: false,
            committer,
            mirror,
            waiting: BTreeMap::new(),
            retries: Vec::new(),
            reads: BTreeMap::new(),
            reads_confirmed: BTreeMap::new(),
            next_request: (id.0 << 48) | (boot << 32),
            snapshot_last,
            snapshot_pending: None,
            sending: BTreeMap::new(),
        };
        member.schedule_tick(context);
        context.actions.push(Action::After(commit_us(context.rng), Local::Commit));
        context.actions.push(Action::After(LEASE_INTERVAL_US, Local::Leases));
        member.schedule_turn(context);
        Ok(member)
    }

    /// Handles an event that is due.
    pub(crate) fn handle(&mut self, local: Local, context: &mut Context<'_>) -> Checked {
        match local {
            Local::Tick => {
                let late = Duration::from_micros(context.now_us - self.next_tick_us);
                let due = ticks_due(late, TICK, self.election_ticks);
                self.inputs.add_due_ticks(due);
                self.inputs.proposals.append(&mut self.retries);
                self.schedule_tick(context);
                self.schedule_turn(context);
                Ok(())
            }
            Local::Turn => self.turn(context),
            Local::WalDone => self.wal_done(context),
            Local::SnapshotWritten => self.snapshot_written(context),
            Local::Apply => self.apply(context),
            Local::Commit => self.commit(context),
            Local::Leases => {
                self.end_leases(context);
                Ok(())
            }
            Local::Revoke(lease, term) => {
                self.revoke(lease, term, context);
                Ok(())
            }
            Local::Fetched(fetched) => {
                self.inputs.fetched.push(fetched);
                self.schedule_turn(context);
                Ok(())
            }
            Local::SnapshotReady(ready) => {
                self.inputs.snapshots_ready.push(ready);
                self.schedule_turn(context);
                Ok(())
            }
            Local::SnapshotSent(sent) => {
                self.sending.remove(&sent.peer);
                self.inputs.snapshots_sent.push(sent);
                self.schedule_turn(context);
                Ok(())
            }
        }
    }

    pub(crate) fn receive(&mut self, message: Message, context: &mut Context<'_>) {
        self.inputs.messages.push(message);
        self.schedule_turn(context);
    }

    /// Saves the received database, then passes the message on to raft.
    pub(crate) fn receive_snapshot(
        &mut self,
        message: Message,
        database: &[u8],
        context: &mut Context<'_>,
    ) -> Checked {
        let index = message.snapshot.as_ref().map_or(0, Snapshot::index);
        self.wal
            .snapshotter
            .save_database(index, &mut &*database)
            .map_err(|error| self.violation(&error))?;
        self.receive(message, context);
        Ok(())
    }

    /// The transport reports that `peer` is unreachable.
    pub(crate) fn unreachable(&mut self, peer: MemberId, context: &mut Context<'_>) {
        self.inputs.unreachable.push(peer);
        self.schedule_turn(context);
    }

    /// Transfers the leadership to another member.
    pub(crate) fn transfer(&mut self, to: MemberId, context: &mut Context<'_>) {
        self.inputs.transfer_to = Some(to);
        self.schedule_turn(context);
    }

    /// Handles a client's request.
    pub(crate) fn request(
        &mut self,
        client_request: &ClientRequest,
        waiter: Waiter,
        context: &mut Context<'_>,
    ) -> Checked {
        let id = self.next_request();
        let mut request = pb::InternalRaftRequest {
            header: Some(pb::RequestHeader { id, ..pb::RequestHeader::default() }),
            ..pb::InternalRaftRequest::default()
        };
        match client_request.clone() {
            ClientRequest::Get { key } if context.breakage == Breakage::StaleRead => {
                return self.complete_read(waiter, &Read::Key(key), context);
            }
            ClientRequest::Get { key } => {
                self.read(id, waiter, Read::Key(key), context);
                return Ok(());
            }
            // Only the leader renews leases. The client uses another member.
            ClientRequest::Renew { .. } if self.leading.is_none() => {
                context.actions.push(Action::Reply(waiter, Reply::Failed));
                return Ok(());
            }
            ClientRequest::Renew { lease } => {
                self.read(id, waiter, Read::Renew(LeaseId(lease)), context);
                return Ok(());
            }
            ClientRequest::Grant { lease } => {
                request.lease_grant =
                    Some(pb::LeaseGrantRequest { id: lease, ttl: LEASE_TTL_SECONDS });
            }
            ClientRequest::Put { key, value } => {
                request.put = Some(pb::PutRequest { key, value, ..pb::PutRequest::default() });
            }
            ClientRequest::Delete { key } => {
                request.delete_range =
                    Some(pb::DeleteRangeRequest { key, ..pb::DeleteRangeRequest::default() });
            }
            ClientRequest::Compact { revision } => {
                request.compaction = Some(pb::CompactionRequest { revision, physical: false });
            }
        }
        self.waiting.insert(id, waiter);
        self.propose(id, Payload::Data(request.encode_to_vec().into()), context);
        Ok(())
    }

    /// Proposes many small writes, for which no client waits.
    pub(crate) fn flood(&mut self, writes: u64, context: &mut Context<'_>) {
        for number in 0..writes {
            let id = self.next_request();
            let request = pb::InternalRaftRequest {
                header: Some(pb::RequestHeader { id, ..pb::RequestHeader::default() }),
                put: Some(pb::PutRequest {
                    key: format!("flood{}", number % 8).into(),
                    value: id.to_string().into(),
                    ..pb::PutRequest::default()
                }),
                ..pb::InternalRaftRequest::default()
            };
            self.propose(id, Payload::Data(request.encode_to_vec().into()), context);
        }
    }

    /// Proposes a membership change. The operator checks its result later.
    pub(crate) fn change(&mut self, change: &raftpb::conf::Change, context: &mut Context<'_>) {
        let id = self.next_request();
        let change: ConfChange =
            change.to_conf_change_limited(id, self.config.cluster.max_learners);
        self.propose(id, Payload::ConfChange(change), context);
    }

    /// The applied membership.
    pub(crate) fn membership(&self) -> Arc<Membership> {
        self.applier.cluster().get()
    }

    /// Whether the member considers itself the leader.
    pub(crate) fn is_leader(&self) -> bool {
        self.raft.status().role == Role::Leader
    }

    /// Voters and learners according to raft.
    pub(crate) fn conf_state(&self) -> ConfState {
        self.raft.conf_state()
    }

    pub(crate) fn applier(&self) -> &Applier {
        &self.applier
    }

    /// If the current write has two conf changes, writes its entries without the hard state that
    /// follows them, and returns true. The caller then cuts the power. Chance alone would almost never
    /// tear a write at this byte.
    pub(crate) fn tear_write_of_two_changes(&mut self) -> bool {
        let has_two_changes = |job: &WalJob| match job {
            WalJob::Persist(persist) => {
                persist.snapshot.is_none() && conf_changes(&persist.entries).count() >= 2
            }
            WalJob::Snapshot(_) | WalJob::Test => false,
        };
        let Some(position) = self.wal_batch.iter().position(has_two_changes) else {
            return false;
        };
        self.wal_batch.truncate(position + 1);
        if let WalJob::Persist(persist) = &mut self.wal_batch[position] {
            persist.hard_state = None;
        }
        let _ = self.wal.turn(&mut self.wal_batch, |_| ());
        true
    }

    /// Simulates a power failure during writes: the current writes are incomplete and not synced.
    pub(crate) fn fail_during_write(&mut self, rng: &mut SeededRng) {
        let fault = testplatform::Fault {
            operation: testplatform::FaultOperation::Sync,
            after: 0,
            forever: true,
            os_error: 5,
        };
        self.disk.inject(fault);
        if rng.one_in(2) {
            let _ = self.wal.turn(&mut self.wal_batch, |_| ());
        }
        if rng.one_in(2) {
            let _ = self.committer.commit();
        }
        self.disk.clear_faults();
    }

    fn next_request(&mut self) -> u64 {
        self.next_request += 1;
        self.next_request
    }

    fn read(&mut self, id: u64, waiter: Waiter, read: Read, context: &mut Context<'_>) {
        self.reads.insert(id, (waiter, read));
        self.inputs.reads.push(id);
        self.schedule_turn(context);
    }

    fn propose(&mut self, tag: u64, payload: Payload, context: &mut Context<'_>) {
        self.inputs.proposals.push(Proposal { tag, payload });
        self.schedule_turn(context);
    }

    fn schedule_tick(&mut self, context: &mut Context<'_>) {
        let delay = tick_us(context.rng);
        self.next_tick_us = context.now_us + delay;
        context.actions.push(Action::After(delay, Local::Tick));
    }

    fn schedule_turn(&mut self, context: &mut Context<'_>) {
        if !self.turn_due {
            self.turn_due = true;
            let delay = 20 + context.rng.below(100);
            context.actions.push(Action::After(delay, Local::Turn));
        }
    }

    fn violation(&self, error: &dyn std::fmt::Display) -> Violation {
        Violation::new("node", format!("{}: {error}", self.id))
    }

    // ---- raft ----

    fn turn(&mut self, context: &mut Context<'_>) -> Checked {
        self.turn_due = false;
        let mut effects = Effects::default();
        self.raft.turn_into(&mut self.inputs, &mut effects);
        self.execute(effects, context)
    }

    fn execute(&mut self, effects: Effects, context: &mut Context<'_>) -> Checked {
        if let Some(persist) = effects.persist {
            self.persist(persist, context)?;
        }
        for message in effects.messages {
            if message.msg_type == i32::from(MessageType::MsgSnap) {
                self.send_snapshot(message, context)?;
                continue;
            }
            if message.msg_type == i32::from(MessageType::MsgApp) {
                context.properties.publish(&mut self.mirror, &message.entries)?;
            }
            context.actions.push(Action::Send(message));
        }
        if let Some(state) = effects.soft_state {
            self.term = state.term;
            let is_leader = state.role == Role::Leader;
            self.leading = is_leader.then_some(state.term);
            self.applier.lessor().demote(state.term - u64::from(is_leader));
            let leader = state.leader.unwrap_or_default();
            context.trace.line(
                context.now_us,
                format_args!("n{} {:?} term {} leader {leader}", self.id, state.role, state.term),
            );
            if state.role == Role::Leader {
                context.counters.elections += 1;
                context.properties.elect(self.id, state.term, &self.mirror)?;
            }
        }
        if let Some(snapshot) = effects.install {
            self.apply_queue.push_back(ApplyJob::Install(snapshot));
        }
        for entry in effects.committed {
            context.properties.commit(self.id, self.term, &entry, context.now_us)?;
            self.apply_queue.push_back(ApplyJob::Entry(entry));
        }
        self.schedule_apply(context);
        for read in effects.reads {
            let Some(waiting_read) = self.reads.remove(&read.tag) else {
                continue;
            };
            match read.result {
                Ok(index) => drop(self.reads_confirmed.insert((index, read.tag), waiting_read)),
                Err(_) => context.actions.push(Action::Reply(waiting_read.0, Reply::Failed)),
            }
        }
        self.complete_reads(context)?;
        for dropped in effects.dropped {
            let can_retry = matches!(
                dropped.reason,
                DropReason::NoLeader | DropReason::Transferring(_) | DropReason::TooManyUncommitted
            );
            if can_retry && self.waiting.contains_key(&dropped.tag) {
                self.retries.push(Proposal { tag: dropped.tag, payload: dropped.payload });
            } else if let Some(waiter) = self.waiting.remove(&dropped.tag) {
                context.actions.push(Action::Reply(waiter, Reply::Failed));
            }
        }
        for peer in effects.snapshots_wanted {
            self.make_snapshot_for(peer, context)?;
        }
        for fetch in effects.fetches {
            context.counters.fetches += 1;
            let reader = self.wal.wal.reader();
            let fetched = Fetched {
                from: fetch.from,
                entries: reader.entries(fetch.from, fetch.to, fetch.max_bytes).ok(),
            };
            let delay = MILLISECOND_US + context.rng.below(3 * MILLISECOND_US);
            context.actions.push(Action::After(delay, Local::Fetched(fetched)));
        }
        for refused in effects.refused {
            context.counters.refused += 1;
            use raftnode::Refusal::{CommitBeyondLog, Conflict, LostEntries};
            if let Conflict { .. } | CommitBeyondLog { .. } | LostEntries { .. } = refused.reason {
                return Err(self.violation(&refused.reason));
            }
        }
        match effects.stop {
            Some(Stop::Removed { index }) => {
                context.actions.push(Action::Stop(Stop::Removed { index }))
            }
            Some(stop) => return Err(self.violation(&stop)),
            None => {}
        }
        Ok(())
    }

    // ---- the WAL writer ----

    fn persist(&mut self, persist: Persist, context: &mut Context<'_>) -> Checked {
        if let Some(snapshot) = &persist.snapshot {
            let is_inside = context.properties.restore(&mut self.mirror, snapshot.index())?;
            context.counters.snapshots_inside_log += u64::from(is_inside);
        }
        context.properties.append(&mut self.mirror, &persist.entries)?;
        if context.breakage == Breakage::PersistedTooEarly {
            self.inputs.persisted = Some(persist.number);
            self.schedule_turn(context);
        }
        self.wal_queue.push(WalJob::Persist(persist));
        self.start_wal(context);
        Ok(())
    }

    /// One fsync covers all jobs that were queued during the previous one.
    fn start_wal(&mut self, context: &mut Context<'_>) {
        if self.wal_batch.is_empty() && !self.wal_queue.is_empty() {
            std::mem::swap(&mut self.wal_batch, &mut self.wal_queue);
            let (from, to) = context.sync_us;
            let delay = from + context.rng.below(to - from);
            context.actions.push(Action::After(delay, Local::WalDone));
        }
    }

    fn wal_done(&mut self, context: &mut Context<'_>) -> Checked {
        let written: Vec<Vec<Entry>> = self.wal_batch.iter().map(entries_of).collect();
        // Only the snapshots of this batch: while a slow disk writes it, the next snapshot may be
        // queued already.
        let snapshots = self.wal_batch.iter().filter_map(|job| match job {
            WalJob::Snapshot(own) => Some(own.snapshot.index()),
            WalJob::Persist(_) | WalJob::Test => None,
        });
        let released_to = snapshots.max().unwrap_or_default();
        let mut compact_to = None;
        let persisted = self
            .wal
            .turn(&mut self.wal_batch, |index| compact_to = Some(index))
            .map_err(|error| self.violation(&error))?;
        for entries in written {
            context.properties.publish(&mut self.mirror, &entries)?;
        }
        if let Some(number) = persisted
            && context.breakage != Breakage::PersistedTooEarly
        {
            self.inputs.persisted = Some(number);
            self.schedule_turn(context);
        }
        if let Some(index) = compact_to {
            while self
                .wal
                .wal
                .purge(self.wal.max_wals)
                .map_err(|error| self.violation(&error))?
                .is_some()
            {}
            self.check_released(released_to)?;
            context.trace.line(
                context.now_us,
                format_args!("n{} wrote a snapshot, compacts to {index}", self.id),
            );
            context.counters.snapshots_written += 1;
            self.inputs.compact_to = Some(index);
            self.schedule_turn(context);
        }
        self.start_wal(context);
        Ok(())
    }

    /// The log may be released only up to a snapshot that a restart would find.
    fn check_released(&self, released_to: u64) -> Checked {
        let valid = wal::valid_snapshots(&self.disk, &self.config.storage.wal_dir())
            .map_err(|error| self.violation(&error))?;
        if !valid.is_sorted_by_key(|record| record.index) {
            return Err(self.violation(&format!(
                "etcd starts from the last snapshot record, which is not the newest: {valid:?}"
            )));
        }
        let newest = valid.last().map_or(0, |record| record.index);
        if newest < released_to {
            return Err(self.violation(&format!(
                "the log was released up to the snapshot at {released_to}, but a restart would find the one at {newest}"
            )));
        }
        Ok(())
    }

    // ---- the applier ----

    fn schedule_apply(&mut self, context: &mut Context<'_>) {
        let is_compacting = self.applier.mvcc().is_compacting();
        if !self.apply_due && (!self.apply_queue.is_empty() || is_compacting) {
            self.apply_due = true;
            let delay = 50 + context.rng.below(500);
            context.actions.push(Action::After(delay, Local::Apply));
        }
    }

    fn apply(&mut self, context: &mut Context<'_>) -> Checked {
        self.apply_due = false;
        if context.database == Database::Hangs {
            // The applier waits once the database has reached its memory limit.
            self.apply_due = true;
            let delay = 10 * MILLISECOND_US;
            context.actions.push(Action::After(delay, Local::Apply));
            return Ok(());
        }
        for _ in 0..APPLY_BATCH {
            match self.apply_queue.pop_front() {
                Some(ApplyJob::Entry(entry)) => self.apply_entry(&entry, context)?,
                Some(ApplyJob::Install(snapshot)) => {
                    self.install(&snapshot, context)?;
                    break;
                }
                None => break,
            }
        }
        self.compact().map_err(|error| self.violation(&error))?;
        self.snapshot_when_due();
        self.complete_reads(context)?;
        self.schedule_turn(context);
        self.schedule_apply(context);
        Ok(())
    }

    fn apply_entry(&mut self, entry: &Entry, context: &mut Context<'_>) -> Checked {
        context.properties.check_applied(self.id, entry)?;
        let waiting = &self.waiting;
        let now = Duration::from_micros(context.now_us);
        let outcome = self
            .applier
            .apply_entry(entry, &|request| waiting.contains_key(&request), now)
            .map_err(|error| Violation::new("node", format!("{}: {error}", self.id)))?;
        if let Some(reason) = outcome.ignored {
            return Err(Violation::new("node", format!("{} ignores {reason}", self.id)));
        }
        if outcome.hints.first_in_term && self.leading == Some(outcome.term) {
            let lessor = self.applier.lessor();
            lessor.promote(outcome.term, LEASE_EXTENSION, now);
        }
        if let Some(conf) = outcome.conf_change {
            self.inputs
                .conf_results
                .push(ConfResult { index: entry.index, change: Some(conf.raft) });
        }
        self.inputs.applied = Some(entry.index);
        let waiter = self.waiting.remove(&outcome.request_id);
        if let (Some(waiter), Some(result)) = (waiter, outcome.result) {
            let written = |revision| {
                Reply::Done(CheckedResponse::Written { request: outcome.request_id, revision })
            };
            let reply = match result {
                Ok(mut response) => {
                    let revision = response.header_mut().map_or(0, |header| header.revision);
                    match response {
                        Response::Put(_) | Response::DeleteRange(_) => written(revision),
                        Response::LeaseGrant(granted) => Reply::Lease(granted.ttl),
                        _ => Reply::Ok,
                    }
                }
                Err(_) => Reply::Ok, // this revision was already compacted
            };
            context.actions.push(Action::Reply(waiter, reply));
        }
        Ok(())
    }

    fn install(&mut self, snapshot: &Snapshot, context: &mut Context<'_>) -> Checked {
        let index = snapshot.index();
        let received = self.wal.snapshotter.database_path(index);
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let applier = &mut self.applier;
        let installed =
            bootstrap::install_received(&disk, &self.config, &received, snapshot, applier);
        self.committer = installed.map_err(|e| self.violation(&e))?;
        self.snapshot_last = index;
        self.snapshot_pending = None;
        self.inputs.snapshot_installed = Some(index);
        context.counters.snapshots_installed += 1;
        context.trace.line(context.now_us, format_args!("n{} installed snapshot {index}", self.id));
        Ok(())
    }

    fn compact(&mut self) -> Result<(), mvcc::Error> {
        if self.applier.mvcc().is_compacting() {
            self.applier.mvcc().compaction_hash_step(HASH_STEP_RECORDS)?;
            let (mvcc, writer) = self.applier.mvcc_writer();
            mvcc.compact_step(writer, COMPACT_STEP_RECORDS)?;
            writer.end_local();
        }
        Ok(())
    }

    fn complete_reads(&mut self, context: &mut Context<'_>) -> Checked {
        let applied = self.applier.applied().index;
        while let Some(first) = self.reads_confirmed.first_entry()
            && first.key().0 <= applied
        {
            let (waiter, read) = first.remove();
            self.complete_read(waiter, &read, context)?;
        }
        Ok(())
    }

    fn complete_read(&mut self, waiter: Waiter, read: &Read, context: &mut Context<'_>) -> Checked {
        let key = match read {
            Read::Key(key) => key,
            Read::Renew(lease) => {
                let now = Duration::from_micros(context.now_us);
                let reply = match self.applier.lessor().renew(*lease, now) {
                    Ok(Renewal::Renewed(seconds)) => Reply::Lease(seconds),
                    Err(lease::Error::NotFound) => Reply::Lease(0),
                    // The lease is being revoked, or another member leads.
                    Ok(_) | Err(_) => Reply::Failed,
                };
                context.actions.push(Action::Reply(waiter, reply));
                return Ok(());
            }
        };
        let (found, revision) =
            self.applier.mvcc().get(key, 0).map_err(|error| self.violation(&error))?;
        let answer = CheckedResponse::Read { revision, value: found.map(|found| found.value) };
        context.actions.push(Action::Reply(waiter, Reply::Done(answer)));
        Ok(())
    }

    // ---- leases ----

    /// Like the server's task, lists the expired leases and revokes them one after the other.
    fn end_leases(&mut self, context: &mut Context<'_>) {
        context.actions.push(Action::After(LEASE_INTERVAL_US, Local::Leases));
        let lessor = self.applier.lessor();
        let Some(term) = lessor.primary_term() else {
            return;
        };
        let now = Duration::from_micros(context.now_us);
        for lease in lessor.expired(now, lease::EXPIRED_PER_CHECK) {
            let delay = context.rng.below(20 * MILLISECOND_US);
            context.actions.push(Action::After(delay, Local::Revoke(lease, term)));
        }
    }

    fn revoke(&mut self, lease: LeaseId, term: u64, context: &mut Context<'_>) {
        let now = Duration::from_micros(context.now_us);
        let is_late = context.breakage == Breakage::LateRevoke;
        if !is_late && !self.applier.lessor().has_expired(lease, now) {
            return;
        }
        let id = self.next_request();
        let request = pb::InternalRaftRequest {
            header: Some(pb::RequestHeader { id, ..pb::RequestHeader::default() }),
            lease_revoke: Some(pb::LeaseRevokeRequest { id: lease.0 }),
            ..pb::InternalRaftRequest::default()
        };
        let data = Bytes::from(request.encode_to_vec());
        let payload = if is_late { Payload::Data(data) } else { Payload::DataHere { data, term } };
        self.propose(id, payload, context);
    }

    // ---- the database and snapshots ----

    fn snapshot_when_due(&mut self) {
        let applied = self.applier.applied().index;
        let due = applied > self.snapshot_last + self.config.storage.snapshot_count;
        if self.snapshot_pending.is_none() && due {
            self.applier.backend().request_commit();
            self.snapshot_pending = Some(applied);
        }
    }

    fn commit(&mut self, context: &mut Context<'_>) -> Checked {
        context.actions.push(Action::After(commit_us(context.rng), Local::Commit));
        let Some(committed) = self.commit_database(context)? else {
            return Ok(());
        };
        if self.snapshot_pending.take_if(|wanted| *wanted <= committed).is_some() {
            let snapshot = self.snapshot_of(&self.applier.backend().snapshot())?;
            self.snapshot_last = snapshot.index();
            let compact_to =
                self.snapshot_last.saturating_sub(self.config.storage.snapshot_catchup_entries);
            self.snapshot_unwritten =
                Some(OwnSnapshot { keep_after: snapshot.index(), snapshot, compact_to });
            // The disk of the database may be much slower than that of the log.
            let delay = context.rng.below(SNAPSHOT_WRITE_US_MAX);
            context.actions.push(Action::After(delay, Local::SnapshotWritten));
        }
        Ok(())
    }

    fn snapshot_written(&mut self, context: &mut Context<'_>) -> Checked {
        let writer = &self.snapshot_writer;
        if context.rng.one_in(4) {
            writer
                .snapshotter
                .purge(writer.max_snapshots)
                .map_err(|error| self.violation(&error))?;
        }
        if let Some(own) = self.snapshot_unwritten.take() {
            let job = writer.write(own).map_err(|error| self.violation(&error))?;
            self.wal_queue.push(job);
            self.start_wal(context);
        }
        Ok(())
    }

    /// Commits the database and returns its applied index; `None` while the disk under it is full
    /// or hangs.
    fn commit_database(&mut self, context: &Context<'_>) -> Checked<Option<u64>> {
        let result = match context.database {
            Database::Works => self.committer.commit(),
            Database::Full => {
                self.disk.inject(testplatform::Fault {
                    operation: testplatform::FaultOperation::Write,
                    after: 0,
                    forever: true,
                    os_error: 28, // ENOSPC
                });
                let result = self.committer.commit();
                self.disk.clear_faults();
                result
            }
            Database::Hangs => return Ok(None),
        };
        self.inputs.database_writable = Some(result.is_ok());
        match result {
            Ok(committed) => Ok(Some(committed)),
            Err(error) if error.can_be_retried() => Ok(None),
            Err(error) => Err(self.violation(&error)),
        }
    }

    fn snapshot_of(&self, database: &backend::Snapshot) -> Checked<Snapshot> {
        let membership = self.membership();
        snapshots::of_committed(database, membership.cluster_id(), membership.local_id())
            .map_err(|error| self.violation(&error))
    }

    fn make_snapshot_for(&mut self, peer: MemberId, context: &mut Context<'_>) -> Checked {
        self.commit_database(context)?;
        let database = self.applier.backend().snapshot();
        let snapshot = match database.applied().index {
            0 => None,
            _ => Some(self.snapshot_of(&database)?),
        };
        let ready = SnapshotReady { peer, snapshot };
        self.sending.insert(peer, database);
        let delay = 5 * MILLISECOND_US + context.rng.below(50 * MILLISECOND_US);
        context.actions.push(Action::After(delay, Local::SnapshotReady(ready)));
        Ok(())
    }

    fn send_snapshot(&mut self, message: Message, context: &mut Context<'_>) -> Checked {
        let peer = MemberId(message.to);
        let index = message.snapshot.as_ref().map_or(0, Snapshot::index);
        let Some(database) = self.sending.get(&peer).filter(|d| d.applied().index == index) else {
            return Err(self.violation(&format!("no database at {index} for {peer}")));
        };
        let mut bytes = vec![0; usize::try_from(database.len()).unwrap_or(usize::MAX)];
        let mut read = 0;
        while read < bytes.len() {
            let count = database
                .read_at(read as u64, &mut bytes[read..])
                .map_err(|error| self.violation(&error))?;
            read += count;
        }
        context.counters.snapshots_sent += 1;
        context.actions.push(Action::SendSnapshot(message, bytes.into()));
        Ok(())
    }
}

/// The indexes of the conf changes that leaders have appended, unlike those of the bootstrap.
fn conf_changes(entries: &[Entry]) -> impl DoubleEndedIterator<Item = u64> {
    let conf_change = i32::from(raftpb::EntryType::EntryConfChange);
    entries
        .iter()
        .filter(move |entry| entry.entry_type == conf_change && entry.term > 1)
        .map(|entry| entry.index)
}

fn entries_of(job: &WalJob) -> Vec<Entry> {
    match job {
        WalJob::Persist(persist) => persist.entries.clone(),
        WalJob::Snapshot(_) | WalJob::Test => Vec::new(),
    }
}

/// The clocks of the members drift apart.
fn tick_us(rng: &mut SeededRng) -> u64 {
    TICK.as_micros() as u64 - 2 * MILLISECOND_US + rng.below(4 * MILLISECOND_US)
}

fn commit_us(rng: &mut SeededRng) -> u64 {
    80 * MILLISECOND_US + rng.below(40 * MILLISECOND_US)
}
