//! The Events of a cluster.
//!
//! An Event is published for each new reason in the status, so it is published once, also when the
//! operator is restarted in between.

use std::collections::BTreeSet;

use crd::{ConditionType, QuorateClusterStatus};
use kube::runtime::events::EventType;
use planner::{Plan, WaitingOn};

use crate::status::REFUSED;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClusterEvent {
    pub kind: EventType,
    pub reason: String,
    pub note: String,
    /// the operator's action, or `Wait`
    pub action: String,
}

/// Events for the differences between two statuses.
pub(crate) fn new_events(
    old: &QuorateClusterStatus,
    new: &QuorateClusterStatus,
    plan: Option<&Plan>,
) -> Vec<ClusterEvent> {
    let known: BTreeSet<(&str, Option<&str>)> = old
        .waiting
        .iter()
        .map(|one| (one.reason.as_str(), one.member.as_deref()))
        .collect();
    let serious: BTreeSet<&str> = plan
        .iter()
        .flat_map(|plan| &plan.waiting)
        .filter(|one| one.warns())
        .map(WaitingOn::reason)
        .chain([REFUSED])
        .collect();
    let mut events: Vec<ClusterEvent> = new
        .waiting
        .iter()
        .filter(|one| !known.contains(&(one.reason.as_str(), one.member.as_deref())))
        .map(|one| ClusterEvent {
            kind: if serious.contains(one.reason.as_str()) {
                EventType::Warning
            } else {
                EventType::Normal
            },
            reason: one.reason.clone(),
            note: one.message.clone(),
            action: "Wait".to_owned(),
        })
        .collect();
    if let Some(operation) = new
        .operation
        .as_ref()
        .filter(|_| new.operation != old.operation)
    {
        let what = plan
            .and_then(|plan| plan.summary.operation.as_ref())
            .map(|operation| operation.kind.to_string())
            .unwrap_or_default();
        events.push(ClusterEvent {
            kind: EventType::Normal,
            reason: format!("{:?}", operation.kind),
            note: format!("operation {}: {what}", operation.id),
            action: "Begin".to_owned(),
        });
    }
    let cancelled = plan.and_then(|plan| plan.summary.cancelled.as_ref());
    if let (Some(operation), Some(how)) = (&old.operation, cancelled) {
        // A user has requested the recovery.
        let recovers = operation.kind == crd::OperationKind::RecoverQuorum;
        events.push(ClusterEvent {
            kind: if recovers {
                EventType::Warning
            } else {
                EventType::Normal
            },
            reason: format!("{:?}", operation.kind),
            note: format!("operation {}: {how}", operation.id),
            action: "End".to_owned(),
        });
    }
    if let Some(restored) = new
        .restored
        .as_ref()
        .filter(|_| new.restored != old.restored)
    {
        events.push(ClusterEvent {
            kind: EventType::Normal,
            reason: "Restored".to_owned(),
            note: restored.to_string(),
            action: "Reconcile".to_owned(),
        });
    }
    events.extend(crate::ensure::certificates::authority_event(old, new));
    let ready =
        |status: &QuorateClusterStatus| crd::is_true(&status.conditions, ConditionType::Ready);
    if ready(new) && !ready(old) {
        events.push(ClusterEvent {
            kind: EventType::Normal,
            reason: "Ready".to_owned(),
            note: new
                .conditions
                .iter()
                .find(|one| one.type_ == ConditionType::Ready.as_str())
                .map(|one| one.message.clone())
                .unwrap_or_default(),
            action: "Reconcile".to_owned(),
        });
    }
    events
}
