//! Admission policies that restrict the Pods of members.

use serde_json::{Value, json};
use testkit::eventually;

use super::follower;
use crate::cluster::{Cluster, STEP, spec};
use crate::operator::{Operator, Options};
use crate::world::world;

/// Admits only Pods for which this expression holds into the cluster's namespace. Returns when the API
/// server uses it.
fn admit_only(cluster: &Cluster, expression: &str) {
    let name = &cluster.ns.name;
    let object = |kind: &str, spec: Value| {
        json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind,
            "metadata": {"name": name}, "spec": spec})
    };
    let policy = json!({
        "matchConstraints": {
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}},
            "resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"],
                "operations": ["CREATE"], "resources": ["pods"]}],
        },
        "validations": [{"expression": expression}],
    });
    let binding = json!({"policyName": name, "validationActions": ["Deny"]});
    let world = cluster.world();
    world.apply(&object("ValidatingAdmissionPolicy", policy)).expect("the policy is valid");
    world.apply(&object("ValidatingAdmissionPolicyBinding", binding)).expect("it is valid");
    eventually("the rejection of a bare Pod", STEP, || {
        match world.control.kubectl(&["-n", name, "run", "a", "--image=a", "--dry-run=server"]) {
            Err(error) if error.contains(expression) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
fn a_policy_against_bare_pods_admits_members_and_a_stricter_one_costs_no_voter() {
    let test = "a_policy_against_bare_pods_admits_members_and_a_stricter_one_costs_no_voter";
    let Some(world) = world(test) else {
        return;
    };
    let has_controller = "has(object.metadata.ownerReferences) && \
        object.metadata.ownerReferences.exists(o, o.kind == 'QuorateMember' && o.controller)";
    let cluster = Cluster::planned(world, "bare-pods");
    admit_only(&cluster, has_controller);
    cluster.apply(&spec(3));
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let lost = follower(&cluster.until_ready(3, STEP * 2));

    admit_only(&cluster, "has(object.spec.runtimeClassName)");
    cluster.lose_volume(&lost);
    let object = cluster.until_waiting("PodRejected", STEP);
    assert_eq!(object["status"]["quorum"]["voters"], 3, "{object}");

    admit_only(&cluster, has_controller);
    cluster.until("the replacement", STEP * 2, |_| !cluster.members().contains(&lost));
    cluster.until_ready(3, STEP * 2);
}
