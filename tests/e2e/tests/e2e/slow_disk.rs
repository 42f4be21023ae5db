//! Members on disks that are slow or hang.

use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use testkit::{Cluster, Kind, Spec, SyncDelay, eventually, report_skipped_test};

use crate::leases::move_leader;
use crate::load::{client, read_all, runtime};

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

/// A string field of a log line in JSON.
fn value<'a>(line: &'a str, key: &str) -> Option<&'a str> {
    let (_, rest) = line.split_once(&format!("\"{key}\":\""))?;
    rest.split('"').next()
}

#[test]
fn slow_fsyncs_are_logged_like_by_etcd() {
    // etcd does not log slow commits of its database; Quorate uses the same fields for both.
    for (files, text) in [(".wal", "slow fdatasync"), ("/db", "slow database commit")] {
        let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 1)) else {
            return report_skipped_test("slow_syncs", MISSING);
        };
        let dir = cluster.dir().to_owned();
        let delay = SyncDelay::of(&mut cluster.members[0], files, &dir);
        cluster.start_all();
        delay.set(Duration::from_millis(1100));
        cluster.etcdctl().ok(&["put", "k", "v"]);
        let line = eventually(text, Duration::from_secs(20), || {
            let log = cluster.members[0].log_text();
            let line = log.lines().find(|line| line.contains(text));
            line.map(str::to_owned).ok_or(log)
        });
        delay.set(Duration::ZERO);
        assert!(line.contains("\"level\":\"warn\""), "{line}");
        assert_eq!(value(&line, "expected-duration"), Some("1s"), "{line}");
        let took = value(&line, "took").unwrap_or_default();
        assert!(took.starts_with(['1', '2']) && took.ends_with('s'), "{line}");
    }
}

/// The followers commit a change, and one of them acknowledges it, before the leader has applied it.
#[test]
fn a_leader_with_a_slow_log_disk_knows_the_leases_that_a_follower_has_acknowledged() {
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("slow_leader", MISSING);
    };
    let dir = cluster.dir().to_owned();
    let delay = SyncDelay::of(&mut cluster.members[0], ".wal", &dir);
    cluster.start_all();
    move_leader(&cluster, 0);
    delay.set(Duration::from_millis(500));
    let etcdctl = cluster.members[1].etcdctl();
    let other = cluster.members[2].etcdctl();
    let grant = || {
        let granted = etcdctl.json(&["lease", "grant", "300"]);
        format!("{:016x}", granted["ID"].as_i64().expect("an ID"))
    };
    let id = grant();
    let renewed = other.ok(&["lease", "keep-alive", "--once", &id]);
    assert_eq!(renewed, format!("lease {id} keepalived with TTL(300)\n"));
    let id = grant();
    let lease = other.json(&["lease", "timetolive", &id]);
    assert_eq!(lease["granted-ttl"].as_i64(), Some(300), "{lease}");
    etcdctl.ok(&["lease", "revoke", &id]);
    let lease = other.json(&["lease", "timetolive", &id]);
    assert_eq!(lease["ttl"].as_i64(), Some(-1), "{lease}");
}

/// Writes to the disk of the leader's database hang without an error; the WAL is on another disk.
#[test]
fn a_leader_with_a_hanging_database_disk_hands_over_and_stops() {
    const HANGS: Duration = Duration::from_secs(3600);
    let spec =
        Spec::of(Kind::Quorate, 3).flag("--heartbeat-interval=20").flag("--election-timeout=200");
    let Some(mut cluster) = Cluster::prepare(&spec) else {
        return report_skipped_test("hanging_database", MISSING);
    };
    let dir = cluster.dir().to_owned();
    let delay = SyncDelay::of(&mut cluster.members[0], "/db", &dir);
    cluster.start_all();
    move_leader(&cluster, 0);
    delay.set(HANGS);
    let endpoints = cluster.endpoints();
    let mut others = client(&endpoints[1..]);
    // More than the member keeps in memory.
    for number in 0..90u8 {
        let put = pb::PutRequest {
            key: vec![b'k', number % 10].into(),
            value: vec![number; 1_000_000].into(),
            ..Default::default()
        };
        let _ = runtime().block_on(others.put(put));
    }
    eventually("another leader", Duration::from_secs(20), || match cluster.leader() {
        0 => Err("the member with the hanging disk still leads".to_owned()),
        _ => Ok(()),
    });
    let began = Instant::now();
    cluster.members[1].etcdctl().ok(&["put", "k", "v"]);
    assert!(began.elapsed() < Duration::from_secs(2));
    let began = Instant::now();
    assert_eq!(cluster.members[0].terminate(), Some(0));
    let took = began.elapsed();
    assert!(took < Duration::from_secs(18), "the stop took {took:?}");
    delay.set(Duration::ZERO);
    cluster.members[0].start();
    assert_eq!(read_all(&endpoints[..1], "k"), read_all(&endpoints[1..], "k"));
}
