//! The invariants of a migration. The arithmetic of the quorum is that of every other change.

use super::{Checked, SafetyCheck, require};
use crate::{
    Action, Check, ClusterMember, EtcdMember, Migration, Role, Side, Stage, Start, Until, Why,
};

impl SafetyCheck<'_> {
    fn begun(&self) -> Option<&Migration> {
        self.observed.migration.as_ref().filter(|m| m.has_begun())
    }

    fn etcd(&self, member: &ClusterMember) -> Option<&EtcdMember> {
        self.begun()?.etcd_member(&member.peer_urls)
    }

    pub(super) fn is_etcd(&self, member: &ClusterMember) -> bool {
        self.etcd(member).is_some()
    }

    /// The member of etcd that the action adds, promotes or removes.
    pub(super) fn changed_etcd(&self, action: &Action) -> Option<&EtcdMember> {
        match action {
            Action::MemberAddLearner { peer_url, .. } => {
                self.begun()?.etcd_member(std::slice::from_ref(peer_url))
            }
            Action::MemberPromote { id, .. } | Action::MemberRemove { id, .. } => {
                self.etcd(self.membership?.members.iter().find(|m| m.id == *id)?)
            }
            _ => None,
        }
    }

    fn ordinal(&self, member: &ClusterMember) -> Option<u32> {
        let set = self.begun()?.stateful_set.as_ref()?;
        set.ordinal(&self.etcd(member)?.name)
    }

    pub(super) fn is_scaled_away(&self, member: &ClusterMember) -> bool {
        let set = self.begun().and_then(|m| m.stateful_set.as_ref());
        let replicas = set.and_then(|set| set.replicas.clone().ok());
        replicas.is_some() && self.ordinal(member) >= replicas
    }

    /// The members of a source are unknown until they are recorded, and a rollback adds no member.
    pub(super) fn may_ignore_unknown_members(&self, action: &Action) -> bool {
        let Some(migration) = &self.observed.migration else {
            return false;
        };
        match action {
            Action::MemberAddLearner { .. } | Action::MemberPromote { .. } => false,
            Action::RecordMigration(Stage::Reversible) => migration.to == Side::Own,
            _ => migration.rollback && migration.stage == Some(Stage::Reversible),
        }
    }

    fn side_of(&self, member: &ClusterMember) -> Side {
        let mut objects = self.observed.members.iter();
        if objects.any(|o| member.peer_urls.contains(&o.peer_url)) { Side::Own } else { Side::Etcd }
    }

    fn voters_of(&self, side: Side) -> usize {
        let voters = self.voters().into_iter();
        voters.filter(|m| self.side_of(m) == side).count()
    }

    pub(super) fn migration(&self, action: &Action) -> Checked {
        let Some(migration) = &self.observed.migration else {
            return require(
                !action.changes_source() && !matches!(action, Action::RecordMigration(_)),
                "the steps of a migration are taken only if the spec has one",
            );
        };
        let new = migration.to;
        let old = migration.to.other();
        let is_reversible = migration.stage == Some(Stage::Reversible);
        let is_compared = self
            .membership
            .is_some_and(|membership| migration.compared.as_ref() == Some(&membership.digest));
        let is_approved =
            migration.until == Until::Replaced || self.is_deleted() || self.voters_of(old) == 0;
        match action {
            Action::EnsurePod { start: Start::New, .. } => {
                require(new == Side::Etcd, "a cluster that is to join etcd is never bootstrapped")
            }
            Action::DeletePod { why: Why::ClusterDeleted, .. } => require(
                !(is_reversible && new == Side::Own)
                    || self.voters_of(new) == 0
                    || self.voters_of(old) == 0,
                "the voters of the operator leave the source before the cluster is deleted",
            ),
            Action::RecordMigration(Stage::Reversible) => require(
                migration.until != Until::Checked
                    && migration.obstacles.is_empty()
                    && (new == Side::Etcd || migration.check == Check::Passed),
                "a migration begins only after its check, and not in a dry run",
            ),
            Action::RecordMigration(Stage::Irreversible) => require(
                is_approved && is_compared && self.healthy_voters() == self.voters().len(),
                "the irreversible step needs the approval, and healthy voters with equal data",
            ),
            Action::MemberPromote { .. } if is_reversible => {
                require(is_compared, "the voters are compared before a promotion")?;
                require(
                    is_approved || self.voters_of(new) + 1 < self.voters_of(old),
                    "the old side keeps a quorum of its own until the approval",
                )
            }
            Action::MemberRemove { id, .. } if is_reversible => {
                let members =
                    self.membership.into_iter().flat_map(|membership| &membership.members);
                let mut old_members = members.filter(|m| self.side_of(m) == old);
                let leaver = old_members.find(|m| m.id == *id);
                let may_fail = |m: &ClusterMember| m.role == Role::Learner || !self.serves(m);
                require(
                    leaver.is_none_or(|m| old == Side::Own && may_fail(m)),
                    "the old side is removed only after the irreversible step is recorded",
                )
            }
            Action::ScaleStatefulSet { to, .. } => {
                let voters = self.voters();
                let stopped = voters.iter().filter(|m| self.ordinal(m) >= Some(*to));
                let stopped = stopped.count();
                require(
                    migration.has_begun() && !is_reversible,
                    "a Pod of the source is stopped only after the irreversible step is recorded",
                )?;
                let are_healthy = self.healthy_voters() == voters.len();
                require(
                    stopped == 0 || stopped == 1 && are_healthy && voters.len() >= 3,
                    "one Pod of the source is stopped at a time, next to a healthy quorum",
                )
            }
            Action::RouteService { to, .. } => {
                let mut voters = self.voters().into_iter();
                require(
                    voters.any(|m| self.side_of(m) == *to && self.healthy(m)),
                    "clients are routed only to a side with a healthy voter",
                )
            }
            _ => Ok(()),
        }
    }
}
