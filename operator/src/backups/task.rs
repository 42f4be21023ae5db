//! Creates, finds and deletes the Pods that run `quorate-backup`.

use std::time::Instant;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Preconditions};
use manifests::Settings;
use manifests::backup::Task;

use super::placement::without_node;
use super::shared::{Backups, Kind};
use crate::kubernetes::ownership::{controller, is_ownerless};
use crate::kubernetes::pod_user::settings_in;
use crate::kubernetes::requests::{answer, posting};
use crate::observe::backup_pods::{Progress, is_running, progress};
use crate::observe::pod_warnings;
use crate::observe::velero::{FileRestore, file_restore};

/// The Pod of a task, unless it has another owner.
///
/// A restore of the namespace, or a deletion with `--cascade=orphan`, leaves such a Pod without an
/// owner. It would keep the name from its successor, so this deletes it.
pub(super) async fn own_pod(
    shared: &Backups,
    owner: &impl Kind,
    task: Task,
) -> kube::Result<Option<Pod>> {
    let pod = shared.api::<Pod>(owner).get_opt(&task.pod_name(owner)).await?;
    if let Some(pod) = pod.as_ref().filter(|pod| is_left_over(pod)) {
        tracing::info!(pod = pod.name_any(), "deleting a Pod of quorate-backup that has no owner");
        delete_pod(shared, owner, pod).await?;
    }
    Ok(pod.filter(|pod| controller(pod).map(|owner| &owner.uid) == owner.meta().uid.as_ref()))
}

fn is_left_over(pod: &Pod) -> bool {
    is_ownerless(pod)
        && manifests::backup::is_task_pod(pod)
        && file_restore(pod) != Some(FileRestore::Unfinished)
}

pub(super) async fn create_pod(
    shared: &Backups,
    owner: &impl Kind,
    build: impl FnOnce(&Settings) -> Pod,
) -> kube::Result<()> {
    let context = &shared.context;
    let namespace = owner.namespace().unwrap_or_default();
    let mut pod = build(&settings_in(&context.client, &namespace, &context.settings).await?);
    crate::observe::default_image::record(&mut pod, &context.settings);
    shared.api::<Pod>(owner).create(&posting(), &pod).await.map(|_| ())
}

pub(super) async fn delete_pod(shared: &Backups, owner: &impl Kind, pod: &Pod) -> kube::Result<()> {
    if pod.metadata.deletion_timestamp.is_none() {
        shared.api::<Pod>(owner).delete(&pod.name_any(), &only(pod)).await?;
    }
    Ok(())
}

/// The progress of a Pod, or why there is none.
pub(super) async fn describe(shared: &Backups, pod: &Pod) -> Progress {
    let name = pod.name_any();
    if is_running(pod) {
        let progress = progress(pod).await.inspect(|_| shared.silences.end(pod));
        return progress.unwrap_or_else(|| shared.silences.extend(pod, Instant::now()).into());
    }
    if let Some(progress) = without_node(pod) {
        return progress;
    }
    let warning = pod_warnings::warning(&shared.context.client, pod).await;
    match pod_warnings::problem(pod, warning.as_ref()) {
        Some(problem) => format!("Pod {name} does not run: {problem}").into(),
        None => STARTING.to_owned().into(),
    }
}

const STARTING: &str = "starting the Pod";

/// The message for the result of [`create_pod`].
pub(super) fn creation_message(result: &kube::Result<()>) -> String {
    match result {
        Ok(()) => STARTING.to_owned(),
        Err(error) => format!("cannot create the Pod: {}", answer(error)),
    }
}

/// Deletes this object, but no later one with its name.
pub(super) fn only(object: &impl kube::Resource) -> DeleteParams {
    DeleteParams::default()
        .preconditions(Preconditions { uid: object.uid(), resource_version: None })
}
