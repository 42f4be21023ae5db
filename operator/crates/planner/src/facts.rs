//! Values that all stages derive from the observation: the object of each member, its health, and
//! whether it may be replaced. This module makes no decisions.

mod data;
mod existing;
mod health;
mod obstacles;
mod places;
mod replacement;
mod requests;
mod revisions;
mod routes;
mod sides;
mod volumes;

use std::time::Duration;

use quorum::{Cause, Fault, Member, MemberId, Role, Step, Verdict, View, check_step, need};

use crate::{
    Answer, Broken, ClusterMember, KeptVolume, MemberObject, Membership, Observed, Operation,
    OperationKind, Pending, Pod, PodFacts, PodPhase, Policy, Probe, Start, Target, Volume,
    VolumeFacts, VolumePhase,
};

pub(crate) use existing::Beginning;
pub(crate) use replacement::Replacement;
pub(crate) use revisions::Trial;
pub(crate) use routes::Route;

/// A kubelet mounts a volume and sets up a network within seconds, and a provider attaches a volume
/// within a minute. Anything longer is a failure.
const PREPARING_MAX_MS: u64 = 120_000;

/// An autoscaler adds a node, and a provider a volume, within this time.
pub(crate) const PROVISIONING_MS: u64 = 300_000;

pub(crate) struct Facts<'a> {
    pub observed: &'a Observed,
    pub policy: &'a Policy,
    /// `None` if the membership could not be read.
    pub membership: Option<&'a Membership>,
    /// The input of `quorum`. It has no members if the membership could not be read.
    pub view: View,
    /// The member objects, sorted by number.
    pub objects: Vec<&'a MemberObject>,
}

