use std::cell::Cell;

use super::*;
use crate::testing::Fixture;
use crate::{RangeOptions, ReadView};

/// More keys than one chunk, each with two revisions, and a compaction between those of the first
/// 500. The key `n` has the revisions `n + 2` and `n + 3002`.
fn store() -> Fixture {
    let mut store = Fixture::new();
    for number in (0..3000).chain(0..3000) {
        store.put(&format!("{number:04}"), "v");
    }
    store.compact(3501);
    store
}

fn compare(store: &Fixture) -> Difference {
    store.mvcc.compare(&|| true).unwrap().unwrap()
}

fn cut(store: &mut Fixture, main: i64) {
    let key = Revision::new(main, 0).to_bytes();
    store.writer.delete(Bucket::Key, &key);
}

#[test]
fn each_kind_of_edit_is_found() {
    let mut store = store();
    store.delete("01", "02");
    assert_eq!(compare(&store), Difference::default());

    let mut expected = Difference {
        stale: vec![store.forge("0007", 9), store.forge("gone", 10)],
        contradictions: 0,
    };
    assert_eq!(compare(&store), expected);
    cut(&mut store, 4000);
    expected.contradictions += 1;
    assert_eq!(compare(&store), expected);
    // A live record with a damaged key is not stale.
    store.forge("damaged", 3400);
    expected.contradictions += 1;
    assert_eq!(compare(&store), expected);
}

#[test]
fn a_tombstone_after_a_tombstone_is_no_contradiction() {
    let mut store = Fixture::new();
    store.put("a", "1");
    store.delete("a", "");
    let second = store.put("a", "2");
    store.delete("a", "");
    cut(&mut store, second);
    assert_eq!(compare(&store.reopen()), Difference::default());
}

#[test]
fn writes_do_not_disturb_a_comparison_and_a_compaction_ends_it() {
    let store = std::cell::RefCell::new(store());
    let mvcc = store.borrow().mvcc.clone();
    let chunks = Cell::new(0);
    let write = || {
        chunks.set(chunks.get() + 1);
        let key = format!("{:04}", chunks.get() * 701 % 3000);
        store.borrow_mut().delete(&key, "");
        store.borrow_mut().put(&format!("{key}/new"), "v");
        true
    };
    assert_eq!(mvcc.compare(&write).unwrap(), Some(Difference::default()));
    assert!(chunks.get() > 10);
    let compact = || {
        let last = store.borrow_mut().put("a", "v");
        store.borrow_mut().compact(last);
        true
    };
    assert_eq!(mvcc.compare(&compact).unwrap(), None);
    assert_eq!(mvcc.compare(&|| false).unwrap(), None);
}

#[test]
fn a_read_that_misses_a_record_is_kept_as_a_contradiction() {
    let mut store = Fixture::new();
    let revision = store.put("a", "1");
    cut(&mut store, revision);
    assert!(store.mvcc.contradiction().is_none());
    ReadView::range(&*store.mvcc, &RangeOptions::key(b"a")).unwrap_err();
    let error = store.mvcc.contradiction().unwrap();
    assert!(matches!(error, Error::MissingRecord { at } if at.main == revision));
}
