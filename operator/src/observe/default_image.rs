//! Pods that cannot start with an earlier value of `--image-repository`.
//!
//! The flag is not part of a revision, because an upgrade of the operator must restart no member. So a
//! Pod that runs keeps its image, and only one that cannot start is replaced.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use manifests::{REVISION_LABEL, Settings};
use planner::{Pending, PodPhase};

use crate::cluster::objects::ClusterObjects;
use crate::observe::pod_facts::pod_phase;

/// Annotation on a Pod: the flag at its creation. The image does not show that, because a webhook may
/// rewrite it.
const ANNOTATION: &str = "quorate.dev/default-repository";

/// Records the flag on a new Pod.
pub(crate) fn record(pod: &mut Pod, settings: &Settings) {
    let repository = settings.image_repository.clone();
    pod.annotations_mut().insert(ANNOTATION.to_owned(), repository);
}

/// Whether the Pod cannot start, and the flag has changed since its creation.
pub(crate) fn needs_new_one(pod: &Pod, settings: &Settings) -> bool {
    let current = &settings.image_repository;
    let has_changed = match pod.annotations().get(ANNOTATION) {
        Some(recorded) => recorded != current,
        None => {
            let first = pod.spec.as_ref().and_then(|spec| spec.containers.first());
            let image = first.and_then(|container| container.image.as_ref());
            image.is_some_and(|image| !image.starts_with(&format!("{current}:")))
        }
    };
    has_changed
        && matches!(
            pod_phase(pod, 0),
            PodPhase::Pending(Pending::Image | Pending::Config) | PodPhase::CrashLooping { .. }
        )
}

/// Gives such Pods another revision in this copy, so that the planner repairs them as after an edit of
/// the spec: one at a time, and without losing data.
pub(crate) fn mark_outdated(objects: &mut ClusterObjects, settings: &Settings) {
    for pod in objects.pods.iter_mut().flatten() {
        let uses_default = objects.members.iter().any(|member| {
            member.metadata.name == pod.metadata.name
                && member.spec.template.image.repository.is_none()
        });
        if uses_default && needs_new_one(pod, settings) {
            let labels = Arc::make_mut(pod).labels_mut();
            labels.insert(REVISION_LABEL.to_owned(), "earlier-image".to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::settings;

    #[test]
    fn only_a_pod_that_cannot_start_with_another_repository_is_replaced() {
        for (recorded, image, reason, expected) in [
            (Some("typo"), "typo:1", "ImagePullBackOff", true),
            (Some("other"), "other:1", "CrashLoopBackOff", true),
            (Some("other"), "other:1", "ContainerCreating", false),
            (Some("quorate"), "mirror/quorate:1", "ErrImagePull", false),
            (None, "quorate-typo:1", "ErrImagePull", true),
            (None, "quorate:1", "CrashLoopBackOff", false),
        ] {
            let pod = json!({
                "metadata": {"annotations": recorded.map(|text| json!({ANNOTATION: text}))},
                "spec": {"containers": [{"name": "quorate", "image": image}]},
                "status": {"containerStatuses": [{"state": {"waiting": {"reason": reason}}}]},
            });
            let pod = serde_json::from_value(pod).expect("a Pod");
            assert_eq!(needs_new_one(&pod, &settings()), expected, "{pod:?}");
        }
    }
}
