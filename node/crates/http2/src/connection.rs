//! The state of a connection: its start, its timers, and the end of streams and of itself.
//!
//! ```text
//!        shut_down:                     answer to the PING, or 5 s:
//!        GOAWAY(2^31-1), PING           GOAWAY(accepted_id)            no stream is left
//! Open ───────────────────▶ Announced ───────────────────▶ Draining ───────────────────▶ drained
//!  │                            │                              │
//!  └────────────────────────────┴───────────────┬──────────────┘
//!                                               │ violation, limit, keepalive timeout
//!                                               ▼
//!                                             Closed
//! ```
//!
//! "Drained" is not stored: [`Connection::closed`] derives it, so no place that ends a stream has to
//! check for it.
//!
//! # Invariants
//!
//! - Each stream that the caller has seen is at most `accepted_id`, which is at most `last_id`.
//! - `accepted_id` does not change from `Draining` on, so no GOAWAY names a higher stream than an
//!   earlier one (RFC 9113 §6.8). The client may have retried the higher ones elsewhere.
//! - `lingering` is the number of streams in [`Response::Ended`].

use std::time::Duration;

use crate::frame::{U31_MAX, WINDOW_BYTES_DEFAULT, kind, setting};
use crate::hpack::Decoder;
use crate::output::Output;
use crate::ping::{Answers, Due, Strikes, Timer};
use crate::reader::Reader;
use crate::streams::{ReceiveWindow, Response, Streams};
use crate::{Close, Code, Config, Event, Limit, Stream};

/// The time for the client to answer the ping after the first GOAWAY, as in grpc-go.
const GOAWAY_PING_TIME: Duration = Duration::from_secs(5);

/// The payload of that ping.
pub(crate) const GOAWAY_PING: &[u8; 8] = b"shutdown";

/// The streams that the server has reset last. Frames for them were under way, and are ignored
/// (RFC 9113 §5.1, "closed"). The number is fixed, so that resets cost no memory; a frame for an
/// older one is handled like one for any closed stream.
const RESETS_KEPT: usize = 16;

/// One connection. It is `Send`. All functions that take a [`Stream`] do nothing if it has ended.
#[derive(Debug)]
pub struct Connection {
    pub(crate) config: Config,
    pub(crate) phase: Phase,
    pub(crate) reader: Reader,
    pub(crate) decoder: Decoder,
    pub(crate) output: Output,
    pub(crate) streams: Streams,
    /// The streams whose response has [`Response::Ended`].
    pub(crate) lingering: usize,
    /// The highest stream that the client has started, and the highest that was accepted.
    pub(crate) last_id: u32,
    pub(crate) accepted_id: u32,
    pub(crate) resets: [u32; RESETS_KEPT],
    pub(crate) window: ReceiveWindow,
    pub(crate) send_window: i64,
    /// The client's SETTINGS_INITIAL_WINDOW_SIZE.
    pub(crate) send_window_initial: i64,
    pub(crate) keepalive: Option<Timer>,
    pub(crate) strikes: Strikes,
    pub(crate) answers: Answers,
    /// A bit for each [`Limit`] that the caller has not taken.
    limits: u8,
}

/// The steps from open to closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Open,
    /// The first GOAWAY has been sent. Streams that were under way are still accepted.
    Announced {
        deadline: Duration,
    },
    /// The second GOAWAY has been sent.
    Draining,
    Closed(Close),
}

