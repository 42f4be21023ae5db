//! Continues the operation in progress. The next step follows from the membership and the Pods, so
//! there is no stored position in the operation.

use quorum::Step;

use crate::facts::{
    Replacement, broken, claim_deleted, is_reservation, is_terminating, loading_since_ms, pod,
};
use crate::{
    Action, BlockedChange, ClusterMember, MemberObject, OperationKind, Outcome, Pod, Replace, Role,
    Start, Stop, Volume, WaitingOn, Why,
};

use super::bootstrap::number_in;
use super::{Next, Planner};

impl<'a> Planner<'a> {
    pub(super) fn continue_operation(&mut self) -> Next {
        let Some(operation) = self.facts.operation() else {
            return Next::Idle;
        };
        self.overdue();
        let next = match &operation.kind {
            // These operations are complete once there is a quorum, and without one the stage
            // `without_quorum` ends the plan.
            OperationKind::Bootstrap { member } => self.replace_first_pod(member),
            OperationKind::Adopt { .. } | OperationKind::Wake => self.finish(Outcome::Done),
            OperationKind::AddMembers { members } => {
                match self.join(members, BlockedChange::Grow) {
                    Next::Idle => self.finish(Outcome::Done),
                    next => next,
                }
            }
            OperationKind::RemoveMember { member } => self.remove_member(member),
            OperationKind::ReplaceMember { old, new, why } => self.replace_member(old, new, *why),
            OperationKind::RollMember { member } => self.restart(member),
            OperationKind::RestartMember { member } => self.restart_member(member),
            OperationKind::GrowOffline { member } => self.grow_offline(member),
            OperationKind::RecoverQuorum { .. } => Next::Wait,
        };
        match next {
            // The next operation starts only after this one.
            Next::Idle => Next::Wait,
            next => next,
        }
    }

    /// Replaces the Pod of the first member, which starts with `new`. Its container would restart
    /// with the same arguments, and if its volume were emptied, it would bootstrap a second cluster
    /// with the same IDs.
    fn replace_first_pod(&mut self, first: &str) -> Next {
        if let Some(object) = self.facts.object(first)
            && pod(object).is_some_and(|pod| pod.start == Start::New)
            // Its data would be lost with its Pod. It will be replaced instead.
            && !claim_deleted(object)
            && !self.facts.is_ephemeral()
        {
            return match self.delete_pod(object, Why::Begun) {
                Next::Idle => self.wait_for(object),
                act => act,
            };
        }
        self.finish(Outcome::Done)
    }

    pub(super) fn overdue(&mut self) {
        if let Some(operation) = self.facts.operation()
            && self.facts.is_overdue()
        {
            self.note(WaitingOn::OperationOverdue {
                id: operation.id,
                what: operation.kind.to_string(),
                for_ms: self.facts.since(operation.started_ms),
            });
        }
    }

    // ---- joining

    /// Adds members as learners and promotes them one directly after the other once all have caught
    /// up. `Idle` when all of them are voters.
    fn join(&mut self, names: &[String], change: BlockedChange) -> Next {
        match self.replace_failed_voter(names) {
            Next::Idle => {}
            next => return next,
        }
        for name in names {
            let Some(object) = self.facts.object(name) else {
                return self.ensure_object(name, number_in(name).unwrap_or_default(), false);
            };
            match self.cancel_join(object, change) {
                Next::Idle => {}
                next => return next,
            }
            if self.facts.member_of(object).is_none() {
                return self.add_learner(object, names, change);
            }
            // The next member's initial cluster contains this one, so this one has to run first.
            if !self.has_started(object) {
                return self.wait_for(object);
            }
        }
        let mut ready = true;
        let mut learners = Vec::new();
        for name in names {
            let Some(object) = self.facts.object(name) else {
                continue;
            };
            if self.is_voter(object) {
                continue;
            }
            if !self.facts.healthy(object) {
                self.wait_for(object);
                ready = false;
            }
            learners.push(object);
        }
        match learners.first() {
            Some(first) if ready => self.promote(first),
            Some(_) => Next::Wait,
            None => self.all_healthy(names),
        }
    }

