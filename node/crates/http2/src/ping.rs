//! Keepalive in both directions, with the rules of grpc-go.

use std::time::Duration;

use crate::{Keepalive, PingPolicy};

/// Pings that may be too early. The next one closes the connection.
const STRIKES_MAX: u8 = 2;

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
        let last = self.last_ping.replace(now);
        let interval = match has_streams || policy.permit_without_stream {
            true => policy.interval_min,
            false => INTERVAL_WITHOUT_STREAM,
        };
        if std::mem::take(&mut self.has_sent) {
            self.count = 0;
        } else if last.is_some_and(|last| now.saturating_sub(last) < interval) {
            self.count += 1;
        }
        self.count > STRIKES_MAX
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
        Timer {
            settings,
            last_input: now,
            expires: None,
            deadline,
        }
    }

    pub(crate) fn input(&mut self, now: Duration) {
        (self.last_input, self.expires) = (now, None);
    }

    pub(crate) fn tick(&mut self, now: Duration) -> Option<Due> {
        let Keepalive { interval, timeout } = self.settings;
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
