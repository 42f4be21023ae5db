//! A line of the audit log, with the fields that a search tests.

use audit::KEY_BYTES_MAX;
use readable::unescape;
use serde::Deserialize;

#[derive(Debug, Deserialize)]
pub(crate) struct Entry {
    pub time: String,
    pub member: String,
    pub id: u64,
    pub method: String,
    pub result: String,
    pub user: Option<String>,
    pub certificate: Option<String>,
    pub address: Option<String>,
    pub effect: Option<String>,
    /// Only in the lines that every member writes.
    pub index: Option<u64>,
    pub revision: Option<i64>,
    pub lease: Option<String>,
    /// Only in `AuditStarted`.
    pub writes: Option<String>,
    #[serde(default)]
    pub ops: Vec<Operation>,
    /// The whole line.
    #[serde(skip)]
    pub line: String,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Operation {
    pub op: String,
    pub key: String,
    pub range_end: Option<String>,
    pub lease: Option<String>,
    pub deleted: Option<i64>,
}

impl Entry {
    /// `None` for a line that is torn or damaged.
    pub(crate) fn parse(line: &str) -> Option<Self> {
        let entry: Self = serde_json::from_str(line).ok()?;
        Some(Self { line: line.to_owned(), ..entry })
    }

    /// Whether the call has changed what it names, or may have.
    pub(crate) fn may_have_effect(&self) -> bool {
        self.result == "OK" || self.effect.is_some()
    }
}

impl Operation {
    /// Whether it concerns this key. Where the line has only the beginning of a key, it is assumed to.
    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        let may_be = |logged: &[u8]| logged.len() == KEY_BYTES_MAX && key.starts_with(logged);
        let start = unescape(&self.key);
        match self.range_end.as_deref().map(unescape) {
            None => key == start || may_be(&start),
            Some(end) => *key >= *start && (end == [0] || *key < *end || may_be(&end)),
        }
    }
}
