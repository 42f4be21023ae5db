//! Property tests of the whole store against a naive model that keeps every key at every revision.

use std::collections::BTreeMap;

use api::etcdserverpb as pb;
use api::mvccpb::KeyValue;
use bytes::Bytes;
use prost::Message;
use testkit::Rng;

use crate::testing::Fixture;
use crate::*;

type Pairs = BTreeMap<Bytes, KeyValue>;

/// A naive model of the store.
struct Model {
    /// The pairs after each revision, starting at revision 0.
    history: Vec<Pairs>,
    /// All records ever written.
    records: Vec<(RecordKey, Bytes)>,
    compacted: i64,
}

impl Model {
    fn new() -> Self {
        Self { history: vec![Pairs::new(), Pairs::new()], records: Vec::new(), compacted: -1 }
    }

    fn current(&self) -> i64 {
        self.history.len() as i64 - 1
    }

    fn pairs(&self, at: i64) -> &Pairs {
        &self.history[at as usize]
    }

    /// Reads a range with etcd's order of operations: check the revision, sort, filter, apply the
    /// limit.
    fn range(
        &self,
        now: &Pairs,
        current: i64,
        request: &pb::RangeRequest,
    ) -> Result<pb::RangeResponse, &'static str> {
        use pb::range_request::{SortOrder, SortTarget};
        let at = if request.revision <= 0 { current } else { request.revision };
        if at > current {
            return Err("future");
        }
        if at < self.compacted {
            return Err("compacted");
        }
        let pairs = if at == current { now } else { self.pairs(at) };
        let inside = |key: &Bytes| match &request.range_end[..] {
            b"" => *key == request.key,
            b"\0" => *key >= request.key,
            end => *key >= request.key && key < end,
        };
        let all: Vec<_> = pairs.values().filter(|kv| inside(&kv.key)).cloned().collect();
        let header = Some(pb::ResponseHeader { revision: current, ..Default::default() });
        let count = all.len() as i64;
        if request.count_only {
            return Ok(pb::RangeResponse { header, count, ..Default::default() });
        }
        let mut kvs = all;
        kvs.retain(|kv| {
            (request.max_mod_revision == 0 || kv.mod_revision <= request.max_mod_revision)
                && kv.mod_revision >= request.min_mod_revision
                && (request.max_create_revision == 0
                    || kv.create_revision <= request.max_create_revision)
                && kv.create_revision >= request.min_create_revision
        });
        let place = |kv: &KeyValue| match request.sort_target() {
            SortTarget::Key => (0, kv.key.clone()),
            SortTarget::Version => (kv.version, Bytes::new()),
            SortTarget::Create => (kv.create_revision, Bytes::new()),
            SortTarget::Mod => (kv.mod_revision, Bytes::new()),
            SortTarget::Value => (0, kv.value.clone()),
        };
        match request.sort_order() {
            SortOrder::Descend => kvs.sort_by_key(|kv| std::cmp::Reverse(place(kv))),
            _ => kvs.sort_by_key(place),
        }
        let more = request.limit > 0 && kvs.len() > request.limit as usize;
        if more {
            kvs.truncate(request.limit as usize);
        }
        if request.keys_only {
            for kv in &mut kvs {
                kv.value = Bytes::new();
            }
        }
        Ok(pb::RangeResponse { header, kvs, more, count })
    }

    /// The hash by etcd's rules once the compaction at `compacted` has finished, from all records
    /// ever written.
    fn hash(&self, compacted: i64, revision: i64, is_of_compaction: bool) -> u32 {
        let is_kept_tombstone = |key: &RecordKey| key.tombstone && key.revision.main == revision;
        let keeps_any = !self.pairs(revision).is_empty()
            || (is_of_compaction && self.records.iter().any(|(key, _)| is_kept_tombstone(key)));
        let kept = self.pairs(if keeps_any { revision } else { compacted.max(0) });
        let mut bytes = b"key".to_vec();
        for (key, value) in &self.records {
            let main = key.revision.main;
            let live = || {
                let kv = KeyValue::decode(&value[..]).unwrap();
                !key.tombstone && kept.get(&kv.key) == Some(&kv)
            };
            if main > revision
                || (main <= compacted && !live())
                || (key.tombstone && main == compacted)
            {
                continue;
            }
            bytes.extend_from_slice(&key.to_bytes());
            bytes.extend_from_slice(value);
        }
        crc32c::crc32c(&bytes)
    }
}

