//! The deletion of the CRDs, which would delete every cluster without any admission check.

use serde_json::json;
use testkit::eventually;

use super::{TIMEOUT, chart, ok, world_with_helm};
use crate::cluster::{Cluster, STEP, spec};
use crate::operator::{Operator, Options};

const KINDS: [&str; 4] =
    ["quorateclusters", "quoratemembers", "quoratebackups", "quoratebackupschedules"];

const MESSAGE: &str = "would delete all its objects";

#[test]
fn the_crds_cannot_be_deleted_even_after_an_uninstall() {
    let Some(world) = world_with_helm("the_crds_cannot_be_deleted_even_after_an_uninstall") else {
        return;
    };
    let mut wanted = spec(3);
    wanted["deletionProtection"] = json!(true);
    let cluster = Cluster::create(world, "crd-deletion", &wanted);
    let n = cluster.ns.name.as_str();
    let _operator = Operator::start(world, &Options::of(n));
    let path = chart("quorate-operator").display().to_string();
    let values = format!("--set=watchNamespace={n},crds.install=false,fullnameOverride=guard");
    ok(world, &["install", "guard", &path, "-n", n, &values]);
    cluster.until_ready(3, STEP * 2);
    cluster.etcdctl().ok(&["put", "/k", "v"]);

    let rejects = |words: &[&str]| match world.control.kubectl(words) {
        Err(error) if error.contains(MESSAGE) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    // The other tests need the CRDs, so dry runs come before any deletion.
    for kind in KINDS {
        let name = format!("{kind}.quorate.dev");
        eventually(&format!("the protection of {name}"), TIMEOUT, || {
            rejects(&["delete", "crd", &name, "--dry-run=server"])
        });
        let annotations = "-o=jsonpath={.metadata.annotations}";
        let annotations = world.kubectl(&["get", "crd", &name, annotations]);
        for against_pruning in [r#"fluxcd.io/prune":"disabled"#, "Prune=false,Delete=false"] {
            assert!(annotations.contains(against_pruning), "{name}: {annotations}");
        }
    }
    // A request for a collection has no name.
    let collection = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions?dryRun=All\
        &fieldSelector=metadata.name%3Dquorateclusters.quorate.dev";
    rejects(&["delete", "--raw", collection]).unwrap_or_else(|result| panic!("{result}"));

    // A reinstallation begins like this.
    ok(world, &["uninstall", "guard", "-n", n]);
    let policy = format!("{n}-guard-crds");
    let policies = "validatingadmissionpolicy,validatingadmissionpolicybinding";
    world.kubectl(&["get", policies, &policy]);
    let both = ["quorateclusters.quorate.dev", "quoratemembers.quorate.dev"];
    rejects(&["delete", "crd", both[0], both[1], "--wait=false"])
        .unwrap_or_else(|result| panic!("{result}"));
    let objects = cluster.kubectl(&["get", "qc,qm", "-o=yaml"]);
    assert!(!objects.contains("deletionTimestamp"), "{objects}");
    cluster.lose_volume("q-2");
    cluster.until("a successor", STEP * 2, |_| cluster.members().contains(&"q-3".to_owned()));
    cluster.until_ready(3, STEP * 2);
    assert_eq!(cluster.etcdctl().ok(&["get", "/k", "--print-value-only"]).trim(), "v");

    // The CRDs of others are not affected.
    let name = "things.notquorate.dev";
    let other = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": name},
        "spec": {"group": "notquorate.dev", "scope": "Cluster",
            "names": {"kind": "Thing", "plural": "things"},
            "versions": [{"name": "v1", "served": false, "storage": true,
                "schema": {"openAPIV3Schema": {"type": "object"}}}]}});
    world.apply(&other).expect("the definition is valid");
    world.kubectl(&["delete", "crd", name, "--wait=false"]);

    // The next release of this name takes over the policy.
    ok(world, &["install", "guard", &path, "-n", n, &values]);
    ok(world, &["uninstall", "guard", "-n", n]);
}