impl Connection {
    /// A connection whose output starts with the server's SETTINGS.
    pub fn new(mut config: Config, now: Duration) -> Connection {
        // A client may use the default windows until it has read the SETTINGS (RFC 9113 §6.9.2). No
        // window is smaller here, so nothing has to wait for the acknowledgement.
        for window in [&mut config.stream_window_bytes, &mut config.connection_window_bytes] {
            *window = (*window).clamp(WINDOW_BYTES_DEFAULT, U31_MAX);
        }
        let mut settings = Vec::new();
        for (id, value) in [
            (setting::MAX_CONCURRENT_STREAMS, config.streams_max),
            (setting::INITIAL_WINDOW_SIZE, config.stream_window_bytes),
            (setting::MAX_HEADER_LIST_SIZE, config.header_list_bytes_max),
        ] {
            settings.extend(id.to_be_bytes());
            settings.extend(value.to_be_bytes());
        }
        let mut output = Output::default();
        // RFC 9113 §3.4: SETTINGS is the first frame of a server.
        output.frame(kind::SETTINGS, 0, 0, &settings);
        // RFC 9113 §6.9.2: no setting changes the window of the connection.
        if config.connection_window_bytes > WINDOW_BYTES_DEFAULT {
            output.window_update(0, config.connection_window_bytes - WINDOW_BYTES_DEFAULT);
        }
        Connection {
            config,
            phase: Phase::Open,
            reader: Reader::default(),
            decoder: Decoder::new(),
            output,
            streams: Streams::default(),
            lingering: 0,
            last_id: 0,
            accepted_id: 0,
            resets: [0; RESETS_KEPT],
            window: ReceiveWindow::new(config.connection_window_bytes),
            send_window: WINDOW_BYTES_DEFAULT.into(),
            send_window_initial: WINDOW_BYTES_DEFAULT.into(),
            keepalive: config.keepalive.map(|settings| Timer::new(settings, now)),
            strikes: Strikes::default(),
            answers: Answers::default(),
            limits: 0,
        }
    }

    /// Whether the caller can still send on the stream.
    pub fn is_open(&self, stream: Stream) -> bool {
        self.streams.get(stream).is_some_and(|state| state.response == Response::Open)
    }

    /// The number of streams that are open or have a queue.
    pub fn streams(&self) -> usize {
        // A stream whose response is complete must not delay a shutdown: its client may never
        // finish the request.
        self.streams.len() - self.lingering
    }

    /// Ends the stream with RST_STREAM and drops its queue. This also works after the caller has
    /// ended the stream, as long as a part of the response is queued.
    pub fn reset(&mut self, stream: Stream, code: Code) {
        // An error code after a complete response could make the client discard that response.
        if self.streams.get(stream).is_some_and(|state| state.response != Response::Ended) {
            self.reset_id(stream.id, code);
        }
    }

    /// Frees the buffers that are empty. For a connection that has been idle for a while.
    pub fn shrink(&mut self) {
        self.decoder.shrink();
        self.output.shrink();
        self.streams.shrink();
    }

    /// When to call [`tick`](Self::tick). Only `receive`, `tick` and `shut_down` can make it earlier.
    pub fn deadline(&self) -> Option<Duration> {
        let keepalive = self.keepalive.as_ref().map(|timer| timer.deadline);
        let go_away = match self.phase {
            Phase::Announced { deadline } => Some(deadline),
            _ => None,
        };
        let times = [keepalive, go_away, self.answers.deadline()];
        times.into_iter().flatten().min()
    }

    /// Does what is due at `now`: keepalive, a delayed answer to a ping, and the second GOAWAY. It may
    /// be called early.
    pub fn tick(&mut self, now: Duration) {
        self.answers.tick(now, &mut self.output);
        match self.keepalive.as_mut().and_then(|timer| timer.tick(now)) {
            Some(Due::Ping) => self.output.frame(kind::PING, 0, 0, &[0; 8]),
            Some(Due::Close) => self.close(Close::KeepaliveTimeout),
            None => {}
        }
        // A client that does not answer the ping must not keep starting streams.
        if matches!(self.phase, Phase::Announced { deadline } if now >= deadline) {
            self.drain();
        }
    }

