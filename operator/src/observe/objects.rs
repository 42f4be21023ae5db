//! Reads the API objects of one cluster, from the caches or from the API server.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crd::{QuorateCluster, QuorateMember};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::ListParams;
use kube::runtime::reflector::ObjectRef;
use kube::{Api, Client, ResourceExt as _};
use manifests::{budget_name, selector_text};

use super::disk_test::test_disks;
use super::migration::objects::read_migration;
use super::poll::poll_members;
use crate::cluster::objects::{ClusterObjects, Part};
use crate::cluster::reconciliation::Reconciliation;
use crate::cluster::responses::MemberResponses;
use crate::context::Scope;
use crate::error::{Error, api_error, within};
use crate::kubernetes::caches::Caches;
use crate::kubernetes::ownership::{Ownership, ownership};
use crate::kubernetes::requests::answer;

/// Members are polled again if reading the objects took longer.
const RESPONSES_REFRESH_AGE: Duration = Duration::from_secs(2);

/// The objects in the caches; `None`: the cluster does not exist.
pub(crate) fn cached_objects(
    caches: &Caches,
    key: &ObjectRef<QuorateCluster>,
) -> Option<ClusterObjects> {
    let cluster = caches.clusters.get(key)?;
    let name = budget_name(&key.name);
    let mut budgets = caches.budgets.of(key).into_iter();
    let budget = budgets.find(|budget| budget.name_any() == name && is_of(budget, &cluster));
    Some(ClusterObjects {
        cluster,
        members: caches.members.of(key),
        pods: Some(caches.pods.of(key)),
        claims: Some(caches.claims.of(key)),
        budget: Some(budget),
        nodes: BTreeMap::new(),
        zones: BTreeMap::new(),
        warnings: BTreeMap::new(),
        lacks_certificates: false,
        migration: Default::default(),
    })
}

/// Reads the objects of a plan again from the API server, and polls the members again if their
/// responses may be outdated. Then the members test their disks. `None`: the cluster does not exist.
pub(crate) async fn read_again(
    scope: &Scope<'_>,
    cached: Reconciliation,
) -> Result<Option<(ClusterObjects, MemberResponses)>, Error> {
    let read = async {
        // Boxed: this future has room for five responses, and each caller would copy it on its stack.
        let fresh = Box::pin(fresh_objects(&scope.context.client, &scope.key)).await;
        fresh.map_err(api_error("read the cluster"))
    };
    let Some(mut fresh) = within("reading the objects", read).await? else {
        return Ok(None);
    };
    fresh.migration = read_migration(scope, &fresh).await;
    // The caches may lack a new member.
    let mut responses = cached.responses;
    if fresh.members.len() != cached.objects.members.len()
        || responses.is_older_than(RESPONSES_REFRESH_AGE)
    {
        responses = poll_members(scope, &fresh).await;
    }
    let members = scope.members().and_etcd(&responses.etcd_urls);
    test_disks(&members, &mut responses).await;
    fresh.lacks_certificates = cached.objects.lacks_certificates;
    Ok(Some((fresh, responses)))
}

