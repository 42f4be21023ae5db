//! Sums the records of a database by prefix.
//!
//! If there are too many prefixes, the first folder that has most of them becomes one prefix, and the
//! sums stay exact. If no folder has many, the smaller half of the prefixes moves to [`OTHER`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::report::{Key, Prefix, Space};
use crate::tally::{Sum, Tally, cut};
use crate::{KEYS_LISTED, OTHER, prefix};

/// Kubernetes with many operators has several hundred resource types.
const PREFIXES_MAX: usize = 1000;

/// A folder with fewer prefixes is not the reason for a full table.
const FOLDED_PREFIXES_MIN: usize = 100;

/// Keys whose revisions are counted at a time.
const KEYS_COUNTED: usize = 10_000;

/// A scan in progress.
#[derive(Debug)]
pub struct Scan {
    prefixes: BTreeMap<Vec<u8>, Prefix>,
    /// First folders that count as one prefix.
    folded: BTreeSet<Vec<u8>>,
    other: Prefix,
    largest: BTreeSet<(u64, Vec<u8>)>,
    revisions: Tally,
}

impl Default for Scan {
    fn default() -> Self {
        Self {
            prefixes: BTreeMap::new(),
            folded: BTreeSet::new(),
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
            let one = Sum { count: 1, ..Sum::default() };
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
        let mut prefixes: Vec<_> =
            rows.map(|(name, row)| named(prefix::name(&name), row)).collect();
        if self.other.bytes() > 0 {
            prefixes.push(named(OTHER.to_owned(), self.other));
        }
        prefixes.sort_by_key(|row| Reverse(row.bytes()));
        let mut revised: Vec<_> = self.revisions.rows().collect();
        revised.sort_unstable_by_key(|(key, sum)| (Reverse(sum.count), *key));
        let key = |key: &[u8], amount| Key { key: readable::escape(key), amount };
        let largest = self.largest.iter();
        let revised = revised.iter().take(KEYS_LISTED);
        Space {
            revision,
            prefixes,
            largest_keys: largest.rev().map(|(bytes, name)| key(name, *bytes)).collect(),
            most_revisions: revised.map(|(name, sum)| key(name, sum.count)).collect(),
            has_history,
            age_seconds: 0,
        }
    }

    fn row(&mut self, key: &[u8]) -> &mut Prefix {
        loop {
            let first = prefix::folders(key, 1);
            let name = if self.folded.contains(first) { first } else { prefix::of(key) };
            if self.prefixes.contains_key(name) {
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
        counts.remove(prefix::KUBERNETES.as_bytes());
        let most = counts.into_iter().max_by_key(|(_, count)| *count);
        let Some((first, FOLDED_PREFIXES_MIN..)) = most else {
            return self.drop_smaller_half();
        };
        let first = first.to_vec();
        let mut sum = Prefix::default();
        let is_below = |name: &Vec<u8>, _: &mut Prefix| name.starts_with(&first);
        for (_, row) in self.prefixes.extract_if(.., is_below) {
            add_row(&mut sum, &row);
        }
        self.prefixes.insert(first.clone(), sum);
        self.folded.insert(first);
    }

    fn drop_smaller_half(&mut self) {
        let mut rows = Vec::from_iter(std::mem::take(&mut self.prefixes));
        rows.sort_by_key(|(_, row)| Reverse(row.bytes()));
        for (name, row) in rows.drain(rows.len() / 2..) {
            add_row(&mut self.other, &row);
            self.folded.remove(&name);
        }
        self.prefixes.extend(rows);
    }
}

fn add_row(sum: &mut Prefix, row: &Prefix) {
    sum.keys += row.keys;
    sum.live_bytes += row.live_bytes;
    sum.history_bytes += row.history_bytes;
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
        for id in 10_000..13_000 {
            scan.add(format!("{id}/k").as_bytes(), 0, true);
        }
        scan.add(b"/app/big/k", 9_999_990, true);
        let space = scan.finish(7, true);
        let rows = space.prefixes.iter().take(3);
        let rows = rows.map(|row| (&*row.prefix, row.keys, row.live_bytes, row.history_bytes));
        let expected = [
            ("/app/big/", 1, 10_000_000, 0),
            ("/sessions/", 30_000, 600_000, 510_000),
            ("/app/hot/", 0, 0, 300_000),
        ];
        assert_eq!(rows.collect::<Vec<_>>(), expected);
        let keys: u64 = space.prefixes.iter().map(|row| row.keys).sum();
        assert!(keys == 33_001 && space.prefixes.len() <= PREFIXES_MAX + 1);
        assert_eq!(space.largest_keys[0].key, "/app/big/k");
        let most = &space.most_revisions[0];
        assert_eq!((&*most.key, most.amount), ("/app/hot/k", 30_000));
    }
}
