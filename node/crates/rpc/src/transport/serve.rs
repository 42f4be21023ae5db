//! The listeners and connections of the client port.
//!
//! There is one current-thread runtime for each core that serves. A listener is bound once, without
//! `SO_REUSEPORT`, so that a port in use is an error; its descriptor is duplicated for each
//! runtime, and a connection stays on the runtime that accepted it. gRPC (HTTP/2, negotiated by TLS
//! or with prior knowledge) and HTTP/1.1 share the port, unless the listener [`Serves`] only one of
//! them. A [`Session`] serves HTTP/2, and hyper serves HTTP/1.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use health::Cause;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use server::{AcceptedTunnel, Member};
use tokio::io::AsyncReadExt as _;
use tokio::sync::watch;

use crate::call::context::Context;
use crate::config::Serves;
use crate::limits::connections::{Connection, OpenConnection};
use crate::limits::footprint;
use crate::origin::Origin;
use crate::transport::disconnect::ReadAhead;
use crate::transport::session::Session;
use crate::transport::{link, router};

/// The socket of a client, with or without TLS.
type Socket = tls::Stream<tls::Socket>;

/// At shutdown, the time for small responses and the ends of streams to reach the client after all
/// calls have ended. A client that does not read its watch would otherwise delay the shutdown for the
/// whole grace period.
const FLUSH: Duration = Duration::from_millis(500);

/// The bytes in which [`detect`] looks for the protocol. hyper rejects a longer line that is invalid.
const FIRST_READ_BYTES: usize = 64;

/// The time for a connection to end after GOAWAY, when its file descriptor or its memory is needed.
const GOAWAY: Duration = Duration::from_secs(1);

/// The same for a connection whose turn has ended, once its calls are answered. Its streams would use
/// all of [`GOAWAY`], while other connections wait.
const TURN_GOAWAY: Duration = Duration::from_millis(10);

/// An HTTP/1 connection is closed if the headers of its next request take longer, as in etcd. This
/// includes the pause between requests, so it is well above the intervals of clients that poll.
pub const HTTP1_HEADERS_TIME_MAX: Duration = Duration::from_secs(300);

/// The read buffer of an HTTP/1 connection, which an idle one keeps. Larger headers get the status 431
/// without a cause, so this too is well above the limit of `Connections::check_headers`.
pub const HTTP1_BUFFER_BYTES_MAX: usize = 128 * 1024;

/// The header lines of an HTTP/1 request; more get the status 431 without a cause. So many exceed the
/// limit of `Connections::check_headers` anyway.
pub const HTTP1_HEADERS_MAX: usize = 1024;

/// The pause after a failed accept, for example when no file descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The stop of the member, for a listener and its connections.
#[derive(Clone)]
struct Stop {
    signal: watch::Receiver<Option<String>>,
    /// How long open calls and their responses may take afterwards.
    grace: Duration,
}

/// Serves `listener` on the current runtime until the member stops. Then it accepts no new
/// connections, sends GOAWAY on the open ones, and waits up to `grace` for their calls and responses.
///
/// Endless streams end at the same signal. GOAWAY must precede their end: a client would otherwise open them
/// again on the same connection instead of at another member.
pub fn serve(
    listener: tls::Listener,
    context: Arc<Context>,
    serves: Serves,
    grace: Duration,
) -> futures::future::BoxFuture<'static, std::io::Result<()>> {
    // A future is compiled in the crate that polls it. Without the box, the caller's crate would
    // compile every handler once more.
    Box::pin(accept_until_stop(listener, context, serves, grace))
}

