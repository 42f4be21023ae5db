//! Snapshots: one POST whose body is the raft message followed by the database.
//!
//! The receiver saves the database, then steps the message, then answers with 204; no other status
//! counts as delivered. Each snapshot ends in exactly one report to raft, because raft sends the
//! peer no other message until then.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use metrics::size_text;
use parking_lot::Mutex;
use raftpb::{MemberId, Message, MessageType};
use tokio::time::Instant;

use crate::client::{data_frame, read_whole};
use crate::codec::{Decoder, StreamKind, put_sized};
use crate::error::{Error, chain};
use crate::peer::Peer;
use crate::peer_status::check_post;
use crate::pipeline::post_request;
use crate::sender::{OTHER_MEMBER, Sender};
use crate::slow_transfer::logging_slow_transfer;
use crate::traits::{BoxFuture, Raft, SnapshotSource};
use crate::transport::Shared;
use crate::url::PeerUrl;

const PATH: &str = "/raft/snapshot";

/// The response is empty or one line.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// How long the rest of a rejected snapshot is read. The sender stops when it has the response.
const DISCARD_MAX: Duration = Duration::from_secs(1);

/// Sends one snapshot and reports the result.
pub(crate) async fn send(
    shared: Arc<Shared>,
    peer: Arc<Peer>,
    message: Message,
    source: Box<dyn SnapshotSource>,
    report: Report,
) {
    let started = Instant::now();
    let index = snapshot_index(&message);
    let total_bytes = source.total_bytes();
    let url = peer.pick_url();
    tracing::info!(
        remote_peer_id = %peer.id, snapshot_index = index, bytes = total_bytes,
        size = size_text(total_bytes),
        "sending database snapshot"
    );
    peer.stats.snapshot_sent.begin();
    let in_flight = InFlight { peer: peer.clone(), started, ended: false };
    let posted = logging_slow_transfer(total_bytes, post(&shared, &url, &message, source)).await;
    in_flight.end(posted.is_ok());
    match posted {
        Ok(()) => {
            let bytes = usize::try_from(total_bytes).unwrap_or(usize::MAX);
            peer.stats.add_sent(bytes);
            peer.succeeded();
            report.delivered();
            tracing::info!(
                remote_peer_id = %peer.id, snapshot_index = index, bytes = total_bytes,
                size = size_text(total_bytes), took = ?started.elapsed(),
                "sent database snapshot"
            );
        }
        Err(error) => {
            tracing::warn!(
                remote_peer_id = %peer.id, snapshot_index = index, bytes = total_bytes,
                size = size_text(total_bytes), %error,
                "failed to send database snapshot"
            );
            peer.url_failed(&url);
            peer.stats.add_sent_failure();
            peer.failed(started.into_std(), "snapshot", "post", &error.to_string());
            peer.report_unreachable();
            if let Error::Removed { reason, .. } = &error {
                shared.raft.report_removed(peer.id, reason);
            }
            report.failed(error.to_string());
        }
    }
}

/// The report to raft, sent when this is dropped; a failure unless [`Report::delivered`] was
/// called.
pub(crate) struct Report {
    raft: Arc<dyn Raft>,
    to: MemberId,
    index: u64,
    delivered: Result<(), String>,
}

impl Report {
    pub(crate) fn new(raft: Arc<dyn Raft>, message: &Message) -> Report {
        Report {
            raft,
            to: MemberId(message.to),
            index: snapshot_index(message),
            delivered: Err("the transfer was interrupted".to_owned()),
        }
    }

    fn delivered(mut self) {
        self.delivered = Ok(());
    }

    fn failed(mut self, reason: String) {
        self.delivered = Err(reason);
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        let delivered = std::mem::replace(&mut self.delivered, Ok(()));
        self.raft.report_snapshot(self.to, self.index, delivered);
    }
}

/// Counts a transfer as failed if it is dropped before its end.
struct InFlight {
    peer: Arc<Peer>,
    started: Instant,
    ended: bool,
}

impl InFlight {
    fn end(mut self, success: bool) {
        self.ended = true;
        let took = self.started.elapsed();
        self.peer.stats.snapshot_sent.end(success, took);
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        if !self.ended {
            let took = self.started.elapsed();
            self.peer.stats.snapshot_sent.end(false, took);
        }
    }
}

