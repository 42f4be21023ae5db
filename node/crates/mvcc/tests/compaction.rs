//! Tests that each step of a compaction is small, regardless of how much there is to compact.
#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::path::Path;
use std::sync::Arc;

use backend::{Backend, Committer, Options, Writer};
use mvcc::{
    COMPACT_STEP_RECORDS, CompactStep, CompactWork, Mvcc, MvccWriter, RangeOptions, ReadView,
};
use testplatform::MemDisk;

/// Entries of a leaf of the index: a step may visit this many beyond its limit.
const LEAF: usize = 96;

struct Store {
    writer: Writer,
    _committer: Committer,
    mvcc: Arc<Mvcc>,
    mvcc_writer: MvccWriter,
}

fn open() -> Store {
    let options = Options { pending_bytes_max: usize::MAX, ..Options::default() };
    let (backend, mut writer, committer) =
        Backend::open(Arc::new(MemDisk::new()), Path::new("db"), options).unwrap();
    let (mvcc, mvcc_writer, _) = Mvcc::open(backend, &mut writer).unwrap();
    Store { writer, _committer: committer, mvcc, mvcc_writer }
}

impl Store {
    /// Puts each key once, `at_once` keys per transaction.
    fn put(&mut self, keys: usize, at_once: usize) {
        let mut left = 0..keys;
        while !left.is_empty() {
            let mut txn = self.mvcc_writer.txn(&mut self.writer);
            for key in left.by_ref().take(at_once) {
                let key = format!("{key:08}").into();
                txn.put(key, "v".into(), 0).unwrap();
            }
            txn.end().unwrap();
            self.writer.end_local();
        }
    }

    fn delete_all(&mut self) -> usize {
        let mut txn = self.mvcc_writer.txn(&mut self.writer);
        let deleted = txn.delete_range(b"0", b"\0").unwrap().len();
        txn.end().unwrap();
        self.writer.end_local();
        deleted
    }

    /// Compacts to the current revision and returns the result of each step.
    fn compact(&mut self, keep_going: &mut dyn FnMut() -> bool) -> Vec<CompactWork> {
        let revision = self.mvcc.revision();
        self.mvcc_writer.compact(&mut self.writer, revision).unwrap();
        while self.mvcc.compaction_hash_step(10_000).unwrap() {}
        let mut steps = Vec::new();
        loop {
            let work = self
                .mvcc_writer
                .compact_step_while(&mut self.writer, COMPACT_STEP_RECORDS.size(), keep_going)
                .unwrap();
            self.writer.end_local();
            steps.push(work);
            if work.step != CompactStep::More {
                assert!(matches!(work.step, CompactStep::Finished { .. }), "{work:?}");
                return steps;
            }
        }
    }
}

fn removed(steps: &[CompactWork]) -> usize {
    let counted = steps.iter().map(|work| work.deleted).sum();
    let CompactStep::Finished { removed, .. } = steps.last().unwrap().step else {
        panic!("the compaction has not finished: {steps:?}");
    };
    assert_eq!(removed, counted);
    removed
}

#[test]
fn a_step_visits_few_keys_whether_it_removes_none_or_all() {
    const KEYS: usize = 120_000;
    let visited_max = 8 * COMPACT_STEP_RECORDS.size() + LEAF;
    let check = |steps: &[CompactWork]| {
        for work in steps {
            assert!(work.keys_visited <= visited_max, "{work:?}");
            assert!(work.deleted <= COMPACT_STEP_RECORDS.size(), "{work:?}");
        }
    };
    let mut store = open();
    store.put(KEYS, 100);
    // No record is removed.
    let steps = store.compact(&mut || true);
    check(&steps);
    assert_eq!(removed(&steps), 0);
    assert_eq!(steps.iter().map(|work| work.keys_visited).sum::<usize>(), KEYS);
    assert!(steps.len() >= KEYS / visited_max, "{} steps", steps.len());
    // Each key keeps its last record and loses the one before.
    store.put(KEYS, 100);
    let steps = store.compact(&mut || true);
    check(&steps);
    assert_eq!(removed(&steps), KEYS);
    assert!(steps.len() >= KEYS / COMPACT_STEP_RECORDS.size());
    // No key stays: both its put and its tombstone are removed.
    assert_eq!(store.delete_all(), KEYS);
    store.put(1, 1);
    let steps = store.compact(&mut || true);
    check(&steps);
    assert_eq!(removed(&steps), 2 * KEYS);
    assert_eq!(store.mvcc.keys(), 1);
}

#[test]
fn a_step_without_time_left_still_makes_progress() {
    let mut store = open();
    store.put(3000, 100);
    store.put(3000, 100);
    let steps = store.compact(&mut || false);
    assert_eq!(removed(&steps), 3000);
    for work in &steps {
        assert!(work.deleted <= 32, "{work:?}");
        assert!(work.keys_visited <= LEAF, "{work:?}");
        assert!(work.keys_visited + work.deleted > 0 || work.step != CompactStep::More);
    }
}

#[test]
fn the_records_of_a_key_with_many_revisions_are_deleted_in_steps() {
    let mut store = open();
    for _ in 0..20_000 {
        store.put(1, 1);
    }
    let steps = store.compact(&mut || true);
    assert_eq!(removed(&steps), 19_999);
    assert!(steps.iter().all(|work| work.deleted <= COMPACT_STEP_RECORDS.size()));
}

#[test]
fn records_are_deleted_in_the_order_of_the_file() {
    let mut store = open();
    for number in (0..3000).chain(0..3000) {
        let mut txn = store.mvcc_writer.txn(&mut store.writer);
        let key = format!("{:08}", number * 7919 % 3000).into();
        txn.put(key, "v".into(), 0).unwrap();
        txn.end().unwrap();
    }
    let writer = &mut store.writer;
    let mvcc_writer = &mut store.mvcc_writer;
    mvcc_writer.compact(writer, 6001).unwrap();
    while store.mvcc.compaction_hash_step(10_000).unwrap() {}
    let mut deleted = 0;
    while deleted < 3000 {
        let work = mvcc_writer.compact_step_while(writer, 500, &mut || true);
        deleted += work.unwrap().deleted as i64;
        let is_gone = |main: &i64| {
            let key = mvcc::Revision::new(*main, 0).to_bytes();
            writer.get(backend::Bucket::Key, &key).unwrap().is_none()
        };
        assert!((2..6002).filter(is_gone).eq(2..2 + deleted), "{deleted}");
    }
}

/// Deletes a range and counts it at earlier revisions: the time must grow with the number of keys,
/// not with its square.
#[test]
fn deleting_and_counting_a_range_takes_linear_time() {
    let took = |keys: usize| {
        let mut store = open();
        store.put(keys, 1000);
        let before = store.mvcc.revision();
        let began = std::time::Instant::now();
        assert_eq!(store.delete_all(), keys);
        for back in 0..10 {
            let options = RangeOptions {
                key: b"0",
                end: b"\0",
                revision: before - back,
                count_only: true,
                ..RangeOptions::default()
            };
            let count = store.mvcc.range(&options).unwrap().count as usize;
            assert_eq!(count, keys - 1000 * back as usize);
        }
        began.elapsed()
    };
    // The better of two runs, because other processes use the machine too.
    let best = |keys| (0..2).map(|_| took(keys)).min().unwrap();
    let few = best(10_000);
    let many = best(80_000);
    // Eight times as many keys; quadratic time would be a factor of 64.
    assert!(many < few * 24, "{few:?} for 10000, {many:?} for 80000");
}