    /// If a voter fails while another member joins, `quorum` refuses the promotion. So the failed
    /// voter is removed first: the operation becomes a replacement.
    fn replace_failed_voter(&mut self, joining: &[String]) -> Next {
        let [new] = joining else {
            return Next::Idle;
        };
        if let Some(OperationKind::ReplaceMember { old, .. }) =
            self.facts.operation().map(|operation| &operation.kind)
            && let Some(old) = self.facts.object(old)
            && self.facts.member_of(old).is_some()
            && !self.facts.serves(old)
        {
            return Next::Idle;
        }
        self.replace_other_failed_voter(new, None)
    }

    /// Makes the joining member the successor of a failed voter other than `but`.
    pub(super) fn replace_other_failed_voter(
        &mut self,
        new: &str,
        but: Option<&MemberObject>,
    ) -> Next {
        // A damaged voter does not keep this member from taking the place of a removed one.
        let kind = self.facts.operation().map(|operation| &operation.kind);
        let fills_gap =
            matches!(kind, Some(OperationKind::ReplaceMember { .. })) && self.lacks_voters();
        let mut dead: Vec<_> = self.facts.voter_objects().collect();
        dead.retain(|voter| !(fills_gap && self.facts.is_only_damaged(voter)));
        for voter in dead {
            // A drain evicts the next voter as soon as the budget allows it, which may be now.
            let is_drained = self.facts.dead(voter) && self.facts.must_move(voter);
            let why = match self.facts.replacement(voter) {
                Replacement::Now { why: Replace::Asked } => Some(Replace::Asked),
                _ if is_drained => Some(Replace::NodeLeaves),
                Replacement::Now { why } => Some(why),
                _ => None,
            };
            if let Some(why) = why
                && voter.name != new
                && but.is_none_or(|but| but.name != voter.name && !why.needs_successor_first())
                && self.facts.may_remove(voter)
            {
                let kind = OperationKind::ReplaceMember {
                    old: voter.name.clone(),
                    new: new.to_owned(),
                    why,
                };
                return self.begin_operation(kind, 0, !why.is_voluntary());
            }
        }
        Next::Idle
    }

    /// Removes a member whose addition is cancelled, and then ends the operation. Otherwise `Idle`.
    pub(super) fn cancel_join(&mut self, object: &MemberObject, change: BlockedChange) -> Next {
        match (self.cancels_join(object, change), self.facts.member_of(object)) {
            (None, _) => Next::Idle,
            (Some(_), Some(member)) => self.remove(object, member),
            (Some(outcome), None) => self.finish(outcome),
        }
    }

    /// Returns the outcome if the addition of a member is cancelled, because the member cannot join
    /// or is no longer required. `None` for a voter.
    pub(super) fn cancels_join(
        &self,
        object: &MemberObject,
        change: BlockedChange,
    ) -> Option<Outcome> {
        if self.is_voter(object) {
            return None;
        }
        // The spec has changed again, perhaps because this volume cannot be provided.
        if self.facts.needs_other_volume(object) {
            return Some(Outcome::NotWanted);
        }
        if self.facts.is_stuck_on_leaving_node(object) {
            return Some(Outcome::CannotJoin);
        }
        let Some(member) = self.facts.member_of(object) else {
            // It was a learner and has been removed. A removed ID cannot join again.
            let was_member =
                object.last_role.is_some() || object.pod != Pod::Absent && !is_reservation(object);
            let has_failed = claim_deleted(object)
                || is_reservation(object) && self.facts.lost_for_good(object).is_some();
            if was_member
                || has_failed
                || object.deletion_requested
                || self.facts.has_foreign_volume(object)
            {
                return Some(Outcome::CannotJoin);
            }
            return self.is_surplus(change).then_some(Outcome::NotWanted);
        };
        let started = !member.name.is_empty();
        let no_disk = started && object.volume == Volume::Absent;
        let no_disk = no_disk || claim_deleted(object);
        if object.deletion_requested || no_disk || self.facts.lost_for_good(object).is_some() {
            return Some(Outcome::CannotJoin);
        }
        self.is_surplus(change).then_some(Outcome::NotWanted)
    }

    fn is_surplus(&self, change: BlockedChange) -> bool {
        change == BlockedChange::Grow && !self.lacks_voters()
    }

    fn lacks_voters(&self) -> bool {
        self.facts.target().is_some_and(|target| self.facts.voters() < target.replicas as usize)
    }

