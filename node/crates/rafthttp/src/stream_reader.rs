//! Incoming streams: this member dials, and the peer sends its messages in the response.
//!
//! ```text
//!  dial ──▶ read: bytes ─▶ decoder ─▶ batch ─▶ raft
//!    ▲         │ end, error, silence for the read timeout
//!    └─ pause ◀┘  100 ms, doubled up to a second; ended at once when the peer dials
//! ```

use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Request, StatusCode};
use http_body_util::Empty;
use marks::mark;
use raftpb::{Message, MessageType};
use tokio::time::Instant;
use workers::Workers;

use crate::caller::Caller;
use crate::client::StreamBody;
use crate::codec::{Decoder, StreamKind, is_link_heartbeat};
use crate::deadline::next_multiple;
use crate::error::{Error, chain};
use crate::peer::Peer;
use crate::peer_status::{is_from_cluster, refusal};
use crate::sender::may_be_forwarded;
use crate::stream_queue::weight;
use crate::url::PeerUrl;
use crate::version::header;

/// Bytes of messages that are passed to raft in one batch. Everything that is ready on the socket
/// is read first, up to this limit, so that one turn of raft takes it all.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// See [`own_if_small`].
const COPIED_BYTES_MAX: usize = 32 << 10;

/// A response that is not a stream is one line.
const REFUSAL_BYTES_MAX: usize = 4096;

/// Dials and reads one stream of one peer until the peer is stopped.
pub(crate) async fn run(caller: Arc<Caller>, workers: Workers, peer: Arc<Peer>, kind: StreamKind) {
    let timeouts = &caller.config.timeouts;
    let mut pause = timeouts.redial;
    loop {
        let started = Instant::now();
        let url = peer.pick_url();
        match dial(&caller, &peer, &url, kind).await {
            Err(error) => {
                peer.url_failed(&url);
                peer.failed(started.into_std(), kind.name(), "dial", &error.to_string());
                match &error {
                    Error::Removed { reason, .. } => {
                        mark!("peer rejects the stream of a removed member");
                        tracing::error!(%error, "a peer rejects this member's stream permanently");
                        caller.raft.report_removed(peer.id, reason);
                    }
                    Error::Duplicate { reason, .. } => {
                        caller.raft.report_duplicate(peer.id, reason)
                    }
                    Error::ClusterIdMismatch { theirs, ours, .. } => tracing::warn!(
                        remote_peer_id = %peer.id, remote_peer_cluster_id = theirs,
                        local_member_id = %peer.local_id, local_member_cluster_id = ours, %error,
                        "request sent was ignored by remote peer due to cluster ID mismatch"
                    ),
                    _ => {}
                }
                pause = (pause * 2).min(timeouts.redial_max.max(timeouts.redial));
            }
            Ok(body) => {
                pause = timeouts.redial;
                peer.stream_opened();
                tracing::info!(
                    stream_reader_type = kind.name(),
                    local_member_id = %peer.local_id, remote_peer_id = %peer.id,
                    "established TCP streaming connection with remote peer"
                );
                let (ended, last_message) =
                    read_on_workers(&caller, &workers, &peer, &url, kind, body).await;
                match &ended {
                    // The peer ended it regularly, for example for a newer connection.
                    Ok(()) => peer.stream_closed(),
                    Err(error) => {
                        peer.stream_broken();
                        peer.failed(last_message, kind.name(), "read", &error.to_string());
                    }
                }
                tracing::warn!(
                    stream_reader_type = kind.name(),
                    local_member_id = %peer.local_id, remote_peer_id = %peer.id,
                    error = %ended.err().map_or("closed by the peer".to_owned(), |e| e.to_string()),
                    "lost TCP streaming connection with remote peer"
                );
            }
        }
        // Even then, attempts are at least the redial time apart.
        tokio::time::sleep_until(started + timeouts.redial).await;
        if pause > timeouts.redial {
            let asked = peer.redial[kind as usize].notified();
            // Notified or timed out: dial.
            let _ = tokio::time::timeout(pause - timeouts.redial, asked).await;
        }
    }
}

