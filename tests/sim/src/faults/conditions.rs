//! The faults that last: sets the machines and the links according to all of them.

use simkernel::{Link, MachineId};

use crate::cluster::{CLIENTS, Condition, Effect, LinkFault};
use crate::world::World;
use crate::{FAULTS_TO_US, SECOND_US};

/// The pipe of a log that nobody reads takes at most this much more.
const PIPE_BYTES: u64 = 4 << 10;

/// A leader waits this long for a silent connection with a snapshot.
const SILENCE_US: u64 = 15 * SECOND_US;

/// Lets effects last for this time, but not beyond the end of the faults.
pub(super) async fn impose(world: &World, sick: Vec<MachineId>, effects: Vec<Effect>, us: u64) {
    if !world.has_faults() {
        return;
    }
    world.headline(format_args!("  begins: {effects:?}"));
    let number = world.properties.borrow_mut().new_number();
    world.cluster.borrow_mut().conditions.insert(number, Condition { sick, effects });
    apply(world);
    world.sleep(us.min(FAULTS_TO_US - world.now_us())).await;
    let mut cluster = world.cluster.borrow_mut();
    let condition = cluster.conditions.remove(&number).expect("only this task removes it");
    for machine in condition.sick {
        let recovered_us = &mut cluster.node(machine).recovered_us;
        *recovered_us = world.now_us().max(*recovered_us);
    }
    drop(cluster);
    world.headline(format_args!("  ends: {:?}", condition.effects));
    apply(world);
}

/// The members except this one.
pub(super) fn others(world: &World, machine: MachineId) -> Vec<MachineId> {
    let mut others = world.cluster.borrow().supervised();
    others.retain(|other| *other != machine);
    others
}

/// Cuts all links of a member to its peers.
pub(super) async fn isolate(world: &World, machine: MachineId, us: u64) {
    let cut = links(&[machine], &others(world, machine), LinkFault::Cut);
    impose(world, vec![machine], cut, us).await;
}

/// Both directions of the links between two groups.
pub(super) fn links(side: &[MachineId], others: &[MachineId], fault: LinkFault) -> Vec<Effect> {
    let pairs = side.iter().flat_map(|first| others.iter().map(move |second| (*first, *second)));
    let directions = pairs.flat_map(|(first, second)| [(first, second), (second, first)]);
    directions.map(|(from, to)| Effect::Link { from, to, fault }).collect()
}

pub(super) fn silence(world: &World, machine: MachineId, others: &[MachineId]) {
    for other in others.iter().chain([&CLIENTS]).filter(|_| !world.one_in(4)) {
        world.kernel.borrow_mut().silence(machine, *other);
    }
    world.cluster.borrow_mut().node(machine).recovered_us = world.now_us() + SILENCE_US;
}

/// Sets the wall clock of a machine forward or back.
pub(super) fn move_clock(world: &World, machine: MachineId) {
    let jump_ns = world.between(0..world.pick(&[2, 3600, 86_400 * 400]) * SECOND_US) as i64 * 1000;
    let jump_ns = if world.one_in(2) { jump_ns } else { -jump_ns };
    let mut kernel = world.kernel.borrow_mut();
    let clock = &mut kernel.machine(machine).clock;
    clock.wall_ns = clock.wall_ns.saturating_add_signed(jump_ns);
}

fn apply(world: &World) {
    let mut cluster = world.cluster.borrow_mut();
    let mut kernel = world.kernel.borrow_mut();
    let machines: Vec<MachineId> = cluster.nodes.keys().copied().collect();
    let usual = Link { delay_ns: world.settings.delay_us * 1000, ..Link::default() };
    for id in machines.iter().copied() {
        for other in CLIENTS..id {
            *kernel.link(id, other) = usual;
            *kernel.link(other, id) = usual;
        }
        let has_disk_errors = cluster.has_disk_errors(id);
        cluster.node(id).has_disk_errors |= has_disk_errors;
        let is_blocked = |effect| matches!(effect, Effect::BlockedLog(machine) if machine == id);
        let machine = kernel.machine(id);
        machine.disk_faults.clear();
        machine.is_paused = false;
        let room = machine.log_room.unwrap_or_else(|| world.between(0..PIPE_BYTES));
        machine.log_room = cluster.effects().any(is_blocked).then_some(room);
    }
    for effect in cluster.effects() {
        match effect {
            Effect::Link { from, to, fault } => {
                let link = kernel.link(from, to);
                match fault {
                    LinkFault::Cut => link.packets_per_loss = 1,
                    LinkFault::Lossy { .. } if link.packets_per_loss == 1 => {}
                    LinkFault::Lossy { packets_per_loss } => {
                        link.packets_per_loss = packets_per_loss
                    }
                    LinkFault::Resets { packets_per_reset } => {
                        link.packets_per_reset = packets_per_reset
                    }
                    LinkFault::Firewall => link.blocks_dialling = true,
                    LinkFault::Slow { us } => link.delay_ns += us * 1000,
                    LinkFault::LosesLarge { bytes_max } => link.packet_bytes_max = bytes_max,
                }
            }
            Effect::Disk { machine, prefix, fault } => {
                kernel.machine(machine).disk_faults.push((prefix, fault));
            }
            Effect::Pause(machine) => kernel.machine(machine).is_paused = true,
            Effect::BlockedLog(_) => {}
        }
    }
}
