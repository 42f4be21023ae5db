use std::path::Path;

use platform::{Disk as _, OpenMode};
use testkit::Rng;

use super::*;
use crate::indexed::FINISHED_COMPACT;
use crate::testing::Fixture;
use crate::{Arriving, IndexPart, RecordKey};

const LINEAGE: u64 = 7;

fn store() -> Fixture {
    let store = Fixture::new();
    let file = store.disk.open(Path::new("lineage"), OpenMode::Create);
    store.writer.backend().begin_lineage(LINEAGE, file.unwrap());
    store
}

/// Puts and deletes keys, some with leases.
fn change(store: &mut Fixture, rng: &mut Rng, txns: u64) {
    for _ in 0..txns {
        let mut txn = store.mvcc_writer.txn(&mut store.writer);
        for _ in 0..=rng.below(3) {
            let number = rng.below(3000);
            let key = format!("{number}/{}", "k".repeat(number as usize % 90));
            match rng.below(4) {
                0 => drop(txn.delete_range(key.as_bytes(), &[]).unwrap()),
                lease => drop(txn.put(key.into(), "v".into(), lease as i64 - 2).unwrap()),
            }
        }
        txn.end();
    }
}

/// A file during whose writes the store changes.
struct Busy<'a>(Vec<u8>, &'a mut Fixture, &'a mut Rng);

impl Write for Busy<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        change(self.1, self.2, 40);
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn written(store: &Fixture) -> Vec<u8> {
    let mut file = Vec::new();
    store.mvcc.write_cache(LINEAGE, &mut file).unwrap();
    file
}

fn load(store: &Fixture, mut file: &[u8]) -> Result<Indexed, CacheError> {
    Ok(Indexed::from_cache(store.writer.backend(), LINEAGE, &mut file)?.0)
}

#[test]
fn a_cache_written_during_changes_gives_the_index_of_the_records() {
    for seed in testplatform::seeds(0..12) {
        let mut store = store();
        let mut rng = Rng::new(seed);
        change(&mut store, &mut rng, 3000);
        if seed % 2 == 0 {
            store.compact(500);
        }
        let mvcc = store.mvcc.clone();
        let mut busy = Busy(Vec::new(), &mut store, &mut rng);
        let revision = mvcc.write_cache(LINEAGE, &mut busy).unwrap().revision;
        let file = busy.0;
        for compaction in [None, Some(1000), Some(revision)] {
            change(&mut store, &mut rng, 200);
            compaction.map(|revision| store.compact(revision));
            let indexed = load(&store, &file).unwrap();
            indexed.state.index.check();
            assert!(!indexed.differs_from_records().unwrap(), "seed {seed}");
        }
        store.compact(revision + 1);
        let refused = load(&store, &file).unwrap_err();
        assert!(matches!(refused, CacheError::Compacted(_)), "{refused}");
    }
}

#[test]
fn a_compaction_that_a_kill_has_interrupted_ends_with_the_same_records() {
    let mut store = store();
    let mut rng = Rng::new(1);
    change(&mut store, &mut rng, 3000);
    let file = written(&store);
    store.mvcc_writer.compact(&mut store.writer, 2000).unwrap();
    while store.mvcc.compaction_hash_step(100).unwrap() {}
    let step = store.mvcc_writer.compact_step(&mut store.writer, 300);
    assert_eq!(step.unwrap(), crate::CompactStep::More);
    let refused = store.mvcc.write_cache(LINEAGE, &mut Vec::new());
    assert!(matches!(refused, Err(CacheError::Changing)));
    store.commit();

    let indexed = load(&store, &file).unwrap();
    let (mvcc, mut writer, _) = Mvcc::open_indexed(indexed, &mut store.writer).unwrap();
    while mvcc.compaction_hash_step(100).unwrap() {}
    while mvcc.is_compacting() {
        writer.compact_step(&mut store.writer, 300).unwrap();
    }
    store.commit();
    let mut expected = self::store();
    change(&mut expected, &mut Rng::new(1), 3000);
    expected.compact(2000);
    assert_eq!(written(&expected), {
        let mut file = Vec::new();
        mvcc.write_cache(LINEAGE, &mut file).unwrap();
        file
    });
    let read = load(&store, &written(&expected)).unwrap();
    assert!(!read.differs_from_records().unwrap());
}

