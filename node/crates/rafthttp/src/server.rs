//! The HTTP server of the peer port. Statuses, headers and texts are etcd's, since etcd members
//! depend on them.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header as names};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use jiff::Timestamp;
use raftpb::{MemberId, Message, MessageType};
use serde::Deserialize;
use tokio::sync::OwnedSemaphorePermit;

use crate::client::{data_frame, exact_size};
use crate::codec::{self, StreamKind};
use crate::duplicate_member::{self, Found, Process};
use crate::error::chain;
use crate::leases;
use crate::message_size;
use crate::sender::{OTHER_MEMBER, Sender, may_be_forwarded};
use crate::snapshot::{self, NotReceived};
use crate::stream_writer::StreamWriterBody;
use crate::traits::{HashKv, Refusal};
use crate::transport::Shared;
use crate::version::{CLUSTER_ID_MISMATCH, INCOMPATIBLE_VERSION, compatible, header};

/// The body of a request about leases or hashes. etcd: 64 KiB for leases, no limit for hashes.
const REQUEST_BYTES_MAX: usize = 64 << 10;

/// A response body: in memory, or the endless one of a stream.
pub(crate) enum PeerBody {
    Whole(Option<Bytes>),
    Stream(Box<StreamWriterBody>),
}

impl Body for PeerBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match &mut *self {
            PeerBody::Whole(bytes) => match bytes.take() {
                Some(bytes) => data_frame(bytes),
                None => Poll::Ready(None),
            },
            PeerBody::Stream(stream_writer) => Pin::new(stream_writer.as_mut()).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, PeerBody::Whole(None))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            PeerBody::Whole(bytes) => exact_size(bytes.as_ref()),
            PeerBody::Stream(_) => SizeHint::default(),
        }
    }
}

type Answer = Response<PeerBody>;

/// An error response.
type Refused = Box<Answer>;

/// Answers a request on the peer port, and counts it if it is rejected.
pub(crate) async fn answer(
    shared: Arc<Shared>,
    sender: Sender,
    request: Request<Incoming>,
) -> Answer {
    let answer = dispatch(&shared, sender, request).await;
    let status = answer.status();
    if status.is_client_error() || status.is_server_error() {
        *shared.rejected.lock().entry(status.as_u16()).or_default() += 1;
    }
    answer
}

async fn dispatch(shared: &Arc<Shared>, sender: Sender, request: Request<Incoming>) -> Answer {
    let path = request.uri().path().to_owned();
    let stream_of = path
        .strip_prefix("/raft/stream/")
        .and_then(|rest| rest.split_once('/'));
    let claims = [
        number_in(request.headers(), header::SERVER_FROM).map(MemberId),
        stream_of.and_then(|(_, id)| MemberId::from_hex(id)),
    ];
    if !claims
        .into_iter()
        .flatten()
        .all(|id| sender.may_be(shared, id))
    {
        // Not 403, at which an etcd member stops.
        return text(StatusCode::UNAUTHORIZED, OTHER_MEMBER);
    }
    match path.as_str() {
        "/raft" => post_message(shared, sender, request).await,
        "/raft/snapshot" => post_snapshot(shared, sender, request).await,
        "/raft/probing" => probing(),
        "/members" => members(shared, request.method()),
        "/quorate/membership" => membership(shared, request).await,
        "/members/hashkv" => hash_kv(shared, request).await,
        "/leases" | "/leases/internal" => leases(shared, request).await,
        "/downgrade/enabled" => downgrade_enabled(shared, request.method()).await,
        "/version" => version(shared, request.method()),
        other => {
            if let Some(rest) = other.strip_prefix("/raft/stream/") {
                stream(shared, &request, rest)
            } else if let Some(id) = other.strip_prefix("/members/promote/") {
                promote(shared, &request, id).await
            } else {
                text(StatusCode::NOT_FOUND, "404 page not found")
            }
        }
    }
}

