//! The conditions of a cluster, in the order of its status.

use crate::facts::{self, Facts};
use crate::no_quorum::why_no_quorum;
use crate::summary::phase_unless_paused;
use crate::{
    Action, AlarmKind, Budget, MemberObject, Observed, Phase, Pod, PodPhase, Side, Summary,
    WaitingOn,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    pub kind: ConditionKind,
    pub status: Truth,
    /// CamelCase.
    pub reason: &'static str,
    pub message: String,
}

/// The types of a cluster's conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConditionKind {
    /// The cluster is in the state that its spec asks for, which may be hibernated or paused. Tools
    /// that use kstatus wait for this.
    Ready,
    /// There is a quorum.
    Available,
    /// The operator acts or waits.
    Progressing,
    /// A voter is unhealthy, or an alarm is raised.
    Degraded,
    /// The quorum survives the loss of one more voter.
    QuorumHealthy,
    /// kstatus: the cluster does not match its spec yet.
    Reconciling,
    /// kstatus: a user has to act.
    Stalled,
    /// No member is being added or removed, and there is no unknown one.
    MembershipStable,
    /// Every member runs the version and the revision of the spec.
    VersionCurrent,
    /// The disruption budget allows the eviction of a voter.
    Evictable,
    /// The cluster has a deletion timestamp and is protected from deletion.
    DeletionBlocked,
    /// A member reports another cluster ID than the recorded one.
    ClusterIdMismatch,
    /// A member has raised an alarm.
    AlarmRaised,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Truth {
    True,
    False,
    Unknown,
}

impl From<bool> for Truth {
    fn from(holds: bool) -> Truth {
        if holds { Truth::True } else { Truth::False }
    }
}

impl ConditionKind {
    /// The name in the status.
    pub fn name(self) -> &'static str {
        match self {
            ConditionKind::Ready => "Ready",
            ConditionKind::Available => "Available",
            ConditionKind::Progressing => "Progressing",
            ConditionKind::Degraded => "Degraded",
            ConditionKind::QuorumHealthy => "QuorumHealthy",
            ConditionKind::Reconciling => "Reconciling",
            ConditionKind::Stalled => "Stalled",
            ConditionKind::MembershipStable => "MembershipStable",
            ConditionKind::VersionCurrent => "VersionCurrent",
            ConditionKind::Evictable => "Evictable",
            ConditionKind::DeletionBlocked => "DeletionBlocked",
            ConditionKind::ClusterIdMismatch => "ClusterIDMismatch",
            ConditionKind::AlarmRaised => "AlarmRaised",
        }
    }
}

fn condition(
    kind: ConditionKind,
    status: impl Into<Truth>,
    reason: &'static str,
    message: impl Into<String>,
) -> Condition {
    Condition { kind, status: status.into(), reason, message: message.into() }
}

