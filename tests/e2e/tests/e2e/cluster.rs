//! Clusters of three members, of Quorate alone and mixed with etcd: kills, snapshots and stops
//! under load.

use std::time::{Duration, Instant};

use testkit::{Cluster, Kind, Spec, eventually, report_skipped_test};

use crate::load::{Acknowledged, Load, assert_holds, read_all};

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

#[test]
fn a_cluster_survives_the_kill_of_each_member() {
    survive("three_quorate_members", &[Kind::Quorate; 3]);
}

#[test]
fn a_mixed_cluster_survives_the_kill_of_each_member() {
    survive("one_quorate_member_of_three", &[Kind::Etcd, Kind::Quorate, Kind::Etcd]);
}

#[test]
fn quorate_installs_a_snapshot_from_etcd() {
    let kinds = [Kind::Etcd, Kind::Quorate, Kind::Etcd];
    snapshot("snapshot_from_etcd", &kinds, 1, "applied snapshot");
}

#[test]
fn etcd_installs_a_snapshot_from_quorate() {
    // The two members that stay are Quorate's, so one of them leads and sends the snapshot.
    let kinds = [Kind::Quorate, Kind::Etcd, Kind::Quorate];
    snapshot("snapshot_to_etcd", &kinds, 1, "applied snapshot");
}

/// A member that needs entries which the log no longer has receives a snapshot, and logs that.
fn snapshot(name: &str, kinds: &[Kind], behind: usize, text: &str) {
    let spec = Spec { kinds: kinds.to_vec(), flags: Vec::new() }
        .flag("--snapshot-count=100")
        .flag("--snapshot-catchup-entries=50")
        .flag("--max-wals=1");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test(name, MISSING);
    };
    let endpoints = cluster.endpoints();
    let load = Load::start(&endpoints, "k", 12);
    wait_for_writes(&load, 300);
    cluster.members[behind].kill();
    wait_for_writes(&load, 2000);
    let acknowledged = load.finish();
    cluster.members[behind].start();
    let behind = &cluster.members[behind];
    eventually("the snapshot", Duration::from_secs(20), || {
        if behind.log_text().contains(text) {
            Ok(())
        } else {
            Err(format!("{text:?} is not in its log"))
        }
    });
    assert_holds(&read_all(&[behind.endpoint()], "k"), &acknowledged);
    assert_same_hash(&cluster, &[]);
}

/// Kills and restarts each member under a load of puts, deletes and txns. Afterwards all members
/// must have the same data.
fn survive(name: &str, kinds: &[Kind]) {
    let spec = Spec { kinds: kinds.to_vec(), flags: Vec::new() }
        .flag("--snapshot-count=500")
        .flag("--snapshot-catchup-entries=200");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test(name, MISSING);
    };
    let endpoints = cluster.endpoints();
    let load = Load::start(&endpoints, "k", 12);
    for member in &mut cluster.members {
        wait_for_writes(&load, 500);
        member.kill();
        wait_for_writes(&load, 700);
        member.start();
    }
    let leader = cluster.leader();
    wait_for_writes(&load, 300);
    cluster.members[leader].kill();
    wait_for_writes(&load, 300);
    cluster.members[leader].start();
    let acknowledged = load.finish();

    for endpoint in &endpoints {
        assert_holds(&read_all(std::slice::from_ref(endpoint), "k"), &acknowledged);
    }
    assert_same_hash(&cluster, &[]);
}

fn wait_for_writes(load: &Load, by: u64) {
    load.writers.wait_for_more(by, Duration::from_secs(60));
}

/// Compares the HashKV of all members at the same revision. `flags` are those of etcdctl.
pub(crate) fn assert_same_hash(cluster: &Cluster, flags: &[&str]) {
    eventually("equal hashes", Duration::from_secs(20), || {
        let json = cluster.etcdctl().json(&[flags, &["endpoint", "hashkv"]].concat());
        let hashes: Vec<(u64, i64)> = json
            .as_array()
            .into_iter()
            .flatten()
            .map(|endpoint| {
                let hash = &endpoint["HashKV"];
                (
                    hash["hash"].as_u64().unwrap_or_default(),
                    hash["header"]["revision"].as_i64().unwrap_or_default(),
                )
            })
            .collect();
        if hashes.len() == cluster.members.len() && hashes.windows(2).all(|pair| pair[0] == pair[1])
        {
            Ok(())
        } else {
            Err(format!("hash and revision: {hashes:?}"))
        }
    });
}

