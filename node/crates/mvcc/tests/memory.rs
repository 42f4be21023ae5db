//! Measures the memory of the index, including the headers, minimum chunk size and rounding of the
//! allocator. This binary must contain no other test, because the allocator counts for the whole
//! process.
#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::path::Path;
use std::sync::Arc;

use backend::{Backend, Committer, Options, Writer};
use mvcc::{Mvcc, MvccWriter};
use platform::RealDisk;

/// Keys inserted before the measurement: they fill structures of fixed size.
const BEFORE: usize = 10_000;
/// Keys that are measured.
const KEYS: usize = 24_000;
/// Older revisions of each of them.
const FURTHER: usize = 4;

/// Bytes in use on the heap.
#[expect(unsafe_code, reason = "mallinfo2 is a function of glibc's allocator")]
fn in_use() -> usize {
    // SAFETY: mallinfo2 takes nothing and only reads the allocator's counters, under its locks.
    let info = unsafe { libc::mallinfo2() };
    info.uordblks + info.hblkhd
}

struct Store {
    backend: Backend,
    writer: Writer,
    committer: Committer,
    mvcc: Option<(Arc<Mvcc>, MvccWriter)>,
}

fn open(dir: &Path) -> Store {
    let options = Options { pending_bytes_max: usize::MAX, ..Options::default() };
    let (backend, writer, committer) =
        Backend::open(Arc::new(RealDisk), &dir.join("db"), options).unwrap();
    Store { backend, writer, committer, mvcc: None }
}

impl Store {
    fn put(&mut self, keys: impl Iterator<Item = String>) {
        let (_, mvcc_writer) = self.mvcc.get_or_insert_with(|| {
            let (mvcc, mvcc_writer, _) =
                Mvcc::open(self.backend.clone(), &mut self.writer).unwrap();
            (mvcc, mvcc_writer)
        });
        let mut keys = keys.peekable();
        while keys.peek().is_some() {
            let mut txn = mvcc_writer.txn(&mut self.writer);
            for key in keys.by_ref().take(1000) {
                txn.put(key.into(), "v".into(), 0).unwrap();
            }
            txn.end().unwrap();
            self.writer.end_local();
        }
        self.committer.commit().unwrap();
    }

    /// Drops the store and returns how many heap bytes that frees: those of the index alone.
    fn measure_and_drop(&mut self) -> isize {
        let before = in_use();
        drop(self.mvcc.take());
        before.cast_signed() - in_use().cast_signed()
    }
}

/// At most 100 bytes per key in addition to the key itself, and 24 for each older revision, in any
/// insertion order.
#[test]
fn a_key_takes_at_most_100_extra_bytes_and_an_older_revision_24() {
    let dir = tempfile::tempdir().unwrap();
    let mut over = Vec::new();
    for scattered in [false, true] {
        for key_len in [8usize, 16, 40] {
            let place = dir.path().join(format!("{scattered}{key_len}"));
            std::fs::create_dir(&place).unwrap();
            let mut store = open(&place);
            let number = |at: usize| {
                if scattered {
                    // The factors have no common divisor, so every number comes exactly once.
                    at * 7919 % (BEFORE + KEYS)
                } else {
                    at
                }
            };
            let keys =
                |of: std::ops::Range<usize>| of.map(move |at| format!("{:0key_len$}", number(at)));
            store.put(keys(0..BEFORE));
            let fixed = store.measure_and_drop();
            store.put(std::iter::empty());
            // Restored from the records: without the log of changes.
            let restored = store.measure_and_drop();
            for further in 0..=FURTHER {
                store.put(keys(BEFORE..BEFORE + KEYS));
                let base = if further == 0 { fixed } else { restored };
                let per_key =
                    (store.measure_and_drop() - base) as f64 / KEYS as f64 - key_len as f64;
                let budget = (100 + 24 * further) as f64;
                println!(
                    "scattered {scattered}, key of {key_len}: {per_key:.1} extra bytes with {further} older revisions, budget {budget}"
                );
                // Less than a third of the budget would mean that the measurement is wrong.
                if !(budget / 3.0..=budget).contains(&per_key) {
                    over.push((scattered, key_len, further, per_key, budget));
                }
            }
        }
    }
    assert!(over.is_empty(), "{over:?}");
}
