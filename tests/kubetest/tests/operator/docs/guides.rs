//! Runs the commands of docs/kubernetes/networking.md and docs/start/sizing.md.

use serde_json::json;

use crate::charts::world_with_helm;
use crate::cluster::{Cluster, STEP, condition, spec};
use crate::operator::{Operator, Options};
use crate::pages::Page;
use crate::world::{whole, world};

#[test]
fn the_commands_of_the_networking_page_work() {
    let test = "the_commands_of_the_networking_page_work";
    let Some(world) = world_with_helm(test) else {
        return;
    };
    let mut cluster = Cluster::planned(world, "networking");
    cluster.name = "orders".to_owned();
    let n = cluster.ns.name.as_str();
    let _operator = Operator::start(world, &Options::of(n));
    cluster.apply(&spec(1));
    let mut page = Page::open(world, n, "kubernetes/networking.md");
    page.install_operator_chart(n);
    cluster.until_ready(1, STEP);
    let admitted = page.run("Default clients");
    assert!(admitted.contains("only clients in this namespace"), "{admitted}");
    let endpoints = page.run("Ports");
    assert!(endpoints.contains(&format!("orders.{n}.svc:2379")), "{endpoints}");

    cluster.patch(&json!({"networkPolicy": {"clients": [{"ipBlock": {"cidr": "10.0.0.0/99"}}]}}));
    let object = cluster.until_waiting("Refused", STEP);
    let message = object["status"]["blocked"]["message"].to_string();
    assert!(
        message.contains("10.0.0.0/99") && message.contains("spec.networkPolicy.clients"),
        "{message}"
    );
    let states = ["Ready", "Stalled", "Available"].map(|kind| condition(&object, kind));
    assert_eq!(states, ["False", "True", "True"]);
    cluster.until_event("Refused");
    let policy = page.run("Allow clients");
    assert!(policy.contains("app=shop"), "{policy}");

    page.run("Namespaces that deny egress");
    page.run("Members outside of the mesh");
    let pod = &cluster.list("pods")[0]["metadata"];
    assert_eq!(pod["labels"]["sidecar.istio.io/inject"], "false");
    assert_eq!(pod["annotations"]["linkerd.io/inject"], "disabled");
    page.run("Members and operator in the mesh");
    let labels = "--output=jsonpath={.spec.template.metadata.labels}";
    let labels = cluster.kubectl(&["get", "deployment/quorate-operator", labels]);
    assert!(labels.contains(r#""sidecar.istio.io/inject":"true""#), "{labels}");
    page.finish();
}

#[test]
fn the_commands_of_the_sizing_page_work() {
    let test = "the_commands_of_the_sizing_page_work";
    let Some(world) = world(test) else {
        return;
    };
    let cluster = Cluster::planned(world, "sizing");
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let mut page = Page::open(world, &cluster.ns.name, "start/sizing.md");
    if !whole() {
        page.replace("replicas: 3", "replicas: 1\n  membership: {minHealthySeconds: 0}");
    }
    page.run("Example");
    page.replace("//orders:", &format!("//{}:", cluster.address("orders-0")));
    page.run("Measure");
    assert_eq!(cluster.etcdctl().json(&["get", "a"])["header"]["revision"], 1001);
    let table = page.run("Measure");
    assert!(table.contains("4.3 GB"), "{table}");
    page.finish();
}
