//! The flags of a search, and which lines they select.

use clap::Args;
use readable::unescape;

use crate::entry::{Entry, Operation};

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
    /// Print at most this many lines, the latest
    #[arg(long, value_name = "LINES", default_value_t = 100, value_parser = cli::number(1..=1_000_000_usize))]
    pub(crate) limit: usize,
}

impl Query {
    /// The flags of `quorate audit` for this query.
    pub fn arguments(&self) -> Vec<String> {
        let mut arguments = vec![format!("--limit={}", self.limit)];
        arguments.extend(self.key.iter().map(|key| format!("--key={key}")));
        arguments.extend(self.deleted.then(|| "--deleted".to_owned()));
        arguments.extend(self.by.iter().map(|name| format!("--by={name}")));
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
        self.by.as_ref().is_none_or(is_by) && (!needs_operation || entry.ops.iter().any(is_wanted))
    }

    pub(crate) fn has_key(&self, operation: &Operation) -> bool {
        self.key.as_ref().is_none_or(|key| operation.covers(&unescape(key)))
    }

    /// Whether the calls on the lease of a deleted key are added to the result.
    pub(crate) fn follows_leases(&self) -> bool {
        self.key.is_some()
    }
}
