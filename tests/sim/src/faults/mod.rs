//! Chooses the faults of a run and their moments. Several may last at once.
//!
//! Each seed uses only a part of the kinds, so that these meet more often. A fault begins at a
//! random time, or just when a member logs something of interest, and some come with a burst of
//! calls.

mod breakages;
mod conditions;
mod crashes;
mod damage;
mod database;
mod pages;
mod scenarios;
mod stalls;

use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use simkernel::{DiskFault, DiskOperation, MachineId};

use self::conditions::{impose, isolate, links, others};
use self::crashes::Crash;
pub(crate) use self::crashes::{on_ambush, on_write};
pub(crate) use self::damage::damage;
use self::database::DAMAGES;
pub use self::scenarios::Scenario;
use crate::clients::{self, any_member};
use crate::cluster::{AwaitedLine, CLIENTS, DATA, Effect, LinkFault, SNAP, WAL};
use crate::settings::SHORT_MEMORY;
use crate::world::World;
use crate::{Breakage, MILLISECOND_US, SECOND_US};

/// The first members must have found each other.
const FAULTS_FROM_US: u64 = 3 * SECOND_US;

/// Parts of the log lines at which a fault may strike.
const MOMENTS: &[&str] = &[
    "became leader",
    "became candidate",
    "snapshot",
    "snapshot",
    "compact",
    "defragment",
    "switched to configuration",
    "starting an etcd server",
    "shutting down",
];

/// Parts of the log lines of steps that are too rare and too short for that.
const STEPS: &[&str] =
    &["ing database snapshot", "applying snapshot", "starting automatic defrag", "starting defrag"];

#[derive(Debug, Clone, Copy)]
enum Fault {
    Crash(Crash),
    PowerCutOfAll,
    /// A crash just before an operation of the disk.
    Ambush,
    /// All links of a member to its peers.
    Isolation,
    Partition,
    /// Some directions of some links of a member.
    BadLinks,
    /// The open connections of a member drop all packets from now on.
    Silence,
    SlowDisk,
    HangingDisk,
    FullDisk,
    FailingDisk,
    /// The disks of all members hang, or are slow.
    SharedStorage,
    Pause,
    BlockedLog,
    ClockJump,
    /// Of the database of one member, or of several.
    Damage,
    /// The database is as etcd would have written it.
    NoChecksums,
    /// No fault, but calls.
    Burst,
    Scenario(Scenario),
}

/// Those that find the most bugs are listed twice.
const FAULTS: &[Fault] = &[
    Fault::Crash(Crash::Kill),
    Fault::Crash(Crash::PowerCut),
    Fault::Crash(Crash::Stop),
    Fault::PowerCutOfAll,
    Fault::Ambush,
    Fault::Ambush,
    Fault::Isolation,
    Fault::Isolation,
    Fault::Partition,
    Fault::BadLinks,
    Fault::BadLinks,
    Fault::Silence,
    Fault::SlowDisk,
    Fault::HangingDisk,
    Fault::FullDisk,
    Fault::FailingDisk,
    Fault::SharedStorage,
    Fault::Pause,
    Fault::Pause,
    Fault::BlockedLog,
    Fault::ClockJump,
    Fault::Burst,
    Fault::Scenario(Scenario::LongTail),
    Fault::Scenario(Scenario::DeposedLeader),
    Fault::Scenario(Scenario::UnknownCommit),
    Fault::Scenario(Scenario::MissedChanges),
    Fault::Scenario(Scenario::OnlyPosts),
    Fault::Scenario(Scenario::SecondCrash),
];

/// A seed with these has no database without checksums, in which damage could not be found.
const DAMAGE_FAULTS: &[Fault] = &[
    Fault::Damage,
    Fault::Damage,
    Fault::Damage,
    Fault::Damage,
    Fault::Scenario(Scenario::TwoDamaged),
    Fault::Scenario(Scenario::DamagedAndLost),
    Fault::Scenario(Scenario::DamagedLeader),
    Fault::Scenario(Scenario::DamageDuringChanges),
];

/// Each takes a third of a run, so that a seed has at most one of them.
const LONG_SCENARIOS: &[Scenario] =
    &[Scenario::NoDatabase, Scenario::HungLeader, Scenario::SickLeader, Scenario::OnlyHeartbeats];

pub(crate) fn start(world: &Rc<World>) {
    // Other faults could keep a deliberate one from happening, but reads are stale only with them.
    if matches!(world.options.breakage, Breakage::Nothing | Breakage::StaleRead) {
        world.spawn(cause_faults(world.clone()));
    }
    world.spawn(stalls::run(world.clone()));
    world.spawn(breakages::run(world.clone()));
}

