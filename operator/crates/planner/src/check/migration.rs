//! The invariants of a migration. The arithmetic of the quorum is that of every other change.

use super::{Checked, SafetyCheck, require};
use crate::{
    Action, Check, ClusterMember, EtcdMember, MemberId, Migration, Pod, PodPhase, Role, Service,
    Side, Stage, Start, Until, Why,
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

    /// The members whose hashes were recently equal; `None` if this membership was not compared.
    fn hashed<'m>(&self, migration: &'m Migration) -> Option<&'m [MemberId]> {
        let compared = migration.compared.as_ref()?;
        let is_valid = compared.is_recent
            && compared.difference.is_none()
            && compared.digest == self.membership?.digest;
        is_valid.then_some(&compared.hashed)
    }

    fn is_hashed(&self, migration: &Migration, member: &ClusterMember) -> bool {
        self.hashed(migration).is_some_and(|hashed| hashed.contains(&member.id))
    }

    /// Whether the hashes included a voter of this side, if it has one.
    fn is_side_hashed(&self, migration: &Migration, side: Side) -> bool {
        let mut voters = self.voters().into_iter().filter(|m| self.side_of(m) == side);
        self.voters_of(side) == 0 || voters.any(|m| self.is_hashed(migration, m))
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
        let is_mixed = is_reversible || migration.stage == Some(Stage::Irreversible);
        let is_approved =
            if self.is_deleted() { new == Side::Etcd } else { migration.until == Until::Replaced };
        let voters = self.voters();
        match action {
            Action::EnsurePod { start: Start::New, .. } => {
                require(new == Side::Etcd, "a cluster that is to join etcd is never bootstrapped")
            }
            Action::DeletePod { why: Why::ClusterDeleted, .. } => require(
                !is_mixed || self.membership.is_some() && self.voters_of(Side::Own) == 0,
                "the voters of the operator leave those of etcd before the cluster is deleted",
            ),
            Action::RecordMigration(Stage::Reversible) => {
                require(
                    migration.until != Until::Checked
                        && (new == Side::Etcd || migration.check == Check::Passed),
                    "a migration begins only after its check, and not in a dry run",
                )?;
                self.later_steps_are_possible(migration)
            }
            Action::RecordMigration(Stage::Irreversible) => {
                require(
                    is_approved
                        && self.healthy_voters() == voters.len()
                        && voters.iter().all(|m| self.is_hashed(migration, m)),
                    "the irreversible step needs the approval, and healthy voters with equal data",
                )?;
                let mut services = migration.services.iter();
                require(
                    services.all(|service| service.side == Ok(new) && !service.is_torn),
                    "the Services select the new side before the irreversible step",
                )?;
                self.later_steps_are_possible(migration)
            }
            Action::RecordMigration(Stage::Replaced) => require(
                self.voters_of(old) == 0 && (!is_reversible || self.is_deleted()),
                "a migration is complete only without old voters, and after its approval",
            ),
            Action::CompareMembers { hashed, .. } => {
                let leader = self.membership.map(|membership| membership.leader);
                let mut etcd = voters.iter().filter(|m| self.side_of(m) == Side::Etcd);
                require(
                    !etcd.any(|m| Some(m.id) == leader && hashed.contains(&m.id)),
                    "a leader of etcd is not hashed",
                )
            }
            Action::MemberPromote { .. } if is_reversible => {
                let is_compared = self.hashed(migration).is_some();
                require(is_compared, "the voters are compared before a promotion")?;
                let old_voters = self.voters_of(old);
                require(
                    is_approved || old_voters == 0 || self.voters_of(new) + 1 < old_voters,
                    "the old side keeps a quorum of its own until the approval",
                )
            }
            Action::MemberRemove { id, .. } if migration.has_begun() => {
                let leaver = voters.iter().find(|m| m.id == *id && self.side_of(m) == old);
                leaver.map_or(Ok(()), |leaver| self.old_voter_may_leave(migration, leaver))
            }
            Action::ScaleStatefulSet { to, .. } => {
                require(
                    migration.has_begun() && !is_reversible && !self.is_deleted(),
                    "a Pod of the source is stopped only after the irreversible step is recorded, \
                     and not for a cluster that is deleted",
                )?;
                let stopped: Vec<_> =
                    voters.iter().filter(|m| self.ordinal(m) >= Some(*to)).collect();
                let Some(leaver) = stopped.first() else {
                    return Ok(());
                };
                require(
                    stopped.len() == 1
                        && self.healthy_voters() == voters.len()
                        && voters.len() >= 3,
                    "one Pod of the source is stopped at a time, next to a healthy quorum",
                )?;
                require(
                    self.membership.is_some_and(|membership| membership.leader != leaver.id),
                    "a leader transfers its leadership before its Pod is stopped",
                )?;
                self.old_voter_may_leave(migration, leaver)
            }
            Action::RouteService { name, to } => {
                let mut services = migration.services.iter();
                let service =
                    services.find(|service| service.name == *name && service.side.is_ok());
                let Some(service) = service else {
                    return Err(
                        "a Service of another cluster, or one that is unknown, is not changed",
                    );
                };
                require(
                    self.selects_ready_voters(service, *to),
                    "a Service moves only to a selector that selects ready voters",
                )?;
                let mut new_voters = voters.iter().filter(|m| self.side_of(m) == new);
                require(
                    *to == old
                        || !is_reversible
                        || new_voters.all(|m| self.is_hashed(migration, m))
                            && self.is_side_hashed(migration, old),
                    "the hashes of both sides are compared before a Service moves to the new one",
                )
            }
            _ => Ok(()),
        }
    }

    fn later_steps_are_possible(&self, migration: &Migration) -> Checked {
        let mut services = migration.services.iter();
        require(
            migration.obstacles.is_empty() && services.all(|service| service.side.is_ok()),
            "a migration neither begins nor becomes irreversible next to an obstacle",
        )?;
        let can_scale = migration.stateful_set.iter().all(|set| {
            let mut ordinals = self.voters().into_iter().filter_map(|m| set.ordinal(&m.name));
            set.replicas.as_ref().is_ok_and(|replicas| ordinals.all(|ordinal| ordinal < *replicas))
        });
        require(can_scale, "the Pods of the source's StatefulSet are numbered from 0")
    }

    fn old_voter_may_leave(&self, migration: &Migration, leaver: &ClusterMember) -> Checked {
        if migration.stage == Some(Stage::Reversible) {
            return require(
                migration.to == Side::Etcd && !self.serves(leaver),
                "the old side is removed only after the irreversible step is recorded",
            );
        }
        require(
            migration.to == Side::Etcd || !self.is_deleted() || self.is_scaled_away(leaver),
            "a cluster that is deleted removes no voter of the source that still has its Pod",
        )?;
        require(
            !self.healthy(leaver)
                || self.is_hashed(migration, leaver)
                    && self.is_side_hashed(migration, migration.to),
            "the hashes of both sides are compared before a healthy old voter leaves",
        )
    }

    fn selects_ready_voters(&self, service: &Service, to: Side) -> bool {
        let voters = self.voters();
        let mut serving = voters.iter().filter(|m| self.side_of(m) == to && self.healthy(m));
        if to == Side::Own {
            return serving.any(|m| {
                let mut objects = self.observed.members.iter();
                let object = objects.find(|o| m.peer_urls.contains(&o.peer_url));
                matches!(object.map(|o| &o.pod), Some(Pod::Present(pod))
                    if pod.labelled_voter && pod.phase == PodPhase::Running { ready: true })
            });
        }
        let Some(membership) = self.membership else {
            return false;
        };
        let ready = service.etcd_pods.iter().flatten().filter(|pod| pod.is_ready);
        let answers: Vec<_> = ready.filter_map(|pod| pod.answers_as.clone().ok()).collect();
        let is_selected = |m: &ClusterMember| answers.contains(&(membership.cluster_id, m.id));
        let may_get_clients = |m: &&ClusterMember| m.role == Role::Voter || self.side_of(m) != to;
        let are_voters = answers.iter().all(|(cluster_id, id)| {
            let mut members = membership.members.iter().filter(may_get_clients);
            *cluster_id == membership.cluster_id && members.any(|m| m.id == *id)
        });
        are_voters && serving.any(|m| is_selected(m))
    }
}
