//! Three system calls that std does not have.
#![expect(unsafe_code, reason = "prctl, kill and termios have no safe wrapper in std")]

use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command};

/// Makes the kernel kill the process that `command` starts (SIGKILL) when the thread that starts it
/// ends.
///
/// The calling thread must therefore outlive the process.
pub(crate) fn die_with_parent(command: &mut Command) {
    let parent = std::process::id();
    let in_child = move || {
        // SAFETY: prctl with integers only, and getppid; both may be called between fork and exec.
        let (result, now) =
            unsafe { (libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL), libc::getppid()) };
        if result != 0 {
            return Err(io::Error::last_os_error());
        }
        // The parent ended between fork and prctl, so no signal would ever be sent.
        if u32::try_from(now).ok() != Some(parent) {
            return Err(io::Error::from_raw_os_error(libc::ESRCH));
        }
        Ok(())
    };
    // SAFETY: the closure allocates nothing and takes no lock, so it may run in the child of a
    // process with threads; it reads one integer that it owns.
    unsafe { command.pre_exec(in_child) };
}

/// Sends SIGTERM. `child` has not been waited for, so its process ID has not been reused.
pub(crate) fn terminate(child: &Child) -> io::Result<()> {
    let pid = libc::pid_t::try_from(child.id()).map_err(|_| io::ErrorKind::InvalidInput)?;
    // SAFETY: kill takes two integers and accesses no memory of this process.
    match unsafe { libc::kill(pid, libc::SIGTERM) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Until this is dropped, the terminal on standard input returns single keys without echo. Ctrl-C
/// stays a signal.
pub(crate) struct SingleKeys {
    before: libc::termios,
}

impl SingleKeys {
    /// `None` if standard input is not a terminal.
    pub(crate) fn of_stdin() -> Option<Self> {
        let stdin = io::stdin().as_raw_fd();
        // SAFETY: termios is plain integers, for which all zeros is a value.
        let mut before: libc::termios = unsafe { std::mem::zeroed() };
        // SAFETY: `before` is a termios for the call to fill.
        if unsafe { libc::tcgetattr(stdin, &raw mut before) } != 0 {
            return None;
        }
        let mut keys = before;
        keys.c_lflag &= !(libc::ICANON | libc::ECHO);
        // SAFETY: `keys` is the value from tcgetattr with two flags cleared.
        let result = unsafe { libc::tcsetattr(stdin, libc::TCSANOW, &raw const keys) };
        (result == 0).then_some(Self { before })
    }
}

impl Drop for SingleKeys {
    fn drop(&mut self) {
        // SAFETY: `before` is the value from tcgetattr. An error means that the terminal was
        // closed.
        let _ = unsafe {
            libc::tcsetattr(io::stdin().as_raw_fd(), libc::TCSANOW, &raw const self.before)
        };
    }
}
