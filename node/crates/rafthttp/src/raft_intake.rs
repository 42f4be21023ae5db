//! The handlers of the paths below `/raft`: posted messages, snapshots, streams and probes.
//!
//! They check the requesting member (version, cluster ID, removal, a second process with its ID)
//! and the limits of memory. `raftnode` checks the content of a message.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use jiff::Timestamp;
use raftpb::{MemberId, Message, MessageType};
use tokio::runtime;
use tokio::sync::Semaphore;

use crate::codec::{self, StreamKind};
use crate::config::Config;
use crate::duplicate_member::{self, DuplicateMembers, Found, Process};
use crate::message_size;
use crate::peer_status::{OLDER_PROCESS, REMOVED_MEMBER};
use crate::peers::Peers;
use crate::request::{Unread, allow, number_in, read_body};
use crate::response::{
    Answer, PeerBody, Refused, empty, put, refuse, text, whole, with_cluster_id,
};
use crate::sender::{OTHER_MEMBER, Sender, may_be_forwarded};
use crate::snapshot_receiver::{NotReceived, SnapshotReceiver, receive_in_task};
use crate::stream_writer::StreamWriterBody;
use crate::traits::{Raft, SnapshotStore};
use crate::version::{CLUSTER_ID_MISMATCH, INCOMPATIBLE_VERSION, compatible, header};

/// The state of these handlers.
pub(crate) struct RaftIntake {
    config: Arc<Config>,
    raft: Arc<dyn Raft>,
    peers: Arc<Peers>,
    snapshots: Arc<SnapshotReceiver>,
    duplicates: Arc<DuplicateMembers>,
    /// Bytes of POSTs that are being received.
    post_bytes: AtomicUsize,
    /// Runs the checks of duplicates, for which no request waits.
    runtime: runtime::Handle,
}

impl RaftIntake {
    pub(crate) fn new(
        config: Arc<Config>,
        raft: Arc<dyn Raft>,
        peers: Arc<Peers>,
        store: Arc<dyn SnapshotStore>,
        runtime: runtime::Handle,
    ) -> RaftIntake {
        let snapshots = Arc::new(SnapshotReceiver {
            config: config.clone(),
            raft: raft.clone(),
            peers: peers.clone(),
            store,
            permits: Arc::new(Semaphore::new(config.limits.snapshots_received_max)),
            runtime: runtime.clone(),
        });
        RaftIntake {
            config,
            raft,
            peers,
            snapshots,
            duplicates: Arc::default(),
            post_bytes: AtomicUsize::new(0),
            runtime,
        }
    }
}

/// `POST /raft`
pub(crate) async fn post_message(
    intake: &RaftIntake,
    sender: Sender,
    request: Request<Incoming>,
) -> Answer {
    if let Err(refused) = allow(request.method(), Method::POST) {
        return *refused;
    }
    if let Err(refused) = check_requester(&intake.config, request.headers()) {
        return with_cluster_id(intake.config.cluster_id, *refused);
    }
    if is_duplicate(&intake.duplicates, request.headers()) {
        return with_cluster_id(intake.config.cluster_id, not_processed());
    }
    note_unknown_member(&intake.peers, request.headers());
    let process = number_in(request.headers(), header::PROCESS);
    let answer = match receive_message(intake, sender, process, request.into_body()).await {
        Ok(()) => empty(StatusCode::NO_CONTENT),
        Err(refused) => *refused,
    };
    with_cluster_id(intake.config.cluster_id, answer)
}

