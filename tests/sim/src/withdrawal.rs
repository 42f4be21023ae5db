//! Withdrawal: next to a healthy majority, a voter whose disk hangs or whose links fail keeps no
//! Go client waiting. It serves a read, or rejects it so that the client goes elsewhere.
//!
//! Relay: if only its disk is at fault, it serves the writes and reads of any client that stays.

use std::rc::Rc;

use simkernel::{DiskFault, MachineId};

use crate::clients::Channel;
use crate::cluster::{CLIENTS, Effect, LinkFault};
use crate::world::World;
use crate::{SECOND_US, liveness};

/// The time since the last fault, election or membership change before a voter is checked.
const SETTLED_US: u64 = 5 * SECOND_US;

/// The deadline of etcd's clients.
const ANSWER_US: u64 = 5 * SECOND_US;

/// One write may wait for its deadline, if the member notices the fault only through that write.
const RELAY_US: u64 = 15 * SECOND_US;

const PAUSE_US: u64 = SECOND_US;

pub(crate) async fn run(world: Rc<World>) {
    let channel = Channel::of_kind(&world, true);
    while world.has_faults() {
        world.sleep(PAUSE_US).await;
        let Some(machine) = only_sick_voter(&world) else { continue };
        let began_us = world.now_us();
        let headline_us = world.trace.borrow().last_headline_us();
        let reply = liveness::read(&channel, machine).await;
        let took_us = world.now_us() - began_us;
        if world.trace.borrow().last_headline_us() != headline_us {
            continue;
        }
        world.reach("withdrawal checked");
        if took_us > ANSWER_US {
            let what = format!("n{machine} alone is sick, and needs {took_us} us for {reply:?}");
            world.violate("withdrawal", what);
        }
    }
}

pub(crate) async fn check_relay(world: Rc<World>) {
    let channel = Channel::of_kind(&world, false);
    // The voter that has failed every probe since then, and the headline before the first one.
    let mut failing: Option<(MachineId, u64, u64)> = None;
    while world.has_faults() {
        world.sleep(PAUSE_US).await;
        let is_of_disk = |effect| matches!(effect, Effect::Disk { .. });
        let machine =
            only_sick_voter(&world).filter(|_| world.cluster.borrow().effects().all(is_of_disk));
        let Some(machine) = machine else { continue };
        let began_us = world.now_us();
        let headline_us = world.trace.borrow().last_headline_us();
        let reply = liveness::probe(&channel, machine).await;
        if !reply.as_ref().is_err_and(|error| error.code() == api::Code::Unavailable) {
            world.reach("relay checked");
            failing = None;
            continue;
        }
        failing.take_if(|(other, _, before_us)| (*other, *before_us) != (machine, headline_us));
        let (_, since_us, _) = *failing.get_or_insert((machine, began_us, headline_us));
        if began_us - since_us > RELAY_US && world.trace.borrow().last_headline_us() == headline_us
        {
            let what =
                format!("only the disk of n{machine} is sick, but its client gets {reply:?}");
            world.violate("relay", what);
        }
    }
}

/// The voter with the only fault, if its process runs and clients reach it.
fn only_sick_voter(world: &World) -> Option<MachineId> {
    let cluster = world.cluster.borrow();
    let settled_us = world.now_us().checked_sub(SETTLED_US)?;
    let mut conditions = cluster.conditions.values();
    let condition = conditions.next().filter(|_| conditions.next().is_none())?;
    let [machine] = condition.sick[..] else { return None };
    let node = &cluster.nodes[&machine];
    let has_started = node.started_us? < node.served_us[0] && node.recovered_us < settled_us;
    let voters = world.properties.borrow().logs.membership().voters();
    let is_healthy = |voter| cluster.healthy_since_us(voter).is_some_and(|us| us < settled_us);
    let healthy = voters.iter().filter(|voter| is_healthy(**voter)).count();
    let is_checked = world.trace.borrow().last_headline_us() < settled_us
        && condition.effects.iter().all(is_gray)
        && has_started
        && !node.is_lost
        && !node.damage.is_pending
        && node.signal.is_none()
        && voters.contains(&machine)
        && voters.len() >= 3
        && healthy == voters.len() - 1;
    is_checked.then_some(machine)
}

fn is_gray(effect: &Effect) -> bool {
    match *effect {
        Effect::Disk { fault, .. } => matches!(fault, DiskFault::Hangs | DiskFault::Slow { .. }),
        Effect::Link { from, to, fault } => {
            from != CLIENTS
                && to != CLIENTS
                && matches!(fault, LinkFault::Cut | LinkFault::LosesLarge { bytes_max: 1000.. })
        }
        Effect::Pause(_) | Effect::BlockedLog(_) => false,
    }
}
