//! One outgoing stream of one peer: a bounded queue and the HTTP body that reads from it.
//!
//! ```text
//!  raft loop              task of the connection
//!  push ──▶ [ queue ] ──▶ StreamWriterBody::poll_frame ──▶ hyper ──▶ socket
//!                          encodes the whole queue
//!                          into one buffer, one write
//! ```
//!
//! hyper polls the body when its own buffer has room, so a slow socket fills only this queue, which
//! is bounded. The thread that has run raft's turn runs the task of the connection next.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body::{Body, Frame};
use parking_lot::Mutex;
use raftpb::Message;
use tokio::time::{Instant, Sleep};

use crate::client::data_frame;
use crate::codec::{Encoder, StreamKind, link_heartbeat};
use crate::deadline::next_multiple;
use crate::peer::Peer;

/// Bytes that one poll of the body encodes at most; one large message may exceed it. hyper polls
/// again while its buffer of about 400 KiB has room.
const FRAME_BYTES_MAX: usize = 256 << 10;

/// The size of the encoding buffer, which is reused once hyper has written it.
const BUFFER_BYTES: usize = 64 << 10;

/// The queue of a stream, and the generation of the connection that reads from it.
#[derive(Debug)]
pub(crate) struct StreamWriter {
    messages_max: usize,
    bytes_max: usize,
    state: Mutex<State>,
    /// Counted from the push until the message is encoded.
    messages: AtomicUsize,
    bytes: AtomicUsize,
}

#[derive(Debug, Default)]
struct State {
    /// Incremented with each connection; the body of an older one ends.
    generation: u64,
    attached: bool,
    queue: VecDeque<Queued>,
    waker: Option<Waker>,
}

#[derive(Debug)]
struct Queued {
    message: Message,
    bytes: usize,
}

/// The result of [`StreamWriter::push`].
#[derive(Debug, PartialEq)]
#[expect(
    clippy::large_enum_variant,
    reason = "the message is moved at once; a box would cost an allocation"
)]
pub(crate) enum Pushed {
    Queued,
    /// There is no connection: the caller uses another route.
    Detached(Message),
    /// The queue is full, and the message was dropped.
    Full,
}

impl StreamWriter {
    pub(crate) fn new(messages_max: usize, bytes_max: usize) -> StreamWriter {
        StreamWriter {
            messages_max,
            bytes_max,
            state: Mutex::new(State::default()),
            messages: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
        }
    }

    pub(crate) fn push(&self, message: Message) -> Pushed {
        let mut state = self.state.lock();
        if !state.attached {
            return Pushed::Detached(message);
        }
        let bytes = weight(&message);
        let waiting = self.bytes.load(Ordering::Relaxed);
        let full = self.messages.load(Ordering::Relaxed) >= self.messages_max
            || (waiting > 0 && waiting + bytes > self.bytes_max);
        if full {
            return Pushed::Full;
        }
        self.messages.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        state.queue.push_back(Queued { message, bytes });
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        Pushed::Queued
    }

    pub(crate) fn is_attached(&self) -> bool {
        self.state.lock().attached
    }

    /// Replaces the connection. Returns the generation of the new one, and whether messages queued
    /// for the previous one were lost.
    fn attach(&self) -> (u64, bool) {
        let mut state = self.state.lock();
        let lost = self.clear(&mut state);
        state.generation += 1;
        state.attached = true;
        let old = state.waker.take();
        let generation = state.generation;
        drop(state);
        if let Some(old) = old {
            old.wake();
        }
        (generation, lost)
    }

    /// Ends the connection of `generation`. Returns whether messages were lost with it.
    fn detach(&self, generation: u64) -> bool {
        let mut state = self.state.lock();
        if generation != state.generation {
            return false;
        }
        let attached = std::mem::take(&mut state.attached);
        state.generation += 1;
        let lost = self.clear(&mut state);
        attached && lost
    }

