//! A migration from or to etcd: `spec.migration` and `status.migration`.
#![allow(rustdoc::bare_urls, reason = "kubectl explain shows these comments")]

use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Health, MemberIdText, REPLICAS_MAX, Role, Store};

/// Without a path, a user or a comma, because it becomes a part of flags.
const URL: &str =
    r"^https?://([a-zA-Z0-9_]([a-zA-Z0-9._-]*[a-zA-Z0-9.])?|\[[0-9a-fA-F:]+\]):[1-9][0-9]{0,4}$";

/// The name of a Service or a StatefulSet, which becomes a part of URLs.
const LABEL: &str = r"^[a-z0-9]([a-z0-9-]*[a-z0-9])?$";

/// A migration from or to etcd.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.from) != has(self.to)")
        .message("set either migration.from or migration.to")
        .reason(Reason::FieldValueInvalid)
)]
pub struct Migration {
    /// The etcd cluster that the members join. It can be set only when the cluster is created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<MigrationSource>,

    /// The etcd members that take this cluster over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<MigrationDestination>,

    /// How far the migration goes. Checked is a dry run. Joined adds the new members as far as the old ones keep a quorum of their own. Replaced removes the old members, which cannot be undone.
    #[serde(default)]
    pub until: MigrationGoal,

    /// If true, the migration takes no further step. Pods of members are still maintained.
    #[serde(default)]
    pub paused: bool,

    /// If true, the Services return to the old members, and the new members are removed. This is possible until the removal of the old members begins.
    #[serde(default)]
    pub rollback: bool,

    /// If true, members of etcd are compared also if their hash takes so long that leases can expire. Otherwise the migration waits.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_lease_expiry: bool,

    /// Services in this namespace through which clients reach the old members. Their selectors are changed to the new members. A migration to etcd restores the selectors that a migration from etcd has changed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 4), inner(length(max = 63), regex(pattern = LABEL)))]
    pub services: Vec<String>,

    /// Where the members of etcd run. The NetworkPolicy lets them connect to the port for members. Default: all Pods of this namespace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub peers: Vec<NetworkPolicyPeer>,

    /// Where a verified backup is saved before the first member is added. Default: no backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Store>,
}

/// A running etcd cluster. The operator reaches it with the certificate of spec.tls and the password of spec.auth.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MigrationSource {
    /// Client URLs of the source, such as http://etcd.NAMESPACE.svc:2379. One is enough if the operator reaches the URLs that the members advertise.
    #[schemars(length(min = 1, max = 8), inner(length(max = 260), regex(pattern = URL)))]
    pub endpoints: Vec<String>,

    /// StatefulSet in this namespace whose Pods are the members, with the same names. The operator scales it down before it removes a member, which would otherwise start again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), regex(pattern = LABEL))]
    pub stateful_set_name: Option<String>,

    /// Names of the source that no client needs after the old members are removed: Services of this namespace, which include the names of their Pods, and hosts. Each may have one *. The migration does not begin while another name would end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 253)))]
    pub unused_names: Vec<String>,
}

/// The etcd members that take a cluster over.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MigrationDestination {
    /// The operator adds them in this order, and the status has the flags with which you start each.
    #[schemars(length(min = 1, max = REPLICAS_MAX))]
    pub members: Vec<NewEtcdMember>,
}

/// A member of etcd that is to join.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NewEtcdMember {
    /// Its value of --name.
    #[schemars(length(max = 63), regex(pattern = r"^[a-zA-Z0-9][a-zA-Z0-9._-]*$"))]
    pub name: String,

    /// Its value of --initial-advertise-peer-urls, such as http://etcd-0.example:2380.
    #[serde(rename = "peerURL")]
    #[schemars(length(max = 260), regex(pattern = URL))]
    pub peer_url: String,
}

/// How far a migration goes.
#[derive(JsonSchema, Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigrationGoal {
    /// A dry run.
    #[default]
    Checked,
    /// The old members keep a quorum of their own.
    Joined,
    /// The old members are removed.
    Replaced,
}

/// The progress of a migration.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MigrationStatus {
    /// Checking, Checked, BackingUp, Joining, Joined, Replacing, Replaced, RollingBack or RolledBack.
    #[schemars(length(max = 32))]
    pub phase: String,

    /// What the migration waits for, and what to do. Not set while it makes progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048))]
    pub waiting_for: Option<String>,

    /// The remaining steps, the next one first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 2048)))]
    pub steps: Vec<String>,

    /// Number of log entries that the slowest new member lacks; 0 for fewer than 100. Not set while no new member answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag: Option<i64>,

    /// The members that the operator does not run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub etcd_members: Vec<EtcdMemberStatus>,

    /// What the check of the source has found, each with what to do.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(max = 2048)))]
    pub findings: Vec<String>,

    /// Name of the QuorateBackup from before the migration.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub backup_name: Option<String>,

    /// The cluster version that the members hold until spec.migration is removed, so that the old etcd can read their data.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8))]
    pub held_version: Option<String>,

    /// What the operator has recorded, to continue after a restart. Not set before the migration has begun.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub record: Option<MigrationRecord>,
}

/// The state of a member of etcd.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct EtcdMemberStatus {
    /// Name of the member, or its ID if it has none.
    #[schemars(length(max = 2048))]
    pub name: String,

    /// Member ID, 16 hexadecimal digits.
    #[serde(rename = "memberID", skip_serializing_if = "Option::is_none")]
    pub member_id: Option<MemberIdText>,

    /// Role of the member in the cluster.
    pub role: Role,

    /// Whether the member serves the operator.
    pub health: Health,
}

/// The record of a migration that has begun.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MigrationRecord {
    /// True for a migration to etcd.
    pub to_etcd: bool,

    /// Reversible, Irreversible, Replaced or RolledBack.
    pub stage: MigrationStage,

    /// Generation of the spec with which the migration began.
    pub generation: i64,

    /// The members of etcd at the beginning, or at the irreversible step.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub members: Vec<RecordedEtcdMember>,
}

/// The recorded stage of a migration.
#[derive(JsonSchema, Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigrationStage {
    /// It can be rolled back.
    Reversible,
    /// The removal of the old members has begun.
    Irreversible,
    /// The old members are removed.
    Replaced,
    /// The new members are removed.
    RolledBack,
    /// A stage of a later version.
    #[default]
    #[serde(other)]
    Unknown,
}

/// A member of etcd as the member list had it.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RecordedEtcdMember {
    /// Name of the member.
    #[schemars(length(max = 2048))]
    pub name: String,

    /// Member ID, 16 hexadecimal digits.
    #[serde(rename = "memberID", skip_serializing_if = "Option::is_none")]
    pub member_id: Option<MemberIdText>,

    /// Its peer URLs. The first one identifies it.
    #[serde(rename = "peerURLs")]
    #[schemars(length(max = 8), inner(length(max = 2048)))]
    pub peer_urls: Vec<String>,

    /// Its client URLs, at which the operator reaches it without the other members.
    #[serde(rename = "clientURLs")]
    #[schemars(length(max = 8), inner(length(max = 2048)))]
    pub client_urls: Vec<String>,
}

/// The host of a URL, without the brackets of an IPv6 address.
pub fn url_host(url: &str) -> &str {
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}