    pub(super) fn add_learner(
        &mut self,
        object: &MemberObject,
        names: &[String],
        change: BlockedChange,
    ) -> Next {
        let Some(membership) = self.facts.membership else {
            return Next::Wait;
        };
        match self.end_reservation(object) {
            Next::Idle => {}
            next => return next,
        }
        let name = object.name.clone();
        match &object.volume {
            Volume::Unknown => return self.unreadable(&name, crate::Part::Volume),
            Volume::Absent => return self.attempt(Action::EnsureVolume { name }),
            Volume::Present(_) => {}
        }
        let learners = self.facts.learner_objects().count();
        if learners > 0 && learners >= membership.learners_max as usize {
            return self.promote_learner(names);
        }
        if change == BlockedChange::Grow
            && let Some(voter) = self.facts.other_unhealthy_voter(None)
        {
            return self.wait_for_unhealthy_voter(voter, change);
        }
        let verdict = self.facts.check_step(Step::AddLearner);
        if !verdict.allowed() {
            self.explain_unhealthy_voters();
            return self.wait(WaitingOn::QuorumUnsafe(Box::new(verdict)));
        }
        match self.move_leader_to_target_version() {
            Next::Idle => {}
            next => return next,
        }
        Next::Act(Action::MemberAddLearner {
            name,
            peer_url: object.peer_url.clone(),
            expected: membership.digest.clone(),
        })
    }

    /// After a reverted upgrade, a new member must not copy its data from a newer version.
    fn move_leader_to_target_version(&mut self) -> Next {
        let version = self.facts.target().map(|target| target.version);
        let (newer, others): (Vec<_>, Vec<_>) =
            self.facts.voter_objects().partition(|voter| voter.last_version > version);
        let leader = newer.into_iter().find(|voter| self.facts.leads(voter));
        let to = others.into_iter().find(|voter| self.facts.healthy(voter));
        match (leader, to) {
            (Some(_), Some(to)) => self.lead(to),
            _ => Next::Idle,
        }
    }

    /// The leader accepts only one learner: the first one is promoted before the second one is
    /// added.
    fn promote_learner(&mut self, names: &[String]) -> Next {
        for name in names {
            if let Some(object) = self.facts.object(name)
                && self.facts.role(object) == Some(Role::Learner)
            {
                return if self.facts.healthy(object) {
                    self.promote(object)
                } else {
                    self.wait_for(object)
                };
            }
        }
        Next::Wait
    }

    fn promote(&mut self, object: &MemberObject) -> Next {
        let (Some(membership), Some(member)) =
            (self.facts.membership, self.facts.member_of(object))
        else {
            return Next::Wait;
        };
        // With a voter too many, the damaged one would be removed in the middle of its repair.
        let damaged = self.facts.voter_objects().find(|voter| self.facts.is_only_damaged(voter));
        if let Some(voter) = damaged.filter(|_| !self.lacks_voters()) {
            return self.wait_for_unhealthy_voter(voter, BlockedChange::Grow);
        }
        let verdict = self.facts.check_step(Step::Promote(member.id));
        if !verdict.allowed() {
            if matches!(
                verdict.answer,
                quorum::Answer::Refuse(quorum::Reason::Etcd(
                    quorum::etcd::Refusal::LearnerNotReady
                ))
            ) {
                return self.wait(WaitingOn::LearnerCatchingUp {
                    member: object.name.clone(),
                    behind: self.facts.lag(object).unwrap_or_default(),
                    allowed: self.facts.policy.lag_max,
                });
            }
            self.explain_unhealthy_voters();
            return self.wait(WaitingOn::QuorumUnsafe(Box::new(verdict)));
        }
        Next::Act(Action::MemberPromote {
            name: object.name.clone(),
            id: member.id,
            expected: membership.digest.clone(),
        })
    }

    /// Notes why voters are unhealthy, and when they will be replaced.
    pub(super) fn explain_unhealthy_voters(&mut self) {
        let voters: Vec<_> = self.facts.voter_objects().collect();
        for voter in voters {
            if !self.facts.healthy(voter) {
                self.note_replacement(voter);
                self.wait_for(voter);
            }
        }
    }

    /// The step is complete when its members are healthy voters.
    fn all_healthy(&mut self, names: &[String]) -> Next {
        for name in names {
            if let Some(object) = self.facts.object(name)
                && !self.facts.healthy(object)
                && !self.facts.dead(object)
            {
                return self.wait_for(object);
            }
        }
        Next::Idle
    }

    // ---- removing

