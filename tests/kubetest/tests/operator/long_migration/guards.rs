//! What must not happen in a migration: a Service without endpoints or with those of a copy, clients
//! of members that differ, and a deletion that costs the quorum.

use serde_json::{Value, json};
use testkit::eventually;

use super::{joined, joining, prepare, set, until_phase, until_stalled};
use crate::cluster::{Cluster, STEP, spec};
use crate::crds::with;
use crate::migration::source::{Access, Source, is_taken};
use crate::migration::{PATIENCE, service, start_requested_members};
use crate::operator::{Operator, Options};
use crate::world::world;

#[test]
fn a_service_stays_with_its_cluster_next_to_a_copy_and_to_etcd_without_pods() {
    let test = "a_service_stays_with_its_cluster_next_to_a_copy_and_to_etcd_without_pods";
    let Some(world) = world(test) else {
        return;
    };
    let mut cluster = Cluster::planned(world, "service");
    let source = Source::start(&cluster, "etcd", 1, Access::Open);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.apply(&with(joining(&cluster, &source, "Replaced"), &json!({"replicas": 1})));
    until_phase(&cluster, "Replaced");
    let taken = service(&cluster);
    source.pods().is_manual = true;
    let member = json!({"name": "etcd-0", "peerURL": source.pods().members[0].peer_url});
    let mut hand_over =
        json!({"to": {"members": [member]}, "until": "Joined", "services": ["etcd"]});

    cluster.name = "copy".to_owned();
    cluster.apply(&with(spec(1), &json!({"migration": hand_over})));
    until_stalled(&cluster, "selects the members of the QuorateCluster q");
    assert_eq!(service(&cluster), taken);
    cluster.kubectl(&["delete", "qc", "copy", "--timeout=180s"]);

    cluster.name = "q".to_owned();
    hand_over["from"] = Value::Null;
    set(&cluster, &hand_over);
    start_requested_members(&cluster, &source);
    source.pods().is_outside = true;
    set(&cluster, &json!({"paused": true}));
    eventually("the end of the Pod", STEP, || {
        let pods = cluster.kubectl(&["get", "pod", "etcd-0", "--ignore-not-found"]);
        pods.is_empty().then_some(()).ok_or(pods)
    });
    set(&cluster, &json!({"paused": false, "until": "Replaced"}));
    until_stalled(&cluster, "of the Service etcd selects no Pod");
    assert_eq!(service(&cluster), taken);
    assert_eq!(cluster.status()["quorum"]["voters"], 1);

    source.pods().is_outside = false;
    until_phase(&cluster, "Replaced");
    assert!(!is_taken(&service(&cluster)));
    operator.assert_permissions_suffice();
}

#[test]
fn a_member_with_other_data_stops_the_migration_before_the_service_moves() {
    let test = "a_member_with_other_data_stops_the_migration_before_the_service_moves";
    let Some((cluster, source)) = prepare(test, "etcd", Access::Open) else {
        return;
    };
    let value = b"a value that one member changes";
    let mut pods = source.pods();
    let etcdctl = pods.members[2].etcdctl();
    etcdctl.ok(&["put", "key", str::from_utf8(value).unwrap()]);
    pods.members[2].terminate();
    let path = pods.members[2].database();
    let mut database = std::fs::read(&path).unwrap();
    while let Some(at) = database.windows(value.len()).position(|bytes| bytes == value) {
        database[at] = b'A';
    }
    std::fs::write(path, database).unwrap();
    pods.members[2].start();
    drop(pods);

    let _operator = Operator::start(cluster.world(), &Options::of(&cluster.ns.name));
    let before = service(&cluster);
    cluster.apply(&with(joining(&cluster, &source, "Replaced"), &json!({"replicas": 1})));
    until_stalled(&cluster, "the data of the members differs");
    assert_eq!(service(&cluster), before);
    set(&cluster, &json!({"rollback": true}));
    until_phase(&cluster, "RolledBack");
}

#[test]
fn a_deletion_during_the_replacement_leaves_the_source_a_quorum() {
    let test = "a_deletion_during_the_replacement_leaves_the_source_a_quorum";
    let Some((cluster, source, clients, _operator)) =
        joined(test, Access::Open, &json!({"replicas": 1}))
    else {
        return;
    };
    // The first Pod takes long to stop.
    source.pods().is_manual = true;
    set(&cluster, &json!({"until": "Replaced"}));
    cluster.until("a Pod that stops", PATIENCE, |object| {
        object["status"]["waiting"].to_string().contains("the Pod etcd-2 is stopping")
    });
    cluster.kubectl(&["delete", "qc", "q", "--wait=false"]);
    source.pods().is_manual = false;
    cluster.until("the deletion", PATIENCE, Value::is_null);
    assert_eq!(source.member_names(), ["etcd-0", "etcd-1"]);
    assert!(!is_taken(&service(&cluster)));
    clients.take_gaps();
    clients.check();
}
