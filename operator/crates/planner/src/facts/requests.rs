//! What users have requested of single members, and why a request cannot be followed.

use quorum::{Role, Step, check_step, need};

use super::{Facts, claim_deleted, is_down, is_terminating, pod};
use crate::{MemberObject, Refusal, Request, RestartOf, Stop};

impl Facts<'_> {
    /// The operator has accepted the request to stop this voter, so it gets no Pod and no successor.
    pub(crate) fn is_stopped(&self, object: &MemberObject) -> bool {
        object.stop == Stop::Accepted && self.votes(object) && !self.is_ephemeral()
    }

    /// The requests of this member that are not fulfilled yet. A Pod that is being deleted has
    /// fulfilled those to restart and to stop.
    pub(crate) fn open_requests(&self, object: &MemberObject) -> Vec<Request> {
        let running = pod(object).filter(|_| !is_terminating(object));
        let stops = match object.stop {
            Stop::No => false,
            Stop::Requested => true,
            Stop::Accepted => running.is_some(),
        };
        let restarts = running.and_then(|pod| pod.restart).filter(|of| {
            // A new member has a new Pod anyway.
            object.stop == Stop::No && (*of == RestartOf::Member || self.votes(object))
        });
        let requests = [
            stops.then_some(Request::Stop),
            restarts.map(Request::Restart),
            object.lead_requested.then_some(Request::Lead),
        ];
        requests.into_iter().flatten().collect()
    }

    /// Why a request cannot be followed now.
    pub(crate) fn refusal(&self, object: &MemberObject, request: Request) -> Option<Refusal> {
        if self.observed.desired.paused {
            return Some(Refusal::Paused);
        }
        if self.membership.is_none() {
            return Some(Refusal::NoQuorum);
        }
        if self.moving().is_some() {
            return Some(Refusal::Migrates);
        }
        if self.role(object) != Some(Role::Voter) {
            return Some(Refusal::NoVoter);
        }
        match request {
            Request::Lead if self.leads(object) || self.healthy(object) => None,
            Request::Lead => Some(Refusal::Unhealthy { member: object.name.clone() }),
            _ if self.is_ephemeral() || claim_deleted(object) => Some(Refusal::LosesData),
            // `acceptOutage` is about the seconds of a restart.
            Request::Stop => self.costs_quorum(object, false),
            Request::Restart(_) if self.must_not_restart(object) => Some(Refusal::Repairs),
            Request::Restart(_) if self.cannot_return(object) => Some(Refusal::NodeLeaves),
            Request::Restart(of) => {
                let costs_quorum = self.costs_quorum(object, self.policy.accept_outage);
                // Otherwise a fault that every new Pod has would spread as far as the quorum allows.
                let failed = self.other_unhealthy_voter(Some(object));
                let failed = failed.filter(|_| of == RestartOf::Cluster && self.healthy(object));
                costs_quorum.or_else(|| Some(Refusal::Unhealthy { member: failed?.name.clone() }))
            }
        }
    }

    /// The refusal ends by itself, because the unhealthy voters are only starting or settling.
    pub(crate) fn passes(&self, refusal: &Refusal) -> bool {
        let is_coming =
            |name: &String| self.object(name).is_some_and(|voter| self.is_on_its_way(voter));
        match refusal {
            Refusal::Quorum { voters, unhealthy, .. } => {
                *voters > 2 && unhealthy.iter().all(is_coming)
            }
            Refusal::Unhealthy { member } => is_coming(member),
            Refusal::NoQuorum => self.is_stopped_on_purpose(),
            _ => false,
        }
    }

    fn costs_quorum(&self, object: &MemberObject, accept_outage: bool) -> Option<Refusal> {
        let id = self.member_of(object).filter(|_| !is_down(object))?.id;
        let policy = quorum::Policy::operator(accept_outage);
        if check_step(&self.view, Step::Restart(id), policy).allowed() {
            return None;
        }
        let others = self.view.voters().filter(|voter| voter.id != id);
        let unhealthy = others.filter(|voter| !voter.is_healthy_voter());
        let mut unhealthy: Vec<_> = unhealthy.map(|voter| self.name_of(voter.id)).collect();
        unhealthy.sort();
        Some(Refusal::Quorum { voters: self.voters(), needed: need(self.voters()), unhealthy })
    }
}