#[derive(Clone, Copy)]
struct Begun {
    revision: i64,
    /// The previous compaction.
    previous: i64,
    /// Whether the previous compaction had finished when this one started. Only then the hash is
    /// stored.
    hash_stored: bool,
    /// Whether it was interrupted by a restart. Its hash then lacks the records removed before.
    resumed: bool,
}

struct Run {
    rng: Rng,
    keys: u64,
    model: Model,
    store: Fixture,
    /// Hashes of the compactions that finished since the last start.
    stored: Vec<KeyValueHash>,
    /// Compactions started since the last start, including a resumed one.
    begun: Vec<Begun>,
}

impl Run {
    fn key(&mut self) -> Bytes {
        Bytes::from(format!("k{:02}", self.rng.below(self.keys)))
    }

    fn request(&mut self) -> pb::RangeRequest {
        let key = self.key();
        let range_end = match self.rng.below(5) {
            0 => Bytes::new(),
            1 => Bytes::from_static(b"\0"),
            _ => self.key(),
        };
        let current = self.model.current() as u64;
        let rng = &mut self.rng;
        let mut rarely = |bound: u64| {
            if rng.below(8) == 0 { rng.below(bound + 1) as i64 } else { 0 }
        };
        let filters = [rarely(current), rarely(current), rarely(current), rarely(current)];
        pb::RangeRequest {
            key,
            range_end,
            revision: match rng.below(3) {
                0 => current as i64 - rng.below(30) as i64 + 1,
                _ => 0,
            },
            limit: if rng.below(2) == 0 { rng.below(7) as i64 } else { 0 },
            sort_order: if rng.below(2) == 0 { rng.below(3) as i32 } else { 0 },
            sort_target: if rng.below(2) == 0 { rng.below(5) as i32 } else { 0 },
            keys_only: rng.below(5) == 0,
            count_only: rng.below(5) == 0,
            min_mod_revision: filters[0],
            max_mod_revision: filters[1],
            min_create_revision: filters[2],
            max_create_revision: filters[3],
            ..Default::default()
        }
    }

    fn txn(&mut self) {
        let mut now = self.model.pairs(self.model.current()).clone();
        let begin = self.model.current();
        let mut records: Vec<(RecordKey, Bytes)> = Vec::new();
        let ops: Vec<_> = (0..1 + self.rng.below(4))
            .map(|_| {
                (
                    self.rng.below(10),
                    self.request(),
                    Bytes::from(format!("v{}", self.rng.next_u64() % 1000)),
                    self.rng.below(3) as i64,
                )
            })
            .collect();
        let mut txn = self.store.mvcc_writer.txn(&mut self.store.writer);
        for (kind, request, value, lease) in ops {
            let revision = Revision::new(begin + 1, records.len() as i64);
            match kind {
                0..5 => {
                    let prior = now.get(&request.key).cloned();
                    let put = txn.put(request.key.clone(), value.clone(), lease).unwrap();
                    let prior_lease = prior.as_ref().map_or(0, |prior| prior.lease);
                    assert_eq!(put, Put { revision: begin + 1, prior_lease });
                    let kv = KeyValue {
                        key: request.key.clone(),
                        create_revision: prior
                            .as_ref()
                            .map_or(begin + 1, |prior| prior.create_revision),
                        mod_revision: begin + 1,
                        version: prior.as_ref().map_or(1, |prior| prior.version + 1),
                        value,
                        lease,
                    };
                    records.push((
                        RecordKey { revision, tombstone: false },
                        kv.encode_to_vec().into(),
                    ));
                    now.insert(request.key, kv);
                }
                5..7 => {
                    let inside = pb::RangeRequest {
                        key: request.key,
                        range_end: request.range_end,
                        ..Default::default()
                    };
                    let at = begin + i64::from(!records.is_empty());
                    let expected: Vec<_> = self.model.range(&now, at, &inside).unwrap().kvs;
                    let deleted = txn.delete_range(&inside.key, &inside.range_end).unwrap();
                    let expected_deleted: Vec<_> = expected
                        .iter()
                        .map(|kv| Deleted { key: kv.key.clone(), lease: kv.lease })
                        .collect();
                    assert_eq!(deleted, expected_deleted);
                    for kv in expected {
                        let revision = Revision::new(begin + 1, records.len() as i64);
                        let record = KeyValue { key: kv.key.clone(), ..Default::default() };
                        records.push((
                            RecordKey { revision, tombstone: true },
                            record.encode_to_vec().into(),
                        ));
                        now.remove(&kv.key);
                    }
                }
                _ => {
                    let at = begin + i64::from(!records.is_empty());
                    assert_eq!(ReadView::revision(&txn), at);
                    check_same(
                        range_request(&txn, &request),
                        self.model.range(&now, at, &request),
                        &request,
                    );
                }
            }
        }
        let changes = txn.end();
        assert_eq!(changes.is_some(), !records.is_empty());
        let Some(changes) = changes else { return };
        assert_eq!(changes.revision, begin + 1);
        assert_eq!(changes.changes.len(), records.len());
        for (change, (key, value)) in changes.changes.iter().zip(&records) {
            let mut kv = KeyValue::decode(&value[..]).unwrap();
            kv.mod_revision = begin + 1;
            assert_eq!((change.tombstone, &change.kv), (key.tombstone, &kv));
        }
        self.model.history.push(now);
        self.model.records.extend(records);
    }

