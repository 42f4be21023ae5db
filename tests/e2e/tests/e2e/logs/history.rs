//! Logs as tools read them: after one history on etcd and on Quorate, each message that etcd's guides
//! and analysers count is in both logs, with etcd's level and fields.
//!
//! The messages are those of etcd's FAQ and tuning guide and of the analyser
//! `cptmorgan-rh/etcd-ocp-diag-script`, in the words of etcd 3.7, and those that show maintenance and
//! changes of members.

use std::collections::BTreeSet;
use std::time::Duration;

use api::etcdserverpb as pb;
use serde_json::Value;
use testkit::{Cluster, Kind, Spec, eventually, report_skipped_test};

use super::{Line, MISSING, PATIENCE, SECRET, on_both, text};
use crate::leases::move_leader;
use crate::load::{client, runtime};
use crate::membership::id_of;

const LATE_HEARTBEAT: &str = "leader failed to send out heartbeat on time; took too long, leader is overloaded likely from slow disk";
const READ_RETRY: &str = "waiting for ReadIndex response took too long, retrying";

/// `#` stands for an ID or a number.
const COUNTED: &[&str] = &[
    "starting local member",
    "restarting local member",
    "apply request took too long",
    "failed to apply request",
    "request stats",
    LATE_HEARTBEAT,
    READ_RETRY,
    "# is starting a new election at term #",
    "# became candidate at term #",
    "# became leader at term #",
    "# became follower at term #",
    "raft.node: # elected leader # at term #",
    "raft.node: # lost leader # at term #",
    "leadership transfer starting",
    "leadership transfer finished",
    "established TCP streaming connection with remote peer",
    "lost TCP streaming connection with remote peer",
    "peer became active",
    "peer became inactive (message send to peer failed)",
    "triggering snapshot",
    "saved snapshot to disk",
    "sending database snapshot",
    "sent database snapshot",
    "receiving database snapshot",
    "received and saved database snapshot",
    "applying snapshot",
    "applied snapshot",
    "finished scheduled compaction",
    "defragmenting",
    "finished defragmenting directory",
    "sending database snapshot to client",
    "successfully sent database snapshot to client",
    "added member",
    "updated member",
    "removed member",
    "received signal; shutting down",
];

/// Quorate logs the loss of a connection only at its reading end.
const NOT_LOGGED: (&str, &str) =
    ("lost TCP streaming connection with remote peer", "stream-writer-type");

#[test]
fn one_history_leaves_the_messages_that_analysers_count_in_both_logs() {
    let run = |kind| {
        let mut cluster = start(kind)?;
        requests(&cluster);
        short_stall(&cluster);
        loss_of_quorum(&cluster, READ_RETRY);
        transfer(&cluster);
        catch_up(&mut cluster);
        maintenance(&cluster);
        membership_changes(&cluster);
        let follower = (cluster.leader() + 1) % 3;
        cluster.members[follower].terminate();
        Some(all_lines(&cluster))
    };
    let Some((etcd, quorate)) = on_both(run) else {
        return report_skipped_test("log_history", MISSING);
    };
    compare(COUNTED, &etcd, &quorate);
    for lines in [&etcd, &quorate] {
        for (message, field, part) in [
            ("apply request took too long", "request", "put:<key:\"written\""),
            ("apply request took too long", "request", "key:\"read\""),
            ("apply request took too long", "request", "key:\"compared\""),
            ("apply request took too long", "response", "range_response_count:0 size:"),
            ("apply request took too long", "error", "context "),
            ("failed to apply request", "error", "lease not found"),
        ] {
            let values = with_message(lines, message).filter_map(|line| line.get(field)?.as_str());
            let values: Vec<&str> = values.collect();
            let is_found = values.iter().any(|value| value.contains(part));
            assert!(is_found, "{message}: no {field} has {part}: {values:?}");
        }
        // The analyser computes with these.
        for line in with_message(lines, "apply request took too long") {
            assert!(text(line, "took").ends_with('s'), "{line:?}");
            assert_eq!(text(line, "expected-duration"), "1ns");
        }
    }
    assert!(!format!("{quorate:?}").contains(SECRET));
    let drifts = with_message(&quorate, "prober found high clock drift");
    assert_eq!(drifts.count(), 0);
}

pub(super) fn start(kind: Kind) -> Option<Cluster> {
    let spec = Spec::of(kind, 3)
        .flag("--strict-reconfig-check=false")
        .flag("--warning-apply-duration=1ns")
        .flag("--warning-unary-request-duration=1ns")
        .flag("--snapshot-count=50")
        .flag("--snapshot-catchup-entries=5");
    Cluster::start(&spec)
}

fn requests(cluster: &Cluster) {
    let etcdctl = cluster.etcdctl();
    etcdctl.ok(&["put", "written", SECRET]);
    etcdctl.ok(&["get", "read"]);
    assert!(!etcdctl.run(&["lease", "revoke", "1234"]).status.success());
    let txn = pb::TxnRequest {
        compare: vec![pb::Compare { key: "compared".into(), ..Default::default() }],
        ..Default::default()
    };
    let response = runtime().block_on(client(&cluster.endpoints()).txn(txn));
    response.expect("the transaction succeeds");
}

/// The leader pauses for some heartbeats, but for less than an election timeout.
fn short_stall(cluster: &Cluster) {
    eventually("a late heartbeat", PATIENCE, || {
        let leader = &cluster.members[cluster.leader()];
        leader.pause();
        std::thread::sleep(Duration::from_millis(400));
        leader.resume();
        leader.etcdctl().run(&["get", "read"]);
        logged(cluster, LATE_HEARTBEAT)
    });
}