/// The same cache in the first format.
fn in_old_format(file: &[u8]) -> Vec<u8> {
    let mut file = file;
    let mut block = Vec::new();
    let mut old = Vec::new();
    let mut sums = [0, 0];
    loop {
        let has_more = read_block(&mut file, &mut sums[0], &mut block).unwrap();
        if old.is_empty() {
            block[..8].copy_from_slice(b"qindex01");
        }
        write_block(&mut old, &mut sums[1], &block).unwrap();
        if !has_more {
            return old;
        }
    }
}

/// Each state is that of a correct store, plus records that the compaction at 1000 has left behind.
#[test]
fn an_old_cache_shows_the_stale_records_in_every_state_of_the_compactions() {
    for state in [
        "scheduled",
        "interrupted",
        "finished",
        "rewritten",
        "mark went backwards",
        "passed",
        "being passed",
    ] {
        let mut store = store();
        let mut rng = Rng::new(1);
        change(&mut store, &mut rng, 3000);
        let mut file = written(&store);
        let all = store.records();
        let value = |record: &RecordKey| store.writer.get(Bucket::Key, &record.to_bytes());
        let values: Vec<_> = all.iter().map(|record| value(record).unwrap()).collect();
        store.compact(1000);
        let left = store.records();
        let removed = all.iter().zip(values);
        let removed = removed.filter(|(record, _)| left.binary_search(record).is_err());
        let stale: Vec<_> = removed.step_by(3).collect();
        assert!(stale.len() > 50);

        store.mvcc_writer.compact(&mut store.writer, 2000).unwrap();
        if state == "interrupted" {
            while store.mvcc.compaction_hash_step(100).unwrap() {}
            while store.records().len() == left.len() {
                let step = store.mvcc_writer.compact_step(&mut store.writer, 100);
                assert_eq!(step.unwrap(), crate::CompactStep::More);
            }
        } else if state != "scheduled" {
            store.finish_compaction();
        }
        if matches!(state, "rewritten" | "mark went backwards") {
            file = written(&store);
        }
        if state == "mark went backwards" {
            let mark = crate::compaction::meta_value(1500);
            store.writer.put(Bucket::Meta, FINISHED_COMPACT, mark);
        }
        change(&mut store, &mut rng, 500);
        let last = store.mvcc.revision();
        if state == "passed" {
            store.compact(last);
        } else if state == "being passed" {
            store.mvcc_writer.compact(&mut store.writer, last).unwrap();
        }

        let read_bytes = AtomicU64::new(0);
        let compare = |store: &Fixture, mut file: &[u8]| {
            compare_old_cache(&store.writer.view(), LINEAGE, &mut file, &read_bytes).unwrap()
        };
        assert_eq!(compare(&store, &file), None);
        let file = in_old_format(&file);
        let sound = compare(&store, &file).unwrap();
        assert_eq!(sound.stale, [], "{state}");
        assert_eq!(sound.contradictions > 0, state == "passed", "{state}");
        for (record, value) in &stale {
            let value = value.clone().unwrap();
            store.writer.put(Bucket::Key, &record.to_bytes(), value);
        }
        let expected: Vec<_> = stale.iter().map(|(record, _)| **record).collect();
        assert_eq!(compare(&store, &file).unwrap().stale, expected, "{state}");
        if let Ok(indexed) = load(&store, &file) {
            assert_eq!(indexed.compare(&read_bytes).unwrap().stale, expected, "{state}");
            assert!(indexed.differs_from_records().unwrap(), "{state}");
        } else {
            assert!(state.contains("passed") || state.contains("backwards"));
        }
    }
}

