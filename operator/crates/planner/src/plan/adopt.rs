//! Adoption: gives existing volumes and Pods their member objects, and starts the members on them.
//!
//! A restore creates objects in any order, so an adoption takes further ones until there is a quorum.
//! From then on the membership shows which members are missing.

use crate::facts::{Beginning, has_usable_volume};
use crate::{ExistingData, OperationKind, Pod, Start, WaitingOn};

use super::{Next, Planner};

impl Planner<'_> {
    /// Runs until the cluster's ID is recorded. The members then elect a leader.
    pub(super) fn adopt(&mut self, cluster_uid: &str) -> Next {
        match self.adopt_next_member(cluster_uid) {
            Next::Idle => {}
            next => return next,
        }
        let started = self.for_each_member(|planner, object| {
            if !has_usable_volume(object) {
                return Next::Idle;
            }
            match planner.prepare(object) {
                Next::Idle if object.pod == Pod::Absent => {
                    planner.start_pod(object, Start::Existing)
                }
                next => next,
            }
        });
        match started {
            Next::Act(action) => Next::Act(action),
            Next::Wait | Next::Idle => self.record_cluster_id(),
        }
    }

    /// For a cluster that has its ID. It continues an adoption, or begins one if the claims were
    /// created again, or if the cluster's status was restored without those of its members.
    pub(super) fn adopt_with_id(&mut self) -> Next {
        let observed = self.facts.observed;
        let runs = self.facts.target().is_some_and(|target| target.replicas > 0);
        if self.facts.membership.is_some() || !runs || observed.desired.replicas == 0 {
            return Next::Idle;
        }
        if let Some(data) = self.facts.data_of_other_namespace()
            && !self.facts.is_ephemeral()
        {
            return self.wait(WaitingOn::ExistingData(data));
        }
        match self.facts.operation().map(|operation| &operation.kind) {
            Some(OperationKind::Adopt { cluster_uid }) => {
                return match self.adopt_next_member(cluster_uid) {
                    Next::Act(action) => Next::Act(action),
                    Next::Wait | Next::Idle => Next::Idle,
                };
            }
            Some(OperationKind::RecoverQuorum { .. }) => return Next::Idle,
            _ => {}
        }
        let is_read = observed.kept_volumes.is_some() && observed.kept_pods.is_some();
        if !is_read || observed.migration.is_some() || self.facts.is_ephemeral() {
            return Next::Idle;
        }
        let bootstraps = self
            .facts
            .operation()
            .is_some_and(|operation| matches!(operation.kind, OperationKind::Bootstrap { .. }));
        let knows_roles = self.facts.objects.iter().any(|object| object.last_role.is_some());
        if (knows_roles || bootstraps) && !self.facts.has_only_recreated_volumes() {
            return Next::Idle;
        }
        match self.facts.beginning() {
            Beginning::Adopt(cluster_uid) => self.begin_adoption(cluster_uid),
            Beginning::Unclear(data) => self.wait(WaitingOn::ExistingData(data)),
            Beginning::New => Next::Idle,
        }
    }

    pub(super) fn begin_adoption(&mut self, cluster_uid: String) -> Next {
        self.begin_operation(OperationKind::Adopt { cluster_uid }, 0, false)
    }

    /// Creates the object for a claim of that cluster, or for a Pod that has its data itself.
    fn adopt_next_member(&mut self, cluster_uid: &str) -> Next {
        if self.facts.is_ephemeral() {
            let pod = self.facts.kept_pods().first();
            return pod
                .map_or(Next::Idle, |pod| self.ensure_object(&pod.member, pod.number, false));
        }
        let (kept, others): (Vec<_>, Vec<_>) = self
            .facts
            .unreleased_volumes()
            .into_iter()
            .filter(|volume| volume.labelled)
            .partition(|volume| volume.cluster_uid == cluster_uid);
        if !others.is_empty() && self.facts.observed.recorded.cluster_id.is_none() {
            self.note(WaitingOn::VolumesLeftAlone {
                members: others.iter().map(|volume| volume.member.clone()).collect(),
            });
        }
        let next = kept.first();
        next.map_or(Next::Idle, |volume| self.ensure_object(&volume.member, volume.number, false))
    }

    /// The client Service selects every Pod with the label of a voter, also one of another store.
    pub(super) fn report_stray_pods(&mut self) {
        let Some(membership) = self.facts.membership else {
            return;
        };
        let is_member =
            |number| membership.members.iter().any(|known| known.number == Some(number));
        let pods = self.facts.kept_pods().iter();
        let strays = pods.filter(|pod| pod.labelled_voter && !is_member(pod.number));
        let members: Vec<String> = strays.map(|pod| pod.member.clone()).collect();
        if !members.is_empty() {
            self.note(WaitingOn::ExistingData(ExistingData::StrayPods { members }));
        }
    }
}
