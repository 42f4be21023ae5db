//! The status of a cluster and of its members.
//!
//! A status is written when its meaning changes, not when a number in a message does: at rest there
//! are no writes.

pub(crate) mod events;
pub(crate) mod faults;
mod writer;

use crd::{
    Blocked, Condition, ConditionStatus, ConditionType, MemberSummary, QuorateCluster,
    QuorateClusterStatus, QuorateMember, QuorateMemberStatus, QuorumNumbers, Reason, Role, Waiting,
    set_condition,
};
use kube::ResourceExt as _;
use manifests::HostTemplate;
use planner::{Observed, Plan, Truth};

use crate::backups::restore;
use crate::cluster::memory::Memory;
use crate::cluster::objects::ClusterObjects;
use crate::cluster::reconciliation::Reconciliation;
use crate::cluster::records::{ms, time};
use crate::cluster::responses::{client_url, peer_url};
use crate::metrics::ClusterGauges;
use crate::observe::health;

/// The limit of the schema.
const WAITING_MAX: usize = 32;

/// The schema's limit of characters in a message. An error about a large cluster has some hundred.
const MESSAGE_MAX: usize = 2048;

/// Reason for an error of the API server or a member that the planner does not know.
pub(crate) const REFUSED: &str = "Refused";

/// An error outside of the plan that stops the next action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refused {
    pub message: String,
    /// Only a user can resolve it, so there is no progress until then.
    pub(crate) needs_user: bool,
    /// Waiting does not help, so the condition `Stalled` is true. A missing Secret is no such case,
    /// because another controller may be about to create it.
    pub(crate) stalls: bool,
}

impl Refused {
    pub(crate) fn of(error: &impl ToString) -> Self {
        Self {
            message: error.to_string(),
            needs_user: false,
            stalls: false,
        }
    }
}

pub(crate) fn cluster_status(
    current: &Reconciliation,
    refused: Option<&Refused>,
    template: &HostTemplate,
) -> QuorateClusterStatus {
    let Reconciliation {
        objects,
        observed,
        plan,
        ..
    } = current;
    let cluster = &objects.cluster;
    let old = cluster.status.clone().unwrap_or_default();
    let name = cluster.name_any();
    let mut new = old.clone();
    new.observed_generation = cluster.metadata.generation;
    if let Some(pods) = &objects.pods {
        new.replicas = count(pods.len());
        let restored = pods.iter().find_map(|pod| restore::result(pod));
        new.restored = restored.or(new.restored);
    }
    new.selector = Some(manifests::selector_text(&name));
    new.cluster_token = Some(manifests::cluster_token(cluster));
    let summary = &plan.summary;
    new.ready_replicas = count(
        summary
            .members
            .iter()
            .filter(|member| member.healthy && member.role == Some(planner::Role::Voter))
            .count(),
    );
    new.version = lowest_version(observed);
    let since = |same: bool, old: Option<&crd::Time>| {
        Some(
            old.filter(|_| same)
                .cloned()
                .unwrap_or_else(|| time(observed.now_ms)),
        )
    };
    new.quorum = summary.quorum.as_ref().map(|quorum| {
        let needed = count(quorum.needed);
        let mut numbers = QuorumNumbers {
            voters: count(quorum.voters),
            learners: count(quorum.learners),
            healthy_voters: count(quorum.healthy),
            needed,
            tolerance: count(quorum.tolerance),
            since: old.quorum.as_ref().and_then(|old| old.since.clone()),
        };
        let same = old.quorum.as_ref() == Some(&numbers);
        numbers.since = since(same, numbers.since.as_ref());
        numbers
    });
    new.leader = summary
        .members
        .iter()
        .find(|member| member.leads)
        .map(|member| member.name.clone());
    new.endpoints = endpoints(objects, observed, plan, template);
    let secret = manifests::client_secret_name(&name);
    new.client_secret_name = cluster.spec.tls.enabled.then_some(secret);
    new.members = summary
        .members
        .iter()
        .map(|member| {
            let old = old.members.iter().find(|old| old.name == member.name);
            member_summary(member, observed, old)
        })
        .collect();
    let failing = |member: &str| failing_since(observed, member);
    new.waiting = waiting(
        Some((plan, observed)),
        refused,
        &old,
        failing,
        observed.now_ms,
    );
    let blocked = refused
        .map(|one| (REFUSED, one.message.clone()))
        .or_else(|| {
            let one = plan.waiting.iter().find(|one| one.is_blocked())?;
            Some((one.reason(), one.message(observed)))
        });
    new.blocked = blocked.map(|(reason, message)| {
        let old = old.blocked.as_ref().filter(|old| old.reason == reason);
        Blocked {
            reason: reason.to_owned(),
            message: bounded(message),
            since: since(old.is_some(), old.and_then(|old| old.since.as_ref())),
        }
    });
    // Kept while the annotation exists. The same text is a new request after another loss of the
    // quorum.
    if !cluster
        .annotations()
        .contains_key(crd::RECOVER_FROM_ANNOTATION)
        && let Some(recovery) = new.recovery.as_mut()
    {
        recovery.order = None;
    }
    for mut condition in conditions(current, refused) {
        if condition.type_ == planner::ConditionKind::Ready.name() && waits_only_for_auth(current) {
            let message = refused.map_or("spec.auth is being applied", |one| &one.message);
            condition = crd::condition(
                ConditionType::Ready,
                ConditionStatus::False,
                Reason::AuthPending,
                bounded(message.to_owned()),
                cluster.metadata.generation,
                &time(observed.now_ms),
            );
        }
        set_condition(&mut new.conditions, condition);
    }
    new
}

