//! The metrics of cluster members, compared with those of etcd. Some series exist only in a
//! cluster.

mod history;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::etcdserverpb as pb;
use testkit::{Cluster, Kind, Spec, eventually, metric, metrics, report_skipped_test};

use crate::load::{Load, client, runtime};
use crate::membership::id_of;

/// Time limit of each step, on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Every metric that has a series, with its type and the names of its labels.
fn shape(texts: &[String]) -> BTreeMap<String, (String, BTreeSet<String>)> {
    let mut shape = BTreeMap::new();
    for text in texts {
        let mut kind = ("", "");
        for line in text.lines() {
            if let Some(typed) = line.strip_prefix("# TYPE ") {
                kind = typed.split_once(' ').expect("a name and a type");
            } else if let Some((series, _)) = line.rsplit_once(' ')
                && series.starts_with(kind.0)
                && !kind.0.is_empty()
            {
                let labels = series.split_once('{').map_or("", |(_, labels)| labels);
                let labels = labels
                    .trim_end_matches('}')
                    .split("\",")
                    .filter_map(|label| label.split_once("=\""))
                    .map(|(name, _)| name.to_owned());
                let entry: &mut (String, BTreeSet<String>) =
                    shape.entry(kind.0.to_owned()).or_default();
                kind.1.clone_into(&mut entry.0);
                entry.1.extend(labels);
            }
        }
    }
    shape
}

/// Runs three members, of which one receives a snapshot, and returns the metrics of all members
/// once they include those of the snapshot.
fn metrics_after_snapshot(kind: Kind) -> Option<Vec<String>> {
    let spec = Spec::of(kind, 3).flag("--snapshot-count=100").flag("--snapshot-catchup-entries=50");
    let mut cluster = Cluster::start(&spec)?;
    let leader = cluster.leader();
    let behind = (leader + 1) % 3;
    cluster.members[behind].kill();
    let load = Load::start(&cluster.endpoints(), "k", 12);
    load.writers.wait_for(600, Duration::from_secs(60));
    load.finish();
    cluster.members[behind].start();
    let etcdctl = cluster.members[behind].etcdctl();
    etcdctl.ok(&["get", "k", "--prefix", "--limit=1"]);
    let texts = eventually("the metrics of the snapshot", Duration::from_secs(20), || {
        let texts: Vec<String> =
            cluster.endpoints().iter().map(|endpoint| metrics::of(endpoint)).collect();
        let sum = |name: &str| texts.iter().map(|text| metrics::total(text, name)).sum::<f64>();
        let missing: Vec<&str> = [
            "etcd_network_snapshot_send_success",
            "etcd_network_snapshot_send_total_duration_seconds_count",
            "etcd_network_snapshot_receive_success",
            "etcd_network_snapshot_receive_total_duration_seconds_count",
            "etcd_network_peer_round_trip_time_seconds_count",
            "etcd_network_disconnected_peers_total",
            "etcd_network_peer_sent_failures_total",
            "etcd_disk_wal_write_bytes_total",
            "etcd_snap_db_fsync_duration_seconds_count",
            "etcd_snap_db_save_total_duration_seconds_count",
            "etcd_snap_fsync_duration_seconds_count",
        ]
        .into_iter()
        .filter(|name| sum(name) < 1.0)
        .collect();
        if missing.is_empty() { Ok(texts) } else { Err(format!("{missing:?} are 0")) }
    });
    elections(&mut cluster);
    Some(texts)
}

