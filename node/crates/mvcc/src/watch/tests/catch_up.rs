//! A watcher catches up while something else happens: a compaction, a snapshot, or a shed queue.

use super::*;
use crate::Error;

/// A store whose revisions from 2 to `last` are puts of this value.
fn store_up_to(last: i64, value: &str) -> Fixture {
    let mut store = Fixture::new();
    while store.put("a", value) < last {}
    store
}

fn watch(store: &Fixture, start: i64) -> WatchStream {
    let (stream, _) = stream(store);
    stream.create(&request("a", "", start));
    stream
}

/// The revisions of the queued events; a cancellation is the negative compact revision.
fn received(stream: &WatchStream) -> Vec<i64> {
    let mut revisions = Vec::new();
    for message in messages(stream) {
        revisions
            .extend(message.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision));
        revisions.extend(message.canceled.then_some(-message.compact_revision));
    }
    revisions
}

/// The first half of a sync step.
fn read_round(store: &Fixture) -> (Round, Result<i64, Error>) {
    let mut round = Round::begin(&store.mvcc).unwrap();
    let read = round.read(&store.mvcc, 100);
    (round, read)
}

fn install(store: &mut Fixture, mut snapshot: Fixture) {
    let indexed = crate::Indexed::read(snapshot.writer.backend()).unwrap();
    store.mvcc_writer.replace(indexed, &mut snapshot.writer).unwrap();
    store.writer = snapshot.writer;
}

/// Drops the queued events. The queue then accepts none until the stream is read.
fn shed(store: &Fixture, stream: &WatchStream) {
    let _of_other_streams = store.mvcc.watch_hub().budget.charge(1);
    store.mvcc.watch_hub().set_event_bytes_max(0);
    stream.stall();
    store.mvcc.watch_hub().set_event_bytes_max(usize::MAX);
}

#[test]
fn a_compaction_at_any_point_of_a_step_cancels_the_watcher_once() {
    for (is_during_step, is_queue_full) in
        [(false, false), (false, true), (true, false), (true, true)]
    {
        let mut store = store_up_to(6, "1");
        let stream = watch(&store, 2);
        if is_queue_full {
            shed(&store, &stream);
        }
        if is_during_step {
            let mut round = Round::begin(&store.mvcc).unwrap();
            store.compact(5);
            let read = round.read(&store.mvcc, 100);
            round.finish(&store.mvcc, read).unwrap();
        } else {
            store.compact(5);
            assert!(Round::begin(&store.mvcc).is_none(), "nothing must be read for this watcher");
        }
        let mut all = received(&stream);
        sync(&store);
        all.extend(received(&stream));
        assert_eq!(all, [-5], "during a step: {is_during_step}, full queue: {is_queue_full}");
    }
}

#[test]
fn a_cancellation_and_a_progress_response_are_sent_again_after_they_were_shed() {
    let mut store = store_up_to(6, "1");
    store.compact(5);
    let compacted = watch(&store, 2);
    sync(&store);
    shed(&store, &compacted);
    assert_eq!(received(&compacted), [0; 0]);
    sync(&store);
    assert_eq!(received(&compacted), [-5]);

    let synced = watch(&store, 0);
    synced.request_progress();
    shed(&store, &synced);
    let last = messages(&synced).pop().unwrap();
    assert_eq!((last.watch_id, revision(&last)), (NO_WATCH_ID, 6));
}

/// The two stores differ if the old one was damaged.
#[test]
fn what_a_step_has_read_from_a_replaced_store_is_not_sent() {
    let mut store = store_up_to(3, "old");
    let stream = watch(&store, 2);
    let (round, read) = read_round(&store);
    install(&mut store, store_up_to(4, "new"));
    round.finish(&store.mvcc, read).unwrap();
    sync(&store);
    let events = messages(&stream).into_iter().flat_map(|message| message.events);
    let values: Vec<_> = events.map(|event| event.kv.unwrap().value).collect();
    assert_eq!(values, ["new"; 3]);
}

#[test]
fn the_recent_transactions_of_a_replaced_store_do_not_hide_the_events_of_a_snapshot() {
    let mut store = store_up_to(3, "1");
    let stream = watch(&store, 2);
    store.put("a", "1");
    install(&mut store, store_up_to(6, "1"));
    while store.mvcc.sync_watchers(1).unwrap() == SyncStep::More {}
    assert_eq!(received(&stream), [2, 3, 4, 5, 6]);
}