/// Whether the members are ready, but the users that applications need may not be.
pub(crate) fn waits_only_for_auth(current: &Reconciliation) -> bool {
    current.plan.summary.phase == planner::Phase::Ready && current.objects.cluster.is_auth_pending()
}

/// The status while no plan is possible: the last known state, and why the operator takes no action.
pub(crate) fn stopped(
    cluster: &QuorateCluster,
    refused: &Refused,
    now_ms: u64,
) -> QuorateClusterStatus {
    let old = cluster.status.clone().unwrap_or_default();
    let mut new = old.clone();
    let generation = cluster.metadata.generation;
    new.observed_generation = generation;
    new.waiting = waiting(None, Some(refused), &old, |_| None, now_ms);
    new.blocked = new.waiting.first().map(|one| Blocked {
        reason: one.reason.clone(),
        message: one.message.clone(),
        since: one.since.clone(),
    });
    let now = time(now_ms);
    for (kind, holds) in [
        (ConditionType::Ready, ConditionStatus::Unknown),
        (ConditionType::Stalled, ConditionStatus::True),
        (ConditionType::Reconciling, ConditionStatus::False),
    ] {
        let message = bounded(refused.message.clone());
        let condition = crd::condition(kind, holds, Reason::Refused, &message, generation, &now);
        set_condition(&mut new.conditions, condition);
    }
    new
}

/// The changed fields of [`stopped`].
pub(crate) fn stopped_patch(status: &QuorateClusterStatus) -> serde_json::Value {
    serde_json::json!({"status": {
        "observedGeneration": status.observed_generation,
        "waiting": status.waiting,
        "blocked": status.blocked,
        "conditions": status.conditions,
    }})
}

/// The time since when a member has not been healthy, in whole seconds, as the API server stores
/// times.
fn failing_since(observed: &Observed, member: &str) -> Option<u64> {
    let object = observed.members.iter().find(|one| one.name == member)?;
    let since = match &object.probe {
        planner::Probe::Silent {
            failed_since_ms, ..
        } => Some(*failed_since_ms),
        planner::Probe::Answered(answer) => answer.bad_since_ms,
        planner::Probe::Unknown => None,
    };
    since.map(|ms| ms / 1000 * 1000)
}

