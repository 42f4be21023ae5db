//! The kind `QuorateCluster`: the desired state of a cluster.

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::auth::{Auth, AuthStatus};
use crate::migration::{
    MigrationGoal, MigrationRecord, MigrationSource, MigrationStage, MigrationStatus,
};
use crate::service::{ClientService, PeerService};
use crate::status::QuorateClusterStatus;
use crate::store::RestoreFrom;
use crate::template::{Image, Options, PodTemplate, StorageType};
use crate::values::{DurationText, QuantityText, cel_no_quantity, cel_quantity};
use crate::{CLUSTER_NAME_MAX, REPLICAS_MAX};

/// [`Auth::is_used`] in CEL.
const USES_AUTH: &str = "self.auth.enabled || has(self.auth.users) && size(self.auth.users) > 0 || has(self.auth.roles) && size(self.auth.roles) > 0";

/// In CEL, whether the old `spec.migration` may be removed or reversed: it is complete, or it is a
/// hand-over that has no members of etcd. Without a record, only an existing cluster has an ID.
const MIGRATION_IS_OVER: &str = "has(oldSelf.status) && has(oldSelf.status.migration) && has(oldSelf.status.migration.record) ? (oldSelf.status.migration.record.stage == (oldSelf.status.migration.record.toEtcd ? 'RolledBack' : 'Replaced')) : (has(oldSelf.spec.migration.to) || has(oldSelf.status) && has(oldSelf.status.clusterID))";

