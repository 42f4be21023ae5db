//! The charts in an umbrella chart, and a cluster as Flux and Argo CD assess and prune it.

use std::fs::{self, File};
use std::process::Command;

use serde_json::{Value, json};
use testkit::{eventually, report_skipped_test, tool};

use crate::charts::{chart, world_with_helm};
use crate::cluster::{Cluster, STEP, names, spec};
use crate::namespaces::hibernate;
use crate::operator::{Operator, Options};
use crate::pages::Page;
use crate::world::world;

/// The key under which Argo CD looks for the health check.
const HEALTH_KEY: &str = "resource.customizations.health.quorate.dev_QuorateCluster";

#[test]
fn the_commands_of_the_gitops_page_work() {
    let test = "the_commands_of_the_gitops_page_work";
    let Some(world) = world_with_helm(test) else {
        return;
    };
    let mut cluster = Cluster::planned(world, "gitops");
    cluster.name = "orders".to_owned();
    let n = cluster.ns.name.as_str();
    let mut operator = Operator::start(world, &Options::of(n));
    let mut page = Page::open(world, n, "kubernetes/gitops.md");
    page.replace("[default]", &format!("[{n}]"));
    page.replace("=argocd ", &format!("={n} "));
    page.replace(
        "replicas: 3",
        "replicas: 1\n  membership: {minHealthySeconds: 0}\n  tls: {enabled: true}",
    );
    // Another test changes the CRDs of this API server.
    page.replace("--force-conflicts", "--force-conflicts --dry-run=server");
    for _ in 0..3 {
        page.run("One chart for operator and cluster");
    }
    let pod = &cluster.list("pods")[0]["spec"];
    let image = format!("registry.example/quorate/quorate:{}", testkit::VERSION);
    assert_eq!(pod["containers"][0]["image"], image);
    assert_eq!(pod["imagePullSecrets"], json!([{"name": "registry-login"}]));
    let rendered = page.shell("helm template ./shop --set=quorate-operator.enabled=false");
    assert_eq!(rendered.matches("\nkind: ").count(), 1, "{rendered}");
    assert_installs_without_crds(&page);

    // As with an old Helm.
    page.replace("> orders.yaml", "--kube-version=1.20.0");
    assert!(page.run("Render without a Kubernetes cluster").contains("kind: QuorateCluster"));
    cluster.kubectl(&["create", "configmap", "argocd-cm"]);
    page.run("Health");
    assert!(cluster.kubectl(&["get", "configmap", "argocd-cm", "-oyaml"]).contains(HEALTH_KEY));
    let listed = page.run("Pruning");
    assert!(listed.contains("orders-server") && !listed.contains("<none>"), "{listed}");
    page.run("Uninstall");

    let mut again = spec(1);
    again["storage"]["retention"] = json!("Delete");
    again["bootstrap"] = json!({"adopt": true});
    // As the cluster whose volume it continues with.
    again["tls"] = json!({"enabled": true});
    again["storage"]["size"] = json!("8Gi");
    cluster.apply(&again);
    cluster.until_ready(1, STEP);
    operator.kill();
    cluster.kubectl(&["delete", "qc", "orders", "--wait=false"]);
    let backup = json!({"apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateBackup",
        "metadata": {"name": "held", "namespace": n, "finalizers": [crd::BACKUP_FINALIZER]},
        "spec": {"clusterName": "orders", "store": {"volume": {"claimName": "backups"}}}});
    world.apply(&backup).expect("the backup is valid");
    cluster.kubectl(&["delete", "qb", "held", "--wait=false"]);
    page.run("A deletion without an operator");
    assert!(cluster.list("quoratebackups").is_empty());
    cluster
        .until("the deletion", STEP, |object| object.is_null() && cluster.list("pods").is_empty());
    assert_eq!(cluster.list("persistentvolumeclaims").len(), 1);
    page.finish();
}

