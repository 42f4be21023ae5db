//! Members as child processes: ports, flags, start, readiness, stop.

use std::fs::{self, DirBuilder, File};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

use crate::os;

/// etcd and Quorate log this line when they serve clients.
const READY: &str = "ready to serve client requests";

/// Time between SIGTERM and SIGKILL. etcd needs up to five seconds to drain its connections.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// How often children are polled for their end: no system call waits for several of them.
const POLL: Duration = Duration::from_millis(5);

/// How many blocks of ports [`free_block`] tries.
const PORT_BLOCKS_MAX: u16 = 500;

/// How many of the last log lines are shown for a member that has exited.
const TAIL_LINES: usize = 10;

/// How much of the end of a log is read to find those lines.
const TAIL_BYTES: u64 = 64 << 10;

/// The configuration of a local cluster.
#[derive(Debug, Clone)]
pub struct Options {
    /// An executable that takes etcd's flags.
    pub program: PathBuf,
    /// At least one.
    pub members: usize,
    /// The first of `2 * members` ports: client port and peer port of the first member, of the
    /// second, and so on.
    pub base_port: u16,
    /// Holds a data directory and a log file for each member; created if it does not exist.
    pub dir: PathBuf,
    /// Additional flags for every member.
    pub flags: Vec<String>,
    /// Whether both ports use TLS; `flags` must then name the certificates.
    pub tls: bool,
}

/// The members of one cluster. Dropping it kills those that still run.
#[derive(Debug)]
pub struct Cluster {
    /// Named `m1`, `m2`, and so on, in this order.
    pub members: Vec<Member>,
}

/// One member: its configuration, and its process if it runs.
#[derive(Debug)]
pub struct Member {
    /// `--name`
    pub name: String,
    /// `127.0.0.1:port`
    pub endpoint: String,
    /// Standard output and standard error of all starts, appended.
    pub log: PathBuf,
    program: PathBuf,
    /// Of the next start.
    pub flags: Vec<String>,
    child: Option<Child>,
    /// Offset in the log at which this start begins.
    log_start: u64,
    /// Offset up to which the log has been searched for [`READY`].
    log_read: u64,
    ready: bool,
}

/// The first port of the lowest free block from `base` up: `2 * members` consecutive ports on
/// 127.0.0.1.
pub fn free_block(base: u16, members: usize) -> Result<u16> {
    let width =
        u16::try_from(members * 2).context("too many members for the ports of a machine")?;
    let mut first = base;
    for _ in 0..PORT_BLOCKS_MAX {
        let Some(last) = first.checked_add(width - 1) else {
            break;
        };
        if (first..=last).all(is_free) {
            return Ok(first);
        }
        first = match first.checked_add(width) {
            Some(next) => next,
            None => break,
        };
    }
    bail!(
        "found no {width} consecutive free ports on 127.0.0.1 from {base} up; choose another --base-port"
    )
}

/// Whether nothing listens on this port of 127.0.0.1, or of all addresses.
pub(crate) fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}

