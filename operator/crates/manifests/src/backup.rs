//! The Pods and the init container that run `quorate-backup`, which is in the image of the members.
//!
//! The Pods do not have the cluster's label, because Services, the disruption budget and the rule
//! for the peer port select it.

mod check;
mod inherited;
mod store;
mod undo;

use std::collections::BTreeMap;

use crd::{
    BackupSource, Health, OPERATOR_USER, OperationKind, PodTemplate, QuorateBackup,
    QuorateBackupSchedule, QuorateCluster, RestoreFrom, Role, Store,
};
use k8s_openapi::api::core::v1::{
    Container, EmptyDirVolumeSource, EnvVar, EnvVarSource, LocalObjectReference, Pod, PodSpec,
    SecretKeySelector, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Resource, ResourceExt as _};
use sha2::{Digest as _, Sha256};

pub use self::check::{CHECKED_MAX, check_pod, checked_keys};
pub use self::store::store_claim;
pub use self::undo::undo_pod;
use crate::image::{image_of_backup, pull_policy};
use crate::names::{MANAGED_BY, METRICS_PORT, REVISION_LABEL, TLS_PATH, operator_secret_name};
use crate::pod::{SAFE_TO_EVICT, of_user, resources, secret_volume, some};
use crate::security::{container_security, pod_security};
use crate::{Settings, client_url};

/// The name of the program and of its container.
pub const PROGRAM: &str = "quorate-backup";
/// The port on which the program serves its progress.
pub const PROGRESS_PORT: i32 = METRICS_PORT;
/// Label on these Pods: the name of the cluster.
pub const BACKUP_OF_LABEL: &str = "quorate.dev/backup-of";
/// Velero leaves out the objects with this label.
const VELERO_EXCLUDE_LABEL: &str = "velero.io/exclude-from-backup";

const SCRATCH_PATH: &str = "/var/tmp/quorate";
const PASSWORD_PATH: &str = "/etc/quorate/root";

/// The flags of a member that a restore needs too.
const MEMBER_FLAGS: [&str; 4] =
    ["--name=", "--data-dir=", "--initial-advertise-peer-urls=", "--initial-cluster-token="];

/// A command of the program that has a Pod of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Task {
    Save,
    Delete,
    Archive,
    Check,
}

impl Task {
    /// The name of the Pod for a backup or a schedule.
    pub fn pod_name(self, owner: &impl Resource) -> String {
        format!("{}-{}", owner.name_any(), self.command())
    }

    fn command(self) -> &'static str {
        match self {
            Self::Save => "save",
            Self::Delete => "delete",
            Self::Archive => "archive",
            Self::Check => "check",
        }
    }
}

/// The snapshot from which a cluster starts.
#[derive(Debug, Clone, PartialEq)]
pub struct Restore {
    pub store: Store,
    /// With the prefix.
    pub key: String,
    pub sha256: String,
    /// That of the backup, for its variables and volumes, such as a proxy or a token.
    pub pod_template: PodTemplate,
    pub service_account_name: Option<String>,
}

/// A cluster as a source of backups; `None` before its first quorum, during a recovery, and while it
/// is deleted.
///
/// A recovery may reuse revisions, so it starts a new directory. Each schedule has its own, so that
/// its retention affects no other.
pub fn source(
    cluster: &QuorateCluster,
    store: &Store,
    schedule: Option<&str>,
) -> Option<BackupSource> {
    let status = cluster.status.as_ref()?;
    let operation = status.operation.as_ref().map(|operation| operation.kind);
    // The Pod of the first member is replaced at the end of the bootstrap.
    if matches!(operation, Some(OperationKind::Bootstrap | OperationKind::RecoverQuorum))
        || cluster.metadata.deletion_timestamp.is_some() && !cluster.spec.deletion_protection
    {
        return None;
    }
    let cluster_id = status.cluster_id.clone()?;
    let template = &status.target.as_ref()?.template;
    let recoveries = status.recovery.as_ref().map_or(0, |recovery| recovery.count);
    // No schedule has this name.
    let schedule = schedule.unwrap_or("_manual");
    let namespace = cluster.namespace()?;
    let name = cluster.name_any();
    Some(BackupSource {
        directory: store.key(&format!("{namespace}/{name}/{cluster_id}-{recoveries}/{schedule}")),
        cluster_id,
        recoveries,
        version: template.version.clone(),
        image: template.image.clone(),
    })
}