    /// Starts a graceful shutdown: GOAWAY and PING, and after the answer a GOAWAY with the last
    /// stream. The connection is closed when all streams up to that one have ended.
    pub fn shut_down(&mut self, now: Duration) {
        if self.phase == Phase::Open {
            self.phase = Phase::Announced { deadline: now.saturating_add(GOAWAY_PING_TIME) };
            // RFC 9113 §6.8: the first GOAWAY stops new streams, and rejects none that is under
            // way. The answer to the PING follows all streams that the client has started before it
            // read the GOAWAY.
            self.output.go_away(U31_MAX, Code::NO_ERROR, "graceful_stop");
            self.output.frame(kind::PING, 0, 0, GOAWAY_PING);
        }
    }

    /// Why the connection has ended. Then all streams have ended, without an event for each.
    pub fn closed(&self) -> Option<Close> {
        match self.phase {
            Phase::Closed(close) => Some(close),
            Phase::Draining if self.streams() == 0 => Some(Close::Drained),
            _ => None,
        }
    }

    /// A limit that was reached since this function last returned it.
    pub fn take_limit(&mut self) -> Option<Limit> {
        let limit = Limit::ALL.into_iter().find(|limit| self.limits & (1 << *limit as u8) != 0)?;
        self.limits &= !(1 << limit as u8);
        Some(limit)
    }

    pub(crate) fn reach(&mut self, limit: Limit) {
        self.limits |= 1 << limit as u8;
    }

    /// Sends the second GOAWAY.
    pub(crate) fn drain(&mut self) {
        self.phase = Phase::Draining;
        self.output.go_away(self.accepted_id, Code::NO_ERROR, "graceful_stop");
    }

    /// Ends the connection and all of its streams.
    pub(crate) fn close(&mut self, close: Close) {
        // Each PING gets its answer (RFC 9113 §6.7), and GOAWAY stays the last frame.
        self.answers.release(&mut self.output);
        let reason = match close {
            Close::Violation(code, text) => Some((code, text)),
            // Clients of gRPC compare this text, and then double their interval.
            Close::Limit(Limit::Pings) => Some((Code::ENHANCE_YOUR_CALM, "too_many_pings")),
            // RFC 9113 §10.5 has this code for a peer that causes too much load.
            Close::Limit(limit) => Some((Code::ENHANCE_YOUR_CALM, limit.name())),
            // A drained connection has sent its GOAWAY, and a silent client would not read one.
            Close::Drained | Close::KeepaliveTimeout => None,
        };
        if let Some((code, text)) = reason {
            // RFC 9113 §5.4.1: the last stream shows the client which requests it can retry.
            self.output.go_away(self.accepted_id, code, text);
        }
        if let Close::Limit(limit) = close {
            self.reach(limit);
        }
        self.phase = Phase::Closed(close);
        // An empty table makes every `Stream` of the caller invalid at once. The output stays,
        // because the caller still writes it.
        (self.streams, self.lingering, self.reader, self.keepalive) = Default::default();
    }

    /// Sends RST_STREAM (RFC 9113 §5.4.2), also for a stream that is closed or was never accepted.
    /// Returns an event only if the stream was open for the caller.
    pub(crate) fn reset_id(&mut self, id: u32, code: Code) -> Option<Event<'static>> {
        self.output.reset(id, code);
        self.resets.rotate_right(1);
        self.resets[0] = id;
        let stream = self.streams.find(id)?;
        self.remove(stream).then_some(Event::Reset { stream, code })
    }

    /// Closes a stream, and returns whether it was open for the caller.
    pub(crate) fn remove(&mut self, stream: Stream) -> bool {
        let state = self.streams.remove(stream);
        self.lingering -= usize::from(state.response == Response::Ended);
        state.response == Response::Open
    }

    /// The memory of the buffers for frames and headers, without the data that the caller has queued.
    pub fn buffer_bytes(&self) -> usize {
        self.reader.memory_bytes() + self.decoder.memory_bytes() + self.output.memory_bytes()
    }

    /// The heap memory, without the data that the caller has queued.
    #[cfg(test)]
    pub(crate) fn memory_bytes(&self) -> usize {
        self.buffer_bytes() + self.streams.memory_bytes()
    }
}
