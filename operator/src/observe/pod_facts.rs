//! The planner's facts about a Pod.

use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodCondition};
use kube::ResourceExt as _;
use planner::{Pending, PodFacts, PodPhase, Start, Version};

use super::pod_warnings;
use super::velero::{FileRestore, file_restore};
use crate::clock::ms;

/// The node of a Pod that still exists this long after its grace period does not report: a working
/// kubelet needs a second or two.
const GONE_AFTER_MS: u64 = 15_000;

/// A container without a readiness probe is ready between two crashes. So one that was restarted
/// counts as ready only after this time.
const STABLE_AFTER_MS: u64 = 30_000;

/// A new process has this long to answer the operator, whose resolver may have cached that the Pod's
/// name does not exist.
const ANSWERS_WITHIN_MS: u64 = 30_000;

/// The version of the Pod's image. The member itself reports etcd's version.
pub(crate) fn running_version(pod: &Pod) -> Option<Version> {
    Version::parse(pod.labels().get("app.kubernetes.io/version")?)
}

pub(crate) fn pod_facts(pod: &Pod, warning: Option<&String>, now_ms: u64) -> PodFacts {
    let annotation = |name: &str| pod.annotations().get(name).cloned();
    let gone_by = pod.metadata.deletion_timestamp.as_ref().map(ms);
    let start = match annotation(manifests::START_ANNOTATION).as_deref() {
        Some("new") => Start::New,
        Some("recover") => Start::Recover,
        Some("reserve") => Start::Reserve,
        _ => Start::Existing,
    };
    let phase = pod_phase(pod, now_ms);
    PodFacts {
        uid: pod.uid().unwrap_or_default(),
        revision: pod.labels().get(manifests::REVISION_LABEL).cloned().unwrap_or_default(),
        start,
        restart: None,
        membership: annotation(manifests::MEMBERSHIP_ANNOTATION),
        labelled: pod.labels().contains_key(manifests::CLUSTER_LABEL)
            && pod.labels().get(manifests::MEMBER_LABEL) == pod.metadata.name.as_ref(),
        labelled_voter: pod
            .labels()
            .get(manifests::VOTER_LABEL)
            .is_some_and(|value| value == "true"),
        phase: if start == Start::Reserve { reservation_phase(pod, phase) } else { phase },
        starting: is_starting(pod, now_ms),
        loading_since_ms: loading_since_ms(pod),
        // A deletion's timestamp is the end of the grace period.
        node_silent: gone_by.is_some_and(|at| at + GONE_AFTER_MS < now_ms)
            || is_given_up_by_its_node(pod),
        node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
        problem: pod_warnings::problem(pod, warning),
        unready_sidecar: unready_sidecar(pod, now_ms),
    }
}

/// Only the success of its container proves a reservation. A kubelet may reject the Pod, and sidecars
/// may keep it running.
fn reservation_phase(pod: &Pod, phase: PodPhase) -> PodPhase {
    let own = statuses(pod).find(|status| status.name == manifests::CONTAINER);
    let exit = own.and_then(|own| own.state.as_ref()?.terminated.as_ref());
    match (phase, exit.map(|exit| exit.exit_code)) {
        (PodPhase::Terminating, _) => phase,
        (_, Some(0)) => PodPhase::Ended,
        (_, Some(_)) | (PodPhase::Ended, None) => PodPhase::CrashLooping { restarts: 0 },
        (PodPhase::Running { .. }, None) => PodPhase::Pending(Pending::Starting),
        (_, None) => phase,
    }
}

/// Whether the member's container is about to be restarted, is new, or has not passed its startup probe.
fn is_starting(pod: &Pod, now_ms: u64) -> bool {
    let mut own = statuses(pod).filter(|status| status.name == manifests::CONTAINER);
    own.any(|status| {
        let running = status.state.as_ref().and_then(|state| state.running.as_ref());
        let started = running.and_then(|running| running.started_at.as_ref());
        let has_exited = status.state.iter().any(|state| state.terminated.is_some());
        // If it exits repeatedly, the Pod's phase shows that.
        has_exited
            || started.is_some_and(|at| {
                status.started == Some(false) || now_ms < ms(at) + ANSWERS_WITHIN_MS
            })
    })
}