    /// Ends the connection when the queued messages are sent. A removed member is informed of its
    /// removal by the last append, which commits it.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        state.attached = false;
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    fn clear(&self, state: &mut State) -> bool {
        let bytes: usize = state.queue.iter().map(|queued| queued.bytes).sum();
        self.subtract(state.queue.len(), bytes);
        let lost = !state.queue.is_empty();
        state.queue.clear();
        lost
    }

    fn subtract(&self, messages: usize, bytes: usize) {
        self.messages.fetch_sub(messages, Ordering::Relaxed);
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Swaps the queue with `batch`, which must be empty. Registers the waker if the queue is
    /// empty.
    fn refill(&self, generation: u64, batch: &mut VecDeque<Queued>, waker: &Waker) -> Refill {
        debug_assert!(batch.is_empty());
        let mut state = self.state.lock();
        if state.generation != generation {
            return Refill::Ended;
        }
        if state.queue.is_empty() {
            if !state.attached {
                return Refill::Ended;
            }
            match &mut state.waker {
                Some(known) => known.clone_from(waker),
                None => state.waker = Some(waker.clone()),
            }
            return Refill::Empty;
        }
        std::mem::swap(&mut state.queue, batch);
        Refill::Filled
    }
}

enum Refill {
    Filled,
    Empty,
    Ended,
}

/// The approximate memory of a queued message.
pub(crate) fn weight(message: &Message) -> usize {
    const MESSAGE: usize = 64;
    const ENTRY: usize = 32;
    let entries: usize = message.entries.iter().map(|entry| ENTRY + entry.data.len()).sum();
    let snapshot = message.snapshot.as_ref().map_or(0, |snapshot| snapshot.data.len());
    MESSAGE + entries + snapshot + message.context.len()
}

/// The endless response body of one stream.
pub(crate) struct StreamWriterBody {
    peer: Arc<Peer>,
    kind: StreamKind,
    generation: u64,
    encoder: Encoder,
    /// Taken from the queue and not encoded yet.
    batch: VecDeque<Queued>,
    buffer: BytesMut,
    interval: Duration,
    heartbeat: Pin<Box<Sleep>>,
}

impl StreamWriterBody {
    /// Attaches a new connection to the peer's stream of this kind, which ends the previous one.
    pub(crate) fn attach(
        peer: Arc<Peer>,
        kind: StreamKind,
        interval: Duration,
    ) -> StreamWriterBody {
        let (generation, lost) = peer.stream_writer(kind).attach();
        if lost {
            peer.report_unreachable();
        }
        if peer.is_stopped() {
            // It was stopped after it was looked up, and its streams are closed already.
            peer.stream_writer(kind).close();
        } else {
            peer.succeeded();
        }
        tracing::info!(
            stream_writer_type = kind.name(),
            local_member_id = %peer.local_id,
            remote_peer_id = %peer.id,
            "established TCP streaming connection with remote peer"
        );
        StreamWriterBody {
            peer,
            kind,
            generation,
            encoder: Encoder::new(kind),
            batch: VecDeque::new(),
            buffer: BytesMut::new(),
            interval,
            heartbeat: Box::pin(tokio::time::sleep(interval)),
        }
    }

    /// Encodes queued messages, up to [`FRAME_BYTES_MAX`].
    fn encode_batch(&mut self) -> Bytes {
        // Its start is still in the processor's cache.
        if !self.buffer.try_reclaim(BUFFER_BYTES) && self.buffer.capacity() < BUFFER_BYTES / 16 {
            self.buffer.reserve(BUFFER_BYTES);
        }
        let mut messages = 0;
        let mut bytes = 0;
        while let Some(queued) = self.batch.pop_front() {
            self.encoder.encode(&queued.message, &mut self.buffer);
            messages += 1;
            bytes += queued.bytes;
            if self.buffer.len() >= FRAME_BYTES_MAX {
                break;
            }
        }
        self.peer.stream_writer(self.kind).subtract(messages, bytes);
        self.peer.stats.add_sent(self.buffer.len());
        self.buffer.split().freeze()
    }
}

impl Body for StreamWriterBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let body = &mut *self;
        if body.batch.is_empty() {
            let stream_writer = body.peer.stream_writer(body.kind);
            match stream_writer.refill(body.generation, &mut body.batch, cx.waker()) {
                Refill::Filled => {}
                Refill::Ended => return Poll::Ready(None),
                Refill::Empty => {
                    if body.heartbeat.as_mut().poll(cx).is_pending() {
                        return Poll::Pending;
                    }
                    let next = next_multiple(Instant::now(), body.interval);
                    body.heartbeat.as_mut().reset(next);
                    body.encoder.encode(&link_heartbeat(), &mut body.buffer);
                    body.peer.stats.add_sent(body.buffer.len());
                    return data_frame(body.buffer.split().freeze());
                }
            }
        }
        data_frame(body.encode_batch())
    }
}