    fn compact(&mut self) {
        let revision = self.model.current() - self.rng.below(12) as i64 + 1;
        let result = self.store.mvcc_writer.compact(&mut self.store.writer, revision);
        if revision <= self.model.compacted {
            assert!(matches!(result, Err(Error::Compacted)));
        } else if revision > self.model.current() {
            assert!(matches!(result, Err(Error::Future)));
        } else {
            result.unwrap();
            let hash_stored = self.begun.len() == self.stored.len() && revision > 0;
            let previous = self.model.compacted;
            self.begun.push(Begun { revision, previous, hash_stored, resumed: false });
            self.model.compacted = revision;
        }
    }

    fn compaction_step(&mut self) {
        let records = 1 + self.rng.below(6) as usize;
        self.store.mvcc.compaction_hash_step(records).unwrap();
        let step = self.store.mvcc_writer.compact_step(&mut self.store.writer, records).unwrap();
        if let CompactStep::Finished { hash, .. } = step {
            let begun = self.begun[self.stored.len()];
            assert_eq!((hash.revision, hash.compact_revision), (begun.revision, begun.previous));
            let hash_stored = self.store.mvcc.stored_hashes().contains(&hash);
            assert_eq!(hash_stored, begun.hash_stored);
            if !begun.resumed {
                let expected = self.model.hash(begun.previous, begun.revision, true);
                assert_eq!(
                    hash.hash, expected,
                    "compaction from {} to {}",
                    begun.previous, begun.revision
                );
            }
            self.stored.push(hash);
        }
        self.store.writer.end_local();
    }

    fn reads(&mut self) {
        let request = self.request();
        let current = self.model.current();
        let expected = self.model.range(self.model.pairs(current), current, &request);
        check_same(range_request(&*self.store.mvcc, &request), expected.clone(), &request);
        check_same(range_request(&self.store.mvcc.pin(), &request), expected.clone(), &request);
        if is_key_order(&request) && !has_revision_filters(&request) {
            self.stream(&request, expected);
        }
        let at = self.model.current() - self.rng.below(8) as i64;
        let hash = self.store.mvcc.hash_by_revision(at);
        match self.store.mvcc.stored_hashes().into_iter().find(|hash| hash.revision == at) {
            Some(stored) => assert_eq!(hash.unwrap().0, stored),
            None if at > 0 && at < self.model.compacted => {
                assert!(matches!(hash, Err(Error::Compacted)))
            }
            None => {
                let (hash, seen) = hash.unwrap();
                assert_eq!((hash.compact_revision, seen), (self.model.compacted, current));
                if at > 0 {
                    let expected = self.model.hash(self.model.compacted, at, false);
                    assert_eq!((hash.hash, hash.revision), (expected, at));
                }
            }
        }
    }

