//! Probes each peer at an interval for its round-trip time and its clock.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderValue, Request};
use http_body_util::Full;
use jiff::Timestamp;
use serde::Deserialize;

use crate::client::read_whole;
use crate::error::{Error, chain};
use crate::peer::Peer;
use crate::transport::Shared;
use crate::url::PeerUrl;

pub(crate) const PATH: &str = "/raft/probing";

/// A response has about 60 bytes.
const ANSWER_BYTES_MAX: usize = 4096;

/// A larger difference of the clocks is logged, as by etcd: it affects leases and certificates.
const CLOCK_DRIFT_WARN: Duration = Duration::from_secs(1);

/// Of consecutive failed probes of one peer, one in this many is logged.
const WARN_EVERY: u32 = 8;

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

enum Complaint {
    Failure(Error),
    Drift { ms: i64 },
}

#[derive(Deserialize)]
struct Health {
    #[serde(rename = "OK")]
    ok: bool,
    #[serde(rename = "Now")]
    now: String,
}

/// Probes one peer until it is stopped.
pub(crate) async fn run(shared: Arc<Shared>, peer: Arc<Peer>) {
    let mut bad = 0;
    loop {
        tokio::time::sleep(shared.config.timeouts.probe).await;
        let began = Instant::now();
        let mut probed = probe(&shared, &peer).await;
        if probed.is_err() && peer.has_worked_since(began) {
            // The peer may have moved while the probe dialled its old address.
            probed = probe(&shared, &peer).await;
        }
        let complaint = record(&peer, probed);
        bad = if complaint.is_some() { bad + 1 } else { 0 };
        if let Some(complaint) = complaint
            && bad % WARN_EVERY == 1
        {
            log(&peer, &complaint);
        }
    }
}

fn log(peer: &Peer, complaint: &Complaint) {
    let round_tripper_name = "ROUND_TRIPPER_RAFT_MESSAGE";
    let rtt = peer.probe.lock().rtt.unwrap_or_default();
    match complaint {
        Complaint::Failure(error) => tracing::warn!(
            round_tripper_name, remote_peer_id = %peer.id, ?rtt, %error,
            "prober detected unhealthy status"
        ),
        Complaint::Drift { ms } => tracing::warn!(
            round_tripper_name, remote_peer_id = %peer.id,
            clock_drift = ?Duration::from_millis(ms.unsigned_abs()), ?rtt,
            peer_is_ahead = *ms > 0,
            "prober found high clock drift"
        ),
    }
}

async fn probe(shared: &Shared, peer: &Peer) -> Result<(Duration, i64), Error> {
    let url = peer.pick_url();
    let within = shared.config.timeouts.read;
    tokio::time::timeout(within, send_probe(shared, &url))
        .await
        .unwrap_or_else(|_| Err(Error::Timeout { url: url.with(PATH), waited: within }))
}

/// Records the result of a probe; returns the reason for a warning, if there is one.
fn record(peer: &Peer, probed: Result<(Duration, i64), Error>) -> Option<Complaint> {
    let mut probe = peer.probe.lock();
    match probed {
        Ok((rtt, drift_ms)) => {
            peer.stats.add_rtt(rtt);
            let smoothed = probe.rtt.map_or(rtt, |before| (before * 7 + rtt) / 8);
            *probe = Probe {
                rtt: Some(smoothed),
                clock_drift_ms: Some(drift_ms),
                answered: Some(Instant::now()),
                failure: None,
            };
            let far = drift_ms.unsigned_abs() > CLOCK_DRIFT_WARN.as_millis() as u64;
            far.then_some(Complaint::Drift { ms: drift_ms })
        }
        Err(error) => {
            probe.failure = Some(error.clone());
            Some(Complaint::Failure(error))
        }
    }
}

/// Sends one probe over a new connection. The round-trip time does not include connecting.
async fn send_probe(shared: &Shared, url: &PeerUrl) -> Result<(Duration, i64), Error> {
    let mut sender = shared.ask_client.handshake(url, PATH).await?;
    let mut request = Request::new(Full::new(Bytes::new()));
    *request.uri_mut() = http::Uri::from_static(PATH);
    let host = HeaderValue::try_from(url.authority()).map_err(|_| Error::BadUrl {
        url: url.with(""),
        reason: "the host is not a valid header",
    })?;
    request.headers_mut().insert(http::header::HOST, host);
    let started = Instant::now();
    let answer = sender
        .send_request(request)
        .await
        .map_err(|error| Error::Broken { url: url.with(PATH), reason: chain(&error) })?;
    let now = Timestamp::now();
    let rtt = started.elapsed();
    let status = answer.status().as_u16();
    let body = read_whole(answer.into_body(), ANSWER_BYTES_MAX, url, PATH).await?;
    let unreadable = |reason: String| Error::Unreadable { url: url.with(PATH), reason };
    if status != 200 {
        return Err(Error::Status {
            url: url.with(PATH),
            status,
            body: String::from_utf8_lossy(&body).trim_end().to_owned(),
        });
    }
    let theirs = time_in(&body).map_err(unreadable)?;
    Ok((rtt, drift_ms(theirs, now, rtt)))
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