    fn remove_member(&mut self, name: &str) -> Next {
        let Some((object, member)) = self.object_and_member(name) else {
            return self.finish(Outcome::Done);
        };
        if member.role == Role::Learner {
            return self.remove(object, member);
        }
        let target = self.facts.target();
        let fits = target.is_some_and(|target| self.facts.voters() <= target.replicas as usize);
        if fits || self.is_kept_stopped(object) {
            return self.finish(Outcome::NotWanted);
        }
        // A member whose volume claim is being deleted is removed before one that keeps its volume.
        let other = self
            .facts
            .voter_objects()
            .any(|voter| claim_deleted(voter) && self.facts.serves(voter));
        if other && self.facts.serves(object) && !claim_deleted(object) {
            return self.finish(Outcome::Preempted);
        }
        self.remove_voter(object, member)
    }

    /// Somebody may be working on its volume, so only the deletion of its object removes it. A member
    /// whose claim is being deleted keeps its Pod in spite of the request, and is replaced as usual.
    pub(super) fn is_kept_stopped(&self, object: &MemberObject) -> bool {
        let is_leaving =
            object.deletion_requested || claim_deleted(object) && self.facts.serves(object);
        self.facts.is_stopped(object) && !is_leaving
    }

    /// A failed voter is removed at once. A healthy one, or one whose Pod is being deleted, is
    /// removed only while every other voter is healthy, and after it has handed over the
    /// leadership.
    fn remove_voter(&mut self, object: &MemberObject, member: &ClusterMember) -> Next {
        if !self.facts.serves(object) {
            if !self.facts.dead(object) {
                return self.wait_for(object);
            }
            return self.remove_dead(object, member);
        }
        if let Some(voter) = self.facts.other_unhealthy_voter(Some(object)) {
            if self.facts.dead(voter) {
                return self.finish(Outcome::Preempted);
            }
            return self.wait_for_unhealthy_voter(voter, BlockedChange::Shrink);
        }
        // A provider does not wait with the removal of a node.
        if !self.facts.must_move(object)
            && let Next::Wait = self.wait_for_calm()
        {
            return Next::Wait;
        }
        match self.move_leader_off(object) {
            Next::Idle => self.remove(object, member),
            next => next,
        }
    }

    /// A member with corrupt data may still be the leader.
    pub(super) fn remove_dead(&mut self, object: &MemberObject, member: &ClusterMember) -> Next {
        match self.move_leader_off(object) {
            Next::Idle => self.remove(object, member),
            next => next,
        }
    }

    pub(super) fn remove(&mut self, object: &MemberObject, member: &ClusterMember) -> Next {
        let Some(membership) = self.facts.membership else {
            return Next::Wait;
        };
        let verdict = self.facts.check_step(Step::Remove(member.id));
        if !verdict.allowed() {
            return self.wait(WaitingOn::QuorumUnsafe(Box::new(verdict)));
        }
        Next::Act(Action::MemberRemove {
            name: object.name.clone(),
            id: member.id,
            expected: membership.digest.clone(),
        })
    }

    /// `Idle` if the member does not lead, or is the only voter.
    pub(super) fn move_leader_off(&mut self, object: &MemberObject) -> Next {
        if !self.facts.leads(object) || self.facts.voters() < 2 {
            return Next::Idle;
        }
        let Some(from) = self.facts.membership.map(|membership| membership.leader) else {
            return Next::Wait;
        };
        if let (Some(_), Some(member)) = (self.facts.moving(), self.facts.member_of(object)) {
            return self.move_leader(member, None).break_value().unwrap_or(Next::Idle);
        }
        let mut candidates: Vec<_> = self
            .facts
            .voter_objects()
            .filter(|voter| voter.name != object.name)
            .filter_map(|voter| self.facts.member_of(voter).map(|member| (voter, member.id)))
            .filter(|(_, id)| self.facts.check_step(Step::MoveLeader(*id)).allowed())
            .collect();
        // Prefer a leader that will not have to hand over again soon.
        candidates.sort_by_key(|(voter, _)| {
            (
                claim_deleted(voter) || voter.stop != Stop::No,
                voter.leaving_node.is_some(),
                pod(voter).is_some_and(|pod| pod.restart.is_some()),
                self.facts.needs_other_volume(voter),
                self.facts.outdated(voter),
                voter.number,
            )
        });
        match candidates.first() {
            Some((_, to)) => Next::Act(Action::MoveLeader { from, to: *to }),
            None if self.facts.voters() == 2 => {
                let mut voters = self.facts.voter_objects();
                let survivor = voters.find(|voter| voter.name != object.name);
                let survivor = survivor.unwrap_or(object).name.clone();
                drop(voters);
                self.wait(WaitingOn::SurvivorNotReady { survivor })
            }
            None => self.wait(WaitingOn::LeaderMustMove { member: object.name.clone() }),
        }
    }

