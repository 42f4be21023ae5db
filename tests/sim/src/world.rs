//! The simulated cluster: one queue of events, the members' machines, the clients and an operator.

mod clients;
mod transfers;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use membership::Member;
use platform::{Rng, SeededRng};
use raftnode::Stop;
use raftpb::conf::Change;
use raftpb::{MemberId, Message, MessageType};
use server::bootstrap;
use server::member::removed_member;
use testplatform::MemDisk;

use self::clients::{Caller, Listener};
use self::transfers::Transfer;
use crate::faults::{self, Database, Fault};
use crate::member::{Action, Context, Local, Running, Waiter};
use crate::network::Network;
use crate::properties::{Checked, Properties, Violation};
use crate::recovery::{self, Origin};
use crate::report::{Counters, Failure, Report};
use crate::settings::Settings;
use crate::trace::Trace;
use crate::{Breakage, FAULTS_TO_US, MILLISECOND_US, Options, SECOND_US, Scenario, workloads};

/// No faults before this time, so that a leader is elected first.
const FAULTS_FROM_US: u64 = 3 * SECOND_US;

/// The operator begins its membership changes here.
const OPERATOR_FROM_US: u64 = 10 * SECOND_US;

/// The operator needs less than this to add a learner and to promote it, and has not removed a
/// member yet.
const TWO_CHANGES_US: u64 = 2500 * MILLISECOND_US;

/// Time for the recovery, after which requests count as completed after the faults.
const HEALING_US: u64 = 6 * SECOND_US;

/// The run ends here; until then the last requests may complete.
const END_US: u64 = 76 * SECOND_US;

/// Clients with a watch stream.
const LISTENERS: usize = 3;

/// Writes to a leader that is cut off. The next leader receives fewer writes, so that its snapshot
/// ends within the log of the old leader.
const TAIL_WRITES: u64 = 700;
const OTHER_WRITES: u64 = 300;

/// Duration of an fsync, from and to.
const SYNC_US: (u64, u64) = (MILLISECOND_US, 5 * MILLISECOND_US);

/// Time until a connection attempt to an abandoned address fails.
const CONNECT_TIMEOUT_US: (u64, u64) = (SECOND_US, 2 * SECOND_US);

/// Time for which other members may use the old address of a member that has moved.
const RESOLVE_MAX_US: u64 = 2 * SECOND_US;

/// A connection to a paused member breaks after this time, and the messages on it are lost.
const SILENCE_US: u64 = 5 * SECOND_US;

/// Interval at which a removed member checks whether it may stop.
const REMOVED_CHECK_US: u64 = 100 * MILLISECOND_US;

/// Duration of an fsync on a slow disk.
const SLOW_SYNC_US: (u64, u64) = (50 * MILLISECOND_US, 900 * MILLISECOND_US);

/// How long the database of a leader fails if that is the only fault: longer than the limit for a
/// leader that applies no entries plus the time for the election of another one.
const LEADER_FAILS_US: u64 = 8 * SECOND_US;

/// Time between two such faults, so that the last member has caught up.
const LEADER_FAILS_EACH_US: u64 = 14 * SECOND_US;

enum Event {
    Local(MemberId, u64, Local),
    Deliver(Message),
    Piece(Box<Transfer>),
    Client(usize),
    ClientTimeout(Waiter),
    Listener(usize),
    Fault,
    Restart(MemberId, u64),
    /// Ends the process of the member if it is still at this boot, with or without a power cut.
    End(MemberId, u64),
    /// Many writes to the leader, unless it is this member.
    Flood(MemberId),
    Heal,
    /// The first member's connection attempt to an old address of the second one has failed.
    DialFailed(MemberId, u64, MemberId),
    /// The first member resolves the current address of the second one.
    Resolve(MemberId, MemberId),
    DiskFast(MemberId),
    DatabaseWorks(MemberId),
    Operator,
    /// A removed member checks whether the others still need its vote.
    RemovedMember(MemberId),
    EndOfFaults,
}

struct Queued {
    at_us: u64,
    number: u64,
    event: Event,
}

