//! The Pod of a member.

use std::collections::BTreeMap;

use crd::{
    DurationText, MemberIdText, MemberTemplate, Options, PodTemplate, QuantityText, QuorateCluster,
    QuorateMember, StorageType, Transport,
};
use k8s_openapi::api::core::v1::{
    Container, ContainerPort, EmptyDirVolumeSource, HTTPGetAction, LocalObjectReference,
    PersistentVolumeClaimVolumeSource, Pod, PodSpec, Probe, ResourceRequirements,
    SecretVolumeSource, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;

use crate::host::{Host, HostTemplate, scheme};
use crate::image::{image_name, pull_policy};
use crate::names::{
    CLIENT_PORT, CONTAINER, DATA_DIR, JWT_PATH, MEMBERSHIP_ANNOTATION, METRICS_PORT, PEER_PORT,
    REVISION_LABEL, START_ANNOTATION, TLS_PATH, TRANSPORT_ANNOTATION, VOLUME_PATH, VOTER_LABEL,
    cluster_token, member_labels, peer_service_name, server_secret_name, volume_claim_name,
};
use crate::owner::owned_by_member;
use crate::placement::{affinity, zone_spread};
use crate::restart::{self, CLUSTER_RESTART_ANNOTATION, MEMBER_RESTART_ANNOTATION};
use crate::revision::revision;
use crate::secrets::peer_name;
use crate::security::{PodUser, container_security, owner_security, pod_security, restricted};

/// The termination grace period. A member transfers its leadership and closes its files within one
/// or two seconds.
const GRACE_S: i64 = 30;

/// Time that a member has to read its log and database before it responds: an hour. The kubelet
/// must not restart a member that reads a large database from a slow disk.
const STARTUP_S: i32 = 3600;

/// Short, because clients wait for a member after a restart.
const READINESS_S: i32 = 2;

/// While nothing commits, every member reports it. The Service would then have no endpoint, and
/// clients could no longer connect to read and to renew their leases.
pub const READINESS_PATH: &str = "/readyz?exclude=NothingCommits";

/// The liveness probe depends on the process only, so the loss of the quorum restarts no member.
const LIVENESS_S: i32 = 5;
const LIVENESS_FAILURES: i32 = 6;

/// The corruption checks of etcd that members use.
///
/// `InitialCorruptCheck` compares the hash of the data with the other members at each start, which
/// costs one read of the whole database. A member that differs from a majority
/// logs it and exits. `CompactHashCheck` compares the hashes of compactions, once a minute: a member
/// that differs from a majority gets the alarm CORRUPT. In both cases a user decides which data is right.
///
/// `--corrupt-check-time` is off, as in etcd. It reads the whole database of every member each
/// time, from the disk that also has the log. And it reports the first member that differs from the
/// leader, even if the leader's data is wrong, so that a correct member would be blamed. Without
/// it, a store that is never compacted is compared only at starts. `spec.options.autoCompaction`
/// compacts it; Kubernetes compacts its own store.
const CHECKS: &str = "InitialCorruptCheck=true,CompactHashCheck=true";

const JWT_VOLUME: &str = "quorate-jwt";

/// From one voter to three, both learners catch up first, so that there are two voters only for a
/// moment.
const MAX_LEARNERS: &str = "--max-learners=2";

/// The flag whose value in `options.extraArgs` is appended to [`CHECKS`].
const FEATURE_GATES: &str = "--feature-gates=";

/// Requests of a member whose spec has none. The kubelet evicts Pods without requests first, and
/// gives them the least CPU time. There are no default limits: memory grows with the number of keys.
const REQUESTS: [(&str, &str); 2] = [("cpu", "100m"), ("memory", "128Mi")];

/// Without this annotation the cluster autoscaler removes no node with a Pod of a controller that is
/// not part of Kubernetes. It still respects the disruption budget.
pub(crate) const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";

/// Settings from the operator's flags and from the cluster's namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Image repository of clusters whose spec has none.
    pub image_repository: String,
    pub member_host: HostTemplate,
    /// The namespace of the operator's Pods.
    pub operator_namespace: String,
    /// Labels that select the operator's Pods there; empty if they are not known.
    pub operator_labels: BTreeMap<String, String>,
    /// Patterns for the hosts of etcd outside the namespace of a cluster that a migration may have.
    pub migration_hosts: Vec<String>,
    /// The DNS domain of the Kubernetes cluster, such as `cluster.local`.
    pub cluster_domain: String,
    pub pod_user: PodUser,
}

