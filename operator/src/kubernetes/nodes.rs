//! A cache of the Nodes, with only their zone and whether they are leaving.
//!
//! It triggers no reconcile: every cluster is reconciled within 15 seconds, and an eviction triggers
//! one at once. Reconciles do not wait until it is filled, so that an operator without the permission
//! for this watch still repairs its clusters.

use futures::{Stream, StreamExt as _};
use k8s_openapi::api::core::v1::{Node, NodeSpec};
use kube::api::ObjectMeta;
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Client, ResourceExt as _};
use manifests::ZONE_TOPOLOGY;

/// The taints with which the cluster autoscaler and Karpenter mark a node that they remove.
const REMOVAL_TAINTS: [&str; 3] =
    ["ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted", "karpenter.sh/disruption"];

/// A Node has some ten kB, mostly its list of images.
const PAGE_NODES: u32 = 100;

/// Why a node accepts no Pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Leaving {
    Cordoned,
    Removed,
}

#[derive(Clone)]
pub(crate) struct NodeCache(Store<Node>);

impl NodeCache {
    /// The cache fills while the stream is read.
    pub(crate) fn watch(client: &Client) -> (Self, impl Stream<Item = ()> + Send + use<>) {
        let (reader, writer) = reflector::store();
        let config = watcher::Config::default().page_size(PAGE_NODES);
        let events = watcher(Api::<Node>::all(client.clone()), config).modify(slim);
        let mut has_warned = false;
        let work = events.default_backoff().reflect(writer).map(move |event| match event {
            // Without the permission, every attempt fails.
            Err(error) if !std::mem::replace(&mut has_warned, true) => tracing::warn!(
                %error,
                "cannot watch the nodes, so zones and cordons are not known; if the permission \
                 is missing, set rbac.clusterReads in the operator's chart"
            ),
            Ok(watcher::Event::InitDone) => has_warned = false,
            _ => {}
        });
        (Self(reader), work)
    }

    /// The zone of a node and why it is leaving; `None` if the node is not known.
    pub(crate) fn get(&self, name: &str) -> Option<(Option<String>, Option<Leaving>)> {
        let node = self.0.get(&ObjectRef::new(name))?;
        Some((node.labels().get(ZONE_TOPOLOGY).cloned(), leaving(&node)))
    }
}

/// `None` for a node that stays.
pub(crate) fn leaving(node: &Node) -> Option<Leaving> {
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    if node.metadata.deletion_timestamp.is_some()
        || taints.any(|taint| REMOVAL_TAINTS.contains(&taint.key.as_str()))
    {
        return Some(Leaving::Removed);
    }
    node.spec.as_ref()?.unschedulable?.then_some(Leaving::Cordoned)
}

fn slim(node: &mut Node) {
    let Node { metadata, spec, .. } = std::mem::take(node);
    let zone = metadata.labels.and_then(|mut labels| labels.remove_entry(ZONE_TOPOLOGY));
    node.metadata = ObjectMeta {
        name: metadata.name,
        resource_version: metadata.resource_version,
        deletion_timestamp: metadata.deletion_timestamp,
        labels: zone.map(|zone| [zone].into()),
        ..ObjectMeta::default()
    };
    node.spec = spec.map(|spec| NodeSpec {
        unschedulable: spec.unschedulable,
        taints: spec.taints,
        ..NodeSpec::default()
    });
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_cached_node_shows_its_zone_and_why_it_leaves() {
        let taint = |key: &str| json!({"taints": [{"key": key, "effect": "NoSchedule"}]});
        for (spec, expected) in [
            (json!({}), None),
            (json!({"unschedulable": false}), None),
            (taint("node.kubernetes.io/not-ready"), None),
            (taint("DeletionCandidateOfClusterAutoscaler"), None),
            (json!({"unschedulable": true}), Some(Leaving::Cordoned)),
            (taint("ToBeDeletedByClusterAutoscaler"), Some(Leaving::Removed)),
            (taint("karpenter.sh/disrupted"), Some(Leaving::Removed)),
        ] {
            let metadata = json!({"name": "n", "labels": {ZONE_TOPOLOGY: "b", "pool": "x"}});
            let mut node =
                serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap();
            slim(&mut node);
            assert_eq!(leaving(&node), expected, "{spec}");
            assert_eq!(node.labels(), &[(ZONE_TOPOLOGY.to_owned(), "b".to_owned())].into());
        }
    }
}
