//! Liveness: while a majority of the voters is healthy, it serves reads and writes within a bound,
//! whatever the others do. If the others are all down, each healthy voter does.
//!
//! A voter with a damaged database need not serve, but counts for the majority next to a healthy good
//! copy.

use std::rc::Rc;

use api::etcdserverpb::request_op::Request as Op;
use bytes::Bytes;
use futures::future::join_all;
use simkernel::MachineId;

use crate::calls::{Reply, Request};
use crate::clients::Channel;
use crate::world::World;
use crate::{SECOND_US, repairs, workloads};

/// A leader that cannot apply entries is replaced after 5 to 15 election timeouts, and a silent
/// connection after 5 seconds.
pub(crate) const BOUND_US: u64 = 25 * SECOND_US;

/// A member that has not served the workloads for this long is probed.
const PROBE_AFTER_US: u64 = 8 * SECOND_US;

const PAUSE_US: u64 = SECOND_US;

/// No workload uses it.
const KEY: Bytes = Bytes::from_static(b"absent");

pub(crate) async fn run(world: Rc<World>) {
    let channel = Channel::new(&world);
    let mut no_majority_us = None;
    while !world.is_stopping.get() {
        world.sleep(PAUSE_US).await;
        let now_us = world.now_us();
        let healthy = healthy_voters(&world);
        let is_due = |voter: &&Voter| voter.served_us.iter().any(|us| us + PROBE_AFTER_US < now_us);
        let probes = healthy.iter().filter(is_due).map(async |voter| {
            // The channel records a success.
            let _ = probe(&channel, voter.machine).await;
        });
        join_all(probes).await;
        // The removal of a sick voter can make the healthy ones a majority, which `check` would take
        // to be as old as their health.
        if !has_healthy_majority(&world) {
            no_majority_us = Some(world.now_us());
        }
        if no_majority_us.is_none_or(|us| us + BOUND_US <= world.now_us()) {
            check(&world);
        }
    }
}

fn has_healthy_majority(world: &World) -> bool {
    let is_healthy = |machine| counts_since_us(world, machine).is_some();
    let memberships = world.properties.borrow().logs.possible_memberships();
    memberships.iter().all(|membership| membership.has_quorum(is_healthy))
}

/// Since when a voter counts for a healthy majority.
fn counts_since_us(world: &World, machine: MachineId) -> Option<u64> {
    let cluster = world.cluster.borrow();
    let voting_us = cluster.voting_since_us(machine)?;
    if !cluster.nodes[&machine].damage.is_pending {
        return Some(voting_us);
    }
    let copies = repairs::good_copies(world, machine).into_iter();
    Some(copies.filter_map(|copy| cluster.healthy_since_us(copy)).min()?.max(voting_us))
}

/// Makes a write that changes nothing and needs no space, and a linearizable read.
pub(crate) async fn probe(channel: &Channel, machine: MachineId) -> Reply {
    channel.call_as_root(machine, Request::Kv(workloads::delete(KEY, Bytes::new(), false))).await?;
    read(channel, machine).await
}

/// Makes a linearizable read with a small response.
pub(crate) async fn read(channel: &Channel, machine: MachineId) -> Reply {
    let read = Op::RequestRange(workloads::range(KEY, Bytes::new()));
    channel.call_as_root(machine, Request::Kv(read)).await
}

struct Voter {
    machine: MachineId,
    healthy_since_us: u64,
    served_us: [u64; 2],
}

fn healthy_voters(world: &World) -> Vec<Voter> {
    let cluster = world.cluster.borrow();
    let voters = world.properties.borrow().logs.membership().voters().into_iter();
    let healthy = voters.filter_map(|machine| {
        let healthy_since_us = cluster.healthy_since_us(machine)?;
        Some(Voter { machine, healthy_since_us, served_us: cluster.nodes[&machine].served_us })
    });
    healthy.collect()
}

fn check(world: &World) {
    let Some(since_us) = world.now_us().checked_sub(BOUND_US) else { return };
    let cluster = world.cluster.borrow();
    let is_healthy = |machine| cluster.healthy_since_us(machine).is_some_and(|us| us <= since_us);
    let memberships = world.properties.borrow().logs.possible_memberships();
    let counts = |machine| counts_since_us(world, machine).is_some_and(|us| us <= since_us);
    if memberships.is_empty() || !memberships.iter().all(|membership| membership.has_quorum(counts))
    {
        return;
    }
    if memberships[0].voters().into_iter().any(|voter| cluster.healthy_since_us(voter).is_none()) {
        world.reach("liveness checked next to a sick voter");
    }
    let is_settled = |machine: &MachineId| {
        let node = &cluster.nodes[machine];
        is_healthy(*machine) || (node.started_us.is_none() && node.ended_us <= since_us)
    };
    let each_must_serve = cluster.nodes.keys().all(is_settled);
    let mut voters = healthy_voters(world);
    // The others may do the work of a healthy majority, if they are only a little sick.
    let any_served =
        |kind: usize| cluster.nodes.values().any(|node| node.served_us[kind] > since_us);
    voters.retain(|voter| voter.healthy_since_us <= since_us);
    for (kind, name) in ["reads", "writes"].into_iter().enumerate() {
        let is_stuck = |voter: &&Voter| {
            voter.served_us[kind] <= since_us && (each_must_serve || !any_served(kind))
        };
        if let Some(Voter { machine, .. }) = voters.iter().find(is_stuck) {
            let seconds = BOUND_US / SECOND_US;
            let what = format!(
                "n{machine} and a majority are healthy, but it has served no {name} for {seconds} s"
            );
            world.violate("liveness", what);
        }
    }
}