/// All conditions. `summary` is complete except for them.
pub(crate) fn conditions(
    facts: &Facts<'_>,
    summary: &Summary,
    action: Option<&Action>,
    waiting: &[WaitingOn],
) -> Vec<Condition> {
    use ConditionKind as Kind;
    let observed = facts.observed;
    let phase = summary.phase;
    let quorum = summary.quorum.as_ref();
    let blocks = waiting.iter().find(|reason| !reason.is_note());
    let stalled = waiting.iter().find(|reason| reason.is_stalled());
    let why = stalled.or(blocks);
    let at_work = action.is_some() || blocks.is_some();
    let works = at_work && stalled.is_none() && phase != Phase::Paused;
    let numbers = quorum.map(|quorum| {
        format!(
            "{}/{} voters healthy, {} needed, {} may be lost",
            quorum.healthy, quorum.voters, quorum.needed, quorum.tolerance
        )
    });
    // The message explains the reason of the condition.
    let progress = match (why, action) {
        (Some(why), _) => why.message(observed),
        (None, Some(action)) => action.message(observed),
        (None, None) => numbers.clone().unwrap_or_default(),
    };
    let why_working = why.map_or("Working", WaitingOn::reason);
    let why_at_work = if at_work { why_working } else { "Idle" };
    // The members of a paused cluster are polled and serve clients as always.
    let state = phase_unless_paused(facts, action, waiting);
    let available = available(facts, summary, state);
    let counted = numbers.unwrap_or_else(|| without_quorum(facts, state, waiting));
    let tolerant = quorum.is_some_and(|quorum| quorum.tolerance > 0);
    let shares = |reason: &&WaitingOn| matches!(reason, WaitingOn::VotersShareNode { .. });
    let shared = waiting.iter().find(shares).filter(|_| !tolerant);
    let tolerated = shared.map_or(counted.clone(), |shared| format!("{counted}: {shared}"));
    let quorum_healthy = match quorum {
        Some(_) if tolerant => (Truth::True, "CrashTolerated"),
        Some(_) => (Truth::False, "NoCrashTolerated"),
        None => available,
    };
    let degraded = degraded(facts, state, available, waiting);
    let fault = waiting.iter().find(|reason| reason.is_member_fault());
    let why_degraded = fault
        .filter(|_| degraded.1 == "VoterUnhealthy")
        .map_or_else(|| counted.clone(), |fault| format!("{counted}: {}", fault.message(observed)));

    vec![
        match phase {
            Phase::Ready => condition(Kind::Ready, true, "QuorumHealthy", counted.as_str()),
            Phase::Hibernated => condition(Kind::Ready, true, "Hibernated", counted.as_str()),
            Phase::Paused if is_paused_without_fault(facts, state, waiting) => {
                condition(Kind::Ready, true, "Paused", progress.as_str())
            }
            _ => condition(Kind::Ready, false, why_working, progress.as_str()),
        },
        condition(Kind::Available, available.0, available.1, counted.as_str()),
        condition(Kind::Progressing, works, why_at_work, progress.as_str()),
        condition(Kind::Degraded, degraded.0, degraded.1, why_degraded),
        condition(Kind::QuorumHealthy, quorum_healthy.0, quorum_healthy.1, tolerated),
        condition(Kind::Reconciling, works, why_at_work, progress),
        condition(
            Kind::Stalled,
            stalled.is_some(),
            stalled.map_or("NotStalled", WaitingOn::reason),
            stalled.map_or_else(String::new, |reason| reason.message(observed)),
        ),
        membership_stable(facts.observed, summary, waiting),
        version_current(observed, summary),
        Evictions {
            budget: observed.budget,
            allowed_without_tolerance: facts.policy.evict_with_outage,
            voters: quorum.map_or(0, |quorum| quorum.voters),
            replicas: observed.desired.replicas as usize,
            counted: counted_by_budget(observed),
        }
        .condition(),
        while_waiting(Kind::DeletionBlocked, waiting, |reason| {
            matches!(reason, WaitingOn::DeletionProtected).then_some("DeletionProtected")
        }),
        while_waiting(Kind::ClusterIdMismatch, waiting, |reason| {
            matches!(reason, WaitingOn::ClusterIdMismatch { .. }).then_some("ClusterIDMismatch")
        }),
        while_waiting(Kind::AlarmRaised, waiting, |reason| match reason {
            WaitingOn::AlarmRaised { kind, .. } => Some(match kind {
                AlarmKind::NoSpace => "NoSpace",
                AlarmKind::Corrupt => "Corrupt",
            }),
            WaitingOn::QuotaExhausted { .. } => Some("NoSpace"),
            _ => None,
        }),
    ]
}

/// Whether all members that should run are healthy. Changes of the spec that wait for the end of the
/// pause do not count, because the spec asks for that.
fn is_paused_without_fault(facts: &Facts<'_>, state: Phase, waiting: &[WaitingOn]) -> bool {
    let is_harmless = |reason: &WaitingOn| reason.is_note() || *reason == WaitingOn::Paused;
    let is_healthy = match facts.membership {
        Some(membership) => {
            membership.alarms.is_empty() && facts.other_unhealthy_voter(None).is_none()
        }
        None => {
            is_hibernated(facts, state) || state == Phase::Bootstrapping && facts.objects.is_empty()
        }
    };
    is_healthy && waiting.iter().all(is_harmless)
}

/// `state`: the phase that the cluster would have if it were not paused.
fn available(facts: &Facts<'_>, summary: &Summary, state: Phase) -> (Truth, &'static str) {
    // The member list was read linearizably, so there is a quorum, even if too few voters are known to
    // be healthy. After a restart of the operator none is for some seconds.
    let migration = facts.observed.migration.as_ref();
    let is_source =
        migration.is_some_and(|migration| migration.to == Side::Own && !migration.has_begun());
    if summary.quorum.is_some() && !is_source {
        return (Truth::True, "QuorumAvailable");
    }
    if is_hibernated(facts, state) {
        return (Truth::False, "Hibernated");
    }
    if facts.observed.recorded.cluster_id.is_none() {
        return (Truth::False, "Bootstrapping");
    }
    match why_no_quorum(facts) {
        why @ WaitingOn::QuorumUnreachable { .. } => (Truth::Unknown, why.reason()),
        why @ (WaitingOn::NoLeader { .. } | WaitingOn::NothingCommits) => {
            (Truth::False, why.reason())
        }
        _ if facts.is_stopped_on_purpose() => (Truth::False, "Starting"),
        why => (Truth::False, why.reason()),
    }
}

