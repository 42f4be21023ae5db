//! The settings from which a member's Pod is created. The spec and the status of a cluster and the
//! spec of a member all contain them.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, Container, EnvVar, PodDNSConfig, PodSecurityContext, ResourceRequirements,
    SecurityContext, Toleration, TopologySpreadConstraint, Volume, VolumeMount,
};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::extra_args::ExtraArg;
use crate::values::{DurationText, QuantityText, RetentionText, cel_no_quantity, cel_quantity};

/// Settings from which a member's Pod is created.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberTemplate {
    /// Version of Quorate, the tag of the image.
    #[schemars(length(max = 20))]
    pub version: String,

    /// The container image.
    #[serde(default)]
    pub image: Image,

    /// Settings of the store.
    #[serde(default)]
    pub options: Options,

    /// Additional settings of the Pod.
    #[serde(default)]
    pub pod_template: PodTemplate,

    /// Settings of the volume that are part of the Pod.
    #[serde(default)]
    pub storage: MemberStorage,

    /// Connections that the ports for clients and members accept.
    #[serde(default)]
    pub transport: Transport,

    /// Whether the port for clients requests no certificate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_without_client_certificate: bool,

    /// The key with which tokens are signed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwt: Option<crate::Jwt>,

    /// The cluster version that the member holds during a migration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8))]
    pub held_version: Option<String>,

    /// Hosts of etcd members whose certificates the port for members accepts during a migration.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(max = 2048)))]
    pub etcd_peer_hosts: Vec<String>,
}

/// Settings of a member's volume that are part of its Pod.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStorage {
    /// Where the member keeps its data.
    #[serde(rename = "type", default)]
    pub kind: StorageType,

    /// Size of a volume in memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_limit: Option<QuantityText>,

    /// Whether an init container gives the volume to the member's user.
    #[serde(default)]
    pub set_owner: bool,
}

/// Connections that the ports of a member accept: Plain without TLS, TLS only, Mixed for both, or PeerTLS for both from clients and only TLS from members.
#[derive(JsonSchema, Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Transport {
    /// Without TLS.
    #[default]
    Plain,
    /// Without and with TLS, on the same ports.
    Mixed,
    /// Like `Mixed` on the client port, and like `Tls` on the peer port.
    #[serde(rename = "PeerTLS")]
    PeerTls,
    /// Only with TLS and a client certificate.
    #[serde(rename = "TLS")]
    Tls,
}

impl Transport {
    pub const ALL: [Self; 4] = [Self::Plain, Self::Mixed, Self::PeerTls, Self::Tls];

    /// Whether the peer port rejects connections without TLS.
    pub fn requires_peer_tls(self) -> bool {
        matches!(self, Self::PeerTls | Self::Tls)
    }

    /// Whether the member has certificates.
    pub fn has_tls(self) -> bool {
        self != Self::Plain
    }

    /// The name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Plain => "Plain",
            Self::Mixed => "Mixed",
            Self::PeerTls => "PeerTLS",
            Self::Tls => "TLS",
        }
    }
}

/// The container image.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Image {
    /// Repository of the image without a tag, such as registry.example/quorate. Default: the repository in the operator's settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        regex(pattern = r"^[a-z0-9]([a-zA-Z0-9._:/-]*[a-z0-9])?$"),
        length(min = 1, max = 255)
    )]
    pub repository: Option<String>,

    /// Tag of the image, such as 0.3.0-patched. The image must contain the version of the spec. Default: that version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-zA-Z0-9_][a-zA-Z0-9._-]*$"), length(max = 128))]
    pub tag: Option<String>,

    /// Digest of the image, sha256: and 64 hexadecimal digits. It takes precedence over the tag. The image must contain the version of the spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^sha256:[0-9a-f]{64}$"), length(max = 71))]
    pub digest: Option<String>,

    /// When the kubelet pulls the image. It is never pulled while neither this spec nor the operator names a repository.
    #[serde(default)]
    pub pull_policy: PullPolicy,

    /// Secrets in this namespace for pulling the image.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub pull_secrets: Vec<PullSecret>,
}

