//! Creation, scaling, changes, pauses, hibernation and deletion of clusters.

use std::time::Duration;

use serde_json::json;
use testkit::eventually;

use crate::cluster::{Cluster, STEP, condition, names, reasons, spec};
use crate::operator::{Operator, Options};
use crate::world::{World, whole, world};
use crate::writer::Writer;

#[test]
fn three_members_are_created_and_become_ready() {
    let Some(world) = world("three_members_are_created_and_become_ready") else {
        return;
    };
    let cluster = Cluster::with_member_proxy(world, "create", &spec(3));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.kubectl(&["wait", "qc/q", "--for=condition=Ready", "--timeout=120s"]);
    let object = cluster.until_ready(3, STEP);
    // Flux, Argo CD and `kubectl wait` use kstatus.
    for kind in ["Reconciling", "Stalled"] {
        assert_ne!(condition(&object, kind), "True", "{kind}");
    }
    let calls =
        world.kubelet.member_proxy(&cluster.ns.name).expect("the cluster has a member proxy");
    calls.assert_one_at_a_time();
    let joined = calls.seen();
    let promoted = joined.iter().filter(|call| call.ok && call.name == "MemberPromote");
    assert_eq!(promoted.count(), 2, "{joined:?}");
    cluster.assert_only_objects_of(3);
    assert_eq!(object["status"]["quorum"]["tolerance"], 1);
    assert_eq!(object["status"]["replicas"], 3);
    // The Event is published after the status is written.
    cluster.until_event("Ready");
    operator.assert_permissions_suffice();

    // An idle operator sends no writes and no reads, except for its existing watches.
    let idle_for = |span: Duration| {
        let before = operator.proxy.seen().len();
        std::thread::sleep(span);
        let requests = operator.proxy.seen().split_off(before).into_iter();
        let requests: Vec<_> =
            requests.filter(|seen| seen.is_to_the_api_server() && !seen.is_watch).collect();
        if requests.is_empty() { Ok(()) } else { Err(format!("{requests:?}")) }
    };
    eventually("an idle operator", Duration::from_secs(20), || idle_for(Duration::from_secs(3)));
    // The limit is one request a minute, so there must be 20 s without a request in which the
    // operator polls the members. If a member does not respond in time on a busy machine, the
    // operator writes this to the status, and the check is repeated.
    eventually("an idle period without requests", Duration::from_secs(120), || {
        let reconciles = operator.reconciles();
        idle_for(Duration::from_secs(20))?;
        if operator.reconciles() > reconciles {
            Ok(())
        } else {
            Err("the operator has not reconciled".to_owned())
        }
    });
}

#[test]
fn sizes_change_under_load_and_no_write_is_lost() {
    let Some(world) = world("sizes_change_under_load_and_no_write_is_lost") else {
        return;
    };
    let cluster = Cluster::with_member_proxy(world, "scale", &spec(1));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(1, STEP);
    let writer = Writer::start(world, &cluster);
    let sizes: &[u32] = if whole() { &[3, 5, 7, 5, 3, 1] } else { &[3, 5, 3, 1] };
    for size in sizes.iter().copied() {
        cluster.scale(size);
        cluster.until_ready(size, STEP * 2);
        assert_eq!(cluster.members().len(), size as usize);
        let budget = &cluster.list("poddisruptionbudgets")[0];
        let protected = if size == 1 { 0 } else { size / 2 + 1 };
        assert_eq!(budget["spec"]["minAvailable"], protected);
    }
    let (_, voters) = writer.check(world, &cluster);
    Writer::assert_one_at_a_time(&voters);
    assert_eq!(
        (voters.first(), voters.last(), voters.iter().max()),
        (Some(&1), Some(&1), sizes.iter().max().map(|sizes_max| *sizes_max as usize).as_ref())
    );
    cluster.assert_only_objects_of(1);
    // After each membership call a quorum was healthy and protected by the disruption budget.
    let calls =
        world.kubelet.member_proxy(&cluster.ns.name).expect("the cluster has a member proxy");
    calls.assert_one_at_a_time();
    operator.assert_permissions_suffice();
}

