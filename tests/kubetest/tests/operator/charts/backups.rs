//! The cluster's chart with TLS, users and backups, by the commands of docs/kubernetes/cluster-chart.md.

use serde_json::json;
use testkit::pages;

use super::switches::rendered;
use super::{chart, helm, ok, world_with_helm};
use crate::cluster::{Cluster, STEP, names};
use crate::operator::{Operator, Options};
use crate::pages::Page;
use crate::tls::tls_of;
use crate::world::{Ns, whole};

const PAGE: &str = "kubernetes/cluster-chart.md";

#[test]
fn the_complete_example_works_and_its_backups_outlive_the_release() {
    let test = "the_complete_example_works_and_its_backups_outlive_the_release";
    let Some(world) = world_with_helm(test) else { return };
    let mut cluster = Cluster::planned(world, "complete");
    cluster.name = "orders".to_owned();
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let mut page = Page::open(world, &cluster.ns.name, PAGE);
    if !whole() {
        page.replace("replicas: 3", "replicas: 1\nmembership: {minHealthySeconds: 0}");
    }
    page.replace(
        "backup:",
        "podTemplate: {schedulerName: own, dnsConfig: {searches: [a.example]}}\nbackup:",
    );
    // Members have addresses here, not names.
    let tls = tls_of(&cluster, &json!({}));
    page.replace("tls:\n  enabled: true", &format!("tls: {tls}"));
    let notes = page.run("Install");
    for (user, secret) in
        [("shop", "orders-user-shop"), ("monthly_report", "orders-user-monthly-report")]
    {
        assert!(
            notes.contains(&format!("{user}: certificate in the Secret {secret}\n")),
            "{notes}"
        );
        cluster.kubectl(&["get", "secret", secret]);
    }
    assert!(notes.contains("orders-client may read and write all keys"), "{notes}");
    page.replace("127.0.0.1", &cluster.address("orders-0"));
    assert_eq!(page.run("Connect"), "OK\nnot permitted\n");
    page.shell("kubectl wait --for=jsonpath={.status.archive.revision}=2 --timeout=2m qbs/orders");
    let pods = cluster.list("pods");
    let archiver = pods.iter().find(|pod| pod["metadata"]["name"] == "orders-archive");
    let archiver = archiver.expect("the archiver runs");
    assert_eq!(archiver["spec"]["schedulerName"], "own");
    assert_eq!(archiver["spec"]["dnsConfig"], json!({"searches": ["a.example"]}));
    let terms = &archiver["spec"]["affinity"]["podAffinity"];
    let selector = &terms["requiredDuringSchedulingIgnoredDuringExecution"][0]["labelSelector"];
    let label = "backup.quorate.dev/volume-of";
    assert_eq!(selector["matchLabels"], json!({label: archiver["metadata"]["labels"][label]}));

    let claim = || {
        let fields = "-o=jsonpath={.metadata.uid}{.metadata.deletionTimestamp}";
        cluster.kubectl(&["get", "pvc/orders-backups", fields])
    };
    let before = claim();
    let backups = names(&cluster.list("quoratebackups"));
    page.run("Uninstall");
    cluster
        .until("the deletion", STEP, |object| object.is_null() && cluster.list("pods").is_empty());
    assert_eq!(claim(), before);
    assert_eq!(names(&cluster.list("quoratebackups")), backups);
    page.shell(
        "helm install orders charts/quorate --values orders.yaml
        kubectl wait --for=condition=Ready --timeout=5m qc/orders qbs/orders",
    );
    assert_eq!(claim(), before);
    page.finish();
    operator.assert_permissions_suffice();
}

#[test]
fn a_schedule_needs_exactly_one_store() {
    let Some(world) = world_with_helm("a_schedule_needs_exactly_one_store") else { return };
    let namespace = Ns::new(world, "one-store");
    let n = namespace.name.as_str();
    let path = chart("quorate").display().to_string();
    let file = world.dir().join(format!("{n}.yaml"));
    let bucket = &pages::blocks_of(PAGE, "yaml")[0].text;
    std::fs::write(&file, bucket).expect("the test directory is writable");
    let values = format!("--values={}", file.display());
    ok(world, &["install", "orders", &path, "-n", n, &values]);
    let fields = "-o=jsonpath={.items[*].spec.store.s3.bucket} {.items[*].kind}";
    let objects = world.kubectl(&["-n", n, "get", "qbs,pvc", fields]);
    assert_eq!(objects, "backups QuorateBackupSchedule");
    for (set, text) in [
        ("backup.enabled=true", "without a store; set backup.store"),
        ("backup.enabled=true,backup.claim.create=true,backup.store.s3.bucket=b", "only one of"),
        ("backup.clusterName=other", "'clusterName' not allowed"),
        ("backup.archive.enable=true", "'enable' not allowed"),
    ] {
        let error = helm(world, &["template", "q", &path, "--set", set]).expect_err(set);
        assert!(error.contains(text), "{set}: {error}");
    }
    // Argo CD and Flux ignore Helm's annotation.
    let objects = rendered(world, "quorate", &["backup.enabled=true", "backup.claim.create=true"]);
    let annotations = &objects[0]["metadata"]["annotations"];
    assert_eq!(annotations["argocd.argoproj.io/sync-options"], "Prune=false,Delete=false");
    assert_eq!(annotations["kustomize.toolkit.fluxcd.io/prune"], "disabled");
}
