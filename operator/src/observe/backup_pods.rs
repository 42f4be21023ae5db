//! The progress and the result of `quorate-backup` in a Pod: that of a backup or a schedule, or the
//! init container that restores the data of a member.

use std::net::SocketAddr;
use std::time::Duration;

use client::Page;
use crd::{ArchiveStatus, Restored, Time};
use k8s_openapi::api::core::v1::{ContainerState, Pod};
use k8s_openapi::jiff::Timestamp;
use manifests::backup::{PROGRAM, PROGRESS_PORT};
use serde::Deserialize;
use tokio::net::TcpStream;

/// A Pod that does not respond in this time counts as unreachable.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);
/// A longer response is invalid.
const PROGRESS_BYTES_MAX: u64 = 64 << 10;

/// The response of a running command.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Progress {
    pub(crate) message: String,
    pub(crate) archive: Option<ArchiveStatus>,
    pub(crate) lag_seconds: Option<u64>,
    pub(crate) audit: Option<Audit>,
    /// The number of rollbacks that the archiver has found in its directory.
    #[serde(default)]
    pub(crate) history: u32,
    /// When the archiver last found a change of users, roles or auth.
    pub(crate) auth_change_time: Option<Time>,
    /// The Pod does not run, because the node for the volume of its store is cordoned.
    #[serde(skip)]
    pub(crate) is_cordoned: bool,
}

/// The archiver's last check of the snapshots in its directory.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Audit {
    /// An age, so that it does not depend on the clock of another node.
    pub(crate) age_seconds: i64,
    /// When the newest complete snapshot was taken; `None` if there is none.
    pub(crate) snapshot_time: Option<Time>,
}

impl From<String> for Progress {
    fn from(message: String) -> Self {
        Self { message, ..Self::default() }
    }
}

fn container_state(pod: &Pod) -> Option<&ContainerState> {
    let status = pod.status.as_ref()?;
    let lists = [&status.container_statuses, &status.init_container_statuses];
    let mut containers = lists.into_iter().flatten().flatten();
    containers.find(|container| container.name == PROGRAM)?.state.as_ref()
}

pub(crate) fn is_running(pod: &Pod) -> bool {
    container_state(pod).is_some_and(|state| state.running.is_some())
}

/// Whether the kubelet has given up the Pod, as after an eviction.
pub(crate) fn has_failed(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Failed"))
}

/// The output or the error of a command that has ended. Sidecars may still run.
pub(crate) fn result(pod: &Pod) -> Option<Result<String, String>> {
    let of_pod = pod.status.as_ref()?.message.clone();
    let Some(ended) = container_state(pod).and_then(|state| state.terminated.as_ref()) else {
        return has_failed(pod)
            .then(|| Err(of_pod.unwrap_or_else(|| "an init container has failed".to_owned())));
    };
    let text = ended.message.clone().unwrap_or_default();
    Some(match (ended.exit_code, of_pod) {
        (0, _) => Ok(text),
        (_, Some(evicted)) => Err(evicted),
        _ if ended.reason.as_deref() == Some("OOMKilled") => {
            Err("the Pod ran out of memory; raise the limit in spec.podTemplate.resources"
                .to_owned())
        }
        (1, None) => Err(text),
        (2, None) => Err(format!(
            "{PROGRAM} rejects its arguments; check the settings of the store, and that the image \
             has version 0.2.0 or later: {}",
            text.trim()
        )),
        (code, None) => Err(format!("exit code {code}: {}", text.trim())),
    })
}

/// Queries a running command.
pub(crate) async fn progress(pod: &Pod) -> Option<Progress> {
    let ip = pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()?;
    let address = SocketAddr::new(ip, PROGRESS_PORT as u16);
    let request = async {
        let socket = TcpStream::connect(address).await?;
        Page::get_start(socket, &address.to_string(), "/", PROGRESS_BYTES_MAX).await
    };
    let page = tokio::time::timeout(PROGRESS_TIMEOUT, request).await.ok()?.ok()?;
    serde_json::from_str(&page.body).ok()
}

/// The progress of the init container that restores the data.
pub(crate) async fn restore_progress(pod: &Pod) -> String {
    let step = progress(pod).await.map(|progress| format!(": {}", progress.message));
    format!("restoring the backup{}", step.unwrap_or_default())
}

/// The result of that container. It must be recorded, because the Pod is replaced.
pub(crate) fn restore_result(pod: &Pod) -> Option<Restored> {
    let mut restored: Restored = serde_json::from_str(&result(pod)?.ok()?).ok()?;
    // A status has whole seconds, and would otherwise differ in every reconcile.
    if let Some(time) = &mut restored.time {
        time.0 = Timestamp::from_second(time.0.as_second()).ok()?;
    }
    Some(restored)
}