/// The Pod that saves and verifies a snapshot. `tls`: all members accept TLS.
pub fn save_pod(
    backup: &QuorateBackup,
    source: &BackupSource,
    cluster: &QuorateCluster,
    tls: bool,
    settings: &Settings,
) -> Pod {
    let spec = &backup.spec;
    let mut command = Command::default();
    command.flag("name", snapshot_name(backup));
    command.use_scratch();
    command.use_store(&spec.store, false);
    command.use_cluster(cluster, source, tls);
    command.flag("endpoints", endpoints(cluster, tls, settings));
    command.pod(Task::Save, backup, &spec.cluster_name, source, &spec.pod_template, settings)
}

/// The Pod that deletes a snapshot. It needs neither the cluster nor the encryption key.
/// `abandoned`: no archiver writes to its directory.
pub fn delete_pod(
    backup: &QuorateBackup,
    source: &BackupSource,
    abandoned: bool,
    settings: &Settings,
) -> Pod {
    let spec = &backup.spec;
    let mut command = Command::default();
    command.switch("abandoned", abandoned);
    command.flag("name", snapshot_name(backup));
    let store = Store { encryption_secret_name: None, ..spec.store.clone() };
    command.use_store(&store, false);
    command.pod(Task::Delete, backup, &spec.cluster_name, source, &spec.pod_template, settings)
}

/// The Pod that archives revisions.
pub fn archive_pod(
    schedule: &QuorateBackupSchedule,
    source: &BackupSource,
    cluster: &QuorateCluster,
    tls: bool,
    settings: &Settings,
) -> Pod {
    let spec = &schedule.spec;
    let mut command = Command::default();
    command.flag("interval-ms", i64::from(spec.archive.interval_seconds) * 1000);
    command.use_store(&spec.store, false);
    command.use_cluster(cluster, source, tls);
    command.flag("endpoints", endpoints(cluster, tls, settings));
    let mut pod = command.pod(
        Task::Archive,
        schedule,
        &spec.cluster_name,
        source,
        &spec.pod_template,
        settings,
    );
    pod.labels_mut()
        .insert(REVISION_LABEL.to_owned(), archive_revision(schedule, source, cluster, tls));
    pod.annotations_mut().entry(SAFE_TO_EVICT.to_owned()).or_insert(true.to_string());
    pod
}

/// Whether the operator has created this Pod for a [`Task`].
pub fn is_task_pod(pod: &Pod) -> bool {
    let labels = pod.labels();
    labels.contains_key(BACKUP_OF_LABEL)
        && labels.get("app.kubernetes.io/managed-by").is_some_and(|by| by == MANAGED_BY)
}

/// A hash that changes if the archiver has to be replaced. It does not cover the members, because
/// the archiver reaches new ones through the Service.
pub fn archive_revision(
    schedule: &QuorateBackupSchedule,
    source: &BackupSource,
    cluster: &QuorateCluster,
    tls: bool,
) -> String {
    let spec = &schedule.spec;
    let inputs = serde_json::json!([spec.store, spec.archive, spec.pod_template, source, tls]);
    let login = login(cluster).map(|(secret, key)| format!("{secret}/{key}"));
    let inputs = inputs.to_string() + &login.unwrap_or_default();
    hex::encode(&Sha256::digest(inputs)[..6])
}

/// The Secret and the key with the password of root, for a Pod that has no certificate of a user.
pub(crate) fn login(cluster: &QuorateCluster) -> Option<(&str, &str)> {
    cluster.root_login().filter(|_| cluster.spec.auth.enabled)
}

/// Adds the init container that restores a snapshot to the Pod of a cluster's first member. If the
/// member has a volume claim, that Pod is replaced after the first quorum by one without the store.
pub fn add_restore(
    pod: &mut Pod,
    cluster: &QuorateCluster,
    from: &RestoreFrom,
    restore: &Restore,
    settings: &Settings,
) {
    let mut command = Command::default();
    command.listen(&pod.namespace().unwrap_or_default(), &pod.name_any(), settings);
    let spec = pod.spec.get_or_insert_default();
    let member = spec.containers.first().cloned().unwrap_or_default();
    let is_shared = |argument: &String| MEMBER_FLAGS.iter().any(|flag| argument.starts_with(flag));
    command.arguments.extend(member.args.into_iter().flatten().filter(is_shared));
    command.env.clone_from(&restore.pod_template.env);
    command.use_store(&restore.store, true);
    command.flag("snapshot", &restore.key);
    command.flag("sha256", &restore.sha256);
    command.optional_flag("revision", from.revision);
    command.optional_flag("time", from.time.as_ref());
    command.switch("latest", from.latest);
    command.switch("accept-old-users", from.accept_old_users == Some(true));
    let has_auth = cluster.spec.auth.enabled;
    command.optional_flag("root-user", has_auth.then_some(OPERATOR_USER));
    command.switch("reject-auth", !has_auth);
    let mut container = Container {
        image: member.image,
        image_pull_policy: member.image_pull_policy,
        resources: member.resources,
        security_context: member.security_context,
        ..command.container(
            "restore",
            &member.env.unwrap_or_default(),
            &member.volume_mounts.unwrap_or_default(),
        )
    };
    inherited::add_volumes(spec, &mut container, command.volumes, &restore.pod_template);
    spec.init_containers.get_or_insert_default().push(container);
    // The name of the store may resolve only with these settings.
    spec.dns_config = spec.dns_config.take().or_else(|| restore.pod_template.dns_config.clone());
    if restore.service_account_name.is_some() {
        spec.service_account_name.clone_from(&restore.service_account_name);
    }
    for (key, value) in command.labels {
        let value = restore.pod_template.labels.get(&key).cloned().unwrap_or(value);
        pod.labels_mut().entry(key).or_insert(value);
    }
}