#[test]
fn the_shipped_permissions_suffice_for_the_whole_life_of_a_cluster() {
    let test = "the_shipped_permissions_suffice_for_the_whole_life_of_a_cluster";
    let Some(world) = world(test) else {
        return;
    };
    let mut cluster_spec = spec(1);
    cluster_spec["storage"]["retention"] = json!("Delete");
    cluster_spec["membership"]["acceptOutage"] = json!(true);
    let cluster = Cluster::create(world, "rights", &cluster_spec);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(1, STEP);
    cluster.until_event("Ready");
    let policies = cluster.list("networkpolicies");
    assert_eq!(policies.len(), 1);
    assert_eq!(policies[0]["spec"]["ingress"][0]["ports"][0]["port"], 2380);
    cluster.patch(&json!({"networkPolicy": {"enabled": false}}));
    cluster.until("no NetworkPolicy", STEP, |_| cluster.list("networkpolicies").is_empty());
    cluster.patch(&json!({"options": {"snapshotCount": 5000}}));
    cluster.until("the new option on the member", STEP, |object| {
        condition(object, "VersionCurrent") == "True" && condition(object, "Ready") == "True"
    });
    cluster.scale(0);
    cluster.until("no Pods", STEP, |_| cluster.list("pods").is_empty());
    cluster.scale(1);
    cluster.until_ready(1, STEP);
    cluster.kubectl(&["delete", "qc", "q", "--wait=false"]);
    cluster.until("the deletion", STEP, serde_json::Value::is_null);
    operator.assert_permissions_suffice();
    let seen = operator.proxy.seen();
    let stored = seen.iter().filter(|seen| {
        seen.method == http::Method::POST && seen.path.contains("/events") && seen.status == 201
    });
    assert!(stored.count() > 0, "no Event was stored: {seen:?}");
}

#[test]
fn a_changed_retention_applies_to_existing_volume_claims() {
    let test = "a_changed_retention_applies_to_existing_volume_claims";
    let Some(world) = world(test) else {
        return;
    };
    let mut cluster_spec = spec(1);
    cluster_spec["storage"]["retention"] = json!("Delete");
    let cluster = Cluster::create(world, "retain", &cluster_spec);
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(1, STEP);
    cluster.patch(&json!({"storage": {"retention": "Retain"}}));
    cluster.until_ready(1, STEP);
    cluster.kubectl(&["delete", "qc", "q", "--wait=false"]);
    cluster.until("the deletion", STEP, serde_json::Value::is_null);
    let claims = cluster.list("persistentvolumeclaims");
    assert_eq!(claims.len(), 1);
    // The garbage collector runs later, and only checks owner references.
    let claim = &claims[0]["metadata"];
    assert!(claim["ownerReferences"].is_null(), "{claim}");
    assert!(claim["deletionTimestamp"].is_null(), "{claim}");
}

