//! The two directions of a streaming call, as a handler uses them.
//!
//! A handler reads decoded messages from [`Requests`] and passes messages to a [`Sender`]. The sender
//! encodes each at once, with the function of the protocol, so that the memory of unread responses is
//! counted and limited in the same way for every protocol. A protocol may also offer an [`Outlet`],
//! through which another thread sends without waking a task.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tokio::sync::mpsc;

use crate::memory::{self, Admission, Backlog, Held};
use crate::status::Status;
use crate::unread::{self, Recipient};

/// How often a stream whose client receives nothing checks whether other clients have released
/// memory.
const UNREAD_POLL: Duration = Duration::from_secs(1);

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
    backlog: Arc<Backlog>,
    recipient: Recipient,
    outlet: OutletSlot,
}

/// The [`Outlet`] of a [`Sender`], for any thread. It does not keep the stream open.
#[derive(Clone)]
pub(crate) struct Bypass {
    outlet: OutletSlot,
    backlog: Arc<Backlog>,
}

impl Bypass {
    /// The outlet, if the protocol has one.
    pub(crate) fn outlet(&self) -> Option<&dyn Outlet> {
        self.outlet.get().map(|outlet| &**outlet)
    }

    /// The outlet, if the next message may use it: it would overtake no message of the [`Sender`],
    /// and memory is not limited. The caller must not use the sender at the same time.
    pub(crate) fn free_outlet(&self) -> Option<&dyn Outlet> {
        self.outlet()
            .filter(|_| self.backlog.bytes() == 0 && !memory::is_scarce())
    }
}

impl<R: Message> Sender<R> {
    /// Creates a stream that queues at most this number of messages.
    pub(crate) fn new(messages_max: usize, encode: Encode<R>) -> (Self, Responses) {
        let (queue, receiver) = mpsc::channel(messages_max);
        let recipient = Recipient::default();
        let outlet = OutletSlot::default();
        let sender = Self {
            queue,
            encode,
            backlog: Arc::default(),
            recipient: recipient.clone(),
            outlet: outlet.clone(),
        };
        (
            sender,
            Responses {
                receiver,
                recipient,
                outlet,
            },
        )
    }

    /// Returns the way past the queue. It needs messages that are not empty.
    pub(crate) fn bypass(&self) -> Bypass {
        Bypass {
            outlet: self.outlet.clone(),
            backlog: self.backlog.clone(),
        }
    }

    /// Queues a message. Returns false if the stream has ended.
    ///
    /// If clients hold too much memory, those that do not read their streams get no more messages;
    /// see [`crate::memory`].
    pub(crate) async fn message(&self, message: &R) -> bool {
        let length = message.encoded_len();
        loop {
            match memory::admit(self.backlog.bytes(), length) {
                Admission::Now => break,
                Admission::Later => {
                    unread::close_connections();
                    tokio::select! {
                        () = self.backlog.shrunk() => {}
                        () = tokio::time::sleep(UNREAD_POLL) => {}
                        () = self.closed() => return false,
                    }
                }
                Admission::Never(status) => {
                    self.end(Err(status)).await;
                    return false;
                }
            }
        }
        let held = Held::in_stream(length, self.backlog.clone());
        let mut data = (self.encode)(message, length, held);
        if self.backlog.bytes() > memory::UNSENT_BYTES_MAX {
            data = unread::until_received(data, self.recipient.clone());
        }
        self.queue.send(Outgoing::Message(data)).await.is_ok()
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

#[cfg(test)]
mod tests {
    use api::etcdserverpb as pb;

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
        let _alone = memory::TEST_LOCK.lock().await;
        let encode: Encode<pb::WatchResponse> =
            |message, _, held| held.attach_to(message.encode_to_vec().into());
        let (sender, mut responses) = Sender::new(4, encode);
        let bypass = sender.bypass();
        assert!(bypass.free_outlet().is_none());
        assert!(responses.outlet.set(Box::new(Open)).is_ok());
        assert!(bypass.free_outlet().is_some());

        let created = pb::WatchResponse {
            created: true,
            ..Default::default()
        };
        assert!(sender.message(&created).await);
        assert!(bypass.free_outlet().is_none());
        let message = responses.receiver.recv().await;
        assert!(bypass.free_outlet().is_none(), "the protocol holds it");
        drop(message);
        assert!(bypass.free_outlet().is_some());
    }
}
