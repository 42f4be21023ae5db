//! Probes each peer at an interval for its round-trip time and its clock.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderValue, Request};
use http_body_util::Full;
use jiff::Timestamp;

use crate::client::{Client, read_whole};
use crate::config::Config;
use crate::error::{Error, chain};
use crate::peer::Peer;
use crate::probe::{PATH, Probe, drift_ms, time_in};
use crate::url::PeerUrl;

/// A response has about 60 bytes.
const ANSWER_BYTES_MAX: usize = 4096;

/// A larger difference of the clocks is logged, as by etcd: it affects leases and certificates.
const CLOCK_DRIFT_WARN: Duration = Duration::from_secs(1);

/// Of consecutive failed probes of one peer, one in this many is logged.
const WARN_EVERY: u32 = 8;

enum Complaint {
    Failure(Error),
    Drift { ms: i64 },
}

/// Probes one peer until it is stopped.
pub(crate) async fn run(client: Client, config: Arc<Config>, peer: Arc<Peer>) {
    let timeouts = &config.timeouts;
    let mut bad = 0;
    loop {
        tokio::time::sleep(timeouts.probe).await;
        let began = Instant::now();
        let mut probed = probe(&client, &peer, timeouts.read).await;
        if probed.is_err() && peer.has_worked_since(began) {
            // The peer may have moved while the probe dialled its old address.
            probed = probe(&client, &peer, timeouts.read).await;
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

async fn probe(client: &Client, peer: &Peer, within: Duration) -> Result<(Duration, i64), Error> {
    let url = peer.pick_url();
    tokio::time::timeout(within, send_probe(client, &url))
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
async fn send_probe(client: &Client, url: &PeerUrl) -> Result<(Duration, i64), Error> {
    let mut sender = client.handshake(url, PATH).await?;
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