#[test]
fn a_new_cluster_of_the_same_name_starts_empty_only_on_request() {
    let test = "a_new_cluster_of_the_same_name_starts_empty_only_on_request";
    let Some(world) = world(test) else {
        return;
    };
    let mut cluster_spec = spec(1);
    let cluster = Cluster::with_member_proxy(world, "again", &cluster_spec);
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let first = cluster.until_ready(1, STEP);
    cluster.etcdctl().ok(&["put", "kept", "yes"]);
    let claims = names(&cluster.list("persistentvolumeclaims"));
    let delete = || {
        cluster.kubectl(&["delete", "qc", "q", "--wait=false"]);
        cluster.until("the deletion", STEP, serde_json::Value::is_null);
        eventually("the deletion of the Pods", STEP, || {
            let remaining = names(&cluster.list("pods"));
            remaining.is_empty().then_some(()).ok_or_else(|| format!("{remaining:?}"))
        });
    };
    delete();
    // The members are not removed one by one, since no quorum has to be kept.
    let calls =
        world.kubelet.member_proxy(&cluster.ns.name).expect("the cluster has a member proxy");
    let seen = calls.seen();
    assert!(seen.iter().all(|call| call.name != "MemberRemove"), "{seen:?}");
    assert_eq!(names(&cluster.list("persistentvolumeclaims")), claims);

    // A claim without the label may be that of another program.
    cluster.kubectl(&["label", "pvc", "data-q-0", "quorate.dev/cluster-"]);
    cluster.apply(&cluster_spec);
    let waits = cluster.until_waiting("ExistingData", STEP);
    assert_eq!(condition(&waits, "Stalled"), "True");
    let label = ["quorate.dev/cluster=q", "quorate.dev/released=true"];
    cluster.kubectl(&["label", "pvc", "data-q-0", label[0], label[1]]);
    let second = cluster.until_ready(1, STEP);
    assert_ne!(second["status"]["clusterID"], first["status"]["clusterID"]);
    let kept = cluster.etcdctl().ok(&["get", "kept", "--print-value-only"]);
    assert_eq!(kept.trim(), "");
    let now = names(&cluster.list("persistentvolumeclaims"));
    assert!(now.len() == 2 && now.contains(&claims[0]), "{now:?}");

    // The volumes of the last cluster are adopted and deleted with it; those of the first one stay.
    cluster.etcdctl().ok(&["put", "kept", "newer"]);
    delete();
    cluster.kubectl(&["label", "pvc", "data-q-0", "quorate.dev/released-"]);
    cluster_spec["bootstrap"] = json!({"adopt": true});
    cluster_spec["storage"]["retention"] = json!("Delete");
    cluster.apply(&cluster_spec);
    let third = cluster.until_ready(1, STEP);
    assert_eq!(third["status"]["clusterID"], second["status"]["clusterID"]);
    let kept = cluster.etcdctl().ok(&["get", "kept", "--print-value-only"]);
    assert_eq!(kept.trim(), "newer");
    cluster.until_event("VolumesLeftAlone");
    delete();
    eventually("the deletion of all claims but the first", STEP, || {
        let remaining = names(&cluster.list("persistentvolumeclaims"));
        (remaining == claims).then_some(()).ok_or(format!("{remaining:?}"))
    });
}

#[test]
fn an_edit_during_an_operation_applies_after_it() {
    let Some(world) = world("an_edit_during_an_operation_applies_after_it") else {
        return;
    };
    let cluster = Cluster::with_member_proxy(world, "flip", &spec(3));
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(3, STEP * 2);
    let edits = if whole() { 120 } else { 6 };
    for edit in 0..edits {
        cluster.scale(if edit % 2 == 0 { 5 } else { 3 });
        let status = cluster.status();
        let operation = &status["operation"];
        let joining = operation["joining"].as_array().map_or(0, Vec::len);
        assert!(joining <= 1, "{operation}");
        let target = &status["target"]["replicas"];
        assert!(target == 3 || target == 5, "{target}");
        std::thread::sleep(Duration::from_secs(1));
    }
    cluster.scale(3);
    let object = cluster.until_ready(3, STEP * 3);
    assert_eq!(object["status"]["target"]["replicas"], 3);
    cluster.assert_only_objects_of(3);
    let calls =
        world.kubelet.member_proxy(&cluster.ns.name).expect("the cluster has a member proxy");
    calls.assert_one_at_a_time();
}

