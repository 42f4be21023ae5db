//! Failures of members, volumes, nodes and Pods, and the reactions of the operator.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::Signal;

use crate::cluster::{Cluster, STEP, condition, names, reasons, spec};
use crate::operator::{Operator, Options};
use crate::plugin::{User, stderr};
use crate::world::{World, whole, world};
use crate::writer::Writer;

mod admission;
mod damage;
mod hung_disks;
mod others;
mod sick_voter;

fn claim_uid(cluster: &Cluster, member: &str) -> String {
    let name = format!("data-{member}");
    cluster
        .list("persistentvolumeclaims")
        .iter()
        .find(|claim| claim["metadata"]["name"] == name.as_str())
        .and_then(|claim| claim["metadata"]["uid"].as_str().map(str::to_owned))
        .unwrap_or_else(|| panic!("{member} has no claim"))
}

fn follower(object: &Value) -> String {
    let leader = &object["status"]["leader"];
    object["status"]["members"]
        .as_array()
        .expect("the status has members")
        .iter()
        .map(|member| member["name"].as_str().expect("the value is a string").to_owned())
        .find(|name| leader != name.as_str())
        .expect("the cluster has a follower")
}

fn start_three(world: &'static World, word: &str, spec: &Value) -> (Cluster, Operator, Value) {
    let cluster = Cluster::create(world, word, spec);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let object = cluster.until_ready(3, STEP * 2);
    (cluster, operator, object)
}

#[test]
fn a_lost_volume_is_replaced_by_a_new_member() {
    let Some(world) = world("a_lost_volume_is_replaced_by_a_new_member") else {
        return;
    };
    let mut cluster_spec = spec(3);
    cluster_spec["membership"]["maxReplacementsPerHour"] = json!(1);
    let (cluster, operator, object) = start_three(world, "lost", &cluster_spec);
    let lost = follower(&object);
    let before = cluster.member_list();
    let writer = Writer::start(world, &cluster);
    cluster.lose_volume(&lost);
    cluster
        .until("the replacement of the member", STEP * 2, |_| !cluster.members().contains(&lost));
    cluster.until_ready(3, STEP * 2);
    let (_, voters) = writer.check(world, &cluster);
    Writer::assert_one_at_a_time(&voters);
    let after = cluster.member_list();
    assert!(!after.contains_key(&lost), "{after:?}");
    assert!(after.values().all(|(id, _)| *id != before[&lost].0));
    cluster.assert_only_objects_of(3);
    assert_same_data(&cluster);
    let replaced = |object: &Value| object["status"]["replacements"].as_array().map(Vec::len);
    let object = cluster.object();
    assert_eq!(replaced(&object), Some(1));
    // The spec allows one replacement an hour: the next failed member is only reported.
    let next = follower(&object);
    cluster.lose_volume(&next);
    let object = cluster.until_waiting("ReplacementsUsedUp", STEP);
    assert_eq!(replaced(&object), Some(1));
    assert!(cluster.member_list().contains_key(&next));
    operator.assert_permissions_suffice();
}

/// Some tools delete objects by a label.
#[test]
fn data_survives_the_deletion_of_all_volume_claims() {
    let Some(world) = world("data_survives_the_deletion_of_all_volume_claims") else {
        return;
    };
    let size = if whole() { 3 } else { 1 };
    let cluster = Cluster::create(world, "prune", &spec(size));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(size, STEP * 2);
    cluster.etcdctl().ok(&["put", "kept", "yes"]);
    let before = names(&cluster.list("persistentvolumeclaims"));
    // The label that such tools use, and that earlier operators set.
    for claim in &before {
        cluster.kubectl(&["label", "pvc", claim, "app.kubernetes.io/instance=q"]);
    }
    testkit::eventually("claims without the label", STEP, || {
        let words = ["get", "pvc", "-l", "app.kubernetes.io/instance", "-o", "name"];
        let remaining = cluster.kubectl(&words);
        remaining.is_empty().then_some(()).ok_or(remaining)
    });
    cluster.kubectl(&["delete", "pvc", "--all", "--wait=false"]);
    cluster.scale(0);
    cluster.until_event("VolumeClaimDeleted");
    cluster.until("no Pods", STEP * 3, |_| cluster.list("pods").is_empty());
    testkit::eventually("the replacement of the volume claims", STEP, || {
        let now = names(&cluster.list("persistentvolumeclaims"));
        let new = now.len() == before.len() && !now.iter().any(|name| before.contains(name));
        new.then_some(()).ok_or(format!("{now:?}"))
    });
    cluster.scale(size);
    cluster.until_ready(size, STEP * 2);
    let kept = cluster.etcdctl().ok(&["get", "kept", "--print-value-only"]);
    assert_eq!(kept.trim(), "yes");
    operator.assert_permissions_suffice();
}

/// Waits until all members have the same hash.
fn assert_same_data(cluster: &Cluster) {
    testkit::eventually("the same hash on all members", STEP, || {
        let hashes_json = cluster.etcdctl().json(&["endpoint", "hashkv"]);
        let hashes: Vec<String> = hashes_json
            .as_array()
            .into_iter()
            .flatten()
            .map(|endpoint| {
                let hash = &endpoint["HashKV"];
                format!("{} at {}", hash["hash"], hash["hash_revision"])
            })
            .collect();
        let equal = hashes.windows(2).all(|pair| pair[0] == pair[1]);
        let all = hashes.len() > 1 && !hashes_json.to_string().contains("\"HashKV\":null");
        (equal && all).then_some(()).ok_or_else(|| hashes_json.to_string())
    });
}

