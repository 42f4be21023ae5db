//! Combinations of faults and calls that are known to be hard, and that chance would rarely produce.
//! The other faults go on meanwhile.

use std::rc::Rc;

use futures::future::join;
use simkernel::{DiskFault, MachineId};

use super::conditions::{impose, isolate, others};
use super::crashes::{self, Crash};
use crate::cluster::{Effect, LinkFault, SNAP};
use crate::world::World;
use crate::{MILLISECOND_US, SECOND_US, clients};

#[derive(Debug, Clone, Copy)]
pub(super) enum Scenario {
    /// The leader is cut off, and gets more writes than the others commit meanwhile. It then receives
    /// a snapshot that ends inside its own log, and may restart with both.
    LongTail,
    /// The leader is paused until another one is elected, and gets calls before it can learn that.
    DeposedLeader,
    /// A follower is cut off during several membership changes, and then receives them at once.
    MissedChanges,
    /// The peers of a follower cannot open their streams to it, so it posts each message, on
    /// connections that break.
    OnlyPosts,
    /// No member can write its database while clients go on writing, so no leader finds a successor.
    NoDatabase,
    /// Watchers of a follower do not read until its memory for clients is used up.
    SleepingWatchers,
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
        Scenario::MissedChanges => {
            let us = world.between(2 * SECOND_US..5 * SECOND_US);
            world.cluster.borrow_mut().hurries_until_us = world.now_us() + us;
            isolate(world, follower, us).await;
        }
        Scenario::NoDatabase => hang_databases(world).await,
        Scenario::SleepingWatchers => clients::oversleep(world, follower).await,
        Scenario::OnlyPosts => only_posts(world, follower).await,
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