impl<'a> Facts<'a> {
    pub(crate) fn of(observed: &'a Observed, policy: &'a Policy) -> Facts<'a> {
        let membership = observed.membership.as_ref();
        let mut objects: Vec<_> = observed.members.iter().collect();
        objects.sort_by_key(|object| object.number);
        let mut facts = Facts {
            observed,
            policy,
            membership,
            view: View {
                observer: None,
                leader: membership.map(|membership| membership.leader),
                members: Vec::new(),
                committed: membership.map_or(0, |membership| membership.committed),
                unapplied_change: false,
            },
            objects,
        };
        if let Some(membership) = membership {
            let members = membership.members.iter().map(|member| facts.counted(member));
            facts.view.members = members.collect();
        }
        facts
    }

    /// A member as `quorum` counts it.
    fn counted(&self, member: &ClusterMember) -> Member {
        let object = self.object_of(member);
        let answer = match self.probe_of(member) {
            Some(Probe::Answered(answer)) => Some(answer),
            _ => None,
        };
        let health = self.health(member, object);
        let is_good = answer.is_some_and(|answer| answer.good_since_ms.is_some());
        Member {
            id: member.id,
            role: member.role,
            started: !member.name.is_empty(),
            connected_for: (is_good || health.is_only_damaged()).then_some(Duration::MAX),
            health,
            matched: answer.map(|answer| answer.raft_index),
        }
    }

    pub(crate) fn object(&self, name: &str) -> Option<&'a MemberObject> {
        self.objects.iter().copied().find(|object| object.name == name)
    }

    /// The object of a member. The peer URL identifies it, because a new member has no name yet.
    pub(crate) fn object_of(&self, member: &ClusterMember) -> Option<&'a MemberObject> {
        self.objects.iter().copied().find(|object| member.peer_urls.contains(&object.peer_url))
    }

    pub(crate) fn member_of(&self, object: &MemberObject) -> Option<&'a ClusterMember> {
        self.membership?.members.iter().find(|member| member.peer_urls.contains(&object.peer_url))
    }

    pub(crate) fn object_of_id(&self, id: MemberId) -> Option<&'a MemberObject> {
        let member = self.membership?.members.iter().find(|member| member.id == id)?;
        self.object_of(member)
    }

    /// The member's name, or its ID if it has no object.
    pub(crate) fn name_of(&self, id: MemberId) -> String {
        self.object_of_id(id).map_or_else(|| id.to_string(), |object| object.name.clone())
    }

    pub(crate) fn role(&self, object: &MemberObject) -> Option<Role> {
        self.member_of(object).map(|member| member.role)
    }

    /// The role to record in the member's status. The first member's Pod is ready only after a
    /// linearizable read, so the cluster exists even if the operator has never reached it.
    /// Otherwise the member would get an empty volume after losing its own, and bootstrap again.
    pub(crate) fn role_to_record(&self, object: &MemberObject) -> Option<Role> {
        let begins = self.membership.is_none() && self.observed.recorded.cluster_id.is_none();
        let is_ready =
            pod(object).is_some_and(|pod| pod.phase == PodPhase::Running { ready: true });
        let has_begun = begins && object.seed && is_ready;
        self.role(object).or(has_begun.then_some(Role::Voter))
    }

    pub(crate) fn leads(&self, object: &MemberObject) -> bool {
        let leader = self.membership.map(|membership| membership.leader);
        leader.is_some() && leader == self.member_of(object).map(|member| member.id)
    }

    pub(crate) fn voters(&self) -> usize {
        self.view.voters().count()
    }

    /// Sorted by number.
    pub(crate) fn voter_objects(&self) -> impl Iterator<Item = &'a MemberObject> + '_ {
        self.objects.iter().copied().filter(|object| self.role(object) == Some(Role::Voter))
    }

    /// Sorted by number.
    pub(crate) fn learner_objects(&self) -> impl Iterator<Item = &'a MemberObject> + '_ {
        self.objects.iter().copied().filter(|object| self.role(object) == Some(Role::Learner))
    }

    /// The voters that were known last, for when the membership cannot be read.
    pub(crate) fn last_voters(&self) -> impl Iterator<Item = &'a MemberObject> + '_ {
        self.objects.iter().copied().filter(|object| object.last_role == Some(Role::Voter))
    }

    pub(crate) fn target(&self) -> Option<&'a Target> {
        self.observed.recorded.target.as_ref()
    }

    pub(crate) fn operation(&self) -> Option<&'a Operation> {
        self.observed.recorded.operation.as_ref()
    }

    pub(crate) fn is_overdue(&self) -> bool {
        self.operation().is_some_and(|operation| self.observed.now_ms > operation.deadline_ms)
    }

    /// There is no quorum because the operator has stopped members, and they are starting again:
    /// the first member during bootstrap, all members after hibernation, or one that the others
    /// need for a quorum.
    pub(crate) fn is_stopped_on_purpose(&self) -> bool {
        let kind = self.operation().map(|operation| &operation.kind);
        let stopped = match kind {
            Some(OperationKind::Bootstrap { .. } | OperationKind::Wake) => true,
            Some(
                OperationKind::RollMember { member }
                | OperationKind::RestartMember { member }
                | OperationKind::GrowOffline { member },
            ) => {
                let mut others = self.last_voters().filter(|voter| voter.name != *member);
                others.all(|voter| answer(voter).is_some())
            }
            _ => false,
        };
        stopped && self.membership.is_none() && !self.is_overdue()
    }

    /// The operation in progress adds this member.
    pub(crate) fn joins(&self, object: &MemberObject) -> bool {
        self.operation()
            .is_some_and(|operation| operation.kind.joining().contains(&object.name.as_str()))
    }

    /// A number that no member and no volume has ever had.
    pub(crate) fn next_number(&self) -> u64 {
        let objects = self.objects.iter().map(|object| object.number.saturating_add(1));
        let kept = self.kept_volumes().iter();
        let numbers = objects.chain(kept.map(|volume| volume.number.saturating_add(1)));
        let pods = self.kept_pods().iter().map(|pod| pod.number.saturating_add(1));
        let numbers = numbers.chain(pods);
        let recorded = self.observed.recorded.member_number_next;
        numbers.max().unwrap_or(0).max(recorded)
    }

    /// Also empty if they could not be read. A caller that depends on the difference checks
    /// `observed.kept_volumes` first.
    pub(crate) fn kept_volumes(&self) -> &'a [KeptVolume] {
        self.observed.kept_volumes.as_deref().unwrap_or_default()
    }

    pub(crate) fn name_for(&self, number: u64) -> String {
        format!("{}-{number}", self.observed.desired.cluster)
    }

    pub(crate) fn since(&self, then_ms: u64) -> u64 {
        self.observed.now_ms.saturating_sub(then_ms)
    }

    pub(crate) fn check_step(&self, step: Step) -> Verdict {
        let policy = quorum::Policy::operator(self.policy.accept_outage);
        check_step(&self.view, step, policy)
    }

    /// The volumes of a deleted cluster are being adopted.
    pub(crate) fn adopts(&self) -> bool {
        self.operation()
            .is_some_and(|operation| matches!(operation.kind, OperationKind::Adopt { .. }))
    }

    /// The voters that were known last: how many there are, how many answer, and how many a quorum
    /// needs.
    pub(crate) fn last_count(&self) -> (usize, usize, usize) {
        let voters = self.last_voters().count();
        let answering = self.last_voters().filter(|voter| answer(voter).is_some()).count();
        (voters, answering, need(voters))
    }
}

pub(crate) fn answer(object: &MemberObject) -> Option<&Answer> {
    match &object.probe {
        Probe::Answered(answer) => Some(answer),
        _ => None,
    }
}

/// The fault that a member reports about itself.
pub(crate) fn fault(object: &MemberObject) -> Option<Fault> {
    Fault::of(&answer(object)?.errors, false)
}

