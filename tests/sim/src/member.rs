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
//!
//! `serving` handles calls, `streams` watches, and `upkeep` the work next to the applier. They only
//! schedule functions of the product.

mod serving;
mod streams;
mod upkeep;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use apply::Applier;
use backend::Committer;
use bytes::Bytes;
use lease::LeaseId;
use membership::Membership;
use platform::{Disk, Rng, SeededRng};
use prost::Message as _;
use raftnode::{
    ConfResult, Config, DropReason, Effects, Fetched, Inputs, Payload, Persist, Proposal, RaftNode,
    Role, SnapshotReady, SnapshotSent, Stop,
};
use raftpb::{ConfChange, ConfState, Entry, MemberId, Message, MessageType, Snapshot};
use server::bootstrap::Bootstrapped;
use server::config::Config as ServerConfig;
use server::index_cache::{Files, IndexCache};
use server::loops::raft_loop::ticks_due;
use server::loops::received_databases::{Incoming, ReceivedDatabases, Rejected};
use server::loops::snapshot_writer::{OwnSnapshot, SnapshotWriter};
use server::loops::snapshots;
use server::loops::wal_writer::{WalJob, WalWriter};
use testplatform::MemDisk;

use self::streams::{Flag, Stream};
use self::upkeep::Defragmentation;
use crate::calls::{Call, Reply};
use crate::faults::Database;
use crate::properties::{Checked, Mirror, Properties, Violation};
use crate::recovery;
use crate::report::Counters;
use crate::settings::Settings;
use crate::trace::Trace;
use crate::{Breakage, FAULTS_TO_US, MILLISECOND_US};

const TICK: Duration = Duration::from_millis(100);

/// Time between two checks for expired leases.
const LEASE_INTERVAL_US: u64 = lease::EXPIRY_CHECK_INTERVAL.as_micros() as u64;

/// A new leader extends all leases by an election timeout.
const LEASE_EXTENSION: Duration = Duration::from_secs(1);

/// The longest time that the file of an own snapshot takes.
const SNAPSHOT_WRITE_US_MAX: u64 = 500 * MILLISECOND_US;

/// Identifies the request of a client that waits for its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Waiter {
    pub client: usize,
    /// Number of the request among those of the client.
    pub operation: u64,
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
    /// The hub has responses for the watch stream of this client.
    Stream(usize),
    /// Watchers wait to catch up.
    SyncWatchers,
    /// The next step of a compaction is due.
    Compact,
    /// The next step of a defragmentation is due.
    Defragment,
    /// The periodic tasks are due.
    Upkeep,
}

/// A request of a member to the simulation.
#[derive(Debug)]
pub(crate) enum Action {
    /// Schedule this event after a delay in microseconds.
    After(u64, Local),
    /// Send a message to a peer.
    Send(Message),
    /// Send a snapshot to a peer: the message and the database.
    SendSnapshot(Message, backend::Snapshot),
    /// Send a response to a client.
    Reply(Waiter, Reply),
    /// The member stops.
    Stop(Stop),
}

/// The parts of the simulation that a member uses while it handles an event.
#[derive(Debug)]
pub(crate) struct Context<'a> {
    pub now_us: u64,
    pub settings: &'a Settings,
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

