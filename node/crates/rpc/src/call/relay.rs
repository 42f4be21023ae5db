//! The relay: a sick member passes the calls of its clients to a healthy peer (decision 99).
//!
//! ```text
//!   client ──▶ this member ── tunnel on the peer port ──▶ peer: admit, permit, audit, handler
//! ```
//!
//! Requests and responses pass as they are. A write is sent once: if its tunnel breaks, the client gets
//! etcd's error for a write whose result is unknown. Watches are in `handlers/watch/supply.rs`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{Buf, BufMut, Bytes};
use client::{Exchange, Failure};
use http::HeaderValue;
use marks::mark;
use prost::encoding::{DecodeContext, WireType};
use prost::{DecodeError, Message};
use server::MemberId;
use server::member::access::Vouched;

use crate::call::context::{CallInfo, Context};
use crate::call::stream::{Encode, Responses, Sender};
use crate::call::tunnel::{self, NoTunnel};
use crate::limits::memory::{Held, Line, Memory, SMALL_BYTES_MAX};
use crate::status::Status;

/// Request metadata in a tunnel: a [`Vouched`] as `<version or *>:<user in base64>`.
pub(crate) const USER_METADATA: &str = "quorate-relayed-user";

/// After a peer has failed, the time for the monitor to find another one. Later calls run here at once.
const NEXT_PEER_WAIT: Duration = Duration::from_secs(3);

/// The pause before a call is repeated at the same peer.
const REPEAT_PAUSE: Duration = Duration::from_millis(100);

/// Messages of a relayed stream that are queued for the client.
const MESSAGES_WAITING: usize = 2;

/// Whether a request is relayed, and what happens if the peer fails after it was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Relay {
    /// It concerns this very member, or tools judge this member's health by it.
    Never,
    /// It may have an effect, so it fails.
    Once,
    /// The same, and it has a password, which must not lose the protection of TLS.
    Password,
    /// It is repeated, also as soon as another peer or this member is the better place.
    Read,
    /// It is repeated, and finds its key again. It stays until its peer fails or ends it, because a
    /// cancellation costs its place in a queue.
    Lock,
    /// The handler relays the requests on the stream.
    ByHandler,
}

/// A message that is passed on without being decoded.
#[derive(Debug, Clone)]
pub(crate) struct Encoded(pub Bytes);

/// A call at a peer.
pub(crate) struct Relayed {
    pub exchange: Exchange,
    pub peer: MemberId,
}

/// The peer that would execute this call now.
pub(crate) fn peer_for(context: &Context, call: &CallInfo) -> Option<MemberId> {
    context.member.health.relay().filter(|_| !call.origin.is_relayed)
}

/// Returns when this member begins to relay, or changes its peer, after this function was called.
pub(crate) fn begins(context: &Context) -> impl Future<Output = ()> + use<> {
    let mut relay = context.member.health.relay_changes();
    async move { while relay.changed().await.is_ok() && relay.borrow_and_update().is_none() {} }
}

/// Returns when `peer` is no longer the relay.
pub(crate) async fn ends(context: &Context, peer: MemberId) {
    let _ = context.member.health.relay_changes().wait_for(|relay| *relay != Some(peer)).await;
}

/// After a relay, lets this member reach what the client has seen. With etcd, a client with one endpoint
/// finds its own writes also by a serializable read, and not among the events of a later watch.
pub(crate) async fn catch_up(context: &Context, call: &CallInfo) -> Result<(), api::Error> {
    let seen = call.origin.relayed_revision.load(Ordering::Relaxed);
    if seen > context.member.state.get().mvcc.revision() {
        // Boxed, so that the tasks of other calls stay small.
        Box::pin(context.raft_client.linearizable_read()).await?;
    }
    Ok(())
}

