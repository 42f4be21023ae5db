//! Lets restarts go before other work, where that work cannot proceed or should not come first.

use crate::facts::{broken, pod};
use crate::{OperationKind, Outcome};

use super::{Next, Planner};

impl Planner<'_> {
    /// Postpones an operation that cannot proceed, if other work is due. That work may be what frees
    /// it, as a restart that removes an anti-affinity from the old Pods, or a smaller cluster.
    pub(super) fn postpone(&mut self) -> Next {
        let Some(operation) = self.facts.operation() else {
            return Next::Idle;
        };
        let gives_way = match &operation.kind {
            OperationKind::AddMembers { .. } | OperationKind::ReplaceMember { .. } => {
                let mut joining = self.facts.objects.iter().filter(|new| self.facts.joins(new));
                let replaces = operation.kind.leaving().is_some();
                joining.any(|new| !self.is_voter(new) && pod(new).and_then(broken).is_some())
                    && (self.would_act(Planner::restart_first) || replaces && self.would_shrink())
            }
            OperationKind::RollMember { .. } | OperationKind::GrowOffline { .. } => {
                self.would_move()
                    || self.is_stuck()
                        && (self.would_act(Planner::restart_on_request) || self.would_shrink())
            }
            _ => false,
        };
        if gives_way { self.finish(Outcome::Preempted) } else { Next::Idle }
    }

    /// The restarts that precede replacements: those that a user has requested, and a rollout next to
    /// a learner that has found no node in time. Until then the newest revision may be the cause.
    pub(super) fn restart_first(&mut self) -> Next {
        if let act @ Next::Act(_) = self.restart_on_request() {
            return act;
        }
        let timeout_ms = Some(self.facts.policy.operation_timeout_ms);
        let learner = self.facts.unschedulable_learner();
        if learner.is_none_or(|learner| self.facts.unhealthy_ms(learner) < timeout_ms) {
            return Next::Idle;
        }
        self.roll_ahead()
    }

    /// An upgrade precedes new members and volumes, so that no member of the new version copies its
    /// data from one of the old. With fewer than three voters, new members spare it an outage.
    pub(super) fn upgrade(&mut self) -> Next {
        let Some(target) = self.facts.target() else {
            return Next::Idle;
        };
        let mut versions = self.facts.voter_objects().filter_map(|voter| voter.last_version);
        let is_due = versions.any(|version| version < target.version);
        drop(versions);
        if is_due && (3..=target.replicas as usize).contains(&self.facts.voters()) {
            return self.roll_ahead();
        }
        Next::Idle
    }

    /// The next restart of a rollout, whatever the size of the cluster. If it has to wait, the other
    /// work goes on.
    fn roll_ahead(&mut self) -> Next {
        let notes = self.waiting.clone();
        if let act @ Next::Act(_) = self.roll_if(true) {
            return act;
        }
        self.waiting = notes;
        Next::Idle
    }

    /// A planned move has a deadline that the operator does not know, and a rollout has none.
    fn would_move(&mut self) -> bool {
        let is_due = self.facts.voter_objects().any(|voter| self.facts.must_move(voter));
        is_due && self.facts.unschedulable_learner().is_none() && self.would_act(Planner::replace)
    }

    fn would_shrink(&mut self) -> bool {
        self.shrinks() && self.would_act(Planner::scale)
    }

    fn would_act(&mut self, stage: fn(&mut Self) -> Next) -> bool {
        let notes = std::mem::take(&mut self.waiting);
        let acts = matches!(stage(self), Next::Act(_));
        self.waiting = notes;
        acts
    }
}
