//! A cache of the NetworkPolicies that the operator has not created, with only their selectors.

use std::sync::Arc;

use crd::QuorateCluster;
use futures::{FutureExt as _, StreamExt as _};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::ListParams;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Client, ResourceExt as _};

use super::by_cluster::ByCluster;
use super::changes::{Triggers, cached, matching};
use super::unreadable;

/// The policies by namespace.
#[derive(Clone)]
pub(crate) struct OtherPolicies(ByCluster<NetworkPolicy>);

impl OtherPolicies {
    /// Starts the watch. A change triggers the clusters of its namespace.
    pub(crate) fn watch(
        client: &Client,
        namespace: Option<&str>,
        clusters: Store<QuorateCluster>,
        triggers: &mut Triggers,
    ) -> Self {
        let config = watcher::Config::default().labels(&not_ours());
        let events = unreadable::watch(client, namespace, config).modify(slim);
        let (cache, changes) = cached(events, |policy: &NetworkPolicy| {
            Some(key(policy.metadata.namespace.as_ref()?))
        });
        let affected = changes.flat_map(move |policy| {
            let namespace = &policy.metadata.namespace;
            let found = matching(&clusters, |cluster| cluster.metadata.namespace == *namespace);
            let keys = found.into_iter().map(|cluster| ObjectRef::from_obj(cluster.as_ref()));
            futures::stream::iter(keys)
        });
        triggers.push(affected.boxed());
        Self(cache)
    }

    /// `None` while the cache is not filled. Reconciles do not wait for that, so that an operator
    /// without the permission for this watch still repairs its clusters.
    pub(crate) fn of(&self, namespace: &str) -> Option<Vec<Arc<NetworkPolicy>>> {
        self.0.store.wait_until_ready().now_or_never()?.ok()?;
        Some(self.0.of(&key(namespace)))
    }
}

/// Reads the policies of a namespace from the API server.
pub(crate) async fn list(api: Api<NetworkPolicy>) -> kube::Result<Vec<Arc<NetworkPolicy>>> {
    let policies = unreadable::list(api, &ListParams::default().labels(&not_ours())).await?;
    Ok(policies.into_iter().map(Arc::new).collect())
}

fn not_ours() -> String {
    format!("app.kubernetes.io/managed-by!={}", manifests::MANAGED_BY)
}

/// The key of a namespace in the index; no cluster has an empty name.
fn key(namespace: &str) -> ObjectRef<QuorateCluster> {
    ObjectRef::new("").within(namespace)
}

fn slim(policy: &mut NetworkPolicy) {
    policy.annotations_mut().clear();
    if let Some(spec) = &mut policy.spec {
        spec.ingress = None;
        spec.egress = None;
    }
}