async fn post_message(shared: &Arc<Shared>, sender: Sender, request: Request<Incoming>) -> Answer {
    if let Err(refused) = allow(request.method(), Method::POST) {
        return *refused;
    }
    if let Err(refused) = check_requester(shared, request.headers()) {
        return with_cluster_id(shared, *refused);
    }
    if is_duplicate(shared, request.headers()) {
        return with_cluster_id(shared, not_processed());
    }
    note_unknown_member(shared, request.headers());
    let process = number_in(request.headers(), header::PROCESS);
    let answer = match receive_message(shared, sender, process, request.into_body()).await {
        Ok(()) => empty(StatusCode::NO_CONTENT),
        Err(refused) => *refused,
    };
    with_cluster_id(shared, answer)
}

/// `process`: the number in the request's [`header::PROCESS`].
async fn receive_message(
    shared: &Shared,
    sender: Sender,
    process: Option<u64>,
    body: Incoming,
) -> Result<(), Refused> {
    let mut posted = Posted::read(shared, body).await?;
    let size = posted.bytes.len();
    let message = posted.decode()?;
    let from = MemberId(message.from);
    if shared.raft.is_removed(from) || message.to != shared.config.member_id.0 {
        tracing::warn!(
            %from, to = %MemberId(message.to),
            "rejected a posted raft message: its sender was removed, or it is addressed to another member"
        );
        return Err(not_processed().into());
    }
    if !may_be_forwarded(&message) && !sender.may_be(shared, from) {
        return Err(refuse(StatusCode::UNAUTHORIZED, OTHER_MEMBER));
    }
    if from == shared.config.member_id {
        // No member sends a message to itself. It comes from `PeerClient::is_member`: either a peer
        // checks whether this is the process with that number, or another process wants to start as
        // this member, and checks whether one is running.
        if let Some(process) = process {
            let is_this = process == shared.config.process;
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
    if let Some(peer) = shared.find(from) {
        peer.stats.add_received(size);
        if peer.is_paused() {
            return Ok(());
        }
        peer.dial_now();
    }
    if shared.raft.process_posted(message) {
        Ok(())
    } else {
        Err(not_processed().into())
    }
}

/// etcd's response to a message from a removed member or for another member. According to its
/// source it should be 403, but etcd 3.7.3 responds with 500, because its error type does not
/// implement the necessary interface. 500 is also the better response: an etcd member stops at a
/// 403, and must not stop because it dialled a wrong URL. A removed member is informed by a 410 on
/// its streams.
fn not_processed() -> Answer {
    text(
        StatusCode::INTERNAL_SERVER_ERROR,
        "error processing raft message",
    )
}

/// The body of a POST, counted against [`crate::Limits::posts_bytes_max`].
struct Posted<'a> {
    bytes: Bytes,
    /// Released when the message was passed to raft.
    held: Held<'a>,
}

struct Held<'a> {
    shared: &'a Shared,
    bytes: usize,
}

impl Held<'_> {
    fn grow(&mut self, bytes: usize) -> bool {
        self.bytes += bytes;
        let before = self.shared.post_bytes.fetch_add(bytes, Ordering::Relaxed);
        before + bytes <= self.shared.config.limits.posts_bytes_max
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.shared
            .post_bytes
            .fetch_sub(self.bytes, Ordering::Relaxed);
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
        let limit = self.held.shared.config.limits.message_bytes_max;
        message_size::read_message(self.bytes.clone(), limit).map_err(unreadable)
    }

    async fn read(shared: &'a Shared, body: Incoming) -> Result<Posted<'a>, Refused> {
        let mut held = Held { shared, bytes: 0 };
        let limit = shared.config.limits.message_bytes_max;
        let bytes = read_body(shared, body, limit, |bytes| held.grow(bytes)).await;
        match bytes {
            Ok(bytes) => Ok(Posted { bytes, held }),
            Err(Unread::Refused) => Err(too_many_posts()),
            Err(Unread::TooLarge) => Err(refuse(
                StatusCode::PAYLOAD_TOO_LARGE,
                "request body too large",
            )),
            Err(Unread::Broken(reason)) => {
                tracing::warn!(reason, "failed to read a posted raft message");
                Err(refuse(
                    StatusCode::BAD_REQUEST,
                    "error reading raft message",
                ))
            }
        }
    }
}

fn too_many_posts() -> Refused {
    refuse(
        StatusCode::SERVICE_UNAVAILABLE,
        "too many raft messages are being received",
    )
}

