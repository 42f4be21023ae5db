//! The health of members: what a decision may rely on, and for how long a member has been unhealthy.

use std::time::Duration;

use quorum::{Fault, Health, MemberId, Step, UnhealthyReason, Verdict};

use super::replacement::reports_difference;
use super::{
    Facts, answer, has_usable_volume, is_damaged, is_down, is_starting, is_terminating,
    loading_since_ms,
};
use crate::{AlarmKind, Answer, ClusterMember, MemberObject, Pending, Pod, PodPhase, Probe};

/// A Pod is deleted, created and started within this time, unless something is wrong.
const RESTART_MS: u64 = 60_000;

impl<'a> Facts<'a> {
    pub(super) fn health(&self, member: &ClusterMember, object: Option<&MemberObject>) -> Health {
        let unhealthy = |reason| Health::Unhealthy(reason);
        let Some(probe) = self.probe_of(member) else {
            return unhealthy(UnhealthyReason::Unknown);
        };
        if member.name.is_empty() {
            return unhealthy(UnhealthyReason::NotStarted);
        }
        if self.has_alarm(member.id, AlarmKind::Corrupt) {
            return unhealthy(UnhealthyReason::Unknown);
        }
        if let Probe::Answered(answer) = probe
            && let Some(fault) = Fault::of(&answer.errors, false)
        {
            // `quorum` relies on the vote of a member that is only damaged.
            let stays = self.agrees(member, answer) && !object.is_some_and(is_terminating);
            if fault.is_damage() && !stays {
                return unhealthy(UnhealthyReason::ProbeUnanswered);
            }
            return unhealthy(UnhealthyReason::Fault(fault));
        }
        match probe {
            Probe::Unknown => unhealthy(UnhealthyReason::Unknown),
            Probe::Silent { since_ms, .. } => unhealthy(UnhealthyReason::NoMessageFor(
                Duration::from_millis(self.since(*since_ms)),
            )),
            Probe::Answered(answer) => match answer.good_since_ms {
                Some(since_ms) if self.agrees(member, answer) => {
                    let good_for = self.since(since_ms);
                    if good_for < self.policy.min_healthy_ms {
                        unhealthy(UnhealthyReason::ConnectedFor(Duration::from_millis(good_for)))
                    } else if object.is_some_and(is_terminating) || self.is_scaled_away(member) {
                        // Its Pod is being deleted, by a drain or by a user. It answers until it
                        // ends, so no other member may be stopped in the meantime.
                        unhealthy(UnhealthyReason::Leaving)
                    } else {
                        Health::Healthy
                    }
                }
                _ => unhealthy(UnhealthyReason::ProbeUnanswered),
            },
        }
    }

    /// It has the right IDs, follows the leader, and its log is not far behind.
    fn agrees(&self, member: &ClusterMember, answer: &Answer) -> bool {
        self.membership.is_some_and(|membership| {
            answer.id == member.id
                && answer.cluster_id == membership.cluster_id
                && answer.leader == Some(membership.leader)
                && membership.committed.saturating_sub(answer.raft_index) <= self.policy.lag_max
        })
    }

    pub(crate) fn healthy(&self, object: &MemberObject) -> bool {
        self.health_of(object) == Some(Health::Healthy)
    }

    /// Healthy, except that its Pod may be in deletion. There is no reason to replace it, and it
    /// leaves the membership like a healthy member, but no decision relies on it.
    pub(crate) fn serves(&self, object: &MemberObject) -> bool {
        matches!(
            self.health_of(object),
            Some(Health::Healthy | Health::Unhealthy(UnhealthyReason::Leaving))
        )
    }

    /// It votes and stores entries, but reports `Damaged` or `Diverged`.
    pub(crate) fn is_only_damaged(&self, object: &MemberObject) -> bool {
        self.health_of(object).is_some_and(Health::is_only_damaged)
    }

    fn health_of(&self, object: &MemberObject) -> Option<Health> {
        let member = self.member_of(object)?;
        Some(self.view.member(member.id)?.health)
    }

    /// `None` if it is healthy, is about to count as healthy, or could not be probed.
    pub(crate) fn unhealthy_ms(&self, object: &MemberObject) -> Option<u64> {
        self.probe_failing_ms(&object.probe)
    }

