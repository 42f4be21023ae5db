//! Sends snapshots: one POST whose body is the raft message followed by the database.
//!
//! Only the status 204 counts as delivered. Each snapshot ends in exactly one report to raft, because
//! raft sends the peer no other message until then. Only the end of its term ends it without one.

use std::io;
use std::net::Shutdown;
use std::os::fd::{AsFd as _, OwnedFd};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body::{Body, Frame};
use marks::mark;
use parking_lot::Mutex;
use raftpb::{MemberId, Message};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::caller::Caller;
use crate::client::{data_frame, read_whole};
use crate::codec::put_sized;
use crate::config::{Config, Timeouts};
use crate::error::Error;
use crate::peer::Peer;
use crate::peer_status::check_post;
use crate::slow_transfer::logging_slow_transfer;
use crate::traits::{BoxFuture, Raft, SnapshotSource};
use crate::url::PeerUrl;

const PATH: &str = "/raft/snapshot";

/// The response is empty or one line.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// So many retransmissions in a row take at least three seconds. A link that is only slow, and a
/// receiver that waits for its disk, cause none.
const STUCK_RETRANSMISSIONS: u8 = 4;

/// Sends one snapshot and reports the result.
pub(crate) async fn send(
    caller: Arc<Caller>,
    peer: Arc<Peer>,
    message: Message,
    source: Box<dyn SnapshotSource>,
    report: Report,
    mut term: watch::Receiver<u64>,
) {
    let started = Instant::now();
    let index = snapshot_index(&message);
    let total_bytes = source.total_bytes();
    let url = peer.pick_url();
    tracing::info!(
        remote_peer_id = %peer.id, snapshot_index = index, bytes = total_bytes,
        size = readable::size(total_bytes),
        "sending database snapshot"
    );
    peer.stats.snapshot_sent.begin();
    let in_flight = InFlight { peer: peer.clone(), started, ended: false };
    let mut head = BytesMut::new();
    put_sized(&message, &mut head);
    let on_stuck = || caller.raft.report_snapshot_stuck(peer.id);
    let posting = post(&caller, &url, PATH, head.freeze(), source, on_stuck);
    let posted = tokio::select! {
        posted = logging_slow_transfer(total_bytes, posting) => posted,
        Ok(_) = term.wait_for(|term| *term > message.term) => {
            mark!("snapshot is cancelled by a new term");
            tracing::info!(
                remote_peer_id = %peer.id, snapshot_index = index,
                "stopped sending a database snapshot, because its term has ended"
            );
            return report.cancel();
        }
    };
    in_flight.end(posted.is_ok());
    match posted {
        Ok(()) => {
            let bytes = usize::try_from(total_bytes).unwrap_or(usize::MAX);
            peer.stats.add_sent(bytes);
            peer.succeeded();
            report.delivered();
            tracing::info!(
                remote_peer_id = %peer.id, snapshot_index = index, bytes = total_bytes,
                size = readable::size(total_bytes), took = ?started.elapsed(),
                "sent database snapshot"
            );
        }
        Err(error) => {
            tracing::warn!(
                remote_peer_id = %peer.id, snapshot_index = index, bytes = total_bytes,
                size = readable::size(total_bytes), %error,
                "failed to send database snapshot"
            );
            mark!("sending a snapshot fails");
            peer.url_failed(&url);
            peer.stats.add_sent_failure();
            peer.failed(started.into_std(), "snapshot", "post", &error.to_string());
            peer.report_unreachable();
            if let Error::Removed { reason, .. } = &error {
                caller.raft.report_removed(peer.id, reason);
            }
            report.failed(error.to_string());
        }
    }
}

/// The report to raft, sent when this is dropped; a failure unless [`Report::delivered`] or
/// [`Report::cancel`] was called.
pub(crate) struct Report {
    raft: Arc<dyn Raft>,
    to: MemberId,
    term: u64,
    index: u64,
    delivered: Option<Result<(), String>>,
}

impl Report {
    pub(crate) fn new(raft: Arc<dyn Raft>, message: &Message) -> Report {
        Report {
            raft,
            to: MemberId(message.to),
            term: message.term,
            index: snapshot_index(message),
            delivered: Some(Err("the transfer was interrupted".to_owned())),
        }
    }

    fn delivered(mut self) {
        self.delivered = Some(Ok(()));
    }

    fn failed(mut self, reason: String) {
        self.delivered = Some(Err(reason));
    }

