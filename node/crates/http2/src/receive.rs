//! Input: its division into frames, the limits on it, and the frames that control the connection.
//!
//! Input may end at any byte. [`crate::reader::Reader`] has the position:
//!
//! ```text
//!                  ┌──────────────────────────────────────────────────┐
//!                  ▼                                                  │
//! preface ──▶ start of a frame ──▶ on_frame ──▶ body ──▶ skipped ─────┘
//!             (`partial`, if it                 data for the caller, then padding or
//!             is incomplete)                    discarded data; both only after DATA
//! ```
//!
//! # Invariants
//!
//! - `partial` holds at most one frame, and never data: that is passed on as a slice of the input.
//! - While a header block is incomplete (`continued`), no other frame is handled.
//! - A DATA frame is checked and counted once, at its header. Its parts change no state of the
//!   stream, so it does not matter how the input is divided.

use std::time::Duration;

use crate::connection::{GOAWAY_PING, Phase};
use crate::frame::{HEADER_BYTES, Header, PREFACE, U31_MAX, flag, kind, number, setting};
use crate::hpack::TABLE_BYTES;
use crate::reader::{Body, Outcome, violation};
use crate::send::OUTPUT_DATA_BYTES_MAX;
use crate::{Close, Code, Connection, Event, Limit};

/// With this much unsent output, input waits ([`Limit::UnsentOutput`]). Data alone does not reach
/// it, so a client that reads slowly can still cancel calls and open windows.
pub(crate) const OUTPUT_BYTES_MAX: usize = 2 * OUTPUT_DATA_BYTES_MAX;

/// The work after which the rest of the input waits for other connections ([`Limit::Work`]). A byte
/// of input or of decoded headers counts 1. It is about a thousand calls.
pub(crate) const WORK_MAX: usize = 512 * 1024;

/// What each frame counts in addition to its bytes.
pub(crate) const FRAME_WORK: usize = 64;

