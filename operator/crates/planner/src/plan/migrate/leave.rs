//! Members leave during a migration: failed ones, the old side, or the new side in a rollback.

use std::cmp::Reverse;
use std::ops::ControlFlow::{self, Break, Continue};

use quorum::Step;

use super::super::{Next, Planner};
use super::Move;
use crate::facts::{Replacement, claim_deleted};
use crate::{
    Action, BlockedChange, ClusterMember, MemberObject, Migration, Probe, Role, Side, Stage,
    StatefulSet, WaitingOn,
};

impl<'a> Planner<'a> {
    pub(super) fn roll_back(&mut self, migration: &'a Migration) -> ControlFlow<Next, Move<'a>> {
        let new = migration.to;
        let old = migration.to.other();
        self.services_are_back(migration)?;
        if migration.stage == Some(Stage::Irreversible) {
            // Without the number of replicas, a voter that is stopping would count as one that stays.
            if let Some(StatefulSet { replicas: Err(why), .. }) = &migration.stateful_set {
                return Break(self.blocked(why));
            }
            if let Some(next) = self.remove_stopped(old) {
                return next;
            }
        }
        match self.next_to_leave(new) {
            Some(member) => self.removal(member, Some(old)),
            None => Break(self.end_migration(new, Stage::RolledBack)),
        }
    }

    /// A failed member of the operator is removed, and the new side gets another one. From the
    /// irreversible step on, so is a member of the old side that is down.
    pub(super) fn remove_failed(
        &mut self,
        migration: &'a Migration,
    ) -> Option<ControlFlow<Next, Move<'a>>> {
        if migration.stage != Some(Stage::Reversible) {
            let old = self.facts.side(migration.to.other());
            if let Some(member) = old.iter().find(|member| self.is_down(member)) {
                return Some(self.removal(member, None));
            }
            if let Some(next) = self.remove_stopped(migration.to.other()) {
                return Some(next);
            }
        }
        let mut own = self.facts.side(Side::Own);
        own.sort_by_key(|member| (!self.facts.is_dead(member), member.id));
        let failed = own.into_iter().find(|member| {
            let object = self.facts.object_of(member);
            object.is_some_and(|object| self.has_to_go(migration, object))
        })?;
        Some(self.removal(failed, None))
    }

