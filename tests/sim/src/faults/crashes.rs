//! The faults that end a process, at a random moment or at one that is worth waiting for.

use std::rc::Rc;

use raftpb::EntryType;
use simkernel::{Ambush, DiskOperation, MachineId};

use super::conditions::isolate;
use crate::cluster::{DATA, SNAP, WAL};
use crate::logs::records::{self, Record};
use crate::world::World;
use crate::{FAULTS_TO_US, SECOND_US, members};

/// After this time Kubernetes kills a process that does not stop.
const GRACE_US: u64 = 30 * SECOND_US;

/// The file of a defragmentation.
const DATABASE_COPY: &str = "/data/member/snap/db.tmp";

const SECTOR_BYTES: u64 = 512;

#[derive(Debug, Clone, Copy)]
pub(super) enum Crash {
    /// SIGKILL: the disk keeps all that was written.
    Kill,
    /// A part of what was not synced is lost.
    PowerCut,
    /// SIGTERM
    Stop,
}

/// Ends the process of a member, which then stays down for this time.
pub(super) fn crash(world: &Rc<World>, machine: MachineId, crash: Crash, us: u64) {
    let mut cluster = world.cluster.borrow_mut();
    let node = cluster.node(machine);
    node.down_until_us = node.down_until_us.max(world.now_us() + us);
    let started_us = node.started_us;
    drop(cluster);
    match crash {
        Crash::Kill => members::signal(world, machine, libc::SIGKILL),
        Crash::PowerCut => members::cut_power(world, machine),
        Crash::Stop if started_us.is_some() => {
            members::signal(world, machine, libc::SIGTERM);
            world.spawn(expect_stop(world.clone(), machine, started_us));
        }
        Crash::Stop => {}
    }
}

/// Most operations are writes and syncs of the log. Those after a change of a name belong to a new
/// segment, a snapshot, a defragmentation or a cache.
pub(super) fn lay_ambush(world: &World, machine: MachineId) {
    let ambush = Ambush {
        prefix: world.pick(&[DATA, WAL, SNAP, SNAP, DATABASE_COPY]),
        from: world.pick(&[None, Some(DiskOperation::Name), Some(DiskOperation::Name)]),
        after: world.between(0..world.pick(&[3, 12, 40])),
    };
    world.kernel.borrow_mut().machine(machine).ambush = Some(ambush);
}

pub(crate) fn on_ambush(world: &Rc<World>, machine: MachineId) {
    if !world.has_faults() {
        return;
    }
    if world.one_in(3) {
        use super::Fault::{FailingDisk, FullDisk, HangingDisk, Isolation};
        let fault = world.pick(&[FailingDisk, FullDisk, HangingDisk, Isolation]);
        let us = super::duration_us(world);
        let world = world.clone();
        world.clone().spawn(async move { super::strike(&world, fault, machine, us).await });
    } else {
        let kind = world.pick(&[Crash::Kill, Crash::PowerCut, Crash::PowerCut]);
        world.headline(format_args!("fault: {kind:?} of n{machine} in an ambush"));
        world.reach("ambush");
        crash(world, machine, kind, world.between(0..3 * SECOND_US));
        // A second crash during the recovery.
        if world.one_in(3) {
            lay_ambush(world, machine);
        }
    }
}

/// Sometimes tears a write of the log that has a membership change: only its first sectors reach the
/// disk, and the member is alone when it starts again.
pub(crate) fn on_write(
    world: &Rc<World>,
    machine: MachineId,
    file: u64,
    offset: u64,
    bytes: &[u8],
) {
    let end = offset + bytes.len() as u64;
    let sectors = offset.div_ceil(SECTOR_BYTES)..end.div_ceil(SECTOR_BYTES);
    let is_late = world.now_us() > super::FAULTS_FROM_US && world.has_faults();
    if sectors.is_empty() || !is_late || !world.kernel.borrow().is_running(machine) {
        return;
    }
    let is_change = |record: &&Record| matches!(record, Record::Entry(entry) if entry.entry_type != i32::from(EntryType::EntryNormal));
    let changes = records::read(bytes).0.iter().filter(is_change).count();
    if changes == 0 || !world.one_in(if changes == 1 { 12 } else { 2 }) {
        return;
    }
    let disk = world.cluster.borrow().nodes[&machine].disk.clone();
    let Some(file) = records::open(&disk, file) else { return };
    let torn_at = world.pick(&[sectors.end - 1, world.between(sectors)]) * SECTOR_BYTES;
    let torn = file.write_all_at(&vec![0; (end - torn_at) as usize], torn_at);
    torn.and_then(|()| file.sync_data()).expect("the disk itself has no faults");
    drop(file);
    world.headline(format_args!("fault: n{machine} tears a write of {changes} membership changes"));
    world.reach("membership change torn");
    crash(world, machine, Crash::PowerCut, world.between(0..SECOND_US));
    let task_world = world.clone();
    world.spawn(async move { isolate(&task_world, machine, 5 * SECOND_US).await });
}

async fn expect_stop(world: Rc<World>, machine: MachineId, started_us: Option<u64>) {
    let began_us = world.now_us();
    world.sleep(GRACE_US).await;
    let cluster = world.cluster.borrow();
    if cluster.nodes[&machine].started_us != started_us {
        return;
    }
    let is_excused = world.now_us() < FAULTS_TO_US + GRACE_US / 2
        && (cluster.conditions.values().any(|condition| condition.sick.contains(&machine))
            || cluster.nodes[&machine].recovered_us > began_us);
    drop(cluster);
    if is_excused {
        members::signal(&world, machine, libc::SIGKILL);
    } else {
        world.violate("exit", format!("n{machine} has not stopped 30 s after SIGTERM"));
    }
}
