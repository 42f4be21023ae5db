//! Combinations of faults and calls that are known to be hard, and that chance would rarely produce.
//! The other faults go on meanwhile.

use std::rc::Rc;

use clap::ValueEnum as _;
use futures::future::{join, join_all};
use simkernel::{DiskFault, MachineId};

use super::conditions::{impose, isolate, links, others};
use super::crashes::{self, Crash};
use super::database::{self, DAMAGES, Damage};
use super::{Fault, strike};
use crate::cluster::{DATA, Effect, LinkFault, SNAP, Stage, WAL};
use crate::world::World;
use crate::{MILLISECOND_US, SECOND_US, clients, liveness, members};

/// A fault of this length violates liveness, unless the cluster gets around it.
const BEYOND_BOUND_US: u64 = liveness::BOUND_US + 10 * SECOND_US;

/// A sequence of faults and calls.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum Scenario {
    /// The leader is cut off, and gets more writes than the others commit meanwhile. It then receives
    /// a snapshot that ends inside its own log, and may restart with both.
    LongTail,
    /// The leader is paused until another one is elected, and gets calls before it can learn that.
    DeposedLeader,
    /// The leader acknowledges writes whose commit index reaches no follower. These elect a successor
    /// while reads wait for one, and their slow logs delay its first commit.
    UnknownCommit,
    /// A follower is cut off during several membership changes, and then receives them at once.
    MissedChanges,
    /// The peers of a follower cannot open their streams to it, so it posts each message, on
    /// connections that break.
    OnlyPosts,
    /// No member can write its database while clients go on writing, so no leader finds a successor.
    NoDatabase,
    /// Watchers of a follower do not read until its memory for clients is used up.
    SleepingWatchers,
    /// The disk of the leader hangs while it cannot replicate to a follower: that one needs old entries
    /// from the disk, or their link is cut.
    HungLeader,
    /// The leader alone has faults of its links or its disk, for longer than the bound of liveness.
    SickLeader,
    /// The large packets of the leader are lost, so that its heartbeats arrive, but not its entries.
    /// It may restart before it has noticed that.
    OnlyHeartbeats,
    /// A follower is killed while it writes, and restarts alone from files that it has not synced.
    /// Then the power fails.
    SecondCrash,
    /// The databases of all voters but one are damaged at once, each in its own way.
    TwoDamaged,
    /// One voter is gone for good, and the database of another one is damaged.
    DamagedAndLost,
    /// The database of the leader is damaged just before a follower needs it as a snapshot.
    DamagedLeader,
    /// The applier or the committer of a voter meets damage while the membership changes.
    DamageDuringChanges,
}

impl Scenario {
    /// The argument of `sim` that selects it.
    pub fn argument(self) -> String {
        let value = self.to_possible_value().expect("no scenario is hidden");
        format!("--scenario={}", value.get_name())
    }

    /// Those that test liveness need a healthy majority without the leader, and those that take
    /// two copies need a third.
    pub(super) fn can_begin(self, world: &World) -> bool {
        if matches!(self, Scenario::TwoDamaged | Scenario::DamagedAndLost) {
            return !world.cluster.borrow().nodes.values().any(|node| {
                node.stage == Stage::Supervised && (node.damage.is_pending || node.is_lost)
            });
        }
        if !matches!(self, Scenario::HungLeader | Scenario::SickLeader | Scenario::OnlyHeartbeats) {
            return true;
        }
        let voters = world.properties.borrow().logs.membership().voters();
        voters.len() >= 3 && world.cluster.borrow().conditions.is_empty()
    }
}

pub(super) async fn play(world: &Rc<World>, scenario: Scenario) {
    let Some(leader) = world.cluster.borrow().leader else { return };
    let followers = others(world, leader);
    if followers.is_empty() {
        return;
    }
    let follower = world.pick(&followers);
    match scenario {
        Scenario::LongTail => long_tail(world, leader).await,
        Scenario::DeposedLeader => depose(world, leader).await,
        Scenario::UnknownCommit => hide_commit(world, leader, followers).await,
        Scenario::MissedChanges => {
            let us = world.between(2 * SECOND_US..5 * SECOND_US);
            world.cluster.borrow_mut().hurries_until_us = world.now_us() + us;
            isolate(world, follower, us).await;
        }
        Scenario::NoDatabase => hang_databases(world).await,
        Scenario::SleepingWatchers => clients::oversleep(world, follower).await,
        Scenario::OnlyPosts => only_posts(world, follower).await,
        Scenario::HungLeader => hang_leader(world, leader, follower).await,
        Scenario::SickLeader => sicken(world, leader).await,
        Scenario::OnlyHeartbeats => only_heartbeats(world, leader, follower).await,
        Scenario::SecondCrash => crash_twice(world, leader, follower).await,
        Scenario::TwoDamaged => damage_all_but_one(world),
        Scenario::DamagedAndLost => damage_and_lose(world),
        Scenario::DamagedLeader => damage_leader(world, leader, follower).await,
        Scenario::DamageDuringChanges => damage_during_changes(world).await,
    }
}