    /// A member whose Pod the operator has stopped is removed as soon as it is down.
    fn remove_stopped(&mut self, side: Side) -> Option<ControlFlow<Next, Move<'a>>> {
        let mut members = self.facts.side(side).into_iter();
        let member = members.find(|member| self.facts.is_scaled_away(member))?;
        if self.is_down(member) {
            return Some(self.removal(member, None));
        }
        let name = self.facts.member_name(member);
        Some(Break(self.migrating(format!("the Pod {name} is stopping"))))
    }

    fn has_to_go(&self, migration: &Migration, object: &MemberObject) -> bool {
        let is_dead = self.facts.dead(object);
        if !self.is_voter(object) {
            let newest = self.revision();
            // The new revision may be what lets it join.
            let is_corrected = self.facts.outdated(object)
                && self.facts.may_have(object, &newest)
                && !self.facts.is_too_new(&newest)
                && !self.facts.rejected(&object.name, &newest);
            let cannot_join = self.cancels_join(object, BlockedChange::Shrink).is_some();
            return cannot_join || is_dead && is_corrected;
        }
        let operation = self.facts.operation();
        // The limit of replacements already counts this one.
        let has_begun =
            operation.is_some_and(|operation| operation.kind.leaving() == Some(&object.name));
        // The old side gets no replacement, so its healthy members stay until the approval. So do the
        // last voters of the new side.
        let has_others = migration.to == Side::Own && self.facts.voters() > 2;
        let is_asked = has_others && (object.deletion_requested || claim_deleted(object));
        matches!(self.facts.replacement(object), Replacement::Now { .. })
            || has_begun && is_dead
            || is_asked
    }

    /// Whether this removal counts towards the limit of replacements per hour.
    pub(super) fn is_replaced_unasked(
        &self,
        migration: &Migration,
        member: &ClusterMember,
    ) -> bool {
        let object = self.facts.object_of(member);
        let replacement = object.map(|object| self.facts.replacement(object));
        member.role == Role::Voter
            && !self.facts.rolls_back(migration)
            && matches!(replacement, Some(Replacement::Now { why }) if !why.is_voluntary())
    }

    /// All voters are healthy, and the new side is complete.
    pub(super) fn remove_old_side(
        &mut self,
        migration: &'a Migration,
    ) -> ControlFlow<Next, Move<'a>> {
        let new = migration.to;
        let old = migration.to.other();
        let member = self.next_to_leave(old);
        if migration.stage == Some(Stage::Reversible) {
            self.compared_for_irreversible_step(migration)?;
            return Break(Next::Act(Action::RecordMigration(Stage::Irreversible)));
        }
        if let Some(member) = member {
            self.compared_for_removal(migration, member)?;
        }
        self.stop_pod(migration, member)?;
        let Some(member) = member else {
            return Break(self.end_migration(old, Stage::Replaced));
        };
        if let Some(etcd) = self.facts.etcd_of(member)
            && (etcd.id != Some(member.id) || migration.stage == Some(Stage::Replaced))
        {
            return Break(self.blocked(format!(
                "the removed etcd member {} has added itself again, as the Pods of Bitnami's chart \
                 do; stop it, and the operator removes it; or set spec.migration.from.statefulSetName",
                etcd.name
            )));
        }
        // In a hand-over the operator's members lead until the last one leaves, so that no leader of
        // etcd has to hash.
        self.removal(member, Some(new).filter(|new| *new == Side::Own))
    }

    /// A Pod of a StatefulSet stops before its member is removed. In the other order it would start
    /// again, and may add itself as a voter. Without a member, this stops the remaining Pods.
    fn stop_pod(
        &mut self,
        migration: &Migration,
        member: Option<&ClusterMember>,
    ) -> ControlFlow<Next> {
        let Some(set) = &migration.stateful_set else {
            return Continue(());
        };
        let Some(to) = member.map_or(Some(0), |member| self.facts.ordinal(member)) else {
            return Continue(());
        };
        let from = match &set.replicas {
            Ok(replicas) if *replicas <= to => return Continue(()),
            Ok(replicas) => *replicas,
            Err(why) => return Break(self.blocked(why)),
        };
        if let Some(member) = member {
            self.move_leader(member, Some(migration.to))?;
            self.allowed(Step::Restart(member.id))?;
        }
        let name = set.name.clone();
        Break(Next::Act(Action::ScaleStatefulSet { name, from, to }))
    }

    /// Learners first, then voters that are down. A StatefulSet loses its last Pod first, and the
    /// operator its leader last.
    fn next_to_leave(&self, side: Side) -> Option<&'a ClusterMember> {
        self.facts.side(side).into_iter().min_by_key(|member| {
            let number = member.number.or(self.facts.ordinal(member).map(u64::from));
            let is_voter = member.role == Role::Voter;
            let stays_leader = side == Side::Own && self.facts.is_leader(member);
            (is_voter, !self.is_down(member), stays_leader, Reverse(number), member.id)
        })
    }

    fn is_down(&self, member: &ClusterMember) -> bool {
        let is_silent = matches!(self.facts.probe_of(member), Some(Probe::Silent { .. }));
        self.facts.is_dead(member) || is_silent && self.facts.is_scaled_away(member)
    }

    /// `staying`: the side that gets the leadership, so that it moves only once.
    fn removal(
        &mut self,
        member: &'a ClusterMember,
        staying: Option<Side>,
    ) -> ControlFlow<Next, Move<'a>> {
        if member.role == Role::Voter {
            let is_down = self.is_down(member);
            if !is_down {
                self.all_voters_healthy()?;
            }
            self.move_leader(member, staying.filter(|_| !is_down))?;
        }
        // Before the operation is recorded, which takes the Pod out of the Service.
        if let Break(next) = self.allowed(Step::Remove(member.id)) {
            // Only for its reasons, which name the voters that make the removal unsafe.
            let _ = self.all_voters_healthy();
            return Break(next);
        }
        Continue(Move::Remove(member))
    }

    /// Moves the leadership to a voter of this side, or without one only away from `member`.
    pub(in crate::plan) fn move_leader(
        &mut self,
        member: &ClusterMember,
        to: Option<Side>,
    ) -> ControlFlow<Next> {
        let Some(membership) = self.facts.membership else {
            return Break(Next::Wait);
        };
        let may_lead = |other: &&ClusterMember| {
            other.id != member.id && to.is_none_or(|side| self.facts.side_of(other) == Some(side))
        };
        let candidates: Vec<_> = membership.members.iter().filter(may_lead).collect();
        let from = membership.leader;
        if candidates.iter().any(|other| other.id == from) {
            return Continue(());
        }
        let mut ids = candidates.iter().map(|other| other.id);
        Break(match ids.find(|id| self.facts.check_step(Step::MoveLeader(*id)).allowed()) {
            Some(to) => Next::Act(Action::MoveLeader { from, to }),
            None => self.wait(WaitingOn::LeaderMustMove { member: self.facts.member_name(member) }),
        })
    }

    /// `gone`: the side that has no members any more.
    fn end_migration(&mut self, gone: Side, stage: Stage) -> Next {
        if gone == Side::Own && !self.facts.objects.is_empty() {
            return self.migrating("the objects of the removed members are being deleted");
        }
        Next::Act(Action::RecordMigration(stage))
    }
}
