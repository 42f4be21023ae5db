//! A table of bounded size that keeps the most frequent names, and a few with the most bytes or time.
//!
//! It grows to twice its size, and then drops half of its rows. A count is therefore a lower
//! bound, and exact for a name that was never dropped.

use std::collections::HashMap;
use std::ops::AddAssign;

/// A longer key is cut, so that clients cannot choose the size of a table.
const KEY_BYTES_MAX: usize = 256;

/// One in this many rows is kept for its bytes, and as many for their time.
const HEAVY_SHARE: usize = 8;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sum {
    pub count: u64,
    pub bytes: u64,
    pub micros: u64,
}

#[derive(Debug)]
pub(crate) struct Tally {
    rows: HashMap<Box<[u8]>, Sum>,
    rows_kept: usize,
    /// The sum of the dropped rows.
    pub dropped: Sum,
}

impl AddAssign for Sum {
    fn add_assign(&mut self, other: Sum) {
        self.count += other.count;
        self.bytes += other.bytes;
        self.micros += other.micros;
    }
}

impl Tally {
    pub(crate) fn new(rows_kept: usize) -> Self {
        Self { rows: HashMap::new(), rows_kept, dropped: Sum::default() }
    }

    pub(crate) fn add(&mut self, name: &[u8], sum: Sum) {
        if let Some(row) = self.rows.get_mut(name) {
            return *row += sum;
        }
        if self.rows.len() >= 2 * self.rows_kept {
            self.trim();
        }
        self.rows.insert(name.into(), sum);
    }

    pub(crate) fn trim(&mut self) {
        if self.rows.len() > self.rows_kept {
            let mut rows: Vec<_> = self.rows.drain().collect();
            let heavy = self.rows_kept / HEAVY_SHARE;
            move_largest_first(&mut rows, heavy, |sum| sum.bytes);
            move_largest_first(&mut rows[heavy..], heavy, |sum| sum.micros);
            move_largest_first(&mut rows[2 * heavy..], self.rows_kept - 2 * heavy, |sum| sum.count);
            for (_, sum) in rows.drain(self.rows_kept..) {
                self.dropped += sum;
            }
            self.rows.extend(rows);
        }
    }

    /// In no particular order.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (&[u8], Sum)> {
        self.rows.iter().map(|(name, sum)| (&**name, *sum))
    }
}

/// There must be more than `count` rows. Of equal ones, the more frequent comes first.
fn move_largest_first(rows: &mut [(Box<[u8]>, Sum)], count: usize, amount: fn(&Sum) -> u64) {
    rows.select_nth_unstable_by(count, |(a_name, a), (b_name, b)| {
        (amount(b), b.count, a_name).cmp(&(amount(a), a.count, b_name))
    });
}

/// The part of a key that a table keeps.
pub(crate) fn cut(key: &[u8]) -> &[u8] {
    &key[..key.len().min(KEY_BYTES_MAX)]
}
