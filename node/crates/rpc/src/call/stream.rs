//! The two directions of a streaming call, as a handler uses them.
//!
//! A handler reads decoded messages from [`Requests`] and passes messages to a [`Sender`]. The sender
//! encodes each at once, with the function of the protocol, so that the memory of unread responses is
//! counted and limited in the same way for every protocol. A protocol may also offer an [`Outlet`],
//! through which another thread sends without waking a task.
//!
//! While memory is short, a stream waits for [`Room`]. A handler with large messages waits for it
//! before it produces one, so that a waiting stream holds none.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tokio::sync::mpsc;

use crate::limits::backlog::{Backlog, UNSENT_BYTES_MAX};
use crate::limits::memory::{self, Held, Level, Line, Memory, SMALL_BYTES_MAX, StreamMemory};
use crate::limits::unread::Recipient;
use crate::status::Status;

/// How often a small message that waits checks whether its client has received the earlier ones. It
/// then passes whatever others hold: the renewal of a lease must not depend on them.
const RECEIVED_POLL: Duration = Duration::from_millis(100);

/// The messages that a client sends on a stream.
pub(crate) trait Requests: Send + 'static {
    /// The next message; `None` when the client sends no more.
    fn next<Q: Message + Default>(
        &mut self,
    ) -> impl Future<Output = Result<Option<Q>, Status>> + Send;
}

/// Encodes a message for the wire. The other arguments are its length as protobuf and the memory that
/// is counted for it, which the returned bytes must hold ([`Held::attach_to`]).
pub(crate) type Encode<R> = fn(&R, usize, Held) -> Bytes;

/// Sends messages of one stream from any thread, past the queue of its [`Sender`].
///
/// No method waits for the client or calls a handler, and each may be called after the stream or its
/// connection has ended. The caller holds no lock of the store.
///
/// # Order
/// Messages reach the client in the order in which they were appended to the connection's buffer.
/// - The caller uses [`Outlet::try_send`] only when the protocol has dropped every
///   [`Outgoing::Message`] so far, and never from two threads at once.
/// - So the protocol must drop the bytes of such a message only after it has appended all of them,
///   or must refuse `try_send` until then. It also refuses before the response's headers and after
///   its trailers.
pub(crate) trait Outlet: Send + Sync {
    /// Copies one message into the connection's buffer, and counts it in the metrics of the call.
    /// The parts together are its protobuf encoding, without the prefix of gRPC. Makes no system
    /// call: the caller must call [`Outlet::flush`] or [`Outlet::wake`] afterwards.
    ///
    /// Appends all or nothing. Returns false if the windows or the buffer have no room for all of
    /// it, or for any other reason; the caller then uses the [`Sender`]. The protocol limits the
    /// memory of what it has accepted.
    fn try_send(&self, parts: &[&[u8]]) -> bool;

    /// Writes the connection's buffer to the socket on this thread, and leaves what the socket does
    /// not take to the connection's task. If the buffer is empty, makes no system call.
    fn flush(&self);

    /// Leaves the write to the connection's task.
    fn wake(&self);
}

/// The [`Outlet`] of a stream, once the protocol has set it. It stays empty if messages need more
/// than a prefix: for JSON, and with compression. The handler keeps the outlet until it ends, so the
/// outlet must not keep [`Responses::receiver`] or the socket open.
pub(crate) type OutletSlot = Arc<OnceLock<Box<dyn Outlet>>>;

/// The receiving side of a [`Sender`]. A handler returns it, and the protocol writes it to the client.
pub(crate) struct Responses {
    pub receiver: mpsc::Receiver<Outgoing>,
    /// To be set to the connection of the call.
    pub recipient: Recipient,
    pub outlet: OutletSlot,
}

/// An item that a [`Sender`] sends.
pub(crate) enum Outgoing {
    /// The result of an [`Encode`].
    Message(Bytes),
    /// The end of the stream.
    End(Result<(), Status>),
}

/// The sending side of a streaming response. If it is dropped without [`Sender::end`], the stream
/// ends with the error that the member has stopped.
pub(crate) struct Sender<R> {
    queue: mpsc::Sender<Outgoing>,
    encode: Encode<R>,
    memory: Arc<StreamMemory>,
    recipient: Recipient,
    outlet: OutletSlot,
}