async fn post(
    shared: &Arc<Shared>,
    url: &PeerUrl,
    message: &Message,
    source: Box<dyn SnapshotSource>,
) -> Result<(), Error> {
    let progress = Arc::new(Mutex::new(Progress { at: Instant::now(), sent: false, failed: None }));
    let mut head = BytesMut::new();
    put_sized(message, &mut head);
    let body = SnapshotBody {
        head: Some(head.freeze()),
        reading: Reading::Idle(source),
        progress: progress.clone(),
    };
    let request = post_request(shared, url, PATH, "application/octet-stream", body);
    let exchange = async {
        let answer = shared.snapshot_client.send_once(url, request).await?;
        let (head, body) = answer.into_parts();
        let text = read_whole(body, ANSWER_BYTES_MAX, url, PATH).await?;
        check_post(&shared.config, url.with(PATH), head.status, &head.headers, &text)
    };
    let outcome = tokio::select! {
        outcome = exchange => outcome,
        waited = stalled(&progress, shared) => Err(Error::Timeout { url: url.with(PATH), waited }),
    };
    // An error of the reader is the cause of the broken connection.
    match (outcome, progress.lock().failed.take()) {
        (Err(_), Some(reason)) => Err(Error::Source { url: url.with(PATH), reason }),
        (outcome, _) => outcome,
    }
}

struct Progress {
    /// When hyper last requested bytes.
    at: Instant,
    /// All bytes were written; the receiver now syncs its file.
    sent: bool,
    failed: Option<String>,
}

/// Returns when there was no progress for too long.
async fn stalled(progress: &Mutex<Progress>, shared: &Shared) -> Duration {
    let timeouts = &shared.config.timeouts;
    let began = Instant::now();
    loop {
        let (deadline, limit) = {
            let progress = progress.lock();
            let limit = if progress.sent {
                // The receiver reads the database twice, perhaps from a disk that is slower than the
                // network.
                let transfer = progress.at.saturating_duration_since(began);
                timeouts.snapshot_answer.max(10 * transfer)
            } else {
                timeouts.snapshot_stall
            };
            (progress.at + limit, limit)
        };
        if Instant::now() >= deadline {
            return limit;
        }
        tokio::time::sleep_until(deadline.min(Instant::now() + timeouts.snapshot_stall)).await;
    }
}

struct SnapshotBody {
    head: Option<Bytes>,
    reading: Reading,
    progress: Arc<Mutex<Progress>>,
}

type ReadDone = (Box<dyn SnapshotSource>, io::Result<Option<Bytes>>);

enum Reading {
    Idle(Box<dyn SnapshotSource>),
    Busy(BoxFuture<'static, ReadDone>),
    Done,
}

impl Body for SnapshotBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        let body = &mut *self;
        body.progress.lock().at = Instant::now();
        if let Some(head) = body.head.take() {
            return data_frame(head);
        }
        loop {
            match std::mem::replace(&mut body.reading, Reading::Done) {
                Reading::Done => return Poll::Ready(None),
                Reading::Idle(mut source) => {
                    body.reading = Reading::Busy(Box::pin(async move {
                        let read = source.read().await;
                        (source, read)
                    }));
                }
                Reading::Busy(mut read) => match read.as_mut().poll(cx) {
                    Poll::Pending => {
                        body.reading = Reading::Busy(read);
                        return Poll::Pending;
                    }
                    Poll::Ready((source, Ok(Some(bytes)))) => {
                        body.reading = Reading::Idle(source);
                        if !bytes.is_empty() {
                            return data_frame(bytes);
                        }
                    }
                    Poll::Ready((_, Ok(None))) => {
                        body.progress.lock().sent = true;
                        return Poll::Ready(None);
                    }
                    Poll::Ready((_, Err(error))) => {
                        body.progress.lock().failed = Some(error.to_string());
                        return Poll::Ready(Some(Err(error)));
                    }
                },
            }
        }
    }
}