/// With a part of the UID, so that a later backup of the same name gets its own snapshot.
pub fn snapshot_name(backup: &QuorateBackup) -> String {
    // An object that was restored has another UID than the one that saved its snapshot.
    let saved = backup.recorded_snapshot().and_then(|snapshot| {
        let file = snapshot.key.rsplit_once('/')?.1;
        Some(file.rsplit_once(".db.")?.0.rsplit_once('.')?.0)
    });
    if let Some(name) = saved {
        return name.to_owned();
    }
    format!("{}-{:.8}", backup.name_any(), backup.uid().unwrap_or_default())
}

/// The voters, healthy followers first to spare the leader, and then the Service.
fn endpoints(cluster: &QuorateCluster, tls: bool, settings: &Settings) -> String {
    let members = cluster.status.iter().flat_map(|status| &status.members);
    let mut members: Vec<_> = members.filter(|member| member.role != Role::Learner).collect();
    let leader = cluster.status.as_ref().and_then(|status| status.leader.as_ref());
    members.sort_by_key(|member| (member.health != Health::Healthy, Some(&member.name) == leader));
    let namespace = cluster.namespace().unwrap_or_default();
    let name = cluster.name_any();
    let domain = cluster.spec.membership.domain.as_deref();
    let hosts = members
        .iter()
        .map(|member| settings.member_host.host(&namespace, &name, &member.name, domain));
    // At the beginning of a migration, the data is only in the source.
    let source = cluster.migration_source().filter(|_| cluster.is_mixed());
    let urls = hosts
        .map(|host| host.client_url(tls))
        .chain(source.into_iter().flat_map(|source| source.endpoints.clone()))
        .chain([client_url(cluster, tls)]);
    urls.collect::<Vec<_>>().join(",")
}

/// The flags of a command, and what they need from the Pod.
#[derive(Default)]
struct Command {
    arguments: Vec<String>,
    env: Vec<EnvVar>,
    volumes: Vec<Volume>,
    mounts: Vec<VolumeMount>,
    /// The Pod's template may give them other values.
    labels: BTreeMap<String, String>,
}

impl Command {
    fn flag(&mut self, name: &str, value: impl std::fmt::Display) {
        // The kubelet would replace `$(NAME)` by a variable, such as a credential.
        self.arguments.push(format!("--{name}={value}").replace('$', "$$"));
    }

    fn optional_flag(&mut self, name: &str, value: Option<impl std::fmt::Display>) {
        if let Some(value) = value {
            self.flag(name, value);
        }
    }

    fn switch(&mut self, name: &str, is_on: bool) {
        self.arguments.extend(is_on.then(|| format!("--{name}")));
    }

    fn listen(&mut self, namespace: &str, pod: &str, settings: &Settings) {
        let host = settings.member_host.host(namespace, "", pod, None);
        self.flag("listen", format!("{}:{PROGRESS_PORT}", host.listen));
    }

    fn mount(&mut self, volume: Volume, path: &str, read_only: bool) {
        self.mounts.push(VolumeMount {
            name: volume.name.clone(),
            mount_path: path.to_owned(),
            read_only: Some(read_only),
            ..VolumeMount::default()
        });
        self.volumes.push(volume);
    }

    fn mount_secret(&mut self, name: &str, secret: &str, path: &str) {
        self.mount(secret_volume(name, secret), path, true);
    }

    fn use_scratch(&mut self) {
        self.flag("scratch-dir", SCRATCH_PATH);
        let scratch = Volume {
            name: "scratch".to_owned(),
            empty_dir: Some(EmptyDirVolumeSource::default()),
            ..Volume::default()
        };
        self.mount(scratch, SCRATCH_PATH, false);
    }

