//! Receives snapshots: one POST whose body is the raft message followed by the database.
//!
//! The receiver saves the database, then steps the message, then answers with 204.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use raftpb::{MemberId, Message, MessageType};
use tokio::runtime;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::codec::{Decoder, StreamKind};
use crate::config::Config;
use crate::peers::Peers;
use crate::request;
use crate::sender::{OTHER_MEMBER, Sender};
use crate::snapshot_sender::snapshot_index;
use crate::traits::{Raft, SnapshotStore};

/// How long the rest of a rejected snapshot is read. The sender stops when it has the response.
const DISCARD_MAX: Duration = Duration::from_secs(1);

/// The receiving end of snapshots.
pub(crate) struct SnapshotReceiver {
    pub(crate) config: Arc<Config>,
    pub(crate) raft: Arc<dyn Raft>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) store: Arc<dyn SnapshotStore>,
    /// [`crate::Limits::snapshots_received_max`]
    pub(crate) permits: Arc<Semaphore>,
    pub(crate) runtime: runtime::Handle,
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

/// Receives a snapshot in a task of its own, because hyper drops the handler of a request when the
/// sender disconnects. Between saving the database and passing the message to raft, that would leave
/// a database for which raft never decides.
pub(crate) async fn receive_in_task(
    receiver: &Arc<SnapshotReceiver>,
    sender: Sender,
    permit: OwnedSemaphorePermit,
    body: Incoming,
) -> Result<(), NotReceived> {
    let receiving = receiver.runtime.spawn({
        let receiver = receiver.clone();
        async move {
            let received = receive(&receiver, sender, body).await;
            if let Err(reason) = &received {
                tracing::warn!(?reason, "a database snapshot was not received");
            }
            drop(permit);
            received
        }
    });
    let joined = receiving.await;
    joined.unwrap_or_else(|error| Err(NotReceived::NotSaved(error.to_string())))
}

/// Receives one snapshot: reads the message, saves the database, steps the message.
async fn receive(
    receiver: &SnapshotReceiver,
    sender: Sender,
    mut body: Incoming,
) -> Result<(), NotReceived> {
    let received = receive_from(receiver, sender, &mut body).await;
    if received.is_err() {
        receiver.runtime.spawn(discard(body));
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
    receiver: &SnapshotReceiver,
    sender: Sender,
    body: &mut Incoming,
) -> Result<(), NotReceived> {
    let started = Instant::now();
    let config = &receiver.config;
    let limit = config.limits.snapshot_message_bytes_max;
    let mut decoder = Decoder::new(StreamKind::Message, config.member_id, MemberId(0), limit);
    let message = loop {
        let bad = |reason: String| {
            NotReceived::BadMessage(format!("failed to decode raft message ({reason})"))
        };
        match decoder.next() {
            Ok(Some(message)) => break message,
            Ok(None) => match next_piece(receiver, body).await.map_err(bad)? {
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
    if !sender.may_be(&receiver.peers, from) {
        return Err(NotReceived::NotStepped(OTHER_MEMBER));
    }
    if receiver.raft.is_removed(from) {
        return Err(NotReceived::NotStepped("cannot process message from removed member"));
    }
    if message.to != config.member_id.0 {
        return Err(NotReceived::NotStepped("cannot process message to mismatch member"));
    }
    let index = snapshot_index(&message);
    let local = receiver.config.member_id;
    let message_bytes = prost::Message::encoded_len(&message) as u64;
    tracing::info!(
        local_member_id = %local, remote_snapshot_sender_id = %from, incoming_snapshot_index = index,
        incoming_snapshot_message_size_bytes = message_bytes,
        incoming_snapshot_message_size = readable::size(message_bytes),
        "receiving database snapshot"
    );

    let peer = receiver.peers.find(from);
    if let Some(peer) = &peer {
        peer.stats.snapshot_received.begin();
    }
    let saved = save(receiver, body, &message, decoder.take_rest()).await;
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
        incoming_snapshot_size_bytes = bytes, incoming_snapshot_size = readable::size(bytes),
        download_took = ?started.elapsed(),
        "received and saved database snapshot"
    );
    if !receiver.raft.process(vec![message]) {
        return Err(NotReceived::NotStepped("its queue is full or it is stopping"));
    }
    Ok(())
}

async fn save(
    receiver: &SnapshotReceiver,
    body: &mut Incoming,
    message: &Message,
    first: Bytes,
) -> Result<u64, String> {
    let mut writer = receiver.store.receive(message).await.map_err(|error| error.to_string())?;
    let mut bytes = 0;
    let mut piece = (!first.is_empty()).then_some(first);
    loop {
        if let Some(piece) = piece.take() {
            bytes += piece.len() as u64;
            writer.write(piece).await.map_err(|error| error.to_string())?;
        }
        piece = next_piece(receiver, body).await?;
        if piece.is_none() {
            break;
        }
    }
    writer.finish().await.map_err(|error| error.to_string())?;
    Ok(bytes)
}

async fn next_piece(
    receiver: &SnapshotReceiver,
    body: &mut Incoming,
) -> Result<Option<Bytes>, String> {
    request::next_piece(body, receiver.config.timeouts.snapshot_stall).await
}
