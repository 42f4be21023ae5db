//! The calls that map memory. A mapping of a simulated file is a copy, which each write updates.
//!
//! So reading it never waits for the disk, and beyond the end of the file it has zeros.

use std::io;
use std::ops::Range;
use std::path::Path;

use platform::Rng as _;

use super::{Call, Outcome, Stop};
use crate::PAGE_BYTES;
use crate::descriptions::{Object, OpenFile};
use crate::ids::MachineId;
use crate::kernel::Kernel;
use crate::process::Mapping;

const WRITABLE: i32 = libc::PROT_READ | libc::PROT_WRITE;

impl Kernel {
    /// Flips these bits of a byte of a file, on the disk and in memory.
    pub fn damage(
        &mut self,
        machine: MachineId,
        path: &Path,
        offset: u64,
        bits: u8,
    ) -> io::Result<()> {
        let disk = &self.machines[machine].disk;
        let inode = disk.inode(path)?.number;
        let byte = disk.damage(path, offset, bits)?;
        self.update_mappings(machine, inode, offset, &[byte]);
        Ok(())
    }

    pub(super) fn map(&mut self, call: &Call) -> Outcome {
        let [address, len, protection, flags, fd, offset] = call.arguments;
        let flags = flags as i32;
        let mut library = None;
        if flags & libc::MAP_ANONYMOUS == 0 {
            match self.object(call.machine, fd)? {
                Object::Library(file) => library = Some(file.clone()),
                Object::File(file) if offset == 0 && protection as i32 == libc::PROT_READ => {
                    let file = file.clone();
                    return self.map_file(call, file, len);
                }
                _ => return Err(Stop::Unsupported),
            }
        }
        let space = &mut self.process(call.machine).space;
        let is_fixed = flags & libc::MAP_FIXED != 0;
        let address = if is_fixed { address } else { space.allocate(len, library.is_some())? };
        space.map(
            address,
            len,
            protection as i32,
            library.as_deref().map(|file| (file, offset)),
        )?;
        Ok(address)
    }

    pub(super) fn unmap(&mut self, call: &Call) -> Outcome {
        let [address, len, ..] = call.arguments;
        let process = self.process(call.machine);
        process.mappings.retain(|mapping| mapping.address != address);
        process.space.map(address, len, libc::PROT_NONE, None)?;
        Ok(0)
    }

    /// Reports random pages as resident, since any may have been evicted.
    pub(super) fn find_resident_pages(&mut self, call: &Call) -> Outcome {
        let [_, len, address, ..] = call.arguments;
        let mut memory = call.memory;
        let is_resident = self.rng.one_in(2);
        memory.bytes_mut(address, len.div_ceil(PAGE_BYTES)).fill(is_resident.into());
        Ok(0)
    }

    pub(super) fn update_mappings(
        &mut self,
        machine: MachineId,
        inode: u64,
        offset: u64,
        bytes: &[u8],
    ) {
        let Some(process) = &self.machines[machine].process else { return };
        for mapping in process.mappings.iter().filter(|mapping| mapping.file.inode == inode) {
            let len = bytes.len().min(mapping.len.saturating_sub(offset) as usize);
            process.space.memory.write(mapping.address + offset, &bytes[..len]);
        }
    }

    /// Replaces these bytes by zeros, after the file has lost them.
    pub(super) fn clear_mappings(
        &mut self,
        machine: MachineId,
        inode: u64,
        bytes: Range<u64>,
    ) -> io::Result<()> {
        let process = self.process(machine);
        for mapping in process.mappings.iter().filter(|mapping| mapping.file.inode == inode) {
            let start = mapping.address + bytes.start;
            let end = mapping.address + bytes.end.min(mapping.len);
            let next_page = start.next_multiple_of(PAGE_BYTES);
            if start < end {
                process.space.memory.bytes_mut(start, next_page - start).fill(0);
            }
            if next_page < end {
                process.space.map(next_page, end - next_page, WRITABLE, None)?;
            }
        }
        Ok(())
    }

    fn map_file(&mut self, call: &Call, file: OpenFile, len: u64) -> Outcome {
        let written = self.machines[call.machine].disk.written(file.inode);
        let process = self.process(call.machine);
        let address = process.space.allocate(len, false)?;
        process.space.map(address, len, WRITABLE, None)?;
        for part in written.into_iter().filter(|part| part.end <= len) {
            let copy = process.space.memory.bytes_mut(address + part.start, part.end - part.start);
            file.handle.read_at(copy, part.start)?;
        }
        process.mappings.push(Mapping { address, len, file });
        Ok(address)
    }
}