/// The desired state of the cluster.
#[derive(CustomResource, KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "quorate.dev",
    version = "v1alpha1",
    kind = "QuorateCluster",
    plural = "quorateclusters",
    singular = "quoratecluster",
    shortname = "qc",
    category = "all",
    category = "quorate",
    namespaced,
    status = "QuorateClusterStatus",
    derive = "PartialEq",
    doc = "A replicated key-value store with etcd's v3 API, managed by the operator. The operator changes the members one step at a time, and takes no step that could cost the quorum.",
    annotation("helm.sh/resource-policy", "keep"),
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Desired", type_ = "integer", json_path = ".spec.replicas", description = "Desired number of voting members"),
    printcolumn(name = "Ready", type_ = "integer", json_path = ".status.readyReplicas", description = "Number of healthy voting members"),
    printcolumn(name = "May lose", type_ = "integer", json_path = ".status.quorum.tolerance", description = "Number of nodes that may fail now without losing the quorum"),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version", description = "Lowest version of the members"),
    printcolumn(name = "Status", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason", description = "Reason of the condition Ready"),
    printcolumn(name = "Operation", type_ = "string", json_path = ".status.operation.type", description = "Operation in progress"),
    printcolumn(name = "May lose zones", type_ = "integer", json_path = ".status.quorum.zoneTolerance", description = "Number of zones that may fail now without losing the quorum"),
    printcolumn(name = "Blocked", type_ = "string", json_path = ".status.blocked.reason", description = "Reason why the next step is refused", priority = 1),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.leader", description = "Name of the leader", priority = 1),
    printcolumn(name = "Migration", type_ = "string", json_path = ".status.migration.phase", description = "Phase of the migration", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("has(self.spec.bootstrap.restoreFrom) || !has(oldSelf.spec.bootstrap.restoreFrom) || has(oldSelf.status) && has(oldSelf.status.clusterID)")
        .message("restoreFrom cannot be removed before the restore has finished, because the cluster would start empty; delete the cluster instead")
        .reason(Reason::FieldValueForbidden),
    validation = Rule::new(format!("!has(oldSelf.spec.migration) || has(self.spec.migration) && has(self.spec.migration.from) == has(oldSelf.spec.migration.from) || ({MIGRATION_IS_OVER})"))
        .message("migration cannot be removed or reversed before it is complete; to end it earlier, set migration.rollback, and delete a cluster that has migration.from")
        .reason(Reason::FieldValueForbidden),
    validation = Rule::new(format!("size(self.metadata.name) <= {CLUSTER_NAME_MAX} && self.metadata.name.matches('^[a-z]([a-z0-9-]*[a-z0-9])?$')"))
        .message(format!("metadata.name must be at most {CLUSTER_NAME_MAX} characters, consist of lower-case letters, digits and '-', and begin with a letter, because it is part of the names of Services and Pods").as_str())
        .reason(Reason::FieldValueInvalid)
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new(format!("!({USES_AUTH}) || self.tls.enabled || has(self.auth.allowWithoutTLS) && self.auth.allowWithoutTLS"))
        .message("auth requires tls.enabled, because the operator authenticates with a certificate; for clients without TLS, also set tls.allowPlaintext; for no TLS at all, set auth.allowWithoutTLS")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new("!has(self.auth.allowWithoutTLS) || !self.auth.allowWithoutTLS || has(self.auth.rootPasswordSecretName)")
        .message("auth.allowWithoutTLS requires auth.rootPasswordSecretName, because the operator logs in as root")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new(format!("!({USES_AUTH}) || !has(self.tls.allowWithoutClientCertificate) || !self.tls.allowWithoutClientCertificate || has(self.auth.rootPasswordSecretName)"))
        .message("auth with tls.allowWithoutClientCertificate requires auth.rootPasswordSecretName, because the operator logs in as root")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new("!has(self.migration) || self.replicas > 0 && (has(self.migration.to) || !self.bootstrap.adopt && !has(self.bootstrap.restoreFrom))")
        .message("migration allows no replicas 0, and migration.from neither bootstrap.adopt nor bootstrap.restoreFrom")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new("!has(self.migration) || !has(self.migration.from) || has(oldSelf.migration) && has(oldSelf.migration.from)")
        .message("migration.from can be set only when the cluster is created, because its members join the source; create a new cluster")
        .reason(Reason::FieldValueForbidden),
    validation = Rule::new(format!("!({USES_AUTH}) || !has(self.tls.serverSecretName) || has(self.tls.operatorSecretName)"))
        .message("auth with tls.serverSecretName requires tls.operatorSecretName, a certificate with the common name quorate-operator")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new("self.replicas == 0 || self.replicas % 2 == 1 || self.membership.allowEvenReplicas")
        .message("replicas must be odd, or 0 to hibernate: an even number tolerates no more failures than the next smaller odd number; to use it nevertheless, set membership.allowEvenReplicas")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new("self.storage.type == 'PersistentVolumeClaim' || self.replicas > 0 && !self.bootstrap.adopt && !has(self.storage.className)")
        .message("storage.type EmptyDir and Memory keep no data without a Pod, so they allow neither replicas 0, nor bootstrap.adopt, nor storage.className")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new("self.version == oldSelf.version || !has(self.image.digest) || !has(oldSelf.image.digest) || self.image.digest != oldSelf.image.digest")
        .message("version was changed, but image.digest still selects the old image; change both")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new("self.version == oldSelf.version || has(self.image.digest) || has(oldSelf.image.digest) || !has(self.image.tag) || !has(oldSelf.image.tag) || self.image.tag != oldSelf.image.tag || self.image.tag == self.version || has(self.image.repository) != has(oldSelf.image.repository) || has(self.image.repository) && self.image.repository != oldSelf.image.repository")
        .message("version was changed, but image.tag still selects the old image; change or remove the tag too")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new(format!("!has(self.options.quotaBackendBytes) || {} || {} || {}.compareTo({}) < 0", cel_no_quantity("self.options.quotaBackendBytes"), cel_no_quantity("self.storage.size"), cel_quantity("self.options.quotaBackendBytes"), cel_quantity("self.storage.size")))
        .message("options.quotaBackendBytes must be less than storage.size: the volume also holds the log, and a full volume stops a member before it reaches the quota")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new(format!("!has(self.options.audit) || {} || {} || 4.0 * {}.asApproximateFloat() <= {}.asApproximateFloat()", cel_no_quantity("self.options.audit.maxSize"), cel_no_quantity("self.storage.size"), cel_quantity("self.options.audit.maxSize"), cel_quantity("self.storage.size")))
        .message("options.audit.maxSize must be at most a quarter of storage.size: the audit log shares the volume with the data, and any client can fill it")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new("!self.bootstrap.adopt || !has(self.bootstrap.restoreFrom)")
        .message("set either bootstrap.adopt or bootstrap.restoreFrom")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new("(!self.bootstrap.adopt || oldSelf.bootstrap.adopt) && (!has(self.bootstrap.restoreFrom) || self.bootstrap == oldSelf.bootstrap)")
        .message("bootstrap is read once, when the cluster is created, and can only be removed; to adopt volumes or to restore a backup, create a new cluster")
        .reason(Reason::FieldValueForbidden)
)]
pub struct QuorateClusterSpec {
    /// Number of voting members: 1, 3, 5 or 7. 0 hibernates the cluster: its Pods are deleted, its volumes and its membership are kept, and a number above 0 starts it again.
    #[serde(default = "three")]
    #[schemars(range(min = 0, max = REPLICAS_MAX))]
    pub replicas: i32,

