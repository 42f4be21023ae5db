//! Follows the requests of users: stop a member, move the leader, restart members.
//!
//! A stop and a move of the leader need no operation, so they happen also while one is in progress.

use quorum::Step;

use crate::facts::{broken, is_terminating, pod};
use crate::{
    Action, MemberObject, OperationKind, Outcome, Request, RestartOf, Stop, WaitingOn, Why,
};

use super::{Next, Planner};

impl Planner<'_> {
    /// A request that has to wait delays no other work.
    pub(super) fn steer(&mut self) -> Next {
        for object in self.facts.objects.clone() {
            for request in self.permitted_requests(object) {
                let next = match request {
                    Request::Stop => self.stop(object),
                    Request::Lead => self.lead(object),
                    Request::Restart(_) => Next::Idle,
                };
                if let Next::Act(action) = next
                    && !self.is_delayed(&action)
                {
                    return Next::Act(action);
                }
            }
        }
        Next::Idle
    }

    /// Reported in every plan, whichever stage has ended it, because a user waits for the answer.
    pub(super) fn report_requests(&mut self) {
        let all = Request::Restart(RestartOf::Cluster);
        let mut has_refused_all = false;
        for object in self.facts.objects.clone() {
            if self.facts.is_stopped(object) && pod(object).is_none_or(|pod| pod.node_silent) {
                self.note(WaitingOn::MemberStopped { member: object.name.clone() });
            }
            for request in self.facts.open_requests(object) {
                let refusal = self.facts.refusal(object, request);
                let is_new = request != all || !has_refused_all;
                if let Some(why) = refusal.filter(|why| is_new && !self.facts.passes(why)) {
                    has_refused_all |= request == all;
                    let member = object.name.clone();
                    self.note(WaitingOn::RequestRefused { member, request, why });
                }
            }
        }
    }

    fn permitted_requests(&self, object: &MemberObject) -> Vec<Request> {
        let mut requests = self.facts.open_requests(object);
        requests.retain(|request| self.facts.refusal(object, *request).is_none());
        requests
    }

    fn stop(&mut self, object: &MemberObject) -> Next {
        match self.move_leader_off(object) {
            Next::Idle => {}
            next => return next,
        }
        if object.stop == Stop::Requested {
            return Next::Act(Action::AcceptStop { name: object.name.clone() });
        }
        self.delete_pod(object, Why::Stopped)
    }

    pub(super) fn lead(&mut self, object: &MemberObject) -> Next {
        let (Some(membership), Some(member)) =
            (self.facts.membership, self.facts.member_of(object))
        else {
            return Next::Idle;
        };
        if self.facts.leads(object) {
            return Next::Act(Action::ClearLeadRequest { name: object.name.clone() });
        }
        if !self.facts.check_step(Step::MoveLeader(member.id)).allowed() {
            let member = self.facts.name_of(membership.leader);
            return self.wait(WaitingOn::LeaderMustMove { member });
        }
        Next::Act(Action::MoveLeader { from: membership.leader, to: member.id })
    }

    /// Begins the next requested restart: unhealthy voters first, the leader last.
    pub(super) fn restart_on_request(&mut self) -> Next {
        let mut voters: Vec<_> = self.facts.voter_objects().collect();
        voters.retain(|voter| self.may_restart_on_request(voter));
        voters.sort_by_key(|voter| (self.facts.healthy(voter), self.facts.leads(voter)));
        let Some(first) = voters.first() else {
            return Next::Idle;
        };
        // A member that serves, but does not count as healthy yet, is stopped by no rule.
        if !self.facts.healthy(first) && !self.facts.dead(first) {
            self.wait_for(first);
            return Next::Idle;
        }
        if let Next::Wait = self.keep_service(first) {
            return Next::Idle;
        }
        let member = first.name.clone();
        self.begin_operation(OperationKind::RestartMember { member }, 0, false)
    }

    fn may_restart_on_request(&self, voter: &MemberObject) -> bool {
        let requests = self.permitted_requests(voter);
        requests.iter().any(|request| matches!(request, Request::Restart(_)))
    }

    /// Continues the operation `RestartMember`. The stage `start_again` creates the new Pod.
    pub(super) fn restart_member(&mut self, name: &str) -> Next {
        let Some(object) = self.facts.object(name).filter(|object| self.is_voter(object)) else {
            return self.finish(Outcome::NotWanted);
        };
        let healthy = self.facts.healthy(object);
        if pod(object).is_some_and(|pod| pod.restart.is_some()) && !is_terminating(object) {
            if !self.may_restart_on_request(object) || !healthy && !self.facts.dead(object) {
                return self.finish(Outcome::Preempted);
            }
            return match self.move_leader_off(object) {
                Next::Idle => self.delete_pod(object, Why::Requested),
                next => next,
            };
        }
        if healthy {
            return self.finish(Outcome::Done);
        }
        // The restart has happened. A member that does not return is a failed one like any other.
        let has_failed = pod(object).is_some_and(|pod| broken(pod).is_some())
            || self.facts.is_overdue()
            || self.facts.is_stopped(object);
        if has_failed || self.replaces_first() {
            return self.finish(Outcome::Preempted);
        }
        self.wait_for(object)
    }
}
