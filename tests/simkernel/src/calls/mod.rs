//! The system calls. Those that are not in [`Kernel::dispatch`] are not simulated.

mod descriptors;
mod disk;
mod events;
mod files;
mod mappings;
mod sockets;
mod threads;

use std::io;

use libc::{
    SYS_accept4, SYS_access, SYS_arch_prctl, SYS_bind, SYS_brk, SYS_clock_gettime,
    SYS_clock_nanosleep, SYS_clone, SYS_clone3, SYS_close, SYS_connect, SYS_epoll_create1,
    SYS_epoll_ctl, SYS_epoll_pwait, SYS_epoll_wait, SYS_eventfd2, SYS_exit, SYS_exit_group,
    SYS_fadvise64, SYS_fallocate, SYS_fcntl, SYS_fdatasync, SYS_flock, SYS_fstat, SYS_fsync,
    SYS_ftruncate, SYS_futex, SYS_getdents64, SYS_getpeername, SYS_getpid, SYS_getrandom,
    SYS_getsockname, SYS_getsockopt, SYS_gettid, SYS_ioctl, SYS_listen, SYS_lseek, SYS_madvise,
    SYS_mincore, SYS_mkdir, SYS_mmap, SYS_mprotect, SYS_mremap, SYS_munmap, SYS_newfstatat,
    SYS_openat, SYS_poll, SYS_prctl, SYS_pread64, SYS_prlimit64, SYS_pwrite64, SYS_read,
    SYS_readlink, SYS_recvfrom, SYS_rename, SYS_rmdir, SYS_rseq, SYS_rt_sigaction,
    SYS_rt_sigprocmask, SYS_rt_sigreturn, SYS_sched_getaffinity, SYS_sched_yield, SYS_sendto,
    SYS_set_robust_list, SYS_set_tid_address, SYS_setsockopt, SYS_shutdown, SYS_sigaltstack,
    SYS_socket, SYS_socketpair, SYS_statfs, SYS_statx, SYS_sync_file_range, SYS_tgkill,
    SYS_timerfd_create, SYS_timerfd_settime, SYS_unlink, SYS_unlinkat, SYS_write, SYS_writev,
};
use platform::Rng as _;

use crate::descriptions::{Epoll, Object};
use crate::ids::{MachineId, ThreadId};
use crate::kernel::Kernel;
use crate::memory::Memory;
use crate::process::{End, Progress};
use crate::{MICROSECOND, SECOND};

/// The ID of every process.
const PROCESS_ID: u64 = 100;

/// The longest time for which `sched_yield` gives the core away.
const YIELD_NS: u64 = 100 * MICROSECOND;

/// A system call of a thread.
pub(crate) struct Call {
    pub number: i64,
    pub arguments: [u64; 6],
    pub thread: ThreadId,
    pub machine: MachineId,
    pub memory: Memory,
}

/// Why a call returns no value.
#[derive(Debug)]
pub(crate) enum Stop {
    /// With this error number.
    Fails(i32),
    /// The call is executed again when its thread is woken.
    Waits,
    /// The thread never continues.
    Ended,
    Unsupported,
}

type Outcome = Result<u64, Stop>;