impl Drop for StreamWriterBody {
    fn drop(&mut self) {
        let stream_writer = self.peer.stream_writer(self.kind);
        let bytes = self.batch.iter().map(|queued| queued.bytes).sum();
        stream_writer.subtract(self.batch.len(), bytes);
        let lost = stream_writer.detach(self.generation);
        if lost || !self.batch.is_empty() {
            self.peer.report_unreachable();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftpb::Entry;

    fn append(bytes: usize) -> Message {
        Message {
            entries: vec![Entry { data: vec![0; bytes].into(), ..Entry::default() }],
            ..Message::default()
        }
    }

    #[test]
    fn a_message_without_a_connection_is_returned() {
        let stream_writer = StreamWriter::new(10, 1000);
        assert_eq!(stream_writer.push(append(1)), Pushed::Detached(append(1)));
    }

    #[test]
    fn a_full_queue_drops_messages_by_count_and_by_bytes() {
        let stream_writer = StreamWriter::new(3, 1_000_000);
        stream_writer.attach();
        let pushed: Vec<_> = (0..4).map(|_| stream_writer.push(append(1))).collect();
        assert_eq!(pushed[2..], [Pushed::Queued, Pushed::Full]);

        let stream_writer = StreamWriter::new(100, 1000);
        stream_writer.attach();
        assert_eq!(stream_writer.push(append(5000)), Pushed::Queued, "one message always fits");
        assert_eq!(stream_writer.push(append(1)), Pushed::Full);
    }

    #[test]
    fn a_new_connection_starts_empty_and_ends_the_old_one() {
        let stream_writer = StreamWriter::new(2, 1000);
        let (first, lost) = stream_writer.attach();
        assert!(!lost);
        stream_writer.push(append(1));
        stream_writer.push(append(1));
        let (second, lost) = stream_writer.attach();
        assert!(lost, "two messages waited for the first connection");
        let mut batch = VecDeque::new();
        let waker = Waker::noop();
        assert!(matches!(stream_writer.refill(first, &mut batch, waker), Refill::Ended));
        assert!(matches!(stream_writer.refill(second, &mut batch, waker), Refill::Empty));
        assert_eq!(stream_writer.push(append(1)), Pushed::Queued, "the counters start at zero");
        assert!(!stream_writer.detach(first), "the first has ended already");
        assert!(stream_writer.is_attached());
        assert!(stream_writer.detach(second), "a message waited for it");
        assert_eq!(stream_writer.bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_closed_stream_sends_its_queue_and_takes_no_more_messages() {
        let stream_writer = StreamWriter::new(2, 1000);
        let (generation, _) = stream_writer.attach();
        stream_writer.push(append(1));
        stream_writer.close();
        assert_eq!(stream_writer.push(append(2)), Pushed::Detached(append(2)));
        let mut batch = VecDeque::new();
        let waker = Waker::noop();
        assert!(matches!(stream_writer.refill(generation, &mut batch, waker), Refill::Filled));
        assert_eq!(batch.pop_front().expect("the first").message, append(1));
        assert!(matches!(stream_writer.refill(generation, &mut batch, waker), Refill::Ended));
        assert!(!stream_writer.detach(generation));
    }
}