#[test]
fn options_roll_one_by_one_and_the_leader_is_last() {
    let Some(world) = world("options_roll_one_by_one_and_the_leader_is_last") else {
        return;
    };
    let cluster = Cluster::create(world, "roll", &spec(3));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let object = cluster.until_ready(3, STEP * 2);
    let leader = object["status"]["leader"].as_str().expect("the cluster has a leader").to_owned();
    let uids = |cluster: &Cluster| -> Vec<(String, String)> {
        cluster
            .list("pods")
            .iter()
            .map(|pod| {
                let text =
                    |path: &str| pod["metadata"][path].as_str().unwrap_or_default().to_owned();
                (text("name"), text("uid"))
            })
            .collect()
    };
    let before = uids(&cluster);
    let writer = Writer::start(world, &cluster);
    cluster.patch(&json!({"options": {"snapshotCount": 5000}}));
    cluster.until("the replacement of all Pods", STEP * 3, |object| {
        let now = uids(&cluster);
        let new = |uid: &String| !before.iter().any(|(_, old)| old == uid);
        now.len() == 3
            && now.iter().all(|(_, uid)| new(uid))
            && condition(object, "VersionCurrent") == "True"
    });
    cluster.until_ready(3, STEP);
    let created = operator.created_pods();
    assert_eq!(created.last(), Some(&leader), "{created:?}");
    writer.check(world, &cluster);
    let args = cluster.list("pods")[0]["spec"]["containers"][0]["args"].to_string();
    assert!(args.contains("--snapshot-count=5000"), "{args}");
    assert_eq!(names(&cluster.list("pods")).len(), 3);
}

#[test]
fn a_hibernated_cluster_resumes_with_its_data() {
    let Some(world) = world("a_hibernated_cluster_resumes_with_its_data") else {
        return;
    };
    let cluster = Cluster::create(world, "sleep", &spec(3));
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let object = cluster.until_ready(3, STEP * 2);
    cluster.etcdctl().ok(&["put", "kept", "yes"]);
    let id = object["status"]["clusterID"].clone();
    cluster.scale(0);
    cluster.until("no Pods", STEP, |_| cluster.list("pods").is_empty());
    assert_eq!(cluster.list("persistentvolumeclaims").len(), 3);
    assert_eq!(world.kubelet.processes(&cluster.ns.name), []);
    cluster.scale(3);
    let object = cluster.until_ready(3, STEP * 2);
    assert_eq!(object["status"]["clusterID"], id);
    let kept = cluster.etcdctl().ok(&["get", "kept", "--print-value-only"]);
    assert_eq!(kept.trim(), "yes");
}

#[test]
fn a_protected_cluster_stays_and_a_deleted_one_can_be_adopted() {
    let Some(world) = world("a_protected_cluster_stays_and_a_deleted_one_can_be_adopted") else {
        return;
    };
    let mut cluster_spec = spec(3);
    cluster_spec["deletionProtection"] = json!(true);
    let cluster = Cluster::create(world, "delete", &cluster_spec);
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let object = cluster.until_ready(3, STEP * 2);
    let id = object["status"]["clusterID"].clone();
    cluster.etcdctl().ok(&["put", "kept", "yes"]);

    cluster.kubectl(&["delete", "qc", "q", "--wait=false"]);
    let object = cluster.until("the blocked deletion", STEP, |object| {
        condition(object, "DeletionBlocked") == "True"
    });
    let conditions = object["status"]["conditions"].to_string();
    assert!(conditions.contains("deletionProtection"), "{conditions}");
    // The cluster continues to serve clients: a deleted Service is recreated, and the deletion of a
    // member's object has no effect.
    cluster.kubectl(&["delete", "service", "q-peers"]);
    cluster.kubectl(&["delete", "qm", "q-1", "--wait=false"]);
    eventually("the restored Service", STEP, || {
        let services = names(&cluster.list("services"));
        let exists = services.iter().any(|name| name == "q-peers");
        exists.then_some(()).ok_or(format!("{services:?}"))
    });
    assert_eq!(cluster.list("pods").len(), 3);
    assert!(cluster.member_list().contains_key("q-1"));
    assert_eq!(cluster.etcdctl().ok(&["get", "kept", "--print-value-only"]).trim(), "yes");

    cluster.patch(&json!({"deletionProtection": false}));
    cluster.until("the deletion", STEP, |object| object.is_null());
    eventually("the deletion of all objects except volume claims", STEP, || {
        let remaining =
            [cluster.members(), names(&cluster.list("pods")), names(&cluster.list("services"))];
        if remaining.iter().all(Vec::is_empty) { Ok(()) } else { Err(format!("{remaining:?}")) }
    });
    assert_eq!(cluster.list("persistentvolumeclaims").len(), 3);

    // A new cluster of the same name continues with the old data.
    cluster_spec["deletionProtection"] = json!(false);
    cluster_spec["storage"]["retention"] = json!("Delete");
    cluster_spec["bootstrap"] = json!({"adopt": true});
    cluster.apply(&cluster_spec);
    let object = cluster.until_ready(3, STEP * 2);
    assert_eq!(object["status"]["clusterID"], id);
    assert_eq!(cluster.etcdctl().ok(&["get", "kept", "--print-value-only"]).trim(), "yes");

    // With retention `Delete` the data is deleted too.
    cluster.kubectl(&["delete", "qc", "q", "--wait=false"]);
    cluster.until("the deletion", STEP, |object| object.is_null());
    eventually("the deletion of all objects", STEP, || {
        let remaining = names(&cluster.list("persistentvolumeclaims"));
        if remaining.is_empty() { Ok(()) } else { Err(format!("{remaining:?}")) }
    });
}

