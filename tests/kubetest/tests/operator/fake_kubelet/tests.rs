//! The status of a Pod follows its process.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use testkit::eventually;

use crate::world::{Ns, world};

/// Time for a process to start or end on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(30);

fn claim(namespace: &str, name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    })
}

fn pod(namespace: &str, address: &str, image: &str) -> Value {
    let url = |port: u16| format!("http://{address}:{port}");
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "alone", "namespace": namespace},
        "spec": {
            "terminationGracePeriodSeconds": 20,
            "containers": [{
                "name": "quorate", "image": image,
                "args": [
                    "--name=alone", "--data-dir=/var/lib/quorate/data",
                    format!("--listen-client-urls={}", url(2379)),
                    format!("--advertise-client-urls={}", url(2379)),
                    format!("--listen-peer-urls={}", url(2380)),
                    format!("--initial-advertise-peer-urls={}", url(2380)),
                    format!("--listen-metrics-urls={}", url(2381)),
                    format!("--initial-cluster=alone={}", url(2380)),
                ],
            }],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data-alone"}}],
        },
    })
}

#[test]
fn a_pods_status_follows_its_process() {
    let Some(world) = world("a_pods_status_follows_its_process") else {
        return;
    };
    let namespace = Ns::new(world, "kubelet");
    let n = namespace.name.as_str();
    let address = "127.201.7.9";
    world.apply(&claim(n, "data-alone")).expect("the claim is accepted");
    world.apply(&pod(n, address, "nowhere.invalid/nothing:1")).expect("the Pod is valid");
    let get = |path: &str| {
        world.control.kubectl(&[
            "-n",
            n,
            "get",
            "pod",
            "alone",
            "-o",
            &format!("jsonpath={{{path}}}"),
        ])
    };
    let until = |path: &str, expected: &str| {
        eventually(&format!("{path} {expected}"), TIMEOUT, || match get(path) {
            Ok(text) if text == expected => Ok(()),
            other => Err(format!("{other:?}")),
        });
    };
    until(".status.containerStatuses[0].state.waiting.reason", "ImagePullBackOff");
    world.kubectl(&["-n", n, "delete", "pod", "alone", "--wait=true", "--timeout=30s"]);
    let image = format!("any/quorate:{}", testkit::VERSION);
    world.apply(&pod(n, address, &image)).expect("the Pod is valid");
    let ready = ".status.conditions[?(@.type==\"Ready\")].status";
    until(ready, "True");
    assert_eq!(get(".status.podIP").expect("the Pod has an address"), address);

    // A killed process is started again with its data.
    let etcdctl =
        testkit::Etcdctl::new(&[format!("{address}:2379")]).expect("etcdctl was found before");
    etcdctl.ok(&["put", "a", "1"]);
    world.kubelet.kill(n, "alone");
    until(".status.containerStatuses[0].restartCount", "1");
    until(".status.containerStatuses[0].lastState.terminated.exitCode", "137");
    until(ready, "True");
    assert_eq!(etcdctl.ok(&["get", "a", "--print-value-only"]).trim(), "1");

    // On a node that does not report, the Pod stays Terminating until the node reports again.
    let node = world.kubelet.node_of(n, "alone").expect("the process runs");
    world.kubelet.fail_node(n, &node);
    world.kubectl(&["-n", n, "delete", "pod", "alone", "--wait=false", "--grace-period=1"]);
    // A deletion's timestamp is the end of the grace period.
    eventually("the end of the grace period", TIMEOUT, || {
        let timestamp = get(".metadata.deletionTimestamp")?;
        let at: Timestamp = timestamp.parse().map_err(|error| format!("{timestamp:?}: {error}"))?;
        let is_over = Timestamp::now().as_second() > at.as_second() + 1;
        is_over.then_some(()).ok_or(timestamp)
    });
    let pod = get(".metadata.name").expect("the Pod still exists");
    assert_eq!(pod, "alone");
    world.kubelet.restore_node(n, &node);
    eventually("the deletion of the Pod", TIMEOUT, || match get(".metadata.uid") {
        Err(error) if error.contains("NotFound") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert_eq!(world.kubelet.processes(n), []);
}
