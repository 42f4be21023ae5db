//! The rules by which the scheduler spreads the Pods of a cluster over nodes and zones.

use crd::{OperationKind, PodTemplate, QuorateCluster};
use k8s_openapi::api::core::v1::{
    Affinity, Pod, PodAffinityTerm, PodAntiAffinity, TopologySpreadConstraint,
    WeightedPodAffinityTerm,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use kube::ResourceExt as _;

use crate::names::{MEMBER_LABEL, selector};

/// The label of a Node with its host name.
pub const NODE_TOPOLOGY: &str = "kubernetes.io/hostname";

/// The label of a Node with its zone.
pub const ZONE_TOPOLOGY: &str = "topology.kubernetes.io/zone";

/// More nodes or zones than any Kubernetes has. With fewer domains than `minDomains`, the scheduler
/// takes the emptiest to have no Pod, which turns `maxSkew` into a limit for each domain.
const DOMAINS_NEVER_REACHED: i32 = 1_000_000;

/// Lets the Pod run only in a node or zone that then has at most this many members.
///
/// A required anti-affinity would also bind every later Pod for as long as this one runs, and could
/// not allow two voters in a zone. A requirement of the user for the same topology stays as it is,
/// because Kubernetes accepts only one.
pub fn limit_members(pod: &mut Pod, cluster: &QuorateCluster, topology: &str, members_max: usize) {
    let constraints =
        pod.spec.get_or_insert_default().topology_spread_constraints.get_or_insert_default();
    let required = TopologySpreadConstraint {
        max_skew: i32::try_from(members_max).unwrap_or(i32::MAX),
        min_domains: Some(DOMAINS_NEVER_REACHED),
        topology_key: topology.to_owned(),
        when_unsatisfiable: "DoNotSchedule".to_owned(),
        label_selector: Some(remaining_members(cluster)),
        ..TopologySpreadConstraint::default()
    };
    let is_rival = |other: &TopologySpreadConstraint| {
        other.topology_key == topology && other.when_unsatisfiable == required.when_unsatisfiable
    };
    if !constraints.iter().any(is_rival) {
        constraints.push(required);
    }
}

/// The user's affinity. One that only selects a pool of nodes must not put all members on one of them,
/// so the default stays unless the user sets `podAntiAffinity`.
pub(crate) fn affinity(cluster: &QuorateCluster, overrides: &PodTemplate) -> Affinity {
    let mut affinity = overrides.affinity.clone().unwrap_or_default();
    affinity.pod_anti_affinity.get_or_insert_with(|| node_anti_affinity(cluster));
    affinity
}

/// Members prefer nodes without another member. This is no requirement, so that a single node
/// suffices. The node of a member that is being replaced is the second choice: its disk may be the
/// reason.
fn node_anti_affinity(cluster: &QuorateCluster) -> PodAntiAffinity {
    let avoid = |weight, members| WeightedPodAffinityTerm {
        weight,
        pod_affinity_term: PodAffinityTerm {
            topology_key: NODE_TOPOLOGY.to_owned(),
            label_selector: Some(members),
            ..PodAffinityTerm::default()
        },
    };
    let mut terms = vec![avoid(100, remaining_members(cluster))];
    terms.extend(replaced(cluster).map(|_| avoid(10, members(cluster, "In"))));
    PodAntiAffinity {
        preferred_during_scheduling_ignored_during_execution: Some(terms),
        ..PodAntiAffinity::default()
    }
}

/// Members prefer to spread over zones; this is no requirement either.
pub(crate) fn zone_spread(cluster: &QuorateCluster) -> TopologySpreadConstraint {
    TopologySpreadConstraint {
        max_skew: 1,
        topology_key: ZONE_TOPOLOGY.to_owned(),
        when_unsatisfiable: "ScheduleAnyway".to_owned(),
        label_selector: Some(remaining_members(cluster)),
        ..TopologySpreadConstraint::default()
    }
}

/// Selects all members except for the one that is being replaced, whose Pod runs until the new
/// member is promoted. If it counted, every node would have a member, and the new member could be
/// placed next to a remaining one, although the old member's node becomes free.
fn remaining_members(cluster: &QuorateCluster) -> LabelSelector {
    members(cluster, "NotIn")
}

/// The members that are, or are not, the one that is being replaced.
fn members(cluster: &QuorateCluster, operator: &str) -> LabelSelector {
    LabelSelector {
        match_labels: Some(selector(&cluster.name_any())),
        match_expressions: replaced(cluster).map(|member| {
            vec![LabelSelectorRequirement {
                key: MEMBER_LABEL.to_owned(),
                operator: operator.to_owned(),
                values: Some(vec![member.clone()]),
            }]
        }),
    }
}

fn replaced(cluster: &QuorateCluster) -> Option<&String> {
    let operation = cluster.status.as_ref()?.operation.as_ref()?;
    operation.member.as_ref().filter(|_| operation.kind == OperationKind::ReplaceMember)
}