enum Unread {
    TooLarge,
    Refused,
    Broken(String),
}

async fn read_body(
    shared: &Shared,
    mut body: Incoming,
    limit: usize,
    mut take: impl FnMut(usize) -> bool,
) -> Result<Bytes, Unread> {
    let mut whole = BytesMut::new();
    let time_limit = shared.config.timeouts.read;
    loop {
        let frame = tokio::time::timeout(time_limit, body.frame())
            .await
            .map_err(|_| Unread::Broken(format!("nothing for {} ms", time_limit.as_millis())))?;
        let Some(frame) = frame else {
            return Ok(whole.freeze());
        };
        let frame = frame.map_err(|error| Unread::Broken(chain(&error)))?;
        let Ok(data) = frame.into_data() else {
            continue;
        };
        if whole.len() + data.len() > limit {
            return Err(Unread::TooLarge);
        }
        if !take(data.len()) {
            return Err(Unread::Refused);
        }
        whole.extend_from_slice(&data);
    }
}

async fn post_snapshot(shared: &Arc<Shared>, sender: Sender, request: Request<Incoming>) -> Answer {
    if let Err(refused) = allow(request.method(), Method::POST) {
        return *refused;
    }
    if let Err(refused) = check_requester(shared, request.headers()) {
        return with_cluster_id(shared, *refused);
    }
    note_unknown_member(shared, request.headers());
    let answer = match shared.snapshot_permits.clone().try_acquire_owned() {
        Err(_) => text(
            StatusCode::SERVICE_UNAVAILABLE,
            "too many snapshots are being received",
        ),
        Ok(permit) => match receive_snapshot(shared, sender, permit, request.into_body()).await {
            Ok(()) => empty(StatusCode::NO_CONTENT),
            Err(reason) => not_received(reason),
        },
    };
    with_cluster_id(shared, answer)
}

