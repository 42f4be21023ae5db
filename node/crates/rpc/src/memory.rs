//! The memory that all clients together make this process hold: requests that have not arrived
//! completely, results of reads, and responses that the clients have not received yet.
//!
//! One counter for the process, [`HELD`], is compared with a share of the memory that the process
//! may use. Unary requests and responses are counted only above [`SMALL_BYTES_MAX`], so that a small
//! one costs nothing; the module `footprint` counts the rest with the call.
//!
//! A peak of memory makes calls wait, and does not end them. The [`Level`]s are the order in which
//! they begin to wait, so clients that do not read cannot prevent others from writing. While anything
//! waits, the connections of clients that have not received their responses for long are closed
//! ([`unread`]).

mod locks;
mod waiting;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use api::Code;
use bytes::Bytes;
use metrics::Text;
use mvcc::watch::WatchHub;

pub(crate) use self::locks::LockMemory;
use self::waiting::Pause;
pub(crate) use self::waiting::{LARGE_MESSAGES, Line, MESSAGES, READS, UNREAD_POLL, WAS_PAUSED};
use crate::backlog::Backlog;
use crate::status::{Status, TRY_AGAIN};
use crate::{footprint, unread};

/// Smaller unary requests and responses are not counted.
pub(crate) const SMALL_BYTES_MAX: usize = 4096;

/// The memory of the process, if it is not known.
const PROCESS_BYTES_DEFAULT: usize = 2 << 30;

/// Clients may hold this share of the memory. The store, its cache and the log need the rest, and a
/// result exists twice while it is encoded.
const CLIENTS_SHARE: usize = 4;

/// Watchers may have this share of the memory. They last, so they are not counted with the rest: many
/// of them must not prevent large requests.
const WATCHERS_SHARE: usize = 4;

/// Connections and calls may have this share of the memory (the module `footprint`).
const CONNECTIONS_SHARE: usize = 4;

/// Events that wait for their watch streams may have this share of the memory. The member reads the
/// others from the database when their streams can send them.
const EVENTS_SHARE: usize = 16;

/// A single response may have this share of the memory.
const RESPONSE_SHARE: usize = 8;

/// gRPC's own limit of a message, which is also etcd's.
const GRPC_MESSAGE_BYTES_MAX: usize = i32::MAX as usize;

/// Reads count their results in steps of this size.
const READ_STEP_BYTES: usize = 64 * 1024;

static PROCESS_BYTES: AtomicUsize = AtomicUsize::new(PROCESS_BYTES_DEFAULT);
static HELD: AtomicUsize = AtomicUsize::new(0);
static REFUSED: AtomicU64 = AtomicU64::new(0);

/// Amounts of [`HELD`], in eighths of its limit, and what happens from each on.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Level {
    /// A stream with a backlog waits for its client. Requests that arrive slowly fail.
    Scarce = 4,
    /// So does a stream whose connection has a backlog.
    ConnectionBacklog = 5,
    /// Large messages of all streams wait.
    LargeMessages = 6,
    /// Reads wait, unless their results are small.
    Reads = 7,
    /// All messages of streams wait, unless they are small. Large requests arrive one at a time.
    All = 8,
    /// That one request is delayed too.
    Overdraft = 12,
    /// What cannot wait fails: the part of a request that has arrived, and the response of a write.
    Ceiling = 16,
}

impl Level {
    /// Whether clients hold this much.
    pub(crate) fn is_reached(self) -> bool {
        HELD.load(Ordering::SeqCst) >= self.bytes()
    }

    fn bytes(self) -> usize {
        clients_bytes_max() / 8 * self as usize
    }
}

/// Sets the memory that this process may use.
pub fn set_process_bytes(bytes: u64) {
    let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
    PROCESS_BYTES.store(bytes, Ordering::Relaxed);
}

/// The value of [`set_process_bytes`].
pub(crate) fn process_bytes() -> usize {
    PROCESS_BYTES.load(Ordering::Relaxed)
}

/// The limit for all clients together.
fn clients_bytes_max() -> usize {
    PROCESS_BYTES.load(Ordering::Relaxed) / CLIENTS_SHARE
}

