//! This member's view of the others: their connections, their last messages, and their faults.

use std::time::{Duration, Instant};

use membership::{Membership, is_started};
use quorum::{Health, Role, Step, UnhealthyReason, View};
use raftnode::{MemberStatus, Status};
use raftpb::MemberId;
use raftpb::conf::Change;

use crate::reconfig_check::ReconfigChecker;
use crate::reconfig_check::terms::Terms;

impl ReconfigChecker {
    /// This member, and the connected members whose health matters to a change: the voters, and a
    /// learner that is promoted.
    pub(crate) fn members_to_test(&self, change: &Change) -> Vec<MemberId> {
        let cluster = self.state.get().cluster.get();
        let now = Instant::now();
        cluster
            .members()
            .filter(|member| !member.is_learner || *change == Change::Promote(member.id))
            .map(|member| member.id)
            .filter(|id| *id == cluster.local_id() || self.connected_for(*id, now).is_some())
            .collect()
    }

    /// The member that a change removes, if all other voters have been connected for long enough.
    /// Unless one of them has a fault, the state of that member does not matter.
    pub(crate) fn removable_in_any_state(&self, change: &Change) -> Option<MemberId> {
        let Change::Remove(removed) = *change else {
            return None;
        };
        let cluster = self.state.get().cluster.get();
        let now = Instant::now();
        let is_settled = |id: MemberId| {
            id == cluster.local_id() || self.connected_for(id, now) > Some(quorum::HEALTH_INTERVAL)
        };
        let is_voter = cluster.voters().any(|voter| voter.id == removed);
        let all_settled = cluster.voters().all(|voter| is_settled(voter.id));
        (is_voter && all_settled).then_some(removed)
    }

    pub(super) fn view_of_leader(&self, cluster: &Membership, status: &Status) -> View {
        let now = Instant::now();
        self.view(cluster, status, status.conf_change_pending, |id, role, known| {
            let connected = self.connected_for(id, now);
            let ticks = known.and_then(|known| known.last_contact_ticks);
            let ticks = ticks.map(|ticks| u32::try_from(ticks).unwrap_or(u32::MAX));
            let last_message = ticks.map(|ticks| self.tick.saturating_mul(ticks));
            Health::seen_by_leader(role, connected, last_message, self.election_timeout)
        })
    }

    pub(super) fn view_of_follower(&self, cluster: &Membership) -> View {
        let now = Instant::now();
        let peers = self.transport.get().map_or_else(Vec::new, rafthttp::Handle::peers);
        let answered = |id| {
            let peer = peers.iter().find(|peer| peer.id == id && !peer.remote);
            peer.is_some_and(|peer| peer.probe.answered.is_some() && peer.probe.failure.is_none())
        };
        self.view(cluster, &self.progress.status(), false, |id, role, _| {
            Health::seen_by_follower(role, self.connected_for(id, now), answered(id))
        })
    }

    fn view(
        &self,
        cluster: &Membership,
        status: &Status,
        unapplied_change: bool,
        health: impl Fn(MemberId, Role, Option<&MemberStatus>) -> Health,
    ) -> View {
        let itself = cluster.local_id();
        let leads = status.leader == Some(itself);
        let now = Instant::now();
        let members = cluster.members().map(|member| {
            let known = status.members.iter().find(|known| known.id == member.id);
            let started = is_started(member);
            let connected_for = self.connected_for(member.id, now);
            let role = if member.is_learner { Role::Learner } else { Role::Voter };
            let health = match (member.id == itself, health(member.id, role, known)) {
                (true, _) => Health::Healthy,
                (_, Health::Unhealthy(UnhealthyReason::NotConnected)) if !started => {
                    Health::Unhealthy(UnhealthyReason::NotStarted)
                }
                (_, health) => health,
            };
            quorum::Member {
                id: quorum::MemberId(member.id.0),
                role,
                started,
                connected_for,
                health,
                matched: known.filter(|_| leads).map(|known| known.matched),
            }
        });
        View {
            observer: Some(quorum::MemberId(itself.0)),
            leader: status.leader.map(|leader| quorum::MemberId(leader.0)),
            members: members.collect(),
            committed: status.committed,
            unapplied_change,
        }
    }

    pub(super) fn connected_for(&self, id: MemberId, now: Instant) -> Option<Duration> {
        let since = self.transport.get()?.active_since(id)?;
        Some(now.saturating_duration_since(since))
    }
}

/// Adds the results of a test to a view. Returns whether the test is recent, and has covered every
/// healthy member that matters to the step.
pub(super) fn add_faults(view: &mut View, step: Step, terms: &Terms) -> bool {
    let now = Instant::now();
    let mut is_complete = true;
    for member in &mut view.members {
        let matters = member.role == Role::Voter || step == Step::Promote(member.id);
        if matters && member.health == Health::Healthy {
            match terms.result_of(MemberId(member.id.0), now) {
                Some(fault) => member.health = member.health.with_fault(fault),
                None => is_complete = false,
            }
        }
    }
    is_complete
}