/// When the kubelet pulls an image.
#[derive(JsonSchema, Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PullPolicy {
    /// Only if the node does not have it.
    #[default]
    IfNotPresent,
    /// Before every start.
    Always,
    /// Never: the node must have it.
    Never,
}

impl PullPolicy {
    /// The value of `imagePullPolicy` in a Pod.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::IfNotPresent => "IfNotPresent",
            Self::Always => "Always",
            Self::Never => "Never",
        }
    }
}

/// A Secret for pulling images.
#[derive(JsonSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PullSecret {
    /// Name of a Secret of type kubernetes.io/dockerconfigjson in the cluster's namespace.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// Where a member keeps its data.
#[derive(JsonSchema, Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StorageType {
    #[default]
    PersistentVolumeClaim,
    EmptyDir,
    Memory,
}

impl StorageType {
    /// Whether the data is lost with the Pod.
    pub fn is_ephemeral(self) -> bool {
        self != Self::PersistentVolumeClaim
    }
}

/// Settings of the store, with etcd's names. Settings that are left out have the defaults of the store.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("duration(has(self.electionTimeout) ? self.electionTimeout : '1s').getMilliseconds() >= 5 * duration(has(self.heartbeatInterval) ? self.heartbeatInterval : '100ms').getMilliseconds()")
        .message("options.electionTimeout must be at least five times options.heartbeatInterval (defaults: 1s and 100ms)")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new("!has(self.electionTimeout) || duration(self.electionTimeout) <= duration('50s')")
        .message("options.electionTimeout must be at most 50s")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new("!has(self.heartbeatInterval) || duration(self.heartbeatInterval) >= duration('10ms')")
        .message("options.heartbeatInterval must be at least 10ms")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new(format!("!has(self.maxRequestBytes) || {1} || {0}.compareTo(quantity('64Ki')) >= 0 && {0}.compareTo(quantity('32Mi')) <= 0", cel_quantity("self.maxRequestBytes"), cel_no_quantity("self.maxRequestBytes")))
        .message("options.maxRequestBytes must be between 64Ki and 32Mi")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new(format!("!has(self.quotaBackendBytes) || {} || {}.compareTo(quantity('16Mi')) >= 0", cel_no_quantity("self.quotaBackendBytes"), cel_quantity("self.quotaBackendBytes")))
        .message("options.quotaBackendBytes must be at least 16Mi")
        .reason(Reason::FieldValueInvalid)
)]
pub struct Options {
    /// Size of the database, such as 8Gi, at which the store rejects writes until it is compacted and defragmented. Default: 2Gi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_backend_bytes: Option<QuantityText>,

    /// Fixed budgets by key prefix. Without them, only a prefix that is about to fill the quota is limited.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["prefix"]))]
    pub prefix_budgets: Vec<PrefixBudget>,

    /// Automatic compaction of old revisions. Without it, revisions are kept until a client compacts the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_compaction: Option<AutoCompaction>,

    /// Whether members defragment their databases by themselves, while they serve. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_defrag: Option<bool>,

    /// Number of committed transactions that triggers a snapshot to disk. Default: 10000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 10_000_000))]
    pub snapshot_count: Option<i64>,

    /// Interval between heartbeats of the leader, such as 100ms; it should be about the round-trip time between members. Default: 100ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heartbeat_interval: Option<DurationText>,

    /// Time without a heartbeat after which a follower starts an election, such as 1s; at least five heartbeat intervals, ten are recommended. Default: 1s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub election_timeout: Option<DurationText>,

    /// Size of the largest request, such as 10Mi; from 64Ki to 32Mi. Default: 1536Ki.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_request_bytes: Option<QuantityText>,

    /// Maximum number of operations in a transaction. Default: 128.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub max_txn_ops: Option<i64>,