/// The kinds of faults of a run.
fn draw_kinds(world: &World) -> Vec<Fault> {
    if let Some(scenario) = world.options.scenario {
        return vec![Fault::Scenario(scenario)];
    }
    let mut faults: Vec<Fault> = FAULTS.iter().copied().filter(|_| world.one_in(2)).collect();
    let is_memory_short =
        world.settings.memory == SHORT_MEMORY && world.settings.quota_bytes.is_none();
    faults.push(if world.one_in(5) {
        Fault::Scenario(world.pick(LONG_SCENARIOS))
    } else if is_memory_short {
        // It takes much real time.
        Fault::Scenario(Scenario::SleepingWatchers)
    } else {
        world.pick(FAULTS)
    });
    match world.between(0..10) {
        _ if world.options.breakage != Breakage::Nothing => {}
        0..4 => faults.extend(DAMAGE_FAULTS),
        4 => faults.extend([Fault::NoChecksums; 3]),
        _ => {}
    }
    faults
}

async fn cause_faults(world: Rc<World>) {
    let faults = draw_kinds(&world);
    world.sleep(FAULTS_FROM_US.max(world.settings.calm_until_us())).await;
    loop {
        let gap_us = world.between(0..world.settings.fault_gap_us);
        let mut target = None;
        if world.one_in(3) {
            target = world.within(2 * gap_us, logged(&world, world.pick(MOMENTS))).await;
            world.cluster.borrow_mut().awaited_line = None;
            world.sleep(world.between(0..world.pick(&[1, 10, 100]) * MILLISECOND_US)).await;
        } else {
            world.sleep(gap_us).await;
        }
        if !world.has_faults() {
            return world.headline(format_args!("the faults have ended"));
        }
        let leader = world.cluster.borrow().leader.filter(|_| world.one_in(3));
        let target = target.or(leader).unwrap_or_else(|| any_member(&world));
        world.spawn(cause(world.clone(), world.pick(&faults), target));
        if world.one_in(4) {
            world.spawn(cause(world.clone(), world.pick(&faults), target));
        }
    }
}

/// Sometimes strikes a member in one of the short steps that its log announces.
pub(crate) fn on_log_line(world: &Rc<World>, machine: MachineId, line: &str) {
    let may_strike = world.has_faults() && world.now_us() >= world.settings.calm_until_us();
    if may_strike && STEPS.iter().any(|step| line.contains(step)) && world.one_in(5) {
        world.spawn(strike_soon(world.clone(), machine));
    }
}

async fn strike_soon(world: Rc<World>, machine: MachineId) {
    world.sleep(world.between(0..world.pick(&[1, 10]) * MILLISECOND_US)).await;
    strike(&world, world.pick(FAULTS), machine, world.between(0..2 * SECOND_US)).await;
}

/// Waits until a member logs a line with this part.
async fn logged(world: &World, part: &'static str) -> MachineId {
    poll_fn(|cx| {
        let awaited = &mut world.cluster.borrow_mut().awaited_line;
        let waker = cx.waker().clone();
        let awaited = awaited.get_or_insert(AwaitedLine { part, waker, logged_by: None });
        awaited.logged_by.map_or(Poll::Pending, Poll::Ready)
    })
    .await
}

/// Causes a fault, sometimes together with calls.
async fn cause(world: Rc<World>, fault: Fault, target: MachineId) {
    let world = &world;
    let us = duration_us(world);
    if world.one_in(4) || matches!(fault, Fault::Burst) {
        world.spawn(bursts(world.clone(), target, us));
        world.sleep(world.between(0..20 * MILLISECOND_US)).await;
    }
    if world.one_in(5) {
        clients::renew_once(world, target, 0..us.min(8 * SECOND_US) + SECOND_US);
        world.sleep(world.between(0..200 * MILLISECOND_US)).await;
    }
    strike(world, fault, target, us).await;
}

