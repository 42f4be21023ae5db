//! A slow disk without privileges: delays each `fdatasync` and `fsync` of child processes.
//!
//! A seccomp filter suspends the two calls and notifies this process, which lets them continue
//! after the delay. It also works for a static program such as etcd. strace cannot do this: it stops
//! a new thread at every system call until the thread makes one of the traced calls.
#![expect(unsafe_code, reason = "rustix has neither seccomp filters nor their notifications")]

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

/// How often the delay and the end of the work are checked.
const POLL: Duration = Duration::from_millis(20);

/// Runs `work` on a new thread, whose syncs and those of the processes that it starts are delayed.
/// These processes must end before `work` does.
///
/// # Errors
///
/// The kernel is older than 5.5, or does not permit seccomp notifications.
pub fn run<T: Send>(delay: Duration, work: impl FnOnce() -> T + Send) -> io::Result<T> {
    run_varying(&|| delay, work)
}

/// As [`run`], with a delay that can change. A change also applies to the calls that are suspended.
///
/// # Errors
///
/// Those of [`run`].
pub fn run_varying<T: Send>(
    delay: &dyn Fn() -> Duration,
    work: impl FnOnce() -> T + Send,
) -> io::Result<T> {
    std::thread::scope(|scope| {
        let (sender, receiver) = mpsc::channel();
        let worker = scope.spawn(move || {
            sender.send(install_filter()?).map_err(io::Error::other)?;
            Ok(work())
        });
        // Without a listener, the worker returns the reason.
        if let Ok(listener) = receiver.recv() {
            delay_calls(&listener, delay, || worker.is_finished())?;
        }
        worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Applies to the calling thread and what it starts. Returns the descriptor for the notifications;
/// when that is closed, the filtered calls fail.
fn install_filter() -> io::Result<OwnedFd> {
    let instruction = |code: u32, k: u32, skip_if_equal: u8| libc::sock_filter {
        code: code as u16,
        jt: skip_if_equal,
        jf: 0,
        k,
    };
    let compare = libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K;
    let mut instructions = [
        // The number of the call is at offset 0.
        instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        instruction(compare, libc::SYS_fdatasync as u32, 2),
        instruction(compare, libc::SYS_fsync as u32, 1),
        instruction(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
        instruction(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0),
    ];
    let program =
        libc::sock_fprog { len: instructions.len() as u16, filter: instructions.as_mut_ptr() };
    // Without SPEC_ALLOW, some kernels turn on mitigations that slow the programs down.
    let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    rustix::thread::set_no_new_privs(true)?;
    let mode = libc::SECCOMP_SET_MODE_FILTER;
    // SAFETY: `program` and its instructions outlive the call, which copies them.
    let listener = unsafe { libc::syscall(libc::SYS_seccomp, mode, flags, &raw const program) };
    if listener < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call has returned a new descriptor, which nothing else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(listener as RawFd) })
}

/// Lets each suspended call continue `delay` after its start, until `finished`.
fn delay_calls(
    listener: &OwnedFd,
    delay: &dyn Fn() -> Duration,
    finished: impl Fn() -> bool,
) -> io::Result<()> {
    let mut suspended = VecDeque::<(Instant, u64)>::new();
    while !finished() {
        let next = suspended.front();
        let left = next.map_or(POLL, |(start, _)| delay().saturating_sub(start.elapsed()));
        if !left.is_zero() {
            suspended.extend(receive(listener, left.min(POLL))?.map(|id| (Instant::now(), id)));
        } else if let Some((_, id)) = suspended.pop_front() {
            resume(listener, id)?;
        }
    }
    Ok(())
}

/// Waits for a call for at most `timeout`, and returns its ID.
fn receive(listener: &OwnedFd, timeout: Duration) -> io::Result<Option<u64>> {
    let mut polled = [PollFd::new(listener, PollFlags::IN)];
    let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
    match poll(&mut polled, Some(&timeout)) {
        Ok(_) if polled[0].revents().contains(PollFlags::IN) => {}
        Ok(_) | Err(Errno::INTR) => return Ok(None),
        Err(error) => return Err(error.into()),
    }
    let request = libc::SECCOMP_IOCTL_NOTIF_RECV;
    // SAFETY: seccomp_notif is plain integers, and the kernel requires all zeros.
    let mut call: libc::seccomp_notif = unsafe { std::mem::zeroed() };
    // SAFETY: this request fills one seccomp_notif.
    let received = unsafe { libc::ioctl(listener.as_raw_fd(), request, &raw mut call) };
    Ok(succeeded(received)?.then_some(call.id))
}

fn resume(listener: &OwnedFd, id: u64) -> io::Result<()> {
    let response = libc::seccomp_notif_resp {
        id,
        val: 0,
        error: 0,
        flags: libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32,
    };
    let request = libc::SECCOMP_IOCTL_NOTIF_SEND;
    // SAFETY: this request reads one seccomp_notif_resp.
    succeeded(unsafe { libc::ioctl(listener.as_raw_fd(), request, &raw const response) }).map(drop)
}

/// `false` if a signal has interrupted this call, or the suspended one.
fn succeeded(result: libc::c_int) -> io::Result<bool> {
    if result >= 0 {
        return Ok(true);
    }
    let error = io::Error::last_os_error();
    match error.raw_os_error() {
        Some(libc::EINTR | libc::ENOENT) => Ok(false),
        _ => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn both_syncs_are_delayed_also_in_a_child_process() {
        let delay = Duration::from_millis(150);
        let file = tempfile::NamedTempFile::new().unwrap();
        let _turn = crate::cluster::tests::turn();
        let times = run(delay, || {
            let start = Instant::now();
            file.as_file().sync_data().unwrap();
            let own = start.elapsed();
            let status = Command::new("sync").arg(file.path()).status().unwrap();
            assert!(status.success());
            [own, start.elapsed() - own]
        });
        let times = times.unwrap();
        assert!(times.iter().all(|time| *time >= delay), "{times:?}");
    }
}
