//! The plan: a list of stages, the most urgent first. A stage returns an action, waits, or lets the
//! next stage decide.

mod adopt;
mod bootstrap;
mod cleanup;
mod continue_operation;
mod findings;
mod hibernate;
mod migrate;
mod next_operation;
mod precedence;
mod recover;
mod repair;
mod steer;
mod successor;
mod volumes;

use crate::attention::command;
use crate::facts::{Facts, Trial, broken, claim_deleted, is_down, pod, volume};
use crate::{
    Action, AlarmKind, Broken, Domain, MemberObject, Observed, Operation, OperationKind, Outcome,
    Part, PodPhase, Policy, Retention, Role, Side, Start, Summary, Volume, VolumePhase, WaitingOn,
    Why,
};

/// The first delay after a failed action. It doubles with each further failure.
const AGAIN_FIRST_MS: u64 = 500;

/// The longest delay after a failed action. After a quota was raised or a policy was corrected, the
/// action succeeds within this time.
const AGAIN_MAX_MS: u64 = 60_000;

/// The next action, the reasons for waiting, and the state for the status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// `None`: no action is needed, or `waiting` has the reasons why none is possible.
    pub action: Option<Action>,
    /// The reasons for all actions that are not taken. If the cluster matches its spec, these are
    /// notes only ([`WaitingOn::is_note`]).
    pub waiting: Vec<WaitingOn>,
    /// The reasons that need a person, each with the command to begin with.
    pub commands: Vec<(WaitingOn, String)>,
    pub summary: Summary,
}

impl Plan {
    /// The command for one of the reasons to wait; `None` if nobody has to act.
    pub fn command(&self, reason: &WaitingOn) -> Option<&str> {
        let (_, command) = self.commands.iter().find(|(other, _)| other == reason)?;
        Some(command)
    }
}

/// Plans the next action for a cluster. The result depends on the arguments only.
pub fn plan(observed: &Observed, policy: &Policy) -> Plan {
    let mut planner = Planner { facts: Facts::of(observed, policy), waiting: Vec::new() };
    let action = planner.decide();
    planner.omit_passing_refusals();
    planner.report_requests();
    planner.report_findings();
    planner.report_deleted_claims();
    planner.report_unused_volumes();
    planner.report_stray_pods();
    planner.report_places();
    let Planner { facts, waiting } = planner;
    let summary = Summary::of(&facts, action.as_ref(), &waiting);
    let with_command = |reason: &WaitingOn| Some((reason.clone(), command(&facts, reason)?));
    let commands = waiting.iter().filter_map(with_command).collect();
    Plan { action, waiting, commands, summary }
}

/// The result of a stage.
enum Next {
    Act(Action),
    /// End the plan without an action. The reasons are in `waiting`.
    Wait,
    /// Continue with the next stage.
    Idle,
}

struct Planner<'a> {
    facts: Facts<'a>,
    waiting: Vec<WaitingOn>,
}

impl<'a> Planner<'a> {
    fn decide(&mut self) -> Option<Action> {
        let stages = [
            Planner::paused,
            Planner::deleted,
            // There is no quorum yet, or it is lost.
            Planner::examine_source,
            Planner::bootstrap,
            Planner::same_cluster,
            Planner::recover,
            Planner::grow_volumes,
            Planner::hibernate,
            Planner::start_again,
            Planner::repair,
            Planner::without_quorum,
            Planner::without_commits,
            // There is a quorum.
            Planner::services,
            Planner::unknown_members,
            Planner::missing_objects,
            Planner::cleanup,
            Planner::labels,
            Planner::alarms,
            Planner::record,
            Planner::budget,
            Planner::steer,
            Planner::migrate,
            Planner::postpone,
            Planner::continue_operation,
            Planner::restart_first,
            Planner::replace,
            Planner::upgrade,
            Planner::scale,
            Planner::peer_urls,
            Planner::volumes,
            Planner::roll,
            Planner::begin_hand_over,
        ];
        for stage in stages {
            match stage(self) {
                Next::Act(action) if self.is_delayed(&action) => return None,
                Next::Act(action) => return Some(action),
                Next::Wait => return None,
                Next::Idle => {}
            }
        }
        None
    }

