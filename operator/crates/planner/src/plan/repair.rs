//! Actions that are safe with and without a quorum: create a missing Pod on its member's volume,
//! and give a Pod that cannot start or serve the revision that repairs it. Without a quorum these are
//! the only actions.

use crate::facts::{answer, broken, has_usable_volume, pod};
use crate::no_quorum::why_no_quorum;
use crate::{
    Action, MemberObject, OperationKind, Part, Pod, PodPhase, Start, Target, Volume, WaitingOn, Why,
};

use super::{Next, Planner};

impl<'a> Planner<'a> {
    /// Creates missing Pods of members that have a volume. A new member also gets a volume. A
    /// member that had data does not, because an empty volume under an old ID could vote twice in
    /// the same term.
    pub(super) fn start_again(&mut self) -> Next {
        let started = self.for_each_member(Planner::start_one_again);
        match started {
            Next::Act(action) => Next::Act(action),
            Next::Wait | Next::Idle => Next::Idle,
        }
    }

    fn start_one_again(&mut self, object: &'a MemberObject) -> Next {
        if !self.may_start(object) || self.facts.is_stopped(object) {
            return Next::Idle;
        }
        if let Some(pod) = pod(object) {
            if !pod.labelled && pod.phase != PodPhase::Terminating {
                return self.attempt(Action::LabelPod {
                    name: object.name.clone(),
                    uid: pod.uid.clone(),
                    voter: pod.labelled_voter,
                });
            }
            if pod.phase == PodPhase::Ended && !pod.node_silent {
                return self.delete_pod(object, Why::Ended);
            }
            if self.joins_an_old_membership(object) {
                return self.delete_pod(object, Why::JoinsAnOldMembership);
            }
            return Next::Idle;
        }
        if object.pod == Pod::Unknown {
            return self.unreadable(&object.name, Part::Pod);
        }
        let unstarted = self.facts.member_of(object).is_some() && !self.has_started(object);
        if object.volume == Volume::Absent && unstarted {
            return self.attempt(Action::EnsureVolume { name: object.name.clone() });
        }
        if has_usable_volume(object) && !self.facts.stays_unmounted(object) {
            return self.start_pod(object, Start::Existing);
        }
        Next::Idle
    }

    /// A joining member compares its arguments with the membership, and ends if they differ.
    fn joins_an_old_membership(&self, object: &MemberObject) -> bool {
        let (Some(membership), Some(pod)) = (self.facts.membership, pod(object)) else {
            return false;
        };
        let old = pod.membership.as_ref().is_some_and(|digest| *digest != membership.digest);
        let not_up = matches!(pod.phase, PodPhase::Pending(_) | PodPhase::CrashLooping { .. });
        let unstarted = self.facts.member_of(object).is_some() && !self.has_started(object);
        unstarted && old && not_up && !pod.node_silent
    }

    /// Gives the newest revision to Pods that cannot start, unless another member cannot start with
    /// it either. An edit of the spec that may repair them is taken as the target at once.
    pub(super) fn repair(&mut self) -> Next {
        let mut stuck: Vec<_> = self
            .facts
            .objects
            .iter()
            .copied()
            .filter(|object| self.may_start(object) && !self.facts.healthy(object))
            .filter(|object| match &object.pod {
                Pod::Present(pod) => broken(pod).is_some() || self.runs_in_vain(object),
                Pod::Absent => self.facts.rejected(&object.name, &object.revision),
                Pod::Unknown => false,
            })
            .collect();
        if stuck.is_empty() {
            return Next::Idle;
        }
        let desired = &self.facts.observed.desired;
        let target = self.facts.target();
        if let Some(target) = target
            && (desired.revision != target.revision || desired.version != target.version)
            && self.version_is_acceptable()
        {
            return Next::Act(Action::RecordTarget(Target {
                generation: desired.generation,
                replicas: target.replicas,
                version: desired.version,
                revision: desired.revision.clone(),
            }));
        }
        let newest = self.revision();
        // Pods that crash repeatedly come last: the cause may be their volume.
        stuck.sort_by_key(|object| {
            let crashes =
                pod(object).is_some_and(|pod| matches!(pod.phase, PodPhase::CrashLooping { .. }));
            (crashes, object.number)
        });
        for object in stuck {
            let fits =
                self.facts.may_have(object, &newest) && !self.facts.is_unsuitable_for_trial(object);
            if !self.facts.outdated(object) || !fits {
                continue;
            }
            let why = if self.runs_in_vain(object) {
                Why::OutdatedWithoutQuorum
            } else {
                Why::CannotStart
            };
            let next = match self.set_target_revision(object) {
                Next::Idle => self.delete_pod(object, why),
                next => next,
            };
            if let Next::Act(action) = next {
                return Next::Act(action);
            }
        }
        Next::Idle
    }

    /// Whether a member runs with a revision that may keep the operator from ever reaching a quorum,
    /// and may be restarted without one.
    fn runs_in_vain(&self, object: &MemberObject) -> bool {
        let runs = pod(object)
            .is_some_and(|pod| matches!(pod.phase, PodPhase::Running { .. }) && !pod.node_silent);
        let fails = runs && self.facts.membership.is_none() && self.facts.dead(object);
        if !fails || self.facts.is_ephemeral() {
            return false;
        }
        match self.facts.operation().map(|operation| &operation.kind) {
            // Its TLS settings may not fit the peer URLs on the volumes. A ready Pod shows a quorum
            // that only the operator does not reach.
            Some(OperationKind::Adopt { .. }) => {
                let mut pods = self.facts.objects.iter().filter_map(|object| pod(object));
                pods.all(|pod| pod.phase != PodPhase::Running { ready: true })
            }
            // The new revision of the only voter may lock the operator out, as a flag for cipher
            // suites or a proxy can. Every restart of this voter is an outage.
            Some(OperationKind::RollMember { member }) => {
                let voters = self.facts.last_voters().map(|voter| &voter.name);
                *member == object.name
                    && voters.eq([member])
                    && self.facts.policy.accept_outage
                    && self.facts.is_overdue()
            }
            _ => false,
        }
    }

    /// Ends the plan if there is no quorum, and notes the reasons.
    pub(super) fn without_quorum(&mut self) -> Next {
        if self.facts.membership.is_some() {
            return Next::Idle;
        }
        for object in self.facts.objects.clone() {
            if self.may_start(object) && answer(object).is_none() {
                self.wait_for(object);
            }
        }
        match self.facts.operation().map(|operation| &operation.kind) {
            Some(OperationKind::Adopt { .. }) => self.note(WaitingOn::AdoptionIncomplete {
                answering: self.facts.objects.iter().filter_map(|o| answer(o)).count(),
                volumes: self.facts.objects.len(),
            }),
            _ if self.facts.is_stopped_on_purpose() && !self.waiting.is_empty() => {}
            _ => self.note(why_no_quorum(&self.facts)),
        }
        self.overdue();
        // All Pods stay ready while nothing commits, and the sound ones serve reads and leases.
        let voters = self.facts.last_voters().count();
        if self.facts.policy.budget
            && voters > 2
            && self.waiting.contains(&WaitingOn::NothingCommits)
            && let Next::Act(action) = self.set_budget(u32::try_from(voters).ok())
        {
            return Next::Act(action);
        }
        Next::Wait
    }
}
