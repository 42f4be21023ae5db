//! Turns a watch into a cache and a stream of changes, from which the reconciles are triggered.

use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;

use crd::QuorateCluster;
use futures::stream::{BoxStream, SelectAll};
use futures::{Stream, StreamExt as _};
use kube::Resource;
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::{WatchStreamExt as _, watcher};

use super::by_cluster::{ByCluster, ClusterOf};

/// The clusters to reconcile, one item per event of a watch.
pub(crate) type Triggers = SelectAll<BoxStream<'static, ObjectRef<QuorateCluster>>>;

/// A cache, and its changed objects. The objects of a list follow when the cache has all of them, since
/// it gets none before the last page.
pub(crate) fn cached<K>(
    events: impl Stream<Item = watcher::Result<watcher::Event<K>>> + Send + 'static,
    cluster_of: ClusterOf<K>,
) -> (ByCluster<K>, BoxStream<'static, Arc<K>>)
where
    K: Resource<DynamicType = ()> + Clone + Debug + Send + Sync + 'static,
{
    let (reader, writer) = reflector::store::<K>();
    let cache = ByCluster::new(reader, cluster_of);
    let index = cache.clone();
    let events = events.default_backoff().reflect(writer);
    let changes = events.flat_map(move |event| {
        event.iter().for_each(|event| index.update(event));
        futures::stream::iter(match event {
            Ok(watcher::Event::Apply(object) | watcher::Event::Delete(object)) => {
                vec![Arc::new(object)]
            }
            Ok(watcher::Event::InitDone) => index.store.state(),
            Ok(_) => Vec::new(),
            Err(error) => {
                tracing::warn!(kind = %K::kind(&()), %error, "the watch was interrupted");
                Vec::new()
            }
        })
    });
    (cache, changes.boxed())
}

/// All objects of a store for which `passes` returns true.
pub(crate) fn matching<K>(store: &Store<K>, passes: impl Fn(&K) -> bool) -> Vec<Arc<K>>
where
    K: Resource<DynamicType = ()> + Clone + 'static,
    K::DynamicType: Hash + Eq,
{
    store.state().into_iter().filter(|object| passes(object)).collect()
}
