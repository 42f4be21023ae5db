//! System calls on open files that std does not provide.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

use rustix::fs::FallocateFlags;
use rustix::io::Errno;

/// Calls sync_file_range(2) for the whole file; see [`crate::DiskFile::write_back`].
#[expect(unsafe_code, reason = "rustix has no sync_file_range")]
pub(crate) fn write_back(file: &File) -> io::Result<()> {
    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE;
    // SAFETY: the call takes only numbers, and the descriptor is open.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, flags) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Calls fallocate(2) without flags: reserves blocks and extends the file. Returns `Unsupported` if
/// the file system does not support it.
pub(crate) fn fallocate(file: &File, mut offset: u64, len: u64) -> io::Result<()> {
    // The kernel takes signed numbers.
    if i64::try_from(offset.max(len)).is_err() {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("cannot allocate {offset}+{len}"),
        ));
    }
    let mut left = len;
    let mut step = len;
    loop {
        step = step.min(left);
        match rustix::fs::fallocate(file, FallocateFlags::empty(), offset, step) {
            Ok(()) if step == left => return Ok(()),
            Ok(()) => {
                offset += step;
                left -= step;
            }
            // tmpfs undoes an interrupted call, so with the signals of a CPU profile a large one may
            // never succeed.
            Err(Errno::INTR) => step -= step / 2,
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => return Err(io::ErrorKind::Unsupported.into()),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Takes an exclusive open file description lock on the whole file without waiting. Returns false
/// if another open file has it. The kernel releases it when the last descriptor of this open file
/// is closed.
#[expect(unsafe_code, reason = "rustix has only the locks of fcntl that belong to a process")]
pub(crate) fn try_lock_description(file: &File) -> io::Result<bool> {
    // SAFETY: an all-zero flock is valid: it covers the whole file, and pid must be 0 here.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    lock.l_type = libc::F_WRLCK as libc::c_short;
    lock.l_whence = libc::SEEK_SET as libc::c_short;
    // SAFETY: the pointer is to a live flock, the descriptor is open while `file` is borrowed.
    if unsafe { libc::fcntl(file.as_raw_fd(), libc::F_OFD_SETLK, &lock) } == 0 {
        return Ok(true);
    }
    let error = io::Error::last_os_error();
    match error.raw_os_error() {
        Some(libc::EAGAIN | libc::EACCES) => Ok(false),
        _ => Err(error),
    }
}

/// Whether the kernel confirms that no other open file refers to this one: only then does it grant a
/// write lease. False also on a file system without leases, and for another user's file.
#[expect(unsafe_code, reason = "rustix has no leases")]
pub(crate) fn is_only_open_file(file: &File) -> bool {
    /// From `asm-generic/fcntl.h`; the crate libc lacks it.
    const F_SETSIG: libc::c_int = 10;
    let control = |command: libc::c_int, argument: libc::c_int| {
        // SAFETY: these commands take an integer, and the descriptor is open while `file` is borrowed.
        unsafe { libc::fcntl(file.as_raw_fd(), command, argument) == 0 }
    };
    // An `open` during the lease, through /proc, sends a signal. SIGIO would end this process, and
    // SIGURG is ignored.
    control(F_SETSIG, libc::SIGURG)
        && control(libc::F_SETLEASE, libc::F_WRLCK)
        && control(libc::F_SETLEASE, libc::F_UNLCK)
}
