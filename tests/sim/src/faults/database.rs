//! The faults of the database, from which a member must recover by itself; see [`crate::repairs`].
//!
//! Each changes the disk and the member's mapping at once, as if no page were cached.

use std::ops::Range;
use std::path::Path;
use std::rc::Rc;

use platform::Disk as _;
use simkernel::MachineId;

use super::crashes::{Crash, crash};
use super::pages::{File, PAGE_BYTES, Page, ROOT_SUM};
use crate::cluster::{DATABASE, FINDING, INDEX_CACHE, SCRUB_PLACE, SNAP};
use crate::world::World;
use crate::{MILLISECOND_US, SECOND_US, clients, repairs};

const SECTOR_BYTES: usize = 512;

#[derive(Debug, Clone, Copy)]
pub(super) enum Damage {
    /// In any used byte of any page.
    Bit,
    /// A bit in many keys and values of the older leaves, which reads need sooner than commits do.
    OldRecords,
    /// A bit in a key or a value of each leaf, so that the next commit needs one.
    EveryLeaf,
    ZeroedSector,
    /// A page or a sector lands elsewhere, and its place keeps the old content.
    MisdirectedWrite,
    /// The database, its folder, or a file that is only a cache or a note.
    Deletion,
}

pub(super) const DAMAGES: &[Damage] = &[
    Damage::Bit,
    Damage::Bit,
    Damage::OldRecords,
    Damage::OldRecords,
    Damage::EveryLeaf,
    Damage::ZeroedSector,
    Damage::MisdirectedWrite,
    Damage::MisdirectedWrite,
    Damage::Deletion,
    Damage::Deletion,
];

/// New bytes for a file, with their offset.
type Patch = (usize, Vec<u8>);

/// Damages a member that runs, or stops it first. Calls may follow, before it has noticed anything.
pub(super) async fn strike(world: Rc<World>, machine: MachineId, damage: Damage) {
    let earlier = read(&world, machine);
    if matches!(damage, Damage::MisdirectedWrite) {
        world.sleep(world.between(0..world.pick(&[1, 5]) * SECOND_US)).await;
    }
    if world.has_faults() && world.one_in(4) {
        let kind = world.pick(&[Crash::Kill, Crash::PowerCut, Crash::Stop]);
        crash(&world, machine, kind, world.between(SECOND_US..2 * SECOND_US));
        world.sleep(world.between(0..SECOND_US)).await;
    } else if world.one_in(2) {
        clients::burst(&world, Some(machine), 8, 4);
    }
    inflict(&world, machine, damage, earlier);
    if world.one_in(4) {
        // Perhaps during the repair.
        world.sleep(world.between(0..3 * SECOND_US)).await;
        if world.has_faults() {
            let kind = world.pick(&[Crash::Kill, Crash::PowerCut]);
            crash(&world, machine, kind, world.between(0..500 * MILLISECOND_US));
        }
    }
}

/// Damages a member now. A misdirected write needs the file as it was `earlier`.
pub(super) fn inflict(
    world: &Rc<World>,
    machine: MachineId,
    damage: Damage,
    earlier: Option<File>,
) {
    let Some(mut file) = read(world, machine).filter(|_| world.has_faults()) else { return };
    // Without a good copy the rest of the run would test nothing, so such damage is rare and ends.
    let voters = world.properties.borrow().logs.membership().voters();
    let copies = repairs::good_copies(world, machine);
    let is_last = !copies.iter().any(|copy| *copy != machine && voters.contains(copy));
    if is_last && (matches!(damage, Damage::Deletion) || (voters.len() > 1 && !world.one_in(8))) {
        return;
    }
    let pages = file.pages();
    let leaves: Vec<&Page> = pages.iter().filter(|page| !page.records.is_empty()).collect();
    let patches: Vec<Patch> = match damage {
        Damage::Deletion => return delete(world, machine),
        Damage::Bit => vec![flip(world, &file, any_used(world, &pages))],
        Damage::OldRecords => {
            let older = leaves.iter().rev().skip(1).flat_map(|leaf| &leaf.records);
            let chosen = older.filter(|_| world.one_in(2));
            chosen.map(|record| flip(world, &file, record.clone())).collect()
        }
        Damage::EveryLeaf => {
            let chosen = leaves.iter().filter_map(|leaf| any(world, &leaf.records));
            chosen.map(|record| flip(world, &file, record.clone())).collect()
        }
        Damage::ZeroedSector => {
            let sector = any_offset(world, any_used(world, &pages)) / SECTOR_BYTES * SECTOR_BYTES;
            vec![(sector, vec![0; SECTOR_BYTES])]
        }
        Damage::MisdirectedWrite => misdirect(world, &file, &pages, earlier).unwrap_or_default(),
    };
    if patches.is_empty() {
        return;
    }
    let offsets: Vec<usize> = patches.iter().map(|(offset, _)| *offset).take(8).collect();
    world.headline(format_args!("fault: {damage:?} in the database of n{machine} at {offsets:?}"));
    world.reach("database damaged");
    world.counters.borrow_mut().faults += 1;
    {
        let mut cluster = world.cluster.borrow_mut();
        let damage = &mut cluster.node(machine).damage;
        // A start that has just repaired the file exits if it is damaged again, and the next one repairs it.
        damage.may_exit |= damage.is_repaired && damage.is_pending;
        damage.begin(Some(file.inode));
    }
    let undo: Vec<Patch> =
        patches.iter().map(|patch| apply(world, machine, &mut file, patch)).collect();
    if matches!(damage, Damage::OldRecords) && world.one_in(2) {
        clients::read_between_puts(world, machine);
    }
    if is_last || world.one_in(8) {
        world.spawn(revert(world.clone(), machine, file, undo));
    }
}

