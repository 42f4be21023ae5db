//! Background tasks of a cluster: corruption checks and automatic compaction.

use std::time::{Duration, Instant};

use testkit::{Cluster, Kind, Member, Spec, eventually, metric, metrics, report_skipped_test};

use crate::membership::{http_get, id_of};

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

/// The value that is written through the API, and its replacement in the database file.
const WRITTEN: &str = "as it was written";
const ALTERED: &str = "as it was altered";

#[test]
fn the_corruption_alarm_names_the_corrupt_member() {
    detects_corruption("corrupt_ours", &[Kind::Quorate; 3], 1);
}

#[test]
fn etcd_raises_the_alarm_for_a_corrupt_quorate_member() {
    detects_corruption("corrupt_mixed", &[Kind::Etcd, Kind::Quorate, Kind::Etcd], 1);
}

#[test]
fn quorate_raises_the_alarm_for_a_corrupt_etcd_member() {
    detects_corruption("corrupt_etcd", &[Kind::Quorate, Kind::Etcd, Kind::Quorate], 1);
}

/// Clients that wait for a successful health check then send calls that need the cluster version.
#[test]
fn the_member_is_healthy_only_after_the_cluster_version_is_set() {
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("version_before_health", MISSING);
    };
    cluster.members[0].spawn();
    let endpoint = cluster.members[0].endpoint();
    eventually("a successful health check", Duration::from_secs(60), || {
        match http_get(&endpoint, "/health") {
            health if health.contains(r#""health":"true""#) => Ok(()),
            health => Err(health),
        }
    });
    let version = http_get(&endpoint, "/version");
    let decided = r#""etcdcluster":"3.7.0","storage":"3.7.0""#;
    assert!(version.contains(decided), "{version}");
    let etcdctl = cluster.etcdctl();
    etcdctl.ok(&["downgrade", "validate", "3.6"]);
}

/// Changes one value in the database of a stopped member. With the feature gate the member does not
/// start. Without it, the leader's check raises the alarm, and the cluster rejects writes.
fn detects_corruption(name: &str, kinds: &[Kind], damaged: usize) {
    let spec = Spec { kinds: kinds.to_vec(), flags: Vec::new() }.flag("--corrupt-check-time=500ms");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test(name, MISSING);
    };
    let etcdctl = cluster.etcdctl();
    for number in 0..20 {
        etcdctl.ok(&["put", &format!("key{number}"), WRITTEN]);
    }
    let id = id_of(&etcdctl, &cluster.members[damaged].peer_url);
    let member = &mut cluster.members[damaged];
    // etcd is terminated by the signal itself after its graceful stop, so it has no exit code.
    let code = member.terminate();
    assert!(code == Some(0) || member.kind == Kind::Etcd, "{code:?}");
    alter(member);

    if member.kind == Kind::Quorate {
        let gate = "--feature-gates=InitialCorruptCheck=true";
        member.flags.push(gate.to_owned());
        member.spawn();
        let ended = eventually("exit of the member", Duration::from_secs(20), || {
            member.exited().ok_or_else(|| "it is still running".to_owned())
        });
        let log = member.log_text();
        assert!(!ended.success(), "{log}");
        assert!(log.contains("found data inconsistency with peers") && log.contains(&id), "{log}");
        member.flags.pop();
    }
    member.start();
    let alarm = format!("memberID:{} alarm:CORRUPT", u64::from_str_radix(&id, 16).expect("an ID"));
    let etcdctl = cluster.etcdctl();
    eventually("the alarm", Duration::from_secs(20), || {
        let alarms = etcdctl.ok(&["alarm", "list"]);
        // Go's protobuf prints one or two spaces, depending on a hash of the executable.
        if alarms.split_whitespace().eq(alarm.split(' ')) {
            Ok(())
        } else {
            Err(format!("{alarms:?}, not {alarm:?}"))
        }
    });
    let refused = etcdctl.run(&["put", "key", "value"]);
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success(), "a corrupt cluster must reject writes");
    assert!(stderr.contains("corrupt cluster"), "{stderr}");
}

/// All members start at the same time, as after an outage, and the corrupt one is the first.
#[test]
fn healthy_members_start_although_a_corrupt_one_started_first() {
    let spec = Spec { kinds: vec![Kind::Quorate; 3], flags: Vec::new() }
        .flag("--feature-gates=InitialCorruptCheck=true");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test("corrupt_cold", MISSING);
    };
    let etcdctl = cluster.etcdctl();
    for number in 0..20 {
        etcdctl.ok(&["put", &format!("key{number}"), WRITTEN]);
    }
    for member in &mut cluster.members {
        member.terminate();
    }
    alter(&cluster.members[1]);
    let wait_for_log = |member: &Member, words: &str| {
        eventually(words, Duration::from_secs(20), || {
            let log = member.log_text();
            log.contains(words).then_some(()).ok_or(log)
        });
    };
    cluster.members[1].spawn();
    wait_for_log(&cluster.members[1], "initial corruption checking passed");
    cluster.members[0].spawn();
    wait_for_log(&cluster.members[0], "waiting for the hashes of the others");
    cluster.members[2].start();
    cluster.members[0].wait_ready();
    for healthy in [0, 2] {
        let log = cluster.members[healthy].log_text();
        assert!(log.contains("a majority has the same data as this member"), "{log}");
    }
    cluster.etcdctl().ok(&["get", "key7"]);
}

