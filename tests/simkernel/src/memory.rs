//! The memory of simulated processes. Each has one slot of the arena, in which its addresses depend
//! only on its own calls.
//!
//! ```text
//!   slot:  shortcuts │ program and libraries │ heap │ stacks and other mappings
//! ```
//!
//! Addresses are not used twice within a process. The programs are trusted: an address inside the
//! slot that is not mapped ends the host's process.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd as _;

use crate::PAGE_BYTES;

/// Far from the host's program, heap and mappings.
pub(crate) const ARENA: Range<u64> = 0x1000_0000_0000..0x2000_0000_0000;

const SLOT_BYTES: u64 = 1 << 39;

/// Offsets in a slot. All code lies within the reach of a relative jump to the shortcuts.
pub(crate) const SHORTCUTS: Range<u64> = 0..1 << 20;
const CODE: Range<u64> = SHORTCUTS.end..1 << 30;
const HEAP: Range<u64> = CODE.end..8 << 30;
const DATA: Range<u64> = HEAP.end..SLOT_BYTES;

/// Reads and writes the memory of a process, as long as that exists.
#[derive(Clone, Copy)]
pub(crate) struct Memory {
    pub base: u64,
}

/// The mappings of a process. They end when it is dropped.
pub(crate) struct AddressSpace {
    pub memory: Memory,
    next_code: u64,
    next_data: u64,
    heap_end: u64,
}

impl Memory {
    pub(crate) fn bytes(&self, address: u64, len: u64) -> &[u8] {
        // SAFETY: the range belongs to a process, none of whose threads runs during the borrow.
        unsafe { std::slice::from_raw_parts(self.pointer(address, len), len as usize) }
    }

    pub(crate) fn bytes_mut(&mut self, address: u64, len: u64) -> &mut [u8] {
        // SAFETY: as for `bytes`. A system call has one `Memory`, so this is the only borrow.
        unsafe { std::slice::from_raw_parts_mut(self.pointer(address, len), len as usize) }
    }

    pub(crate) fn write(mut self, address: u64, bytes: &[u8]) {
        self.bytes_mut(address, bytes.len() as u64).copy_from_slice(bytes);
    }

    pub(crate) fn array<const LEN: usize>(self, address: u64) -> [u8; LEN] {
        self.bytes(address, LEN as u64).try_into().expect("it has this length")
    }

    pub(crate) fn u32(self, address: u64) -> u32 {
        u32::from_le_bytes(self.array(address))
    }

    pub(crate) fn u64(self, address: u64) -> u64 {
        u64::from_le_bytes(self.array(address))
    }

    pub(crate) fn set_u32(self, address: u64, value: u32) {
        self.write(address, &value.to_le_bytes());
    }

    pub(crate) fn set_u64(self, address: u64, value: u64) {
        self.write(address, &value.to_le_bytes());
    }

