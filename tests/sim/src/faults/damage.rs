//! Flips a bit in the log of a member or in a file next to it. The member may then stop, but must not
//! serve anything wrong. `database` has the faults of the database.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use platform::{Disk as _, OpenMode};
use simkernel::MachineId;
use testplatform::MemDisk;

use super::crashes::{self, Crash};
use crate::SECOND_US;
use crate::cluster::{INDEX_CACHE, SNAP, WAL};
use crate::world::World;

pub(crate) fn damage(world: &Rc<World>, machine: MachineId) {
    let disk = world.cluster.borrow().nodes[&machine].disk.clone();
    let paths = match world.between(0..5) {
        0..3 => files(&disk, WAL, ".wal"),
        3 => files(&disk, SNAP, ".snap"),
        _ => vec![INDEX_CACHE.into()],
    };
    let Some(path) = paths.get(world.between(0..paths.len() as u64) as usize) else { return };
    let Some(offset) = choose_byte(world, &disk, path) else { return };
    let bits = 1 << world.between(0..8);
    let damaged = world.kernel.borrow_mut().damage(machine, path, offset, bits);
    damaged.expect("the file was just read");
    world.headline(format_args!("fault: n{machine} has {} damaged at {offset}", path.display()));
    world.reach("file damaged");
    world.counters.borrow_mut().faults += 1;
    if path.starts_with(WAL) {
        world.properties.borrow_mut().logs.on_damage(machine);
    }
    // A cache is never needed.
    world.cluster.borrow_mut().node(machine).is_lost = path != Path::new(INDEX_CACHE);
    if !world.one_in(3) {
        crashes::crash(world, machine, Crash::Kill, world.between(0..SECOND_US));
    }
}

fn files(disk: &MemDisk, folder: &str, extension: &str) -> Vec<PathBuf> {
    let names = disk.read_dir(Path::new(folder)).unwrap_or_default();
    let names = names.iter().filter(|name| name.ends_with(extension));
    names.map(|name| Path::new(folder).join(name)).collect()
}

fn choose_byte(world: &World, disk: &MemDisk, path: &Path) -> Option<u64> {
    let file = disk.open(path, OpenMode::Read).ok()?;
    let read = |chunk: &Range<u64>| {
        let mut bytes = vec![0; (chunk.end - chunk.start) as usize];
        file.read_exact_at(&mut bytes, chunk.start).ok().map(|()| bytes)
    };
    let mut chunks = disk.written(disk.inode(path).ok()?.number);
    // The log has zeros ahead of its records.
    let is_zeros = |bytes: Vec<u8>| bytes.iter().all(|byte| *byte == 0);
    while chunks.pop_if(|chunk| read(chunk).is_some_and(is_zeros)).is_some() {}
    // Often the last one, where damage resembles a torn write.
    let first = if world.one_in(3) { chunks.len().checked_sub(1)? } else { 0 };
    let chunk = chunks.get(world.between(first as u64..chunks.len() as u64) as usize)?;
    let bytes = read(chunk)?;
    let used = bytes.iter().rposition(|byte| *byte != 0)? as u64 + 1;
    Some(chunk.start + world.between(0..used))
}
