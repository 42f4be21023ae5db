//! The metrics of a cluster, which follow from its status.

use crd::{ConditionType, QuorateClusterStatus};

use crate::context::Scope;
use crate::metrics::ClusterGauges;

/// Sets the metrics of the cluster.
pub(crate) fn update_metrics(scope: &Scope<'_>, status: &QuorateClusterStatus) {
    let mut gauges = gauges(status);
    scope.with_cache(|cache| {
        if let Some(certificates) = &cache.certificates {
            gauges.certificates.clone_from(&certificates.validities);
        }
    });
    let namespace = scope.namespace();
    let metrics = &scope.context.http_state.metrics;
    metrics.cluster(namespace, &scope.key.name, gauges);
}

pub(crate) fn gauges(status: &QuorateClusterStatus) -> ClusterGauges {
    let quorum = status.quorum.as_ref();
    let number = |stored: i32| usize::try_from(stored).unwrap_or_default();
    // This condition is present only while it is true.
    let mut conditions = status.conditions.iter();
    let stalled = conditions.find(|condition| condition.type_ == ConditionType::Stalled.as_str());
    ClusterGauges {
        voters: quorum.map_or(0, |quorum| number(quorum.voters)),
        healthy_voters: quorum.map_or(0, |quorum| number(quorum.healthy_voters)),
        ready: crd::is_true(&status.conditions, ConditionType::Ready),
        available: crd::is_true(&status.conditions, ConditionType::Available),
        blocked: status.blocked.as_ref().map(|blocked| blocked.reason.clone()),
        stalled: stalled.map(|condition| condition.reason.clone()),
        certificates: Vec::new(),
    }
}
