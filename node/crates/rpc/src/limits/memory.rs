//! The memory that all clients together make a member hold: requests that have not arrived
//! completely, results of reads, and responses that the clients have not received yet.
//!
//! One counter for the member, in [`Memory`], is compared with a share of the memory that the process
//! may use. Unary requests and responses are counted only above [`SMALL_BYTES_MAX`], so that a small
//! one costs nothing; the module `footprint` counts the rest with the call.
//!
//! A peak of memory makes calls wait, and does not end them. The [`Level`]s are the order in which
//! they begin to wait, so clients that do not read cannot prevent others from writing. While anything
//! waits, the connections of clients that have not received their responses for long are closed
//! ([`Unread`]).

pub(crate) mod locks;
mod waiting;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use api::Code;
use bytes::Bytes;
use metrics::{Computed, Registry};

pub(crate) use self::locks::{LockBudget, LockMemory};
pub(crate) use self::waiting::{Line, UNREAD_POLL, WAS_PAUSED};
use self::waiting::{Pause, Waiting};
use crate::limits::LimitCounts;
use crate::limits::backlog::Backlog;
use crate::limits::footprint::Footprints;
use crate::limits::unread::Unread;
use crate::status::{Status, TRY_AGAIN};

/// Smaller unary requests and responses are not counted.
pub const SMALL_BYTES_MAX: usize = 4096;

/// The memory of the process, if it is not known.
const PROCESS_BYTES_DEFAULT: usize = 2 << 30;

/// Clients may hold this share of the memory. The store, its cache and the log need the rest, and a
/// result exists twice while it is encoded.
pub const CLIENTS_SHARE: usize = 4;

/// Watchers may have this share of the memory. They last, so they are not counted with the rest: many
/// of them must not prevent large requests.
pub const WATCHERS_SHARE: usize = 4;

/// Connections and calls may have this share of the memory (the module `footprint`).
pub const CONNECTIONS_SHARE: usize = 4;

/// Events that wait for their watch streams may have this share of the memory. The member reads the
/// others from the database when their streams can send them.
pub const EVENTS_SHARE: usize = 16;

/// A single response may have this share of the memory.
pub const RESPONSE_SHARE: usize = 8;

/// gRPC's own limit of a message, which is also etcd's.
pub const GRPC_MESSAGE_BYTES_MAX: usize = i32::MAX as usize;

/// Reads count their results in steps of this size.
const READ_STEP_BYTES: usize = 64 * 1024;

/// The memory that the clients of one member hold, and the limits that follow from that of the
/// process.
#[derive(Debug)]
pub(crate) struct Memory {
    process_bytes: usize,
    /// The sum of all [`Held`].
    held: AtomicUsize,
    refused: AtomicU64,
    waiting: Waiting,
    pub unread: Arc<Unread>,
    pub footprints: Arc<Footprints>,
    pub locks: Arc<LockBudget>,
    pub huge: super::huge::Turns,
}

/// Amounts of [`Memory::held`], in eighths of its limit, and what happens from each on.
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

impl Memory {
    /// `process_bytes` is the memory that the process may use, if that is known.
    pub(crate) fn new(process_bytes: Option<u64>, limits: Arc<LimitCounts>) -> Self {
        let to_usize = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        let process_bytes = process_bytes.map_or(PROCESS_BYTES_DEFAULT, to_usize);
        let footprints = Footprints::new(process_bytes / CONNECTIONS_SHARE, limits.clone());
        Self {
            process_bytes,
            held: AtomicUsize::new(0),
            refused: AtomicU64::new(0),
            waiting: Waiting::default(),
            unread: Arc::default(),
            footprints: Arc::new(footprints),
            locks: Arc::new(LockBudget::new(process_bytes, limits)),
            huge: super::huge::Turns::new(),
        }
    }

    /// The memory that the process may use.
    pub(crate) fn process_bytes(&self) -> usize {
        self.process_bytes
    }

    /// No watcher is created while all watchers together have more than this.
    pub(crate) fn watchers_bytes_max(&self) -> usize {
        self.process_bytes / WATCHERS_SHARE
    }

    /// The limit for the events that wait for their streams, which the hub counts itself.
    pub(crate) fn event_bytes_max(&self) -> usize {
        self.process_bytes / EVENTS_SHARE
    }

    /// Whether clients hold this much.
    pub(crate) fn has_reached(&self, level: Level) -> bool {
        self.held.load(Ordering::SeqCst) >= self.bytes_at(level)
    }