async fn accept_until_stop(
    listener: tls::Listener,
    context: Arc<Context>,
    serves: Serves,
    grace: Duration,
) -> std::io::Result<()> {
    let listener = listener.serve()?;
    let event_bytes_max = context.shared.memory.event_bytes_max();
    context.member.state.get().mvcc.watch_hub().set_event_bytes_max(event_bytes_max);
    let connections = &context.shared.connections;
    let mut stop = Stop { signal: context.member.lifecycle.stopping(), grace };
    let tasks = tokio_util::task::TaskTracker::new();
    tokio::spawn(report_shortage(connections.shortage(), Arc::downgrade(&context.member)));
    loop {
        let accepted = tokio::select! {
            accepted = async {
                connections.room(serves).await;
                listener.accept().await
            } => accepted,
            () = stop.begun() => break,
        };
        let (socket, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "accepting a client connection failed");
                connections.accept_failed(&error);
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let context = context.clone();
        let mut stop = stop.clone();
        let port = listener.port.clone();
        // Counted before the next connection is accepted.
        let open = connections.open();
        let traced = socket.as_tcp().filter(|_| telemetry::trace::is_on());
        let local = traced.and_then(|socket| socket.local_addr().ok());
        tasks.spawn(async move {
            // Boxed, because the handshake needs more memory than all that follows.
            let opening = Box::pin(async move {
                let mut opened = port.open(socket, peer, |socket| socket).await?;
                let (is_http2, unread) = detect(&mut opened.stream, serves).await.ok()?;
                Some((opened, is_http2, unread))
            });
            let opened = tokio::select! {
                opened = opening => opened,
                // The client may never send anything.
                () = open.must_close() => return,
                () = stop.begun() => return,
            };
            let Some((opened, is_http2, unread)) = opened else {
                return;
            };
            let audit = context.member.audit.as_ref();
            let certificate = audit.and_then(|_| opened.stream.peer_certificate());
            let origin = Origin {
                remote: peer,
                is_tls: matches!(opened.stream, tls::Stream::Tls(_)),
                common_name: opened.common_name,
                certificate: certificate.map(|certificate| certificate.name().into()),
                is_relayed: false,
                relayed_revision: Default::default(),
                tunnel: Default::default(),
            };
            let tls_memory = || open.footprint().charge(footprint::TLS_BYTES);
            let _tls_memory = origin.is_tls.then(tls_memory);
            let client = connection(origin, local, &open);
            let socket = opened.stream;
            if is_http2 {
                let socket = Box::new(socket);
                serve_http2(&context, serves, &client, &open, socket, unread, &mut stop).await;
            } else {
                Box::pin(serve_http1(&context, serves, &client, &open, socket, unread, &mut stop))
                    .await;
            }
        });
        // Otherwise a flood of connections delays all requests by a hundred accepts at a time.
        tokio::task::yield_now().await;
    }
    drop(listener);
    tasks.close();
    let _ = tokio::time::timeout(grace, tasks.wait()).await;
    Ok(())
}

/// Serves the tunnels of sick peers on the current runtime, until the member stops as for [`serve`].
pub fn serve_tunnels(
    context: Arc<Context>,
    grace: Duration,
) -> futures::future::BoxFuture<'static, ()> {
    Box::pin(async move {
        let connections = &context.shared.connections;
        let mut stop = Stop { signal: context.member.lifecycle.stopping(), grace };
        let tasks = tokio_util::task::TaskTracker::new();
        loop {
            let accepted = async {
                let tunnel = context.member.next_tunnel().await;
                connections.room(Serves::Grpc).await;
                tunnel
            };
            let AcceptedTunnel { client, socket } = tokio::select! {
                tunnel = accepted => tunnel,
                () = stop.begun() => break,
            };
            let open = connections.open();
            let client = connection(Origin::relayed(client), None, &open);
            let context = context.clone();
            let mut stop = stop.clone();
            tasks.spawn(async move {
                serve_http2(&context, Serves::Grpc, &client, &open, socket, Vec::new(), &mut stop)
                    .await;
            });
        }
        tasks.close();
        let _ = tokio::time::timeout(grace, tasks.wait()).await;
    })
}

fn connection(origin: Origin, local: Option<SocketAddr>, open: &OpenConnection) -> Connection {
    Connection {
        origin: Arc::new(origin),
        local,
        activity: Arc::downgrade(&open.activity()),
        footprint: open.footprint().clone(),
        after_upgrade: Default::default(),
        lasting_calls: Arc::default(),
    }
}

/// Serves an HTTP/2 connection.
async fn serve_http2(
    context: &Arc<Context>,
    serves: Serves,
    client: &Connection,
    open: &OpenConnection,
    socket: link::Socket,
    unread: Vec<u8>,
    stop: &mut Stop,
) {
    let task = std::future::poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
    let session = Session::new(context, serves, client, open, socket, unread, task);
    let shut_down = |session: Pin<&mut Session<'_>>| session.get_mut().shut_down();
    if let Some(error) = drive(session, shut_down, open, stop).await
        && error.kind() != std::io::ErrorKind::UnexpectedEof
    {
        tracing::debug!(%error, peer = %client.origin.remote, "client connection ended");
    }
}

/// Keeps the member's warning about its descriptors current.
async fn report_shortage(mut shortage: watch::Receiver<Option<String>>, member: Weak<Member>) {
    while shortage.changed().await.is_ok()
        && let Some(member) = member.upgrade()
    {
        // The text stays borrowed, so that the task of another listener cannot set an older one later.
        let text = shortage.borrow_and_update();
        member.health.set_sign(Cause::FilesUsedUp, text.clone());
    }
}

