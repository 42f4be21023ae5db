//! The fields of docs/kubernetes/cluster-spec.md reach the member, its Pod and the Services.

use serde_json::{Value, json};
use testkit::{eventually, pages};

use crate::cluster::{Cluster, STEP, spec};
use crate::operator::{Operator, Options};
use crate::world::world;

/// Waits until the first object of a kind has these values. Null stands for a missing field.
fn until_fields(cluster: &Cluster, kind: &str, fields: &Value) {
    eventually(&format!("the fields of {kind}"), STEP, || {
        let object = cluster.list(kind).into_iter().next().unwrap_or_default();
        for (pointer, expected) in fields.as_object().expect("a map") {
            if object.pointer(pointer).unwrap_or(&Value::Null) != expected {
                return Err(format!("{pointer} is not {expected}: {object}"));
            }
        }
        Ok(())
    });
}

#[test]
fn the_examples_of_the_configuration_page_take_effect() {
    let Some(world) = world("the_examples_of_the_configuration_page_take_effect") else {
        return;
    };
    let cluster = Cluster::create(world, "fields", &spec(1));
    let level = "pod-security.kubernetes.io/enforce=restricted";
    world.kubectl(&["label", "namespace", &cluster.ns.name, level]);
    cluster.kubectl(&["create", "serviceaccount", "orders"]);
    let runtime = json!({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass",
        "metadata": {"name": "sandboxed"}, "handler": "sandbox"});
    world.apply(&runtime).expect("the class is valid");
    for block in pages::blocks_of("kubernetes/cluster-spec.md", "yaml") {
        let example: Value = serde_yaml::from_str(&block.text).expect("the example is valid YAML");
        let patch = format!("--patch={example}");
        cluster.kubectl(&["patch", "qc/q", "--type=merge", "--warnings-as-errors", &patch]);
    }
    let digest = cluster.object()["spec"]["image"]["digest"].clone();
    let image = format!(":{}-patched@{}", testkit::VERSION, digest.as_str().expect("a digest"));
    world.kubelet.add_image(&image, testkit::quorate());
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(1, STEP);

    let etcdctl = cluster.etcdctl();
    let status = etcdctl.json(&["endpoint", "status"]);
    assert_eq!(status[0]["Status"]["dbSizeQuota"], 536_870_912);
    let list = etcdctl.json(&["member", "list"]);
    assert_eq!(list["members"][0]["clientURLs"], json!(["http://orders.example.com:2379"]));
    let log = world.kubelet.log(&cluster.ns.name, "q-0");
    assert!(!log.contains(r#""level":"info""#), "{log}");
    let pod = json!({
        "/spec/serviceAccountName": "orders",
        "/spec/schedulerName": "storage-aware",
        "/spec/runtimeClassName": "sandboxed",
        "/spec/dnsConfig/searches": ["corp.example"],
        "/spec/securityContext/runAsUser": 1000,
        "/spec/containers/0/env/0/name": "GOMEMLIMIT",
        "/spec/containers/0/volumeMounts/1/mountPath": "/logs",
        "/spec/containers/1/name": "ship-logs",
    });
    until_fields(&cluster, "pods", &pod);
    let service = json!({
        "/metadata/labels/team": "shop",
        "/metadata/annotations/external-dns.alpha.kubernetes.io~1hostname": "orders.example.com",
        "/spec/type": "LoadBalancer",
        "/spec/loadBalancerClass": "example.com/internal",
        "/spec/loadBalancerSourceRanges": ["10.0.0.0/8"],
        "/spec/ipFamilyPolicy": "PreferDualStack",
    });
    until_fields(&cluster, "services", &service);

    // Changes of Services and claims restart no member, and keep what others have added.
    let uid = cluster.list("pods")[0]["metadata"]["uid"].clone();
    let claims = "persistentvolumeclaims";
    until_fields(&cluster, claims, &json!({"/metadata/labels/team": "shop"}));
    cluster.kubectl(&["label", "pvc/data-q-0", "service/q", "by=hand"]);
    cluster
        .patch(&json!({"service": null, "storage": {"labels": null, "annotations": {"a": "b"}}}));
    let labels = json!({"/metadata/labels/team": null, "/metadata/labels/by": "hand"});
    until_fields(&cluster, "services", &labels);
    until_fields(&cluster, "services", &json!({"/spec/type": "ClusterIP"}));
    until_fields(&cluster, claims, &labels);
    until_fields(&cluster, claims, &json!({"/metadata/annotations/a": "b"}));
    cluster.until_ready(1, STEP);
    assert_eq!(cluster.list("pods")[0]["metadata"]["uid"], uid);
    operator.assert_permissions_suffice();
}

#[test]
fn by_default_members_have_requests_and_suit_autoscalers_and_meshes() {
    let Some(world) = world("by_default_members_have_requests_and_suit_autoscalers_and_meshes")
    else {
        return;
    };
    let cluster = Cluster::create(world, "defaults", &spec(1));
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let pod = json!({
        "/metadata/annotations/cluster-autoscaler.kubernetes.io~1safe-to-evict": "true",
        "/status/qosClass": "Burstable",
    });
    until_fields(&cluster, "pods", &pod);
    let protocols = "--output=jsonpath={.items[*].spec.ports[*].appProtocol}";
    assert_eq!(cluster.kubectl(&["get", "services", protocols]), "tcp tcp tcp http");
}
