//! Mappings of files, and the handler of their faults.
//!
//! Mappings are read-only and shared. If a mapped page cannot be read (a bad sector, a truncated
//! file), the thread that accesses it receives SIGBUS. [`install_fault_handler`] prints the file
//! and the offset to stderr before the process ends. The handler finds them in [`REGIONS`], a fixed
//! array of atomics, because a signal handler may neither lock nor allocate.

use std::ffi::c_int;
use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::ptr;
use std::sync::atomic::{AtomicPtr, AtomicUsize, Ordering};

use rustix::mm::{self, Advice, MapFlags, ProtFlags};
use rustix::param::page_size;

use crate::call_filter::can_find_cold_pages;

/// The kernel reads only a limited part of one request ahead, which depends on the device.
const READ_AHEAD_BYTES: usize = 256 << 10;

/// A read-only mapping of a file; unmapped on drop.
#[derive(Debug)]
pub(crate) struct MappedRegion {
    base: *const u8,
    len: usize,
    slot: Option<usize>,
}

// SAFETY: the region is read-only memory that stays mapped until drop; any thread may read it.
unsafe impl Send for MappedRegion {}
// SAFETY: as above; there is no interior mutability.
unsafe impl Sync for MappedRegion {}

impl MappedRegion {
    /// Maps the first `len` bytes of `file`; the fault handler prints `path`.
    pub(crate) fn new(file: &File, path: &Path, len: u64) -> io::Result<MappedRegion> {
        let len = usize::try_from(len).map_err(|_| {
            io::Error::new(io::ErrorKind::InvalidInput, format!("cannot map {len} bytes"))
        })?;
        if len == 0 {
            return Ok(MappedRegion { base: ptr::null(), len: 0, slot: None });
        }
        // SAFETY: the kernel chooses the address of a new mapping, so it overlaps no other memory.
        let base =
            unsafe { mm::mmap(ptr::null_mut(), len, ProtFlags::READ, MapFlags::SHARED, file, 0) }?;
        // Best effort: pages of a tree are read in random order, so read-ahead would waste memory.
        // SAFETY: the range is the new mapping.
        let _ = unsafe { mm::madvise(base, len, Advice::Random) };
        let base = base.cast_const().cast::<u8>();
        Ok(MappedRegion { base, len, slot: register(base as usize, len, path) })
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns bytes of the mapping. Panics outside it; callers check the range first.
    pub(crate) fn bytes(&self, offset: usize, len: usize) -> &[u8] {
        let end = offset.checked_add(len);
        assert!(
            end.is_some_and(|end| end <= self.len),
            "slice {offset}+{len} outside the mapping of {} bytes",
            self.len
        );
        if len == 0 {
            return &[];
        }
        // SAFETY: the range was checked above and stays mapped while self exists. The contract of
        // `Mapping` forbids writes to borrowed bytes, so they do not change.
        unsafe { std::slice::from_raw_parts(self.base.add(offset), len) }
    }

    /// See [`crate::Mapping::read_ahead`].
    pub(crate) fn read_ahead(&self, bytes: Range<u64>) {
        for part in self.pages(bytes).1.chunks(READ_AHEAD_BYTES) {
            let address = part.as_ptr().cast_mut().cast();
            // SAFETY: the range is mapped, and the advice does not change its content.
            let _ = unsafe { mm::madvise(address, part.len(), Advice::WillNeed) };
        }
    }

    /// See [`crate::Mapping::missing`].
    pub(crate) fn missing(&self, bytes: Range<u64>) -> Vec<Range<u64>> {
        if !can_find_cold_pages() {
            return Vec::new();
        }
        let (mut start, pages) = self.pages(bytes);
        let size = page_size();
        // After an error all pages count as present.
        let mut states = vec![1_u8; pages.len().div_ceil(size)];
        let address = pages.as_ptr().cast_mut().cast();
        // rustix has no mincore.
        // SAFETY: the range is mapped, and `states` has a byte for each of its pages.
        unsafe { libc::mincore(address, pages.len(), states.as_mut_ptr()) };
        let mut missing = Vec::new();
        for run in states.chunk_by(|state, next| state & 1 == next & 1) {
            let end = start + (run.len() * size) as u64;
            missing.extend((run[0] & 1 == 0).then_some(start..end));
            start = end;
        }
        missing
    }

    /// See [`crate::Mapping::evict`]; `file` is the mapped one.
    pub(crate) fn evict(&self, file: &File, bytes: Range<u64>) {
        let (start, pages) = self.pages(bytes);
        // For fadvise, a length of 0 means the rest of the file.
        let Some(len) = NonZeroU64::new(pages.len() as u64) else {
            return;
        };
        let address = pages.as_ptr().cast_mut().cast();
        // `Advice::DontNeed` is the advice of POSIX, which frees nothing.
        // SAFETY: the mapping is shared and read-only, so an access after this advice finds the same
        // bytes in the file. It comes first because fadvise keeps pages that are mapped.
        let _ = unsafe { mm::madvise(address, pages.len(), Advice::LinuxDontNeed) };
        let _ = rustix::fs::fadvise(file, start, Some(len), rustix::fs::Advice::DontNeed);
    }

    /// The mapped part of these bytes from the start of its first page, and the offset of that.
    fn pages(&self, bytes: Range<u64>) -> (u64, &[u8]) {
        let end = bytes.end.min(self.len as u64) as usize;
        if bytes.start >= end as u64 {
            return (0, &[]);
        }
        let start = bytes.start as usize / page_size() * page_size();
        (start as u64, self.bytes(start, end - start))
    }
}

impl Drop for MappedRegion {
    fn drop(&mut self) {
        if self.len == 0 {
            return;
        }
        if let Some(slot) = self.slot {
            unregister(slot);
        }
        // SAFETY: base and len are those of this mapping, and no slice of it exists any more.
        let _ = unsafe { mm::munmap(self.base.cast_mut().cast(), self.len) };
    }
}

/// Calls mlock(2) for the pages of these bytes.
pub(crate) fn lock(bytes: &[u8]) -> io::Result<()> {
    // SAFETY: the range is mapped while it is borrowed, and mlock does not change its content.
    Ok(unsafe { mm::mlock(bytes.as_ptr().cast_mut().cast(), bytes.len()) }?)
}

/// Mappings for which the fault handler can print the file. A member has one database, which is
/// mapped again when it grows; old mappings exist as long as their readers. Mappings beyond this
/// number work, but a fault in them is reported without the file.
const REGIONS_MAX: usize = 256;

struct Region {
    /// 0 if free, 1 while being changed, otherwise the address of the mapping.
    base: AtomicUsize,
    len: AtomicUsize,
    path: AtomicPtr<u8>,
    path_len: AtomicUsize,
}

static REGIONS: [Region; REGIONS_MAX] = [const {
    Region {
        base: AtomicUsize::new(0),
        len: AtomicUsize::new(0),
        path: AtomicPtr::new(ptr::null_mut()),
        path_len: AtomicUsize::new(0),
    }
}; REGIONS_MAX];

fn register(base: usize, len: usize, path: &Path) -> Option<usize> {
    let slot = REGIONS.iter().position(|region| {
        region.base.compare_exchange(0, 1, Ordering::Acquire, Ordering::Relaxed).is_ok()
    })?;
    let path: Box<[u8]> = path.as_os_str().as_bytes().into();
    let region = &REGIONS[slot];
    region.len.store(len, Ordering::Relaxed);
    region.path_len.store(path.len(), Ordering::Relaxed);
    region.path.store(Box::into_raw(path).cast(), Ordering::Relaxed);
    region.base.store(base, Ordering::Release);
    Some(slot)
}

fn unregister(slot: usize) {
    let region = &REGIONS[slot];
    region.base.store(1, Ordering::Release);
    let path = region.path.swap(ptr::null_mut(), Ordering::Relaxed);
    let path_len = region.path_len.load(Ordering::Relaxed);
    // SAFETY: pointer and length are those of the box that `register` released. The handler reads
    // them only for the region that holds the faulting address. The thread that faulted keeps that
    // mapping alive, so the handler is not reading this slot.
    drop(unsafe { Box::from_raw(ptr::slice_from_raw_parts_mut(path, path_len)) });
    region.base.store(0, Ordering::Release);
}

/// Installs a signal handler that prints the file and the offset to stderr when a mapped page
/// cannot be read. The process still ends by SIGBUS, so that its parent sees the real reason. To be
/// called once at start; further calls have no effect.
pub fn install_fault_handler() -> io::Result<()> {
    // rustix has no signal handlers, because the C library must know about them.
    // SAFETY: an all-zero sigaction is valid; the fields are set below.
    let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
    action.sa_sigaction = fault_handler as *const () as usize;
    action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
    // SAFETY: the handler has the signature that SA_SIGINFO requires, and calls only
    // async-signal-safe functions.
    let result = unsafe {
        libc::sigemptyset(&mut action.sa_mask);
        libc::sigaction(libc::SIGBUS, &action, ptr::null_mut())
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

extern "C" fn fault_handler(
    signal: c_int,
    info: *mut libc::siginfo_t,
    _context: *mut libc::c_void,
) {
    // SAFETY: the kernel passes a valid siginfo_t; si_addr is set for SIGBUS.
    let address = unsafe { (*info).si_addr() } as usize;
    write_stderr(b"fatal: cannot read a mapped page (disk error, or the file was truncated)");
    for region in &REGIONS {
        let base = region.base.load(Ordering::Acquire);
        if base <= 1 || address < base || address - base >= region.len.load(Ordering::Relaxed) {
            continue;
        }
        let path = region.path.load(Ordering::Relaxed);
        let path_len = region.path_len.load(Ordering::Relaxed);
        write_stderr(b": file ");
        if !path.is_null() {
            // SAFETY: see `unregister`: the box lives as long as the mapping that just faulted.
            write_stderr(unsafe { std::slice::from_raw_parts(path, path_len) });
        }
        write_stderr(b", offset ");
        write_decimal(address - base);
        break;
    }
    write_stderr(b"\n");
    // Restore the default action: after the return the same instruction faults again and the signal
    // ends the process, with a core dump if these are enabled.
    // SAFETY: signal() is async-signal-safe.
    unsafe { libc::signal(signal, libc::SIG_DFL) };
}

fn write_stderr(bytes: &[u8]) {
    // Unlike std's `Stderr`, this takes no lock. A failure cannot be reported.
    let _ = rustix::io::write(rustix::stdio::stderr(), bytes);
}

fn write_decimal(mut number: usize) {
    let mut digits = [0u8; 20];
    let mut start = digits.len();
    loop {
        start -= 1;
        digits[start] = b'0' + (number % 10) as u8;
        number /= 10;
        if number == 0 {
            break;
        }
    }
    write_stderr(&digits[start..]);
}
