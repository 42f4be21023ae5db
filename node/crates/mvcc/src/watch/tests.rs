//! Tests of watches: every watcher gets exactly its events, in order.

mod catch_up;
mod direct;
mod resume;
mod supply;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use api::etcdserverpb as pb;
use api::mvccpb::event::EventType;
use bytes::Bytes;
use testkit::Rng;

use super::event::NO_WATCH_ID;
use super::group::Watched;
use super::sync::Round;
use super::*;
use crate::testing::Fixture;

fn request(key: &str, range_end: &str, start_revision: i64) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        start_revision,
        ..Default::default()
    }
}

fn stream(store: &Fixture) -> (WatchStream, Arc<AtomicUsize>) {
    let wakes = Arc::new(AtomicUsize::new(0));
    let count = wakes.clone();
    let stream = store.mvcc.watch_stream(Box::new(move || {
        count.fetch_add(1, Ordering::Relaxed);
    }));
    (stream, wakes)
}

fn messages(stream: &WatchStream) -> Vec<pb::WatchResponse> {
    std::iter::from_fn(|| stream.next())
        .map(|response| response.into_message(stream.mvcc().as_ref()).unwrap())
        .collect()
}

fn revision(message: &pb::WatchResponse) -> i64 {
    message.header.as_ref().unwrap().revision
}

fn sync(store: &Fixture) {
    while store.mvcc.sync_watchers(100).unwrap() == SyncStep::More {}
}

