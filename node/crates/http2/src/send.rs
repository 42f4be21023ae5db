//! Responses: flow control, the queue of each stream, and the order in which streams are sent.
//!
//! A part of a response goes straight to the output if it can. Otherwise it waits in the queue of its
//! stream, and the streams that have a window send one frame each, round robin. A stream is left
//! waiting there only while the output is full or the connection has no window, so a new response
//! cannot overtake it.
//!
//! A DATA frame never has bytes of two parts, and a part that fits into one frame is split only at
//! the end of a window. HTTP/2 requires neither, but etcd sends its messages so, and clients such as
//! Erlang's eetcd decode one message for each frame.
//!
//! # Invariants
//!
//! - No DATA frame exceeds the window of its stream or of the connection (RFC 9113 §6.9.1). Each
//!   length comes from `allowed`, and `sent` subtracts it from both.
//! - A queue that is not empty starts with data that is not empty. Headers and an empty end need no
//!   window, so they wait only behind data, and leave with its last byte.
//! - A stream with a queue and a window is in `ready`. Whatever adds data or enlarges the window of
//!   a stream calls `schedule`, and whatever makes room calls `fill_output`, so no stream stalls.

use std::io::IoSlice;

use bytes::Bytes;

use crate::frame::PAYLOAD_BYTES_MAX;
use crate::streams::{Queued, Response, State};
use crate::{Block, Code, Connection, Stream};

/// Data enters the output up to this size, and then waits in its stream. It is enough for an
/// efficient write, and is what a small response can have to wait for behind large ones.
pub const OUTPUT_DATA_BYTES_MAX: usize = 256 * 1024;

impl Connection {
    /// Sends response headers, or trailers after all data that is queued. Trailers need `end`.
    ///
    /// With `end` the stream has ended for the caller. If the request is incomplete, the client is
    /// asked to stop it, and the rest is discarded.
    pub fn send_headers(&mut self, stream: Stream, block: &Block, end: bool) {
        if !self.is_open(stream) {
            return;
        }
        // Headers need no window (RFC 9113 §6.9), but trailers must follow the data (§8.1). They
        // can wait in encoded form, because a block does not depend on the blocks before it.
        if !self.streams[stream].queue.is_empty() {
            return self.enqueue(stream, Queued::Headers { block: block.clone(), end });
        }
        self.output.headers(stream.id, &block.0, end);
        self.sent(stream, 0, end);
    }

    /// Sends `data`, or queues it in the stream without a limit. Small data is copied and dropped when
    /// it leaves that queue; large data is not copied, and dropped when it has been written.
    pub fn send_data(&mut self, stream: Stream, mut data: Bytes, end: bool) {
        let length = data.len();
        if length == 0 && !end {
            return;
        }
        // An empty frame with END_STREAM passes even without a window (RFC 9113 §6.9.1).
        if length <= PAYLOAD_BYTES_MAX && self.can_send(stream, length) {
            self.output.data(stream.id, &mut data, length, end);
            self.sent(stream, length, end);
        } else if self.is_open(stream) {
            self.enqueue(stream, Queued::Data { data, end });
        }
    }

    /// Sends what `encode` appends to the vector, which is the output buffer itself: it must not
    /// change the bytes that are there. If [`can_send`](Self::can_send) holds for the length, this
    /// allocates nothing; otherwise the data is queued as by [`send_data`](Self::send_data).
    pub fn send_with(&mut self, stream: Stream, encode: impl FnOnce(&mut Vec<u8>)) {
        if !self.is_open(stream) {
            return;
        }
        // Before `encode`, whose bytes would count as output and reduce the room.
        let room = self.room(stream).unwrap_or(0);
        let length = self.output.encode(encode);
        if (1..=room).contains(&length) {
            self.output.keep(stream.id, length);
            self.sent(stream, length, false);
        } else {
            let data = self.output.take_back(length);
            self.send_data(stream, data, false);
        }
    }

    /// Whether `bytes` of data would go to the output at once: the stream is open and has nothing
    /// queued, both windows allow it, and the output has room, which is at most 256 KiB.
    pub fn can_send(&self, stream: Stream, bytes: usize) -> bool {
        self.room(stream).is_some_and(|room| bytes <= room)
    }

    /// The bytes of data in the queue of the stream. A producer waits while this is not zero.
    pub fn queued(&self, stream: Stream) -> usize {
        self.streams.get(stream).map_or(0, |state| state.queued_bytes)
    }

    /// An open stream whose queue has become empty, by `receive` or `written`.
    pub fn next_drained(&mut self) -> Option<Stream> {
        loop {
            let slot = self.streams.drained.pop()?;
            let Some(stream) = self.streams.at(slot) else {
                continue;
            };
            let state = &mut self.streams[stream];
            // Since the slot was pushed, it may have got another stream, or the stream more data.
            if state.response == Response::Open
                && state.queue.is_empty()
                && std::mem::take(&mut state.is_waiting)
            {
                return Some(stream);
            }
        }
    }

    /// Whether there are bytes to write.
    pub fn has_output(&self) -> bool {
        self.output.len() > 0
    }