/// All reasons to wait, each with the time since when. The reason for a failing member changes with
/// each of its starts, so its time is that of the member's failure; otherwise it is that of the
/// same reason in the old status.
fn waiting(
    plan: Option<(&Plan, &Observed)>,
    refused: Option<&Refused>,
    old: &QuorateClusterStatus,
    failing: impl Fn(&str) -> Option<u64>,
    now_ms: u64,
) -> Vec<Waiting> {
    let planned = plan.iter().flat_map(|(plan, observed)| {
        let reasons = plan.waiting.iter();
        reasons.map(|one| (one.reason(), one.about(), one.message(observed)))
    });
    let all = planned.chain(refused.map(|one| (REFUSED, None, one.message.clone())));
    let mut waiting: Vec<Waiting> = Vec::new();
    for (reason, member, message) in all {
        let is_it = |one: &&Waiting| one.reason == reason && one.member == member;
        if waiting.len() == WAITING_MAX || waiting.iter().any(|one| is_it(&one)) {
            continue;
        }
        let same = || old.waiting.iter().find(is_it)?.since.clone();
        let since = member.as_deref().and_then(&failing).map(time).or_else(same);
        waiting.push(Waiting {
            reason: reason.to_owned(),
            member,
            message: bounded(message),
            since: since.or_else(|| Some(time(now_ms))),
        });
    }
    waiting
}

