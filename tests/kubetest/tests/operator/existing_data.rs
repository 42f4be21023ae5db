//! Restored namespaces, deletions that orphan, and claims that were created again: the operator
//! neither destroys nor hides the data.

mod snapshots;
mod velero;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use testkit::eventually;

use crate::cluster::{Cluster, STEP, names, spec};
use crate::operator::{Operator, Options};
use crate::tls::pod_uids;
use crate::world::world;

const CLAIMS: &str = "persistentvolumeclaims";

#[test]
fn a_restored_namespace_continues_with_its_data_whenever_the_members_come() {
    let test = "a_restored_namespace_continues_with_its_data_whenever_the_members_come";
    let Some(world) = world(test) else {
        return;
    };
    let cluster = Cluster::create(world, "restored", &spec(3));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let id = write_key(&cluster, 3);
    let clusters = export(&cluster, "quorateclusters");
    let members = export(&cluster, "quoratemembers");
    let pods = export(&cluster, "pods");
    // Velero's order with members that are left out, and members that precede the cluster.
    for order in [vec![&pods, &clusters], vec![&pods, &members, &clusters]] {
        delete(&cluster, "background");
        until_none(&cluster, "pods");
        until_none(&cluster, "services");
        let mut restored = Vec::new();
        for objects in order {
            create(&cluster, objects);
            if restored.is_empty() {
                restored = pod_uids(&cluster);
            }
        }
        assert_has_key(&cluster, 3, &id);
        cluster.assert_only_objects_of(3);
        assert_eq!(pod_uids(&cluster), restored, "a restored Pod was replaced");
        until_owned(&cluster);
    }
    operator.assert_permissions_suffice();
}

#[test]
fn a_deletion_that_orphans_keeps_pods_and_claims_whatever_the_retention() {
    let test = "a_deletion_that_orphans_keeps_pods_and_claims_whatever_the_retention";
    let Some(world) = world(test) else {
        return;
    };
    let mut cluster_spec = spec(1);
    cluster_spec["storage"]["retention"] = json!("Delete");
    let cluster = Cluster::create(world, "orphan", &cluster_spec);
    let start = || Operator::start(world, &Options::of(&cluster.ns.name));
    let mut operator = start();
    let id = write_key(&cluster, 1);
    let pods = pod_uids(&cluster);
    for is_operator_down in [false, true] {
        if is_operator_down {
            operator.kill();
        }
        cluster.kubectl(&["delete", "qc", "q", "--cascade=orphan", "--wait=false"]);
        if is_operator_down {
            cluster.until("the garbage collector removes its finalizer", STEP, |object| {
                object["metadata"]["finalizers"] == json!([crd::CLUSTER_FINALIZER])
            });
            operator = start();
        }
        cluster.until("the deletion", STEP, Value::is_null);
        for kind in ["pods", "quoratemembers", CLAIMS, "services"] {
            let objects = cluster.list(kind);
            let stays = |object: &Value| object["metadata"]["deletionTimestamp"].is_null();
            assert!(!objects.is_empty() && objects.iter().all(stays), "{kind}: {objects:?}");
        }
        assert_eq!(cluster.etcdctl().ok(&["get", "k"]), "k\nv\n");

        cluster.apply(&cluster_spec);
        assert_has_key(&cluster, 1, &id);
        until_owned(&cluster);
        assert_eq!(pod_uids(&cluster), pods);
    }
    // The members are the cluster's again, and a deletion in the foreground orphans nothing.
    cluster.until("the claim is the new cluster's", STEP, |object| {
        let annotations = &cluster.list(CLAIMS)[0]["metadata"]["annotations"];
        annotations["quorate.dev/cluster-uid"] == object["metadata"]["uid"]
    });
    delete(&cluster, "foreground");
    for kind in ["pods", "quoratemembers", CLAIMS, "services"] {
        until_none(&cluster, kind);
    }
    operator.assert_permissions_suffice();
}

