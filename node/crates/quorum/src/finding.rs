//! One thing that is wrong with a member, as the member and every observer hold it.
//!
//! `Status` has only strings for it. `Display` writes that form, and [`Finding::parse`] is its only
//! reader, so an observer parses at its boundary and then works with [`Cause`]:
//!
//! ```text
//!   DiskHangs: a write has not returned for 9 s; repair or replace the disk, and …
//!   └─ name ─┘ └───────────── text ───────────┘  └────────── next step ──────────┘
//! ```

use std::fmt;

use crate::{Cause, Level};

/// One thing that is wrong. Name, level and next step are those of the member that has sent it, so
/// that an observer can show a cause that a later version has added.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub cause: Cause,
    /// Empty for an error that names no cause.
    pub name: String,
    pub level: Level,
    /// What the member has observed, with its numbers.
    pub text: String,
    /// Empty if it cannot be separated from the text; see [`Finding::remedy`].
    pub next_step: String,
}

impl Finding {
    /// `text` is a sentence without a capital letter or a full stop.
    pub fn new(cause: Cause, text: impl Into<String>) -> Finding {
        let next_step = cause.next_step().to_owned();
        Finding { text: text.into(), next_step, ..Finding::named(cause.name()) }
    }

    /// A finding of which only the name is known, as from a metric.
    pub fn named(name: &str) -> Finding {
        let cause = Cause::named(name);
        Finding {
            cause,
            name: name.to_owned(),
            level: cause.level(),
            text: String::new(),
            next_step: String::new(),
        }
    }

    /// Reads an error of `Status`; printing the result gives the same error. Returns `None` for
    /// etcd's own errors, which are about the cluster: an alarm, and the lack of a leader.
    pub fn parse(error: &str) -> Option<Finding> {
        let is_alarm = error.starts_with("memberID:") || error.starts_with("alarm:");
        if is_alarm || error == "etcdserver: no leader" {
            return None;
        }
        let is_name = |name: &str| {
            name.starts_with(|first: char| first.is_ascii_uppercase())
                && name.chars().all(|letter| letter.is_ascii_alphanumeric())
        };
        let named = error.split_once(": ").filter(|(name, _)| is_name(name));
        let (name, rest) = named.unwrap_or(("", error));
        let named = Finding::named(name);
        // Both parts can contain semicolons, so only a known next step can be separated.
        let known = named.cause.next_step();
        let text = rest.strip_suffix(known).and_then(|text| text.strip_suffix("; "));
        let (text, next_step) = text.map_or((rest, ""), |text| (text, known));
        Some(Finding {
            // Warnings are not in `Status`, so this member's version rates the cause higher.
            level: named.level.max(Level::Degraded),
            text: text.to_owned(),
            next_step: next_step.to_owned(),
            ..named
        })
    }

    /// The findings among the errors of `Status`, in their order.
    pub fn parse_all(errors: &[String]) -> Vec<Finding> {
        errors.iter().filter_map(|error| Finding::parse(error)).collect()
    }

    /// Whether the quorum must not depend on the member. That holds for an unknown cause too,
    /// unless the member calls it a warning.
    pub fn is_fault(&self) -> bool {
        self.level > Level::Warning && !self.cause.is_about_cluster()
    }

    /// The next step that the member has sent, or else the one that this version has for the cause.
    pub fn remedy(&self) -> &str {
        if self.next_step.is_empty() { self.cause.next_step() } else { &self.next_step }
    }

    /// Passes each text that came from the network through `clean`.
    #[must_use]
    pub fn with_texts(mut self, clean: impl Fn(&str) -> String) -> Finding {
        for text in [&mut self.name, &mut self.text, &mut self.next_step] {
            *text = clean(text);
        }
        self
    }

    /// Several findings in one line.
    pub fn join(findings: &[Finding]) -> String {
        let texts: Vec<String> = findings.iter().map(Finding::to_string).collect();
        texts.join(". ")
    }
}

/// The form in `Status`, in the probes and in the log.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.name.is_empty() {
            write!(f, "{}: ", self.name)?;
        }
        f.write_str(&self.text)?;
        if !self.next_step.is_empty() {
            write!(f, "; {}", self.next_step)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_has_the_form_that_released_members_write_and_read() {
        let error = "DiskFails: no space; 3 tries; free space on the disk, or repair it";
        let finding = Finding::new(Cause::DiskFails, "no space; 3 tries");
        assert_eq!(finding.to_string(), error);
        assert_eq!(Finding::parse(error), Some(finding));
    }

    #[test]
    fn each_cause_arrives_with_its_text_and_as_no_warning() {
        for &cause in Cause::ALL {
            let sent = Finding::new(cause, "seen: this; and that");
            let level = cause.level().max(Level::Degraded);
            assert_eq!(Finding::parse(&sent.to_string()), Some(Finding { level, ..sent }));
        }
    }

    #[test]
    fn an_unknown_error_is_a_fault_and_is_printed_as_it_came() {
        for (error, name) in [
            ("LaterCause: seen; do this", "LaterCause"),
            ("etcdserver: something new", ""),
            ("A write: has failed", ""),
            (": ", ""),
            ("", ""),
        ] {
            let finding = Finding::parse(error).expect(error);
            assert_eq!((finding.cause, &*finding.name), (Cause::Unknown, name));
            assert!(finding.is_fault() && !finding.remedy().is_empty(), "{finding:?}");
            assert_eq!(finding.to_string(), error);
        }
    }

    #[test]
    fn the_errors_of_etcd_are_no_findings() {
        let errors = ["etcdserver: no leader", "memberID:7  alarm:NOSPACE ", "alarm:CORRUPT"];
        assert_eq!(Finding::parse_all(&errors.map(str::to_owned)), []);
    }
}