/// The right to queue one message without waiting: its place in the queue, and its memory.
pub(crate) struct Room<'a> {
    place: mpsc::Permit<'a, Outgoing>,
    held: Held,
}

impl Room<'_> {
    /// Whether it has the memory for a message of this size.
    pub(crate) fn fits(&self, bytes: usize) -> bool {
        bytes <= self.held.bytes().max(SMALL_BYTES_MAX)
    }

    /// Keeps only the memory, for data that becomes several messages.
    pub(crate) fn into_held(self) -> Held {
        self.held.without_backlogs()
    }
}

/// The [`Outlet`] of a [`Sender`], for any thread. It does not keep the stream open.
#[derive(Clone)]
pub(crate) struct Bypass {
    outlet: OutletSlot,
    memory: Arc<StreamMemory>,
}

impl Bypass {
    /// The outlet, if the protocol has one.
    pub(crate) fn outlet(&self) -> Option<&dyn Outlet> {
        self.outlet.get().map(|outlet| &**outlet)
    }

    /// The outlet, if the next message may use it: it would overtake no message of the [`Sender`],
    /// and memory is not limited. The caller must not use the sender at the same time.
    pub(crate) fn free_outlet(&self) -> Option<&dyn Outlet> {
        let is_free = self.memory.backlog.bytes() == 0
            && !self.memory.all.has_reached(Level::Scarce)
            && !self.memory.all.footprints.is_tight();
        self.outlet().filter(|_| is_free)
    }
}

impl<R: Message> Sender<R> {
    /// Creates a stream that queues at most this number of messages.
    pub(crate) fn new(
        memory: &Arc<Memory>,
        messages_max: usize,
        encode: Encode<R>,
    ) -> (Self, Responses) {
        let (queue, receiver) = mpsc::channel(messages_max);
        let recipient = Recipient::default();
        let outlet = OutletSlot::default();
        let sender = Self {
            queue,
            encode,
            memory: Arc::new(StreamMemory { all: memory.clone(), backlog: Backlog::default() }),
            recipient: recipient.clone(),
            outlet: outlet.clone(),
        };
        (sender, Responses { receiver, recipient, outlet })
    }

    /// Returns the way past the queue. It needs messages that are not empty.
    pub(crate) fn bypass(&self) -> Bypass {
        Bypass { outlet: self.outlet.clone(), memory: self.memory.clone() }
    }

    /// Waits for room and queues a message. Returns false if the stream has ended.
    pub(crate) async fn message(&self, message: &R) -> bool {
        let Some(room) = self.room(message.encoded_len()).await else {
            return false;
        };
        self.send(room, message);
        true
    }