/// Reads the objects from the API server; `None`: the cluster does not exist.
///
/// # Errors
/// The cluster or its members could not be read. Other kinds that could not be read are `None`.
async fn fresh_objects(
    client: &Client,
    key: &ObjectRef<QuorateCluster>,
) -> Result<Option<ClusterObjects>, kube::Error> {
    let namespace = key.namespace.as_deref().unwrap_or_default();
    let clusters: Api<QuorateCluster> = Api::namespaced(client.clone(), namespace);
    let members_api: Api<QuorateMember> = Api::namespaced(client.clone(), namespace);
    let pods_api: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let claims_api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let budgets: Api<PodDisruptionBudget> = Api::namespaced(client.clone(), namespace);
    let ours = ListParams::default().labels(&selector_text(&key.name));
    // By a field of the spec, since labels can be edited.
    let of_cluster = ListParams::default().fields(&format!("spec.clusterName={}", key.name));
    let budget = budget_name(&key.name);
    let (cluster, members, pods, claims, budget) = futures::join!(
        clusters.get_opt(&key.name),
        members_api.list(&of_cluster),
        pods_api.list(&ours),
        claims_api.list(&ours),
        budgets.get_opt(&budget),
    );
    let Some(cluster) = cluster? else {
        return Ok(None);
    };
    // The requests above may have been answered in any order, and `is_orphaning` depends on it.
    let is_deleted = cluster.metadata.deletion_timestamp.is_some();
    let members = if is_deleted { members_api.list(&of_cluster).await } else { members };
    let unreadable = |what: &str, error: &kube::Error| {
        tracing::warn!(cluster = %key, what, error = answer(error), "cannot read objects of the cluster");
    };
    let members: Vec<Arc<QuorateMember>> = members?
        .items
        .into_iter()
        .filter(|member| member.spec.cluster_name == key.name)
        .map(Arc::new)
        .collect();
    let mut pods: Part<Vec<Arc<Pod>>> = pods
        .inspect_err(|error| unreadable("pods", error))
        .ok()
        .map(|list| list.items.into_iter().map(Arc::new).collect());
    if let Some(labelled) = &mut pods {
        match unlabelled(&pods_api, &members, labelled).await {
            Ok(others) => labelled.extend(others),
            Err(error) => {
                unreadable("pods without their labels", &error);
                pods = None;
            }
        }
    }
    let mut claims: Part<Vec<Arc<PersistentVolumeClaim>>> = claims
        .inspect_err(|error| unreadable("claims", error))
        .ok()
        .map(|list| list.items.into_iter().map(Arc::new).collect());
    if let Some(labelled) = &mut claims {
        match unlabelled_claims(&claims_api, &cluster, &members, labelled).await {
            Ok(others) => labelled.extend(others),
            Err(error) => {
                unreadable("claims without their labels", &error);
                claims = None;
            }
        }
    }
    let budget = budget
        .inspect_err(|error| unreadable("disruption budget", error))
        .ok()
        .map(|budget| budget.filter(|budget| is_of(budget, &cluster)).map(Arc::new));
    Ok(Some(ClusterObjects {
        cluster: Arc::new(cluster),
        members,
        pods,
        claims,
        budget,
        nodes: BTreeMap::new(),
        zones: BTreeMap::new(),
        warnings: BTreeMap::new(),
        lacks_certificates: false,
        migration: Default::default(),
    }))
}

/// Whether the budget belongs to the cluster. A user may have created one with the same name.
fn is_of(budget: &PodDisruptionBudget, cluster: &QuorateCluster) -> bool {
    matches!(ownership(budget, &manifests::budget(cluster, 0)), Ownership::Ours)
}

/// Pods of members that have lost the cluster's label, which is the usual way to take a Pod out of
/// a Service. Their owner reference names the member.
async fn unlabelled(
    api: &Api<Pod>,
    members: &[Arc<QuorateMember>],
    labelled: &[Arc<Pod>],
) -> Result<Vec<Arc<Pod>>, kube::Error> {
    let missing = members.iter().filter(|member| {
        let name = &member.metadata.name;
        !labelled.iter().any(|pod| pod.metadata.name == *name)
    });
    let found = missing.map(|member| async move {
        let pod = api.get_opt(&member.name_any()).await?;
        Ok::<_, kube::Error>(pod.filter(|pod| {
            let mut owners = pod.owner_references().iter();
            owners.any(|owner| Some(&owner.uid) == member.metadata.uid.as_ref())
        }))
    });
    let found = futures::future::try_join_all(found).await?;
    Ok(found.into_iter().flatten().map(Arc::new).collect())
}

