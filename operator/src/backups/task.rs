//! The Pods that run `quorate-backup`: their creation, progress and results.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use crd::{ArchiveStatus, Time};
use k8s_openapi::api::core::v1::{ContainerState, Pod};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, PostParams, Preconditions};
use manifests::Settings;
use manifests::backup::{PROGRAM, PROGRESS_PORT, Task};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{Backups, Kind};
use crate::execute::MANAGER;
use crate::kubernetes::ownership::controller;
use crate::kubernetes::pod_user::settings_in;
use crate::observe::pod_warnings;

/// A Pod that does not respond in this time counts as unreachable.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);
/// A longer response is invalid.
const PROGRESS_BYTES_MAX: u64 = 64 << 10;

/// A Pod does not respond for some seconds after its start and before its end is reported. Only a
/// longer silence is a problem.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The first and the last of the consecutive queries that a Pod has not answered, by its UID.
#[derive(Default)]
pub(super) struct Silences(Mutex<HashMap<String, (Instant, Instant)>>);

impl Silences {
    /// Records a query without a response, and returns the message for it.
    fn extend(&self, pod: &Pod, now: Instant) -> String {
        let mut all = self.0.lock();
        all.retain(|_, (_, last)| now.duration_since(*last) < 2 * SILENCE_MAX);
        let (first, last) = all
            .entry(pod.uid().unwrap_or_default())
            .or_insert((now, now));
        *last = now;
        let name = pod.name_any();
        match now.duration_since(*first) < SILENCE_MAX {
            true => format!("Pod {name} runs"),
            false => format!(
                "Pod {name} runs, but does not respond on port {PROGRESS_PORT}; check for a NetworkPolicy that blocks the operator"
            ),
        }
    }

    fn end(&self, pod: &Pod) {
        self.0.lock().remove(&pod.uid().unwrap_or_default());
    }
}

/// The response of a running command.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Progress {
    pub(crate) message: String,
    pub(super) archive: Option<ArchiveStatus>,
    pub(super) lag_seconds: Option<u64>,
    pub(super) audit: Option<Audit>,
    /// The number of rollbacks that the archiver has found in its directory.
    #[serde(default)]
    pub(super) history: u32,
}

/// The archiver's last check of the snapshots in its directory.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Audit {
    /// An age, so that it does not depend on the clock of another node.
    pub(super) age_seconds: i64,
    /// When the newest complete snapshot was taken; `None` if there is none.
    pub(super) snapshot_time: Option<Time>,
}

impl From<String> for Progress {
    fn from(message: String) -> Self {
        Self {
            message,
            ..Self::default()
        }
    }
}

impl Backups {
    /// The Pod of a task, unless it has another owner.
    pub(super) async fn pod(&self, owner: &impl Kind, task: Task) -> kube::Result<Option<Pod>> {
        let pod = self
            .api::<Pod>(owner)
            .get_opt(&task.pod_name(owner))
            .await?;
        Ok(pod.filter(|pod| controller(pod).map(|one| &one.uid) == owner.meta().uid.as_ref()))
    }

    pub(super) async fn create_pod(
        &self,
        owner: &impl Kind,
        build: impl FnOnce(&Settings) -> Pod,
    ) -> kube::Result<()> {
        let (context, namespace) = (&self.context, owner.namespace().unwrap_or_default());
        let mut pod = build(&settings_in(&context.client, &namespace, &context.settings).await?);
        crate::observe::default_image::record(&mut pod, &context.settings);
        self.api::<Pod>(owner)
            .create(&posting(), &pod)
            .await
            .map(|_| ())
    }

    pub(super) async fn delete_pod(&self, owner: &impl Kind, pod: &Pod) -> kube::Result<()> {
        if pod.metadata.deletion_timestamp.is_none() {
            self.api::<Pod>(owner)
                .delete(&pod.name_any(), &only(pod))
                .await?;
        }
        Ok(())
    }

