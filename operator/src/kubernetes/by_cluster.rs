//! An index of a cache by cluster, so that a reconcile does not visit the objects of other clusters.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use crd::QuorateCluster;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::watcher::Event;
use kube::{Resource, ResourceExt as _};
use parking_lot::Mutex;

pub(crate) type ClusterOf<K> = fn(&K) -> Option<ObjectRef<QuorateCluster>>;

#[derive(Clone)]
pub(crate) struct ByCluster<K: Resource<DynamicType = ()> + 'static> {
    pub store: Store<K>,
    cluster_of: ClusterOf<K>,
    /// It may also have names of objects that are not in the store yet, or that now belong to another
    /// cluster.
    names: Arc<Mutex<HashMap<ObjectRef<QuorateCluster>, BTreeSet<String>>>>,
}

impl<K: Resource<DynamicType = ()> + Clone + 'static> ByCluster<K> {
    pub(crate) fn new(store: Store<K>, cluster_of: ClusterOf<K>) -> Self {
        ByCluster { store, cluster_of, names: Arc::default() }
    }

    /// The objects of a cluster, sorted by name.
    pub(crate) fn of(&self, cluster: &ObjectRef<QuorateCluster>) -> Vec<Arc<K>> {
        let names = self.names.lock().get(cluster).cloned().unwrap_or_default();
        let namespace = cluster.namespace.as_deref().unwrap_or_default();
        let get = |name: &String| self.store.get(&ObjectRef::new(name).within(namespace));
        let is_its = |object: &Arc<K>| (self.cluster_of)(object).as_ref() == Some(cluster);
        names.iter().filter_map(get).filter(is_its).collect()
    }

    /// To be called with each event, after the store has it.
    pub(crate) fn update(&self, event: &Event<K>) {
        let mut names = self.names.lock();
        let add = |names: &mut HashMap<_, BTreeSet<_>>, object: &K| {
            if let Some(cluster) = (self.cluster_of)(object) {
                names.entry(cluster).or_default().insert(object.name_any());
            }
        };
        match event {
            Event::Apply(object) | Event::InitApply(object) => add(&mut names, object),
            Event::Delete(object) => {
                if let Some(cluster) = (self.cluster_of)(object)
                    && let Some(own) = names.get_mut(&cluster)
                    && own.remove(&object.name_any())
                    && own.is_empty()
                {
                    names.remove(&cluster);
                }
            }
            Event::Init => {}
            // Deletions before a new list have no events.
            Event::InitDone => {
                names.clear();
                for object in self.store.state() {
                    add(&mut names, &object);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use kube::runtime::reflector;
    use serde_json::json;

    use super::*;
    use crate::kubernetes::caches::of_label;

    #[test]
    fn the_index_follows_labels_deletions_and_lists() {
        let pod = |namespace: &str, name: &str, cluster: &str| -> Pod {
            let labels = json!({manifests::CLUSTER_LABEL: cluster});
            let metadata = json!({"namespace": namespace, "name": name, "labels": labels});
            serde_json::from_value(json!({"metadata": metadata})).unwrap()
        };
        let (store, mut writer) = reflector::store::<Pod>();
        let pods = ByCluster::new(store, of_label);
        for (event, expected) in [
            (Event::Apply(pod("n", "1", "a")), "1"),
            (Event::Apply(pod("n", "0", "a")), "01"),
            (Event::Apply(pod("other", "2", "a")), "01"),
            (Event::Apply(pod("n", "1", "b")), "0"),
            (Event::Delete(pod("n", "0", "a")), ""),
            (Event::Apply(pod("n", "3", "a")), "3"),
            (Event::Init, "3"),
            (Event::InitApply(pod("n", "4", "a")), "3"),
            (Event::InitDone, "4"),
            (Event::Delete(pod("n", "4", "a")), ""),
        ] {
            writer.apply_watcher_event(&event);
            pods.update(&event);
            let found = pods.of(&ObjectRef::new("a").within("n"));
            let names: String = found.iter().map(|pod| pod.name_any()).collect();
            assert_eq!(names, expected, "after {event:?}");
        }
        assert!(pods.names.lock().is_empty());
    }
}
