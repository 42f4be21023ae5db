//! Bootstrap: starts the first member of a cluster that has no data, until there is a quorum.

use crate::facts::{Beginning, answer, broken, pod};
use crate::{
    Action, Answer, ExistingData, MemberObject, OperationKind, Outcome, Part, Pod, PodPhase, Role,
    Start, Volume, VolumePhase, WaitingOn, Why,
};

use super::{Next, Planner};

impl Planner<'_> {
    /// Runs until the cluster's ID is recorded, and never again: a member that starts with `new` on
    /// an empty volume would serve an empty store under the same name.
    pub(super) fn bootstrap(&mut self) -> Next {
        let observed = self.facts.observed;
        if observed.recorded.cluster_id.is_some() {
            return self.adopt_with_id();
        }
        if self.differs() && self.acceptable() {
            return self.record_desired();
        }
        let Some(target) = self.facts.target() else {
            return Next::Wait;
        };
        if let Some(data) = self.facts.unwanted_data() {
            return self.wait(WaitingOn::ExistingData(data));
        }
        let kind = self.facts.operation().map(|operation| &operation.kind);
        if let Some(OperationKind::Bootstrap { member }) = kind {
            match self.yield_to_late_data(member) {
                Next::Idle => {}
                next => return next,
            }
        }
        let had_members = self.facts.objects.iter().any(|object| object.last_role.is_some());
        if self.facts.membership.is_some() {
            return self.record_cluster_id();
        }
        if target.replicas == 0 {
            return self.hibernate_before_bootstrap(had_members);
        }
        self.overdue();
        if had_members && !self.facts.adopts() && (kind.is_some() || !self.has_volumes_to_adopt()) {
            // The records were lost, but the cluster exists.
            return self.record_cluster_id();
        }
        if observed.kept_volumes.is_none() {
            return self.unreadable(&observed.desired.cluster, Part::KeptVolumes);
        }
        if observed.kept_pods.is_none() {
            return self.unreadable(&observed.desired.cluster, Part::Pod);
        }
        match kind {
            Some(OperationKind::Adopt { cluster_uid }) => self.adopt(cluster_uid),
            Some(OperationKind::Bootstrap { member }) => self.first_member(member),
            _ => self.begin_bootstrap(),
        }
    }

    /// The cluster was set to hibernate before it had a quorum. Volumes and objects are kept.
    fn hibernate_before_bootstrap(&mut self, had_members: bool) -> Next {
        if let Some(refused) = self.refuses_data_loss(Why::Hibernates) {
            return self.wait(refused);
        }
        let is_down = self.facts.objects.iter().all(|object| object.pod == Pod::Absent);
        let kind = self.facts.operation().map(|operation| &operation.kind);
        if is_down && !had_members && matches!(kind, Some(OperationKind::Bootstrap { .. })) {
            // It would be overdue when the cluster wakes up. A new one continues with the same member.
            return self.finish(Outcome::NotWanted);
        }
        match self.for_each_member(|planner, object| planner.delete_pod(object, Why::Hibernates)) {
            Next::Act(action) => Next::Act(action),
            Next::Wait | Next::Idle => Next::Wait,
        }
    }

    /// A restore may create objects after the bootstrap has begun. As long as the first member has
    /// no volume, the cluster can still continue with them.
    fn yield_to_late_data(&mut self, first: &str) -> Next {
        let members = self.facts.rivals_of(first, number_in(first).unwrap_or_default());
        if members.is_empty() {
            return Next::Idle;
        }
        let has_own_volume = self.facts.object(first).is_some_and(|object| {
            object.volume != Volume::Absent && !self.facts.has_foreign_volume(object)
        });
        if has_own_volume {
            self.wait(WaitingOn::ExistingData(ExistingData::Late { members }))
        } else {
            self.finish(Outcome::NotWanted)
        }
    }

    /// Members of the cluster lack their objects, or the claims that their statuses name.
    fn has_volumes_to_adopt(&self) -> bool {
        let cluster = self.facts.cluster_of_members();
        let mut kept = self.facts.unreleased_volumes().into_iter();
        kept.any(|volume| Some(&volume.cluster_uid) == cluster)
            || self.facts.has_only_recreated_volumes()
    }

    /// A first member that this cluster has not created may be one of several that a restore
    /// creates, so it bootstraps only if it cannot have data.
    fn begin_bootstrap(&mut self) -> Next {
        let may_begin = |seed: &MemberObject| {
            let is_empty = seed.seed && self.facts.is_ephemeral() && seed.pod == Pod::Absent;
            (self.facts.is_own_seed(seed) || is_empty)
                && seed.last_role.is_none()
                && self.facts.rivals_of(&seed.name, seed.number).is_empty()
        };
        if let Some(seed) = self.facts.objects.iter().find(|object| may_begin(object)) {
            let member = seed.name.clone();
            return self.begin_operation(OperationKind::Bootstrap { member }, 0, false);
        }
        match self.facts.beginning() {
            Beginning::New => {
                let member = self.facts.name_for(self.facts.next_number());
                self.begin_operation(OperationKind::Bootstrap { member }, 1, false)
            }
            Beginning::Adopt(cluster_uid) => self.begin_adoption(cluster_uid),
            Beginning::Unclear(data) => self.wait(WaitingOn::ExistingData(data)),
        }
    }

    fn first_member(&mut self, name: &str) -> Next {
        let Some(object) = self.facts.object(name) else {
            // The number was assigned when the operation was recorded.
            let number = number_in(name).unwrap_or_default();
            return self.ensure_object(name, number, true);
        };
        match self.prepare(object) {
            Next::Idle => {}
            next => return next,
        }
        match &object.pod {
            Pod::Unknown => self.unreadable(name, Part::Pod),
            Pod::Absent => self.start_pod(object, Start::New),
            Pod::Present(_) => self.wait_for(object),
        }
    }

    /// Gives a member the newest revision and a volume, and deletes a Pod that cannot start. Before
    /// the first quorum every edit of the spec may be applied at once.
    pub(super) fn prepare(&mut self, object: &MemberObject) -> Next {
        let stuck = pod(object).is_some_and(|pod| broken(pod).is_some());
        if object.pod == Pod::Absent || stuck {
            match self.set_target_revision(object) {
                Next::Act(action) => return Next::Act(action),
                // The newest revision is rejected. The one that the object has may still work.
                Next::Wait if object.pod == Pod::Absent => {}
                Next::Wait => return Next::Wait,
                Next::Idle => {}
            }
        }
        if stuck && self.facts.outdated(object) {
            match self.delete_pod(object, Why::CannotStart) {
                Next::Idle => {}
                next => return next,
            }
        }
        if pod(object).is_some_and(|pod| pod.phase == PodPhase::Ended && !pod.node_silent) {
            return self.delete_pod(object, Why::Ended);
        }
        match &object.volume {
            Volume::Unknown => self.unreadable(&object.name, Part::Volume),
            Volume::Absent => self.attempt(Action::EnsureVolume { name: object.name.clone() }),
            Volume::Present(volume)
                if matches!(volume.phase, VolumePhase::Lost | VolumePhase::Terminating)
                    && object.pod == Pod::Absent =>
            {
                self.wait_for(object)
            }
            Volume::Present(_) => Next::Idle,
        }
    }

    /// Records the cluster ID that the members report, provided that they agree.
    pub(super) fn record_cluster_id(&mut self) -> Next {
        if let Some(membership) = self.facts.membership {
            return Next::Act(Action::RecordClusterId(membership.cluster_id));
        }
        let objects = self.facts.objects.clone();
        let answers: Vec<&Answer> = objects.iter().filter_map(|object| answer(object)).collect();
        if let Some(first) = answers.first() {
            let other = answers.iter().find(|answer| answer.cluster_id != first.cluster_id);
            if let Some(other) = other {
                return self.wait(WaitingOn::ClusterIdMismatch {
                    member: None,
                    found: other.cluster_id,
                    recorded: first.cluster_id,
                });
            }
            return Next::Act(Action::RecordClusterId(first.cluster_id));
        }
        for stage in [Planner::start_again, Planner::repair] {
            if let Next::Act(action) = stage(self) {
                return Next::Act(action);
            }
        }
        if !self.facts.adopts() {
            return self.without_quorum();
        }
        self.wait(WaitingOn::AdoptionIncomplete {
            answering: answers.len(),
            volumes: objects.len(),
        })
    }

    /// Members whose Pods may be created on their volumes. Without a membership: members that were
    /// in it, adopted ones, and the first one.
    pub(super) fn may_start(&self, object: &MemberObject) -> bool {
        match self.facts.membership {
            Some(_) => self.facts.member_of(object).is_some(),
            None => {
                matches!(object.last_role, Some(Role::Voter | Role::Learner))
                    || self.facts.adopts()
                    || object.seed
            }
        }
    }
}

pub(super) fn number_in(name: &str) -> Option<u64> {
    name.rsplit_once('-')?.1.parse().ok()
}