    /// Version of Quorate, such as 0.3.0, which is also the default tag of the image. A change restarts the members one by one, the leader last. An upgrade may skip no minor version.
    #[schemars(
        regex(pattern = r"^(0|[1-9][0-9]{0,5})\.(0|[1-9][0-9]{0,5})\.(0|[1-9][0-9]{0,5})$"),
        length(max = 20)
    )]
    pub version: String,

    /// The container image.
    #[serde(default)]
    pub image: Image,

    /// The volume of each member.
    pub storage: Storage,

    /// Settings of the store. A change restarts the members one by one, the leader last.
    #[serde(default)]
    pub options: Options,

    /// How members are added, replaced and removed.
    #[serde(default)]
    pub membership: Membership,

    /// How a change of version, image, options or podTemplate reaches the members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<crate::Rollout>,

    /// Where the members run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<crate::Placement>,

    /// If true, the operator makes no changes, but continues to update the status.
    #[serde(default)]
    pub paused: bool,

    /// If true, the cluster is protected from deletion: its members continue to serve until this is false.
    #[serde(default)]
    pub deletion_protection: bool,

    /// Additional settings of the Pods. A change restarts the members one by one, the leader last.
    #[serde(default)]
    pub pod_template: PodTemplate,

    /// The Service for clients, which has the name of the cluster.
    #[serde(default)]
    pub service: ClientService,

    /// The headless Service NAME-peers, which gives each member its DNS name.
    #[serde(default)]
    pub peer_service: PeerService,

    /// Protection against evictions that would cost the quorum.
    #[serde(default)]
    pub pod_disruption_budget: DisruptionBudget,

    /// TLS for the connections of clients and members.
    #[serde(default)]
    pub tls: Tls,

    /// Users, roles and authentication.
    #[serde(default)]
    pub auth: Auth,

    /// Protection of the port on which the members communicate.
    #[serde(default)]
    pub network_policy: NetworkPolicy,

    /// How the cluster is bootstrapped. It is read once, when the cluster is created.
    #[serde(default)]
    pub bootstrap: Bootstrap,

    /// Moves the data and the clients of a running etcd cluster to this one, or hands this cluster over to etcd, without downtime. Removing it after a migration from etcd is the last step, which raises the cluster version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration: Option<crate::Migration>,
}

impl QuorateCluster {
    /// `status.auth`. While it exists, the store may require the operator's certificate.
    pub fn auth_status(&self) -> Option<&AuthStatus> {
        self.status.as_ref()?.auth.as_ref()
    }

    /// Whether `spec.auth` of this generation is still to be applied.
    pub fn is_auth_pending(&self) -> bool {
        match self.auth_status() {
            Some(status) => status.observed_generation != self.metadata.generation,
            None => self.spec.auth.is_used(),
        }
    }

    /// `spec.migration.from`.
    pub fn migration_source(&self) -> Option<&MigrationSource> {
        self.spec.migration.as_ref()?.from.as_ref()
    }

    /// `status.migration`, unless the spec has no migration any more.
    pub fn migration_status(&self) -> Option<&MigrationStatus> {
        self.spec.migration.as_ref()?;
        self.status.as_ref()?.migration.as_ref()
    }

    /// The record of `spec.migration`, and not that of an earlier one in the other direction.
    pub fn migration_record(&self) -> Option<&MigrationRecord> {
        let record = self.migration_status()?.record.as_ref();
        record.filter(|record| record.to_etcd == self.migration_source().is_none())
    }

    /// The stage in [`Self::migration_record`].
    pub fn migration_stage(&self) -> Option<MigrationStage> {
        Some(self.migration_record()?.stage)
    }

    /// Whether members of etcd take part in the cluster, or are about to.
    pub fn is_mixed(&self) -> bool {
        matches!(
            self.migration_stage(),
            Some(MigrationStage::Reversible | MigrationStage::Irreversible)
        )
    }