/// The metrics for which etcd's alerts are defined, with the same values as in etcd: after a
/// transfer of the leadership, and on a leader that has lost its quorum.
fn elections(cluster: &mut Cluster) {
    let value = |cluster: &Cluster, member: usize, name: &str| {
        metric(&cluster.members[member].endpoint(), name)
    };
    let changes = |cluster: &Cluster| {
        [0, 1, 2].map(|member| value(cluster, member, "etcd_server_leader_changes_seen_total"))
    };
    // On a busy machine there may be another election. Then the transfer is repeated.
    eventually("one change of the leader", TIMEOUT, || {
        let from = cluster.leader();
        let before = changes(cluster);
        let to = (from + 1) % 3;
        let target = id_of(&cluster.etcdctl(), &cluster.members[to].peer_url);
        let etcdctl = cluster.members[from].etcdctl();
        let moved = etcdctl.run(&["move-leader", &target]);
        if !moved.status.success() {
            return Err(String::from_utf8_lossy(&moved.stderr).into_owned());
        }
        eventually("the new leader everywhere", TIMEOUT, || {
            let seen = changes(cluster);
            if (0..3).all(|member| seen[member] > before[member]) {
                Ok(())
            } else {
                Err(format!("{before:?}, then {seen:?}"))
            }
        });
        let has_leader = [0, 1, 2].map(|member| value(cluster, member, "etcd_server_has_leader"));
        let is_leader = [0, 1, 2].map(|member| value(cluster, member, "etcd_server_is_leader"));
        let expected = [0, 1, 2].map(|member| f64::from(u8::from(member == to)));
        let seen = changes(cluster);
        if seen == before.map(|count| count + 1.0)
            && has_leader == [1.0; 3]
            && is_leader == expected
        {
            Ok(())
        } else {
            Err(format!(
                "{before:?}, then {seen:?} changes; {has_leader:?} have a leader, {is_leader:?} lead"
            ))
        }
    });

    let survivor = cluster.leader();
    let values = |cluster: &Cluster| {
        [
            "etcd_server_has_leader",
            "etcd_server_is_leader",
            "etcd_server_proposals_pending",
            "etcd_server_proposals_failed_total",
        ]
        .map(|name| value(cluster, survivor, name))
    };
    let failed = values(cluster)[3];
    assert_eq!(values(cluster), [1.0, 1.0, 0.0, failed]);
    for other in [(survivor + 1) % 3, (survivor + 2) % 3] {
        cluster.members[other].kill();
    }
    let endpoint = cluster.members[survivor].endpoint();
    let put = |within: Duration| {
        let mut client = client(std::slice::from_ref(&endpoint));
        let mut request =
            tonic::Request::new(pb::PutRequest { key: "k".into(), ..Default::default() });
        request.set_timeout(within);
        runtime().spawn(async move { client.put(request).await })
    };
    let wait_for_values = |description: &str, expected: [f64; 4]| {
        eventually(description, TIMEOUT, || match values(cluster) {
            values if values == expected => Ok(()),
            values => Err(format!("{values:?}, expected {expected:?}")),
        });
    };
    let waiting = put(Duration::from_secs(4));
    wait_for_values("a pending proposal", [1.0, 1.0, 1.0, failed]);
    wait_for_values("the end of the leadership", [0.0, 0.0, 1.0, failed]);
    let result = runtime().block_on(waiting).expect("the task does not panic");
    result.expect_err("a put without a quorum fails");
    wait_for_values("a failed proposal", [0.0, 0.0, 0.0, failed + 1.0]);
    let result = runtime().block_on(put(Duration::from_millis(200)));
    result.expect("the task does not panic").expect_err("a put without a leader fails");
    wait_for_values("another failed proposal", [0.0, 0.0, 0.0, failed + 2.0]);
}

/// The members that have received or sent a snapshot have the same metrics as in etcd.
#[test]
fn a_cluster_has_the_metrics_of_etcd_after_a_snapshot() {
    let (etcd, quorate) = std::thread::scope(|scope| {
        let etcd = scope.spawn(|| metrics_after_snapshot(Kind::Etcd));
        let quorate = scope.spawn(|| metrics_after_snapshot(Kind::Quorate));
        (
            etcd.join().expect("the metrics of etcd are read"),
            quorate.join().expect("the metrics of quorate are read"),
        )
    });
    let (Some(etcd), Some(quorate)) = (etcd, quorate) else {
        return report_skipped_test("metrics", "etcd or etcdctl is missing; run `make tools`");
    };
    let etcd = shape(&etcd);
    let quorate = shape(&quorate);
    assert!(etcd.contains_key("etcd_network_snapshot_receive_success"));
    let of_go = |name: &str| name.starts_with("go_");
    let missing: Vec<String> = etcd
        .iter()
        .filter(|(name, _)| !of_go(name))
        .filter(|(name, shape)| quorate.get(*name) != Some(*shape))
        .map(|(name, shape)| format!("{name}: {shape:?}; quorate: {:?}", quorate.get(name)))
        .collect();
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}