#[test]
fn a_member_whose_volumes_node_is_gone_is_replaced() {
    let Some(world) = world("a_member_whose_volumes_node_is_gone_is_replaced") else {
        return;
    };
    let (cluster, mut operator, object) = start_three(world, "stranded", &spec(3));
    let n = cluster.ns.name.as_str();
    let lost = follower(&object);
    // A volume of a local disk.
    let node = format!("{n}-machine");
    let hostname = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
    for object in [
        json!({"apiVersion": "v1", "kind": "Node",
            "metadata": {"name": node, "labels": {"kubernetes.io/hostname": node}}}),
        json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": node}, "spec": {
            "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
            "local": {"path": "/var/volumes/one"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [hostname]}]}},
        }}),
    ] {
        world.apply(&object).expect("the object is accepted");
    }
    let claim = format!("data-{lost}");
    let bound = json!({"spec": {"volumeName": node}}).to_string();
    cluster.kubectl(&["patch", "pvc", &claim, "-p", &bound]);
    // The nodes are always watched, for their zones and cordons.
    let reads_volumes = |operator: &Operator| {
        let mut all = operator.proxy.seen().into_iter();
        all.any(|seen| seen.path.starts_with("/api/v1/persistentvolumes"))
    };
    assert!(!reads_volumes(&operator), "the operator has read volumes without a reason");

    // The node exists and accepts no Pod.
    world.kubelet.make_unschedulable(n, &lost);
    cluster.kubectl(&["delete", "pod", &lost, "--wait=false", "--grace-period=1"]);
    let until_reported = |words: &'static str| {
        cluster.until(words, STEP, |object| object["status"]["waiting"].to_string().contains(words))
    };
    let object = until_reported("its pod cannot be scheduled on a node that can use its volume");
    assert!(reads_volumes(&operator), "the operator must read the volume before it reports it");
    assert!(!reasons(&object).contains(&"ReplacementDue".to_owned()));

    // The node is deleted, and the operator has no permission to read nodes.
    operator.assert_permissions_suffice();
    operator.kill();
    let namespaced = Options { namespaced: true, ..Options::of(n) };
    let mut operator = Operator::start(world, &namespaced);
    world.kubectl(&["delete", "node", &node]);
    let object = until_reported("rbac.clusterReads");
    let waiting_reasons = reasons(&object);
    assert!(waiting_reasons.contains(&"Unreadable".to_owned()), "{waiting_reasons:?}");
    assert!(!waiting_reasons.contains(&"ReplacementDue".to_owned()), "{waiting_reasons:?}");
    assert!(cluster.members().contains(&lost));
    operator.kill();

    // With the permission to read nodes.
    let operator = Operator::start(world, &Options::of(n));
    cluster
        .until("the replacement of the member", STEP * 2, |_| !cluster.members().contains(&lost));
    cluster.until_ready(3, STEP * 2);
    cluster.assert_only_objects_of(3);
    operator.assert_permissions_suffice();
}

#[test]
fn a_member_with_an_emptied_disk_serves_nothing_and_is_replaced() {
    let Some(world) = world("a_member_with_an_emptied_disk_serves_nothing_and_is_replaced") else {
        return;
    };
    let (cluster, _operator, object) = start_three(world, "wiped", &spec(3));
    cluster.etcdctl().ok(&["put", "kept", "yes"]);
    // The member that bootstrapped the cluster.
    let first = cluster
        .list("quoratemembers")
        .iter()
        .find(|member| member["spec"]["bootstrap"] == true)
        .and_then(|member| member["metadata"]["name"].as_str().map(str::to_owned))
        .expect("one member has bootstrapped the cluster");
    let id = object["status"]["clusterID"].clone();
    let uid = claim_uid(&cluster, &first);
    let first_member = testkit::Etcdctl::new(&[format!("{}:2379", cluster.address(&first))])
        .expect("etcdctl was found before");
    world.kubelet.empty_volume(&cluster.ns.name, &first, &uid);
    cluster.until("the replacement of the member", STEP * 3, |_| {
        // A serializable read, which needs no quorum.
        let read = first_member.run(&["--command-timeout=1s", "get", "kept", "--consistency=s"]);
        assert!(!read.status.success(), "{first} serves an empty disk");
        !cluster.members().contains(&first)
    });
    let object = cluster.until_ready(3, STEP * 2);
    assert_eq!(object["status"]["clusterID"], id);
    let read = cluster.etcdctl().ok(&["get", "kept", "--print-value-only"]);
    assert_eq!(read.trim(), "yes");
}

