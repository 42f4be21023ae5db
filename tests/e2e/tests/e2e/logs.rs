//! The log: lines that users search for have the text and fields of etcd's log. The modules test its
//! outputs, and how the process ends.

mod exits;
mod history;
mod long;
mod outputs;

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use pb::compare::{CompareTarget, TargetUnion};
use pb::request_op::Request;
use serde_json::{Map, Value};
use testkit::{Cluster, Kind, Member, Spec, eventually, report_skipped_test};
use tonic::transport::Endpoint;

use crate::load::runtime;

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

/// A value that must not be logged.
const SECRET: &str = "a secret value";

const PATIENCE: Duration = Duration::from_secs(60);

type Line = Map<String, Value>;

/// The lines with this message, without the fields that differ in every line.
fn lines(member: &Member, text: &str) -> Vec<Line> {
    let log = member.log_text();
    let all = log.lines().filter_map(|line| serde_json::from_str::<Line>(line).ok());
    all.filter(|line| line.get("msg").is_some_and(|msg| msg == text))
        .map(|mut line| {
            line.retain(|name, _| name != "ts" && name != "caller");
            line
        })
        .collect()
}

/// Runs a member through a shell, which executes `prefix` and applies `redirection`.
fn through_shell(member: &mut Member, prefix: &str, redirection: &str) {
    let script = format!("{prefix}; exec \"$@\" {redirection}");
    member.launcher = ["sh", "-c", &script, "sh"].map(str::to_owned).into();
}

fn exit_of(member: &mut Member) -> std::process::ExitStatus {
    eventually("the exit", PATIENCE, || member.exited().ok_or_else(|| "it runs".to_owned()))
}

/// Runs a scenario on etcd and on Quorate at the same time. `None` if a program is missing.
fn on_both<T: Send>(scenario: impl Fn(Kind) -> Option<T> + Sync) -> Option<(T, T)> {
    std::thread::scope(|scope| {
        let etcd = scope.spawn(|| scenario(Kind::Etcd));
        let quorate = scenario(Kind::Quorate);
        etcd.join().expect("the scenario works with etcd").zip(quorate)
    })
}

fn text<'a>(line: &'a Line, field: &str) -> &'a str {
    let value = line.get(field).and_then(Value::as_str);
    value.unwrap_or_else(|| panic!("no text {field:?} in {line:?}"))
}

#[test]
fn slow_requests_are_logged_like_in_etcd_and_without_values() {
    let run = |kind| {
        // Every call takes longer. The IDs in the responses have the same length in both.
        let cluster = crate::api::start(kind, &["--warning-unary-request-duration=1ns"])?;
        let count = runtime().block_on(requests(&cluster.members[0].endpoint()));
        let lines = eventually("all lines", Duration::from_secs(10), || {
            let lines = lines(&cluster.members[0], "request stats");
            if lines.len() == count { Ok(lines) } else { Err(format!("{lines:?}")) }
        });
        let log = cluster.members[0].log_text();
        assert!(!log.contains(SECRET), "{log}");
        Some(lines)
    };
    let (Some(etcd), Some(quorate)) = (run(Kind::Etcd), run(Kind::Quorate)) else {
        return report_skipped_test("request_stats", MISSING);
    };
    for (mut etcd, mut quorate) in etcd.into_iter().zip(quorate) {
        for line in [&mut etcd, &mut quorate] {
            let remote: SocketAddr = text(line, "remote").parse().expect("an address");
            assert!(remote.ip().is_loopback() && remote.port() > 0);
            let start = text(line, "start time");
            assert!(start.starts_with("20") && start.ends_with('Z'), "{start}");
            let spent = text(line, "time spent");
            assert!(spent.ends_with('s'), "{spent}");
            // The spaces in protobuf's text format are not fixed.
            let content = text(line, "request content").replace(' ', "");
            line.insert("request content".to_owned(), content.into());
            for varying in ["remote", "start time", "time spent"] {
                line.remove(varying);
            }
        }
        assert_eq!(etcd, quorate);
    }
}