/// `process`: the number in the request's [`header::PROCESS`].
async fn receive_message(
    intake: &RaftIntake,
    sender: Sender,
    process: Option<u64>,
    body: Incoming,
) -> Result<(), Refused> {
    let mut posted = Posted::read(intake, body).await?;
    let size = posted.bytes.len();
    let message = posted.decode()?;
    let from = MemberId(message.from);
    if intake.raft.is_removed(from) || message.to != intake.config.member_id.0 {
        tracing::warn!(
            %from, to = %MemberId(message.to),
            "rejected a posted raft message: its sender was removed, or it is addressed to another member"
        );
        return Err(not_processed().into());
    }
    if !may_be_forwarded(&message) && !sender.may_be(&intake.peers, from) {
        return Err(refuse(StatusCode::UNAUTHORIZED, OTHER_MEMBER));
    }
    if from == intake.config.member_id {
        // No member sends a message to itself. It comes from `PeerClient::is_member`: either a peer
        // checks whether this is the process with that number, or another process wants to start as
        // this member, and checks whether one is running.
        if let Some(process) = process {
            let is_this = process == intake.config.process;
            return is_this.then_some(()).ok_or_else(|| not_processed().into());
        }
        tracing::warn!(
            "another process is starting as this member: its data directory may have been copied"
        );
        return Ok(());
    }
    if message.msg_type == MessageType::MsgSnap as i32 {
        let refusal = "a snapshot message belongs to /raft/snapshot, before its database";
        return Err(refuse(StatusCode::BAD_REQUEST, refusal));
    }
    if let Some(peer) = intake.peers.find(from) {
        peer.stats.add_received(size);
        if peer.is_paused() {
            return Ok(());
        }
        peer.dial_now();
    }
    if intake.raft.process_posted(message) { Ok(()) } else { Err(not_processed().into()) }
}

/// etcd's response to a message from a removed member or for another member. According to its
/// source it should be 403, but etcd 3.7.3 responds with 500, because its error type does not
/// implement the necessary interface. 500 is also the better response: an etcd member stops at a
/// 403, and must not stop because it dialled a wrong URL. A removed member is informed by a 410 on
/// its streams.
fn not_processed() -> Answer {
    text(StatusCode::INTERNAL_SERVER_ERROR, "error processing raft message")
}

/// The body of a POST, counted against [`crate::Limits::posts_bytes_max`].
struct Posted<'a> {
    bytes: Bytes,
    /// Released when the message was passed to raft.
    held: Held<'a>,
}

struct Held<'a> {
    intake: &'a RaftIntake,
    bytes: usize,
}