/// The API server of the tests has the CRDs already, so this installs a copy of the page's chart with
/// another API group. Its kind has no short name and no category, which other tests use.
///
/// To validate an unknown kind, Helm has the API server build its whole OpenAPI v2 document, which
/// takes a busy machine longer than Helm waits. The attempt that must fail is therefore not validated.
fn assert_installs_without_crds(page: &Page) {
    let output = page.shell(
        r#"mkdir -p new/charts new-crds; cp shop/*.yaml new; cp -r charts/* new/charts
        cp shop/crds/quoratecluster.yaml new-crds
        sed -i -E 's/quorate[.]dev/new.example/; s/QuorateCluster/NewCluster/; s/quoratecluster/newcluster/
            /^    (shortNames:|categories:|- qc|- all|- quorate)$/d' new-crds/* new/charts/quorate/templates/*
        helm install new ./new --disable-openapi-validation 2>&1 || mv new-crds new/crds
        helm install new ./new
        helm uninstall new"#,
    );
    assert!(output.contains("no matches for kind"), "{output}");
}

#[test]
fn flux_and_argo_cd_assess_each_state_of_a_cluster() {
    let test = "flux_and_argo_cd_assess_each_state_of_a_cluster";
    let Some(world) = world(test) else {
        return;
    };
    let Some(program) = tool("gitopshealth") else {
        return report_skipped_test(test, "gitopshealth is missing; run `make tools`");
    };
    let mut paused = spec(1);
    paused["paused"] = json!(true);
    let cluster = Cluster::create(world, "assessed", &paused);
    let n = cluster.ns.name.as_str();
    let patch = fs::read_to_string(chart("quorate-operator").join("files/argocd-health.yaml"));
    let patch: Value = serde_yaml::from_str(&patch.expect("the file exists")).expect("valid YAML");
    let script = world.dir().join("health.lua");
    let input = world.dir().join("health.json");
    let text = patch["data"][HEALTH_KEY].as_str().expect("a script");
    fs::write(&script, text).expect("the test directory is writable");
    let until = |expected: &str| {
        eventually(expected, STEP, || {
            fs::write(&input, cluster.object().to_string())
                .expect("the test directory is writable");
            let input = File::open(&input).expect("the file was written");
            let output = Command::new(&program).arg(&script).stdin(input).output();
            let output = output.expect("the program starts");
            assert!(output.status.success(), "{output:?}");
            if output.stdout.starts_with(expected.as_bytes()) {
                return Ok(());
            }
            std::thread::sleep(std::time::Duration::from_millis(200));
            Err(format!("{output:?}"))
        });
    };
    let unprocessed = "InProgress Progressing the operator has not processed";

    until(unprocessed);
    let mut operator = Operator::start(world, &Options::of(n));
    until("Current Healthy Paused");
    world.kubelet.set_schedulable(n, false);
    cluster.patch(&json!({"paused": false}));
    until("InProgress Progressing MemberCannotStart");
    world.kubelet.set_schedulable(n, true);
    until("Current Healthy QuorumHealthy");
    cluster.patch(&json!({"version": "0.0.1"}));
    until("Failed Degraded UnsupportedVersionPath");
    cluster.patch(&json!({"version": paused["version"], "paused": true}));
    until("Current Healthy Paused");
    world.kubelet.stop(n, "q-0");
    until("InProgress Degraded");
    world.kubelet.allow_start(n, "q-0");
    cluster.patch(&json!({"paused": false, "replicas": 0}));
    until("Current Healthy Hibernated");
    operator.kill();
    cluster.scale(1);
    until(unprocessed);
    cluster.kubectl(&["delete", "qc", "q", "--wait=false"]);
    until("Terminating Progressing the cluster is being deleted");
}

/// Argo CD spares objects with an owner. This selector does not, so it deletes more.
#[test]
fn pruning_by_the_instance_label_deletes_no_data() {
    let test = "pruning_by_the_instance_label_deletes_no_data";
    let Some(world) = world(test) else {
        return;
    };
    let cluster = Cluster::create(world, "pruned", &spec(1));
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(1, STEP);
    cluster.etcdctl().ok(&["put", "kept", "yes"]);
    let kinds = "persistentvolumeclaims,pods,services,poddisruptionbudgets";
    let pruned = cluster.kubectl(&[
        "delete",
        kinds,
        "--selector=app.kubernetes.io/instance=q",
        "--wait=false",
    ]);
    assert!(pruned.contains("q-peers") && !pruned.contains("data-"), "{pruned}");
    hibernate(&cluster);
    cluster.scale(1);
    cluster.until_ready(1, STEP);
    assert_eq!(cluster.etcdctl().ok(&["get", "kept"]), "kept\nyes\n");
    assert_eq!(names(&cluster.list("services")), ["q", "q-peers"]);
}