    fn use_cluster(&mut self, cluster: &QuorateCluster, source: &BackupSource, tls: bool) {
        self.flag("cluster-id", &source.cluster_id);
        if let Some((secret, key)) = login(cluster) {
            self.mount_secret("root-password", secret, PASSWORD_PATH);
            self.flag("user", "root");
            self.flag("password-file", format!("{PASSWORD_PATH}/{key}"));
        }
        if tls {
            self.mount_secret("tls", &operator_secret_name(&cluster.name_any()), TLS_PATH);
            for (flag, file) in [("cacert", "ca.crt"), ("cert", "tls.crt"), ("key", "tls.key")] {
                self.flag(flag, format!("{TLS_PATH}/{file}"));
            }
        }
    }

    fn container(&self, command: &str, env: &[EnvVar], mounts: &[VolumeMount]) -> Container {
        let first = [command, "--result-file=/dev/termination-log"].map(str::to_owned);
        Container {
            name: PROGRAM.to_owned(),
            command: Some(vec![PROGRAM.to_owned()]),
            args: Some([&first[..], &self.arguments].concat()),
            env: some([env, &self.env].concat()),
            volume_mounts: some([mounts, &self.mounts].concat()),
            termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
            ..Container::default()
        }
    }

    fn pod(
        mut self,
        task: Task,
        owner: &impl Resource<DynamicType = ()>,
        cluster: &str,
        source: &BackupSource,
        overrides: &PodTemplate,
        settings: &Settings,
    ) -> Pod {
        let name = task.pod_name(owner);
        self.optional_flag("directory", (task != Task::Check).then_some(&source.directory));
        self.listen(&owner.namespace().unwrap_or_default(), &name, settings);
        let container = Container {
            image: Some(image_of_backup(source, &settings.image_repository)),
            image_pull_policy: Some(pull_policy(&source.image, &settings.image_repository)),
            resources: Some(resources(overrides)),
            security_context: Some(container_security(overrides)),
            ..self.container(task.command(), &overrides.env, &overrides.volume_mounts)
        };
        let mut volumes = overrides.volumes.clone();
        volumes.retain(|volume| task == Task::Save || volume.name != "scratch");
        self.volumes.retain(|own| volumes.iter().all(|volume| volume.name != own.name));
        let pull_secrets = source.image.pull_secrets.iter();
        let pull_secrets =
            pull_secrets.map(|secret| LocalObjectReference { name: secret.name.clone() });
        // A restored Pod would write to the store before anybody can suspend its schedule, and the
        // scratch volume has the database unencrypted. But Velero copies the files of a volume only
        // through a Pod, and the archiver is the one that keeps the store's volume mounted.
        if task != Task::Archive || self.volumes.iter().all(|volume| volume.name != store::VOLUME) {
            self.labels.insert(VELERO_EXCLUDE_LABEL.to_owned(), true.to_string());
        }
        let restart_policy = if task == Task::Archive { "Always" } else { "Never" };
        Pod {
            metadata: ObjectMeta {
                name: Some(name),
                namespace: owner.namespace(),
                labels: Some(labels(cluster, self.labels, overrides)),
                annotations: Some(overrides.annotations.clone()),
                owner_references: Some(owner.controller_owner_ref(&()).into_iter().collect()),
                ..ObjectMeta::default()
            },
            spec: Some(PodSpec {
                restart_policy: Some(restart_policy.to_owned()),
                automount_service_account_token: overrides
                    .automount_service_account_token
                    .or(Some(false)),
                enable_service_links: Some(false),
                service_account_name: overrides.service_account_name.clone(),
                security_context: Some(pod_security(settings.pod_user, overrides)),
                init_containers: some(of_user(&overrides.init_containers)),
                containers: [vec![container], of_user(&overrides.sidecars)].concat(),
                volumes: some([self.volumes, volumes].concat()),
                image_pull_secrets: some(pull_secrets.collect()),
                affinity: overrides.affinity.clone(),
                topology_spread_constraints: overrides.topology_spread_constraints.clone(),
                node_selector: Some(overrides.node_selector.clone()),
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
}

fn labels(
    cluster: &str,
    mut labels: BTreeMap<String, String>,
    overrides: &PodTemplate,
) -> BTreeMap<String, String> {
    let own = [
        ("app.kubernetes.io/name", PROGRAM),
        ("app.kubernetes.io/managed-by", MANAGED_BY),
        (BACKUP_OF_LABEL, cluster),
    ];
    labels.extend(overrides.labels.clone());
    labels.extend(own.map(|(key, value)| (key.to_owned(), value.to_owned())));
    labels
}

pub(crate) fn secret_variable(name: &str, secret: &str, key: &str, optional: bool) -> EnvVar {
    EnvVar {
        name: name.to_owned(),
        value: None,
        value_from: Some(EnvVarSource {
            secret_key_ref: Some(SecretKeySelector {
                name: secret.to_owned(),
                key: key.to_owned(),
                optional: Some(optional),
            }),
            ..EnvVarSource::default()
        }),
    }
}
