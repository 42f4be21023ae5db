//! The calls that access a disk, which takes time and may fail.

use std::os::unix::fs::FileExt as _;
use std::path::Path;

use platform::{Disk as _, Rng as _};
use testplatform::{Fault, FaultOperation};

use super::{Call, Outcome, Stop};
use crate::descriptions::Object;
use crate::kernel::{Kernel, Notice};
use crate::machine::{DiskFault, DiskOperation};
use crate::{MICROSECOND, PAGE_BYTES};

/// The longest time of an operation that only the page cache serves.
const CACHED_NS: u64 = 50 * MICROSECOND;

impl Kernel {
    pub(super) fn read_at(&mut self, call: &Call, offset: u64) -> Outcome {
        let [fd, address, len, ..] = call.arguments;
        let mut memory = call.memory;
        let buffer = memory.bytes_mut(address, len);
        let len = match self.object(call.machine, fd)? {
            Object::Library(file) => file.read_at(buffer, offset)?,
            Object::Text(text) => {
                let mut rest = text.as_bytes().get(offset as usize..).unwrap_or_default();
                std::io::Read::read(&mut rest, buffer)?
            }
            _ => {
                let file = self.file(call)?;
                self.use_disk(call, &file.path, DiskOperation::Read)?;
                file.handle.read_at(buffer, offset)?
            }
        };
        Ok(len as u64)
    }

    pub(super) fn write_at(&mut self, call: &Call) -> Outcome {
        let [_, address, mut len, offset, ..] = call.arguments;
        let file = self.file(call)?;
        // Space runs out at the end of a block.
        let in_block = (offset + 1).next_multiple_of(PAGE_BYTES) - offset;
        match self.use_disk(call, &file.path, DiskOperation::Write) {
            Err(Stop::Fails(libc::ENOSPC)) if len > in_block && self.rng.one_in(2) => {
                len = in_block
            }
            result => result?,
        }
        let bytes = call.memory.bytes(address, len);
        file.handle.write_all_at(bytes, offset)?;
        self.update_mappings(call.machine, file.inode, offset, bytes);
        if self.is_observed(call, &file.path) {
            self.notices.push_back(Notice::Wrote {
                machine: call.machine,
                path: file.path.to_string(),
                file: file.inode,
                offset,
                bytes: bytes.to_vec(),
            });
        }
        Ok(len)
    }

    pub(super) fn sync(&mut self, call: &Call) -> Outcome {
        if !self.progress(call).has_waited {
            self.notices.push_back(Notice::Syncing { machine: call.machine });
        }
        let disk = self.machines[call.machine].disk.clone();
        if let Object::Directory { path, .. } = self.object(call.machine, call.arguments[0])? {
            let path = path.clone();
            // A sync need not cover the changes that other threads make while it waits.
            let is_new = !self.progress(call).has_waited;
            if is_new && self.machines[call.machine].disk_faults.is_empty() && self.rng.one_in(2) {
                disk.sync_dir(Path::new(&*path))?;
                self.progress(call).is_done = true;
            }
            self.use_disk(call, &path, DiskOperation::Sync)?;
            if !self.progress(call).is_done {
                disk.sync_dir(Path::new(&*path))?;
            }
            return Ok(0);
        }
        let file = self.file(call)?;
        match self.use_disk(call, &file.path, DiskOperation::Sync) {
            // The disk itself must fail, because it then loses the writes for good.
            Err(Stop::Fails(os_error)) => {
                let operation = FaultOperation::Sync;
                disk.inject(Fault { operation, after: 0, forever: false, os_error });
            }
            result => result?,
        }
        file.handle.sync_data()?;
        if self.is_observed(call, &file.path) {
            self.notices.push_back(Notice::Synced { machine: call.machine, file: file.inode });
        }
        Ok(0)
    }

    /// It makes nothing durable.
    pub(super) fn write_back(&mut self, call: &Call) -> Outcome {
        let file = self.file(call)?;
        self.use_disk(call, &file.path, DiskOperation::Write)?;
        Ok(0)
    }

    pub(super) fn truncate(&mut self, call: &Call) -> Outcome {
        let file = self.file(call)?;
        let len = call.arguments[1];
        let before = file.handle.len()?;
        match self.use_disk(call, &file.path, DiskOperation::Write) {
            // It needs no space.
            Err(Stop::Fails(libc::ENOSPC)) => {}
            result => result?,
        }
        file.handle.set_len(len)?;
        self.clear_mappings(call.machine, file.inode, len..before)?;
        Ok(0)
    }

    pub(super) fn allocate(&mut self, call: &Call) -> Outcome {
        let [_, mode, offset, len, ..] = call.arguments;
        if mode as u32 != 0 {
            return Err(Stop::Unsupported);
        }
        let file = self.file(call)?;
        self.use_disk(call, &file.path, DiskOperation::Write)?;
        file.handle.allocate(offset, len)?;
        Ok(0)
    }

    pub(super) fn change_name(&mut self, call: &Call) -> Outcome {
        let [first, second, flags, ..] = call.arguments;
        let is_relative = call.number == libc::SYS_unlinkat;
        let text =
            if is_relative { self.path(call, first, second)? } else { call.memory.text(first) };
        self.use_disk(call, &text, DiskOperation::Name)?;
        let disk = &self.machines[call.machine].disk;
        let path = Path::new(&text);
        match call.number {
            libc::SYS_mkdir if disk.exists(path)? => return Err(Stop::Fails(libc::EEXIST)),
            libc::SYS_mkdir => {
                disk.inode(path.parent().unwrap_or(path))?;
                disk.create_dir_all(path)?;
            }
            libc::SYS_rename => disk.rename(path, Path::new(&call.memory.text(second)))?,
            libc::SYS_rmdir => disk.remove_dir(path)?,
            _ if is_relative && flags as i32 & libc::AT_REMOVEDIR != 0 => disk.remove_dir(path)?,
            _ => disk.remove_file(path)?,
        }
        Ok(0)
    }

    /// Lets a call wait for the disk, and then fail if the disk does.
    pub(super) fn use_disk(
        &mut self,
        call: &Call,
        path: &str,
        operation: DiskOperation,
    ) -> Result<(), Stop> {
        let is_new = !self.progress(call).has_waited;
        let machine = &mut self.machines[call.machine];
        if machine.has_fault(path, DiskFault::Hangs) {
            return Err(self.wait_for_machine(call));
        }
        let mut ns = 0;
        if is_new {
            if machine.is_ambushed(path, operation) {
                self.notices.push_back(Notice::Ambushed { machine: call.machine });
            }
            let is_sync = operation == DiskOperation::Sync;
            let usual = if is_sync { machine.sync_ns.clone() } else { 0..CACHED_NS };
            ns = usual.start + self.rng.below(usual.end - usual.start);
            for fault in machine.faults_of(path) {
                // The page cache takes most writes.
                if let DiskFault::Slow { ns: longest } = fault
                    && (is_sync || self.rng.one_in(16))
                {
                    ns += self.rng.below(longest);
                }
            }
        }
        self.take_time(call, ns)?;
        let machine = &self.machines[call.machine];
        if machine.has_fault(path, DiskFault::Fails(operation)) {
            return Err(Stop::Fails(libc::EIO));
        }
        if operation == DiskOperation::Write && machine.has_fault(path, DiskFault::Full) {
            return Err(Stop::Fails(libc::ENOSPC));
        }
        Ok(())
    }

    fn is_observed(&self, call: &Call, path: &str) -> bool {
        self.machines[call.machine].observed.is_some_and(|prefix| path.starts_with(prefix))
    }
}
