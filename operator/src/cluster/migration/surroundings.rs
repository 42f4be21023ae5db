//! The objects around a source, which show how its clients reach it and who manages it.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;

use crate::cluster::objects::ClusterObjects;

/// They are read only before a migration begins, and are empty otherwise.
#[derive(Debug, Clone, Default)]
pub(crate) struct Surroundings {
    /// all of the namespace
    pub services: Vec<Service>,
    /// the first Pod of the source's StatefulSet
    pub pod: Option<Pod>,
    /// the Secrets that the spec names, each after its field
    pub secrets: Vec<(&'static str, ObjectMeta)>,
    /// why some of them could not be read
    pub errors: Vec<String>,
}

impl ClusterObjects {
    /// The labels of the source's Pods, as far as they are known.
    pub(crate) fn source_labels(&self) -> BTreeMap<String, String> {
        if let Some(pod) = &self.migration.surroundings.pod {
            return pod.labels().clone();
        }
        if let Some(Ok(Some(set))) = &self.migration.stateful_set {
            return set.labels.clone();
        }
        let services = self.migration.services.iter();
        let mut services = services.filter_map(|(_, service)| service.as_ref().ok()?.as_ref());
        services.next().map(manifests::migration::former_selector).unwrap_or_default()
    }
}
