//! A migration: moves the voters from one side to the other, one member at a time.
//!
//! ```text
//!                 check  backup  join               │ approval  promote   remove the old side
//! old side, voters  3      3      3     3     3     │             3        2     1     0
//! new side, voters  0      0      1     2     2 + 1 │             3        3     3     3
//!                                           learner │                    ▲ irreversible
//! ```
//!
//! Until the approval the old side is a quorum of its own, so it serves even if the whole new side
//! fails or is cut off. A rollback removes the new side in the way in which the old one would leave.
//!
//! The next [`Move`] follows from the membership. One that concerns a member of the operator is
//! recorded as an operation first, like every change of these members.
//!
//! The conditions of a move return a [`ControlFlow`], so that `?` chains them. `Continue` means that
//! the condition holds. `Break` has what must happen first: another action, or a wait.

mod begin;
mod compare;
mod join;
mod leave;
mod services;

use std::ops::ControlFlow::{self, Break, Continue};

use quorum::Step;

use super::bootstrap::number_in;
use super::{Next, Planner};
use crate::{
    Action, BlockedChange, ClusterMember, EtcdMember, Migration, OperationKind, Outcome, Role,
    Side, Stage, Until, WaitingOn,
};

/// A Pod restarts and a hash ends within this time. A member of etcd that fails for longer needs its
/// owner.
const ETCD_RETURNS_WITHIN_MS: u64 = 60_000;