async fn dial(
    caller: &Caller,
    peer: &Peer,
    url: &PeerUrl,
    kind: StreamKind,
) -> Result<StreamBody, Error> {
    let config = &caller.config;
    let path = format!("{}/{}", kind.path(), config.member_id);
    let mut request = Request::new(Empty::<Bytes>::new());
    *request.uri_mut() = path.parse().expect("a fixed path and hexadecimal digits are a valid URI");
    let headers = request.headers_mut();
    caller.identify(headers, url);
    headers.insert(
        header::RAFT_TO,
        HeaderValue::try_from(peer.id.to_string()).expect("hexadecimal digits are a valid header"),
    );
    let (head, mut body) = caller.client.open_stream(url, request, config.timeouts.read).await?;
    let status = head.status();
    if status == StatusCode::OK && is_from_cluster(head.headers(), config.cluster_id) {
        return Ok(body);
    }
    let text = body.text(REFUSAL_BYTES_MAX, config.timeouts.read).await;
    Err(refusal(config, url.with(&path), status, head.headers(), text))
}

/// Returns the result of [`read`], and the time of the last messages.
async fn read_on_workers(
    caller: &Arc<Caller>,
    workers: &Workers,
    peer: &Arc<Peer>,
    url: &PeerUrl,
    kind: StreamKind,
    body: StreamBody,
) -> (Result<(), Error>, std::time::Instant) {
    let reading = {
        let caller = caller.clone();
        let peer = peer.clone();
        let url = url.clone();
        async move {
            let mut last_message = std::time::Instant::now();
            let ended = read(&caller, &peer, &url, kind, body, &mut last_message).await;
            (ended, last_message)
        }
    };
    workers.run(reading).await.unwrap_or_else(|| {
        let error = Error::Broken {
            url: url.with(kind.path()),
            reason: "its reader panicked, which is a bug to report with this log".to_owned(),
        };
        (Err(error), std::time::Instant::now())
    })
}

/// Reads until the stream ends; `Ok` if the peer ended it regularly. Sets `last_message` to the
/// time of the last messages.
async fn read(
    caller: &Caller,
    peer: &Peer,
    url: &PeerUrl,
    kind: StreamKind,
    mut body: StreamBody,
    last_message: &mut std::time::Instant,
) -> Result<(), Error> {
    let config = &caller.config;
    let limit = config.limits.message_bytes_max;
    let mut decoder = Decoder::new(kind, config.member_id, peer.id, limit);
    let mut silence = Silence::new(config.timeouts.read);
    let mut timer = pin!(tokio::time::sleep(config.timeouts.read / CHECKS));
    loop {
        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        let mut end = None;
        std::future::poll_fn(|cx| {
            loop {
                match body.poll_data(cx) {
                    Poll::Ready(Some(Ok(data))) => {
                        silence.broken = true;
                        peer.stats.add_received(data.len());
                        decoder.push(own_if_small(data));
                        if let Err(error) = drain(&mut decoder, &mut batch, &mut batch_bytes) {
                            end = Some(Err(Error::Codec { url: url.with(kind.path()), error }));
                            return Poll::Ready(());
                        }
                        if batch_bytes >= BATCH_BYTES_MAX {
                            return Poll::Ready(());
                        }
                    }
                    Poll::Ready(Some(Err(error))) => {
                        end = Some(Err(Error::Broken {
                            url: url.with(kind.path()),
                            reason: chain(&error),
                        }));
                        return Poll::Ready(());
                    }
                    Poll::Ready(None) => {
                        end = Some(Ok(()));
                        return Poll::Ready(());
                    }
                    Poll::Pending if !batch.is_empty() => return Poll::Ready(()),
                    Poll::Pending => break,
                }
            }
            while timer.as_mut().poll(cx).is_ready() {
                match silence.next() {
                    Some(deadline) => timer.as_mut().reset(deadline),
                    None => {
                        mark!("silent stream of a peer times out");
                        end = Some(Err(Error::Timeout {
                            url: url.with(kind.path()),
                            waited: silence.limit,
                        }));
                        return Poll::Ready(());
                    }
                }
            }
            Poll::Pending
        })
        .await;
        if !batch.is_empty() {
            *last_message = std::time::Instant::now();
            deliver(caller, peer, batch);
        }
        if let Some(end) = end {
            return end;
        }
        // Raft's turn is queued behind this task.
        workers::yield_now().await;
    }
}

