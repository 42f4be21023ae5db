//! A Quorate or etcd member as a process: its command line, its log, its start and its end.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::memory::Limit;
use crate::ports;
use crate::process::{Log, Process};
use crate::tools::{Etcdctl, quorate, tool};
use crate::wait::eventually;

/// The log message of a member that serves clients; etcd's own suites wait for the same text.
const READY: &str = "ready to serve client requests";

/// Timeout of a start, for a machine with two busy cores.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout of a clean stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// The writers of a member that logs without a pause are never idle.
const LOG_WRITERS_WAIT: Duration = Duration::from_secs(1);

/// The program that a member runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Quorate,
    /// The release of etcd that Quorate announces.
    Etcd,
}

impl Kind {
    /// The path of the program; `None` if it was not built.
    pub fn program(self) -> Option<PathBuf> {
        match self {
            Self::Quorate => Some(quorate()),
            Self::Etcd => tool("etcd"),
        }
    }
}

/// Returns a command for a program, with another one in front of it that prepares its environment
/// and executes it.
pub fn launch(launcher: &[String], program: &Path) -> Command {
    match launcher.split_first() {
        None => Command::new(program),
        Some((first, rest)) => {
            let mut command = Command::new(first);
            command.args(rest).arg(program);
            command
        }
    }
}

/// The flag `--initial-cluster` with these members.
pub fn initial_cluster<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    let pair = |member: &Member| format!("{}={}", member.name, member.peer_url);
    let pairs: Vec<String> = members.into_iter().map(pair).collect();
    format!("--initial-cluster={}", pairs.join(","))
}

/// A member: its configuration, and its process while one runs.
#[derive(Debug)]
pub struct Member {
    /// The program of the next start.
    pub kind: Kind,
    /// An executable in place of that of `kind`, such as an older version.
    pub program: Option<PathBuf>,
    pub name: String,
    /// `http://127.0.0.1:port`.
    pub client_url: String,
    /// `http://127.0.0.1:port`.
    pub peer_url: String,
    pub data_dir: PathBuf,
    /// All flags of the next start.
    pub flags: Vec<String>,
    /// Environment variables in addition to those of the test.
    pub env: Vec<(String, std::ffi::OsString)>,
    /// A command that executes the program, see [`launch`]; usually empty.
    pub launcher: Vec<String>,
    /// The ID of the user and of the group that run the program, if not those of the test.
    pub user: Option<u32>,
    log: Log,
    process: Option<Process>,
    memory: Option<Limit>,
}

impl Member {
    /// A member without flags; the caller sets them and starts it. Its data directory and its log
    /// are in `dir`, under its name.
    pub fn new(kind: Kind, name: &str, client_url: String, peer_url: String, dir: &Path) -> Self {
        Self {
            kind,
            program: None,
            name: name.to_owned(),
            client_url,
            peer_url,
            data_dir: dir.join(name),
            flags: Vec::new(),
            env: Vec::new(),
            launcher: Vec::new(),
            user: None,
            log: Log::new(dir.join(format!("{name}.log"))),
            process: None,
            memory: None,
        }
    }

    /// As [`Member::new`], with free ports of 127.0.0.1. `scheme` is `http` or `https`.
    pub fn local(kind: Kind, name: &str, scheme: &str, dir: &Path) -> Self {
        let url = || format!("{scheme}://127.0.0.1:{}", ports::free());
        Self::new(kind, name, url(), url(), dir)
    }

    /// Sets the flags of the next start: the member's name, directory and URLs, and then `extra`.
    pub fn configure(&mut self, extra: impl IntoIterator<Item = impl Into<String>>) {
        self.flags = vec![
            format!("--name={}", self.name),
            format!("--data-dir={}", self.data_dir.display()),
            format!("--listen-client-urls={}", self.client_url),
            format!("--advertise-client-urls={}", self.client_url),
            format!("--listen-peer-urls={}", self.peer_url),
            format!("--initial-advertise-peer-urls={}", self.peer_url),
        ];
        self.flags.extend(extra.into_iter().map(Into::into));
    }

    /// Replaces or adds one flag of the next start. `name` has no dashes in front.
    pub fn set_flag(&mut self, name: &str, value: &str) {
        let prefix = format!("--{name}=");
        self.flags.retain(|flag| !flag.starts_with(&prefix));
        self.flags.push(format!("{prefix}{value}"));
    }

    /// The flags with which etcdutl and `quorate-backup` restore the data of this member.
    pub fn restore_flags(&self, token: &str) -> [String; 4] {
        [
            format!("--name={}", self.name),
            format!("--data-dir={}", self.data_dir.display()),
            format!("--initial-advertise-peer-urls={}", self.peer_url),
            format!("--initial-cluster-token={token}"),
        ]
    }

    /// Limits the memory of the next starts, see [`crate::memory`]. The test fails if the process needs
    /// more.
    pub fn limit_memory(&mut self, bytes: u64) {
        let dir = self.data_dir.parent().unwrap_or(&self.data_dir);
        let limit = Limit::new(bytes, dir);
        self.launcher.splice(..0, limit.launcher());
        self.memory = Some(limit);
    }

    /// The most anonymous memory that the process has had under [`Member::limit_memory`].
    pub fn peak_memory_bytes(&self) -> u64 {
        let limit = self.memory.as_ref().expect("the member has a limit");
        let now = self.pid().and_then(crate::memory::anonymous_bytes);
        limit.peak_bytes().max(now.unwrap_or(0))
    }

