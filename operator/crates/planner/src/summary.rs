//! The state of the cluster for its status: phase, quorum, members.

use quorum::{MemberId, Role};

use crate::conditions::conditions;
use crate::facts::{self, Facts};
use crate::{
    Action, Condition, Domain, MemberObject, Operation, Outcome, Pod, Progress, WaitingOn,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    pub phase: Phase,
    /// `None` while the membership cannot be read.
    pub quorum: Option<Quorum>,
    /// Sorted by number.
    pub members: Vec<MemberSummary>,
    /// The last revision that all members had. The observer keeps it in the cluster's status.
    pub current_revision: Option<String>,
    /// The operation after this plan's action.
    pub operation: Option<Operation>,
    /// Why the operation ends with this plan's action, unless it ends as planned.
    pub cancelled: Option<String>,
    pub migration: Option<Progress>,
    /// In the order in which they are shown.
    pub conditions: Vec<Condition>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    /// It has never had a quorum.
    Bootstrapping,
    Ready,
    /// The operator acts or waits.
    Working,
    Paused,
    Hibernating,
    /// There are no Pods; all volumes are kept.
    Hibernated,
    QuorumLost,
    /// A user has to act.
    Stalled,
    Deleting,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quorum {
    pub voters: usize,
    pub learners: usize,
    pub healthy: usize,
    /// Healthy voters that a quorum needs.
    pub needed: usize,
    /// Nodes that may fail without losing the quorum. Voters on the same node fail together.
    pub tolerance: usize,
    /// The same for zones. `None` unless the zones of the voters are known.
    pub zone_tolerance: Option<usize>,
    pub leader: MemberId,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberSummary {
    pub name: String,
    /// `None` until it is in the membership.
    pub id: Option<MemberId>,
    /// `None` until it is in the membership, or is the first member and its Pod is ready. The
    /// observer keeps the last one in the member's status.
    pub role: Option<Role>,
    /// It is the leader.
    pub leads: bool,
    pub healthy: bool,
    /// Entries that its log lacks, if that is known.
    pub lag: Option<u64>,
    /// The revision of its Pod.
    pub revision: Option<String>,
    /// Its volume is known to hold its data. The observer keeps this in the member's status,
    /// because it cannot be observed after the Pod is deleted.
    pub data_intact: bool,
    /// Its hash has differed from that of the others since it was last healthy. The observer keeps
    /// this in the member's status too.
    pub data_differs: bool,
    /// The beginning of the time after which it is replaced, while it is unhealthy. The observer keeps
    /// this in the member's status too.
    pub failed_since_ms: Option<u64>,
    pub waiting: Vec<WaitingOn>,
}

impl Phase {
    /// The name in the status.
    pub fn name(self) -> &'static str {
        match self {
            Phase::Bootstrapping => "Bootstrapping",
            Phase::Ready => "Ready",
            Phase::Working => "Working",
            Phase::Paused => "Paused",
            Phase::Hibernating => "Hibernating",
            Phase::Hibernated => "Hibernated",
            Phase::QuorumLost => "QuorumLost",
            Phase::Stalled => "Stalled",
            Phase::Deleting => "Deleting",
        }
    }
}

impl Summary {
    pub(crate) fn of(facts: &Facts<'_>, action: Option<&Action>, waiting: &[WaitingOn]) -> Summary {
        let mut summary = Summary {
            phase: phase(facts, action, waiting),
            quorum: facts.membership.map(|membership| arithmetic(facts, membership.leader)),
            members: facts.objects.iter().map(|object| member(facts, object, waiting)).collect(),
            current_revision: facts.current_revision().cloned(),
            operation: operation(facts, action),
            cancelled: action
                .filter(|action| is_cancellation(action))
                .map(|action| action.message(facts.observed)),
            migration: facts
                .observed
                .migration
                .as_ref()
                .map(|migration| Progress::of(facts, migration)),
            conditions: Vec::new(),
        };
        summary.conditions = conditions(facts, &summary, action, waiting);
        summary
    }
}

/// An operation that is only postponed continues later, and would cause a new Event each time.
fn is_cancellation(action: &Action) -> bool {
    let Action::FinishOperation { outcome, .. } = action else {
        return false;
    };
    matches!(outcome, Outcome::CameBack | Outcome::NotWanted | Outcome::CannotJoin)
}

fn phase(facts: &Facts<'_>, action: Option<&Action>, waiting: &[WaitingOn]) -> Phase {
    if facts.observed.desired.paused {
        return Phase::Paused;
    }
    phase_unless_paused(facts, action, waiting)
}

/// The phase that the cluster would have if it were not paused.
pub(crate) fn phase_unless_paused(
    facts: &Facts<'_>,
    action: Option<&Action>,
    waiting: &[WaitingOn],
) -> Phase {
    let desired = &facts.observed.desired;
    let has = |is: fn(&WaitingOn) -> bool| waiting.iter().any(is);
    if desired.deletion_requested && !desired.deletion_protection {
        return Phase::Deleting;
    }
    if action.is_none() && has(WaitingOn::is_stalled) {
        let lost = has(|reason| matches!(reason, WaitingOn::QuorumLost { .. }));
        return if lost { Phase::QuorumLost } else { Phase::Stalled };
    }
    let hibernates = facts.target().is_some_and(|target| target.replicas == 0);
    if hibernates && desired.replicas == 0 {
        let down = facts.objects.iter().all(|object| object.pod == Pod::Absent);
        return if down && action.is_none() { Phase::Hibernated } else { Phase::Hibernating };
    }
    if facts.observed.recorded.cluster_id.is_none() {
        return Phase::Bootstrapping;
    }
    if action.is_none() && waiting.iter().all(WaitingOn::is_note) {
        Phase::Ready
    } else {
        Phase::Working
    }
}

fn arithmetic(facts: &Facts<'_>, leader: MemberId) -> Quorum {
    let voters = facts.voters();
    let healthy = facts.view.voters();
    let healthy = healthy.filter(|voter| voter.is_healthy_voter()).count();
    let needed = quorum::need(voters);
    Quorum {
        voters,
        learners: facts.view.members.len() - voters,
        healthy,
        needed,
        tolerance: facts.tolerated(Domain::Node),
        zone_tolerance: facts.zones_tolerated(),
        leader,
    }
}

fn member(facts: &Facts<'_>, object: &MemberObject, waiting: &[WaitingOn]) -> MemberSummary {
    let concerns = |reason: &&WaitingOn| reason.member() == Some(object.name.as_str());
    MemberSummary {
        name: object.name.clone(),
        id: facts.member_of(object).map(|member| member.id),
        role: facts.role_to_record(object),
        leads: facts.leads(object),
        healthy: facts.healthy(object),
        lag: facts.lag(object),
        revision: facts::pod(object).map(|pod| pod.revision.clone()),
        data_intact: facts.data_intact(object),
        data_differs: facts.data_differs(object),
        failed_since_ms: facts.failed_since_ms(object),
        waiting: waiting.iter().filter(concerns).cloned().collect(),
    }
}

fn operation(facts: &Facts<'_>, action: Option<&Action>) -> Option<Operation> {
    match action {
        Some(Action::RecordOperation { operation, .. }) => Some(operation.clone()),
        Some(Action::FinishOperation { .. }) => None,
        _ => facts.operation().cloned(),
    }
}
