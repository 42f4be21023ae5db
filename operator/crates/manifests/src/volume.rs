//! The volume claim of a member.

use std::collections::BTreeMap;

use crd::{QuorateCluster, QuorateMember, Storage};
use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;

use crate::names::{
    CLASS_ANNOTATION, CLUSTER_UID_ANNOTATION, NAMESPACE_ANNOTATION, SIZE_ANNOTATION,
    SPEC_ANNOTATIONS_ANNOTATION, SPEC_LABELS_ANNOTATION, volume_claim_labels, volume_claim_name,
};

/// The volume claim of a member. It has no owner, so that no accidental deletion of another object
/// deletes the data, and `spec.storage.retention` applies as it is at the end. If the data is to be
/// deleted with the member, the operator deletes the claim.
pub fn volume_claim(cluster: &QuorateCluster, member: &QuorateMember) -> PersistentVolumeClaim {
    let storage = &cluster.spec.storage;
    let mut annotations = volume_claim_annotations(storage);
    annotations.insert(CLUSTER_UID_ANNOTATION.to_owned(), cluster.uid().unwrap_or_default());
    annotations.insert(NAMESPACE_ANNOTATION.to_owned(), cluster.namespace().unwrap_or_default());
    if let Ok(bytes) = storage.size.as_bytes() {
        annotations.insert(SIZE_ANNOTATION.to_owned(), bytes.to_string());
    }
    if let Some(class) = &storage.class_name {
        annotations.insert(CLASS_ANNOTATION.to_owned(), class.clone());
    }
    let mut labels = storage.labels.clone();
    labels.extend(volume_claim_labels(&cluster.name_any(), &member.name_any()));
    PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some(volume_claim_name(&member.name_any())),
            namespace: cluster.namespace(),
            labels: Some(labels),
            annotations: Some(annotations),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            resources: Some(VolumeResourceRequirements {
                requests: Some([("storage".to_owned(), Quantity(storage.size.0.clone()))].into()),
                ..VolumeResourceRequirements::default()
            }),
            storage_class_name: storage.class_name.clone(),
            volume_mode: Some("Filesystem".to_owned()),
            ..PersistentVolumeClaimSpec::default()
        }),
        ..PersistentVolumeClaim::default()
    }
}

/// The value of [`RESTORED_FROM_ANNOTATION`](crate::RESTORED_FROM_ANNOTATION) for
/// `spec.bootstrap.restoreFrom`. Claims outlive operators, so the text must not change.
pub fn restored_from(cluster: &QuorateCluster) -> Option<String> {
    let from = cluster.spec.bootstrap.restore_from.as_ref()?;
    let parts = [
        from.backup_name.clone(),
        from.key.clone(),
        from.sha256.clone(),
        from.revision.map(|revision| revision.to_string()),
        from.time.clone(),
        from.latest.then(|| "latest".to_owned()),
    ];
    Some(parts.into_iter().flatten().collect::<Vec<_>>().join(" "))
}

/// The annotations of `spec.storage`, and the lists of the keys that come from there.
pub fn volume_claim_annotations(storage: &Storage) -> BTreeMap<String, String> {
    let mut annotations = storage.annotations.clone();
    for (list, map) in [
        (SPEC_LABELS_ANNOTATION, &storage.labels),
        (SPEC_ANNOTATIONS_ANNOTATION, &storage.annotations),
    ] {
        let keys: Vec<&str> = map.keys().map(String::as_str).collect();
        if !keys.is_empty() {
            annotations.insert(list.to_owned(), keys.join(","));
        }
    }
    annotations
}