    fn stream(
        &mut self,
        request: &pb::RangeRequest,
        expected: Result<pb::RangeResponse, &'static str>,
    ) {
        let mut cursor = RangeCursor::new(request.clone());
        let mut merged = pb::RangeResponse::default();
        loop {
            match cursor.next(&*self.store.mvcc, 40) {
                Ok(Some(chunk)) => {
                    assert!(merged.header.is_none(), "a chunk before the last one has a header");
                    merged = pb::RangeResponse {
                        header: chunk.header,
                        more: chunk.more,
                        count: chunk.count,
                        kvs: merged.kvs.into_iter().chain(chunk.kvs).collect(),
                    };
                }
                Ok(None) => return check_same(Ok(merged), expected, request),
                Err(error) => return check_same(Err(error), expected, request),
            }
        }
    }

    fn reopen(mut self) -> Self {
        let crash = self.rng.below(2) == 0;
        if crash {
            // Commit first: a crash must not lose anything that was committed.
            self.store.commit();
            let mut rng = platform::SeededRng::new(self.rng.next_u64());
            self.store.disk.crash(&mut rng);
        }
        self.store = self.store.reopen();
        let leases: Vec<_> =
            self.model.pairs(self.model.current()).values().filter(|kv| kv.lease != 0).collect();
        let expected: Vec<_> = leases.iter().map(|kv| (kv.key.clone(), kv.lease)).collect();
        assert_eq!(self.store.restored.leases, expected);
        assert_eq!(self.store.mvcc.revision(), self.model.current());
        assert_eq!(self.store.mvcc.compact_revision(), self.model.compacted);
        assert!(self.store.mvcc.stored_hashes().is_empty());
        // A compaction that had not finished is resumed, from the last one that had.
        let open = self.begun.get(self.stored.len()).copied();
        let revision = self.model.compacted;
        self.begun = open
            .map(|open| Begun {
                revision,
                previous: open.previous,
                hash_stored: false,
                resumed: true,
            })
            .into_iter()
            .collect();
        self.stored.clear();
        assert_eq!(self.store.mvcc.is_compacting(), open.is_some());
        self
    }
}

fn check_same(
    result: Result<pb::RangeResponse, Error>,
    expected: Result<pb::RangeResponse, &'static str>,
    request: &pb::RangeRequest,
) {
    let result = result.map_err(|error| match error {
        Error::Compacted => "compacted",
        Error::Future => "future",
        error => panic!("{error}"),
    });
    assert_eq!(result, expected, "{request:?}");
}

#[test]
fn the_store_matches_a_naive_model() {
    for seed in testplatform::seeds(0..8) {
        let mut run = Run {
            rng: Rng::new(seed),
            keys: [6, 30, 90, 2][seed as usize % 4],
            model: Model::new(),
            store: Fixture::new(),
            stored: Vec::new(),
            begun: Vec::new(),
        };
        for _ in 0..600 {
            match run.rng.below(40) {
                0 => run.compact(),
                1 => run.store.commit(),
                2 if run.rng.below(4) == 0 => run = run.reopen(),
                3..12 => run.compaction_step(),
                12..26 => run.txn(),
                _ => run.reads(),
            }
        }
    }
}

#[test]
fn a_new_store_starts_at_revision_1() {
    let mut store = Fixture::new();
    assert_eq!((store.mvcc.revision(), store.mvcc.compact_revision()), (1, -1));
    assert_eq!(store.delete("a", ""), 0);
    assert_eq!(store.mvcc.revision(), 1, "a delete without effect must not increment the revision");
    assert_eq!(store.put("a", "1"), 2);
    let store = store.reopen();
    assert_eq!(store.mvcc.revision(), 2);
}

/// etcd issue 17780: the last record was a tombstone, the compaction removed it, and the crash came
/// before the compaction was marked as finished.
#[test]
fn the_revision_survives_a_compaction_that_removes_all_records() {
    let mut store = Fixture::new();
    store.put("a", "1");
    store.delete("a", "");
    store.put("b", "1");
    let last = store.mvcc.revision() + 1;
    store.delete("b", "");
    store.compact(last);
    assert_eq!(store.mvcc.keys(), 0);
    let store = store.reopen();
    assert_eq!((store.mvcc.revision(), store.mvcc.compact_revision()), (last, last));
}