    /// Raft no longer waits for this transfer, and a failure would be blamed on the peer.
    fn cancel(mut self) {
        self.delivered = None;
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        if let Some(delivered) = self.delivered.take() {
            self.raft.report_snapshot(self.to, self.term, self.index, delivered);
        }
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

/// Posts `head` and then a database, and expects 204. Calls `on_stuck` repeatedly while the transfer
/// has not moved for a third of the time after which it is aborted, because the source hangs or the
/// packets are lost.
pub(crate) async fn post(
    caller: &Caller,
    url: &PeerUrl,
    path: &'static str,
    head: Bytes,
    source: Box<dyn SnapshotSource>,
    on_stuck: impl Fn(),
) -> Result<(), Error> {
    let progress = Progress { at: Instant::now(), is_reading: false, sent: false, failed: None };
    let progress = Arc::new(Mutex::new(progress));
    let body = SnapshotBody {
        head: Some(head),
        reading: Reading::Idle(source),
        progress: progress.clone(),
    };
    let request = caller.post_request(url, path, "application/octet-stream", body);
    let socket = Arc::new(OnceLock::new());
    let client = caller.client.sharing_socket(socket.clone());
    let exchange = async {
        let abort = AbortOnDrop(Some(&socket));
        let answer = client.send_once(url, request).await?;
        let (head, body) = answer.into_parts();
        let text = read_whole(body, ANSWER_BYTES_MAX, url, path).await?;
        abort.disarm();
        check_post(&caller.config, url.with(path), head.status, &head.headers, &text)
    };
    // hyper also requests nothing while megabytes drain from the buffers.
    let on_standstill = || {
        let resent =
            socket.get().and_then(|socket| (caller.config.retransmissions)(socket.as_fd()));
        if resent >= Some(STUCK_RETRANSMISSIONS) || progress.lock().is_reading {
            mark!("snapshot is stuck on the disk or the link of its sender");
            on_stuck();
        }
    };
    let stall = stalled(&progress, &caller.config.timeouts, on_standstill);
    let outcome = tokio::select! {
        outcome = exchange => outcome,
        waited = stall => Err(Error::Timeout { url: url.with(path), waited }),
        waited = silent(&caller.config, &socket) => {
            Err(Error::Timeout { url: url.with(path), waited })
        }
    };
    // An error of the reader is the cause of the broken connection.
    match (outcome, progress.lock().failed.take()) {
        (Err(_), Some(reason)) => Err(Error::Source { url: url.with(path), reason }),
        (outcome, _) => outcome,
    }
}

/// Resets the connection of a transfer that ends without a response. hyper and the kernel would first
/// send the megabytes in their buffers, which takes the link, and a slot of the receiver, from the next
/// transfer.
struct AbortOnDrop<'a>(Option<&'a OnceLock<OwnedFd>>);

impl AbortOnDrop<'_> {
    fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for AbortOnDrop<'_> {
    fn drop(&mut self) {
        let Some(socket) = self.0.and_then(OnceLock::get) else { return };
        let socket = socket2::SockRef::from(socket);
        // These fail only if the connection has ended already. The shutdown makes hyper's write fail,
        // so that it closes its descriptor.
        let _ = socket.set_linger(Some(Duration::ZERO));
        let _ = socket.shutdown(Shutdown::Write);
    }
}

struct Progress {
    /// When hyper last requested bytes.
    at: Instant,
    /// The source has not returned these bytes yet.
    is_reading: bool,
    /// All bytes were written; the receiver now syncs its file.
    sent: bool,
    failed: Option<String>,
}

/// Returns when there was no progress for too long.
async fn stalled(
    progress: &Mutex<Progress>,
    timeouts: &Timeouts,
    on_standstill: impl Fn(),
) -> Duration {
    let stuck_after = timeouts.snapshot_stall / 3;
    let began = Instant::now();
    loop {
        let (deadline, limit, stands_still) = {
            let progress = progress.lock();
            let limit = if progress.sent {
                // The receiver reads the database twice, perhaps from a disk that is slower than the
                // network.
                let transfer = progress.at.saturating_duration_since(began);
                timeouts.snapshot_answer.max(10 * transfer)
            } else {
                timeouts.snapshot_stall
            };
            (progress.at + limit, limit, progress.at.elapsed() >= stuck_after)
        };
        if stands_still {
            on_standstill();
        }
        if Instant::now() >= deadline {
            return limit;
        }
        tokio::time::sleep_until(deadline.min(Instant::now() + stuck_after / 10)).await;
    }
}

/// Returns when even the kernel of the receiver has not responded for so long that the receiver has
/// given up. A shorter `TCP_USER_TIMEOUT` would also end a transfer that waits for the receiver's disk.
async fn silent(config: &Config, socket: &OnceLock<OwnedFd>) -> Duration {
    let Timeouts { snapshot_stall, read, write, .. } = config.timeouts;
    let limit = (snapshot_stall / 2).max(read).max(write);
    loop {
        tokio::time::sleep(snapshot_stall / 30).await;
        if socket.get().and_then(|socket| (config.silence)(socket.as_fd())) >= Some(limit) {
            mark!("connection of a snapshot is silent");
            return limit;
        }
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
        let mut progress = body.progress.lock();
        progress.at = Instant::now();
        progress.is_reading = false;
        drop(progress);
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
                        body.progress.lock().is_reading = true;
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

/// The index of the snapshot in a message; 0 if it has none.
pub(crate) fn snapshot_index(message: &Message) -> u64 {
    let metadata = message.snapshot.as_ref().and_then(|s| s.metadata.as_ref());
    metadata.map_or(0, |metadata| metadata.index)
}