#[test]
fn claims_that_were_created_again_are_accepted() {
    let Some(world) = world("claims_that_were_created_again_are_accepted") else {
        return;
    };
    let mut cluster_spec = spec(3);
    cluster_spec["storage"]["retention"] = json!("Delete");
    cluster_spec["membership"]["replaceFailedAfter"] = json!("10m");
    let cluster = Cluster::create(world, "reclaimed", &cluster_spec);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let id = write_key(&cluster, 3);

    // All of them, as from volume snapshots, and one without its labels and annotations.
    hibernate(&cluster);
    recreate_claim(&cluster, "q-0", |_| {});
    recreate_claim(&cluster, "q-1", |claim| claim["spec"]["volumeName"] = json!("volume-1"));
    recreate_claim(&cluster, "q-2", |claim| {
        claim["metadata"] = json!({"name": "data-q-2", "namespace": cluster.ns.name});
    });
    cluster.scale(3);
    assert_has_key(&cluster, 3, &id);

    // The same volume has the same data. Another one may be older than those of the other members.
    hibernate(&cluster);
    recreate_claim(&cluster, "q-1", |_| {});
    recreate_claim(&cluster, "q-2", |_| {});
    cluster.scale(3);
    let advice = |object: &Value| {
        let mut waiting = object["status"]["waiting"].as_array()?.iter();
        let wait = waiting
            .find(|wait| wait["member"] == "q-2" && wait["reason"] == "MemberCannotStart")?;
        Some(wait["message"].as_str()?.split_once("`kubectl ")?.1.replace(['`', '\''], ""))
    };
    let object = cluster.until("a quorum without q-2, and a command for it", STEP, |object| {
        object["status"]["readyReplicas"] == 2 && advice(object).is_some()
    });
    assert_eq!(names(&cluster.list("pods")), ["q-0", "q-1"]);
    let command = advice(&object).expect("it was found above");
    cluster.kubectl(&command.split(' ').collect::<Vec<_>>());
    assert_has_key(&cluster, 3, &id);
    assert_eq!(cluster.members(), ["q-0", "q-1", "q-2"]);
    operator.assert_permissions_suffice();
}

/// Creates the claim `backups`, and the schedule `nightly` that archives to it.
pub(crate) fn schedule_on_volume(cluster: &Cluster, pod_template: &Value) {
    let metadata = |name: &str| json!({"name": name, "namespace": cluster.ns.name});
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata("backups"),
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    let schedule = json!({"apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateBackupSchedule",
        "metadata": metadata("nightly"),
        "spec": {"clusterName": cluster.name, "schedule": "0 0 1 7 *", "podTemplate": pod_template,
            "store": {"volume": {"claimName": "backups"}}, "archive": {"enabled": true, "intervalSeconds": 1}}});
    create(cluster, &[claim, schedule]);
}

/// The directory of a claim, once it is bound.
fn volume_of(cluster: &Cluster, name: &str) -> PathBuf {
    eventually("a bound claim", STEP, || {
        let mut claims = cluster.list(CLAIMS).into_iter();
        let claim = claims.find(|claim| claim["metadata"]["name"] == name).unwrap_or_default();
        let is_bound = claim["status"]["phase"] == "Bound";
        let uid = claim["metadata"]["uid"].as_str().filter(|_| is_bound);
        uid.map(|uid| cluster.world().kubelet.volume(uid)).ok_or_else(|| claim.to_string())
    })
}

/// Copies the content of a directory.
fn copy_files(from: &Path, to: &Path) -> Result<(), String> {
    fs::create_dir_all(to).expect("the test directory is writable");
    let mut copy = Command::new("cp");
    copy.args(["-a", "--sparse=always"]).arg(from.join(".")).arg(to);
    let output = copy.output().expect("cp can be started");
    if output.status.success() { Ok(()) } else { Err(crate::plugin::stderr(&output)) }
}

