//! Tests of direct delivery: a client receives the same messages, whichever thread sends them.

use std::sync::atomic::AtomicBool;
use std::sync::mpsc;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message;

use super::super::direct::{DIRECT_BYTES_MAX, DIRECT_EVENTS_MAX, DIRECT_STREAMS_MAX};
use super::*;

/// What the client of a stream receives.
#[derive(Default)]
struct Socket {
    messages: Mutex<Vec<pb::WatchResponse>>,
    /// Every message of the sink with a multiple of this number is refused; 0 for none.
    refuse_every: usize,
    attempts: AtomicUsize,
    direct: AtomicUsize,
    flushes: AtomicUsize,
}

impl Sink for Arc<Socket> {
    fn send(
        &self,
        mvcc: &dyn PriorRecords,
        response: &Response,
        bytes_max: usize,
    ) -> Option<usize> {
        let attempt = self.attempts.fetch_add(1, Ordering::Relaxed) + 1;
        response.send_encoded(mvcc, Default::default(), bytes_max, |parts| {
            // Lets the task overtake this thread, if the queue allows that.
            std::thread::yield_now();
            let accepts = !attempt.is_multiple_of(self.refuse_every);
            if accepts {
                let message = pb::WatchResponse::decode(&parts.concat()[..]).unwrap();
                self.messages.lock().push(message);
                self.direct.fetch_add(1, Ordering::Relaxed);
            }
            accepts
        })
    }

    fn flush(&self) {
        self.flushes.fetch_add(1, Ordering::Relaxed);
    }
}

/// A stream with a sink, and its task, which runs only after a wake-up.
struct Client {
    stream: WatchStream,
    socket: Arc<Socket>,
    wakes: mpsc::Receiver<()>,
    is_running: bool,
    held: Option<Response>,
}

impl Client {
    fn new(store: &Fixture, refuse_every: usize, requests: &[pb::WatchCreateRequest]) -> Self {
        let socket = Arc::new(Socket { refuse_every, ..Socket::default() });
        let (wake, wakes) = mpsc::channel();
        let wake = Box::new(move || wake.send(()).unwrap());
        let sink = Box::new(socket.clone());
        let mut client = Self {
            stream: store.mvcc.watch_stream_with_sink(wake, sink),
            socket,
            wakes,
            is_running: false,
            held: None,
        };
        for request in requests {
            client.stream.create(request);
        }
        client.run();
        client
    }

    /// Sends the response that the task holds, or takes the next. Returns false if the task waits.
    fn step(&mut self) -> bool {
        if let Some(response) = self.held.take() {
            let message = response.into_message(self.stream.mvcc().as_ref()).unwrap();
            self.socket.messages.lock().push(message);
            return true;
        }
        if !self.is_running && self.wakes.try_recv().is_err() {
            return false;
        }
        self.held = self.stream.next();
        self.is_running = self.held.is_some();
        true
    }

    fn run(&mut self) {
        while self.step() {}
    }

    /// The messages that the applier has sent, and its flushes.
    fn direct(&self) -> (usize, usize) {
        let Socket { direct, flushes, .. } = &*self.socket;
        (direct.load(Ordering::Relaxed), flushes.load(Ordering::Relaxed))
    }

    fn received(&self) -> usize {
        self.socket.messages.lock().len()
    }
}

fn with_prior(key: &str, range_end: &str, start_revision: i64) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { prev_kv: true, ..request(key, range_end, start_revision) }
}

#[test]
fn the_applier_sends_a_batch_with_one_flush_and_no_wake_up() {
    let mut store = Fixture::new();
    let mut client = Client::new(&store, 0, &[with_prior("a", "", 0)]);
    store.put("a", "1");
    store.put("a", "2");
    assert_eq!(client.direct(), (0, 0));
    store.mvcc.flush_watches();
    store.mvcc.flush_watches();
    assert_eq!(client.direct(), (2, 1));
    assert!(!client.step(), "the task must not be woken");
    let last = client.socket.messages.lock().pop().unwrap();
    assert_eq!(last.events[0].prev_kv.as_ref().unwrap().value, "1");
    assert_eq!(store.mvcc.watch_hub().counts().pending_events, 0);
}

