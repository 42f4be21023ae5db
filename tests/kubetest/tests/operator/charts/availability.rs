//! The operator stays up: its standby, its disruption budget and the settings of its Pods.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::{eventually, metrics};

use super::{
    TIMEOUT, install_for_namespace, kubectl, ok, pod_template, start_replica, world_with_helm,
};
use crate::cluster::{Cluster, STEP, spec};
use crate::failures::evict;
use crate::fake_kubelet::IGNORED_LABEL;
use crate::operator::{Operator, get};
use crate::world::Ns;

fn is_ready(operator: &Operator) -> bool {
    get(&operator.metrics_address(), "/readyz").starts_with("HTTP/1.0 200")
}

/// Polls slowly, for conditions that take many seconds.
fn until(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(what, TIMEOUT, || {
        if holds() {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(100));
        Err("not yet".to_owned())
    });
}

#[test]
fn the_standby_acts_within_30_seconds_of_the_loss_of_the_leader() {
    let test = "the_standby_acts_within_30_seconds_of_the_loss_of_the_leader";
    let Some(world) = world_with_helm(test) else { return };
    let cluster = Cluster::create(world, "standby", &spec(1));
    let n = cluster.ns.name.as_str();
    install_for_namespace(world, n, &[]);
    let mut leader = start_replica(world, n, &[]);
    cluster.until_ready(1, STEP);
    let standby = start_replica(world, n, &[]);
    until("the standby", || standby.log().contains("standing by"));
    assert!(is_ready(&standby), "a rolling upgrade and `helm test` need a ready standby");
    let idle = standby.metrics();
    assert_eq!(metrics::find(&idle, "quorate_operator_leader"), Some(0.0));
    assert!(!idle.contains(n) && leader.metrics().contains(n), "{idle}");

    // The lease lasts longest if the leader is lost right after a renewal.
    let renewals = |operator: &Operator| {
        let seen = operator.proxy.seen().into_iter();
        seen.filter(|seen| seen.method == "PUT" && seen.path.contains("/leases/")).count()
    };
    let before = renewals(&leader);
    until("a renewal", || renewals(&leader) > before);
    leader.kill();
    let lost = Instant::now();
    cluster.kubectl(&["delete", "pod", "q-0", "--wait=false"]);
    until("the Pod of the member", || standby.created_pods() == ["q-0"]);
    let failover = lost.elapsed();
    eprintln!("the standby has created the Pod {failover:.1?} after the loss of the leader");
    assert!(failover < Duration::from_secs(30), "{failover:?}");
    cluster.until_ready(1, STEP);
    assert!(standby.metrics().contains(n));
    standby.assert_permissions_suffice();
    ok(world, &["uninstall", "quorate-operator", "-n", n]);
}

/// The test acts as the ReplicaSet and as the kubelet of the operator's Pods.
#[test]
fn the_budget_delays_the_drain_of_a_single_node_but_does_not_block_it() {
    let test = "the_budget_delays_the_drain_of_a_single_node_but_does_not_block_it";
    let Some(world) = world_with_helm(test) else { return };
    let cluster = Cluster::planned(world, "own-budget");
    let n = cluster.ns.name.as_str();
    install_for_namespace(world, n, &[]);
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": n}});
    world.apply(&node).expect("the node is valid");
    let uid =
        cluster.kubectl(&["get", "deployment/quorate-operator", "-o=jsonpath={.metadata.uid}"]);
    let set_ready = |pod: &str, ready: &str| {
        let conditions = json!([{"type": "Ready", "status": ready}]);
        let patch = json!({"status": {"phase": "Running", "conditions": conditions}}).to_string();
        cluster.kubectl(&["patch", "pod", pod, "--subresource=status", "-p", &patch]);
    };
    for name in ["first", "last"] {
        let mut pod = pod_template(world, n);
        pod["apiVersion"] = json!("v1");
        pod["kind"] = json!("Pod");
        pod["metadata"]["name"] = json!(name);
        pod["metadata"]["namespace"] = json!(n);
        pod["metadata"]["labels"][IGNORED_LABEL] = json!("true");
        pod["metadata"]["ownerReferences"] = json!([{"apiVersion": "apps/v1", "kind": "Deployment",
            "name": "quorate-operator", "uid": uid, "controller": true}]);
        // Admission needs the PriorityClass in its cache.
        eventually("the Pod", TIMEOUT, || world.apply(&pod));
        set_ready(name, "True");
    }
    let allowed =
        || cluster.list("poddisruptionbudgets")[0]["status"]["disruptionsAllowed"].clone();
    until("a budget for two replicas", || allowed() == 1);
    let last = start_replica(world, n, &["--own-budget-timeout=4"]);
    last.until_first_reconcile();
    evict(&cluster, "first").expect("the budget permits one eviction");
    let error = evict(&cluster, "last").expect_err("the budget keeps the last replica");
    assert!(error.contains("disruption budget"), "{error}");

    // Without a drain, the last replica stays ready beyond the timeout.
    let node_reads =
        || last.proxy.seen().iter().filter(|seen| seen.path.contains("/nodes")).count();
    until("three reads of the node", || node_reads() >= 3);
    assert!(is_ready(&last));
    world.kubectl(&["cordon", n]);
    let cordoned = Instant::now();
    until("the end of the wait", || !is_ready(&last));
    assert!(cordoned.elapsed() >= Duration::from_secs(4));
    set_ready("last", "False");
    evict(&cluster, "last").expect("the budget does not keep a replica that is not ready");
    world.kubectl(&["uncordon", n]);
    until("the readiness after the drain", || is_ready(&last));
    last.assert_permissions_suffice();
    world.kubectl(&["delete", "node", n]);
    ok(world, &["uninstall", "quorate-operator", "-n", n]);
}