/// [`catch_up`] before a backup, with what any client has seen. Tools make a linearizable read first,
/// often on another connection, and take it as proof that this member's data is current.
pub(crate) async fn catch_up_with_all(context: &Context) -> Result<(), api::Error> {
    let member = &context.member;
    if context.shared.relayed_revision.load(Ordering::Relaxed) <= member.state.get().mvcc.revision()
    {
        return Ok(());
    }
    let read = context.raft_client.linearizable_read();
    let read = tokio::time::timeout(member.config.raft.request_timeout(), read).await;
    read.unwrap_or_else(|_| Err(api::Error::Timeout.with_reason(member.verdict())))
}

/// Relays a call with one response. `None`: it has had no effect, and no peer takes it.
pub(crate) async fn unary(
    context: &Context,
    call: &CallInfo,
    path: &'static str,
    relay: Relay,
    request: &Encoded,
) -> Option<Result<Bytes, Status>> {
    let (_, first) = first_response(context, call, path, relay, request).await?;
    if let Some(revision) = first.as_ref().ok().and_then(|first| revision_of(first.as_ref()?)) {
        call.origin.relayed_revision.fetch_max(revision, Ordering::Relaxed);
        context.shared.relayed_revision.fetch_max(revision, Ordering::Relaxed);
    }
    let empty = || Status::new(api::Code::Internal, "quorate: a relayed call has no response");
    Some(first.and_then(|first| first.ok_or_else(empty)))
}

/// [`unary`] for a read whose response is a stream. It stays at its peer from the first message on.
pub(crate) async fn stream(
    context: &Arc<Context>,
    call: &CallInfo,
    path: &'static str,
    request: &Encoded,
    encode: Encode<Encoded>,
) -> Option<Result<Responses, Status>> {
    let (mut exchange, mut next) =
        first_response(context, call, path, Relay::Read, request).await?;
    let (sender, responses) = Sender::new(&context.shared.memory, MESSAGES_WAITING, encode);
    let memory = context.shared.memory.clone();
    tokio::spawn(async move {
        while let Ok(Some(message)) = next {
            if !sender.message(&Encoded(message)).await {
                return;
            }
            next = tokio::select! {
                next = receive(&memory, &mut exchange) => next.map_or_else(|_| Err(lost()), passed_on),
                () = sender.closed() => return,
            };
        }
        sender.end(next.map(drop)).await;
    });
    Some(Ok(responses))
}

async fn first_response(
    context: &Context,
    call: &CallInfo,
    path: &'static str,
    relay: Relay,
    request: &Encoded,
) -> Option<(Exchange, Result<Option<Bytes>, Status>)> {
    let is_repeatable = matches!(relay, Relay::Read | Relay::Lock);
    loop {
        let vouched = context.member.vouch_for(&call.credentials);
        let Relayed { mut exchange, peer } = open(context, call, path, relay, vouched).await?;
        if exchange.send_last(request).is_ok() {
            mark!("call is relayed");
            let first = tokio::select! {
                first = receive(&context.shared.memory, &mut exchange) => first,
                () = ends(context, peer), if relay == Relay::Read => continue,
            };
            let has_stopped = |failure: &Failure| failure.message == api::Error::Stopped.text();
            match first {
                Ok(Err(failure)) if is_repeatable && has_stopped(&failure) => {}
                Ok(first) => return Some((exchange, passed_on(first))),
                Err(_) if is_repeatable || exchange.is_refused() => {}
                Err(_) => return Some((exchange, Err(lost()))),
            }
        }
        mark!("relayed call is repeated");
        tokio::time::sleep(REPEAT_PAUSE).await;
    }
}

/// Receives the next message. A large one waits for memory as the result of a local read does, and
/// counts until it is dropped.
pub(crate) async fn receive(
    memory: &Arc<Memory>,
    exchange: &mut Exchange,
) -> Result<Result<Option<Bytes>, Failure>, client::Error> {
    let length = exchange.next_length().await?;
    if length <= SMALL_BYTES_MAX {
        return exchange.next_encoded().await;
    }
    let must_wait = !memory.has_room(Line::Reads) || memory.has_waiters(Line::Reads);
    let turn = if must_wait { Some(memory.wait(Line::Reads).await) } else { None };
    // Twice while it arrives, because its buffer grows by doubling, and its client gets a copy.
    let _spare = Held::without_limit(memory, length);
    let held = Held::without_limit(memory, length);
    drop(turn);
    let message = exchange.next_encoded().await?;
    Ok(message.map(|message| message.map(|message| held.attach_to(message))))
}