impl PartialEq for Queued {
    fn eq(&self, other: &Queued) -> bool {
        self.number == other.number
    }
}
impl Eq for Queued {}
impl PartialOrd for Queued {
    fn partial_cmp(&self, other: &Queued) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Queued {
    /// The earliest is the greatest; of two at the same time, the one queued first.
    fn cmp(&self, other: &Queued) -> Ordering {
        (other.at_us, other.number).cmp(&(self.at_us, self.number))
    }
}

struct Machine {
    disk: MemDisk,
    origin: Origin,
    boot: u64,
    running: Option<Running>,
    /// The member was removed, and its process has ended permanently.
    removed: bool,
    /// The members that have rejected its streams since it started, because it was removed.
    refused_by: BTreeSet<MemberId>,
    slow_disk: bool,
    database: Database,
    paused_to_us: u64,
    /// Number of times that it has moved; selects its address.
    address: u64,
    /// The next start is at another address.
    moves: bool,
}

/// The current step of the operator's membership changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Plan {
    Nothing,
    AddLearner(MemberId),
    Promote(MemberId),
    Remove(MemberId),
    /// Change the peer URLs of a member that has moved.
    Update(MemberId, u64),
}

impl Plan {
    /// The name in the report.
    fn name(self) -> &'static str {
        match self {
            Plan::Nothing => "nothing",
            Plan::AddLearner(_) => "add",
            Plan::Promote(_) => "promote",
            Plan::Remove(_) => "remove",
            Plan::Update(..) => "update",
        }
    }
}

pub(crate) struct World {
    seed: u64,
    options: Options,
    settings: Settings,
    rng: SeededRng,
    now_us: u64,
    queue: BinaryHeap<Queued>,
    queued: u64,
    machines: BTreeMap<MemberId, Machine>,
    /// The members that a joining member starts with.
    known: BTreeMap<MemberId, Member>,
    /// The address that the first of two members uses for the second, unless it is the original
    /// one.
    routes: BTreeMap<(MemberId, MemberId), u64>,
    network: Network,
    callers: Vec<Caller>,
    listeners: Vec<Listener>,
    /// The highest revision that a client has received.
    revision_received: i64,
    plan: Plan,
    /// The members that have moved since the operator's last check.
    moved: Vec<MemberId>,
    /// The member that the operator has removed. It may not have received the removal yet, and may
    /// disturb the others.
    removed: Option<MemberId>,
    properties: Properties,
    counters: Counters,
    trace: Trace,
}

impl World {
    /// A new cluster of one, three or five members, depending on the seed.
    pub(crate) fn new(seed: u64, options: Options) -> World {
        let mut rng = SeededRng::new(seed);
        let settings = Settings::draw(&mut rng, options.scenario);
        World {
            seed,
            options,
            settings,
            rng,
            now_us: 0,
            queue: BinaryHeap::new(),
            queued: 0,
            machines: BTreeMap::new(),
            known: BTreeMap::new(),
            routes: BTreeMap::new(),
            network: Network::default(),
            callers: workloads::clients(&settings).into_iter().map(Caller::new).collect(),
            listeners: (0..LISTENERS).map(|_| Listener::default()).collect(),
            revision_received: 1,
            plan: Plan::Nothing,
            moved: Vec::new(),
            removed: None,
            properties: Properties::without(options.unchecked),
            counters: Counters::default(),
            trace: Trace::new(options.print),
        }
    }

    /// Runs to the end, or to the first violated property.
    pub(crate) fn run(mut self) -> Result<Report, Failure> {
        match self.run_checked() {
            Ok(()) => Ok(Report {
                seed: self.seed,
                members: self.settings.members,
                simulated_ms: self.now_us / MILLISECOND_US,
                counters: self.counters,
                committed: self.properties.committed(),
                fingerprint: self.trace.fingerprint(),
                lines: self.trace.lines(),
            }),
            Err(violation) => Err(Failure {
                seed: self.seed,
                at_ms: self.now_us / MILLISECOND_US,
                violation,
                tail: self.trace.tail(),
            }),
        }
    }

    fn run_checked(&mut self) -> Checked {
        self.begin()?;
        while let Some(next) = self.queue.pop() {
            if next.at_us > END_US {
                break;
            }
            self.now_us = next.at_us;
            self.handle(next.event)?;
        }
        self.now_us = END_US;
        self.check_healed()
    }