/// No watcher is created while all watchers together have more than this.
pub(crate) fn watchers_bytes_max() -> usize {
    PROCESS_BYTES.load(Ordering::Relaxed) / WATCHERS_SHARE
}

/// Passes their shares of the memory to the parts that count their own.
pub(crate) fn share_out(hub: &WatchHub) {
    footprint::set_bytes_max(process_bytes() / CONNECTIONS_SHARE);
    hub.set_event_bytes_max(process_bytes() / EVENTS_SHARE);
}

/// The size limit of a response.
fn response_bytes_max() -> usize {
    response_bytes_max_of(process_bytes() as u64)
}

/// The size limit of a response in a process that may use this much memory.
pub fn response_bytes_max_of(process_bytes: u64) -> usize {
    (process_bytes / RESPONSE_SHARE as u64).min(GRPC_MESSAGE_BYTES_MAX as u64) as usize
}

/// Bytes that a client makes this process hold, until this value is dropped.
#[derive(Debug, Default)]
pub(crate) struct Held {
    bytes: usize,
    /// The backlogs that include these bytes: of their stream, and of its connection.
    backlogs: [Option<Arc<Backlog>>; 2],
    pause: Option<Box<Pause>>,
}

impl Held {
    /// Counts the memory of a response with this size. A read has waited for room before.
    ///
    /// # Errors
    /// `ResourceExhausted` if the response is too large, or if clients hold too much.
    pub(crate) fn response(bytes: usize) -> Result<Self, Status> {
        let max = response_bytes_max();
        if bytes > max {
            REFUSED.fetch_add(1, Ordering::Relaxed);
            // grpc-go's text.
            let text = format!("grpc: trying to send message larger than max ({bytes} vs. {max})");
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        let mut held = Self::default();
        held.grow_or_fail(Level::Ceiling, bytes)?;
        Ok(held)
    }

    /// Counts a message of a stream that has waited for room.
    pub(crate) fn in_backlogs(bytes: usize, backlogs: [Option<Arc<Backlog>>; 2]) -> Self {
        for backlog in backlogs.iter().flatten() {
            backlog.add(bytes);
        }
        let mut held = Self::without_limit(bytes);
        held.backlogs = backlogs;
        held
    }

    /// Counts bytes that replace others.
    pub(crate) fn without_limit(bytes: usize) -> Self {
        HELD.fetch_add(bytes, Ordering::Relaxed);
        Self { bytes, backlogs: Default::default(), pause: None }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Waits until the request with these bytes may receive its next part.
    pub(crate) fn room(&mut self) -> impl Future<Output = ()> {
        poll_fn(|cx| self.poll_room(cx))
    }

    /// See [`Held::room`].
    pub(crate) fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.bytes == 0 || !Level::All.is_reached() {
            return Poll::Ready(());
        }
        let pause = self.pause.get_or_insert_with(|| Box::new(Pause::new()));
        pause.poll(cx)
    }

    /// Lets another request exceed the limit, because this one has arrived.
    pub(crate) fn end_arrival(&mut self) {
        self.pause = None;
    }

    /// Counts `bytes` in total for a request that is arriving.
    pub(crate) fn grow_to(&mut self, bytes: usize) -> Result<(), Status> {
        self.grow_within(Level::Ceiling, bytes)
    }

    /// Like [`Held::grow_to`], but fails beyond `level`.
    pub(crate) fn grow_within(&mut self, level: Level, bytes: usize) -> Result<(), Status> {
        let max = clients_bytes_max();
        if bytes > max {
            REFUSED.fetch_add(1, Ordering::Relaxed);
            let text = format!(
                "quorate: the request needs more than the {max} bytes of memory that all clients together may hold: send a smaller one, or give the member more memory"
            );
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        self.grow_or_fail(level, bytes)
    }

    fn grow_or_fail(&mut self, level: Level, bytes: usize) -> Result<(), Status> {
        if self.grow_up_to(level.bytes(), bytes) { Ok(()) } else { Err(exhausted()) }
    }

    /// Returns false, and counts nothing more, if clients would then hold more than `max`.
    fn grow_up_to(&mut self, max: usize, bytes: usize) -> bool {
        let more = bytes.saturating_sub(self.bytes);
        let add = |held: usize| held.checked_add(more).filter(|sum| *sum <= max);
        let has_grown = HELD.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
        if has_grown.is_ok() {
            self.bytes += more;
        }
        has_grown.is_ok()
    }

    /// Returns the same bytes, which are counted until the last reference to them is dropped.
    pub(crate) fn attach_to(mut self, bytes: Bytes) -> Bytes {
        struct Attached(Bytes, #[expect(dead_code, reason = "dropped with the bytes")] Held);
        impl AsRef<[u8]> for Attached {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        self.end_arrival();
        match self.bytes {
            0 => bytes,
            _ => Bytes::from_owner(Attached(bytes, self)),
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if self.bytes == 0 {
            return;
        }
        HELD.fetch_sub(self.bytes, Ordering::SeqCst);
        for backlog in self.backlogs.iter().flatten() {
            backlog.release(self.bytes);
        }
        waiting::notify();
    }
}

fn exhausted() -> Status {
    let held = HELD.load(Ordering::Relaxed);
    REFUSED.fetch_add(1, Ordering::Relaxed);
    unread::close_connections();
    let max = clients_bytes_max();
    let text = format!(
        "quorate: clients hold {held} bytes of unfinished requests and unread responses, at most {max} are allowed{TRY_AGAIN}"
    );
    Status::new(Code::ResourceExhausted, text)
}

/// The error for a request that has been arriving for long, if clients hold so much that others are
/// affected.
pub(crate) fn end_slow_request() -> Option<Status> {
    Level::Scarce.is_reached().then(exhausted)
}

/// Counts the result of a read while it is collected.
#[derive(Debug)]
pub(crate) struct ReadMeter {
    bytes: Cell<usize>,
    bytes_max: usize,
    held: RefCell<Held>,
    /// The read ends when its caller has dropped the other side.
    caller: Option<Weak<()>>,
    /// The read ends when clients would hold more than this.
    held_max: usize,
    lacks_room: Cell<bool>,
}

impl ReadMeter {
    /// For a short read on a serving thread. While reads must wait, it allows only a small result.
    pub(crate) fn short(mut bytes_max: usize) -> Self {
        if !READS.has_room() {
            bytes_max = bytes_max.min(SMALL_BYTES_MAX);
        }
        Self {
            bytes: Cell::new(0),
            bytes_max,
            held: RefCell::default(),
            caller: None,
            held_max: usize::MAX,
            lacks_room: Cell::new(false),
        }
    }

    /// For a read on another thread. Only the one that has the turn of [`READS`] may exceed its level.
    pub(crate) fn long(caller: Weak<()>, has_turn: bool) -> Self {
        Self {
            bytes_max: response_bytes_max(),
            caller: Some(caller),
            held_max: if has_turn { usize::MAX } else { Level::Reads.bytes() },
            ..Self::short(0)
        }
    }

    /// Whether the read has ended because other clients hold too much.
    pub(crate) fn lacks_room(&self) -> bool {
        self.lacks_room.get()
    }

    /// Forgets what was counted, for a read that begins again.
    pub(crate) fn restart(&self) {
        self.bytes.set(0);
        self.held.take();
    }
}

impl mvcc::Meter for ReadMeter {
    fn begin_again(&self) {
        self.restart();
    }

    fn count(&self, bytes: usize) -> bool {
        let counted = self.bytes.get().saturating_add(bytes);
        self.bytes.set(counted);
        if counted > self.bytes_max {
            return false;
        }
        let Some(caller) = &self.caller else {
            return true;
        };
        let mut held = self.held.borrow_mut();
        if counted - held.bytes < READ_STEP_BYTES {
            return true;
        }
        self.lacks_room.set(!held.grow_up_to(self.held_max, counted));
        caller.strong_count() > 0 && !self.lacks_room()
    }
}

/// Writes the metrics.
pub(crate) fn write(text: &mut Text, hub: &WatchHub) {
    footprint::write(text);
    text.gauge(
        "quorate_watch_event_bytes",
        "Memory of the events that wait for watch streams.",
        hub.event_bytes(),
    );
    text.gauge(
        "quorate_client_held_bytes",
        "Memory of unfinished requests, reads and unread responses of clients; small ones are not counted.",
        HELD.load(Ordering::Relaxed),
    );
    text.gauge(
        "quorate_client_held_bytes_max",
        "The limit of quorate_client_held_bytes, a quarter of the memory that the process may use.",
        clients_bytes_max(),
    );
    text.gauge(
        "quorate_client_lock_bytes",
        "Memory of the calls of Lock, Campaign and Observe in progress, and of the keys that they wait for.",
        locks::LOCKS_HELD.load(Ordering::Relaxed),
    );
    text.counter(
        "quorate_client_memory_waits_total",
        "Requests, reads and messages of streams that waited because of quorate_client_held_bytes_max.",
        waiting::WAITS.load(Ordering::Relaxed),
    );
    text.counter(
        "quorate_client_memory_refused_total",
        "Requests, reads and responses that failed because of quorate_client_held_bytes_max, or because a response was too large.",
        REFUSED.load(Ordering::Relaxed),
    );
}

/// Held by every test that changes or expects a value of [`HELD`].
#[cfg(test)]
pub(crate) static TEST_LOCK: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use mvcc::Meter as _;

    use super::*;

    /// One test, since the counter belongs to the process.
    #[test]
    fn what_clients_hold_is_limited_and_released() {
        let _alone = TEST_LOCK.blocking_lock();
        let max = clients_bytes_max();
        let mut request = Held::default();
        request.grow_to(max / 2).expect("half of the limit");
        request.grow_to(max / 4).expect("it does not shrink");
        assert_eq!(HELD.load(Ordering::Relaxed), max / 2);
        let response = Held::response(max / 4).expect("another quarter");
        request.grow_to(max).expect("what has arrived is accepted");
        assert!(!READS.has_room() && !MESSAGES.has_room());
        assert!(!ReadMeter::short(max).count(SMALL_BYTES_MAX + 1));
        let error = Held::default().grow_to(max).expect_err("above the ceiling");
        assert_eq!(error.code, Code::ResourceExhausted);
        assert!(error.message.contains("at most 536870912"), "{error:?}");
        let caller = Arc::new(());
        for has_turn in [false, true] {
            let meter = ReadMeter::long(Arc::downgrade(&caller), has_turn);
            assert_eq!(meter.count(READ_STEP_BYTES), has_turn);
            assert_eq!(meter.lacks_room(), !has_turn);
        }
        drop(request);

        let bytes = response.attach_to(Bytes::from_static(b"response"));
        let part = bytes.slice(2..4);
        drop(bytes);
        assert_eq!(HELD.load(Ordering::Relaxed), max / 4);
        drop(part);
        assert_eq!(HELD.load(Ordering::Relaxed), 0);

        let error = Held::response(max).expect_err("larger than a response may be");
        assert!(error.message.contains("larger than max"), "{error:?}");

        let meter = ReadMeter::long(Arc::downgrade(&caller), false);
        assert!(meter.count(READ_STEP_BYTES - 1));
        assert_eq!(HELD.load(Ordering::Relaxed), 0);
        assert!(meter.count(1));
        assert_eq!(HELD.load(Ordering::Relaxed), READ_STEP_BYTES);
        drop(caller);
        assert!(!meter.count(READ_STEP_BYTES));
        drop(meter);
        assert_eq!(HELD.load(Ordering::Relaxed), 0);
        let meter = ReadMeter::short(100);
        assert!(meter.count(100) && !meter.count(1));
    }

    #[tokio::test]
    async fn at_the_limit_requests_arrive_one_at_a_time() {
        let _alone = TEST_LOCK.lock().await;
        let mut first = Held::without_limit(clients_bytes_max() / 2);
        let mut second = Held::without_limit(clients_bytes_max() / 2);
        assert!(first.room().now_or_never().is_some());
        assert!(second.room().now_or_never().is_none());
        assert!(Held::default().room().now_or_never().is_some());
        first.end_arrival();
        second.room().await;
    }
}
