//! The kind `QuorateBackupSchedule`: periodic backups, and the archive of revisions between them.

use k8s_openapi::jiff::Timestamp;
use kube::{CustomResource, KubeSchema, ResourceExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::one_hour;
use crate::{
    CLUSTER_NAME_MAX, Condition, DeletionPolicy, DurationText, PodTemplate, QuorateBackup,
    QuorateBackupSpec, SCHEDULE_LABEL, Store, Time, forms,
};

/// When and where a cluster is saved, and for how long.
#[derive(CustomResource, KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "quorate.dev",
    version = "v1alpha1",
    kind = "QuorateBackupSchedule",
    plural = "quoratebackupschedules",
    singular = "quoratebackupschedule",
    shortname = "qbs",
    category = "quorate",
    namespaced,
    status = "QuorateBackupScheduleStatus",
    derive = "PartialEq",
    doc = "Creates QuorateBackups periodically, deletes old ones, and optionally archives all revisions between them. Deleting it deletes no backup.",
    annotation("helm.sh/resource-policy", "keep"),
    selectable = ".spec.clusterName",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterName", description = "Name of the cluster"),
    printcolumn(name = "Schedule", type_ = "string", json_path = ".spec.schedule", description = "Times of the backups"),
    printcolumn(name = "Status", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason", description = "Reason of the condition Ready"),
    printcolumn(name = "Last success", type_ = "date", json_path = ".status.lastSuccessfulTime", description = "Age of the newest snapshot"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].message", description = "Message of the condition Ready", priority = 1),
    validation = Rule::new("size(self.metadata.name) <= 63")
        .message("metadata.name must be at most 63 characters, because it is a label of the backups")
        .reason(Reason::FieldValueInvalid)
)]
#[serde(rename_all = "camelCase")]
pub struct QuorateBackupScheduleSpec {
    /// Name of the QuorateCluster, in the same namespace.
    #[schemars(length(max = CLUSTER_NAME_MAX))]
    #[x_kube(validation = forms::cluster_name())]
    pub cluster_name: String,

    /// Times of the backups: the five fields of cron, such as "0 */6 * * *", or @hourly, @daily, @weekly, @monthly or @yearly. The first backup starts at once.
    #[schemars(length(max = 256))]
    #[x_kube(validation = forms::schedule())]
    pub schedule: String,

    /// Time zone of the schedule, such as Europe/Berlin. Default: UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    #[x_kube(validation = forms::time_zone())]
    pub time_zone: Option<String>,

    /// If true, no backups are created or deleted, and no revisions are archived.
    #[serde(default)]
    pub suspend: bool,

    /// Where snapshots and revisions are saved.
    pub store: Store,

    /// Which backups are deleted, with their data. Default: none. The newest backup that the store has is always kept.
    #[serde(default)]
    pub retention: BackupRetention,

    /// The archive of revisions, for a restore to a point in time.
    #[serde(default)]
    pub archive: Archive,

    /// Time after which a backup fails, and after which a missing one is overdue, such as 1h.
    #[serde(default = "one_hour")]
    #[schemars(schema_with = "forms::long_duration")]
    pub timeout: DurationText,

    /// Additional settings of the Pods. A volume named scratch replaces the emptyDir that holds one copy of the database.
    #[serde(default)]
    pub pod_template: PodTemplate,
}

/// Limits for completed backups. A backup that exceeds one of them is deleted.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupRetention {
    /// Maximum number of backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 10_000))]
    pub count: Option<i32>,

    /// Maximum age of a backup, such as 30d or 12h.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "forms::long_duration")]
    pub max_age: Option<DurationText>,
}

/// The archive of revisions.
#[derive(JsonSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Archive {
    /// If true, a Pod saves every revision of the cluster.
    pub enabled: bool,

    /// Seconds between two uploads. A disaster loses the writes of about this time.
    #[schemars(range(min = 1, max = 8))]
    pub interval_seconds: i32,
}

impl Default for Archive {
    fn default() -> Self {
        Self { enabled: false, interval_seconds: 5 }
    }
}

/// The observed state of the schedule.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QuorateBackupScheduleStatus {
    /// Generation of the spec that the operator has observed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// When the next backup is due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_schedule_time: Option<Time>,

    /// Name of the newest completed QuorateBackup whose snapshot is not lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub last_successful_backup: Option<String>,

    /// When its snapshot was taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_successful_time: Option<Time>,

    /// The archive of revisions. It is updated after every third upload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<ArchiveStatus>,

    /// The directory of that archive in the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub archive_directory: Option<String>,

    /// The last check whether the store has the snapshots.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_check: Option<StoreCheck>,

    /// When the last suspension of the schedule, or the last hibernation of its cluster, has ended. No backup is due earlier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resume_time: Option<Time>,

    /// Ready is false if the last backup has failed, one is overdue, the newest snapshot is lost, or the archive is behind or has a gap.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

/// A check whether a store has the snapshots of a schedule.
#[derive(JsonSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoreCheck {
    /// When the check began.
    pub time: Time,

    /// Name of the newest QuorateBackup that was checked.
    #[schemars(length(max = 253))]
    pub backup: String,

    /// Generation of the schedule at that time.
    pub generation: i64,

    /// Why the check has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub error: Option<String>,
}

/// The extent of an archive of revisions.
#[derive(JsonSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveStatus {
    /// Revision after which the archive began, or continued after its last gap.
    pub start_revision: i64,

    /// Last archived revision.
    pub revision: i64,

    /// Latest time that can be restored.
    pub time: Time,

    /// The last revisions that were compacted before they were archived, or that the store has lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_gap: Option<Gap>,

    /// Other missing revisions since the oldest snapshot; at most the last 16 gaps. The revisions from such a gap to the next snapshot cannot be restored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub older_gaps: Vec<Gap>,
}

/// Revisions that are missing in an archive.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Gap {
    /// First missing revision.
    pub first_revision: i64,

    /// Last missing revision.
    pub last_revision: i64,
}

impl QuorateBackupSchedule {
    /// A backup with the settings of this schedule. It has no owner, so that it outlives the schedule.
    pub fn backup(&self, time: Timestamp) -> QuorateBackup {
        let name = format!("{}-{}", self.name_any(), time.strftime("%Y%m%d-%H%M%S"));
        let mut backup = QuorateBackup::new(&name, self.backup_spec());
        backup.metadata.namespace = self.namespace();
        backup.labels_mut().insert(SCHEDULE_LABEL.to_owned(), self.name_any());
        backup
    }

    /// The spec of its backups.
    pub fn backup_spec(&self) -> QuorateBackupSpec {
        QuorateBackupSpec {
            cluster_name: self.spec.cluster_name.clone(),
            store: self.spec.store.clone(),
            timeout: self.spec.timeout.clone(),
            deletion_policy: DeletionPolicy::Retain,
            pod_template: self.spec.pod_template.clone(),
        }
    }

    /// Whether an archiver should run.
    pub fn archives(&self) -> bool {
        self.spec.archive.enabled && !self.spec.suspend
    }

    /// Whether a backup counts for this schedule, and is subject to its retention.
    pub fn has(&self, backup: &QuorateBackup) -> bool {
        backup.metadata.namespace == self.metadata.namespace
            && backup.schedule() == self.metadata.name.as_deref()
            && backup.spec.cluster_name == self.spec.cluster_name
    }
}
