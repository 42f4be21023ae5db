//! Child processes that end with their test, and their log files.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::wait::eventually;

/// The limit for all threads to stop, on a busy machine. A thread that waits for the disk stops
/// only afterwards.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(90);

/// A child process that is killed and reaped when this is dropped.
#[derive(Debug)]
pub struct Process(Child);

impl Process {
    /// Starts a command with the standard streams that it has.
    #[track_caller]
    pub fn spawn(command: &mut Command) -> Self {
        // The harness has no setup, but all tests with real programs pass here.
        crate::panics::print_at_once();
        match command.spawn() {
            Ok(child) => Self(child),
            Err(error) => panic!("cannot start {command:?}: {error}"),
        }
    }

    /// Starts a command without input, and appends its output to `log`.
    #[track_caller]
    pub fn spawn_logged(command: &mut Command, log: &mut Log) -> Self {
        let file = File::options().create(true).append(true).open(&log.path);
        let file = file.expect("the test can write to its own directory");
        log.read_from = file.metadata().map_or(0, |metadata| metadata.len());
        let copy = file.try_clone().expect("the descriptor can be duplicated");
        Self::spawn(command.stdin(Stdio::null()).stdout(copy).stderr(file))
    }

    /// The exit status, if the process has exited.
    pub fn exited(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().expect("the child process exists")
    }

    /// Waits for the exit. Returns `None` if the process still runs after `timeout`.
    pub fn exit_within(&mut self, timeout: Duration) -> Option<ExitStatus> {
        let deadline = Instant::now() + timeout;
        while self.exited().is_none() && Instant::now() < deadline {
            std::thread::sleep(crate::wait::INTERVAL);
        }
        self.exited()
    }

    /// Sends SIGKILL, and waits for the exit.
    pub fn kill(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }

    /// Sends a signal. Not public, because the ID of a reaped process may belong to another one.
    pub(crate) fn signal(&self, signal: Signal) {
        if let Err(error) = kill_process(Pid::from_child(self), signal) {
            panic!("cannot send {signal:?} to process {}: {error}", self.id());
        }
    }

    /// Sends SIGSTOP, and waits until every thread has stopped.
    pub(crate) fn pause(&self) {
        self.signal(Signal::STOP);
        let threads = format!("/proc/{}/task", self.id());
        eventually("a pause", PAUSE_TIMEOUT, || {
            for thread in std::fs::read_dir(&threads).expect("a child process").flatten() {
                let status = std::fs::read_to_string(thread.path().join("status"));
                if status.is_ok_and(|status| !status.contains("State:\tT")) {
                    return Err("a thread runs".to_owned());
                }
            }
            Ok(())
        });
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A file with the output of all starts of a program.
#[derive(Debug)]
pub struct Log {
    path: PathBuf,
    /// The length of the file at the last start.
    read_from: u64,
}

impl Log {
    /// The first start creates the file.
    pub fn new(path: PathBuf) -> Self {
        Self { path, read_from: 0 }
    }

    /// The file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The output since the last start.
    pub fn text(&self) -> String {
        let mut bytes = Vec::new();
        if let Ok(mut file) = File::open(&self.path) {
            let _ = file.seek(SeekFrom::Start(self.read_from));
            let _ = file.read_to_end(&mut bytes);
        }
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// The last `count` lines of [`Log::text`].
    pub fn tail(&self, count: usize) -> String {
        let text = self.text();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(count)..].join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_has_the_output_of_the_last_start() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::new(dir.path().join("log"));
        for script in ["echo first", "echo second; echo third >&2"] {
            let mut process =
                Process::spawn_logged(Command::new("sh").args(["-c", script]), &mut log);
            assert!(process.exit_within(Duration::from_secs(30)).unwrap().success());
        }
        assert_eq!(log.text(), "second\nthird\n");
        assert_eq!(log.tail(1), "third");
        assert_eq!(std::fs::read_to_string(log.path()).unwrap(), "first\nsecond\nthird\n");
    }

    #[test]
    fn a_paused_process_is_killed_and_reaped_when_dropped() {
        let mut process = Process::spawn(Command::new("sleep").arg("600"));
        let entry = PathBuf::from(format!("/proc/{}", process.id()));
        process.pause();
        assert_eq!(process.exit_within(Duration::ZERO), None);
        drop(process);
        assert!(!entry.exists());
    }
}