    /// Interval between progress notifications to watchers that request them, such as 5s. Default: 10m.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watch_progress_notify_interval: Option<DurationText>,

    /// Lowest level that members log. Default: info.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["debug", "info", "warn", "error"]))]
    pub log_level: Option<String>,

    /// Format of the log. Default: json.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["json", "console"]))]
    pub log_format: Option<String>,

    /// An audit log on the volume of each member, which `kubectl quorate audit` searches. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audit: Option<crate::Audit>,

    /// Addresses that the member list shows to clients, as HOST:PORT, for clients outside the Kubernetes cluster that discover members from it. {member} as the first label of HOST stands for the member's name. With TLS, the hosts are added to the certificate. Default: the DNS name of each Pod.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 8),
        inner(
            length(max = 260),
            regex(
                pattern = r"^((\{member\}\.)?([a-z0-9]([a-z0-9-]*[a-z0-9])?\.)*[a-z0-9]([a-z0-9-]*[a-z0-9])?|\[[0-9a-f:]+\]):[1-9][0-9]{0,4}$"
            )
        )
    )]
    pub advertised_client_addresses: Vec<String>,

    /// Further flags of the members, each as --NAME=VALUE; `quorate help flags` lists them. Flags that the operator sets, that have a field here, or that endanger the data are rejected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub extra_args: Vec<ExtraArg>,
}

/// The most that one key prefix may take.
#[derive(JsonSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PrefixBudget {
    /// The beginning of the keys, such as /registry/events/.
    #[schemars(length(max = 128), pattern(r"^[A-Za-z0-9/._:@-]+$"))]
    pub prefix: String,

    /// Size of its live keys and values, such as 500Mi, from which on it accepts no new keys.
    pub size: QuantityText,
}

/// Automatic compaction of old revisions.
#[derive(KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("type(self.retention) == int ? self.mode == 'Revision' && self.retention > 0 : self.mode == 'Revision' ? self.retention.matches('^[1-9][0-9]*$') : self.retention.matches('^([0-9]+(ms|s|m|h))+$') && duration(self.retention) > duration('0s')")
        .message("options.autoCompaction.retention must be a duration such as 1h with mode Periodic, or a number of revisions such as 10000 with mode Revision")
        .reason(Reason::FieldValueInvalid)
)]
pub struct AutoCompaction {
    /// Unit of retention: time or number of revisions.
    #[serde(default)]
    pub mode: CompactionMode,

    /// History that is kept: a duration such as 1h, or a number of revisions such as 10000.
    pub retention: RetentionText,
}

/// Unit of the kept history: Periodic keeps the revisions of a period, Revision keeps a number of revisions.
#[derive(JsonSchema, Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompactionMode {
    /// By time.
    #[default]
    Periodic,
    /// By number of revisions.
    Revision,
}

impl CompactionMode {
    /// The value of `--auto-compaction-mode`.
    pub fn as_flag(self) -> &'static str {
        match self {
            Self::Periodic => "periodic",
            Self::Revision => "revision",
        }
    }
}

