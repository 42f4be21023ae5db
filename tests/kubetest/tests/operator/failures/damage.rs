//! Full databases and corrupt data, with real members.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use serde_json::{Value, json};
use testkit::Signal;
use tonic::transport::{Channel, Endpoint};

use super::{claim_uid, follower, start_three};
use crate::cluster::{Cluster, STEP, condition, spec};
use crate::operator::{Operator, Options};
use crate::world::{whole, world};

/// Size of one value; etcd accepts requests of up to 1.5 MiB.
const MIB: usize = 1 << 20;

async fn connect(endpoint: String) -> Channel {
    Endpoint::from_shared(format!("http://{endpoint}"))
        .expect("the endpoint is valid")
        .connect()
        .await
        .expect("the member accepts connections")
}

/// Overwrites one key; the old revision stays.
fn put(cluster: &Cluster, endpoint: &str) -> Result<(), tonic::Status> {
    let request = pb::PutRequest {
        key: "one".into(),
        value: vec![b'x'; MIB].into(),
        ..pb::PutRequest::default()
    };
    cluster.world().wait(async {
        let channel = connect(endpoint.to_owned()).await;
        KvClient::new(channel).put(request).await.map(|_| ())
    })
}

fn alarms(cluster: &Cluster) -> String {
    cluster.etcdctl().ok(&["alarm", "list"]).trim().to_owned()
}

#[test]
fn a_full_database_is_compacted_and_accepts_writes_again() {
    let Some(world) = world("a_full_database_is_compacted_and_accepts_writes_again") else {
        return;
    };
    let mut wanted = spec(3);
    // Otherwise a member may be faster than the operator.
    wanted["options"] = json!({"quotaBackendBytes": "16Mi", "autoDefrag": false});
    let cluster = Cluster::with_member_proxy(world, "full", &wanted);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(3, STEP * 2);
    let calls =
        world.kubelet.member_proxy(&cluster.ns.name).expect("the cluster has a member proxy");
    let before = calls.seen().len();
    let leader = cluster.status()["leader"].as_str().expect("the cluster has a leader").to_owned();
    let endpoint = format!("{}:2379", cluster.address(&leader));
    let error =
        (0..32).find_map(|_| put(&cluster, &endpoint).err()).expect("32 MiB do not fit into 16");
    assert!(error.message().contains("database space exceeded"), "{error}");
    // The database is full of old revisions: the operator compacts and defragments. Then it
    // disarms the alarm, unless the member has ended it first.
    let calls_done = testkit::eventually("the disarmed alarm", STEP, || {
        let is_disarmed = alarms(&cluster).is_empty();
        let mut calls_done = calls.seen().split_off(before);
        calls_done.retain(|call| call.ok);
        let is_of_leader = |to: &str| to == cluster.address(&leader);
        match calls_done.iter().rfind(|call| call.name == "Defragment") {
            Some(last) if is_disarmed && is_of_leader(&last.to) => Ok(calls_done),
            _ => {
                std::thread::sleep(std::time::Duration::from_millis(100));
                Err(format!("{calls_done:#?} {}", cluster.status()["waiting"]))
            }
        }
    });
    let calls_by_name: Vec<&str> = calls_done.iter().map(|call| call.name.as_str()).collect();
    let first = calls_by_name.iter().position(|name| *name == "Defragment");
    let compacted = calls_by_name.iter().position(|name| *name == "Compact");
    assert!(compacted.is_some() && compacted < first, "{calls_by_name:?}");
    let mut defragmented: Vec<&str> = calls_done
        .iter()
        .filter(|call| call.name == "Defragment")
        .map(|call| call.to.as_str())
        .collect();
    assert_eq!(
        defragmented.last().copied(),
        Some(cluster.address(&leader).as_str()),
        "the leader is the last one: {calls_done:#?}"
    );
    defragmented.sort_unstable();
    defragmented.dedup();
    assert_eq!(defragmented.len(), 3, "every member must be defragmented: {calls_done:#?}");
    let object = cluster.until_ready(3, STEP);
    assert_ne!(condition(&object, "AlarmRaised"), "True");
    assert_eq!(alarms(&cluster), "");
    for status in
        cluster.etcdctl().json(&["endpoint", "status"]).as_array().expect("the value is a list")
    {
        let bytes = status["Status"]["dbSize"].as_u64().expect("the status has a size");
        assert!(bytes < 8 * MIB as u64, "{status}");
    }
    for _ in 0..4 {
        put(&cluster, &endpoint).expect("the database accepts writes again");
    }
    operator.assert_permissions_suffice();
}

