//! Runs every etcdctl command that the API supports against etcd and Quorate. Standard output,
//! standard error and exit code must be identical.
//!
//! The commands are in the table `etcdctl/cases.txt`, whose header describes the format. Both
//! clusters have three members and run the table from top to bottom, so each line depends on the
//! state that the lines above it left. Values that differ between any two clusters (IDs, ports,
//! times, sizes) are masked by `mask.rs`.

mod cases;
mod mask;

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use testkit::{Cluster, Etcdctl, Kind, Spec, eventually, report_skipped_test, tool};

use self::cases::{Case, Expected};
use self::mask::Mask;
use crate::leases::move_leader;

/// Time limit of an etcdctl call; etcdctl's own timeouts are 5 s by default.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A watch that has printed the expected lines must print nothing more for this time.
const QUIET: Duration = Duration::from_millis(60);

const TABLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/etcdctl/cases.txt");

/// Initial members. The table adds and removes one more.
const MEMBERS: usize = 3;

/// The masked result of one call. `QUORATE_ETCDCTL_SEEN=file` writes all results to a file.
#[derive(Debug, PartialEq, Eq)]
struct CallResult {
    /// `None` for a watch that the test killed.
    code: Option<i32>,
    stdout: String,
    stderr: String,
    took: Took,
}