    fn paused(&mut self) -> Next {
        if !self.facts.observed.desired.paused {
            return Next::Idle;
        }
        self.note(WaitingOn::Paused);
        // A cluster that clients cannot reach is not ready, paused or not.
        for object in self.facts.objects.clone() {
            if self.is_voter(object) && self.facts.healthy(object) {
                self.note_unready(object);
            }
        }
        Next::Wait
    }

    // ---- failed actions

    /// Whether this action has failed and its delay has not passed. The failure is noted even if
    /// the delay has passed; otherwise each retry would cause a new Event.
    fn is_delayed(&mut self, action: &Action) -> bool {
        let Some(failed) = self.facts.failed(action) else {
            return false;
        };
        let doublings = failed.failures.saturating_sub(1).min(10);
        let delay_ms = match action.remedy() {
            Some(_) => AGAIN_MAX_MS,
            None => (AGAIN_FIRST_MS << doublings).min(AGAIN_MAX_MS),
        };
        let in_ms = delay_ms.saturating_sub(self.facts.since(failed.at_ms));
        let why = failed.why.clone();
        match action {
            Action::EnsurePod { name, revision, .. }
            | Action::EnsureMemberObject { name, revision, .. }
                if failed.rejected =>
            {
                self.note(WaitingOn::PodRejected {
                    member: name.clone(),
                    revision: revision.clone(),
                    why,
                    in_ms,
                });
            }
            // The stage `alarms` has noted it.
            _ if action.remedy().is_some() => {}
            _ => {
                self.note(WaitingOn::ActionFailed { action: Box::new(action.clone()), why, in_ms })
            }
        }
        in_ms > 0
    }

    /// Acts, unless the same action has failed and its delay has not passed.
    fn attempt(&mut self, action: Action) -> Next {
        if self.is_delayed(&action) { Next::Wait } else { Next::Act(action) }
    }

