//! Invariants of what users steer: requests for single members, planned moves and rollouts.

use super::{Checked, SafetyCheck, require};
use crate::{
    Action, MemberObject, OperationKind, Pod, PodPhase, Probe, Replace, Role, Start, Stop, Volume,
    VolumePhase, Why,
};

impl SafetyCheck<'_> {
    pub(super) fn requests(&self, action: &Action) -> Checked {
        let Some(object) = action.member().and_then(|name| self.object(name)) else {
            return Ok(());
        };
        match action {
            Action::AcceptStop { .. } => {
                require(object.stop == Stop::Requested, "only a requested stop is accepted")?;
                self.may_stay_down(object)
            }
            Action::MemberRemove { .. } => require(
                object.stop != Stop::Accepted
                    || object.deletion_requested
                    || matches!(&object.volume, Volume::Present(volume) if volume.phase == VolumePhase::Terminating)
                    || !self.is_voter(object)
                    || self.observed.desired.storage.ephemeral
                    || self.observed.migration.is_some(),
                "a stopped voter is removed only on request",
            ),
            Action::ClearLeadRequest { .. } => require(
                self.member_of(object).map(|member| member.id)
                    == self.membership.map(|membership| membership.leader),
                "a request to lead is removed only when the member leads",
            ),
            Action::DeletePod { why: Why::Requested, .. } => require(
                matches!(&object.pod, Pod::Present(pod) if pod.restart.is_some()),
                "a Pod is restarted on request only if it is older than the request",
            ),
            Action::EnsurePod { start: Start::Existing, .. } if !self.recovers() => require(
                object.stop != Stop::Accepted
                    || self.observed.desired.storage.ephemeral
                    || !self.is_voter(object),
                "a stopped voter gets no Pod",
            ),
            _ => Ok(()),
        }
    }

    /// A stop has no end that the operator knows, so no accepted outage covers it.
    pub(super) fn may_stay_down(&self, object: &MemberObject) -> Checked {
        let Some(membership) = self.membership else {
            return Err("a member is stopped only while there is a quorum");
        };
        let is_down = matches!(&object.pod, Pod::Present(pod) if !pod.node_silent && match pod.phase {
            PodPhase::Ended => true,
            PodPhase::Pending(_) | PodPhase::CrashLooping { .. } => {
                !matches!(object.probe, Probe::Answered(_))
            }
            PodPhase::Running { .. } | PodPhase::Terminating => false,
        });
        let others = self.healthy_voters() - usize::from(self.is_healthy_voter(object));
        require(
            is_down || others * 2 > self.voters().len(),
            "a voter is stopped only if the others are a healthy quorum",
        )?;
        require(
            self.member_of(object).is_some_and(|member| member.id != membership.leader),
            "a leader transfers its leadership before it is stopped",
        )
    }

    pub(super) fn rollout(&self, action: &Action) -> Checked {
        let Action::EnsureMemberObject { name, revision, .. } = action else {
            return Ok(());
        };
        let recorded = &self.observed.recorded;
        let target = recorded.target.as_ref().filter(|target| target.revision == *revision);
        let (Some(target), Some(object)) = (target, self.object(name)) else {
            return Ok(());
        };
        require(
            object.last_version <= Some(target.version),
            "a member never gets an older version than it has run",
        )?;
        let desired = &self.observed.desired;
        let is_free = !desired.halts_after_first
            || desired.approved_revision.as_ref() == Some(revision)
            || recorded.current_revision.as_ref() == Some(revision)
            || self.observed.migration.is_some();
        let leaving = self.kind().and_then(OperationKind::leaving);
        let mut others = self.observed.members.iter().filter(|other| other.name != *name);
        let has_first =
            others.any(|other| other.revision == *revision && Some(other.name.as_str()) != leaving);
        // A member whose own Pod is rejected would otherwise stay down.
        let is_rejected = self.observed.failed.iter().any(|failed| {
            failed.rejected && failed.action.member() == Some(name) && object.pod == Pod::Absent
        });
        let ends_outage = self.membership.is_none()
            && matches!(&object.pod, Pod::Present(pod) if matches!(pod.phase, PodPhase::Pending(_) | PodPhase::CrashLooping { .. }));
        require(
            is_free || !has_first || is_rejected || ends_outage,
            "a second member gets a new revision only after its approval",
        )
    }

    /// A move that the operator plans by itself leaves alone a member whose node stays.
    pub(super) fn planned_move(&self, action: &Action) -> Checked {
        let Action::RecordOperation { operation, counts_as_replacement, .. } = action else {
            return Ok(());
        };
        let OperationKind::ReplaceMember { old, why: Replace::NodeLeaves, .. } = &operation.kind
        else {
            return Ok(());
        };
        require(!counts_as_replacement, "a planned move does not count as a replacement")?;
        let node = self.object(old).and_then(|old| old.leaving_node);
        let is_due =
            node.zip(self.policy.replace_failed_after_ms).is_some_and(|(node, after_ms)| {
                node.is_removed
                    || self.voters().len() == 1
                    || self.observed.now_ms >= node.since_ms.saturating_add(after_ms)
            });
        require(is_due, "a member is moved only off a node that is removed or stays cordoned")
    }

    /// The member was to succeed one that is still a voter, in a replacement that no user has requested.
    pub(super) fn is_needless_successor(&self, name: &str) -> bool {
        let Some(OperationKind::ReplaceMember {
            old,
            new,
            why: Replace::NodeLeaves | Replace::DiskFails,
        }) = self.kind()
        else {
            return false;
        };
        new == name
            && self.membership.is_some()
            && self.object(old).is_some_and(|old| self.is_voter(old))
    }

    fn is_voter(&self, object: &MemberObject) -> bool {
        match self.membership {
            Some(_) => self.member_of(object).is_some_and(|member| member.role == Role::Voter),
            None => object.last_role == Some(Role::Voter),
        }
    }
}
