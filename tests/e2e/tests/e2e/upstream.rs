//! What the patch releases of etcd have changed, compared between the announced release and Quorate.
//!
//! Two changes of 3.7.4 and 3.7.5 cannot be seen from outside. The sync of the directory after a
//! defragmentation is in the crash tests of `backend`, and so is the stricter `bbolt check`.

mod long;

use std::process::Command;
use std::time::Duration;

use api::etcdserverpb as pb;
use base64::Engine as _;
use prost::Message;
use testkit::{Cluster, Kind, Member, Spec, eventually, quorate, report_skipped_test, tool};

use crate::api::calls::{delete, put, range};
use crate::api::wire::{Step, Wire, framed_bytes, http1};
use crate::load::runtime;
use crate::start::copy_directory;

/// The limit for anything that must happen, on a busy machine.
const PATIENCE: Duration = Duration::from_secs(90);

const BOTH: [Kind; 2] = [Kind::Etcd, Kind::Quorate];

const RANGE: &str = "/etcdserverpb.KV/Range";
const PUT: &str = "/etcdserverpb.KV/Put";
const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
const TXN: &str = "/etcdserverpb.KV/Txn";

#[test]
fn the_announced_version_is_that_of_the_etcd_in_the_tests() {
    let Some(etcd) = tool("etcd") else {
        return report_skipped_test("upstream", "etcd is missing; run `make tools`");
    };
    assert_eq!(announced_by(&quorate()), announced_by(&etcd));
}

/// The version in the first line of `--version`.
pub(crate) fn announced_by(program: &std::path::Path) -> String {
    let output = Command::new(program).arg("--version").output().expect("the program starts");
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.lines().next().and_then(|line| line.strip_prefix("etcd Version: "));
    version.expect("the first line has the version").to_owned()
}

/// Encoders leave an empty field out, so the requests are put together by hand. etcd 3.6.16 reads
/// such a field as "all keys from here on", so it must not reach them through the log either.
#[test]
fn a_range_end_that_is_present_and_empty_means_one_key() {
    let Some(mut cluster) = prepare(&[Kind::Etcd, Kind::Quorate, Kind::Etcd], &[]) else {
        return;
    };
    let Some(older) = program("etcd-last-release") else { return };
    cluster.members[2].program = Some(older);
    cluster.start_all();
    let with_empty = |message: Vec<u8>, tag| [message, field(tag, &[])].concat();
    let read = with_empty(range("a", "").encode_to_vec(), 2);
    let removal = with_empty(delete("a", "").encode_to_vec(), 2);
    let is_one = pb::Compare {
        key: "a".into(),
        target: pb::compare::CompareTarget::Value.into(),
        target_union: Some(pb::compare::TargetUnion::Value("1".into())),
        ..pb::Compare::default()
    };
    let compare = field(1, &with_empty(is_one.encode_to_vec(), 64));
    for member in &cluster.members[..2] {
        let fill = || {
            for (key, value) in [("a", "1"), ("b", "2")] {
                let _: pb::PutResponse = ask(member, PUT, &put(key, value).encode_to_vec());
            }
        };
        let assert_only_b_is_left = || {
            for other in &cluster.members {
                let left: pb::RangeResponse = ask(other, RANGE, &range("a", "z").encode_to_vec());
                let keys: Vec<_> = left.kvs.into_iter().map(|pair| pair.key).collect();
                assert_eq!(keys, ["b"], "{} after a request to {:?}", other.name, member.kind);
            }
        };
        fill();
        // This proves that the field arrives. It needs a release without the fix.
        assert_eq!(ask::<pb::RangeResponse>(&cluster.members[2], RANGE, &read).count, 2);
        assert_eq!(ask::<pb::RangeResponse>(member, RANGE, &read).count, 1, "{:?}", member.kind);
        let reads: pb::TxnResponse =
            ask(member, TXN, &[compare.clone(), field(2, &field(1, &read))].concat());
        let response = reads.responses.first().and_then(|response| response.response.as_ref());
        assert!(
            matches!(response, Some(pb::response_op::Response::ResponseRange(range)) if range.count == 1),
            "{:?}: {reads:?}",
            member.kind
        );
        let _: pb::DeleteRangeResponse = ask(member, DELETE, &removal);
        assert_only_b_is_left();
        fill();
        let _: pb::TxnResponse =
            ask(member, TXN, &[compare.clone(), field(2, &field(3, &removal))].concat());
        assert_only_b_is_left();
    }
}