/// A hibernated cluster whose new spec is rejected has another phase.
fn is_hibernated(facts: &Facts<'_>, state: Phase) -> bool {
    let target = facts.observed.recorded.target.as_ref();
    matches!(state, Phase::Hibernated | Phase::Hibernating)
        || target.is_some_and(|target| target.replicas == 0)
}

/// `available`: status and reason of the condition `Available`, which also explain this condition
/// while the member list cannot be read.
fn degraded(
    facts: &Facts<'_>,
    state: Phase,
    available: (Truth, &'static str),
    waiting: &[WaitingOn],
) -> (Truth, &'static str) {
    let alarm = |reason: &WaitingOn| matches!(reason, WaitingOn::AlarmRaised { .. });
    if waiting.iter().any(alarm) {
        return (Truth::True, "AlarmRaised");
    }
    if facts.membership.is_some() {
        let mut etcd = facts.side_voters(Side::Etcd).into_iter();
        let are_healthy = etcd.all(|voter| facts.is_healthy(voter));
        return match facts.other_unhealthy_voter(None) {
            None if are_healthy => (Truth::False, "AllHealthy"),
            _ => (Truth::True, "VoterUnhealthy"),
        };
    }
    // Before the bootstrap, in hibernation and during a deletion no voter is expected to run.
    let expected = is_hibernated(facts, state)
        || state == Phase::Deleting
        || waiting.contains(&WaitingOn::HandedOver)
        || facts.observed.recorded.cluster_id.is_none();
    match available {
        (Truth::False, reason) if !expected => (Truth::True, reason),
        as_available => as_available,
    }
}

/// The message that replaces the numbers of the quorum while there is none.
fn without_quorum(facts: &Facts<'_>, state: Phase, waiting: &[WaitingOn]) -> String {
    let count = |number: usize, noun: &str| match number {
        1 => format!("1 {noun}"),
        many => format!("{many} {noun}s"),
    };
    if matches!(state, Phase::Hibernated | Phase::Hibernating) {
        let objects = facts.objects.iter();
        let volumes = objects.filter(|object| facts::has_usable_volume(object));
        return format!(
            "{}: {}, {} kept",
            if state == Phase::Hibernated { "hibernated" } else { "hibernating" },
            count(facts.objects.len(), "member"),
            count(volumes.count(), "volume")
        );
    }
    let is_reason = |reason: &&WaitingOn| {
        matches!(
            reason,
            WaitingOn::QuorumLost { .. }
                | WaitingOn::QuorumNotRunning { .. }
                | WaitingOn::QuorumUnreachable { .. }
                | WaitingOn::NoLeader { .. }
                | WaitingOn::NothingCommits
                | WaitingOn::AdoptionIncomplete { .. }
        )
    };
    let mut blocks = waiting.iter().filter(|reason| !reason.is_note());
    let why = waiting.iter().find(is_reason).or_else(|| blocks.next());
    match why {
        None if state == Phase::Bootstrapping => {
            "the cluster has not been bootstrapped yet".to_owned()
        }
        Some(WaitingOn::Paused) | None => {
            let (voters, answering, needed) = facts.last_count();
            format!("{answering} of {voters} voters answer, {needed} are needed")
        }
        Some(why) => why.message(facts.observed),
    }
}

fn membership_stable(observed: &Observed, summary: &Summary, waiting: &[WaitingOn]) -> Condition {
    let kind = ConditionKind::MembershipStable;
    let unknown = |reason: &&WaitingOn| matches!(reason, WaitingOn::UnknownMember { .. });
    if let Some(unknown) = waiting.iter().find(unknown) {
        return condition(kind, false, unknown.reason(), unknown.message(observed));
    }
    let operation = summary.operation.as_ref().map(|operation| &operation.kind);
    let changes = operation.filter(|kind| !kind.joining().is_empty() || kind.leaving().is_some());
    match changes {
        Some(operation) => condition(kind, false, "Joining", operation.to_string()),
        None => condition(kind, true, "Stable", "no member is being added or removed"),
    }
}

fn version_current(observed: &Observed, summary: &Summary) -> Condition {
    let kind = ConditionKind::VersionCurrent;
    let desired = &observed.desired.revision;
    let is_outdated = |has: &&String| *has != desired;
    let revisions = summary.members.iter().flat_map(|member| &member.revision);
    let outdated = revisions.filter(is_outdated).count();
    if outdated == 0 {
        if !observed.members.iter().any(may_run) {
            return condition(kind, Truth::Unknown, "NoMemberRuns", "no member runs");
        }
        let message = "every member runs the version and revision of the spec";
        return condition(kind, true, "Current", message);
    }
    let message =
        format!("members that do not run the version and revision of the spec: {outdated}");
    condition(kind, false, "Outdated", message)
}

/// A Pod that could not be read may run, and one that terminates runs until its grace period ends.
fn may_run(member: &MemberObject) -> bool {
    match &member.pod {
        Pod::Unknown => true,
        Pod::Absent => false,
        Pod::Present(pod) => {
            matches!(pod.phase, PodPhase::Running { .. } | PodPhase::Terminating)
        }
    }
}

/// A condition that is true while the plan has a certain reason to wait. `which` returns the
/// condition's reason.
fn while_waiting(
    kind: ConditionKind,
    waiting: &[WaitingOn],
    which: fn(&WaitingOn) -> Option<&'static str>,
) -> Condition {
    let mut found = waiting.iter().filter_map(|wait| Some((which(wait)?, wait)));
    match found.next() {
        Some((reason, wait)) => condition(kind, true, reason, wait.to_string()),
        None => condition(kind, false, "Idle", ""),
    }
}

/// Pods that the PodDisruptionBudget counts: those of voters that are ready and not being deleted.
fn counted_by_budget(observed: &Observed) -> usize {
    let counts = |member: &&MemberObject| match &member.pod {
        Pod::Present(pod) => {
            let ready = pod.phase == PodPhase::Running { ready: true };
            ready && pod.labelled && pod.labelled_voter
        }
        _ => false,
    };
    observed.members.iter().filter(counts).count()
}

/// Whether the PodDisruptionBudget allows the eviction of a voter now.
struct Evictions {
    budget: Budget,
    /// With one or two voters, evictions are allowed, each of which is an outage. With three or
    /// more, an eviction waits until all voters are healthy.
    allowed_without_tolerance: bool,
    voters: usize,
    replicas: usize,
    counted: usize,
}

impl Evictions {
    fn condition(&self) -> Condition {
        let few = self.voters.max(self.replicas) <= 2;
        let (status, reason, message) = match self.budget {
            Budget::Absent => (Truth::True, "Disabled", "there is no PodDisruptionBudget"),
            Budget::Unknown => {
                (Truth::Unknown, "NoTolerance", "the PodDisruptionBudget could not be read")
            }
            Budget::Present(0) => (
                Truth::True,
                "EvictionAllowed",
                "evictions are allowed, although each one is an outage until the pod runs again",
            ),
            Budget::Present(min_available) if self.counted > min_available as usize => {
                (Truth::True, "Tolerant", "one voter may be evicted at a time")
            }
            Budget::Present(_) if few && !self.allowed_without_tolerance => (
                Truth::False,
                "NoTolerance",
                "every eviction is refused, because no voter may be lost; to allow evictions, set \
                 spec.podDisruptionBudget.withoutTolerance to Allow",
            ),
            Budget::Present(_) if few => (
                Truth::False,
                "NoTolerance",
                "the only voter has a local volume, so a drain waits until the operator has moved it \
                 to another node",
            ),
            Budget::Present(_) => (
                Truth::False,
                "NoTolerance",
                "every eviction is refused until more voters are healthy, because no voter may be \
                 lost now",
            ),
        };
        condition(ConditionKind::Evictable, status, reason, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evictable_shows_what_the_disruption_budget_allows() {
        let evictable = |budget, allowed_without_tolerance, voters, replicas, counted| {
            let evictions =
                Evictions { budget, allowed_without_tolerance, voters, replicas, counted };
            let condition = evictions.condition();
            let names_field = condition.message.contains("withoutTolerance");
            (condition.status, names_field)
        };
        let allow = true;
        let refuse = false;
        let yes = (Truth::True, false);
        assert_eq!(evictable(Budget::Present(2), refuse, 3, 3, 3), yes);
        assert_eq!(evictable(Budget::Present(0), allow, 1, 1, 1), yes);
        assert_eq!(evictable(Budget::Absent, refuse, 3, 3, 2), yes);
        // Scaling from three to five, before the fourth member is a voter.
        assert_eq!(evictable(Budget::Present(2), refuse, 3, 5, 3), yes);
        let not_now = (Truth::False, false);
        assert_eq!(evictable(Budget::Present(3), refuse, 3, 5, 3), not_now);
        // With one of three voters down, `withoutTolerance` has no effect.
        assert_eq!(evictable(Budget::Present(2), allow, 3, 3, 2), not_now);
        assert_eq!(evictable(Budget::Present(2), refuse, 3, 3, 2), not_now);
        // Scaling from one to three.
        assert_eq!(evictable(Budget::Present(1), refuse, 1, 3, 1), not_now);
        let names_field = (Truth::False, true);
        assert_eq!(evictable(Budget::Present(1), refuse, 1, 1, 1), names_field);
        assert_eq!(evictable(Budget::Present(2), refuse, 2, 2, 2), names_field);
        let unknown = (Truth::Unknown, false);
        assert_eq!(evictable(Budget::Unknown, allow, 1, 1, 0), unknown);
    }
}