/// Finds a file below a directory.
fn find(dir: &Path, name: &str) -> Option<PathBuf> {
    fs::read_dir(dir).ok()?.flatten().find_map(|entry| {
        let path = entry.path();
        if path.is_dir() { find(&path, name) } else { (entry.file_name() == name).then_some(path) }
    })
}

fn database_of(cluster: &Cluster, member: &str) -> PathBuf {
    let volume = cluster.world().kubelet.volume(&claim_uid(cluster, member));
    let database = find(&volume, "db").expect("the volume has a database");
    assert!(database.ends_with("member/snap/db"), "{database:?}");
    database
}

/// kill -9, and waits for the end of the process.
///
/// A stopped member looks like one that crashes, so the operator first gets the time to let a test
/// damage and restart it. [`until_replacement_after`] takes that time away again.
fn stop(cluster: &Cluster, member: &str) {
    cluster.patch(&json!({"membership": {"replaceFailedAfter": "1h"}}));
    cluster.until_ready(3, STEP);
    let kubelet = &cluster.world().kubelet;
    let n = cluster.ns.name.as_str();
    kubelet.stop(n, member);
    testkit::eventually("the exit of the member", STEP, || {
        let running = kubelet.processes(n);
        let ended = running.iter().all(|(name, _)| name != member);
        ended.then_some(()).ok_or_else(|| format!("{running:?}"))
    });
}

/// Starts a stopped member, waits until it has logged `cause`, and then until the operator begins to
/// replace it.
fn until_replacement_after(cluster: &Cluster, member: &str, cause: &str) -> Value {
    let kubelet = &cluster.world().kubelet;
    let n = cluster.ns.name.as_str();
    let before = kubelet.log(n, member).matches(cause).count();
    kubelet.allow_start(n, member);
    testkit::eventually(&format!("a message with {cause:?}"), STEP, || {
        let log = kubelet.log(n, member);
        (log.matches(cause).count() > before).then_some(()).ok_or(log)
    });
    cluster.patch(&json!({"membership": spec(3)["membership"]}));
    cluster.until("the start of a replacement", STEP, |object| {
        let operation = &object["status"]["operation"];
        operation["reason"] == "CrashLoop" && operation["member"] == member
    })
}

/// Offsets of a value in a database.
fn offsets(database: &Path, value: &str) -> Vec<u64> {
    let bytes = fs::read(database).expect("the file is accessible");
    let windows = bytes.windows(value.len()).enumerate();
    windows.filter(|(_, window)| *window == value.as_bytes()).map(|(at, _)| at as u64).collect()
}

/// Writes a value, and waits until its commit is on the member's disk, which the next commit shows.
fn put_and_commit(cluster: &Cluster, member: &str, value: &str) {
    let database = database_of(cluster, member);
    for (key, value) in [("kept", value), ("after", &format!("after {value}"))] {
        cluster.etcdctl().ok(&["put", key, value]);
        testkit::eventually("a commit", STEP, || {
            let found = offsets(&database, value);
            (!found.is_empty()).then_some(()).ok_or_else(|| "not there yet".to_owned())
        });
    }
}

/// Overwrites a value in every page with another one of the same length, so that only a hash shows it.
fn alter(cluster: &Cluster, member: &str, value: &str) {
    let database = database_of(cluster, member);
    testkit::disk::remove_checksums(database.ancestors().nth(3).expect("the data directory"));
    let file = fs::File::options().write(true).open(&database);
    let file = file.expect("the file is accessible");
    let wrong = "?".repeat(value.len());
    for offset in offsets(&database, value) {
        file.write_all_at(wrong.as_bytes(), offset).expect("the file is accessible");
    }
}

/// The operator's replacement is for members that cannot repair themselves.
fn without_repair() -> Value {
    let mut wanted = spec(3);
    wanted["options"]["extraArgs"] = json!(["--auto-repair=false"]);
    wanted
}

/// Waits until the operator leaves the decision about a member to the user, who has it replaced.
fn replace_on_request(cluster: &Cluster, member: &str) {
    let object = cluster.until("the wait for a decision", STEP * 3, |object| {
        object["status"]["waiting"].to_string().contains("may have the only right copy")
    });
    assert!(object["status"]["operation"].is_null(), "{object}");
    cluster.kubectl(&["delete", "quoratemember", member, "--wait=false"]);
    cluster.until("the replacement of the member", STEP * 2, |_| {
        !cluster.members().iter().any(|name| name == member)
    });
}

