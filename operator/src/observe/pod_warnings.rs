//! The message of Kubernetes that explains why a Pod does not start. It is only copied into the
//! status; no decision depends on it.
//!
//! ```text
//! unschedulable, no image, crashes   ─▶ the Pod's status
//! volume or network is not available ─▶ only the kubelet's Events
//! the member reads a large database,
//! or repairs it                      ─▶ its metrics port
//! ```
//!
//! Events are not watched, as there are many. They are read only for a Pod that is scheduled and
//! does not start.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{
    ContainerState, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus, Pod,
};
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};

use super::backup_pods::{self, restore_progress};
use crate::clock::{ms, now_ms};
use crate::cluster::objects::ClusterObjects;
use crate::context::Scope;
use crate::intervals::DETAILS_MAX_AGE;
use crate::kubernetes::requests::answer;

/// A scheduled Pod whose containers are not created by then has a problem.
const CREATED_WITHIN: Duration = Duration::from_secs(10);

/// No decision depends on the Events, so a reconcile does not wait longer for them.
const READ_WITHIN: Duration = Duration::from_secs(1);

/// Characters of a message; the last lines of a container's log can be long.
const TEXT_MAX: usize = 700;

/// The kubelet restarts a container at once if it has run for this long.
const BACKOFF_RESET_MS: u64 = 600_000;

/// Reads why scheduled Pods do not start.
pub(crate) async fn read_pod_warnings(scope: &Scope<'_>, objects: &mut ClusterObjects) {
    let old = scope.with_cache(|cache| std::mem::take(&mut cache.warnings));
    let mut new = HashMap::new();
    for pod in in_question(objects, now_ms()) {
        let uid = pod.uid().unwrap_or_default();
        let answer = match old.get(&uid) {
            Some(known) if known.1.elapsed() < DETAILS_MAX_AGE => known.clone(),
            _ if backup_pods::is_running(pod) => {
                (Some(restore_progress(pod).await), Instant::now())
            }
            _ if is_starting(pod) => {
                let progress = backup_pods::progress(pod).await;
                (progress.map(|event| in_short(&event.message)), Instant::now())
            }
            _ => (warning(&scope.context.client, pod).await, Instant::now()),
        };
        new.insert(uid, answer);
    }
    objects.warnings = new
        .iter()
        .filter_map(|(uid, (warning, _))| Some((uid.clone(), warning.clone()?)))
        .collect();
    scope.with_cache(|cache| cache.warnings = new);
}

/// Pods that are scheduled, and whose containers are not created or started in the usual time.
fn in_question(objects: &ClusterObjects, now_ms: u64) -> impl Iterator<Item = &Pod> {
    let pods = objects.pods.iter().flatten().map(AsRef::as_ref);
    pods.filter(move |pod: &&Pod| {
        let placed = pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some());
        let made = pod.metadata.creation_timestamp.as_ref().map(ms);
        let late = made.is_some_and(|made| {
            u128::from(now_ms.saturating_sub(made)) > CREATED_WITHIN.as_millis()
        });
        placed && late && (is_pending(pod) || is_starting(pod)) && status_message(pod).is_none()
    })
}

/// Whether the member has run for a while, and is not ready. One that repairs its database starts
/// again within its container, which has passed the startup probe before.
fn is_starting(pod: &Pod) -> bool {
    let statuses = pod.status.iter().flat_map(|status| &status.container_statuses).flatten();
    let mut statuses =
        statuses.filter(|status| status.name == manifests::CONTAINER && !status.ready);
    let since =
        statuses.find_map(|status| status.state.as_ref()?.running.as_ref()?.started_at.as_ref());
    since.is_some_and(|since| {
        u128::from(now_ms().saturating_sub(ms(since))) > CREATED_WITHIN.as_millis()
    })
}

/// The newest Warning event of a Pod.
pub(crate) async fn warning(client: &Client, pod: &Pod) -> Option<String> {
    let events: Api<Event> = Api::namespaced(client.clone(), &pod.namespace()?);
    let about = format!("regarding.uid={},type=Warning", pod.uid()?);
    let about = ListParams::default().fields(&about);
    match tokio::time::timeout(READ_WITHIN, events.list(&about)).await {
        Ok(Ok(list)) => {
            let events = list.items.into_iter();
            // The Pod has been scheduled since.
            let events = events.filter(|event| event.reason.as_deref() != Some("FailedScheduling"));
            let note = events.max_by_key(time_of)?.note?;
            Some(in_short(&note))
        }
        Ok(Err(error)) => {
            tracing::warn!(
                pod = pod.name_any(),
                error = answer(&error),
                "cannot read the Events of the Pod"
            );
            None
        }
        Err(_) => {
            tracing::warn!(pod = pod.name_any(), "cannot read the Events of the Pod in time");
            None
        }
    }
}

