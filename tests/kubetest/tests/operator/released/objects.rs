//! Custom resources with their status, Pods and volumes, as a released operator has left them.
//!
//! The objects are written into the store of the API server, as after an upgrade: they keep their
//! UIDs and field managers, and pass no validation.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use testkit::{Release, eventually};

use crate::cluster::{Cluster, STEP, names, spec};
use crate::network_policy::{deny_by_default, until_clients};
use crate::operator::{Operator, Options};
use crate::world::{Ns, World, world};

const FIXTURE: &str = "kubernetes";
const CLAIMS: &str = "persistentvolumeclaims";

/// Owners come before their dependents, which the garbage collector would delete otherwise.
const KINDS: [(&str, &str); 6] = [
    (CLAIMS, "PersistentVolumeClaim"),
    ("quorateclusters", "QuorateCluster"),
    ("quoratemembers", "QuorateMember"),
    ("quoratebackupschedules", "QuorateBackupSchedule"),
    ("quoratebackups", "QuorateBackup"),
    ("pods", "Pod"),
];

#[test]
fn the_objects_of_the_first_release_are_taken_over() {
    take_over(Release::FIRST, |_| {});
}

#[test]
fn the_objects_of_the_second_release_are_taken_over() {
    take_over(Release::SECOND, use_backups);
}

#[test]
fn the_objects_of_the_third_release_are_taken_over() {
    take_over(Release::THIRD, use_backups);
}

#[test]
fn the_objects_of_the_latest_release_are_taken_over() {
    take_over(Release::LATEST, use_backups);
}

fn use_backups(cluster: &Cluster) {
    cluster.etcdctl().ok(&["put", "key", "after the backup"]);
    let mut restored = spec(1);
    restored["bootstrap"] = json!({"restoreFrom": {"backupName": "saved"}});
    apply(cluster, "QuorateCluster", "restored", &restored);
    wait_until_ready(cluster, "quoratecluster/restored");
    let etcdctl = testkit::Etcdctl::new(&[format!("{}:2379", cluster.address("restored-0"))]);
    assert_eq!(etcdctl.unwrap().ok(&["get", "key"]), "key\nvalue\n");
    let patch = r#"{"spec": {"retention": {"count": 5}}}"#;
    cluster.kubectl(&["patch", "quoratebackupschedule/rare", "--type=merge", "-p", patch]);
    let kinds = "quoratebackupschedules,quoratebackups";
    cluster.kubectl(&["delete", kinds, "--all", "--timeout=120s"]);
}

fn take_over(release: Release, more: impl FnOnce(&Cluster)) {
    let Some(world) = world("the_objects_of_a_release_are_taken_over") else {
        return;
    };
    let _addresses = release.lock(FIXTURE);
    if release.is_recorded_now() {
        return record(world, release);
    }
    let cluster = namespace(world, release);
    let before = release.description(FIXTURE);
    let dir = tempfile::tempdir().unwrap();
    release.unpack(FIXTURE, dir.path());
    store_objects(world, &cluster, dir.path());
    eventually("three ready members", STEP, || {
        let ready = cluster.endpoints();
        (ready.len() == 3).then_some(()).ok_or(format!("{ready:?}"))
    });
    deny_by_default(&cluster, "default-deny");
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    // The stored status is Ready already. A new generation shows that this operator has written it.
    cluster.patch(&json!({"membership": {"replaceFailedAfter": "11m"}}));
    cluster.until_ready(3, STEP * 2);
    assert_eq!(identity(&cluster), before);
    assert_eq!(cluster.etcdctl().ok(&["get", "key"]), "key\nvalue\n");
    let restarted = operator.created_pods();
    assert!(!restarted.iter().any(|pod| cluster.members().contains(pod)), "{restarted:?}");
    // Its clients depend on the open port, also after a list that the API server rejects.
    cluster.until_event("KeptOpen");
    cluster.patch(&json!({"networkPolicy": {"clients": [{"ipBlock": {"cidr": "wrong"}}]}}));
    cluster.until_waiting("Refused", STEP);
    cluster.patch(&json!({"networkPolicy": {"clients": null}}));
    cluster.until_ready(3, STEP);
    assert!(until_clients(&cluster, "KeptOpen")[0]["from"].is_null());
    more(&cluster);
    operator.assert_permissions_suffice();
    cluster.kubectl(&["delete", "quoratecluster/q", "--timeout=120s"]);
}

/// The addresses of the members depend on the name of the namespace.
fn namespace(world: &'static World, release: Release) -> Cluster {
    Cluster::planned_in(world, Ns::named(world, format!("release-{}", release.0)))
}

/// What must not change when another operator takes over.
fn identity(cluster: &Cluster) -> Value {
    let uids = |kind: &str| -> Value {
        let objects = cluster.list(kind).into_iter();
        objects.map(|object| object["metadata"]["uid"].clone()).collect()
    };
    json!({
        "clusterID": cluster.status()["clusterID"], "members": cluster.member_list(),
        "memberObjects": uids("quoratemembers"), "claims": uids(CLAIMS),
    })
}

