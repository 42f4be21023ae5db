//! The installation without Helm, by the commands of docs/kubernetes/install.md.

use std::fs;

use serde_json::Value;

use super::switches::documents;
use super::{
    assert_permissions, assert_pods_are_admitted, chart, ok, pod_template, start_replica,
    world_with_helm,
};
use crate::cluster::{Cluster, STEP, spec};
use crate::pages::Page;
use crate::world::workspace;

#[test]
fn the_plain_manifests_have_the_objects_of_the_chart() {
    let Some(world) = world_with_helm("the_plain_manifests_have_the_objects_of_the_chart") else {
        return;
    };
    let path = chart("quorate-operator").display().to_string();
    let template = ["template", "quorate-operator", &path, "-n=quorate-system", "--skip-tests"];
    let rendered = ok(world, &[&template[..], &["--set=crds.install=false"]].concat());
    let of_helm = ["helm.sh/", "app.kubernetes.io/managed-by: Helm", "quorate.dev/if-the-image"];
    let is_kept = |line: &&str| !of_helm.iter().any(|key| line.trim_start().starts_with(key));
    let expected = documents(&rendered.lines().filter(is_kept).collect::<Vec<_>>().join("\n"));
    let file = workspace().join("packaging/kubernetes/operator.yaml");
    let mut found = documents(&fs::read_to_string(file).expect("the file is readable"));
    assert_eq!(found.remove(0)["kind"], "Namespace");
    assert!(found == expected, "the plain manifests differ from the chart; run `cargo xtask crds`");
}

#[test]
fn the_operator_of_the_plain_manifests_manages_a_cluster() {
    let Some(world) = world_with_helm("the_operator_of_the_plain_manifests_manages_a_cluster")
    else {
        return;
    };
    let cluster = Cluster::planned(world, "plain");
    let n = cluster.ns.name.as_str();
    world.kubectl(&["label", "namespace", n, "pod-security.kubernetes.io/enforce=restricted"]);
    let mut page = Page::open(world, n, "kubernetes/install.md");
    // Other tests use the namespace, delete protected clusters, and change the CRDs.
    let source = workspace().join("packaging/kubernetes");
    page.shell(&format!(
        "mkdir packaging; cp -r '{}' packaging
        sed -i 's/quorate-system/{n}/g; s/- Deny$/- Audit/' packaging/kubernetes/operator.yaml",
        source.display()
    ));
    page.replace(
        "--server-side -f crds/",
        "--server-side --force-conflicts --dry-run=server -f crds/",
    );
    // No controller creates the Pods of a Deployment here.
    page.replace("rollout status --namespace quorate-system", "get");
    page.run("Install without Helm");
    assert_eq!(pod_template(world, n)["spec"]["containers"][0]["imagePullPolicy"], "Never");
    page.run("Install without Helm");
    let container = &pod_template(world, n)["spec"]["containers"][0];
    assert_eq!(
        container["image"],
        format!("registry.example/quorate-operator:{}", testkit::VERSION)
    );
    assert_eq!(container["imagePullPolicy"], "IfNotPresent");
    assert_permissions(world, n, "quorate-operator", true);
    assert_pods_are_admitted(world, n, "quorate-operator");

    let operator = start_replica(world, n, &[]);
    let mut wanted = spec(1);
    wanted["image"] = Value::Null;
    wanted["tls"]["enabled"] = true.into();
    cluster.apply(&wanted);
    cluster.until_ready(1, STEP);
    let image = &cluster.list("pods")[0]["spec"]["containers"][0]["image"];
    assert_eq!(*image, format!("registry.example/quorate:{}", testkit::VERSION));
    operator.assert_permissions_suffice();
    drop(operator);

    page.run("Uninstall");
    let left = page.shell(
        "kubectl get -f packaging/kubernetes/operator.yaml --ignore-not-found --no-headers \
        --output=custom-columns=:.kind,:.metadata.deletionTimestamp,:.metadata.annotations",
    );
    let kinds: Vec<_> = left.lines().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(
        kinds,
        ["Namespace", "ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"]
    );
    for expected in ["<none>", "fluxcd.io/prune:disabled", "Prune=false,Delete=false"] {
        assert_eq!(left.matches(expected).count(), 3, "{expected}: {left}");
    }
}