#[test]
fn the_pods_get_a_priority_a_spread_and_short_tolerations() {
    let test = "the_pods_get_a_priority_a_spread_and_short_tolerations";
    let Some(world) = world_with_helm(test) else { return };
    // Two releases of one name, of which one is in a namespace with a prefix that classes must not have.
    let namespaces = ["system-tools", "priority"].map(|word| Ns::new(world, word));
    for namespace in &namespaces {
        install_for_namespace(world, &namespace.name, &[]);
    }
    for namespace in &namespaces {
        let n = namespace.name.as_str();
        let template = pod_template(world, n);
        let mut labels = template["metadata"]["labels"].clone();
        labels["pod-template-hash"] = json!("abc");
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "spec": template["spec"],
            "metadata": {"name": "replica", "namespace": n, "labels": labels}});
        let create = ["create", "--dry-run=server", "--output=jsonpath={.spec}", "-f", "-"];
        let admitted = eventually("the Pod", TIMEOUT, || kubectl(world, &create, &pod.to_string()));
        let admitted: Value = serde_json::from_str(&admitted).expect("kubectl prints JSON");
        assert_eq!(admitted["priority"], 1_000_000);
        assert_eq!(admitted["preemptionPolicy"], "Never");
        // Kubernetes adds tolerations of five minutes for the taints that have none.
        let tolerations = admitted["tolerations"].as_array().expect("tolerations");
        let seconds: Value =
            tolerations.iter().map(|taint| taint["tolerationSeconds"].clone()).collect();
        assert_eq!(seconds, json!([20, 20]));
        let spread = &admitted["affinity"]["podAntiAffinity"];
        assert!(spread["requiredDuringSchedulingIgnoredDuringExecution"].is_null(), "{spread}");
        let term = &spread["preferredDuringSchedulingIgnoredDuringExecution"][0]["podAffinityTerm"];
        assert_eq!(term["topologyKey"], "kubernetes.io/hostname");
        assert_eq!(term["labelSelector"]["matchExpressions"][0]["values"], json!(["abc"]));
        ok(world, &["uninstall", "quorate-operator", "-n", n]);
    }
}

#[test]
fn a_user_without_cluster_scoped_rights_can_install_the_operator() {
    let test = "a_user_without_cluster_scoped_rights_can_install_the_operator";
    let Some(world) = world_with_helm(test) else { return };
    let namespace = Ns::new(world, "tenant");
    let n = namespace.name.as_str();
    let bind = ["create", "rolebinding", "owner", "--clusterrole=cluster-admin", "--user=tenant"];
    world.kubectl(&[&["-n", n][..], &bind].concat());
    install_for_namespace(world, n, &["--kube-as-user=tenant", "--set=rbac.clusterReads=false"]);
    assert!(pod_template(world, n)["spec"]["priorityClassName"].is_null());
    assert_eq!(world.kubectl(&["-n", n, "get", "poddisruptionbudgets", "-o=name"]), "");
}
