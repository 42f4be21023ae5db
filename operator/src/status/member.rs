//! Computes the status of a member, and its entry in the status of the cluster.

use crd::{
    ConditionStatus, ConditionType, Health, MemberSummary, QuorateMember, QuorateMemberStatus,
    Reason, Role, Waiting, set_condition,
};
use kube::ResourceExt as _;
use manifests::HostTemplate;
use planner::{Observed, Probe};

use super::messages::{bounded, without_numbers};
use super::waiting::in_namespace;
use crate::clock::{ms, time};
use crate::cluster::memory::Memory;
use crate::cluster::reconciliation::Reconciliation;
use crate::cluster::responses::{cluster_id, member_id, peer_url};

pub(crate) fn member_status(
    current: &Reconciliation,
    member: &QuorateMember,
    memory: &Memory,
    template: &HostTemplate,
) -> QuorateMemberStatus {
    let Reconciliation { objects, observed, plan, .. } = current;
    let name = member.name_any();
    let old = member.status.clone().unwrap_or_default();
    let mut new = old.clone();
    let known = observed.membership.is_some();
    let object = observed.members.iter().find(|object| object.name == name);
    let summary = plan.summary.members.iter().find(|member| member.name == name);
    let joined = summary.and_then(|summary| summary.id);
    let times = memory.times.get(&name).copied().unwrap_or_default();
    new.observed_generation = member.metadata.generation;
    let member_list = current.responses.member_list.as_ref();
    new.peer_url = Some(peer_url(template, &objects.cluster, member, member_list));
    if let Some(id) = joined {
        new.member_id = Some(id.0.into());
    } else if new.member_id.is_none() {
        // A recovery needs the ID, and an adopted member without a quorum is in no member list.
        let recorded = observed.recorded.cluster_id.map(|id| id.0);
        let response = current.responses.by_member.get(&name);
        let own = response.filter(|response| Some(cluster_id(response)) == recorded);
        new.member_id = own.map(|response| member_id(response).into());
    }
    if let Some(summary) = summary {
        new.role = role(summary, known, member.status.as_ref().map(|old| old.role));
        new.revision.clone_from(&summary.revision);
        new.lag = summary.lag.map(coarse);
        new.data_intact = summary.data_intact;
        new.data_differs = summary.data_differs;
        new.failed_since = kept(&old.failed_since, summary.failed_since_ms);
        new.waiting = summary.waiting.first().map(|wait| {
            let same = old.waiting.as_ref().filter(|old| old.reason == wait.reason());
            let message = bounded(wait.message(observed));
            // The cluster's status has the newer number.
            let known =
                same.filter(|old| without_numbers(&old.message) == without_numbers(&message));
            Waiting {
                reason: wait.reason().to_owned(),
                member: None,
                command: plan.command(wait).map(|command| in_namespace(command, &objects.cluster)),
                message: known.map_or(message, |old| old.message.clone()),
                since: same
                    .and_then(|old| old.since.clone())
                    .or_else(|| Some(time(observed.now_ms))),
            }
        });
    }
    if let Some(object) = object {
        new.health = health(&object.probe);
        new.node.clone_from(&object.place.node);
        new.local_volume = objects.has_local_volume(member);
        new.zone.clone_from(&object.place.zone);
        let leaving_ms = object.leaving_node.map(|node| node.since_ms);
        new.node_leaving_since = kept(&old.node_leaving_since, leaving_ms);
        // The last known version stays, since it decides whether a downgrade is allowed.
        if let planner::Probe::Answered(answer) = &object.probe
            && let Some(version) = answer.version
        {
            new.version = Some(version.to_string());
        }
    }
    if objects.pods.is_some() {
        new.pod_uid = objects.pod(&name).and_then(|pod| pod.uid());
    }
    if let Some(claim) = objects.claim(&name) {
        let has_data = if objects.has_recreated_claim(member) {
            // A member that has run does not start on an empty volume.
            let recorded = observed.recorded.cluster_id;
            object.is_some_and(|object| {
                matches!(object.pod, planner::Pod::Present(_))
                    && matches!(&object.probe, Probe::Answered(answer) if Some(answer.cluster_id) == recorded)
            })
        } else {
            joined.is_some() || old.volume_uid.is_some()
        };
        if has_data {
            new.volume_uid = claim.uid();
            new.volume_name = claim.spec.as_ref().and_then(|spec| spec.volume_name.clone());
        }
    }
    new.good_since = kept(&old.good_since, times.good_ms);
    new.bad_since = kept(&old.bad_since, times.bad_ms);
    new.silent_since = kept(&old.silent_since, times.silent_ms);
    if old.role != new.role || old.health != new.health || new.since.is_none() {
        new.since = Some(time(observed.now_ms));
    }
    let (status, reason) = match new.health {
        crd::Health::Healthy => (ConditionStatus::True, Reason::Serving),
        crd::Health::Unhealthy => (ConditionStatus::False, Reason::Failed),
        crd::Health::Unknown => (ConditionStatus::Unknown, Reason::Unreachable),
    };
    let verdict = object.and_then(|object| verdict(&object.probe));
    let message = match new.health {
        crd::Health::Healthy => "the member serves clients",
        crd::Health::Unhealthy => {
            verdict.as_deref().unwrap_or("the member answers, but does not serve clients")
        }
        crd::Health::Unknown => "the member does not answer",
    };
    let ready = crd::condition(
        ConditionType::Ready,
        status,
        reason,
        message,
        member.metadata.generation,
        &time(observed.now_ms),
    );
    set_condition(&mut new.conditions, ready);
    new
}

