//! Updates labels and annotations of existing volume claims. Claims outlive members, clusters and
//! operators, so nothing else updates what an earlier version wrote on them.

use std::collections::BTreeMap;

use crd::{QuorateClusterStatus, Role};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::Patch;
use kube::{Api, Client, ResourceExt as _};
use manifests::{
    CLUSTER_LABEL, CLUSTER_UID_ANNOTATION, INSTANCE_LABEL, NAMESPACE_ANNOTATION, RELEASED_LABEL,
    RESTORED_FROM_ANNOTATION, SIZE_ANNOTATION, SPEC_ANNOTATIONS_ANNOTATION, SPEC_LABELS_ANNOTATION,
};
use serde_json::{Map, Value, json};

use crate::cluster::objects::ClusterObjects;
use crate::cluster::reconciliation::Reconciliation;
use crate::cluster::volume_size;
use crate::context::Scope;
use crate::error::{Error, api_error, within};
use crate::kubernetes::requests::merging;

/// Updates the claims of the cluster, within the time limit of a step.
pub(crate) async fn ensure_claims(
    scope: &Scope<'_>,
    current: &Reconciliation,
) -> Result<(), Error> {
    let observed = &current.observed;
    let recorded = observed.recorded.cluster_id;
    let is_one_store = observed.members.iter().all(|member| match &member.probe {
        planner::Probe::Answered(answer) => Some(answer.cluster_id) == recorded,
        _ => true,
    });
    // Otherwise a role in a member's status may be that in another store, whose claims would become
    // this cluster's, and be deleted with it.
    let knows_roles = is_one_store && observed.membership.is_some();
    let work = async {
        let updated = update(&scope.context.client, &current.objects, knows_roles).await;
        updated.map_err(api_error("update the volume claims"))
    };
    within("updating the volume claims", work).await
}