/// It reports a damaged database, also after another fault.
pub(crate) fn is_damaged(object: &MemberObject) -> bool {
    let mut errors = answer(object).into_iter().flat_map(|answer| &answer.errors);
    errors.any(|error| error.cause == Cause::Damaged)
}

pub(crate) fn has_disk_fault(object: &MemberObject) -> bool {
    matches!(
        fault(object),
        Some(Fault::Reported(Cause::DiskHangs | Cause::DiskFails | Cause::DiskSlow))
    )
}

pub(crate) fn pod(object: &MemberObject) -> Option<&PodFacts> {
    match &object.pod {
        Pod::Present(pod) => Some(pod),
        _ => None,
    }
}

pub(crate) fn volume(object: &MemberObject) -> Option<&VolumeFacts> {
    match &object.volume {
        Volume::Present(volume) => Some(volume),
        _ => None,
    }
}

/// Its volume claim is being deleted. Kubernetes deletes the volume, and with it the data, when the
/// Pod ends.
pub(crate) fn claim_deleted(object: &MemberObject) -> bool {
    volume(object).is_some_and(|volume| volume.phase == VolumePhase::Terminating)
        && pod(object).is_some()
}

/// Its Pod only reserves a node, and runs no member.
pub(crate) fn is_reservation(object: &MemberObject) -> bool {
    pod(object).is_some_and(|pod| pod.start == Start::Reserve)
}

pub(crate) fn unready_sidecar(object: &MemberObject) -> Option<&String> {
    pod(object)?.unready_sidecar.as_ref()
}

/// Its Pod runs, but a probe, a sidecar or a readiness gate keeps it out of the Service.
pub(crate) fn is_unready(object: &MemberObject) -> bool {
    unready_sidecar(object).is_some()
        || pod(object).is_some_and(|pod| pod.phase == PodPhase::Running { ready: false })
}

/// Its Pod is being deleted: by an eviction, a user or the operator.
pub(crate) fn is_terminating(object: &MemberObject) -> bool {
    pod(object).is_some_and(|pod| pod.phase == PodPhase::Terminating)
}

/// Its kubelet reports that the member's process does not run, and no answer contradicts that. This
/// is the only proof that a member does not vote: a Pod's status is outdated on a node that does not
/// report, and a member that runs may vote however it looks to the operator.
pub(crate) fn is_down(object: &MemberObject) -> bool {
    pod(object).is_some_and(|pod| match pod.phase {
        _ if pod.node_silent => false,
        PodPhase::Ended => true,
        PodPhase::Pending(_) | PodPhase::CrashLooping { .. } => answer(object).is_none(),
        PodPhase::Running { .. } | PodPhase::Terminating => false,
    })
}

/// Its process runs, and need not answer yet.
pub(crate) fn is_starting(object: &MemberObject) -> bool {
    pod(object).is_some_and(|pod| {
        pod.starting && !pod.node_silent && matches!(pod.phase, PodPhase::Running { .. })
    })
}

/// Since when its process has been reading its data or repairing its database, before it serves. The
/// operator cannot distinguish the two, and a restart would begin either of them again.
pub(crate) fn loading_since_ms(object: &MemberObject) -> Option<u64> {
    let runs = |pod: &&PodFacts| !pod.node_silent && matches!(pod.phase, PodPhase::Running { .. });
    pod(object).filter(runs)?.loading_since_ms.filter(|_| answer(object).is_none())
}

/// Its Pod shows that its process runs or has run. A terminating Pod may never have started.
fn has_run(object: &MemberObject) -> bool {
    !is_reservation(object)
        && pod(object).is_some_and(|pod| {
            matches!(
                pod.phase,
                PodPhase::Running { .. } | PodPhase::CrashLooping { .. } | PodPhase::Ended
            )
        })
}

/// It has a volume, or will get one, on which a Pod can start.
pub(crate) fn has_usable_volume(object: &MemberObject) -> bool {
    volume(object)
        .is_some_and(|volume| matches!(volume.phase, VolumePhase::Bound | VolumePhase::Pending))
}

/// Why a Pod cannot start. `None` on a node that does not report, because the Pod's status is
/// outdated there.
pub(crate) fn broken(pod: &PodFacts) -> Option<Broken> {
    if pod.node_silent {
        return None;
    }
    match pod.phase {
        PodPhase::Pending(Pending::Unschedulable) => Some(Broken::Unschedulable),
        PodPhase::Pending(Pending::Image) => Some(Broken::Image),
        PodPhase::Pending(Pending::Volume) => Some(Broken::Volume),
        PodPhase::Pending(Pending::VolumeNode) => Some(Broken::VolumeNode),
        PodPhase::Pending(Pending::Config) => Some(Broken::Config),
        PodPhase::CrashLooping { restarts } => Some(Broken::CrashLooping { restarts }),
        _ => None,
    }
}
