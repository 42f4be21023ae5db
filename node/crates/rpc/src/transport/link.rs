//! The state and the socket of an HTTP/2 connection, shared by its task and its calls.
//!
//! One mutex protects both, so that any thread can append a message and write it. No handler runs
//! while it is locked. The socket is always polled with the waker of the connection's task, which
//! therefore continues a write that another thread could not finish.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Instant;

use api::Code;
use bytes::Bytes;
use http2::{Block, Stream};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::io::AsyncWrite as _;

use crate::limits::connections::Activity;
use crate::limits::delivery::Delivery;
use crate::limits::footprint::{self, Charge, Footprint};
use crate::limits::memory::{Level, Memory, SMALL_BYTES_MAX};
use crate::limits::unread::{Recipient, Unread};
use crate::status::Status;
use crate::transport::inbox::Inbox;

/// The slices of one write; a frame of a large message needs two.
const SLICES_MAX: usize = 32;

/// Buffers that have held at most this much are not worth a timer that frees them.
const KEPT_BYTES_MAX: usize = 4096;

/// A place in the tables of streams. They keep the size that the latest open stream needs.
const SLOT_BYTES: usize = 768;

/// The output that TLS keeps when the socket is full.
const TLS_UNSENT_BYTES: usize = 64 * 1024;

/// Smaller changes of a connection's memory are not counted, so that a single call costs nothing.
const COUNT_STEP_BYTES: usize = 8 * 1024;

/// While the memory of connections is tight, larger buffers are freed as soon as they are empty.
const TIGHT_BUFFER_BYTES_MAX: usize = 16 * 1024;

/// The socket of a client, with or without TLS, or the tunnel of a peer.
pub(crate) type Socket = Box<dyn server::Duplex>;

/// An HTTP/2 connection.
pub(crate) struct Link {
    /// `None` once the connection has ended.
    state: Mutex<Option<State>>,
    /// Wakes the connection's task.
    pub task: Waker,
    /// The origin of the times of [`http2::Connection`].
    pub began: Instant,
}

/// The content of a [`Link`].
pub(crate) struct State {
    pub protocol: http2::Connection,
    pub socket: Socket,
    /// Whether buffers have grown since the last [`State::shrink`].
    pub has_grown: bool,
    /// The streams that have a call, by [`Stream::slot`].
    streams: Vec<Option<Open>>,
    /// TLS may hold bytes that the socket did not accept.
    is_unflushed: bool,
    is_tls: bool,
    /// The sum of [`Open::bytes`].
    call_bytes: usize,
    memory: Charge,
}

/// A stream that has a call.
struct Open {
    stream: Stream,
    /// What its call needs in addition to [`footprint::CALL_BYTES`].
    bytes: usize,
    inbox: Inbox,
    is_complete: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Link {
    /// `task` wakes the task that reads the socket.
    pub(crate) fn new(
        protocol: http2::Connection,
        socket: Socket,
        is_tls: bool,
        task: Waker,
        footprint: &Arc<Footprint>,
    ) -> Self {
        let state = State {
            protocol,
            socket,
            has_grown: false,
            streams: Vec::new(),
            is_unflushed: false,
            is_tls,
            call_bytes: 0,
            memory: footprint.charge(0),
        };
        Self { state: Mutex::new(Some(state)), task, began: Instant::now() }
    }

    /// Sends GOAWAY, once. The connection ends when its calls have ended.
    pub(crate) fn shut_down(&self) {
        if let Some(mut state) = self.lock() {
            state.protocol.shut_down(self.began.elapsed());
        }
    }

    /// `None` after [`Link::close`].
    pub(crate) fn lock(&self) -> Option<MappedMutexGuard<'_, State>> {
        MutexGuard::try_map(self.state.lock(), Option::as_mut).ok()
    }

    /// Also `None` while another thread has the lock.
    fn try_lock(&self) -> Option<MappedMutexGuard<'_, State>> {
        MutexGuard::try_map(self.state.try_lock()?, Option::as_mut).ok()
    }

    /// Closes the socket and frees the buffers, although handlers may still refer to the link.
    pub(crate) fn close(&self) {
        let state = self.state.lock().take();
        drop(state);
    }
}

impl State {
    /// Registers the stream of a new call, which needs `bytes` more than the smallest.
    pub(crate) fn open(&mut self, stream: Stream, is_complete: bool, bytes: usize) {
        if self.streams.len() <= stream.slot() {
            self.streams.resize_with(stream.slot() + 1, || None);
            self.has_grown |= self.streams.len() * size_of::<Open>() > KEPT_BYTES_MAX / 4;
        }
        // The protocol reuses the slot of a complete response, whose call may not have returned yet.
        if let Some(earlier) = &self.streams[stream.slot()] {
            self.call_bytes -= earlier.bytes;
        }
        self.call_bytes += bytes;
        self.streams[stream.slot()] = Some(Open {
            stream,
            bytes,
            inbox: Inbox::default(),
            is_complete,
            reader: None,
            writer: None,
        });
    }

