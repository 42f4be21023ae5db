//! One problem of a report, with its remedy.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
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

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) severity: Severity,
    /// A stable identifier for programs.
    pub(crate) code: &'static str,
    /// The name of a cause in a member's verdict, or of one that this command has observed.
    pub(crate) cause: Option<String>,
    /// The member concerned, if it is a single one.
    pub(crate) member: Option<u64>,
    pub(crate) message: String,
    pub(crate) remedy: String,
}

impl Finding {
    pub(crate) fn new(
        severity: Severity,
        code: &'static str,
        member: Option<u64>,
        message: String,
        remedy: impl Into<String>,
    ) -> Finding {
        Finding { severity, code, cause: None, member, message, remedy: remedy.into() }
    }

    pub(crate) fn because(self, cause: Option<impl Into<String>>) -> Finding {
        Finding { cause: cause.map(Into::into), ..self }
    }
}
