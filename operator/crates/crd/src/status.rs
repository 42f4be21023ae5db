//! The status of a `QuorateCluster`.
//!
//! The operator writes it only when it has changed. Numbers that change with every client write are
//! therefore left out or rounded.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::auth::AuthStatus;
use crate::template::MemberTemplate;
use crate::values::MemberIdText;
use crate::{Condition, Time};

/// The observed state of the cluster and the operation in progress.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QuorateClusterStatus {
    /// Generation of the spec that the operator has observed; 0 until it has observed the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Number of members that have a Pod.
    #[serde(default)]
    pub replicas: i32,

    /// Number of healthy voting members.
    #[serde(default)]
    pub ready_replicas: i32,

    /// Label selector of the Pods, for autoscalers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub selector: Option<String>,

    /// Cluster ID that the members report, 16 hexadecimal digits. It is recorded once. If a member reports another ID, the operator makes no changes.
    #[serde(rename = "clusterID", default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<MemberIdText>,

    /// Value of --initial-cluster-token, which prevents members of different clusters from joining each other: namespace, name and UID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 160))]
    pub cluster_token: Option<String>,

    /// Lowest version of the members. For a member that does not answer, its last known version counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub version: Option<String>,

    /// The spec that the operator is applying. A later change of the spec waits until the current operation is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<Target>,

    /// The last revision that all members had. A rollout is in progress while the revision of the target is another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub current_revision: Option<String>,

    /// State of the quorum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum: Option<QuorumNumbers>,

    /// Name of the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub leader: Option<String>,

    /// URLs for clients: first the Service, then each voter.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub endpoints: Vec<String>,

    /// Name of the Secret for clients of a cluster with TLS: ca.crt, tls.crt and tls.key, and the URL of the Service as endpoints. The operator renews it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub client_secret_name: Option<String>,

    /// A change of the certificate authority, and when clients need a restart. Not set if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<crate::TlsStatus>,

    /// The users and roles that the operator maintains. Not set without spec.auth.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<AuthStatus>,

    /// State of each member.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub members: Vec<MemberSummary>,

    /// Number of the next member. It only increases, so that the names of members and of their volumes are never reused.
    #[serde(default)]
    #[schemars(range(min = 0))]
    pub next_member: i64,

    /// Operation in progress, which is recorded before its first action. Not set if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<Operation>,

    /// Number of the next operation. It only increases.
    #[serde(default)]
    #[schemars(range(min = 0))]
    pub next_operation: i64,

    /// Reason why the next step is refused. Not set if none is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked: Option<Blocked>,

    /// Reasons for which the operator waits.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub waiting: Vec<Waiting>,

    /// Replacements of failed members within the last hour, which membership.maxReplacementsPerHour limits.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub replacements: Vec<Replacement>,

    /// Recoveries of a lost quorum that users have requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Recovery>,

    /// The state of the old cluster that bootstrap.restoreFrom has restored. Later writes are not in this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<Restored>,

    /// The progress of spec.migration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration: Option<crate::MigrationStatus>,

    /// Conditions, as kubectl wait and kstatus expect them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

/// The spec that the operator is applying.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Target {
    /// Generation of this spec.
    #[serde(default)]
    pub generation: i64,

    /// Number of voting members.
    #[serde(default)]
    pub replicas: i32,

    /// Version of every member.
    #[serde(default)]
    #[schemars(length(max = 64))]
    pub version: String,

    /// Revision of every member: a hash of version, image, options, podTemplate and transport.
    #[serde(default)]
    #[schemars(length(max = 64))]
    pub revision: String,

    /// Settings from which Pods of this revision are created.
    #[serde(default)]
    pub template: MemberTemplate,
}

/// State of the quorum.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QuorumNumbers {
    /// Number of voters.
    #[serde(default)]
    pub voters: i32,

    /// Number of learners.
    #[serde(default)]
    pub learners: i32,

    /// Number of voters that answer, agree on the leader and have caught up.
    #[serde(default)]
    pub healthy_voters: i32,

    /// Number of healthy voters that a quorum needs.
    #[serde(default)]
    pub needed: i32,

    /// Number of nodes that may fail now without losing the quorum; voters on the same node fail together. It is 0 also if there is no quorum: compare healthyVoters with needed.
    #[serde(default)]
    pub tolerance: i32,

    /// Number of zones that may fail now without losing the quorum. Not set unless the nodes of the voters have the label topology.kubernetes.io/zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone_tolerance: Option<i32>,

    /// Time of the last change of these numbers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
}

/// Summary of a member. Its QuorateMember has the details.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberSummary {
    /// Name of the member, its Pod and its QuorateMember.
    #[schemars(length(max = 63))]
    pub name: String,

    /// Member ID, 16 hexadecimal digits. Not set before the member was added.
    #[serde(rename = "memberID", default, skip_serializing_if = "Option::is_none")]
    pub member_id: Option<MemberIdText>,

    /// Role of the member in the cluster.
    #[serde(default)]
    pub role: Role,

    /// Whether the member serves clients. Unknown if the member could not be queried.
    #[serde(default)]
    pub health: Health,

    /// Version that the member runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub version: Option<String>,

    /// Revision from which the member's Pod was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub revision: Option<String>,

    /// Active alarms of the member, such as NOSPACE.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub alarms: Vec<String>,

    /// Time of the last change of role or health.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
}