#[test]
fn the_applier_leaves_what_exceeds_its_limits_to_the_tasks() {
    let mut store = Fixture::new();
    let new = |store: &Fixture, key| Client::new(store, 0, &[with_prior(key, "", 0)]);

    let mut clients: Vec<_> = (0..20).map(|_| new(&store, "streams")).collect();
    store.put("streams", "1");
    store.mvcc.flush_watches();
    let direct: usize = clients.iter().map(|client| client.direct().0).sum();
    assert_eq!(direct, DIRECT_STREAMS_MAX);
    clients.iter_mut().for_each(Client::run);
    assert!(clients.iter().all(|client| client.received() == 2));

    // A long batch must not fill the queue: the task is woken before the flush.
    let mut client = new(&store, "events");
    for _ in 0..=DIRECT_EVENTS_MAX {
        assert!(!client.step());
        store.put("events", "1");
    }
    client.run();
    assert_eq!(client.received(), 2 + DIRECT_EVENTS_MAX);

    // Previous values count.
    let mut client = new(&store, "bytes");
    for _ in 0..2 {
        store.put("bytes", &"x".repeat(DIRECT_BYTES_MAX * 2 / 5));
    }
    store.mvcc.flush_watches();
    client.run();
    assert_eq!((client.direct(), client.received()), ((1, 1), 3));
}

#[test]
fn a_change_for_all_watchers_of_a_large_stream_fits_into_its_queue() {
    let mut store = Fixture::new();
    let mut client = Client::new(&store, 0, &vec![request("a", "", 0); 3000]);
    store.put("a", &"x".repeat(10_000));
    store.mvcc.flush_watches();
    assert_eq!(store.mvcc.watch_hub().counts().slow, 0);
    client.run();
    assert_eq!((client.direct(), client.received()), ((0, 0), 6000));
    // The queue is still bounded.
    for _ in 0..3 {
        store.put("a", "1");
    }
    assert_eq!(store.mvcc.watch_hub().counts().slow, 3000);
}

/// Puts and deletes a few keys, some of them twice.
fn write(store: &mut Fixture, rng: &mut Rng) {
    let mut txn = store.mvcc_writer.txn(&mut store.writer);
    for _ in 0..=rng.below(2) * rng.below(4) {
        let key = vec![b'a' + rng.below(3) as u8];
        if rng.below(4) == 0 {
            txn.delete_range(&key, b"").unwrap();
        } else {
            let len = [0, 5, 120, 20_000][rng.below(4) as usize];
            let lease = rng.below(3) as i64 - 1;
            let value = vec![rng.next_u64() as u8; len];
            txn.put(key.into(), value.into(), lease).unwrap();
        }
    }
}

#[test]
fn the_parts_of_a_response_are_its_protobuf_encoding() {
    let mut store = Fixture::new();
    let mut rng = Rng::new(1);
    let (stream, _) = stream(&store);
    let create = |watch_id, start| {
        stream.create(&request("a", "z", start));
        stream.create(&pb::WatchCreateRequest { watch_id, ..with_prior("a", "z", start) });
    };
    create(i64::MIN, 0);
    for _ in 0..60 {
        write(&mut store, &mut rng);
    }
    store.commit();
    let mvcc = store.mvcc.clone();
    create(i64::MAX, 1);
    let mut compared = 0;
    while let Some(response) = stream.next().or_else(|| {
        sync(&store);
        stream.next()
    }) {
        let mut header = pb::ResponseHeader {
            cluster_id: u64::MAX,
            member_id: u64::MAX,
            raft_term: u64::MAX,
            revision: 0,
        };
        let mut encoded = Vec::new();
        let bytes = response.send_encoded(&*mvcc, header, usize::MAX, |parts| {
            encoded = parts.concat();
            true
        });
        let mut message = response.clone().into_message(&*mvcc).unwrap();
        assert_eq!(bytes.is_none(), message.events.is_empty());
        let Some(bytes) = bytes else { continue };
        let below = response.send_encoded(&*mvcc, header, bytes - 1, |_| true);
        assert_eq!((bytes, below), (encoded.len(), None));
        header.revision = revision(&message);
        message.header = Some(header);
        assert!(encoded == message.encode_to_vec());
        for event in &message.events {
            let kv = event.kv.as_ref().unwrap();
            let wants_prior = [i64::MIN, i64::MAX].contains(&message.watch_id)
                && kv.create_revision != kv.mod_revision;
            let prior = mvcc.get(&kv.key, kv.mod_revision - 1).unwrap().0;
            assert!(event.prev_kv == prior.filter(|_| wants_prior));
        }
        compared += 1;
    }
    assert!(compared > 80, "{compared}");
}

