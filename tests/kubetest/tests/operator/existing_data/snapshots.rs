//! Runs the commands of docs/kubernetes/restore-volume-snapshots.md. The test is the CSI driver.

use std::path::PathBuf;

use serde_json::json;

use super::{CLAIMS, assert_has_key, copy_files, keys, volume_of, write_key};
use crate::cluster::{Cluster, STEP, names, spec};
use crate::operator::{Operator, Options};
use crate::pages::Page;
use crate::world::{World, world};

const PAGE: &str = "kubernetes/restore-volume-snapshots.md";
const RESTORE_ALL: &str = "Restore all snapshots";

#[test]
fn the_commands_of_the_page_on_volume_snapshots_work() {
    let Some(world) = world("the_commands_of_the_page_on_volume_snapshots_work") else {
        return;
    };
    install_crd(world);
    let mut cluster = Cluster::planned(world, "snapshots");
    cluster.name = "orders".to_owned();
    let mut cluster_spec = spec(3);
    cluster_spec["membership"]["replaceFailedAfter"] = json!("10m");
    cluster.apply(&cluster_spec);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let id = write_key(&cluster, 3);
    let mut page = Page::open(world, &cluster.ns.name, PAGE);
    page.replace("--timeout=10m", "--timeout=2m");

    page.run("Take snapshots");
    take_snapshots(&cluster);
    page.run("Take snapshots");
    cluster.until_ready(3, STEP * 2);
    // The snapshots have a member that no longer exists, and lack its successor.
    cluster.kubectl(&["delete", "quoratemember", "orders-2", "--timeout=2m"]);
    cluster.until_ready(3, STEP * 2);
    cluster.etcdctl().ok(&["put", "later", "v"]);

    page.run(RESTORE_ALL);
    page.run(RESTORE_ALL);
    fill_claims(&cluster);
    page.run(RESTORE_ALL);
    assert_has_key(&cluster, 3, &id);
    assert_eq!(keys(&cluster), ["k"]);
    cluster.assert_only_objects_of(3);

    cluster.etcdctl().ok(&["put", "later", "v"]);
    cluster.kubectl(&["delete", "volumesnapshot", "monday-data-orders-1", "monday-data-orders-2"]);
    let blocks = testkit::pages::blocks_of(PAGE, "sh");
    for block in blocks.iter().filter(|block| block.heading == RESTORE_ALL).take(2) {
        page.shell(&block.text);
    }
    fill_claims(&cluster);
    page.run("Restore one snapshot and recover");
    assert_has_key(&cluster, 3, &id);
    assert_eq!(keys(&cluster), ["k"]);
    page.finish();
    operator.assert_permissions_suffice();
}

/// A kind with the name of the real one, and without its schema.
fn install_crd(world: &World) {
    let name = "volumesnapshots.snapshot.storage.k8s.io";
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": name, "annotations": {"api-approved.kubernetes.io": "unapproved, for a test"}},
        "spec": {"group": "snapshot.storage.k8s.io", "scope": "Namespaced",
            "names": {"kind": "VolumeSnapshot", "plural": "volumesnapshots"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}]}});
    world.apply(&definition).expect("the definition is accepted");
    world.kubectl(&["wait", "--for=condition=Established", "crd", name]);
}

fn directory(cluster: &Cluster, snapshot: &str) -> PathBuf {
    cluster.world().dir().join(format!("{}-{snapshot}", cluster.ns.name))
}

fn take_snapshots(cluster: &Cluster) {
    let pairs = "{range .items[*]}{.metadata.name}={.spec.source.persistentVolumeClaimName} {end}";
    let pairs = cluster.kubectl(&["get", "volumesnapshots", &format!("--output=jsonpath={pairs}")]);
    for (snapshot, claim) in pairs.split_whitespace().filter_map(|pair| pair.split_once('=')) {
        copy_files(&volume_of(cluster, claim), &directory(cluster, snapshot))
            .expect("nothing changes it");
        let status = json!({"status": {"readyToUse": true, "restoreSize": "1Gi"}}).to_string();
        cluster.kubectl(&["patch", "volumesnapshot", snapshot, "--type=merge", "-p", &status]);
    }
}

fn fill_claims(cluster: &Cluster) {
    let claims = cluster.list(CLAIMS);
    for (claim, name) in claims.iter().zip(names(&claims)) {
        let snapshot = claim["spec"]["dataSource"]["name"].as_str().expect("it has a snapshot");
        copy_files(&directory(cluster, snapshot), &volume_of(cluster, &name))
            .expect("nothing changes it");
    }
}