fn time_of(event: &Event) -> Option<Timestamp> {
    let series = event.series.as_ref().map(|series| series.last_observed_time.0);
    let last = event.deprecated_last_timestamp.as_ref().map(|time| time.0);
    let first = event.event_time.as_ref().map(|time| time.0);
    series.or(last).or(first)
}

/// Why a Pod does not run: from its status, or else the given event or progress. The error of an init
/// container stays until an attempt succeeds.
pub(crate) fn problem(pod: &Pod, warning: Option<&String>) -> Option<String> {
    status_message(pod).or_else(|| {
        let mut init = init_statuses(pod).iter();
        let unfinished = init.find(|container| exit(&container.state).is_none());
        let failed = unfinished.filter(|_| is_pending(pod)).and_then(|container| {
            let last = exit(&container.last_state).filter(|last| last.exit_code != 0)?;
            Some(format!("the last attempt ended with {}", describe(pod, container, last)))
        });
        match (warning, failed) {
            (Some(warning), Some(failed)) => Some(format!("{warning}; {failed}")),
            (warning, failed) => failed.or(warning.cloned()),
        }
    })
}

/// Whether the container is in the kubelet's back-off. For much of that time, the kubelet reports the
/// exit and not `CrashLoopBackOff`.
pub(crate) fn awaits_restart(pod: &Pod, container: &ContainerStatus) -> bool {
    let Some(ended) = exit(&container.state) else {
        let reason = waiting(container).and_then(|waiting| waiting.reason.as_deref());
        return reason == Some("CrashLoopBackOff");
    };
    if init_statuses(pod).iter().any(|status| status.name == container.name) {
        return ended.exit_code != 0;
    }
    let [started, finished] =
        [&ended.started_at, &ended.finished_at].map(|at| at.as_ref().map_or(0, ms));
    exit(&container.last_state).is_some() && finished.saturating_sub(started) < BACKOFF_RESET_MS
}

fn is_pending(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    matches!(phase, None | Some("Pending"))
}

fn init_statuses(pod: &Pod) -> &[ContainerStatus] {
    let all = pod.status.as_ref().and_then(|status| status.init_container_statuses.as_deref());
    all.unwrap_or_default()
}

fn exit(state: &Option<ContainerState>) -> Option<&ContainerStateTerminated> {
    state.as_ref()?.terminated.as_ref()
}

fn waiting(container: &ContainerStatus) -> Option<&ContainerStateWaiting> {
    container.state.as_ref()?.waiting.as_ref()
}

fn status_message(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    let mut containers =
        init_statuses(pod).iter().chain(status.container_statuses.iter().flatten());
    let of_container = |container: &ContainerStatus| {
        if !awaits_restart(pod, container) {
            let waiting = waiting(container)?;
            let is_missing = waiting.reason.as_deref() == Some("ErrImageNeverPull");
            if is_missing && manifests::is_local_image(&container.image) {
                return Some(missing_image(pod, &container.image));
            }
            return waiting.message.as_deref().map(in_short);
        }
        // The waiting message only names the time until the next start.
        let ended = exit(&container.state).or(exit(&container.last_state))?;
        Some(describe(pod, container, ended))
    };
    let unplaced = || {
        let mut conditions = status.conditions.iter().flatten();
        let unplaced = conditions
            .find(|condition| condition.type_ == "PodScheduled" && condition.status == "False");
        unplaced?.message.as_deref().map(in_short)
    };
    let text = containers.find_map(of_container).or_else(unplaced);
    text.filter(|text| !text.is_empty())
}

fn missing_image(pod: &Pod, image: &str) -> String {
    let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default();
    format!(
        "the node {node} lacks {}, and no registry is set; load the archive of `make images` into every \
         node, or push it to your registry and set memberImage.repository of the operator's chart, \
         or spec.image.repository of the cluster",
        in_short(image)
    )
}

