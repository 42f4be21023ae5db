//! A client that resumes a watch after the revision in its last header sees every event once.

use super::*;

/// The size limit of a message for clients that accept fragments.
const MESSAGE_BYTES_MAX: usize = 200_000;

/// The revision and the key of a change, and whether it is a deletion.
type Seen = (i64, Bytes, bool);

/// A client with one watch. It never looks at the revisions of events.
struct Client {
    create: pb::WatchCreateRequest,
    start: i64,
    stream: WatchStream,
    /// Received, but not processed yet: a break loses them.
    parts: std::collections::VecDeque<pb::WatchResponse>,
    /// The events of fragments whose last has not arrived.
    unfinished: Vec<Seen>,
    seen: Vec<Seen>,
}

impl Client {
    fn new(store: &Fixture, rng: &mut Rng) -> Self {
        let (key, end) = [("k", "l"), ("k1", ""), ("k2", "k5")][rng.below(3) as usize];
        let start = 1 + rng.below(store.mvcc.revision() as u64) as i64;
        let create = pb::WatchCreateRequest {
            filters: [vec![], vec![], vec![0], vec![1]][rng.below(4) as usize].clone(),
            prev_kv: rng.below(2) == 0,
            fragment: rng.below(2) == 0,
            progress_notify: true,
            ..request(key, end, start)
        };
        let (stream, _) = stream(store);
        stream.create(&create);
        Self {
            create,
            start,
            stream,
            parts: Default::default(),
            unfinished: Vec::new(),
            seen: Vec::new(),
        }
    }

    fn reconnect(&mut self, store: &Fixture) {
        self.parts.clear();
        self.unfinished.clear();
        self.stream = stream(store).0;
        self.stream.create(&self.create);
    }

    /// Processes one message. Returns false if there is none.
    fn read(&mut self, store: &Fixture, history: &[Seen]) -> bool {
        if self.parts.is_empty()
            && let Some(response) = self.stream.next()
        {
            let message = response.into_message(&*store.mvcc).unwrap();
            let bytes_max = if self.create.fragment { MESSAGE_BYTES_MAX } else { usize::MAX };
            self.parts = fragments(message, bytes_max).into();
        }
        let Some(message) = self.parts.pop_front() else {
            return false;
        };
        if message.created {
            return true;
        }
        for event in &message.events {
            let kv = event.kv.as_ref().unwrap();
            let is_deletion = event.r#type() == EventType::Delete;
            let key = Bytes::copy_from_slice(&kv.key);
            self.unfinished.push((kv.mod_revision, key, is_deletion));
        }
        if !message.fragment {
            self.seen.append(&mut self.unfinished);
        }
        let header = revision(&message);
        self.create.start_revision = header + 1;
        assert!(
            self.seen.iter().eq(self.expected(history, header)),
            "the header has revision {header}, the last event is {:?}",
            self.seen.last()
        );
        if message.canceled {
            self.reconnect(store);
        }
        true
    }

    fn expected<'a>(&'a self, history: &'a [Seen], up_to: i64) -> impl Iterator<Item = &'a Seen> {
        let watched = Watched::from_request(&self.create.key, &self.create.range_end).unwrap();
        history.iter().filter(move |(revision, key, is_deletion)| {
            (self.start..=up_to).contains(revision)
                && watched.contains(key)
                && !self.create.filters.contains(&i32::from(*is_deletion))
        })
    }

    fn stall(&self) {
        if !self.parts.is_empty() {
            self.stream.stall();
        } else if let Some(response) = self.stream.next() {
            self.stream.put_back(response);
        }
    }
}

/// One transaction: puts of distinct keys, or a deletion.
fn write(store: &mut Fixture, rng: &mut Rng, value_bytes: usize, history: &mut Vec<Seen>) {
    let key = |rng: &mut Rng| Bytes::from(format!("k{}", rng.below(6)));
    let mut txn = store.mvcc_writer.txn(&mut store.writer);
    if rng.below(5) == 0 {
        txn.delete_range(&key(rng), b"l").unwrap();
    } else {
        let keys: BTreeSet<Bytes> = (0..=rng.below(4)).map(|_| key(rng)).collect();
        for key in keys {
            txn.put(key, vec![7; value_bytes].into(), 0).unwrap();
        }
    }
    if let Some(written) = txn.end() {
        for change in &written.changes {
            let key = Bytes::copy_from_slice(&change.kv.key);
            history.push((written.revision, key, change.tombstone));
        }
    }
}

#[test]
fn a_client_that_resumes_from_any_header_sees_every_event_once() {
    for seed in testplatform::seeds(0..8) {
        run(seed);
    }
}

