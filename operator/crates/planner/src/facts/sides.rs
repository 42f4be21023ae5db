//! The two sides of a migration: which members each has, and their health.

use quorum::{Health, Role, UnhealthyReason};

use super::Facts;
use crate::{
    ClusterMember, Compared, EtcdMember, Migration, OperationKind, Probe, Side, Stage, Until,
};

impl<'a> Facts<'a> {
    /// The migration, while members of etcd take part in the cluster or are about to.
    pub(crate) fn moving(&self) -> Option<&'a Migration> {
        let migration = self.observed.migration.as_ref()?;
        let is_moving = match migration.stage? {
            Stage::Reversible | Stage::Irreversible => true,
            // A removed member has added itself again.
            Stage::Replaced => migration.to == Side::Own && !self.side(Side::Etcd).is_empty(),
            Stage::RolledBack => false,
        };
        is_moving.then_some(migration)
    }

    /// `None` for a member that neither the operator nor the migration has.
    pub(crate) fn side_of(&self, member: &ClusterMember) -> Option<Side> {
        if member.number.is_some() || self.object_of(member).is_some() {
            return Some(Side::Own);
        }
        self.etcd_of(member).map(|_| Side::Etcd)
    }

    pub(crate) fn etcd_of(&self, member: &ClusterMember) -> Option<&'a EtcdMember> {
        let migration = self.observed.migration.as_ref();
        let migration = migration.filter(|migration| migration.has_begun())?;
        migration.etcd_member(&member.peer_urls)
    }

    /// The members of a side, in the order of the member list.
    pub(crate) fn side(&self, side: Side) -> Vec<&'a ClusterMember> {
        let members = self.membership.into_iter().flat_map(|list| &list.members);
        let members = members.filter(|member| self.side_of(member) == Some(side));
        members.collect()
    }

    pub(crate) fn side_voters(&self, side: Side) -> Vec<&'a ClusterMember> {
        let mut members = self.side(side);
        members.retain(|member| member.role == Role::Voter);
        members
    }

    /// The name of a member of either side, also before its first start.
    pub(crate) fn member_name(&self, member: &ClusterMember) -> String {
        match (self.object_of(member), self.etcd_of(member)) {
            (Some(object), _) => object.name.clone(),
            (None, Some(etcd)) => etcd.name.clone(),
            (None, None) if member.name.is_empty() => member.id.to_string(),
            (None, None) => member.name.clone(),
        }
    }

    pub(crate) fn probe_of(&self, member: &ClusterMember) -> Option<&'a Probe> {
        match self.object_of(member) {
            Some(object) => Some(&object.probe),
            None => self.observed.migration.as_ref()?.probe(member.id),
        }
    }

    pub(crate) fn is_healthy(&self, member: &ClusterMember) -> bool {
        let counted = self.view.member(member.id);
        counted.is_some_and(|counted| counted.health == Health::Healthy)
    }

    /// It is healthy, or will count as healthy if its probes continue to succeed.
    pub(crate) fn is_healthy_or_settles(&self, member: &ClusterMember) -> bool {
        let health = self.view.member(member.id).map(|counted| counted.health);
        matches!(
            health,
            Some(Health::Healthy | Health::Unhealthy(UnhealthyReason::ConnectedFor(_)))
        )
    }

    pub(crate) fn is_leader(&self, member: &ClusterMember) -> bool {
        self.view.leader == Some(member.id)
    }

    /// The last comparison, if it was one of the present membership.
    pub(crate) fn comparison<'m>(&self, migration: &'m Migration) -> Option<&'m Compared> {
        let digest = &self.membership?.digest;
        migration.compared.as_ref().filter(|compared| compared.digest == *digest)
    }

    pub(crate) fn difference<'m>(&self, migration: &'m Migration) -> Option<&'m String> {
        self.comparison(migration)?.difference.as_ref()
    }

    /// Like [`Facts::dead`], for a member of either side.
    pub(crate) fn is_dead(&self, member: &ClusterMember) -> bool {
        match self.object_of(member) {
            Some(object) => self.dead(object),
            None => self.failing_ms(member) >= Some(self.policy.min_healthy_ms),
        }
    }

    /// For how long the probes of a member have failed.
    pub(crate) fn failing_ms(&self, member: &ClusterMember) -> Option<u64> {
        self.probe_failing_ms(self.probe_of(member)?)
    }

    /// The number of the member's Pod in the StatefulSet of the source.
    pub(crate) fn ordinal(&self, member: &ClusterMember) -> Option<u32> {
        let set = self.observed.migration.as_ref()?.stateful_set.as_ref()?;
        set.ordinal(&self.etcd_of(member)?.name)
    }

    /// The StatefulSet no longer has the member's Pod, which may still run.
    pub(crate) fn is_scaled_away(&self, member: &ClusterMember) -> bool {
        let migration = self.observed.migration.as_ref();
        let set = migration.and_then(|migration| migration.stateful_set.as_ref());
        let replicas = set.and_then(|set| set.replicas.as_ref().ok());
        let numbers = self.ordinal(member).zip(replicas);
        numbers.is_some_and(|(ordinal, replicas)| ordinal >= *replicas)
    }

    /// The cluster is being deleted, and is not protected.
    pub(crate) fn is_deleted(&self) -> bool {
        let desired = &self.observed.desired;
        desired.deletion_requested && !desired.deletion_protection
    }

    /// The new side leaves again.
    ///
    /// A deletion leaves the voters of etcd with a quorum. It undoes a migration from etcd while one
    /// of them still has its Pod, also after the irreversible step. It completes a hand-over that has
    /// one of them.
    pub(crate) fn rolls_back(&self, migration: &Migration) -> bool {
        let is_unknown = self.membership.is_none();
        let old = self.side_voters(migration.to.other());
        let is_undone_by_deletion = self.is_deleted()
            && (migration.to == Side::Own
                || !is_unknown && self.side_voters(Side::Etcd).is_empty());
        match migration.stage {
            Some(Stage::Reversible) => {
                (migration.rollback || is_undone_by_deletion) && (is_unknown || !old.is_empty())
            }
            Some(Stage::Irreversible) if is_undone_by_deletion && migration.to == Side::Own => {
                is_unknown || old.iter().any(|voter| !self.is_scaled_away(voter))
            }
            _ => false,
        }
    }

    /// The old side may be removed.
    pub(crate) fn is_approved(&self, migration: &Migration) -> bool {
        migration.until == Until::Replaced || self.is_deleted() && migration.to == Side::Etcd
    }

    /// The number of voters that the new side gets.
    pub(crate) fn voters_wanted(&self, migration: &Migration) -> usize {
        if migration.to == Side::Etcd {
            return migration.etcd.len();
        }
        let replicas = self.target().map(|target| target.replicas);
        let replicas = replicas.unwrap_or(self.observed.desired.replicas) as usize;
        // The last Pod of a StatefulSet stops while it is a voter, and the others must be a quorum.
        let least = if migration.stateful_set.is_some() { 2 } else { 1 };
        replicas.max(least)
    }

    /// The member that the recorded operation adds, while it is not in the membership.
    pub(crate) fn being_added(&self) -> Option<&'a str> {
        let OperationKind::AddMembers { members } = &self.operation()?.kind else {
            return None;
        };
        let [name] = &members[..] else { return None };
        let member = self.object(name).and_then(|object| self.member_of(object));
        member.is_none().then_some(name)
    }

    /// The name of the next member that the operator adds.
    pub(crate) fn next_own_member(&self) -> String {
        let added = self.being_added().map(str::to_owned);
        added.unwrap_or_else(|| self.name_for(self.next_number()))
    }

    /// The migration has to remove the operator's members before the cluster may be deleted.
    pub(crate) fn leaves_before_deletion(&self) -> bool {
        let Some(migration) = self.moving() else {
            return false;
        };
        let leaves = migration.stage != Some(Stage::Replaced);
        let has_members = match self.membership {
            Some(_) => !self.side(Side::Own).is_empty(),
            None => !self.objects.is_empty(),
        };
        let mut services = migration.services.iter();
        leaves && (has_members || services.any(|service| service.side == Ok(Side::Own)))
    }
}