#[test]
fn an_upgrade_restarts_one_member_at_a_time_and_a_downgrade_is_rejected() {
    let Some(world) = world("an_upgrade_restarts_one_member_at_a_time_and_a_downgrade_is_rejected")
    else {
        return;
    };
    let mut cluster_spec = spec(3);
    cluster_spec["membership"]["replaceFailedAfter"] = json!("0s");
    let cluster = Cluster::create(world, "version", &cluster_spec);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let object = cluster.until_ready(3, STEP * 2);
    let leader = object["status"]["leader"].as_str().expect("the cluster has a leader").to_owned();
    for (version, reason) in [
        (testkit::later_version(2).as_str(), "upgrade by one minor version at a time"),
        (testkit::Release::LATEST.version(), "downgrades are not supported"),
    ] {
        let message =
            &format!("the version cannot change from {} to {version}: {reason}", testkit::VERSION);
        cluster.patch(&json!({"version": version}));
        cluster.until(message, STEP, |object| {
            object["status"]["observedGeneration"] == object["metadata"]["generation"]
                && condition(object, "Stalled") == "True"
                && reasons(object).contains(&"UnsupportedVersionPath".to_owned())
                && object["status"]["waiting"].to_string().contains(message)
        });
    }
    // The failed member is first, and no other one is restarted while it is down.
    let mut others = cluster.members();
    others.retain(|name| *name != leader);
    let failed = others.first().expect("the cluster has a follower").clone();
    world.kubelet.stop(&cluster.ns.name, &failed);
    cluster.until("one unhealthy voter", STEP, |object| {
        object["status"]["quorum"]["healthyVoters"] == 2
    });
    let uids = || -> Vec<(String, String)> {
        let pods = cluster.list("pods");
        let uid = |pod: &serde_json::Value| pod["metadata"]["uid"].to_string();
        names(&pods).into_iter().zip(pods.iter().map(uid)).collect()
    };
    let before = uids();
    let downtime = DowntimeRecorder::watch(world, &cluster);
    let writer = Writer::start(world, &cluster);
    let next = testkit::later_version(1);
    cluster.patch(&json!({"version": next}));
    let changed = eventually("a new Pod", STEP, || {
        let mut now = uids();
        now.retain(|pod| !before.contains(pod));
        if now.is_empty() { Err("the Pods are as before".to_owned()) } else { Ok(now) }
    });
    assert!(changed.iter().all(|(name, _)| *name == failed), "{changed:?}");
    world.kubelet.allow_start(&cluster.ns.name, &failed);
    cluster.until("the new version", STEP * 3, |object| object["status"]["version"] == next);
    // While the last member restarts, it counts with its old version.
    let created = operator.created_pods();
    assert_eq!(created.last(), Some(&leader), "{created:?}");
    cluster.until("the new version on all members", STEP, |object| {
        condition(object, "VersionCurrent") == "True"
    });
    cluster.until_ready(3, STEP);
    let (_, voters) = writer.check(world, &cluster);
    assert_eq!(voters, [3]);
    assert_eq!(downtime.max_down(), 1, "members that were down at the same time");
}

