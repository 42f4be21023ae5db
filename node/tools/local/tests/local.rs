//! `quorate local` as a process: its output, its signals, and that it leaves no process or file.
#![expect(clippy::unwrap_used, reason = "a test may panic on an unexpected error")]

use std::io::{BufRead as _, BufReader, Lines};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

struct Local {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    /// `TMPDIR` of the command.
    temporary: tempfile::TempDir,
}

/// The command, with `temporary` as its `TMPDIR`.
fn command(flags: &[String], temporary: &Path) -> Command {
    let mut command = Command::new(testkit::quorate());
    command
        .arg("local")
        .args(flags)
        .env("TMPDIR", temporary)
        // Would set a flag of the members; it must not reach them.
        .env("ETCD_LISTEN_CLIENT_URLS", "http://127.0.0.1:1")
        .stdin(Stdio::null());
    command
}

/// Standard error and exit code of a command that must not start a cluster.
fn start_error(flags: &[String]) -> (String, Option<i32>) {
    let temporary = tempfile::tempdir().unwrap();
    let output = command(flags, temporary.path()).output().unwrap();
    let left = std::fs::read_dir(temporary.path()).unwrap().count();
    assert_eq!((output.stdout.len(), left), (0, 0), "{flags:?}");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    (stderr, output.status.code())
}

impl Local {
    fn start(flags: &[String]) -> Self {
        let temporary = tempfile::tempdir().unwrap();
        let stderr = std::fs::File::create(temporary.path().join(STDERR)).unwrap();
        let mut child =
            command(flags, temporary.path()).stdout(Stdio::piped()).stderr(stderr).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, lines, temporary }
    }

    /// The client ports, from the first line.
    fn ports(&mut self) -> Vec<u16> {
        let endpoints = self.lines.next().unwrap().unwrap();
        let ports = endpoints.split(',');
        ports.map(|address| address.strip_prefix("127.0.0.1:").unwrap().parse().unwrap()).collect()
    }

    /// Standard error so far.
    fn stderr(&self) -> String {
        std::fs::read_to_string(self.temporary.path().join(STDERR)).unwrap()
    }

    /// Stops the command with a signal; asserts that no temporary directory and no open port is
    /// left.
    fn end(mut self, signal: &str, ports: &[u16]) {
        self.signal(signal);
        assert!(self.child.wait().unwrap().success(), "{signal}");
        let left = std::fs::read_dir(self.temporary.path()).unwrap();
        let left: Vec<_> = left.map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, [STDERR], "{signal}");
        for port in ports {
            let free = TcpListener::bind(("127.0.0.1", *port)).is_ok();
            assert!(free, "{signal}: {port} is still in use");
        }
    }

    fn signal(&self, name: &str) {
        let status = Command::new("/bin/kill").args([name, &self.child.id().to_string()]).status();
        assert!(status.unwrap().success(), "{name}");
    }

    /// Reads status lines, one per second, until one matches.
    fn until(&mut self, wanted: impl Fn(&str) -> bool) -> String {
        let deadline = Instant::now() + Duration::from_secs(40);
        loop {
            let line = self.lines.next().expect("another status line").unwrap();
            if wanted(&line) {
                return line;
            }
            assert!(Instant::now() < deadline, "the last line is {line:?}");
        }
    }
}

