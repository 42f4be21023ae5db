//! Computes the status of a cluster.

use crd::{
    Blocked, Condition, ConditionStatus, ConditionType, QuorateCluster, QuorateClusterStatus,
    QuorumNumbers, Reason, set_condition,
};
use kube::ResourceExt as _;
use manifests::HostTemplate;
use planner::{Observed, Plan, Truth};

use super::member::member_summary;
use super::messages::bounded;
use super::migration::migration_status;
use super::waiting::{REFUSED, Refused, failing_since, waiting};
use crate::clock::time;
use crate::cluster::objects::ClusterObjects;
use crate::cluster::reconciliation::Reconciliation;
use crate::cluster::responses::client_url;
use crate::observe::backup_pods::restore_result;

pub(crate) fn cluster_status(
    current: &Reconciliation,
    refused: Option<&Refused>,
    template: &HostTemplate,
) -> QuorateClusterStatus {
    let Reconciliation { objects, observed, plan, .. } = current;
    let cluster = &objects.cluster;
    let old = cluster.status.clone().unwrap_or_default();
    let name = cluster.name_any();
    let mut new = old.clone();
    new.observed_generation = cluster.metadata.generation;
    if let Some(pods) = &objects.pods {
        new.replicas = count(pods.len() - usize::from(objects.check_pod().is_some()));
        let restored = pods.iter().find_map(|pod| restore_result(pod));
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
    new.current_revision.clone_from(&summary.current_revision);
    new.version = lowest_version(observed);
    let since = |same: bool, old: Option<&crd::Time>| {
        Some(old.filter(|_| same).cloned().unwrap_or_else(|| time(observed.now_ms)))
    };
    new.quorum = summary.quorum.as_ref().map(|quorum| {
        let needed = count(quorum.needed);
        let mut numbers = QuorumNumbers {
            voters: count(quorum.voters),
            learners: count(quorum.learners),
            healthy_voters: count(quorum.healthy),
            needed,
            tolerance: count(quorum.tolerance),
            zone_tolerance: quorum.zone_tolerance.map(count),
            since: old.quorum.as_ref().and_then(|old| old.since.clone()),
        };
        let same = old.quorum.as_ref() == Some(&numbers);
        numbers.since = since(same, numbers.since.as_ref());
        numbers
    });
    new.leader =
        summary.members.iter().find(|member| member.leads).map(|member| member.name.clone());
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
    new.migration = migration_status(current, refused);
    let failing = |member: &str| failing_since(observed, member);
    new.waiting = waiting(Some((plan, observed)), refused, cluster, failing, observed.now_ms);
    let blocked = refused.map(|refusal| (REFUSED, refusal.message.clone())).or_else(|| {
        let wait = plan.waiting.iter().find(|wait| wait.is_blocked())?;
        Some((wait.reason(), wait.message(observed)))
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
    if !cluster.annotations().contains_key(crd::RECOVER_FROM_ANNOTATION)
        && let Some(recovery) = new.recovery.as_mut()
    {
        recovery.order = None;
    }
    for mut condition in conditions(current, refused) {
        if condition.type_ == planner::ConditionKind::Ready.name() && waits_only_for_auth(current) {
            let message = refused.map_or("spec.auth is being applied", |refusal| &refusal.message);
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
    new.waiting = waiting(None, Some(refused), cluster, |_| None, now_ms);
    new.blocked = new.waiting.first().map(|wait| Blocked {
        reason: wait.reason.clone(),
        message: wait.message.clone(),
        since: wait.since.clone(),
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

fn count(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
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
        .filter(|member| observed.members.iter().any(|object| object.name == member.name))
        .map(|member| client_url(template, objects, &member.name));
    std::iter::once(first).chain(voters).collect()
}

/// The plan's conditions. An error outside of the plan holds up the plan too, so it replaces their
/// reasons.
fn conditions(current: &Reconciliation, refused: Option<&Refused>) -> Vec<Condition> {
    use planner::ConditionKind as Kind;
    let summary = &current.plan.summary;
    let mut planned = summary.conditions.iter();
    let is_ready =
        planned.any(|condition| condition.kind == Kind::Ready && condition.status == Truth::True);
    let refused = refused.filter(|refused| refused.stalls || !is_ready);
    let convert = |condition: &planner::Condition| {
        let refused = refused.filter(|refused| match condition.kind {
            Kind::Ready | Kind::Progressing | Kind::Reconciling => true,
            Kind::Stalled => refused.stalls && condition.status != Truth::True,
            _ => false,
        });
        let message = refused.map_or(&condition.message, |refused| &refused.message);
        let message = match (condition.kind, condition.reason, &current.responses.largest_prefixes)
        {
            (Kind::AlarmRaised, "NoSpace", Some(largest)) => format!("{message}; {largest}"),
            _ => message.clone(),
        };
        let status = match refused {
            Some(refused) if refused.needs_user || refused.stalls => {
                Truth::from(condition.kind == Kind::Stalled)
            }
            _ => condition.status,
        };
        Condition {
            type_: condition.kind.name().to_owned(),
            status: match status {
                Truth::True => "True",
                Truth::False => "False",
                Truth::Unknown => "Unknown",
            }
            .to_owned(),
            reason: refused.map_or(condition.reason, |_| REFUSED).to_owned(),
            message: bounded(message),
            observed_generation: current.objects.cluster.metadata.generation,
            last_transition_time: time(current.observed.now_ms),
        }
    };
    summary.conditions.iter().map(convert).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use kube::runtime::events::EventType;

    use super::*;
    use crate::fixtures::Fixture;
    use crate::status::events::new_events;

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
        assert_eq!(fields, ["blocked", "conditions", "observedGeneration", "waiting"]);
        // Published once.
        cluster.status = Some(new.clone());
        assert_eq!(stopped(&cluster, &refused, 60_000), new);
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
            let about = waiting.find(|wait| wait.member.as_deref() == Some("a-0"));
            if let Some(about) = about {
                assert_eq!(about.since, Some(time(10_000)), "{about:?} after {second}s");
                reasons.insert(about.reason.clone());
            }
            assert_eq!(status.members[0].since, Some(time(10_000)), "after {second}s");
        }
        assert!(reasons.len() > 1, "{reasons:?}");
    }
}
