//! The claims and Pods of one namespace, as one check sees them.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;

#[derive(Default)]
pub(super) struct Objects {
    pub claims: Vec<Arc<PersistentVolumeClaim>>,
    pub pods: Vec<Arc<Pod>>,
}

impl Objects {
    pub(super) fn by_namespace(
        claims: Vec<Arc<PersistentVolumeClaim>>,
        pods: Vec<Arc<Pod>>,
    ) -> BTreeMap<String, Self> {
        let mut namespaces = BTreeMap::<String, Self>::new();
        for claim in claims {
            namespaces.entry(claim.namespace().unwrap_or_default()).or_default().claims.push(claim);
        }
        for pod in pods {
            namespaces.entry(pod.namespace().unwrap_or_default()).or_default().pods.push(pod);
        }
        namespaces
    }

    pub(super) fn uids(&self) -> impl Iterator<Item = String> {
        let claims = self.claims.iter().filter_map(|claim| claim.uid());
        claims.chain(self.pods.iter().filter_map(|pod| pod.uid()))
    }
}