impl Drop for Local {
    fn drop(&mut self) {
        // Has an effect only if the test failed; the kernel kills the members.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The file that receives standard error.
const STDERR: &str = "stderr";

fn flags(members: u16, base_port: u16) -> Vec<String> {
    vec![format!("--members={members}"), format!("--base-port={base_port}")]
}

#[test]
fn signals_kill_the_leader_restart_it_and_stop_the_cluster() {
    // Six ports for three members, twice.
    let base_port = testkit::ports::consecutive(12);
    let _taken = TcpListener::bind(("127.0.0.1", base_port + 1));
    let mut local = Local::start(&flags(3, base_port));

    let ports = local.ports();
    assert!(
        ports.len() == 3 && ports[0] >= base_port + 6,
        "{ports:?}: a port of the first block is in use"
    );
    let stderr = format!(
        "some of the ports {base_port} to {} are in use; using {} and up",
        base_port + 5,
        ports[0]
    );
    assert_eq!(local.stderr().lines().next(), Some(stderr.as_str()));

    // From the second line on there is a speed too: these are all fields while all members answer.
    let healthy = local.until(|line| line.ends_with(" requests/s"));
    let fields: Vec<&str> = healthy.split("  ").collect();
    let [leader, term, revision, lag, size, speed] = fields[..] else {
        panic!("expected six fields: {healthy:?}");
    };
    let number = |part: &str, before: &str, after: &str| -> f64 {
        let number = part.strip_prefix(before).and_then(|part| part.strip_suffix(after));
        let number = number.unwrap_or_else(|| panic!("{part:?} in {healthy:?}"));
        number.parse().unwrap()
    };
    let leader = leader.strip_prefix("leader ").unwrap().to_owned();
    assert!(["m1", "m2", "m3"].contains(&leader.as_str()), "{healthy}");
    assert!(number(term, "term ", "") >= 2.0, "{healthy}");
    assert_eq!(number(revision, "revision ", ""), 1.0, "{healthy}");
    number(lag, "lag ", "");
    number(size, "db ", " kB");
    number(speed, "", " requests/s");

    // The seventh field, while a member is down.
    local.signal("-USR1");
    local.until(|line| {
        line.ends_with(&format!("  not answering: {leader}")) && line.starts_with("leader m")
    });
    local.signal("-USR2");
    local.until(|line| line.contains("leader m") && !line.contains("not answering"));
    assert!(local.stderr().contains(&format!("{leader} killed")));
    local.end("-TERM", &ports);
}

#[test]
fn a_kept_directory_restarts_its_cluster_and_rejects_other_flags() {
    let kept = tempfile::tempdir().unwrap();
    let kept = kept.path().join("kept");
    let folder = format!("--data-dir={}", kept.display());
    let in_folder = |mut flags: Vec<String>| {
        flags.push(folder.clone());
        flags
    };
    let mut local = Local::start(&in_folder(flags(1, testkit::ports::consecutive(2))));
    let ports = local.ports();
    let term = |line: &str| -> u64 {
        let (_, rest) = line.split_once("  term ").unwrap();
        rest.split(' ').next().unwrap().parse().unwrap()
    };
    let before = term(&local.until(|line| line.starts_with("leader m1")));

    // The ports are in use now, and the cluster cannot use others: its members' data contains them.
    let (stderr, _) = start_error(std::slice::from_ref(&folder));
    let wanted = format!("port {} is in use", ports[0]);
    assert!(stderr.contains(&wanted), "{stderr}");
    local.end("-INT", &ports);

    for (more, wanted) in [
        ("--members=3", "--members 3: ".to_owned()),
        ("--base-port=4000", "--base-port 4000: ".to_owned()),
    ] {
        let (stderr, _) = start_error(&[folder.clone(), more.to_owned()]);
        assert!(stderr.contains(&wanted), "{stderr}");
        assert!(stderr.contains("omit the flag"), "{stderr}");
    }

    // Without the flags: the same ports and the same data.
    let mut local = Local::start(std::slice::from_ref(&folder));
    assert_eq!(local.ports(), ports);
    let after = term(&local.until(|line| line.starts_with("leader m1")));
    assert!(after > before, "term {after} after term {before}");
    local.end("-INT", &ports);
    assert!(kept.join("m1/member/wal").is_dir());

    let shape = kept.join("local.json");
    std::fs::write(&shape, "{").unwrap();
    let (stderr, _) = start_error(std::slice::from_ref(&folder));
    assert!(stderr.contains("local.json is corrupt"), "{stderr}");
}

#[test]
fn an_invalid_command_line_exits_with_code_2() {
    for (argument, wanted) in [
        ("--no-such-flag=1", "unexpected argument '--no-such-flag'"),
        ("--members=0", "invalid value '0' for '--members <N>': expected a number from 1 to 31"),
        ("m1", "unexpected argument 'm1'"),
    ] {
        let (stderr, code) = start_error(&[argument.to_owned()]);
        assert!(stderr.contains(wanted), "{stderr}");
        assert_eq!(code, Some(2), "{stderr}");
    }
}