/// The reason why a snapshot was not received.
#[derive(Debug)]
pub(crate) enum NotReceived {
    /// The message before the database is invalid: 400.
    BadMessage(String),
    /// Saving failed: 500.
    NotSaved(String),
    /// Raft did not accept the message: 500.
    NotStepped(&'static str),
}

/// Receives one snapshot: reads the message, saves the database, steps the message.
pub(crate) async fn receive(
    shared: &Shared,
    sender: Sender,
    mut body: Incoming,
) -> Result<(), NotReceived> {
    let received = receive_from(shared, sender, &mut body).await;
    if received.is_err() {
        shared.spawn(discard(body));
    }
    received
}

/// Discards the rest of a rejected snapshot. If the connection were closed at once, the sender could
/// not read the response with the reason, because it is still writing.
async fn discard(mut body: Incoming) {
    let rest = async { while let Some(Ok(_)) = body.frame().await {} };
    let _ = tokio::time::timeout(DISCARD_MAX, rest).await;
}

async fn receive_from(
    shared: &Shared,
    sender: Sender,
    body: &mut Incoming,
) -> Result<(), NotReceived> {
    let started = Instant::now();
    let config = &shared.config;
    let limit = config.limits.snapshot_message_bytes_max;
    let mut decoder = Decoder::new(StreamKind::Message, config.member_id, MemberId(0), limit);
    let message = loop {
        let bad = |reason: String| {
            NotReceived::BadMessage(format!("failed to decode raft message ({reason})"))
        };
        match decoder.next() {
            Ok(Some(message)) => break message,
            Ok(None) => match next_piece(shared, body).await.map_err(bad)? {
                Some(piece) => decoder.push(piece),
                // Go's texts for an end before the message and within it.
                None if decoder.take_rest().is_empty() => return Err(bad("EOF".to_owned())),
                None => return Err(bad("unexpected EOF".to_owned())),
            },
            Err(error) => return Err(bad(error.to_string())),
        }
    };
    let from = MemberId(message.from);
    if message.msg_type != MessageType::MsgSnap as i32 {
        return Err(NotReceived::BadMessage("wrong raft message type".to_owned()));
    }
    if message.snapshot.as_ref().is_none_or(|snapshot| snapshot.metadata.is_none()) {
        let text = "snapshot message without metadata";
        return Err(NotReceived::BadMessage(text.to_owned()));
    }
    if !sender.may_be(shared, from) {
        return Err(NotReceived::NotStepped(OTHER_MEMBER));
    }
    if shared.raft.is_removed(from) {
        return Err(NotReceived::NotStepped("cannot process message from removed member"));
    }
    if message.to != config.member_id.0 {
        return Err(NotReceived::NotStepped("cannot process message to mismatch member"));
    }
    let index = snapshot_index(&message);
    let local = shared.config.member_id;
    let message_bytes = prost::Message::encoded_len(&message) as u64;
    tracing::info!(
        local_member_id = %local, remote_snapshot_sender_id = %from, incoming_snapshot_index = index,
        incoming_snapshot_message_size_bytes = message_bytes,
        incoming_snapshot_message_size = size_text(message_bytes),
        "receiving database snapshot"
    );

    let peer = shared.find(from);
    if let Some(peer) = &peer {
        peer.stats.snapshot_received.begin();
    }
    let saved = save(shared, body, &message, decoder.take_rest()).await;
    if let Some(peer) = &peer {
        let received = &peer.stats.snapshot_received;
        received.end(saved.is_ok(), started.elapsed());
    }
    let bytes = saved.map_err(|reason| {
        tracing::warn!(
            local_member_id = %local, remote_snapshot_sender_id = %from,
            incoming_snapshot_index = index, error = %reason,
            "failed to save incoming database snapshot"
        );
        NotReceived::NotSaved(format!("failed to save KV snapshot ({reason})"))
    })?;
    tracing::info!(
        local_member_id = %local, remote_snapshot_sender_id = %from, incoming_snapshot_index = index,
        incoming_snapshot_size_bytes = bytes, incoming_snapshot_size = size_text(bytes),
        download_took = ?started.elapsed(),
        "received and saved database snapshot"
    );
    if !shared.raft.process(vec![message]) {
        return Err(NotReceived::NotStepped("its queue is full or it is stopping"));
    }
    Ok(())
}

async fn save(
    shared: &Shared,
    body: &mut Incoming,
    message: &Message,
    first: Bytes,
) -> Result<u64, String> {
    let mut writer = shared.snapshots.receive(message).await.map_err(|error| error.to_string())?;
    let mut bytes = 0;
    let mut piece = (!first.is_empty()).then_some(first);
    loop {
        if let Some(piece) = piece.take() {
            bytes += piece.len() as u64;
            writer.write(piece).await.map_err(|error| error.to_string())?;
        }
        piece = next_piece(shared, body).await?;
        if piece.is_none() {
            break;
        }
    }
    writer.finish().await.map_err(|error| error.to_string())?;
    Ok(bytes)
}

async fn next_piece(shared: &Shared, body: &mut Incoming) -> Result<Option<Bytes>, String> {
    let limit = shared.config.timeouts.snapshot_stall;
    loop {
        let frame = tokio::time::timeout(limit, body.frame())
            .await
            .map_err(|_| format!("nothing arrived for {} ms", limit.as_millis()))?;
        match frame {
            None => return Ok(None),
            Some(Err(error)) => return Err(chain(&error)),
            Some(Ok(frame)) => {
                if let Ok(data) = frame.into_data() {
                    return Ok(Some(data));
                }
            }
        }
    }
}

fn snapshot_index(message: &Message) -> u64 {
    let metadata = message.snapshot.as_ref().and_then(|s| s.metadata.as_ref());
    metadata.map_or(0, |metadata| metadata.index)
}