/// An entry stays in the log for a while, and would keep the whole buffer that it was read into.
fn own_if_small(data: Bytes) -> Bytes {
    if data.len() <= COPIED_BYTES_MAX { Bytes::copy_from_slice(&data) } else { data }
}

fn drain(
    decoder: &mut Decoder,
    batch: &mut Vec<Message>,
    batch_bytes: &mut usize,
) -> Result<(), crate::codec::Error> {
    while let Some(message) = decoder.next()? {
        if !is_link_heartbeat(&message) {
            *batch_bytes += weight(&message);
            batch.push(message);
        }
    }
    Ok(())
}

/// Passes messages to raft, except those that are not allowed on a stream.
fn deliver(caller: &Caller, peer: &Peer, mut batch: Vec<Message>) {
    if peer.is_paused() {
        return;
    }
    let mut known_good = None;
    batch.retain(|message| {
        if known_good != Some(message.from) {
            if caller.raft.is_removed(raftpb::MemberId(message.from)) {
                return refuse(peer, message, "its sender was removed from the cluster");
            }
            known_good = Some(message.from);
        }
        if message.from != peer.id.0 && !may_be_forwarded(message) {
            return refuse(peer, message, "it has the ID of another sender");
        }
        if message.to != caller.config.member_id.0 {
            return refuse(peer, message, "it is addressed to another member");
        }
        if message.msg_type == MessageType::MsgSnap as i32 {
            return refuse(peer, message, "a snapshot without its database");
        }
        true
    });
    let count = batch.len();
    if count > 0 && !caller.raft.process(batch) {
        let failures = peer.stats.add_received_failure();
        if failures.is_power_of_two() {
            tracing::warn!(
                local_member_id = %peer.local_id, remote_peer_id = %peer.id,
                count, batches_so_far = failures,
                "dropped internal Raft message since receiving buffer is full (overloaded network)"
            );
        }
    }
}

fn refuse(peer: &Peer, message: &Message, reason: &str) -> bool {
    let failures = peer.stats.add_received_failure();
    if failures.is_power_of_two() {
        tracing::warn!(
            remote_peer_id = %peer.id, message_type = message.msg_type, from = %raftpb::MemberId(message.from),
            to = %raftpb::MemberId(message.to), reason, so_far = failures,
            "rejected a raft message from a stream"
        );
    }
    false
}

/// Detects an idle connection without resetting a timer for each piece that arrives: a timer fires
/// four times in a read timeout and checks whether anything has arrived since. An idle connection
/// is therefore detected after about 1 to 1.25 read timeouts.
struct Silence {
    limit: Duration,
    broken: bool,
    quiet: u32,
}

/// Checks in one read timeout.
const CHECKS: u32 = 4;

impl Silence {
    fn new(limit: Duration) -> Silence {
        Silence { limit, broken: true, quiet: 0 }
    }

    /// The time of the next check, or `None` if nothing has arrived for too long.
    fn next(&mut self) -> Option<Instant> {
        self.quiet = if self.broken { 0 } else { self.quiet + 1 };
        self.broken = false;
        let interval = self.limit / CHECKS;
        (self.quiet < CHECKS).then(|| next_multiple(Instant::now() + interval / 2, interval))
    }
}
