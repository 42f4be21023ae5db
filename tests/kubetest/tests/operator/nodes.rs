//! Clusters on nodes that an autoscaler or an upgrade takes away.

use serde_json::json;
use testkit::eventually;

use crate::cluster::{Cluster, STEP, condition, reasons, spec};
use crate::failures::evict;
use crate::namespaces::hibernate;
use crate::operator::{Operator, Options};
use crate::world::world;

#[test]
fn a_single_member_is_evicted_and_restarted_by_default() {
    let test = "a_single_member_is_evicted_and_restarted_by_default";
    let Some(world) = world(test) else {
        return;
    };
    let cluster = Cluster::create(world, "single", &spec(1));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let object = cluster.until_ready(1, STEP);
    assert_eq!(reasons(&object), [""; 0]);
    cluster.etcdctl().ok(&["put", "kept", "yes"]);
    let created = operator.created_pods().len();
    eventually("an allowed eviction", STEP, || evict(&cluster, "q-0"));
    cluster.until("a new Pod", STEP, |_| operator.created_pods().len() > created);
    cluster.until_ready(1, STEP);

    cluster
        .patch(&json!({"options": {"snapshotCount": 5000}, "membership": {"acceptOutage": false}}));
    cluster.until_waiting("OutageNotAccepted", STEP);
    cluster.patch(&json!({"membership": {"acceptOutage": null}}));
    let object = cluster.until_ready(1, STEP);
    assert_eq!(condition(&object, "VersionCurrent"), "True");
    assert_eq!(cluster.etcdctl().ok(&["get", "kept"]), "kept\nyes\n");
}

#[test]
fn a_cluster_wakes_when_the_zone_of_its_volume_has_a_node_again() {
    let test = "a_cluster_wakes_when_the_zone_of_its_volume_has_a_node_again";
    let Some(world) = world(test) else {
        return;
    };
    let cluster = Cluster::create(world, "pool", &spec(1));
    let n = cluster.ns.name.as_str();
    let _operator = Operator::start(world, &Options::of(n));
    cluster.until_ready(1, STEP);
    cluster.etcdctl().ok(&["put", "kept", "yes"]);
    hibernate(&cluster);

    let zone = json!({"key": "topology.kubernetes.io/zone", "operator": "In", "values": ["b"]});
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": n}, "spec": {
        "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
        "csi": {"driver": "disks.example", "volumeHandle": n},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [zone]}]}},
    }});
    world.apply(&volume).expect("the volume is accepted");
    let bound = json!({"spec": {"volumeName": n}}).to_string();
    cluster.kubectl(&["patch", "pvc", "data-q-0", "-p", &bound]);
    world.kubelet.make_unschedulable(n, "q-0");
    cluster.scale(1);
    let object = cluster.until("the zone in the conditions", STEP, |object| {
        let conditions = object["status"]["conditions"].to_string();
        conditions.contains("no node in zone b for the volume of q-0")
    });
    let status = object["status"].to_string();
    assert!(!status.contains("QuorumLost") && !status.contains("Stalled"), "{status}");
    assert_eq!(condition(&object, "VersionCurrent"), "Unknown");

    world.kubelet.make_schedulable(n, "q-0");
    cluster.until_ready(1, STEP);
    assert_eq!(cluster.etcdctl().ok(&["get", "kept"]), "kept\nyes\n");
}