    /// The peer URLs of the etcd members that may connect to the members.
    pub fn etcd_peer_urls(&self) -> Vec<&str> {
        let Some(migration) = &self.spec.migration else {
            return Vec::new();
        };
        let Some(to) = &migration.to else {
            let members = self.migration_record().into_iter().flat_map(|record| &record.members);
            let urls = members.flat_map(|member| &member.peer_urls);
            return urls.map(String::as_str).collect();
        };
        let is_due = migration.until != MigrationGoal::Checked || self.is_mixed();
        let members = to.members.iter().filter(|_| is_due);
        members.map(|member| member.peer_url.as_str()).collect()
    }

    /// The Secret and the key with the password of root, if the operator and the Pods of backups have
    /// no certificate of a user: without TLS, if the members request none, and until the users of a
    /// source were extended.
    pub fn root_login(&self) -> Option<(&str, &str)> {
        let auth = &self.spec.auth;
        let has_users = self.auth_status().is_some_and(|auth| auth.observed_generation.is_some());
        let logs_in = auth.allow_without_tls
            || self.spec.tls.allow_without_client_certificate
            || self.migration_source().is_some() && !has_users;
        let name = auth.root_password_secret_name.as_deref();
        Some((name.filter(|_| logs_in)?, auth.root_password_key()))
    }
}

fn three() -> i32 {
    3
}

/// The volume of each member.
#[derive(KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.type == oldSelf.type")
        .message("storage.type cannot be changed; create a new cluster from a backup")
        .reason(Reason::FieldValueForbidden),
    validation = Rule::new(format!("{} || {}.compareTo(quantity('256Mi')) >= 0", cel_no_quantity("self.size"), cel_quantity("self.size")))
        .message("storage.size must be at least 256Mi: the volume holds two log files of 64 MB, a snapshot and the database")
        .reason(Reason::FieldValueInvalid)
)]
pub struct Storage {
    /// Where a member keeps its data. With EmptyDir and Memory the data is lost with the Pod, and the cluster is lost with the Pods of half of its voters. It cannot be changed.
    #[serde(rename = "type", default)]
    pub kind: StorageType,

    /// Size of each member's volume, such as 20Gi; at least 256Mi. A larger size grows the volumes one at a time; a smaller one replaces the members one at a time.
    pub size: QuantityText,

    /// StorageClass of the volumes. Default: the default class of the Kubernetes cluster. Another class replaces the members one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub class_name: Option<String>,

    /// How a larger size is applied. Online: volumes grow while the members run. Offline: one member at a time is stopped, for drivers that cannot enlarge a volume that is in use. Replace: the members are replaced, for classes without expansion.
    #[serde(default)]
    pub expansion: Expansion,

    /// If true, an init container that runs as root gives the volume to the member's user, for volumes that ignore fsGroup, such as NFS and hostPath. A change restarts the members one by one.
    #[serde(default)]
    pub set_owner: bool,

    /// Whether a volume is kept when its member is removed or the cluster is deleted.
    #[serde(default)]
    pub retention: Retention,

    /// Labels of the volume claims, in addition to those of the operator.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    #[x_kube(validation = Rule::new("self.all(key, size(key) <= 317 && !key.startsWith('quorate.dev/') && !key.startsWith('app.kubernetes.io/'))")
        .message("storage.labels must not begin with quorate.dev/ or app.kubernetes.io/, which are reserved for the operator")
        .reason(Reason::FieldValueForbidden))]
    pub labels: BTreeMap<String, String>,

    /// Annotations of the volume claims.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    #[x_kube(validation = Rule::new("self.all(key, size(key) <= 317 && !key.startsWith('quorate.dev/'))")
        .message("storage.annotations must not begin with quorate.dev/, which is reserved for the operator")
        .reason(Reason::FieldValueForbidden))]
    pub annotations: BTreeMap<String, String>,
}

/// How a larger size is applied.
#[derive(JsonSchema, Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expansion {
    #[default]
    Online,
    Offline,
    Replace,
}

/// Whether volumes that are no longer used are kept: Retain keeps the claims, and a new cluster of the same name continues with them; Delete deletes them and their data.
#[derive(JsonSchema, Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retention {
    /// Keep the claims.
    #[default]
    Retain,
    /// Delete the claims and the data.
    Delete,
}