impl Held<'_> {
    fn grow(&mut self, bytes: usize) -> bool {
        self.bytes += bytes;
        let before = self.intake.post_bytes.fetch_add(bytes, Ordering::Relaxed);
        before + bytes <= self.intake.config.limits.posts_bytes_max
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.intake.post_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl<'a> Posted<'a> {
    /// Decodes the message, if there is enough memory for it.
    fn decode(&mut self) -> Result<Message, Refused> {
        let size = self.bytes.len();
        let unreadable = |error: codec::Error| {
            tracing::warn!(%error, bytes = size, "a posted raft message cannot be read");
            refuse(StatusCode::BAD_REQUEST, "error unmarshalling raft message")
        };
        let decoded = message_size::decoded_bytes(&self.bytes).map_err(unreadable)?;
        if !self.held.grow(decoded - size) {
            return Err(too_many_posts());
        }
        let limit = self.held.intake.config.limits.message_bytes_max;
        message_size::read_message(self.bytes.clone(), limit).map_err(unreadable)
    }

    async fn read(intake: &'a RaftIntake, body: Incoming) -> Result<Posted<'a>, Refused> {
        let mut held = Held { intake, bytes: 0 };
        let limit = intake.config.limits.message_bytes_max;
        let time_limit = intake.config.timeouts.read;
        let bytes = read_body(body, limit, time_limit, |bytes| held.grow(bytes)).await;
        match bytes {
            Ok(bytes) => Ok(Posted { bytes, held }),
            Err(Unread::Refused) => Err(too_many_posts()),
            Err(Unread::TooLarge) => {
                Err(refuse(StatusCode::PAYLOAD_TOO_LARGE, "request body too large"))
            }
            Err(Unread::Broken(reason)) => {
                tracing::warn!(reason, "failed to read a posted raft message");
                Err(refuse(StatusCode::BAD_REQUEST, "error reading raft message"))
            }
        }
    }
}

fn too_many_posts() -> Refused {
    refuse(StatusCode::SERVICE_UNAVAILABLE, "too many raft messages are being received")
}

/// `POST /raft/snapshot`
pub(crate) async fn post_snapshot(
    intake: &RaftIntake,
    sender: Sender,
    request: Request<Incoming>,
) -> Answer {
    if let Err(refused) = allow(request.method(), Method::POST) {
        return *refused;
    }
    if let Err(refused) = check_requester(&intake.config, request.headers()) {
        return with_cluster_id(intake.config.cluster_id, *refused);
    }
    note_unknown_member(&intake.peers, request.headers());
    let answer = match intake.snapshots.permits.clone().try_acquire_owned() {
        Err(_) => text(StatusCode::SERVICE_UNAVAILABLE, "too many snapshots are being received"),
        Ok(permit) => {
            match receive_in_task(&intake.snapshots, sender, permit, request.into_body()).await {
                Ok(()) => empty(StatusCode::NO_CONTENT),
                Err(reason) => not_received(reason),
            }
        }
    };
    with_cluster_id(intake.config.cluster_id, answer)
}

fn not_received(reason: NotReceived) -> Answer {
    match reason {
        NotReceived::BadMessage(reason) => text(StatusCode::BAD_REQUEST, &reason),
        NotReceived::NotSaved(reason) => text(StatusCode::INTERNAL_SERVER_ERROR, &reason),
        NotReceived::NotStepped(reason) => {
            let reason = format!("failed to process raft message ({reason})");
            text(StatusCode::INTERNAL_SERVER_ERROR, &reason)
        }
    }
}

/// `GET /raft/stream/{rest}`
pub(crate) fn stream(intake: &RaftIntake, request: &Request<Incoming>, rest: &str) -> Answer {
    if let Err(refused) = allow(request.method(), Method::GET) {
        return *refused;
    }
    let headers = request.headers();
    let mut answer = match open_stream(intake, headers, rest) {
        Ok(body) => Response::new(PeerBody::Stream(Box::new(body))),
        Err(refused) => *refused,
    };
    put(answer.headers_mut(), header::SERVER_VERSION, &intake.config.server_version.to_string());
    with_cluster_id(intake.config.cluster_id, answer)
}

fn open_stream(
    intake: &RaftIntake,
    headers: &HeaderMap,
    rest: &str,
) -> Result<StreamWriterBody, Refused> {
    check_requester(&intake.config, headers)?;
    let (kind, from) = match rest.split_once('/') {
        Some(("msgapp", from)) => (StreamKind::MsgApp, from),
        Some(("message", from)) => (StreamKind::Message, from),
        _ => return Err(refuse(StatusCode::NOT_FOUND, "invalid path")),
    };
    if from.contains('/') {
        return Err(refuse(StatusCode::NOT_FOUND, "invalid path"));
    }
    let from =
        MemberId::from_hex(from).ok_or_else(|| refuse(StatusCode::NOT_FOUND, "invalid from"))?;
    if intake.raft.is_removed(from) {
        let when = intake.raft.removal(from);
        tracing::warn!(%from, when, "rejected a stream to a member that was removed");
        // etcd's text, with the time of the removal for the log of the removed member.
        let text =
            when.map_or(REMOVED_MEMBER.to_owned(), |when| format!("{REMOVED_MEMBER}: {when}"));
        return Err(refuse(StatusCode::GONE, &text));
    }
    let Some(peer) = intake.peers.find(from).filter(|peer| !peer.remote) else {
        note(&intake.peers, from, headers);
        tracing::warn!(%from, "rejected a stream to a member that is not in the membership yet");
        return Err(refuse(StatusCode::NOT_FOUND, "error sender not found"));
    };
    // Only for members: a client could send any number of other IDs.
    refuse_duplicate(intake, from, headers)?;
    let to = headers.get(header::RAFT_TO).map(HeaderValue::as_bytes);
    if to.unwrap_or_default() != intake.config.member_id.to_string().as_bytes() {
        tracing::warn!(%from, "rejected a stream that is addressed to another member");
        return Err(refuse(StatusCode::PRECONDITION_FAILED, "to field mismatch"));
    }
    peer.runs_quorate.store(headers.contains_key(header::PROCESS), Ordering::Relaxed);
    peer.dial_now();
    let interval = intake.config.timeouts.heartbeat();
    Ok(StreamWriterBody::attach(peer, kind, interval))
}

/// Rejects one of two processes that run as one member.
fn refuse_duplicate(
    intake: &RaftIntake,
    from: MemberId,
    headers: &HeaderMap,
) -> Result<(), Refused> {
    let Some(number) = number_in(headers, header::PROCESS) else {
        return Ok(());
    };
    let urls = headers.get(header::PEER_URLS);
    let urls = urls.and_then(|urls| urls.to_str().ok()).unwrap_or_default();
    let process = Process { number, urls: urls.to_owned() };
    match intake.duplicates.on_dial(from, process, std::time::Instant::now()) {
        Found::Single => Ok(()),
        Found::Suspicious(both) => {
            let check = duplicate_member::check(
                intake.duplicates.clone(),
                intake.config.clone(),
                from,
                both,
            );
            intake.runtime.spawn(check);
            Ok(())
        }
        Found::Rejected => Err(refuse(StatusCode::CONFLICT, OLDER_PROCESS)),
    }
}

/// Whether the request comes from a process that was rejected as a duplicate.
fn is_duplicate(duplicates: &DuplicateMembers, headers: &HeaderMap) -> bool {
    let from = number_in(headers, header::SERVER_FROM);
    let process = number_in(headers, header::PROCESS);
    from.zip(process).is_some_and(|(from, process)| duplicates.is_rejected(MemberId(from), process))
}

/// `/raft/probing`
pub(crate) fn probing() -> Answer {
    // Go's JSON format of a time.
    let body = format!("{{\"OK\":true,\"Now\":\"{:.9}\"}}\n", Timestamp::now());
    let mut answer = whole(StatusCode::OK, body);
    put(answer.headers_mut(), "content-type", "text/plain; charset=utf-8");
    answer
}

/// Checks the version and the cluster ID of the requesting member.
fn check_requester(config: &Config, headers: &HeaderMap) -> Result<(), Refused> {
    let from = || headers.get(header::SERVER_FROM).cloned();
    if !compatible(headers, config.server_version, config.min_cluster_version) {
        tracing::warn!(
            from = ?from(), version = ?headers.get(header::SERVER_VERSION),
            min_cluster_version = ?headers.get(header::MIN_CLUSTER_VERSION),
            "rejected a peer of an incompatible version"
        );
        return Err(refuse(StatusCode::PRECONDITION_FAILED, INCOMPATIBLE_VERSION));
    }
    let theirs = headers.get(header::CLUSTER_ID).map(HeaderValue::as_bytes);
    if theirs.unwrap_or_default() != config.cluster_id.to_string().as_bytes() {
        let text_of = |name| headers.get(name).and_then(|value| value.to_str().ok());
        tracing::warn!(
            local_member_id = %config.member_id,
            local_member_cluster_id = %config.cluster_id,
            local_member_server_version = %config.server_version,
            local_member_server_minimum_cluster_version = %config.min_cluster_version,
            remote_peer_server_name = text_of(header::SERVER_FROM),
            remote_peer_server_version = text_of(header::SERVER_VERSION),
            remote_peer_server_minimum_cluster_version = text_of(header::MIN_CLUSTER_VERSION),
            remote_peer_cluster_id = text_of(header::CLUSTER_ID),
            "request cluster ID mismatch"
        );
        return Err(refuse(StatusCode::PRECONDITION_FAILED, CLUSTER_ID_MISMATCH));
    }
    Ok(())
}

/// Adds a member that posts and is not in the membership yet as a remote.
fn note_unknown_member(peers: &Peers, headers: &HeaderMap) {
    let from = headers.get(header::SERVER_FROM);
    let from = from.and_then(|from| MemberId::from_hex(from.to_str().ok()?));
    if let Some(from) = from {
        note(peers, from, headers);
    }
}

fn note(peers: &Peers, from: MemberId, headers: &HeaderMap) {
    let urls = headers.get(header::PEER_URLS);
    let urls = urls.and_then(|urls| urls.to_str().ok()).unwrap_or_default();
    if urls.is_empty() {
        return;
    }
    let urls: Vec<String> = urls.split(',').map(str::to_owned).collect();
    if let Err(error) = peers.add_remote(from, &urls) {
        tracing::warn!(%from, %error, "the URLs of an unknown member cannot be used");
    }
}
