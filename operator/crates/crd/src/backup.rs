//! The kind `QuorateBackup`: one verified snapshot of a cluster.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    CLUSTER_NAME_MAX, Condition, DurationText, Image, MemberIdText, PodTemplate, Store, Time, forms,
};

/// The cluster, and the place of its snapshot.
#[derive(CustomResource, KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "quorate.dev",
    version = "v1alpha1",
    kind = "QuorateBackup",
    plural = "quoratebackups",
    singular = "quoratebackup",
    shortname = "qb",
    category = "quorate",
    namespaced,
    status = "QuorateBackupStatus",
    derive = "PartialEq",
    doc = "One snapshot of a QuorateCluster. A Pod saves it and verifies it by a restore. A new cluster can start from it.",
    annotation("helm.sh/resource-policy", "keep"),
    selectable = ".spec.clusterName",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterName", description = "Name of the cluster"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase", description = "Pending, Running, Completed or Failed"),
    printcolumn(name = "Revision", type_ = "integer", json_path = ".status.snapshot.revision", description = "Revision of the snapshot"),
    printcolumn(name = "Bytes", type_ = "integer", json_path = ".status.snapshot.sizeBytes", description = "Size in the store"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].message", description = "Progress, result or error", priority = 1),
    validation = Rule::new("size(self.metadata.name) <= 128")
        .message("metadata.name must be at most 128 characters, because it is part of the names of Pods and files")
        .reason(Reason::FieldValueInvalid)
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.clusterName == oldSelf.clusterName && self.store == oldSelf.store")
        .message("clusterName and store of a backup cannot be changed; create another backup")
        .reason(Reason::FieldValueForbidden)
)]
pub struct QuorateBackupSpec {
    /// Name of the QuorateCluster, in the same namespace. It cannot be changed.
    #[schemars(length(max = CLUSTER_NAME_MAX))]
    #[x_kube(validation = forms::cluster_name())]
    pub cluster_name: String,

    /// Where the snapshot is saved. It cannot be changed.
    pub store: Store,

    /// Time from the creation of this object after which the backup fails, such as 1h.
    #[serde(default = "one_hour")]
    #[schemars(schema_with = "forms::long_duration")]
    pub timeout: DurationText,

    /// Whether the snapshot is deleted with this object: Retain keeps it, Delete deletes it.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,

    /// Additional settings of the Pods. A volume named scratch replaces the emptyDir that holds one copy of the database.
    #[serde(default)]
    pub pod_template: PodTemplate,
}

pub(crate) fn one_hour() -> DurationText {
    DurationText::from("1h")
}

/// Whether a snapshot is deleted with its QuorateBackup.
#[derive(JsonSchema, Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeletionPolicy {
    /// Keep the snapshot.
    #[default]
    Retain,
    /// Delete the snapshot.
    Delete,
}

/// The progress and the result of the backup.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QuorateBackupStatus {
    /// Generation of the spec that the operator has observed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Pending, Running, Completed or Failed. The last two are final.
    #[serde(default)]
    pub phase: BackupPhase,

    /// The cluster at the start of the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<BackupSource>,

    /// The users and roles that the operator maintained at the start of the backup. A cluster that is restored from it deletes those that its spec does not list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accounts: Option<BackupAccounts>,

    /// The verified snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Snapshot>,

    /// Ready has the progress, the result or the error. Stalled is present if the backup has failed, or the store has lost its snapshot.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

/// The phase of a backup.
#[derive(JsonSchema, Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupPhase {
    /// It waits for the cluster.
    #[default]
    Pending,
    /// Its Pod starts or runs.
    Running,
    /// The snapshot is saved and verified.
    Completed,
    /// There is no snapshot.
    Failed,
    /// A phase of a later version.
    #[serde(other)]
    Unknown,
}

/// The users and roles in a snapshot that are from `spec.auth`.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupAccounts {
    /// Names of the users, including those of the certificates for applications.
    #[schemars(length(max = 512), inner(length(max = 1024)))]
    pub users: Vec<String>,

    /// Names of the roles.
    #[schemars(length(max = 256), inner(length(max = 63)))]
    pub roles: Vec<String>,
}

