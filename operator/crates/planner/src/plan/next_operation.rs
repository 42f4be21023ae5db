//! The next operation, if none is in progress: record a new target, replace a member, add or remove
//! a member, restart a member. A new peer URL is a single action.

use quorum::Step;

use crate::facts::{
    Replacement, broken, claim_deleted, has_disk_fault, is_terminating, is_unready, pod,
    unready_sidecar,
};
use crate::{
    Action, BlockedChange, Domain, MemberObject, OperationKind, Replace, Target, Version,
    VersionRefused, WaitingOn,
};

use super::{Next, Planner};

impl Planner<'_> {
    // ---- the target

    /// The spec differs from the target.
    pub(super) fn differs(&self) -> bool {
        let desired = &self.facts.observed.desired;
        self.facts.target().is_none_or(|target| {
            target.replicas != desired.replicas
                || target.version != desired.version
                || target.revision != desired.revision
        })
    }

    pub(super) fn record_desired(&self) -> Next {
        let desired = &self.facts.observed.desired;
        Next::Act(Action::RecordTarget(Target {
            generation: desired.generation,
            replicas: desired.replicas,
            version: desired.version,
            revision: desired.revision.clone(),
        }))
    }

    /// Takes the spec as the new target. Between two operations every state is safe. During an
    /// operation this happens only if it is stuck, because the new spec may resolve that.
    ///
    /// Setting `replicas` to 0 ends every operation. An operation that can complete does so first;
    /// a stuck one is abandoned, and its remaining steps follow when the cluster wakes.
    pub(super) fn record(&mut self) -> Next {
        if !self.differs() || !self.acceptable() {
            return Next::Idle;
        }
        if self.facts.operation().is_none() || self.is_stuck() {
            return self.record_desired();
        }
        if let Some(target) = self.facts.target() {
            self.note(WaitingOn::TargetInProgress {
                generation: target.generation,
                next: self.facts.observed.desired.generation,
            });
        }
        Next::Idle
    }

    pub(super) fn is_stuck(&self) -> bool {
        let Some(operation) = self.facts.operation() else {
            return false;
        };
        let fixed = matches!(
            operation.kind,
            OperationKind::RecoverQuorum { .. } | OperationKind::Wake | OperationKind::Adopt { .. }
        );
        let cannot_start = operation.kind.members().into_iter().any(|name| {
            let Some(object) = self.facts.object(name) else {
                return self.facts.rejected(name, &self.revision());
            };
            match pod(object) {
                Some(pod) => broken(pod).is_some(),
                None => self.facts.rejected(name, &object.revision),
            }
        });
        !fixed && (self.facts.is_overdue() || cannot_start)
    }

    /// Whether the spec can be taken as the target. If not, the reason is noted.
    pub(super) fn acceptable(&mut self) -> bool {
        let replicas = self.facts.observed.desired.replicas;
        if replicas > 0 && replicas.is_multiple_of(2) && !self.facts.policy.allow_even_replicas {
            self.note(WaitingOn::EvenReplicasRefused { replicas });
            return false;
        }
        if replicas == 0 && self.facts.moving().is_some() {
            let why = "a cluster cannot hibernate during a migration; raise spec.replicas";
            self.note(WaitingOn::MigrationBlocked { why: why.to_owned() });
            return false;
        }
        // Members whose volume claims are being deleted are replaced first, because they lose their
        // data with their Pods.
        if replicas == 0
            && let Some(target) = self.facts.target()
            && self.facts.voter_objects().any(claim_deleted)
        {
            self.note(WaitingOn::TargetInProgress {
                generation: target.generation,
                next: self.facts.observed.desired.generation,
            });
            return false;
        }
        self.version_is_acceptable()
    }

    /// Compares with the versions that members have run, not with the last target: an edit that
    /// reverts a version which never started is not a downgrade. Neither is one that reverts an
    /// upgrade which has not reached all members: those that it has reached keep their version.
    pub(super) fn version_is_acceptable(&mut self) -> bool {
        let to = self.facts.observed.desired.version;
        let ran = self.facts.objects.iter();
        let Some(from) = ran.filter_map(|object| object.last_version).min() else {
            return true;
        };
        match refused(from, to) {
            Some(why) => {
                self.note(WaitingOn::VersionRefused { from, to, why });
                false
            }
            None => true,
        }
    }

    // ---- replacement

    pub(super) fn replace(&mut self) -> Next {
        if self.facts.target().is_none() {
            return Next::Wait;
        }
        let mut voters: Vec<_> = self.facts.voter_objects().collect();
        voters.sort_by_key(|voter| (!self.facts.corrupt(voter), voter.number));
        for voter in &voters {
            self.note_replacement(voter);
        }
        // If the cluster shrinks, these members are removed first and not replaced.
        if self.shrinks() {
            return Next::Idle;
        }
        let unwanted = |learner: &&MemberObject| learner.deletion_requested;
        let unwanted = self.facts.learner_objects().find(unwanted);
        if let Some(learner) = unwanted {
            let member = learner.name.clone();
            return self.begin_operation(OperationKind::RemoveMember { member }, 0, false);
        }
        for voter in &voters {
            let why = match self.facts.replacement(voter) {
                Replacement::Now { why: Replace::Asked } => Replace::Asked,
                _ if self.facts.must_move(voter) && !voter.deletion_requested => {
                    Replace::NodeLeaves
                }
                Replacement::Now { why } => why,
                _ if voter.deletion_requested => Replace::Asked,
                _ if claim_deleted(voter) && self.facts.serves(voter) => Replace::ClaimDeleted,
                _ => continue,
            };
            match self.begin_replacement(voter, why) {
                Next::Act(action) => return Next::Act(action),
                Next::Wait | Next::Idle => {}
            }
        }
        Next::Idle
    }

    /// The cluster has too many voters, and enough of them keep their volumes.
    pub(super) fn shrinks(&self) -> bool {
        let deleted = self.facts.voter_objects().filter(|voter| claim_deleted(voter));
        let keep = self.facts.voters() - deleted.count();
        let desired = self.facts.target().map(|target| target.replicas as usize);
        desired.is_some_and(|desired| self.facts.voters() > desired && keep >= desired)
    }

    pub(super) fn begin_replacement(&mut self, voter: &MemberObject, why: Replace) -> Next {
        if why.is_voluntary() && !self.facts.dead(voter) {
            if let Some(other) = self.facts.other_unhealthy_voter(Some(voter)) {
                self.note(WaitingOn::CannotLeaveYet { member: voter.name.clone() });
                return self.wait_for_unhealthy_voter(other, BlockedChange::Shrink);
            }
        } else if let Some(member) = self.facts.member_of(voter) {
            let verdict = self.facts.check_step(Step::Remove(member.id));
            if !verdict.allowed() {
                return self.wait(WaitingOn::QuorumUnsafe(Box::new(verdict)));
            }
        }
        // An existing learner becomes the replacement.
        let learner = self.facts.learner_objects().next();
        let number = self.facts.next_number();
        let kind = OperationKind::ReplaceMember {
            old: voter.name.clone(),
            new: learner
                .map_or_else(|| self.facts.name_for(number), |learner| learner.name.clone()),
            why,
        };
        let numbers = u64::from(learner.is_none());
        self.begin_operation(kind, numbers, !why.is_voluntary())
    }

    /// Notes when a member will be replaced, or why a failed one will not be.
    pub(super) fn note_replacement(&mut self, object: &MemberObject) {
        let member = object.name.clone();
        if let Some(in_ms) = self.facts.move_due_in_ms(object) {
            return self.note(WaitingOn::NodeLeaving { member, in_ms });
        }
        let replacement = self.facts.replacement(object);
        // The first reason is that of the conditions, and the cause says more than the remedy.
        if has_disk_fault(object) && replacement != Replacement::No {
            self.note(WaitingOn::DiskFailing { member: member.clone() });
        }
        match replacement {
            Replacement::No | Replacement::Now { .. } => {}
            Replacement::Later { why, in_ms } => {
                self.note(WaitingOn::ReplacementDue { member, why, in_ms });
            }
            Replacement::UsedUp { why, done, in_ms } => self.note(WaitingOn::ReplacementsUsedUp {
                member,
                why,
                done,
                allowed: self.facts.policy.replacements_per_hour_max,
                in_ms,
            }),
            Replacement::NotAllowed { why } => {
                self.note(WaitingOn::ReplacementNotAllowed { member, why });
            }
        }
    }

    // ---- the size

    /// Starts the next operation towards the target's number of replicas. If it has to wait, the
    /// plan continues, because a restart may resolve the reason.
    pub(super) fn scale(&mut self) -> Next {
        let (Some(membership), Some(target)) = (self.facts.membership, self.facts.target()) else {
            return Next::Wait;
        };
        let voters = self.facts.voters();
        let desired = target.replicas as usize;
        let learners: Vec<_> = self.facts.learner_objects().collect();
        if voters < desired && learners.iter().all(|learner| !learner.deletion_requested) {
            // Two at a time only from one voter to three, because a cluster of two tolerates no
            // failure.
            let pair = voters == 1 && desired >= 3 && membership.learners_max >= 2;
            let places = if pair { 2 } else { 1 };
            return self.grow(&learners, places);
        }
        if let Some(learner) = learners.first() {
            let member = learner.name.clone();
            return self.begin_operation(OperationKind::RemoveMember { member }, 0, false);
        }
        if voters > desired {
            return self.shrink();
        }
        Next::Idle
    }

    fn grow(&mut self, learners: &[&MemberObject], places: usize) -> Next {
        if let Some(voter) = self.facts.other_unhealthy_voter(None) {
            self.wait_for_unhealthy_voter(voter, BlockedChange::Grow);
            return Next::Idle;
        }
        if learners.len() < places {
            let verdict = self.facts.check_step(Step::AddLearner);
            if !verdict.allowed() {
                self.note(WaitingOn::QuorumUnsafe(Box::new(verdict)));
                return Next::Idle;
            }
        }
        let learners = learners.iter().take(places).map(|learner| learner.name.clone());
        let mut members: Vec<_> = learners.collect();
        let mut numbers = 0;
        while members.len() < places {
            members.push(self.facts.name_for(self.facts.next_number().saturating_add(numbers)));
            numbers += 1;
        }
        self.begin_operation(OperationKind::AddMembers { members }, numbers, false)
    }

    /// Removes a voter, in this order: failed voters, the damaged ones last; unhealthy voters, which are
    /// waited for; voters whose volume claims are being deleted; voters whose Pods are being deleted;
    /// voters whose removal was requested; those on leaving nodes; those that share a zone or a node
    /// with the most others; the highest number. The leader is removed last. A voter whose data differs,
    /// or that a user has stopped, is waited for.
    fn shrink(&mut self) -> Next {
        let mut voters: Vec<_> = self.facts.voter_objects().collect();
        voters.sort_by_key(|voter| {
            (
                !self.facts.dead(voter),
                self.facts.serves(voter),
                self.facts.is_disputed(voter) || self.is_kept_stopped(voter),
                self.facts.is_only_damaged(voter),
                !claim_deleted(voter),
                self.facts.healthy(voter),
                self.facts.leads(voter),
                !voter.deletion_requested,
                voter.leaving_node.is_none(),
                [Domain::Zone, Domain::Node]
                    .map(|domain| std::cmp::Reverse(self.facts.neighbours(voter, domain))),
                std::cmp::Reverse(voter.number),
            )
        });
        let Some(leaving) = voters.first().copied() else {
            return Next::Idle;
        };
        if self.facts.is_disputed(leaving) {
            self.note_replacement(leaving);
            return Next::Idle;
        }
        if !self.facts.serves(leaving) && !self.facts.dead(leaving) || self.is_kept_stopped(leaving)
        {
            self.wait_for_unhealthy_voter(leaving, BlockedChange::Shrink);
            return Next::Idle;
        }
        let Some(member) = self.facts.member_of(leaving) else {
            return Next::Idle;
        };
        let verdict = self.facts.check_step(Step::Remove(member.id));
        if !verdict.allowed() {
            self.note(WaitingOn::QuorumUnsafe(Box::new(verdict)));
            return Next::Idle;
        }
        let member = leaving.name.clone();
        self.begin_operation(OperationKind::RemoveMember { member }, 0, false)
    }

    // ---- the peer URLs

    /// Changes the peer URL of one member. The others then close their connections to it and open new
    /// ones, so all voters have to be healthy.
    pub(super) fn peer_urls(&mut self) -> Next {
        let Some(membership) = self.facts.membership else {
            return Next::Wait;
        };
        let changes = self.facts.objects.iter().find_map(|object| {
            let member = self.facts.member_of(object)?;
            Some((*object, member.id, object.peer_url_next.clone()?))
        });
        let Some((object, id, peer_url)) = changes else {
            return Next::Idle;
        };
        if let Some(voter) = self.facts.other_unhealthy_voter(None) {
            return self.wait_for(voter);
        }
        self.attempt(Action::MemberUpdate {
            name: object.name.clone(),
            id,
            peer_url,
            expected: membership.digest.clone(),
        })
    }

    // ---- the revision

    pub(super) fn roll(&mut self) -> Next {
        let replicas = self.facts.target().map(|target| target.replicas as usize);
        self.roll_if(replicas == Some(self.facts.voters()) || self.facts.moving().is_some())
    }

    /// Restarts one voter with the target's revision: unhealthy voters first, then those whose Pods
    /// are not ready, then the one that has tried an earlier change, the leader last. A healthy voter
    /// restarts only if the cluster is `settled`.
    pub(super) fn roll_if(&mut self, settled: bool) -> Next {
        let Some(target) = self.facts.target() else {
            return Next::Wait;
        };
        self.note_withheld(target);
        // The replacement would preempt the restart at once. Members with ephemeral volumes are
        // never restarted.
        if self.replaces_first() || self.facts.is_ephemeral() {
            return self.until_healthy();
        }
        let mut outdated: Vec<_> = self
            .facts
            .voter_objects()
            .filter(|voter| self.facts.outdated(voter) && !self.facts.is_stopped(voter))
            .filter(|voter| {
                !is_terminating(voter) && pod(voter).is_some_and(|pod| !pod.node_silent)
            })
            .filter(|voter| !self.facts.must_not_restart(voter) && !claim_deleted(voter))
            .filter(|voter| self.facts.may_have(voter, &target.revision))
            .collect();
        for voter in
            outdated.extract_if(.., |voter| self.facts.cannot_return(voter)).collect::<Vec<_>>()
        {
            self.note(WaitingOn::NodeCordoned { member: voter.name.clone() });
        }
        outdated.sort_by_key(|voter| {
            (
                self.facts.healthy(voter),
                self.facts.refusal_to_stop(voter).is_some(),
                !is_unready(voter),
                !self.has_tried_a_change(voter),
                self.facts.leads(voter),
                voter.number,
            )
        });
        let Some(first) = outdated.first().copied() else {
            return self.until_healthy();
        };
        if self.facts.healthy(first) {
            // Not during a change of size: a cluster of two would be unavailable.
            if !settled {
                return Next::Idle;
            }
            match self.may_restart(first) {
                Next::Idle => {}
                next => return next,
            }
        } else if !self.facts.dead(first) {
            return self.wait_for(first);
        } else if !self.quorum_can_spare(first) {
            self.until_healthy();
            return Next::Wait;
        }
        // This revision was rejected before. It is tried again without an operation, which would
        // end at once each time.
        let renews = Action::EnsureMemberObject {
            name: first.name.clone(),
            number: first.number,
            seed: first.seed,
            revision: target.revision.clone(),
        };
        if first.revision != target.revision && self.facts.failed(&renews).is_some() {
            return match self.attempt(renews) {
                Next::Act(action) => Next::Act(action),
                Next::Wait | Next::Idle => self.until_healthy(),
            };
        }
        let member = first.name.clone();
        self.begin_operation(OperationKind::RollMember { member }, 0, false)
    }

    /// It was the first member of a halted rollout, and so is the first of the next one.
    pub(super) fn has_tried_a_change(&self, voter: &MemberObject) -> bool {
        self.facts.observed.desired.halts_after_first
            && Some(&voter.revision) != self.facts.current_revision()
    }

    /// Notes why voters do not get the target's revision, if a user has to decide.
    fn note_withheld(&mut self, target: &Target) {
        let first = self.facts.unapproved_members();
        let voters: Vec<_> = self.facts.voter_objects().collect();
        for voter in voters.into_iter().filter(|voter| voter.revision != target.revision) {
            if let Some(runs) = voter.last_version.filter(|runs| *runs > target.version) {
                let member = voter.name.clone();
                self.note(WaitingOn::NewerMember { member, runs, wanted: target.version });
            } else if let Some(first) = first.iter().find(|first| self.facts.healthy(first)) {
                let revision = target.revision.clone();
                self.note(WaitingOn::RolloutHalted { revision, first: first.name.clone() });
            }
        }
    }

    /// Notes the reasons why voters are not healthy.
    fn until_healthy(&mut self) -> Next {
        let voters: Vec<_> = self.facts.voter_objects().collect();
        for object in voters {
            if !self.facts.healthy(object) {
                self.note_replacement(object);
                self.wait_for(object);
            } else {
                self.note_unready(object);
            }
        }
        Next::Idle
    }

    /// Notes the reason if the Service routes no clients to a healthy member.
    pub(super) fn note_unready(&mut self, object: &MemberObject) {
        let member = object.name.clone();
        if let Some(container) = unready_sidecar(object).cloned() {
            self.note(WaitingOn::SidecarNotReady { member, container });
        } else if is_unready(object) {
            self.note(WaitingOn::PodNotReady { member });
        }
    }

    /// A ready Pod stays while a Pod of the target's revision is not ready. Its successor may be no
    /// better, and the Service would lose one member after the other. `Idle` if it need not stay.
    pub(super) fn keep_service(&mut self, object: &MemberObject) -> Next {
        let unready = self.facts.voter_objects().find(|voter| {
            // No Pod is ready on a node that does not report, whatever its revision.
            let is_reported = pod(voter).is_some_and(|pod| !pod.node_silent);
            let is_updated = self.facts.healthy(voter) && !self.facts.outdated(voter);
            is_updated && is_reported && is_unready(voter)
        });
        match unready {
            Some(voter) if !is_unready(object) => {
                self.note_unready(voter);
                Next::Wait
            }
            _ => Next::Idle,
        }
    }
}

fn refused(from: Version, to: Version) -> Option<VersionRefused> {
    if to < from {
        Some(VersionRefused::Downgrade)
    } else if to.major != from.major {
        Some(VersionRefused::OtherMajor)
    } else if to.minor > from.minor.saturating_add(1) {
        Some(VersionRefused::SkipsMinor)
    } else {
        None
    }
}