/// The duration of a call. It is shown in failures, but not compared.
#[derive(Debug, Default)]
struct Took(#[expect(dead_code, reason = "Debug shows it")] Duration);

impl PartialEq for Took {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Took {}

#[test]
fn etcdctl_prints_the_same_output_for_etcd_and_quorate() {
    let table = cases::parse(&std::fs::read_to_string(TABLE).expect("the table exists"));
    let (etcd, quorate) = std::thread::scope(|scope| {
        let etcd = scope.spawn(|| run_table(Kind::Etcd, &table));
        let quorate = scope.spawn(|| run_table(Kind::Quorate, &table));
        (
            etcd.join().expect("the calls to etcd finish"),
            quorate.join().expect("the calls to quorate finish"),
        )
    });
    let (Some(etcd), Some(quorate)) = (etcd, quorate) else {
        return report_skipped_test(
            "etcdctl_table",
            "etcd or etcdctl is missing; run `make tools`",
        );
    };

    if let Some(path) = std::env::var_os("QUORATE_ETCDCTL_SEEN") {
        let seen: Vec<String> = table
            .iter()
            .zip(etcd.iter().zip(&quorate))
            .map(|(case, (etcd, quorate))| {
                format!("{}: {}\n{etcd:#?}\n{quorate:#?}", case.line, case.text)
            })
            .collect();
        std::fs::write(path, seen.join("\n"))
            .expect("the file of QUORATE_ETCDCTL_SEEN is writable");
    }
    let mut differences = Vec::new();
    for (case, (etcd, quorate)) in table.iter().zip(etcd.iter().zip(&quorate)) {
        if !case.expected.fits(etcd.code) {
            differences.push(format!(
                "line {}: {}\n  the table expects {:?} from etcd, which returned {etcd:#?}",
                case.line, case.text, case.expected
            ));
        } else if (etcd == quorate) == case.differs {
            differences.push(format!(
                "line {}: {}\n{}--- etcd {:?}\n{}{}\n--- quorate {:?}\n{}{}",
                case.line,
                case.text,
                if case.differs { "  the results should differ but are equal\n" } else { "" },
                etcd.code,
                etcd.stdout,
                etcd.stderr,
                quorate.code,
                quorate.stdout,
                quorate.stderr
            ));
        }
    }
    assert!(
        differences.is_empty(),
        "{} of {} calls differ:\n\n{}",
        differences.len(),
        table.len(),
        differences.join("\n\n")
    );
    assert_table_is_complete(&table);
}

/// The table must have at least 120 cases, and for each command a success and an error.
fn assert_table_is_complete(table: &[Case]) {
    assert!(table.len() >= 120, "only {} cases", table.len());
    let commands = [
        "put",
        "get",
        "del",
        "txn",
        "compaction",
        "alarm list",
        "alarm disarm",
        "defrag",
        "endpoint health",
        "endpoint status",
        "endpoint hashkv",
        "watch",
        "lease grant",
        "lease revoke",
        "lease timetolive",
        "lease list",
        "lease keep-alive",
        "member list",
        "member add",
        "member promote",
        "member remove",
        "member update",
        "snapshot save",
        "move-leader",
        "downgrade validate",
        "downgrade enable",
        "downgrade cancel",
    ];
    for command in commands {
        for expected in [Expected::Ok, Expected::Error] {
            let there = table.iter().any(|case| {
                case.arguments.join(" ").contains(command)
                    && (case.expected == expected
                        || expected == Expected::Ok && matches!(case.expected, Expected::Lines(_)))
            });
            assert!(there, "no case has {expected:?} for {command}");
        }
    }
}

/// Runs the table against one program. Returns `None` if a program is missing.
fn run_table(kind: Kind, table: &[Case]) -> Option<Vec<CallResult>> {
    let mut cluster = Cluster::start(&Spec::of(kind, MEMBERS))?;
    // A learner that the table starts later.
    cluster.add_member(kind, &[]);
    let mut mask = Mask::new(&cluster);
    make_first_member_leader(&cluster);
    wait_for_cluster_version(&cluster);
    Some(table.iter().map(|case| run_case(&mut cluster, case, &mut mask)).collect())
}

fn etcdctl_of_all(cluster: &Cluster) -> Etcdctl {
    Etcdctl::new(&cluster.endpoints()[..MEMBERS])
        .expect("etcdctl was found before the cluster was created")
}

/// Makes the first member the leader, as the table requires.
fn make_first_member_leader(cluster: &Cluster) {
    eventually("the leadership of the first member", Duration::from_secs(20), || {
        move_leader(cluster, 0);
        let statuses = etcdctl_of_all(cluster).json(&["endpoint", "status"]);
        let statuses = statuses.as_array().cloned().unwrap_or_default();
        let first = &statuses[0]["Status"]["header"]["member_id"];
        let agreed = statuses.iter().all(|status| &status["Status"]["leader"] == first);
        if agreed { Ok(()) } else { Err(format!("{statuses:?}")) }
    });
}

/// Waits for the cluster version and the storage version, which are set some time after the start.
fn wait_for_cluster_version(cluster: &Cluster) {
    eventually("the cluster's version", Duration::from_secs(30), || {
        let statuses = etcdctl_of_all(cluster).json(&["endpoint", "status"]);
        let statuses = statuses.as_array().cloned().unwrap_or_default();
        let known = statuses.iter().all(|status| status["Status"]["storageVersion"] == "3.7.0");
        if known { Ok(()) } else { Err(format!("{statuses:?}")) }
    });
}

fn run_case(cluster: &mut Cluster, case: &Case, mask: &mut Mask) -> CallResult {
    if let [start, index] = case.arguments.as_slice()
        && start == "start"
    {
        let member = &mut cluster.members[index.parse::<usize>().expect("a member's index")];
        member.start();
        let etcdctl = member.etcdctl();
        eventually("the learner's storage version", Duration::from_secs(20), || {
            let statuses = etcdctl.json(&["endpoint", "status"]);
            let version = &statuses[0]["Status"]["storageVersion"];
            if version == "3.7.0" { Ok(()) } else { Err(statuses.to_string()) }
        });
        return CallResult {
            code: Some(0),
            stdout: String::new(),
            stderr: String::new(),
            took: Took::default(),
        };
    }
    let endpoints = cluster.endpoints();
    let endpoints = match &case.endpoints {
        Some(chosen) => chosen.iter().map(|index| endpoints[*index].clone()).collect(),
        None => endpoints[..MEMBERS].to_vec(),
    };
    let arguments: Vec<String> =
        case.arguments.iter().map(|argument| mask.expand(argument)).collect();
    let mut command =
        Command::new(tool("etcdctl").expect("etcdctl was found before the cluster was created"));
    // etcdctl rejects a flag that is also set in the environment.
    if !arguments.iter().any(|argument| argument.starts_with("--endpoints")) {
        command.env("ETCDCTL_ENDPOINTS", endpoints.join(","));
    }
    let mut child = command
        .args(&arguments)
        .stdin(if case.input.is_some() { Stdio::piped() } else { Stdio::null() })
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("etcdctl starts");
    // An interactive watch reads commands until its input is closed.
    let stdin = child.stdin.take().map(|mut stdin| {
        let input = mask.expand(case.input.as_deref().unwrap_or_default());
        // etcdctl may have exited already because of an error.
        let _ = stdin.write_all(input.as_bytes());
        stdin
    });
    let (lines, stdin) = match case.expected {
        Expected::Lines(lines) => (Some(lines), stdin),
        Expected::Ok | Expected::Error => {
            drop(stdin);
            (None, None)
        }
    };
    let stdout = collect(child.stdout.take().expect("the pipe exists"));
    let stderr = collect(child.stderr.take().expect("the pipe exists"));
    let mut out = Vec::new();
    let mut err = Vec::new();
    let began = Instant::now();
    let deadline = began + CALL_TIMEOUT;
    let mut enough_since = None;
    let status = loop {
        let ended = child.try_wait().expect("a child process can be waited for");
        while let Ok(bytes) = stdout.try_recv() {
            out.extend(bytes);
            enough_since = None;
        }
        if ended.is_some() {
            break ended;
        }
        if lines.is_some_and(|lines| out.iter().filter(|byte| **byte == b'\n').count() >= lines) {
            let since: Instant = *enough_since.get_or_insert_with(Instant::now);
            if since.elapsed() > QUIET {
                child.kill().expect("a child process can be killed");
                child.wait().expect("a child process can be waited for");
                break None;
            }
        }
        if Instant::now() > deadline {
            child.kill().expect("a child process can be killed");
            child.wait().expect("a child process can be waited for");
            out.extend(b"\n(ended by the test's deadline)\n");
            break None;
        }
        std::thread::sleep(Duration::from_millis(4));
    };
    drop(stdin);
    out.extend(stdout.iter().flatten());
    err.extend(stderr.iter().flatten());
    let out = String::from_utf8_lossy(&out).into_owned();
    let err = String::from_utf8_lossy(&err).into_owned();
    mask.store_id(case, &out);
    CallResult {
        code: status.and_then(|status| status.code()),
        stdout: mask.text(case, &out),
        stderr: mask.text(case, &err),
        took: Took(began.elapsed()),
    }
}

/// Reads a pipe in a thread.
fn collect(mut pipe: impl std::io::Read + Send + 'static) -> mpsc::Receiver<Vec<u8>> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let mut buffer = [0; 8192];
        while let Ok(read) = pipe.read(&mut buffer) {
            if read == 0 || sender.send(buffer[..read].to_vec()).is_err() {
                return;
            }
        }
    });
    receiver
}

/// The first line is the same as etcd's, so that scripts find the version that they expect.
#[test]
fn the_version_output_begins_like_that_of_etcd_and_names_quorate() {
    let Some(etcd) = testkit::tool("etcd") else {
        return testkit::report_skipped_test(
            "version",
            "etcd was not built; `make tools` builds it",
        );
    };
    let lines = |program: &std::path::Path| -> Vec<String> {
        let output = std::process::Command::new(program)
            .arg("--version")
            .output()
            .expect("the program starts");
        assert!(output.status.success(), "{output:?}");
        let text = String::from_utf8(output.stdout).expect("the output is UTF-8");
        text.lines().map(str::to_owned).collect()
    };
    let etcd = lines(&etcd);
    let quorate = lines(&testkit::quorate());
    assert_eq!(etcd[0], quorate[0]);
    assert_eq!(quorate.len(), 3, "{quorate:?}");
    assert!(quorate[1].starts_with("Quorate Version: "), "{quorate:?}");
    assert!(quorate[2].starts_with("Git SHA: "), "{quorate:?}");
    assert!(!etcd.iter().any(|line| line.contains("Quorate")));
}
