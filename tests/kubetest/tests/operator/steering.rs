//! Users steer members and rollouts with the plugin, and a member leaves a cordoned node.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::cluster::{Cluster, STEP, condition, spec};
use crate::operator::{Operator, Options};
use crate::plugin::User;
use crate::world::world;
use crate::writer::Writer;

/// A field of the metadata of each Pod, by its name.
fn pods(cluster: &Cluster, pointer: &str) -> BTreeMap<String, String> {
    let text =
        |pod: &Value, pointer: &str| pod.pointer(pointer).unwrap().as_str().unwrap().to_owned();
    cluster
        .list("pods")
        .iter()
        .map(|pod| (text(pod, "/metadata/name"), text(pod, pointer)))
        .collect()
}

fn uids(cluster: &Cluster) -> BTreeMap<String, String> {
    pods(cluster, "/metadata/uid")
}

fn revisions(cluster: &Cluster) -> Vec<String> {
    pods(cluster, "/metadata/labels/quorate.dev~1revision").into_values().collect()
}

/// The types and notes of the cluster's Events with this reason.
fn events(cluster: &Cluster, reason: &str) -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let mut events = cluster.list("events");
    events.retain(|event| event["reason"] == reason);
    events.iter().map(|event| (text(&event["type"]), text(&event["note"]))).collect()
}

#[test]
fn members_are_restarted_stopped_and_made_leader_unless_that_costs_the_quorum() {
    let test = "members_are_restarted_stopped_and_made_leader_unless_that_costs_the_quorum";
    let Some(world) = world(test) else {
        return;
    };
    let cluster = Cluster::create(world, "steer", &spec(3));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(3, STEP * 2);
    let user = User::of(world, &cluster.ns.name);
    let writer = Writer::start(world, &cluster);

    user.ok(&["quorate", "move-leader", "q", "q-2"]);
    assert_eq!(cluster.status()["leader"], "q-2");

    let before = uids(&cluster);
    user.ok(&["quorate", "restart", "q", "q-2"]);
    let after = uids(&cluster);
    let restarted: Vec<_> = after.keys().filter(|name| after[*name] != before[*name]).collect();
    assert_eq!(restarted, ["q-2"]);

    user.ok(&["quorate", "stop", "q", "q-0"]);
    for refused in ["stop", "restart"] {
        let error = user.expect_error(&["quorate", refused, "q", "q-1"]);
        for part in ["1 of 3 voters would be healthy", "not healthy: q-0", "withdrawn"] {
            assert!(error.contains(part), "{error}");
        }
    }
    // The refusals have taken longer than `replaceFailedAfter`.
    assert_eq!(cluster.members(), ["q-0", "q-1", "q-2"]);
    assert_eq!(uids(&cluster).len(), 2);
    assert_eq!(events(&cluster, "MemberStopped")[0].0, "Normal");
    let error = user.expect_error(&["quorate", "start", "q", "q-7"]);
    assert!(error.contains("its members are: q-0, q-1, q-2"), "{error}");
    user.ok(&["quorate", "start", "q", "q-0"]);
    cluster.until_ready(3, STEP);
    let before = uids(&cluster);
    assert_eq!(before["q-1"], after["q-1"], "a withdrawn request has no effect later");

    user.ok(&["quorate", "restart", "q"]);
    let after = uids(&cluster);
    assert!(after.iter().all(|(name, uid)| before[name] != *uid), "{before:?} {after:?}");
    writer.check(world, &cluster);
    operator.assert_permissions_suffice();
}

#[test]
fn a_rollout_halts_until_it_is_approved_or_reverted() {
    let Some(world) = world("a_rollout_halts_until_it_is_approved_or_reverted") else {
        return;
    };
    let mut wanted = spec(3);
    wanted["rollout"] = json!({"haltAfterFirst": true});
    let cluster = Cluster::create(world, "halt", &wanted);
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(3, STEP * 2);
    let user = User::of(world, &cluster.ns.name);
    let old = revisions(&cluster);
    assert!(user.expect_error(&["quorate", "approve", "q"]).contains("no rollout of q is halted"));

    let halt = || {
        cluster.patch(&json!({"options": {"snapshotCount": 5000}}));
        cluster.until_waiting("RolloutHalted", STEP);
        let now = revisions(&cluster);
        assert_eq!(now.iter().filter(|revision| **revision != old[0]).count(), 1, "{now:?}");
        now
    };
    let halted = halt();
    let status = user.ok(&["quorate", "status", "q"]);
    let approve = format!("kubectl quorate approve q --namespace={}", cluster.ns.name);
    for part in ["1 of 3 members have revision", &approve, &halted[0], &halted[1], &halted[2]] {
        assert!(status.contains(part), "{status}");
    }
    cluster.until_event("RolloutHalted");
    let (kind, note) = &events(&cluster, "RolloutHalted")[0];
    assert!(kind == "Warning" && note.contains(&approve), "{kind}: {note}");

    cluster.patch(&json!({"options": {"snapshotCount": null}}));
    cluster.until_ready(3, STEP);
    assert_eq!(revisions(&cluster), old);

    halt();
    user.ok(&["quorate", "approve", "q"]);
    let object = cluster.until_ready(3, STEP);
    assert_eq!(condition(&object, "VersionCurrent"), "True");
    assert!(!revisions(&cluster).contains(&old[0]));
}

#[test]
fn a_drained_member_is_replaced_when_its_successor_has_a_node() {
    let Some(world) = world("a_drained_member_is_replaced_when_its_successor_has_a_node") else {
        return;
    };
    let mut wanted = spec(3);
    wanted["membership"]["maxReplacementsPerHour"] = json!(0);
    let cluster = Cluster::create(world, "cordon", &wanted);
    let n = cluster.ns.name.as_str();
    let operator = Operator::start(world, &Options::of(n));
    cluster.until_ready(3, STEP * 2);
    let writer = Writer::start(world, &cluster);

    // The node and the volume have the name of the namespace, so that no other test sees them.
    let node = json!({"apiVersion": "v1", "kind": "Node", "spec": {"unschedulable": true},
        "metadata": {"name": n, "labels": {"kubernetes.io/hostname": n}}});
    let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [n]});
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": n}, "spec": {
        "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": "/disk"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}},
    }});
    for object in [node, volume] {
        world.apply(&object).expect("the object is accepted");
    }
    let bound = json!({"spec": {"volumeName": n}}).to_string();
    cluster.kubectl(&["patch", "pvc", "data-q-1", "-p", &bound]);
    world.kubelet.set_schedulable(n, false);
    cluster.kubectl(&["delete", "pod", "q-1"]);

    cluster.until_waiting("NoSpareNode", STEP);
    assert!(cluster.member_list().contains_key("q-1"));
    let successor: Value =
        serde_json::from_str(&cluster.kubectl(&["get", "pod", "q-3", "-o", "json"])).unwrap();
    let own_node = &successor["spec"]["topologySpreadConstraints"][1];
    assert_eq!(own_node["whenUnsatisfiable"], "DoNotSchedule", "{successor}");

    world.kubelet.make_unschedulable(n, "q-1");
    world.kubelet.set_schedulable(n, true);
    cluster.until("the successor", STEP, |object| object["status"]["operation"].is_null());
    let object = cluster.until_ready(3, STEP);
    assert_eq!(cluster.member_list().into_keys().collect::<Vec<_>>(), ["q-0", "q-2", "q-3"]);
    assert!(object["status"]["replacements"].is_null(), "{object}");
    writer.check(world, &cluster);
    operator.assert_permissions_suffice();
    world.kubectl(&["delete", "node", n]);
}