    /// The first action for any of the members. A member that waits does not delay the others: the
    /// result is `Wait` only if there is no action for any of them.
    fn for_each_member(
        &mut self,
        mut next: impl FnMut(&mut Self, &'a MemberObject) -> Next,
    ) -> Next {
        let mut waits = false;
        for object in self.facts.objects.clone() {
            match next(self, object) {
                Next::Act(action) => return Next::Act(action),
                Next::Wait => waits = true,
                Next::Idle => {}
            }
        }
        if waits { Next::Wait } else { Next::Idle }
    }

    /// A step that waits only for voters that are starting or settling is not blocked: no user has to
    /// act. The reasons of these voters remain.
    fn omit_passing_refusals(&mut self) {
        let refuses = |reason: &WaitingOn| {
            matches!(reason, WaitingOn::QuorumUnsafe(_) | WaitingOn::UnhealthyVoter { .. })
        };
        if !self.waiting.iter().any(refuses) {
            return;
        }
        let mut etcd = self.facts.side_voters(Side::Etcd).into_iter();
        if !etcd.all(|voter| self.facts.is_healthy(voter)) {
            return;
        }
        let voters = self.facts.voter_objects();
        let unhealthy: Vec<_> = voters.filter(|voter| !self.facts.healthy(voter)).collect();
        if !unhealthy.is_empty() && unhealthy.iter().all(|voter| self.facts.is_on_its_way(voter)) {
            self.waiting.retain(|reason| !refuses(reason));
            for voter in unhealthy {
                self.wait_for(voter);
            }
        }
    }

    /// A cluster that was restored from a backup, or has adopted other volumes, does not use these.
    fn report_unused_volumes(&mut self) {
        let desired = &self.facts.observed.desired;
        let recorded = &self.facts.observed.recorded;
        let bootstraps = self
            .facts
            .operation()
            .is_some_and(|operation| matches!(operation.kind, OperationKind::Bootstrap { .. }));
        // Otherwise an adoption may still take them.
        if recorded.cluster_id.is_none() && !bootstraps {
            return;
        }
        let mut kept: Vec<_> = self.facts.kept_volumes().iter().collect();
        kept.retain(|volume| !volume.released && volume.cluster_uid != desired.uid);
        kept.sort_by_key(|volume| volume.number);
        if !kept.is_empty() {
            let members = kept.iter().map(|volume| volume.member.clone()).collect();
            self.note(WaitingOn::VolumesLeftAlone { members });
        }
    }

    /// Reported in every plan, including those of a paused cluster.
    fn report_deleted_claims(&mut self) {
        for object in self.facts.objects.clone() {
            if claim_deleted(object) && self.facts.has_data(object) {
                self.note(WaitingOn::VolumeClaimDeleted { member: object.name.clone() });
            }
        }
    }

    /// Pods are spread over nodes where possible. If they share a node nevertheless, the operator
    /// does not move them: a user decides whether that justifies a replacement.
    fn report_places(&mut self) {
        let names =
            |voters: Vec<&MemberObject>| voters.iter().map(|voter| voter.name.clone()).collect();
        for (node, voters) in self.facts.shared_nodes() {
            self.note(WaitingOn::VotersShareNode { node: node.to_owned(), members: names(voters) });
        }
        // A change of the membership passes through other numbers.
        let replicas = self.facts.target().map(|target| target.replicas as usize);
        let is_settled = replicas == Some(self.facts.voters());
        for domain in [Domain::Node, Domain::Zone] {
            let allowed = crate::placement::required(&self.facts, domain).filter(|_| is_settled);
            let Some(allowed) = allowed else {
                continue;
            };
            for (place, voters) in self.facts.crowded(domain, allowed) {
                let place = place.to_owned();
                self.note(WaitingOn::SpreadNotMet {
                    domain,
                    place,
                    members: names(voters),
                    allowed,
                });
            }
        }
    }

    // ---- helpers

    fn note(&mut self, reason: WaitingOn) {
        if !self.waiting.contains(&reason) {
            self.waiting.push(reason);
        }
    }

    fn wait(&mut self, reason: WaitingOn) -> Next {
        self.note(reason);
        Next::Wait
    }

    fn unreadable(&mut self, member: &str, what: Part) -> Next {
        self.wait(WaitingOn::Unreadable { member: member.to_owned(), what })
    }

    /// Records a new operation that takes this many new member numbers.
    fn begin_operation(&mut self, kind: OperationKind, numbers: u64, replacement: bool) -> Next {
        let observed = self.facts.observed;
        // One of the new numbers could be that of an old volume.
        if numbers > 0 && observed.kept_volumes.is_none() {
            return self.unreadable(&observed.desired.cluster, Part::KeptVolumes);
        }
        Next::Act(Action::RecordOperation {
            operation: Operation {
                id: observed.recorded.operation_id_next,
                kind,
                started_ms: observed.now_ms,
                deadline_ms: observed.now_ms.saturating_add(self.facts.policy.operation_timeout_ms),
            },
            member_number_next: self.facts.next_number().saturating_add(numbers),
            counts_as_replacement: replacement,
        })
    }

    fn finish(&self, outcome: Outcome) -> Next {
        let Some(operation) = self.facts.operation() else {
            return Next::Idle;
        };
        let recovery_done = match &operation.kind {
            OperationKind::RecoverQuorum { order, .. } => Some(order.clone()),
            _ => None,
        };
        Next::Act(Action::FinishOperation { id: operation.id, outcome, recovery_done })
    }

    fn revision(&self) -> String {
        match self.facts.target() {
            Some(target) => target.revision.clone(),
            None => self.facts.observed.desired.revision.clone(),
        }
    }

    /// Creates a missing member object, with the newest revision that the API server accepts.
    fn ensure_object(&mut self, name: &str, number: u64, seed: bool) -> Next {
        let target = self.revision();
        let mut revision = target.clone();
        let is_unfit = self.facts.rejected(name, &target)
            || self.facts.is_too_new(&target)
            || matches!(self.facts.trial_for(name, &target), Trial::Withheld | Trial::Fails);
        if is_unfit && let Some(runs) = self.facts.other_revision(name, &target) {
            self.is_delayed(&Action::EnsureMemberObject {
                name: name.to_owned(),
                number,
                seed,
                revision: target,
            });
            revision = runs.to_owned();
        }
        self.attempt(Action::EnsureMemberObject { name: name.to_owned(), number, seed, revision })
    }

    /// Sets the revision of a member object, provided that the API server accepts a Pod of it.
    fn set_revision(&mut self, object: &MemberObject, revision: String) -> Next {
        if object.revision == revision {
            return Next::Idle;
        }
        self.attempt(Action::EnsureMemberObject {
            name: object.name.clone(),
            number: object.number,
            seed: object.seed,
            revision,
        })
    }

    /// Sets the revision of a member object to the target's.
    fn set_target_revision(&mut self, object: &MemberObject) -> Next {
        self.set_revision(object, self.revision())
    }

    /// Creates a missing Pod, with the newest revision that this member may have and that the API
    /// server accepts.
    fn start_pod(&mut self, object: &MemberObject, start: Start) -> Next {
        let newest = self.revision();
        let rejected = self.facts.rejected(&object.name, &object.revision);
        if object.revision != newest {
            // After hibernation no Pod runs, so the newest revision costs no extra restart. One
            // member tries it first.
            let wakes = self.facts.tries_revision_first();
            let renews = match self.facts.trial(object, &newest) {
                Trial::Works => true,
                Trial::Untried => wakes || rejected,
                Trial::Starting if wakes => {
                    return self.wait(WaitingOn::MemberStarting {
                        member: object.name.clone(),
                        pending: None,
                    });
                }
                Trial::Starting | Trial::Fails | Trial::Withheld => false,
            };
            if renews && let Next::Act(action) = self.set_revision(object, newest) {
                return Next::Act(action);
            }
        }
        if rejected
            && let Some(revision) = self.facts.other_revision(&object.name, &object.revision)
            && let Next::Act(action) = self.set_revision(object, revision.to_owned())
        {
            return Next::Act(action);
        }
        let membership = match start {
            Start::Existing => self.facts.membership.map(|membership| membership.digest.clone()),
            Start::New | Start::Recover | Start::Reserve => None,
        };
        self.attempt(Action::EnsurePod {
            name: object.name.clone(),
            revision: object.revision.clone(),
            start,
            membership,
        })
    }

    /// Whether this Pod must not be deleted. Kubernetes deletes a volume whose claim is being
    /// deleted as soon as no Pod uses it, so the Pod may only end once its member was removed or
    /// its data are not needed.
    fn must_keep_running(&self, object: &MemberObject, why: Why) -> bool {
        // Without a quorum, an ephemeral volume may have the last copy of the data.
        if self.facts.is_ephemeral() && why == Why::CannotStart {
            return self.facts.membership.is_none() && object.last_role == Some(Role::Voter);
        }
        let may_go = match why {
            Why::Removed => true,
            Why::Abandoned => self.survivor_data_intact(),
            Why::Hibernates | Why::ClusterDeleted => self.refuses_data_loss(why).is_none(),
            _ => false,
        };
        claim_deleted(object) && self.facts.has_data(object) && !may_go
    }

    /// The recovery in progress continues with data that are known to be intact.
    fn survivor_data_intact(&self) -> bool {
        let kind = self.facts.operation().map(|operation| &operation.kind);
        let Some(OperationKind::RecoverQuorum { survivor, .. }) = kind else {
            return false;
        };
        let survivor = self.facts.object(survivor);
        survivor.is_some_and(|survivor| self.facts.data_intact(survivor))
    }

    /// The reason if deleting all Pods would lose data that the user wants to keep.
    fn refuses_data_loss(&self, why: Why) -> Option<WaitingOn> {
        let deletes = why == Why::ClusterDeleted;
        if deletes && self.facts.observed.desired.retention == Retention::Delete {
            return None;
        }
        let members = self.facts.last_copies();
        (!members.is_empty()).then(|| WaitingOn::DataLossRefused {
            members: members.iter().map(|member| member.name.clone()).collect(),
            deletes,
        })
    }

    /// Deletes a Pod, unless it is being deleted already, its data would be lost, or the quorum may
    /// need its member. No other function plans the deletion of a member's Pod.
    fn delete_pod(&mut self, object: &MemberObject, why: Why) -> Next {
        if self.must_keep_running(object, why) {
            return Next::Idle;
        }
        let Some(pod) = pod(object).filter(|pod| pod.phase != PodPhase::Terminating) else {
            return Next::Idle;
        };
        // The next Pod would start the member on a part of its files.
        if pod.phase == PodPhase::Pending(crate::Pending::Restoring)
            && !matches!(why, Why::Removed | Why::Abandoned | Why::ClusterDeleted)
        {
            return self.wait_for(object);
        }
        let keeps_quorum = match why {
            Why::Outdated
            | Why::Requested
            | Why::Stopped
            | Why::VolumeGrows
            | Why::CannotStart
            | Why::Ended
            | Why::JoinsAnOldMembership => true,
            // It has no vote.
            Why::Removed | Why::Reserved => false,
            // A user has asked for the end of this quorum.
            Why::Hibernates | Why::ClusterDeleted | Why::Abandoned | Why::Recovers => false,
            // The cluster serves no client yet, or a user has accepted the outage of its only voter.
            Why::Begun | Why::OutdatedWithoutQuorum => false,
        };
        if keeps_quorum && !self.quorum_can_spare(object) {
            return Next::Wait;
        }
        self.attempt(Action::DeletePod { name: object.name.clone(), uid: pod.uid.clone(), why })
    }

    /// The quorum check of every restart: a voter that may run stops only if the others are a healthy
    /// quorum, whatever its own health seems to be. Notes the reason if they are not.
    fn quorum_can_spare(&mut self, object: &MemberObject) -> bool {
        // There may be a quorum that the operator does not reach.
        if self.facts.membership.is_none() {
            return is_down(object);
        }
        let Some(verdict) = self.facts.refusal_to_stop(object) else {
            return true;
        };
        let voters = self.facts.voters();
        if voters <= 2 {
            self.note(WaitingOn::OutageNotAccepted { member: object.name.clone(), voters });
        } else {
            self.explain_unhealthy_voters();
            self.note(WaitingOn::QuorumUnsafe(Box::new(verdict)));
        }
        false
    }

    /// Notes the reason why a member does not count as healthy yet.
    fn wait_for(&mut self, object: &MemberObject) -> Next {
        let member = object.name.clone();
        let Some(pod) = pod(object) else {
            if self.facts.is_stopped(object) {
                return self.wait(WaitingOn::MemberStopped { member });
            }
            let lost = match &object.volume {
                Volume::Unknown => return self.unreadable(&member, Part::Volume),
                Volume::Absent => Some(Broken::NoVolume),
                Volume::Present(volume) => match volume.phase {
                    VolumePhase::Bound | VolumePhase::Pending | VolumePhase::NoNodeNow => None,
                    VolumePhase::Stranded => Some(Broken::Stranded),
                    VolumePhase::Lost if volume.recreated => Some(Broken::RecreatedVolume),
                    VolumePhase::Lost | VolumePhase::Terminating => Some(Broken::NoVolume),
                },
            };
            return match (&object.pod, lost) {
                (crate::Pod::Unknown, _) => self.unreadable(&member, Part::Pod),
                (_, Some(how)) => self.wait(WaitingOn::MemberCannotStart { member, how }),
                // The rejection is noted where the Pod is created.
                (_, None) if self.facts.rejected(&member, &object.revision) => Next::Wait,
                (_, None) => self.wait(WaitingOn::MemberStarting { member, pending: None }),
            };
        };
        if self.facts.finds_no_node(object)
            && let Some(OperationKind::ReplaceMember { old, .. }) =
                self.facts.operation().map(|operation| &operation.kind)
            && self.facts.object(old).is_some_and(|old| self.is_voter(old))
        {
            return self.wait(WaitingOn::NoSpareNode { member, old: old.clone() });
        }
        if let Some(mut how) = broken(pod) {
            let volume = volume(object);
            if volume.is_some_and(|volume| volume.phase == VolumePhase::Stranded) {
                how = Broken::Stranded;
            }
            if volume.is_some_and(|volume| volume.nodes_unread) {
                self.unreadable(&member, Part::Nodes);
            }
            return self.wait(WaitingOn::MemberCannotStart { member, how });
        }
        if pod.phase == PodPhase::Terminating {
            let node_silent = pod.node_silent;
            return self.wait(WaitingOn::PodTerminating { member, node_silent });
        }
        if pod.node_silent && !self.facts.healthy(object) {
            return self.wait(WaitingOn::NodeSilent { member });
        }
        if let PodPhase::Pending(pending) = pod.phase {
            let pending = Some(pending);
            return self.wait(WaitingOn::MemberStarting { member, pending });
        }
        if let Some(fault) = findings::reported_fault(object) {
            return self.wait(fault);
        }
        let good_since = crate::facts::answer(object).and_then(|answer| answer.good_since_ms);
        let Some(good_since) = good_since else {
            // The Pod of a member that has just ended is still reported as ready.
            let for_ms = self.facts.unhealthy_ms(object);
            if pod.phase == (PodPhase::Running { ready: true })
                && !pod.starting
                && crate::facts::answer(object).is_none()
                && for_ms >= Some(self.facts.policy.min_healthy_ms)
            {
                return self.wait(WaitingOn::MemberUnreachable { member });
            }
            let pending = None;
            return self.wait(WaitingOn::MemberStarting { member, pending });
        };
        if self.facts.corrupt(object) {
            return self
                .wait(WaitingOn::AlarmRaised { member: Some(member), kind: AlarmKind::Corrupt });
        }
        let allowed = self.facts.policy.lag_max;
        if let Some(behind) = self.facts.lag(object).filter(|behind| *behind > allowed) {
            return self.wait(WaitingOn::LearnerCatchingUp { member, behind, allowed });
        }
        let reason = WaitingOn::MemberSettling {
            member,
            for_ms: self.facts.since(good_since),
            needed_ms: self.facts.policy.min_healthy_ms,
        };
        self.wait(reason)
    }

    /// Deletes the Pod, the volume and the object of a removed member.
    fn delete_leftovers(&mut self, object: &MemberObject) -> Next {
        match self.delete_pod(object, Why::Removed) {
            Next::Idle => {}
            act => return act,
        }
        if object.volume == Volume::Unknown {
            return self.unreadable(&object.name, Part::Volume);
        }
        let name = object.name.clone();
        if let Some(volume) = volume(object) {
            let uid = volume.uid.clone();
            let keeps =
                self.facts.observed.desired.retention == Retention::Retain || volume.recreated;
            // An adopted volume whose member is not in the membership is not changed.
            let others = volume.cluster_uid != self.facts.observed.desired.uid;
            let goes = others || volume.phase == VolumePhase::Terminating;
            if keeps && !volume.released && !goes {
                return self.attempt(Action::ReleaseVolume { name, uid });
            }
            if !keeps && !goes {
                return self.attempt(Action::DeleteVolume { name, uid });
            }
        }
        let uid = object.uid.clone();
        self.attempt(Action::DeleteMemberObject { name, uid })
    }

    /// The member is in the membership and has started at least once.
    fn has_started(&self, object: &MemberObject) -> bool {
        self.facts.member_of(object).is_some_and(|member| !member.name.is_empty())
    }

    fn is_voter(&self, object: &MemberObject) -> bool {
        self.facts.role(object) == Some(Role::Voter)
    }
}