/// How a member starts. A member with data on its disk ignores everything but `Recover`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Begin {
    /// As the only member of a new cluster.
    New,
    /// As one of the given members.
    Existing {
        /// Name and peer URLs of all members, including itself. A member that has not started has
        /// the name of its object.
        members: Vec<(String, Vec<String>)>,
        /// Digest of this member list, if it could be read.
        membership: Option<String>,
    },
    /// An init container first runs `quorate util recover`, which turns the disk into a cluster of
    /// one and keeps a copy next to the data.
    Recover { member_id: MemberIdText, cluster_id: MemberIdText },
}

/// Builds a member's Pod from the member's own template. `voter` is the value of the voter label.
pub fn pod(
    cluster: &QuorateCluster,
    member: &QuorateMember,
    settings: &Settings,
    begin: &Begin,
    voter: bool,
) -> Pod {
    let cluster_name = cluster.name_any();
    let name = member.name_any();
    let template = &member.spec.template;
    let overrides = &template.pod_template;
    let mut labels = overrides.labels.clone();
    labels.extend(member_labels(&cluster_name, &name));
    labels.insert(REVISION_LABEL.to_owned(), revision(template));
    labels.insert(VOTER_LABEL.to_owned(), voter.to_string());
    labels.insert("app.kubernetes.io/version".to_owned(), template.version.clone());
    let mut init_containers = Vec::from_iter(set_owner(member, settings));
    init_containers.extend(of_user(&overrides.init_containers));
    init_containers.extend(recover(member, settings, begin));
    let mut containers = vec![container(cluster, member, settings, begin)];
    containers.extend(of_user(&overrides.sidecars));
    Pod {
        metadata: ObjectMeta {
            name: Some(name.clone()),
            namespace: cluster.namespace(),
            labels: Some(labels),
            annotations: Some(annotations(cluster, member, begin)),
            owner_references: Some(owned_by_member(member)),
            ..ObjectMeta::default()
        },
        spec: Some(PodSpec {
            hostname: Some(name.clone()),
            subdomain: Some(peer_service_name(&cluster_name)),
            restart_policy: Some("Always".to_owned()),
            termination_grace_period_seconds: Some(GRACE_S),
            // A member does not use the API server, and variables of other Services must not be
            // read as flags.
            automount_service_account_token: overrides
                .automount_service_account_token
                .or(Some(false)),
            enable_service_links: Some(false),
            service_account_name: overrides.service_account_name.clone(),
            security_context: Some(pod_security(settings.pod_user, overrides)),
            init_containers: some(init_containers),
            containers,
            volumes: Some(volumes(&cluster_name, member)),
            image_pull_secrets: some(
                template
                    .image
                    .pull_secrets
                    .iter()
                    .map(|secret| LocalObjectReference { name: secret.name.clone() })
                    .collect::<Vec<_>>(),
            ),
            affinity: Some(affinity(cluster, overrides)),
            topology_spread_constraints: some(
                overrides
                    .topology_spread_constraints
                    .clone()
                    .unwrap_or_else(|| vec![zone_spread(cluster)]),
            ),
            node_selector: (!overrides.node_selector.is_empty())
                .then(|| overrides.node_selector.clone()),
            tolerations: some(overrides.tolerations.clone()),
            priority_class_name: overrides.priority_class_name.clone(),
            scheduler_name: overrides.scheduler_name.clone(),
            runtime_class_name: overrides.runtime_class_name.clone(),
            dns_config: overrides.dns_config.clone(),
            ..PodSpec::default()
        }),
        ..Pod::default()
    }
}

/// Turns a member's Pod into one that only prints the version and ends. It proves that a node accepts
/// the member, and has its volume and its image. It keeps all containers, because they count for the
/// scheduler.
pub fn make_reservation(pod: &mut Pod) {
    pod.annotations_mut().insert(START_ANNOTATION.to_owned(), "reserve".to_owned());
    let spec = pod.spec.get_or_insert_default();
    spec.restart_policy = Some("Never".to_owned());
    for own in spec.containers.iter_mut().filter(|container| container.name == CONTAINER) {
        own.args = Some(vec!["--version".to_owned()]);
        own.startup_probe = None;
        own.liveness_probe = None;
    }
}