/// How members are added, replaced and removed.
#[derive(KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.domain) == has(oldSelf.domain) && (!has(self.domain) || self.domain == oldSelf.domain)")
        .message("membership.domain cannot be changed: it is part of the members' addresses")
        .reason(Reason::FieldValueForbidden)
)]
pub struct Membership {
    /// Allows an even number of replicas, which tolerates no more failures than the next smaller odd number.
    #[serde(default)]
    pub allow_even_replicas: bool,

    /// Allows restarts in a cluster of one or two voters, which is unavailable during each restart. Otherwise a change of version, image, options or podTemplate is not applied to such a cluster, and the status has the reason. Default: true with one replica, otherwise false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accept_outage: Option<bool>,

    /// Seconds for which all voters must have been healthy before the operator restarts or removes a healthy one. A member counts as healthy after this time, or after 10 seconds if that is less.
    #[serde(default = "ten")]
    #[schemars(range(min = 0, max = 3600))]
    pub min_healthy_seconds: i32,

    /// Time that an operation may take, such as 10m. After that the condition Stalled is true, and the operation continues.
    #[serde(default = "ten_minutes")]
    pub operation_timeout: DurationText,

    /// Time after which a member is replaced if it has failed, or if the only node that can use its volume is cordoned, such as 10m. 0s disables automatic replacement.
    #[serde(default = "ten_minutes")]
    pub replace_failed_after: DurationText,

    /// If true and no node accepts the successor of a member, the operator removes the member first, provided that the other voters are healthy and at least two. The cluster then tolerates one failure less until the successor has joined.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub remove_first: bool,

    /// Maximum number of failed members that are replaced per hour. Members that leave a cordoned node do not count.
    #[serde(default = "one")]
    #[schemars(range(min = 0, max = 60))]
    pub max_replacements_per_hour: i32,

    /// DNS domain of the Kubernetes cluster, such as cluster.local, which is appended to the host names of members. Without it, the names end in .svc, which every cluster resolves. It cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        regex(pattern = r"^[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*$"),
        length(min = 1, max = 100)
    )]
    pub domain: Option<String>,
}

impl Default for Membership {
    fn default() -> Self {
        Self {
            allow_even_replicas: false,
            accept_outage: None,
            min_healthy_seconds: ten(),
            operation_timeout: ten_minutes(),
            replace_failed_after: ten_minutes(),
            remove_first: false,
            max_replacements_per_hour: one(),
            domain: None,
        }
    }
}

fn one() -> i32 {
    1
}

fn ten() -> i32 {
    10
}

fn ten_minutes() -> DurationText {
    DurationText::from("10m")
}

/// TLS for the connections of clients and members, which then need a certificate. By default, the operator creates a certificate authority and renews all certificates. The port for metrics and probes does not use TLS.
#[derive(KubeSchema, Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.serverSecretName) == has(self.clientSecretName)")
        .message("tls.serverSecretName and tls.clientSecretName must be set together")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new("!has(self.operatorSecretName) || has(self.serverSecretName)")
        .message("tls.operatorSecretName requires tls.serverSecretName and tls.clientSecretName")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new("!has(self.issuerRef) || !has(self.serverSecretName)")
        .message("set either tls.issuerRef, or tls.serverSecretName and tls.clientSecretName")
        .reason(Reason::FieldValueInvalid)
)]
pub struct Tls {
    /// If true, all connections to the ports for clients and members use TLS, and both sides need a certificate. The status has the name of a Secret with the certificate for clients.
    #[serde(default)]
    pub enabled: bool,

    /// If true, clients may also connect without TLS and without a certificate. Use it while the clients of a running cluster change to TLS.
    #[serde(default)]
    pub allow_plaintext: bool,

    /// If true, the port for clients requests no certificate, so every client can connect. With auth, clients then need a password, and it requires auth.rootPasswordSecretName. A change restarts the members one by one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_without_client_certificate: bool,

    /// Lifetime of certificates, such as 90d or 2160h. They are renewed after two thirds of it, without a restart. Use at least 30m: with less, a kubelet may update the mounted files too late, and new connections fail. Shorter values are for tests. With issuerRef, the operator requests at least 1h, the minimum of cert-manager.
    #[serde(default)]
    pub duration: crate::LifetimeText,