/// When the member's container began to run, if it has not passed its startup probe since.
fn loading_since_ms(pod: &Pod) -> Option<u64> {
    let own = statuses(pod).find(|status| status.name == manifests::CONTAINER)?;
    let running = own.state.as_ref()?.running.as_ref()?;
    running.started_at.as_ref().filter(|_| own.started == Some(false)).map(ms)
}

/// The first container next to the member's that is not ready. Init containers that are always
/// restarted are sidecars too.
fn unready_sidecar(pod: &Pod, now_ms: u64) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let is_ready = |status: &ContainerStatus| {
        let running = status.state.as_ref().and_then(|state| state.running.as_ref());
        let started = running.and_then(|running| running.started_at.as_ref());
        let is_stable = started.is_some_and(|at| ms(at) + STABLE_AFTER_MS <= now_ms);
        status.ready && (status.restart_count == 0 || is_stable)
    };
    let init = spec.init_containers.iter().flatten();
    init.filter(|container| container.restart_policy.as_deref() == Some("Always"))
        .chain(&spec.containers)
        .map(|container| &container.name)
        .filter(|name| *name != manifests::CONTAINER)
        .find(|name| !statuses(pod).any(|status| status.name == **name && is_ready(status)))
        .cloned()
}

fn statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let lists = pod
        .status
        .iter()
        .flat_map(|status| [&status.init_container_statuses, &status.container_statuses]);
    lists.flatten().flatten()
}

/// The kubelet derives `Ready` from `ContainersReady` and from the Pod's readiness gates, which the
/// controller of a load balancer may have added; a gate that is not met is given as the reason. If
/// the two differ otherwise, the node controller has set `Ready` to false because the node has not
/// reported for its grace period.
pub(crate) fn is_given_up_by_its_node(pod: &Pod) -> bool {
    let condition = |kind: &str| {
        let mut conditions =
            pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        conditions.find(|condition| condition.type_ == kind)
    };
    let gated = |ready: &PodCondition| ready.reason.as_deref() == Some("ReadinessGatesNotReady");
    condition("Ready").is_some_and(|ready| ready.status == "False" && !gated(ready))
        && condition("ContainersReady").is_some_and(|ready| ready.status == "True")
}