    /// The error for a request that has been arriving for long, if clients hold so much that others
    /// are affected.
    pub(crate) fn end_slow_request(&self) -> Option<Status> {
        self.has_reached(Level::Scarce).then(|| self.exhausted())
    }

    /// Declares the metrics.
    pub(crate) fn declare_metrics(self: &Arc<Self>, registry: &mut Registry) {
        self.footprints.declare_metrics(registry);
        Computed::of(self)
            .gauge(
                "quorate_client_held_bytes",
                "Memory of unfinished requests, reads and unread responses of clients; small ones are not counted.",
                |memory| memory.held(),
            )
            .gauge(
                "quorate_client_held_bytes_max",
                "The limit of quorate_client_held_bytes, a quarter of the memory that the process may use.",
                |memory| memory.clients_bytes_max(),
            )
            .gauge(
                "quorate_client_lock_bytes",
                "Memory of the calls of Lock, Campaign and Observe in progress, and of the keys that they wait for.",
                |memory| memory.locks.held(),
            )
            .counter(
                "quorate_client_memory_waits_total",
                "Requests, reads and messages of streams that waited because of quorate_client_held_bytes_max.",
                |memory| memory.waiting.waits.load(Ordering::Relaxed),
            )
            .counter(
                "quorate_client_memory_refused_total",
                "Requests, reads and responses that failed because of quorate_client_held_bytes_max, or because a response was too large.",
                |memory| memory.refused.load(Ordering::Relaxed),
            )
            .counter(
                "quorate_client_connections_closed_unread_total",
                "Client connections closed because they did not receive their responses while clients held too much memory.",
                |memory| memory.unread.closed_connections(),
            )
            .register(registry);
    }

    fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }

    fn bytes_at(&self, level: Level) -> usize {
        self.clients_bytes_max() / 8 * level as usize
    }

    /// The limit for all clients together.
    fn clients_bytes_max(&self) -> usize {
        self.process_bytes / CLIENTS_SHARE
    }

    /// The size limit of a response.
    fn response_bytes_max(&self) -> usize {
        response_bytes_max_of(self.process_bytes as u64)
    }

    fn exhausted(&self) -> Status {
        let held = self.held();
        self.refused.fetch_add(1, Ordering::Relaxed);
        self.unread.close_connections();
        let max = self.clients_bytes_max();
        let text = format!(
            "quorate: clients hold {held} bytes of unfinished requests and unread responses, at most {max} are allowed{TRY_AGAIN}"
        );
        Status::new(Code::ResourceExhausted, text)
    }
}

/// The size limit of a response in a process that may use this much memory.
pub fn response_bytes_max_of(process_bytes: u64) -> usize {
    (process_bytes / RESPONSE_SHARE as u64).min(GRPC_MESSAGE_BYTES_MAX as u64) as usize
}

/// The unsent messages of one stream, and the memory in which they count. With one reference to
/// this, a message does not change the reference count of [`Memory`], which all threads share.
#[derive(Debug)]
pub(crate) struct StreamMemory {
    pub all: Arc<Memory>,
    pub backlog: Backlog,
}

/// Bytes that a client makes the member hold, until this value is dropped. The default holds none,
/// and refers to no [`Memory`].
#[derive(Debug, Default)]
pub(crate) struct Held {
    bytes: usize,
    account: Account,
    /// The backlog of a connection that includes these bytes.
    connection: Option<Arc<Backlog>>,
    pause: Option<Box<Pause>>,
}

/// Where the bytes of a [`Held`] count.
#[derive(Debug, Default)]
enum Account {
    /// Only while there are no bytes.
    #[default]
    Nowhere,
    Member(Arc<Memory>),
    Stream(Arc<StreamMemory>),
}

impl Account {
    fn memory(&self) -> Option<&Arc<Memory>> {
        match self {
            Self::Nowhere => None,
            Self::Member(memory) => Some(memory),
            Self::Stream(stream) => Some(&stream.all),
        }
    }

    fn stream_backlog(&self) -> Option<&Backlog> {
        match self {
            Self::Stream(stream) => Some(&stream.backlog),
            Self::Nowhere | Self::Member(_) => None,
        }
    }
}