/// Claims of members that a list by label does not contain. A claim has no owner reference: it is
/// the member's if the member has had a claim of this name, or by its annotation.
async fn unlabelled_claims(
    api: &Api<PersistentVolumeClaim>,
    cluster: &QuorateCluster,
    members: &[Arc<QuorateMember>],
    labelled: &[Arc<PersistentVolumeClaim>],
) -> Result<Vec<Arc<PersistentVolumeClaim>>, kube::Error> {
    let status = cluster.status.as_ref();
    let begins = status.is_some_and(|status| {
        status.target.is_some() && status.cluster_id.is_none() && status.operation.is_none()
    });
    if begins && members.is_empty() && cluster.spec.migration.is_none() {
        return claims_by_name(api, cluster, labelled).await;
    }
    let found = members.iter().filter_map(|member| {
        let name = manifests::volume_claim_name(&member.name_any());
        let known = labelled.iter().any(|claim| claim.name_any() == name);
        (!known).then_some(async move {
            let claim = api.get_opt(&name).await?;
            Ok::<_, kube::Error>(claim.filter(|claim| has_data_of(claim, cluster, member)))
        })
    });
    let found = futures::future::try_join_all(found).await?;
    Ok(found.into_iter().flatten().map(Arc::new).collect())
}

/// The metadata of further claims with the names of the cluster's, as a user creates them from
/// volume snapshots. This lists the whole namespace, so it only precedes a bootstrap.
async fn claims_by_name(
    api: &Api<PersistentVolumeClaim>,
    cluster: &QuorateCluster,
    labelled: &[Arc<PersistentVolumeClaim>],
) -> Result<Vec<Arc<PersistentVolumeClaim>>, kube::Error> {
    let cluster = cluster.name_any();
    let mut found = api.list_metadata(&ListParams::default()).await?.items;
    found.retain(|claim| {
        let name = claim.name_any();
        let member = manifests::member_of_volume_claim(&name);
        member.is_some_and(|member| manifests::member_number(&cluster, member).is_some())
            && !labelled.iter().any(|known| known.name_any() == name)
    });
    let claim = |metadata| Arc::new(PersistentVolumeClaim { metadata, ..Default::default() });
    Ok(found.into_iter().map(|found| claim(found.metadata)).collect())
}

fn has_data_of(
    claim: &PersistentVolumeClaim,
    cluster: &QuorateCluster,
    member: &QuorateMember,
) -> bool {
    let known = member.status.as_ref().and_then(|status| status.volume_uid.as_ref());
    let made_for = claim.annotations().get(manifests::CLUSTER_UID_ANNOTATION);
    known.is_some() || made_for.is_some() && made_for == cluster.metadata.uid.as_ref()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_claim_without_labels_is_the_members_if_it_had_one_or_by_the_clusters_uid() {
        let spec = json!({"replicas": 1, "version": "0.1.0", "storage": {"size": "1Gi"}});
        let spec = serde_json::from_value(spec).expect("a spec");
        let mut cluster = QuorateCluster::new("a", spec);
        cluster.metadata.uid = Some("cluster".to_owned());
        let spec = json!({"clusterName": "a", "number": 0, "template": {"version": "0.1.0"}});
        let spec = serde_json::from_value(spec).expect("a member's spec");
        let mut member = QuorateMember::new("a-0", spec);
        let is_its = |member: &QuorateMember, uid: &str, made_for: Option<&str>| {
            let annotations = json!({manifests::CLUSTER_UID_ANNOTATION: made_for});
            let annotations = made_for.map(|_| annotations);
            let claim = json!({"metadata": {"uid": uid, "annotations": annotations}});
            let claim = serde_json::from_value(claim).expect("a claim");
            has_data_of(&claim, &cluster, member)
        };
        assert!(is_its(&member, "claim", Some("cluster")));
        assert!(!is_its(&member, "claim", Some("former")));
        assert!(!is_its(&member, "claim", None));
        member.status = Some(crd::QuorateMemberStatus {
            volume_uid: Some("claim".to_owned()),
            ..crd::QuorateMemberStatus::default()
        });
        assert!(is_its(&member, "claim", None));
        assert!(is_its(&member, "another", None));
    }
}
