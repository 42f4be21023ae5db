//! Whom the NetworkPolicy of a cluster admits. No network plugin runs here, so the tests read the
//! rules.

use serde_json::{Value, json};

use crate::cluster::{Cluster, STEP, condition, spec};
use crate::operator::{Operator, Options};
use crate::world::world;

/// Waits for this reason of `ClientsRestricted`, and returns the rules after that for the peer port.
pub(crate) fn until_clients(cluster: &Cluster, reason: &str) -> Vec<Value> {
    cluster.until(reason, STEP, |object| {
        let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
        conditions.any(|found| found["type"] == "ClientsRestricted" && found["reason"] == reason)
    });
    let mut policies = cluster.list("networkpolicies").into_iter();
    let own = policies.find(|policy| policy["metadata"]["name"] == cluster.name);
    own.expect("the policy exists")["spec"]["ingress"].as_array().expect("rules")[1..].to_vec()
}

/// Applies a policy that denies all incoming connections of the namespace.
pub(crate) fn deny_by_default(cluster: &Cluster, name: &str) {
    let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": name, "namespace": cluster.ns.name},
        "spec": {"podSelector": {}, "policyTypes": ["Ingress"]}});
    cluster.world().apply(&policy).expect("the policy is accepted");
}

#[test]
fn a_new_cluster_starts_only_behind_a_policy_that_overrides_no_other() {
    let test = "a_new_cluster_starts_only_behind_a_policy_that_overrides_no_other";
    let Some(world) = world(test) else {
        return;
    };
    let mut wanted = spec(1);
    wanted["networkPolicy"] = json!({"clients": [{"ipBlock": {"cidr": "10.0.0.0/99"}}]});
    let cluster = Cluster::create(world, "policy", &wanted);
    let mut options = Options::of(&cluster.ns.name);
    options.flags.push("--own-pod-labels=app=operator".to_owned());
    let operator = Operator::start(world, &options);
    let until_refused = |cause: &str| {
        cluster
            .until(cause, STEP, |object| object["status"]["blocked"].to_string().contains(cause));
        let seen = operator.reconciles();
        let object = cluster.until("a further reconcile", STEP, |_| operator.reconciles() > seen);
        assert_eq!(condition(&object, "ClientsRestricted"), "Unknown");
        assert!(object["status"]["target"].is_null(), "an action was recorded: {object}");
        assert_eq!(operator.created_pods(), [""; 0]);
    };
    until_refused("10.0.0.0/99");

    // Another policy has the name that the cluster needs.
    deny_by_default(&cluster, "q");
    cluster.patch(&json!({"networkPolicy": {"clients": null}}));
    until_refused("NetworkPolicy q that is not this cluster's");

    deny_by_default(&cluster, "default-deny");
    cluster.kubectl(&["delete", "networkpolicy/q"]);
    cluster.until_ready(1, STEP);
    let closed = until_clients(&cluster, "OtherPolicies");
    assert_eq!(closed.len(), 1, "{closed:?}");
    let peers = closed[0]["from"].as_array().expect("a rule without peers admits everybody");
    let pods: Value = peers.iter().map(|peer| peer["podSelector"]["matchLabels"].clone()).collect();
    assert_eq!(
        pods,
        json!([{"quorate.dev/cluster": "q"}, {"app": "operator"}, {"quorate.dev/backup-of": "q"}])
    );
    cluster.until_event("OtherPolicies");

    cluster.kubectl(&["delete", "networkpolicy/default-deny"]);
    let rules = until_clients(&cluster, "OwnNamespace");
    assert_eq!(rules[0]["from"], json!([peers[0], peers[1], {"podSelector": {}}, peers[2]]));
    assert_eq!(rules[1]["ports"], json!([{"port": 2381, "protocol": "TCP"}]));

    cluster.patch(&json!({"service": {"type": "NodePort"}}));
    assert!(until_clients(&cluster, "ExternalService")[0]["from"].is_null());
    deny_by_default(&cluster, "later");
    assert_eq!(until_clients(&cluster, "OtherPolicies"), closed);
    operator.assert_permissions_suffice();
}
