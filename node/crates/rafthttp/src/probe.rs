//! The response to a probe, and the results that are kept for each peer.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use serde::Deserialize;

use crate::error::Error;

pub(crate) const PATH: &str = "/raft/probing";

/// The results of the last probes of a peer.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Probe {
    /// The smoothed round-trip time: 7/8 of the previous value and 1/8 of the newest.
    pub rtt: Option<Duration>,
    /// How far the peer's clock is at least ahead of this member's (negative: behind), in milliseconds.
    pub clock_drift_ms: Option<i64>,
    /// When the peer last answered.
    pub answered: Option<Instant>,
    /// The error of the last probe, if it failed.
    pub failure: Option<Error>,
}

#[derive(Deserialize)]
struct Health {
    #[serde(rename = "OK")]
    ok: bool,
    #[serde(rename = "Now")]
    now: String,
}

/// The difference of the clocks that is certain. The peer has read its clock at some time within
/// `rtt` before `now`: not necessarily in the middle, since either process may have been paused.
/// The caller must read `now` first, and then `rtt`.
pub(crate) fn drift_ms(theirs: Timestamp, now: Timestamp, rtt: Duration) -> i64 {
    let latest = now.as_millisecond();
    let earliest = latest - rtt.as_millis() as i64;
    let theirs = theirs.as_millisecond();
    theirs - theirs.clamp(earliest, latest)
}

/// Reads the time in the response to a probe.
pub(crate) fn time_in(body: &[u8]) -> Result<Timestamp, String> {
    let health: Health = serde_json::from_slice(body).map_err(|error| error.to_string())?;
    if !health.ok {
        return Err("the response is not OK".to_owned());
    }
    let now = health.now.parse();
    now.map_err(|_| format!("{:?} is not a time", health.now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_during_a_probe_is_no_clock_drift() {
        let at = |second| Timestamp::from_second(second).expect("a valid time");
        let paused = Duration::from_secs(4);
        let drifts = [94, 96, 98, 100, 103].map(|theirs| drift_ms(at(theirs), at(100), paused));
        assert_eq!(drifts, [-2000, 0, 0, 0, 3000]);
    }

    #[test]
    fn times_are_read_as_go_writes_them() {
        let time_in = |now: &str| time_in(format!("{{\"OK\":true,\"Now\":\"{now}\"}}").as_bytes());
        let at = Timestamp::from_second(1_709_210_096).expect("a valid time");
        for text in
            ["2024-02-29T12:34:56Z", "2024-02-29T12:34:56.000000000Z", "2024-02-29T14:34:56+02:00"]
        {
            assert_eq!(time_in(text), Ok(at));
        }
        for bad in ["", "now", "2024-02-29", "2024-13-01T00:00:00Z"] {
            assert!(time_in(bad).is_err(), "{bad:?}");
        }
    }
}
