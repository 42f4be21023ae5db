//! The planner's facts about a volume claim.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use planner::{VolumeFacts, VolumePhase};

use crate::cluster::objects::Nodes;

/// Whether a claim is the one that its member last ran on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Claim {
    Known,
    /// It was created again, and no Pod may start on it.
    Recreated,
    /// It was created again, and has a Pod, or an adoption or a recovery may start one.
    OnTrial,
}

pub(super) fn volume_facts(
    claim: &PersistentVolumeClaim,
    identity: Claim,
    nodes: &BTreeMap<String, Nodes>,
) -> VolumeFacts {
    let uid = claim.uid().unwrap_or_default();
    let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
    let place = match nodes.get(&uid) {
        Some(Nodes::NoneNow(place)) => Some(place.clone()),
        _ => None,
    };
    let exists = claim.metadata.deletion_timestamp.is_none() && phase != Some("Lost");
    let phase = if claim.metadata.deletion_timestamp.is_some() {
        VolumePhase::Terminating
    } else if identity == Claim::Recreated || phase == Some("Lost") {
        VolumePhase::Lost
    } else if phase == Some("Bound") && nodes.get(&uid) == Some(&Nodes::None) {
        VolumePhase::Stranded
    } else if phase == Some("Bound") && place.is_some() {
        VolumePhase::NoNodeNow
    } else if phase == Some("Bound") {
        VolumePhase::Bound
    } else {
        VolumePhase::Pending
    };
    VolumeFacts {
        nodes_unread: nodes.get(&uid) == Some(&Nodes::Unread),
        node_needed_in: place.filter(|_| phase == VolumePhase::NoNodeNow),
        uid,
        phase,
        size: None,
        other_class: false,
        released: is_released(claim),
        recreated: identity != Claim::Known && exists,
        cluster_uid: cluster_uid(claim),
    }
}

pub(super) fn is_released(claim: &PersistentVolumeClaim) -> bool {
    claim.labels().get(manifests::RELEASED_LABEL).is_some_and(|value| value == "true")
}

/// The cluster whose data is on a claim, see `ensure/claims.rs`.
pub(super) fn cluster_uid(claim: &PersistentVolumeClaim) -> String {
    let annotations = claim.annotations();
    let uid = annotations.get(manifests::CLUSTER_UID_ANNOTATION);
    uid.cloned().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_volume_is_stranded_if_no_node_can_use_it() {
        let claim = |phase: &str| -> PersistentVolumeClaim {
            serde_json::from_value(
                json!({"metadata": {"uid": "u1"}, "spec": {}, "status": {"phase": phase}}),
            )
            .expect("a claim")
        };
        let facts = |phase: &str, nodes: Option<Nodes>| {
            let nodes = nodes.map(|nodes| ("u1".to_owned(), nodes));
            let facts = volume_facts(&claim(phase), Claim::Known, &nodes.into_iter().collect());
            (facts.phase, facts.nodes_unread)
        };
        assert_eq!(facts("Bound", None), (VolumePhase::Bound, false));
        assert_eq!(facts("Bound", Some(Nodes::Some)), (VolumePhase::Bound, false));
        assert_eq!(facts("Bound", Some(Nodes::None)), (VolumePhase::Stranded, false));
        assert_eq!(facts("Bound", Some(Nodes::Unread)), (VolumePhase::Bound, true));
        assert_eq!(facts("Lost", Some(Nodes::None)), (VolumePhase::Lost, false));
    }
}