impl Kernel {
    #[expect(non_upper_case_globals, reason = "the names of the calls are those of libc")]
    pub(crate) fn dispatch(&mut self, call: &Call) -> Outcome {
        let [first, second, third, ..] = call.arguments;
        let machine = call.machine;
        let mut memory = call.memory;
        match call.number {
            // Time and randomness.
            SYS_clock_gettime => self.read_clock(call),
            SYS_clock_nanosleep => self.sleep(call),
            SYS_getrandom => {
                self.rng.fill(memory.bytes_mut(first, second));
                Ok(second)
            }

            // Threads and signals.
            SYS_futex => self.futex(call),
            SYS_clone => self.clone_thread(call),
            SYS_exit | SYS_rt_sigreturn => self.end_thread(call),
            SYS_exit_group => {
                self.end_process(machine, End::Exit(first as i32));
                Err(Stop::Ended)
            }
            SYS_sched_yield => {
                let ns = self.rng.below(YIELD_NS);
                self.take_time(call, ns).map(|()| 0)
            }
            SYS_sched_getaffinity => {
                memory.set_u64(third, (1 << self.machines[machine].cores) - 1);
                Ok(8)
            }
            SYS_arch_prctl => self.set_thread_storage(call),
            SYS_getpid => Ok(PROCESS_ID),
            SYS_gettid | SYS_set_tid_address => Ok(self.thread_number(call.thread)),
            SYS_prlimit64 => threads::limit(call),
            SYS_rt_sigaction => self.set_action(call),
            // Only `abort` and `raise` use it here, for a signal that ends the process.
            SYS_tgkill => {
                self.signal(machine, third as i32);
                Err(Stop::Ended)
            }

            // Memory.
            SYS_mmap => self.map(call),
            SYS_munmap => self.unmap(call),
            SYS_mprotect => {
                self.process(machine).space.protect(first, second, third as i32)?;
                Ok(0)
            }
            SYS_brk => Ok(self.process(machine).space.set_heap_end(first)),
            SYS_mincore => self.find_resident_pages(call),

            // Descriptors of all kinds.
            SYS_read => self.read(call),
            SYS_write => self.write(call, memory.bytes(second, third)),
            SYS_writev => {
                let parts = (0..third).map(|part| second + 16 * part);
                let parts = parts.map(|part| memory.bytes(memory.u64(part), memory.u64(part + 8)));
                self.write(call, &parts.collect::<Vec<_>>().concat())
            }
            SYS_close => self.close(machine, first),
            SYS_fcntl => self.control(call),
            SYS_ioctl if second == libc::FIONBIO => {
                self.set_nonblocking(call, first, memory.u32(third) != 0)
            }
            SYS_ioctl => Err(Stop::Fails(libc::ENOTTY)),

            // Files.
            SYS_openat => self.open_file(call),
            SYS_statx | SYS_newfstatat | SYS_fstat => self.status(call),
            SYS_statfs => self.disk_status(call),
            SYS_getdents64 => self.list(call),
            SYS_lseek => self.seek(call),
            SYS_flock => self.lock(call, second as i32 & libc::LOCK_UN == 0),
            SYS_pread64 => self.read_at(call, call.arguments[3]),
            SYS_pwrite64 => self.write_at(call),
            SYS_fsync | SYS_fdatasync => self.sync(call),
            SYS_sync_file_range => self.write_back(call),
            SYS_ftruncate => self.truncate(call),
            SYS_fallocate => self.allocate(call),
            SYS_mkdir | SYS_rmdir | SYS_rename | SYS_unlink | SYS_unlinkat => {
                self.change_name(call)
            }
            SYS_access | SYS_readlink => Err(Stop::Fails(libc::ENOENT)),

            // Events.
            SYS_epoll_create1 => Ok(self.open(machine, Object::Epoll(Epoll::default()))),
            SYS_epoll_ctl => self.change_interest(call),
            SYS_epoll_wait | SYS_epoll_pwait => self.wait_for_events(call),
            SYS_eventfd2 => Ok(self.open(machine, Object::Counter(first))),
            SYS_timerfd_create => {
                Ok(self.open(machine, Object::Timer { event: None, has_expired: false }))
            }
            SYS_timerfd_settime => self.set_timer(call),

            // Sockets.
            SYS_socket => self.create_socket(call),
            SYS_socketpair => self.create_pair(call),
            SYS_bind => self.bind(call),
            SYS_listen => self.listen(call),
            SYS_accept4 => self.accept(call),
            SYS_connect => self.dial(call),
            SYS_sendto => self.write(call, memory.bytes(second, third)),
            SYS_recvfrom => self.read_socket(call, call.arguments[3] as i32 & libc::MSG_PEEK != 0),
            SYS_shutdown => self.shut_down(call),
            SYS_getsockname | SYS_getpeername => self.socket_name(call),
            SYS_setsockopt => self.set_option(call),
            SYS_getsockopt => self.option(call),

            // Hints, and settings that have no effect here. With a timeout of 0, `poll` only tests
            // whether the standard streams are open.
            SYS_madvise | SYS_fadvise64 | SYS_prctl | SYS_set_robust_list | SYS_sigaltstack
            | SYS_rt_sigprocmask => Ok(0),
            SYS_poll if third == 0 => Ok(0),
            // The C library has other ways.
            SYS_clone3 | SYS_rseq | SYS_mremap => Err(Stop::Fails(libc::ENOSYS)),
            _ => Err(Stop::Unsupported),
        }
    }

    fn progress(&mut self, call: &Call) -> &mut Progress {
        self.threads[call.thread].call.as_mut().expect("the thread is in this call")
    }

    /// Lets a call wait until it is woken, and at most for this time of the machine's clock from its
    /// first wait on. Returns if that time has passed.
    fn wait(&mut self, call: &Call, timeout_ns: Option<u64>) -> Result<(), Stop> {
        let clock = self.machines[call.machine].clock;
        let now = self.now;
        let progress = self.progress(call);
        if !std::mem::replace(&mut progress.has_waited, true) {
            progress.deadline = timeout_ns.map(|ns| now + clock.duration(ns));
        }
        match progress.deadline {
            Some(deadline) if deadline <= now => return Ok(()),
            Some(deadline) => self.wake_at(call.thread, deadline),
            None => {}
        }
        Err(Stop::Waits)
    }

    /// Lets a call take this time before it continues.
    fn take_time(&mut self, call: &Call, ns: u64) -> Result<(), Stop> {
        self.wait(call, Some(ns))
    }

    /// Lets a call wait until the owner changes its machine.
    fn wait_for_machine(&mut self, call: &Call) -> Stop {
        self.machines[call.machine].waiting.push(call.thread);
        Stop::Waits
    }
}

/// Reads a `timespec`.
fn nanoseconds(memory: Memory, address: u64) -> u64 {
    memory.u64(address).saturating_mul(SECOND).saturating_add(memory.u64(address + 8))
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Stop {
        Stop::Fails(error.raw_os_error().unwrap_or(match error.kind() {
            io::ErrorKind::NotFound => libc::ENOENT,
            io::ErrorKind::AlreadyExists => libc::EEXIST,
            io::ErrorKind::IsADirectory => libc::EISDIR,
            io::ErrorKind::NotADirectory => libc::ENOTDIR,
            io::ErrorKind::DirectoryNotEmpty => libc::ENOTEMPTY,
            io::ErrorKind::PermissionDenied => libc::EBADF,
            _ => libc::EINVAL,
        }))
    }
}
