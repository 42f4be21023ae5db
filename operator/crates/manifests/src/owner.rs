//! Owner references, for the garbage collector.
//!
//! None sets `blockOwnerDeletion`: finalizers keep an owner for as long as it is needed, and with
//! the admission plugin `OwnerReferencesPermissionEnforcement` (OpenShift) the field requires a
//! permission on `*/finalizers`.

use crd::{QuorateCluster, QuorateMember};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::Resource;

/// The cluster as the owner. Empty if the cluster has no UID yet.
pub fn owned_by_cluster(cluster: &QuorateCluster) -> Vec<OwnerReference> {
    cluster.controller_owner_ref(&()).into_iter().collect()
}

/// The member as the owner. Empty if the member's object has no UID yet.
pub fn owned_by_member(member: &QuorateMember) -> Vec<OwnerReference> {
    member.controller_owner_ref(&()).into_iter().collect()
}
