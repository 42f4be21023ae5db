//! Hibernation: deletes all Pods, keeps volumes and member objects, and starts the members again.

use crate::facts::{answer, pod};
use crate::{OperationKind, Outcome, Part, Pod, Volume, WaitingOn, Why};

use super::{Next, Planner};

impl Planner<'_> {
    pub(super) fn hibernate(&mut self) -> Next {
        let Some(target) = self.facts.target() else {
            return Next::Idle;
        };
        let wakes =
            self.facts.operation().is_some_and(|operation| operation.kind == OperationKind::Wake);
        if target.replicas > 0 {
            return self.hibernate_again();
        }
        if self.facts.observed.desired.replicas > 0 {
            if !self.acceptable() {
                return Next::Wait;
            }
            // Another operation is not complete, so the cluster does not hibernate yet. The
            // operation continues.
            return if wakes || self.facts.operation().is_some() {
                self.record_desired()
            } else {
                self.begin_operation(OperationKind::Wake, 0, false)
            };
        }
        if self.facts.operation().is_some() {
            return self.finish(Outcome::NotWanted);
        }
        let unread = self
            .facts
            .last_voters()
            .find(|voter| voter.volume == Volume::Unknown && voter.pod != Pod::Absent);
        if let Some(unread) = unread {
            return self.unreadable(&unread.name, Part::Volume);
        }
        if let Some(refused) = self.refuses_data_loss(Why::Hibernates) {
            return self.wait(refused);
        }
        // A disruption budget that cannot be deleted does no harm, because nothing is evicted here.
        if let Next::Act(action) = self.set_budget(None) {
            return Next::Act(action);
        }
        // The leader last: it has the whole log, and hands over the leadership when it stops.
        let mut order = self.facts.objects.clone();
        order.reverse();
        order.sort_by_key(|object| self.facts.leads(object));
        for object in &order {
            if object.pod == Pod::Unknown {
                self.unreadable(&object.name, Part::Pod);
            }
            if let Next::Act(action) = self.delete_pod(object, Why::Hibernates) {
                return Next::Act(action);
            }
        }
        for object in &order {
            if pod(object).is_some() {
                self.wait_for(object);
            }
        }
        if self.waiting.iter().all(WaitingOn::is_note) && self.differs() && self.acceptable() {
            return self.record_desired();
        }
        Next::Wait
    }

    /// If the operator has stopped members and they do not start again, the cluster can be set to
    /// hibernate without a quorum. The stage `record` would wait for one.
    fn hibernate_again(&mut self) -> Next {
        let may_abandon = match self.facts.operation().map(|operation| &operation.kind) {
            Some(OperationKind::Wake) => true,
            // After a member has run on its claim, those that were created again would wait for a user.
            Some(OperationKind::Adopt { .. }) => {
                self.facts.is_overdue()
                    || self.facts.objects.iter().all(|object| answer(object).is_none())
            }
            Some(
                OperationKind::RollMember { .. }
                | OperationKind::RestartMember { .. }
                | OperationKind::GrowOffline { .. },
            ) => self.is_stuck(),
            _ => false,
        };
        let hibernates = self.facts.observed.desired.replicas == 0;
        if hibernates && may_abandon && self.facts.membership.is_none() && self.acceptable() {
            return self.record_desired();
        }
        Next::Idle
    }
}
