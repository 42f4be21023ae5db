//! The kind `QuorateMember`: one member of a cluster, created by the operator. It owns its Pod; the
//! volume claim has no owner.

use kube::{CustomResource, KubeSchema};
use serde::{Deserialize, Serialize};

use crate::status::{Health, Role, Waiting};
use crate::template::MemberTemplate;
use crate::values::MemberIdText;
use crate::{CLUSTER_NAME_MAX, Condition, Time};

/// The desired state of a member. The operator writes it. To request the safe replacement of a member, delete its object.
#[derive(CustomResource, KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(clippy::duplicated_attributes, reason = "columns have types and priorities in common")]
#[kube(
    group = "quorate.dev",
    version = "v1alpha1",
    kind = "QuorateMember",
    plural = "quoratemembers",
    singular = "quoratemember",
    shortname = "qm",
    category = "quorate",
    namespaced,
    status = "QuorateMemberStatus",
    derive = "PartialEq",
    doc = "One member of a QuorateCluster, created by the operator. Deleting the object requests the member's safe replacement.",
    annotation("helm.sh/resource-policy", "keep"),
    selectable = ".spec.clusterName",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.clusterName",
        description = "Name of the cluster"
    ),
    printcolumn(
        name = "Role",
        type_ = "string",
        json_path = ".status.role",
        description = "Role of the member in the cluster"
    ),
    printcolumn(
        name = "Health",
        type_ = "string",
        json_path = ".status.health",
        description = "Whether the member serves clients; Unknown if it could not be queried"
    ),
    printcolumn(
        name = "Version",
        type_ = "string",
        json_path = ".status.version",
        description = "Version that the member runs"
    ),
    printcolumn(
        name = "Waiting",
        type_ = "string",
        json_path = ".status.waiting.reason",
        description = "Reason for which the member waits"
    ),
    printcolumn(
        name = "ID",
        type_ = "string",
        json_path = ".status.memberID",
        description = "Member ID",
        priority = 1
    ),
    printcolumn(
        name = "Lag",
        type_ = "integer",
        json_path = ".status.lag",
        description = "Number of log entries behind the leader",
        priority = 1
    ),
    printcolumn(
        name = "Revision",
        type_ = "string",
        json_path = ".status.revision",
        description = "Revision of the member's Pod",
        priority = 1
    ),
    printcolumn(
        name = "Node",
        type_ = "string",
        json_path = ".status.node",
        description = "Node on which the member runs or has run last",
        priority = 1
    ),
    printcolumn(
        name = "Zone",
        type_ = "string",
        json_path = ".status.zone",
        description = "Zone of that node",
        priority = 1
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.clusterName == oldSelf.clusterName && self.number == oldSelf.number && self.bootstrap == oldSelf.bootstrap")
        .message("clusterName, number and bootstrap of a member cannot be changed")
        .reason(Reason::FieldValueForbidden)
)]
pub struct QuorateMemberSpec {
    /// Name of the QuorateCluster, in the same namespace. It cannot be changed.
    #[schemars(length(min = 1, max = CLUSTER_NAME_MAX))]
    pub cluster_name: String,

    /// Number of the member, which follows the cluster's name in the member's name. Numbers are never reused. It cannot be changed.
    #[schemars(range(min = 0))]
    pub number: i64,

    /// True for the member that bootstraps a new cluster; all others join it. It cannot be changed.
    #[serde(default)]
    pub bootstrap: bool,

    /// Part of the cluster's spec from which the Pod is created, as of the operator's last update of this member. If it changes, the operator replaces the Pod when that is safe.
    pub template: MemberTemplate,
}

/// The observed state of the member.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QuorateMemberStatus {
    /// Generation of the spec that the operator has observed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Member ID, 16 hexadecimal digits. Not set before the member was added.
    #[serde(rename = "memberID", default, skip_serializing_if = "Option::is_none")]
    pub member_id: Option<MemberIdText>,

    /// Role of the member in the cluster.
    #[serde(default)]
    pub role: Role,

    /// Whether the member serves clients. Unknown if the member could not be queried.
    #[serde(default)]
    pub health: Health,

    /// Number of log entries that the member is behind the leader. Small numbers are reported as 0, so that the status does not change with every client write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<i64>,

    /// Version that the member runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub version: Option<String>,

    /// Revision from which the member's Pod was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub revision: Option<String>,

    /// URL at which the other members reach the member.
    #[serde(rename = "peerURL", default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 320))]
    pub peer_url: Option<String>,

    /// UID of the member's Pod.
    #[serde(rename = "podUID", default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub pod_uid: Option<String>,

    /// Node on which the member runs or has run last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub node: Option<String>,

    /// Zone of that node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub zone: Option<String>,

    /// Whether the member's volume belongs to a node. Not set unless that has mattered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local_volume: Option<bool>,

    /// Time since which the only node that can use the member's volume has been cordoned, or is being removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_leaving_since: Option<Time>,

    /// UID of the volume claim that the member last ran on. Remove it to accept a claim that was created again.
    #[serde(rename = "volumeUID", default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub volume_uid: Option<String>,

    /// Name of the PersistentVolume of that claim. A new claim that is bound to it has the member's data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub volume_name: Option<String>,

    /// Whether the data on the member's volume is known to be intact. False after repeated crashes, or if the data differs from that of the other members.
    #[serde(default)]
    pub data_intact: bool,

    /// True if the member's data has differed from that of the other members since it was last healthy. It may have the only right copy, so the operator removes it only on request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub data_differs: bool,

    /// Time of the last change of role or health.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,

    /// Time since which all probes have succeeded: the member served a read and reported the recorded cluster ID. Not set if the last probe failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub good_since: Option<Time>,

    /// Time since which the member answers, but its probes fail. Interruptions of up to five and a half minutes without an answer are included. Not set if the last probe succeeded or had no answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bad_since: Option<Time>,

    /// Time since which the member has not answered. Not set if it answered the last probe.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_since: Option<Time>,

    /// Time from which membership.replaceFailedAfter counts for an unhealthy member. A later outage of the cluster does not change it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_since: Option<Time>,

    /// Reason for which the member waits. Not set if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<Waiting>,

    /// Conditions, as kubectl wait and kstatus expect them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}