#[test]
fn members_with_different_data_are_replaced_only_on_request() {
    let Some(world) = world("members_with_different_data_are_replaced_only_on_request") else {
        return;
    };
    let (cluster, operator, object) = start_three(world, "differ", &spec(3));
    let n = cluster.ns.name.as_str();
    let value = |round: u32| format!("the value of round {round} on all members");
    let read = || {
        let output = cluster.etcdctl().ok(&["get", "kept", "--print-value-only"]);
        output.trim().to_owned()
    };

    // At its start a member compares its hash with those of the others.
    let corrupt = follower(&object);
    put_and_commit(&cluster, &corrupt, &value(1));
    stop(&cluster, &corrupt);
    alter(&cluster, &corrupt, &value(1));
    world.kubelet.allow_start(n, &corrupt);
    replace_on_request(&cluster, &corrupt);
    let object = cluster.until_ready(3, STEP * 2);
    assert!(!cluster.members().contains(&corrupt));
    assert_eq!(read(), value(1));
    super::assert_same_data(&cluster);
    operator.assert_permissions_suffice();
    if !whole() {
        return;
    }

    // While it runs, the leader compares the hashes of compactions once a minute. The other members
    // are stopped during the start, so that there is nothing to compare with.
    let corrupt = follower(&object);
    put_and_commit(&cluster, &corrupt, &value(2));
    stop(&cluster, &corrupt);
    alter(&cluster, &corrupt, &value(2));
    let mut others = cluster.members();
    others.retain(|name| *name != corrupt);
    let signal = |signal| {
        for other in &others {
            world.kubelet.signal(n, other, signal);
        }
    };
    let passed = "initial corruption checking passed";
    let before = world.kubelet.log(n, &corrupt).matches(passed).count();
    signal(Signal::STOP);
    world.kubelet.allow_start(n, &corrupt);
    testkit::eventually("a check without responses", STEP, || {
        let log = world.kubelet.log(n, &corrupt);
        let more = log.matches(passed).count() > before;
        more.then_some(()).ok_or(log)
    });
    signal(Signal::CONT);
    cluster.until_ready(3, STEP);
    let etcdctl = cluster.etcdctl();
    let revision = etcdctl.json(&["get", "kept"])["header"]["revision"].to_string();
    etcdctl.ok(&["compact", &revision]);
    replace_on_request(&cluster, &corrupt);
    cluster.until_ready(3, STEP * 2);
    cluster.assert_only_objects_of(3);
    assert_eq!(alarms(&cluster), "");
    assert_eq!(read(), value(2));
    super::assert_same_data(&cluster);
    operator.assert_permissions_suffice();
}

#[test]
fn members_with_damaged_data_are_replaced() {
    let Some(world) = world("members_with_damaged_data_are_replaced") else {
        return;
    };
    let (cluster, operator, object) = start_three(world, "damage", &without_repair());
    cluster.etcdctl().ok(&["put", "kept", "yes"]);

    // Pages of the database are overwritten while the member is down.
    let damaged = follower(&object);
    let database = database_of(&cluster, &damaged);
    stop(&cluster, &damaged);
    fs::File::options()
        .write(true)
        .open(&database)
        .and_then(|mut file| file.write_all(&[0xa5; 16 << 10]))
        .expect("the file is accessible");
    until_replacement_after(&cluster, &damaged, &database.display().to_string());
    let object = cluster.until_ready(3, STEP * 2);
    assert!(!cluster.members().contains(&damaged));

    // A CORRUPT alarm names a member.
    let corrupt = follower(&object);
    let raise = pb::AlarmRequest {
        action: AlarmAction::Activate.into(),
        member_id: cluster.member_list()[&corrupt].0,
        alarm: pb::AlarmType::Corrupt.into(),
    };
    let endpoint = cluster.endpoints()[0].clone();
    world
        .wait(async {
            let channel = connect(endpoint).await;
            MaintenanceClient::new(channel).alarm(raise).await
        })
        .expect("the alarm is raised");
    replace_on_request(&cluster, &corrupt);
    cluster.until_ready(3, STEP * 2);
    cluster.assert_only_objects_of(3);
    assert_eq!(alarms(&cluster), "");
    let etcdctl = cluster.etcdctl();
    assert_eq!(etcdctl.ok(&["get", "kept", "--print-value-only"]).trim(), "yes");
    etcdctl.ok(&["put", "kept", "still"]);
    super::assert_same_data(&cluster);
    operator.assert_permissions_suffice();
}
