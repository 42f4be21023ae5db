//! Which members have data, and whether enough copies of it remain.

use quorum::need;

use super::{
    Facts, PREPARING_MAX_MS, answer, claim_deleted, has_run, is_damaged, is_starting, pod, volume,
};
use crate::{MemberObject, Pending, Pod, PodPhase, VolumePhase};

impl<'a> Facts<'a> {
    /// The member has data or may have some: it has run, or its volume was adopted.
    pub(crate) fn has_data(&self, object: &MemberObject) -> bool {
        let started = match self.membership {
            Some(_) => self.member_of(object).is_some_and(|member| !member.name.is_empty()),
            None => object.last_role.is_some() || has_run(object),
        };
        started || self.adopts()
    }

    /// Whether the data on a member's volume is known to be intact. A healthy member proves that it
    /// is. It is no longer known if the member crashes repeatedly, reports damage, or its data
    /// differs from the others. Otherwise the last value stays.
    pub(crate) fn data_intact(&self, object: &MemberObject) -> bool {
        let crashes =
            pod(object).is_some_and(|pod| matches!(pod.phase, PodPhase::CrashLooping { .. }));
        let is_suspect = crashes || is_damaged(object) || self.corrupt(object);
        !is_suspect && (object.data_intact || self.healthy(object))
    }

    /// Its volume stays and is known to hold its data: the member answers, or was healthy until its
    /// Pod ended. A bound claim alone does not prove that the volume has the data.
    fn keeps_data(&self, object: &MemberObject) -> bool {
        let stays = volume(object).is_some_and(|volume| {
            matches!(volume.phase, VolumePhase::Bound | VolumePhase::NoNodeNow)
                && !volume.nodes_unread
        });
        let runs_or_did = match &object.pod {
            Pod::Unknown => false,
            Pod::Absent => true,
            Pod::Present(pod) => match pod.phase {
                PodPhase::CrashLooping { .. } => false,
                PodPhase::Running { .. } => answer(object).is_some(),
                PodPhase::Pending(_) | PodPhase::Terminating | PodPhase::Ended => {
                    !pod.node_silent || answer(object).is_some()
                }
            },
        };
        stays && self.data_intact(object) && runs_or_did
    }

    /// Its Pod does not run, because it has no node, no image or has just been created, or its
    /// process is starting, and its data is intact. It serves again when its Pod runs.
    pub(crate) fn is_stopped_intact(&self, object: &MemberObject) -> bool {
        let runs = pod(object).is_some_and(|pod| match pod.phase {
            PodPhase::Running { .. } => true,
            // The volume may no longer exist.
            PodPhase::Pending(Pending::Preparing { since_ms }) => {
                self.since(since_ms) >= PREPARING_MAX_MS
            }
            _ => false,
        });
        let is_bound = volume(object).is_some_and(|volume| volume.phase == VolumePhase::Bound);
        let starts = is_starting(object) && is_bound && self.data_intact(object);
        (self.keeps_data(object) && !runs || starts) && answer(object).is_none()
    }

    /// The voters whose volume claims are being deleted, if the volumes that are known to hold
    /// their data and stay are not those of a quorum. Then data is lost when the Pods of these
    /// voters end. Empty otherwise.
    ///
    /// It is enough to count volumes, whatever their logs contain: a committed entry is on the
    /// volumes of a quorum, so every quorum of volumes has it.
    pub(crate) fn last_copies(&self) -> Vec<&'a MemberObject> {
        let voters: Vec<&MemberObject> = match self.membership {
            Some(_) => self.voter_objects().collect(),
            // The membership was never read, and the first member may already serve.
            None if self.adopts() || self.observed.recorded.cluster_id.is_none() => {
                self.objects.clone()
            }
            None => self.last_voters().collect(),
        };
        let kept = voters.iter().filter(|voter| self.keeps_data(voter));
        if kept.count() >= need(voters.len()) {
            return Vec::new();
        }
        voters.into_iter().filter(|voter| claim_deleted(voter) && self.has_data(voter)).collect()
    }
}