#[test]
fn the_deletions_of_a_revoke_reach_every_kind_of_watcher() {
    // A watcher of one of the keys, one that is behind, and one that starts after the revoke.
    for (start, is_early) in [(0, true), (3, true), (4, false)] {
        let mut store = Fixture::new();
        store.put("a", "1");
        store.put("b", "2");
        let (stream, _) = stream(&store);
        stream.create(&request("other", "", 0));
        let create = || {
            stream.create(&pb::WatchCreateRequest { prev_kv: true, ..request("b", "", start) });
        };
        is_early.then(create);
        let keys = ["a", "absent", "b"].map(|key| key.as_bytes().into());
        store.mvcc_writer.txn(&mut store.writer).end_with_deletions(keys.into_iter());
        store.writer.end_local();
        (!is_early).then(create);
        sync(&store);
        let events = messages(&stream).into_iter().flat_map(|message| message.events);
        let deletions: Vec<_> = events
            .filter(|event| event.r#type() == EventType::Delete)
            .map(|event| (event.kv.unwrap().mod_revision, event.prev_kv.unwrap().value))
            .collect();
        assert_eq!(deletions, [(4, Bytes::from("2"))], "from {start}");
        assert_eq!(store.mvcc.keys(), 0);
    }
}

#[test]
fn a_watcher_is_created_before_its_events() {
    let mut store = Fixture::new();
    let (stream, wakes) = stream(&store);
    stream.create(&request("a", "", 0));
    stream.create(&request("a", "c", 0));
    store.put("a", "1");
    store.put("b", "2");
    store.delete("a", "");
    assert_eq!(
        wakes.load(Ordering::Relaxed),
        1,
        "the stream must be woken only when its queue was empty"
    );
    let got: Vec<_> = messages(&stream)
        .iter()
        .map(|m| (m.watch_id, m.created, revision(m), m.events.len()))
        .collect();
    let events =
        [(0, false, 2, 1), (1, false, 2, 1), (1, false, 3, 1), (0, false, 4, 1), (1, false, 4, 1)];
    assert_eq!(got[..2], [(0, true, 1, 0), (1, true, 1, 0)]);
    assert_eq!(got[2..], events);
    store.put("z", "1");
    assert!(stream.next().is_none());
    assert_eq!(wakes.load(Ordering::Relaxed), 1);
}

#[test]
fn invalid_requests_are_rejected_with_the_texts_of_etcd() {
    let store = Fixture::new();
    let (stream, _) = stream(&store);
    stream.create(&request("a", "", -1));
    stream.create(&request("b", "a", 0));
    stream.create(&pb::WatchCreateRequest { watch_id: 7, ..request("a", "", 0) });
    stream.create(&pb::WatchCreateRequest { watch_id: 7, ..request("a", "", 0) });
    stream.refuse("etcdserver: permission denied");
    assert_eq!(stream.waiting_answers(), 5);
    let got: Vec<_> = messages(&stream)
        .into_iter()
        .map(|m| (m.watch_id, m.created, m.canceled, m.cancel_reason))
        .collect();
    let refused = |reason: &str| (-1, true, true, reason.to_owned());
    assert_eq!(got[0], refused("etcdserver: mvcc: required revision has been compacted"));
    assert_eq!(got[1], refused("mvcc: watcher range is empty"));
    assert_eq!(got[2], (7, true, false, String::new()));
    assert_eq!(got[3], refused("mvcc: duplicate watch ID provided on the WatchStream"));
    assert_eq!(got[4], refused("etcdserver: permission denied"));
    assert_eq!(stream.waiting_answers(), 0);
}

#[test]
fn a_denied_watcher_is_cancelled_after_its_earlier_events() {
    /// Permits the keys from a first one on.
    struct From(parking_lot::Mutex<&'static [u8]>);
    impl Permit for From {
        fn may_read(&self, key: &[u8], _: &[u8]) -> bool {
            key >= *self.0.lock()
        }
    }
    let mut store = Fixture::new();
    let (stream, _) = stream(&store);
    let permit = Arc::new(From(parking_lot::Mutex::new(b"a")));
    stream.set_permit(permit.clone());
    store.put("a", "past");
    for create in [request("a", "", 0), request("a", "c", 2), request("b", "\0", 0)] {
        assert!(stream.create(&create));
    }
    messages(&stream);
    store.put("a", "before");

    *permit.0.lock() = b"b";
    store.mvcc.watch_hub().cancel_denied();
    assert!(!stream.create(&request("a", "", 0)));
    store.put("a", "after");
    store.put("b", "after");
    sync(&store);
    let seen: Vec<_> = messages(&stream)
        .iter()
        .map(|message| {
            let is_denied = message.cancel_reason.ends_with("permission denied");
            (message.watch_id, revision(message), message.events.len(), is_denied)
        })
        .collect();
    // The second watcher had not caught up, and its header shows that.
    let cancelled = [(0, 3, 1, false), (0, 3, 0, true), (1, 1, 0, true)];
    assert_eq!(seen, [&cancelled[..], &[(NO_WATCH_ID, 3, 0, true), (2, 5, 1, false)]].concat());
}

#[test]
fn generated_watch_ids_skip_those_in_use() {
    let store = Fixture::new();
    let (stream, _) = stream(&store);
    stream.create(&pb::WatchCreateRequest { watch_id: 1, ..request("a", "", 0) });
    for _ in 0..3 {
        stream.create(&request("a", "", 0));
    }
    stream.cancel(2);
    stream.cancel(2);
    stream.create(&pb::WatchCreateRequest { watch_id: 2, ..request("a", "", 0) });
    let got: Vec<_> =
        messages(&stream).iter().map(|m| (m.watch_id, m.created, m.canceled)).collect();
    let created = |id| (id, true, false);
    assert_eq!(got, [created(1), created(0), created(2), created(3), (2, false, true), created(2)]);
}

#[test]
fn a_watch_may_start_in_the_past_or_in_the_future() {
    let mut store = Fixture::new();
    store.put("a", "1");
    store.put("b", "2");
    store.put("a", "3");
    let (stream, _) = stream(&store);
    stream.create(&request("a", "", 1));
    stream.create(&request("a", "\0", 6));
    sync(&store);
    store.put("a", "4");
    store.put("a", "5");
    let got: Vec<_> = messages(&stream)
        .iter()
        .filter(|m| !m.created)
        .map(|m| {
            (
                m.watch_id,
                revision(m),
                m.events.iter().map(|e| e.kv.as_ref().unwrap().mod_revision).collect(),
            )
        })
        .collect();
    assert_eq!(got, [(0, 4, vec![2, 4]), (0, 5, vec![5]), (0, 6, vec![6]), (1, 6, vec![6])]);
}

#[test]
fn a_watch_below_the_compact_revision_is_cancelled_with_that_revision() {
    let mut store = Fixture::new();
    for number in 0..4 {
        store.put("a", &number.to_string());
    }
    store.compact(4);
    let (stream, _) = stream(&store);
    stream.create(&request("a", "", 3));
    stream.create(&request("a", "", 4));
    sync(&store);
    let got = messages(&stream);
    let compacted = got.iter().find(|m| m.canceled).unwrap();
    assert_eq!((compacted.watch_id, compacted.compact_revision, revision(compacted)), (0, 4, 0));
    assert!(compacted.cancel_reason.is_empty() && !compacted.created);
    let events = got.iter().find(|m| !m.events.is_empty()).unwrap();
    assert_eq!((events.watch_id, events.events.len()), (1, 2));
    // The server has cancelled the watcher, but the client may still do so too.
    stream.create(&pb::WatchCreateRequest { watch_id: 9, ..request("a", "", 0) });
    stream.request_progress();
    stream.cancel(0);
    let got: Vec<_> = messages(&stream).iter().map(|m| (m.watch_id, m.canceled)).collect();
    assert_eq!(got, [(9, false), (-1, false), (0, true)]);
}

#[test]
fn watchers_get_previous_pairs_and_filtered_events() {
    let mut store = Fixture::new();
    let (stream, _) = stream(&store);
    stream.create(&pb::WatchCreateRequest { prev_kv: true, ..request("a", "", 0) });
    stream.create(&pb::WatchCreateRequest { filters: vec![0], ..request("a", "", 0) });
    stream.create(&pb::WatchCreateRequest { filters: vec![1, 77], ..request("a", "", 0) });
    store.put("a", "1");
    store.put("a", "2");
    store.delete("a", "");
    store.put("a", "3");
    let got = messages(&stream);
    let of = |id| got.iter().filter(move |m| m.watch_id == id).flat_map(|m| &m.events);
    let priors: Vec<_> = of(0).map(|e| e.prev_kv.as_ref().map(|kv| kv.value.clone())).collect();
    assert_eq!(priors, [None, Some("1".into()), Some("2".into()), None]);
    assert!(of(1).all(|e| e.r#type() == EventType::Delete) && of(1).count() == 1);
    assert!(of(2).all(|e| e.r#type() == EventType::Put) && of(2).count() == 3);
    let deleted = of(1).next().unwrap().kv.clone().unwrap();
    assert_eq!((deleted.mod_revision, deleted.create_revision, deleted.version), (4, 0, 0));
}

#[test]
fn only_synced_watchers_get_progress_notifications() {
    let mut store = Fixture::new();
    store.put("a", "1");
    let (stream, _) = stream(&store);
    stream.request_progress();
    assert!(stream.next().is_none(), "the stream has no watchers");
    stream.create(&pb::WatchCreateRequest { progress_notify: true, ..request("a", "", 0) });
    stream.create(&request("a", "", 1));
    stream.request_progress();
    stream.progress_tick();
    let progress = |stream: &WatchStream| -> Vec<_> {
        let all = messages(stream).into_iter();
        all.filter(|m| !m.created && m.events.is_empty())
            .map(|m| (m.watch_id, revision(&m)))
            .collect()
    };
    assert_eq!(
        progress(&stream),
        [(0, 2)],
        "one watcher is unsynced: only the other gets progress"
    );
    sync(&store);
    store.put("b", "1");
    stream.request_progress();
    assert_eq!(
        progress(&stream),
        [(-1, 2), (-1, 3)],
        "the first request is answered after the catch-up"
    );
    store.put("a", "2");
    stream.progress_tick();
    assert_eq!(progress(&stream), [], "the watcher had an event in this interval");
    stream.progress_tick();
    assert_eq!(progress(&stream), [(0, 4)]);
    stream.create(&request("a", "", 100));
    stream.request_progress();
    assert_eq!(progress(&stream), [], "a watcher that starts in the future prevents progress");
}

#[test]
fn a_transaction_is_sent_in_one_response() {
    let mut store = Fixture::new();
    let (stream, _) = stream(&store);
    stream.create(&request("a", "c", 0));
    let mut txn = store.mvcc_writer.txn(&mut store.writer);
    for key in ["a", "b", "c", "a"] {
        txn.put(key.into(), "x".into(), 0).unwrap();
    }
    txn.end().unwrap();
    let got = messages(&stream);
    let keys: Vec<_> = got[1].events.iter().map(|e| e.kv.as_ref().unwrap().key.clone()).collect();
    assert_eq!((got.len(), keys), (2, vec![Bytes::from("a"), "b".into(), "a".into()]));
}

#[test]
fn a_slow_watcher_catches_up_after_its_client_reads() {
    let mut store = Fixture::new();
    let (slow, _) = stream(&store);
    let (quick, _) = stream(&store);
    let wakes = Arc::new(AtomicUsize::new(0));
    let count = wakes.clone();
    store.mvcc.watch_hub().set_sync_waker(Box::new(move || {
        count.fetch_add(1, Ordering::Relaxed);
    }));
    slow.create(&request("a", "", 0));
    quick.create(&request("a", "", 0));
    let mut quick_events = 0;
    for number in 0..5000 {
        store.put("a", &number.to_string());
        quick_events += messages(&quick).iter().map(|m| m.events.len()).sum::<usize>();
    }
    assert_eq!(quick_events, 5000);
    assert_eq!(
        store.mvcc.watch_hub().counts(),
        WatchCounts {
            streams: 2,
            watchers: 2,
            slow: 1,
            // The queue is full: these events, and the response to its creation.
            pending_events: 1023,
        }
    );
    assert_eq!(
        store.mvcc.sync_watchers(1000).unwrap(),
        SyncStep::Idle,
        "the watcher must wait until its client reads"
    );
    assert_eq!(wakes.load(Ordering::Relaxed), 0);
    let mut next = 2;
    while next < 5002 {
        for message in messages(&slow).iter().filter(|m| !m.created) {
            for event in &message.events {
                assert_eq!(event.kv.as_ref().unwrap().mod_revision, next);
                next += 1;
            }
            assert!(message.events.len() <= 1000);
        }
        store.mvcc.sync_watchers(1000).unwrap();
    }
    assert!(wakes.load(Ordering::Relaxed) > 0);
    assert_eq!(store.mvcc.watch_hub().counts().slow, 0);
    drop(slow);
    drop(quick);
    assert_eq!(store.mvcc.watch_hub().counts(), WatchCounts::default());
}

#[test]
fn fragments_stay_below_the_size_limit() {
    use prost::Message;
    let mut store = Fixture::new();
    let (stream, _) = stream(&store);
    stream.create(&pb::WatchCreateRequest { fragment: true, ..request("a", "b", 0) });
    let mut txn = store.mvcc_writer.txn(&mut store.writer);
    for number in 0..30 {
        txn.put(
            format!("a{number}").into(),
            vec![b'x'; if number == 11 { 500 } else { 40 }].into(),
            0,
        )
        .unwrap();
    }
    txn.end().unwrap();
    assert!(!stream.next().unwrap().may_fragment());
    let response = stream.next().unwrap();
    assert!(response.may_fragment());
    let whole = response.into_message(&*store.mvcc).unwrap();
    assert_eq!(fragments(whole.clone(), 1 << 20), std::slice::from_ref(&whole));
    let parts = fragments(whole.clone(), 300);
    assert!(parts.len() > 5);
    for (place, part) in parts.iter().enumerate() {
        assert!(part.encoded_len() < 300 || part.events.len() == 1);
        assert_eq!(part.fragment, place + 1 < parts.len());
        if part.fragment && part.events.len() > 1 {
            let mut more = part.clone();
            more.events.push(parts[place + 1].events[0].clone());
            assert!(more.encoded_len() >= 300, "a fragment must contain as many events as fit");
        }
    }
    let events: Vec<_> = parts.into_iter().flat_map(|part| part.events).collect();
    assert_eq!(events, whole.events);
}

/// A member that was far behind receives a snapshot, so its revision jumps. Its watchers continue
/// at their own revisions, even if records of the old store were being read for them.
#[test]
fn watchers_survive_a_received_snapshot() {
    let mut store = Fixture::new();
    let mut ahead = Fixture::new();
    for store in [&mut store, &mut ahead] {
        store.put("a", "1");
        store.put("a", "2");
    }
    let (stream, _) = stream(&store);
    stream.create(&request("a", "", 0));
    stream.create(&request("a", "", 2));
    stream.create(&request("a", "", 5));
    stream.create(&request("a", "", 7));
    let mut round = Round::begin(&store.mvcc).unwrap();
    let read = round.read(&store.mvcc, 100);
    for number in 4..7 {
        ahead.put("a", &number.to_string());
    }
    let backend = ahead.writer.backend();
    store.mvcc_writer.replace(crate::Indexed::read(backend).unwrap(), &mut ahead.writer).unwrap();
    round.finish(&store.mvcc, read).unwrap();
    sync(&store);
    store.writer = ahead.writer;
    store.put("a", "7");
    let got = messages(&stream);
    for (watch_id, expected) in
        [(0, &[4, 5, 6, 7][..]), (1, &[2, 3, 4, 5, 6, 7]), (2, &[5, 6, 7]), (3, &[7])]
    {
        let of = got.iter().filter(|m| m.watch_id == watch_id).flat_map(|m| &m.events);
        assert_eq!(of.map(|e| e.kv.as_ref().unwrap().mod_revision).collect::<Vec<_>>(), expected);
    }
    // Next, a snapshot with a compact revision above what the watchers need.
    let mut further = Fixture::new();
    for number in 0..20 {
        further.put("a", &number.to_string());
    }
    further.compact(15);
    let backend = further.writer.backend();
    store.mvcc_writer.replace(crate::Indexed::read(backend).unwrap(), &mut further.writer).unwrap();
    sync(&store);
    assert!(messages(&stream).iter().all(|m| m.compact_revision == 15 && m.canceled));
    assert_eq!(store.mvcc.watch_hub().counts().slow, 0);
}

/// The expected and the received events of one watcher.
struct Expected {
    watched: Watched,
    start: i64,
    filters: Vec<i32>,
    prev_kv: bool,
    seen: Vec<(i64, Bytes, bool)>,
    /// The highest revision in a header since the creation; later responses must not be below it.
    header: i64,
    compacted: Option<i64>,
    /// The current revision when the watcher was created.
    created: i64,
}

impl Expected {
    fn wants(&self, key: &Bytes, revision: i64, tombstone: bool) -> bool {
        let from = if self.start == 0 { self.created + 1 } else { self.start };
        revision >= from
            && self.watched.contains(key)
            && !self.filters.contains(&i32::from(tombstone))
    }
}

/// Random transactions, new and cancelled watchers, fast and slow clients, sync steps at any
/// moment, compactions, and replaced stores.
#[test]
fn every_watcher_gets_exactly_its_events() {
    for seed in testplatform::seeds(0..12) {
        run(seed);
    }
}

fn run(seed: u64) {
    let mut rng = Rng::new(seed);
    let mut store = Fixture::new();
    let key = |rng: &mut Rng| Bytes::from(format!("k{}", rng.below(12)));
    let mut history: Vec<(i64, Bytes, bool)> = Vec::new();
    let mut values: BTreeMap<(Bytes, i64), Option<Bytes>> = BTreeMap::new();
    let mut streams: Vec<(WatchStream, BTreeMap<i64, Expected>)> =
        (0..3).map(|_| (stream(&store).0, BTreeMap::new())).collect();
    let mut rounds = Vec::new();
    // A few values of this size fill a queue.
    let large = vec![b'v'; 700_000];
    for round in 0..1500u64 {
        match rng.below(20) {
            0..8 => {
                let before = store.mvcc.revision();
                let mut txn = store.mvcc_writer.txn(&mut store.writer);
                // No transaction changes a key twice: clients cannot do that either.
                if rng.below(3) == 0 {
                    let from = key(&mut rng);
                    let end = key(&mut rng);
                    txn.delete_range(&from, if rng.below(2) == 0 { b"" } else { &end }).unwrap();
                } else {
                    let keys: BTreeSet<_> = (0..1 + rng.below(3)).map(|_| key(&mut rng)).collect();
                    for key in keys {
                        let value = match rng.below(12) {
                            0 => Bytes::from(large.clone()),
                            _ => Bytes::from(format!("v{round}")),
                        };
                        txn.put(key, value, 0).unwrap();
                    }
                }
                if let Some(changes) = txn.end() {
                    for change in &changes.changes {
                        let key = change.kv.key.clone();
                        history.push((changes.revision, key.clone(), change.tombstone));
                        values.insert(
                            (key, changes.revision),
                            (!change.tombstone).then(|| change.kv.value.clone()),
                        );
                    }
                    assert_eq!(changes.revision, before + 1);
                }
            }
            8 => {
                let current = store.mvcc.revision();
                let place = rng.below(3) as usize;
                let from = key(&mut rng);
                let end = key(&mut rng);
                let end = [Bytes::new(), Bytes::from("\0"), end][rng.below(3) as usize].clone();
                let Some(watched) = Watched::from_request(&from, &end) else {
                    continue;
                };
                let start = match rng.below(3) {
                    0 => 0,
                    1 => (current - rng.below(40) as i64).max(1),
                    _ => current + rng.below(5) as i64,
                };
                let filters: Vec<i32> =
                    if rng.below(4) == 0 { vec![rng.below(2) as i32] } else { vec![] };
                let prev_kv = rng.below(2) == 0;
                let watch_id = 1 + round as i64;
                streams[place].0.create(&pb::WatchCreateRequest {
                    key: from,
                    range_end: end,
                    start_revision: start,
                    filters: filters.clone(),
                    prev_kv,
                    watch_id,
                    ..Default::default()
                });
                let expected = Expected {
                    watched,
                    start,
                    filters,
                    prev_kv,
                    seen: vec![],
                    header: 0,
                    compacted: None,
                    created: current,
                };
                streams[place].1.insert(watch_id, expected);
            }
            9 => {
                let (stream, watchers) = &mut streams[rng.below(3) as usize];
                if let Some(id) =
                    watchers.keys().nth(rng.below(1 + watchers.len() as u64) as usize).copied()
                {
                    stream.cancel(id);
                    read(&store, stream, watchers, usize::MAX, &values);
                    let gone = watchers.remove(&id).unwrap();
                    check(&gone, &history, false);
                }
            }
            10..12 => {
                store.mvcc.sync_watchers(1 + rng.below(30) as usize).unwrap();
            }
            12 => {
                // Divide a sync step, so that other operations run before and after it reads.
                rounds.extend(Round::begin(&store.mvcc).map(|round| (round, None)));
            }
            13 if !rounds.is_empty() => {
                let (mut round, read) = rounds.swap_remove(rng.below(rounds.len() as u64) as usize);
                match read {
                    None => {
                        let read = round.read(&store.mvcc, 1 + rng.below(30) as usize);
                        rounds.push((round, Some(read)));
                    }
                    Some(read) => {
                        round.finish(&store.mvcc, read).unwrap();
                    }
                }
            }
            14 => streams[rng.below(3) as usize].0.request_progress(),
            15 if rng.below(6) == 0 => {
                let current = store.mvcc.revision();
                let at = current - rng.below(30) as i64;
                if at > store.mvcc.compact_revision() && at > 0 {
                    store.compact(at);
                }
            }
            16 if rng.below(10) == 0 => {
                let backend = store.writer.backend();
                store
                    .mvcc_writer
                    .replace(crate::Indexed::read(backend).unwrap(), &mut store.writer)
                    .unwrap();
            }
            _ => {
                // The client of the first stream is slow.
                let place = rng.below(3) as usize;
                let much = 1 + rng.below(6) as usize;
                let (stream, watchers) = &mut streams[place];
                if place > 0 || rng.below(30) == 0 {
                    read(&store, stream, watchers, much * much, &values);
                }
            }
        }
    }
    for (mut round, read) in rounds {
        let read = read.unwrap_or_else(|| round.read(&store.mvcc, 30));
        round.finish(&store.mvcc, read).unwrap();
    }
    // In the end, all watchers have all their events.
    for _ in 0..2000 {
        sync(&store);
        for (stream, watchers) in &mut streams {
            read(&store, stream, watchers, usize::MAX, &values);
        }
    }
    assert_eq!(store.mvcc.watch_hub().counts().slow, 0);
    for (_, watchers) in &streams {
        for expected in watchers.values() {
            check(expected, &history, true);
        }
    }
}

/// Reads up to `much` responses, as a client.
fn read(
    store: &Fixture,
    stream: &WatchStream,
    watchers: &mut BTreeMap<i64, Expected>,
    much: usize,
    values: &BTreeMap<(Bytes, i64), Option<Bytes>>,
) {
    for _ in 0..much {
        let Some(message) =
            stream.next().map(|response| response.into_message(&*store.mvcc).unwrap())
        else {
            return;
        };
        if message.watch_id == NO_WATCH_ID {
            // Progress of the stream: all its watchers have seen everything up to this revision.
            for expected in watchers.values_mut().filter(|watcher| watcher.compacted.is_none()) {
                assert!(expected.header <= revision(&message));
                expected.header = revision(&message);
            }
            continue;
        }
        let Some(expected) = watchers.get_mut(&message.watch_id) else {
            continue;
        };
        if message.created {
            expected.header = 0;
            continue;
        }
        if message.compact_revision != 0 {
            expected.compacted = Some(message.compact_revision);
            continue;
        }
        assert!(
            revision(&message) >= expected.header,
            "the revision in the header must not decrease"
        );
        expected.header = revision(&message);
        let first = message.events.first();
        let last = message.events.last();
        if let (Some(first), Some((before, ..))) = (first, expected.seen.last()) {
            assert!(
                first.kv.as_ref().unwrap().mod_revision > *before,
                "the events of one revision must be in one response"
            );
        }
        assert!(last.is_none_or(|last| last.kv.as_ref().unwrap().mod_revision <= expected.header));
        for event in &message.events {
            let kv = event.kv.as_ref().unwrap();
            let tombstone = event.r#type() == EventType::Delete;
            expected.seen.push((kv.mod_revision, kv.key.clone(), tombstone));
            if let Some(prior) = &event.prev_kv {
                assert!(expected.prev_kv);
                let before = values
                    .range((kv.key.clone(), 0)..(kv.key.clone(), kv.mod_revision))
                    .next_back();
                assert_eq!(before.and_then(|(_, value)| value.clone()), Some(prior.value.clone()));
            }
        }
    }
}

/// Checks that the seen events are a prefix of the expected ones, and with `whole` all of them
/// unless a compaction cancelled the watcher.
fn check(expected: &Expected, history: &[(i64, Bytes, bool)], whole: bool) {
    let all: Vec<_> = history
        .iter()
        .filter(|(revision, key, tombstone)| expected.wants(key, *revision, *tombstone))
        .collect();
    let seen: Vec<_> = expected.seen.iter().collect();
    assert_eq!(seen, all[..seen.len().min(all.len())]);
    if whole && expected.compacted.is_none() {
        assert_eq!(seen.len(), all.len());
    }
    if let Some(compacted) = expected.compacted {
        assert!(expected.seen.last().is_none_or(|(revision, ..)| *revision < compacted));
        assert!(expected.start < compacted);
    }
}
