//! The image with etcd's conventions, under a real kubelet.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use super::{TIMEOUT, TestCluster, VERSION};
use crate::family::Family;
use crate::kube::{archive, etcd_tag};
use crate::node::Node;
use crate::process::{run, tool, until};

/// The static Pod that `kubeadm init` writes, and the address of the node on which it did.
const MANIFEST: &str = include_str!("../../../kubetest/tests/kube/kubeadm/node-1.yaml");
const RECORDED_ADDRESS: &str = "192.168.10.11";

/// The name of its mirror Pod.
const POD: &str = "etcd-node1";

const READY: &str = "{.status.conditions[?(@.type==\"Ready\")].status}";

/// The command that runbooks for kubeadm run in the Pod.
const ETCDCTL: [&str; 4] = [
    "etcdctl",
    "--cacert=/etc/kubernetes/pki/etcd/ca.crt",
    "--cert=/etc/kubernetes/pki/etcd/healthcheck-client.crt",
    "--key=/etc/kubernetes/pki/etcd/healthcheck-client.key",
];

/// Runs the image as kubeadm's static Pod, in which only the image is changed, and without a command.
pub(super) fn run_the_etcd_image(test: &TestCluster) -> Result<String> {
    let kube = &test.kube;
    let tag = etcd_tag(VERSION)?;
    let image = format!("{}/etcd:{tag}", kube.registry);
    kube.node(&["image", &archive("etcd", &tag)?.display().to_string()])?;

    let node = Node::new(1, kube.nodes.as_deref().context("the cluster has no nodes")?);
    let etc = node.disk().join("kubernetes");
    let address = Family::V4.host(node.number).to_string();
    let mut pki = Command::new(tool("kubeload")?);
    pki.arg("etcd-pki").arg(etc.join("pki"));
    run(pki.args(["node-1", &address, "24h"]))?;
    let recorded_image = MANIFEST.lines().find_map(|line| line.trim().strip_prefix("image: "));
    let manifest = MANIFEST
        .replace(recorded_image.context("the manifest has no image")?, &image)
        .replace(RECORDED_ADDRESS, &address);
    let file = etc.join("manifests/etcd.yaml");
    fs::write(etc.join("etcd.yaml"), manifest)?;
    fs::rename(etc.join("etcd.yaml"), &file)?;
    kube.wait_for_fields(&["pod", "-n", "kube-system", POD], READY, "True", TIMEOUT)?;

    let exec = |pod: &str, command: &[&str]| {
        kube.kubectl(&[&["exec", "-n", "kube-system", pod, "--"], command].concat())
    };
    let etcdctl = |words: &[&str]| exec(POD, &[&ETCDCTL, words].concat());
    let version = exec(POD, &["/usr/local/bin/etcd", "--version"])?;
    ensure!(version.contains("Quorate Version:"), "{version}");
    etcdctl(&["put", "greeting", "hello"])?;
    let value = etcdctl(&["get", "greeting", "--print-value-only"])?;
    ensure!(value.trim() == "hello", "etcdctl get printed {value:?}");
    etcdctl(&["snapshot", "save", "/tmp/snapshot.db"])?;
    let status = ["etcdutl", "snapshot", "status", "/tmp/snapshot.db", "-wjson"];
    let status = exec(POD, &status)?;
    ensure!(status.contains("\"revision\":2"), "{status}");
    let database = node.disk().join("lib/etcd/member/snap/db");
    ensure!(database.is_file(), "{} is missing", database.display());
    fs::remove_file(file)?;

    // As in a Compose file, whose `command` replaces CMD as `args` does.
    let compose = ["etcd", "-advertise-client-urls=http://127.0.0.1:2379"];
    for (name, args) in [("etcd-default", &[][..]), ("etcd-compose", &compose)] {
        kube.apply(&json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": { "name": name, "namespace": "kube-system" },
            "spec": { "containers": [{ "name": "etcd", "image": image, "args": args }] },
        }))?;
        until(name, TIMEOUT, || exec(name, &["etcdctl", "endpoint", "health"]))?;
        kube.kubectl(&["delete", "pod", "-n", "kube-system", name, "--timeout=120s"])?;
    }
    Ok("as kubeadm's static Pod, with etcdctl and etcdutl".to_owned())
}
