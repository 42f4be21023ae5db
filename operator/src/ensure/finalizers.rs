//! The finalizer of a cluster, and its removal when the namespace is deleted.

use crd::{CLUSTER_FINALIZER, MEMBER_FINALIZER, QuorateCluster};
use kube::ResourceExt as _;

use crate::cluster::objects::ClusterObjects;
use crate::context::Scope;
use crate::error::{Error, api_error, within};
use crate::intervals::WAITING;
use crate::kubernetes::queue::Action;
use crate::kubernetes::requests::set_finalizer;

/// Adds or removes the finalizers. Returns when to reconcile again if this reconcile ends here.
pub(crate) async fn ensure_finalizers(
    scope: &Scope<'_>,
    objects: &ClusterObjects,
) -> Result<Option<Action>, Error> {
    if within("removing the finalizers", release_with_namespace(scope, objects)).await? {
        return Ok(Some(Action::await_change()));
    }
    let cluster = &objects.cluster;
    if cluster.finalizers().iter().any(|finalizer| finalizer == CLUSTER_FINALIZER) {
        return Ok(None);
    }
    if cluster.metadata.deletion_timestamp.is_some() {
        return Ok(Some(Action::await_change()));
    }
    add_finalizer(scope, objects).await.map(Some)
}

/// Adds the finalizer, before there is anything to clean up.
async fn add_finalizer(scope: &Scope<'_>, objects: &ClusterObjects) -> Result<Action, Error> {
    let api = scope.api::<QuorateCluster>();
    let add_finalizer = async {
        match set_finalizer(&api, objects.cluster.as_ref(), CLUSTER_FINALIZER, true).await {
            Ok(()) => Ok(Action::await_change()),
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {
                Ok(Action::requeue(WAITING))
            }
            Err(error) => Err(api_error("add the finalizer")(error)),
        }
    };
    within("adding the finalizer", add_finalizer).await
}

/// Removes the finalizers of the cluster and its members if their namespace is being deleted, also
/// if the cluster is paused or protected. Returns whether it is being deleted.
async fn release_with_namespace(
    scope: &Scope<'_>,
    objects: &ClusterObjects,
) -> Result<bool, Error> {
    let client = &scope.context.client;
    let terminating = &scope.context.caches.terminating;
    let namespace = scope.namespace();
    let is_terminating = terminating.contains(client, namespace).await;
    if !is_terminating.map_err(api_error("read the namespace"))? {
        return Ok(false);
    }
    let members = objects.members.iter();
    for member in members.filter(|member| !member.finalizers().is_empty()) {
        set_finalizer(&scope.api(), member.as_ref(), MEMBER_FINALIZER, false)
            .await
            .map_err(api_error("remove the finalizer of a member"))?;
    }
    set_finalizer(&scope.api(), objects.cluster.as_ref(), CLUSTER_FINALIZER, false)
        .await
        .map_err(api_error("remove the finalizer"))?;
    Ok(true)
}
