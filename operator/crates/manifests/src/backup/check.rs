//! The Pod that checks whether a store still has snapshots, and its result.

use crd::{BackupSource, QuorateBackupSpec, Snapshot, Store};
use k8s_openapi::api::core::v1::Pod;
use kube::Resource;

use super::{Command, PROGRAM, Task};
use crate::Settings;

/// Snapshots that one Pod checks. Their positions must fit into its termination message, which has
/// 4096 bytes, or less with sidecars.
pub const CHECKED_MAX: usize = 256;

/// The Pod that looks for the first [`CHECKED_MAX`] snapshots. It needs neither the cluster nor the
/// encryption key. `source` selects the image.
pub fn check_pod(
    owner: &impl Resource<DynamicType = ()>,
    spec: &QuorateBackupSpec,
    source: &BackupSource,
    snapshots: &[&Snapshot],
    settings: &Settings,
) -> Pod {
    let mut command = Command::default();
    for snapshot in snapshots.iter().take(CHECKED_MAX) {
        command.flag("snapshot", format!("{}:{}", snapshot.size_bytes, snapshot.key));
    }
    let store = Store { encryption_secret_name: None, ..spec.store.clone() };
    command.use_store(&store, true);
    command.pod(Task::Check, owner, &spec.cluster_name, source, &spec.pod_template, settings)
}

/// The keys that such a Pod checks, in the order to which its result refers.
pub fn checked_keys(pod: &Pod) -> impl Iterator<Item = &str> {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    containers
        .filter(|container| container.name == PROGRAM)
        .flat_map(|container| container.args.iter().flatten())
        .filter_map(|argument| Some(argument.strip_prefix("--snapshot=")?.split_once(':')?.1))
}