fn run(seed: u64) {
    let mut rng = Rng::new(seed);
    let mut store = Fixture::new();
    let event_bytes_max = [usize::MAX, 4 << 20, 1 << 20, 1 << 10][seed as usize % 4];
    store.mvcc.watch_hub().set_event_bytes_max(event_bytes_max);
    let mut history = Vec::new();
    // More revisions than a batch has.
    for _ in 0..1300 {
        write(&mut store, &mut rng, 1, &mut history);
    }
    let mut clients: Vec<Client> = (0..6).map(|_| Client::new(&store, &mut rng)).collect();
    let mut begun = None;
    for _ in 0..1500 {
        let client = &mut clients[rng.below(6) as usize];
        match rng.below(32) {
            0..5 => write(&mut store, &mut rng, 10, &mut history),
            5 | 6 => write(&mut store, &mut rng, 90_000, &mut history),
            7..11 => {
                let records_max = 1 + rng.below(6000) as usize;
                store.mvcc.sync_watchers(records_max).unwrap();
            }
            // A step during which other things happen.
            11 => match begun.take() {
                None => begun = Round::begin(&store.mvcc),
                Some(mut round) => {
                    let read = round.read(&store.mvcc, 500);
                    round.finish(&store.mvcc, read).unwrap();
                }
            },
            12 => client.reconnect(&store),
            13 => client.stream.cancel(0),
            14 => client.stream.request_progress(),
            15 => client.stream.progress_tick(),
            16..22 => client.stall(),
            _ => drop(client.read(&store, &history)),
        }
    }
    if let Some(mut round) = begun {
        let read = round.read(&store.mvcc, 500);
        round.finish(&store.mvcc, read).unwrap();
    }
    let mut is_active = true;
    while is_active {
        is_active = store.mvcc.sync_watchers(5000).unwrap() == SyncStep::More;
        for client in &mut clients {
            while client.read(&store, &history) {
                is_active = true;
            }
        }
        is_active |= store.mvcc.watch_hub().counts().slow > 0;
    }
    for client in &clients {
        let expected = client.expected(&history, i64::MAX);
        assert!(client.seen.iter().eq(expected), "seed {seed}");
    }
    assert_eq!(store.mvcc.watch_hub().event_bytes(), 0);
}

#[test]
fn stalled_streams_leave_the_memory_to_a_stream_that_is_read() {
    const BYTES_MAX: usize = 4 << 20;
    let mut store = Fixture::new();
    let mvcc = store.mvcc.clone();
    mvcc.watch_hub().set_event_bytes_max(BYTES_MAX);
    for _ in 0..50 {
        store.put("a", &"x".repeat(100_000));
    }
    let mut stalled = Vec::new();
    for _ in 0..50 {
        let (stream, _) = stream(&store);
        stream.create(&request("a", "", 1));
        stream.put_back(stream.next().unwrap());
        sync(&store);
        assert!(mvcc.watch_hub().event_bytes() <= BYTES_MAX);
        stalled.push(stream);
    }
    let (read, _) = stream(&store);
    read.create(&request("a", "", 1));
    for stream in [&read, &stalled[0]] {
        let mut events = 0;
        for _ in 0..50 {
            sync(&store);
            let messages = messages(stream).into_iter();
            events += messages.map(|message| message.events.len()).sum::<usize>();
        }
        assert_eq!(events, 50);
    }
}

#[test]
fn a_sync_step_that_waits_for_memory_is_woken() {
    let mut store = Fixture::new();
    let mvcc = store.mvcc.clone();
    mvcc.watch_hub().set_event_bytes_max(1000);
    let (sender, wakes) = std::sync::mpsc::channel();
    let wake = Box::new(move || sender.send(()).unwrap_or_default());
    mvcc.watch_hub().set_sync_waker(wake);
    let (live, _) = stream(&store);
    live.create(&request("a", "", 0));
    assert_eq!(messages(&live).len(), 1);
    store.put("a", &"x".repeat(1000));
    let (behind, _) = stream(&store);
    behind.create(&request("a", "", 1));
    sync(&store);
    assert_eq!(messages(&behind).len(), 1);
    wakes.try_iter().for_each(drop);
    assert_eq!(messages(&live).len(), 1);
    assert!(wakes.try_recv().is_ok());
    sync(&store);
    assert_eq!(messages(&behind).len(), 1);
}

#[test]
fn large_previous_pairs_split_a_batch() {
    let mut store = Fixture::new();
    for key in 0..12 {
        store.put(&format!("k{key}"), &"x".repeat(1 << 20));
    }
    for key in 0..12 {
        store.delete(&format!("k{key}"), "");
    }
    let (stream, _) = stream(&store);
    stream.create(&pb::WatchCreateRequest { prev_kv: true, ..request("k", "l", 14) });
    sync(&store);
    let parts: Vec<_> = messages(&stream)[1..]
        .iter()
        .map(|message| (revision(message), message.events.len()))
        .collect();
    assert_eq!(parts, [(17, 4), (21, 4), (25, 4)]);
}

#[test]
fn a_progress_request_outlasts_a_full_queue() {
    let mut store = Fixture::new();
    let (stream, _) = stream(&store);
    stream.create(&request("a", "", 0));
    // With the response to the creation, these fill the queue.
    for _ in 0..1023 {
        store.put("a", "1");
    }
    stream.request_progress();
    let last = messages(&stream).pop().unwrap();
    assert_eq!((last.watch_id, revision(&last)), (NO_WATCH_ID, 1024));
}