impl Context<'_> {
    fn after_step_pause(&mut self, local: Local) {
        // Slow steps are a fault too: the work that they have put off must end with the run.
        let has_faults = self.now_us < FAULTS_TO_US;
        let pause_us_max = self.settings.step_pause_us_max;
        let delay = self.rng.below(if has_faults { pause_us_max } else { MILLISECOND_US });
        self.actions.push(Action::After(delay, local));
    }

    fn lease_clock(&self) -> Duration {
        let speed = if self.breakage == Breakage::FastLeaseClock { 2 } else { 1 };
        Duration::from_micros(speed * self.now_us)
    }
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
    reads: BTreeMap<u64, (Waiter, Call)>,
    reads_confirmed: BTreeMap<(u64, u64), (Waiter, Call)>,
    next_request: u64,
    /// Index of the last snapshot. `snapshot_pending` is the index of the next one, which waits for
    /// a commit of the database.
    snapshot_last: u64,
    snapshot_pending: Option<u64>,
    /// The databases that are pinned for peers until raft sends their messages.
    sending: BTreeMap<MemberId, backend::Snapshot>,
    received: ReceivedDatabases,
    /// By the number of the transfer.
    incoming: BTreeMap<u64, Incoming>,
    /// By client.
    streams: BTreeMap<usize, Stream>,
    must_sync_watchers: Flag,
    compaction_due: bool,
    defragmentation: Option<Defragmentation>,
    index_cache: IndexCache,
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
        let config = recovery::config(context.settings);
        let Bootstrapped {
            mut wal, snapshotter, recovered, applier, committer, loaded_cache, ..
        } = bootstrapped;
        let files: Arc<dyn Disk> = Arc::new(disk.clone());
        let index_cache =
            IndexCache::new(Files::new(files.clone(), config.storage.clone()), loaded_cache);
        index_cache.clean_up(applier.backend());
        let received =
            ReceivedDatabases::new(config.clone(), files, snapshotter.clone(), |_| Ok(u64::MAX));
        let must_sync_watchers = Flag::default();
        let hub = applier.mvcc().watch_hub();
        hub.set_sync_waker(must_sync_watchers.wake());
        hub.set_event_bytes_max(context.settings.event_bytes_max);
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
        raft_config.log_bytes_max = context.settings.log_bytes_max;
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
            received,
            incoming: BTreeMap::new(),
            streams: BTreeMap::new(),
            must_sync_watchers,
            compaction_due: false,
            defragmentation: None,
            index_cache,
        };
        member.check_store(context)?;
        member.schedule_compaction(context);
        member.schedule_upkeep(context);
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
            Local::Stream(client) => self.send_responses(client, context),
            Local::SyncWatchers => self.sync_watchers(context),
            Local::Compact => self.compact(context),
            Local::Defragment => self.defragment(context),
            Local::Upkeep => self.upkeep(context),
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

    /// Takes the next piece of a database. After the empty one at its end, passes the message on to
    /// raft. Returns false if the member rejects the database.
    pub(crate) fn receive_piece(
        &mut self,
        transfer: u64,
        message: &Message,
        piece: &[u8],
        context: &mut Context<'_>,
    ) -> Checked<bool> {
        let snapshot = message.snapshot.as_ref().expect("it is the message of a snapshot");
        let incoming = self.incoming.remove(&transfer);
        let incoming = incoming.map_or_else(|| self.received.receive(snapshot.index()), Ok);
        let result = incoming.and_then(|mut incoming| {
            if piece.is_empty() {
                self.received.finish(incoming, snapshot, self.id)?;
                self.receive(message.clone(), context);
            } else {
                self.received.write(&mut incoming, piece)?;
                self.incoming.insert(transfer, incoming);
            }
            Ok(())
        });
        match result {
            Ok(()) => Ok(true),
            Err(Rejected::Undecided | Rejected::NotListed(_)) => Ok(false),
            Err(error) => Err(self.violation(&error)),
        }
    }

    /// The connection of a transfer is closed.
    pub(crate) fn drop_transfer(&mut self, transfer: u64) {
        self.incoming.remove(&transfer);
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

    /// Proposes many small writes, for which no client waits.
    pub(crate) fn flood(&mut self, writes: u64, context: &mut Context<'_>) {
        for number in 0..writes {
            let id = self.next_request();
            let request = pb::InternalRaftRequest {
                put: Some(pb::PutRequest {
                    key: format!("flood{}", number % 8).into(),
                    value: id.to_string().into(),
                    ..pb::PutRequest::default()
                }),
                ..self.request_as_root(id)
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

    /// Drops the member after its process has ended: its destructors must remove no temporary file.
    pub(crate) fn vanish(self, counters: &mut Counters) {
        if self.applier.mvcc().is_compacting() {
            counters.reach("end during a compaction");
        }
        let disk = self.disk.clone();
        disk.inject(testplatform::Fault {
            operation: testplatform::FaultOperation::Name,
            after: 0,
            forever: true,
            os_error: 5,
        });
        drop(self);
        disk.clear_faults();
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
        let snapshots = self.inputs.messages.iter().filter_map(|message| message.snapshot.as_ref());
        let received: Vec<u64> = snapshots.map(Snapshot::index).collect();
        self.raft.turn_into(&mut self.inputs, &mut effects);
        let accepted = effects.persist.as_ref().and_then(|persist| persist.snapshot.as_ref());
        for index in received {
            if accepted.is_none_or(|accepted| accepted.index() != index) {
                self.received.ignored(index);
            }
        }
        self.execute(effects, context)
    }

    fn execute(&mut self, effects: Effects, context: &mut Context<'_>) -> Checked {
        if let Some(persist) = effects.persist {
            self.persist(persist, context)?;
        }
        for message in effects.messages {
            if message.msg_type == i32::from(MessageType::MsgSnap) {
                self.send_snapshot(message, context);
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
            self.sending.retain(|_, _| is_leader);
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
                Err(_) => {
                    context.actions.push(Action::Reply(waiting_read.0, Err(api::Error::NoLeader)))
                }
            }
        }
        self.complete_reads(context);
        for dropped in effects.dropped {
            let can_retry = matches!(
                dropped.reason,
                DropReason::NoLeader | DropReason::Transferring(_) | DropReason::TooManyUncommitted
            );
            if can_retry && self.waiting.contains_key(&dropped.tag) {
                self.retries.push(Proposal { tag: dropped.tag, payload: dropped.payload });
            } else if let Some(waiter) = self.waiting.remove(&dropped.tag) {
                context.actions.push(Action::Reply(waiter, Err(api::Error::NoLeader)));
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
        if !self.apply_due && !self.apply_queue.is_empty() {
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
        for _ in 0..context.settings.apply_batch {
            match self.apply_queue.pop_front() {
                Some(ApplyJob::Entry(entry)) => self.apply_entry(&entry, context)?,
                Some(ApplyJob::Install(snapshot)) => {
                    self.install(&snapshot, context)?;
                    break;
                }
                None => break,
            }
        }
        self.applier.mvcc().flush_watches();
        self.schedule_compaction(context);
        self.snapshot_when_due();
        self.complete_reads(context);
        self.schedule_turn(context);
        self.schedule_apply(context);
        Ok(())
    }

    fn apply_entry(&mut self, entry: &Entry, context: &mut Context<'_>) -> Checked {
        context.properties.check_applied(self.id, entry)?;
        let waiting = &self.waiting;
        let now = context.lease_clock();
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
        let is_false_alarm =
            context.breakage == Breakage::FalseAlarm && outcome.request_type == "Txn";
        if outcome.hints.raise_no_space || is_false_alarm {
            context.counters.reach("quota exceeded by the applier");
            self.raise_no_space(context);
        }
        let waiter = self.waiting.remove(&outcome.request_id);
        if let (Some(waiter), Some(result)) = (waiter, outcome.result) {
            context.actions.push(Action::Reply(waiter, result.map(serving::response_of)));
        }
        Ok(())
    }

    fn install(&mut self, snapshot: &Snapshot, context: &mut Context<'_>) -> Checked {
        let index = snapshot.index();
        self.committer.cancel_defragment();
        let installed = self.received.install(snapshot, &mut self.applier);
        self.committer = installed.map_err(|error| self.violation(&error))?;
        self.snapshot_last = index;
        self.snapshot_pending = None;
        self.inputs.snapshot_installed = Some(index);
        context.counters.snapshots_installed += 1;
        if !self.streams.is_empty() {
            context.counters.reach("snapshot under a watch stream");
        }
        context.trace.line(context.now_us, format_args!("n{} installed snapshot {index}", self.id));
        self.check_store(context)
    }

    fn complete_reads(&mut self, context: &mut Context<'_>) {
        let applied = self.applier.applied().index;
        while let Some(first) = self.reads_confirmed.first_entry()
            && first.key().0 <= applied
        {
            let (waiter, call) = first.remove();
            self.serve(&call, waiter, context);
        }
    }

    // ---- leases ----

    /// Like the server's task, lists the expired leases and revokes them one after the other.
    fn end_leases(&mut self, context: &mut Context<'_>) {
        context.actions.push(Action::After(LEASE_INTERVAL_US, Local::Leases));
        let lessor = self.applier.lessor();
        let Some(term) = lessor.primary_term() else {
            return;
        };
        let now = context.lease_clock();
        for lease in lessor.expired(now, lease::EXPIRED_PER_CHECK) {
            let delay = context.rng.below(20 * MILLISECOND_US);
            context.actions.push(Action::After(delay, Local::Revoke(lease, term)));
        }
    }

    fn revoke(&mut self, lease: LeaseId, term: u64, context: &mut Context<'_>) {
        let now = context.lease_clock();
        let is_late = context.breakage == Breakage::LateRevoke;
        if !is_late && !self.applier.lessor().has_expired(lease, now) {
            return;
        }
        let id = self.next_request();
        let request = pb::InternalRaftRequest {
            lease_revoke: Some(pb::LeaseRevokeRequest { id: lease.0 }),
            ..self.request_as_root(id)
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

    fn send_snapshot(&mut self, message: Message, context: &mut Context<'_>) {
        let peer = MemberId(message.to);
        let index = message.snapshot.as_ref().map_or(0, Snapshot::index);
        let database = self.sending.remove(&peer);
        context.actions.push(match database.filter(|pinned| pinned.applied().index == index) {
            Some(database) => Action::SendSnapshot(message, database),
            None => Action::After(0, Local::SnapshotSent(SnapshotSent { peer, index, ok: false })),
        });
        context.counters.snapshots_sent += 1;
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
