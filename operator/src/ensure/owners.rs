//! Gives member objects, Pods and the disruption budget their owners again, after a restore or after
//! a deletion with `--cascade=orphan`. Without an owner, `kubectl drain` refuses a Pod, and nothing
//! deletes the objects with their cluster.

use std::fmt::Debug;

use crd::{MEMBER_FINALIZER, QuorateCluster};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::Patch;
use kube::{Resource, ResourceExt as _};
use manifests::{owned_by_cluster, owned_by_member};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::cluster::objects::ClusterObjects;
use crate::context::Scope;
use crate::error::{Error, api_error, within};
use crate::kubernetes::ownership::is_ownerless;
use crate::kubernetes::requests::merging;

/// Whether [`ensure_owners`] has work. It needs objects that were read from the API server: the
/// garbage collector deletes an object whose owner does not exist.
pub(crate) fn lacks_owners(objects: &ClusterObjects) -> bool {
    let mut members = objects.members.iter();
    let mut budget = objects.budget.iter().flatten();
    let is_managed =
        objects.cluster.metadata.deletion_timestamp.is_none() && !objects.cluster.spec.paused;
    is_managed
        && (budget.any(|budget| is_ownerless(budget.as_ref()))
            || members.any(|member| {
                let pod = objects.pod(&member.name_any());
                member.metadata.deletion_timestamp.is_none()
                    && (is_ownerless(member.as_ref())
                        || pod.is_some_and(|pod| is_ownerless(pod.as_ref())))
            }))
}

/// Returns true if objects have changed, which ends this reconcile.
pub(crate) async fn ensure_owners(
    scope: &Scope<'_>,
    objects: &ClusterObjects,
) -> Result<bool, Error> {
    if !lacks_owners(objects) {
        return Ok(false);
    }
    let work = async {
        if !may_own(scope, &objects.cluster).await? {
            return Ok(true);
        }
        let cluster = owned_by_cluster(&objects.cluster);
        for member in &objects.members {
            if member.metadata.deletion_timestamp.is_some() {
                continue;
            }
            own(scope, member.as_ref(), &cluster, Some(MEMBER_FINALIZER)).await?;
            if let Some(pod) = objects.pod(&member.name_any()) {
                own(scope, pod.as_ref(), &owned_by_member(member), None).await?;
            }
        }
        if let Some(Some(budget)) = &objects.budget {
            own(scope, budget.as_ref(), &cluster, None).await?;
        }
        Ok::<_, Error>(true)
    };
    within("setting the owners", work).await
}

/// Whether the cluster may own an object that was read without an owner. It is read after that
/// object, because the garbage collector may just have removed the owner for a deletion with
/// `--cascade=orphan`, and a new reference would delete what the user keeps.
pub(super) async fn may_own(scope: &Scope<'_>, cluster: &QuorateCluster) -> Result<bool, Error> {
    let now = scope.api::<QuorateCluster>().get_opt(&scope.key.name).await;
    let now = now.map_err(api_error("read the cluster"))?;
    Ok(now
        .is_some_and(|now| now.uid() == cluster.uid() && now.metadata.deletion_timestamp.is_none()))
}

async fn own<K>(
    scope: &Scope<'_>,
    object: &K,
    owner: &[OwnerReference],
    finalizer: Option<&str>,
) -> Result<(), Error>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + Debug
        + DeserializeOwned,
{
    if !is_ownerless(object) {
        return Ok(());
    }
    if !scope.context.leadership.may_act() {
        return Err(Error::NotLeading);
    }
    let mut finalizers: Vec<&str> = object.finalizers().iter().map(String::as_str).collect();
    finalizers.extend(finalizer.filter(|finalizer| !finalizers.contains(finalizer)));
    let owners = [object.owner_references(), owner].concat();
    let patch = json!({"metadata": {
        "uid": object.uid(),
        "resourceVersion": object.resource_version(),
        "ownerReferences": owners,
        "finalizers": finalizers,
    }});
    let name = object.name_any();
    tracing::info!(cluster = %scope.key, kind = %K::kind(&()), name, "setting the owner");
    match scope.api::<K>().patch(&name, &merging(), &Patch::Merge(&patch)).await {
        Ok(_) => Ok(()),
        // The next reconcile reads it again.
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
        Err(error) => Err(api_error("set the owner of an object")(error)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::fixtures::{Fixture, api_server, context, scope};

    #[tokio::test]
    async fn members_that_a_deletion_has_just_orphaned_get_no_owner() {
        let mut objects = Fixture::settled().objects;
        Arc::make_mut(&mut objects.members[0]).metadata.owner_references = None;
        for (deleted, patches) in [(None, 1), (Some("2026-01-01T00:00:00Z"), 0)] {
            let mut cluster = json!(objects.cluster.as_ref());
            cluster["metadata"]["deletionTimestamp"] = json!(deleted);
            let member = json!(objects.members[0].as_ref());
            let (client, requests) = api_server(move |request| match &*request.line() {
                "GET quorateclusters/a" => Some(cluster.clone()),
                _ => Some(member.clone()),
            });
            let changed = ensure_owners(&scope(&context(client)), &objects).await;
            assert!(changed.expect("no error"));
            let lines = requests.take_lines();
            let sent = lines.iter().filter(|line| *line == "PATCH quoratemembers/a-0");
            assert_eq!(sent.count(), patches, "{lines:?}");
        }
    }
}