/// The reason for an exit is at the end of the container's log.
fn describe(pod: &Pod, container: &ContainerStatus, ended: &ContainerStateTerminated) -> String {
    let log = ended.message.as_deref().unwrap_or_default();
    let cause = match ended.reason.as_deref() {
        Some("OOMKilled") => {
            Some("it ran out of memory; raise the limit in spec.podTemplate.resources")
        }
        // After this code the kubelet reports no log.
        _ if ended.exit_code == 0 && container.name == manifests::CONTAINER => {
            Some("the member was removed from the cluster, or a signal has stopped it; see its log")
        }
        _ => log.lines().map(str::trim).rfind(|line| !line.is_empty()),
    };
    let mut text = format!("exit code {}", ended.exit_code);
    text.extend(cause.map(|cause| format!(": {}", in_short(cause))));
    // Without `-c`, kubectl selects the member, which has no log yet.
    if container.name != manifests::CONTAINER {
        text += &format!("; see `kubectl logs {} -c {}`", pod.name_any(), container.name);
    }
    text
}

fn in_short(text: &str) -> String {
    text.chars().take(TEXT_MAX).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn message(status: Value) -> Option<String> {
        let pod = json!({"metadata": {"name": "a-0"}, "status": status});
        let warning = "the kubelet's".to_owned();
        problem(&serde_json::from_value(pod).expect("a Pod"), Some(&warning))
    }

    fn container(state: Value, last: Value) -> Value {
        json!({"phase": "Pending", "containerStatuses": [{"name": "quorate", "image": "", "imageID": "",
            "ready": false, "restartCount": 0, "state": state, "lastState": last}]})
    }

    #[test]
    fn a_member_is_asked_for_its_progress_only_while_it_is_not_ready() {
        let is_asked = |ready: bool, since: Timestamp| {
            let mut status = container(json!({"running": {"startedAt": since}}), json!({}));
            status["containerStatuses"][0]["started"] = true.into();
            status["containerStatuses"][0]["ready"] = ready.into();
            is_starting(&serde_json::from_value(json!({"status": status})).expect("a Pod"))
        };
        assert!(is_asked(false, Timestamp::UNIX_EPOCH));
        assert!(!is_asked(true, Timestamp::UNIX_EPOCH));
        assert!(!is_asked(false, Timestamp::now()));
    }

    #[test]
    fn the_error_of_an_init_container_stays_until_an_attempt_succeeds() {
        let message = |state: &Value, last: &Value| {
            let init = json!({"name": "restore", "state": state, "lastState": last});
            message(json!({"phase": "Pending", "initContainerStatuses": [init]})).expect("a text")
        };
        let failed = json!({"terminated": {"exitCode": 1, "message": "the key is missing"}});
        for (state, last) in [
            (&failed, &json!({})),
            (&json!({"waiting": {"reason": "CrashLoopBackOff", "message": "back-off"}}), &failed),
            (&json!({"waiting": {"reason": "PodInitializing"}}), &failed),
            (&json!({"running": {}}), &failed),
        ] {
            let text = message(state, last);
            let end = "the key is missing; see `kubectl logs a-0 -c restore`";
            assert!(text.ends_with(end), "{state}: {text}");
        }
        assert_eq!(message(&json!({"terminated": {"exitCode": 0}}), &failed), "the kubelet's");
    }

    #[test]
    fn the_message_is_that_of_the_status_or_else_of_an_event() {
        let unplaced = json!([{"type": "PodScheduled", "status": "False", "message": "0/3 nodes are available"}]);
        assert_eq!(
            message(json!({"phase": "Pending", "conditions": unplaced})).as_deref(),
            Some("0/3 nodes are available")
        );
        let image = json!({"waiting": {"reason": "ErrImagePull", "message": "manifest unknown"}});
        assert_eq!(message(container(image, Value::Null)).as_deref(), Some("manifest unknown"));
        let crashes =
            json!({"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 5m0s"}});
        let ended = json!({"terminated": {"exitCode": 1, "message": "a start\nno space left on device\n\n"}});
        assert_eq!(
            message(container(crashes.clone(), ended)).as_deref(),
            Some("exit code 1: no space left on device")
        );
        let removed = json!({"terminated": {"exitCode": 0}});
        let text = message(container(crashes, removed)).unwrap();
        assert!(text.starts_with("exit code 0: the member was removed"));
        // Volume problems are only in the Events.
        let creates = json!({"waiting": {"reason": "ContainerCreating"}});
        assert_eq!(message(container(creates, Value::Null)).as_deref(), Some("the kubelet's"));
    }
}