    /// Room for a message of about this size, unless the stream would have to wait or has ended.
    pub(crate) fn try_room(&self, bytes: usize) -> Option<Room<'_>> {
        let place = self.queue.try_reserve().ok()?;
        self.has_memory(bytes).then(|| self.reserve(place, bytes))
    }

    /// Waits for room for a message of about this size. `None` if the stream has ended.
    pub(crate) async fn room(&self, bytes: usize) -> Option<Room<'_>> {
        if let Some(room) = self.try_room(bytes) {
            return Some(room);
        }
        // Boxed, so that the tasks of idle streams stay small.
        Box::pin(async {
            tokio::select! {
                room = self.wait_for_room(bytes) => room,
                () = self.closed() => None,
            }
        })
        .await
    }

    /// Queues a message.
    pub(crate) fn send(&self, room: Room<'_>, message: &R) {
        let length = message.encoded_len();
        let held = Held::message(&self.memory, self.recipient.backlog(), length);
        let mut data = (self.encode)(message, length, held);
        if self.memory.backlog.bytes() > SMALL_BYTES_MAX
            || self.memory.all.has_reached(Level::Scarce)
        {
            data = self.memory.all.unread.until_received(data, self.recipient.clone());
        }
        room.place.send(Outgoing::Message(data));
    }

    fn has_memory(&self, bytes: usize) -> bool {
        if self.memory.backlog.bytes() + bytes <= SMALL_BYTES_MAX
            || !self.memory.all.has_reached(Level::Scarce)
        {
            return true;
        }
        let connection = self.recipient.backlog();
        let memory = &self.memory.all;
        let line = line(bytes);
        !must_shrink(memory, &self.memory.backlog, Level::Scarce)
            && !connection
                .is_some_and(|backlog| must_shrink(memory, &backlog, Level::ConnectionBacklog))
            && memory.has_room(line)
            && !memory.has_waiters(line)
    }

    async fn wait_for_room(&self, bytes: usize) -> Option<Room<'_>> {
        let place = self.queue.reserve().await.ok()?;
        wait_for_client(&self.memory.all, &self.memory.backlog, Level::Scarce).await;
        if self.has_memory(bytes) {
            return Some(self.reserve(place, bytes));
        }
        // One stream of each connection is in line, so that connections take turns.
        let connection = self.recipient.backlog().unwrap_or_default();
        let in_line = async {
            let of_connection = connection.turn().await;
            wait_for_client(&self.memory.all, &connection, Level::ConnectionBacklog).await;
            (of_connection, self.memory.all.wait(line(bytes)).await)
        };
        let received = async {
            while self.memory.backlog.bytes() + bytes > SMALL_BYTES_MAX {
                tokio::time::sleep(RECEIVED_POLL).await;
            }
        };
        tokio::select! {
            _turns = in_line => Some(self.reserve(place, bytes)),
            () = received, if bytes <= SMALL_BYTES_MAX => Some(self.reserve(place, bytes)),
        }
    }

    fn reserve<'a>(&self, place: mpsc::Permit<'a, Outgoing>, bytes: usize) -> Room<'a> {
        let held = if bytes > SMALL_BYTES_MAX {
            Held::reserved(&self.memory.all, self.recipient.backlog(), bytes)
        } else {
            Held::default()
        };
        Room { place, held }
    }

    /// Ends the stream.
    pub(crate) async fn end(&self, result: Result<(), Status>) {
        let _ = self.queue.send(Outgoing::End(result)).await;
    }

    /// Returns when the client has ended the stream.
    pub(crate) async fn closed(&self) {
        self.queue.closed().await;
    }
}

fn line(bytes: usize) -> Line {
    if bytes > UNSENT_BYTES_MAX { Line::LargeMessages } else { Line::Messages }
}

fn must_shrink(memory: &Memory, backlog: &Backlog, level: Level) -> bool {
    backlog.is_long() && memory.has_reached(level)
}

/// Waits until the client has received its backlog, or others have released memory.
async fn wait_for_client(memory: &Memory, backlog: &Backlog, level: Level) {
    while must_shrink(memory, backlog, level) {
        memory.unread.close_connections();
        let _ = tokio::time::timeout(memory::UNREAD_POLL, backlog.shrunk()).await;
    }
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb as pb;
    use futures::FutureExt as _;

    use super::*;

    struct Open;

    impl Outlet for Open {
        fn try_send(&self, _: &[&[u8]]) -> bool {
            true
        }
        fn flush(&self) {}
        fn wake(&self) {}
    }

    #[tokio::test]
    async fn the_outlet_does_not_overtake_a_queued_message() {
        let memory = &Arc::new(Memory::new(None, Arc::default()));
        let encode: Encode<pb::WatchResponse> =
            |message, _, held| held.attach_to(message.encode_to_vec().into());
        let (sender, mut responses) = Sender::new(memory, 4, encode);
        let bypass = sender.bypass();
        assert!(bypass.free_outlet().is_none());
        assert!(responses.outlet.set(Box::new(Open)).is_ok());
        assert!(bypass.free_outlet().is_some());

        let created = pb::WatchResponse { created: true, ..Default::default() };
        assert!(sender.message(&created).await);
        assert!(bypass.free_outlet().is_none());
        let message = responses.receiver.recv().await;
        assert!(bypass.free_outlet().is_none(), "the protocol holds it");
        drop(message);
        assert!(bypass.free_outlet().is_some());
    }

    #[tokio::test]
    async fn a_stream_waits_for_memory_and_only_its_small_messages_pass() {
        let memory = &Arc::new(Memory::new(None, Arc::default()));
        let encode: Encode<pb::WatchResponse> = |_, _, held| held.attach_to(Bytes::new());
        let (sender, _responses) = Sender::new(memory, 4, encode);
        let peak = Held::without_limit(memory, memory.process_bytes());
        assert!(sender.try_room(SMALL_BYTES_MAX).is_some());
        let mut waiting = Box::pin(sender.room(SMALL_BYTES_MAX + 1));
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(peak);
        assert!(waiting.await.is_some());
    }
}