#[test]
fn a_range_of_several_chunks_is_read_completely() {
    let mut store = Fixture::new();
    for number in 0..5000 {
        store.put(&format!("{number:05}"), "x");
    }
    store.delete("01000", "04000");
    let read = |revision, limit, keys_only| {
        let options = RangeOptions {
            key: b"\0",
            end: b"\0",
            revision,
            limit,
            keys_only,
            total_count: true,
            ..Default::default()
        };
        let result = ReadView::range(&*store.mvcc, &options).unwrap();
        (result.kvs.len(), result.count)
    };
    for keys_only in [false, true] {
        assert_eq!(read(0, 0, keys_only), (2000, 2000));
        assert_eq!(read(0, 1500, keys_only), (1500, 2000));
        assert_eq!(read(5001, 0, keys_only), (5000, 5000));
        assert_eq!(read(1501, 0, keys_only), (1500, 1500));
        assert_eq!(read(5001, 4500, keys_only), (4500, 5000));
    }
}

#[test]
fn the_first_pairs_of_a_long_sorted_range_are_those_of_the_whole_range() {
    let mut store = Fixture::new();
    let mut rng = Rng::new(88);
    for _ in 0..9000 {
        store.put(&format!("{:04}", rng.below(5000)), "x");
    }
    for (sort_target, sort_order) in (0..4).flat_map(|target| [(target, 1), (target, 2)]) {
        for revision in [0, 6000] {
            let read = |limit| {
                let request = pb::RangeRequest {
                    key: "\0".into(),
                    range_end: "\0".into(),
                    sort_target,
                    sort_order,
                    revision,
                    limit,
                    ..Default::default()
                };
                range_request(&*store.mvcc, &request).unwrap()
            };
            let mut expected = read(0);
            expected.kvs.truncate(10);
            assert_eq!(read(10), pb::RangeResponse { more: true, ..expected });
        }
    }
}

#[test]
fn a_compaction_is_under_way_also_during_its_steps() {
    let mut store = Fixture::new();
    store.put("a", "old");
    let last = store.put("a", "new");
    store.mvcc_writer.compact(&mut store.writer, last).unwrap();
    while store.mvcc.compaction_hash_step(100).unwrap() {}
    let mut seen = Vec::new();
    let mut look = || {
        seen.push(store.mvcc.is_compacting());
        true
    };
    let work = store.mvcc_writer.compact_step_while(&mut store.writer, 100, &mut look);
    assert!(matches!(work.unwrap().step, CompactStep::Finished { .. }));
    assert!(!seen.is_empty() && !seen.contains(&false), "{seen:?}");
    assert!(!store.mvcc.is_compacting());
}

#[test]
fn a_compaction_does_not_change_a_listing_that_is_not_sent_yet() {
    let mut store = Fixture::new();
    store.put("b", "committed");
    store.commit();
    store.put("a", "pending");
    store.put("c", "pending too");
    let options = RangeOptions { key: b"a", end: b"z", ..Default::default() };
    let expected = ReadView::range(&*store.mvcc, &options).unwrap().kvs;
    let (listing, _) = store.mvcc.list(&options).unwrap();
    store.delete("a", "z");
    let last = store.put("a", "new");
    store.compact(last);
    let mut bytes = Vec::new();
    listing.encode(&mut bytes, || ());
    assert_eq!(pb::RangeResponse::decode(&bytes[..]).unwrap().kvs, expected);
}

#[test]
fn a_listing_that_a_compaction_passes_is_metered_once() {
    use std::cell::{Cell, RefCell};
    /// Counts bytes, and compacts at the first pair.
    struct Compacting(RefCell<Fixture>, Cell<usize>);
    impl std::fmt::Debug for Compacting {
        fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            self.1.fmt(formatter)
        }
    }
    impl Meter for Compacting {
        fn count(&self, bytes: usize) -> bool {
            self.1.set(self.1.get() + bytes);
            let mut store = self.0.borrow_mut();
            if store.mvcc.compact_revision() <= 0 {
                let last = store.put("00000", "new");
                store.compact(last);
            }
            true
        }
        fn begin_again(&self) {
            self.1.set(0);
        }
    }
    let mut store = Fixture::new();
    for number in 0..5000 {
        store.put(&format!("{number:05}"), "x");
    }
    let mvcc = store.mvcc.clone();
    let meter = Compacting(RefCell::new(store), Cell::new(0));
    let options =
        RangeOptions { key: b"\0", end: b"\0", meter: Some(&meter), ..Default::default() };
    let (_, revision) = mvcc.list(&options).unwrap();
    let bytes = 5000 * (size_of::<KeyValue>() + "00000".len()) + 4999 + "new".len();
    assert_eq!((revision, meter.1.get()), (5002, bytes));
}