fn volumes(cluster: &str, member: &QuorateMember) -> Vec<Volume> {
    let storage = &member.spec.template.storage;
    let mut data = Volume { name: "data".to_owned(), ..Volume::default() };
    if storage.kind.is_ephemeral() {
        data.empty_dir = Some(EmptyDirVolumeSource {
            medium: (storage.kind == StorageType::Memory).then(|| "Memory".to_owned()),
            size_limit: storage.size_limit.clone().map(|size| Quantity(size.0)),
            ..EmptyDirVolumeSource::default()
        });
    } else {
        data.persistent_volume_claim = Some(PersistentVolumeClaimVolumeSource {
            claim_name: volume_claim_name(&member.name_any()),
            ..PersistentVolumeClaimVolumeSource::default()
        });
    }
    let template = &member.spec.template;
    let has_tls = template.transport.has_tls();
    let tls = has_tls.then(|| secret_volume("tls", &server_secret_name(cluster)));
    let jwt = template.jwt.iter();
    let jwt = jwt.map(|jwt| secret_volume(JWT_VOLUME, &jwt.secret_name));
    let others = template.pod_template.volumes.clone();
    std::iter::once(data).chain(tls).chain(jwt).chain(others).collect()
}

pub(crate) fn secret_volume(name: &str, secret: &str) -> Volume {
    Volume {
        name: name.to_owned(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(secret.to_owned()),
            // The group of the Pod reads the files.
            default_mode: Some(0o440),
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    }
}

pub(crate) fn read_only(name: &str, path: &str) -> VolumeMount {
    VolumeMount {
        name: name.to_owned(),
        mount_path: path.to_owned(),
        read_only: Some(true),
        ..VolumeMount::default()
    }
}

/// A user's container without a security context gets one that a restricted namespace admits.
pub(crate) fn of_user(containers: &[Container]) -> Vec<Container> {
    let mut containers = containers.to_vec();
    for container in &mut containers {
        container.security_context.get_or_insert_with(restricted);
    }
    containers
}

pub(crate) fn resources(overrides: &PodTemplate) -> ResourceRequirements {
    let mut resources = overrides.resources.clone().unwrap_or_default();
    for (name, amount) in REQUESTS {
        // Kubernetes takes a limit without a request as the request.
        if !resources.limits.iter().any(|all| all.contains_key(name)) {
            let request = resources.requests.get_or_insert_default().entry(name.to_owned());
            request.or_insert_with(|| Quantity(amount.to_owned()));
        }
    }
    resources
}

pub(crate) fn some<T>(list: Vec<T>) -> Option<Vec<T>> {
    (!list.is_empty()).then_some(list)
}

fn annotations(
    cluster: &QuorateCluster,
    member: &QuorateMember,
    begin: &Begin,
) -> BTreeMap<String, String> {
    let template = &member.spec.template;
    let keeps_data = !template.storage.kind.is_ephemeral();
    let mut annotations = BTreeMap::from([(SAFE_TO_EVICT.to_owned(), keeps_data.to_string())]);
    annotations.extend(template.pod_template.annotations.clone());
    let transport = template.transport;
    if transport.has_tls() {
        annotations.insert(TRANSPORT_ANNOTATION.to_owned(), transport.as_str().to_owned());
    }
    let (start, membership) = match begin {
        Begin::New => ("new", None),
        Begin::Existing { membership, .. } => ("existing", membership.clone()),
        Begin::Recover { .. } => ("recover", None),
    };
    for (mark, requester) in [
        (CLUSTER_RESTART_ANNOTATION, cluster.annotations()),
        (MEMBER_RESTART_ANNOTATION, member.annotations()),
    ] {
        annotations
            .extend(restart::request(requester).map(|value| (mark.to_owned(), value.clone())));
    }
    annotations.insert(START_ANNOTATION.to_owned(), start.to_owned());
    if let Some(membership) = membership {
        annotations.insert(MEMBERSHIP_ANNOTATION.to_owned(), membership);
    }
    annotations
}

fn container(
    cluster: &QuorateCluster,
    member: &QuorateMember,
    settings: &Settings,
    begin: &Begin,
) -> Container {
    let template = &member.spec.template;
    Container {
        name: CONTAINER.to_owned(),
        image: Some(image(member, settings)),
        image_pull_policy: Some(pull_policy(&template.image, &settings.image_repository)),
        args: Some(arguments(cluster, member, settings, begin)),
        ports: Some(vec![
            port("client", CLIENT_PORT),
            port("peer", PEER_PORT),
            port("metrics", METRICS_PORT),
        ]),
        env: Some(template.pod_template.env.clone()).filter(|variables| !variables.is_empty()),
        resources: Some(resources(&template.pod_template)),
        volume_mounts: Some(mounts(template)),
        security_context: Some(container_security(&template.pod_template)),
        startup_probe: Some(Probe {
            period_seconds: Some(1),
            failure_threshold: Some(STARTUP_S),
            ..probe("/livez")
        }),
        liveness_probe: Some(Probe {
            period_seconds: Some(LIVENESS_S),
            failure_threshold: Some(LIVENESS_FAILURES),
            ..probe("/livez")
        }),
        readiness_probe: Some(Probe {
            period_seconds: Some(READINESS_S),
            failure_threshold: Some(2),
            ..probe(READINESS_PATH)
        }),
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        ..Container::default()
    }
}

/// The init container that gives the volume to the member's user.
fn set_owner(member: &QuorateMember, settings: &Settings) -> Option<Container> {
    let template = &member.spec.template;
    if !template.storage.set_owner {
        return None;
    }
    let pod = pod_security(settings.pod_user, &template.pod_template);
    let own = container_security(&template.pod_template);
    let arguments = vec![
        "util".to_owned(),
        "set-owner".to_owned(),
        format!("--dir={VOLUME_PATH}"),
        format!("--user={}", own.run_as_user.or(pod.run_as_user)?),
        format!("--group={}", pod.fs_group?),
    ];
    Some(Container {
        name: "set-owner".to_owned(),
        image: Some(image(member, settings)),
        image_pull_policy: Some(pull_policy(&template.image, &settings.image_repository)),
        args: Some(arguments),
        resources: Some(resources(&template.pod_template)),
        volume_mounts: Some(vec![data()]),
        security_context: Some(owner_security()),
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        ..Container::default()
    })
}

/// The init container that turns the survivor's disk into a cluster of one.
fn recover(member: &QuorateMember, settings: &Settings, begin: &Begin) -> Option<Container> {
    let Begin::Recover { member_id, cluster_id } = begin else {
        return None;
    };
    let arguments = [
        "util".to_owned(),
        "recover".to_owned(),
        format!("--data-dir={DATA_DIR}"),
        format!("--member-id={member_id}"),
        format!("--cluster-id={cluster_id}"),
    ];
    Some(Container {
        name: "recover".to_owned(),
        image: Some(image(member, settings)),
        image_pull_policy: Some(pull_policy(
            &member.spec.template.image,
            &settings.image_repository,
        )),
        args: Some(arguments.into()),
        resources: Some(resources(&member.spec.template.pod_template)),
        volume_mounts: Some(vec![data()]),
        security_context: Some(container_security(&member.spec.template.pod_template)),
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        ..Container::default()
    })
}

fn image(member: &QuorateMember, settings: &Settings) -> String {
    let template = &member.spec.template;
    image_name(&template.image, &template.version, &settings.image_repository)
}

fn arguments(
    cluster: &QuorateCluster,
    member: &QuorateMember,
    settings: &Settings,
    begin: &Begin,
) -> Vec<String> {
    let name = member.name_any();
    let host = settings.member_host.host(
        &cluster.namespace().unwrap_or_default(),
        &cluster.name_any(),
        &name,
        cluster.spec.membership.domain.as_deref(),
    );
    let transport = member.spec.template.transport;
    let tls = transport == Transport::Tls;
    let peer_url =
        own_peer_url(&name, begin).unwrap_or_else(|| host.peer_url(transport.requires_peer_tls()));
    let (state, members) = initial_cluster(&name, &peer_url, begin);
    let listen = |port: i32| {
        let schemes: &[bool] = match transport {
            Transport::Plain => &[false],
            Transport::PeerTls if port == PEER_PORT => &[true],
            Transport::Mixed | Transport::PeerTls => &[false, true],
            Transport::Tls => &[true],
        };
        let url = |tls: &bool| format!("{}://{}:{port}", scheme(*tls), host.listen);
        schemes.iter().map(url).collect::<Vec<_>>().join(",")
    };
    let mut arguments = vec![
        format!("--name={name}"),
        format!("--data-dir={DATA_DIR}"),
        format!("--listen-peer-urls={}", listen(PEER_PORT)),
        format!("--listen-client-urls={}", listen(CLIENT_PORT)),
        format!("--listen-metrics-urls=http://{}:{METRICS_PORT}", host.listen),
        format!("--initial-advertise-peer-urls={peer_url}"),
        format!("--advertise-client-urls={}", client_urls(member, &host, tls)),
        format!("--initial-cluster-token={}", cluster_token(cluster)),
        format!("--initial-cluster-state={state}"),
        format!("--initial-cluster={members}"),
        "--strict-reconfig-check=true".to_owned(),
        MAX_LEARNERS.to_owned(),
        feature_gates(&member.spec.template.options),
    ];
    if transport.has_tls() {
        arguments.extend(certificates(cluster, &member.spec.template));
    }
    arguments.extend(member.spec.template.jwt.as_ref().map(auth_token));
    let held = member.spec.template.held_version.iter();
    arguments.extend(held.map(|version| format!("--hold-cluster-version={version}")));
    arguments.extend(member.spec.template.options.audit.iter().flat_map(crate::audit::arguments));
    arguments.extend(options(&member.spec.template.options));
    arguments
}

fn client_urls(member: &QuorateMember, host: &Host, tls: bool) -> String {
    let addresses = &member.spec.template.options.advertised_client_addresses;
    if addresses.is_empty() {
        return host.client_url(tls);
    }
    let url = |address: &String| format!("{}://{address}", scheme(tls));
    let urls: Vec<String> = addresses.iter().map(url).collect();
    urls.join(",").replace("{member}", &member.name_any())
}

fn auth_token(jwt: &crd::Jwt) -> String {
    let key = &jwt.secret_key;
    let method = jwt.sign_method.as_deref().unwrap_or("RS256");
    // The CRD admits longer durations than Go's, which a member rejects as etcd does.
    let is_too_long =
        |ttl: &DurationText| ttl.as_ms().is_ok_and(|ms| ms > i64::MAX as u64 / 1_000_000);
    let ttl = jwt.ttl.iter().map(|ttl| if is_too_long(ttl) { "2562047h" } else { &ttl.0 });
    let ttl = ttl.map(|ttl| format!(",ttl={ttl}"));
    let ttl: String = ttl.collect();
    format!("--auth-token=jwt,priv-key={JWT_PATH}/{key},sign-method={method}{ttl}")
}

/// One flag, because a second one would replace the first. The last value of a gate counts.
fn feature_gates(options: &Options) -> String {
    let mut gates = vec![CHECKS];
    let arguments = options.extra_args.iter();
    gates.extend(arguments.filter_map(|argument| argument.0.strip_prefix(FEATURE_GATES)));
    format!("{FEATURE_GATES}{}", gates.join(","))
}

/// Both ports use one certificate, and the members read its files again when they are replaced.
fn certificates(cluster: &QuorateCluster, template: &MemberTemplate) -> Vec<String> {
    let own = |prefix: &str| {
        [
            format!("--{prefix}cert-file={TLS_PATH}/tls.crt"),
            format!("--{prefix}key-file={TLS_PATH}/tls.key"),
        ]
    };
    let mut flags = own("").to_vec();
    if !template.allow_without_client_certificate {
        flags.extend(require_certificates(""));
    }
    flags.extend(own("peer-"));
    flags.extend(require_certificates("peer-"));
    // Clients have certificates of the same authority. Only the members' certificate has this name.
    let names = [&[peer_name(cluster)], &template.etcd_peer_hosts[..]].concat().join(",");
    flags.push(format!("--peer-cert-allowed-hostname={names}"));
    // The certificate has the names of all members, but not the addresses of their Pods.
    flags.push("--peer-skip-client-san-verification=true".to_owned());
    flags
}

/// Each of the two flags makes a port require a certificate; the second makes its name a user.
pub(crate) fn require_certificates(prefix: &str) -> [String; 2] {
    [
        format!("--{prefix}trusted-ca-file={TLS_PATH}/ca.crt"),
        format!("--{prefix}client-cert-auth=true"),
    ]
}

/// Whether the member in this Pod takes the name in a client's certificate as its user.
pub fn identifies_by_certificate(pod: &Pod) -> bool {
    let [_, flag] = require_certificates("");
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let own = containers.filter(|container| container.name == CONTAINER);
    own.flat_map(|container| container.args.iter().flatten()).any(|argument| *argument == flag)
}

/// The peer URL with which a member was added. Its scheme may differ from that of a later template.
fn own_peer_url(name: &str, begin: &Begin) -> Option<String> {
    let Begin::Existing { members, .. } = begin else {
        return None;
    };
    let own = members.iter().find(|(member, _)| member == name);
    own.and_then(|(_, urls)| urls.first().cloned())
}

fn initial_cluster(name: &str, peer_url: &str, begin: &Begin) -> (&'static str, String) {
    let alone = format!("{name}={peer_url}");
    match begin {
        Begin::New => ("new", alone),
        Begin::Recover { .. } => ("existing", alone),
        Begin::Existing { members, .. } => {
            let pairs: Vec<String> = members
                .iter()
                .flat_map(|(name, urls)| urls.iter().map(move |url| format!("{name}={url}")))
                .collect();
            ("existing", pairs.join(","))
        }
    }
}

/// The flags of the members that depend neither on their Pods nor on the operator's own checks.
pub fn shared_arguments(spec: &Options) -> Vec<String> {
    let extra = spec.extra_args.iter();
    let gates: Vec<&str> = extra.filter_map(|flag| flag.0.strip_prefix(FEATURE_GATES)).collect();
    let mut arguments = options(spec);
    arguments.extend([MAX_LEARNERS.to_owned(), format!("{FEATURE_GATES}{}", gates.join(","))]);
    arguments
}

/// Flags for the options that are set. An invalid value, which the API server's rules do not
/// accept, is left out, so that the member uses its default.
fn options(options: &Options) -> Vec<String> {
    let bytes = |value: &Option<QuantityText>| Some(value.as_ref()?.as_bytes().ok()?.to_string());
    let ms = |value: &Option<DurationText>| Some(value.as_ref()?.as_ms().ok()?.to_string());
    let number = |value: Option<i64>| value.map(|number| number.to_string());
    let compaction = options.auto_compaction.as_ref();
    let budgets = options.prefix_budgets.iter();
    let budgets: Vec<String> = budgets
        .filter_map(|budget| Some(format!("{}={}", budget.prefix, budget.size.as_bytes().ok()?)))
        .collect();
    let typed = [
        ("quota-backend-bytes", bytes(&options.quota_backend_bytes)),
        ("prefix-budgets", (!budgets.is_empty()).then(|| budgets.join(","))),
        ("auto-compaction-mode", compaction.map(|compaction| compaction.mode.as_flag().to_owned())),
        ("auto-compaction-retention", compaction.map(|compaction| compaction.retention.0.clone())),
        ("auto-defrag", options.auto_defrag.map(|is_on| is_on.to_string())),
        ("snapshot-count", number(options.snapshot_count)),
        ("heartbeat-interval", ms(&options.heartbeat_interval)),
        ("election-timeout", ms(&options.election_timeout)),
        ("max-request-bytes", bytes(&options.max_request_bytes)),
        ("max-txn-ops", number(options.max_txn_ops)),
        (
            "watch-progress-notify-interval",
            ms(&options.watch_progress_notify_interval).map(|ms| ms + "ms"),
        ),
        ("log-level", options.log_level.clone()),
        ("log-format", options.log_format.clone()),
    ];
    let extra = options.extra_args.iter().map(|argument| argument.0.clone());
    typed
        .into_iter()
        .filter_map(|(flag, value)| Some(format!("--{flag}={}", value?)))
        .chain(extra.filter(|argument| !argument.starts_with(FEATURE_GATES)))
        .collect()
}

fn port(name: &str, port: i32) -> ContainerPort {
    ContainerPort {
        name: Some(name.to_owned()),
        container_port: port,
        protocol: Some("TCP".to_owned()),
        ..ContainerPort::default()
    }
}

fn mounts(template: &MemberTemplate) -> Vec<VolumeMount> {
    let tls = template.transport.has_tls().then(|| read_only("tls", TLS_PATH));
    let jwt = template.jwt.iter().map(|_| read_only(JWT_VOLUME, JWT_PATH));
    let others = template.pod_template.volume_mounts.clone();
    std::iter::once(data()).chain(tls).chain(jwt).chain(others).collect()
}

fn data() -> VolumeMount {
    VolumeMount {
        name: "data".to_owned(),
        mount_path: VOLUME_PATH.to_owned(),
        ..VolumeMount::default()
    }
}

fn probe(path: &str) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::String("metrics".to_owned()),
            scheme: Some("HTTP".to_owned()),
            ..HTTPGetAction::default()
        }),
        timeout_seconds: Some(5),
        ..Probe::default()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_ttl_of_more_than_292_years_becomes_the_longest_that_a_member_accepts() {
        for (ttl, expected) in
            [("1s1m", "1s1m"), ("2562047h1m", "2562047h1m"), ("999999999h", "2562047h")]
        {
            let jwt = serde_yaml::from_str(&format!("{{secretName: a, secretKey: b, ttl: {ttl}}}"))
                .unwrap();
            assert!(super::auth_token(&jwt).ends_with(&format!(",ttl={expected}")), "{ttl}");
        }
    }
}
