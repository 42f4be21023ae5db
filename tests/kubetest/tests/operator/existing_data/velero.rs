//! Runs the commands of docs/kubernetes/restore-a-namespace.md, and a restore file by file.

mod backup;

use serde_json::{Value, json};

use self::backup::{Backup, Volumes};
use super::{assert_has_key, keys, schedule_on_volume, write_key};
use crate::backup::assert_contains;
use crate::cluster::{Cluster, STEP, spec};
use crate::operator::{Operator, Options};
use crate::pages::Page;
use crate::tls::{etcdctl, pod_uids, secret, tls_of};
use crate::world::world;

const RESTORE_ALL: &str = "Restore a namespace with Velero";
const RESTORE_ONE: &str = "Restore one member and recover";

#[test]
fn the_commands_of_the_page_on_velero_work() {
    let Some(world) = world("the_commands_of_the_page_on_velero_work") else {
        return;
    };
    let mut cluster = Cluster::planned(world, "velero");
    cluster.name = "orders".to_owned();
    cluster.apply(&patient_spec());
    // Its permissions are not asserted, because a namespace forbids new Pods while it is deleted.
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let id = write_key(&cluster, 3);
    schedule_on_volume(&cluster, &json!({}));
    until_archived(&cluster, "k");
    let mut page = Page::open(world, &cluster.ns.name, "kubernetes/restore-a-namespace.md");
    // The stand-in gets the arguments.
    page.replace("velero ", "echo ");
    page.replace("--timeout=10m", "--timeout=2m");

    page.run("Back up");
    page.run("Back up");
    let group = Backup::create(&cluster, "group", None);
    assert_eq!(group.names("Pod"), ["nightly-archive", "orders-0", "orders-1", "orders-2"]);
    let write = |claim: &str| {
        for _ in 0..5 {
            testkit::eventually("a write", STEP, || {
                let output = cluster.etcdctl().run(&["put", &format!("after-{claim}"), "v"]);
                output.status.success().then_some(()).ok_or_else(|| format!("{output:?}"))
            });
        }
    };
    let single = Backup::create(&cluster, "single", Some(&write));

    lose_namespace(&cluster);
    group.restore(&cluster, &page.run(RESTORE_ALL), Volumes::Snapshots);
    page.run(RESTORE_ALL);
    assert_has_key(&cluster, 3, &id);
    assert_eq!(keys(&cluster), ["k"]);
    assert_eq!(cluster.members(), group.names("QuorateMember"));
    until_archived(&cluster, "restored");
    for name in group.names("QuorateBackup") {
        cluster.kubectl(&["wait", "--for=condition=Ready", "--timeout=60s", "qb", &name]);
        assert_contains(&cluster.kubectl(&["get", "qb", &name, "--output=wide"]), "took over");
    }
    until_owned(&cluster);

    lose_namespace(&cluster);
    single.restore(&cluster, &page.run(RESTORE_ONE), Volumes::Snapshots);
    page.run(RESTORE_ONE);
    assert_has_key(&cluster, 3, &id);
    assert_eq!(keys(&cluster), ["after-backups", "k"]);
    until_archived(&cluster, "recovered");
    page.finish();
}

#[test]
fn a_pod_is_kept_until_velero_has_restored_its_files() {
    let Some(world) = world("a_pod_is_kept_until_velero_has_restored_its_files") else {
        return;
    };
    let cluster = Cluster::planned(world, "files");
    let mut cluster_spec = spec(3);
    cluster_spec["tls"] = tls_of(&cluster, &json!({}));
    cluster_spec["auth"] = json!({"enabled": true});
    cluster.apply(&cluster_spec);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(3, STEP * 3);
    etcdctl(&cluster, "q-client").ok(&["put", "k", "v"]);
    let credentials =
        || [secret(&cluster, "q-client", "tls.crt"), secret(&cluster, "q-root", "password")];
    let before = credentials();
    let backup = Backup::create(&cluster, "files", None);

    lose_namespace(&cluster);
    backup.restore(&cluster, "", Volumes::Files);
    let waiting_pod = pod_uids(&cluster)[2].clone();
    backup.restore_files(&cluster, "q-0");
    backup.restore_files(&cluster, "q-1");
    cluster.until("a quorum", STEP * 2, |object| object["status"]["readyReplicas"] == 2);
    // A rollout begins with the member that does not run.
    cluster.patch(&json!({"options": {"snapshotCount": 5000}}));
    cluster.until("the reason", STEP, |object| {
        let status = &object["status"];
        status["target"]["template"]["options"]["snapshotCount"] == 5000
            && status["waiting"].to_string().contains("Velero has not restored the files")
    });
    operator.until_more_reconciles(5);
    assert_eq!(pod_uids(&cluster)[2], waiting_pod);

    backup.restore_files(&cluster, "q-2");
    cluster.until_ready(3, STEP * 3);
    assert_eq!(cluster.members(), ["q-0", "q-1", "q-2"]);
    assert_eq!(etcdctl(&cluster, "q-client").ok(&["get", "k"]), "k\nv\n");
    assert_eq!(credentials(), before);
    until_owned(&cluster);
}

/// The members are paused for each copy, which must not get them replaced.
fn patient_spec() -> Value {
    let mut patient = spec(3);
    patient["membership"]["replaceFailedAfter"] = json!("10m");
    patient
}

/// Deletes the namespace, and creates it again, empty.
fn lose_namespace(cluster: &Cluster) {
    let name = &cluster.ns.name;
    cluster.kubectl(&["delete", "namespace", name, "--timeout=3m"]);
    cluster.kubectl(&["create", "namespace", name]);
    cluster.kubectl(&["wait", "--for=create", "serviceaccount/default"]);
}

/// Writes a key, and waits until the schedule is ready and has archived it.
fn until_archived(cluster: &Cluster, key: &str) {
    let revision = cluster.etcdctl().json(&["put", key, "v"])["header"]["revision"].take();
    let archived = format!("--for=jsonpath={{.status.archive.revision}}={revision}");
    for condition in [&archived, "--for=condition=Ready"] {
        let wait = ["-n", &cluster.ns.name, "wait", condition, "--timeout=90s", "qbs/nightly"];
        let result = cluster.world().control.kubectl(&wait);
        assert!(
            result.is_ok(),
            "{result:?}: {}",
            cluster.list("quoratebackupschedules")[0]["status"]
        );
    }
}

/// Objects without an owner would outlive their cluster.
fn until_owned(cluster: &Cluster) {
    let kinds = ["pods", "quoratemembers", "services", "poddisruptionbudgets", "networkpolicies"];
    testkit::eventually("owners", STEP, || {
        let mut objects: Vec<Value> =
            kinds.into_iter().flat_map(|kind| cluster.list(kind)).collect();
        objects.retain(|object| object["metadata"]["ownerReferences"].is_null());
        let names = crate::cluster::names(&objects);
        if names.is_empty() { Ok(()) } else { Err(format!("{names:?} have none")) }
    });
}