#[test]
fn a_store_with_a_malformed_record_does_not_open() {
    for (key, value) in [
        (&b"short"[..], &b""[..]),
        (&[0; 17][..], b""),
        (&Revision::new(2, 0).to_bytes()[..], b"\x0a\x05ab"),
        (&Revision::new(2, 1 << 32).to_bytes()[..], b"\x0a\x01a"),
    ] {
        let mut store = Fixture::new();
        store.writer.put(backend::Bucket::Key, key, Bytes::copy_from_slice(value));
        store.writer.end_local();
        assert!(Mvcc::open(store.writer.backend(), &mut store.writer).is_err());
    }
}

/// Runs with real threads: a writer moves units between keys, readers check that their sum stays
/// the same, compactions and hashes run at the same time, and a slow client watches.
#[test]
fn concurrent_readers_never_see_part_of_a_transaction() {
    const KEYS: usize = 40;
    const ROUNDS: u64 = 3000;
    let mut store = Fixture::new();
    let key = |number: usize| Bytes::from(format!("k{number:02}"));
    let value = |units: u64| Bytes::from(units.to_string());
    let units_of = |kv: &KeyValue| std::str::from_utf8(&kv.value).unwrap().parse::<u64>().unwrap();
    let mut units = [10u64; KEYS];
    let mut txn = store.mvcc_writer.txn(&mut store.writer);
    for number in 0..KEYS {
        txn.put(key(number), value(10), 0).unwrap();
    }
    txn.end().unwrap();
    let done = std::sync::atomic::AtomicBool::new(false);
    let is_done = || done.load(std::sync::atomic::Ordering::Acquire);
    let mvcc = store.mvcc.clone();
    let stream = mvcc.watch_stream(Box::new(|| {}));
    let watch = |watch_id, start_revision| {
        let key = "k".into();
        let range_end = "l".into();
        stream.create(&pb::WatchCreateRequest {
            key,
            range_end,
            start_revision,
            watch_id,
            ..Default::default()
        });
    };
    watch(1, 2);
    std::thread::scope(|scope| {
        for reader in 0..2 {
            let mvcc = &mvcc;
            scope.spawn(move || {
                let all = pb::RangeRequest {
                    key: "\0".into(),
                    range_end: "\0".into(),
                    ..Default::default()
                };
                while !is_done() {
                    let revision = if reader == 0 { 0 } else { mvcc.revision() };
                    match range_request(&**mvcc, &pb::RangeRequest { revision, ..all.clone() }) {
                        Ok(response) => {
                            assert_eq!(
                                response.kvs.iter().map(units_of).sum::<u64>(),
                                10 * KEYS as u64
                            );
                            assert_eq!(response.count, response.kvs.len() as i64);
                        }
                        Err(Error::Compacted) => assert_ne!(revision, 0),
                        Err(error) => panic!("{error}"),
                    }
                }
            });
        }
        scope.spawn(|| {
            while !is_done() || mvcc.is_compacting() {
                mvcc.compaction_hash_step(50).unwrap();
                match mvcc.hash_by_revision(0) {
                    Ok(_) | Err(Error::Compacted) => {}
                    Err(error) => panic!("{error}"),
                }
            }
        });
        let watcher = scope.spawn(|| {
            let all =
                pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
            let mut units = BTreeMap::new();
            let mut revision = 0;
            let mut watch_id = 1;
            loop {
                let over = is_done();
                mvcc.sync_watchers(200).unwrap();
                while let Some(response) = stream.next() {
                    match response {
                        watch::Response::Events { events, watch_id: of, .. } if of == watch_id => {
                            for event in events.iter() {
                                assert!(event.change.kv.mod_revision >= revision);
                                revision = event.change.kv.mod_revision;
                                units.insert(
                                    event.change.kv.key.clone(),
                                    units_of(&event.change.kv),
                                );
                            }
                            assert_eq!(
                                units.values().sum::<u64>(),
                                10 * KEYS as u64,
                                "at {revision}"
                            );
                        }
                        watch::Response::Compacted { .. } => {
                            // Like real clients: list, then watch from there.
                            let list = range_request(&*mvcc, &all).unwrap();
                            revision = list.header.unwrap().revision;
                            units =
                                list.kvs.iter().map(|kv| (kv.key.clone(), units_of(kv))).collect();
                            watch_id += 1;
                            watch(watch_id, revision + 1);
                        }
                        _ => {}
                    }
                }
                if over && mvcc.watch_hub().counts().slow == 0 && stream.waiting() == 0 {
                    return revision;
                }
            }
        });
        let mut rng = Rng::new(1);
        for round in 0..ROUNDS {
            let from = rng.below(KEYS as u64) as usize;
            let to = (from + 1 + rng.below(KEYS as u64 - 1) as usize) % KEYS;
            let moved = units[from].min(rng.below(4));
            units[from] -= moved;
            units[to] += moved;
            let mut txn = store.mvcc_writer.txn(&mut store.writer);
            txn.put(key(from), value(units[from]), 0).unwrap();
            txn.put(key(to), value(units[to]), 0).unwrap();
            txn.end().unwrap();
            store.writer.end_entry(round + 1, 1);
            if round % 300 == 299 {
                store.mvcc_writer.compact(&mut store.writer, mvcc.revision() - 20).unwrap();
            }
            store.mvcc_writer.compact_step(&mut store.writer, 10).unwrap();
            if round % 100 == 0 {
                store.committer.commit().unwrap();
            }
        }
        while store.mvcc_writer.compact_step(&mut store.writer, 100).unwrap() != CompactStep::Idle {
        }
        done.store(true, std::sync::atomic::Ordering::Release);
        assert_eq!(watcher.join().unwrap(), mvcc.revision());
    });
}

