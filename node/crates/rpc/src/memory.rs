//! The memory that all clients together make this process hold: requests that have not arrived
//! completely, results of reads, and responses that the clients have not received yet.
//!
//! One counter for the process, [`HELD`], is compared with a share of the memory that the process
//! may use. Unary requests and responses are counted only above [`SMALL_BYTES_MAX`], so that a small
//! one costs nothing; the number of streams limits the rest.
//!
//! | when clients hold | happens |
//! |---|---|
//! | half of the limit | streams whose clients do not read them wait, see [`admit`]; watchers read what they have missed from the database later; unary requests that have been arriving for seconds fail |
//! | three quarters | reads and unary responses fail with `ResourceExhausted` |
//! | all of it | requests that are still arriving fail with `ResourceExhausted` |
//!
//! So clients that do not read cannot prevent others from writing. After each failure, and while a
//! stream waits, the connections of clients that have not received their responses for long are closed ([`unread`]).

use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use api::Code;
use bytes::Bytes;
use metrics::Text;
use tokio::sync::Notify;

use crate::limits::Limit;
use crate::status::{Status, TRY_AGAIN};
use crate::unread;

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

/// Calls of locks and elections may have this share of the memory. They last, as watchers do.
const LOCKS_SHARE: usize = 8;

/// The memory of a waiting call of `Lock`, `Campaign` or `Observe`, with its HTTP/2 stream.
const LOCK_CALL_BYTES: usize = 16 * 1024;

/// Such a call holds its name this often: in its request, its key, and both ends of its range.
const LOCK_NAME_COPIES: usize = 4;

/// A single response may have this share of the memory.
const RESPONSE_SHARE: usize = 8;

/// While clients hold much, a stream may have this many bytes that its client has not received. A
/// client that reads its streams has hardly any.
pub(crate) const UNSENT_BYTES_MAX: usize = 64 * 1024;

/// gRPC's own limit of a message, which is also etcd's.
const GRPC_MESSAGE_BYTES_MAX: usize = i32::MAX as usize;

/// Reads count their results in steps of this size.
const READ_STEP_BYTES: usize = 64 * 1024;

static PROCESS_BYTES: AtomicUsize = AtomicUsize::new(PROCESS_BYTES_DEFAULT);
static HELD: AtomicUsize = AtomicUsize::new(0);
static LOCKS_HELD: AtomicUsize = AtomicUsize::new(0);
static REFUSED: AtomicU64 = AtomicU64::new(0);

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

/// Streams have to wait when clients hold more than this.
fn streams_bytes_max() -> usize {
    clients_bytes_max() / 2
}

/// Reads and responses fail when clients hold more than this.
fn responses_bytes_max() -> usize {
    clients_bytes_max() / 4 * 3
}

/// The size limit of a response.
fn response_bytes_max() -> usize {
    (PROCESS_BYTES.load(Ordering::Relaxed) / RESPONSE_SHARE).min(GRPC_MESSAGE_BYTES_MAX)
}

/// The messages of a stream that its client has not received yet.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    bytes: AtomicUsize,
    shrunk: Notify,
}

impl Backlog {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns when the backlog has fallen to [`UNSENT_BYTES_MAX`] since the last call.
    pub(crate) async fn shrunk(&self) {
        self.shrunk.notified().await;
    }

    fn release(&self, bytes: usize) {
        let before = self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        if before > UNSENT_BYTES_MAX && before - bytes <= UNSENT_BYTES_MAX {
            self.shrunk.notify_one();
        }
    }
}

/// Bytes that a client makes this process hold, until this value is dropped.
#[derive(Debug, Default)]
pub(crate) struct Held {
    bytes: usize,
    /// The backlog that includes these bytes.
    stream: Option<Arc<Backlog>>,
}

