//! A volume provisioner for the test cluster. Each volume is a directory on the disk of a node.
//!
//! ```text
//! Pod is scheduled to node2 → its claim names node2 → create a directory there, and a volume bound to node2
//! claim is deleted → volume is Released → delete the directory and the volume
//! ```
//!
//! The kubelet sets the group of the directory to that of the Pod, so that a non-root user can
//! write to it. The size is not enforced.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::process::tool;

/// The name of this provisioner, also in the storage class of `manifests/storage.yaml`.
const PROVISIONER: &str = "test.quorate.dev/folder";

/// Pause before a watch that ended is started again.
const WATCH_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Serves claims and released volumes on background threads until the process exits.
pub(crate) fn serve(kubeconfig: &Path, nodes: &Path) {
    for (kind, on_change) in
        [("persistentvolumeclaims", on_claim as OnChange), ("persistentvolumes", on_volume)]
    {
        let kubeconfig = kubeconfig.to_path_buf();
        let nodes = nodes.to_path_buf();
        std::thread::spawn(move || {
            loop {
                if let Err(error) = watch(kind, &kubeconfig, &nodes, on_change) {
                    eprintln!("volumes: {kind}: {error:#}");
                }
                std::thread::sleep(WATCH_RETRY_DELAY);
            }
        });
    }
}

type OnChange = fn(&Value, &Path, &Path) -> Result<()>;

fn watch(kind: &str, kubeconfig: &Path, nodes: &Path, on_change: OnChange) -> Result<()> {
    let mut child = Command::new(tool("kubectl")?)
        .arg("--kubeconfig")
        .arg(kubeconfig)
        .args(["get", kind, "--all-namespaces", "--watch", "--output=json"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .context("cannot start kubectl")?;
    let stream = child.stdout.take().context("the process has no pipe")?;
    for object in serde_json::Deserializer::from_reader(stream).into_iter::<Value>() {
        let object = object?;
        if let Err(error) = on_change(&object, kubeconfig, nodes) {
            eprintln!("volumes: {}: {error:#}", object["metadata"]["name"]);
        }
    }
    child.wait()?;
    Ok(())
}

/// Creates a volume for a pending claim whose Pod has been scheduled.
fn on_claim(claim: &Value, kubeconfig: &Path, nodes: &Path) -> Result<()> {
    let meta = &claim["metadata"];
    let annotations = &meta["annotations"];
    let is_responsible = annotations["volume.kubernetes.io/storage-provisioner"] == PROVISIONER;
    let node = annotations["volume.kubernetes.io/selected-node"].as_str();
    let is_pending = claim["status"]["phase"] == "Pending" && meta["deletionTimestamp"].is_null();
    let (true, true, Some(node)) = (is_responsible, is_pending, node) else {
        return Ok(());
    };
    let name = format!("pvc-{}", meta["uid"].as_str().context("the claim has no UID")?);
    let folder = folder(nodes, node, &name)?;
    fs::create_dir_all(&folder)?;
    let volume = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {
            "name": name,
            "annotations": { "pv.kubernetes.io/provisioned-by": PROVISIONER },
        },
        "spec": {
            "capacity": claim["spec"]["resources"]["requests"],
            "accessModes": claim["spec"]["accessModes"],
            "persistentVolumeReclaimPolicy": "Delete",
            "storageClassName": claim["spec"]["storageClassName"],
            "claimRef": {
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "namespace": meta["namespace"],
                "name": meta["name"],
                "uid": meta["uid"],
            },
            "local": { "path": format!("/var/volumes/{name}") },
            "nodeAffinity": { "required": { "nodeSelectorTerms": [{ "matchExpressions": [
                { "key": "kubernetes.io/hostname", "operator": "In", "values": [node] },
            ] }] } },
        },
    });
    let error = kubectl(kubeconfig, &["create", "-f", "-"], &volume.to_string())?;
    // The claim changes several times before it is bound, so the volume may exist already.
    ensure!(
        error.is_empty() || error.contains("AlreadyExists"),
        "cannot create the volume: {error}"
    );
    Ok(())
}

/// Deletes a volume whose claim was deleted.
fn on_volume(volume: &Value, kubeconfig: &Path, nodes: &Path) -> Result<()> {
    let meta = &volume["metadata"];
    let is_responsible = meta["annotations"]["pv.kubernetes.io/provisioned-by"] == PROVISIONER;
    let is_released =
        volume["status"]["phase"] == "Released" && meta["deletionTimestamp"].is_null();
    let is_deletable = volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete";
    if !(is_responsible && is_released && is_deletable) {
        return Ok(());
    }
    let name = meta["name"].as_str().context("the volume has no name")?;
    let terms = &volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"];
    let node =
        terms[0]["matchExpressions"][0]["values"][0].as_str().context("the volume has no node")?;
    let folder = folder(nodes, node, name)?;
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    let error = kubectl(kubeconfig, &["delete", "pv", name, "--wait=false"], "")?;
    ensure!(error.is_empty() || error.contains("NotFound"), "cannot delete the volume: {error}");
    Ok(())
}

/// The directory of a volume on the machine. The names come from the API server, so they are
/// checked.
fn folder(nodes: &Path, node: &str, volume: &str) -> Result<PathBuf> {
    for name in [node, volume] {
        ensure!(!name.contains('/') && !name.starts_with('.'), "{name:?} is not a valid name");
    }
    Ok(nodes.join(node).join("disk/volumes").join(volume))
}

/// Runs kubectl and returns its error output, which is empty on success.
fn kubectl(kubeconfig: &Path, words: &[&str], input: &str) -> Result<String> {
    let mut child = Command::new(tool("kubectl")?)
        .arg("--kubeconfig")
        .arg(kubeconfig)
        .args(words)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    child.stdin.take().context("the process has no pipe")?.write_all(input.as_bytes())?;
    let output = child.wait_with_output()?;
    if output.status.success() {
        return Ok(String::new());
    }
    Ok(String::from_utf8_lossy(&output.stderr).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::folder;

    #[test]
    fn a_volume_directory_is_always_on_its_node() {
        let nodes = std::path::Path::new("/cluster/nodes");
        assert_eq!(
            folder(nodes, "node2", "pvc-1").expect("the names are valid"),
            nodes.join("node2/disk/volumes/pvc-1")
        );
        for (node, volume) in [("..", "pvc-1"), ("node1", "../../etc"), ("a/b", "pvc-1")] {
            assert!(folder(nodes, node, volume).is_err(), "{node} {volume} must be rejected");
        }
    }
}
