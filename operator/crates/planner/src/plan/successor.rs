//! Replaces a voter that is down or sick, but may yet return: its node is cordoned, or its disk fails.
//!
//! Its removal alone would only take away that chance, so the successor comes first. A leader accepts
//! no learner while one of three voters is down, as in etcd. The successor therefore gets a Pod that
//! runs no member, and only proves that there are a node, a volume and an image for it:
//!
//! ```text
//! reserve a node ─▶ remove the old voter ─▶ add the learner ─▶ promote it
//! ```

use crate::facts::{broken, is_reservation, pod};
use crate::{
    Action, BlockedChange, ClusterMember, MemberObject, Part, Pod, PodPhase, Replace, Start,
    Volume, Why,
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
        let Some(successor) = self.facts.object(new) else {
            return self.ensure_object(new, number_in(new).unwrap_or_default(), false);
        };
        match self.cancel_join(successor, BlockedChange::Shrink) {
            Next::Idle => {}
            next => return next,
        }
        // Then the rules for a failed member apply, whose successor may share a node.
        let is_lost = self.facts.lost_for_good(old).is_some_and(|why| why != Replace::DiskFails);
        let is_ready = self.is_voter(successor) || self.facts.healthy(successor);
        if is_ready || has_reserved(successor) || is_lost || self.removes_first(successor) {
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

/// Its container has run, on a node that reports.
fn has_reserved(successor: &MemberObject) -> bool {
    is_reservation(successor)
        && pod(successor).is_some_and(|pod| {
            !pod.node_silent && matches!(pod.phase, PodPhase::Running { .. } | PodPhase::Ended)
        })
}