#[test]
fn a_watcher_of_a_future_revision_gets_no_earlier_event_after_a_snapshot() {
    for is_alone in [true, false] {
        let mut store = store_up_to(2, "1");
        let future = watch(&store, 7);
        let _behind = (!is_alone).then(|| watch(&store, 2));
        install(&mut store, store_up_to(3, "1"));
        store.put("a", "1");
        sync(&store);
        while store.put("a", "1") < 7 {}
        assert_eq!(received(&future), [7], "alone: {is_alone}");
    }
}

#[test]
fn the_deletions_of_a_revoke_during_a_step_are_sent() {
    let mut store = store_up_to(2, "1");
    let stream = watch(&store, 2);
    let (round, read) = read_round(&store);
    let keys = std::iter::once("a".as_bytes().into());
    store.mvcc_writer.txn(&mut store.writer).end_with_deletions(keys);
    store.writer.end_local();
    round.finish(&store.mvcc, read).unwrap();
    assert_eq!(received(&stream), [2, 3]);
}

/// A step has read the revisions 4 and 5 for a watcher that then lost its queued events 2 and 3.
fn overtaken_step() -> (Fixture, WatchStream, Round, Result<i64, Error>) {
    let store = store_up_to(5, "1");
    let stream = watch(&store, 2);
    store.mvcc.sync_watchers(2).unwrap();
    let (round, read) = read_round(&store);
    shed(&store, &stream);
    assert_eq!(received(&stream), [0; 0]);
    (store, stream, round, read)
}

#[test]
fn a_step_leaves_a_watcher_alone_that_a_later_step_has_taken() {
    let (store, stream, overtaken, read) = overtaken_step();
    let (later, later_read) = read_round(&store);
    overtaken.finish(&store.mvcc, read).unwrap();
    later.finish(&store.mvcc, later_read).unwrap();
    assert_eq!(received(&stream), [2, 3, 4, 5]);

    let (mut store, stream, overtaken, read) = overtaken_step();
    store.mvcc.sync_watchers(2).unwrap();
    store.compact(5);
    sync(&store);
    overtaken.finish(&store.mvcc, read).unwrap();
    assert_eq!(received(&stream), [2, 3, -5]);

    let (mut store, stream, overtaken, read) = overtaken_step();
    install(&mut store, store_up_to(5, "1"));
    sync(&store);
    overtaken.finish(&store.mvcc, read).unwrap();
    store.put("a", "1");
    sync(&store);
    assert_eq!(received(&stream), [2, 3, 4, 5, 6]);
}

#[test]
fn watchers_that_catch_up_together_wait_only_once() {
    let store = store_up_to(30, "1");
    let _streams = [watch(&store, 2), watch(&store, 2)];
    while store.mvcc.sync_watchers(1).unwrap() == SyncStep::More {
        assert!(store.mvcc.watch_hub().with(|hub, _| hub.sync_queue.len()) <= 2);
    }
}

#[test]
fn a_step_reads_no_events_for_a_watcher_whose_queue_is_full() {
    let store = store_up_to(6, "1");
    let blocked = watch(&store, 2);
    shed(&store, &blocked);
    sync(&store);
    let (other, _) = stream(&store);
    other.create(&request("b", "", 2));
    let before = store.mvcc.watch_hub().event_bytes();
    let _step = read_round(&store);
    assert_eq!(store.mvcc.watch_hub().event_bytes(), before);
}

#[test]
fn a_watcher_whose_events_are_damaged_is_cancelled_and_a_later_one_catches_up() {
    let mut store = Fixture::new();
    store.put_damaged("a");
    let last = store.put("a", "intact");
    let blocked = watch(&store, 1);
    let later = watch(&store, last);
    let steps = std::iter::repeat_with(|| store.mvcc.sync_watchers(100)).take(100);
    assert!(steps.filter_map(Result::err).all(|error| error.is_damage()));
    let ended = messages(&blocked).pop().unwrap();
    assert!(ended.canceled && ended.cancel_reason.contains("is damaged"), "{ended:?}");
    assert_eq!(received(&later), [last]);
}
