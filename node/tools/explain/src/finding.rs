//! One problem of a report, with its remedy.

use health::{Cause, Finding};

use crate::silence::Silence;

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The cluster does not serve, or needs immediate action.
    Critical,
    /// The cluster serves, but something is broken.
    Warning,
    /// Not a problem, but useful to know.
    Note,
}

impl Severity {
    pub(crate) fn word(self) -> &'static str {
        match self {
            Severity::Critical => "critical",
            Severity::Warning => "warning",
            Severity::Note => "note",
        }
    }
}

/// Why a member is unhealthy: what it reports, or what this command has observed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Diagnosis {
    /// A cause in the member's verdict, with the name that the member has sent.
    Reported(Cause, String),
    /// It does not answer.
    Silent(Silence),
    LogStalled,
    Disconnected,
}

impl Diagnosis {
    /// `None` for an error that names no cause.
    pub(crate) fn reported(finding: &Finding) -> Option<Diagnosis> {
        (!finding.name.is_empty()).then(|| Diagnosis::Reported(finding.cause, finding.name.clone()))
    }

    pub(crate) fn no_quorum() -> Diagnosis {
        Diagnosis::Reported(Cause::NoQuorum, Cause::NoQuorum.name().to_owned())
    }

    /// The name in the output, which is part of the interface.
    pub fn name(&self) -> &str {
        match self {
            Diagnosis::Reported(_, name) => name,
            Diagnosis::Silent(silence) => silence.name(),
            Diagnosis::LogStalled => "LogStalled",
            Diagnosis::Disconnected => "Disconnected",
        }
    }
}

/// A finding of this command. That of a member about itself is a [`Finding`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterFinding {
    pub severity: Severity,
    /// A stable identifier for programs.
    pub code: &'static str,
    pub cause: Option<Diagnosis>,
    /// The member concerned, if it is a single one.
    pub member: Option<u64>,
    pub message: String,
    pub remedy: String,
}

impl ClusterFinding {
    pub(crate) fn new(
        severity: Severity,
        code: &'static str,
        member: Option<u64>,
        message: String,
        remedy: impl Into<String>,
    ) -> ClusterFinding {
        ClusterFinding { severity, code, cause: None, member, message, remedy: remedy.into() }
    }

    pub(crate) fn because(self, cause: Option<Diagnosis>) -> ClusterFinding {
        ClusterFinding { cause, ..self }
    }
}