async fn strike(world: &Rc<World>, fault: Fault, target: MachineId, us: u64) {
    let must_wait = matches!(fault, Fault::Scenario(scenario) if !scenario.can_begin(world));
    if must_wait || !world.has_faults() {
        return;
    }
    world.counters.borrow_mut().faults += 1;
    world.headline(format_args!("fault: {fault:?} of n{target} for {} ms", us / MILLISECOND_US));
    let all = world.cluster.borrow().supervised();
    let others = others(world, target);
    let prefix = world.pick(&[DATA, WAL, SNAP]);
    let disk = |machine, fault| Effect::Disk { machine, prefix, fault };
    let slow = DiskFault::Slow { ns: world.pick(&[50, 400, 2500]) * MILLISECOND_US * 1000 };
    let (sick, effects) = match fault {
        Fault::Crash(crash) => return crashes::crash(world, target, crash, us),
        Fault::PowerCutOfAll => {
            for machine in all {
                crashes::crash(world, machine, Crash::PowerCut, world.between(0..2 * SECOND_US));
            }
            return;
        }
        Fault::Ambush => return crashes::lay_ambush(world, target),
        Fault::Silence => return conditions::silence(world, target, &others),
        Fault::ClockJump => return conditions::move_clock(world, target),
        Fault::Burst => return,
        Fault::Damage => return damage_databases(world, target, others),
        Fault::NoChecksums => return database::strip_checksums(world, target),
        Fault::Isolation => return isolate(world, target, us).await,
        Fault::Scenario(scenario) => return scenarios::play(world, scenario).await,
        Fault::Partition => {
            let (mut side, mut rest): (Vec<_>, Vec<_>) = all.iter().partition(|_| world.one_in(2));
            if side.len() > rest.len() {
                std::mem::swap(&mut side, &mut rest);
            }
            let effects = links(&side, &rest, LinkFault::Cut);
            (side, effects)
        }
        Fault::BadLinks => {
            let faults = (0..world.between(1..3)).map(|_| bad_links(world, target, others.clone()));
            (vec![target], faults.flatten().collect())
        }
        Fault::SlowDisk => (vec![target], vec![disk(target, slow)]),
        Fault::HangingDisk => (vec![target], vec![disk(target, DiskFault::Hangs)]),
        Fault::FullDisk => (vec![target], vec![disk(target, DiskFault::Full)]),
        Fault::FailingDisk => {
            use DiskOperation::{Name, Read, Sync, Write};
            let fault = DiskFault::Fails(world.pick(&[Name, Read, Sync, Sync, Write]));
            (vec![target], vec![disk(target, fault)])
        }
        Fault::SharedStorage => {
            let fault = world.pick(&[slow, DiskFault::Hangs]);
            (all.clone(), all.iter().map(|machine| disk(*machine, fault)).collect())
        }
        Fault::Pause => (vec![target], vec![Effect::Pause(target)]),
        // It excuses nobody, and may last long.
        Fault::BlockedLog => {
            let effects = all.into_iter().map(Effect::BlockedLog).collect();
            return impose(world, Vec::new(), effects, 4 * us).await;
        }
    };
    impose(world, sick, effects, us).await;
}

fn damage_databases(world: &Rc<World>, target: MachineId, others: Vec<MachineId>) {
    let is_alone = world.one_in(2);
    let also = others.into_iter().filter(|_| !is_alone && world.one_in(2));
    let voters = world.properties.borrow().logs.membership().voters();
    for machine in [target].into_iter().chain(also) {
        // No call makes a learner read all of its database.
        if voters.contains(&machine) || world.settings.has_scrub() {
            world.spawn(database::strike(world.clone(), machine, world.pick(DAMAGES)));
        }
    }
}

/// Mostly short, sometimes long enough for elections and snapshots, and rarely longer than the bound
/// of liveness.
fn duration_us(world: &World) -> u64 {
    let seconds = world.pick(
        &[0..2, 0..2, 0..2, 2..8, 2..8, 2..8, 8..20, 25..40].map(|range| (range.start, range.end)),
    );
    world.between(seconds.0 * SECOND_US..seconds.1 * SECOND_US)
}

fn bad_links(world: &World, target: MachineId, mut others: Vec<MachineId>) -> Vec<Effect> {
    let fault = world.pick(&[
        LinkFault::Cut,
        LinkFault::Firewall,
        LinkFault::Firewall,
        LinkFault::Resets { packets_per_reset: world.between(2..30) },
        LinkFault::Resets { packets_per_reset: world.between(2..30) },
        LinkFault::Slow { us: world.between(0..SECOND_US) },
        LinkFault::Lossy { packets_per_loss: world.between(2..20) },
        LinkFault::LosesLarge { bytes_max: world.pick(&[200, 1400]) },
    ]);
    others.push(CLIENTS);
    let only_some = world.one_in(2);
    others.retain(|_| !only_some || world.one_in(2));
    let mut effects = links(&[target], &others, fault);
    let kept_from = world.pick(&[None, Some(true), Some(false)]);
    effects.retain(|effect| {
        let is_outgoing = matches!(effect, Effect::Link { from, .. } if *from == target);
        kept_from.is_none_or(|kept| kept == is_outgoing)
    });
    effects
}

/// Calls at the beginning of a fault, of which the member keeps many that it cannot commit, and
/// around its end, so that the member lags.
async fn bursts(world: Rc<World>, target: MachineId, fault_us: u64) {
    let size = || world.pick(&[(2, 8), (8, 4), (8, 4), (60, 1)]);
    let (clients, calls) = size();
    clients::burst(&world, world.one_in(2).then_some(target), clients, calls);
    world.sleep(fault_us.saturating_sub(world.between(0..SECOND_US / 2))).await;
    if world.has_faults() && world.one_in(2) {
        let (clients, calls) = size();
        clients::burst(&world, None, clients, calls);
    }
}
