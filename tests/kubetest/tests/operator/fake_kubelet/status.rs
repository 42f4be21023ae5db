//! The status of a Pod and of its containers, in the forms of a real kubelet.
//!
//! ```text
//! waiting ─▶ running ─▶ terminated ─┬──────────────────────────────▶ running, with lastState
//!                                   └▶ waiting: CrashLoopBackOff ──▶
//! ```
//!
//! The first restart has no back-off. The times are shorter than those of a real kubelet.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

/// The pause before a first restart, in which the exit is reported.
const RESTART: Duration = Duration::from_millis(150);

const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// A process that ran for this long is restarted without a back-off.
const BACKOFF_RESET: Duration = Duration::from_secs(10);

/// Seconds between two attempts to pull an image. The error is reported for one second after each.
const PULL_EVERY_S: i64 = 20;

/// The part of the log that is the message with `FallbackToLogsOnError`.
const LOG_BYTES: usize = 2048;

/// The runs of one container.
#[derive(Default)]
pub(super) struct Runs {
    running: Option<(Timestamp, Instant)>,
    count: u32,
    /// The states `terminated` of the last two runs, the last one first.
    exits: [Value; 2],
    exited_at: Option<Instant>,
    backoff: Duration,
}

impl Runs {
    pub(super) fn start(&mut self) {
        self.running = Some((Timestamp::now(), Instant::now()));
        self.count += 1;
    }

    /// `backoff`: the first one, which doubles.
    pub(super) fn exit(&mut self, status: ExitStatus, message: &str, backoff: Duration) {
        let (started, since) = self.running.take().expect("the container ran");
        self.backoff = if self.count == 1 || since.elapsed() > BACKOFF_RESET {
            Duration::ZERO
        } else {
            (self.backoff * 2).clamp(backoff, BACKOFF_MAX)
        };
        self.exited_at = Some(Instant::now());
        self.exits.swap(0, 1);
        self.exits[0] = json!({"terminated": {
            "exitCode": status.code().unwrap_or(137),
            "reason": if status.success() { "Completed" } else { "Error" },
            "message": message, "startedAt": started, "finishedAt": Timestamp::now(),
        }});
    }

    /// The exit code of the last run, unless the container runs.
    pub(super) fn exit_code(&self) -> Option<i64> {
        let code = self.exits[0]["terminated"]["exitCode"].as_i64();
        code.filter(|_| self.running.is_none())
    }

    pub(super) fn may_start(&self) -> bool {
        let pause = self.backoff.max(RESTART);
        self.running.is_none() && self.exited_at.is_none_or(|at| at.elapsed() >= pause)
    }

    /// `restarts`: whether the kubelet starts it again after its last exit.
    pub(super) fn status(&self, container: &Container, restarts: bool) -> Value {
        let [last, before] = &self.exits;
        let shown_for = (self.backoff / 2).max(RESTART * 3);
        let (state, last) = match (self.running, self.exited_at) {
            (Some((started, _)), _) => (json!({"running": {"startedAt": started}}), last),
            (None, None) => (waiting("ContainerCreating", ""), last),
            (None, Some(at)) if !restarts || at.elapsed() < shown_for => (last.clone(), before),
            (None, Some(_)) => {
                let pause = self.backoff;
                let name = &container.name;
                let message = format!("back-off {pause:?} restarting failed container={name}");
                (waiting("CrashLoopBackOff", &message), last)
            }
        };
        let mut status = in_state(container, state);
        status["lastState"] = last.clone();
        status["restartCount"] = json!(self.count.saturating_sub(1));
        status["started"] = json!(self.running.is_some());
        status
    }
}

/// The message of a container that has failed and has written none.
pub(super) fn end_of_log(log: &Path, status: ExitStatus) -> String {
    let log = std::fs::read(log).ok().filter(|_| !status.success());
    let log = log.unwrap_or_default();
    String::from_utf8_lossy(&log[log.len().saturating_sub(LOG_BYTES)..]).into_owned()
}

pub(super) fn waiting(reason: &str, message: &str) -> Value {
    json!({"waiting": {"reason": reason, "message": (!message.is_empty()).then_some(message)}})
}

pub(super) fn in_state(container: &Container, state: Value) -> Value {
    json!({
        "name": container.name, "image": container.image, "imageID": "",
        "ready": false, "started": false, "restartCount": 0, "state": state,
    })
}

