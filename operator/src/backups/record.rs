//! The annotation by which a `QuorateBackup` is recognised when it returns without its status.
//!
//! Velero and `kubectl get --output=yaml` keep annotations, but the new object has no status and
//! another UID. It must not save today's data under a name such as `before-migration`.

use crd::{BackupAccounts, BackupSource, QuorateBackup, QuorateBackupStatus, Snapshot};
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};

/// Its value is a [`Record`] as JSON.
pub(super) const ANNOTATION: &str = "quorate.dev/record";

/// Velero puts this label on the objects that it restores.
const VELERO_LABEL: &str = "velero.io/restore-name";

const BY_KEY: &str = "restore it by store, key and sha256";

/// The parts of a status that cannot be observed again, and the object that had them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Record {
    namespace: String,
    name: String,
    uid: String,
    cluster_name: String,
    pub(super) source: BackupSource,
    pub(super) accounts: Option<BackupAccounts>,
    pub(super) snapshot: Option<Snapshot>,
}

/// The origin of a backup that has not ended.
#[derive(Debug, PartialEq)]
pub(super) enum Origin {
    /// It saves its own snapshot.
    New,
    /// It was completed before, with this snapshot.
    Returned(Box<Record>, Box<Snapshot>),
    /// It is a copy that cannot have a snapshot, for this reason.
    Unusable(String),
}

/// The annotation for a backup with this status; `None` before it has started.
pub(super) fn annotation(backup: &QuorateBackup, status: &QuorateBackupStatus) -> Option<String> {
    let record = Record {
        namespace: backup.namespace()?,
        name: backup.name_any(),
        uid: backup.uid()?,
        cluster_name: backup.spec.cluster_name.clone(),
        source: status.source.clone()?,
        accounts: status.accounts.clone(),
        snapshot: status.snapshot.clone(),
    };
    serde_json::to_string(&record).ok()
}

pub(super) fn origin(backup: &QuorateBackup) -> Origin {
    let name = backup.name_any();
    let store = &backup.spec.store;
    let unusable = |why: String| {
        Origin::Unusable(format!(
            "this is a copy of an earlier backup without its status, and saves no new snapshot under that name; {why}"
        ))
    };
    let Some(text) = backup.annotations().get(ANNOTATION) else {
        return if backup.source().is_none() && backup.labels().contains_key(VELERO_LABEL) {
            unusable(search_advice(backup))
        } else {
            Origin::New
        };
    };
    let record: Record = match serde_json::from_str(text) {
        Ok(record) => record,
        Err(_) if backup.source().is_some() => return Origin::New,
        Err(error) => {
            let advice = search_advice(backup);
            return unusable(format!("its annotation {ANNOTATION} is damaged: {error}; {advice}"));
        }
    };
    let is_own = backup.uid().as_ref() == Some(&record.uid);
    // With another name, the manifest of that backup was only the template for this one.
    if record.name != name || is_own && (backup.source().is_some() || record.snapshot.is_none()) {
        return Origin::New;
    }
    let Some(snapshot) = record.snapshot.clone() else {
        let files = format!("{}/snapshots/{name}-{:.8}", record.source.directory, record.uid);
        return unusable(format!(
            "it was not completed when it was copied; if {}.*.json exists, {BY_KEY}",
            store.uri(&files)
        ));
    };
    // The retention of another namespace or cluster would delete the snapshot of the original.
    let is_same = backup.namespace().as_ref() == Some(&record.namespace)
        && backup.spec.cluster_name == record.cluster_name
        && store.uri(&snapshot.key) == snapshot.uri;
    if is_same {
        Origin::Returned(Box::new(record), Box::new(snapshot))
    } else {
        unusable(format!(
            "that backup was of {}/{}, and its snapshot is {} with sha256 {}; {BY_KEY}",
            record.namespace, record.cluster_name, snapshot.uri, snapshot.sha256
        ))
    }
}

/// How to find the snapshot of a backup without a record.
pub(super) fn search_advice(backup: &QuorateBackup) -> String {
    let spec = &backup.spec;
    let name = backup.name_any();
    let namespace = backup.namespace().unwrap_or_default();
    let cluster = &spec.cluster_name;
    let directory = spec.store.key(&format!("{namespace}/{cluster}/"));
    format!(
        "look for its manifest {name}-*.json below {}, and {BY_KEY}",
        spec.store.uri(&directory)
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The origin of a backup that is copied, with or without a snapshot, and then changed.
    fn of_copy(is_completed: bool, change: impl FnOnce(&mut Value)) -> String {
        let snapshot = json!({"key": "d/snapshots/one", "uri": "s3://b/d/snapshots/one", "sizeBytes": 1,
            "sha256": "5a", "databaseBytes": 1, "revision": 5, "hash": 1, "storageVersion": "",
            "time": "2027-01-10T00:00:00Z"});
        let status = json!({"snapshot": is_completed.then_some(snapshot),
            "source": {"clusterID": "7", "version": "", "directory": "d"}});
        let mut object = json!({"metadata": {"name": "one", "namespace": "n", "uid": "first"},
            "spec": {"clusterName": "a", "store": {"s3": {"bucket": "b"}}}});
        let backup = serde_json::from_value(object.clone()).unwrap();
        let text = annotation(&backup, &serde_json::from_value(status).unwrap());
        object["metadata"]["annotations"] = json!({ANNOTATION: text});
        object["metadata"]["uid"] = json!("second");
        change(&mut object);
        format!("{:?}", origin(&serde_json::from_value(object).unwrap()))
    }

    #[test]
    fn a_copy_takes_over_its_own_snapshot_or_names_it() {
        assert!(of_copy(true, |_| ()).starts_with("Returned"));
        assert!(of_copy(false, |_| ()).contains("s3://b/d/snapshots/one-first.*.json"));
        for (is_completed, field, value, expected) in [
            (true, "/metadata/name", json!("two"), "New"),
            (false, "/metadata/uid", json!("first"), "New"),
            (true, "/metadata/annotations", json!({}), "New"),
            (true, "/metadata/uid", json!("first"), "Returned"),
            (true, "/metadata/namespace", json!("m"), "one with sha256 5a"),
            (true, "/spec/clusterName", json!("c"), "one with sha256 5a"),
            (true, "/spec/store/s3/bucket", json!("c"), "one with sha256 5a"),
            (true, "/metadata/annotations", json!({ANNOTATION: "{"}), "damaged"),
            (
                true,
                "/metadata",
                json!({"name": "one", "namespace": "n", "labels": {VELERO_LABEL: "r"}}),
                "one-*.json below s3://b/n/a/",
            ),
        ] {
            let found = of_copy(is_completed, |object| *object.pointer_mut(field).unwrap() = value);
            assert!(found.contains(expected), "{field}: {found}");
        }
    }
}