/// Role of a member: None before it was added and after it was removed.
#[derive(JsonSchema, Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// The leader.
    Leader,
    /// A voter that is not the leader.
    Voter,
    /// A learner.
    Learner,
    /// Not in the membership.
    None,
    /// Not known, or a value of another version of the operator.
    #[default]
    #[serde(other)]
    Unknown,
}

/// Whether a member serves clients: Unknown if it could not be queried.
#[derive(JsonSchema, Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Health {
    /// It serves clients.
    Healthy,
    /// It answers, but does not serve clients.
    Unhealthy,
    /// It could not be queried.
    #[default]
    #[serde(other)]
    Unknown,
}

/// A change of the cluster that takes several actions. It is recorded before its first action, so
/// that the operator continues it after a restart. Its progress follows from the observed state.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Operation {
    /// Number of the operation, which logs and Events also have. It only increases.
    #[serde(default)]
    pub id: i64,

    /// Type of the operation.
    #[serde(rename = "type", default)]
    pub kind: OperationKind,

    /// The member that is bootstrapped, removed, replaced or restarted, or the survivor of a recovery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub member: Option<String>,

    /// Members that join the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub joining: Vec<String>,

    /// CamelCase reason why a member is replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub reason: Option<String>,

    /// The user's recovery request, as in the annotation quorate.dev/recover-from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub order: Option<String>,

    /// UID of the deleted cluster whose volumes are adopted.
    #[serde(rename = "clusterUID", default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub cluster_uid: Option<String>,

    /// Whether the survivor of a recovery may have become a cluster of one.
    #[serde(default)]
    pub begun: bool,

    /// Whether the survivor of a recovery has answered as a cluster of one.
    #[serde(default)]
    pub recovered: bool,

    /// Start time of the operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,

    /// Time after which the operation is overdue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Time>,
}

/// Type of an operation.
#[derive(JsonSchema, Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationKind {
    /// Start the first member.
    Bootstrap,
    /// Start members on the kept volumes of a deleted cluster.
    Adopt,
    /// Add members as learners and promote them; two at a time only from one voter to three.
    AddMembers,
    /// Remove a member from the membership, then its Pod.
    RemoveMember,
    /// Replace a member by a new one.
    ReplaceMember,
    /// Restart a member with a new revision.
    RollMember,
    /// Restart a member because a user has requested it.
    RestartMember,
    /// Stop a member while its volume grows.
    GrowOffline,
    /// Start all members after a hibernation.
    Wake,
    /// Continue the cluster with the data of one member.
    RecoverQuorum,
    /// A value of another version of the operator.
    #[default]
    #[serde(other)]
    Unknown,
}

/// Reason why the next step is refused.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Blocked {
    /// CamelCase reason for programs, such as QuorumUnsafe.
    #[serde(default)]
    #[schemars(length(max = 64))]
    pub reason: String,

    /// Message for users, with the numbers of the quorum.
    #[serde(default)]
    #[schemars(length(max = 2048))]
    pub message: String,

    /// Time since which the reason exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
}

/// A reason for which the operator waits.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Waiting {
    /// CamelCase reason for programs, such as LearnerCatchingUp.
    #[serde(default)]
    #[schemars(length(max = 64))]
    pub reason: String,

    /// Name of the affected member, or the ID of a member that the operator did not add.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub member: Option<String>,

    /// Message for users.
    #[serde(default)]
    #[schemars(length(max = 2048))]
    pub message: String,

    /// The command with which to begin. It is set, and the Event of the reason is a Warning, only if somebody has to act.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048))]
    pub command: Option<String>,

    /// Time since which the reason exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
}

/// Replacement of a failed member.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Replacement {
    /// Name of the replaced member.
    #[serde(default)]
    #[schemars(length(max = 63))]
    pub member: String,

    /// Start time of the replacement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Time>,
}

/// The result of a restore.
#[derive(JsonSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Restored {
    /// Last restored revision of the old cluster.
    pub revision: i64,

    /// When the old cluster had this state. Not set for a snapshot without a manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
}

impl std::fmt::Display for Restored {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "restored revision {}", self.revision)?;
        match &self.time {
            Some(time) => write!(f, ", the state at {}", time.0),
            None => Ok(()),
        }
    }
}

/// Recoveries of a lost quorum.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Recovery {
    /// Number of recoveries.
    #[serde(default)]
    pub count: i32,

    /// Time at which the last recovery ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_at: Option<Time>,

    /// Last completed recovery request, while the annotation quorate.dev/recover-from still has it. It is not executed again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub order: Option<String>,

    /// The member whose data the cluster has continued with after the last recovery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub survivor: Option<String>,
}
