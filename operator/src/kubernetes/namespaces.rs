//! Namespaces that are being deleted.
//!
//! The deletion of a namespace may delete the operator too, or its Role. Nothing would then remove the
//! finalizers of clusters and members, and the namespace would stay `Terminating`. So the operator
//! removes them as soon as the namespace is marked, five seconds before Kubernetes begins to delete its
//! content. They protect nothing there: Kubernetes deletes the Pods and volume claims in any case.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use crd::QuorateCluster;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::WatchEvent;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Api, Client, ResourceExt as _};
use parking_lot::Mutex;

use super::changes::{Triggers, matching};
use super::requests::answer;

/// Time between two watches; less than the five seconds in which the operator has to act.
const WATCH_AGAIN: Duration = Duration::from_secs(1);

/// Additional time after a watch could not be opened.
const AFTER_ERROR: Duration = Duration::from_secs(10);

/// The API server ends a watch after this time, before the read timeout of the client.
const WATCH_S: u32 = 290;

/// The namespaces that were seen while they were being deleted. Like every cache, it may be stale.
#[derive(Clone, Default)]
pub(crate) struct Terminating(Arc<Mutex<HashSet<String>>>);

impl Terminating {
    /// Watches one namespace or all. The start of a deletion triggers the clusters of the namespace.
    pub(crate) fn watch(
        client: &Client,
        namespace: Option<&str>,
        clusters: Store<QuorateCluster>,
        triggers: &mut Triggers,
    ) -> Self {
        let terminating = Self::default();
        let names = Arc::clone(&terminating.0);
        let affected = events(client.clone(), namespace).flat_map(move |event| {
            let mut affected = Vec::new();
            match event {
                WatchEvent::Added(namespace) | WatchEvent::Modified(namespace)
                    if namespace.metadata.deletion_timestamp.is_some() =>
                {
                    names.lock().insert(namespace.name_any());
                    let inside = matching(&clusters, |cluster| {
                        cluster.metadata.namespace == namespace.metadata.name
                    });
                    affected
                        .extend(inside.iter().map(|object| ObjectRef::from_obj(object.as_ref())));
                }
                WatchEvent::Deleted(namespace) => {
                    names.lock().remove(&namespace.name_any());
                }
                _ => {}
            }
            stream::iter(affected)
        });
        triggers.push(affected.boxed());
        terminating
    }

    /// The namespaces that the watch has reported.
    pub(crate) fn reported(&self) -> HashSet<String> {
        self.0.lock().clone()
    }

    /// Whether the namespace is being deleted. This costs a request only if the watch has reported it.
    pub(crate) async fn contains(&self, client: &Client, name: &str) -> Result<bool, kube::Error> {
        if !self.0.lock().contains(name) {
            return Ok(false);
        }
        let namespace = Api::<Namespace>::all(client.clone()).get_opt(name).await?;
        let is_terminating =
            namespace.is_none_or(|namespace| namespace.metadata.deletion_timestamp.is_some());
        if !is_terminating {
            self.0.lock().remove(name);
        }
        Ok(is_terminating)
    }
}

/// The events of one watch after the other. Each begins with the current state.
///
/// This is not `kube::runtime::watcher`, which selects an object by a field and so needs a ClusterRole.
/// A Role grants access to its own namespace only if the name is in the path.
fn events(
    client: Client,
    namespace: Option<&str>,
) -> impl Stream<Item = WatchEvent<Namespace>> + use<> {
    let query = format!("watch=true&timeoutSeconds={WATCH_S}");
    let uri = match namespace {
        Some(name) => format!("/api/v1/watch/namespaces/{name}?{query}"),
        None => format!("/api/v1/namespaces?{query}&fieldSelector=status.phase%3DTerminating"),
    };
    let pauses = std::iter::once(Duration::ZERO).chain(std::iter::repeat(WATCH_AGAIN));
    let watches = stream::iter(pauses).then(move |pause| {
        let client = client.clone();
        let request = http::Request::get(&uri).body(Vec::new());
        async move {
            tokio::time::sleep(pause).await;
            let events = client
                .request_events::<Namespace>(request.map_err(kube::Error::HttpError)?)
                .await?;
            Ok::<_, kube::Error>(events.boxed())
        }
    });
    watches.try_flatten().filter_map(|event| async {
        if let Err(error) = &event {
            tracing::warn!(kind = "Namespace", error = answer(error), "the watch was interrupted");
            tokio::time::sleep(AFTER_ERROR).await;
        }
        event.ok()
    })
}