pub(crate) fn pod_phase(pod: &Pod, now_ms: u64) -> PodPhase {
    if pod.metadata.deletion_timestamp.is_some() {
        return PodPhase::Terminating;
    }
    let Some(status) = &pod.status else {
        return PodPhase::Pending(Pending::Starting);
    };
    if matches!(status.phase.as_deref(), Some("Failed" | "Succeeded")) {
        return PodPhase::Ended;
    }
    match file_restore(pod) {
        Some(FileRestore::Unfinished) => return PodPhase::Pending(Pending::Restoring),
        Some(FileRestore::WaitsAgain) => return PodPhase::Ended,
        None => {}
    }
    // The failure of a sidecar is no evidence against a member that runs, or against its data.
    let runs = statuses(pod).any(|container| {
        container.name == manifests::CONTAINER
            && container.state.iter().any(|state| state.running.is_some())
    });
    for container in statuses(pod).filter(|_| !runs) {
        let waiting = container.state.as_ref().and_then(|state| state.waiting.as_ref());
        match waiting.and_then(|waiting| waiting.reason.as_deref()) {
            Some(
                "ErrImagePull" | "ImagePullBackOff" | "InvalidImageName" | "ErrImageNeverPull",
            ) => {
                return PodPhase::Pending(Pending::Image);
            }
            Some("CreateContainerConfigError" | "CreateContainerError" | "RunContainerError") => {
                return PodPhase::Pending(Pending::Config);
            }
            _ if pod_warnings::awaits_restart(pod, container) => {
                return PodPhase::CrashLooping {
                    restarts: u32::try_from(container.restart_count).unwrap_or_default(),
                };
            }
            _ => {}
        }
    }
    let condition =
        |kind: &str| status.conditions.iter().flatten().find(|condition| condition.type_ == kind);
    if let Some(scheduled) = condition("PodScheduled")
        && scheduled.status == "False"
    {
        let why = scheduled.message.as_deref().unwrap_or_default().to_lowercase();
        // The scheduler gives no machine-readable reason. Its text only chooses the wording of a
        // message: the planner treats the three cases alike. Kubernetes up to 1.32 calls it a
        // conflict.
        let elsewhere = why.contains("persistentvolume's node affinity")
            || why.contains("volume node affinity conflict");
        return PodPhase::Pending(if elsewhere {
            Pending::VolumeNode
        } else if why.contains("persistentvolume") {
            Pending::Volume
        } else {
            Pending::Unschedulable
        });
    }
    if runs || status.phase.as_deref() == Some("Running") {
        return PodPhase::Running {
            ready: condition("Ready").is_some_and(|ready| ready.status == "True"),
        };
    }
    // `ContainerCreating` is the reason for both, and images are fetched after this.
    let prepared = condition("PodReadyToStartContainers");
    PodPhase::Pending(match prepared {
        Some(prepared) if prepared.status == "False" => Pending::Preparing {
            since_ms: prepared.last_transition_time.as_ref().map_or(now_ms, ms),
        },
        _ => Pending::Starting,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(status: serde_json::Value) -> PodPhase {
        pod_phase(
            &serde_json::from_value(json!({"metadata": {"name": "a-0"}, "status": status}))
                .expect("a Pod"),
            9_000,
        )
    }

    #[test]
    fn the_phase_has_the_reason_why_a_pod_does_not_run() {
        let waiting = |reason: &str| {
            pod(json!({"phase": "Pending", "containerStatuses": [{
                "name": "quorate", "image": "", "imageID": "", "ready": false, "restartCount": 7,
                "state": {"waiting": {"reason": reason}},
            }]}))
        };
        assert_eq!(waiting("ImagePullBackOff"), PodPhase::Pending(Pending::Image));
        assert_eq!(waiting("CreateContainerConfigError"), PodPhase::Pending(Pending::Config));
        assert_eq!(waiting("CrashLoopBackOff"), PodPhase::CrashLooping { restarts: 7 });
        assert_eq!(waiting("ContainerCreating"), PodPhase::Pending(Pending::Starting));
        let creating = |prepared: &str| {
            pod(json!({
                "phase": "Pending",
                "conditions": [
                    {"type": "PodScheduled", "status": "True"},
                    {"type": "PodReadyToStartContainers", "status": prepared,
                        "lastTransitionTime": "1970-01-01T00:00:07Z"},
                ],
                "containerStatuses": [{
                    "name": "quorate", "image": "", "imageID": "", "ready": false, "restartCount": 0,
                    "state": {"waiting": {"reason": "ContainerCreating"}},
                }],
            }))
        };
        assert_eq!(creating("True"), PodPhase::Pending(Pending::Starting));
        assert_eq!(creating("False"), PodPhase::Pending(Pending::Preparing { since_ms: 7_000 }));
        let unscheduled = |message: &str| {
            pod(json!({"phase": "Pending", "conditions": [
                {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message},
            ]}))
        };
        assert_eq!(
            unscheduled("0/3 nodes are available: 3 Insufficient cpu."),
            PodPhase::Pending(Pending::Unschedulable)
        );
        assert_eq!(
            unscheduled("pod has unbound immediate PersistentVolumeClaims"),
            PodPhase::Pending(Pending::Volume)
        );
        for bound_elsewhere in [
            "0/2 nodes are available: 2 node(s) didn't match PersistentVolume's node affinity.",
            "0/2 nodes are available: 2 node(s) had volume node affinity conflict.",
        ] {
            assert_eq!(unscheduled(bound_elsewhere), PodPhase::Pending(Pending::VolumeNode));
        }
        assert_eq!(pod(json!({"phase": "Failed"})), PodPhase::Ended);
    }

    /// A kubelet reports the exit itself for much of the back-off.
    #[test]
    fn a_container_that_exits_repeatedly_crashes_also_while_it_is_reported_as_terminated() {
        let exit = |code: i32, finished: &str| {
            json!({"terminated": {"exitCode": code, "startedAt": "1970-01-01T00:00:00Z",
                "finishedAt": format!("1970-01-01T{finished}Z")}})
        };
        let short = exit(1, "00:00:01");
        let long = exit(137, "09:00:00");
        for (list, state, last, crashes) in [
            ("initContainerStatuses", &short, &json!({}), true),
            ("initContainerStatuses", &exit(0, "00:00:01"), &short, false),
            ("containerStatuses", &short, &json!({}), false),
            ("containerStatuses", &short, &short, true),
            ("containerStatuses", &long, &short, false),
        ] {
            let phase = pod(json!({list: [{"name": "a", "state": state, "lastState": last}]}));
            let found = matches!(phase, PodPhase::CrashLooping { .. });
            assert_eq!(found, crashes, "{list} {state} {last}");
        }
    }

    #[test]
    fn a_node_is_silent_if_the_node_controller_reports_it_or_a_pod_stays_terminating() {
        let silent = |ready: &str, containers: &str, gone_by: Option<&str>| {
            let (ready, reason) = ready.split_once(' ').unwrap_or((ready, ""));
            let pod = serde_json::from_value(json!({
                "metadata": {"name": "a-0", "deletionTimestamp": gone_by},
                "status": {"phase": "Running", "conditions": [
                    {"type": "Ready", "status": ready, "reason": reason},
                    {"type": "ContainersReady", "status": containers},
                ]},
            }));
            pod_facts(&pod.expect("a Pod"), None, 1_800_000_000_000).node_silent
        };
        assert!(!silent("True", "True", None));
        assert!(!silent("False", "False", None));
        assert!(silent("False", "True", None));
        assert!(!silent("False ReadinessGatesNotReady", "True", None));
        // 1,800,000,000 s after 1970 is 08:00:00 of this day.
        assert!(!silent("False", "False", Some("2027-01-15T07:59:50Z")));
        assert!(silent("False", "False", Some("2027-01-15T07:59:40Z")));
    }

    #[test]
    fn a_sidecar_that_crashes_is_no_crash_of_the_member() {
        let running = json!({"running": {"startedAt": "1970-01-01T00:00:10Z"}});
        let crashed = json!({"waiting": {"reason": "CrashLoopBackOff"}});
        for (state, restarts, now_ms, unready) in [
            (&running, 0, 11_000, None),
            (&crashed, 3, 11_000, Some("logs")),
            (&running, 3, 11_000, Some("logs")),
            (&running, 3, 40_000, None),
        ] {
            let pod = json!({
                "spec": {"containers": [{"name": "quorate"}, {"name": "logs"}]},
                "status": {"phase": "Running", "containerStatuses": [
                    {"name": "logs", "ready": *state == running, "restartCount": restarts, "state": state},
                    {"name": "quorate", "ready": true, "state": running},
                ]},
            });
            let facts = pod_facts(&serde_json::from_value(pod).expect("a Pod"), None, now_ms);
            assert!(matches!(facts.phase, PodPhase::Running { .. }));
            assert_eq!(facts.unready_sidecar.as_deref(), unready);
        }
    }

    #[test]
    fn a_reservation_has_ended_only_if_its_container_has_succeeded() {
        let failed = PodPhase::CrashLooping { restarts: 0 };
        for (phase, exit_code, expected) in [
            ("Succeeded", Some(0), PodPhase::Ended),
            ("Running", Some(0), PodPhase::Ended),
            ("Running", Some(1), failed),
            ("Failed", None, failed),
            ("Running", None, PodPhase::Pending(Pending::Starting)),
        ] {
            let own = exit_code.map(|code| {
                serde_json::json!([{"name": "quorate", "image": "", "imageID": "", "ready": false,
                    "restartCount": 0, "state": {"terminated": {"exitCode": code}}}])
            });
            let pod = serde_json::json!({
                "metadata": {"annotations": {manifests::START_ANNOTATION: "reserve"}},
                "spec": {"containers": [], "restartPolicy": "Never"},
                "status": {"phase": phase, "containerStatuses": own},
            });
            let pod = serde_json::from_value(pod).unwrap();
            assert_eq!(pod_facts(&pod, None, 0).phase, expected, "{phase} {exit_code:?}");
        }
    }
}