    fn object_and_member(&self, name: &str) -> Option<(&'a MemberObject, &'a ClusterMember)> {
        let object = self.facts.object(name)?;
        Some((object, self.facts.member_of(object)?))
    }

    // ---- replacing

    /// A failed member is removed before its replacement joins, and so is one whose Pod cannot finish
    /// terminating. A healthy one is removed after its replacement was promoted.
    fn replace_member(&mut self, old: &str, new: &str, why: Replace) -> Next {
        let names = [new.to_owned()];
        let Some((object, member)) = self.object_and_member(old) else {
            return match self.join(&names, BlockedChange::Shrink) {
                Next::Idle => self.finish(Outcome::Done),
                next => next,
            };
        };
        // The difference has shown after the operation was recorded.
        if !why.is_voluntary() && self.facts.is_disputed(object) {
            return self.finish(Outcome::NotWanted);
        }
        let successor = self.facts.object(new);
        let has_joined = successor.is_some_and(|successor| self.is_voter(successor));
        if why.needs_successor_first() && !has_joined {
            // A deletion of its object is a replacement of its own, which keeps the learner.
            if object.deletion_requested {
                return self.finish(Outcome::NotWanted);
            }
            if why == Replace::DiskFails && self.facts.serves(object) {
                return self.dismiss_successor(new, Outcome::CameBack);
            }
            let stays = why == Replace::NodeLeaves && self.facts.move_due_in_ms(object).is_none();
            if stays || self.facts.is_stopped(object) {
                return self.dismiss_successor(new, Outcome::NotWanted);
            }
        }
        if self.is_kept_stopped(object) {
            return self.finish(Outcome::Preempted);
        }
        if self.facts.dead(object) && why.needs_successor_first() {
            return self.replace_successor_first(object, member, new);
        }
        if self.facts.dead(object) {
            return match self.admit_successor(object, new, why) {
                Next::Idle => self.remove_dead(object, member),
                next => next,
            };
        }
        if !self.facts.serves(object) {
            return self.wait_for(object);
        }
        if !why.is_voluntary() {
            return self.finish(Outcome::CameBack);
        }
        // Its Pod stays in deletion until the node is repaired, and until then `quorum`
        // refuses to promote the new member.
        let cannot_terminate =
            is_terminating(object) && pod(object).is_some_and(|pod| pod.node_silent);
        let makes_room = successor.is_some_and(|successor| self.removes_first(successor))
            && self.facts.other_unhealthy_voter(Some(object)).is_none();
        if (cannot_terminate || makes_room) && self.facts.may_remove(object) {
            return self.remove_voter(object, member);
        }
        match self.join(&names, BlockedChange::Shrink) {
            Next::Idle => self.remove_voter(object, member),
            next => next,
        }
    }

    /// Creates the object of the new member, which includes a dry run of its Pod, so that a failed
    /// voter is not removed without a successor: it may still return. `Idle` if that has succeeded, or
    /// if the removal is of use by itself.
    pub(super) fn admit_successor(&mut self, old: &MemberObject, new: &str, why: Replace) -> Next {
        let is_wanted = why.is_voluntary() || why == Replace::Corrupt || old.deletion_requested;
        let raises_tolerance = self.facts.voters().is_multiple_of(2)
            || self.facts.other_unhealthy_voter(Some(old)).is_some();
        // The old member's Pod or object may be what fills the quota.
        let frees_quota = self.facts.observed.failed.iter().any(|failed| {
            matches!(&failed.action, Action::EnsureMemberObject { name, .. } if name == new)
                && failed.why.contains("exceeded quota")
                && (pod(old).is_some() || !failed.rejected)
        });
        // An ephemeral member cannot return with its data, and its successor tries no new revision.
        let is_exempt = is_wanted || raises_tolerance || frees_quota || self.facts.is_ephemeral();
        if is_exempt || self.facts.object(new).is_some() {
            return Next::Idle;
        }
        self.ensure_object(new, number_in(new).unwrap_or_default(), false)
    }

    // ---- restarting

