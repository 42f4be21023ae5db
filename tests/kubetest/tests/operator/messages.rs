//! What a user reads when nothing is wrong, when a start fails, and when no operator runs.

use serde_json::{Value, json};
use testkit::eventually;

use crate::cluster::{Cluster, STEP, spec};
use crate::crds::with;
use crate::operator::{Operator, Options};
use crate::plugin::User;
use crate::world::{whole, world};

fn pod_uid(cluster: &Cluster) -> Value {
    let first = cluster.list("pods").into_iter().next();
    first.unwrap_or_default()["metadata"]["uid"].clone()
}

#[test]
fn healthy_operations_cause_no_warning() {
    let Some(world) = world("healthy_operations_cause_no_warning") else {
        return;
    };
    // With less, the operator is ahead of the leader's own check of a new member.
    let patient = json!({"membership": {"minHealthySeconds": if whole() { 10 } else { 2 }, "replaceFailedAfter": "10m"}});
    let cluster = Cluster::create(world, "quiet", &with(spec(1), &patient));
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(1, STEP);
    let old = pod_uid(&cluster);
    cluster.kubectl(&["delete", "pod", "q-0"]);
    cluster.until("a new Pod", STEP, |_| {
        let uid = pod_uid(&cluster);
        !uid.is_null() && uid != old
    });
    // The first change has to wait for that member.
    let mut changes = vec![(json!({"replicas": 3}), 3)];
    if whole() {
        changes.push((json!({"options": {"logLevel": "warn"}}), 3));
        changes.push((json!({"replicas": 1}), 1));
    }
    for (change, voters) in changes {
        cluster.patch(&change);
        cluster.until_ready(voters, STEP * 4);
    }
    let events = cluster.list("events").into_iter();
    let warnings = events.filter(|event| {
        event["type"] == "Warning" && event["regarding"]["kind"] == "QuorateCluster"
    });
    let warnings: Vec<String> =
        warnings.map(|event| format!("{} {}", event["reason"], event["note"])).collect();
    assert_eq!(warnings, [""; 0]);
}

#[test]
fn a_member_that_cannot_start_gets_the_corrected_default_image() {
    let Some(world) = world("a_member_that_cannot_start_gets_the_corrected_default_image") else {
        return;
    };
    let lacking = json!({"image": {"repository": null, "tag": "not-loaded"}});
    let cluster = Cluster::create(world, "default-image", &with(spec(1), &lacking));
    let without_registry = Operator::start(world, &Options::of(&cluster.ns.name));
    let waiting = cluster.until_waiting("MemberCannotStart", STEP)["status"]["waiting"].to_string();
    assert!(waiting.contains("set memberImage.repository"), "{waiting}");
    assert_eq!(cluster.list("pods")[0]["spec"]["containers"][0]["imagePullPolicy"], "Never");
    drop(without_registry);
    world.kubelet.add_image("registry.invalid/quorate:not-loaded", testkit::quorate());

    let operator = |repository: &str| {
        let mut options = Options::of(&cluster.ns.name);
        options.flags.push(format!("--image-repository=registry.invalid/{repository}"));
        Operator::start(world, &options)
    };
    let wrong = operator("typo");
    cluster.until("a failed pull", STEP, |object| {
        object["status"]["waiting"].to_string().contains("failed to pull")
    });
    drop(wrong);
    let corrected = operator("quorate");
    cluster.until_ready(1, STEP);
    drop(corrected);

    // A member that runs is not restarted.
    let uid = pod_uid(&cluster);
    let moved = operator("mirror/quorate");
    moved.until_first_reconcile();
    cluster.patch(&json!({"membership": {"operationTimeout": "11m"}}));
    cluster.until_ready(1, STEP);
    assert_eq!(pod_uid(&cluster), uid);
}

#[test]
fn the_cause_of_a_failed_restore_stays_in_the_status() {
    let Some(world) = world("the_cause_of_a_failed_restore_stays_in_the_status") else {
        return;
    };
    let cluster = Cluster::planned(world, "no-snapshot");
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "empty", "namespace": cluster.ns.name},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    world.apply(&claim).expect("the claim is accepted");
    let from = json!({"store": {"volume": {"claimName": "empty"}}, "key": "lost.db", "sha256": "0".repeat(64)});
    cluster.apply(&with(spec(1), &json!({"bootstrap": {"restoreFrom": from}})));
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let has_cause = |object: &Value| {
        let waiting = object["status"]["waiting"].to_string();
        waiting.contains("lost.db") && waiting.contains("kubectl logs q-0 -c quorate-backup")
    };
    cluster.until("the cause", STEP, has_cause);
    let restarts =
        || cluster.list("pods")[0]["status"]["initContainerStatuses"][0]["restartCount"].as_u64();
    let before = restarts();
    cluster.until("a whole further attempt", STEP, |object| {
        assert!(has_cause(object), "{}", object["status"]["waiting"]);
        restarts() > before.map(|before| before + 1)
    });
}

#[test]
fn unused_claims_and_an_outdated_status_are_shown() {
    let Some(world) = world("unused_claims_and_an_outdated_status_are_shown") else {
        return;
    };
    let cluster = Cluster::create(world, "left", &spec(1));
    let mut operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let user = User::of(world, &cluster.ns.name);
    let delete = || cluster.kubectl(&["delete", "qc", "q", "--timeout=120s"]);
    let label = |claim, label| cluster.kubectl(&["label", "pvc", claim, label]);
    let first = cluster.until_ready(1, STEP);
    assert_eq!(user.ok(&["quorate", "claims"]), "");
    delete();
    label("data-q-0", "quorate.dev/released=true");
    cluster.apply(&spec(1));
    cluster.until_ready(1, STEP);
    label("data-q-0", "quorate.dev/released-");
    let note = cluster.until_waiting("VolumesLeftAlone", STEP)["status"]["waiting"].to_string();
    assert!(note.contains("data-q-0") && note.contains("quorate.dev/released=true"), "{note}");
    cluster.until_event("VolumesLeftAlone");
    let claims: Value =
        serde_json::from_str(&user.ok(&["quorate", "claims", "q", "-ojson"])).unwrap();
    assert_eq!(claims["claims"].as_array().map(Vec::len), Some(1), "{claims}");
    assert_eq!(claims["claims"][0]["name"], "data-q-0");

    // The next cluster does not choose between the two, and the advice of the note works.
    delete();
    cluster.apply(&spec(1));
    cluster.until_waiting("ExistingData", STEP);
    label("data-q-1", "quorate.dev/released=true");
    let third = cluster.until_ready(1, STEP);
    assert_eq!(third["status"]["clusterID"], first["status"]["clusterID"]);

    assert!(user.ok(&["quorate", "status"]).contains(": ready\n"));
    operator.kill();
    world.kubelet.stop(&cluster.ns.name, "q-0");
    eventually("a warning of the plugin", STEP, || {
        let output = user.ok(&["quorate", "status"]);
        let warns = output.contains("not ready, StatusOutdated") && output.contains("0 healthy");
        warns.then_some(()).ok_or(output)
    });
}