#[test]
fn a_compacted_previous_pair_is_left_out() {
    let mut store = Fixture::new();
    let mut client = Client::new(&store, 0, &[with_prior("a", "", 0)]);
    store.put("a", "1");
    let second = store.put("a", "2");
    store.put("a", "3");
    store.compact(second);
    store.mvcc.flush_watches();
    client.run();
    let messages = client.socket.messages.lock();
    let events = messages.iter().flat_map(|message| &message.events);
    let priors: Vec<_> = events.map(|event| event.prev_kv.is_some()).collect();
    assert_eq!(priors, [false, false, true]);
}

/// The model is a stream without a sink that gets the same requests.
#[test]
fn refusals_change_neither_the_messages_nor_their_order() {
    let mut direct = 0;
    for seed in 0..40 {
        let mut store = Fixture::new();
        let mut rng = Rng::new(seed);
        let mut client = Client::new(&store, [0, 2, 3, 7][seed as usize % 4], &[]);
        let (model, _) = stream(&store);
        let mut expected = Vec::new();
        for _ in 0..200 {
            let streams = [&client.stream, &model];
            let id = rng.below(3) as i64 + 1;
            let create = pb::WatchCreateRequest {
                watch_id: id,
                prev_kv: id != 1,
                progress_notify: true,
                ..request("a", if id == 2 { "" } else { "z" }, 0)
            };
            match rng.below(24) {
                0 | 1 => assert_eq!(streams[0].create(&create), streams[1].create(&create)),
                2 => streams.iter().for_each(|stream| stream.cancel(id)),
                3 => streams.iter().for_each(|stream| stream.request_progress()),
                4 => streams.iter().for_each(|stream| stream.progress_tick()),
                // A wake-up without a reason.
                5 => client.is_running = true,
                6..=8 => drop(client.step()),
                9..=12 => client.run(),
                13..=17 => store.mvcc.flush_watches(),
                _ => write(&mut store, &mut rng),
            }
            expected.extend(messages(&model));
        }
        store.mvcc.flush_watches();
        client.run();
        assert!(*client.socket.messages.lock() == expected, "seed {seed}");
        direct += client.direct().0;
    }
    assert!(direct > 200, "{direct}");
}

#[test]
fn the_applier_and_a_task_on_another_thread_keep_the_order() {
    const LAST: i64 = 3000;
    let mut store = Fixture::new();
    let mut rng = Rng::new(7);
    let mut client = Client::new(&store, 5, &[with_prior("a", "", 0)]);
    let socket = client.socket.clone();
    let mvcc = store.mvcc.clone();
    let is_written = AtomicBool::new(false);
    let mut next = 2;
    std::thread::scope(|scope| {
        let is_written = &is_written;
        scope.spawn(move || {
            let mut rng = Rng::new(8);
            loop {
                let is_last = is_written.load(Ordering::Acquire);
                while mvcc.sync_watchers(100).unwrap() == SyncStep::More {}
                client.run();
                if is_last && mvcc.watch_hub().counts().slow == 0 {
                    return;
                }
                if rng.below(4) == 0 {
                    client.stream.request_progress();
                }
                client.is_running = client.wakes.recv_timeout(Duration::from_millis(1)).is_ok();
            }
        });
        while store.put("a", "1") < LAST {
            if rng.below(2) == 0 {
                store.mvcc.flush_watches();
                std::thread::yield_now();
            }
        }
        store.mvcc.flush_watches();
        is_written.store(true, Ordering::Release);
    });
    for message in &socket.messages.lock()[1..] {
        for event in &message.events {
            assert_eq!(event.kv.as_ref().unwrap().mod_revision, next);
            next += 1;
        }
        if message.events.is_empty() {
            assert_eq!(revision(message), next - 1, "progress follows its events");
        }
    }
    assert_eq!(next, LAST + 1);
}