#[test]
fn with_a_voter_down_no_member_is_added() {
    let Some(world) = world("with_a_voter_down_no_member_is_added") else {
        return;
    };
    let mut cluster_spec = spec(3);
    cluster_spec["membership"]["replaceFailedAfter"] = json!("0s");
    let (cluster, operator, object) = start_three(world, "down", &cluster_spec);
    let down = follower(&object);
    world.kubelet.stop(&cluster.ns.name, &down);
    cluster.until("one unhealthy voter", STEP, |object| {
        object["status"]["quorum"]["healthyVoters"] == 2
    });
    cluster.scale(5);
    let object = cluster.until("the rejection of the change", STEP, |object| {
        object["status"]["blocked"]["reason"] == "QuorumUnsafe"
    });
    let message = object["status"]["blocked"]["message"].as_str().expect("the value is a string");
    assert!(message.contains(&down), "{message}");
    cluster.until_event("QuorumUnsafe");
    assert!(operator.metrics().contains("reason=\"QuorumUnsafe\""), "{}", operator.metrics());
    // The operator reconciles, and still does nothing.
    std::thread::sleep(Duration::from_secs(4));
    assert_eq!(cluster.member_list().len(), 3);
    world.kubelet.allow_start(&cluster.ns.name, &down);
    cluster.until_ready(5, STEP * 3);
    cluster.assert_only_objects_of(5);
}

#[test]
fn without_a_quorum_the_operator_changes_nothing() {
    let Some(world) = world("without_a_quorum_the_operator_changes_nothing") else {
        return;
    };
    let cluster = Cluster::with_member_proxy(world, "noquorum", &spec(3));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let object = cluster.until_ready(3, STEP * 2);
    let survivor =
        object["status"]["leader"].as_str().expect("the cluster has a leader").to_owned();
    let others: Vec<String> =
        cluster.members().into_iter().filter(|name| *name != survivor).collect();
    let uids = |cluster: &Cluster| {
        let mut all: Vec<String> = cluster
            .list("quoratemembers")
            .iter()
            .filter_map(|member| member["metadata"]["uid"].as_str().map(str::to_owned))
            .collect();
        all.sort();
        all
    };
    let before = uids(&cluster);
    for name in &others {
        let uid = claim_uid(&cluster, name);
        world.kubelet.empty_volume(&cluster.ns.name, name, &uid);
    }
    let object = cluster.until_waiting("QuorumLost", STEP);
    assert_eq!(condition(&object, "Available"), "False");
    assert_eq!(condition(&object, "Ready"), "False");
    let duration = std::env::var("QUORATE_OPERATOR_QUIET_S")
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(if whole() { 120 } else { 8 });
    let duration = Duration::from_secs(duration);
    let since = Instant::now();
    std::thread::sleep(duration);
    // The operator only writes statuses and Events, and only reads from members.
    let changes = operator.changes_since(since);
    assert!(changes.is_empty(), "{changes:?}");
    let calls =
        world.kubelet.member_proxy(&cluster.ns.name).expect("the cluster has a member proxy");
    let calls: Vec<_> = calls.seen().into_iter().filter(|call| call.began > since).collect();
    assert!(calls.is_empty(), "{calls:?}");
    assert!(
        operator.proxy.seen().iter().any(|seen| seen.at > since && !seen.is_to_the_api_server()),
        "the operator must poll its members through this proxy"
    );
    assert_eq!(uids(&cluster), before);
    // No member has bootstrapped a new cluster.
    for name in &others {
        let read = testkit::Etcdctl::new(&[format!("{}:2379", cluster.address(name))])
            .expect("etcdctl was found before")
            .run(&["--command-timeout=2s", "get", "any", "--consistency=s"]);
        assert!(!read.status.success(), "{name} serves an empty disk");
    }
}

#[test]
fn an_unknown_member_is_reported_and_never_removed() {
    let Some(world) = world("an_unknown_member_is_reported_and_never_removed") else {
        return;
    };
    let (cluster, operator, _) = start_three(world, "unknown", &spec(3));
    let etcdctl = cluster.etcdctl();
    // A member is promoted after two seconds of health; etcd's check requires five of a voter.
    let add = |url: &str, more: &[&str]| -> String {
        let peer_urls = format!("--peer-urls={url}");
        let words = [&["member", "add", "other", &peer_urls][..], more].concat();
        testkit::eventually("the addition of a member", STEP, || {
            let output = etcdctl.run(&words);
            let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
            output.status.success().then_some(()).ok_or(stderr)
        });
        let members = etcdctl.json(&["member", "list"]);
        let added = members["members"]
            .as_array()
            .expect("the value is a list")
            .iter()
            .find(|member| member["peerURLs"][0] == url)
            .and_then(|member| member["ID"].as_u64())
            .expect("the member was added");
        format!("{added:x}")
    };
    let urls = ["http://127.99.88.77:2380", "http://127.99.88.78:2380"];
    // First a learner, then a voter.
    let learner = add(urls[0], &["--learner"]);
    cluster.scale(5);
    let object = cluster.until_waiting("UnknownMember", STEP);
    assert_eq!(condition(&object, "Stalled"), "True");
    assert!(object["status"]["waiting"].to_string().contains(urls[0]));
    let voter = add(urls[1], &[]);
    let reported = |object: &Value| {
        let mut waiting = object["status"]["waiting"].as_array().cloned().unwrap_or_default();
        waiting.retain(|wait| wait["reason"] == "UnknownMember");
        urls.map(|url| waiting.iter().any(|wait| wait["message"].to_string().contains(url)))
    };
    cluster.until("the report of both unknown members", STEP, |object| {
        reported(object) == [true, true]
    });
    let since = Instant::now();
    operator.until_more_reconciles(3);
    let changes = operator.changes_since(since);
    assert!(changes.is_empty(), "{changes:?}");
    assert_eq!(
        cluster.etcdctl().json(&["member", "list"])["members"].as_array().map(Vec::len),
        Some(5)
    );
    etcdctl.ok(&["member", "remove", &voter]);
    let object = cluster.until("the report of one unknown member", STEP, |object| {
        reported(object) == [true, false]
    });
    assert_eq!(condition(&object, "Stalled"), "True");
    etcdctl.ok(&["member", "remove", &learner]);
    let object = cluster.until_ready(5, STEP * 3);
    assert_eq!(reported(&object), [false, false]);

    // A user removes one of the cluster's members. It is replaced.
    let removed = follower(&object);
    let id = format!("{:x}", cluster.member_list()[&removed].0);
    testkit::eventually("the removal of a member", STEP, || {
        let output = etcdctl.run(&["member", "remove", &id]);
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then_some(()).ok_or(stderr)
    });
    cluster.until("the replacement of the member", STEP * 2, |_| {
        !cluster.members().contains(&removed)
    });
    cluster.until_ready(5, STEP * 2);
    cluster.assert_only_objects_of(5);
    operator.assert_permissions_suffice();
}