#[test]
fn promise_10_the_log_names_the_loaded_cluster() {
    // Without the strict check, because the learner is added before all members have been connected
    // for five seconds.
    let spec = Spec::of(Kind::Quorate, 3).flag("--strict-reconfig-check=false");
    let Some(cluster) = Cluster::start(&spec) else {
        return report_skipped_test("loaded_cluster", MISSING);
    };
    assert_loaded_cluster_is_logged(&cluster, |_| "--initial-cluster");

    // A joining member requests the membership from the running members, which list it as a
    // learner. A restarted member reads it from its disk.
    let mut cluster = cluster;
    let joiner = cluster.add_member(Kind::Quorate, &[]);
    let urls = format!("--peer-urls={}", joiner.peer_url);
    let name = joiner.name.clone();
    cluster.members[0].etcdctl().ok(&["member", "add", &name, "--learner", &urls]);
    cluster.members[3].start();
    for index in [1, 2] {
        cluster.members[index].terminate();
        cluster.members[index].start();
    }
    assert_loaded_cluster_is_logged(&cluster, |index| match index {
        0 => "--initial-cluster",
        3 => "the members of the running cluster",
        _ => "the database",
    });
    let learner = format!("{name} learner {}", cluster.members[3].peer_url);
    for index in [1, 2] {
        let log = cluster.members[index].log_text();
        assert!(log.contains(&learner), "{learner:?} is not in:\n{log}");
    }
    // The learner publishes its name only after its first start.
    let learner = format!(" learner {}", cluster.members[3].peer_url);
    let log = cluster.members[3].log_text();
    assert!(log.contains(&learner), "{learner:?} is not in:\n{log}");
}

/// Checks that each member logs the members of the cluster once, with the source of that
/// information.
fn assert_loaded_cluster_is_logged(cluster: &Cluster, source: impl Fn(usize) -> &'static str) {
    let list = cluster.members[0].etcdctl().json(&["member", "list"]);
    let ids: Vec<String> = list["members"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|member| Some(format!("{:x}", member["ID"].as_u64()?)))
        .collect();
    assert_eq!(ids.len(), cluster.members.len(), "{list}");
    for (index, member) in cluster.members.iter().enumerate() {
        let log = member.log_text();
        let mut lines = log.lines().filter(|line| line.contains("loaded cluster"));
        let line = lines.next();
        let line =
            line.unwrap_or_else(|| panic!("{} does not log the cluster:\n{log}", member.name));
        assert_eq!(lines.next(), None, "the cluster is logged twice");
        let source = format!("\"source\":\"{}\"", source(index));
        assert!(line.contains(&source), "{source} is not in: {line}");
        // The first member started before the learner was added.
        if index == 0 && ids.len() > 3 {
            continue;
        }
        for id in &ids {
            assert!(line.contains(id), "{id} is not in: {line}");
        }
        for other in &cluster.members {
            assert!(line.contains(&other.name), "{} is not in: {line}", other.name);
            assert!(line.contains(&other.peer_url), "{} is not in: {line}", other.peer_url);
        }
    }
}

/// Open requests are completed, so the stop does not use up its grace period.
#[test]
fn a_graceful_stop_under_load_is_quick_and_loses_no_write() {
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("stop_under_load", MISSING);
    };
    let leader = cluster.leader();
    let follower = (leader + 1) % 3;
    let mut acknowledged = Acknowledged::new();
    for index in [follower, leader] {
        let prefix = format!("k{index}");
        // All clients are connected to the member that stops.
        let load = Load::start(&[cluster.members[index].endpoint()], &prefix, 40);
        wait_for_writes(&load, 1000);
        let began = Instant::now();
        assert_eq!(cluster.members[index].terminate(), Some(0));
        let took = began.elapsed();
        assert!(took < Duration::from_secs(4), "member {index} took {took:?} to stop");
        acknowledged.extend(load.finish());
        cluster.members[index].start();
    }
    for endpoint in cluster.endpoints() {
        assert_holds(&read_all(&[endpoint], "k"), &acknowledged);
    }
    assert_same_hash(&cluster, &[]);
}

/// etcd answers no client before a joining member has the data of its cluster.
#[test]
fn a_joining_member_answers_only_with_the_data_of_the_cluster() {
    const REVISION: u64 = 21;
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("answers_of_a_joining_member", MISSING);
    };
    let etcdctl = cluster.members[0].etcdctl();
    for _ in 1..REVISION {
        etcdctl.ok(&["put", "k", "v"]);
    }
    let joiner = cluster.add_member(Kind::Quorate, &[]);
    let urls = format!("--peer-urls={}", joiner.peer_url);
    etcdctl.ok(&["member", "add", &joiner.name, &urls]);
    joiner.spawn();
    let etcdctl = joiner.etcdctl();
    let first = eventually("a status", Duration::from_secs(30), || {
        // Shorter than the time after which a member without data answers nevertheless.
        let status = ["endpoint", "status", "-w", "json", "--command-timeout=500ms"];
        let output = etcdctl.run(&status);
        let json: serde_json::Value =
            serde_json::from_slice(&output.stdout).map_err(|error| error.to_string())?;
        let revision = json[0]["Status"]["header"]["revision"].as_u64();
        revision.ok_or_else(|| String::from_utf8_lossy(&output.stderr).into_owned())
    });
    assert_eq!(first, REVISION);
    let value = etcdctl.ok(&["get", "k", "--consistency=s", "--print-value-only"]);
    assert_eq!(value, "v\n");
}