    fn begin(&mut self) -> Checked {
        let settings = self.settings;
        self.line(format_args!("{settings:?}"));
        let first: Vec<Member> = (1..=self.settings.members).map(member).collect();
        for member in first {
            self.add_machine(member.id, Origin::New);
            self.known.insert(member.id, member);
        }
        for id in 1..=self.settings.members {
            self.start(MemberId(id))?;
        }
        for client in 0..self.callers.len() {
            let delay = SECOND_US + self.rng.below(SECOND_US);
            self.after(delay, Event::Client(client));
        }
        for client in 0..LISTENERS {
            self.after(SECOND_US, Event::Listener(client));
        }
        let tears_changes = self.options.scenario == Scenario::TornChanges;
        self.after(if tears_changes { OPERATOR_FROM_US } else { FAULTS_FROM_US }, Event::Fault);
        self.after(FAULTS_TO_US, Event::EndOfFaults);
        if self.rng.one_in(2) || tears_changes {
            let newcomer = MemberId(self.settings.members + 1);
            self.plan = Plan::AddLearner(newcomer);
        }
        self.after(OPERATOR_FROM_US, Event::Operator);
        Ok(())
    }

    fn handle(&mut self, event: Event) -> Checked {
        match event {
            Event::Local(id, boot, local) => self.local(id, boot, local),
            Event::Deliver(message) => self.deliver(message),
            Event::Piece(transfer) => self.deliver_piece(transfer),
            Event::Client(client) => self.call(client),
            Event::ClientTimeout(waiter) => self.reply(waiter, &Err(api::Error::Timeout)),
            Event::Listener(client) => self.listen(client),
            Event::Fault => self.fault(),
            Event::Restart(id, boot) => self.restart(id, boot),
            Event::End(id, boot) => {
                if self.machine(id).boot == boot {
                    let power = self.rng.one_in(2);
                    self.line(format_args!("n{id} ends while it receives a snapshot"));
                    self.end(id, power, 100 * MILLISECOND_US);
                }
                Ok(())
            }
            Event::Flood(except) => self.flood(except, OTHER_WRITES),
            Event::Heal => {
                self.line(format_args!("network heals"));
                self.network.heal();
                Ok(())
            }
            Event::DialFailed(from, boot, to) => {
                if self.machine(from).boot != boot {
                    return Ok(());
                }
                self.with(from, |member, context| {
                    member.unreachable(to, context);
                    Ok(())
                })
            }
            Event::Resolve(from, to) => {
                let address = self.machine(to).address;
                self.routes.insert((from, to), address);
                Ok(())
            }
            Event::DiskFast(id) => {
                self.machine(id).slow_disk = false;
                Ok(())
            }
            Event::DatabaseWorks(id) => self.database_works(id),
            Event::Operator => self.operator(),
            Event::RemovedMember(id) => {
                self.end_removed_member(id);
                Ok(())
            }
            Event::EndOfFaults => self.end_of_faults(),
        }
    }

    // ---- members ----

    fn add_machine(&mut self, id: MemberId, origin: Origin) {
        let machine = Machine {
            disk: MemDisk::new(),
            origin,
            boot: 0,
            running: None,
            removed: false,
            refused_by: BTreeSet::new(),
            slow_disk: false,
            database: Database::Works,
            paused_to_us: 0,
            address: 0,
            moves: false,
        };
        self.machines.insert(id, machine);
    }

    fn machine(&mut self, id: MemberId) -> &mut Machine {
        self.machines.get_mut(&id).expect("it was added")
    }

    fn start(&mut self, id: MemberId) -> Checked {
        self.line(format_args!("n{id} starts"));
        self.find_addresses(id);
        let machine = self.machine(id);
        machine.boot += 1;
        machine.refused_by.clear();
        let boot = machine.boot;
        let disk = machine.disk.clone();
        let origin = machine.origin;
        let had_cache = recovery::has_index_cache(&disk, &self.settings);
        let start =
            |removed| recovery::start(&disk, id, &self.known, origin, removed, &self.settings);
        let bootstrapped = match start(false) {
            // The database contains the removal, but the others may still need the member's vote.
            Err(bootstrap::Error::Removed { .. }) if self.may_be_removed(id) => start(true),
            bootstrapped => bootstrapped,
        };
        let bootstrapped = bootstrapped.map_err(|error| {
            let what = format!("{id} does not start from its disk: {error}");
            Violation::new("restart", what)
        })?;
        if had_cache {
            // The start would hide this by reading the records, but not for a large database.
            if !recovery::has_index_cache(&disk, &self.settings) {
                return Err(Violation::new(
                    "index",
                    format!("{id}: its cache contradicts its records"),
                ));
            }
            let is_used = bootstrapped.loaded_cache.is_some();
            self.counters.reach(if is_used { "start from the cache" } else { "cache rejected" });
        }
        let mut context = self.context(id);
        let running = Running::start(id, boot, &disk, bootstrapped, &mut context)?;
        let actions = context.actions;
        self.machine(id).running = Some(running);
        self.execute(id, actions)
    }