impl Held {
    /// Counts the memory of a response with this size.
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
        held.grow_up_to(responses_bytes_max(), bytes)?;
        Ok(held)
    }

    /// Counts a message of a stream that [`admit`] has admitted.
    pub(crate) fn in_stream(bytes: usize, backlog: Arc<Backlog>) -> Self {
        backlog.bytes.fetch_add(bytes, Ordering::Relaxed);
        let mut held = Self::without_limit(bytes);
        held.stream = Some(backlog);
        held
    }

    /// Counts bytes that replace others.
    pub(crate) fn without_limit(bytes: usize) -> Self {
        HELD.fetch_add(bytes, Ordering::Relaxed);
        Self {
            bytes,
            stream: None,
        }
    }

    /// Counts `bytes` in total for a request that is arriving.
    pub(crate) fn grow_to(&mut self, bytes: usize) -> Result<(), Status> {
        let max = clients_bytes_max();
        if bytes > max {
            REFUSED.fetch_add(1, Ordering::Relaxed);
            let text = format!(
                "quorate: the request needs more than the {max} bytes of memory that all clients together may hold: send a smaller one, or give the member more memory"
            );
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        self.grow_up_to(max, bytes)
    }

    fn grow_up_to(&mut self, max: usize, bytes: usize) -> Result<(), Status> {
        let more = bytes.saturating_sub(self.bytes);
        let before = HELD.fetch_add(more, Ordering::Relaxed);
        if before.saturating_add(more) > max {
            HELD.fetch_sub(more, Ordering::Relaxed);
            return Err(exhausted(before));
        }
        self.bytes += more;
        Ok(())
    }

    /// Returns the same bytes, which are counted until the last reference to them is dropped.
    pub(crate) fn attach_to(self, bytes: Bytes) -> Bytes {
        struct Counted(
            Bytes,
            #[expect(dead_code, reason = "dropped with the bytes")] Held,
        );
        impl AsRef<[u8]> for Counted {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        match self.bytes {
            0 => bytes,
            _ => Bytes::from_owner(Counted(bytes, self)),
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if self.bytes > 0 {
            HELD.fetch_sub(self.bytes, Ordering::Relaxed);
        }
        if let Some(backlog) = &self.stream {
            backlog.release(self.bytes);
        }
    }
}

fn exhausted(held: usize) -> Status {
    REFUSED.fetch_add(1, Ordering::Relaxed);
    unread::close_connections();
    let max = clients_bytes_max();
    let text = format!(
        "quorate: clients hold {held} bytes of unfinished requests and unread responses, at most {max} are allowed{TRY_AGAIN}"
    );
    Status::new(Code::ResourceExhausted, text)
}

/// Memory of locks and elections, until this value is dropped.
#[derive(Debug, Default)]
pub(crate) struct LockMemory(usize);

impl LockMemory {
    /// Counts a call whose name and value have this size. The last quarter of the limit is for calls
    /// that need not wait, so that the waiters of one lock do not make all others unusable.
    pub(crate) fn for_call(bytes: usize, must_wait: impl FnOnce() -> bool) -> Result<Self, Status> {
        let bytes = LOCK_CALL_BYTES + LOCK_NAME_COPIES * bytes;
        let held = LOCKS_HELD.load(Ordering::Relaxed);
        let max = locks_bytes_max() / 4 * 3;
        if held + bytes > max && must_wait() {
            return Err(too_many_waiters(held, bytes, max));
        }
        let mut memory = Self::default();
        memory.resize(bytes)?;
        Ok(memory)
    }

    /// Counts `bytes` in total. Only growth can fail.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), Status> {
        if bytes <= self.0 {
            LOCKS_HELD.fetch_sub(self.0 - bytes, Ordering::Relaxed);
        } else {
            let (more, max) = (bytes - self.0, locks_bytes_max());
            let add = |held| Some(held + more).filter(|held| *held <= max);
            LOCKS_HELD
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, add)
                .map_err(|held| too_many_waiters(held, more, max))?;
        }
        self.0 = bytes;
        Ok(())
    }
}

impl Drop for LockMemory {
    fn drop(&mut self) {
        LOCKS_HELD.fetch_sub(self.0, Ordering::Relaxed);
    }
}

fn locks_bytes_max() -> usize {
    PROCESS_BYTES.load(Ordering::Relaxed) / LOCKS_SHARE
}

fn too_many_waiters(held: usize, more: usize, max: usize) -> Status {
    Limit::Locks.count();
    let text = format!(
        "quorate: the locks and elections of this member use {held} bytes and need {more} more, at most {max} are allowed: wait with fewer calls, keep other keys out of the prefix of a lock, or give the member more memory"
    );
    Status::new(Code::ResourceExhausted, text)
}

