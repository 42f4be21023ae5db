//! Which members are compared before which step of a migration.
//!
//! A member of etcd applies no write while it hashes its database, and as the leader it renews no
//! lease either. So each step hashes as few of them as it can, and never the leader.
//!
//! | before | hashed |
//! |---|---|
//! | an addition or a promotion | no member of etcd |
//! | clients get the new side | its voters, and a voter of the old side |
//! | the irreversible step | all voters |
//! | an old voter leaves | that voter, the operator's voters, and at least one voter of etcd |
//!
//! Each comparison also covers the member lists of all voters, and whether they reach all members.

use std::ops::ControlFlow::{self, Break, Continue};

use super::super::{Next, Planner};
use crate::{Action, ClusterMember, Compared, Migration, Side, Stage};

impl<'a> Planner<'a> {
    /// Stops the migration while members are known to differ.
    pub(super) fn no_difference(&mut self, migration: &Migration) -> ControlFlow<Next> {
        let Some(difference) = self.facts.difference(migration) else {
            return Continue(());
        };
        if migration.stage != Some(Stage::Reversible) {
            return Break(self.blocked(format!(
                "the data of the members differs: {difference}; save a snapshot of each, and remove \
                 the wrong one with `etcdctl member remove`"
            )));
        }
        let blocked = self.blocked(format!(
            "the data of the members differs: {difference}; set spec.migration.rollback, or remove \
             the wrong one with `etcdctl member remove`"
        ));
        // A leader sends its data to every member that needs a snapshot.
        let old = migration.to.other();
        let mut new = self.facts.side_voters(migration.to).into_iter();
        if let Some(leader) = new.find(|voter| self.facts.is_leader(voter))
            && !self.facts.side_voters(old).is_empty()
        {
            self.move_leader(leader, Some(old))?;
        }
        Break(blocked)
    }

    pub(super) fn compared_for_addition(&mut self, migration: &Migration) -> ControlFlow<Next> {
        self.compared(migration, &[])
    }

    /// A Service may already select the operator's voters, and then sends clients to a further one
    /// at once. A learner of etcd returns no hash.
    pub(super) fn compared_for_promotion(
        &mut self,
        migration: &Migration,
        learner: &'a ClusterMember,
    ) -> ControlFlow<Next> {
        match self.facts.side_voters(Side::Own).first() {
            Some(voter) if migration.to == Side::Own => self.compared(migration, &[voter, learner]),
            _ => self.compared(migration, &[]),
        }
    }

    /// `moves_service`: otherwise the owner is about to move clients, and one comparison of this
    /// membership is enough, however long the migration then waits.
    pub(super) fn compared_for_clients(
        &mut self,
        migration: &Migration,
        moves_service: bool,
    ) -> ControlFlow<Next> {
        // That comparison follows anyway.
        if self.facts.is_approved(migration) {
            return self.compared_for_irreversible_step(migration);
        }
        let mut members = self.facts.side_voters(migration.to);
        let old = self.facts.side_voters(migration.to.other());
        let known = self.last_comparison(migration);
        let is_known = known.is_some_and(|known| {
            let has = |member: &&ClusterMember| known.hashed.contains(&member.id);
            (known.is_recent || !moves_service)
                && members.iter().all(has)
                && (old.is_empty() || old.iter().any(has))
        });
        if is_known || members.is_empty() {
            return Continue(());
        }
        members.extend(old.into_iter().min_by_key(|voter| self.facts.is_leader(voter)));
        self.compared(migration, &members)
    }

    pub(super) fn compared_for_irreversible_step(
        &mut self,
        migration: &Migration,
    ) -> ControlFlow<Next> {
        let voters = [Side::Own, Side::Etcd].map(|side| self.facts.side_voters(side));
        self.compared(migration, &voters.concat())
    }

    pub(super) fn compared_for_removal(
        &mut self,
        migration: &Migration,
        leaver: &'a ClusterMember,
    ) -> ControlFlow<Next> {
        let mut members = self.facts.side_voters(Side::Own);
        let etcd = self.facts.side_voters(Side::Etcd).into_iter();
        // The choice must not depend on the leader, which the last removal of a hand-over changes.
        members.extend(etcd.min_by_key(|voter| (voter.id != leaver.id, voter.id)));
        self.compared(migration, &members)
    }

    /// Continues if the hashes of these members and the lists of all voters were recently equal.
    fn compared(&mut self, migration: &Migration, members: &[&ClusterMember]) -> ControlFlow<Next> {
        let is_known = self.last_comparison(migration).is_some_and(|known| {
            known.is_recent && members.iter().all(|member| known.hashed.contains(&member.id))
        });
        if is_known {
            return Continue(());
        }
        let Some(membership) = self.facts.membership else {
            return Break(Next::Wait);
        };
        let mut etcd = members.iter().filter(|member| self.facts.etcd_of(member).is_some());
        if let Some(leader) = etcd.find(|member| self.facts.is_leader(member)) {
            self.move_leader(leader, Some(Side::Own))?;
        }
        let digest = membership.digest.clone();
        let hashed = members.iter().map(|member| member.id).collect();
        Break(Next::Act(Action::CompareMembers { digest, hashed }))
    }

    fn last_comparison<'m>(&self, migration: &'m Migration) -> Option<&'m Compared> {
        self.facts.comparison(migration).filter(|known| known.difference.is_none())
    }
}
