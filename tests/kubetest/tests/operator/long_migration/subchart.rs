//! `docs/migrate/from-helm.md` with real Helm: etcd is a dependency of `testdata/shop`, whose clients list
//! single Pods.

use serde_json::{Value, json};
use testkit::eventually;

use super::joining;
use crate::cluster::{Cluster, STEP, names};
use crate::crds::with;
use crate::migration::source::{Access, PASSWORD, Source};
use crate::migration::{LIGHT_LOAD, PATIENCE, service};
use crate::operator::{Operator, Options};
use crate::pages::Page;
use crate::tls::secret;
use crate::world::{workspace, world};

#[test]
fn a_subchart_whose_pods_remove_their_members_moves() {
    move_out("a_subchart_whose_pods_remove_their_members_moves", 8, 3);
}

#[test]
fn a_subchart_with_a_hook_before_upgrades_moves() {
    move_out("a_subchart_with_a_hook_before_upgrades_moves", 12, 1);
}

fn move_out(test: &str, generation: u32, replicas: u32) {
    let Some(world) = world(test) else {
        return;
    };
    let mut cluster = Cluster::planned(world, "subchart");
    let mut page = Page::open(world, &cluster.ns.name, "migrate/from-helm.md");
    let chart = workspace().join("tests/kubetest/testdata/shop");
    let chart = chart.display().to_string();
    // No Job runs here, so an upgrade with the hook fails at the timeout.
    page.replace("example/shop", &format!("{chart} --timeout=20s"));
    page.replace("shop-etcd", "etcd");
    page.replace("--wait", "--wait --timeout=300");
    page.shell(&format!(
        "helm install shop {chart} --set=etcd.generation={generation},etcd.replicaCount={replicas} \
         --set=etcd.auth.rbac.rootPassword={PASSWORD}"
    ));
    let source = Source::start(&cluster, "etcd-3.5.37", replicas as usize, Access::Bitnami);
    source.pods().has_pre_stop = generation <= 10;
    let etcdctl = source.pods().etcdctl();
    etcdctl.ok(&["put", "key", "value"]);
    etcdctl.ok(&["compact", "2"]);
    let clients = source.start_clients(LIGHT_LOAD);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    assert!(endpoints(&cluster).starts_with("etcd-0.etcd-headless"));
    assert_the_dry_run_names_each_trap(&cluster, &source);

    cluster.name = "store".to_owned();
    page.run("Prepare the release");
    assert_eq!(endpoints(&cluster), "etcd:2379");
    page.run("Copy the Secrets");
    page.replace("http://etcd:2379", &source.endpoint());
    let small = format!("replicas: {replicas}\n  membership: {{minHealthySeconds: 1}}");
    page.replace("replicas: 3", &small);
    page.replace("  options:\n", "  options:\n    extraArgs: [--bcrypt-cost=4]\n");
    page.run("Move");
    let findings = cluster.status()["migration"]["findings"].to_string();
    assert!(findings.contains("ends the names etcd-headless"), "{findings}");
    assert!(
        !findings.contains("Helm") && !findings.contains("options.autoCompaction"),
        "{findings}"
    );
    page.run("Move");
    let assert_serves = || {
        cluster.until_ready(replicas, PATIENCE);
        assert_eq!(service(&cluster)["spec"]["selector"], json!(manifests::voters("store")));
        assert_eq!(endpoints(&cluster), "etcd:2379");
        clients.check();
    };
    assert_serves();

    page.run("Later upgrades");
    assert_serves();

    let key = || secret(&cluster, "etcd-jwt-token", "jwt-token.pem");
    let old_key = key();
    page.shell(&format!(
        "helm get values shop --output=yaml | helm template shop {chart} --values=- | kubectl apply -f -"
    ));
    assert_ne!(key(), old_key);
    assert_eq!(cluster.kubectl(&["get", "jobs", "--output=name"]), "");
    assert_eq!(source.pods().returns, 0);
    assert_serves();

    page.run("Remove the chart");
    page.finish();
    let left = cluster.kubectl(&["get", "secrets,statefulsets", "--output=name"]);
    assert!(!left.contains("/etcd"), "{left}");
    // New Pods find their Secrets, and accept the token from before the move.
    let uids = || -> Vec<Value> {
        let pods = cluster.list("pods").into_iter();
        pods.map(|pod| pod["metadata"]["uid"].clone()).collect()
    };
    let before = uids();
    let member = names(&cluster.list("quoratemembers")).remove(0);
    cluster.kubectl(&["delete", "pod", &member]);
    eventually("a new Pod that is ready", PATIENCE, || {
        let is_new = uids().iter().any(|uid| !before.contains(uid));
        let ready = world.kubelet.ready_addresses(&cluster.ns.name).len();
        (is_new && ready == replicas as usize).then_some(()).ok_or(format!("{ready} are ready"))
    });
    assert_serves();
    operator.assert_permissions_suffice();
}

/// What the application's configuration lists.
fn endpoints(cluster: &Cluster) -> String {
    cluster.kubectl(&["get", "configmap", "shop", "--output=jsonpath={.data.endpoints}"])
}

/// With a spec that suffices for etcd without Helm.
fn assert_the_dry_run_names_each_trap(cluster: &Cluster, source: &Source) {
    cluster.apply(&with(joining(cluster, source, "Replaced"), &json!({"replicas": 1})));
    let traps = [
        "blocker: spec.auth.rootPasswordSecretName names the Secret etcd of the Helm release shop",
        "blocker: spec.auth.jwt.secretName names the Secret etcd-jwt-token",
        "blocker: these names end with the members of the source: etcd-headless (",
        "warning: the Service etcd belongs to the Helm release shop",
        "spec.options.autoCompaction.retention for --auto-compaction-retention=1000",
    ];
    cluster.until("the findings", 2 * STEP, |object| {
        let findings = object["status"]["migration"]["findings"].to_string();
        traps.iter().all(|trap| findings.contains(trap))
    });
    assert_eq!(cluster.members(), [""; 0]);
    cluster.kubectl(&["delete", "qc", "q", "--timeout=120s"]);
}