    /// A string that ends with a zero.
    pub(crate) fn text(self, address: u64) -> String {
        let bytes = (address..).map(|address| self.array::<1>(address)[0]);
        let bytes: Vec<u8> = bytes.take_while(|byte| *byte != 0).collect();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    fn pointer(self, address: u64, len: u64) -> *mut u8 {
        if len == 0 {
            return std::ptr::dangling_mut();
        }
        let is_inside = address >= self.base && address + len <= self.base + SLOT_BYTES;
        assert!(is_inside, "{len} bytes at {address:#x} lie outside the process");
        address as *mut u8
    }
}

impl AddressSpace {
    /// Takes the first free slot.
    pub(crate) fn new() -> io::Result<AddressSpace> {
        let flags = libc::MAP_PRIVATE
            | libc::MAP_ANONYMOUS
            | libc::MAP_NORESERVE
            | libc::MAP_FIXED_NOREPLACE;
        let is_reserved = |base: &u64| {
            // SAFETY: with these flags the call replaces no mapping.
            let found = unsafe {
                libc::mmap(*base as *mut _, SLOT_BYTES as usize, libc::PROT_NONE, flags, -1, 0)
            };
            found as u64 == *base
        };
        let base = ARENA.step_by(SLOT_BYTES as usize).find(is_reserved);
        let base = base.ok_or_else(io::Error::last_os_error)?;
        let mut space = AddressSpace {
            memory: Memory { base },
            next_code: base + CODE.start,
            next_data: base + DATA.start,
            heap_end: base + HEAP.start,
        };
        let writable = libc::PROT_READ | libc::PROT_WRITE;
        space.map(base, SHORTCUTS.end, writable | libc::PROT_EXEC, None)?;
        space.map(base + HEAP.start, HEAP.end - HEAP.start, writable, None)?;
        let heap = space.memory.pointer(base + HEAP.start, HEAP.end - HEAP.start).cast();
        // Page faults are a tenth of the time of a simulation. Huge pages are only a hint.
        // SAFETY: the advice changes no content.
        unsafe { libc::madvise(heap, (HEAP.end - HEAP.start) as usize, libc::MADV_HUGEPAGE) };
        Ok(space)
    }

    /// Returns unused addresses. A page stays free after them.
    pub(crate) fn allocate(&mut self, len: u64, is_code: bool) -> io::Result<u64> {
        let (next, part) =
            if is_code { (&mut self.next_code, CODE) } else { (&mut self.next_data, DATA) };
        let address = *next;
        let end = address + len.next_multiple_of(PAGE_BYTES) + PAGE_BYTES;
        if end > self.memory.base + part.end {
            return Err(io::Error::from_raw_os_error(libc::ENOMEM));
        }
        *next = end;
        Ok(address)
    }

    /// Maps zeros, or a private copy of a file from an offset on.
    pub(crate) fn map(
        &mut self,
        address: u64,
        len: u64,
        protection: i32,
        file: Option<(&File, u64)>,
    ) -> io::Result<()> {
        let flags = libc::MAP_PRIVATE | libc::MAP_FIXED | libc::MAP_NORESERVE;
        let (flags, fd, offset) = match file {
            Some((file, offset)) => (flags, file.as_raw_fd(), offset as i64),
            None => (flags | libc::MAP_ANONYMOUS, -1, 0),
        };
        let pointer = self.memory.pointer(address, len).cast();
        let protection = patchable(protection);
        // SAFETY: the range lies in this slot, so it replaces no memory of the host.
        let mapped = unsafe { libc::mmap(pointer, len as usize, protection, flags, fd, offset) };
        if mapped == libc::MAP_FAILED { Err(io::Error::last_os_error()) } else { Ok(()) }
    }

    pub(crate) fn protect(&mut self, address: u64, len: u64, protection: i32) -> io::Result<()> {
        let pointer = self.memory.pointer(address, len).cast();
        // SAFETY: the range lies in this slot.
        let result = unsafe { libc::mprotect(pointer, len as usize, patchable(protection)) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }

    /// Moves the end of the heap if `end` is a possible one, and returns the end.
    pub(crate) fn set_heap_end(&mut self, end: u64) -> u64 {
        if HEAP.contains(&end.wrapping_sub(self.memory.base)) {
            // The allocator relies on new memory being zero.
            self.memory.bytes_mut(end, self.heap_end.saturating_sub(end)).fill(0);
            self.heap_end = end;
        }
        self.heap_end
    }
}

impl Drop for AddressSpace {
    fn drop(&mut self) {
        // SAFETY: the slot belongs to this process, whose threads never run again.
        unsafe { libc::munmap(self.memory.base as *mut _, SLOT_BYTES as usize) };
    }
}

/// Shortcuts and breakpoints are written into the code.
fn patchable(protection: i32) -> i32 {
    if protection & libc::PROT_EXEC == 0 { protection } else { protection | libc::PROT_WRITE }
}