/// Sends requests one after the other; returns their number.
async fn requests(endpoint: &str) -> usize {
    let channel = Endpoint::from_shared(format!("http://{endpoint}"))
        .expect("the endpoint is valid")
        .connect()
        .await
        .expect("the member accepts connections");
    let mut kv = KvClient::new(channel.clone());
    let put = |key: &str| pb::PutRequest {
        key: key.to_owned().into(),
        value: SECRET.into(),
        ..Default::default()
    };
    let range = pb::RangeRequest {
        key: "a".into(),
        range_end: "z".into(),
        limit: 10,
        sort_order: pb::range_request::SortOrder::Descend as i32,
        sort_target: pb::range_request::SortTarget::Mod as i32,
        serializable: true,
        ..Default::default()
    };
    let delete = pb::DeleteRangeRequest { key: "b".into(), range_end: "c".into(), prev_kv: true };
    for key in ["a", "b", "a \"quoted\" key\n"] {
        kv.put(put(key)).await.expect("the put succeeds");
    }
    kv.range(range.clone()).await.expect("the range succeeds");
    kv.delete_range(delete.clone()).await.expect("the deletion succeeds");
    let op = |request| pb::RequestOp { request: Some(request) };
    let compare = |target: CompareTarget, union| pb::Compare {
        target: target as i32,
        key: "a".into(),
        target_union: Some(union),
        ..Default::default()
    };
    let txn = pb::TxnRequest {
        compare: vec![
            compare(CompareTarget::Value, TargetUnion::Value(SECRET.into())),
            compare(CompareTarget::Version, TargetUnion::Version(1)),
        ],
        success: vec![op(Request::RequestPut(put("d"))), op(Request::RequestRange(range))],
        failure: vec![op(Request::RequestDeleteRange(delete))],
    };
    kv.txn(txn).await.expect("the transaction succeeds");
    let mut maintenance = MaintenanceClient::new(channel);
    let status = maintenance.status(pb::StatusRequest {}).await;
    status.expect("the status is returned");
    7
}

#[test]
fn unknown_files_and_an_open_mode_of_the_data_directory_are_logged_like_in_etcd() {
    let run = |kind| {
        let mut cluster = Cluster::prepare(&Spec::of(kind, 1))?;
        let member = &mut cluster.members[0];
        std::fs::create_dir_all(member.data_dir.join("lost+found"))
            .expect("the directory can be created");
        std::fs::write(member.data_dir.join("notes.txt"), "mine").expect("the file is writable");
        let mode = std::fs::Permissions::from_mode(0o755);
        std::fs::set_permissions(&member.data_dir, mode).expect("the test's own directory");
        member.start();
        let mut files = lines(member, "found invalid file under data directory");
        for line in &mut files {
            let data_dir = line.remove("data-dir").expect("the line has a data directory");
            assert_eq!(data_dir, member.data_dir.display().to_string());
        }
        files.sort_by_key(|line| text(line, "filename").to_owned());
        let modes = lines(member, "check file permission");
        let [mode] = &modes[..] else {
            panic!("one line is expected: {modes:?}");
        };
        let dir = member.data_dir.display().to_string();
        let mode = text(mode, "error").replace(&dir, "DIR");
        let notes =
            std::fs::read(member.data_dir.join("notes.txt")).expect("the file still exists");
        assert_eq!(notes, b"mine");
        Some((files, mode))
    };
    let (Some(etcd), Some(quorate)) = (run(Kind::Etcd), run(Kind::Quorate)) else {
        return report_skipped_test("data_directory_warnings", MISSING);
    };
    assert_eq!(etcd.0.len(), 2, "{etcd:?}");
    assert_eq!(etcd.0, quorate.0);
    // Quorate adds the command that corrects the mode.
    assert!(quorate.1.starts_with(&etcd.1), "{}\n{}", etcd.1, quorate.1);
    assert!(quorate.1.ends_with("`chmod 700 DIR`"), "{}", quorate.1);
}
