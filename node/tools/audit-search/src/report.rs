//! The result of a search: the latest lines in order, and notes on what the logs cannot show.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt::Write as _;

use readable::printable;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::entry::{Entry, Operation};
use crate::query::Query;

/// The operations that a line of text shows; JSON has all.
const SHOWN_OPERATIONS_MAX: usize = 4;

/// The fields that a line of text has first, or not at all.
const PLACED_FIELDS: [&str; 8] =
    ["time", "member", "method", "result", "ops", "id", "index", "part"];

/// The lines that a search has found.
pub struct Report<'a> {
    query: &'a Query,
    entries: Vec<Entry>,
    notes: BTreeSet<String>,
}

#[derive(Serialize, Deserialize)]
struct Note {
    note: String,
}

impl<'a> Report<'a> {
    /// A report without lines.
    pub fn new(query: &'a Query) -> Self {
        Self { query, entries: Vec::new(), notes: BTreeSet::new() }
    }

    /// Adds the output of `quorate audit --json` for the same query.
    pub fn join(&mut self, output: &str) {
        for line in output.lines() {
            match (Entry::parse(line), serde_json::from_str(line)) {
                (Some(entry), _) => self.add(entry),
                (None, Ok(Note { note })) => self.note(note),
                (None, Err(_)) => self.note(format!("unexpected output: {line}")),
            }
        }
    }

    /// Adds a remark on the completeness of the result.
    pub fn note(&mut self, note: String) {
        self.notes.insert(note);
    }

    /// The revision, the time and the caller of each line that has them. The caller is the user, or
    /// else the certificate or the address.
    pub fn callers(mut self) -> Vec<(i64, String, String)> {
        self.trim();
        let describe = |entry: Entry| {
            let lease_end = entry.lease.map(|lease| format!("(the end of lease {lease})"));
            let caller = entry.user.or(entry.certificate).or(entry.address).or(lease_end)?;
            Some((entry.revision?, entry.time, caller))
        };
        self.entries.into_iter().filter_map(describe).collect()
    }

    /// The output. Nothing in it can control a terminal.
    pub fn finish(mut self, is_json: bool) -> String {
        self.trim();
        let mut text = String::new();
        for entry in &self.entries {
            let line = if is_json { entry.line.clone() } else { self.describe(entry) };
            let _ = writeln!(text, "{}", printable(&line));
        }
        if self.entries.is_empty() && !is_json {
            text.push_str("no line matches\n");
        }
        for note in self.notes.iter().map(|note| printable(note)) {
            let json = || serde_json::to_string(&Note { note: note.clone() }).unwrap_or_default();
            let _ = writeln!(text, "{}", if is_json { json() } else { format!("note: {note}") });
        }
        text
    }

    pub(crate) fn add(&mut self, entry: Entry) {
        self.entries.push(entry);
        // The command may share its memory with a member.
        if self.entries.len() >= 2 * self.query.limit {
            self.trim();
        }
    }

    /// The leases with whose end keys were deleted.
    pub(crate) fn leases(&self) -> HashSet<String> {
        self.entries.iter().filter_map(|entry| entry.lease.clone()).collect()
    }

    /// Sorts the lines, and keeps the latest. Of a change that every member has logged it keeps the
    /// first line, since a member that catches up logs it later.
    fn trim(&mut self) {
        self.entries.sort_by(|left, right| left.time.cmp(&right.time));
        let mut seen = HashSet::new();
        self.entries.retain(|entry| match entry.index {
            Some(index) => {
                let first_key = entry.ops.first().map(|operation| operation.key.clone());
                seen.insert(format!("{index} {} {:?} {first_key:?}", entry.method, entry.revision))
            }
            None => seen.insert(entry.line.clone()),
        });
        let excess = self.entries.len().saturating_sub(self.query.limit);
        if excess > 0 {
            self.entries.drain(..excess);
            self.note("earlier lines match too; raise --limit".to_owned());
        }
    }

    fn describe(&self, entry: &Entry) -> String {
        let mut text = format!("{} {} {} {}", entry.time, entry.member, entry.method, entry.result);
        let fields: BTreeMap<String, Value> = serde_json::from_str(&entry.line).unwrap_or_default();
        for (name, value) in fields.iter().filter(|(name, _)| !PLACED_FIELDS.contains(&&***name)) {
            let value = value.as_str().map_or_else(|| value.to_string(), quoted);
            let _ = write!(text, " {name}={value}");
        }
        let operations = entry.ops.iter().filter(|operation| self.query.has_key(operation));
        for operation in operations.clone().take(SHOWN_OPERATIONS_MAX) {
            describe_operation(&mut text, operation);
        }
        if let more @ 1.. = operations.count().saturating_sub(SHOWN_OPERATIONS_MAX) {
            let _ = write!(text, "; {more} more");
        }
        text
    }
}

fn describe_operation(text: &mut String, operation: &Operation) {
    let _ = write!(text, "; {} {}", operation.op, quoted(&operation.key));
    if let Some(end) = &operation.range_end {
        let _ = write!(text, " to {}", quoted(end));
    }
    if let Some(lease) = &operation.lease {
        let _ = write!(text, " lease={lease}");
    }
    if let Some(deleted) = operation.deleted {
        let _ = write!(text, " deleted={deleted}");
    }
}

/// In quotes if the text could otherwise pass for further fields.
fn quoted(text: &str) -> String {
    let is_special = |char: char| char.is_whitespace() || matches!(char, '"' | '=' | ';');
    if text.is_empty() || text.contains(is_special) {
        format!("\"{}\"", text.replace('"', r"\x22"))
    } else {
        text.to_owned()
    }
}
