//! Reports the result of a plan: the statuses, the metrics and the Events, in their order.

use crd::{ConditionType, QuorateClusterStatus, QuorateMemberStatus};

use super::events::{new_events, publish};
use super::gauges::update_metrics;
use super::recovery_order::correct_order;
use super::writer::{write_member_statuses, write_status};
use crate::cluster::reconciliation::Reconciliation;
use crate::context::Scope;
use crate::error::{Error, within};

/// Writes the new status and all that follows from it. Returns the cluster's resource version;
/// `None`: an object has changed since it was read, and no action may follow.
///
/// `has_record`: the action is a record in `new`, so the write must not be postponed.
pub(crate) async fn report(
    scope: &Scope<'_>,
    current: &Reconciliation,
    new: &QuorateClusterStatus,
    has_record: bool,
) -> Result<Option<String>, Error> {
    let objects = &current.objects;
    let old = objects.cluster.status.clone().unwrap_or_default();
    // A user who has waited for this status may list the members next.
    if ends_a_wait(&old, new) {
        report_members(scope, current, |old, new| {
            (old.role, old.health, &old.version) != (new.role, new.health, &new.version)
        })
        .await?;
    }
    let write = write_status(scope, objects, &old, new, has_record);
    let Some(version) = within("writing the status", write).await? else {
        return Ok(None);
    };
    update_metrics(scope, new);
    for event in new_events(&old, new, Some(&current.plan)) {
        publish(scope, objects, event).await;
    }
    correct_order(scope, current, &old, &version).await;
    // The deletion of a Pod also deletes what its status shows of the disk. Other statuses
    // follow the action: each new operator changes their times, so one that restarts often would
    // never get past them.
    let has_new_evidence = |old: &QuorateMemberStatus, new: &QuorateMemberStatus| {
        old.data_intact && !new.data_intact || !old.data_differs && new.data_differs
    };
    if loses_evidence(current) && !report_members(scope, current, has_new_evidence).await? {
        return Ok(None);
    }
    Ok(Some(version))
}

/// Writes each member's status that `differs` from the old one, and returns whether all were
/// written.
pub(crate) async fn report_members(
    scope: &Scope<'_>,
    current: &Reconciliation,
    differs: fn(&QuorateMemberStatus, &QuorateMemberStatus) -> bool,
) -> Result<bool, Error> {
    let write = write_member_statuses(scope, current, differs);
    within("writing the members' statuses", write).await
}

/// Whether a running cluster reaches a state for which users run `kubectl wait`.
fn ends_a_wait(old: &QuorateClusterStatus, new: &QuorateClusterStatus) -> bool {
    let is_ready =
        |status: &QuorateClusterStatus| crd::is_true(&status.conditions, ConditionType::Ready);
    old.cluster_id.is_some()
        && (new.version != old.version
            || new.ready_replicas > old.ready_replicas
            || is_ready(new) && !is_ready(old))
}

/// Whether this plan deletes the Pod of a member whose disk fails or whose data differs, while the
/// member's status does not report that yet. The Pod is the only evidence.
fn loses_evidence(current: &Reconciliation) -> bool {
    let Some(planner::Action::DeletePod { name, .. }) = &current.plan.action else {
        return false;
    };
    let mut members = current.plan.summary.members.iter();
    let summary = members.find(|member| member.name == *name);
    let member = current.objects.member(name);
    let status = member.and_then(|member| member.status.as_ref());
    summary.zip(status).is_some_and(|(new, old)| {
        old.data_intact && !new.data_intact || !old.data_differs && new.data_differs
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::fixtures::{Fixture, api_server, context, scope};

    #[tokio::test]
    async fn only_the_status_of_a_failing_member_precedes_the_deletion_of_its_pod() {
        let mut fixture = Fixture::settled_with(3);
        for member in &mut fixture.objects.members {
            Arc::make_mut(member).status.as_mut().expect("a status").data_intact = true;
        }
        let mut current = fixture.plan(fixture.responses(), 1000);
        current.plan.summary.members[1].data_intact = false;
        current.plan.action = Some(planner::Action::DeletePod {
            name: "a-1".to_owned(),
            uid: "pod".to_owned(),
            why: planner::Why::Removed,
        });
        let unchanged = current.objects.cluster.status.clone().expect("a status");
        let (client, requests) = api_server(|_| None);

        let version = report(&scope(&context(client)), &current, &unchanged, false).await;

        assert!(version.expect("no error").is_some());
        let requests = requests.take();
        let lines: Vec<_> = requests.iter().map(|request| request.line()).collect();
        assert_eq!(lines, ["PUT quoratemembers/a-1/status"]);
        assert_eq!(requests[0].body["status"]["dataIntact"], false);
    }
}
