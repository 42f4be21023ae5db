use std::sync::atomic::{AtomicBool, Ordering};

use super::*;
use crate::testing::Fixture;

fn schedule(store: &mut Fixture, revision: i64) {
    let scheduled = store.mvcc_writer.compact(&mut store.writer, revision);
    scheduled.unwrap();
}

fn step(store: &mut Fixture) -> CompactStep {
    let step = store.mvcc_writer.compact_step(&mut store.writer, 5);
    step.unwrap()
}

/// Returns a store, and revisions at which to compact it.
fn history() -> (Fixture, [i64; 4]) {
    let mut store = Fixture::new();
    let revisions = [300, 3, 3, 3].map(|puts| {
        for number in 0..puts {
            store.put(&format!("k{}", number % 7), "v");
        }
        store.delete("k1", "");
        store.put("last", "v")
    });
    (store, revisions)
}

#[test]
fn a_later_compaction_does_nothing_while_a_thread_hashes_an_earlier_one() {
    let (mut store, revisions) = history();
    let records = store.records();
    schedule(&mut store, revisions[0]);
    schedule(&mut store, revisions[1]);
    let taken = store.mvcc.compactions.lock().take_hashing().unwrap();
    for _ in 0..1000 {
        assert!(!store.mvcc.compaction_hash_step(100).unwrap());
        assert_eq!(step(&mut store), CompactStep::Hashing);
    }
    assert_eq!(store.records(), records);
    let stage = Stage::Hashing(taken);
    store.mvcc.compactions.lock().put_back(stage);
    assert_eq!(store.finish_compaction().0.revision, revisions[0]);
    assert_eq!(store.finish_compaction().0.revision, revisions[1]);
    assert_eq!(step(&mut store), CompactStep::Idle);
}

#[test]
fn compactions_that_several_threads_hash_have_the_order_and_the_hashes_of_one_thread() {
    let (mut expected, revisions) = history();
    let hashes = revisions.map(|revision| expected.compact(revision));
    let (mut store, _) = history();
    for revision in revisions {
        schedule(&mut store, revision);
    }
    let mvcc = store.mvcc.clone();
    let is_done = AtomicBool::new(false);
    let mut finished = Vec::new();
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    while mvcc.compaction_hash_step(2).unwrap() {}
                    std::thread::yield_now();
                }
            });
        }
        while mvcc.is_compacting() {
            match step(&mut store) {
                CompactStep::Finished { hash, .. } => finished.push(hash),
                CompactStep::Hashing => std::thread::yield_now(),
                _ => {}
            }
        }
        is_done.store(true, Ordering::Relaxed);
    });
    assert_eq!(finished, hashes);
    assert_eq!(store.records(), expected.records());
}

#[test]
fn the_next_compaction_deletes_the_records_that_the_index_does_not_name() {
    for has_keys in [true, false] {
        let (mut store, revisions) = history();
        let (mut expected, _) = history();
        for store in [&mut store, &mut expected] {
            store.compact(revisions[0]);
            if !has_keys {
                store.delete("a", "z");
            }
        }
        store.forge("k1", 3);
        store.forge("never", 4);
        let last = store.mvcc.revision();
        schedule(&mut store, last);
        assert_eq!(store.finish_compaction(), (expected.compact(last), 2));
        assert_eq!(store.records(), expected.records());
    }
}

#[test]
fn a_compaction_keeps_a_live_record_whose_key_is_damaged() {
    let mut store = Fixture::new();
    let revision = store.put("key", "v");
    store.compact(revision);
    let record = store.forge("kex", revision);
    let last = store.put("other", "v");
    schedule(&mut store, last);
    assert_eq!(store.finish_compaction().1, 0);
    assert!(store.records().contains(&record));
}

#[test]
fn a_compaction_at_revision_0_is_resumed_and_does_not_replace_the_current_hash() {
    let mut store = Fixture::new();
    let revision = store.put("a", "1");
    let (before, _) = store.mvcc.hash_by_revision(0).unwrap();
    schedule(&mut store, 0);
    let mut store = store.reopen();
    assert_eq!(store.mvcc.compact_revision(), 0);
    store.finish_compaction();

    let mut uninterrupted = Fixture::new();
    uninterrupted.put("a", "1");
    uninterrupted.compact(0);
    for store in [store, uninterrupted] {
        let (after, _) = store.mvcc.hash_by_revision(0).unwrap();
        assert_eq!((after.hash, after.revision), (before.hash, revision));
    }
}

#[test]
fn the_hash_of_a_store_without_keys_does_not_change_during_a_compaction() {
    let mut store = Fixture::new();
    for _ in 0..30 {
        store.put("k", "v");
    }
    let revision = store.mvcc.revision();
    store.delete("k", "");
    schedule(&mut store, revision);
    let (first, _) = store.mvcc.hash_by_revision(0).unwrap();
    assert!(!first.is_comparable());
    while store.mvcc.is_compacting() {
        store.mvcc.compaction_hash_step(5).unwrap();
        step(&mut store);
        assert_eq!(store.mvcc.hash_by_revision(0).unwrap().0, first);
    }
}

/// The two hashes are those of etcd 3.7.3.
#[test]
fn a_compaction_at_the_deletion_of_the_last_key_has_the_hash_of_etcd() {
    let mut store = Fixture::new();
    let revision = store.put("k", "v");
    assert!(store.compact(revision).is_comparable());
    store.delete("k", "");
    let (before, _) = store.mvcc.hash_by_revision(revision + 1).unwrap();
    let stored = store.compact(revision + 1);
    assert_eq!((before.hash, stored.hash), (1_405_952_939, 2_962_135_447));
    assert!(!before.is_comparable() && !stored.is_comparable());
}