impl Held {
    /// Counts the memory of a response with this size. A read has waited for room before.
    ///
    /// # Errors
    /// `ResourceExhausted` if the response is too large, or if clients hold too much.
    pub(crate) fn response(memory: &Arc<Memory>, bytes: usize) -> Result<Self, Status> {
        let max = memory.response_bytes_max();
        if bytes > max {
            memory.refused.fetch_add(1, Ordering::Relaxed);
            // grpc-go's text.
            let text = format!("grpc: trying to send message larger than max ({bytes} vs. {max})");
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        let mut held = Self::default();
        held.grow_or_fail(memory, Level::Ceiling, bytes)?;
        Ok(held)
    }

    /// Counts a message of a stream that has waited for room, also in the backlogs of the stream and
    /// of its connection.
    pub(crate) fn message(
        stream: &Arc<StreamMemory>,
        connection: Option<Arc<Backlog>>,
        bytes: usize,
    ) -> Self {
        Self::counted(Account::Stream(stream.clone()), connection, bytes)
    }

    /// Counts the room for a message of a stream, also in the backlog of its connection.
    pub(crate) fn reserved(
        memory: &Arc<Memory>,
        connection: Option<Arc<Backlog>>,
        bytes: usize,
    ) -> Self {
        Self::counted(Account::Member(memory.clone()), connection, bytes)
    }

    /// Counts bytes that replace others.
    pub(crate) fn without_limit(memory: &Arc<Memory>, bytes: usize) -> Self {
        Self::counted(Account::Member(memory.clone()), None, bytes)
    }

    /// Counts the same bytes again, in no backlog.
    pub(crate) fn without_backlogs(&self) -> Self {
        let memory = self.account.memory();
        memory.map_or_else(Self::default, |memory| Self::without_limit(memory, self.bytes))
    }

    fn counted(account: Account, connection: Option<Arc<Backlog>>, bytes: usize) -> Self {
        let held = Self { bytes, account, connection, pause: None };
        for backlog in held.backlogs() {
            backlog.add(bytes);
        }
        if let Some(memory) = held.account.memory() {
            memory.held.fetch_add(bytes, Ordering::Relaxed);
        }
        held
    }

    fn backlogs(&self) -> impl Iterator<Item = &Backlog> {
        self.account.stream_backlog().into_iter().chain(self.connection.as_deref())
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
        let Some(memory) = self.account.memory() else {
            return Poll::Ready(());
        };
        if self.bytes == 0 || !memory.has_reached(Level::All) {
            return Poll::Ready(());
        }
        let pause = self.pause.get_or_insert_with(|| Box::new(Pause::new(memory)));
        pause.poll(memory, cx)
    }

    /// Lets another request exceed the limit, because this one has arrived.
    pub(crate) fn end_arrival(&mut self) {
        self.pause = None;
    }

    /// Counts `bytes` in total for a request that is arriving.
    pub(crate) fn grow_to(&mut self, memory: &Arc<Memory>, bytes: usize) -> Result<(), Status> {
        self.grow_within(memory, Level::Ceiling, bytes)
    }

    /// Like [`Held::grow_to`], but fails beyond `level`.
    pub(crate) fn grow_within(
        &mut self,
        memory: &Arc<Memory>,
        level: Level,
        bytes: usize,
    ) -> Result<(), Status> {
        let max = memory.clients_bytes_max();
        if bytes > max {
            memory.refused.fetch_add(1, Ordering::Relaxed);
            let text = format!(
                "quorate: the request needs more than the {max} bytes of memory that all clients together may hold: send a smaller one, or give the member more memory"
            );
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        self.grow_or_fail(memory, level, bytes)
    }

    fn grow_or_fail(
        &mut self,
        memory: &Arc<Memory>,
        level: Level,
        bytes: usize,
    ) -> Result<(), Status> {
        if self.grow_up_to(memory, memory.bytes_at(level), bytes) {
            Ok(())
        } else {
            Err(memory.exhausted())
        }
    }

    /// Returns false, and counts nothing more, if clients would then hold more than `max`.
    fn grow_up_to(&mut self, memory: &Arc<Memory>, max: usize, bytes: usize) -> bool {
        let more = bytes.saturating_sub(self.bytes);
        let add = |held: usize| held.checked_add(more).filter(|sum| *sum <= max);
        let has_grown = memory.held.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
        if has_grown.is_ok() {
            self.bytes += more;
            if matches!(self.account, Account::Nowhere) {
                self.account = Account::Member(memory.clone());
            }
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
        if self.bytes > 0
            && let Some(memory) = self.account.memory()
        {
            memory.held.fetch_sub(self.bytes, Ordering::SeqCst);
            for backlog in self.backlogs() {
                backlog.release(self.bytes);
            }
            memory.notify();
        }
    }
}

/// Counts the result of a read while it is collected.
#[derive(Debug)]
pub(crate) struct ReadMeter {
    bytes: Cell<usize>,
    bytes_max: usize,
    held: RefCell<Held>,
    /// `None` for a short read, whose result does not count as memory of clients.
    long: Option<LongRead>,
    lacks_room: Cell<bool>,
}

#[derive(Debug)]
struct LongRead {
    memory: Arc<Memory>,
    /// The read ends when its caller has dropped the other side.
    caller: Weak<()>,
    /// The read ends when clients would hold more than this.
    held_max: usize,
}

impl ReadMeter {
    /// For a short read on a serving thread. While reads must wait, it allows only a small result.
    pub(crate) fn short(memory: &Memory, mut bytes_max: usize) -> Self {
        if !memory.has_room(Line::Reads) {
            bytes_max = bytes_max.min(SMALL_BYTES_MAX);
        }
        Self::new(bytes_max, None)
    }

    /// For a read on another thread. Only the one that has the turn of [`Line::Reads`] may exceed its
    /// level.
    pub(crate) fn long(memory: &Arc<Memory>, caller: Weak<()>, has_turn: bool) -> Self {
        let held_max = if has_turn { usize::MAX } else { memory.bytes_at(Level::Reads) };
        let long = LongRead { memory: memory.clone(), caller, held_max };
        Self::new(memory.response_bytes_max(), Some(long))
    }

    fn new(bytes_max: usize, long: Option<LongRead>) -> Self {
        Self {
            bytes: Cell::new(0),
            bytes_max,
            held: RefCell::default(),
            long,
            lacks_room: Cell::new(false),
        }
    }

    /// The bytes that were counted.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.get()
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
        let Some(long) = &self.long else {
            return true;
        };
        let mut held = self.held.borrow_mut();
        if counted - held.bytes < READ_STEP_BYTES {
            return true;
        }
        // No lock of the store is held while a result is counted.
        server::give_way();
        self.lacks_room.set(!held.grow_up_to(&long.memory, long.held_max, counted));
        long.caller.strong_count() > 0 && !self.lacks_room()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use mvcc::Meter as _;

    use super::*;

    #[test]
    fn what_clients_hold_is_limited_and_released() {
        let memory = &Arc::new(Memory::new(None, Arc::default()));
        let max = memory.clients_bytes_max();
        let mut request = Held::default();
        request.grow_to(memory, max / 2).expect("half of the limit");
        request.grow_to(memory, max / 4).expect("it does not shrink");
        assert_eq!(memory.held(), max / 2);
        let response = Held::response(memory, max / 4).expect("another quarter");
        request.grow_to(memory, max).expect("what has arrived is accepted");
        assert!(!memory.has_room(Line::Reads) && !memory.has_room(Line::Messages));
        assert!(!ReadMeter::short(memory, max).count(SMALL_BYTES_MAX + 1));
        let error = Held::default().grow_to(memory, max).expect_err("above the ceiling");
        assert_eq!(error.code, Code::ResourceExhausted);
        assert!(error.message.contains("at most 536870912"), "{error:?}");
        let caller = Arc::new(());
        for has_turn in [false, true] {
            let meter = ReadMeter::long(memory, Arc::downgrade(&caller), has_turn);
            assert_eq!(meter.count(READ_STEP_BYTES), has_turn);
            assert_eq!(meter.lacks_room(), !has_turn);
        }
        drop(request);

        let bytes = response.attach_to(Bytes::from_static(b"response"));
        let part = bytes.slice(2..4);
        drop(bytes);
        assert_eq!(memory.held(), max / 4);
        drop(part);
        assert_eq!(memory.held(), 0);

        let error = Held::response(memory, max).expect_err("larger than a response may be");
        assert!(error.message.contains("larger than max"), "{error:?}");

        let meter = ReadMeter::long(memory, Arc::downgrade(&caller), false);
        assert!(meter.count(READ_STEP_BYTES - 1));
        assert_eq!(memory.held(), 0);
        assert!(meter.count(1));
        assert_eq!(memory.held(), READ_STEP_BYTES);
        drop(caller);
        assert!(!meter.count(READ_STEP_BYTES));
        drop(meter);
        assert_eq!(memory.held(), 0);
        let meter = ReadMeter::short(memory, 100);
        assert!(meter.count(100) && !meter.count(1));
    }

    #[tokio::test]
    async fn at_the_limit_requests_arrive_one_at_a_time() {
        let memory = &Arc::new(Memory::new(None, Arc::default()));
        let mut first = Held::without_limit(memory, memory.clients_bytes_max() / 2);
        let mut second = Held::without_limit(memory, memory.clients_bytes_max() / 2);
        assert!(first.room().now_or_never().is_some());
        assert!(second.room().now_or_never().is_none());
        assert!(Held::default().room().now_or_never().is_some());
        first.end_arrival();
        second.room().await;
    }
}