pub(super) fn member_summary(
    member: &planner::MemberSummary,
    observed: &Observed,
    old: Option<&MemberSummary>,
) -> MemberSummary {
    let object = observed.members.iter().find(|object| object.name == member.name);
    let known = observed.membership.is_some();
    let mut new = MemberSummary {
        name: member.name.clone(),
        member_id: member
            .id
            .map(|id| id.0.into())
            .or_else(|| old.and_then(|old| old.member_id.clone())),
        role: role(member, known, old.map(|old| old.role)),
        health: object.map(|object| health(&object.probe)).unwrap_or_default(),
        version: object.and_then(|object| match &object.probe {
            planner::Probe::Answered(answer) => answer.version.map(|version| version.to_string()),
            _ => None,
        }),
        revision: member.revision.clone(),
        alarms: alarms(member, observed),
        since: old.and_then(|old| old.since.clone()),
    };
    // A member that crashes again and again is unhealthy for a moment at each start.
    let serves = |health| health == crd::Health::Healthy;
    let same =
        old.is_some_and(|old| old.role == new.role && serves(old.health) == serves(new.health));
    if !same || new.since.is_none() {
        new.since = Some(time(observed.now_ms));
    }
    new
}

/// The old time if it is the same second, as the API server stores times.
fn kept(old: &Option<crd::Time>, now_ms: Option<u64>) -> Option<crd::Time> {
    match (old, now_ms) {
        (Some(old), Some(now_ms)) if ms(old) / 1000 == now_ms / 1000 => Some(old.clone()),
        (_, now_ms) => now_ms.map(time),
    }
}

/// The first cause with its next step. Without the numbers of the error, it does not change with
/// every poll.
fn verdict(probe: &Probe) -> Option<String> {
    let Probe::Answered(answer) = probe else {
        return None;
    };
    let first = answer.errors.first().filter(|error| !error.name.is_empty())?;
    Some(format!("the member reports {}; {}", first.name, first.remedy()))
}

fn health(probe: &Probe) -> Health {
    match probe {
        Probe::Unknown | Probe::Silent { .. } => Health::Unknown,
        Probe::Answered(answer) if answer.good_since_ms.is_some() => Health::Healthy,
        Probe::Answered(_) => Health::Unhealthy,
    }
}