fn count(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

fn bounded(mut text: String) -> String {
    if let Some((at, _)) = text.char_indices().nth(MESSAGE_MAX) {
        text.truncate(at);
    }
    text
}

/// A member that does not respond counts with its last version: it returns with that, or is
/// replaced.
fn lowest_version(observed: &Observed) -> Option<String> {
    observed
        .members
        .iter()
        .filter_map(|member| match &member.probe {
            planner::Probe::Answered(answer) => answer.version.or(member.last_version),
            _ => member.last_version,
        })
        .min()
        .map(|version| version.to_string())
}

fn endpoints(
    objects: &ClusterObjects,
    observed: &Observed,
    plan: &Plan,
    template: &HostTemplate,
) -> Vec<String> {
    let cluster = &objects.cluster;
    let first = manifests::client_url(cluster, objects.serves_tls());
    let voters = plan
        .summary
        .members
        .iter()
        .filter(|member| member.role == Some(planner::Role::Voter))
        .filter(|member| observed.members.iter().any(|one| one.name == member.name))
        .map(|member| client_url(template, objects, &member.name));
    std::iter::once(first).chain(voters).collect()
}

fn member_summary(
    member: &planner::MemberSummary,
    observed: &Observed,
    old: Option<&MemberSummary>,
) -> MemberSummary {
    let object = observed.members.iter().find(|one| one.name == member.name);
    let known = observed.membership.is_some();
    let mut new = MemberSummary {
        name: member.name.clone(),
        member_id: member
            .id
            .map(|id| id.0.into())
            .or_else(|| old.and_then(|old| old.member_id.clone())),
        role: role(member, known, old.map(|old| old.role)),
        health: object
            .map(|object| health(&object.probe))
            .unwrap_or_default(),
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

/// The plan's conditions. An error outside of the plan holds up the plan too, so it replaces their
/// reasons.
fn conditions(current: &Reconciliation, refused: Option<&Refused>) -> Vec<Condition> {
    use planner::ConditionKind as Kind;
    let summary = &current.plan.summary;
    let mut planned = summary.conditions.iter();
    let is_ready = planned.any(|one| one.kind == Kind::Ready && one.status == Truth::True);
    let refused = refused.filter(|refused| refused.stalls || !is_ready);
    let convert = |one: &planner::Condition| {
        let refused = refused.filter(|refused| match one.kind {
            Kind::Ready | Kind::Progressing | Kind::Reconciling => true,
            Kind::Stalled => refused.stalls && one.status != Truth::True,
            _ => false,
        });
        let message = refused.map_or(&one.message, |refused| &refused.message);
        let status = match refused {
            Some(refused) if refused.needs_user || refused.stalls => {
                Truth::from(one.kind == Kind::Stalled)
            }
            _ => one.status,
        };
        Condition {
            type_: one.kind.name().to_owned(),
            status: match status {
                Truth::True => "True",
                Truth::False => "False",
                Truth::Unknown => "Unknown",
            }
            .to_owned(),
            reason: refused.map_or(one.reason, |_| REFUSED).to_owned(),
            message: bounded(message.clone()),
            observed_generation: current.objects.cluster.metadata.generation,
            last_transition_time: time(current.observed.now_ms),
        }
    };
    summary.conditions.iter().map(convert).collect()
}

/// Whether two statuses differ only in numbers within messages, which change all the time.
pub(crate) fn same_but_numbers(old: &QuorateClusterStatus, new: &QuorateClusterStatus) -> bool {
    let without = |status: &QuorateClusterStatus| {
        let mut status = status.clone();
        let waiting = status.waiting.iter_mut().map(|one| &mut one.message);
        let blocked = status.blocked.iter_mut().map(|one| &mut one.message);
        let conditions = status.conditions.iter_mut().map(|one| &mut one.message);
        for message in waiting.chain(blocked).chain(conditions) {
            *message = without_numbers(message);
        }
        status
    };
    without(old) == without(new)
}

fn without_numbers(message: &str) -> String {
    // Durations have units: "850ms", "12s", "9m30s".
    let mut after_digit = false;
    let mut words = message.to_owned();
    words.retain(|c| {
        let unit = after_digit && matches!(c, 'h' | 'm' | 's');
        after_digit = c.is_ascii_digit() || unit;
        !after_digit
    });
    words
}

pub(crate) fn member_status(
    current: &Reconciliation,
    member: &QuorateMember,
    memory: &Memory,
    template: &HostTemplate,
) -> QuorateMemberStatus {
    let Reconciliation {
        objects,
        observed,
        plan,
        ..
    } = current;
    let name = member.name_any();
    let old = member.status.clone().unwrap_or_default();
    let mut new = old.clone();
    let known = observed.membership.is_some();
    let object = observed.members.iter().find(|one| one.name == name);
    let summary = plan.summary.members.iter().find(|one| one.name == name);
    let joined = summary.and_then(|summary| summary.id);
    let times = memory.times.get(&name).copied().unwrap_or_default();
    new.observed_generation = member.metadata.generation;
    let member_list = current.responses.member_list.as_ref();
    new.peer_url = Some(peer_url(template, &objects.cluster, member, member_list));
    if let Some(id) = joined {
        new.member_id = Some(id.0.into());
    }
    if let Some(summary) = summary {
        new.role = role(summary, known, member.status.as_ref().map(|old| old.role));
        new.revision.clone_from(&summary.revision);
        new.lag = summary.lag.map(coarse);
        new.data_intact = summary.data_intact;
        new.waiting = summary.waiting.first().map(|one| {
            let same = old
                .waiting
                .as_ref()
                .filter(|old| old.reason == one.reason());
            let message = bounded(one.message(observed));
            // The cluster's status has the newer number.
            let known =
                same.filter(|old| without_numbers(&old.message) == without_numbers(&message));
            Waiting {
                reason: one.reason().to_owned(),
                member: None,
                message: known.map_or(message, |old| old.message.clone()),
                since: same
                    .and_then(|old| old.since.clone())
                    .or_else(|| Some(time(observed.now_ms))),
            }
        });
    }
    if let Some(object) = object {
        new.health = health(&object.probe);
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
    if joined.is_some() && new.volume_uid.is_none() {
        // From now on the member's data is on this claim.
        new.volume_uid = objects.claim(&name).and_then(|claim| claim.uid());
    }
    let kept = |old: &Option<crd::Time>, now: Option<u64>| match (old, now) {
        (Some(old), Some(now)) if ms(old) / 1000 == now / 1000 => Some(old.clone()),
        (_, now) => now.map(time),
    };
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
    let message = match new.health {
        crd::Health::Healthy => "the member serves clients",
        crd::Health::Unhealthy => "the member answers, but does not serve clients",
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

/// 0 for small values, otherwise a power of two, so that the status does not change with every
/// write of a client.
fn coarse(lag: u64) -> i64 {
    if lag < 1024 {
        0
    } else {
        1i64 << lag.ilog2().min(62)
    }
}

pub(crate) fn gauges(status: &QuorateClusterStatus) -> ClusterGauges {
    let quorum = status.quorum.as_ref();
    let number = |stored: i32| usize::try_from(stored).unwrap_or_default();
    // This condition is present only while it is true.
    let mut conditions = status.conditions.iter();
    let stalled = conditions.find(|one| one.type_ == ConditionType::Stalled.as_str());
    ClusterGauges {
        voters: quorum.map_or(0, |quorum| number(quorum.voters)),
        healthy_voters: quorum.map_or(0, |quorum| number(quorum.healthy_voters)),
        ready: crd::is_true(&status.conditions, ConditionType::Ready),
        available: crd::is_true(&status.conditions, ConditionType::Available),
        blocked: status.blocked.as_ref().map(|one| one.reason.clone()),
        stalled: stalled.map(|one| one.reason.clone()),
        certificates: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use kube::runtime::events::EventType;
    use planner::WaitingOn;

    use super::*;
    use crate::fixtures::Fixture;
    use crate::status::events::new_events;

    fn with_message(message: &str) -> QuorateClusterStatus {
        QuorateClusterStatus {
            waiting: vec![Waiting {
                reason: "MemberCannotStart".to_owned(),
                message: message.to_owned(),
                ..Waiting::default()
            }],
            ..QuorateClusterStatus::default()
        }
    }

    #[test]
    fn only_changes_of_the_text_around_numbers_change_a_status() {
        let old = with_message("a-1 has been healthy for 850ms, 9m30s are needed");
        assert!(same_but_numbers(
            &old,
            &with_message("a-1 has been healthy for 2s, 9m30s are needed")
        ));
        assert!(!same_but_numbers(
            &with_message("a-1 cannot start: its claim is not bound"),
            &with_message("a-1 cannot start: its image cannot be pulled")
        ));
    }

    #[test]
    fn an_error_is_a_warning_event_and_each_unknown_member_has_its_own() {
        let unknown = |id| WaitingOn::UnknownMember {
            id: planner::MemberId(id),
            name: String::new(),
            peer_urls: Vec::new(),
        };
        let starting = WaitingOn::MemberStarting {
            member: "a-1".to_owned(),
            pending: None,
        };
        let plan = Plan {
            action: None,
            waiting: vec![unknown(1), unknown(2), starting],
            summary: planner::Summary {
                phase: planner::Phase::Working,
                quorum: None,
                members: Vec::new(),
                operation: None,
                cancelled: None,
                conditions: Vec::new(),
            },
        };
        let refused = Refused::of(&"no");
        let observed = Fixture::new().observed(0);
        let old = QuorateClusterStatus::default();
        let new = QuorateClusterStatus {
            waiting: waiting(Some((&plan, &observed)), Some(&refused), &old, |_| None, 0),
            ..QuorateClusterStatus::default()
        };
        let events: Vec<_> = new_events(&old, &new, Some(&plan))
            .into_iter()
            .map(|one| (one.reason, one.kind))
            .collect();
        let warning = |reason: &str| (reason.to_owned(), EventType::Warning);
        assert_eq!(
            events,
            [
                warning("UnknownMember"),
                warning("UnknownMember"),
                ("MemberStarting".to_owned(), EventType::Normal),
                warning("Refused"),
            ]
        );
        assert_eq!(new_events(&new, &new, Some(&plan)), []);
    }

    #[test]
    fn without_a_plan_the_status_has_the_reason_and_the_last_known_state() {
        let mut cluster = QuorateCluster::new(
            "a",
            serde_json::from_value(serde_json::json!({
                "replicas": 3, "version": "0.1.0", "storage": {"size": "1Gi"},
            }))
            .expect("a spec"),
        );
        cluster.status = Some(QuorateClusterStatus {
            leader: Some("a-1".to_owned()),
            ..QuorateClusterStatus::default()
        });
        let refused = Refused::of(&"status.operation is not one of this operator's");
        let new = stopped(&cluster, &refused, 1_000);
        assert_eq!(new.leader.as_deref(), Some("a-1"));
        let blocked = new.blocked.as_ref().map(|blocked| &*blocked.message);
        assert_eq!(blocked, Some(&*refused.message));
        assert!(crd::is_true(&new.conditions, ConditionType::Stalled));
        let events = new_events(&cluster.status.clone().unwrap_or_default(), &new, None);
        assert_eq!(events.len(), 1);
        assert_eq!(events[0].kind, EventType::Warning);
        // The record of a newer operator is not changed.
        let written = stopped_patch(&new);
        let fields = written["status"].as_object().expect("an object");
        let fields: Vec<&str> = fields.keys().map(String::as_str).collect();
        assert_eq!(
            fields,
            ["blocked", "conditions", "observedGeneration", "waiting"]
        );
        // Published once.
        cluster.status = Some(new.clone());
        assert_eq!(stopped(&cluster, &refused, 60_000), new);
    }

    #[test]
    fn small_lags_are_none_and_large_ones_their_power_of_two() {
        assert_eq!(
            [0, 1023, 1024, 1500, 5000].map(coarse),
            [0, 0, 1024, 1024, 4096]
        );
    }

    /// The column `MAY LOSE` shows this number.
    #[test]
    fn without_enough_healthy_voters_none_may_be_lost() {
        for (voters, healthy, tolerance) in [(1, 0, 0), (1, 1, 0), (3, 1, 0), (3, 2, 0), (3, 3, 1)]
        {
            let mut fixture = Fixture::settled_with(voters);
            let pods = fixture.objects.pods.iter_mut().flatten();
            for drained in pods.skip(healthy) {
                Arc::make_mut(drained).metadata.deletion_timestamp = Some(time(1000));
            }
            let current = fixture.plan(fixture.responses(), 1000);
            let status = cluster_status(&current, None, &HostTemplate::default());
            let quorum = status.quorum.expect("the membership is known");
            assert_eq!(quorum.healthy_voters, count(healthy));
            assert_eq!(quorum.tolerance, tolerance, "{healthy} of {voters}");
        }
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
        let status = Arc::make_mut(&mut fixture.objects.members[0])
            .status
            .as_mut();
        status.expect("a status").data_intact = true;
        let runs = serde_json::json!({"phase": "Running"});
        fixture.pod_is(&runs);
        assert!(fixture.reconcile(false, 1000).1.data_intact);
        fixture.pod_is(
            &serde_json::json!({"phase": "Running", "containerStatuses": [{
                "name": "quorate", "image": "", "imageID": "", "ready": false, "restartCount": 7,
                "state": {"waiting": {"reason": "CrashLoopBackOff"}},
            }]}),
        );
        assert!(!fixture.reconcile(false, 2000).1.data_intact);
        fixture.objects.pods = Some(Vec::new());
        assert!(!fixture.reconcile(false, 3000).1.data_intact);
    }

    /// As with a lost disk: the container crashes, is started, and responds for a moment.
    #[test]
    fn a_member_that_fails_in_several_ways_has_failed_since_the_first() {
        let mut fixture = Fixture::new();
        let crashing = serde_json::json!({"phase": "Running", "containerStatuses": [{
            "name": "quorate", "image": "", "imageID": "", "ready": false, "restartCount": 7,
            "state": {"waiting": {"reason": "CrashLoopBackOff"}},
        }]});
        let runs = serde_json::json!({"phase": "Running"});
        let mut reasons = BTreeSet::new();
        for (pod, answers, second) in [
            (&crashing, false, 10),
            (&runs, false, 100),
            (&runs, true, 101),
            (&crashing, false, 102),
            (&runs, false, 400),
        ] {
            fixture.pod_is(pod);
            let (status, _) = fixture.reconcile(answers, second * 1000);
            let mut waiting = status.waiting.iter();
            let about = waiting.find(|one| one.member.as_deref() == Some("a-0"));
            if let Some(about) = about {
                assert_eq!(about.since, Some(time(10_000)), "{about:?} after {second}s");
                reasons.insert(about.reason.clone());
            }
            assert_eq!(
                status.members[0].since,
                Some(time(10_000)),
                "after {second}s"
            );
        }
        assert!(reasons.len() > 1, "{reasons:?}");
    }
}