#[test]
fn a_paused_cluster_is_not_changed_and_its_status_is_updated() {
    let Some(world) = world("a_paused_cluster_is_not_changed_and_its_status_is_updated") else {
        return;
    };
    let cluster = Cluster::with_member_proxy(world, "paused", &spec(1));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(1, STEP);
    cluster.patch(&json!({"paused": true}));
    let seen = |object: &serde_json::Value| {
        object["status"]["observedGeneration"] == object["metadata"]["generation"]
    };
    cluster.until("a status for the current generation", STEP, seen);
    let since = std::time::Instant::now();
    let only = cluster.members()[0].clone();
    cluster.patch(&json!({"replicas": 3, "options": {"snapshotCount": 5000}}));
    cluster.kubectl(&["delete", "pod", &only, "--wait=false", "--grace-period=1"]);
    // The only voter does not respond, so the member list cannot be read.
    cluster.until("one unhealthy voter", STEP, |object| {
        seen(object)
            && object["status"]["quorum"].is_null()
            && object["status"]["members"][0]["health"] == "Unknown"
            && condition(object, "Ready") == "False"
            && cluster.list("pods").is_empty()
    });
    operator.until_more_reconciles(3);
    let changes = operator.changes_since(since);
    assert!(changes.is_empty(), "{changes:?}");
    assert_eq!(names(&cluster.list("pods")).len(), 0);
    cluster.patch(&json!({"paused": false, "replicas": 1, "options": {"snapshotCount": null}}));
    cluster.until_ready(1, STEP);
    assert_eq!(cluster.members(), [only]);
}

/// Reads an object from the store of the API server. Returns its key too.
fn stored(world: &World, kind: &str, cluster: &Cluster, name: &str) -> (String, serde_json::Value) {
    let key = format!("/registry/quorate.dev/{kind}/{}/{name}", cluster.ns.name);
    let text = world.store.ok(&["get", &key, "--print-value-only"]);
    let object =
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{key}: {error}: {text}"));
    (key, object)
}

#[test]
fn objects_of_an_earlier_version_cause_no_restart() {
    let test = "objects_of_an_earlier_version_cause_no_restart";
    let Some(world) = world(test) else {
        return;
    };
    let cluster = Cluster::create(world, "older", &spec(3));
    let mut operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let object = cluster.until_ready(3, STEP * 2);
    cluster.until_event("Ready");
    let uids = || {
        let mut uids: Vec<String> =
            cluster.list("pods").iter().map(|pod| pod["metadata"]["uid"].to_string()).collect();
        uids.sort();
        uids
    };
    // The Events, with the counts of their series.
    let events = || {
        let mut events: Vec<String> = cluster
            .list("events")
            .iter()
            .map(|event| {
                format!("{} {} {}", event["reason"], event["note"], event["series"]["count"])
            })
            .collect();
        events.sort();
        events
    };
    let before = uids();
    let quorum_lost = |events: &[String]| {
        let quorum_lost = events.iter().filter(|event| event.contains("QuorumLost"));
        quorum_lost.count()
    };

    // A restarted operator publishes no new Events, and reconciles only after its caches are
    // filled. If the members were too busy to respond, it reports that, and the check is repeated.
    eventually("a start without QuorumLost", STEP * 2, || {
        let events_before = events();
        operator.kill();
        operator = Operator::start(world, &Options::of(&cluster.ns.name));
        operator.until_first_reconcile();
        operator.until_reconciles(2);
        cluster.until_ready(3, STEP);
        let now = events();
        let early = now.iter().find(|event| event.contains("of 0 voters"));
        assert!(
            early.is_none(),
            "the operator reconciled before its caches were filled: {early:?}"
        );
        if quorum_lost(&now) > quorum_lost(&events_before) {
            return Err(format!("{now:?}"));
        }
        assert_eq!(now, events_before);
        Ok(())
    });
    operator.kill();

    // Remove every optional field that an earlier version may not have: in specs those with a
    // default, in statuses all except the cluster's own records.
    let kept_fields = ["clusterID", "clusterToken", "nextMember", "nextOperation", "target"];
    let (key, mut old) = stored(world, "quorateclusters", &cluster, "q");
    let status = old["status"].as_object_mut().expect("the object has a status");
    status.retain(|name, _| kept_fields.contains(&name.as_str()));
    let spec = old["spec"].as_object_mut().expect("the object has the field");
    let optional = [
        "bootstrap",
        "deletionProtection",
        "options",
        "paused",
        "podDisruptionBudget",
        "podTemplate",
    ];
    spec.retain(|name, _| !optional.contains(&name.as_str()));
    world.store.ok(&["put", &key, &old.to_string()]);
    let mut members = cluster.members();
    members.sort();
    for member in &members {
        let (key, mut old) = stored(world, "quoratemembers", &cluster, member);
        old["status"] = json!({});
        let template = old["spec"]["template"].as_object_mut().expect("the object has the field");
        template.remove("options");
        template.remove("podTemplate");
        if let Some(image) = template["image"].as_object_mut() {
            image.remove("pullPolicy");
        }
        world.store.ok(&["put", &key, &old.to_string()]);
    }
    // The API server's watch cache has the change.
    cluster.until("the stored object", STEP, |object| object["status"]["conditions"].is_null());
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    operator.until_first_reconcile();
    let now = cluster.until_ready(3, STEP);
    operator.until_reconciles(3);
    assert_eq!(uids(), before, "a Pod was recreated");
    for field in ["clusterID", "nextMember", "target", "version"] {
        assert_eq!(now["status"][field], object["status"][field], "{field}");
    }
    // The operator writes the whole status again, after a conflict in its next reconcile.
    for member in &members {
        eventually("the complete status", STEP, || {
            let (_, whole) = stored(world, "quoratemembers", &cluster, member);
            let status = &whole["status"];
            let is_whole = status["volumeUID"].is_string() && status["memberID"].is_string();
            is_whole.then_some(()).ok_or_else(|| whole.to_string())
        });
    }
    cluster.assert_only_objects_of(3);
    operator.assert_permissions_suffice();
}

