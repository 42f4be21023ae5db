//! Replaces a voter that is down or sick, but may yet return: its node is cordoned, or its disk fails.
//!
//! Its removal alone would only take away that chance, so the successor comes first. A leader accepts
//! no learner while one of three voters is down, as in etcd. The successor therefore gets a Pod that
//! runs no member, and only proves that there are a node, a volume and an image for it:
//!
//! ```text
//! reserve a node ─▶ remove the old voter ─▶ add the learner ─▶ promote it
//! ```

use crate::facts::{broken, is_reservation, pod, volume};
use crate::{
    Action, BlockedChange, ClusterMember, MemberObject, Outcome, Part, Pod, PodPhase, Start,
    Volume, VolumeFacts, VolumePhase, Why,
};

use super::bootstrap::number_in;
use super::{Next, Planner};

impl Planner<'_> {
    /// Continues the replacement while the old voter is in the membership, and has failed.
    pub(super) fn replace_successor_first(
        &mut self,
        old: &MemberObject,
        member: &ClusterMember,
        new: &str,
    ) -> Next {
        // Then the rules for a failed member apply, whose successor may share a node.
        if let Some(why) = self.facts.has_failed_for_long(old) {
            return match self.admit_successor(old, new, why) {
                Next::Idle => self.remove_dead(old, member),
                next => next,
            };
        }
        let Some(successor) = self.facts.object(new) else {
            return self.ensure_object(new, number_in(new).unwrap_or_default(), false);
        };
        match self.cancel_join(successor, BlockedChange::Shrink) {
            Next::Idle => {}
            next => return next,
        }
        let is_ready = self.is_voter(successor) || self.facts.healthy(successor);
        if is_ready || has_reserved(successor) || self.removes_first(successor) {
            return self.remove_dead(old, member);
        }
        if self.facts.finds_no_node(successor)
            && let Next::Act(action) = self.replace_other_failed_voter(new, Some(old))
        {
            return Next::Act(action);
        }
        self.wait_for(old);
        if self.facts.member_of(successor).is_some() {
            return self.wait_for(successor);
        }
        self.reserve(successor)
    }

    /// Ends a replacement whose old member stays. The volume of the successor has at most a copy that
    /// nobody has asked for, and every long cordon would leave one.
    pub(super) fn dismiss_successor(&mut self, new: &str, outcome: Outcome) -> Next {
        let Some(successor) = self.facts.object(new) else {
            return self.finish(outcome);
        };
        if let Some(member) = self.facts.member_of(successor) {
            return self.remove(successor, member);
        }
        let is_own = |volume: &&VolumeFacts| {
            volume.cluster_uid == self.facts.observed.desired.uid
                && !volume.recreated
                && volume.phase != VolumePhase::Terminating
        };
        let deletion = volume(successor).filter(is_own).map(|volume| Action::DeleteVolume {
            name: successor.name.clone(),
            uid: volume.uid.clone(),
        });
        match deletion.filter(|deletion| self.facts.failed(deletion).is_none()) {
            Some(deletion) => Next::Act(deletion),
            None => self.finish(outcome),
        }
    }

    /// The user allows to remove the old member for a successor that finds no node. Two voters are
    /// the least that remain, because a single one would have the only copy.
    pub(super) fn removes_first(&self, successor: &MemberObject) -> bool {
        self.facts.policy.remove_first
            && self.facts.voters() > 2
            && self.facts.finds_no_node(successor)
    }

    fn reserve(&mut self, successor: &MemberObject) -> Next {
        let name = successor.name.clone();
        match (&successor.volume, &successor.pod) {
            (Volume::Unknown, _) => self.unreadable(&name, Part::Volume),
            (Volume::Absent, _) => self.attempt(Action::EnsureVolume { name }),
            (_, Pod::Absent) => self.start_pod(successor, Start::Reserve),
            // A change of the spec may be what finds it a node.
            (_, Pod::Present(pod))
                if broken(pod).is_some()
                    && self.facts.outdated(successor)
                    && !self.facts.is_withheld(&name, &self.revision()) =>
            {
                match self.set_target_revision(successor) {
                    Next::Idle => self.delete_pod(successor, Why::CannotStart),
                    next => next,
                }
            }
            _ => self.wait_for(successor),
        }
    }

    /// `Idle` when the member has no reservation, so that it can join.
    pub(super) fn end_reservation(&mut self, successor: &MemberObject) -> Next {
        if !is_reservation(successor) {
            return Next::Idle;
        }
        match self.delete_pod(successor, Why::Reserved) {
            Next::Idle => self.wait_for(successor),
            next => next,
        }
    }
}

/// Its container has succeeded, on a node that reports and stays.
fn has_reserved(successor: &MemberObject) -> bool {
    is_reservation(successor)
        && successor.leaving_node.is_none()
        && pod(successor).is_some_and(|pod| !pod.node_silent && pod.phase == PodPhase::Ended)
}
