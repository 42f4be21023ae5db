//! Operators for some namespaces, with the Roles and flags of a Helm release, and the deletion of these
//! namespaces.

use serde_json::json;
use testkit::eventually;

use crate::charts::{chart, ok as helm, world_with_helm};
use crate::cluster::{Cluster, STEP, condition, spec};
use crate::operator::{Operator, Options};
use crate::world::World;

#[test]
fn a_namespace_is_deleted_together_with_its_only_operator() {
    let test = "a_namespace_is_deleted_together_with_its_only_operator";
    let Some(world) = world_with_helm(test) else {
        return;
    };
    let cluster = Cluster::create(world, "together", &spec(1));
    let n = cluster.ns.name.as_str();
    let mut operator = install(world, n, &[n]);
    cluster.until_ready(1, STEP);
    operator.assert_permissions_suffice();
    world.kubectl(&["delete", "namespace", n, "--wait=false"]);
    // The operator's Pod would be deleted with those of the members.
    cluster.until("the deletion of the Pods", STEP * 2, |_| {
        let pods = cluster.list("pods");
        pods.iter().all(|pod| pod["metadata"]["deletionTimestamp"].is_string())
    });
    operator.kill();
    until_deleted(world, n);
}

#[test]
fn several_namespaces_are_managed_and_one_can_be_deleted() {
    let test = "several_namespaces_are_managed_and_one_can_be_deleted";
    let Some(world) = world_with_helm(test) else {
        return;
    };
    let [kept, deleted, unwatched] =
        ["listed", "listed-too", "unlisted"].map(|word| Cluster::create(world, word, &spec(1)));
    let operator = install(world, &unwatched.ns.name, &[&kept.ns.name, &deleted.ns.name]);
    for cluster in [&kept, &deleted] {
        cluster.until_ready(1, STEP);
        cluster.kubectl(&["get", "lease", "quorate-operator-of-namespace"]);
    }
    operator.assert_permissions_suffice();
    assert!(unwatched.status()["conditions"].is_null());

    // Without Pods, Kubernetes deletes the cluster and the operator's Role at the same time.
    hibernate(&deleted);
    deleted.patch(&json!({"paused": true}));
    world.kubectl(&["delete", "namespace", &deleted.ns.name, "--wait=false"]);
    until_deleted(world, &deleted.ns.name);
    kept.until("the loss of the other lease", STEP, |_| operator.log().contains("lost the lease"));
    hibernate(&kept);
    let metrics = operator.metrics();
    assert!(
        metrics.contains("quorate_operator_leader 1") && !metrics.contains(&deleted.ns.name),
        "{metrics}"
    );
}

/// Installs the chart without any cluster-scoped object, and starts the operator of its Deployment.
fn install(world: &World, namespace: &str, watched: &[&str]) -> Operator {
    let path = chart("quorate-operator").display().to_string();
    let watched = format!("--set=watchNamespaces={{{}}}", watched.join(","));
    let narrow = "--set=crds.install=false,rbac.clusterReads=false,deletionPolicy.enabled=false";
    let name = "quorate-operator";
    helm(world, &["install", name, &path, "-n", namespace, &watched, narrow]);
    let arguments = "--output=jsonpath={.spec.template.spec.containers[0].args[*]}";
    let arguments = world.kubectl(&["-n", namespace, "get", "deployment", name, arguments]);
    let flags = arguments.split(' ').filter(|flag| !flag.starts_with("--metrics-bind-address"));
    let sooner = ["--leader-elect-renew-deadline=8", "--leader-elect-retry-period=1"];
    let options = Options {
        flags: flags.chain(sooner).map(str::to_owned).collect(),
        account: Some((namespace.to_owned(), name.to_owned())),
        default_log_level: true,
        ..Options::default()
    };
    Operator::start(world, &options)
}

/// Scales a cluster to zero, and waits until it is hibernated.
pub(crate) fn hibernate(cluster: &Cluster) {
    cluster.patch(&json!({"replicas": 0}));
    cluster.until("hibernation", STEP, |object| {
        object["status"]["replicas"] == 0 && condition(object, "Ready") == "True"
    });
}

fn until_deleted(world: &World, namespace: &str) {
    let namespaces = kube::Api::<k8s_openapi::api::core::v1::Namespace>::all(world.client.clone());
    eventually("the end of the deletion", STEP * 2, || {
        std::thread::sleep(std::time::Duration::from_millis(200));
        match world.wait(namespaces.get_opt(namespace)) {
            Ok(None) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}
