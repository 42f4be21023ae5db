//! Backup, undo and restore in real containers.

use anyhow::{Result, ensure};
use jiff::Timestamp;
use serde_json::json;

use super::{CLUSTER, NAMESPACE, TIMEOUT, TestCluster};
use crate::process::until;

/// Deletes keys and puts them back. Then deletes the cluster, and restores it under its name from a
/// snapshot and the archive on a volume.
pub(super) fn delete_and_restore(test: &TestCluster) -> Result<String> {
    let kubectl = |words: &[&str]| test.kube.kubectl(&[&["-n", NAMESPACE], words].concat());
    let metadata = json!({"name": "backups", "namespace": NAMESPACE});
    let key = format!("--from-literal=key={}", "k".repeat(32));
    kubectl(&["create", "secret", "generic", "backups", &key])?;
    test.kube.apply(&json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata,
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    }))?;
    let in_backup = test.written()?.acknowledged;
    let writer = test.pod("writer")?;
    let node = super::node_of(&writer)?;
    test.kube.apply(&json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateBackupSchedule", "metadata": metadata,
        "spec": {
            "clusterName": CLUSTER,
            "schedule": "@monthly",
            "store": {"volume": {"claimName": "backups"}, "encryptionSecretName": "backups"},
            "archive": {"enabled": true, "intervalSeconds": 1},
            "podTemplate": {"nodeSelector": {"kubernetes.io/hostname": node}},
        },
    }))?;
    let until_archived = || {
        let now = Timestamp::now();
        until("a backup, and the archive up to now", TIMEOUT, || {
            let status = &test.kube.get(&["qbs", "-n", NAMESPACE, "backups"])?["status"];
            let time = status["archive"]["time"].as_str().and_then(|time| time.parse().ok());
            ensure!(status["lastSuccessfulBackup"].is_string() && time > Some(now), "{status}");
            Ok(())
        })
    };
    until_archived()?;
    undo(test, in_backup)?;
    test.check_cluster()?;
    let run = test.run_number()?;
    let count = test.written()?.acknowledged;
    test.stop_writing()?;
    until_archived()?;

    let restore = ["restore", CLUSTER, "-n", NAMESPACE, "--from", CLUSTER, "--latest", "--dry-run"];
    let restored = serde_json::from_str(&test.kube.plugin(&restore)?)?;
    kubectl(&["delete", "qbs/backups", &format!("qc/{CLUSTER}"), "--timeout=120s"])?;
    test.kube.apply(&restored)?;
    test.until_ready(3)?;
    test.start_writing(run + 1, &[])?;
    test.check_writes(run, count)?;
    kubectl(&["delete", "qb", "--all"])?;
    kubectl(&["delete", "pvc/backups", "secret/backups", "--timeout=120s"])?;
    test.check_cluster()
}

/// The first keys of the writer return through the plugin: from the history, and from the backup.
fn undo(test: &TestCluster, count: u64) -> Result<()> {
    let run = test.run_number()?;
    let delete = || test.client(&["delete", &test.url(), &run.to_string(), &count.to_string()]);
    let prefix = format!("--prefix=whole/{run}/");

    let revision = format!("--revision={}", delete()?.trim());
    let list = test.steer("undo", &[&prefix])?;
    ensure!(list.contains(&revision), "expected {revision} in the list: {list}");
    test.steer("undo", &[&prefix, &revision, "--yes"])?;
    test.check_writes(run, count)?;

    delete()?;
    let schedule = test.kube.get(&["qbs", "-n", NAMESPACE, "backups"])?;
    let backup = schedule["status"]["lastSuccessfulBackup"].as_str().unwrap_or_default();
    test.steer("undo", &[&prefix, "--backup", backup, "--yes"])?;
    test.check_writes(run, count)
}
