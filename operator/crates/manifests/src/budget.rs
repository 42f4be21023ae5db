//! The PodDisruptionBudget of the voters.

use crd::QuorateCluster;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;

use crate::names::{budget_name, cluster_labels, voters};
use crate::owner::owned_by_cluster;

/// Evictions leave at least `min_available` voters.
///
/// The value is an integer: a percentage or `maxUnavailable` requires an owner with a scale and
/// applies to the existing Pods, so it would allow more and more evictions as members disappear.
/// Learners are not counted: they do not contribute to the quorum.
pub fn budget(cluster: &QuorateCluster, min_available: u32) -> PodDisruptionBudget {
    let name = cluster.name_any();
    PodDisruptionBudget {
        metadata: ObjectMeta {
            name: Some(budget_name(&name)),
            namespace: cluster.namespace(),
            labels: Some(cluster_labels(&name)),
            owner_references: Some(owned_by_cluster(cluster)),
            ..ObjectMeta::default()
        },
        spec: Some(PodDisruptionBudgetSpec {
            min_available: Some(IntOrString::Int(i32::try_from(min_available).unwrap_or(i32::MAX))),
            selector: Some(LabelSelector {
                match_labels: Some(voters(&name)),
                ..LabelSelector::default()
            }),
            // An unready voter may be catching up with the only copy of some entries, so it is
            // counted like the others.
            unhealthy_pod_eviction_policy: Some("IfHealthyBudget".to_owned()),
            ..PodDisruptionBudgetSpec::default()
        }),
        ..PodDisruptionBudget::default()
    }
}
