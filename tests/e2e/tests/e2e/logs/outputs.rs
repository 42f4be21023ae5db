//! Outputs of the log: pipes that nobody reads, and files.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;

use api::etcdserverpb as pb;
use serde_json::Value;
use testkit::{Cluster, Kind, Member, Signal, Spec, report_skipped_test, required_metric};

use super::{MISSING, exit_of, lines, on_both, through_shell};
use crate::load::{client, runtime};

/// A line with this key nearly fills a pipe.
const KEY_BYTES: usize = 60_000;

/// Starts a member that logs every request to the log of the test, and to a pipe as its standard
/// error. Returns the reading end too.
fn start_with_pipe() -> Option<(Cluster, File)> {
    let spec = Spec::of(Kind::Quorate, 1)
        .flag("--log-outputs=stderr,stdout")
        .flag("--warning-apply-duration=1ns");
    let mut cluster = Cluster::prepare(&spec)?;
    let path = cluster.dir().join("pipe");
    let created = Command::new("mkfifo").arg(&path).status();
    assert!(created.expect("mkfifo is installed").success());
    let member = &mut cluster.members[0];
    through_shell(member, "ulimit -c 0", &format!("2>{}", path.display()));
    member.spawn();
    let pipe = File::open(&path).expect("the shell opens the other end");
    member.wait_ready();
    Some((cluster, pipe))
}

fn log_long_lines(member: &Member, count: usize) {
    let mut kv = client(&[member.endpoint()]);
    let range = pb::RangeRequest { key: vec![b'k'; KEY_BYTES].into(), ..Default::default() };
    for _ in 0..count {
        let response = runtime().block_on(kv.range(range.clone()));
        response.expect("the member serves");
    }
}

fn dropped_lines(member: &Member) -> u64 {
    required_metric(&member.endpoint(), "quorate_log_lines_dropped_total") as u64
}

#[test]
fn an_unread_log_stops_neither_the_member_nor_another_output() {
    let Some((mut cluster, pipe)) = start_with_pipe() else {
        return report_skipped_test("unread_log", MISSING);
    };
    let member = &mut cluster.members[0];
    log_long_lines(member, 90);
    member.etcdctl().ok(&["put", "last-key", "v"]);
    let counted = dropped_lines(member);
    assert!(counted > 0);
    assert!(lines(member, "apply request took too long").len() > 90);

    // The reader returns only after the signal.
    member.signal(Signal::TERM);
    let text = std::io::read_to_string(pipe).expect("the log is text");
    assert_eq!(exit_of(member).code(), Some(0));
    let mut written = 0;
    let mut reported = 0;
    for line in text.lines() {
        let line: Value = serde_json::from_str(line).expect("a whole line");
        match line["dropped-lines"].as_u64() {
            Some(dropped) => reported += dropped,
            None => written += 1,
        }
    }
    assert!(reported >= counted);
    assert_eq!(written + reported, member.log_text().lines().count() as u64);
    assert!(text.contains("last-key") && text.contains("received signal; shutting down"));
}

#[test]
fn an_unread_log_does_not_prevent_the_exit() {
    let mut stopping = Vec::new();
    for signal in [Signal::TERM, Signal::BUS] {
        let Some((cluster, pipe)) = start_with_pipe() else {
            return report_skipped_test("exit_with_unread_log", MISSING);
        };
        log_long_lines(&cluster.members[0], 3);
        cluster.members[0].signal(signal);
        stopping.push((cluster, pipe));
    }
    assert_eq!(exit_of(&mut stopping[0].0.members[0]).code(), Some(0));
    assert_eq!(exit_of(&mut stopping[1].0.members[0]).signal(), Some(Signal::BUS.as_raw()));
}

#[test]
fn a_member_continues_when_the_reader_of_its_log_has_ended() {
    let Some((mut cluster, pipe)) = start_with_pipe() else {
        return report_skipped_test("closed_log", MISSING);
    };
    drop(pipe);
    let member = &mut cluster.members[0];
    log_long_lines(member, 3);
    testkit::eventually("the count of the lines", super::PATIENCE, || {
        match dropped_lines(member) {
            3.. => Ok(()),
            dropped => Err(format!("{dropped} lines")),
        }
    });
    assert_eq!(member.terminate(), Some(0));
}

#[test]
fn a_log_file_has_the_mode_and_the_order_of_keys_of_etcd() {
    let run = |kind| {
        let mut cluster = Cluster::prepare(&Spec::of(kind, 1))?;
        let path = cluster.dir().join("own.log");
        let member = &mut cluster.members[0];
        let outputs = format!("--log-outputs=stderr,{}", path.display());
        member.flags.push(outputs);
        through_shell(member, "umask 002", "");
        member.start();
        member.terminate();
        let text = fs::read_to_string(&path).expect("the file exists");
        let ready = text.lines().find(|line| line.contains("ready to serve"));
        let parts = ready.expect("the line exists").split('"');
        let keys: Vec<String> = parts.skip(1).step_by(4).take(4).map(str::to_owned).collect();
        let metadata = fs::metadata(&path).expect("the file exists");
        Some((metadata.permissions().mode() & 0o777, keys))
    };
    let Some((etcd, quorate)) = on_both(run) else {
        return report_skipped_test("log_file", MISSING);
    };
    assert_eq!(quorate, etcd);
    assert_eq!(quorate.0, 0o664);
}
