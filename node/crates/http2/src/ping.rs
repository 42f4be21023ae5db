//! Keepalive in both directions, with the rules of grpc-go, and the answers to frequent pings.
//!
//! RFC 9113 §6.7 only requires that each PING gets an answer with the same payload. The limit on
//! pings is gRPC's. The RFC also recommends sending answers before other frames; the delay of probes
//! deviates from that on purpose, to save CPU time.
//!
//! ```text
//!                  PING that is a probe
//! no answer held ────────────────────────▶ one answer held
//!                ◀────────────────────────
//!                  PROBE_DELAY, another PING, queued data, or `Connection::close`
//! ```

use std::time::Duration;

use crate::frame::{flag, kind};
use crate::output::Output;
use crate::{Keepalive, PingPolicy};

/// Pings that may be too early. The next one closes the connection.
pub const STRIKES_MAX: u8 = 2;

/// The least time between pings on a connection without streams.
const INTERVAL_WITHOUT_STREAM: Duration = Duration::from_secs(2 * 60 * 60);

/// The count of the client's pings that were too early.
#[derive(Debug, Default)]
pub(crate) struct Strikes {
    count: u8,
    last_ping: Option<Duration>,
    /// The server has sent headers or data since the last ping. Clients answer data with a ping to
    /// estimate the bandwidth, so this clears the count.
    pub(crate) has_sent: bool,
}

impl Strikes {
    /// Counts a ping, and returns whether it is one too many.
    pub(crate) fn ping(&mut self, policy: PingPolicy, has_streams: bool, now: Duration) -> bool {
        // The first ping has no predecessor, and is never too early.
        let last = self.last_ping.replace(now);
        let interval = if has_streams { policy.interval_min } else { INTERVAL_WITHOUT_STREAM };
        if self.has_sent {
            self.count = 0;
        } else if last.is_some_and(|last| now.saturating_sub(last) < interval) {
            // As in grpc-go, only a response clears the count; a ping in time does not.
            self.count += 1;
        }
        self.count > STRIKES_MAX
    }
}

/// A ping that follows data, and the previous answer within this time, is a probe of the bandwidth.
/// grpc-go sends one whenever data arrives and none is in flight, and each wakes the server.
const PROBE_INTERVAL_MAX: Duration = Duration::from_millis(25);

/// The answer to a probe waits this long, so that the client sends fewer. It is sent earlier when
/// data waits for a window, which the client enlarges after the answer.
const PROBE_DELAY: Duration = Duration::from_millis(100);

/// The answers to the client's pings.
#[derive(Debug, Default)]
pub(crate) struct Answers {
    last: Option<Duration>,
    /// The payload of a probe, and when its answer is due.
    held: Option<([u8; 8], Duration)>,
}

impl Answers {
    /// Answers a ping now or later. `follows_data`: the server has sent data since the last one.
    pub(crate) fn ping(
        &mut self,
        payload: &[u8],
        follows_data: bool,
        now: Duration,
        output: &mut Output,
    ) {
        let is_frequent = self.last.is_some_and(|last| now < last + PROBE_INTERVAL_MAX);
        match payload.try_into() {
            Ok(payload) if follows_data && is_frequent && self.held.is_none() => {
                self.held = Some((payload, now + PROBE_DELAY));
            }
            _ => {
                // The held answer goes first, so that answers keep the order of their pings.
                self.release(output);
                output.frame(kind::PING, flag::ACK, 0, payload);
                self.last = Some(now);
            }
        }
    }

    /// When [`tick`](Self::tick) has work.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        self.held.map(|(_, due)| due)
    }

    pub(crate) fn tick(&mut self, now: Duration, output: &mut Output) {
        if self.deadline().is_some_and(|due| due <= now) {
            self.release(output);
            // After `release`, which clears it: the next probe is delayed too.
            self.last = Some(now);
        }
    }

    /// Sends the answer that waits, if there is one. The next ping is answered at once.
    pub(crate) fn release(&mut self, output: &mut Output) {
        self.last = None;
        if let Some((payload, _)) = self.held.take() {
            output.frame(kind::PING, flag::ACK, 0, &payload);
        }
    }
}

/// The timer of the server's pings.
#[derive(Debug)]
pub(crate) struct Timer {
    settings: Keepalive,
    last_input: Duration,
    /// The end of the timeout, if no input has followed the last ping.
    expires: Option<Duration>,
    /// The next call of [`tick`](Self::tick). Input does not move it.
    pub(crate) deadline: Duration,
}

/// What a [`Timer`] asks for.
pub(crate) enum Due {
    Ping,
    Close,
}

impl Timer {
    pub(crate) fn new(settings: Keepalive, now: Duration) -> Timer {
        let deadline = now.saturating_add(settings.interval);
        Timer { settings, last_input: now, expires: None, deadline }
    }

    pub(crate) fn input(&mut self, now: Duration) {
        self.last_input = now;
        self.expires = None;
    }

    pub(crate) fn tick(&mut self, now: Duration) -> Option<Due> {
        let Keepalive { interval, timeout } = self.settings;
        // Input only records its time, so that the owner need not move a timer for each read.
        self.deadline = self.last_input.saturating_add(interval);
        let (expires, due) = match self.expires {
            None if now < self.deadline => return None,
            None => (now.saturating_add(timeout), Some(Due::Ping)),
            Some(expires) => (expires, (now >= expires).then_some(Due::Close)),
        };
        self.expires = Some(expires);
        // If the answer arrives at once, the next ping can be due before the timeout would end.
        self.deadline = expires.min(now.saturating_add(interval));
        due
    }
}
