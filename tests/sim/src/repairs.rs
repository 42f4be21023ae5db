//! Repairs: the damage of a database stays in its file, and ends without a person while a good copy
//! exists.
//!
//! A good copy is the intact database of a member that has committed the entries up to the last
//! snapshot of the damaged one, whose log can therefore continue it. Damaged members can commit and
//! release entries before they notice anything, so a run may be left without one. It then ends early.
//!
//! The other properties make no exception for a damaged member, except that it may reject calls, and
//! may end if it has no database to run with.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

use api::etcdserverpb as pb;
use simkernel::MachineId;
use testplatform::MemDisk;

use crate::clients::Channel;
use crate::cluster::{DATABASE, FINDING, Stage, database_inode};
use crate::violation::{Checked, Violation};
use crate::world::World;
use crate::{SECOND_US, liveness, members};

const PAUSE_US: u64 = SECOND_US / 2;

/// A member pauses for up to a minute between two attempts.
const HEALING_US: u64 = 60 * SECOND_US + 2 * liveness::BOUND_US;

/// Checks each file that becomes the database of a member, and notices the end of each damage.
pub(crate) async fn run(world: Rc<World>) {
    let channel = Channel::new(&world);
    let mut checked: BTreeMap<MachineId, Option<u64>> = BTreeMap::new();
    while !world.is_stopping.get() {
        world.sleep(PAUSE_US).await;
        if !world.cluster.borrow().nodes.values().any(|node| node.damage.has_occurred) {
            continue;
        }
        let machines = world.cluster.borrow().supervised();
        for machine in machines {
            let disk = world.cluster.borrow().nodes[&machine].disk.clone();
            let is_hit = world.cluster.borrow().nodes[&machine].damage.is_in(&disk);
            let inode = database_inode(&disk);
            let is_new = checked.insert(machine, inode) != Some(inode);
            let found = if is_hit || is_new { first_damage(&disk) } else { None };
            match found {
                // A misdirected write may have hit a page that a commit was about to use.
                Some(_) if is_hit => world.cluster.borrow_mut().node(machine).damage.begin(None),
                Some(what) => {
                    let what = format!("n{machine} has changed to a damaged database: {what}");
                    world.violate("repairs", what);
                }
                None => end_if_healed(&channel, machine).await,
            }
        }
    }
}

/// Waits until no member is damaged. Returns false if no good copy is left.
pub(crate) async fn heal(channel: &Channel) -> Checked<bool> {
    let world = &channel.world;
    let deadline_us = world.now_us() + HEALING_US;
    let mut hopeless_since_us = world.now_us();
    loop {
        let damaged = damaged(world);
        if damaged.is_empty() {
            return Ok(true);
        }
        if damaged.iter().any(|machine| !good_copies(world, *machine).is_empty()) {
            hopeless_since_us = world.now_us();
        } else if world.now_us() > hopeless_since_us + liveness::BOUND_US {
            world.reach("no good copy is left");
            return Ok(false);
        }
        if world.now_us() > deadline_us {
            let copies: Vec<_> = damaged.iter().map(|of| (of, good_copies(world, *of))).collect();
            let what = format!("these members stay damaged next to good copies: {copies:?}");
            return Err(Violation::new("repairs", what));
        }
        for machine in damaged {
            reveal(channel, machine).await;
        }
        world.sleep(4 * PAUSE_US).await;
    }
}

/// The members from which a damaged one can get a database.
pub(crate) fn good_copies(world: &World, damaged: MachineId) -> Vec<MachineId> {
    let cluster = world.cluster.borrow();
    let logs = &world.properties.borrow().logs;
    let is_good = |machine: &MachineId| {
        let node = &cluster.nodes[machine];
        let is_intact = !node.is_lost && !node.damage.is_pending;
        is_intact && node.stage == Stage::Supervised && logs.continues(damaged, *machine)
    };
    logs.membership().seats.values().map(|seat| seat.machine).filter(is_good).collect()
}

fn damaged(world: &World) -> Vec<MachineId> {
    let cluster = world.cluster.borrow();
    let logs = &world.properties.borrow().logs;
    let is_damaged = |machine: &MachineId| {
        let node = &cluster.nodes[machine];
        node.damage.is_pending && !node.is_lost && node.stage == Stage::Supervised
    };
    logs.membership().seats.values().map(|seat| seat.machine).filter(is_damaged).collect()
}

/// Makes a member meet damage that nothing else would need, unless its scrub is due soon.
async fn reveal(channel: &Channel, machine: MachineId) {
    let world = &channel.world;
    let disk = world.cluster.borrow().nodes[&machine].disk.clone();
    let has_lost_files = world.cluster.borrow().nodes[&machine].damage.may_exit;
    if has_lost_files {
        // A process does not notice that the name of its open file is gone.
        members::signal(world, machine, libc::SIGTERM);
    } else if !world.settings.has_scrub() && !has_finding(&disk) {
        // This reads all buckets, and fails if it finds the damage.
        let _: Result<pb::HashResponse, _> =
            channel.administer(machine, "etcdserverpb.Maintenance/Hash", &()).await;
    }
}

async fn end_if_healed(channel: &Channel, machine: MachineId) {
    let world = &channel.world;
    let seems_healed = || {
        let cluster = world.cluster.borrow();
        let node = &cluster.nodes[&machine];
        node.damage.is_pending
            && !node.damage.may_exit
            && node.started_us.is_some()
            && !has_finding(&node.disk)
            && check(&node.disk).is_some_and(|report| report.damaged_count == 0)
    };
    if !seems_healed() {
        return;
    }
    // A learner serves nothing.
    let is_voter = world.properties.borrow().logs.membership().voters().contains(&machine);
    if (!is_voter || liveness::probe(channel, machine).await.is_ok()) && seems_healed() {
        world.headline(format_args!("the database of n{machine} is intact again"));
        world.reach("damage healed");
        let mut cluster = world.cluster.borrow_mut();
        let node = cluster.node(machine);
        node.damage.is_pending = false;
        node.recovered_us = node.recovered_us.max(world.now_us());
    }
}

fn first_damage(disk: &MemDisk) -> Option<String> {
    let page = check(disk)?.damaged.into_iter().next()?;
    Some(format!("page {}: {}", page.page, page.what))
}

fn check(disk: &MemDisk) -> Option<backend::Report> {
    backend::check_file(&disk.copy(), Path::new(DATABASE)).ok()
}

fn has_finding(disk: &MemDisk) -> bool {
    disk.inode(Path::new(FINDING)).is_ok()
}