/// Additional settings of the Pods.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PodTemplate {
    /// Labels of the Pods, in addition to those of the operator.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    #[x_kube(validation = Rule::new("self.all(key, size(key) <= 317 && !key.startsWith('quorate.dev/') && !key.startsWith('app.kubernetes.io/'))")
        .message("podTemplate.labels must not begin with quorate.dev/ or app.kubernetes.io/, which are reserved for the operator")
        .reason(Reason::FieldValueForbidden))]
    pub labels: BTreeMap<String, String>,

    /// Annotations of the Pods, in addition to those of the operator.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    #[x_kube(validation = Rule::new("self.all(key, size(key) <= 317 && !key.startsWith('quorate.dev/'))")
        .message("podTemplate.annotations must not begin with quorate.dev/, which is reserved for the operator")
        .reason(Reason::FieldValueForbidden))]
    pub annotations: BTreeMap<String, String>,

    /// Resource requests and limits of a member. A member requests 100m of CPU and 128Mi of memory unless a request or a limit for that resource is set here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,

    /// Affinity of the Pods. Unless it has podAntiAffinity, members prefer nodes without another member of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Affinity>,

    /// Topology spread constraints of the Pods. Default: members prefer to spread over zones, but do not require it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8))]
    pub topology_spread_constraints: Option<Vec<TopologySpreadConstraint>>,

    /// Labels that a node must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub node_selector: BTreeMap<String, String>,

    /// Tolerations of the Pods for the taints of nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub tolerations: Vec<Toleration>,

    /// PriorityClass of the Pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub priority_class_name: Option<String>,

    /// Scheduler of the Pods. Default: that of Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub scheduler_name: Option<String>,

    /// RuntimeClass of the Pods. Default: the default runtime of the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub runtime_class_name: Option<String>,

    /// Name servers, search domains and resolver options of the Pods, in addition to those of the cluster's DNS. See `kubectl explain pod.spec.dnsConfig`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns_config: Option<PodDNSConfig>,

    /// Security context of the Pods. Its fields replace those of the default, which meets the Pod Security Standard restricted, with user and group 65532, or on OpenShift with those of the namespace. See `kubectl explain pod.spec.securityContext`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security_context: Option<PodSecurityContext>,

    /// Security context of the member's container. Its fields replace those of the default: no capabilities, no privilege escalation, a read-only root file system. See `kubectl explain pod.spec.containers.securityContext`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container_security_context: Option<SecurityContext>,

    /// ServiceAccount of the Pods. Default: the namespace's account default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,

    /// If true, the containers get the token of the ServiceAccount. Members do not use the API server, but a sidecar may. Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub automount_service_account_token: Option<bool>,

    /// Environment variables of the member's container. See `kubectl explain pod.spec.containers.env`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(validation = Rule::new("self.all(one, !one.name.startsWith('ETCD_'))")
        .message("podTemplate.env must not set flags through variables that begin with ETCD_; use options or options.extraArgs")
        .reason(Reason::FieldValueForbidden))]
    pub env: Vec<EnvVar>,

    /// Further volumes of the Pods. See `kubectl explain pod.spec.volumes`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = Rule::new("self.all(one, !(one.name in ['data', 'tls']))")
        .message("podTemplate.volumes must not have the names data or tls, which the operator uses")
        .reason(Reason::FieldValueForbidden))]
    pub volumes: Vec<Volume>,

    /// Further volume mounts of the member's container. See `kubectl explain pod.spec.containers.volumeMounts`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = Rule::new("self.all(one, !one.mountPath.startsWith('/var/lib/quorate') && !one.mountPath.startsWith('/etc/quorate/tls'))")
        .message("podTemplate.volumeMounts must not hide the data in /var/lib/quorate or the certificate in /etc/quorate/tls")
        .reason(Reason::FieldValueForbidden))]
    pub volume_mounts: Vec<VolumeMount>,

    /// Containers that run before the member starts. See `kubectl explain pod.spec.initContainers`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(validation = Rule::new("self.all(one, !(one.name in ['quorate', 'recover', 'quorate-backup', 'set-owner']))")
        .message("podTemplate.initContainers must not have the names quorate, recover, quorate-backup or set-owner, which the operator uses")
        .reason(Reason::FieldValueForbidden))]
    pub init_containers: Vec<Container>,

    /// Containers that run next to the member. While one is not ready, the Service routes no clients to its member. See `kubectl explain pod.spec.containers`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(validation = Rule::new("self.all(one, !(one.name in ['quorate', 'recover', 'quorate-backup', 'set-owner']))")
        .message("podTemplate.sidecars must not have the names quorate, recover, quorate-backup or set-owner, which the operator uses")
        .reason(Reason::FieldValueForbidden))]
    pub sidecars: Vec<Container>,
}
