//! The Events of a cluster.
//!
//! An Event is published for each new reason in the status, so it is published once, also when the
//! operator is restarted in between. It is a Warning if the reason has a command, and a reason that
//! gets one later is published again.

use crd::{ConditionType, QuorateClusterStatus, Waiting};
use health::Cause;
use kube::Resource as _;
use kube::runtime::events::{Event, EventType};
use planner::Plan;

use super::clients::clients_event;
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
    let mut events: Vec<ClusterEvent> = new
        .waiting
        .iter()
        .filter(|wait| !old.waiting.iter().any(|known| repeats(known, wait)))
        .map(|wait| ClusterEvent {
            kind: if wait.command.is_some() { EventType::Warning } else { EventType::Normal },
            reason: wait.reason.clone(),
            note: note(wait),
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
        events.push(ClusterEvent {
            kind: EventType::Normal,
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
    events.extend(clients_event(old, new));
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

/// The message, and the command unless the message has one. The recorder cuts a long note at its end.
fn note(wait: &Waiting) -> String {
    match &wait.command {
        Some(command) if !wait.message.contains('`') => {
            format!("{}; run `{command}`", wait.message)
        }
        _ => wait.message.clone(),
    }
}

/// Whether `new` has the reason and the member of `old`, needs a person only if that did, and quotes no
/// further cause of a verdict.
fn repeats(old: &Waiting, new: &Waiting) -> bool {
    let is_further = |cause: &Cause| {
        let quoted = format!(" {}: ", cause.name());
        new.message.contains(&quoted) && !old.message.contains(&quoted)
    };
    let escalates = new.command.is_some() && old.command.is_none();
    old.reason == new.reason
        && old.member == new.member
        && !escalates
        && !Cause::ALL.iter().any(is_further)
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
        kind: EventType::Warning,
        reason: "AuthorityChanged".to_owned(),
        note: new.message.clone(),
        action: "Reconcile".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use health::Finding;
    use manifests::HostTemplate;

    use super::*;
    use crate::fixtures::Fixture;
    use crate::status::cluster::cluster_status;

    #[test]
    fn each_new_cause_of_a_member_is_one_event_without_control_characters() {
        let mut old = QuorateClusterStatus::default();
        let mut notes = |cause, text: &str| {
            let mut fixture = Fixture::settled_with(3);
            let mut responses = fixture.responses();
            let sick = responses.by_member.get_mut("a-1").expect("a member");
            sick.status.errors.push(Finding::new(cause, text).to_string());
            let current = fixture.plan(responses, 1000);
            let new = cluster_status(&current, None, &HostTemplate::default());
            let mut events = new_events(&old, &new, Some(&current.plan));
            old = new;
            events.retain(|event| event.reason == "DiskFailing");
            events.iter().map(|event| event.note.clone()).collect::<Vec<_>>().join("|")
        };
        let first = notes(Cause::DiskSlow, "for\x1b2 s");
        let finding = Finding::new(Cause::DiskSlow, r"for\x1b2 s").to_string();
        assert!(first.contains("data-a-1") && first.contains(&finding), "{first}");
        assert_eq!(notes(Cause::DiskSlow, "for 3 s"), "");
        assert!(notes(Cause::DiskHangs, "for 4 s").contains("DiskHangs: for 4 s"));
    }
}
