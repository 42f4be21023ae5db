//! What the later steps of a migration assume. The dry run checks it, and the last step that can be
//! undone checks it again, because the spec and the source may have changed since.

use quorum::Role;

use super::{Facts, Route};
use crate::{ClusterMember, Migration, Service, Side, Stage};

impl Facts<'_> {
    /// The reasons not to begin and not to replace the old side, each with what to do.
    pub(crate) fn obstacles(&self, migration: &Migration) -> Vec<String> {
        let mut found = migration.obstacles.clone();
        if matches!(migration.stage, Some(Stage::Irreversible | Stage::Replaced)) {
            return found;
        }
        let members = self.membership.into_iter().flat_map(|membership| &membership.members);
        let etcd: Vec<_> =
            members.filter(|member| self.side_of(member) != Some(Side::Own)).collect();
        let more = [
            self.of_stateful_set(migration, &etcd),
            self.of_source_learner(migration, &etcd),
            migration.services.iter().find_map(|service| self.service_obstacle(migration, service)),
        ];
        for obstacle in more.into_iter().flatten() {
            if !found.contains(&obstacle) {
                found.push(obstacle);
            }
        }
        found
    }

    /// The operator stops the Pod with the number N by scaling the StatefulSet to N.
    fn of_stateful_set(&self, migration: &Migration, etcd: &[&ClusterMember]) -> Option<String> {
        let set = migration.stateful_set.as_ref()?;
        let replicas = match &set.replicas {
            Ok(replicas) => *replicas,
            Err(why) => return Some(why.clone()),
        };
        let mut names = etcd.iter().map(|member| &member.name);
        let name = names.find(|name| set.ordinal(name) >= Some(replicas))?;
        Some(format!(
            "the StatefulSet {} has {replicas} replicas, and the operator can stop its Pods only if \
             their numbers begin with 0, but {name} is a member; remove \
             spec.migration.from.statefulSetName, and stop each Pod yourself when its member is removed",
            set.name
        ))
    }

    fn of_source_learner(&self, migration: &Migration, etcd: &[&ClusterMember]) -> Option<String> {
        let mut source = etcd.iter().filter(|_| migration.to == Side::Own);
        source.find(|member| member.role == Role::Learner).map(|learner| self.no_room(learner))
    }

    /// The message for a learner of the source.
    pub(crate) fn no_room(&self, learner: &ClusterMember) -> String {
        let name = self.member_name(learner);
        let id = learner.id;
        format!(
            "the etcd member {name} is a learner, and there is room for only one; run `etcdctl \
             member promote {id}` or `etcdctl member remove {id}`"
        )
    }

    /// A Service must be able to select etcd: a rollback needs that, and so does a hand-over.
    pub(crate) fn service_obstacle(
        &self,
        migration: &Migration,
        service: &Service,
    ) -> Option<String> {
        let needs_route = match (migration.to, &service.side) {
            (_, Err(why)) => return Some(why.clone()),
            // It may have been added to the spec after the dry run.
            (Side::Own, Ok(Side::Etcd)) | (Side::Etcd, Ok(Side::Own)) => true,
            (Side::Own, Ok(Side::Own)) => !migration.has_begun(),
            // It would be taken from its Pods, as the old side of a hand-over serves at first.
            (Side::Etcd, Ok(Side::Etcd)) if !migration.has_begun() => {
                return Some(format!(
                    "the Service {} does not select the members of this cluster, so there is \
                     nothing to hand over; remove it from spec.migration.services",
                    service.name
                ));
            }
            (Side::Etcd, Ok(Side::Etcd)) => false,
        };
        let mut members = self.membership.into_iter().flat_map(|membership| &membership.members);
        let has_started = members
            .any(|member| self.side_of(member) != Some(Side::Own) && !member.name.is_empty());
        match self.route_to_etcd(migration, service, false) {
            Route::Blocked(why) if needs_route && has_started => Some(why),
            _ => None,
        }
    }
}