#[test]
fn a_wrong_image_is_reported_and_can_be_corrected() {
    let Some(world) = world("a_wrong_image_is_reported_and_can_be_corrected") else {
        return;
    };
    let mut cluster_spec = spec(1);
    cluster_spec["image"]["repository"] = json!("registry.invalid/nothing");
    let cluster = Cluster::create(world, "image", &cluster_spec);
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    // The claim may not be bound yet, which has the same reason.
    cluster.until("a report about the image", STEP, |object| {
        let waiting = object["status"]["waiting"].to_string();
        waiting.contains("MemberCannotStart") && waiting.contains("image")
    });
    cluster.patch(&json!({"image": {"repository": "registry.invalid/quorate"}}));
    cluster.until_ready(1, STEP);
}

#[test]
fn a_wrong_image_stops_a_rolling_change_at_its_first_member() {
    let test = "a_wrong_image_stops_a_rolling_change_at_its_first_member";
    let Some(world) = world(test) else {
        return;
    };
    let mut cluster_spec = spec(3);
    cluster_spec["membership"]["replaceFailedAfter"] = json!("0s");
    let (cluster, operator, object) = start_three(world, "wrong", &cluster_spec);
    let uids = || {
        let pods = cluster.list("pods");
        let mut uids: Vec<(String, String)> = names(&pods)
            .into_iter()
            .zip(pods.iter().map(|pod| pod["metadata"]["uid"].to_string()))
            .collect();
        uids.sort();
        uids
    };
    let before = uids();
    let leader = object["status"]["leader"].as_str().expect("the cluster has a leader").to_owned();
    cluster.patch(&json!({"image": {"repository": "registry.invalid/nothing"}}));
    let object = cluster.until("a report about the image", STEP, |object| {
        let waiting = object["status"]["waiting"].to_string();
        waiting.contains("MemberCannotStart") && waiting.contains("image")
    });
    assert_eq!(condition(&object, "Available"), "True");
    operator.until_more_reconciles(3);
    let mut others = uids();
    others.retain(|pod| before.contains(pod));
    assert_eq!(others.len(), 2, "{others:?} of {before:?}");
    assert!(others.iter().any(|(name, _)| *name == leader));
    cluster.etcdctl().ok(&["put", "a", "1"]);
    cluster.patch(&json!({"image": {"repository": "registry.invalid/quorate"}}));
    cluster.until_ready(3, STEP * 2);
    // The image is as before the change, so only the first member's Pod is created again.
    let now = uids();
    assert!(others.iter().all(|pod| now.contains(pod)), "{now:?}");
    cluster.assert_only_objects_of(3);
}

#[test]
fn unschedulable_pods_are_reported() {
    let Some(world) = world("unschedulable_pods_are_reported") else {
        return;
    };
    let cluster = Cluster::create(world, "room", &spec(1));
    world.kubelet.set_schedulable(&cluster.ns.name, false);
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let object = cluster.until("the report that no node is available", STEP, |object| {
        object["status"]["waiting"].to_string().contains("its pod cannot be scheduled")
    });
    assert_eq!(condition(&object, "Ready"), "False");
    world.kubelet.set_schedulable(&cluster.ns.name, true);
    cluster.until_ready(1, STEP * 2);
    assert_eq!(names(&cluster.list("pods")).len(), 1);
}