/// While the member list cannot be read, the last known role stays.
fn role(member: &planner::MemberSummary, known: bool, old: Option<Role>) -> Role {
    match member.role {
        Some(planner::Role::Voter) if member.leads => Role::Leader,
        Some(planner::Role::Voter) => Role::Voter,
        Some(planner::Role::Learner) => Role::Learner,
        None if known => Role::None,
        None => old.unwrap_or_default(),
    }
}

fn alarms(member: &planner::MemberSummary, observed: &Observed) -> Vec<String> {
    let Some(membership) = &observed.membership else {
        return Vec::new();
    };
    membership
        .alarms
        .iter()
        .filter(|alarm| Some(alarm.member) == member.id)
        .map(|alarm| match alarm.kind {
            planner::AlarmKind::NoSpace => "NOSPACE".to_owned(),
            planner::AlarmKind::Corrupt => "CORRUPT".to_owned(),
        })
        .collect()
}

/// 0 for small values, otherwise a power of two, so that the status does not change with every
/// write of a client.
fn coarse(lag: u64) -> i64 {
    if lag < 1024 { 0 } else { 1i64 << lag.ilog2().min(62) }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::fixtures::Fixture;

    #[test]
    fn small_lags_are_none_and_large_ones_their_power_of_two() {
        assert_eq!([0, 1023, 1024, 1500, 5000].map(coarse), [0, 0, 1024, 1024, 4096]);
    }

    /// The version decides whether a downgrade is allowed.
    #[test]
    fn a_member_that_answers_while_its_pod_is_not_seen_keeps_its_version() {
        for pods in [None, Some(Vec::new())] {
            let mut fixture = Fixture::new();
            fixture.objects.pods = pods;
            let (status, of_member) = fixture.reconcile(true, 1000);
            assert_eq!(of_member.version.as_deref(), Some("0.2.0"));
            assert_eq!(status.version.as_deref(), Some("0.2.0"));
        }
    }

    /// The volume claim counts as a copy of the data, also after the Pod was deleted.
    #[test]
    fn data_of_a_crashing_member_do_not_become_intact_when_its_pod_is_deleted() {
        let mut fixture = Fixture::new();
        let status = Arc::make_mut(&mut fixture.objects.members[0]).status.as_mut();
        status.expect("a status").data_intact = true;
        let runs = serde_json::json!({"phase": "Running"});
        fixture.pod_is(&runs);
        assert!(fixture.reconcile(false, 1000).1.data_intact);
        fixture.pod_is(&serde_json::json!({"phase": "Running", "containerStatuses": [{
            "name": "quorate", "image": "", "imageID": "", "ready": false, "restartCount": 7,
            "state": {"waiting": {"reason": "CrashLoopBackOff"}},
        }]}));
        assert!(!fixture.reconcile(false, 2000).1.data_intact);
        fixture.objects.pods = Some(Vec::new());
        assert!(!fixture.reconcile(false, 3000).1.data_intact);
    }

    #[test]
    fn a_difference_stays_in_the_status_when_the_pod_that_showed_it_is_deleted() {
        let mut fixture = Fixture::new();
        assert!(!fixture.reconcile(false, 1000).1.data_differs);
        fixture.pod_is(&serde_json::json!({"phase": "Running", "containerStatuses": [{
            "name": "quorate", "image": "", "imageID": "", "ready": false, "restartCount": 7,
            "state": {"waiting": {"reason": "CrashLoopBackOff"}},
            "lastState": {"terminated": {"exitCode": 1, "message": "found data inconsistency with peers"}},
        }]}));
        assert!(fixture.reconcile(false, 2000).1.data_differs);
        fixture.objects.pods = Some(Vec::new());
        assert!(fixture.reconcile(false, 3000).1.data_differs);
    }
}