/// Returns whether the client uses HTTP/2, and the bytes that were read to find that out. As in etcd, a
/// listener without gRPC serves HTTP/2 only if TLS has negotiated it, and a plain one for both closes a
/// connection with neither protocol.
async fn detect(socket: &mut Socket, serves: Serves) -> std::io::Result<(bool, Vec<u8>)> {
    let has_chosen_http2 = match &socket {
        tls::Stream::Tls(stream) => stream.get_ref().1.alpn_protocol() == Some(b"h2"),
        tls::Stream::Plain(_) => false,
    };
    if serves != Serves::All || has_chosen_http2 {
        return Ok((has_chosen_http2 || serves == Serves::Grpc, Vec::new()));
    }
    let mut first = [0; FIRST_READ_BYTES];
    let mut length = 0;
    while length < http2::PREFACE.len() && http2::PREFACE.starts_with(&first[..length]) {
        match socket.read(&mut first[length..]).await? {
            0 => return Err(std::io::ErrorKind::UnexpectedEof.into()),
            read => length += read,
        }
    }
    let first = &first[..length];
    let is_http2 = first.starts_with(http2::PREFACE);
    if !is_http2 && matches!(socket, tls::Stream::Plain(_)) && !may_be_http1(first) {
        return Err(std::io::ErrorKind::InvalidData.into());
    }
    Ok((is_http2, first.to_vec()))
}

/// False if the first line is complete and does not end with a version of HTTP/1.
fn may_be_http1(first: &[u8]) -> bool {
    let first = first.trim_ascii_start();
    let end = first.iter().position(|byte| *byte == b'\n');
    end.is_none_or(|end| {
        let line = first[..end].trim_ascii_end();
        line.split_last().is_some_and(|(_minor, rest)| rest.ends_with(b" HTTP/1."))
    })
}

/// Serves an HTTP/1 connection, and the websocket that it may become.
async fn serve_http1(
    context: &Arc<Context>,
    serves: Serves,
    client: &Connection,
    open: &OpenConnection,
    socket: Socket,
    unread: Vec<u8>,
    stop: &mut Stop,
) {
    let brief_requests = Arc::new(());
    let service = hyper::service::service_fn(|request: http::Request<_>| {
        let activity = open.activity();
        let brief =
            crate::transport::http::is_brief(request.uri().path()).then(|| brief_requests.clone());
        // hyper moves the future several times, and it has the size of the largest handler.
        Box::pin(async move {
            let response = router::answer_http1(context, serves, client, request).await;
            drop((activity, brief));
            Ok::<_, Infallible>(response)
        })
    });
    let socket = ReadAhead::new(
        TokioIo::new(socket),
        unread,
        &client.lasting_calls,
        &brief_requests,
        client.footprint.charge(footprint::HTTP1_BYTES),
        context.shared.connections.clone(),
    );
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HTTP1_HEADERS_TIME_MAX)
        .max_buf_size(HTTP1_BUFFER_BYTES_MAX)
        .max_headers(HTTP1_HEADERS_MAX)
        // As Go writes them: scripts search for `Content-Length`.
        .title_case_headers(true)
        .serve_connection(socket, service)
        .with_upgrades();
    match drive(connection, |connection| connection.graceful_shutdown(), open, stop).await {
        Some(Err(error)) => {
            tracing::debug!(%error, peer = %client.origin.remote, "client connection ended")
        }
        Some(Ok(())) => Box::pin(serve_upgraded(client, open, stop)).await,
        None => {}
    }
}

/// Serves a connection until it ends. Returns `None` if it must be closed before.
async fn drive<C: Future>(
    connection: C,
    shut_down: fn(Pin<&mut C>),
    open: &OpenConnection,
    stop: &mut Stop,
) -> Option<C::Output> {
    let mut connection = pin!(connection);
    tokio::select! {
        biased;
        () = stop.begun() => {
            shut_down(connection.as_mut());
            tokio::select! {
                result = connection => Some(result),
                () = answered(open, stop.grace) => None,
            }
        }
        () = open.must_close() => {
            shut_down(connection.as_mut());
            let answered = async {
                // A call may be on its way.
                tokio::time::sleep(TURN_GOAWAY).await;
                open.calls_ended(GOAWAY).await;
                tokio::time::sleep(TURN_GOAWAY).await;
            };
            tokio::select! {
                _ = tokio::time::timeout(GOAWAY, connection) => {}
                () = Box::pin(answered), if open.has_had_turn() => {}
            }
            None
        }
        result = connection.as_mut() => Some(result),
    }
}

/// Serves the websocket that a connection has become, if any. It still counts as open.
async fn serve_upgraded(client: &Connection, open: &OpenConnection, stop: &mut Stop) {
    let Some(mut websocket) = client.after_upgrade.lock().take() else {
        return;
    };
    tokio::select! {
        () = &mut websocket => {}
        () = open.must_close() => {}
        // An endless stream ends at the same signal, with an error for the client.
        () = stop.begun() => tokio::select! {
            () = websocket => {}
            () = answered(open, stop.grace) => {}
        },
    }
}

/// Returns when a stopping member has no more reason to wait for the client to close a connection.
async fn answered(open: &OpenConnection, grace: Duration) {
    let _ = tokio::time::timeout(grace, open.calls_ended(grace)).await;
    tokio::time::sleep(FLUSH).await;
}

impl Stop {
    /// Returns when the member stops.
    async fn begun(&mut self) {
        let _ = self.signal.wait_for(Option::is_some).await;
    }
}