/// Records how many members are down at the same time.
struct DowntimeRecorder {
    stop: std::sync::Arc<std::sync::atomic::AtomicBool>,
    thread: std::thread::JoinHandle<usize>,
}

impl DowntimeRecorder {
    fn watch(world: &'static World, cluster: &Cluster) -> Self {
        let stop = std::sync::Arc::<std::sync::atomic::AtomicBool>::default();
        let namespace = cluster.ns.name.clone();
        let stopped = std::sync::Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let mut max_down = 0;
            while !stopped.load(std::sync::atomic::Ordering::Relaxed) {
                let up = world.kubelet.processes(&namespace).len();
                max_down = max_down.max(3usize.saturating_sub(up));
                std::thread::sleep(Duration::from_millis(20));
            }
            max_down
        });
        Self { stop, thread }
    }

    fn max_down(self) -> usize {
        self.stop.store(true, std::sync::atomic::Ordering::Relaxed);
        self.thread.join().expect("the thread does not panic")
    }
}

/// Such a member never applies the entry with the cluster version, for which its readiness waits.
#[test]
fn a_member_that_joins_through_a_snapshot_becomes_ready() {
    let Some(world) = world("a_member_that_joins_through_a_snapshot_becomes_ready") else {
        return;
    };
    let mut first = spec(1);
    first["membership"]["allowEvenReplicas"] = json!(true);
    first["options"] = json!({"snapshotCount": 1, "extraArgs": ["--snapshot-catchup-entries=1"]});
    let cluster = Cluster::create(world, "by-snapshot", &first);
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(1, STEP);
    let writer = Writer::start(world, &cluster);
    writer.until_more_writes(200);
    writer.check(world, &cluster);
    cluster.scale(2);
    cluster.until_ready(2, STEP);
    let log = world.kubelet.log(&cluster.ns.name, "q-1");
    assert!(log.contains("applied snapshot"), "{log}");
    cluster.until("two ready Pods", STEP, |_| cluster.endpoints().len() == 2);
}
