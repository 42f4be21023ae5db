//! The Events of a cluster.
//!
//! An Event is published for each new reason in the status, so it is published once, also when the
//! operator is restarted in between.

use std::collections::BTreeSet;

use crd::{ConditionType, QuorateClusterStatus};
use kube::Resource as _;
use kube::runtime::events::{Event, EventType};
use planner::{Plan, WaitingOn};

use super::waiting::REFUSED;
use crate::cluster::objects::ClusterObjects;
use crate::context::Scope;
use crate::error::{api_error, within};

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
    let known: BTreeSet<(&str, Option<&str>)> =
        old.waiting.iter().map(|wait| (wait.reason.as_str(), wait.member.as_deref())).collect();
    let serious: BTreeSet<&str> = plan
        .iter()
        .flat_map(|plan| &plan.waiting)
        .filter(|wait| wait.warns())
        .map(WaitingOn::reason)
        .chain([REFUSED, crd::Reason::TokenKeyChanged.as_str()])
        .collect();
    let mut events: Vec<ClusterEvent> = new
        .waiting
        .iter()
        .filter(|wait| !known.contains(&(wait.reason.as_str(), wait.member.as_deref())))
        .map(|wait| ClusterEvent {
            kind: if serious.contains(wait.reason.as_str()) {
                EventType::Warning
            } else {
                EventType::Normal
            },
            reason: wait.reason.clone(),
            note: wait.message.clone(),
            action: "Wait".to_owned(),
        })
        .collect();
    if let Some(operation) = new.operation.as_ref().filter(|_| new.operation != old.operation) {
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
            kind: if recovers { EventType::Warning } else { EventType::Normal },
            reason: format!("{:?}", operation.kind),
            note: format!("operation {}: {how}", operation.id),
            action: "End".to_owned(),
        });
    }
    if let Some(restored) = new.restored.as_ref().filter(|_| new.restored != old.restored) {
        events.push(ClusterEvent {
            kind: EventType::Normal,
            reason: "Restored".to_owned(),
            note: restored.to_string(),
            action: "Reconcile".to_owned(),
        });
    }
    events.extend(authority_event(old, new));
    let ready =
        |status: &QuorateClusterStatus| crd::is_true(&status.conditions, ConditionType::Ready);
    if ready(new) && !ready(old) {
        events.push(ClusterEvent {
            kind: EventType::Normal,
            reason: "Ready".to_owned(),
            note: new
                .conditions
                .iter()
                .find(|condition| condition.type_ == ConditionType::Ready.as_str())
                .map(|condition| condition.message.clone())
                .unwrap_or_default(),
            action: "Reconcile".to_owned(),
        });
    }
    events
}

/// An Event that cannot be stored stops nothing.
pub(crate) async fn publish(scope: &Scope<'_>, objects: &ClusterObjects, event: ClusterEvent) {
    let event = Event {
        type_: event.kind,
        reason: event.reason,
        note: Some(event.note),
        action: event.action,
        secondary: None,
    };
    let about = objects.cluster.object_ref(&());
    let publish = async {
        scope.context.recorder.publish(&event, &about).await.map_err(api_error("store an event"))
    };
    if let Err(error) = within("storing an event", publish).await {
        tracing::warn!(cluster = %scope.key, %error, "cannot store an Event");
    }
}

/// The Event for a new date by which clients need a restart.
fn authority_event(old: &QuorateClusterStatus, new: &QuorateClusterStatus) -> Option<ClusterEvent> {
    let new = new.tls.as_ref()?;
    let known = old.tls.as_ref().map(|old| &old.restart_clients_by);
    let is_new = new.restart_clients_by.is_some() && known != Some(&new.restart_clients_by);
    is_new.then(|| ClusterEvent {
        kind: EventType::Normal,
        reason: "AuthorityChanged".to_owned(),
        note: new.message.clone(),
        action: "Reconcile".to_owned(),
    })
}