    pub(crate) fn probe_failing_ms(&self, probe: &Probe) -> Option<u64> {
        match probe {
            Probe::Unknown => None,
            Probe::Silent { failed_since_ms, .. } => Some(self.since(*failed_since_ms)),
            Probe::Answered(answer) => answer.bad_since_ms.map(|since| self.since(since)),
        }
    }

    /// Unhealthy for longer than a short interruption.
    pub(crate) fn dead(&self, object: &MemberObject) -> bool {
        !self.healthy(object)
            && (self.corrupt(object)
                || self
                    .unhealthy_ms(object)
                    .is_some_and(|for_ms| for_ms >= self.policy.min_healthy_ms))
    }

    /// It does not count as healthy yet, but nothing is wrong with it: it settles, or its Pod is being
    /// replaced.
    pub(crate) fn is_on_its_way(&self, object: &MemberObject) -> bool {
        // The time without a quorum, as in hibernation, does not count.
        let quorum_ms = self.observed.quorum_since_ms.map_or(0, |since| self.since(since));
        let is_brief =
            self.evident_ms(object).is_none_or(|for_ms| for_ms.min(quorum_ms) < RESTART_MS);
        let settles = matches!(
            self.health_of(object),
            Some(Health::Unhealthy(UnhealthyReason::ConnectedFor(_)))
        );
        let restarts = match &object.pod {
            Pod::Unknown => false,
            Pod::Absent => !self.rejected(&object.name, &object.revision),
            Pod::Present(pod) => {
                !pod.node_silent
                    && matches!(
                        pod.phase,
                        PodPhase::Terminating
                            | PodPhase::Pending(Pending::Starting | Pending::Preparing { .. })
                    )
            }
        };
        let starts = is_starting(object) && self.data_intact(object) && !self.start_hangs(object);
        let comes_back = restarts && is_brief || starts;
        let may_start = has_usable_volume(object) && !self.is_stopped(object);
        settles || comes_back && may_start && !self.corrupt(object)
    }

    /// A healthy voter that has not been healthy for as long as the policy requires before a restart
    /// or a removal, with that time.
    pub(crate) fn recently_recovered_voter(&self) -> Option<(&'a MemberObject, u64)> {
        self.voter_objects().filter(|voter| self.healthy(voter)).find_map(|voter| {
            let for_ms = self.since(answer(voter)?.good_since_ms?);
            (for_ms < self.policy.calm_ms).then_some((voter, for_ms))
        })
    }

    pub(crate) fn corrupt(&self, object: &MemberObject) -> bool {
        self.member_of(object).is_some_and(|member| self.has_alarm(member.id, AlarmKind::Corrupt))
    }

    /// A restart would do harm, so it repairs itself or is replaced.
    ///
    /// If its data differ, a restart might destroy what can still be read from it. If it reports
    /// damage, it is repairing itself, or cannot: it might not start again, and the quorum may need
    /// its vote. A member that finds damage at its start repairs itself before it answers.
    pub(crate) fn must_not_restart(&self, object: &MemberObject) -> bool {
        let serves = answer(object).is_some_and(|answer| answer.good_since_ms.is_some());
        is_damaged(object)
            || loading_since_ms(object).is_some()
            || reports_difference(object)
            || self.corrupt(object) && serves
    }

    /// The verdict of `quorum` if it refuses to stop this member. It is not asked about a member that
    /// is known to be down.
    pub(crate) fn refusal_to_stop(&self, object: &MemberObject) -> Option<Verdict> {
        let member = self.member_of(object).filter(|_| !is_down(object))?;
        Some(self.check_step(Step::Restart(member.id))).filter(|verdict| !verdict.allowed())
    }

    fn has_alarm(&self, id: MemberId, kind: AlarmKind) -> bool {
        self.membership.is_some_and(|membership| {
            membership.alarms.iter().any(|alarm| alarm.member == id && alarm.kind == kind)
        })
    }

    /// The first unhealthy voter, except the given one.
    pub(crate) fn other_unhealthy_voter(
        &self,
        but: Option<&MemberObject>,
    ) -> Option<&'a MemberObject> {
        self.voter_objects()
            .find(|voter| but.is_none_or(|but| but.name != voter.name) && !self.healthy(voter))
    }

    /// Entries that a member's log lacks.
    pub(crate) fn lag(&self, object: &MemberObject) -> Option<u64> {
        let committed = self.membership?.committed;
        answer(object).map(|answer| committed.saturating_sub(answer.raft_index))
    }
}
