//! The Pod in which `kubectl quorate undo` runs `quorate-backup undo`. The plugin creates it.
//!
//! It is like the Pod that saves a backup, but only waits: a command that is started with `kubectl exec`
//! has the user's terminal from its first line on.

use std::collections::BTreeMap;

use crd::{BackupSource, PodTemplate, QuorateBackupSpec, QuorateCluster};
use k8s_openapi::api::core::v1::Pod;
use kube::{Resource as _, ResourceExt as _};

use super::{Command, Task};
use crate::{HostTemplate, PodUser, Settings};

/// The Pod ends after this time, because a plugin that is killed does not delete it.
const LIFETIME_S: i64 = 6 * 3600;

/// Returns the Pod, and the flags with which a command in it reaches the cluster and the backups.
///
/// The plugin does not know the operator's settings, so the image and the user are those of a `member`.
pub fn undo_pod(
    cluster: &QuorateCluster,
    source: &BackupSource,
    backups: Option<&QuorateBackupSpec>,
    tls: bool,
    member: &Pod,
) -> (Pod, Vec<String>) {
    let member = member.spec.clone().unwrap_or_default();
    let mut command = Command::default();
    command.use_scratch();
    command.use_cluster(cluster, source, tls);
    if let Some(backups) = backups {
        command.use_store(&backups.store, true);
        command.flag("directory", &source.directory);
    }
    // The kubelet does not see these flags.
    let flags = command.arguments.iter().map(|flag| flag.replace("$$", "$")).collect();
    let near_members = PodTemplate {
        node_selector: member.node_selector.unwrap_or_default(),
        tolerations: member.tolerations.unwrap_or_default(),
        ..PodTemplate::default()
    };
    let template = backups.map_or(&near_members, |backups| &backups.pod_template);
    let security = member.security_context.unwrap_or_default();
    let ids = security.run_as_user.zip(security.run_as_group);
    let pod_user = ids.map(|(user, group)| PodUser { user, group }).unwrap_or_default();
    let settings = Settings {
        pod_user,
        // These have no effect, because the arguments and the image are replaced below.
        image_repository: String::new(),
        member_host: HostTemplate::default(),
        operator_namespace: String::new(),
        operator_labels: BTreeMap::new(),
        migration_hosts: Vec::new(),
        cluster_domain: String::new(),
    };

    let name = cluster.name_any();
    let mut pod = command.pod(Task::Save, cluster, &name, source, template, &settings);
    pod.metadata.name = None;
    pod.metadata.generate_name = Some(format!("{name}-undo-"));
    pod.metadata.owner_references = Some(cluster.owner_ref(&()).into_iter().collect());
    let spec = pod.spec.get_or_insert_default();
    spec.active_deadline_seconds = Some(LIFETIME_S);
    for (container, member) in spec.containers.iter_mut().zip(member.containers).take(1) {
        container.args = Some(vec!["idle".to_owned(), LIFETIME_S.to_string()]);
        container.image = member.image;
        container.image_pull_policy = member.image_pull_policy;
    }
    (pod, flags)
}
