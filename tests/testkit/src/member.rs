//! A Quorate or etcd member as a process.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::memory::Limit;
use crate::tools::{Etcdctl, quorate, tool};
use crate::wait::eventually;

/// The log message of a member that serves clients; etcd's own suites wait for the same text.
const READY: &str = "ready to serve client requests";

/// Timeout of a start, for a machine with two busy cores.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The writers of a member that logs without a pause are never idle.
const LOG_WRITERS_WAIT: Duration = Duration::from_secs(1);

/// The program that a member runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Quorate,
    /// etcd 3.7.3.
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
    log: PathBuf,
    child: Option<Child>,
    read_from: u64,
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
            log: dir.join(format!("{name}.log")),
            child: None,
            read_from: 0,
            memory: None,
        }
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
        assert!(self.child.is_none(), "{} is already running", self.name);
        let program = self
            .program
            .clone()
            .or_else(|| self.kind.program())
            .expect("the program was found before the cluster was created");
        let log = File::options()
            .create(true)
            .append(true)
            .open(&self.log)
            .expect("the test can write to its own directory");
        self.read_from = log.metadata().map_or(0, |metadata| metadata.len());
        let mut command = launch(&self.launcher, &program);
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("ETCD_") {
                command.env_remove(name);
            }
        }
        let child = command
            .args(&self.flags)
            .envs(self.env.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("the descriptor can be duplicated"))
            .stderr(log)
            .spawn()
            .unwrap_or_else(|error| panic!("{:?} does not start: {error}", self.kind));
        if let Some(limit) = &self.memory {
            limit.observe(child.id());
        }
        self.child = Some(child);
    }

    /// Waits until the member serves clients.
    pub fn wait_ready(&mut self) {
        let name = self.name.clone();
        eventually(&format!("readiness of {name}"), START_TIMEOUT, || {
            if let Some(status) = self.exited() {
                panic!("{name} exited with {status} before it was ready:\n{}", self.log_text());
            }
            if self.log_text().contains(READY) { Ok(()) } else { Err(self.log_tail()) }
        });
    }

    /// Starts the process and waits until it serves clients.
    pub fn start(&mut self) {
        self.spawn();
        self.wait_ready();
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("a child process can be killed");
            child.wait().expect("a child process can be waited for");
        }
    }

    /// Sends SIGTERM and waits for the process to exit. Returns its exit code.
    pub fn terminate(&mut self) -> Option<i32> {
        let mut child = self.child.take()?;
        self.signal_child(&child, libc::SIGTERM);
        let status = eventually(&format!("exit of {}", self.name), Duration::from_secs(20), || {
            child.try_wait().ok().flatten().ok_or_else(|| self.log_tail())
        });
        status.code()
    }

    /// Sends a signal to the running process.
    pub fn signal(&self, signal: i32) {
        if let Some(child) = &self.child {
            self.signal_child(child, signal);
        }
    }

    #[expect(
        unsafe_code,
        reason = "kill(2) has no safe wrapper in std; the process is a child of the test"
    )]
    fn signal_child(&self, child: &Child, signal: i32) {
        // SAFETY: kill takes two integers and accesses no memory.
        let result = unsafe { libc::kill(child.id() as libc::pid_t, signal) };
        assert_eq!(result, 0, "cannot send signal {signal} to {}", self.name);
    }

    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// The exit status, if the process has exited by itself.
    pub fn exited(&mut self) -> Option<std::process::ExitStatus> {
        let status = self.child.as_mut()?.try_wait().ok().flatten();
        if status.is_some() {
            self.child = None;
        }
        status
    }

    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// The log since the last start.
    pub fn log_text(&self) -> String {
        self.wait_for_log_writers();
        let mut bytes = Vec::new();
        if let Ok(mut file) = File::open(&self.log) {
            let _ = file.seek(SeekFrom::Start(self.read_from));
            let _ = file.read_to_end(&mut bytes);
        }
        String::from_utf8_lossy(&bytes).into_owned()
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
        let text = self.log_text();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(5)..].join("\n")
    }

    /// The log file, with the output of all starts.
    pub fn log_path(&self) -> &Path {
        &self.log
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