/// Updates the claims that need it, including those that no member uses.
///
/// # Errors
/// The first error of the API server. A claim that was deleted or has changed is left to the next
/// reconcile.
async fn update(
    client: &Client,
    objects: &ClusterObjects,
    knows_roles: bool,
) -> Result<(), kube::Error> {
    let namespace = objects.cluster.namespace().unwrap_or_default();
    let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &namespace);
    for claim in objects.claims.iter().flatten() {
        let Some(patch) = change(objects, claim, knows_roles) else {
            continue;
        };
        match api.patch(&claim.name_any(), &merging(), &Patch::Merge(&patch)).await {
            Ok(_) => tracing::info!(claim = claim.name_any(), %patch, "updated"),
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// The merge patch for a claim; `None` if it is up to date.
fn change(
    objects: &ClusterObjects,
    claim: &PersistentVolumeClaim,
    knows_roles: bool,
) -> Option<Value> {
    let mut metadata = Map::new();
    let cluster = objects.cluster.name_any();
    let name = claim.name_any();
    let is_labelled = claim.labels().get(CLUSTER_LABEL) == Some(&cluster);
    let member = manifests::member_of_volume_claim(&name);
    let member = member.filter(|member| objects.member(member).is_some());
    // It may belong to another program.
    if !is_labelled && member.is_none() {
        return None;
    }
    let (mut labels, mut annotations) = changes_of_spec(objects, claim);
    // Another value was written by another client.
    if claim.labels().get(INSTANCE_LABEL) == Some(&cluster) {
        labels.insert(INSTANCE_LABEL.to_owned(), Value::Null);
    }
    // Without these labels the claim is not listed, and its member would count as one that has lost
    // its volume.
    if let Some(member) = member
        && !is_labelled
    {
        let own = manifests::volume_claim_labels(&cluster, member);
        labels.extend(own.into_iter().map(|(key, value)| (key, json!(value))));
    }
    // With this label, the next cluster of this name would start empty next to the data. It is removed
    // only when the claim is taken over: later, a user or the removal of its member has set it.
    let is_taken_over = knows_roles
        && has_joined(objects, claim)
        && claim.annotations().get(CLUSTER_UID_ANNOTATION) != objects.cluster.metadata.uid.as_ref();
    if is_taken_over && claim.labels().contains_key(RELEASED_LABEL) {
        labels.insert(RELEASED_LABEL.to_owned(), Value::Null);
    }
    if !labels.is_empty() {
        metadata.insert("labels".to_owned(), Value::Object(labels));
    }
    if knows_roles && has_joined(objects, claim) {
        let origin = [
            (CLUSTER_UID_ANNOTATION, objects.cluster.uid()),
            (NAMESPACE_ANNOTATION, objects.cluster.namespace()),
            (RESTORED_FROM_ANNOTATION, manifests::restored_from(&objects.cluster)),
        ];
        for (key, value) in origin {
            if value.is_some() && claim.annotations().get(key) != value.as_ref() {
                annotations.insert(key.to_owned(), json!(value));
            }
        }
    }
    if !annotations.is_empty() {
        metadata.insert("annotations".to_owned(), Value::Object(annotations));
    }
    if metadata.is_empty() {
        return None;
    }
    metadata.insert("uid".to_owned(), json!(claim.uid()));
    Some(json!({"metadata": metadata}))
}

/// The merge patches of labels and of annotations that `spec.storage` requires of a member's claim.
fn changes_of_spec(
    objects: &ClusterObjects,
    claim: &PersistentVolumeClaim,
) -> (Map<String, Value>, Map<String, Value>) {
    if !has_joined(objects, claim) {
        return (Map::new(), Map::new());
    }
    let storage = &objects.cluster.spec.storage;
    let lists = [SPEC_LABELS_ANNOTATION, SPEC_ANNOTATIONS_ANNOTATION];
    let [labels, annotations] = lists.map(|list| {
        let keys = claim.annotations().get(list);
        keys.into_iter().flat_map(|keys| keys.split(','))
    });
    let mut desired = manifests::volume_claim_annotations(storage);
    // A claim of an earlier operator gets the record without which it could not shrink.
    if !claim.annotations().contains_key(SIZE_ANNOTATION)
        && let Some(size) = volume_size::size(claim, None, storage)
    {
        desired.insert(SIZE_ANNOTATION.to_owned(), size.requested_bytes.to_string());
    }
    (
        difference(claim.labels(), &storage.labels, labels),
        difference(claim.annotations(), &desired, annotations.chain(lists)),
    )
}

/// Sets the desired entries, and removes the `earlier` keys that are no longer desired.
fn difference<'a>(
    current: &BTreeMap<String, String>,
    desired: &'a BTreeMap<String, String>,
    earlier: impl Iterator<Item = &'a str>,
) -> Map<String, Value> {
    earlier
        .chain(desired.keys().map(String::as_str))
        .filter(|key| current.get(*key) != desired.get(*key))
        .map(|key| (key.to_owned(), json!(desired.get(key))))
        .collect()
}

/// Its member has joined, so the data on an adopted claim is this cluster's from now on.
fn has_joined(objects: &ClusterObjects, claim: &PersistentVolumeClaim) -> bool {
    let name = claim.name_any();
    let member = manifests::member_of_volume_claim(&name).and_then(|member| objects.member(member));
    let role = member.and_then(|member| member.status.as_ref()).map(|status| status.role);
    let begun = |status: &QuorateClusterStatus| status.cluster_id.is_some();
    objects.cluster.status.as_ref().is_some_and(begun)
        && matches!(role, Some(Role::Leader | Role::Voter | Role::Learner))
        && !member.is_some_and(|member| objects.has_recreated_claim(member))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use crd::{QuorateCluster, QuorateMember, QuorateMemberStatus};

    use super::*;

    fn objects() -> ClusterObjects {
        let spec = json!({"replicas": 3, "version": "0.1.0", "storage": {"size": "1Gi"}});
        let spec = serde_json::from_value(spec).expect("a spec");
        ClusterObjects {
            cluster: Arc::new(QuorateCluster::new("a", spec)),
            members: Vec::new(),
            pods: None,
            claims: None,
            budget: None,
            nodes: BTreeMap::new(),
            zones: BTreeMap::new(),
            warnings: BTreeMap::new(),
            lacks_certificates: false,
            migration: Default::default(),
        }
    }

    fn claim(instance: Option<&str>) -> PersistentVolumeClaim {
        let mut labels = json!({CLUSTER_LABEL: "a"});
        if let Some(name) = instance {
            labels[INSTANCE_LABEL] = json!(name);
        }
        let metadata = json!({"name": "data-a-0", "uid": "u1", "labels": labels});
        serde_json::from_value(json!({"metadata": metadata})).expect("a claim")
    }

    #[test]
    fn a_claim_loses_the_label_by_which_tools_delete_it() {
        let patch = change(&objects(), &claim(Some("a")), true).expect("it has the label");
        assert_eq!(
            patch,
            json!({"metadata": {"uid": "u1", "labels": {"app.kubernetes.io/instance": null}}})
        );
        assert_eq!(change(&objects(), &claim(None), true), None);
        assert_eq!(change(&objects(), &claim(Some("another")), true), None);
    }

    #[test]
    fn a_claim_gets_back_its_missing_labels() {
        let mut objects = objects();
        let mut claim = claim(None);
        claim.metadata.labels = Some([("somebody".to_owned(), "else".to_owned())].into());
        assert_eq!(change(&objects, &claim, true), None, "no member has it");
        let spec = json!({"clusterName": "a", "number": 0, "template": {"version": "0.1.0"}});
        let spec = serde_json::from_value(spec).expect("a spec");
        objects.members = vec![Arc::new(QuorateMember::new("a-0", spec))];
        let patch = change(&objects, &claim, true).expect("it has lost its labels");
        let labels = &patch["metadata"]["labels"];
        assert_eq!(labels[CLUSTER_LABEL], "a");
        assert_eq!(labels["somebody"], Value::Null, "left as it is");
    }

    #[test]
    fn an_adopted_claim_names_the_new_cluster_when_its_member_has_joined() {
        let mut objects = objects();
        let spec = json!({"clusterName": "a", "number": 0, "template": {"version": "0.1.0"}});
        let spec = serde_json::from_value(spec).expect("a spec");
        let mut member = QuorateMember::new("a-0", spec);
        let cluster = Arc::make_mut(&mut objects.cluster);
        cluster.metadata.uid = Some("new".to_owned());
        cluster.status = Some(QuorateClusterStatus {
            cluster_id: Some(7u64.into()),
            ..QuorateClusterStatus::default()
        });
        for (role, patched) in [(Role::None, false), (Role::Voter, true)] {
            member.status = Some(QuorateMemberStatus { role, ..QuorateMemberStatus::default() });
            objects.members = vec![Arc::new(member.clone())];
            let patch = change(&objects, &claim(None), true);
            let uid = patch.map(|patch| patch["metadata"]["annotations"].clone());
            let new = json!({"quorate.dev/cluster-uid": "new"});
            assert_eq!(uid, patched.then_some(new), "{role:?}");
        }
        assert_eq!(change(&objects, &claim(None), false), None, "another store may answer");

        let mut released = claim(None);
        released.labels_mut().insert(RELEASED_LABEL.to_owned(), "true".to_owned());
        let patch = change(&objects, &released, true).expect("it is taken over");
        assert_eq!(patch["metadata"]["labels"], json!({RELEASED_LABEL: null}));
        released.annotations_mut().insert(CLUSTER_UID_ANNOTATION.to_owned(), "new".to_owned());
        assert_eq!(change(&objects, &released, true), None, "it was released afterwards");
    }
}
