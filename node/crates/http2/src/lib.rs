//! The server side of one HTTP/2 connection (RFC 9113), without I/O, clock or threads.
//!
//! ```text
//! socket -> receive -> Event -> application -> send_* -> output -> socket -> written
//! ```
//!
//! The owner of a [`Connection`] repeats these steps:
//!
//! 1. Read from the socket and call [`Connection::receive`] until it returns `None`.
//! 2. Call [`Connection::tick`] if [`Connection::deadline`] has passed.
//! 3. While [`Connection::has_output`], write [`Connection::output`] and call [`Connection::written`].
//! 4. Continue the streams of [`Connection::next_drained`], and count [`Connection::take_limit`].
//! 5. If [`Connection::closed`], write the rest of the output and close the socket.
//!
//! Times are durations since any moment that is fixed for the connection.
//! There is no server push, and priorities are ignored.

#![forbid(unsafe_code)]
#![allow(unused_variables, dead_code)]

mod types;

use std::io::IoSlice;
use std::time::Duration;

use bytes::Bytes;

pub use types::{Close, Code, Config, Event, Keepalive, Limit, PingPolicy, Stream};

/// The first bytes that a client sends. [`Connection::receive`] expects them too.
pub const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Encoded response headers or trailers. A block is valid on every connection, so a constant one is
/// built once, and sending it is one copy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Block(Vec<u8>);

impl Block {
    /// Response headers with this `:status`. Trailers start as `Block::default()`.
    pub fn status(status: u16) -> Block {
        unimplemented!()
    }

    /// Adds a field. The name must be in lower case, and the value valid in HTTP.
    #[must_use]
    pub fn with(self, name: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Block {
        unimplemented!()
    }
}

/// One connection. It is `Send`. All functions that take a [`Stream`] do nothing if it has ended.
#[derive(Debug)]
pub struct Connection {}

impl Connection {
    /// A connection whose output starts with the server's SETTINGS.
    pub fn new(config: Config, now: Duration) -> Connection {
        unimplemented!()
    }

    /// Consumes `input` up to the next event. Incomplete frames are consumed too, so one read buffer
    /// can serve all connections of a thread.
    ///
    /// If this returns `None` and `input` is not empty, the caller keeps the rest and does not read
    /// more. It passes the rest again after other connections had their turn, and not while the
    /// connection [`is_backed_up`](Self::is_backed_up). A closed connection discards all input.
    pub fn receive<'i>(&mut self, input: &mut &'i [u8], now: Duration) -> Option<Event<'i>> {
        unimplemented!()
    }

    /// Whether so much output is unsent that no input is consumed.
    pub fn is_backed_up(&self) -> bool {
        unimplemented!()
    }

    /// Names and values of the last [`Event::Request`], until the next call of `receive`.
    ///
    /// Pseudo-headers come first, each at most once; any of them may be missing. Names are tokens in
    /// lower case, and values have no control characters except tabs.
    pub fn fields(&self) -> impl Iterator<Item = (&[u8], &[u8])> + Clone {
        std::iter::empty()
    }

    /// Applies the rules of HTTP that grpc-go does not have to the last [`Event::Request`]: required
    /// pseudo-headers, no fields of a connection, `te`, and `content-length`, which the body must
    /// then match. It is for requests that are not gRPC. If it returns false, the request was
    /// malformed and the stream has ended.
    pub fn check_http(&mut self, stream: Stream) -> bool {
        unimplemented!()
    }

    /// Lets the client send `bytes` more, after the application has consumed as many of
    /// [`Event::Data`]. The end of a stream releases all of its bytes.
    pub fn release(&mut self, stream: Stream, bytes: usize) {
        unimplemented!()
    }

    /// Sends response headers, or trailers after all data that is queued. Trailers need `end`.
    ///
    /// With `end` the stream has ended for the caller. If the request is incomplete, the client is
    /// asked to stop it, and the rest is discarded.
    pub fn send_headers(&mut self, stream: Stream, block: &Block, end: bool) {
        unimplemented!()
    }

    /// Sends `data`, or queues it in the stream without a limit. Small data is copied and dropped when
    /// it leaves that queue; large data is not copied, and dropped when it has been written.
    pub fn send_data(&mut self, stream: Stream, data: Bytes, end: bool) {
        unimplemented!()
    }

    /// Sends what `encode` appends to the vector, which is the output buffer itself: it must not
    /// change the bytes that are there. If [`can_send`](Self::can_send) holds for the length, this
    /// allocates nothing; otherwise the data is queued as by [`send_data`](Self::send_data).
    pub fn send_with(&mut self, stream: Stream, encode: impl FnOnce(&mut Vec<u8>)) {
        unimplemented!()
    }

    /// Whether `bytes` of data would go to the output at once: the stream is open and has nothing
    /// queued, both windows allow it, and the output is not full.
    pub fn can_send(&self, stream: Stream, bytes: usize) -> bool {
        unimplemented!()
    }

    /// The bytes of data in the queue of the stream. A producer waits while this is not zero.
    pub fn queued(&self, stream: Stream) -> usize {
        unimplemented!()
    }

    /// An open stream whose queue has become empty, by `receive` or `written`.
    pub fn next_drained(&mut self) -> Option<Stream> {
        unimplemented!()
    }

    /// Ends the stream with RST_STREAM and drops its queue. This also works after the caller has
    /// ended the stream, as long as a part of the response is queued.
    pub fn reset(&mut self, stream: Stream, code: Code) {
        unimplemented!()
    }

    /// Whether the caller can still send on the stream.
    pub fn is_open(&self, stream: Stream) -> bool {
        unimplemented!()
    }

    /// The number of streams that are open or have a queue.
    pub fn streams(&self) -> usize {
        unimplemented!()
    }

    /// Whether there are bytes to write.
    pub fn has_output(&self) -> bool {
        unimplemented!()
    }

    /// Fills `slices` with the next bytes to write, and returns how many it has filled. Without large
    /// data that is one.
    pub fn output<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        unimplemented!()
    }

    /// Removes `bytes` from the start of the output, and refills it from the queues, round robin.
    pub fn written(&mut self, bytes: usize) {
        unimplemented!()
    }

    /// Frees the buffers that are empty. For a connection that has been idle for a while.
    pub fn shrink(&mut self) {
        unimplemented!()
    }

    /// When to call [`tick`](Self::tick). Only `tick` and `shut_down` can make it earlier, so a timer
    /// need not be set again after other calls.
    pub fn deadline(&self) -> Option<Duration> {
        unimplemented!()
    }

    /// Does what is due at `now`: keepalive and the second GOAWAY. It may be called early.
    pub fn tick(&mut self, now: Duration) {
        unimplemented!()
    }

    /// Starts a graceful shutdown: GOAWAY and PING, and after the answer a GOAWAY with the last
    /// stream. The connection is closed when all streams up to that one have ended.
    pub fn shut_down(&mut self, now: Duration) {
        unimplemented!()
    }

    /// Why the connection has ended. Then all streams have ended, without an event for each.
    pub fn closed(&self) -> Option<Close> {
        unimplemented!()
    }

    /// A limit that was reached since this function last returned it.
    pub fn take_limit(&mut self) -> Option<Limit> {
        unimplemented!()
    }
}
