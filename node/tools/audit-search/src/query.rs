//! The flags of a search, and which lines they select.

use clap::Args;
use readable::unescape;

use crate::entry::{Entry, Operation};

/// A large transaction has several lines, and so has a change that every member logs.
const LINES_OF_REVISIONS_MAX: usize = 10_000;

/// The conditions of a search, all of which a line must meet.
#[derive(Debug, Clone, Args)]
pub struct Query {
    /// Only calls on this key, or on a range that contains it; \xNN stands for a byte
    #[arg(long)]
    key: Option<String>,
    /// Only deletions that took place, or may have
    #[arg(long)]
    deleted: bool,
    /// Only calls of this user, or with this common name in the certificate
    #[arg(long, value_name = "NAME")]
    by: Option<String>,
    /// Only the changes that have made these revisions, separated by commas
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    revision: Vec<i64>,
    /// Print at most this many lines, the latest
    #[arg(long, value_name = "LINES", default_value_t = 100, value_parser = cli::number(1..=1_000_000_usize))]
    pub(crate) limit: usize,
}

impl Query {
    /// The changes that have made these revisions.
    pub fn of_revisions(revision: Vec<i64>) -> Self {
        Self { key: None, deleted: false, by: None, revision, limit: LINES_OF_REVISIONS_MAX }
    }

    /// The flags of `quorate audit` for this query.
    pub fn arguments(&self) -> Vec<String> {
        let mut arguments = vec![format!("--limit={}", self.limit)];
        arguments.extend(self.key.iter().map(|key| format!("--key={key}")));
        arguments.extend(self.deleted.then(|| "--deleted".to_owned()));
        arguments.extend(self.by.iter().map(|name| format!("--by={name}")));
        arguments.extend(self.revision.iter().map(|revision| format!("--revision={revision}")));
        arguments
    }

    pub(crate) fn selects(&self, entry: &Entry) -> bool {
        let is_by = |name: &String| {
            let mut names = entry.user.iter().chain(&entry.certificate);
            names.any(|logged| unescape(logged) == unescape(name))
        };
        let is_deletion = |operation: &Operation| {
            operation.op == "delete" && operation.deleted != Some(0) && entry.may_have_effect()
        };
        let is_wanted = |operation: &Operation| {
            (!self.deleted || is_deletion(operation)) && self.has_key(operation)
        };
        let needs_operation = self.deleted || self.key.is_some();
        // A read, and a deletion that finds no key, have the revision of the last change.
        let is_change = |operation: &Operation| operation.op == "put" || is_deletion(operation);
        let has_revision =
            |wanted: &i64| entry.revision == Some(*wanted) && entry.ops.iter().any(is_change);
        (self.revision.is_empty() || self.revision.iter().any(has_revision))
            && self.by.as_ref().is_none_or(is_by)
            && (!needs_operation || entry.ops.iter().any(is_wanted))
    }

    pub(crate) fn has_key(&self, operation: &Operation) -> bool {
        self.key.as_ref().is_none_or(|key| operation.covers(&unescape(key)))
    }

    /// Whether the calls on the lease of a deleted key are added to the result.
    pub(crate) fn follows_leases(&self) -> bool {
        self.key.is_some()
    }
}
