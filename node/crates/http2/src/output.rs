//! The frames that wait to be written: one buffer, with large payloads spliced in by reference.
//!
//! ```text
//! buffer   │ written │ frames … header │ frames … header │ frames …
//!                    ▲ start           ▲                 ▲
//! shared                               payload           payload
//! ```
//!
//! # Invariants
//!
//! - Frames leave in the order in which they were added, and none is removed, not even by a reset of
//!   its stream: the windows have been charged for it, and a part of it may have been written.
//! - The offsets in `shared` ascend, and none is below `start`.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf as _, Bytes};

use crate::Code;
use crate::frame::{HEADER_BYTES, Header, PAYLOAD_BYTES_MAX, flag, kind};

/// Payloads up to this size are copied: that is cheaper than two more slices in the write.
const COPY_BYTES_MAX: usize = 4096;

/// A larger buffer is freed whenever it becomes empty.
const KEPT_BYTES_MAX: usize = 512 * 1024;

#[derive(Debug, Default)]
pub(crate) struct Output {
    buffer: Vec<u8>,
    /// The bytes of the buffer that have been written.
    start: usize,
    /// Large payloads, each with the offset in the buffer before which it belongs.
    shared: VecDeque<(usize, Bytes)>,
    shared_bytes: usize,
    /// The client has reduced its dynamic table, so the next block must set the size, even though
    /// no block uses the table.
    pub(crate) owes_table_size: bool,
}

impl Output {
    pub(crate) fn len(&self) -> usize {
        self.buffer.len() - self.start + self.shared_bytes
    }

    fn header(&mut self, kind: u8, flags: u8, id: u32, length: usize) {
        let header = Header { length, kind, flags, id };
        self.buffer.extend_from_slice(&header.encode());
    }

    pub(crate) fn frame(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) {
        self.header(kind, flags, id, payload.len());
        self.buffer.extend_from_slice(payload);
    }

    pub(crate) fn reset(&mut self, id: u32, code: Code) {
        self.frame(kind::RST_STREAM, 0, id, &code.0.to_be_bytes());
    }

    pub(crate) fn window_update(&mut self, id: u32, bytes: u32) {
        self.frame(kind::WINDOW_UPDATE, 0, id, &bytes.to_be_bytes());
    }

    pub(crate) fn go_away(&mut self, last_id: u32, code: Code, text: &str) {
        let payload = [&last_id.to_be_bytes(), &code.0.to_be_bytes(), text.as_bytes()].concat();
        self.frame(kind::GOAWAY, 0, 0, &payload);
    }

    /// Appends HEADERS, and CONTINUATION as needed.
    pub(crate) fn headers(&mut self, id: u32, mut block: &[u8], end: bool) {
        // RFC 7541 §4.2 and §6.3: 0x20 sets the size to 0, which is within any limit. It is added
        // here and not in `Block`, because it must start the first block on the wire.
        if std::mem::take(&mut self.owes_table_size) {
            return self.headers(id, &[&[0x20], block].concat(), end);
        }
        // RFC 9113 §6.2: END_STREAM belongs to HEADERS, and END_HEADERS to the last frame. One call
        // appends all of them, so no other frame comes in between (§4.3).
        let mut kind = kind::HEADERS;
        let mut flags = end_flag(end);
        while block.len() > PAYLOAD_BYTES_MAX {
            self.frame(kind, flags, id, &block[..PAYLOAD_BYTES_MAX]);
            kind = kind::CONTINUATION;
            flags = 0;
            block = &block[PAYLOAD_BYTES_MAX..];
        }
        self.frame(kind, flags | flag::END_HEADERS, id, block);
    }

    /// Moves the first `length` bytes of `data` into one DATA frame.
    pub(crate) fn data(&mut self, id: u32, data: &mut Bytes, length: usize, end: bool) {
        let kind = kind::DATA;
        let flags = end_flag(end);
        if length <= COPY_BYTES_MAX {
            self.frame(kind, flags, id, &data[..length]);
            return data.advance(length);
        }
        self.header(kind, flags, id, length);
        self.shared.push_back((self.buffer.len(), data.split_to(length)));
        self.shared_bytes += length;
    }