impl Cluster {
    /// Creates the directory and the members' flags; starts no process.
    pub fn prepare(options: &Options) -> Result<Self> {
        ensure!(options.members > 0, "cannot create a cluster with 0 members, expected at least 1");
        let dir = std::path::absolute(&options.dir)?;
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&dir)
            .with_context(|| format!("cannot create the directory {}", dir.display()))?;
        let ports = |index: usize| -> Result<(u16, u16)> {
            let client = usize::from(options.base_port) + 2 * index;
            Ok((u16::try_from(client)?, u16::try_from(client + 1)?))
        };
        let scheme = if options.tls { "https" } else { "http" };
        let mut initial = Vec::new();
        for index in 0..options.members {
            let (_, peer) = ports(index)
                .context("the cluster needs ports above 65535; choose a lower --base-port")?;
            initial.push(format!("m{}={scheme}://127.0.0.1:{peer}", index + 1));
        }
        let initial = initial.join(",");
        let mut members = Vec::new();
        for index in 0..options.members {
            let (client, peer) = ports(index)?;
            let name = format!("m{}", index + 1);
            let mut flags = vec![
                format!("--name={name}"),
                format!("--data-dir={}", dir.join(&name).display()),
                format!("--listen-client-urls={scheme}://127.0.0.1:{client}"),
                format!("--advertise-client-urls={scheme}://127.0.0.1:{client}"),
                format!("--listen-peer-urls={scheme}://127.0.0.1:{peer}"),
                format!("--initial-advertise-peer-urls={scheme}://127.0.0.1:{peer}"),
                format!("--initial-cluster={initial}"),
                "--initial-cluster-state=new".to_owned(),
                "--initial-cluster-token=quorate-local".to_owned(),
            ];
            flags.extend_from_slice(&options.flags);
            let mut member = Member::new(&name, options.program.clone(), flags, &dir);
            member.endpoint = format!("127.0.0.1:{client}");
            members.push(member);
        }
        Ok(Self { members })
    }

    /// Starts all members that do not run. The calling thread must outlive them, see [`crate`].
    pub fn start(&mut self) -> Result<()> {
        self.members.iter_mut().filter(|member| !member.runs()).try_for_each(Member::start)
    }

    /// Whether all members serve. If one has exited, returns an error with the end of its log.
    pub fn all_ready(&mut self) -> Result<bool> {
        let mut all = true;
        for member in &mut self.members {
            if let Some(end) = member.ended()? {
                bail!("{end}");
            }
            all &= member.is_ready()?;
        }
        Ok(all)
    }

    /// The members' client endpoints, `host:port`, in order.
    pub fn endpoints(&self) -> Vec<String> {
        self.members.iter().map(|member| member.endpoint.clone()).collect()
    }

    /// Sends SIGTERM to all members and, after [`STOP_TIMEOUT`], SIGKILL to those that still run;
    /// returns when all have ended.
    pub fn stop(&mut self) {
        for child in self.members.iter().filter_map(|member| member.child.as_ref()) {
            // An error means that the process has ended; the wait below handles that.
            let _ = os::terminate(child);
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        for member in &mut self.members {
            while member.is_alive() && Instant::now() < deadline {
                std::thread::sleep(POLL);
            }
            member.kill();
        }
    }
}

impl Member {
    /// A process that has not been started, with its log in `dir` and without an endpoint. The
    /// program can also be a client of the cluster that must end with it.
    pub fn new(name: &str, program: PathBuf, flags: Vec<String>, dir: &Path) -> Self {
        Self {
            name: name.to_owned(),
            endpoint: String::new(),
            log: dir.join(format!("{name}.log")),
            program,
            flags,
            child: None,
            log_start: 0,
            log_read: 0,
            ready: false,
        }
    }

    /// Starts the process without waiting for readiness. It inherits the environment except for
    /// `ETCD_*`, which would set flags.
    pub fn start(&mut self) -> Result<()> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(&self.log)
            .with_context(|| format!("cannot write {}", self.log.display()))?;
        self.log_start = log.metadata()?.len();
        self.log_read = self.log_start;
        self.ready = false;
        let mut command = Command::new(&self.program);
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("ETCD_") {
                command.env_remove(name);
            }
        }
        command
            .args(&self.flags)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0);
        os::die_with_parent(&mut command);
        let child =
            command.spawn().with_context(|| format!("cannot start {}", self.program.display()))?;
        self.child = Some(child);
        Ok(())
    }

    /// Sends SIGKILL and waits until the process has ended.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // Both fail only if the process has already ended.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Whether the process was started and [`Self::ended`] has not reported its end.
    pub fn runs(&self) -> bool {
        self.child.is_some()
    }

    /// The process ID, if the member runs.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// If the process has exited since the last call: a message with its status and the end of its
    /// log.
    pub fn ended(&mut self) -> Result<Option<String>> {
        let Some(child) = &mut self.child else {
            return Ok(None);
        };
        let Some(status) = child.try_wait()? else {
            return Ok(None);
        };
        self.child = None;
        Ok(Some(self.exit_report(status)))
    }

    /// Whether the process has logged, since its last start, that it serves clients.
    pub fn is_ready(&mut self) -> Result<bool> {
        if self.ready {
            return Ok(true);
        }
        let bytes = read_from(&self.log, self.log_read)?;
        self.ready = bytes.windows(READY.len()).any(|window| window == READY.as_bytes());
        // The last line may be incomplete: search it again in the next call.
        let lines = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        self.log_read += lines as u64;
        Ok(self.ready)
    }

    fn is_alive(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    fn exit_report(&self, status: ExitStatus) -> String {
        let from = fs::metadata(&self.log)
            .map_or(0, |metadata| metadata.len().saturating_sub(TAIL_BYTES))
            .max(self.log_start);
        let bytes = read_from(&self.log, from).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n  ");
        format!("{} exited ({status}); the end of {}:\n  {tail}", self.name, self.log.display())
    }
}

