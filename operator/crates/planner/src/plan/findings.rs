//! What members report about their own health: faults, warnings, and that nothing commits.

use crate::facts::{answer, fault, has_disk_fault, is_terminating};
use crate::{MemberObject, WaitingOn};

use super::{Next, Planner};

impl Planner<'_> {
    /// Ends the plan if the commits have stalled since the membership was read. Voters then look
    /// healthy although they may not store entries. Only the leader counts, so that no single other
    /// member can hold up its own replacement.
    pub(super) fn without_commits(&mut self) -> Next {
        let leader = self.facts.voter_objects().find(|voter| self.facts.leads(voter));
        if leader.and_then(answer).is_some_and(|answer| answer.commit_stall.is_some()) {
            return self.wait(WaitingOn::NothingCommits);
        }
        Next::Idle
    }

    /// Reported in every plan, whatever it waits for, including those of a paused cluster.
    pub(super) fn report_findings(&mut self) {
        let mut members = self.facts.objects.clone();
        members.retain(|object| self.is_expected_to_serve(object));
        let (_, answering, needed) = self.facts.last_count();
        // While too few voters run, the others are cut off without a fault of their own.
        let others_are_down = self.facts.membership.is_none()
            && (answering < needed || self.facts.is_stopped_on_purpose());
        for object in &members {
            let fault = reported_fault(object);
            if let Some(fault) = fault.filter(|_| has_disk_fault(object) || !others_are_down) {
                self.note(fault);
            }
        }
        for object in &members {
            if answer(object).is_some_and(|answer| !answer.warnings.is_empty()) {
                self.note(WaitingOn::MemberWarning { member: object.name.clone() });
            }
        }
    }

    /// A member that stops, or was removed, loses its leader as planned.
    fn is_expected_to_serve(&self, object: &MemberObject) -> bool {
        let role = match self.facts.membership {
            Some(_) => self.facts.role(object),
            None => object.last_role,
        };
        role.is_some() && !is_terminating(object)
    }
}

/// The reason for a member that reports a fault of its own.
pub(super) fn reported_fault(object: &MemberObject) -> Option<WaitingOn> {
    fault(object)?;
    let member = object.name.clone();
    Some(if has_disk_fault(object) {
        WaitingOn::DiskFailing { member }
    } else {
        WaitingOn::MemberUnhealthy { member }
    })
}