/// A change of the membership.
#[derive(Clone, Copy)]
enum Move<'a> {
    AddOwn,
    AddEtcd(&'a EtcdMember),
    Promote(&'a ClusterMember),
    Remove(&'a ClusterMember),
}

impl<'a> Planner<'a> {
    /// Replaces the stages that follow it while there are two sides.
    pub(super) fn migrate(&mut self) -> Next {
        let Some(migration) = self.facts.moving() else {
            return Next::Idle;
        };
        let operation = self.facts.operation().map(|operation| &operation.kind);
        if matches!(operation, Some(OperationKind::RollMember { .. })) && self.may_roll(migration) {
            return self.continue_operation();
        }
        let next = match self.next_move(migration) {
            Continue(next) => match self.update_operation(migration, Some(next)) {
                Continue(()) => self.make(next),
                Break(record) => record,
            },
            Break(first) => self.update_operation(migration, None).break_value().unwrap_or(first),
        };
        match next {
            Next::Idle => Next::Wait,
            next => next,
        }
    }

    fn next_move(&mut self, migration: &'a Migration) -> ControlFlow<Next, Move<'a>> {
        if !self.facts.is_deleted() {
            self.may_continue(migration)?;
        }
        let rolls_back = self.facts.rolls_back(migration);
        let is_source_gone =
            migration.to == Side::Own && self.facts.side_voters(Side::Etcd).is_empty();
        if self.facts.is_deleted() && is_source_gone {
            return Break(Next::Act(Action::RecordMigration(Stage::Replaced)));
        }
        // A rollback that removes the operator's members begins with the failed ones anyway.
        if (!rolls_back || migration.to == Side::Etcd)
            && let Some(next) = self.remove_failed(migration)
        {
            return next;
        }
        if rolls_back {
            return self.roll_back(migration);
        }
        if self.facts.operation().is_none() && self.may_roll(migration) {
            let notes = self.waiting.clone();
            if let act @ Next::Act(_) = self.roll() {
                return Break(act);
            }
            // The restart follows after the migration.
            self.waiting = notes;
        }
        self.all_voters_healthy()?;
        if let Some(why) = &migration.hand_over.unfit {
            return Break(self.blocked(why));
        }
        self.no_alarm()?;
        self.no_difference(migration)?;
        if let Some(next) = self.join_new_side(migration)? {
            return Continue(next);
        }
        self.take_services(migration)?;
        self.no_obstacle(migration)?;
        self.approved(migration)?;
        self.remove_old_side(migration)
    }

    /// After the irreversible step, only a step that needs something waits for it.
    fn no_obstacle(&mut self, migration: &Migration) -> ControlFlow<Next> {
        if matches!(migration.stage, Some(Stage::Irreversible | Stage::Replaced)) {
            return Continue(());
        }
        match self.facts.obstacles(migration).first() {
            Some(obstacle) => Break(self.blocked(obstacle)),
            None => Continue(()),
        }
    }

    fn approved(&mut self, migration: &Migration) -> ControlFlow<Next> {
        let has_left = self.facts.side(migration.to.other()).is_empty();
        let is_reversible = migration.stage == Some(Stage::Reversible);
        if self.facts.is_approved(migration) || has_left && !is_reversible {
            return Continue(());
        }
        if has_left {
            return Break(self.blocked(
                "the old members have left the cluster, as Pods with a preStop hook do; start them \
                 again so that they join, or to continue without them, set spec.migration.until to \
                 Replaced",
            ));
        }
        self.compared_for_clients(migration, false)?;
        Break(self.approval(
            "the new members have joined; to remove the old ones, which cannot be undone, set \
             spec.migration.until to Replaced",
        ))
    }

    fn may_continue(&mut self, migration: &Migration) -> ControlFlow<Next> {
        if migration.paused {
            let why = "the migration is paused until spec.migration.paused is false";
            return Break(self.approval(why));
        }
        if self.facts.rolls_back(migration) {
            return Continue(());
        }
        if migration.rollback {
            return Break(self.too_late_to_roll_back());
        }
        if migration.until == Until::Checked {
            let why = "the migration has begun; to continue, set spec.migration.until to Joined";
            return Break(self.approval(why));
        }
        Continue(())
    }

    /// A member restarts with a new revision only next to healthy voters of etcd, and not if it is
    /// about to leave.
    fn may_roll(&self, migration: &Migration) -> bool {
        let leaves = migration.to == Side::Etcd && migration.stage != Some(Stage::Reversible);
        let mut etcd = self.facts.side_voters(Side::Etcd).into_iter();
        !leaves
            && !self.facts.rolls_back(migration)
            && etcd.all(|member| self.facts.is_healthy(member))
    }

    // ---- operations

    /// Finishes an operation that is over, or begins the one that the next move needs. Continues if
    /// the recorded operation stays as it is. `next`: `None` if no move is possible now.
    fn update_operation(
        &mut self,
        migration: &Migration,
        next: Option<Move<'_>>,
    ) -> ControlFlow<Next> {
        let needed = next.and_then(|next| self.operation_for(next));
        if let Some(current) = self.facts.operation().map(|operation| &operation.kind) {
            let is_needed = needed.as_ref() == Some(current);
            return match self.outcome(migration, current, is_needed, next.is_some()) {
                Some(outcome) => Break(self.finish(outcome)),
                None => Continue(()),
            };
        }
        let Some(needed) = needed else {
            return Continue(());
        };
        let numbers = u64::from(matches!(next, Some(Move::AddOwn)));
        let replaces = matches!(next, Some(Move::Remove(member))
            if self.is_replaced_unasked(migration, member));
        Break(self.begin_operation(needed, numbers, replaces))
    }

    /// `None` for a change of a member of etcd.
    fn operation_for(&self, next: Move<'_>) -> Option<OperationKind> {
        let name = |member| Some(self.facts.object_of(member)?.name.clone());
        Some(match next {
            Move::AddEtcd(_) => return None,
            Move::AddOwn => {
                OperationKind::AddMembers { members: vec![self.facts.next_own_member()] }
            }
            Move::Promote(member) => OperationKind::AddMembers { members: vec![name(member)?] },
            Move::Remove(member) => OperationKind::RemoveMember { member: name(member)? },
        })
    }

    /// How the current operation ends; `None` if it continues. `has_move`: a move is possible now.
    fn outcome(
        &self,
        migration: &Migration,
        current: &OperationKind,
        is_needed: bool,
        has_move: bool,
    ) -> Option<Outcome> {
        let object = |name: &str| self.facts.object(name);
        if let Some(name) = self.facts.being_added() {
            let cancelled =
                object(name).and_then(|found| self.cancels_join(found, BlockedChange::Shrink));
            // The object and the volume stay while the addition only waits.
            let is_given_up = self.facts.rolls_back(migration) || has_move && !is_needed;
            return cancelled.or(is_given_up.then_some(Outcome::NotWanted));
        }
        let is_member = |name| object(name).and_then(|found| self.facts.member_of(found)).is_some();
        match current {
            _ if is_needed => None,
            OperationKind::AddMembers { .. } => Some(Outcome::Done),
            OperationKind::RemoveMember { member } if !is_member(member) => Some(Outcome::Done),
            _ => Some(Outcome::Preempted),
        }
    }

    /// The action for a move whose operation is recorded.
    fn make(&mut self, next: Move<'_>) -> Next {
        let Some(membership) = self.facts.membership else {
            return Next::Wait;
        };
        let expected = membership.digest.clone();
        let (step, action) = match next {
            Move::AddOwn => {
                let name = self.facts.next_own_member();
                return match self.facts.object(&name) {
                    Some(object) => self.add_learner(object, &[], BlockedChange::Shrink),
                    None => self.ensure_object(&name, number_in(&name).unwrap_or_default(), false),
                };
            }
            Move::AddEtcd(EtcdMember { name, peer_url, .. }) => {
                let name = name.clone();
                let peer_url = peer_url.clone();
                let add = Action::MemberAddLearner { name, peer_url, expected };
                (Step::AddLearner, add)
            }
            Move::Promote(member) => {
                let name = self.facts.member_name(member);
                let id = member.id;
                let promote = Action::MemberPromote { name, id, expected };
                (Step::Promote(id), promote)
            }
            Move::Remove(member) => {
                let name = self.facts.member_name(member);
                let id = member.id;
                let remove = Action::MemberRemove { name, id, expected };
                (Step::Remove(id), remove)
            }
        };
        match self.allowed(step) {
            Continue(()) => Next::Act(action),
            Break(next) => next,
        }
    }

    // ---- conditions of a step

    fn allowed(&mut self, step: Step) -> ControlFlow<Next> {
        let verdict = self.facts.check_step(step);
        if verdict.allowed() {
            Continue(())
        } else {
            Break(self.wait(WaitingOn::QuorumUnsafe(Box::new(verdict))))
        }
    }

    fn all_voters_healthy(&mut self) -> ControlFlow<Next> {
        let members = self.facts.membership.into_iter().flat_map(|membership| &membership.members);
        // Each unhealthy voter adds its reason to wait; the first one decides the result.
        let mut first = Continue(());
        for voter in members.filter(|member| member.role == Role::Voter) {
            let health = self.healthy(voter);
            if first.is_continue() {
                first = health;
            }
        }
        first
    }

    fn healthy(&mut self, member: &ClusterMember) -> ControlFlow<Next> {
        if self.facts.is_healthy(member) {
            return Continue(());
        }
        if let Some(object) = self.facts.object_of(member) {
            self.note_replacement(object);
            return Break(self.wait_for(object));
        }
        let name = self.facts.member_name(member);
        let id = member.id;
        let migration = self.facts.moving();
        let is_reversible =
            migration.is_some_and(|migration| migration.stage == Some(Stage::Reversible));
        let is_lost = self.facts.failing_ms(member) >= Some(ETCD_RETURNS_WITHIN_MS);
        Break(if self.facts.is_scaled_away(member) && !is_reversible {
            self.migrating(format!("the Pod {name} is stopping"))
        } else if self.facts.is_scaled_away(member) {
            self.blocked(format!(
                "the StatefulSet has no Pod for the member {name} any more; scale it up again, or run \
                 `etcdctl member remove {id}`"
            ))
        } else if is_lost && member.role == Role::Voter {
            let rolls_back = migration.is_some_and(|migration| self.facts.rolls_back(migration));
            let effect = if rolls_back {
                ", and the rollback keeps the new voters meanwhile, because without them one more \
                 failure could cost the quorum"
            } else {
                ""
            };
            self.blocked(format!(
                "the etcd member {name} does not serve the operator{effect}; check that it runs, and \
                 its certificates; if it is lost, run `etcdctl member remove {id}`"
            ))
        } else {
            self.migrating(format!("the etcd member {name} does not count as healthy yet"))
        })
    }

    fn no_alarm(&mut self) -> ControlFlow<Next> {
        if self.facts.membership.is_none_or(|membership| membership.alarms.is_empty()) {
            return Continue(());
        }
        Break(self.blocked(
            "an alarm is raised, and the operator resolves none during a migration; resolve it and \
             run `etcdctl alarm disarm`, or set spec.migration.rollback",
        ))
    }

    // ---- reasons to wait

    fn migrating(&mut self, why: impl Into<String>) -> Next {
        self.wait(WaitingOn::Migrating { why: why.into() })
    }

    fn too_late_to_roll_back(&mut self) -> Next {
        self.blocked(
            "the migration cannot be rolled back, because old members have left or are \
             leaving; set spec.migration.rollback to false to complete it, and then migrate in \
             the other direction",
        )
    }

    fn blocked(&mut self, why: impl Into<String>) -> Next {
        self.wait(WaitingOn::MigrationBlocked { why: why.into() })
    }

    fn approval(&mut self, why: impl Into<String>) -> Next {
        self.wait(WaitingOn::AwaitingApproval { why: why.into() })
    }
}