    /// Keeps a part of a request for its call.
    pub(crate) fn push(
        &mut self,
        stream: Stream,
        data: &[u8],
        is_complete: bool,
        memory: &Arc<Memory>,
    ) {
        let Some(open) = self.get(stream) else {
            return;
        };
        // A client that sends without reading must leave room for the requests of others.
        let level = if open.writer.is_some() { Level::All } else { Level::Ceiling };
        open.inbox.push(data, level, memory);
        open.is_complete = is_complete;
        if let Some(reader) = open.reader.take() {
            reader.wake();
        }
        let is_counted = open.inbox.is_counted();
        self.has_grown |= is_counted;
    }

    /// Removes the stream of a call that has ended, and resets it if it has no complete response.
    pub(crate) fn end(&mut self, stream: Stream) {
        if self.protocol.is_open(stream) {
            self.protocol.reset(stream, http2::Code::INTERNAL_ERROR);
        }
        if let Some(bytes) = self.get(stream).map(|open| open.bytes) {
            self.call_bytes -= bytes;
            self.streams[stream.slot()] = None;
        }
    }

    /// Frees large buffers at once if connections lack memory. Only between two turns.
    pub(crate) fn trim(&mut self) {
        if self.protocol.buffer_bytes() > TIGHT_BUFFER_BYTES_MAX
            && !self.protocol.has_output()
            && self.memory.is_tight()
        {
            self.protocol.shrink();
        }
    }

    /// Updates the [`Footprint`] of the connection with its calls and buffers.
    pub(crate) fn count_memory(&mut self) {
        let mut bytes = self.protocol.buffer_bytes()
            + self.protocol.streams() * footprint::CALL_BYTES
            + self.streams.len() * SLOT_BYTES
            + self.call_bytes;
        if self.is_unflushed && self.is_tls {
            bytes += TLS_UNSENT_BYTES;
        }
        if bytes.abs_diff(self.memory.bytes()) >= COUNT_STEP_BYTES {
            self.memory.resize(bytes);
        }
    }

    /// Writes the output until the socket is full. Returns `Ready(Ok(false))` if it has stopped
    /// because it has written `bytes_max`.
    pub(crate) fn write(&mut self, task: &Waker, bytes_max: usize) -> Poll<io::Result<bool>> {
        let result = if self.protocol.has_output() || self.is_unflushed {
            without_budget(task, |cx| self.poll_write(cx, bytes_max))
        } else {
            Poll::Ready(Ok(true))
        };
        while let Some(stream) = self.protocol.next_drained() {
            if let Some(writer) = self.get(stream).and_then(|open| open.writer.take()) {
                writer.wake();
            }
        }
        result
    }

    /// Frees the buffers that are not in use. Input that waits makes `connection` closable.
    pub(crate) fn shrink(&mut self, connection: &Recipient, unread: &Arc<Unread>) {
        for open in self.streams.iter_mut().flatten() {
            open.inbox.mark_closable(connection, unread);
        }
        self.protocol.shrink();
        while self.streams.pop_if(|open| open.is_none()).is_some() {}
        self.streams.shrink_to_fit();
        self.has_grown = false;
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes_max: usize) -> Poll<io::Result<bool>> {
        let mut total = 0;
        while self.protocol.has_output() {
            if total >= bytes_max {
                return Poll::Ready(Ok(false));
            }
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let count = self.protocol.output(&mut slices);
            let socket = Pin::new(&mut self.socket);
            let written = ready!(match &slices[..count] {
                [only] => socket.poll_write(cx, only),
                slices => socket.poll_write_vectored(cx, slices),
            })?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.protocol.written(written);
            self.is_unflushed = true;
            total += written;
            self.has_grown |= total > KEPT_BYTES_MAX;
        }
        ready!(Pin::new(&mut self.socket).poll_flush(cx))?;
        self.is_unflushed = false;
        Poll::Ready(Ok(true))
    }

    fn get(&mut self, stream: Stream) -> Option<&mut Open> {
        let open = self.streams.get_mut(stream.slot())?.as_mut();
        open.filter(|open| open.stream == stream)
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}

/// Polls a socket or a timer even if the current task has used up tokio's budget. The caller limits
/// its work itself.
pub(crate) fn without_budget<T>(
    task: &Waker,
    poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
) -> Poll<T> {
    pin!(tokio::task::unconstrained(poll_fn(poll))).poll(&mut Context::from_waker(task))
}

/// The sending side of one stream. Its functions do nothing after the stream has ended.
#[derive(Clone)]
pub(crate) struct Outbound {
    link: Arc<Link>,
    stream: Stream,
}

impl Outbound {
    /// The sending side of `stream`.
    pub(crate) fn new(link: Arc<Link>, stream: Stream) -> Self {
        Self { link, stream }
    }

    /// The receiving side of the same stream.
    pub(crate) fn inbound(&self) -> Inbound {
        Inbound { link: self.link.clone(), stream: self.stream, has_ended: false }
    }