impl Connection {
    /// Consumes `input` up to the next event. Incomplete frames are consumed too, so one read buffer
    /// can serve all connections of a thread.
    ///
    /// If this returns `None` and `input` is not empty, the caller keeps the rest and does not read
    /// more. It passes the rest again after other connections had their turn, and not while the
    /// connection [`is_backed_up`](Self::is_backed_up). A closed connection discards all input.
    pub fn receive<'i>(&mut self, input: &mut &'i [u8], now: Duration) -> Option<Event<'i>> {
        while !input.is_empty() {
            if self.closed().is_some() {
                *input = &[];
            } else if self.is_backed_up() {
                // RFC 9113 §10.5: PING, SETTINGS and invalid requests each force an answer. A
                // client that does not read them is slowed down by TCP, and uses no memory.
                self.reach(Limit::UnsentOutput);
                break;
            } else if self.reader.work >= WORK_MAX {
                // RFC 9113 §10.5: frames without an answer still cost time.
                self.reach(Limit::Work);
                break;
            } else {
                // As in grpc-go, any input shows that the client is alive, not only an answer.
                if let Some(timer) = &mut self.keepalive {
                    timer.input(now);
                }
                match self.read(input, now) {
                    Ok(None) => {}
                    Ok(event) => return event,
                    Err(close) => self.close(close),
                }
            }
        }
        self.reader.work = 0;
        // Only here, because the caller reads the fields after a request has been returned.
        self.decoder.trim();
        None
    }

    /// Whether so much output is unsent that no input is consumed.
    pub fn is_backed_up(&self) -> bool {
        self.output.len() >= OUTPUT_BYTES_MAX
    }

    /// Consumes at least one byte, and at most one frame.
    fn read<'i>(
        &mut self,
        input: &mut &'i [u8],
        now: Duration,
    ) -> Result<Option<Event<'i>>, Close> {
        let reader = &mut self.reader;
        if let Some(Body { stream, bytes, end }) = reader.body {
            let data = take(input, bytes);
            let bytes = bytes - data.len();
            reader.body = (bytes > 0).then_some(Body { stream, bytes, end });
            let end = end && bytes == 0;
            // The caller may have ended the stream since the previous part of this frame.
            return Ok(self.is_open(stream).then_some(Event::Data { stream, data, end }));
        }
        if reader.skipped_bytes > 0 {
            reader.skipped_bytes -= take(input, reader.skipped_bytes).len();
            return Ok(None);
        }
        if reader.preface_bytes < PREFACE.len() {
            let expected = &PREFACE[reader.preface_bytes..];
            let part = take(input, expected.len());
            reader.preface_bytes += part.len();
            // RFC 9113 §3.4. Each part is compared as it arrives, so a client of another protocol
            // gets an error even if it sends less than a preface and waits.
            return if expected.starts_with(part) {
                Ok(None)
            } else {
                violation("the connection does not start with the preface of HTTP/2")
            };
        }
        // The usual case needs no copy.
        if reader.partial.is_empty()
            && let Some(header) = Header::parse(input)
            && let Some(frame) = input.split_off(..HEADER_BYTES + header.needed_bytes())
        {
            return self.on_frame(header, &frame[HEADER_BYTES..], now);
        }
        // This takes two rounds: only a complete header shows how much more is needed.
        let needed =
            |frame: &[u8]| HEADER_BYTES + Header::parse(frame).map_or(0, Header::needed_bytes);
        let missing = needed(&reader.partial) - reader.partial.len();
        reader.partial.extend_from_slice(take(input, missing));
        match Header::parse(&reader.partial) {
            Some(header) if reader.partial.len() == needed(&reader.partial) => {
                let frame = std::mem::take(&mut reader.partial);
                self.on_frame(header, &frame[HEADER_BYTES..], now)
            }
            _ => Ok(None),
        }
    }

    fn on_frame(&mut self, header: Header, payload: &[u8], now: Duration) -> Outcome {
        self.reader.work += FRAME_WORK + header.length;
        self.reader.check(header)?;
        let id = header.id;
        let strict = self.config.strict;
        match header.kind {
            kind::DATA => self.on_data(header, payload),
            kind::HEADERS => self.on_headers(header, payload),
            kind::CONTINUATION => self.on_continuation(header, payload),
            // RFC 9113 §6.9: the highest bit of the increment is reserved.
            kind::WINDOW_UPDATE => self.on_window_update(id, number(payload) & U31_MAX),
            kind::PING => self.on_ping(header, payload, now),
            // An acknowledgement changes nothing: the server's settings apply from the start.
            kind::SETTINGS if !header.has(flag::ACK) => self.on_settings(payload),
            // RFC 9113 §6.4. It never gets a RST_STREAM in return, which could loop (§5.4.2).
            kind::RST_STREAM => {
                self.check_not_idle(id)?;
                let code = Code(number(payload));
                let open = self.streams.find(id).filter(|stream| self.remove(*stream));
                Ok(open.map(|stream| Event::Reset { stream, code }))
            }
            // Priorities are deprecated (RFC 9113 §5.3.2). Go's HTTP/2 server still has the rule of
            // RFC 7540 that a stream cannot depend on itself.
            kind::PRIORITY if strict && number(payload) & U31_MAX == id => {
                Ok(self.reset_id(id, Code::PROTOCOL_ERROR))
            }
            // RFC 9113 §8.4. grpc-go ignores the frame, without decoding its block.
            kind::PUSH_PROMISE if strict => violation("a client must not send PUSH_PROMISE"),
            // RFC 9113 §5.5: frames of unknown types are discarded. GOAWAY needs nothing either: it
            // limits only streams that a server starts (§6.8), and the client closes the connection
            // when its own have ended.
            _ => Ok(None),
        }
    }

    /// RFC 9113 §5.1, "idle": only HEADERS and PRIORITY may name a stream that has not been
    /// started. Even identifiers belong to the server, which starts none (§5.1.1). grpc-go ignores
    /// such a frame.
    pub(crate) fn check_not_idle(&self, id: u32) -> Result<(), Close> {
        if self.config.strict && (id > self.last_id || id.is_multiple_of(2)) {
            violation("a frame for a stream that has not been started")
        } else {
            Ok(())
        }
    }

    fn on_window_update(&mut self, id: u32, increment: u32) -> Outcome {
        match (id, increment) {
            // RFC 9113 §6.9: the increment 0 is an error of what the window belongs to. As in Go,
            // this comes before any lookup, so even an idle stream is reset.
            (0, 0) => return violation("WINDOW_UPDATE for the connection has the increment 0"),
            (_, 0) => return Ok(self.reset_id(id, Code::PROTOCOL_ERROR)),
            (0, _) => {
                self.send_window = self.send_window.saturating_add(increment.into());
                if self.overflows(self.send_window) {
                    return Err(WINDOW_OVERFLOW);
                }
            }
            _ => {
                self.check_not_idle(id)?;
                // RFC 9113 §6.9: no error, because the update may have crossed the end of the
                // stream.
                let Some(stream) = self.streams.find(id) else {
                    return Ok(None);
                };
                let offset = &mut self.streams[stream].send_window_offset;
                *offset = offset.saturating_add(increment.into());
                if self.overflows(self.stream_window(&self.streams[stream])) {
                    return Ok(self.reset_id(id, Code::FLOW_CONTROL_ERROR));
                }
                self.schedule(stream);
            }
        }
        self.fill_output();
        Ok(None)
    }

    /// RFC 9113 §6.9.1: a window above 2^31-1 ends its stream or its connection. grpc-go does not
    /// check this; the sums saturate instead.
    fn overflows(&self, window: i64) -> bool {
        self.config.strict && window > U31_MAX.into()
    }

    fn on_ping(&mut self, header: Header, payload: &[u8], now: Duration) -> Outcome {
        // RFC 9113 §6.7: an answer is never answered.
        if header.has(flag::ACK) {
            // The answer to an earlier keepalive ping does not prove that the client has read
            // GOAWAY.
            if matches!(self.phase, Phase::Announced { .. }) && payload == GOAWAY_PING {
                self.drain();
            }
            return Ok(None);
        }
        // As in grpc-go, even the ping that is one too many gets its answer, before the GOAWAY.
        let follows_data = self.strikes.has_sent;
        self.answers.ping(payload, follows_data, now, &mut self.output);
        let has_streams = self.streams() > 0;
        let is_too_many = self
            .config
            .ping_policy
            .is_some_and(|policy| self.strikes.ping(policy, has_streams, now));
        self.strikes.has_sent = false;
        if is_too_many { Err(Close::Limit(Limit::Pings)) } else { Ok(None) }
    }

    fn on_settings(&mut self, payload: &[u8]) -> Outcome {
        let before = self.send_window_initial;
        let strict = self.config.strict;
        // RFC 9113 §6.5.3: in their order, so the last value of a setting counts. The valid values
        // are in §6.5.2; of those limits, grpc-go checks only that of the window.
        for entry in payload.as_chunks::<6>().0 {
            let value = number(&entry[2..]);
            match u16::from_be_bytes([entry[0], entry[1]]) {
                // RFC 9113 §4.3.1: the next header block must confirm a smaller table.
                setting::HEADER_TABLE_SIZE => {
                    self.output.owes_table_size |= (value as usize) < TABLE_BYTES
                }
                setting::INITIAL_WINDOW_SIZE if value > U31_MAX => return Err(WINDOW_OVERFLOW),
                setting::INITIAL_WINDOW_SIZE => self.send_window_initial = value.into(),
                setting::ENABLE_PUSH if strict && value > 1 => {
                    return violation("SETTINGS_ENABLE_PUSH is neither 0 nor 1");
                }
                setting::MAX_FRAME_SIZE if strict && !(1 << 14..1 << 24).contains(&value) => {
                    return violation("SETTINGS_MAX_FRAME_SIZE is not between 2^14 and 2^24-1");
                }
                // RFC 9113 §6.5.2: unknown settings are ignored. The other known ones need nothing:
                // the server starts no streams and sends frames of the smallest maximum size, and
                // the limit of the header list is only advice.
                _ => {}
            }
        }
        // RFC 9113 §6.5.3. It precedes the data that the new window allows.
        self.output.frame(kind::SETTINGS, flag::ACK, 0, &[]);
        // RFC 9113 §6.9.2: the change applies to the streams that exist. A smaller window needs no
        // visit, because `allowed` reads it before each frame.
        if self.send_window_initial > before {
            // One small frame causes a pass over all streams, so the pass counts as work.
            self.reader.work += 8 * self.streams.slots();
            for slot in 0..self.streams.slots() {
                if let Some(stream) = self.streams.at(slot) {
                    if self.overflows(self.stream_window(&self.streams[stream])) {
                        return Err(WINDOW_OVERFLOW);
                    }
                    self.schedule(stream);
                }
            }
            self.fill_output();
        }
        Ok(None)
    }
}

const WINDOW_OVERFLOW: Close =
    Close::Violation(Code::FLOW_CONTROL_ERROR, "a window is larger than 2^31-1");

/// Takes up to `bytes` from the start of `input`.
fn take<'i>(input: &mut &'i [u8], bytes: usize) -> &'i [u8] {
    let (taken, rest) = input.split_at(bytes.min(input.len()));
    *input = rest;
    taken
}