/// A cluster as the source of backups.
#[derive(JsonSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupSource {
    /// Cluster ID, 16 hexadecimal digits.
    #[serde(rename = "clusterID")]
    pub cluster_id: MemberIdText,

    /// Number of recoveries of a lost quorum before the backup.
    #[serde(default)]
    pub recoveries: i32,

    /// Version of Quorate.
    #[schemars(length(max = 20))]
    pub version: String,

    /// The container image.
    #[serde(default)]
    pub image: Image,

    /// Common prefix of the snapshots and revisions of this cluster in the store.
    #[schemars(length(max = 1024))]
    pub directory: String,
}

/// A verified snapshot.
#[derive(JsonSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Snapshot {
    /// s3://BUCKET/KEY, az://ACCOUNT/CONTAINER/KEY, gs://BUCKET/KEY or pvc://CLAIM/KEY.
    #[serde(default)]
    #[schemars(length(max = 2048))]
    pub uri: String,

    /// Key of the object, including the prefix.
    #[schemars(length(max = 1024))]
    pub key: String,

    /// Size of the object.
    pub size_bytes: i64,

    /// Checksum of the object, as printed by sha256sum.
    #[schemars(length(max = 64))]
    pub sha256: String,

    /// Size of the database after a restore.
    pub database_bytes: i64,

    /// Revision of the snapshot.
    pub revision: i64,

    /// Hash of the keys at that revision in the restored database, as HashKV computes it.
    pub hash: i64,

    /// Checksum: the downloaded snapshot had the member's SHA-256, and valid pages and records. PageChecksums: every page also matched its own checksum. Without those, as from etcd, it also had the hash of the keys of another voter (OtherVoter) or only of the same member (HashKV), or the voters had different hashes (Disputed). Default: HashKV.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub verification: Option<String>,

    /// Version of etcd whose format the database has.
    #[schemars(length(max = 64))]
    pub storage_version: String,

    /// When the snapshot was taken.
    pub time: Time,
}

impl QuorateBackup {
    /// The phase in the status.
    pub fn phase(&self) -> BackupPhase {
        self.status.as_ref().map(|status| status.phase).unwrap_or_default()
    }

    /// The snapshot of a completed backup that is not being deleted.
    pub fn snapshot(&self) -> Option<&Snapshot> {
        self.recorded_snapshot().filter(|_| self.metadata.deletion_timestamp.is_none())
    }

    /// The snapshot in the status, also while the backup is being deleted.
    pub fn recorded_snapshot(&self) -> Option<&Snapshot> {
        self.status.as_ref()?.snapshot.as_ref()
    }

    /// The source of a backup that has started.
    pub fn source(&self) -> Option<&BackupSource> {
        self.status.as_ref()?.source.as_ref()
    }

    /// The cluster ID, and the numbers of recoveries and of rollbacks. Both may reuse revisions, so
    /// only those of one history are comparable.
    pub fn history(&self) -> Option<(&str, i32, u32)> {
        let source = self.source()?;
        Some((&source.cluster_id.0, source.recoveries, self.rollbacks()))
    }

    /// The rollbacks that `quorate-backup` had found in the directory before this snapshot.
    pub fn rollbacks(&self) -> u32 {
        let number = || -> Option<u32> {
            let key = &self.recorded_snapshot()?.key;
            let rest = key.strip_prefix(self.source()?.directory.as_str())?;
            let (number, _) = rest.strip_prefix("/history-")?.split_once('/')?;
            number.parse().ok()
        };
        number().unwrap_or(0)
    }

    /// The condition `Ready`.
    pub fn ready(&self) -> Option<&Condition> {
        let mut conditions = self.status.iter().flat_map(|status| &status.conditions);
        conditions.find(|condition| condition.type_ == crate::ConditionType::Ready.as_str())
    }

    /// The progress, the result or the error.
    pub fn message(&self) -> &str {
        self.ready().map_or("waiting for the operator", |ready| &ready.message)
    }

    /// Whether its Pod waits for the cordoned node of the store's volume.
    pub fn waits_for_cordoned_node(&self) -> bool {
        self.ready().is_some_and(|ready| ready.reason == crate::Reason::StoreNodeCordoned.as_str())
    }

    /// Whether its schedule has found that the store lacks the snapshot.
    pub fn is_lost(&self) -> bool {
        self.ready().is_some_and(|ready| ready.reason == crate::Reason::SnapshotLost.as_str())
    }

    /// The name of the schedule that it belongs to.
    pub fn schedule(&self) -> Option<&str> {
        Some(self.metadata.labels.as_ref()?.get(crate::SCHEDULE_LABEL)?)
    }
}