    /// Sends headers or trailers. Only for the connection's task, which writes after it has polled its
    /// calls.
    pub(crate) fn headers(&self, block: &Block, end: bool) {
        if let Some(mut state) = self.link.lock() {
            state.protocol.send_headers(self.stream, block, end);
        }
    }

    /// Ends the stream with REFUSED_STREAM. Only for the connection's task.
    pub(crate) fn refuse(&self) {
        if let Some(mut state) = self.link.lock() {
            state.protocol.reset(self.stream, http2::Code::REFUSED_STREAM);
        }
    }

    /// Sends GOAWAY on the connection of this stream. Only for the connection's task.
    pub(crate) fn shut_down_connection(&self) {
        self.link.shut_down();
    }

    /// For how long the connection of this stream has been open.
    pub(crate) fn connection_age(&self) -> std::time::Duration {
        self.link.began.elapsed()
    }

    /// Sends a part of the body. Only for the connection's task.
    pub(crate) fn data(&self, data: Bytes, end: bool) {
        if let Some(mut state) = self.link.lock() {
            state.protocol.send_data(self.stream, data, end);
        }
    }

    /// Sends a whole response. If it is large or has to wait, it is a [`Delivery`] on `connection`. Only
    /// for the connection's task.
    pub(crate) fn respond(
        &self,
        headers: &Block,
        mut data: Bytes,
        trailers: &Block,
        connection: Arc<Activity>,
    ) {
        if let Some(mut state) = self.link.lock() {
            if data.len() > SMALL_BYTES_MAX || !state.protocol.can_send(self.stream, data.len()) {
                data = Delivery::on(connection).attach_to(data);
            }
            state.protocol.send_headers(self.stream, headers, false);
            state.protocol.send_data(self.stream, data, false);
            state.protocol.send_headers(self.stream, trailers, true);
        }
    }

    /// Returns when no data of this stream waits for a window or for the socket.
    pub(crate) async fn drained(&self) {
        poll_fn(|cx| {
            if let Some(mut state) = self.link.lock()
                && state.protocol.queued(self.stream) > 0
                && let Some(open) = state.get(self.stream)
            {
                open.writer = Some(cx.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(())
        })
        .await;
    }

    /// Appends the `bytes` that `encode` produces to the output, if that is possible without waiting.
    /// For any thread; [`Outbound::flush`] or [`Outbound::wake`] must follow.
    pub(crate) fn try_data(&self, bytes: usize, encode: impl FnOnce(&mut Vec<u8>)) -> bool {
        let Some(mut state) = self.link.try_lock() else {
            return false;
        };
        let can_send = state.protocol.can_send(self.stream, bytes);
        if can_send {
            state.protocol.send_with(self.stream, encode);
            state.count_memory();
        }
        can_send
    }

    /// Makes one write on this thread, and leaves everything else to the connection's task.
    pub(crate) fn flush(&self) {
        let is_done = self.link.try_lock().is_some_and(|mut state| {
            let had_grown = state.has_grown;
            let written = state.write(&self.link.task, 1);
            // A full socket wakes the task later.
            matches!(written, Poll::Ready(Ok(true)) | Poll::Pending)
                && state.has_grown == had_grown
                && state.protocol.closed().is_none()
        });
        if !is_done {
            self.wake();
        }
    }

    /// Has the connection's task write the output.
    pub(crate) fn wake(&self) {
        self.link.task.wake_by_ref();
    }
}

/// The receiving side of one stream, for any task.
pub(crate) struct Inbound {
    link: Arc<Link>,
    stream: Stream,
    has_ended: bool,
}

impl Inbound {
    /// Lets the client send the next `bytes` at once. The caller will read them without a pause.
    pub(crate) fn expect(&self, bytes: usize) {
        let Some(mut state) = self.link.lock() else {
            return;
        };
        let had_output = state.protocol.has_output();
        state.protocol.expect(self.stream, bytes);
        if !had_output && state.protocol.has_output() {
            self.link.task.wake_by_ref();
        }
    }

    /// The next part of the request; `None` after the last.
    ///
    /// # Errors
    /// `Canceled` if the stream or the connection has ended, and the error of [`Inbox::pop`].
    pub(crate) fn next(&mut self) -> impl Future<Output = Result<Option<Bytes>, Status>> {
        poll_fn(|cx| self.poll_next(cx))
    }

    fn poll_next(&mut self, cx: &Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        if self.has_ended {
            return Poll::Ready(Ok(None));
        }
        let cancelled = || Status::new(Code::Canceled, "context canceled");
        let mut state = self.link.lock().ok_or_else(cancelled)?;
        let open = state.get(self.stream).ok_or_else(cancelled)?;
        let part = open.inbox.pop()?;
        self.has_ended = open.is_complete && open.inbox.is_empty();
        if part.is_empty() {
            if self.has_ended {
                return Poll::Ready(Ok(None));
            }
            open.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let had_output = state.protocol.has_output();
        state.protocol.release(self.stream, part.len());
        if !had_output && state.protocol.has_output() {
            self.link.task.wake_by_ref();
        }
        Poll::Ready(Ok(Some(part.into())))
    }
}