impl Drop for Cluster {
    /// The members are killed, except instrumented ones (`make pgo`): those write their counters only
    /// when they exit by themselves.
    fn drop(&mut self) {
        if std::env::var_os("LLVM_PROFILE_FILE").is_some() {
            self.stop();
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}

fn read_from(file: &Path, offset: u64) -> Result<Vec<u8>> {
    let mut file = File::open(file)?;
    file.seek(SeekFrom::Start(offset))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;
    use std::sync::{Mutex, MutexGuard, PoisonError};
    use std::thread;

    /// Serializes the tests that write an executable and start it. The kernel starts no file that
    /// is open for writing, and between fork and exec a child of another test has this file open
    /// too.
    static TURN: Mutex<()> = Mutex::new(());

    pub(crate) fn turn() -> MutexGuard<'static, ()> {
        TURN.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A cluster of shell scripts that print their arguments and then run `then`.
    fn cluster(dir: &Path, then: &str) -> Cluster {
        let program = dir.join("program");
        fs::write(&program, format!("#!/bin/sh\necho \"$@\"\n{then}\n")).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o700)).unwrap();
        let flags = vec!["--snapshot-count=5".to_owned()];
        let dir = dir.join("cluster");
        Cluster::prepare(&Options { program, members: 2, base_port: 4001, dir, flags, tls: false })
            .unwrap()
    }

    fn eventually<T>(mut condition: impl FnMut() -> Option<T>) -> T {
        let deadline = Instant::now() + Duration::from_secs(20);
        loop {
            if let Some(value) = condition() {
                return value;
            }
            assert!(Instant::now() < deadline, "the condition did not hold within 20 s");
            thread::sleep(POLL);
        }
    }

    #[test]
    fn a_block_of_ports_has_no_port_in_use() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let base = taken.local_addr().unwrap().port() - 1;
        let found = free_block(base, 2).unwrap();
        assert!(found >= base + 4, "{found} is not beyond the block of {base}");
        assert!(free_block(u16::MAX - 2, 2).is_err(), "ports beyond 65535");
    }

    #[test]
    fn a_member_that_exited_is_reported_with_the_end_of_its_log() {
        let _turn = turn();
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = cluster(dir.path(), "exit 3");
        cluster.start().unwrap();
        let report = eventually(|| cluster.members[1].ended().unwrap());
        assert!(report.starts_with("m2 exited (exit status: 3)"), "{report}");
        for flag in [
            "--name=m2",
            "--listen-client-urls=http://127.0.0.1:4003",
            "4002,m2=http://127.0.0.1:4004",
            "--snapshot-count=5",
        ] {
            assert!(report.contains(flag), "{flag} in {report}");
        }
        assert!(!cluster.members[1].runs());
    }

    #[test]
    fn readiness_is_reset_by_a_restart() {
        let _turn = turn();
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = cluster(
            dir.path(),
            "echo '{\"msg\":\"ready to serve client requests\"}'; exec sleep 600",
        );
        let member = &mut cluster.members[0];
        member.start().unwrap();
        eventually(|| member.is_ready().unwrap().then_some(()));
        member.kill();
        fs::write(dir.path().join("program"), "#!/bin/sh\nexec sleep 600\n").unwrap();
        member.start().unwrap();
        assert!(!member.is_ready().unwrap(), "found the line that the previous start logged");
    }

    #[test]
    fn no_process_survives_stop_or_the_end_of_its_parent() {
        let _turn = turn();
        let dir = tempfile::tempdir().unwrap();
        let mut stopped = cluster(dir.path(), "exec sleep 600");
        stopped.start().unwrap();
        let pid = stopped.members[0].pid().unwrap();
        stopped.stop();
        assert!(!Path::new(&format!("/proc/{pid}")).exists());

        // For the kernel, the parent is the thread that started the process.
        let mut orphaned = cluster(dir.path(), "exec sleep 600");
        let mut orphaned = thread::spawn(move || {
            orphaned.start().unwrap();
            orphaned
        })
        .join()
        .unwrap();
        let report = eventually(|| orphaned.members[0].ended().unwrap());
        assert!(report.contains("signal: 9"), "{report}");
    }
}