/// Two members pause, while the third is asked for a key until it has logged `message` and begins
/// an election. Then it elects a new leader with one of them.
pub(super) fn loss_of_quorum(cluster: &Cluster, message: &str) {
    let leader = cluster.leader();
    let [leader, paused, alone] = [0, 1, 2].map(|offset| &cluster.members[(leader + offset) % 3]);
    leader.pause();
    paused.pause();
    eventually("a member without a leader", PATIENCE, || {
        alone.etcdctl().run(&["--command-timeout=1s", "get", "read"]);
        logged(cluster, message)?;
        logged(cluster, "raft.node: # lost leader # at term #")
    });
    paused.resume();
    let read = |member: &testkit::Member| {
        eventually("a read", PATIENCE, || {
            let output = member.etcdctl().run(&["--command-timeout=1s", "get", "read"]);
            let error = String::from_utf8_lossy(&output.stderr).into_owned();
            output.status.success().then_some(()).ok_or(error)
        });
    };
    read(alone);
    leader.resume();
    read(leader);
}

/// An election can put the chosen member in the lead before the request, and then nothing is logged.
fn transfer(cluster: &Cluster) {
    eventually("a transfer of the leadership", PATIENCE, || {
        move_leader(cluster, (cluster.leader() + 1) % 3);
        logged(cluster, "leadership transfer finished")
    });
}

/// A follower is down until it needs a snapshot.
fn catch_up(cluster: &mut Cluster) {
    let leader = cluster.leader();
    let follower = (leader + 1) % 3;
    cluster.members[follower].kill();
    let kv = client(&[cluster.members[leader].endpoint()]);
    for _ in 0..10 {
        let puts = (0..25).map(|_| {
            let mut kv = kv.clone();
            let put = pb::PutRequest { key: "filler".into(), ..Default::default() };
            async move { kv.put(put).await }
        });
        // On a busy machine, a change of the leader may fail some of them.
        runtime().block_on(futures::future::join_all(puts));
    }
    wait_logged(cluster, "saved snapshot to disk");
    cluster.members[follower].start();
    wait_logged(cluster, "applied snapshot");
    wait_logged(cluster, "sent database snapshot");
}

fn maintenance(cluster: &Cluster) {
    let etcdctl = cluster.members[cluster.leader()].etcdctl();
    let etcdctl = etcdctl.flag("--command-timeout", "30s");
    etcdctl.ok(&["compact", "--physical", "10"]);
    etcdctl.ok(&["defrag"]);
    let backup = cluster.dir().join("backup.db").display().to_string();
    etcdctl.ok(&["snapshot", "save", &backup]);
}

fn membership_changes(cluster: &Cluster) {
    let etcdctl = cluster.members[cluster.leader()].etcdctl();
    let etcdctl = etcdctl.flag("--command-timeout", "30s");
    let [first, second] = [0, 1].map(|_| format!("http://127.0.0.1:{}", testkit::ports::free()));
    etcdctl.ok(&["member", "add", "new", "--learner", "--peer-urls", &first]);
    let id = id_of(&etcdctl, &first);
    etcdctl.ok(&["member", "update", &id, "--peer-urls", &second]);
    etcdctl.ok(&["member", "remove", &id]);
}

/// The lines of all starts of all members.
pub(super) fn all_lines(cluster: &Cluster) -> Vec<Line> {
    let mut lines = Vec::new();
    for member in &cluster.members {
        let log = std::fs::read_to_string(member.log_path()).unwrap_or_default();
        lines.extend(log.lines().filter_map(|line| serde_json::from_str::<Line>(line).ok()));
    }
    lines
}

pub(super) fn with_message<'a>(
    lines: &'a [Line],
    pattern: &'a str,
) -> impl Iterator<Item = &'a Line> {
    lines.iter().filter(move |line| {
        let mut words = text(line, "msg").split(' ');
        let starts_alike = pattern.split(' ').all(|expected| match words.next() {
            Some(word) if expected == "#" => u64::from_str_radix(word, 16).is_ok(),
            word => word == Some(expected),
        });
        starts_alike && words.next().is_none()
    })
}

fn logged(cluster: &Cluster, message: &str) -> Result<(), String> {
    let lines = all_lines(cluster);
    let found = with_message(&lines, message).next().map(drop);
    found.ok_or_else(|| format!("{:?} has not logged {message:?}", cluster.members[0].kind))
}

pub(super) fn wait_logged(cluster: &Cluster, message: &str) {
    eventually("a log line", PATIENCE, || logged(cluster, message));
}

/// Requires each message in both logs, and in Quorate's every level and field that it has in etcd's.
pub(super) fn compare(messages: &[&str], etcd: &[Line], quorate: &[Line]) {
    let mut differences = Vec::new();
    for message in messages {
        let expected = traits(etcd, message);
        assert!(!expected.is_empty(), "etcd has not logged {message:?}");
        let found = traits(quorate, message);
        let missing: Vec<&String> = expected.difference(&found).collect();
        if !missing.is_empty() {
            differences.push(format!("{message:?} lacks {missing:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// The levels of the lines with a message, and the names and types of their fields.
fn traits(lines: &[Line], message: &str) -> BTreeSet<String> {
    let mut traits = BTreeSet::new();
    for (name, value) in with_message(lines, message).flatten() {
        let kind = match value {
            _ if (message, name.as_str()) == NOT_LOGGED => continue,
            Value::String(level) if name == "level" => level,
            Value::String(_) => "text",
            Value::Number(_) => "number",
            Value::Bool(_) => "boolean",
            _ => "list",
        };
        traits.insert(format!("{name}: {kind}"));
    }
    traits
}
