//! OpenShift's range of user IDs, imitated by an admission policy.

use serde_json::{Value, json};
use testkit::eventually;

use crate::charts::{chart, ok, world_with_helm};
use crate::cluster::{Cluster, STEP, spec};
use crate::operator::{Operator, Options};
use crate::world::workspace;

#[test]
fn operator_and_members_are_admitted_in_a_uid_range() {
    let Some(world) = world_with_helm("operator_and_members_are_admitted_in_a_uid_range") else {
        return;
    };
    let cluster = Cluster::planned(world, "openshift");
    let namespace = cluster.ns.name.as_str();
    let range = "openshift.io/sa.scc.uid-range=1000650000/10000";
    world.kubectl(&["annotate", "namespace", namespace, range]);
    world.kubectl(&["label", "namespace", namespace, "platform=openshift"]);
    let policy = workspace().join("tests/kubecluster/manifests/uid-range.yaml");
    world.kubectl(&["apply", "-f", &policy.to_string_lossy()]);
    let admit = |spec: &Value| {
        let spec = format!("--overrides={}", json!({"spec": spec}));
        world.control.kubectl(&[
            "-n",
            namespace,
            "run",
            "a",
            "--image=a",
            "--dry-run=server",
            &spec,
        ])
    };
    eventually("the policy", STEP, || {
        match admit(&json!({"securityContext": {"runAsUser": manifests::USER}})) {
            Err(error) if error.contains("must be in the range") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });

    let path = chart("quorate-operator").display().to_string();
    for (file, pointer) in [
        ("templates/deployment.yaml", "/spec/template/spec"),
        ("templates/tests/ready.yaml", "/spec"),
    ] {
        let account = "--set=serviceAccount.create=false";
        let priority = "--set=priorityClass.create=false";
        let text = ok(world, &["template", &path, account, priority, "--show-only", file]);
        let object: Value = serde_yaml::from_str(&text).expect("helm prints YAML");
        admit(object.pointer(pointer).expect("the spec of a Pod")).expect(file);
    }

    cluster.apply(&spec(1));
    let operator = Operator::start(world, &Options::of(namespace));
    cluster.until_ready(1, STEP);
    let pod = &cluster.list("pods")[0];
    assert_eq!(pod["spec"]["securityContext"]["fsGroup"], 1_000_650_000);
    operator.assert_permissions_suffice();
}
