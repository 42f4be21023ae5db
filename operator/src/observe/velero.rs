//! The state of a Pod whose volume Velero restores file by file.
//!
//! Velero adds an init container to such a Pod, and writes the files through the Pod's mount. The
//! container exits when it finds a marker file, which it deletes.

use k8s_openapi::api::core::v1::{ContainerState, Pod};

/// The name of Velero's init container.
const WAIT_CONTAINER: &str = "restore-wait";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileRestore {
    /// The deletion of the Pod would leave the volume with a part of its files.
    Unfinished,
    /// The files are restored, but the kubelet runs the init containers again, as after a reboot.
    /// The marker is gone, so this Pod never starts.
    WaitsAgain,
}

/// `None` for a Pod that does not wait for Velero.
pub(crate) fn file_restore(pod: &Pod) -> Option<FileRestore> {
    let mut containers = pod.spec.as_ref()?.init_containers.iter().flatten();
    containers.find(|container| container.name == WAIT_CONTAINER)?;
    let mut statuses =
        pod.status.iter().flat_map(|status| &status.init_container_statuses).flatten();
    let Some(wait) = statuses.find(|status| status.name == WAIT_CONTAINER) else {
        return Some(FileRestore::Unfinished);
    };
    if has_succeeded(wait.state.as_ref()) {
        return None;
    }
    let mut others = pod.status.iter().flat_map(|status| &status.container_statuses).flatten();
    let has_run = others.any(|status| {
        let mut states = status.state.iter().chain(&status.last_state);
        states.any(|state| state.running.is_some() || state.terminated.is_some())
    });
    if !has_run && !has_succeeded(wait.last_state.as_ref()) {
        return Some(FileRestore::Unfinished);
    }
    // The kubelet also reports `waiting` for an init container whose record it has removed.
    wait.state.as_ref()?.running.as_ref().map(|_| FileRestore::WaitsAgain)
}

fn has_succeeded(state: Option<&ContainerState>) -> bool {
    state.and_then(|state| state.terminated.as_ref()).is_some_and(|ended| ended.exit_code == 0)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_pod_waits_until_the_files_are_restored_and_again_after_a_reboot() {
        let status = |name: &str, state: &Value, last: &Value| {
            json!([{"name": name, "image": "", "imageID": "", "ready": false, "restartCount": 0,
                "state": state, "lastState": last}])
        };
        let running = json!({"running": {}});
        let waiting = json!({"waiting": {}});
        let done = json!({"terminated": {"exitCode": 0}});
        let killed = json!({"terminated": {"exitCode": 255}});
        let none = json!({});
        for (wait, wait_before, member, expected) in [
            (&running, &none, &waiting, Some(FileRestore::Unfinished)),
            (&running, &killed, &waiting, Some(FileRestore::Unfinished)),
            (&done, &none, &waiting, None),
            (&waiting, &none, &running, None),
            (&running, &done, &waiting, Some(FileRestore::WaitsAgain)),
            (&running, &none, &killed, Some(FileRestore::WaitsAgain)),
        ] {
            let pod = json!({"metadata": {},
                "spec": {"containers": [], "initContainers": [{"name": WAIT_CONTAINER}]},
                "status": {"initContainerStatuses": status(WAIT_CONTAINER, wait, wait_before),
                    "containerStatuses": status("quorate", member, &none)}});
            let pod = serde_json::from_value(pod).unwrap();
            assert_eq!(file_restore(&pod), expected, "{wait} {wait_before} {member}");
        }
    }
}