    /// Starts the process without waiting for it.
    pub fn spawn(&mut self) {
        assert!(self.process.is_none(), "{} is already running", self.name);
        let program =
            self.executable().expect("the program was found before the cluster was created");
        let mut command = launch(&self.launcher, &program);
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("ETCD_") {
                command.env_remove(name);
            }
        }
        command.args(&self.flags).envs(self.env.iter().cloned());
        if let Some(user) = self.user {
            command.uid(user).gid(user);
        }
        let process = Process::spawn_logged(&mut command, &mut self.log);
        if let Some(limit) = &self.memory {
            limit.observe(process.id());
        }
        self.process = Some(process);
    }

    fn executable(&self) -> Option<PathBuf> {
        self.program.clone().or_else(|| self.kind.program())
    }

    /// Whether the member has served clients since its last start.
    pub fn is_ready(&self) -> bool {
        self.log_text().contains(READY)
    }

    /// Waits until the member serves clients.
    pub fn wait_ready(&mut self) {
        eventually(&format!("readiness of {}", self.name), START_TIMEOUT, || {
            self.assert_no_exit();
            if self.is_ready() { Ok(()) } else { Err(self.log_tail()) }
        });
    }

    /// Starts the process and waits until it serves clients.
    pub fn start(&mut self) {
        self.spawn();
        self.wait_ready();
    }

    /// Sends SIGKILL, and waits for the process to exit.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Sends SIGTERM and waits for the process to exit. Returns its exit code.
    pub fn terminate(&mut self) -> Option<i32> {
        self.process.as_ref()?.signal(Signal::TERM);
        self.wait_exit(STOP_TIMEOUT).code()
    }

    /// Sends a signal to the running process.
    pub fn signal(&self, signal: Signal) {
        if let Some(process) = &self.process {
            process.signal(signal);
        }
    }

    /// Sends SIGSTOP, and waits until every thread has stopped.
    pub fn pause(&self) {
        self.process.as_ref().expect("the process runs").pause();
    }

    /// Ends a [`Member::pause`].
    pub fn resume(&self) {
        self.process.as_ref().expect("the process runs").signal(Signal::CONT);
    }

    /// Whether the process was started, and the test has not seen its exit.
    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// The exit status, if the process has exited by itself.
    pub fn exited(&mut self) -> Option<ExitStatus> {
        self.exit_within(Duration::ZERO)
    }

    /// As [`Member::exited`], but waits for the exit until `timeout`.
    pub fn exit_within(&mut self, timeout: Duration) -> Option<ExitStatus> {
        let status = self.process.as_mut()?.exit_within(timeout)?;
        self.process = None;
        Some(status)
    }

    /// Waits for an exit that must happen.
    #[track_caller]
    pub fn wait_exit(&mut self, timeout: Duration) -> ExitStatus {
        let Some(status) = self.exit_within(timeout) else {
            panic!("exit of {} did not happen within {timeout:?}: {}", self.name, self.log_tail());
        };
        status
    }

    /// Panics with the log if the process has exited by itself.
    #[track_caller]
    pub fn assert_no_exit(&mut self) {
        if let Some(status) = self.exited() {
            let program = self.executable().unwrap_or_default();
            let program = program.display();
            panic!("{} ({program}) exited with {status}:\n{}", self.name, self.log_text());
        }
    }

    /// The ID of the running process.
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(|process| process.id())
    }

    /// The log since the last start.
    pub fn log_text(&self) -> String {
        self.wait_for_log_writers();
        self.log.text()
    }

    /// Quorate writes its log on other threads, which may be behind a response that the test has
    /// received. A writer that has lines is runnable, or waits for the disk.
    fn wait_for_log_writers(&self) {
        let Some(pid) = self.pid().filter(|_| self.kind == Kind::Quorate) else {
            return;
        };
        let is_writing = |thread: std::fs::DirEntry| {
            let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
            stat.contains("(log-writer) R") || stat.contains("(log-writer) D")
        };
        let threads = || std::fs::read_dir(format!("/proc/{pid}/task")).into_iter();
        let began = Instant::now();
        while threads().flatten().flatten().any(is_writing) && began.elapsed() < LOG_WRITERS_WAIT {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn log_tail(&self) -> String {
        self.wait_for_log_writers();
        self.log.tail(5)
    }

    /// The log file, with the output of all starts.
    pub fn log_path(&self) -> &Path {
        self.log.path()
    }

    /// The bbolt database.
    pub fn database(&self) -> PathBuf {
        self.data_dir.join("member/snap/db")
    }

    /// `127.0.0.1:port`.
    pub fn endpoint(&self) -> String {
        self.client_url.trim_start_matches("http://").to_owned()
    }

    /// etcdctl with this member as its only endpoint.
    pub fn etcdctl(&self) -> Etcdctl {
        Etcdctl::new(&[self.endpoint()]).expect("etcdctl was found before the cluster was created")
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- log of {} ({:?})\n{}", self.name, self.kind, self.log_tail());
        }
        if let Some(limit) = self.memory.take()
            && limit.was_exceeded()
        {
            let text = format!(
                "{} has exceeded its limit of {} bytes; {} were measured",
                self.name,
                limit.bytes,
                limit.peak_bytes()
            );
            assert!(std::thread::panicking(), "{text}");
            eprintln!("{text}");
        }
    }
}