/// The error for a request that has been arriving for long, if clients hold so much that others are
/// affected.
pub(crate) fn end_slow_request() -> Option<Status> {
    let held = HELD.load(Ordering::Relaxed);
    (held > streams_bytes_max()).then(|| exhausted(held))
}

/// Whether clients hold so much that [`admit`] may delay or end a stream.
pub(crate) fn is_scarce() -> bool {
    HELD.load(Ordering::Relaxed) > streams_bytes_max()
}

/// Whether a stream may queue another message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Now,
    /// When the client has received something.
    Later,
    /// The stream must end.
    Never(Status),
}

/// Decides about a message of `length` bytes for a stream with `unsent` bytes.
///
/// While clients hold much, only streams whose clients read them continue. Beyond twice the limit of
/// all clients, which needs very many streams, even these must have small messages.
pub(crate) fn admit(unsent: usize, length: usize) -> Admission {
    let (held, max) = (HELD.load(Ordering::Relaxed), clients_bytes_max());
    if held > 2 * max && unsent + length > SMALL_BYTES_MAX {
        Admission::Never(exhausted(held))
    } else if held > streams_bytes_max() && unsent > UNSENT_BYTES_MAX {
        Admission::Later
    } else {
        Admission::Now
    }
}

/// Counts the result of a read while it is collected.
#[derive(Debug)]
pub(crate) struct ReadMeter {
    bytes: Cell<usize>,
    bytes_max: usize,
    held: RefCell<Held>,
    /// The read ends when its caller has dropped the other side.
    caller: Option<Weak<()>>,
}

impl ReadMeter {
    /// For a short read on a serving thread.
    pub(crate) fn short(bytes_max: usize) -> Self {
        Self {
            bytes: Cell::new(0),
            bytes_max,
            held: RefCell::default(),
            caller: None,
        }
    }

    /// For a read on another thread.
    pub(crate) fn long(caller: Weak<()>) -> Self {
        Self {
            caller: Some(caller),
            ..Self::short(response_bytes_max())
        }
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
        counted - held.bytes < READ_STEP_BYTES
            || caller.strong_count() > 0 && held.grow_up_to(responses_bytes_max(), counted).is_ok()
    }
}

/// Writes the metrics.
pub(crate) fn write(text: &mut Text) {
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
        LOCKS_HELD.load(Ordering::Relaxed),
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
        let error = Held::response(5000).expect_err("the rest is for requests");
        assert_eq!(error.code, Code::ResourceExhausted);
        request.grow_to(max / 4 * 3).expect("the last quarter");
        let error = request.grow_to(max).expect_err("no memory is left");
        assert!(error.message.contains("at most 536870912"), "{error:?}");
        // Streams continue, unless their clients do not read them.
        let unsent = Arc::<Backlog>::default();
        let message = Held::in_stream(UNSENT_BYTES_MAX + 1, unsent.clone());
        let is_now = |unsent, length| admit(unsent, length) == Admission::Now;
        assert!(is_now(0, max) && is_now(UNSENT_BYTES_MAX, max));
        let unread = unsent.bytes();
        assert_eq!(admit(unread, 1), Admission::Later);
        let much = Held::without_limit(max);
        assert!(is_now(0, 100));
        assert!(matches!(admit(0, 5000), Admission::Never(_)));
        assert!(matches!(admit(unread, 1), Admission::Never(_)));
        drop((request, message, much));
        assert!(is_now(unread, max));
        assert_eq!(unsent.bytes(), 0);

        let bytes = response.attach_to(Bytes::from_static(b"response"));
        let part = bytes.slice(2..4);
        drop(bytes);
        assert_eq!(HELD.load(Ordering::Relaxed), max / 4);
        drop(part);
        assert_eq!(HELD.load(Ordering::Relaxed), 0);

        let error = Held::response(max).expect_err("larger than a response may be");
        assert!(error.message.contains("larger than max"), "{error:?}");

        let caller = Arc::new(());
        let meter = ReadMeter::long(Arc::downgrade(&caller));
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
}
