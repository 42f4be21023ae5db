//! The new side of a migration joins: a backup, then one learner after the other.

use std::ops::ControlFlow::{self, Break, Continue};

use super::super::{Next, Planner};
use super::Move;
use crate::{Action, Backup, ClusterMember, Migration, Role, Side, Stage};

impl<'a> Planner<'a> {
    /// `None` when the new side has joined as far as it may.
    pub(super) fn join_new_side(
        &mut self,
        migration: &'a Migration,
    ) -> ControlFlow<Next, Option<Move<'a>>> {
        let new = migration.to;
        let old = migration.to.other();
        let learner = |side| {
            let mut members = self.facts.side(side).into_iter();
            members.find(|member| member.role == Role::Learner)
        };
        let new_learner = learner(new);
        let old_learner = learner(old);
        if let Some(learner) = old_learner {
            if old == Side::Own || migration.stage != Some(Stage::Reversible) {
                return Continue(Some(Move::Remove(learner)));
            }
            return Break(self.blocked(self.facts.no_room(learner)));
        }
        let voters = self.facts.side_voters(new).len();
        let is_complete = voters >= self.facts.voters_wanted(migration);
        let Some(learner) = new_learner else {
            return if is_complete { Continue(None) } else { self.add(migration) };
        };
        if is_complete {
            return Continue(Some(Move::Remove(learner)));
        }
        self.caught_up(learner)?;
        let old_voters = self.facts.side_voters(old).len();
        let ends_own_quorum = old_voters > 0 && voters + 1 >= old_voters;
        if ends_own_quorum {
            if !self.facts.is_approved(migration) {
                return Continue(None);
            }
            self.no_obstacle(migration)?;
        }
        self.compared_for_promotion(migration, learner)?;
        Continue(Some(Move::Promote(learner)))
    }

    fn add(&mut self, migration: &'a Migration) -> ControlFlow<Next, Option<Move<'a>>> {
        let joined = self.facts.side(migration.to);
        if joined.is_empty() {
            self.no_obstacle(migration)?;
        }
        if joined.is_empty() && migration.stage == Some(Stage::Reversible) {
            match &migration.backup {
                Backup::Done => {}
                Backup::Absent => return Break(Next::Act(Action::StartBackup)),
                Backup::Running(state) => return Break(self.migrating(state)),
                Backup::Failed(why) => return Break(self.blocked(why)),
            }
        }
        self.compared_for_addition(migration)?;
        if migration.to == Side::Own {
            // The spec is not acceptable, and an older target may lack the hold of the version.
            if self.differs() && self.facts.operation().is_none() {
                return Break(Next::Wait);
            }
            return Continue(Some(Move::AddOwn));
        }
        let mut listed = migration.etcd.iter();
        let next = listed
            .find(|etcd| joined.iter().all(|member| !member.peer_urls.contains(&etcd.peer_url)));
        Continue(next.map(Move::AddEtcd))
    }

    fn caught_up(&mut self, learner: &ClusterMember) -> ControlFlow<Next> {
        if self.facts.side_of(learner) == Some(Side::Etcd) && learner.name.is_empty() {
            let members =
                self.facts.membership.into_iter().flat_map(|membership| &membership.members);
            let pairs = members.flat_map(|member| {
                let name = self.facts.member_name(member);
                let urls = member.peer_urls.iter();
                urls.map(move |url| format!("{name}={url}"))
            });
            let pairs = pairs.collect::<Vec<_>>().join(",");
            let name = self.facts.member_name(learner);
            let settings = self.facts.moving().map_or("", |moving| &moving.hand_over.settings);
            return Break(self.approval(format!(
                "start etcd on an empty data directory with --name={name} \
                 --initial-cluster-state=existing --initial-cluster={pairs}{settings}"
            )));
        }
        let health = self.healthy(learner);
        if self.facts.failing_ms(learner) > Some(self.facts.policy.operation_timeout_ms) {
            let name = self.facts.member_name(learner);
            self.blocked(format!(
                "the learner {name} does not catch up; read its log and that of the leader, and check \
                 that both sides resolve and reach each other's peer URLs, and spec.migration.peers"
            ));
        }
        health
    }
}
