//! Input: its division into frames, the limits on it, and the frames that control the connection.

use std::time::Duration;

use crate::connection::{GOAWAY_PING, Phase};
use crate::frame::{
    HEADER_BYTES, Header, PAYLOAD_BYTES_MAX, PREFACE, U31_MAX, flag, kind, number, setting,
};
use crate::hpack::TABLE_BYTES;
use crate::request::Continued;
use crate::send::OUTPUT_DATA_BYTES_MAX;
use crate::{Close, Code, Connection, Event, Limit, Stream};

/// With this much unsent output, input waits ([`Limit::UnsentOutput`]). Data alone does not reach
/// it, so a client that reads slowly can still cancel calls and open windows.
pub(crate) const OUTPUT_BYTES_MAX: usize = 2 * OUTPUT_DATA_BYTES_MAX;

/// The work after which the rest of the input waits for other connections ([`Limit::Work`]). A byte
/// of input or of decoded headers counts 1. It is about a thousand calls.
pub(crate) const WORK_MAX: usize = 512 * 1024;

/// What each frame counts in addition to its bytes.
pub(crate) const FRAME_WORK: usize = 64;

/// The result of one frame.
pub(crate) type Outcome = Result<Option<Event<'static>>, Close>;

/// The position in the input.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    preface_bytes: usize,
    has_settings: bool,
    /// The start of a frame that cannot be handled yet.
    partial: Vec<u8>,
    /// The data that follows, and then the bytes that are discarded.
    pub(crate) body: Option<Body>,
    pub(crate) skipped_bytes: usize,
    pub(crate) continued: Option<Continued>,
    /// Since `receive` last returned `None`.
    pub(crate) work: usize,
}

/// The rest of the data of a DATA frame.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Body {
    pub(crate) stream: Stream,
    pub(crate) bytes: usize,
    pub(crate) end: bool,
}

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
                self.reach(Limit::UnsentOutput);
                break;
            } else if self.reader.work >= WORK_MAX {
                self.reach(Limit::Work);
                break;
            } else {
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
            return if expected.starts_with(part) {
                Ok(None)
            } else {
                violation("the connection does not start with the preface of HTTP/2")
            };
        }
        if reader.partial.is_empty()
            && let Some(header) = Header::parse(input)
            && let Some(frame) = input.split_off(..HEADER_BYTES + header.needed_bytes())
        {
            return self.on_frame(header, &frame[HEADER_BYTES..], now);
        }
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
            kind::WINDOW_UPDATE => self.on_window_update(id, number(payload) & U31_MAX),
            kind::PING => self.on_ping(header, payload, now),
            kind::SETTINGS if !header.has(flag::ACK) => self.on_settings(payload),
            kind::RST_STREAM => {
                self.check_not_idle(id)?;
                let code = Code(number(payload));
                let open = self.streams.find(id).filter(|stream| self.remove(*stream));
                Ok(open.map(|stream| Event::Reset { stream, code }))
            }
            kind::PRIORITY if strict && number(payload) & U31_MAX == id => {
                Ok(self.reset_id(id, Code::PROTOCOL_ERROR))
            }
            kind::PUSH_PROMISE if strict => violation("a client must not send PUSH_PROMISE"),
            // After its GOAWAY, the client closes the connection when its streams have ended.
            _ => Ok(None),
        }
    }

    /// grpc-go ignores a frame for a stream that has not been started.
    pub(crate) fn check_not_idle(&self, id: u32) -> Result<(), Close> {
        if self.config.strict && (id > self.last_id || id.is_multiple_of(2)) {
            violation("a frame for a stream that has not been started")
        } else {
            Ok(())
        }
    }

    fn on_window_update(&mut self, id: u32, increment: u32) -> Outcome {
        match (id, increment) {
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

    /// grpc-go does not check the size of a send window.
    fn overflows(&self, window: i64) -> bool {
        self.config.strict && window > U31_MAX.into()
    }

    fn on_ping(&mut self, header: Header, payload: &[u8], now: Duration) -> Outcome {
        if header.has(flag::ACK) {
            if matches!(self.phase, Phase::Announced { .. }) && payload == GOAWAY_PING {
                self.drain();
            }
            return Ok(None);
        }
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
        for entry in payload.as_chunks::<6>().0 {
            let value = number(&entry[2..]);
            match u16::from_be_bytes([entry[0], entry[1]]) {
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
                _ => {}
            }
        }
        self.output.frame(kind::SETTINGS, flag::ACK, 0, &[]);
        if self.send_window_initial > before {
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

impl Reader {
    /// Checks what a header alone shows. Both of Go's servers end the connection for these.
    fn check(&mut self, header: Header) -> Result<(), Close> {
        let (is_length_valid, is_id_valid) = match header.kind {
            kind::DATA | kind::HEADERS | kind::CONTINUATION | kind::PUSH_PROMISE => {
                (true, header.id != 0)
            }
            kind::PRIORITY => (header.length == 5, header.id != 0),
            kind::RST_STREAM => (header.length == 4, header.id != 0),
            kind::SETTINGS if header.has(flag::ACK) => (header.length == 0, header.id == 0),
            kind::SETTINGS => (header.length.is_multiple_of(6), header.id == 0),
            kind::PING => (header.length == 8, header.id == 0),
            kind::GOAWAY => (header.length >= 8, header.id == 0),
            kind::WINDOW_UPDATE => (header.length == 4, true),
            _ => (true, true),
        };
        if header.length > PAYLOAD_BYTES_MAX {
            return Err(Close::Violation(
                Code::FRAME_SIZE_ERROR,
                "a frame is longer than 16384 bytes",
            ));
        }
        if let Some(continued) = &self.continued
            && (header.kind, header.id) != (kind::CONTINUATION, continued.head.id)
        {
            return violation("another frame interrupts a header block");
        }
        if !is_length_valid {
            return Err(Close::Violation(
                Code::FRAME_SIZE_ERROR,
                "a frame has the wrong length for its type",
            ));
        }
        if !is_id_valid {
            return violation("a frame has the wrong stream identifier for its type");
        }
        if !std::mem::replace(&mut self.has_settings, true) && header.kind != kind::SETTINGS {
            return violation("the first frame is not SETTINGS");
        }
        Ok(())
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.partial.capacity()
            + self.continued.as_ref().map_or(0, |headers| headers.block.capacity())
    }
}

const WINDOW_OVERFLOW: Close =
    Close::Violation(Code::FLOW_CONTROL_ERROR, "a window is larger than 2^31-1");

/// A connection error of the type PROTOCOL_ERROR.
pub(crate) fn violation<T>(text: &'static str) -> Result<T, Close> {
    Err(Close::Violation(Code::PROTOCOL_ERROR, text))
}

/// Takes up to `bytes` from the start of `input`.
fn take<'i>(input: &mut &'i [u8], bytes: usize) -> &'i [u8] {
    let (taken, rest) = input.split_at(bytes.min(input.len()));
    *input = rest;
    taken
}