async fn long_tail(world: &Rc<World>, leader: MachineId) {
    let writes = async {
        world.sleep(MILLISECOND_US).await;
        clients::burst(world, Some(leader), 200, 1);
        world.sleep(3 * SECOND_US).await;
        clients::burst(world, None, 8, 8);
    };
    join(isolate(world, leader, 4 * SECOND_US), writes).await;
    world.sleep(world.between(0..3 * SECOND_US)).await;
    if world.has_faults() && world.one_in(2) {
        crashes::crash(world, leader, Crash::Kill, world.between(0..SECOND_US));
    }
}

async fn depose(world: &Rc<World>, leader: MachineId) {
    let us = world.between(2 * SECOND_US..7 * SECOND_US);
    clients::renew_once(world, leader, us..us + SECOND_US);
    world.sleep(300 * MILLISECOND_US).await;
    let pause = async {
        impose(world, vec![leader], vec![Effect::Pause(leader)], us).await;
        clients::burst(world, Some(leader), 8, 1);
    };
    join(pause, isolate(world, leader, us + SECOND_US)).await;
}

async fn hide_commit(world: &Rc<World>, leader: MachineId, followers: Vec<MachineId>) {
    let us = 5 * SECOND_US;
    let fault = DiskFault::Slow { ns: 100 * MILLISECOND_US * 1000 };
    let slow = followers.iter().map(|&machine| Effect::Disk { machine, prefix: WAL, fault });
    let cut = followers.iter().map(|&to| Effect::Link { from: leader, to, fault: LinkFault::Cut });
    let calls = async {
        clients::burst(world, Some(leader), 8, 1);
        // The entries have arrived by then, and their acknowledgements still get out.
        world.sleep(50 * MILLISECOND_US).await;
        let reads = async {
            world.sleep(SECOND_US / 2).await;
            for &follower in &followers {
                clients::burst(world, Some(follower), 8, 1);
            }
        };
        join(impose(world, vec![leader], cut.collect(), us), reads).await;
    };
    join(impose(world, followers.clone(), slow.collect(), us), calls).await;
}

async fn hang_databases(world: &Rc<World>) {
    let all = world.cluster.borrow().supervised();
    let hangs = |machine| Effect::Disk { machine, prefix: SNAP, fault: DiskFault::Hangs };
    let effects = all.iter().copied().map(hangs).collect();
    let writes = async { clients::burst(world, None, 8, 12) };
    join(impose(world, all, effects, 35 * SECOND_US), writes).await;
}

async fn only_posts(world: &Rc<World>, follower: MachineId) {
    let resets = LinkFault::Resets { packets_per_reset: world.between(3..12) };
    let effects = others(world, follower).into_iter().flat_map(|peer| {
        [
            Effect::Link { from: peer, to: follower, fault: LinkFault::Firewall },
            Effect::Link { from: follower, to: peer, fault: resets },
        ]
    });
    let writes = async {
        // The streams have timed out by then.
        world.sleep(6 * SECOND_US).await;
        clients::burst(world, Some(follower), 4, 8);
    };
    join(impose(world, vec![follower], effects.collect(), 9 * SECOND_US), writes).await;
}

async fn hang_leader(world: &Rc<World>, leader: MachineId, follower: MachineId) {
    let prefix = world.pick(&[DATA, DATA, WAL, SNAP]);
    let mut effects = vec![Effect::Disk { machine: leader, prefix, fault: DiskFault::Hangs }];
    if world.one_in(2) {
        let unreachable = world.pick(&others(world, leader));
        effects.extend(links(&[leader], &[unreachable], LinkFault::Cut));
    }
    leave_behind(world, leader, follower).await;
    impose(world, vec![leader], effects, BEYOND_BOUND_US).await;
}

