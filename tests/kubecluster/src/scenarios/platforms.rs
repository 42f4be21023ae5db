//! Scenarios for fields and platforms that need a real kubelet or a real network.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::{
    CLUSTER, NAMESPACE, NODE_TIMEOUT, OPERATOR_NAMESPACE, TIMEOUT, TestCluster, VERSION, cluster,
    ready_of, restricted,
};
use crate::node::NO_IPV6_PROFILE;
use crate::process::{until, workspace};

const OPERATOR: &str = "deployment/quorate-operator";

/// The reason of the condition Ready while it is true.
const READY: &str = "QuorumHealthy";

/// A client reads through a node port in each IP family of the cluster. With TLS, this needs the
/// advertised addresses in the certificate.
pub(super) fn reach_every_family(test: &TestCluster) -> Result<String> {
    test.patch(&json!({ "spec": { "service": {
        "type": "NodePort", "ipFamilyPolicy": "PreferDualStack",
    } } }))?;
    let port = until("node port", TIMEOUT, || {
        let service = test.kube.get(&["service", "-n", NAMESPACE, CLUSTER])?;
        let port = service["spec"]["ports"][0]["nodePort"].as_u64();
        Ok(u16::try_from(port.context("the Service has none")?)?)
    })?;
    let mut addresses = Vec::new();
    let writer = test.pod("writer")?;
    for host in writer["status"]["hostIPs"].as_array().context("the node has no addresses")? {
        let host: IpAddr = serde_json::from_value(host["ip"].clone())?;
        addresses.push(SocketAddr::new(host, port).to_string());
    }
    test.patch(&json!({ "spec": { "options": { "advertisedClientAddresses": addresses } } }))?;
    test.until_ready(3)?;
    let run = test.run_number()?.to_string();
    for address in &addresses {
        until(address, TIMEOUT, || test.client(&["check", &test.url_of(address), &run, "1"]))?;
    }
    test.patch(&json!({ "spec": { "service": null, "options": null } }))?;
    test.until_ready(3)?;
    Ok(format!("at {addresses:?}; {}", test.check_cluster()?))
}

/// A sidecar without an image stops at the first member, and the corrected one reaches all.
pub(super) fn add_a_sidecar(test: &TestCluster) -> Result<String> {
    let registry = &test.kube.registry;
    let set = |tag: &str, pull_policy: &str| {
        test.patch(&json!({ "spec": { "podTemplate": {
            "volumes": [{ "name": "scratch", "emptyDir": {} }],
            "initContainers": [{
                "name": "first", "image": format!("{registry}/quorate:{VERSION}"), "args": ["--version"],
            }],
            "sidecars": [{
                "name": "second",
                "image": format!("{registry}/quorate:{tag}"),
                "imagePullPolicy": pull_policy,
                "args": [
                    "--data-dir=/scratch/data",
                    "--listen-peer-urls=http://127.0.0.1:3380",
                    "--initial-advertise-peer-urls=http://127.0.0.1:3380",
                    "--listen-client-urls=http://127.0.0.1:3379",
                    "--advertise-client-urls=http://127.0.0.1:3379",
                ],
                "volumeMounts": [{ "name": "scratch", "mountPath": "/scratch" }],
            }],
        } } }))
    };
    let expect_sidecars = |expected: usize| {
        let names = "--output=jsonpath={.items[*].spec.containers[*].name}";
        let names = test.kube.kubectl(&["get", "pods", "-n", NAMESPACE, names])?;
        ensure!(
            names.matches("second").count() == expected,
            "the containers are {names}, expected {expected} sidecars"
        );
        Ok(())
    };
    set("missing", "Never")?;
    until_condition(test, NAMESPACE, "SidecarNotReady")?;
    test.check_cluster()?;
    expect_sidecars(1)?;
    set(VERSION, "IfNotPresent")?;
    test.until_ready(3)?;
    expect_sidecars(3)?;
    test.check_cluster()
}

/// Operator and member run as a user that their images do not have, as on OpenShift.
pub(super) fn run_in_a_uid_range(test: &TestCluster) -> Result<String> {
    const USER: i64 = 1_000_650_000;
    let policy = workspace().join("tests/kubecluster/manifests/uid-range.yaml");
    test.kube.kubectl(&["apply", "-f", &policy.to_string_lossy()])?;
    restart_operator(test, &json!({ "runAsUser": USER }))?;
    let name = "openshift";
    let mut namespace = restricted(name);
    namespace["metadata"]["labels"]["platform"] = json!("openshift");
    namespace["metadata"]["annotations"] =
        json!({ "openshift.io/sa.scc.uid-range": format!("{USER}/10000") });
    test.kube.apply(&namespace)?;
    apply_single(test, name, "tls", json!({ "enabled": true }))?;
    until_condition(test, name, READY)?;
    let pods = test.kube.get(&["pods", "-n", name])?;
    let user = &pods["items"][0]["status"]["containerStatuses"][0]["user"]["linux"]["uid"];
    ensure!(*user == USER, "the member runs as {user}");
    remove(test, name)
}