#[test]
fn a_first_member_that_does_not_start_in_time_is_reported_as_stalled() {
    let Some(world) = world("a_first_member_that_does_not_start_in_time_is_reported_as_stalled")
    else {
        return;
    };
    let mut cluster_spec = spec(1);
    cluster_spec["membership"]["operationTimeout"] = json!("5s");
    let cluster = Cluster::create(world, "mount", &cluster_spec);
    world.kubelet.set_mountable(&cluster.ns.name, false);
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    // The timeout may pass before the kubelet has reported the volume.
    let object = cluster.until("the timeout and its cause", STEP, |object| {
        let waiting = object["status"]["waiting"].to_string();
        waiting.contains("OperationOverdue") && waiting.contains("volume")
    });
    assert_eq!(condition(&object, "Stalled"), "True");
    world.kubelet.set_mountable(&cluster.ns.name, true);
    let object = cluster.until_ready(1, STEP * 2);
    assert_eq!(condition(&object, "Stalled"), "");
}

#[test]
fn a_missing_storage_class_is_reported_and_the_cluster_can_be_deleted() {
    let Some(world) = world("a_missing_storage_class_is_reported_and_the_cluster_can_be_deleted")
    else {
        return;
    };
    let mut cluster_spec = spec(3);
    // This is the only class without a provisioner.
    cluster_spec["storage"]["className"] = json!("missing");
    let cluster = Cluster::create(world, "class", &cluster_spec);
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let object = cluster.until("a report about the volume claim", STEP, |object| {
        let waiting = object["status"]["waiting"].to_string();
        waiting.contains("MemberCannotStart") && waiting.contains("volume")
    });
    assert_eq!(condition(&object, "Ready"), "False");
    // One member waits for its volume, and no other one is created.
    assert_eq!(cluster.members().len(), 1);
    cluster.kubectl(&["delete", "qc", "q", "--wait=false"]);
    cluster.until("the deletion", STEP, Value::is_null);
    assert_eq!(names(&cluster.list("pods")).len(), 0);
}

#[test]
fn a_deletion_while_scaling_up_leaves_no_objects() {
    let Some(world) = world("a_deletion_while_scaling_up_leaves_no_objects") else {
        return;
    };
    let mut cluster_spec = spec(3);
    cluster_spec["storage"]["retention"] = json!("Delete");
    let cluster = Cluster::create(world, "gone", &cluster_spec);
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until("a learner", STEP, |object| {
        object["status"]["quorum"]["learners"].as_u64().is_some_and(|learners| learners > 0)
    });
    // Contradicting edits, then the deletion.
    cluster.scale(5);
    cluster.scale(1);
    cluster.scale(0);
    cluster.kubectl(&["delete", "qc", "q", "--wait=false"]);
    cluster.until("the deletion", STEP, Value::is_null);
    testkit::eventually("the deletion of all objects", STEP, || {
        let kinds = ["quoratemembers", "pods", "persistentvolumeclaims", "services"];
        let remaining: Vec<String> =
            kinds.iter().flat_map(|kind| names(&cluster.list(kind))).collect();
        remaining.is_empty().then_some(()).ok_or_else(|| format!("{remaining:?}"))
    });
    assert_eq!(world.kubelet.processes(&cluster.ns.name), []);
}

#[test]
fn a_node_that_does_not_report_may_still_run_its_member() {
    let Some(world) = world("a_node_that_does_not_report_may_still_run_its_member") else {
        return;
    };
    let mut cluster_spec = spec(3);
    cluster_spec["membership"]["replaceFailedAfter"] = json!("0s");
    let (cluster, operator, object) = start_three(world, "silent", &cluster_spec);
    let n = cluster.ns.name.as_str();
    let failed = follower(&object);
    let endpoint = format!("{}:2379", cluster.address(&failed));
    let node = world.kubelet.node_of(n, &failed).expect("the process runs");
    let before = cluster.members();
    let cut = Instant::now();
    world.kubelet.partition_node(n, &node);
    cluster.kubectl(&["delete", "pod", &failed, "--wait=false", "--grace-period=1"]);
    cluster.until("a report about the silent node", STEP, |object| {
        object["status"]["waiting"].to_string().contains("does not report, so it may still run")
    });
    // The operator has reported it, and continues to reconcile.
    operator.until_more_reconciles(2);
    let changes = operator.changes_since(cut);
    assert!(changes.is_empty(), "{changes:?}");
    assert_eq!(cluster.members(), before);
    assert_eq!(names(&cluster.list("pods")).len(), 3);
    if !whole() {
        world.kubelet.restore_node(n, &node);
        cluster.until_ready(3, STEP * 2);
        assert_eq!(cluster.members(), before);
        return;
    }

    // The member is replaced after the time in the spec; its Pod stays until the node reports.
    cluster.patch(&json!({"membership": {"replaceFailedAfter": "20s"}}));
    cluster
        .until("the replacement of the member", STEP * 2, |_| !cluster.members().contains(&failed));
    cluster.until_ready(3, STEP * 2);
    let pods = names(&cluster.list("pods"));
    assert!(pods.len() == 4 && pods.contains(&failed), "{pods:?}");
    // The old member continues before its node reports, and has not applied its removal yet.
    let process = world
        .kubelet
        .processes(n)
        .into_iter()
        .find_map(|(name, process)| (name == failed).then_some(process))
        .expect("the process exists");
    world.kubelet.signal(n, &failed, Signal::CONT);
    let etcdctl = testkit::Etcdctl::new(&[endpoint]).expect("etcdctl was found before");
    testkit::eventually("the end of the old member", STEP, || {
        for words in [&["get", "a"][..], &["put", "a", "1"]] {
            let read = etcdctl.run(&[words, &["--command-timeout=1s"]].concat());
            assert!(!read.status.success(), "{failed} serves: {read:?}");
        }
        let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
        // An exited process whose parent has not waited for it is a zombie.
        let ended = stat.is_empty() || stat.contains(") Z ");
        ended.then_some(()).ok_or(stat)
    });
    world.kubelet.restore_node(n, &node);
    cluster.assert_only_objects_of(3);
    cluster.until_ready(3, STEP);
}

