//! The recent bursts of a scope, as a table and as JSON.

use std::fmt::Write as _;

use jiff::Timestamp;
use readable::printable;
use serde::{Deserialize, Serialize};

/// Where the times are unknown, so many revisions of other clients end a burst.
pub(crate) const GAP_REVISIONS_MAX: i64 = 200;

/// The result of the search for a mistake.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Listing {
    /// The selected keys, in words.
    pub scope: String,
    pub bursts: Vec<Burst>,
    /// Which revisions were searched, and where else to look.
    pub notes: Vec<String>,
}

/// Deletions or overwrites that are probably one action.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Burst {
    pub is_deletion: bool,
    /// Its first and its last revision.
    pub first: i64,
    pub last: i64,
    pub changes: u64,
    /// All its keys had a lease, so it is probably the end of that lease.
    pub is_leased: bool,
    /// The key, the common prefix, or the Namespace or the definition that was deleted.
    pub keys: String,
    /// Of the first revision, in microseconds since 1970.
    pub time_us: Option<i64>,
    pub user: Option<String>,
}

impl Listing {
    /// Whether there is no deletion, or the first one may have begun before a revision.
    pub fn may_lack_deletion(&self, first_searched: i64) -> bool {
        let mut deletions =
            self.bursts.iter().filter(|burst| burst.is_deletion && !burst.is_leased);
        deletions.next().is_none_or(|burst| burst.first - first_searched <= GAP_REVISIONS_MAX)
    }

    /// The revisions to look up in an audit log.
    pub fn first_revisions(&self) -> Vec<i64> {
        self.bursts.iter().map(|burst| burst.first).collect()
    }

    /// Adds the time, in the form of RFC 3339, and the caller of a revision.
    pub fn add_caller(&mut self, revision: i64, time: &str, caller: &str) {
        let time_us = time.parse().ok().map(Timestamp::as_microsecond);
        for burst in self.bursts.iter_mut().filter(|burst| burst.first == revision) {
            burst.time_us = time_us.or(burst.time_us);
            burst.user = Some(caller.to_owned());
        }
    }

    /// The table. `command` is this command with the flags that select the cluster and the keys.
    pub fn text(&self, command: &str) -> String {
        let scope = &self.scope;
        let mut text = if self.bursts.is_empty() {
            format!("Found no deletion or overwrite for {scope}.\n")
        } else {
            format!(
                "The latest and the largest deletions and overwrites for {scope}:\n\n{}",
                self.table()
            )
        };
        text.push('\n');
        for note in &self.notes {
            let _ = writeln!(text, "{note}");
        }
        let largest = self
            .bursts
            .iter()
            .max_by_key(|burst| (!burst.is_leased, burst.is_deletion, burst.changes));
        if let Some(burst) = largest {
            let kind = if burst.is_deletion { "deletion" } else { "overwrite" };
            let _ = writeln!(
                text,
                "\nTo see the plan for the largest {kind}, and then confirm or reject it:\n  {command} {}",
                self.flags(burst)
            );
        }
        text.lines().map(|line| printable(line) + "\n").collect()
    }

    /// The flags that undo a burst. The last deletion needs no end.
    fn flags(&self, burst: &Burst) -> String {
        let mut flags = format!("--revision={}", burst.first.saturating_sub(1));
        let is_followed =
            self.bursts.iter().any(|other| other.is_deletion && other.last > burst.last);
        if is_followed || !burst.is_deletion {
            let _ = write!(flags, " --until={}", burst.last);
        }
        if !burst.is_deletion {
            flags.push_str(" --overwritten");
        }
        flags
    }

    fn table(&self) -> String {
        let row = |burst: &Burst| {
            let time = burst.time_us.and_then(|time| Timestamp::from_microsecond(time).ok());
            [
                burst.first.to_string(),
                time.map(|time| format!("{time:.0}")).unwrap_or_default(),
                burst.user.clone().unwrap_or_default(),
                format!(
                    "{} {}",
                    burst.changes,
                    if burst.is_deletion { "deleted" } else { "overwritten" }
                ),
                burst.keys.clone() + if burst.is_leased { " (with a lease)" } else { "" },
                self.flags(burst),
            ]
        };
        let mut rows =
            vec![["REVISION", "TIME", "USER", "CHANGE", "KEYS", "UNDO WITH"].map(str::to_owned)];
        rows.extend(self.bursts.iter().map(row));
        let mut lines = vec![String::new(); rows.len()];
        let is_known = |column: &usize| rows[1..].iter().any(|row| !row[*column].is_empty());
        for column in (0..rows[0].len()).filter(is_known) {
            let width = rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
            for (line, row) in lines.iter_mut().zip(&rows) {
                let padding = " ".repeat(width - row[column].chars().count() + 2);
                let _ = write!(line, "{}{padding}", row[column]);
            }
        }
        lines.iter().map(|line| line.trim_end().to_owned() + "\n").collect()
    }
}
