//! The verdict of a member on its own health, as findings of the report.
//!
//! The best source that a member offers counts: its health report, else the errors of its `Status`,
//! else the causes in its metrics, which need no login.

use health::{Cause, Finding, Level};
use quorum::Fault;
use readable::printable;

use crate::finding::{ClusterFinding, Diagnosis, Severity};
use crate::glimpse::Glimpse;
use crate::observed::{Answer, HealthReport};

/// Of longer lists from the network, the first findings and the last events are kept.
const FINDINGS_MAX: usize = 32;
const EVENTS_MAX: usize = 200;

/// Reads a report from the network.
pub(crate) fn sanitize(report: health::Report) -> HealthReport {
    let findings = report.findings.into_iter().take(FINDINGS_MAX);
    let findings = findings.map(|message| for_terminal(message.into())).collect();
    let mut events = report.events;
    events.drain(..events.len().saturating_sub(EVENTS_MAX));
    for event in &mut events {
        event.text = printable(&event.text);
    }
    HealthReport { findings, is_withdrawn: report.is_withdrawn, events }
}

fn for_terminal(finding: Finding) -> Finding {
    finding.with_texts(printable)
}

impl Answer {
    /// What the member reports about itself, causes before their effects.
    pub(crate) fn verdict(&self) -> Vec<Finding> {
        let reported = self.health.as_ref().map_or(&[][..], |report| &report.findings);
        // The test of the disks can find what the report does not have.
        let mut findings: Vec<_> = self.errors.iter().cloned().map(for_terminal).collect();
        findings.retain(|found| reported.iter().all(|known| known.name != found.name));
        findings.extend_from_slice(reported);
        findings.sort_by_key(|found| found.cause);
        findings
    }

    /// Whether the verdict has this cause.
    pub(crate) fn reports(&self, cause: Cause) -> bool {
        self.verdict().iter().any(|found| found.cause == cause)
    }

    /// Whether the member sends its clients to the others.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.health.as_ref().is_some_and(|report| report.is_withdrawn)
    }

    /// Why the quorum must not depend on this member.
    pub(crate) fn fault(&self) -> Option<Fault> {
        let reported = Fault::of(&self.verdict(), false);
        if reported.is_some_and(Fault::is_damage) {
            return Fault::of(&self.verdict(), self.log_is_stalled);
        }
        reported
            .or(self.is_withdrawn().then_some(Fault::Withdrawn))
            .or(self.log_is_stalled.then_some(Fault::Log))
    }
}

/// The findings of a member that has answered. Those about the cluster are left to the cluster.
pub(crate) fn of_answer(name: &str, answer: &Answer) -> Vec<ClusterFinding> {
    let mut findings = Vec::new();
    for found in answer.verdict().iter().filter(|found| !found.cause.is_about_cluster()) {
        let named = if found.name.is_empty() { String::new() } else { format!(" {}", found.name) };
        let message = format!("{name} reports{named}: {}", found.text);
        findings.push(of_member(answer.member, found, message));
    }
    if answer.is_withdrawn() {
        findings.push(ClusterFinding::new(
            Severity::Note,
            "member_withdrawn",
            Some(answer.member),
            format!("{name} {} until it has recovered", Fault::Withdrawn),
            "remove the cause; the member returns by itself; until then it relays calls if it reaches a Quorate peer, and otherwise clients without another endpoint wait",
        ));
    }
    findings
}

/// The findings of a member that has returned only its metrics.
pub(crate) fn of_glimpse(name: &str, glimpse: &Glimpse) -> Vec<ClusterFinding> {
    // The lack of a leader has a finding of its own.
    let causes = glimpse.causes.iter().filter(|found| found.cause != Cause::NoQuorum);
    let finding = |found: &Finding| {
        let message =
            format!("{name} reports {} in its metrics; its log has the details", found.name);
        of_member(glimpse.member, found, message)
    };
    causes.take(FINDINGS_MAX).map(finding).collect()
}

fn of_member(member: u64, found: &Finding, message: String) -> ClusterFinding {
    let code = if found.level == Level::Warning { "member_warning" } else { "member_error" };
    ClusterFinding::new(Severity::Warning, code, Some(member), message, found.remedy())
        .because(Diagnosis::reported(found))
}