#[test]
fn scaling_down_removes_dead_members_first() {
    let Some(world) = world("scaling_down_removes_dead_members_first") else {
        return;
    };
    let mut cluster_spec = spec(5);
    cluster_spec["membership"]["replaceFailedAfter"] = json!("0s");
    let cluster = Cluster::create(world, "dead", &cluster_spec);
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let object = cluster.until_ready(5, STEP * 4);
    let leader = object["status"]["leader"].as_str().expect("the cluster has a leader").to_owned();
    let dead: Vec<String> =
        cluster.members().into_iter().filter(|name| *name != leader).take(2).collect();
    for name in &dead {
        world.kubelet.stop(&cluster.ns.name, name);
    }
    cluster.until("two unhealthy voters", STEP, |object| {
        object["status"]["quorum"]["healthyVoters"] == 3
    });
    cluster.scale(3);
    cluster.until_ready(3, STEP * 2);
    let remaining = cluster.members();
    assert!(
        dead.iter().all(|name| !remaining.contains(name)),
        "{remaining:?} of which {dead:?} were dead"
    );
    cluster.assert_only_objects_of(3);
}

#[test]
fn scaling_down_removes_the_dead_member_before_a_healthy_one() {
    let test = "scaling_down_removes_the_dead_member_before_a_healthy_one";
    let Some(world) = world(test) else {
        return;
    };
    let mut cluster_spec = spec(5);
    cluster_spec["membership"]["replaceFailedAfter"] = json!("0s");
    let cluster = Cluster::with_member_proxy(world, "one-dead", &cluster_spec);
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let object = cluster.until_ready(5, STEP * 4);
    let dead = follower(&object);
    let id = cluster.member_list()[&dead].0;
    world.kubelet.stop(&cluster.ns.name, &dead);
    cluster.until("one unhealthy voter", STEP, |object| {
        object["status"]["quorum"]["healthyVoters"] == 4
    });
    cluster.scale(3);
    // The first member that leaves is the dead one.
    cluster.until("four voters", STEP * 2, |object| {
        object["status"]["quorum"]["voters"].as_u64().is_some_and(|voters| voters < 5)
    });
    let remaining = cluster.member_list();
    assert!(remaining.values().all(|(other, _)| *other != id), "{remaining:?}");
    cluster.until_ready(3, STEP * 2);
    cluster.assert_only_objects_of(3);
    let calls =
        world.kubelet.member_proxy(&cluster.ns.name).expect("the cluster has a member proxy");
    calls.assert_one_at_a_time();
}

#[test]
fn a_lost_quorum_is_recovered_from_the_named_survivor() {
    let Some(world) = world("a_lost_quorum_is_recovered_from_the_named_survivor") else {
        return;
    };
    let (cluster, _operator, object) = start_three(world, "recover", &spec(3));
    cluster.etcdctl().ok(&["put", "kept", "yes"]);
    let id = object["status"]["clusterID"].as_str().expect("the value is a string").to_owned();
    let survivor =
        object["status"]["leader"].as_str().expect("the cluster has a leader").to_owned();
    for name in cluster.members().iter().filter(|name| **name != survivor) {
        cluster.lose_volume(name);
    }
    let object = cluster.until_waiting("QuorumLost", STEP);
    let message = object["status"]["waiting"].to_string();
    assert!(message.contains(&survivor), "{message}");
    // A request with another cluster's ID is rejected.
    let request_recovery = |value: &str| {
        let annotation = format!("quorate.dev/recover-from={value}");
        cluster.kubectl(&["annotate", "qc", "q", "--overwrite", &annotation]);
    };
    request_recovery(&format!("00000000000000ff/{survivor}"));
    cluster.until_waiting("RecoveryRefused", STEP);
    // The user has to enter the survivor's name and the cluster's ID.
    let user = User::of(world, &cluster.ns.name);
    let words = ["quorate", "recover", "q", "--others-are-gone"];
    let output = user.run_with_input(&words, &format!("{survivor}\n00000000000000ff\n"));
    assert!(stderr(&output).contains("nothing was changed"), "{output:?}");
    let output = user.run_with_input(&words, &format!("{survivor}\n{id}\n"));
    assert!(output.status.success(), "{output:?}");
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        stdout.contains(&format!("A recovery from {survivor} loses the least data.")),
        "{stdout}"
    );
    assert!(stdout.contains("unknown, because it does not answer"), "{stdout}");
    assert!(stdout.contains("q is ready: 3 voters, 3 healthy"), "{stdout}");
    // The request is removed from the status, so that the same annotation is a new request after
    // another loss.
    cluster.until("the removal of the request from the status", STEP, |object| {
        object["status"]["recovery"]["order"].is_null()
    });
    let object = cluster.until_ready(3, STEP);
    assert_eq!(object["status"]["recovery"]["count"], 1);
    assert_eq!(object["status"]["recovery"]["survivor"], survivor.as_str());
    assert!(object["metadata"]["annotations"]["quorate.dev/recover-from"].is_null());
    assert_eq!(cluster.etcdctl().ok(&["get", "kept", "--print-value-only"]).trim(), "yes");
    cluster.assert_only_objects_of(3);
}