/// Begins a call at the peer, with the client's metadata. `None` if no peer takes it.
pub(crate) async fn open(
    context: &Context,
    call: &CallInfo,
    path: &'static str,
    relay: Relay,
    vouched: Option<Vouched>,
) -> Option<Relayed> {
    loop {
        let peer = peer_for(context, call)?;
        match tunnel::to(context, &call.origin, peer).await {
            Ok(mut tunnel) => {
                if relay == Relay::Password && call.origin.is_tls && !tunnel.is_tls {
                    return None;
                }
                set_metadata(&mut tunnel.connection, call, vouched.as_ref());
                if let Ok(exchange) = tunnel.connection.exchange(path).await {
                    return Some(Relayed { exchange, peer });
                }
                tokio::time::sleep(REPEAT_PAUSE).await;
            }
            Err(NoTunnel::NoRoom) => return None,
            Err(NoTunnel::FailsSince(since)) => {
                let deadline = since + NEXT_PEER_WAIT;
                tokio::time::timeout_at(deadline.into(), ends(context, peer)).await.ok()?;
            }
        }
    }
}

fn set_metadata(connection: &mut client::Connection, call: &CallInfo, vouched: Option<&Vouched>) {
    if call.require_leader {
        connection.set_header("hasleader", HeaderValue::from_static("true"));
    }
    if let Some(token) = call.credentials.raw_token() {
        connection.set_header("token", token.clone());
    }
    if !call.credentials.has_common_name() {
        // The certificate of the tunnel's client must not identify a call through a gateway.
        connection.set_header("grpcgateway-accept", HeaderValue::from_static("*/*"));
    }
    if let Some(Vouched { user, auth_version }) = vouched {
        let version = auth_version.map_or_else(|| "*".to_owned(), |version| version.to_string());
        let value = HeaderValue::try_from(format!("{version}:{}", BASE64_STANDARD.encode(user)));
        connection.set_header(USER_METADATA, value.expect("digits and base64 are a valid header"));
    }
}

/// Parses the value of [`USER_METADATA`].
pub(crate) fn vouched(value: &HeaderValue) -> Option<Vouched> {
    let (version, user) = value.to_str().ok()?.split_once(':')?;
    Some(Vouched {
        user: String::from_utf8(BASE64_STANDARD.decode(user).ok()?).ok()?,
        auth_version: if version == "*" { None } else { Some(version.parse().ok()?) },
    })
}

/// The revision in the header of a response, which is its first field.
fn revision_of(response: &[u8]) -> Option<i64> {
    const HEADER_KEY: u8 = 1 << 3 | WireType::LengthDelimited as u8;
    let header = response.strip_prefix(&[HEADER_KEY])?;
    Some(api::etcdserverpb::ResponseHeader::decode_length_delimited(header).ok()?.revision)
}

fn passed_on(next: Result<Option<Bytes>, Failure>) -> Result<Option<Bytes>, Status> {
    next.map_err(|Failure { code, message, reason }| {
        // Its text is about "this member", and would have the wrong one replaced.
        if message == api::Error::Damaged.text() {
            let reason =
                "this member is sick, and the peer to which it has relayed the call is damaged";
            return api::Error::TimeoutDueToConnectionLost.with_reason(reason).into();
        }
        Status { code: api::Code::from_number(code.cast_signed()), message, reason }
    })
}

fn lost() -> Status {
    let reason = "this member is sick, and the peer to which it has relayed the call is gone";
    api::Error::TimeoutDueToConnectionLost.with_reason(reason).into()
}

impl Message for Encoded {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        buffer.put_slice(&self.0);
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        prost::encoding::skip_field(wire_type, tag, buffer, context)
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}
