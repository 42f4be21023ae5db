//! The verdict: what is wrong with a member, and whether it serves its clients.

use std::fmt;

use crate::{Cause, Finding, Level};

/// Whether a member executes the calls of its clients itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Service {
    #[default]
    Serving,
    /// It relays calls to a peer. It still makes progress, so the others wait here.
    Relaying,
    /// It makes no progress, and another member has just served a read. It relays what it can.
    Withdrawn,
    /// It makes no progress, and reaches too few members to see whether those do better.
    Isolated,
}

impl Service {
    /// Whether the member sends its clients, or their calls, to the others.
    pub fn is_withdrawn(self) -> bool {
        self != Service::Serving
    }

    /// Whether it rejects a call that is not relayed, if the client repeats such calls.
    pub fn rejects(self) -> bool {
        matches!(self, Service::Withdrawn | Service::Isolated)
    }
}

/// The health of one member at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// In the order of [`Cause::ALL`].
    findings: Vec<Finding>,
    pub service: Service,
}

impl Verdict {
    /// Combines the findings of all sources.
    pub fn new(mut findings: Vec<Finding>, service: Service) -> Verdict {
        findings.sort_by_key(|finding| finding.cause);
        // Each long write of a slow disk looks like a hang, and the cause must not change with each.
        if findings.iter().any(|finding| finding.cause == Cause::DiskSlow) {
            findings.retain(|finding| finding.cause != Cause::DiskHangs);
        }
        Verdict { findings, service }
    }

    /// The findings, causes before their effects.
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// Whether there is a finding with this cause.
    pub fn has(&self, cause: Cause) -> bool {
        self.findings.iter().any(|finding| finding.cause == cause)
    }

    /// Whether a finding has this level or a higher one.
    pub fn reaches(&self, level: Level) -> bool {
        self.findings.iter().any(|finding| finding.cause.level() >= level)
    }

    /// The findings for `Status`. Installers count each error against the member, so warnings are
    /// not among them. For a lost quorum there is etcd's own error.
    pub fn errors(&self) -> Vec<Finding> {
        let is_error = |finding: &&Finding| {
            finding.level >= Level::Degraded && finding.cause != Cause::NoQuorum
        };
        self.findings.iter().filter(is_error).cloned().collect()
    }
}

/// All findings in one line.
impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Finding::join(&self.findings))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_strict_check_counts_exactly_the_faults_of_the_member_itself() {
        for &cause in Cause::ALL {
            let errors = Verdict::new(vec![Finding::new(cause, "seen")], Service::Serving).errors();
            let is_about_all = matches!(cause, Cause::NoQuorum | Cause::NothingCommits);
            let is_fault = cause.level() > Level::Warning && !is_about_all;
            assert_eq!(quorum::Fault::of(&errors, false).is_some(), is_fault, "{cause:?}");
        }
    }

    #[test]
    fn a_cause_comes_before_its_effect_and_a_slow_disk_does_not_also_hang() {
        let findings = [Cause::FallsBehind, Cause::DiskSlow, Cause::DiskHangs];
        let findings = findings.map(|cause| Finding::new(cause, "seen"));
        let verdict = Verdict::new(findings.to_vec(), Service::Withdrawn);
        let causes: Vec<Cause> = verdict.findings().iter().map(|finding| finding.cause).collect();
        assert_eq!(causes, [Cause::DiskSlow, Cause::FallsBehind]);
    }
}