#[test]
fn a_cache_of_another_or_a_later_database_is_refused() {
    let mut later = store();
    let mut earlier = store();
    change(&mut later, &mut Rng::new(1), 50);
    change(&mut earlier, &mut Rng::new(1), 40);
    let file = written(&later);
    assert!(matches!(load(&earlier, &file), Err(CacheError::Newer)));
    let other = Indexed::from_cache(later.writer.backend(), LINEAGE + 1, &mut &file[..]);
    assert!(matches!(other, Err(CacheError::OtherDatabase)));
}

#[test]
fn a_damaged_cache_is_refused_and_a_forged_one_causes_no_panic() {
    let mut store = store();
    change(&mut store, &mut Rng::new(1), 15);
    let file = written(&store);
    for at in 0..file.len() {
        assert!(load(&store, &file[..at]).is_err(), "{at} bytes");
        let mut flipped = file.clone();
        flipped[at] ^= 1 << (at % 8);
        assert!(load(&store, &flipped).is_err(), "byte {at}");
    }
    let header = &file[8..40];
    let block = &file[48..file.len() - 8];
    let mut rng = Rng::new(2);
    for _ in 0..5000 {
        let mut block = block.to_vec();
        let mut forged = Vec::new();
        let mut sum = 0;
        let at = rng.below(block.len() as u64) as usize;
        block[at] = rng.next_u64() as u8;
        for block in [header, &block, &[]] {
            write_block(&mut forged, &mut sum, block).unwrap();
        }
        let _ = load(&store, &forged).map(|indexed| indexed.state.index.check());
    }
}

#[test]
fn parts_give_the_same_index_as_one_scan() {
    let mut store = store();
    let mut rng = Rng::new(1);
    change(&mut store, &mut rng, 9000);
    store.compact(2000);
    store.commit();
    let view = store.writer.view();
    for count in [2, 3, 16] {
        let keys = view.split_keys(Bucket::Key, count).unwrap();
        assert_eq!(keys.len(), count - 1);
        let parts = (0..count).map(|part| {
            let from = part.checked_sub(1).map_or(&[][..], |at| &keys[at]);
            let to = keys.get(part).map(Vec::as_slice);
            IndexPart::read(&view, from, to, &AtomicU64::new(0)).unwrap()
        });
        let indexed = Indexed::of_parts(store.writer.backend(), parts.collect()).unwrap();
        indexed.state.index.check();
        assert!(!indexed.differs_from_records().unwrap(), "{count} parts");
    }
}

#[test]
fn an_arriving_file_gives_the_index_of_its_tree_and_not_of_its_free_pages() {
    for seed in testplatform::seeds(0..6) {
        let mut store = store();
        let mut rng = Rng::new(seed);
        for round in 1..=6 {
            change(&mut store, &mut rng, 700);
            store.compact(round * 300);
            store.commit();
        }
        let backend = store.writer.backend();
        let snapshot = backend.snapshot();
        let mut arriving = Arriving::default();
        let mut offset = 0;
        let mut chunk = [0; 10_000];
        while let len @ 1.. = snapshot.read_at(offset, &mut chunk).unwrap() {
            arriving.push(&chunk[..len]);
            offset += len as u64;
        }
        let arrived = arriving.finish();
        let used = arrived.leaves.scan(&backend.view(), Bucket::Key, &mut |_, _| {
            panic!("seed {seed}: a leaf is read again")
        });
        let used = used.unwrap().into_iter().filter(|is_used| *is_used).count();
        assert!(used < arrived.leaves.count(), "seed {seed}: no free leaves");
        let indexed = arrived.index(backend, &AtomicU64::new(0)).unwrap();
        indexed.state.index.check();
        assert!(!indexed.differs_from_records().unwrap(), "seed {seed}");
    }
}
