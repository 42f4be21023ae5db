//! Sums the records of a database by prefix.
//!
//! The sums are exact. If there are too many prefixes, the first folder that has most of them becomes
//! one prefix.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::report::{Key, Prefix, Space};
use crate::tally::{Sum, Tally, cut};
use crate::{KEYS_LISTED, OTHER, prefix, text};

/// Kubernetes with many operators has several hundred resource types.
const PREFIXES_MAX: usize = 1000;

/// Keys whose revisions are counted at a time.
const KEYS_COUNTED: usize = 10_000;

/// A scan in progress.
#[derive(Debug)]
pub struct Scan {
    prefixes: BTreeMap<Vec<u8>, Prefix>,
    /// First folders that count as one prefix.
    folded: BTreeSet<Vec<u8>>,
    /// No folder is left to fold; new prefixes count as `other`.
    is_full: bool,
    other: Prefix,
    largest: BTreeSet<(u64, Vec<u8>)>,
    revisions: Tally,
}

impl Default for Scan {
    fn default() -> Self {
        Self {
            prefixes: BTreeMap::new(),
            folded: BTreeSet::new(),
            is_full: false,
            other: Prefix::default(),
            largest: BTreeSet::new(),
            revisions: Tally::new(KEYS_COUNTED),
        }
    }
}

impl Scan {
    /// Counts one revision of a key.
    pub fn add(&mut self, key: &[u8], value_bytes: usize, is_live: bool) {
        let bytes = (key.len() + value_bytes) as u64;
        let row = self.row(key);
        if !is_live {
            row.history_bytes += bytes;
            let one = Sum {
                count: 1,
                ..Sum::default()
            };
            return self.revisions.add(cut(key), one);
        }
        row.keys += 1;
        row.live_bytes += bytes;
        let is_larger = self.largest.first().is_some_and(|least| bytes > least.0);
        if is_larger || self.largest.len() < KEYS_LISTED {
            self.largest.insert((bytes, cut(key).to_vec()));
            if self.largest.len() > KEYS_LISTED {
                self.largest.pop_first();
            }
        }
    }

    /// The result, for a database at this revision.
    pub fn finish(self, revision: i64, has_history: bool) -> Space {
        let named = |prefix, row| Prefix { prefix, ..row };
        let rows = self.prefixes.into_iter();
        let mut prefixes: Vec<_> = rows
            .map(|(name, row)| named(prefix::name(&name), row))
            .collect();
        if self.other.bytes() > 0 {
            prefixes.push(named(OTHER.to_owned(), self.other));
        }
        prefixes.sort_by_key(|row| Reverse(row.bytes()));
        let mut revised: Vec<_> = self.revisions.rows().collect();
        revised.sort_unstable_by_key(|(key, sum)| (Reverse(sum.count), *key));
        let key = |key: &[u8], amount| Key {
            key: text::escape(key),
            amount,
        };
        let (largest, revised) = (self.largest.iter(), revised.iter().take(KEYS_LISTED));
        Space {
            revision,
            prefixes,
            largest_keys: largest.rev().map(|(bytes, it)| key(it, *bytes)).collect(),
            most_revisions: revised.map(|(it, sum)| key(it, sum.count)).collect(),
            has_history,
            age_seconds: 0,
        }
    }

    fn row(&mut self, key: &[u8]) -> &mut Prefix {
        loop {
            let first = prefix::folders(key, 1);
            let name = match self.folded.contains(first) {
                true => first,
                false => prefix::of(key),
            };
            if self.prefixes.contains_key(name) || self.is_full {
                return self.prefixes.get_mut(name).unwrap_or(&mut self.other);
            }
            if self.prefixes.len() < PREFIXES_MAX {
                return self.prefixes.entry(name.to_vec()).or_default();
            }
            self.fold();
        }
    }

    fn fold(&mut self) {
        let mut counts = BTreeMap::<&[u8], usize>::new();
        for name in self.prefixes.keys() {
            *counts.entry(prefix::folders(name, 1)).or_default() += 1;
        }
        let most = counts.into_iter().max_by_key(|(_, count)| *count);
        let Some((first, 2..)) = most else {
            self.is_full = true;
            return;
        };
        let (first, mut sum) = (first.to_vec(), Prefix::default());
        let is_below = |name: &Vec<u8>, _: &mut Prefix| name.starts_with(&first);
        for (_, row) in self.prefixes.extract_if(.., is_below) {
            sum.keys += row.keys;
            sum.live_bytes += row.live_bytes;
            sum.history_bytes += row.history_bytes;
        }
        self.prefixes.insert(first.clone(), sum);
        self.folded.insert(first);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_stay_exact_with_more_prefixes_than_rows() {
        let mut scan = Scan::default();
        for id in 10_000..40_000 {
            scan.add(format!("/sessions/{id}/a").as_bytes(), 3, true);
            scan.add(format!("/sessions/{id}/a").as_bytes(), 0, false);
            scan.add(b"/app/hot/k", 0, false);
        }
        scan.add(b"/app/big/k", 9_999_990, true);
        for id in 10_000..13_000 {
            scan.add(format!("{id}/k").as_bytes(), 0, true);
        }
        let space = scan.finish(7, true);
        let rows = space.prefixes.iter().take(3);
        let rows = rows.map(|row| (&*row.prefix, row.keys, row.live_bytes, row.history_bytes));
        let other = 3000 - (PREFIXES_MAX as u64 - 2);
        let expected = [
            ("/app/", 1, 10_000_000, 300_000),
            ("/sessions/", 30_000, 600_000, 510_000),
            (OTHER, other, other * 7, 0),
        ];
        assert_eq!(rows.collect::<Vec<_>>(), expected);
        assert_eq!(space.largest_keys[0].key, "/app/big/k");
        let most = &space.most_revisions[0];
        assert_eq!((&*most.key, most.amount), ("/app/hot/k", 30_000));
    }
}
