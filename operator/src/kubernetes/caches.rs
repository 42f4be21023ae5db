//! Caches of API objects, kept up to date by watches, so that reading them costs no request.
//!
//! A cache may be stale. It only shows whether there may be something to do: what is done is
//! decided on objects that are read from the API server for it (`observe/objects.rs`), and is
//! conditional.

use std::fmt::Debug;
use std::time::Duration;

use crd::{QuorateCluster, QuorateMember};
use futures::{FutureExt as _, Stream, StreamExt as _};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Container, PersistentVolumeClaim, Pod, PodSpec, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Client, Resource, ResourceExt as _};
use manifests::CLUSTER_LABEL;

use super::by_cluster::{ByCluster, ClusterOf};
use super::changes::{Triggers, cached};
use super::namespaces::Terminating;
use super::nodes::NodeCache;
use super::other_policies::OtherPolicies;
use super::unreadable::watch;
use crate::flags::NAMESPACE_LEASE;

const FILLED_POLL: Duration = Duration::from_millis(10);

/// One store per kind.
#[derive(Clone)]
pub(crate) struct Caches {
    pub clusters: Store<QuorateCluster>,
    pub members: ByCluster<QuorateMember>,
    pub terminating: Terminating,
    pub other_policies: OtherPolicies,
    /// shared by the caches of all namespaces
    pub nodes: NodeCache,
    /// with the cluster label; of their specs only the node
    pub pods: ByCluster<Pod>,
    /// with the cluster label
    pub claims: ByCluster<PersistentVolumeClaim>,
    /// with the cluster label
    pub budgets: ByCluster<PodDisruptionBudget>,
    /// with the cluster label, without their specs
    pub services: Store<Service>,
    /// leases of operators for a single namespace; `None` where this is such an operator itself
    pub operators: Option<Store<Lease>>,
}

impl Caches {
    /// Starts the watches. The caches fill while the triggers are read.
    pub(crate) fn watch(
        client: &Client,
        namespace: Option<&str>,
        nodes: NodeCache,
    ) -> (Self, Triggers) {
        let mut triggers = Triggers::new();
        let ours = watcher::Config::default().labels(CLUSTER_LABEL);
        let clusters = follow(
            watch::<QuorateCluster>(client, namespace, watcher::Config::default()),
            |_| (),
            |cluster| Some(ObjectRef::from_obj(cluster)),
            &mut triggers,
        )
        .store;
        let members = follow(
            watch::<QuorateMember>(client, namespace, watcher::Config::default()),
            |_| (),
            |member| {
                let namespace = member.namespace().unwrap_or_default();
                Some(ObjectRef::new(&member.spec.cluster_name).within(&namespace))
            },
            &mut triggers,
        );
        let caches = Self {
            terminating: Terminating::watch(client, namespace, clusters.clone(), &mut triggers),
            other_policies: OtherPolicies::watch(
                client,
                namespace,
                clusters.clone(),
                &mut triggers,
            ),
            nodes,
            clusters,
            members,
            pods: follow(
                watch(client, namespace, ours.clone()),
                slim_pod,
                of_label::<Pod>,
                &mut triggers,
            ),
            claims: follow(
                watch(client, namespace, ours.clone()),
                |_| (),
                of_label::<PersistentVolumeClaim>,
                &mut triggers,
            ),
            budgets: follow(
                watch(client, namespace, ours.clone()),
                |_| (),
                of_label::<PodDisruptionBudget>,
                &mut triggers,
            ),
            services: follow(
                watch(client, namespace, ours),
                // Only the Service's resource version is used.
                |service: &mut Service| {
                    service.spec = None;
                    service.status = None;
                },
                of_label::<Service>,
                &mut triggers,
            )
            .store,
            operators: namespace.is_none().then(|| {
                let name = format!("metadata.name={NAMESPACE_LEASE}");
                follow(
                    watch::<Lease>(client, None, watcher::Config::default().fields(&name)),
                    |_| (),
                    // Renewals are no reason to reconcile.
                    |_| None,
                    &mut triggers,
                )
                .store
            }),
        };
        (caches, triggers)
    }

    /// Waits until every cache has been filled once, except that of the leases: without them every
    /// namespace is reconciled.
    pub(crate) async fn filled(&self) {
        filled(&self.clusters).await;
        filled(&self.members.store).await;
        filled(&self.pods.store).await;
        filled(&self.claims.store).await;
        filled(&self.budgets.store).await;
        filled(&self.services).await;
    }
}

