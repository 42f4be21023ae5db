//! Finds the snapshot that `spec.bootstrap.restoreFrom` names.

use crd::{QuorateBackup, QuorateCluster, RestoreFrom, Restored};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::{Api, Client, ResourceExt as _};
use manifests::backup::Restore;

/// The default of `--quota-backend-bytes`.
const QUOTA_BYTES: i64 = 2 << 30;

/// # Errors
/// Why the cluster cannot be restored now, and what to do.
pub(crate) async fn find(
    client: &Client,
    cluster: &QuorateCluster,
    from: &RestoreFrom,
) -> Result<Restore, String> {
    let Some(name) = &from.backup_name else {
        let store = from.store.clone().unwrap_or_default();
        return Ok(Restore {
            key: store.key(from.key.as_deref().unwrap_or_default()),
            store,
            env: Vec::new(),
            sha256: from.sha256.clone().unwrap_or_default(),
            service_account_name: from.service_account_name.clone(),
        });
    };
    let backups =
        Api::<QuorateBackup>::namespaced(client.clone(), &cluster.namespace().unwrap_or_default());
    let backup = backups
        .get_opt(name)
        .await
        .map_err(|error| crate::execute::answer(&error))?;
    // The finalizer keeps the snapshot of a deleted backup until this restore has finished.
    let backup = backup.filter(|backup| {
        backup.metadata.deletion_timestamp.is_none() || super::backup::has_finalizer(backup)
    });
    let backup = backup.ok_or_else(|| {
        format!("there is no QuorateBackup {name} in this namespace; without that object, restore by store, key and sha256")
    })?;
    let snapshot = backup.recorded_snapshot().ok_or_else(|| {
        format!(
            "QuorateBackup {name} is {:?}, expected Completed: {}",
            backup.phase(),
            backup.message()
        )
    })?;
    let saved_by = backup.source().map_or("", |source| &source.version);
    check_fit(cluster, saved_by, snapshot.database_bytes)?;
    let of_backup = backup.spec.pod_template.service_account_name.clone();
    Ok(Restore {
        store: backup.spec.store.clone(),
        key: snapshot.key.clone(),
        env: backup.spec.pod_template.env.clone(),
        sha256: snapshot.sha256.clone(),
        service_account_name: from.service_account_name.clone().or(of_backup),
    })
}

/// The progress of the init container that restores the data.
pub(crate) async fn progress(pod: &Pod) -> String {
    let step = super::task::progress(pod)
        .await
        .map(|progress| format!(": {}", progress.message));
    format!("restoring the backup{}", step.unwrap_or_default())
}

/// The result of that container. It must be recorded, because the Pod is replaced.
pub(crate) fn result(pod: &Pod) -> Option<Restored> {
    let mut restored: Restored = serde_json::from_str(&super::task::result(pod)?.ok()?).ok()?;
    // A status has whole seconds, and would otherwise differ in every reconcile.
    if let Some(time) = &mut restored.time {
        time.0 = Timestamp::from_second(time.0.as_second()).ok()?;
    }
    Some(restored)
}

fn check_fit(cluster: &QuorateCluster, saved_by: &str, database_bytes: i64) -> Result<(), String> {
    let spec = &cluster.spec;
    let minor = |text| planner::Version::parse(text).map(|version| (version.major, version.minor));
    if minor(saved_by) > minor(&spec.version) {
        return Err(format!(
            "the backup is of version {saved_by}, which is newer than {}; raise spec.version",
            spec.version
        ));
    }
    let quota = spec
        .options
        .quota_backend_bytes
        .as_ref()
        .and_then(|quota| quota.as_bytes().ok());
    if database_bytes > quota.unwrap_or(QUOTA_BYTES) {
        return Err(format!(
            "the database has {database_bytes} bytes, more than its quota; raise spec.options.quotaBackendBytes"
        ));
    }
    let size = spec.storage.size.as_bytes().unwrap_or(i64::MAX);
    if database_bytes >= size {
        return Err(format!(
            "the database has {database_bytes} bytes, the volume {size}; create the cluster with a larger spec.storage.size"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_of_a_newer_version_or_a_larger_database_is_rejected() {
        let spec = serde_json::json!({"version": "0.2.1", "storage": {"size": "1Gi"}});
        let cluster = QuorateCluster::new("a", serde_json::from_value(spec).unwrap());
        assert!(
            check_fit(&cluster, "0.2.1", 3 << 30)
                .unwrap_err()
                .contains("quotaBackendBytes")
        );
        for version in ["0.1.0", "0.2.9"] {
            assert_eq!(check_fit(&cluster, version, 1 << 20), Ok(()));
        }
        assert!(
            check_fit(&cluster, "0.10.0", 1)
                .unwrap_err()
                .contains("spec.version")
        );
        assert!(
            check_fit(&cluster, "0.2.1", 1 << 30)
                .unwrap_err()
                .contains("spec.storage.size")
        );
    }
}