/// etcd 3.5 publishes its members and the cluster version with v2 requests.
#[test]
fn a_member_starts_on_a_log_with_the_v2_metadata_of_etcd_3_5() {
    for kind in BOTH {
        let Some(mut cluster) = prepare(&[kind], &[]) else { return };
        let Some(older) = program("etcd-3.5.35") else { return };
        let member = &mut cluster.members[0];
        member.program = Some(older);
        member.start();
        await_version(member, r#""etcdcluster":"3.5.0""#);
        member.etcdctl().ok(&["put", "key", "value"]);
        member.terminate();
        member.program = None;
        member.start();
        await_version(member, r#""etcdcluster":"3.7.0","storage":"3.7.0""#);
        assert_eq!(member.etcdctl().ok(&["get", "key"]), "key\nvalue\n", "{kind:?}");
        assert_eq!(member.etcdctl().json(&["member", "list"])["members"][0]["name"], "m0");
    }
}

#[test]
fn force_new_cluster_refuses_a_database_that_is_ahead_of_its_log() {
    let Some(mut cluster) = prepare(&[Kind::Etcd], &[]) else { return };
    let member = &mut cluster.members[0];
    let wal = member.data_dir.join("member/wal");
    let old = wal.with_extension("old");
    member.start();
    member.terminate();
    copy_directory(&wal, &old);
    member.start();
    for key in ["a", "b", "c"] {
        member.etcdctl().ok(&["put", key, "value"]);
    }
    member.terminate();
    member.flags.push("--force-new-cluster".to_owned());
    for kind in BOTH {
        copy_directory(&old, &wal);
        member.kind = kind;
        member.spawn();
        assert_eq!(member.wait_exit(PATIENCE).code(), Some(1), "{kind:?}");
        let log = member.log_text();
        assert!(log.contains("adjusted commit index is ahead of the last WAL entry"), "{log}");
    }
}

/// `/health` reads the alarms while the snapshot replaces them.
#[test]
fn an_alarm_that_arrives_in_a_snapshot_is_reported() {
    let flags = ["--snapshot-count=5", "--snapshot-catchup-entries=1"];
    for kind in BOTH {
        let Some(mut cluster) = prepare(&[Kind::Quorate, Kind::Quorate, kind], &flags) else {
            return;
        };
        cluster.start_all();
        cluster.members[2].terminate();
        let first = &cluster.members[0];
        let status: pb::StatusResponse = ask(first, "/etcdserverpb.Maintenance/Status", &[]);
        let alarm = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate.into(),
            member_id: status.header.expect("a header").member_id,
            alarm: pb::AlarmType::Nospace.into(),
        };
        let _: pb::AlarmResponse =
            ask(first, "/etcdserverpb.Maintenance/Alarm", &alarm.encode_to_vec());
        outrun_the_log(&cluster.members[..2]);
        let behind = &mut cluster.members[2];
        behind.start();
        eventually("the alarm", PATIENCE, || {
            let health = http1(&behind.endpoint(), "GET", "/health");
            health.contains("ALARM NOSPACE").then_some(()).ok_or(health)
        });
        await_log(behind, "applied snapshot");
    }
}

#[test]
fn a_generated_certificate_has_the_host_names_of_unix_sockets() {
    for kind in BOTH {
        let Some(mut cluster) = prepare(&[kind], &["--auto-tls"]) else { return };
        let dir = cluster.dir().display().to_string();
        let member = &mut cluster.members[0];
        let urls = format!("{},unixs://with-port:1,unixs://without-port", member.client_url);
        member.set_flag("listen-client-urls", &urls);
        member.launcher = vec!["env".to_owned(), "-C".to_owned(), dir];
        member.start();
        let pem = std::fs::read_to_string(member.data_dir.join("fixtures/client/cert.pem"));
        let pem = pem.expect("the certificate was written");
        let text: String = pem.lines().filter(|line| !line.starts_with("-----")).collect();
        let der = base64::engine::general_purpose::STANDARD.decode(text).expect("base64");
        for name in ["with-port", "without-port"] {
            // The tag of a dNSName, and its length.
            let entry = [&[0x82, name.len() as u8], name.as_bytes()].concat();
            assert!(der.windows(entry.len()).any(|bytes| bytes == entry), "{kind:?}: {name}");
        }
    }
}

/// Configures members, or reports the test as skipped.
fn prepare(kinds: &[Kind], flags: &[&str]) -> Option<Cluster> {
    program("etcd")?;
    let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
    Cluster::prepare(&Spec { kinds: kinds.to_vec(), flags })
}

fn program(name: &str) -> Option<std::path::PathBuf> {
    let program = tool(name);
    if program.is_none() {
        report_skipped_test(
            "upstream",
            &format!("{name} is missing; run `cargo xtask tools {name}`"),
        );
    }
    program
}

/// Makes these members, which have `--snapshot-count=5`, drop the entries that another one lacks.
fn outrun_the_log(members: &[Member]) {
    // etcd keeps its entries for 30 s after it has sent a snapshot to any slow follower.
    let count = |member: &Member| {
        let log = member.log_text();
        let skipped = log.matches("skip compaction since there is an inflight snapshot").count();
        log.matches("saved snapshot to disk").count().saturating_sub(skipped)
    };
    let before: Vec<usize> = members.iter().map(count).collect();
    eventually("three compactions of the log", PATIENCE, || {
        // A deletion is also accepted during the alarm NOSPACE.
        for _ in 0..5 {
            let request = delete("none", "").encode_to_vec();
            let _: pb::DeleteRangeResponse = ask(&members[0], DELETE, &request);
        }
        let is_done = members.iter().zip(&before).all(|(member, was)| count(member) >= was + 3);
        is_done.then_some(()).ok_or_else(String::new)
    });
}

fn await_log(member: &Member, text: &str) {
    eventually(text, PATIENCE, || {
        let log = member.log_text();
        log.contains(text).then_some(()).ok_or(log)
    });
}

fn await_version(member: &Member, part: &str) {
    eventually(part, PATIENCE, || {
        let version = http1(&member.endpoint(), "GET", "/version");
        version.contains(part).then_some(()).ok_or(version)
    });
}

/// A field with a length, which is also written if it is empty.
fn field(tag: u32, content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::bytes::encode(tag, &content.to_vec(), &mut bytes);
    bytes
}

/// Repeats a call until it has a response.
fn ask<T: Message + Default>(member: &Member, path: &str, request: &[u8]) -> T {
    eventually(path, PATIENCE, || {
        runtime()
            .block_on(async { call(&Wire::connect(&member.endpoint()).await, path, request).await })
    })
}

async fn call<T: Message + Default>(wire: &Wire, path: &str, request: &[u8]) -> Result<T, String> {
    let steps = [Step::Send(framed_bytes(0, request)), Step::Close];
    let response = wire.call(path, &[], &steps, Duration::ZERO).await;
    let (_, message) = response.messages.first().ok_or_else(|| format!("{response:?}"))?;
    Ok(T::decode(message.clone()).expect("a response of the method"))
}