/// Waits until a cache has been filled once. It polls, because of all tasks that wait for a store,
/// kube wakes only the last one.
pub(crate) async fn filled<K: Resource<DynamicType = ()> + Clone>(store: &Store<K>) {
    // The writer of a store is dropped only when its controller ends.
    while store.wait_until_ready().now_or_never().is_none() {
        tokio::time::sleep(FILLED_POLL).await;
    }
}

/// Keeps the parts of a Pod's spec that the observation reads: the node, the containers, and the sizes of
/// ephemeral volumes. The rest is in the member's object.
fn slim_pod(pod: &mut Pod) {
    let slim = |containers: &[Container]| -> Vec<Container> {
        let slim = containers.iter().map(|container| Container {
            name: container.name.clone(),
            image: container.image.clone(),
            restart_policy: container.restart_policy.clone(),
            ..Container::default()
        });
        slim.collect()
    };
    if let Some(spec) = &mut pod.spec {
        if let Some(volumes) = &mut spec.volumes {
            volumes.retain(|volume| volume.empty_dir.is_some());
            volumes.shrink_to_fit();
        }
        *spec = PodSpec {
            node_name: spec.node_name.take(),
            volumes: spec.volumes.take(),
            containers: slim(&spec.containers),
            init_containers: spec.init_containers.as_deref().map(slim),
            ..PodSpec::default()
        };
    }
}

/// The cluster that an object's label names.
pub(crate) fn of_label<K: Resource>(object: &K) -> Option<ObjectRef<QuorateCluster>> {
    let cluster = object.meta().labels.as_ref()?.get(CLUSTER_LABEL)?;
    let namespace = object.meta().namespace.clone().unwrap_or_default();
    Some(ObjectRef::new(cluster).within(&namespace))
}

fn follow<K>(
    events: impl Stream<Item = watcher::Result<watcher::Event<K>>> + Send + 'static,
    slim: fn(&mut K),
    cluster_of: ClusterOf<K>,
    triggers: &mut Triggers,
) -> ByCluster<K>
where
    K: Resource<DynamicType = ()> + Clone + Debug + Send + Sync + 'static,
{
    let (cache, changes) = cached(events.modify(slim), cluster_of);
    let clusters = changes.filter_map(move |object| futures::future::ready(cluster_of(&object)));
    triggers.push(clusters.boxed());
    cache
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn all_tasks_that_wait_for_a_cache_continue_when_it_is_filled() {
        let (store, mut writer) = kube::runtime::reflector::store::<Pod>();
        let waiting =
            [store.clone(), store].map(|store| tokio::spawn(async move { filled(&store).await }));
        tokio::task::yield_now().await;
        assert!(!waiting.iter().any(tokio::task::JoinHandle::is_finished));
        writer.apply_watcher_event(&watcher::Event::InitDone);
        let all = tokio::time::timeout(Duration::from_secs(10), futures::future::join_all(waiting));
        all.await.expect("no task waits on");
    }

    #[tokio::test]
    async fn the_objects_of_a_list_are_reported_when_the_cache_has_them() {
        use watcher::Event::{Init, InitApply, InitDone};
        let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "a"}})).expect("a Pod");
        let events = futures::stream::iter([Init, InitApply(pod), InitDone].map(Ok));
        let (cache, mut changes) = cached(events, of_label);
        let changed = changes.next().await.expect("a change");
        assert_eq!(cache.store.state(), [changed]);
    }

    #[test]
    fn a_cached_pod_has_its_sidecars_and_the_size_of_its_memory() {
        let always = json!([{"name": "second", "restartPolicy": "Always"}]);
        for sidecars in [
            json!({"containers": [{"name": "quorate"}, {"name": "second"}]}),
            json!({"containers": [{"name": "quorate"}], "initContainers": always}),
        ] {
            let mut pod = json!({"spec": sidecars});
            pod["spec"]["volumes"] = json!([{"name": "data", "emptyDir": {"sizeLimit": "1Ki"}}]);
            let mut pod: Pod = serde_json::from_value(pod).expect("a Pod");
            slim_pod(&mut pod);
            let facts = crate::observe::pod_facts::pod_facts(&pod, None, 0);
            assert_eq!(facts.unready_sidecar.as_deref(), Some("second"));
            assert_eq!(crate::cluster::volume_size::limit(&pod), Some(1024));
        }
    }
}
