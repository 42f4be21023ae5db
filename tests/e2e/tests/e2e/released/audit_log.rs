//! An audit log that was rotated several times.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use testkit::{Cluster, Kind, Release, Spec, report_skipped_test};

use super::write_history;

const FIXTURE: &str = "audit";

/// The first release with an audit log.
const RELEASE: Release = Release::FOURTH;

#[test]
fn the_audit_log_of_a_release_is_read_whole_and_continued() {
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("released audit log", "etcdctl is missing; run `make tools`");
    };
    if RELEASE.is_recorded_now() {
        record();
    }
    let dir = tempfile::tempdir().unwrap();
    RELEASE.unpack(FIXTURE, dir.path());
    let mut expected = RELEASE.description(FIXTURE).as_array().unwrap().clone();
    assert_eq!(changes(&testkit::quorate(), dir.path()), expected);

    start(&mut cluster, dir.path());
    cluster.etcdctl().ok(&["put", "new", "value"]);
    cluster.members[0].terminate();
    expected.push(json!({"method": "Put", "revision": 2, "key": "new"}));
    assert_eq!(changes(&testkit::quorate(), dir.path()), expected);
}

fn start(cluster: &mut Cluster, dir: &Path) {
    let member = &mut cluster.members[0];
    member.set_flag("audit-log-path", &dir.join("audit.log").display().to_string());
    member.set_flag("audit-log-max-bytes", "1048576");
    cluster.start_all();
}

/// The changes of keys that `quorate audit` finds, in its order.
fn changes(program: &Path, dir: &Path) -> Vec<Value> {
    let mut command = Command::new(program);
    command.args(["audit", "--json", "--limit=100000"]).arg(dir.join("audit.log"));
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let change = |line: Value| {
        let key: String = line["ops"][0]["key"].as_str()?.chars().take(20).collect();
        Some(json!({"method": line["method"], "revision": line["revision"], "key": key}))
    };
    lines.filter_map(change).collect()
}

fn record() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::prepare(&Spec::of(Kind::Quorate, 1)).unwrap();
    cluster.members[0].launcher = RELEASE.launcher();
    start(&mut cluster, dir.path());
    let etcdctl = cluster.etcdctl();
    write_history(&etcdctl, "a");
    for number in 0.. {
        if dir.path().join("audit.log.3").exists() {
            break;
        }
        etcdctl.ok(&["put", &format!("{number:x<4000}"), "value"]);
    }
    write_history(&etcdctl, "b");
    cluster.members[0].terminate();
    RELEASE.record(FIXTURE, dir.path(), &changes(&RELEASE.program("quorate"), dir.path()).into());
}