#[test]
fn an_exceeded_resource_quota_is_reported() {
    let Some(world) = world("an_exceeded_resource_quota_is_reported") else {
        return;
    };
    let cluster = Cluster::create(
        world,
        "quota",
        &json!({
            "replicas": 0, "version": testkit::VERSION, "storage": {"size": "1Gi"},
            "image": {"repository": "registry.invalid/quorate"}, "membership": {"minHealthySeconds": 0},
        }),
    );
    let quota = |pods| cluster.set_quota("pods", pods);
    quota(1);
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.scale(3);
    let object = cluster.until_waiting("PodRejected", STEP * 2);
    assert!(object["status"]["waiting"].to_string().contains("exceeded quota"));
    quota(3);
    cluster.until_ready(3, STEP * 3);
}

/// Only an API server validates Pods, and returns an error if one exists already.
#[test]
fn a_rejected_pod_template_stops_no_member_and_a_lost_label_is_restored() {
    let Some(world) = world("a_rejected_pod_template_stops_no_member_and_a_lost_label_is_restored")
    else {
        return;
    };
    let mut cluster_spec = spec(1);
    cluster_spec["membership"]["acceptOutage"] = json!(true);
    let cluster = Cluster::create(world, "reject", &cluster_spec);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(1, STEP);
    let pod = || cluster.list("pods").pop().expect("the Pod is valid");
    let before = pod()["metadata"]["uid"].clone();

    cluster.kubectl(&["label", "pod", "q-0", "quorate.dev/cluster-"]);
    testkit::eventually("the restored label", STEP, || {
        let labels = pod()["metadata"]["labels"].clone();
        if labels["quorate.dev/cluster"] == "q" {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(100));
        Err(labels.to_string())
    });

    // A claim without its labels still exists, so its member must not be treated as one that has
    // lost its volume.
    let claim =
        || cluster.list("persistentvolumeclaims").pop().expect("the cluster has a volume claim");
    let uid = claim()["metadata"]["uid"].clone();
    cluster.kubectl(&["label", "pvc", "data-q-0", "quorate.dev/cluster-"]);
    testkit::eventually("the restored label of the claim", STEP, || {
        let labels = claim()["metadata"]["labels"].clone();
        if labels["quorate.dev/cluster"] == "q" {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(100));
        Err(labels.to_string())
    });
    assert_eq!(claim()["metadata"]["uid"], uid);

    let memory = |requested: &str| {
        json!({"podTemplate": {"resources": {
            "requests": {"memory": requested}, "limits": {"memory": "1Gi"}}}})
    };
    cluster.patch(&memory("2Gi"));
    let object = cluster.until_waiting("PodRejected", STEP);
    let waiting = object["status"]["waiting"].to_string();
    assert!(waiting.contains("must be less than or equal to memory limit"), "{waiting}");
    assert_eq!(pod()["metadata"]["uid"], before);
    cluster.patch(&memory("512Mi"));
    cluster.until("the corrected spec", STEP, |object| {
        condition(object, "VersionCurrent") == "True" && condition(object, "Ready") == "True"
    });
    assert_ne!(pod()["metadata"]["uid"], before);
    let created = operator.created_pods();
    assert_eq!(
        created, ["q-0"; 3],
        "the first Pod, the one with the rejected template, and the corrected one"
    );
}

#[test]
fn evictions_leave_a_quorum() {
    let Some(world) = world("evictions_leave_a_quorum") else {
        return;
    };
    let mut cluster_spec = spec(3);
    cluster_spec["membership"]["replaceFailedAfter"] = json!("0s");
    let (cluster, _operator, object) = start_three(world, "evict", &cluster_spec);
    let evict = |pod: &str| evict(&cluster, pod);
    let failed = follower(&object);
    let leader = object["status"]["leader"].as_str().expect("the cluster has a leader").to_owned();
    until_allowed(&cluster, 1);
    let node = world.kubelet.node_of(&cluster.ns.name, &failed).expect("the process runs");
    evict(&failed).expect("the first eviction is allowed");
    // The drained node does not report, so the Pod does not start there again at once.
    world.kubelet.fail_node(&cluster.ns.name, &node);
    let error = evict(&leader).expect_err("a second eviction is rejected");
    assert!(error.contains("disruption budget"), "{error}");
    world.kubelet.restore_node(&cluster.ns.name, &node);
    cluster.until_ready(3, STEP * 2);
}

