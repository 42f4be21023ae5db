//! `imagePolicy.allowedRepositories` of the operator's chart.

use serde_json::{Value, json};
use testkit::eventually;

use super::{TIMEOUT, chart, kubectl, ok, world_with_helm};
use crate::world::Ns;

#[test]
fn the_operator_may_create_pods_only_with_allowed_images() {
    let Some(world) = world_with_helm("the_operator_may_create_pods_only_with_allowed_images")
    else {
        return;
    };
    let namespace = Ns::new(world, "images");
    let n = &namespace.name;
    let path = chart("quorate-operator").display().to_string();
    let allowed = "--set=imagePolicy.allowedRepositories={r.example/quorate,tools.example/,local}";
    let only = ["--set=crds.install=false", "--set=deletionPolicy.enabled=false"];
    ok(world, &[&["install", "images", &path, "-n", n, allowed][..], &only].concat());
    let operator = format!("--as=system:serviceaccount:{n}:images-quorate-operator");
    let create = |user: &str, field: &str, value: Value| {
        let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"},
            "spec": {"containers": [{"name": "a", "image": "r.example/quorate:0.1.0"}]}});
        pod["spec"][field] = value;
        kubectl(world, &["create", "-n", n, "--dry-run=server", user, "-f", "-"], &pod.to_string())
    };
    let containers =
        |image: &str| json!([{"name": "b", "image": "local"}, {"name": "c", "image": image}]);
    for (field, value) in [
        ("containers", containers("r.example/quorate-other:1")),
        ("containers", containers("r.example/quorate/other")),
        ("containers", containers("local:5000/other")),
        ("initContainers", containers("tools.example.org/a")),
        ("volumes", json!([{"name": "a", "image": {"reference": "other"}}])),
    ] {
        eventually(&format!("the rejection of {value}"), TIMEOUT, || {
            match create(&operator, field, value.clone()) {
                Err(error) if error.contains("is not allowed, expected one of") => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }
    for image in ["r.example/quorate:1@sha256:01", "tools.example/a/b:1"] {
        create(&operator, "initContainers", containers(image)).expect(image);
    }
    create("--as=", "containers", containers("other")).expect("other users are not restricted");
    ok(world, &["uninstall", "images", "-n", n]);
}
