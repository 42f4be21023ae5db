//! Foreign objects with names that the cluster needs.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use testkit::eventually;

use crate::cluster::{Cluster, STEP, spec};
use crate::operator::{Operator, Options};
use crate::world::world;

/// Objects like those of a StatefulSet `q`.
fn foreign_objects(namespace: &str) -> Vec<Value> {
    let meta = |name: &str| json!({"name": name, "namespace": namespace, "labels": {"app": "q"}});
    vec![
        json!({"apiVersion": "v1", "kind": "Service", "metadata": meta("q"),
            "spec": {"selector": {"app": "q"}, "ports": [{"name": "web", "port": 80}]}}),
        json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": meta("q"),
            "spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"app": "q"}}}}),
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": meta("data-q-0"),
            "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "missing",
                "resources": {"requests": {"storage": "1Gi"}}}}),
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": meta("q-0"),
            "spec": {"containers": [{"name": "web", "image": "registry.invalid/web"}]}}),
    ]
}

/// `kind/name` for kubectl.
fn path(object: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_lowercase();
    format!("{}/{}", text(&object["kind"]), text(&object["metadata"]["name"]))
}

#[test]
fn foreign_objects_are_reported_and_not_changed() {
    let Some(world) = world("foreign_objects_are_reported_and_not_changed") else {
        return;
    };
    let cluster = Cluster::create(world, "others", &spec(1));
    world.kubelet.set_schedulable(&cluster.ns.name, false);
    let foreign = foreign_objects(&cluster.ns.name);
    for object in &foreign {
        world.apply(object).expect("the object is accepted");
    }
    let current = |path: &str| -> Value {
        let text = cluster.kubectl(&["get", path, "--output=json"]);
        let object: Value = serde_json::from_str(&text).expect("the text is valid JSON");
        json!(
            [object["spec"], object["metadata"]["labels"], object["metadata"]["ownerReferences"],]
        )
    };
    let paths: Vec<String> = foreign.iter().map(path).collect();
    let before: Vec<Value> = paths.iter().map(|path| current(path)).collect();
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));

    // The objects are reported one after the other, and only the user deletes them.
    let mut remaining: BTreeSet<&String> = paths.iter().collect();
    while !remaining.is_empty() {
        let named_by = |object: &Value| {
            let message = object["status"]["blocked"]["message"].to_string();
            let message = message.to_lowercase();
            remaining.iter().copied().find(|path| {
                // A claim could hold data, so the cluster waits before it begins.
                if let Some(claim) = path.strip_prefix("persistentvolumeclaim/") {
                    let waiting = object["status"]["waiting"].to_string();
                    return waiting.contains(&format!("kubectl label pvc {claim} "));
                }
                message.contains(&format!("there is a {} that is not", path.replace('/', " ")))
            })
        };
        let object = cluster
            .until("a report about a foreign object", STEP, |object| named_by(object).is_some());
        let named = named_by(&object).expect("the status names an object");
        if named == "service/q" {
            let states =
                ["Progressing", "Stalled"].map(|kind| crate::cluster::condition(&object, kind));
            assert_eq!(states, ["False", "True"]);
        }
        for (path, before) in paths.iter().zip(&before) {
            if remaining.contains(path) {
                assert_eq!(current(path), *before, "{path}");
            }
        }
        cluster.kubectl(&["delete", named, "--grace-period=0", "--force", "--wait=false"]);
        remaining.remove(named);
        // From now on the Pod is the operator's. The foreign one never ran.
        if named == "pod/q-0" {
            world.kubelet.set_schedulable(&cluster.ns.name, true);
        }
    }
    cluster.until_ready(1, STEP * 2);
    cluster.assert_only_objects_of(1);
}

#[test]
fn a_service_that_cannot_be_created_is_reported_and_members_continue() {
    let Some(world) = world("a_service_that_cannot_be_created_is_reported_and_members_continue")
    else {
        return;
    };
    let cluster = Cluster::create(world, "service", &spec(1));
    let quota = |services| cluster.set_quota("services", services);
    quota(0);
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let exceeded = |object: &Value| {
        object["status"]["blocked"]["message"].to_string().contains("exceeded quota")
    };
    cluster.until("the report of the exceeded quota", STEP, exceeded);
    assert_eq!(cluster.list("pods").len(), 0, "a Pod was created without its Service");
    quota(2);
    cluster.until_ready(1, STEP * 2);
    // A removed label is restored, and the Service is still the cluster's.
    let label = "quorate.dev/cluster";
    cluster.kubectl(&["label", "service", "q", &format!("{label}-")]);
    eventually("the restored label", STEP, || {
        let words = ["get", "service", "q", "--output=jsonpath={.metadata.labels}"];
        let labels = cluster.kubectl(&words);
        labels.contains(label).then_some(()).ok_or(labels)
    });
    // A deleted Service that cannot be recreated does not affect members.
    quota(1);
    cluster.kubectl(&["delete", "service", "q-peers"]);
    cluster.until("the report of the exceeded quota", STEP, exceeded);
    cluster.etcdctl().ok(&["put", "a", "1"]);
    quota(2);
    eventually("the end of the rejections", STEP, || match &cluster.status()["blocked"] {
        Value::Null => Ok(()),
        blocked => Err(blocked.to_string()),
    });
}
