//! Finds the snapshot that `spec.bootstrap.restoreFrom` names.

use crd::{
    QuorateBackup, QuorateBackupSchedule, QuorateCluster, Reach, Restorable, RestoreFrom,
    RestorePoint,
};
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};
use manifests::backup::Restore;

use crate::kubernetes::requests::answer;
use crate::kubernetes::unreadable;

/// The default of `--quota-backend-bytes`.
const QUOTA_BYTES: i64 = 2 << 30;

const IN_FUTURE: &str = "was in the future when this cluster was created";
const AGAIN: &str = "delete this cluster, and create it with another restoreFrom";

/// # Errors
/// Why the cluster cannot be restored now, and what to do.
pub(crate) async fn find(
    client: &Client,
    cluster: &QuorateCluster,
    from: &RestoreFrom,
) -> Result<Restore, String> {
    let point = point(from)?;
    let requested = super::state::created(cluster);
    let Some(name) = &from.backup_name else {
        if let Some(point) = point.filter(|point| point.is_future(requested)) {
            return Err(format!("{point} {IN_FUTURE}; {AGAIN}"));
        }
        let store = from.store.clone().unwrap_or_default();
        return Ok(Restore {
            key: store.key(from.key.as_deref().unwrap_or_default()),
            store,
            pod_template: crd::PodTemplate::default(),
            sha256: from.sha256.clone().unwrap_or_default(),
            service_account_name: from.service_account_name.clone(),
        });
    };
    let backups =
        Api::<QuorateBackup>::namespaced(client.clone(), &cluster.namespace().unwrap_or_default());
    let backup = backups.get_opt(name).await.map_err(|error| answer(&error))?;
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
    if let Some(point) = point {
        let namespace = cluster.namespace().unwrap_or_default();
        let all = ListParams::default();
        let schedules = Api::<QuorateBackupSchedule>::namespaced(client.clone(), &namespace);
        let (backups, schedules) =
            futures::try_join!(unreadable::list(backups, &all), unreadable::list(schedules, &all))
                .map_err(|error| answer(&error))?;
        let of = &backup.spec.cluster_name;
        let now = Timestamp::now();
        let all = Restorable::all(of, &backups, &schedules, now);
        check_point(&all, name, point, requested)?;
    }
    let of_backup = backup.spec.pod_template.service_account_name.clone();
    Ok(Restore {
        store: backup.spec.store.clone(),
        key: snapshot.key.clone(),
        pod_template: backup.spec.pod_template.clone(),
        sha256: snapshot.sha256.clone(),
        service_account_name: from.service_account_name.clone().or(of_backup),
    })
}

fn point(from: &RestoreFrom) -> Result<Option<RestorePoint>, String> {
    let time = from.time.as_ref().map(|text| {
        text.parse().map_err(|error| {
            format!("restoreFrom.time cannot be used: {error}; expected a time such as 2026-12-24T18:00:00Z; {AGAIN}")
        })
    });
    let time = time.transpose()?.map(RestorePoint::Time);
    Ok(from.revision.map(RestorePoint::Revision).or(time))
}

/// Rejects a point that the backup cannot lead to, because its Pod would fail again and again. If the
/// statuses leave a doubt, the Pod decides.
fn check_point(
    all: &[Restorable<'_>],
    name: &str,
    point: RestorePoint,
    requested: Timestamp,
) -> Result<(), String> {
    let Some(restorable) = all.iter().find(|restorable| restorable.backup.name_any() == name)
    else {
        return Ok(());
    };
    let why = match restorable.reach(point, requested) {
        _ if point.is_before(restorable.snapshot) => format!("is before the snapshot of {name}"),
        _ if point.is_future(requested) => IN_FUTURE.to_owned(),
        Reach::Future => IN_FUTURE.to_owned(),
        Reach::Pending => return Err(format!("waiting until the archive has {point}")),
        Reach::No | Reach::Unknown | Reach::Yes => return Ok(()),
    };
    Err(format!("{point} {why}; {AGAIN}; {}", Restorable::describe(all)))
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
    let quota = spec.options.quota_backend_bytes.as_ref().and_then(|quota| quota.as_bytes().ok());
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
        assert!(check_fit(&cluster, "0.2.1", 3 << 30).unwrap_err().contains("quotaBackendBytes"));
        for version in ["0.1.0", "0.2.9"] {
            assert_eq!(check_fit(&cluster, version, 1 << 20), Ok(()));
        }
        assert!(check_fit(&cluster, "0.10.0", 1).unwrap_err().contains("spec.version"));
        assert!(check_fit(&cluster, "0.2.1", 1 << 30).unwrap_err().contains("spec.storage.size"));
    }
}