pub(super) fn store_objects(world: &World, cluster: &Cluster, dir: &Path) {
    for release in Release::ALL {
        world.kubelet.add_image(&format!("quorate:{}", release.version()), testkit::quorate());
    }
    let objects: Value =
        serde_json::from_slice(&fs::read(dir.join("objects.json")).unwrap()).unwrap();
    for (plural, _) in KINDS {
        for object in objects[plural].as_array().into_iter().flatten() {
            let group = if plural.starts_with("quorate") { "quorate.dev/" } else { "" };
            let name = object["metadata"]["name"].as_str().unwrap();
            let key = format!("/registry/{group}{plural}/{}/{name}", cluster.ns.name);
            world.store.ok(&["put", &key, &object.to_string()]);
        }
        if plural == CLAIMS {
            // The fake kubelet removes the directories of claims that it has not seen yet.
            cluster.kubectl(&[
                "wait",
                CLAIMS,
                "--all",
                "--for=jsonpath={.status.phase}=Bound",
                "--timeout=60s",
            ]);
            copy(&dir.join("volumes/."), &world.kubelet.volume(""));
        }
    }
}

pub(super) fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").args(["-R", "--sparse=always"]).args([from, to]).status();
    assert!(status.unwrap().success());
}

fn apply(cluster: &Cluster, kind: &str, name: &str, spec: &Value) {
    let version = if kind.starts_with("Quorate") { "quorate.dev/v1alpha1" } else { "v1" };
    let metadata = json!({"name": name, "namespace": cluster.ns.name});
    let object = json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec});
    cluster.world().apply(&object).unwrap();
}

fn wait_until_ready(cluster: &Cluster, object: &str) {
    cluster.kubectl(&["wait", "--for=condition=Ready", "--timeout=120s", object]);
}

/// Installs the CRDs of the release, so no other test may run in this process.
pub(super) fn start_released_operator(cluster: &Cluster, release: Release) -> Operator {
    let world = cluster.world();
    let crds = release.tree().join("crds");
    world.kubectl(&["apply", "--server-side", "-f", crds.to_str().unwrap()]);
    assert_eq!(testkit::quorate(), release.program("quorate"), "set QUORATE_BIN");
    let options = Options { release: Some(release), ..Options::of(&cluster.ns.name) };
    Operator::start(world, &options)
}

fn record(world: &'static World, release: Release) {
    let cluster = namespace(world, release);
    let operator = start_released_operator(&cluster, release);
    let mut wanted = spec(3);
    wanted["membership"]["replaceFailedAfter"] = json!("10m");
    cluster.apply(&wanted);
    cluster.until_ready(3, STEP * 3);
    cluster.etcdctl().ok(&["put", "key", "value"]);
    let claim =
        json!({"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}});
    apply(&cluster, "PersistentVolumeClaim", "backups", &claim);
    let mut backup = json!({"clusterName": "q", "store": {"volume": {"claimName": "backups"}}});
    let mut schedule = backup.clone();
    schedule["schedule"] = json!("7 4 29 1 *");
    schedule["archive"] = json!({"enabled": true});
    apply(&cluster, "QuorateBackupSchedule", "rare", &schedule);
    wait_until_ready(&cluster, "quoratebackupschedule/rare");
    backup["deletionPolicy"] = json!("Delete");
    apply(&cluster, "QuorateBackup", "saved", &backup);
    wait_until_ready(&cluster, "quoratebackup/saved");
    cluster.kubectl(&["wait", "--for=delete", "--timeout=60s", "pod/saved-save"]);
    let description = identity(&cluster);
    drop(operator);
    let dir = tempfile::tempdir().unwrap();
    save_objects(&cluster, dir.path());
    release.record(FIXTURE, dir.path(), &description);
}

/// Stops the members, and writes the objects and the volumes into a directory.
pub(super) fn save_objects(cluster: &Cluster, dir: &Path) {
    let world = cluster.world();
    fs::write(dir.join("objects.json"), stored_objects(cluster).to_string()).unwrap();
    for pod in names(&cluster.list("pods")) {
        world.kubelet.stop(&cluster.ns.name, &pod);
    }
    eventually("the end of all members", STEP, || {
        let left = world.kubelet.processes(&cluster.ns.name);
        left.is_empty().then_some(()).ok_or(format!("{left:?}"))
    });
    copy(&world.kubelet.volume(""), &dir.join("volumes"));
}

fn stored_objects(cluster: &Cluster) -> Value {
    let mut all = json!({});
    for (plural, kind) in KINDS {
        let mut objects = cluster.list(plural);
        for object in &mut objects {
            object["metadata"]["resourceVersion"] = json!("");
            if !kind.starts_with("Quorate") {
                object["apiVersion"] = json!("v1");
                object["kind"] = json!(kind);
            }
            if plural == CLAIMS {
                object["status"] = json!({"phase": "Pending"});
            }
        }
        all[plural] = objects.into();
    }
    all
}
