//! What a cluster's spec and annotations ask of the planner.

use crd::{APPROVE_ANNOTATION, QuorateCluster, RECOVER_FROM_ANNOTATION, Spread, Transport};
use kube::ResourceExt as _;
use planner::{ClusterId, DesiredState, Domain, RecoverOrder};

use crate::cluster::objects::ClusterObjects;
use crate::cluster::{records, volume_size};

pub(super) fn desired_state(
    objects: &ClusterObjects,
    transport: Transport,
) -> Result<DesiredState, records::Error> {
    let cluster = objects.cluster.as_ref();
    let spec = &cluster.spec;
    let order = cluster.annotations().get(RECOVER_FROM_ANNOTATION);
    Ok(DesiredState {
        generation: cluster.metadata.generation.unwrap_or_default(),
        cluster: cluster.name_any(),
        uid: cluster.uid().unwrap_or_default(),
        replicas: u32::try_from(spec.replicas).unwrap_or_default(),
        version: records::version("spec.version", &spec.version)?,
        revision: manifests::revision(&manifests::template(cluster, transport)),
        halts_after_first: spec.rollout.as_ref().is_some_and(|rollout| rollout.halt_after_first),
        approved_revision: cluster
            .annotations()
            .get(APPROVE_ANNOTATION)
            .map(|revision| revision.trim().to_owned()),
        spread: spec.placement.as_ref().and_then(|placement| placement.spread).map(|spread| {
            match spread {
                Spread::Nodes => Domain::Node,
                Spread::Zones => Domain::Zone,
            }
        }),
        paused: spec.paused,
        deletion_requested: cluster.metadata.deletion_timestamp.is_some(),
        orphans: objects.is_orphaning(),
        deletion_protection: spec.deletion_protection,
        retention: match spec.storage.retention {
            crd::Retention::Retain => planner::Retention::Retain,
            crd::Retention::Delete => planner::Retention::Delete,
        },
        storage: volume_size::desired(&spec.storage),
        adopt: spec.bootstrap.adopt,
        restores: spec.bootstrap.restore_from.is_some(),
        recover: order.and_then(|order| recover_order(order)),
        recover_malformed: order.filter(|order| recover_order(order).is_none()).cloned(),
    })
}

/// `<cluster ID>/<member name>`, optionally followed by `/others-are-gone`.
fn recover_order(text: &str) -> Option<RecoverOrder> {
    let mut parts = text.split('/');
    let cluster_id = u64::from_str_radix(parts.next()?.trim(), 16).ok()?;
    let survivor = parts.next()?.trim().to_owned();
    let others_are_gone = match parts.next().map(str::trim) {
        None => false,
        Some("others-are-gone") => true,
        Some(_) => return None,
    };
    (parts.next().is_none() && !survivor.is_empty()).then(|| RecoverOrder {
        id: text.to_owned(),
        cluster_id: ClusterId(cluster_id),
        survivor,
        others_are_gone,
    })
}

pub(crate) fn policy(cluster: &QuorateCluster) -> planner::Policy {
    let spec = &cluster.spec;
    let defaults = planner::Policy::default();
    let membership = &spec.membership;
    // A single member cannot restart without an outage (docs/decisions/0019). The recorded target
    // counts, so that a restart that has begun is completed if the spec changes.
    let target = cluster.status.as_ref().and_then(|status| status.target.as_ref());
    let is_single = target.map_or(spec.replicas, |target| target.replicas) == 1;
    // Without a volume claim, its eviction would lose all data.
    let may_evict = is_single && !spec.storage.kind.is_ephemeral();
    let evictions = spec.pod_disruption_budget.without_tolerance;
    let calm_ms = u64::try_from(membership.min_healthy_seconds).unwrap_or_default() * 1000;
    planner::Policy {
        allow_even_replicas: membership.allow_even_replicas,
        // A longer time would report healthy voters as unhealthy, and hold up the repair of others.
        min_healthy_ms: calm_ms.min(defaults.min_healthy_ms),
        calm_ms,
        remove_first: membership.remove_first,
        // The API server's validation accepts no other values.
        operation_timeout_ms: membership
            .operation_timeout
            .as_ms()
            .unwrap_or(defaults.operation_timeout_ms),
        replace_failed_after_ms: match membership.replace_failed_after.as_ms() {
            Ok(0) => None,
            Ok(ms) => Some(ms),
            Err(_) => defaults.replace_failed_after_ms,
        },
        replacements_per_hour_max: u32::try_from(membership.max_replacements_per_hour)
            .unwrap_or_default(),
        accept_outage: membership.accept_outage.unwrap_or(is_single),
        budget: spec.pod_disruption_budget.enabled,
        evict_with_outage: evictions.map_or(may_evict, |set| set == crd::WithoutTolerance::Allow),
        guard_local_voter: may_evict && evictions.is_none(),
        ..defaults
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn by_default_only_a_single_member_with_a_claim_is_evicted_with_an_outage() {
        let may_evict = |replicas: u32, storage| {
            let spec = json!({"replicas": replicas, "version": "0.1.0", "storage": storage});
            let spec = serde_json::from_value(spec).expect("a spec");
            policy(&QuorateCluster::new("a", spec)).evict_with_outage
        };
        assert!(may_evict(1, json!({"size": "1Gi"})));
        assert!(!may_evict(2, json!({"size": "1Gi"})));
        assert!(!may_evict(1, json!({"size": "1Gi", "type": "EmptyDir"})));
    }

    #[test]
    fn an_order_to_recover_names_cluster_and_survivor() {
        let order = recover_order("00000000000000ab/a-2/others-are-gone").expect("an order");
        assert_eq!(order.cluster_id, ClusterId(0xab));
        assert_eq!(order.survivor, "a-2");
        assert!(order.others_are_gone);
        assert!(recover_order("ab/a-2").is_some_and(|order| !order.others_are_gone));
        for wrong in ["", "a-2", "xyz/a-2", "ab/", "ab/a-2/really", "ab/a-2/others-are-gone/x"] {
            assert_eq!(recover_order(wrong), None, "{wrong}");
        }
    }
}