    /// Fills `slices` with the next bytes to write, and returns how many it has filled. Without large
    /// data that is one.
    pub fn output<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        self.output.slices(slices)
    }

    /// Removes `bytes` from the start of the output, and refills it from the queues, round robin.
    pub fn written(&mut self, bytes: usize) {
        self.output.advance(bytes);
        self.fill_output();
    }

    pub(crate) fn fill_output(&mut self) {
        while self.send_window > 0
            && self.output.len() < OUTPUT_DATA_BYTES_MAX
            && let Some(slot) = self.streams.ready.pop()
        {
            // A client that reads queued data may need a larger window.
            self.answers.release(&mut self.output);
            if let Some(stream) = self.streams.at(slot) {
                self.send_next(stream);
            }
        }
    }

    /// Gives the stream a turn if it has data and a window.
    pub(crate) fn schedule(&mut self, stream: Stream) {
        let state = &self.streams[stream];
        if !state.queue.is_empty() && self.stream_window(state) > 0 {
            self.streams.ready.push(stream);
        }
    }

    pub(crate) fn stream_window(&self, state: &State) -> i64 {
        self.send_window_initial.saturating_add(state.send_window_offset)
    }

    /// The data that the stream can send at once, or `None` if it has ended or has a queue.
    fn room(&self, stream: Stream) -> Option<usize> {
        let state = self.streams.get(stream)?;
        let room = OUTPUT_DATA_BYTES_MAX.saturating_sub(self.output.len());
        (state.response == Response::Open && state.queue.is_empty())
            .then(|| self.allowed(state, room))
    }

    /// How many of `bytes` both windows allow.
    fn allowed(&self, state: &State, bytes: usize) -> usize {
        // The window of a stream is negative if SETTINGS has reduced it by more than was left
        // (RFC 9113 §6.9.2).
        self.stream_window(state).min(self.send_window).clamp(0, bytes as i64) as usize
    }

    fn enqueue(&mut self, stream: Stream, part: Queued) {
        let (bytes, end) = match &part {
            Queued::Data { data, end } => (data.len(), *end),
            Queued::Headers { end, .. } => (0, *end),
        };
        if end {
            // A client may finish its request before it reads the response. The caller is done with
            // the stream, so without this credit each side would wait for the other.
            self.release(stream, usize::MAX);
            self.streams[stream].response = Response::Ending;
        }
        let state = &mut self.streams[stream];
        state.queued_bytes += bytes;
        state.queue.push_back(part);
        self.schedule(stream);
        self.fill_output();
        // `fill_output` may have sent everything, and may have closed the stream.
        if self.queued(stream) > 0 {
            self.streams[stream].is_waiting = true;
            self.answers.release(&mut self.output);
        }
    }

    /// Sends one frame of data from the queue, and what follows it and needs no window.
    fn send_next(&mut self, stream: Stream) {
        let mut allowed = self.allowed(&self.streams[stream], PAYLOAD_BYTES_MAX);
        loop {
            let state = &mut self.streams[stream];
            let (length, end) = match state.queue.front_mut() {
                None if state.is_waiting => return self.streams.drained.push(stream),
                None => return,
                Some(Queued::Headers { block, end }) => {
                    let end = *end;
                    self.output.headers(stream.id, &block.0, end);
                    state.queue.pop_front();
                    (0, end)
                }
                Some(Queued::Data { data, .. }) if allowed == 0 && !data.is_empty() => {
                    // To the end of the round, or out of it until its window opens.
                    return self.schedule(stream);
                }
                Some(Queued::Data { data, end }) => {
                    // Taking all of `allowed` ends the turn at the next data, also after a short
                    // frame.
                    let length = std::mem::take(&mut allowed).min(data.len());
                    let end = *end && length == data.len();
                    self.output.data(stream.id, data, length, end);
                    if data.is_empty() {
                        state.queue.pop_front();
                    }
                    state.queued_bytes -= length;
                    (length, end)
                }
            };
            self.sent(stream, length, end);
            // `sent` may have freed the slot.
            if end {
                return;
            }
        }
    }

    /// Accounts for a frame that has entered the output.
    fn sent(&mut self, stream: Stream, data_bytes: usize, end: bool) {
        self.strikes.has_sent = true;
        self.send_window -= data_bytes as i64;
        let state = &mut self.streams[stream];
        state.send_window_offset -= data_bytes as i64;
        // RFC 9113 §5.1: END_STREAM closes a stream that is "half-closed (remote)", and makes an
        // open one "half-closed (local)".
        if end && state.has_request_ended {
            self.remove(stream);
        } else if end {
            state.response = Response::Ended;
            self.lingering += 1;
            self.stop_request(stream);
        }
    }

    /// Asks the client to stop a request that has been answered. gRPC needs that at once. Some other
    /// clients take it for an error, so they can finish what fits into the window that they have.
    pub(crate) fn stop_request(&mut self, stream: Stream) {
        let state = &self.streams[stream];
        // RFC 9113 §8.1: after a complete response, NO_ERROR stops the request. The window gets no
        // more credit, so a client with less than a frame left might wait without end.
        if !state.is_http || state.window.open_bytes < PAYLOAD_BYTES_MAX as i64 {
            self.reset_id(stream.id, Code::NO_ERROR);
        }
    }
}