    /// Additional DNS names and IP addresses by which clients reach the members, such as those of a load balancer. The names of the Services and of the Pods are always in the certificate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 253)))]
    #[x_kube(validation = Rule::new("self.all(one, one.matches('^([*][.])?[a-zA-Z0-9:_]([a-zA-Z0-9.:_-]*[a-zA-Z0-9.:_])?$'))")
        .message("tls.extraNames must be DNS names or IP addresses without a scheme, a path or brackets, such as etcd.example.com, *.example.com, 192.0.2.1 or 2001:db8::1")
        .reason(Reason::FieldValueInvalid))]
    pub extra_names: Vec<String>,

    /// Issuer of cert-manager that issues the certificates, instead of the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer_ref: Option<IssuerRef>,

    /// Secret of yours with ca.crt, tls.crt and tls.key for the members, which use the certificate as servers and as clients. It needs the names NAME.NAMESPACE.svc, NAME-peers.NAMESPACE.svc and *.NAME-peers.NAMESPACE.svc.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub server_secret_name: Option<String>,

    /// Secret of yours with ca.crt, tls.crt and tls.key for applications.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub client_secret_name: Option<String>,

    /// Secret of yours with ca.crt, tls.crt and tls.key for the operator, next to serverSecretName. Its common name must be quorate-operator. It is required with auth; without it, the operator uses the certificate for applications.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub operator_secret_name: Option<String>,
}

/// An issuer of cert-manager.
#[derive(JsonSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct IssuerRef {
    /// Name of the issuer.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,

    /// Kind of the issuer: Issuer, ClusterIssuer, or a kind of another group.
    #[serde(default = "issuer")]
    #[schemars(length(min = 1, max = 63))]
    pub kind: String,

    /// API group of the issuer.
    #[serde(default = "cert_manager")]
    #[schemars(length(min = 1, max = 253))]
    pub group: String,
}

fn issuer() -> String {
    "Issuer".to_owned()
}

fn cert_manager() -> String {
    "cert-manager.io".to_owned()
}

/// Protection of the port on which the members communicate. Without TLS, every client that can connect to it can change the data.
#[derive(JsonSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NetworkPolicy {
    /// If true, the operator maintains a NetworkPolicy that allows only the members to connect to port 2380. The network plugin of the Kubernetes cluster must support NetworkPolicies. If false, create your own policy for this port.
    #[serde(default = "yes")]
    pub enabled: bool,

    /// Clients that may connect to the ports for clients and metrics, 2379 and 2381, in addition to the members, backups and the namespace of the operator. Default: if another NetworkPolicy selects the members, only those that it allows; otherwise the Pods of this namespace, or all clients if the Service is external. The condition ClientsRestricted reports what applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub clients: Option<Vec<NetworkPolicyPeer>>,
}

impl Default for NetworkPolicy {
    fn default() -> Self {
        Self { enabled: yes(), clients: None }
    }
}

/// Protection against evictions that would cost the quorum.
#[derive(JsonSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DisruptionBudget {
    /// If true, the operator maintains a PodDisruptionBudget for the voters.
    #[serde(default = "yes")]
    pub enabled: bool,

    /// Whether voters of a cluster with one or two voters may be evicted. Default: Allow with one replica on a volume claim, otherwise Refuse. By default, a single member on a local volume is moved to another node first, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub without_tolerance: Option<WithoutTolerance>,
}

impl Default for DisruptionBudget {
    fn default() -> Self {
        Self { enabled: yes(), without_tolerance: None }
    }
}

fn yes() -> bool {
    true
}

/// Whether voters of a cluster with one or two voters may be evicted: Refuse blocks the drain of a node until the cluster has more voters; Allow accepts that there is no quorum until the Pod runs again. Default: Allow with one replica on a volume claim, otherwise Refuse.
#[derive(JsonSchema, Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum WithoutTolerance {
    /// Evictions are refused.
    Refuse,
    /// Evictions are allowed, and each one is an outage.
    Allow,
}

/// How the cluster is bootstrapped.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Bootstrap {
    /// A new cluster continues with the kept volumes of a deleted cluster of the same name. If there are those of several clusters, it takes the last ones if this is true, and otherwise waits. With the retention Delete, it also waits unless this is true. It cannot be set later, but may be removed.
    #[serde(default)]
    pub adopt: bool,

    /// The backup with whose data the cluster starts. It cannot be added or changed later, but may be removed after the restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_from: Option<RestoreFrom>,
}
