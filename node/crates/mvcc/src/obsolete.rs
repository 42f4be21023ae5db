//! The records that a compaction has yet to delete, sorted by revision.
//!
//! The index finds them in the order of their keys, which is random in the file: each deletion would
//! rewrite a leaf of its own. In the order of revisions, a commit rewrites few leaves.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use crate::index::sub_of;
use crate::{RecordKey, Revision};

/// Main revisions that differ only in this many bits share a heap, so that each heap stays small.
const GROUP_BITS: u32 = 10;

/// Heaps grow by this many different factors. If all doubled, those that fill at the same rate would be
/// copied in the same step of a compaction.
const GROWTH_FACTORS: usize = 251;

/// A priority queue with eight bytes per record.
#[derive(Debug, Default)]
pub(crate) struct Obsolete {
    /// No heap is empty. From the high bits down: rest of the main revision, sub-revision, tombstone.
    groups: BTreeMap<i64, BinaryHeap<Reverse<u64>>>,
}

impl Obsolete {
    pub(crate) fn push(&mut self, record: RecordKey) {
        let main = record.revision.main;
        let sub = u64::from(sub_of(record.revision));
        let rest = main as u64 % (1 << GROUP_BITS);
        let group = self.groups.entry(main >> GROUP_BITS).or_default();
        if group.len() == group.capacity() {
            let extra = group.len() * ((main >> GROUP_BITS) as usize % GROWTH_FACTORS);
            group.reserve_exact(4 + (group.len() + extra / GROWTH_FACTORS) / 2);
        }
        group.push(Reverse(rest << 33 | sub << 1 | u64::from(record.tombstone)));
    }

    /// Removes the oldest record.
    pub(crate) fn pop(&mut self) -> Option<RecordKey> {
        let mut group = self.groups.first_entry()?;
        let Reverse(packed) = group.get_mut().pop()?;
        let main = *group.key() << GROUP_BITS | (packed >> 33) as i64;
        if group.get().is_empty() {
            group.remove();
        }
        Some(RecordKey {
            revision: Revision::new(main, ((packed >> 1) as u32).into()),
            tombstone: packed & 1 == 1,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_leave_in_the_order_of_the_file() {
        let mut obsolete = Obsolete::default();
        let mut expected = Vec::new();
        for main in [i64::MAX, 1024, 1, 1 << 40, 1023, 1025] {
            for sub in [u32::MAX.into(), 0, 7] {
                let record = RecordKey {
                    revision: Revision::new(main, sub),
                    tombstone: (main ^ sub) % 2 == 0,
                };
                obsolete.push(record);
                expected.push(record);
            }
        }
        expected.sort_by_key(|record| record.to_bytes().to_vec());
        let found: Vec<_> = std::iter::from_fn(|| obsolete.pop()).collect();
        assert_eq!(found, expected);
        assert!(obsolete.is_empty());
    }

    #[test]
    fn heaps_that_fill_at_the_same_rate_grow_at_different_times() {
        let mut obsolete = Obsolete::default();
        let groups = 200;
        let rounds = 5000;
        let mut copied_max = 0;
        for sub in 0..rounds {
            let heaps = obsolete.groups.values();
            let full = heaps.filter(|heap| heap.len() == heap.capacity());
            copied_max = copied_max.max(full.map(BinaryHeap::len).sum());
            for group in 0..groups {
                obsolete.push(RecordKey {
                    revision: Revision::new(1 + (group << GROUP_BITS), sub),
                    tombstone: false,
                });
            }
        }
        assert!(copied_max < (groups * rounds / 50) as usize, "{copied_max}");
    }
}