/// Cuts the power of a member, and removes all checksums from its database, as if etcd had written it.
pub(super) fn strip_checksums(world: &Rc<World>, machine: MachineId) {
    crash(world, machine, Crash::PowerCut, world.between(0..SECOND_US));
    let Some(mut file) = read(world, machine) else { return };
    world.headline(format_args!("the database of n{machine} loses its checksums"));
    let metas = [0, PAGE_BYTES].map(|meta| meta + ROOT_SUM.start..meta + ROOT_SUM.end);
    for sums in file.pages().into_iter().map(|page| page.trailer).chain(metas) {
        apply(world, machine, &mut file, &(sums.start, vec![0; sums.len()]));
    }
}

/// Flips a bit in each occurrence of these bytes.
pub(super) fn change(world: &World, machine: MachineId, wanted: &[u8]) {
    let Some(mut file) = read(world, machine) else { return };
    for offset in 0..file.bytes.len() {
        if file.bytes[offset..].starts_with(wanted) {
            apply(world, machine, &mut file, &(offset, vec![wanted[0] ^ 1]));
        }
    }
}

fn read(world: &World, machine: MachineId) -> Option<File> {
    File::read(&world.cluster.borrow().nodes[&machine].disk)
}

fn delete(world: &World, machine: MachineId) {
    let name = world.pick(&[DATABASE, DATABASE, SNAP, SNAP, INDEX_CACHE, SCRUB_PLACE, FINDING]);
    let path = Path::new(name);
    let mut cluster = world.cluster.borrow_mut();
    let node = cluster.node(machine);
    let removed =
        if name == SNAP { node.disk.remove_dir_all(path) } else { node.disk.remove_file(path) };
    let folder = path.parent().expect("it is in the data directory");
    if removed.and_then(|()| node.disk.sync_dir(folder)).is_err() {
        return;
    }
    world.headline(format_args!("fault: {name} of n{machine} is deleted"));
    world.reach("file deleted");
    world.counters.borrow_mut().faults += 1;
    if [DATABASE, SNAP].contains(&name) {
        node.damage.begin(None);
        node.damage.may_exit = true;
    }
}

/// Takes back one write since `earlier`, and repeats it in the wrong place.
fn misdirect(
    world: &World,
    file: &File,
    pages: &[Page],
    earlier: Option<File>,
) -> Option<Vec<Patch>> {
    let earlier = earlier.filter(|earlier| earlier.inode == file.inode)?;
    let len = world.pick(&[PAGE_BYTES, PAGE_BYTES, SECTOR_BYTES]);
    let old = |at: usize| earlier.bytes.get(at..at + len).map_or(vec![0; len], <[u8]>::to_vec);
    let used = pages.iter().map(|page| page.bytes.clone()).chain(Some(0..2 * PAGE_BYTES));
    let places = used.flat_map(|bytes| bytes.step_by(len));
    let written: Vec<usize> = places.filter(|at| old(*at) != file.bytes[*at..at + len]).collect();
    let place = *any(world, &written)?;
    let elsewhere = any_offset(world, 0..file.bytes.len() / len) * len;
    Some(vec![(elsewhere, file.bytes[place..place + len].to_vec()), (place, old(place))])
}

/// The damage was in the memory or on the way from the disk, and ends in the pages that were not
/// written since.
async fn revert(world: Rc<World>, machine: MachineId, damaged: File, undo: Vec<Patch>) {
    world.sleep(world.between(0..world.pick(&[3, 10]) * SECOND_US)).await;
    let Some(mut file) = read(&world, machine).filter(|file| file.inode == damaged.inode) else {
        return;
    };
    let is_unchanged = |(offset, _): &&Patch| {
        let page = offset / PAGE_BYTES * PAGE_BYTES;
        file.bytes.get(page..page + PAGE_BYTES) == damaged.bytes.get(page..page + PAGE_BYTES)
    };
    let unchanged: Vec<&Patch> = undo.iter().rev().filter(is_unchanged).collect();
    world.headline(format_args!("the database of n{machine} has its right bytes again"));
    for patch in unchanged {
        apply(&world, machine, &mut file, patch);
    }
}

/// Returns the patch that undoes this one.
fn apply(world: &World, machine: MachineId, file: &mut File, (offset, bytes): &Patch) -> Patch {
    let place = &mut file.bytes[*offset..offset + bytes.len()];
    let before = place.to_vec();
    place.copy_from_slice(bytes);
    let mut kernel = world.kernel.borrow_mut();
    for ((old, new), at) in before.iter().zip(bytes).zip(*offset as u64..) {
        if old != new {
            let damaged = kernel.damage(machine, Path::new(DATABASE), at, old ^ new);
            damaged.expect("the file was just read");
        }
    }
    (*offset, before)
}

fn flip(world: &World, file: &File, bytes: Range<usize>) -> Patch {
    let offset = any_offset(world, bytes);
    (offset, vec![file.bytes[offset] ^ (1 << world.between(0..8))])
}

/// The data of a page, sometimes its trailer, or a meta page.
fn any_used(world: &World, pages: &[Page]) -> Range<usize> {
    match any(world, pages).filter(|_| !world.one_in(8)) {
        Some(page) if world.one_in(6) => page.trailer.clone(),
        Some(page) => page.data.clone(),
        None => {
            let meta = world.pick(&[0, PAGE_BYTES]);
            meta..meta + ROOT_SUM.end
        }
    }
}

fn any_offset(world: &World, bytes: Range<usize>) -> usize {
    world.between(bytes.start as u64..bytes.end as u64) as usize
}

fn any<'a, T>(world: &World, choices: &'a [T]) -> Option<&'a T> {
    choices.get(any_offset(world, 0..choices.len().max(1)))
}
