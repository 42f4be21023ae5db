//! Where the voters run: how many nodes and zones may fail, and which members have to leave their
//! node.

use quorum::{Role, need};

use super::{Facts, PROVISIONING_MS, broken, is_down, pod, volume};
use crate::{Broken, Domain, MemberObject, Side, Volume};

impl<'a> Facts<'a> {
    /// The healthy voters of each node or zone, the one with the most voters first. A voter whose
    /// place is not known counts as alone there.
    fn voters_by(&self, domain: Domain) -> Vec<(Option<&'a str>, Vec<&'a MemberObject>)> {
        let mut places: Vec<(Option<&str>, Vec<&MemberObject>)> = Vec::new();
        for voter in self.voter_objects().filter(|voter| self.healthy(voter)) {
            let place = voter.place.of(domain);
            let shared = places.iter_mut().find(|(other, _)| place.is_some() && *other == place);
            match shared {
                Some((_, voters)) => voters.push(voter),
                None => places.push((place, vec![voter])),
            }
        }
        places.sort_by_key(|(_, voters)| std::cmp::Reverse(voters.len()));
        places
    }

    /// The numbers of healthy voters in the nodes or zones, the highest first. A voter of etcd counts
    /// as alone in its place.
    fn sizes(&self, domain: Domain) -> Vec<usize> {
        let own = self.voters_by(domain).into_iter();
        let etcd = self.side_voters(Side::Etcd).into_iter();
        let etcd = etcd.filter(|voter| self.is_healthy(voter)).map(|_| 1);
        own.map(|(_, voters)| voters.len()).chain(etcd).collect()
    }

    /// How many nodes or zones may fail, whichever they are, so that the remaining healthy voters are
    /// a quorum.
    pub(crate) fn tolerated(&self, domain: Domain) -> usize {
        let sizes = self.sizes(domain);
        let mut left: usize = sizes.iter().sum();
        let needed = need(self.voters());
        let survives = |voters: usize| {
            left = left.saturating_sub(voters);
            left >= needed
        };
        sizes.into_iter().map(survives).take_while(|survives| *survives).count()
    }

    /// `None` unless the zone of every healthy voter is known.
    pub(crate) fn zones_tolerated(&self) -> Option<usize> {
        let mut healthy = self.voter_objects().filter(|voter| self.healthy(voter));
        let is_known = healthy.all(|voter| voter.place.zone.is_some())
            && self.voter_objects().any(|voter| voter.place.zone.is_some())
            && self.side_voters(Side::Etcd).is_empty();
        is_known.then(|| self.tolerated(Domain::Zone))
    }

    /// Nodes with more than one healthy voter, if the cluster therefore tolerates fewer node
    /// failures than member failures.
    pub(crate) fn shared_nodes(&self) -> Vec<(&'a str, Vec<&'a MemberObject>)> {
        let healthy: usize = self.sizes(Domain::Node).iter().sum();
        if healthy.saturating_sub(need(self.voters())) == self.tolerated(Domain::Node) {
            return Vec::new();
        }
        self.crowded(Domain::Node, 1)
    }

    /// Nodes or zones with more healthy voters than this.
    pub(crate) fn crowded(
        &self,
        domain: Domain,
        voters_max: usize,
    ) -> Vec<(&'a str, Vec<&'a MemberObject>)> {
        let places = self.voters_by(domain).into_iter();
        let crowded = places.filter(|(_, voters)| voters.len() > voters_max);
        crowded.filter_map(|(place, voters)| Some((place?, voters))).collect()
    }

    /// The voters in the node or zone of this member, itself included.
    pub(crate) fn neighbours(&self, object: &MemberObject, domain: Domain) -> usize {
        let Some(place) = object.place.of(domain) else {
            return 1;
        };
        self.voter_objects().filter(|voter| voter.place.of(domain) == Some(place)).count()
    }

    /// The time until this voter is replaced because its node is leaving; `None` if it stays.
    ///
    /// A cordon may be for a short maintenance, after which the member starts again without a copy
    /// of the database. So it counts only after the time that a failed member gets.
    pub(crate) fn move_due_in_ms(&self, object: &MemberObject) -> Option<u64> {
        let node = object.leaving_node?;
        let after_ms = self.policy.replace_failed_after_ms?;
        let stays = self.role(object) != Some(Role::Voter)
            || self.moving().is_some()
            || self.is_stopped(object)
            || self.is_disputed(object);
        // The drain waits for the only voter, so waiting for an uncordon would gain nothing.
        let after_ms = if node.is_removed || self.guards_only_voter() { 0 } else { after_ms };
        (!stays).then(|| after_ms.saturating_sub(self.since(node.since_ms)))
    }

    /// Its move is due, and the last read has confirmed the state of its node.
    pub(crate) fn must_move(&self, object: &MemberObject) -> bool {
        self.move_due_in_ms(object) == Some(0)
            && object.volume != Volume::Unknown
            && volume(object).is_none_or(|volume| !volume.nodes_unread)
    }

    /// The data is on the local volume of a single voter. After an eviction there would be no quorum
    /// to move it with, and it would be lost if the node were then deleted.
    pub(crate) fn guards_only_voter(&self) -> bool {
        self.policy.guard_local_voter
            && self.policy.budget
            && self.policy.replace_failed_after_ms.is_some()
            && self.moving().is_none()
            && self.target().is_some_and(|target| target.replicas == 1)
            && self.voter_objects().any(|voter| voter.has_local_volume)
    }

    /// A successor has found no node in the time that an autoscaler needs.
    pub(crate) fn lacks_spare_node(&self) -> bool {
        self.objects.iter().any(|object| {
            self.finds_no_node(object) && self.unhealthy_ms(object) >= Some(PROVISIONING_MS)
        })
    }

    /// It may run, and a new Pod of it would find no node.
    pub(crate) fn cannot_return(&self, object: &MemberObject) -> bool {
        object.leaving_node.is_some() && !is_down(object)
    }

    /// It is a new member, and no node accepts its Pod.
    pub(crate) fn finds_no_node(&self, object: &MemberObject) -> bool {
        self.role(object) != Some(Role::Voter)
            && !self.has_data(object)
            && pod(object).and_then(broken) == Some(Broken::Unschedulable)
    }

    /// A learner that no node accepts.
    pub(crate) fn unschedulable_learner(&self) -> Option<&'a MemberObject> {
        self.learner_objects().find(|learner| self.finds_no_node(learner))
    }
}