    /// Lets `encode` append data, and returns its length. Either [`keep`](Self::keep) or
    /// [`take_back`](Self::take_back) must follow.
    pub(crate) fn encode(&mut self, encode: impl FnOnce(&mut Vec<u8>)) -> usize {
        // Room for the header, so that data of one frame need not be moved.
        self.buffer.extend_from_slice(&[0; HEADER_BYTES]);
        let before = self.buffer.len();
        encode(&mut self.buffer);
        self.buffer.len() - before
    }

    /// Turns the `length` encoded bytes into DATA frames, in place.
    pub(crate) fn keep(&mut self, id: u32, length: usize) {
        let data = self.buffer.len() - length;
        let frames = length.div_ceil(PAYLOAD_BYTES_MAX).max(1);
        self.buffer.resize(self.buffer.len() + (frames - 1) * HEADER_BYTES, 0);
        // Each part moves towards the end, so the last goes first, or it would be overwritten.
        for frame in (0..frames).rev() {
            let from = data + frame * PAYLOAD_BYTES_MAX;
            let to = from + frame * HEADER_BYTES;
            let length = PAYLOAD_BYTES_MAX.min(data + length - from);
            if frame > 0 {
                self.buffer.copy_within(from..from + length, to);
            }
            let header = Header { length, kind: kind::DATA, flags: 0, id };
            self.buffer[to - HEADER_BYTES..to].copy_from_slice(&header.encode());
        }
    }

    /// Removes the `length` encoded bytes, and returns them.
    pub(crate) fn take_back(&mut self, length: usize) -> Bytes {
        let at = self.buffer.len() - length;
        let data = Bytes::copy_from_slice(&self.buffer[at..]);
        self.buffer.truncate(at - HEADER_BYTES);
        // One large message must not leave its capacity with the connection.
        if self.buffer.capacity() > KEPT_BYTES_MAX.max(4 * self.buffer.len()) {
            self.buffer.shrink_to_fit();
        }
        data
    }

    /// Fills `slices` from the start of the output, and returns how many it has filled.
    pub(crate) fn slices<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut from = self.start;
        let mut count = 0;
        let shared = self.shared.iter().map(|(at, data)| (*at, &data[..]));
        // An empty payload at the end stands for the rest of the buffer.
        for (at, data) in shared.chain([(self.buffer.len(), &[][..])]) {
            for part in [&self.buffer[from..at], data] {
                if count == slices.len() {
                    return count;
                }
                if !part.is_empty() {
                    slices[count] = IoSlice::new(part);
                    count += 1;
                }
            }
            from = at;
        }
        count
    }

    /// Removes `bytes` from the start.
    pub(crate) fn advance(&mut self, mut bytes: usize) {
        assert!(bytes <= self.len(), "{bytes} bytes were written, of {}", self.len());
        while let Some((at, data)) = self.shared.front_mut()
            && bytes > *at - self.start
        {
            bytes -= *at - self.start;
            self.start = *at;
            let part = bytes.min(data.len());
            data.advance(part);
            bytes -= part;
            self.shared_bytes -= part;
            if data.is_empty() {
                self.shared.pop_front();
            }
        }
        self.start += bytes;
        // No more is moved than has been written since the last move.
        if self.start >= self.buffer.len() - self.start {
            self.buffer.drain(..self.start);
            self.shared.iter_mut().for_each(|(at, _)| *at -= self.start);
            self.start = 0;
            if self.buffer.capacity() > KEPT_BYTES_MAX {
                self.shrink();
            }
        }
    }

    /// Frees the memory if the output is empty.
    pub(crate) fn shrink(&mut self) {
        if self.len() == 0 {
            (self.buffer, self.start, self.shared) = Default::default();
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.buffer.capacity() + self.shared.capacity() * size_of::<(usize, Bytes)>()
    }
}

fn end_flag(end: bool) -> u8 {
    if end { flag::END_STREAM } else { 0 }
}
