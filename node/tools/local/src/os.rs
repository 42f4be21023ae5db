//! Three system calls that std does not have.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command};

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, getpid, getppid, kill_process, set_parent_process_death_signal,
};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

/// Makes the kernel kill the process that `command` starts (SIGKILL) when the thread that starts it
/// ends.
///
/// The calling thread must therefore outlive the process.
#[expect(unsafe_code, reason = "the signal can only be requested between fork and exec")]
pub fn die_with_parent(command: &mut Command) {
    let parent = getpid();
    let in_child = move || {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        // The parent ended between fork and prctl, so no signal would ever be sent.
        if getppid() != Some(parent) {
            return Err(Errno::SRCH.into());
        }
        Ok(())
    };
    // SAFETY: the closure allocates nothing and takes no lock, so it may run in the child of a
    // process with threads; it reads one integer that it owns.
    unsafe { command.pre_exec(in_child) };
}

/// Sends SIGTERM. `child` has not been waited for, so its process ID has not been reused.
pub fn terminate(child: &Child) -> io::Result<()> {
    Ok(kill_process(Pid::from_child(child), Signal::TERM)?)
}

/// Until this is dropped, the terminal on standard input returns single keys without echo. Ctrl-C
/// stays a signal.
pub(crate) struct SingleKeys {
    before: Termios,
}

impl SingleKeys {
    /// `None` if standard input is not a terminal.
    pub(crate) fn of_stdin() -> Option<Self> {
        let before = tcgetattr(io::stdin()).ok()?;
        let mut keys = before.clone();
        keys.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        tcsetattr(io::stdin(), OptionalActions::Now, &keys).ok()?;
        Some(Self { before })
    }
}

impl Drop for SingleKeys {
    fn drop(&mut self) {
        // An error means that the terminal was closed.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.before);
    }
}