/// A store in which one compaction happens between the two reads of the first chunk.
struct CompactedOnce<'a> {
    mvcc: &'a Mvcc,
    passed: std::cell::Cell<bool>,
}

impl ReadView for CompactedOnce<'_> {
    fn range(&self, options: &RangeOptions<'_>) -> Result<RangeResult, Error> {
        if options.count_only && !self.passed.replace(true) {
            return Err(Error::Compacted);
        }
        self.mvcc.range(options)
    }

    fn revision(&self) -> i64 {
        self.mvcc.revision()
    }

    fn compact_revision(&self) -> i64 {
        self.mvcc.compact_revision()
    }
}

#[test]
fn a_range_stream_at_the_current_revision_survives_a_compaction_before_its_first_chunk() {
    let mut store = Fixture::new();
    for key in ["a", "b", "c"] {
        store.put(key, "1");
    }
    let request = |revision| pb::RangeRequest {
        key: "a".into(),
        range_end: "z".into(),
        limit: 2,
        revision,
        ..pb::RangeRequest::default()
    };
    let first = |revision| {
        let view = CompactedOnce { mvcc: &store.mvcc, passed: false.into() };
        RangeCursor::new(request(revision)).next(&view, 1 << 20)
    };
    let chunk = first(0).unwrap().expect("a chunk");
    assert_eq!((chunk.kvs.len(), chunk.count, chunk.more), (2, 3, true));
    // At a requested revision, the client gets the error.
    assert!(matches!(first(4), Err(Error::Compacted)));
}

#[test]
fn a_range_stream_has_one_revision_and_small_chunks_also_with_negative_numbers() {
    for (revision, limit) in [(0, 0), (-1, 0), (0, -1), (i64::MIN, i64::MIN)] {
        let mut store = Fixture::new();
        for number in 0..30 {
            store.put(&format!("k{number:02}"), "old");
        }
        let mut cursor = RangeCursor::new(pb::RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            revision,
            limit,
            ..pb::RangeRequest::default()
        });
        let mut kvs = cursor.next(&*store.mvcc, 40).unwrap().unwrap().kvs;
        assert!(kvs.len() < 30, "limit {limit}");
        store.put("k29", "new");
        while let Some(chunk) = cursor.next(&*store.mvcc, 40).unwrap() {
            kvs.extend(chunk.kvs);
        }
        let old = kvs.iter().filter(|kv| kv.value == "old");
        assert_eq!(old.count(), 30, "revision {revision}");
    }
}
