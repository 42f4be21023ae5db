//! Bootstrap: starts the first member, or adopts the volumes of a deleted cluster, until there is a
//! quorum.

use crate::facts::{answer, broken, has_usable_volume, pod, volume};
use crate::{
    Action, Answer, Broken, MemberObject, OperationKind, Outcome, Part, Pod, PodPhase, Role, Start,
    Volume, VolumePhase, WaitingOn, Why,
};

use super::{Next, Planner};

impl<'a> Planner<'a> {
    /// Runs until the cluster's ID is recorded, and never again: a member that starts with `new` on
    /// an empty volume would serve an empty store under the same name.
    pub(super) fn bootstrap(&mut self) -> Next {
        let observed = self.facts.observed;
        if observed.recorded.cluster_id.is_some() {
            return Next::Idle;
        }
        if self.differs() && self.acceptable() {
            return self.record_desired();
        }
        let Some(target) = self.facts.target() else {
            return Next::Wait;
        };
        let had_members = self.facts.objects.iter().any(|object| object.last_role.is_some());
        if self.facts.membership.is_some() {
            return self.record_cluster_id();
        }
        if target.replicas == 0 {
            return self.hibernate_before_bootstrap(had_members);
        }
        self.overdue();
        if had_members {
            // The records were lost, but the cluster exists.
            return self.record_cluster_id();
        }
        if observed.kept_volumes.is_none() {
            return self.unreadable(&observed.desired.cluster, Part::KeptVolumes);
        }
        match self.facts.operation().map(|operation| &operation.kind) {
            Some(OperationKind::Adopt { cluster_uid }) => self.adopt(cluster_uid),
            Some(OperationKind::Bootstrap { member }) => {
                if self.is_alone(number_in(member).unwrap_or_default()) {
                    self.first_member(member)
                } else {
                    self.finish(Outcome::NotWanted)
                }
            }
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

    /// Whether no other member object exists, and no volume with this number or a higher one.
    /// Otherwise a cluster that started with this member may exist. Lower numbers belong to
    /// clusters that were deleted earlier.
    fn is_alone(&self, number: u64) -> bool {
        let mut objects = self.facts.objects.iter();
        let mut kept = self.facts.kept_volumes().iter();
        objects.all(|object| object.number == number) && kept.all(|kept| kept.number < number)
    }

    /// Restoring objects without their status loses the records. Then the objects and volumes of
    /// other members show that the cluster exists, and its first member must not bootstrap another
    /// one.
    fn begin_bootstrap(&mut self) -> Next {
        let observed = self.facts.observed;
        let mut kept = self.facts.kept_volumes().iter();
        if let Some(seed) = self.facts.objects.iter().find(|object| object.seed)
            && self.is_alone(seed.number)
        {
            let member = seed.name.clone();
            return self.begin_operation(OperationKind::Bootstrap { member }, 0, false);
        }
        if observed.desired.adopt && kept.any(|volume| !volume.released)
            || !self.facts.objects.is_empty()
        {
            let cluster_uid = self.previous_cluster();
            return self.begin_operation(OperationKind::Adopt { cluster_uid }, 0, false);
        }
        let member = self.facts.name_for(self.facts.next_number());
        self.begin_operation(OperationKind::Bootstrap { member }, 1, false)
    }

    /// UID of the cluster whose volumes are adopted: that of the existing members if their statuses
    /// were lost, otherwise the last cluster of this name, whose members have the highest numbers.
    fn previous_cluster(&self) -> String {
        let mut members = self.facts.objects.iter().rev();
        let of_members = members.find_map(|object| volume(object).map(|data| &data.cluster_uid));
        let kept = self.facts.kept_volumes().iter();
        let last = kept
            .filter(|volume| !volume.released)
            .max_by_key(|volume| volume.number)
            .map(|volume| &volume.cluster_uid);
        let own = &self.facts.observed.desired.uid;
        of_members.or(last).unwrap_or(own).clone()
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
    fn prepare(&mut self, object: &MemberObject) -> Next {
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
            Volume::Present(_) if self.facts.has_foreign_volume(object) => {
                let member = object.name.clone();
                let how = Broken::ForeignVolume;
                self.wait(WaitingOn::MemberCannotStart { member, how })
            }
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

    /// Creates member objects for the volumes and a Pod on each; the members then elect a leader.
    /// Unless `spec.bootstrap.adopt` is set, this takes only volumes with higher numbers than an
    /// existing member.
    fn adopt(&mut self, cluster_uid: &str) -> Next {
        let observed = self.facts.observed;
        let oldest = self.facts.objects.first().map(|object| object.number);
        let kept = self.facts.kept_volumes().iter().filter(|volume| {
            !volume.released
                && (observed.desired.adopt || oldest.is_none_or(|oldest| volume.number > oldest))
        });
        let (mut kept, others): (Vec<_>, Vec<_>) =
            kept.partition(|volume| volume.cluster_uid == cluster_uid);
        if !others.is_empty() {
            self.note(WaitingOn::VolumesLeftAlone {
                members: others.iter().map(|volume| volume.member.clone()).collect(),
            });
        }
        kept.sort_by_key(|volume| volume.number);
        if let Some(volume) = kept.first() {
            return self.ensure_object(&volume.member, volume.number, false);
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

    /// Records the cluster ID that the members report, provided that they agree.
    fn record_cluster_id(&mut self) -> Next {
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