fn keys(cluster: &Cluster) -> Vec<String> {
    let keys = cluster.etcdctl().ok(&["get", "", "--prefix", "--keys-only"]);
    keys.split_whitespace().map(str::to_owned).collect()
}

/// Returns the cluster's ID.
fn write_key(cluster: &Cluster, voters: u32) -> Value {
    let id = cluster.until_ready(voters, STEP * 3)["status"]["clusterID"].take();
    cluster.etcdctl().ok(&["put", "k", "v"]);
    id
}

fn assert_has_key(cluster: &Cluster, voters: u32, id: &Value) {
    assert_eq!(cluster.until_ready(voters, STEP * 2)["status"]["clusterID"], *id);
    assert_eq!(cluster.etcdctl().ok(&["get", "k"]), "k\nv\n");
}

/// The objects as a backup tool restores them.
fn export(cluster: &Cluster, kind: &str) -> Vec<Value> {
    let list = cluster.kubectl(&["get", kind, "--output=json"]);
    let list: Value = serde_json::from_str(&list).expect("kubectl prints JSON");
    let mut objects = list["items"].as_array().cloned().expect("a list");
    for object in &mut objects {
        object.as_object_mut().expect("an object").remove("status");
        let metadata = object["metadata"].as_object_mut().expect("an object");
        let kept = ["name", "namespace", "labels", "annotations", "finalizers"];
        metadata.retain(|key, _| kept.contains(&key.as_str()));
    }
    objects
}

fn create(cluster: &Cluster, objects: &[Value]) {
    for object in objects {
        cluster.world().apply(object).expect("the object is accepted");
    }
}

fn delete(cluster: &Cluster, cascade: &str) {
    cluster.kubectl(&["delete", "qc", "q", &format!("--cascade={cascade}"), "--wait=false"]);
    cluster.until("the deletion", STEP, Value::is_null);
}

fn until_none(cluster: &Cluster, kind: &str) {
    cluster.until(&format!("no {kind}"), STEP, |_| cluster.list(kind).is_empty());
}

/// Waits until each Pod belongs to its member, and everything else to the cluster.
fn until_owned(cluster: &Cluster) {
    let owner = |object: &Value| object["metadata"]["ownerReferences"][0]["uid"].clone();
    cluster.until("owners", STEP, |object| {
        let members = cluster.list("quoratemembers");
        let uids = members.iter().map(|member| member["metadata"]["uid"].clone());
        let kinds = ["quoratemembers", "services", "poddisruptionbudgets"];
        let mut others = kinds.into_iter().flat_map(|kind| cluster.list(kind));
        cluster.list("pods").iter().map(owner).eq(uids)
            && others.all(|other| owner(&other) == object["metadata"]["uid"])
    });
}

/// Stops the members when the operator has recorded their claims.
fn hibernate(cluster: &Cluster) {
    cluster.until("the records of the claims", STEP, |_| {
        let members = cluster.list("quoratemembers");
        let recorded = members.iter().map(|member| &member["status"]["volumeUID"]);
        recorded.eq(cluster.list(CLAIMS).iter().map(|claim| &claim["metadata"]["uid"]))
    });
    cluster.scale(0);
    until_none(cluster, "pods");
}

/// Deletes the claim of a stopped member, and creates it again with the same files.
fn recreate_claim(cluster: &Cluster, member: &str, edit: impl Fn(&mut Value)) {
    let world = cluster.world();
    let name = format!("data-{member}");
    let is_it = |claim: &Value| claim["metadata"]["name"] == name;
    let volume = || volume_of(cluster, &name);
    let mut claim = export(cluster, CLAIMS).into_iter().find(is_it).expect("the claim exists");
    edit(&mut claim);
    let saved = world.dir().join(format!("{}-{name}", cluster.ns.name));
    fs::rename(volume(), &saved).expect("the volume exists");
    cluster.kubectl(&["delete", "pvc", &name, "--timeout=60s"]);
    create(cluster, &[claim]);
    fs::rename(&saved, volume()).expect("the new volume is empty");
}
