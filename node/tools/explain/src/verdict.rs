//! The verdict of a member on its own health, as findings of the report.
//!
//! The best source that a member offers counts: its health report, else the errors of its `Status`
//! (etcd, and earlier versions of Quorate), else the causes in its metrics, which need no login.

use health::{Cause, Level, ReportedFinding};
use quorum::Fault;
use usage::text::printable;

use crate::finding::{Finding, Severity};
use crate::glimpse::Glimpse;
use crate::observed::Answer;

/// Of longer lists from the network, the first findings and the last events are kept.
const FINDINGS_MAX: usize = 32;
const EVENTS_MAX: usize = 200;

/// The level of a finding that does not count against its member.
const WARNING: &str = "warning";

/// For an error that names no next step.
const NEXT_STEP: &str =
    "check its disk and its log: free space or repair the disk, or replace the member";

/// Makes a report from the network bounded, and safe for a terminal.
pub(crate) fn sanitize(mut report: health::Report) -> health::Report {
    report.findings.truncate(FINDINGS_MAX);
    report.events.drain(..report.events.len().saturating_sub(EVENTS_MAX));
    for found in &mut report.findings {
        for text in [&mut found.cause, &mut found.level, &mut found.text, &mut found.next_step] {
            *text = printable(text);
        }
    }
    for event in &mut report.events {
        event.text = printable(&event.text);
    }
    report
}

impl Answer {
    /// What the member reports about itself, causes before their effects. The cause of an error that
    /// names none is empty.
    pub(crate) fn verdict(&self) -> Vec<ReportedFinding> {
        let reported = self.health.as_ref().map_or(&[][..], |report| &report.findings);
        // The test of the disks can find what the report does not have.
        let mut findings: Vec<_> = self.errors.iter().map(|error| of_error(error)).collect();
        findings.retain(|found| reported.iter().all(|known| known.cause != found.cause));
        findings.extend_from_slice(reported);
        findings.sort_by_key(|found| Cause::named(&found.cause));
        findings
    }

    /// Whether the verdict has this cause.
    pub(crate) fn reports(&self, cause: Cause) -> bool {
        self.verdict().iter().any(|found| found.cause == cause.name())
    }

    /// Whether the member sends its clients to the others.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.health.as_ref().is_some_and(|report| report.is_withdrawn)
    }

    /// Why the quorum must not depend on this member.
    pub(crate) fn fault(&self) -> Option<Fault> {
        let mut errors = self.errors.clone();
        for found in self.verdict().iter().filter(|found| is_sickness(found)) {
            errors.push(format!("{}: {}", found.cause, found.text));
        }
        if self.is_withdrawn() {
            errors.push(WITHDRAWN.to_owned());
        }
        Fault::of(&errors, self.log_is_stalled)
    }
}

const WITHDRAWN: &str = "sends its clients to the other members until it has recovered";

/// Whether a finding is a fault of the member itself. A level of a later version is one.
pub(crate) fn is_sickness(found: &ReportedFinding) -> bool {
    found.level != WARNING && !is_about_cluster(&found.cause)
}

fn is_about_cluster(cause: &str) -> bool {
    matches!(Cause::named(cause), Some(Cause::NoQuorum | Cause::NothingCommits))
}

/// Reads an error of `Status`, which has the form of [`health::Finding`] if it names a cause.
fn of_error(error: &str) -> ReportedFinding {
    let error = printable(error);
    let Some(cause) = Cause::of_error(&error) else {
        return ReportedFinding {
            cause: String::new(),
            level: "degraded".to_owned(),
            text: error,
            next_step: NEXT_STEP.to_owned(),
        };
    };
    let text = error.split_once(": ").map_or(&*error, |(_, text)| text);
    let text = text.strip_suffix(&format!("; {}", cause.next_step())).unwrap_or(text);
    ReportedFinding::from(&health::Finding::new(cause, text))
}

/// The findings of a member that has answered. Those about the cluster are left to the cluster.
pub(crate) fn of_answer(name: &str, answer: &Answer) -> Vec<Finding> {
    let id = Some(answer.member);
    let mut findings = Vec::new();
    for found in answer.verdict().into_iter().filter(|found| !is_about_cluster(&found.cause)) {
        let code = code(found.level == WARNING);
        let cause = Some(found.cause).filter(|cause| !cause.is_empty());
        let named = cause.as_ref().map_or(String::new(), |cause| format!(" {cause}"));
        let message = format!("{name} reports{named}: {}", found.text);
        let finding = Finding::new(Severity::Warning, code, id, message, found.next_step);
        findings.push(finding.because(cause));
    }
    if answer.is_withdrawn() {
        findings.push(Finding::new(
            Severity::Note,
            "member_withdrawn",
            id,
            format!("{name} {WITHDRAWN}"),
            "remove the cause; the member returns by itself, and clients that have no other endpoint fail until then",
        ));
    }
    findings
}

/// The findings of a member that has returned only its metrics.
pub(crate) fn of_glimpse(name: &str, glimpse: &Glimpse) -> Vec<Finding> {
    // The lack of a leader has a finding of its own.
    let names = glimpse.causes.iter().filter(|name| *name != Cause::NoQuorum.name());
    let finding = |cause_name: &String| {
        let cause = Cause::named(cause_name);
        let code = code(cause.is_some_and(|cause| cause.level() == Level::Warning));
        let message =
            format!("{name} reports {cause_name} in its metrics; its log has the details");
        let remedy = cause.map_or("read its log", Cause::next_step);
        Finding::new(Severity::Warning, code, Some(glimpse.member), message, remedy)
            .because(Some(cause_name))
    };
    names.take(FINDINGS_MAX).map(finding).collect()
}

fn code(is_warning: bool) -> &'static str {
    if is_warning { "member_warning" } else { "member_error" }
}