/// Changes the value of one key in all pages of the database that contain it, so that only a hash
/// shows it.
fn alter(member: &Member) {
    testkit::disk::remove_checksums(&member.data_dir);
    let path = member.database();
    let mut bytes = std::fs::read(&path).expect("the database file exists");
    // A record consists of the key, some numbers and the value.
    let key = b"key7".as_slice();
    let value = WRITTEN.as_bytes();
    let places: Vec<usize> = (0..bytes.len() - value.len())
        .filter(|at| bytes[*at..].starts_with(value))
        .filter(|at| {
            bytes[at.saturating_sub(32)..*at].windows(key.len()).any(|window| window == key)
        })
        .collect();
    assert!(!places.is_empty(), "the value is not in {}", path.display());
    for at in places {
        bytes[at..at + value.len()].copy_from_slice(ALTERED.as_bytes());
    }
    std::fs::write(&path, bytes).expect("the database is writable");
}

/// The compacted revision.
fn compacted(member: &Member) -> f64 {
    metric(&member.endpoint(), "etcd_debugging_mvcc_compact_revision")
}

#[test]
fn periodic_compaction_keeps_only_the_configured_retention() {
    let spec = Spec::of(Kind::Quorate, 1)
        .flag("--auto-compaction-mode=periodic")
        .flag("--auto-compaction-retention=1s");
    let Some(cluster) = Cluster::start(&spec) else {
        return report_skipped_test("auto_compaction", MISSING);
    };
    let member = &cluster.members[0];
    let etcdctl = cluster.etcdctl();
    for value in 0..10 {
        etcdctl.ok(&["put", "key", &value.to_string()]);
    }
    let revision =
        eventually("a compaction", Duration::from_secs(20), || match compacted(member) {
            revision if revision >= 11.0 => Ok(revision),
            revision => Err(format!("compacted to {revision}")),
        });
    assert!((revision - 11.0).abs() < 0.5, "compacted to {revision}");
    assert_eq!(etcdctl.ok(&["get", "key", "--print-value-only"]), "9\n");
    let old = etcdctl.run(&["get", "key", "--rev=10"]);
    let stderr = String::from_utf8_lossy(&old.stderr);
    assert!(stderr.contains("has been compacted"), "{stderr}");
    // The revisions are deleted from the disk too.
    eventually("deletions", Duration::from_secs(10), || {
        let text = metrics::of(&member.endpoint());
        match metrics::total(&text, "etcd_debugging_mvcc_db_compaction_keys_total") {
            9.0 => Ok(()),
            count => Err(format!("{count} records")),
        }
    });
}

/// Compaction runs in batches with pauses. After a kill it continues at the next start, with the
/// pace that is configured then, and delays no request.
#[test]
fn a_compaction_is_paced_and_continues_after_a_kill() {
    const KEYS: usize = 3000;
    let spec = Spec::of(Kind::Quorate, 1)
        .flag("--compaction-batch-limit=100")
        .flag("--compaction-sleep-interval=1s")
        .flag("--max-txn-ops=1000");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test("compaction_pace", MISSING);
    };
    let mut revision = 0;
    for _ in 0..2 {
        revision = fill(&cluster, KEYS);
    }
    let deleted = |member: &Member| {
        let text = metrics::of(&member.endpoint());
        let name = "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds_count";
        metrics::total(&text, name)
    };
    let etcdctl = cluster.etcdctl();
    etcdctl.ok(&["compact", &revision.to_string()]);
    // Wait for a few of the 30 batches, which take half a minute.
    eventually("some steps", Duration::from_secs(20), || match deleted(&cluster.members[0]) {
        steps if steps >= 2.0 => Ok(()),
        steps => Err(format!("{steps} steps")),
    });
    // Commit the database while the compaction is unfinished.
    etcdctl.ok(&["defrag"]);
    let log = cluster.members[0].log_text();
    assert!(!log.contains("finished scheduled compaction"), "{log}");
    let member = &mut cluster.members[0];
    member.kill();
    member.flags.retain(|flag| !flag.starts_with("--compaction-"));
    member.start();
    let began = Instant::now();
    eventually("the end of the compaction", Duration::from_secs(20), || match member.log_text() {
        log if log.contains("finished scheduled compaction") => Ok(()),
        _ => Err("not finished".to_owned()),
    });
    assert!(began.elapsed() < Duration::from_secs(15));
    let text = metrics::of(&member.endpoint());
    let pauses = "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds";
    let steps = metrics::total(&text, &format!("{pauses}_count"));
    let pause = metrics::total(&text, &format!("{pauses}_sum")) / steps;
    assert!(steps >= 10.0, "{steps} steps");
    assert!(pause < 5.0, "a step takes {pause} ms");
    // Only the latest revisions remain.
    assert_eq!(
        etcdctl
            .ok(&["get", "", "--prefix", "--count-only", "--write-out=fields"])
            .lines()
            .find(|line| line.contains("Count")),
        Some(format!("\"Count\" : {KEYS}").as_str())
    );
}

/// Puts many keys per txn. Returns the last revision.
fn fill(cluster: &Cluster, keys: usize) -> i64 {
    use api::etcdserverpb as pb;
    let mut client = crate::load::client(&cluster.endpoints());
    let numbers: Vec<usize> = (0..keys).collect();
    let mut revision = 0;
    for some in numbers.chunks(500) {
        let success = some
            .iter()
            .map(|number| pb::RequestOp {
                request: Some(pb::request_op::Request::RequestPut(pb::PutRequest {
                    key: format!("{number:06}").into(),
                    value: "value".into(),
                    ..Default::default()
                })),
            })
            .collect();
        let txn = pb::TxnRequest { success, ..Default::default() };
        let response = crate::load::runtime().block_on(client.txn(txn));
        let header = response.expect("the txn succeeds").into_inner().header;
        revision = header.expect("the response has a header").revision;
    }
    revision
}