async fn sicken(world: &Rc<World>, leader: MachineId) {
    use Fault::{BadLinks, FailingDisk, FullDisk, HangingDisk, SlowDisk};
    let kinds =
        [BadLinks, BadLinks, BadLinks, BadLinks, FailingDisk, FullDisk, HangingDisk, SlowDisk];
    let faults = (0..world.between(1..3))
        .map(|_| Box::pin(strike(world, world.pick(&kinds), leader, BEYOND_BOUND_US)));
    join_all(faults).await;
}

async fn only_heartbeats(world: &Rc<World>, leader: MachineId, follower: MachineId) {
    if world.one_in(2) {
        leave_behind(world, leader, follower).await;
    }
    let fault = LinkFault::LosesLarge { bytes_max: world.pick(&[400, 1400]) };
    let effects =
        others(world, leader).into_iter().map(|to| Effect::Link { from: leader, to, fault });
    let meanwhile = async {
        clients::burst(world, Some(leader), 8, 4);
        world.sleep(world.between(6 * SECOND_US..14 * SECOND_US)).await;
        if world.has_faults() && world.one_in(2) {
            crashes::crash(world, leader, world.pick(&[Crash::Kill, Crash::Stop]), 0);
        }
    };
    join(impose(world, vec![leader], effects.collect(), BEYOND_BOUND_US), meanwhile).await;
}

async fn crash_twice(world: &Rc<World>, leader: MachineId, follower: MachineId) {
    clients::burst(world, Some(leader), 30, 1);
    // Most of the time of a slow disk passes between a write and the end of its sync.
    let sync_us = 300 * MILLISECOND_US;
    let fault = DiskFault::Slow { ns: sync_us * 1000 };
    let slow = Effect::Disk { machine: follower, prefix: world.pick(&[SNAP, SNAP, WAL]), fault };
    impose(world, vec![follower], vec![slow], world.between(1..3 * sync_us)).await;
    if !world.has_faults() {
        return;
    }
    crashes::crash(world, follower, Crash::Kill, 0);
    // New entries would make it sync everything.
    let us = world.between(1..world.pick(&[30 * MILLISECOND_US, 3 * SECOND_US]));
    isolate(world, follower, us).await;
    if world.has_faults() {
        crashes::crash(world, follower, Crash::PowerCut, 0);
    }
}

fn damage_all_but_one(world: &Rc<World>) {
    for machine in shuffled_voters(world).into_iter().skip(1) {
        world.spawn(database::strike(world.clone(), machine, world.pick(DAMAGES)));
    }
}

fn damage_and_lose(world: &Rc<World>) {
    let [lost, damaged, ..] = shuffled_voters(world)[..] else { return };
    let mut cluster = world.cluster.borrow_mut();
    if !std::mem::take(&mut cluster.may_lose_voter) {
        return;
    }
    world.headline(format_args!("fault: n{lost} is gone"));
    let node = cluster.node(lost);
    node.is_lost = true;
    node.stage = Stage::Retired;
    drop(cluster);
    members::cut_power(world, lost);
    world.spawn(database::strike(world.clone(), damaged, world.pick(DAMAGES)));
}

async fn damage_leader(world: &Rc<World>, leader: MachineId, follower: MachineId) {
    leave_behind(world, leader, follower).await;
    let damage = world.pick(&[Damage::Bit, Damage::OldRecords, Damage::ZeroedSector]);
    database::inflict(world, leader, damage, None);
}

async fn damage_during_changes(world: &Rc<World>) {
    let us = world.between(3 * SECOND_US..8 * SECOND_US);
    world.cluster.borrow_mut().hurries_until_us = world.now_us() + us;
    world.sleep(world.between(0..2 * SECOND_US)).await;
    let Some(&machine) = shuffled_voters(world).first() else { return };
    database::inflict(world, machine, world.pick(&[Damage::EveryLeaf, Damage::OldRecords]), None);
    clients::burst(world, None, 8, 4);
}

fn shuffled_voters(world: &World) -> Vec<MachineId> {
    let mut voters = world.properties.borrow().logs.membership().voters();
    voters.sort_by_cached_key(|_| world.between(0..u64::MAX));
    voters
}

/// Afterwards the follower needs old entries, or a snapshot.
async fn leave_behind(world: &Rc<World>, leader: MachineId, follower: MachineId) {
    let writes = async {
        // The streams have timed out by then, and do not deliver these entries later.
        world.sleep(6 * SECOND_US).await;
        clients::burst(world, Some(leader), 8, 8);
    };
    join(isolate(world, follower, 8 * SECOND_US), writes).await;
}