/// Receives a snapshot in a task of its own, because hyper drops the handler of a request when the
/// sender disconnects. Between saving the database and passing the message to raft, that would leave
/// a database for which raft never decides.
async fn receive_snapshot(
    shared: &Arc<Shared>,
    sender: Sender,
    permit: OwnedSemaphorePermit,
    body: Incoming,
) -> Result<(), NotReceived> {
    let receiving = shared.spawn({
        let shared = shared.clone();
        async move {
            let received = snapshot::receive(&shared, sender, body).await;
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

fn stream(shared: &Arc<Shared>, request: &Request<Incoming>, rest: &str) -> Answer {
    if let Err(refused) = allow(request.method(), Method::GET) {
        return *refused;
    }
    let headers = request.headers();
    let mut answer = match open_stream(shared, headers, rest) {
        Ok(body) => Response::new(PeerBody::Stream(Box::new(body))),
        Err(refused) => *refused,
    };
    put(
        answer.headers_mut(),
        header::SERVER_VERSION,
        &shared.config.server_version.to_string(),
    );
    with_cluster_id(shared, answer)
}

fn open_stream(
    shared: &Arc<Shared>,
    headers: &HeaderMap,
    rest: &str,
) -> Result<StreamWriterBody, Refused> {
    check_requester(shared, headers)?;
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
    if shared.raft.is_removed(from) {
        let when = shared.raft.removal(from);
        tracing::warn!(%from, when, "rejected a stream to a member that was removed");
        // etcd's text, with the time of the removal for the log of the removed member.
        let text = when.map_or("removed member".to_owned(), |when| {
            format!("removed member: {when}")
        });
        return Err(refuse(StatusCode::GONE, &text));
    }
    let Some(peer) = shared.find(from).filter(|peer| !peer.remote) else {
        note(shared, from, headers);
        tracing::warn!(%from, "rejected a stream to a member that is not in the membership yet");
        return Err(refuse(StatusCode::NOT_FOUND, "error sender not found"));
    };
    // Only for members: a client could send any number of other IDs.
    refuse_duplicate(shared, from, headers)?;
    let to = headers.get(header::RAFT_TO).map(HeaderValue::as_bytes);
    if to.unwrap_or_default() != shared.config.member_id.to_string().as_bytes() {
        tracing::warn!(%from, "rejected a stream that is addressed to another member");
        return Err(refuse(StatusCode::PRECONDITION_FAILED, "to field mismatch"));
    }
    peer.dial_now();
    let interval = shared.config.timeouts.heartbeat();
    Ok(StreamWriterBody::attach(peer, kind, interval))
}

/// Rejects one of two processes that run as one member.
fn refuse_duplicate(
    shared: &Arc<Shared>,
    from: MemberId,
    headers: &HeaderMap,
) -> Result<(), Refused> {
    let Some(number) = number_in(headers, header::PROCESS) else {
        return Ok(());
    };
    let urls = headers.get(header::PEER_URLS);
    let urls = urls.and_then(|urls| urls.to_str().ok()).unwrap_or_default();
    let process = Process {
        number,
        urls: urls.to_owned(),
    };
    match shared
        .duplicates
        .on_dial(from, process, std::time::Instant::now())
    {
        Found::Single => Ok(()),
        Found::Suspicious(both) => {
            shared.spawn(duplicate_member::check(shared.clone(), from, both));
            Ok(())
        }
        Found::Rejected => Err(refuse(
            StatusCode::CONFLICT,
            "an older process is still connected",
        )),
    }
}

/// Whether the request comes from a process that was rejected as a duplicate.
fn is_duplicate(shared: &Shared, headers: &HeaderMap) -> bool {
    let from = number_in(headers, header::SERVER_FROM);
    let process = number_in(headers, header::PROCESS);
    from.zip(process)
        .is_some_and(|(from, process)| shared.duplicates.is_rejected(MemberId(from), process))
}

/// The hexadecimal number in a header.
fn number_in(headers: &HeaderMap, name: &'static str) -> Option<u64> {
    let text = headers.get(name)?.to_str().ok()?;
    MemberId::from_hex(text).map(|number| number.0)
}

fn probing() -> Answer {
    // Go's JSON format of a time.
    let body = format!("{{\"OK\":true,\"Now\":\"{:.9}\"}}\n", Timestamp::now());
    let mut answer = whole(StatusCode::OK, body);
    put(
        answer.headers_mut(),
        "content-type",
        "text/plain; charset=utf-8",
    );
    answer
}

fn members(shared: &Shared, method: &Method) -> Answer {
    if let Err(refused) = allow(method, Method::GET) {
        return *refused;
    }
    with_cluster_id(shared, members_json(shared.api.members()))
}

fn members_json(members: Bytes) -> Answer {
    let mut line = BytesMut::from(&members[..]);
    line.extend_from_slice(b"\n");
    json(line.freeze())
}

async fn promote(shared: &Shared, request: &Request<Incoming>, id: &str) -> Answer {
    if let Err(refused) = allow(request.method(), Method::POST) {
        return *refused;
    }
    let answer = match id.parse::<u64>() {
        Err(_) => {
            let refusal = format!("member {id} not found in cluster");
            text(StatusCode::NOT_FOUND, &refusal)
        }
        Ok(id) => {
            let token = request.headers().get(names::AUTHORIZATION);
            let token = token
                .and_then(|token| token.to_str().ok())
                .map(str::to_owned);
            match shared.api.promote(MemberId(id), token).await {
                Ok(members) => members_json(members),
                Err(refusal) => refused(&refusal),
            }
        }
    };
    with_cluster_id(shared, answer)
}

async fn membership(shared: &Shared, request: Request<Incoming>) -> Answer {
    if let Err(refused) = allow(request.method(), Method::POST) {
        return *refused;
    }
    let theirs = request.headers().get(header::CLUSTER_ID);
    let ours = shared.config.cluster_id.to_string();
    if theirs.map(HeaderValue::as_bytes) != Some(ours.as_bytes()) {
        return text(StatusCode::PRECONDITION_FAILED, CLUSTER_ID_MISMATCH);
    }
    let body = match read_request(shared, request).await {
        Ok(body) => body,
        Err(refused) => return *refused,
    };
    let answer = match shared.api.membership(body).await {
        Ok(answer) => json(answer),
        Err(refusal) => refused(&refusal),
    };
    with_cluster_id(shared, answer)
}

#[derive(Deserialize)]
struct HashKvRequest {
    #[serde(default)]
    revision: i64,
}

async fn hash_kv(shared: &Shared, request: Request<Incoming>) -> Answer {
    if let Err(refused) = allow(request.method(), Method::GET) {
        return *refused;
    }
    let theirs = request.headers().get(header::CLUSTER_ID);
    let theirs = theirs.map(HeaderValue::as_bytes).unwrap_or_default();
    let ours = shared.config.cluster_id.to_string();
    if !theirs.is_empty() && theirs != ours.as_bytes() {
        return text(StatusCode::PRECONDITION_FAILED, CLUSTER_ID_MISMATCH);
    }
    let body = match read_request(shared, request).await {
        Ok(body) => body,
        Err(refused) => return *refused,
    };
    let Ok(asked) = serde_json::from_slice::<HashKvRequest>(&body) else {
        return text(StatusCode::BAD_REQUEST, "error unmarshalling request");
    };
    match shared.api.hash_kv(asked.revision).await {
        Ok(hash) => with_cluster_id(shared, json(hash_kv_json(&hash).into())),
        Err(refusal) => refused(&refusal),
    }
}

/// Zero fields are omitted, as in Go; the header is always present.
fn hash_kv_json(hash: &HashKv) -> String {
    let mut body = match hash.revision {
        0 => "{\"header\":{}".to_owned(),
        revision => format!("{{\"header\":{{\"revision\":{revision}}}"),
    };
    for (name, value) in [
        ("hash", i64::from(hash.hash)),
        ("compact_revision", hash.compact_revision),
        ("hash_revision", hash.hash_revision),
    ] {
        if value != 0 {
            body.push_str(&format!(",\"{name}\":{value}"));
        }
    }
    body.push('}');
    body
}

async fn leases(shared: &Shared, request: Request<Incoming>) -> Answer {
    if request.method() != Method::POST {
        return text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    }
    let internal = request.uri().path() == "/leases/internal";
    let body = match read_request(shared, request).await {
        Ok(body) => body,
        Err(refused) => return *refused,
    };
    let unreadable = || text(StatusCode::BAD_REQUEST, "error unmarshalling request");
    let answered = if internal {
        let Some((lease, keys)) = leases::read_time_to_live(body) else {
            return unreadable();
        };
        let answered = shared.api.lease_time_to_live(lease, keys).await;
        answered.map(leases::time_to_live_answer)
    } else {
        let Some(lease) = leases::read_renew(body) else {
            return unreadable();
        };
        let answered = shared.api.lease_renew(lease).await;
        answered.map(|ttl| leases::renew_answer(lease, ttl))
    };
    match answered {
        Ok(body) => {
            let mut answer = whole(StatusCode::OK, body);
            put(answer.headers_mut(), "content-type", "application/protobuf");
            answer
        }
        Err(refusal) => refused(&refusal),
    }
}

async fn read_request(shared: &Shared, request: Request<Incoming>) -> Result<Bytes, Refused> {
    let read = read_body(shared, request.into_body(), REQUEST_BYTES_MAX, |_| true).await;
    read.map_err(|unread| match unread {
        Unread::TooLarge => refuse(StatusCode::PAYLOAD_TOO_LARGE, "request body too large"),
        Unread::Refused | Unread::Broken(_) => {
            refuse(StatusCode::BAD_REQUEST, "error reading body")
        }
    })
}

async fn downgrade_enabled(shared: &Shared, method: &Method) -> Answer {
    if let Err(refused) = allow(method, Method::GET) {
        return *refused;
    }
    let answer = match shared.api.downgrade_enabled().await {
        Ok(enabled) => {
            let mut answer = whole(StatusCode::OK, enabled.to_string());
            put(answer.headers_mut(), "content-type", "text/plain");
            answer
        }
        Err(refusal) => refused(&refusal),
    };
    with_cluster_id(shared, answer)
}

fn version(shared: &Shared, method: &Method) -> Answer {
    match allow(method, Method::GET) {
        Ok(()) => json(shared.api.version()),
        Err(refused) => *refused,
    }
}

/// Checks the version and the cluster ID of the requesting member.
fn check_requester(shared: &Shared, headers: &HeaderMap) -> Result<(), Refused> {
    let config = &shared.config;
    let from = || headers.get(header::SERVER_FROM).cloned();
    if !compatible(headers, config.server_version, config.min_cluster_version) {
        tracing::warn!(
            from = ?from(), version = ?headers.get(header::SERVER_VERSION),
            min_cluster_version = ?headers.get(header::MIN_CLUSTER_VERSION),
            "rejected a peer of an incompatible version"
        );
        return Err(refuse(
            StatusCode::PRECONDITION_FAILED,
            INCOMPATIBLE_VERSION,
        ));
    }
    let theirs = headers.get(header::CLUSTER_ID).map(HeaderValue::as_bytes);
    if theirs.unwrap_or_default() != config.cluster_id.to_string().as_bytes() {
        tracing::warn!(
            from = ?from(), theirs = ?headers.get(header::CLUSTER_ID), ours = %config.cluster_id,
            "rejected a peer of another cluster"
        );
        return Err(refuse(StatusCode::PRECONDITION_FAILED, CLUSTER_ID_MISMATCH));
    }
    Ok(())
}

/// Adds a member that posts and is not in the membership yet as a remote.
fn note_unknown_member(shared: &Shared, headers: &HeaderMap) {
    let from = headers.get(header::SERVER_FROM);
    let from = from.and_then(|from| MemberId::from_hex(from.to_str().ok()?));
    if let Some(from) = from {
        note(shared, from, headers);
    }
}

fn note(shared: &Shared, from: MemberId, headers: &HeaderMap) {
    let urls = headers.get(header::PEER_URLS);
    let urls = urls.and_then(|urls| urls.to_str().ok()).unwrap_or_default();
    if urls.is_empty() {
        return;
    }
    let urls: Vec<String> = urls.split(',').map(str::to_owned).collect();
    if let Err(error) = shared.add_remote(from, &urls) {
        tracing::warn!(%from, %error, "the URLs of an unknown member cannot be used");
    }
}

fn allow(method: &Method, allowed: Method) -> Result<(), Refused> {
    if *method == allowed {
        return Ok(());
    }
    let mut answer = text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    put(answer.headers_mut(), "allow", allowed.as_str());
    Err(answer.into())
}

fn refused(refusal: &Refusal) -> Answer {
    if refusal.json {
        json_message(refusal.status, &refusal.text)
    } else {
        text(refusal.status, &refusal.text)
    }
}

fn with_cluster_id(shared: &Shared, mut answer: Answer) -> Answer {
    let id = shared.config.cluster_id.to_string();
    put(answer.headers_mut(), header::CLUSTER_ID, &id);
    answer
}

/// A line of text, as Go's `http.Error` writes it.
fn text(status: StatusCode, line: &str) -> Answer {
    let mut answer = whole(status, format!("{line}\n"));
    let headers = answer.headers_mut();
    put(headers, "content-type", "text/plain; charset=utf-8");
    put(headers, "x-content-type-options", "nosniff");
    answer
}

fn refuse(status: StatusCode, line: &str) -> Refused {
    Box::new(text(status, line))
}

fn json_message(status: StatusCode, message: &str) -> Answer {
    let body = serde_json::json!({ "message": message }).to_string();
    let mut answer = json(body.into());
    *answer.status_mut() = status;
    answer
}

fn json(body: Bytes) -> Answer {
    let mut answer = whole(StatusCode::OK, body);
    put(answer.headers_mut(), "content-type", "application/json");
    answer
}

fn empty(status: StatusCode) -> Answer {
    let mut answer = Response::new(PeerBody::Whole(None));
    *answer.status_mut() = status;
    answer
}

fn whole(status: StatusCode, body: impl Into<Bytes>) -> Answer {
    let mut answer = Response::new(PeerBody::Whole(Some(body.into())));
    *answer.status_mut() = status;
    answer
}

fn put(headers: &mut HeaderMap, name: &'static str, value: &str) {
    match HeaderValue::from_str(value) {
        Ok(value) => {
            headers.insert(name, value);
        }
        Err(_) => tracing::warn!(name, value, "omitted a header with an invalid value"),
    }
}