    /// A starting member resolves the addresses of all others. If it has moved, the others resolve
    /// its new address one after the other.
    fn find_addresses(&mut self, id: MemberId) {
        let addresses = self.machines.iter().map(|(to, machine)| (*to, machine.address));
        self.routes.extend(addresses.map(|(to, address)| ((id, to), address)));
        let machine = self.machine(id);
        if !std::mem::take(&mut machine.moves) {
            return;
        }
        machine.address += 1;
        self.moved.push(id);
        let others: Vec<MemberId> = self.machines.keys().copied().collect();
        for other in others {
            let delay = self.rng.below(RESOLVE_MAX_US);
            self.after(delay, Event::Resolve(other, id));
        }
    }

    /// Whether `from` uses the current address of `to`.
    fn has_address_of(&self, from: MemberId, to: MemberId) -> bool {
        let route = self.routes.get(&(from, to)).copied().unwrap_or_default();
        let address = self.machines.get(&to).map(|machine| machine.address);
        address.is_none_or(|address| address == route)
    }

    fn may_be_removed(&self, id: MemberId) -> bool {
        self.plan == Plan::Remove(id) || self.removed == Some(id)
    }

    fn context(&mut self, id: MemberId) -> Context<'_> {
        let machine = self.machines.get(&id);
        let slow = machine.is_some_and(|machine| machine.slow_disk);
        let database = machine.map_or(Database::Works, |machine| machine.database);
        Context {
            now_us: self.now_us,
            settings: &self.settings,
            rng: &mut self.rng,
            properties: &mut self.properties,
            trace: &mut self.trace,
            counters: &mut self.counters,
            actions: Vec::new(),
            breakage: self.options.breakage,
            sync_us: if slow { SLOW_SYNC_US } else { SYNC_US },
            database,
        }
    }

    /// Runs `act` on a member and carries out its actions. Does nothing if the member is down.
    fn with(
        &mut self,
        id: MemberId,
        act: impl FnOnce(&mut Running, &mut Context<'_>) -> Checked,
    ) -> Checked {
        let Some(mut running) = self.machine(id).running.take() else {
            return Ok(());
        };
        let mut context = self.context(id);
        let size_bytes = running.applier().backend().size_bytes();
        context.properties.alarms.observe(id, size_bytes, context.settings.quota_bytes);
        let done = act(&mut running, &mut context);
        running.schedule_streams(&mut context);
        let actions = context.actions;
        self.machine(id).running = Some(running);
        done?;
        self.execute(id, actions)
    }

    fn execute(&mut self, id: MemberId, actions: Vec<Action>) -> Checked {
        for action in actions {
            match action {
                Action::After(delay, local) => {
                    let boot = self.machine(id).boot;
                    self.after(delay, Event::Local(id, boot, local));
                }
                Action::Send(message) => self.send(message)?,
                Action::SendSnapshot(message, database) => self.begin_transfer(message, database),
                Action::Reply(waiter, reply) => self.reply(waiter, &reply)?,
                Action::Stop(Stop::Removed { index }) => {
                    self.line(format_args!("n{id} was removed at {index}"));
                }
                Action::Stop(stop) => return Err(Violation::new("node", stop.to_string())),
            }
        }
        Ok(())
    }

    fn local(&mut self, id: MemberId, boot: u64, local: Local) -> Checked {
        let now_us = self.now_us;
        let machine = self.machine(id);
        if machine.boot != boot {
            return Ok(()); // from an earlier boot
        }
        if machine.paused_to_us > now_us {
            // Its threads resume in any order.
            let delay = machine.paused_to_us - now_us + self.rng.below(MILLISECOND_US);
            self.after(delay, Event::Local(id, boot, local));
            return Ok(());
        }
        let running = machine.running.as_mut();
        if matches!(local, Local::WalDone)
            && now_us < FAULTS_TO_US
            && running.is_some_and(Running::tear_write_of_two_changes)
        {
            *self.counters.faults.entry("torn changes").or_default() += 1;
            self.line(format_args!("fault: n{id} tears two conf changes"));
            self.end(id, true, 50 * MILLISECOND_US);
            return Ok(());
        }
        self.with(id, |member, context| member.handle(local, context))
    }

    fn send(&mut self, message: Message) -> Checked {
        let from = MemberId(message.from);
        let to = MemberId(message.to);
        if !self.has_address_of(from, to) {
            self.counters.lost += 1;
            let boot = self.machine(from).boot;
            let delay =
                CONNECT_TIMEOUT_US.0 + self.rng.below(CONNECT_TIMEOUT_US.1 - CONNECT_TIMEOUT_US.0);
            self.after(delay, Event::DialFailed(from, boot, to));
            return Ok(());
        }
        let mut delays = self.network.delays(&message, &mut self.rng);
        if self.options.breakage == Breakage::RepeatedProposal
            && message.msg_type == i32::from(MessageType::MsgProp)
        {
            let again = delays.last().map(|delay| delay + MILLISECOND_US);
            delays.extend(again);
        }
        if delays.is_empty() {
            self.counters.lost += 1;
            if !self.network.passes(from, to) && self.rng.one_in(4) {
                self.with(from, |member, context| {
                    member.unreachable(to, context);
                    Ok(())
                })?;
            }
        }
        for delay in delays {
            self.after(delay, Event::Deliver(message.clone()));
        }
        Ok(())
    }

    fn deliver(&mut self, message: Message) -> Checked {
        let from = MemberId(message.from);
        let to = MemberId(message.to);
        if !self.network.passes(from, to) || !self.machines.contains_key(&to) {
            return Ok(());
        }
        if let Some(paused_us) = self.paused_for(to) {
            // It waits in the socket buffer, unless the sender closes the connection.
            if paused_us < SILENCE_US {
                let delay = paused_us + self.rng.below(5 * MILLISECOND_US);
                self.after(delay, Event::Deliver(message));
            }
            return Ok(());
        }
        self.line(format_args!(
            "n{from} → n{to} {} term {} index {} commit {} entries {} reject {}",
            message.msg_type,
            message.term,
            message.index,
            message.commit,
            message.entries.len(),
            message.reject
        ));
        self.with(to, |member, context| {
            member.receive(message, context);
            Ok(())
        })
    }

    /// The remaining time of a member's pause.
    fn paused_for(&self, id: MemberId) -> Option<u64> {
        let paused_to_us = self.machines.get(&id)?.paused_to_us;
        paused_to_us.checked_sub(self.now_us).filter(|us| *us > 0)
    }

    // ---- faults ----

    fn fault(&mut self) -> Checked {
        if self.now_us >= FAULTS_TO_US {
            return Ok(());
        }
        match self.options.scenario {
            Scenario::Random => return self.random_fault(),
            Scenario::DatabasesFail => self.fail_database_of_leader(),
            Scenario::TornChanges => self.cut_off_follower(),
        }
        Ok(())
    }

    fn random_fault(&mut self) -> Checked {
        let delay = faults::gap_us(&mut self.rng);
        self.after(delay, Event::Fault);
        let fault = Fault::any(&mut self.rng);
        let duration = faults::duration_us(&mut self.rng);
        let ids: Vec<MemberId> = self.machines.keys().copied().collect();
        let target = ids[self.rng.below(ids.len() as u64) as usize];
        *self.counters.faults.entry(fault.name()).or_default() += 1;
        self.line(format_args!(
            "fault: {} n{target} {} ms",
            fault.name(),
            duration / MILLISECOND_US
        ));
        match fault {
            Fault::PowerCut => self.end(target, true, duration),
            Fault::Kill => self.end(target, false, duration),
            Fault::Stop => {
                self.with(target, Running::stop)?;
                self.end(target, false, duration);
            }
            Fault::PowerCutOfAll => {
                for id in ids {
                    let duration = duration / 4 + self.rng.below(SECOND_US);
                    self.end(id, true, duration);
                }
            }
            Fault::Partition => {
                let side: Vec<MemberId> =
                    ids.iter().copied().filter(|_| self.rng.one_in(2)).collect();
                self.network.cut(&side, &ids, true);
                self.after(duration, Event::Heal);
            }
            Fault::OneWay => {
                let others: Vec<MemberId> = ids.into_iter().filter(|id| *id != target).collect();
                if self.rng.one_in(2) {
                    self.network.cut(&[target], &others, false);
                } else {
                    self.network.cut(&others, &[target], false);
                }
                self.after(duration, Event::Heal);
            }
            Fault::LeaderCutOff => {
                let leader = self.leader().unwrap_or(target);
                self.network.cut(&[leader], &ids, true);
                self.after(duration, Event::Heal);
            }
            Fault::LongTail => {
                if let Some(leader) = self.leader() {
                    self.network.cut(&[leader], &ids, true);
                    let duration = 4 * SECOND_US + self.rng.below(2 * SECOND_US);
                    self.after(duration - SECOND_US, Event::Flood(leader));
                    self.after(duration, Event::Heal);
                    return self.with(leader, |member, context| {
                        member.flood(TAIL_WRITES, context);
                        Ok(())
                    });
                }
            }
            Fault::Loss => {
                self.network.lose_one_in = 2 + self.rng.below(20);
                self.network.delay_one_in = 2 + self.rng.below(20);
                self.after(duration, Event::Heal);
            }
            Fault::SlowDisk => {
                self.machine(target).slow_disk = true;
                self.after(duration, Event::DiskFast(target));
            }
            Fault::DatabaseFull | Fault::DatabaseHangs => {
                self.machine(target).database = match fault {
                    Fault::DatabaseFull => Database::Full,
                    _ => Database::Hangs,
                };
                self.after(duration, Event::DatabaseWorks(target));
            }
            Fault::Pause => {
                let leader = self.leader().filter(|_| self.rng.one_in(2));
                let until = self.now_us + faults::pause_us(&mut self.rng);
                self.machine(leader.unwrap_or(target)).paused_to_us = until.min(FAULTS_TO_US);
            }
            Fault::Move => {
                self.machine(target).moves = true;
                self.end(target, false, duration);
            }
            Fault::Transfer => {
                if let Some(leader) = self.leader() {
                    return self.with(leader, |member, context| {
                        member.transfer(target, context);
                        Ok(())
                    });
                }
            }
        }
        Ok(())
    }

    fn flood(&mut self, except: MemberId, writes: u64) -> Checked {
        let is_leader = |(id, machine): &(&MemberId, &Machine)| {
            **id != except && machine.running.as_ref().is_some_and(Running::is_leader)
        };
        let Some(leader) = self.machines.iter().find(is_leader).map(|(id, _)| *id) else {
            return Ok(());
        };
        self.with(leader, |member, context| {
            member.flood(writes, context);
            Ok(())
        })
    }

    fn cut_off_follower(&mut self) {
        let ids: Vec<MemberId> = self.machines.keys().copied().collect();
        let leader = self.leader();
        let follower = ids.iter().copied().find(|id| Some(*id) != leader);
        self.network.cut(follower.as_slice(), &ids, true);
        self.after(TWO_CHANGES_US, Event::Heal);
    }

    fn fail_database_of_leader(&mut self) {
        self.after(LEADER_FAILS_EACH_US, Event::Fault);
        let Some(leader) = self.leader() else {
            return;
        };
        let database = if self.rng.one_in(2) { Database::Full } else { Database::Hangs };
        self.line(format_args!("n{leader} leads, its database: {database:?}"));
        self.machine(leader).database = database;
        self.after(LEADER_FAILS_US, Event::DatabaseWorks(leader));
    }

    fn database_works(&mut self, id: MemberId) -> Checked {
        self.machine(id).database = Database::Works;
        let has_healed = self.now_us > FAULTS_TO_US;
        if self.options.scenario != Scenario::DatabasesFail
            || self.settings.members == 1
            || has_healed
        {
            return Ok(());
        }
        if self.leader().is_none_or(|leader| leader == id) {
            let what = format!("{id} could not write its database, and no other member took over");
            return Err(Violation::new("apply", what));
        }
        self.counters.leaders_replaced += 1;
        Ok(())
    }

    /// Ends a member's process, with or without a power cut, and schedules its restart.
    fn end(&mut self, id: MemberId, power: bool, duration: u64) {
        let World { machines, rng, counters, .. } = self;
        let machine = machines.get_mut(&id).expect("it was added");
        let Some(mut running) = machine.running.take() else {
            return;
        };
        if power {
            if rng.one_in(2) {
                running.fail_during_write(rng);
            }
            machine.disk.crash(rng);
        } else {
            machine.disk.kill();
        }
        running.vanish(counters);
        machine.boot += 1;
        machine.paused_to_us = 0;
        let boot = machine.boot;
        self.after(duration, Event::Restart(id, boot));
    }

    fn restart(&mut self, id: MemberId, boot: u64) -> Checked {
        let machine = self.machine(id);
        if machine.boot != boot || machine.removed || machine.running.is_some() {
            return Ok(());
        }
        self.start(id)
    }

    fn leader(&self) -> Option<MemberId> {
        let is_leader = |(_, machine): &(&MemberId, &Machine)| {
            machine.running.as_ref().is_some_and(Running::is_leader)
        };
        self.machines.iter().find(is_leader).map(|(id, _)| *id)
    }

    /// Adds a learner, promotes it, then removes another member. Each step is repeated until it is
    /// done. After that, updates the peer URLs of members that have moved.
    fn operator(&mut self) -> Checked {
        if self.now_us > FAULTS_TO_US {
            return Ok(());
        }
        self.after(SECOND_US, Event::Operator);
        if self.plan == Plan::Nothing {
            let Some(id) = self.moved.pop() else {
                return Ok(());
            };
            self.plan = Plan::Update(id, self.machine(id).address);
        }
        let Some(leader) = self.leader() else {
            return Ok(());
        };
        let known = self.machines[&leader]
            .running
            .as_ref()
            .map(Running::membership)
            .expect("a leader runs");
        let done = match self.plan {
            Plan::AddLearner(id) => known.member(id).is_some(),
            Plan::Promote(id) => known.member(id).is_some_and(|member| !member.is_learner),
            Plan::Remove(id) => known.is_removed(id),
            Plan::Update(id, address) => known
                .member(id)
                .is_some_and(|known| known.peer_urls == member_at(id.0, address).peer_urls),
            Plan::Nothing => false,
        };
        let is_void = matches!(self.plan, Plan::Update(id, _) if known.is_removed(id));
        if is_void {
            self.plan = Plan::Nothing;
            return Ok(());
        }
        if done {
            let plan = self.plan;
            *self.counters.changes.entry(plan.name()).or_default() += 1;
            self.line(format_args!("operator: {plan:?} is done"));
            self.plan = match plan {
                Plan::AddLearner(id) => {
                    self.add_machine(id, Origin::Join);
                    self.known = known.members().map(|m| (m.id, m.clone())).collect();
                    self.start(id)?;
                    Plan::Promote(id)
                }
                Plan::Promote(_) => {
                    Plan::Remove(MemberId(1 + self.rng.below(self.settings.members)))
                }
                Plan::Remove(id) => {
                    self.removed = Some(id);
                    self.after(0, Event::RemovedMember(id));
                    Plan::Nothing
                }
                Plan::Update(..) | Plan::Nothing => Plan::Nothing,
            };
            return Ok(());
        }
        let change = match self.plan {
            Plan::AddLearner(id) => Change::AddLearner(Member { is_learner: true, ..member(id.0) }),
            Plan::Promote(id) => Change::Promote(id),
            Plan::Remove(id) => Change::Remove(id),
            Plan::Update(id, address) => {
                Change::Update { id, peer_urls: member_at(id.0, address).peer_urls }
            }
            Plan::Nothing => return Ok(()),
        };
        self.with(leader, |member, context| {
            member.change(&change, context);
            Ok(())
        })
    }

    /// Each other member rejects the streams of a removed member once it has applied the removal.
    /// When they no longer need its vote, its process ends permanently.
    fn end_removed_member(&mut self, id: MemberId) {
        let rejects = |(other, machine): (&MemberId, &Machine)| {
            let running = machine.running.as_ref()?;
            let reachable = self.network.passes(id, *other) && self.network.passes(*other, id);
            let is_rejected = running.membership().is_removed(id);
            (reachable && is_rejected && *other != id).then_some(*other)
        };
        let refused_by: Vec<MemberId> = self.machines.iter().filter_map(rejects).collect();
        let machine = self.machine(id);
        if let Some(running) = &machine.running {
            machine.refused_by.extend(refused_by);
            let members = running.membership();
            if removed_member::needed_by(&members, &machine.refused_by).is_empty() {
                machine.removed = true;
                machine.running = None;
                machine.boot += 1;
                self.line(format_args!("n{id} ends permanently"));
                return;
            }
        }
        self.after(REMOVED_CHECK_US, Event::RemovedMember(id));
    }

    fn end_of_faults(&mut self) -> Checked {
        self.line(format_args!("faults end"));
        self.network.heal();
        let ids: Vec<MemberId> = self.machines.keys().copied().collect();
        for id in ids {
            let machine = self.machine(id);
            machine.slow_disk = false;
            machine.database = Database::Works;
            machine.paused_to_us = 0;
            if machine.running.is_none() && !machine.removed {
                self.start(id)?;
            }
        }
        Ok(())
    }

    /// Checks that the cluster serves clients and that all members have the same state.
    fn check_healed(&mut self) -> Checked {
        let not = |what: String| Err(Violation::new("healing", what));
        if self.counters.completed_after_faults < 100 || self.counters.puts_after_faults < 10 {
            return not(format!(
                "{} requests were completed after the faults, {} of them puts",
                self.counters.completed_after_faults, self.counters.puts_after_faults
            ));
        }
        let Some(leader) = self.leader() else {
            return not("there is no leader".to_owned());
        };
        let members = self.machines[&leader].running.as_ref().map(Running::membership);
        let members = members.expect("a leader runs");
        let conf_state = members.conf_state();
        let mut hash = None;
        for member in members.members() {
            let id = member.id;
            let Some(running) = self.machines.get(&id).and_then(|m| m.running.as_ref()) else {
                return not(format!("{id} does not run"));
            };
            let applier = running.applier();
            let applied = applier.applied().index;
            if applied != self.properties.committed() {
                return not(format!(
                    "{id} has applied {applied} of {}",
                    self.properties.committed()
                ));
            }
            let known = running.membership();
            if !known.members().eq(members.members()) || !known.removed().eq(members.removed()) {
                return not(format!("{id} has a different member list than {leader}"));
            }
            if known.conf_state() != conf_state || running.conf_state() != *conf_state {
                return not(format!("{id} has a different voter configuration than {leader}"));
            }
            let leases = applier.lessor().count();
            if leases > 0 {
                return not(format!("{id} still has {leases} leases that no client renews"));
            }
            let revision = applier.mvcc().revision();
            let latest = self.properties.model.latest();
            let compacted = applier.mvcc().compact_revision();
            if revision != latest.revision || compacted != latest.compacted {
                return not(format!("{id} is at revision {revision}, compacted at {compacted}"));
            }
            if applier.mvcc().is_compacting() {
                return not(format!("{id} has not finished its compactions"));
            }
            let (found, _) = applier
                .mvcc()
                .hash_by_revision(0)
                .map_err(|error| Violation::new("healing", error.to_string()))?;
            let known = hash.get_or_insert(found.hash);
            if *known != found.hash {
                return not(format!("{id} has hash {}, others have {known}", found.hash));
            }
            self.with(id, |member, context| member.check_store(context))?;
        }
        self.check_watchers()
    }

    fn after(&mut self, delay_us: u64, event: Event) {
        self.queued += 1;
        self.queue.push(Queued { at_us: self.now_us + delay_us, number: self.queued, event });
    }

    fn line(&mut self, what: std::fmt::Arguments<'_>) {
        self.trace.line(self.now_us, what);
    }
}

fn member(id: u64) -> Member {
    member_at(id, 0)
}

/// A member with the peer URLs of its address number `address`.
fn member_at(id: u64, address: u64) -> Member {
    Member {
        id: MemberId(id),
        name: format!("n{id}"),
        peer_urls: vec![format!("http://127.0.{address}.{id}:2380")],
        ..Member::default()
    }
}
