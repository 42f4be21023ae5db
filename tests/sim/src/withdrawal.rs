//! Withdrawal: next to a healthy majority, a voter whose disk hangs or whose links fail keeps no
//! client waiting. It serves a read, or rejects it so that the client goes elsewhere.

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

const PAUSE_US: u64 = SECOND_US;

pub(crate) async fn run(world: Rc<World>) {
    let channel = Channel::new(&world);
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
