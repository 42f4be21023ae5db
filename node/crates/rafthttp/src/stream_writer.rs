//! One outgoing stream of one peer: the HTTP body that reads from its bounded queue.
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
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body::{Body, Frame};
use raftpb::MessageType;
use tokio::time::{Instant, Sleep};

use crate::client::data_frame;
use crate::codec::{Encoder, StreamKind, link_heartbeat};
use crate::deadline::next_multiple;
use crate::peer::Peer;
use crate::shared_socket::WeakSocket;
use crate::stream_queue::{Queued, Refill};

/// Bytes that one poll of the body encodes at most; one large message may exceed it. hyper polls
/// again while its buffer of about 400 KiB has room.
const FRAME_BYTES_MAX: usize = 256 << 10;

/// The size of the encoding buffer, which is reused once hyper has written it.
const BUFFER_BYTES: usize = 64 << 10;

/// The endless response body of one stream.
pub(crate) struct StreamWriterBody {
    peer: Arc<Peer>,
    kind: StreamKind,
    generation: u64,
    encoder: Encoder,
    /// Taken from the queue and not encoded yet.
    batch: VecDeque<Queued>,
    /// Whether an append was written to the connection.
    has_sent_append: bool,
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
        let (generation, lost) = peer.stream_queue(kind).attach();
        if lost {
            peer.report_unreachable();
        }
        if peer.is_stopped() {
            // It was stopped after it was looked up, and its streams are closed already.
            peer.stream_queue(kind).close();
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
            has_sent_append: false,
            buffer: BytesMut::new(),
            interval,
            heartbeat: Box::pin(tokio::time::sleep(interval)),
        }
    }

    /// Records the socket to which this stream is written, for [`crate::Handle::links`].
    pub(crate) fn set_socket(&self, socket: WeakSocket) {
        let kind = self.kind as usize;
        let number = 2 * self.generation + kind as u64;
        self.peer.sockets.lock()[kind] = (number, socket);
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
            self.has_sent_append |= queued.message.msg_type == MessageType::MsgApp as i32;
            messages += 1;
            bytes += queued.bytes;
            if self.buffer.len() >= FRAME_BYTES_MAX {
                break;
            }
        }
        self.peer.stream_queue(self.kind).subtract(messages, bytes);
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
            let stream_queue = body.peer.stream_queue(body.kind);
            match stream_queue.refill(body.generation, &mut body.batch, cx.waker()) {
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
        let stream_queue = self.peer.stream_queue(self.kind);
        let bytes = self.batch.iter().map(|queued| queued.bytes).sum();
        stream_queue.subtract(self.batch.len(), bytes);
        let lost = stream_queue.detach(self.generation);
        if lost || !self.batch.is_empty() {
            self.peer.report_unreachable();
        } else if self.has_sent_append {
            self.peer.report_stream_ended();
        }
    }
}