/// The kubelet ignores `fsGroup` for a host path, so the member starts only with `setOwner`.
pub(super) fn run_on_a_host_path(test: &TestCluster) -> Result<String> {
    let name = "host-path";
    let node = test.nodes()?.pop().context("there is no node")?;
    let mut namespace = restricted(name);
    namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] = json!("baseline");
    test.kube.apply(&namespace)?;
    test.kube.apply(&json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": { "name": name },
        "spec": {
            "storageClassName": name,
            "capacity": { "storage": "1Gi" },
            "accessModes": ["ReadWriteOnce"],
            "hostPath": { "path": "/var/volumes/host-path", "type": "DirectoryOrCreate" },
            "nodeAffinity": { "required": { "nodeSelectorTerms": [{ "matchExpressions": [
                { "key": "kubernetes.io/hostname", "operator": "In", "values": [node] },
            ] }] } },
        },
    }))?;
    for (set_owner, expected) in [(false, "ermission denied"), (true, READY)] {
        let storage = json!({ "size": "1Gi", "className": name, "setOwner": set_owner });
        apply_single(test, name, "storage", storage)?;
        until_condition(test, name, expected)?;
    }
    remove(test, name)
}

/// A member in memory has no claim, and a larger size replaces it.
pub(super) fn run_in_memory(test: &TestCluster) -> Result<String> {
    let name = "memory";
    test.kube.apply(&restricted(name))?;
    for size in ["256Mi", "512Mi"] {
        apply_single(test, name, "storage", json!({ "size": size, "type": "Memory" }))?;
        until_condition(test, name, READY)?;
    }
    let objects = test.kube.kubectl(&["get", "qm,pvc", "-n", name, "-o", "name"])?;
    ensure!(objects.trim() == format!("quoratemember.quorate.dev/{CLUSTER}-1"), "found {objects}");
    remove(test, name)
}

/// Operator and member start although they cannot create IPv6 sockets.
pub(super) fn run_without_ipv6(test: &TestCluster) -> Result<String> {
    let context =
        json!({ "seccompProfile": { "type": "Localhost", "localhostProfile": NO_IPV6_PROFILE } });
    restart_operator(test, &context)?;
    let name = "no-ipv6";
    test.kube.apply(&restricted(name))?;
    apply_single(test, name, "podTemplate", json!({ "securityContext": context }))?;
    until_condition(test, name, READY)?;
    let log = test.kube.kubectl(&["logs", "-n", OPERATOR_NAMESPACE, OPERATOR])?;
    ensure!(log.contains("0.0.0.0:8080"), "the operator does not listen on IPv4 only: {log}");
    remove(test, name)
}

/// Applies a cluster of one member with this field in its spec.
fn apply_single(test: &TestCluster, namespace: &str, field: &str, value: Value) -> Result<()> {
    let mut cluster = cluster(1, VERSION);
    cluster["metadata"]["namespace"] = json!(namespace);
    cluster["spec"][field] = value;
    test.kube.apply(&cluster)
}

/// Waits until the condition Ready of the current spec contains this text.
fn until_condition(test: &TestCluster, namespace: &str, text: &str) -> Result<()> {
    until(text, NODE_TIMEOUT, || {
        let object = test.kube.get(&["qc", "-n", namespace, CLUSTER])?;
        let ready = ready_of(&object).context("there is no status")?;
        let is_current = ready["observedGeneration"] == object["metadata"]["generation"];
        ensure!(is_current && ready.to_string().contains(text), "Ready is {ready}");
        Ok(())
    })
}

fn restart_operator(test: &TestCluster, context: &Value) -> Result<()> {
    let patch = json!({ "spec": { "template": { "spec": { "securityContext": context } } } });
    test.kube.kubectl(&["patch", "-n", OPERATOR_NAMESPACE, OPERATOR, "-p", &patch.to_string()])?;
    test.kube.kubectl(&[
        "rollout",
        "status",
        "-n",
        OPERATOR_NAMESPACE,
        OPERATOR,
        "--timeout=2m",
    ])?;
    Ok(())
}

fn remove(test: &TestCluster, namespace: &str) -> Result<String> {
    test.kube.kubectl(&["delete", "qc", "-n", namespace, CLUSTER, "--timeout=2m"])?;
    test.kube.kubectl(&["delete", "namespace", namespace, "--wait=false"])?;
    Ok(String::new())
}