    fn restart(&mut self, name: &str) -> Next {
        let Some((object, _)) = self.object_and_member(name) else {
            return self.finish(Outcome::NotWanted);
        };
        // Only if the replacement can start now; otherwise the two operations would replace each
        // other endlessly.
        if self.replaces_first() || claim_deleted(object) || self.facts.is_stopped(object) {
            return self.finish(Outcome::Preempted);
        }
        // The spec was reverted, or has halted the rollout, before this member got the revision.
        if self.facts.is_withheld(name, &self.revision()) {
            return self.finish(Outcome::NotWanted);
        }
        self.note_replacement(object);
        // The start that this operation has caused is waited for.
        let has_restarted = !self.facts.outdated(object) && loading_since_ms(object).is_some();
        if self.facts.must_not_restart(object) && !has_restarted {
            return self.finish(Outcome::Preempted);
        }
        if !self.facts.outdated(object) {
            if self.facts.healthy(object) {
                return self.finish(Outcome::Done);
            }
            // Only its replacement can end the wait.
            if self.facts.dead(object) && self.facts.must_move(object) {
                return self.finish(Outcome::Preempted);
            }
            return self.wait_for(object);
        }
        if is_terminating(object) {
            // Its Pod is being deleted anyway. If it is created again with the new revision, one
            // restart is enough. On a node that does not report, the Pod may stay for long, so a
            // revision that the API server rejects does not keep a corrected one waiting.
            return match self.set_target_revision(object) {
                Next::Idle => self.wait_for(object),
                Next::Wait => self.finish(Outcome::Rejected),
                act => act,
            };
        }
        if self.facts.cannot_return(object) {
            return self.finish(Outcome::Preempted);
        }
        let healthy = self.facts.healthy(object);
        if healthy {
            match self.may_restart(object) {
                Next::Idle => {}
                next => return next,
            }
            match self.move_leader_off(object) {
                Next::Idle => {}
                next => return next,
            }
        } else if !self.facts.dead(object) && pod(object).is_none_or(|pod| broken(pod).is_none()) {
            return self.wait_for(object);
        } else if !self.quorum_can_spare(object) {
            // The restart of another voter may be what brings back a healthy quorum.
            return self.finish(Outcome::Preempted);
        }
        // Another member cannot start with this revision, or the API server rejects it. This member
        // keeps its revision, and other work continues.
        if !self.facts.may_have(object, &self.revision()) {
            return self.finish(Outcome::Preempted);
        }
        match self.set_target_revision(object) {
            Next::Idle => {}
            Next::Wait => return self.finish(Outcome::Rejected),
            next => return next,
        }
        match self.delete_pod(object, Why::Outdated) {
            Next::Idle => self.wait_for(object),
            act => act,
        }
    }

    /// A member is to be replaced and can be removed now. That comes before any restart.
    pub(super) fn replaces_first(&self) -> bool {
        self.facts.voter_objects().any(|voter| {
            matches!(self.facts.replacement(voter), Replacement::Now { .. })
                && self.facts.may_remove(voter)
        })
    }

    /// A healthy voter restarts only while all others are healthy. If the policy never replaces
    /// failed members, `quorum` alone decides; otherwise no change would ever reach the other
    /// members.
    pub(super) fn may_restart(&mut self, object: &MemberObject) -> Next {
        if let Some(voter) = self.facts.other_unhealthy_voter(Some(object)) {
            let stays = self.facts.policy.replace_failed_after_ms.is_none();
            if !(stays && self.facts.dead(voter)) {
                return self.wait_for_unhealthy_voter(voter, BlockedChange::Restart);
            }
        }
        if !self.quorum_can_spare(object) {
            return Next::Wait;
        }
        match self.wait_for_calm() {
            Next::Idle => self.keep_service(object),
            next => next,
        }
    }

    fn wait_for_calm(&mut self) -> Next {
        let Some((voter, for_ms)) = self.facts.recently_recovered_voter() else {
            return Next::Idle;
        };
        let needed_ms = self.facts.policy.calm_ms;
        self.wait(WaitingOn::MemberSettling { member: voter.name.clone(), for_ms, needed_ms })
    }

    pub(super) fn wait_for_unhealthy_voter(
        &mut self,
        voter: &MemberObject,
        change: BlockedChange,
    ) -> Next {
        self.wait_for(voter);
        self.note_replacement(voter);
        self.wait(WaitingOn::UnhealthyVoter {
            member: voter.name.clone(),
            change,
            for_ms: self.facts.unhealthy_ms(voter),
        })
    }
}
