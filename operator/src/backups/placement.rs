//! The message for a Pod of `quorate-backup` that no node accepts, and whose store is a volume.
//!
//! A volume with `ReadWriteOnce` often ties all these Pods to one node, whose drain then stops the
//! backups. The scheduler gives no machine-readable reason, so this reads its text; only the status
//! depends on that.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use crate::observe::backup_pods::Progress;

const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";

/// `None` if the Pod has a node, has another kind of store, or only lacks resources.
pub(super) fn without_node(pod: &Pod) -> Option<Progress> {
    let claim = manifests::backup::store_claim(pod)?;
    let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
    let unscheduled = conditions
        .find(|condition| condition.type_ == "PodScheduled" && condition.status == "False")?;
    let why = unscheduled.message.as_deref()?;
    let is_cordoned = why.contains("were unschedulable");
    if !is_cordoned && (!why.contains("node affinity") || why.contains("Insufficient")) {
        return None;
    }
    let host = pod.spec.as_ref()?.node_selector.iter().find_map(|all| all.get(HOSTNAME_LABEL));
    let step = match host {
        _ if !is_cordoned => "add a node that can".to_owned(),
        Some(host) => format!("run `kubectl uncordon --selector={HOSTNAME_LABEL}={host}`"),
        None => "find the cordoned node with `kubectl get nodes` and uncordon it".to_owned(),
    };
    let message = format!(
        "nothing is saved to the volume claim {claim}, because no node can run Pod {}; {step}, or \
         change podTemplate.nodeSelector or the store of the schedule; the scheduler reports: {why}",
        pod.name_any()
    );
    Some(Progress { is_cordoned, ..message.into() })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_cordon_needs_a_person() {
        let of = |why: &str| {
            let volume =
                json!({"name": "store", "persistentVolumeClaim": {"claimName": "backups"}});
            let condition = json!({"type": "PodScheduled", "status": "False", "message": why});
            let pod = json!({"metadata": {"name": "a"}, "status": {"conditions": [condition]},
                "spec": {"containers": [], "volumes": [volume]}});
            without_node(&serde_json::from_value(pod).unwrap()).map(|found| found.is_cordoned)
        };
        let elsewhere = "2 node(s) didn't match PersistentVolume's node affinity";
        assert_eq!(of(&format!("1 node(s) were unschedulable, {elsewhere}")), Some(true));
        // An autoscaler may add a node in the volume's zone.
        assert_eq!(of(elsewhere), Some(false));
        assert_eq!(of(&format!("1 Insufficient cpu, {elsewhere}")), None);
    }
}