/// Evicts a Pod with kubectl, because the Kubernetes client retries until the budget allows it.
pub(crate) fn evict(cluster: &Cluster, pod: &str) -> Result<String, String> {
    let world = cluster.world();
    let n = cluster.ns.name.as_str();
    let body = json!({"apiVersion": "policy/v1", "kind": "Eviction",
        "metadata": {"name": pod, "namespace": n}});
    let file = world.dir().join(format!("eviction-{n}.json"));
    std::fs::write(&file, body.to_string()).expect("the test directory is writable");
    let uri = format!("/api/v1/namespaces/{n}/pods/{pod}/eviction");
    world.control.kubectl(&["create", "--raw", &uri, "-f", &file.display().to_string()])
}

/// Waits until the budget allows this number of evictions.
fn until_allowed(cluster: &Cluster, pods: u64) {
    testkit::eventually("the update of the disruption budget", STEP, || {
        let budgets = cluster.list("poddisruptionbudgets");
        let status = &budgets.first().cloned().unwrap_or_default()["status"];
        if status["disruptionsAllowed"] == pods { Ok(()) } else { Err(format!("{budgets:?}")) }
    });
}

#[test]
fn evictions_of_one_or_two_voters_depend_on_the_spec() {
    let test = "evictions_of_one_or_two_voters_depend_on_the_spec";
    let Some(world) = world(test) else {
        return;
    };
    let mut cluster_spec = spec(1);
    cluster_spec["membership"]["allowEvenReplicas"] = json!(true);
    cluster_spec["membership"]["replaceFailedAfter"] = json!("0s");
    cluster_spec["podDisruptionBudget"] = json!({"withoutTolerance": "Refuse"});
    let cluster = Cluster::create(world, "few", &cluster_spec);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    for voters in [1, 2] {
        if voters == 2 {
            // With two voters, this is the default.
            cluster
                .patch(&json!({"replicas": 2, "podDisruptionBudget": {"withoutTolerance": null}}));
        }
        let object = cluster.until_ready(voters, STEP * 2);
        let waiting = object["status"]["waiting"].to_string();
        assert!(
            waiting.contains("EvictionsRefused") && waiting.contains("spec.podDisruptionBudget"),
            "{waiting}"
        );
        until_allowed(&cluster, 0);
        for pod in cluster.members() {
            let refused = evict(&cluster, &pod).expect_err("the eviction is rejected");
            assert!(refused.contains("disruption budget"), "{refused}");
        }
    }
    cluster.patch(&json!({"podDisruptionBudget": {"withoutTolerance": "Allow"}}));
    let object = cluster.until("the removal of the notice about evictions", STEP, |object| {
        let waiting = object["status"]["waiting"].to_string();
        object["status"]["observedGeneration"] == object["metadata"]["generation"]
            && !waiting.contains("EvictionsRefused")
    });
    let failed = follower(&object);
    let uid = || {
        let pods = cluster.list("pods");
        let pod = pods.iter().find(|pod| pod["metadata"]["name"] == *failed);
        pod.map(|pod| pod["metadata"]["uid"].clone())
    };
    let before = uid();
    testkit::eventually("an allowed eviction", STEP, || evict(&cluster, &failed));
    cluster.until("a new Pod", STEP, |_| {
        let now = uid();
        now.is_some() && now != before
    });
    cluster.until_ready(2, STEP * 2);
    cluster.assert_only_objects_of(2);
    operator.assert_permissions_suffice();

    if !whole() {
        return;
    }
    // While scaling to five with one voter down, the minimum is three. That voter is not replaced.
    cluster.patch(&json!({"replicas": 5, "membership": {"replaceFailedAfter": "1h"}}));
    cluster.until("a fourth voter", STEP * 3, |object| {
        object["status"]["quorum"]["voters"].as_u64().is_some_and(|voters| voters > 3)
    });
    let object = cluster.object();
    let down = follower(&object);
    world.kubelet.stop(&cluster.ns.name, &down);
    cluster.until("one unhealthy voter", STEP, |object| {
        let quorum = &object["status"]["quorum"];
        quorum["healthyVoters"].as_u64() < quorum["voters"].as_u64()
    });
    // The status may include a new voter, but evictions depend on the Pods that the budget has
    // counted.
    testkit::eventually("the update of the disruption budget", STEP, || {
        let pods = cluster.list("pods");
        let is_ready = |pod: &&Value| {
            pod["metadata"]["labels"]["quorate.dev/voter"] == "true"
                && condition(pod, "Ready") == "True"
        };
        let ready: Vec<_> = pods.iter().filter(is_ready).cloned().collect();
        let ready = names(&ready);
        let counted = &cluster.list("poddisruptionbudgets")[0]["status"]["currentHealthy"];
        let is_current = !ready.contains(&down) && *counted == ready.len();
        is_current.then_some(()).ok_or_else(|| format!("{counted} counted, ready are {ready:?}"))
    });
    let budget = &cluster.list("poddisruptionbudgets")[0];
    assert_eq!(budget["spec"]["minAvailable"], 3);
    let refused = cluster
        .members()
        .iter()
        .filter(|name| **name != down)
        .filter_map(|name| evict(&cluster, name).err())
        .filter(|error| error.contains("disruption budget"))
        .count();
    assert!(refused >= 3, "{refused} evictions were rejected");
    cluster.etcdctl().ok(&["put", "a", "1"]);
    world.kubelet.allow_start(&cluster.ns.name, &down);
    cluster.until_ready(5, STEP * 4);
    cluster.assert_only_objects_of(5);
}
