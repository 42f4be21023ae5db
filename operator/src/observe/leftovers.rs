//! The planner's facts about the claims and Pods of a cluster's name that no member object has.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use manifests::{CLUSTER_LABEL, NAMESPACE_ANNOTATION, RESTORED_FROM_ANNOTATION, VOTER_LABEL};
use planner::{KeptPod, KeptVolume, Origin};

use super::volume_facts::{cluster_uid, is_released};
use crate::cluster::objects::ClusterObjects;
use crate::kubernetes::ownership::is_ownerless;

pub(super) fn kept_volumes(objects: &ClusterObjects) -> Option<Vec<KeptVolume>> {
    let cluster = objects.cluster.name_any();
    let kept = objects.claims.as_ref()?.iter().filter_map(|claim| {
        let name = claim.name_any();
        let member = manifests::member_of_volume_claim(&name)?;
        let number = manifests::member_number(&cluster, member)?;
        // A claim that is being deleted is not kept.
        let kept = objects.member(member).is_none() && claim.metadata.deletion_timestamp.is_none();
        kept.then(|| KeptVolume {
            member: member.to_owned(),
            number,
            uid: claim.uid().unwrap_or_default(),
            labelled: claim.labels().get(CLUSTER_LABEL) == Some(&cluster),
            released: is_released(claim),
            cluster_uid: cluster_uid(claim),
        })
    });
    Some(kept.collect())
}

/// A Pod that still names a deleted member as its owner is left to the garbage collector.
pub(super) fn kept_pods(objects: &ClusterObjects) -> Option<Vec<KeptPod>> {
    let cluster = objects.cluster.name_any();
    let kept = objects.pods.as_ref()?.iter().filter_map(|pod| {
        let member = pod.name_any();
        let number = manifests::member_number(&cluster, &member)?;
        let labelled_voter = pod.labels().get(VOTER_LABEL).is_some_and(|value| value == "true");
        let kept = objects.member(&member).is_none() && is_ownerless(pod.as_ref());
        kept.then_some(KeptPod { member, number, labelled_voter })
    });
    Some(kept.collect())
}

/// From the annotations that `ensure/claims.rs` writes.
pub(super) fn origin(objects: &ClusterObjects) -> Origin {
    let has_data = |claim: &PersistentVolumeClaim| {
        !is_released(claim) && claim.metadata.deletion_timestamp.is_none()
    };
    let values = |key: &'static str| {
        let claims = objects.claims.iter().flatten().filter(move |claim| has_data(claim));
        claims.filter_map(move |claim| claim.annotations().get(key))
    };
    let backup = manifests::restored_from(&objects.cluster);
    let namespace = objects.cluster.metadata.namespace.as_ref();
    Origin {
        is_restored: values(RESTORED_FROM_ANNOTATION).any(|from| Some(from) == backup.as_ref()),
        other_namespace: values(NAMESPACE_ANNOTATION)
            .find(|written| Some(*written) != namespace)
            .cloned(),
    }
}