    /// The progress of a Pod, or why there is none.
    pub(super) async fn describe(&self, pod: &Pod) -> Progress {
        let name = pod.name_any();
        if is_running(pod) {
            let progress = progress(pod).await.inspect(|_| self.silences.end(pod));
            return progress.unwrap_or_else(|| self.silences.extend(pod, Instant::now()).into());
        }
        let warning = pod_warnings::warning(&self.context.client, pod).await;
        match pod_warnings::problem(pod, warning.as_ref()) {
            Some(problem) => format!("Pod {name} does not run: {problem}").into(),
            None => STARTING.to_owned().into(),
        }
    }
}

const STARTING: &str = "starting the Pod";

/// The message for the result of [`Backups::create_pod`].
pub(super) fn creation_message(result: &kube::Result<()>) -> String {
    match result {
        Ok(()) => STARTING.to_owned(),
        Err(error) => format!("cannot create the Pod: {}", crate::execute::answer(error)),
    }
}

pub(super) fn posting() -> PostParams {
    PostParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PostParams::default()
    }
}

/// Deletes this object, but no later one with its name.
pub(super) fn only(object: &impl kube::Resource) -> DeleteParams {
    DeleteParams::default().preconditions(Preconditions {
        uid: object.uid(),
        resource_version: None,
    })
}

fn container_state(pod: &Pod) -> Option<&ContainerState> {
    let status = pod.status.as_ref()?;
    let lists = [&status.container_statuses, &status.init_container_statuses];
    let mut containers = lists.into_iter().flatten().flatten();
    containers
        .find(|container| container.name == PROGRAM)?
        .state
        .as_ref()
}

pub(crate) fn is_running(pod: &Pod) -> bool {
    container_state(pod).is_some_and(|state| state.running.is_some())
}

/// Whether the kubelet has given up the Pod, as after an eviction.
pub(super) fn has_failed(pod: &Pod) -> bool {
    pod.status
        .as_ref()
        .is_some_and(|status| status.phase.as_deref() == Some("Failed"))
}

/// The output or the error of a command that has ended. Sidecars may still run.
pub(super) fn result(pod: &Pod) -> Option<Result<String, String>> {
    let of_pod = pod.status.as_ref()?.message.clone();
    let Some(ended) = container_state(pod).and_then(|state| state.terminated.as_ref()) else {
        return has_failed(pod)
            .then(|| Err(of_pod.unwrap_or_else(|| "an init container has failed".to_owned())));
    };
    let text = ended.message.clone().unwrap_or_default();
    Some(match (ended.exit_code, of_pod) {
        (0, _) => Ok(text),
        (_, Some(evicted)) => Err(evicted),
        _ if ended.reason.as_deref() == Some("OOMKilled") => Err(
            "the Pod ran out of memory; raise the limit in spec.podTemplate.resources".to_owned(),
        ),
        (1, None) => Err(text),
        (code, None) => Err(format!("exit code {code}: {}", text.trim())),
    })
}

/// Whether an error of [`result`] means that the program is too old for its arguments.
pub(super) fn is_usage_error(error: &str) -> bool {
    error.starts_with("exit code 2:")
}

/// Queries a running command.
pub(crate) async fn progress(pod: &Pod) -> Option<Progress> {
    let address: IpAddr = pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()?;
    let request = async {
        let mut stream = TcpStream::connect((address, PROGRESS_PORT as u16)).await?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
        let mut response = String::new();
        stream
            .take(PROGRESS_BYTES_MAX)
            .read_to_string(&mut response)
            .await?;
        std::io::Result::Ok(response)
    };
    let response = tokio::time::timeout(PROGRESS_TIMEOUT, request)
        .await
        .ok()?
        .ok()?;
    serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_silence_causes_the_hint_on_network_policies() {
        let (silences, pod, start) = (Silences::default(), Pod::default(), Instant::now());
        let hints = |second| {
            let message = silences.extend(&pod, start + Duration::from_secs(second));
            message.contains("NetworkPolicy")
        };
        assert_eq!([0, 29, 30, 80].map(hints), [false, false, true, true]);
        silences.end(&pod);
        assert!(!hints(81));
    }
}
