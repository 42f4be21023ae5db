//! The bytes that each prefix has added to the database since some moment.
//!
//! The sums are estimates, because the applier does not read the values that it replaces or deletes.

use std::collections::BTreeMap;

use usage::prefix;

/// Rows of one table. When it is full, the smaller half is dropped.
const ROWS_MAX: usize = 1000;

/// A prefix with less than this part of the growth is not its cause.
const SHARE_DIVISOR: u64 = 4;

/// The same for the growth of the database, which includes the unused parts of pages, and whatever
/// has no prefix: tombstones, leases, and pages that a backup holds.
const DATABASE_SHARE_DIVISOR: u64 = 8;

/// The keys to which a limit applies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cause {
    pub(crate) prefix: Vec<u8>,
    /// Whether it includes the longer prefixes, which are otherwise counted separately.
    is_folder: bool,
    /// Whether it has added more old revisions than new keys.
    pub(crate) is_history: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Growth {
    prefixes: Table,
    /// By first folder, for a client that gives each of its objects a prefix of its own.
    folders: Table,
    all: Row,
}

#[derive(Debug, Default)]
struct Table(BTreeMap<Vec<u8>, Row>);

#[derive(Debug, Default, Clone, Copy)]
struct Row {
    new_keys: u64,
    new_bytes: u64,
    /// Old revisions since the last compaction.
    history_bytes: u64,
}

impl Cause {
    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        if self.is_folder { key.starts_with(&self.prefix) } else { prefix::of(key) == self.prefix }
    }
}

impl Growth {
    pub(crate) fn put(&mut self, key: &[u8], bytes: u64, is_new: bool) {
        self.change(key, |row| {
            if is_new {
                row.new_keys += 1;
                row.new_bytes += bytes;
            } else {
                row.history_bytes += bytes;
            }
        });
    }

    /// A deleted key is taken to have the mean size of the new ones. It stays until a compaction.
    pub(crate) fn delete(&mut self, key: &[u8]) {
        let row = self.prefixes.0.get(prefix::of(key));
        let Some(mean_bytes) = row.and_then(|row| row.new_bytes.checked_div(row.new_keys)) else {
            return;
        };
        self.change(key, |row| {
            row.new_keys = row.new_keys.saturating_sub(1);
            row.new_bytes = row.new_bytes.saturating_sub(mean_bytes);
            row.history_bytes += mean_bytes;
        });
    }

    /// Forgets the history, so that a busy prefix whose size stays the same does not add up.
    pub(crate) fn compact(&mut self) {
        let rows = self.prefixes.0.values_mut().chain(self.folders.0.values_mut());
        for row in rows.chain([&mut self.all]) {
            row.history_bytes = 0;
        }
    }

    /// The prefix that has added most, if that explains a good part of `grown_bytes`. Keys without a
    /// folder have no prefix.
    pub(crate) fn cause(&self, grown_bytes: u64) -> Option<Cause> {
        let largest = self.prefixes.largest(b"")?;
        // A limit on all of Kubernetes would stop the writes that it should protect.
        let folder = self.folders.largest(prefix::KUBERNETES.as_bytes());
        let folder = folder.filter(|(_, row)| row.bytes() / SHARE_DIVISOR > largest.1.bytes());
        let (name, row) = folder.unwrap_or(largest);
        let bytes_min =
            (self.all.bytes() / SHARE_DIVISOR).max(grown_bytes / DATABASE_SHARE_DIVISOR);
        (!name.is_empty() && row.bytes() > bytes_min).then(|| Cause {
            prefix: name.to_vec(),
            is_folder: folder.is_some(),
            is_history: row.history_bytes > row.new_bytes,
        })
    }

    fn change(&mut self, key: &[u8], change: impl Fn(&mut Row)) {
        self.prefixes.change(prefix::of(key), &change);
        self.folders.change(prefix::folders(key, 1), &change);
        change(&mut self.all);
    }
}

impl Table {
    fn change(&mut self, name: &[u8], change: impl Fn(&mut Row)) {
        if let Some(row) = self.0.get_mut(name) {
            return change(row);
        }
        if self.0.len() == ROWS_MAX {
            let mut rows = Vec::from_iter(std::mem::take(&mut self.0));
            rows.sort_by_key(|(_, row)| row.bytes());
            self.0.extend(rows.split_off(ROWS_MAX / 2));
        }
        change(self.0.entry(name.to_vec()).or_default());
    }

    fn largest(&self, except: &[u8]) -> Option<(&[u8], Row)> {
        let rows = self.0.iter().map(|(name, row)| (&name[..], *row));
        rows.filter(|(name, _)| *name != except).max_by_key(|(_, row)| row.bytes())
    }
}

impl Row {
    fn bytes(&self) -> u64 {
        self.new_bytes + self.history_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cause(growth: &Growth) -> Option<String> {
        growth.cause(0).map(|cause| String::from_utf8(cause.prefix).unwrap())
    }

    #[test]
    fn a_prefix_is_not_blamed_for_growth_without_a_prefix_or_for_its_parent() {
        let mut growth = Growth::default();
        growth.put(b"/app/report-1", 1000, true);
        assert_eq!(growth.cause(10_000), None);
        let cause = growth.cause(2000).unwrap();
        assert!(cause.covers(b"/app/report-2") && !cause.covers(b"/app/users/2"));
    }

    #[test]
    fn a_busy_prefix_of_constant_size_is_not_the_cause() {
        let mut growth = Growth::default();
        for period in 0..10 {
            growth.compact();
            growth.put(format!("/registry/a.io/leaks/{period}").as_bytes(), 100, true);
            growth.put(b"/registry/pods/ns/updated", 300, false);
            growth.put(b"/registry/pods/ns/job", 300, true);
            growth.delete(b"/registry/pods/ns/job");
        }
        assert_eq!(cause(&growth).as_deref(), Some("/registry/a.io/leaks/"));
    }

    #[test]
    fn many_small_prefixes_count_as_their_folder_except_in_kubernetes() {
        for (folder, expected) in [("/sessions/", Some("/sessions/")), ("/registry/", None)] {
            let mut growth = Growth::default();
            growth.put(b"/app/users/1", 1000, true);
            for id in 0..5000 {
                growth.put(format!("{folder}{id}/a").as_bytes(), 10, true);
            }
            assert_eq!(cause(&growth).as_deref(), expected);
            assert!(growth.prefixes.0.len() <= ROWS_MAX);
        }
    }

    #[test]
    fn keys_without_a_folder_put_the_blame_on_no_other_prefix() {
        let mut growth = Growth::default();
        growth.put(b"/app/users/1", 10, true);
        growth.put(b"flat", 1000, true);
        assert_eq!(cause(&growth), None);
    }
}