/// The status of the first container of a Pod whose image does not exist.
pub(super) fn without_image(pod: &Pod) -> Value {
    let spec = pod.spec.as_ref().expect("a Pod has a spec");
    let mut all = spec.init_containers.iter().flatten().chain(&spec.containers);
    let first = all.next().expect("a Pod has a container");
    let image = first.image.as_deref().unwrap_or_default();
    if first.image_pull_policy.as_deref() == Some("Never") {
        let error = format!("Container image {image:?} is not present with pull policy of Never");
        return in_state(first, waiting("ErrImageNeverPull", &error));
    }
    let error = format!("failed to pull and unpack image {image:?}: not found");
    let created = pod.metadata.creation_timestamp.as_ref().expect("the Pod is stored");
    let state = match Timestamp::now().duration_since(created.0).as_secs() % PULL_EVERY_S {
        0 => waiting("ErrImagePull", &error),
        _ => waiting(
            "ImagePullBackOff",
            &format!("Back-off pulling image {image:?}: ErrImagePull: {error}"),
        ),
    };
    in_state(first, state)
}

/// What the kubelet has found out about a Pod.
#[derive(Default)]
pub(super) struct Report {
    /// The statuses of the containers that it has tried to start, by name.
    containers: BTreeMap<String, Value>,
    pub address: Option<String>,
    pub ready_changed: Option<Timestamp>,
    pub is_unprepared: bool,
}

impl Report {
    pub(super) fn add(&mut self, status: Value) {
        let name = status["name"].as_str().expect("a container has a name");
        self.containers.insert(name.to_owned(), status);
    }

    pub(super) fn status(&self, pod: &Pod) -> Value {
        let spec = pod.spec.as_ref().expect("a Pod has a spec");
        let init = spec.init_containers.as_deref().unwrap_or_default();
        let known = |container: &Container| self.containers.get(&container.name).cloned();
        let not_yet = if init.is_empty() { "ContainerCreating" } else { "PodInitializing" };
        let not_yet = |container| in_state(container, waiting(not_yet, ""));
        let main = known(&spec.containers[0]);
        let is_initialized = main.is_some() || init.is_empty();
        let main = main.unwrap_or_else(|| not_yet(&spec.containers[0]));
        // Containers of users are not run. Init containers succeed if a later container is known.
        let init = init.iter().enumerate().map(|(at, container)| {
            let is_over =
                is_initialized || init[at..].iter().any(|container| known(container).is_some());
            known(container).unwrap_or_else(|| match container.restart_policy.as_deref() {
                _ if !is_over => not_yet(container),
                Some("Always") => like(&main, container),
                _ => in_state(
                    container,
                    json!({"terminated": {"exitCode": 0, "reason": "Completed"}}),
                ),
            })
        });
        let sidecars = spec.containers[1..].iter().map(|container| like(&main, container));
        let has_run = main["state"]["waiting"].is_null() || !main["lastState"].is_null();
        let phase = match main["state"]["terminated"]["exitCode"].as_i64() {
            Some(0) if spec.restart_policy.as_deref() != Some("Always") => "Succeeded",
            Some(_) if spec.restart_policy.as_deref() == Some("Never") => "Failed",
            _ if has_run => "Running",
            _ => "Pending",
        };
        let condition = |kind: &str, holds: bool, since: Option<Timestamp>| {
            let status = if holds { "True" } else { "False" };
            json!({"type": kind, "status": status, "lastTransitionTime": since})
        };
        let mut status = json!({
            "phase": phase,
            "conditions": [
                condition("PodReadyToStartContainers", !self.is_unprepared, None),
                condition("Initialized", is_initialized, None),
                condition("ContainersReady", main["ready"] == true, self.ready_changed),
                condition("Ready", main["ready"] == true, self.ready_changed),
            ],
            "initContainerStatuses": init.collect::<Value>(),
            "containerStatuses": std::iter::once(main.clone()).chain(sidecars).collect::<Value>(),
        });
        if let Some(address) = &self.address {
            status["podIP"] = json!(address);
            status["podIPs"] = json!([{"ip": address}]);
            status["hostIP"] = json!("127.0.0.1");
        }
        status
    }
}

/// A sidecar has the state of the first container, unless that is the cause of a failure.
fn like(main: &Value, sidecar: &Container) -> Value {
    let state = match &main["state"]["running"] {
        Value::Null => waiting("ContainerCreating", ""),
        _ => main["state"].clone(),
    };
    let mut status = in_state(sidecar, state);
    status["ready"] = main["ready"].clone();
    status
}
