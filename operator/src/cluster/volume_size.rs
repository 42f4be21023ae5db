//! The size and the class of a volume claim, and the request to enlarge it.

use std::collections::BTreeMap;

use crd::{QuantityText, Storage, Time};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;
use manifests::{CLASS_ANNOTATION, RESIZED_ANNOTATION, SIZE_ANNOTATION};
use planner::{Expansion, Growth, VolumeSize};
use serde_json::{Value, json};

use crate::clock::{ms, time};

pub(crate) fn desired(storage: &Storage) -> planner::Storage {
    planner::Storage {
        // The validation leaves only sizes of more than 63 bits that cannot be parsed.
        bytes: parse(&storage.size.0).unwrap_or(u64::MAX),
        expansion: match storage.expansion {
            crd::Expansion::Online => Expansion::Online,
            crd::Expansion::Offline => Expansion::Offline,
            crd::Expansion::Replace => Expansion::Replace,
        },
        ephemeral: storage.kind.is_ephemeral(),
    }
}

/// `pod` is that of the claim's member.
pub(crate) fn size(
    claim: &PersistentVolumeClaim,
    pod: Option<&Pod>,
    spec: &Storage,
) -> Option<VolumeSize> {
    let storage =
        |all: &Option<BTreeMap<String, Quantity>>| parse(&all.as_ref()?.get("storage")?.0);
    let request = storage(&claim.spec.as_ref()?.resources.as_ref()?.requests)?;
    let capacity = claim.status.as_ref().and_then(|status| storage(&status.capacity));
    let capacity = capacity.unwrap_or(request);
    let annotation = |key: &str| claim.annotations().get(key);
    let requested_bytes = annotation(SIZE_ANNOTATION)
        .and_then(|text| parse(text))
        // A claim of an earlier operator may have been enlarged by hand.
        .unwrap_or(request.min(desired(spec).bytes));
    let resized = annotation(RESIZED_ANNOTATION).filter(|_| requested_bytes == request);
    Some(VolumeSize {
        requested_bytes,
        bytes: requested_bytes.max(request).max(capacity),
        growth: (capacity < request).then(|| growth(claim, pod)),
        grows_since_ms: resized.and_then(|text| Some(ms(&Time(text.parse().ok()?)))),
    })
}

/// The size of the volume in memory that has a member's data.
pub(crate) fn limit(pod: &Pod) -> Option<u64> {
    let mut volumes = pod.spec.as_ref()?.volumes.iter().flatten();
    let data = volumes.find(|volume| volume.name == "data")?;
    parse(&data.empty_dir.as_ref()?.size_limit.as_ref()?.0)
}

fn growth(claim: &PersistentVolumeClaim, pod: Option<&Pod>) -> Growth {
    let mut conditions = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let Some(pending) = conditions.find(|condition| {
        condition.type_ == "FileSystemResizePending" && condition.status == "True"
    }) else {
        return Growth::Device;
    };
    let since_ms = pending.last_transition_time.as_ref().map_or(0, ms);
    let created = pod.and_then(|pod| pod.metadata.creation_timestamp.as_ref());
    Growth::FileSystem {
        since_ms,
        mounted_before: created.is_some_and(|created| ms(created) < since_ms),
    }
}

/// A spec without a class accepts the class of every claim that is bound.
pub(crate) fn has_other_class(claim: &PersistentVolumeClaim, storage: &Storage) -> bool {
    let actual = claim.spec.as_ref().and_then(|spec| spec.storage_class_name.as_ref());
    let requested = claim.annotations().get(CLASS_ANNOTATION);
    let desired = storage.class_name.as_ref();
    let is_pending = claim.status.iter().any(|status| status.phase.as_deref() == Some("Pending"));
    (desired.is_some() || is_pending) && desired != actual && desired != requested
}

/// The merge patch that requests the size of the spec.
pub(crate) fn grow(uid: &str, storage: &Storage, now_ms: u64) -> Value {
    let annotations = json!({SIZE_ANNOTATION: desired(storage).bytes.to_string(), RESIZED_ANNOTATION: time(now_ms)});
    json!({
        "metadata": {"uid": uid, "annotations": annotations},
        "spec": {"resources": {"requests": {"storage": storage.size}}},
    })
}

fn parse(quantity: &str) -> Option<u64> {
    QuantityText::from(quantity).as_bytes().ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one_gib() -> Storage {
        serde_json::from_value(json!({"size": "1Gi"})).expect("a spec")
    }

    #[test]
    fn an_old_claim_that_was_enlarged_by_hand_does_not_shrink() {
        let claim = json!({"spec": {"resources": {"requests": {"storage": "4Gi"}}}});
        let size = size(&serde_json::from_value(claim).expect("a claim"), None, &one_gib());
        assert_eq!(size.map(|size| size.requested_bytes), Some(1 << 30));
    }

    /// Otherwise every replacement would get such a claim again, and be replaced too.
    #[test]
    fn a_claim_that_a_webhook_has_changed_matches_the_spec() {
        let claim = json!({
            "metadata": {"annotations": {SIZE_ANNOTATION: "1073741824", CLASS_ANNOTATION: "fast"}},
            "spec": {"storageClassName": "fast-b", "resources": {"requests": {"storage": "4Gi"}}},
            "status": {"capacity": {"storage": "10Gi"}},
        });
        let claim = serde_json::from_value(claim).expect("a claim");
        let size = size(&claim, None, &one_gib()).expect("a size");
        assert_eq!((size.requested_bytes, size.bytes, size.growth), (1 << 30, 10 << 30, None));
        for (class, other) in
            [(None, false), (Some("fast"), false), (Some("fast-b"), false), (Some("slow"), true)]
        {
            let storage = serde_json::from_value(json!({"size": "1Gi", "className": class}));
            assert_eq!(has_other_class(&claim, &storage.expect("a spec")), other);
        }
    }

    #[test]
    fn a_claim_that_waits_for_a_class_that_left_the_spec_is_given_up() {
        let storage = one_gib();
        for (annotations, other) in [(json!({CLASS_ANNOTATION: "a"}), true), (json!({}), false)] {
            let claim = json!({"metadata": {"annotations": annotations},
                "spec": {"storageClassName": "a"}, "status": {"phase": "Pending"}});
            let claim = serde_json::from_value(claim).expect("a claim");
            assert_eq!(has_other_class(&claim, &storage), other);
        }
    }
}
