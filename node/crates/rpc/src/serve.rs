//! The listeners and connections of the client port.
//!
//! There is one current-thread runtime for each core that serves. A listener is bound once, without
//! `SO_REUSEPORT`, so that a port in use is an error; its descriptor is duplicated for each
//! runtime, and a connection stays on the runtime that accepted it. gRPC (HTTP/2, negotiated by TLS
//! or with prior knowledge) and HTTP/1.1 share the port, unless the listener [`Serves`] only one of
//! them.

use std::convert::Infallible;
use std::error::Error;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::sync::watch;

use crate::coalesce::Coalesce;
use crate::config::Serves;
use crate::connections::{self, Connection, OpenConnection};
use crate::context::Context;
use crate::disconnect::ReadAhead;
use crate::{router, stats};

/// The HTTP/2 receive window of a stream. A request of the default size limit needs a few round
/// trips.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;

/// The HTTP/2 receive window of a connection: the request bytes of one client that this member
/// buffers at most. grpc-go's window grows up to the same size.
///
/// `h2` derives another limit from it: small DATA frames that wait to be read may use half of the
/// window, where each counts 256 bytes less its payload; beyond that the connection is closed.
/// A client that renews 10,000 leases at the same moment, or creates 10,000 watches in a row,
/// sends that many frames of about 20 bytes. With this window, all keep-alives that fit into the
/// window of one stream are within the limit.
const CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;

/// Calls that the client cancelled before this member accepted them. After the process was paused,
/// or got no CPU, all calls that have timed out meanwhile arrive like this at the same time. Each
/// takes about 1 KiB until it is accepted. Beyond the limit the connection is closed.
const RESET_BEFORE_ACCEPT_MAX: usize = 10_000;

/// Frames for streams that are closed already, each of which `h2` answers with a reset, in the
/// whole life of a connection. When a request is rejected before its end (its value is too large),
/// further frames of it still arrive; `grpc::messages` reads most of them. The limit is
/// for a client that sends without end and does not read: queued resets take memory. Beyond it the
/// connection is closed.
const RESET_AFTER_CLOSE_MAX: usize = 100_000;

/// Unsent response bytes of a stream.
const SEND_BUFFER_BYTES_MAX: usize = 512 * 1024;

/// `h2` rejects a larger header list with the HTTP status 431, which gRPC clients report without a
/// cause. So this is well above the limit of [`connections::check_headers`], which names it.
const HEADER_LIST_BYTES_MAX: u32 = 512 * 1024;

/// Concurrent calls of a connection if `--max-concurrent-streams` has its default, which means no
/// limit. Each takes some KiB. A client with more calls starts them when earlier ones end; that is
/// part of HTTP/2, and clients do it without an error.
const STREAMS_DEFAULT: u32 = 10_000;

/// At shutdown, the time for the last responses to reach the client after all calls have ended. A
/// client that does not read its stream would otherwise delay the shutdown for the whole grace
/// period.
const FLUSH: Duration = Duration::from_millis(500);

/// The time for a connection to end after GOAWAY, when its file descriptor or its memory is needed.
const GOAWAY: Duration = Duration::from_secs(1);

/// An HTTP/1 connection is closed if the headers of its next request take longer, as in etcd. This
/// includes the pause between requests, so it is well above the intervals of clients that poll.
const HTTP1_HEADERS_TIME_MAX: Duration = Duration::from_secs(300);

/// The read buffer of an HTTP/1 connection, which an idle one keeps. Larger headers get the status 431
/// without a cause, so this too is well above the limit of [`connections::check_headers`].
const HTTP1_BUFFER_BYTES_MAX: usize = 128 * 1024;

/// The pause after a failed accept, for example when no file descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// HTTP/2 settings of the connections.
#[derive(Debug, Clone)]
pub struct Connections {
    /// `--max-concurrent-streams`
    pub max_concurrent_streams: u32,
    /// `--grpc-keepalive-interval`; zero: no keepalive
    pub keepalive_interval: Duration,
    /// `--grpc-keepalive-timeout`
    pub keepalive_timeout: Duration,
}

/// Serves `listener` on the current runtime until the member stops. Then it accepts no new
/// connections, sends GOAWAY on the open ones, and waits up to `grace` for their calls.
///
/// Streams end at the same signal. GOAWAY must precede their end: a client would otherwise open them
/// again on the same connection instead of at another member.
pub async fn serve(
    listener: tls::Listener,
    context: Arc<Context>,
    serves: Serves,
    settings: Connections,
    grace: Duration,
) -> std::io::Result<()> {
    let listener = listener.serve()?;
    let mut stop = context.member.lifecycle.stopping();
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(match settings.max_concurrent_streams {
            u32::MAX => STREAMS_DEFAULT,
            limit => limit,
        })
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_pending_accept_reset_streams(RESET_BEFORE_ACCEPT_MAX)
        .max_local_error_reset_streams(RESET_AFTER_CLOSE_MAX)
        // As grpc-go: the header would be encoded for each response.
        .auto_date_header(false)
        .max_send_buf_size(SEND_BUFFER_BYTES_MAX)
        .max_header_list_size(HEADER_LIST_BYTES_MAX)
        .keep_alive_interval(
            (!settings.keepalive_interval.is_zero()).then_some(settings.keepalive_interval),
        )
        .keep_alive_timeout(settings.keepalive_timeout);
    builder
        .http1()
        .timer(TokioTimer::new())
        .max_buf_size(HTTP1_BUFFER_BYTES_MAX)
        .header_read_timeout(HTTP1_HEADERS_TIME_MAX);
    // A connection with the other protocol is closed, as by etcd.
    let builder = Arc::new(match serves {
        Serves::Grpc => builder.http2_only(),
        _ => builder,
    });
    let tasks = tokio_util::task::TaskTracker::new();
    loop {
        let accepted = tokio::select! {
            accepted = async {
                connections::room(serves).await;
                listener.accept().await
            } => accepted,
            () = stopped(&mut stop) => break,
        };
        let (socket, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "accepting a client connection failed");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let (builder, context, mut stop) = (builder.clone(), context.clone(), stop.clone());
        let port = listener.port.clone();
        // Counted before the next connection is accepted.
        let open = OpenConnection::open();
        let traced = socket.as_tcp().filter(|_| telemetry::trace::is_on());
        let local = traced.and_then(|socket| socket.local_addr().ok());
        tasks.spawn(async move {
            let opened = tokio::select! {
                // Boxed, because the handshake needs more memory than all that follows.
                opened = Box::pin(port.open(socket, peer, |socket| socket)) => opened,
                // The client may never send anything.
                () = open.must_close() => return,
                () = stopped(&mut stop) => return,
            };
            let Some(opened) = opened else {
                return;
            };
            let client = Arc::new(Connection {
                remote: peer,
                local,
                is_tls: matches!(opened.stream, tls::Stream::Tls(_)),
                common_name: opened.common_name,
                activity: Arc::downgrade(&open.activity()),
                after_upgrade: Default::default(),
                lasting_calls: Arc::default(),
            });
            let service = hyper::service::service_fn(|request: http::Request<_>| {
                let (context, client) = (context.clone(), client.clone());
                let activity = open.activity();
                // hyper and tokio move the future several times before they poll it, and it has the
                // size of the largest handler.
                Box::pin(async move {
                    let mut response = router::answer(&context, serves, &client, request).await;
                    response.body_mut().belongs_to(&activity);
                    Ok::<_, Infallible>(response)
                })
            });
            let stream = Coalesce::new(TokioIo::new(opened.stream));
            let stream = ReadAhead::new(stream, &client.lasting_calls);
            // With upgrades, `auto` accepts both protocols whatever its settings.
            let result = match serves {
                Serves::All => {
                    let connection = builder.serve_connection_with_upgrades(stream, service);
                    drive(connection, |it| it.graceful_shutdown(), &open, &mut stop, grace).await
                }
                Serves::Grpc => {
                    let connection = builder.serve_connection(stream, service);
                    drive(connection, |it| it.graceful_shutdown(), &open, &mut stop, grace).await
                }
                Serves::Http | Serves::Metrics => {
                    let connection = http1::Builder::new()
                        .timer(TokioTimer::new())
                        .header_read_timeout(HTTP1_HEADERS_TIME_MAX)
                        .max_buf_size(HTTP1_BUFFER_BYTES_MAX)
                        .serve_connection(stream, service)
                        .with_upgrades();
                    let result = drive(connection, |it| it.graceful_shutdown(), &open, &mut stop, grace).await;
                    result.map(|result| result.map_err(Box::from))
                }
            };
            match result {
                Some(Err(error)) if is_over_limit(error.as_ref()) => {
                    stats::count_over_limit();
                    tracing::warn!(?error, %peer, "closed a client connection that reached a limit of HTTP/2");
                }
                Some(Err(error)) => tracing::debug!(%error, %peer, "client connection ended"),
                Some(Ok(())) => Box::pin(serve_upgraded(&client, &open, &mut stop)).await,
                None => {}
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

/// Serves a connection until it ends. Returns `None` if it must be closed before.
async fn drive<C: Future>(
    connection: C,
    shut_down: fn(Pin<&mut C>),
    open: &OpenConnection,
    stop: &mut watch::Receiver<Option<String>>,
    grace: Duration,
) -> Option<C::Output> {
    let mut connection = pin!(connection);
    tokio::select! {
        biased;
        () = stopped(stop) => {
            shut_down(connection.as_mut());
            let answered = async {
                let _ = tokio::time::timeout(grace, open.calls_ended()).await;
                tokio::time::sleep(FLUSH).await;
            };
            tokio::select! {
                result = connection => Some(result),
                () = answered => None,
            }
        }
        () = open.must_close() => {
            shut_down(connection.as_mut());
            let _ = tokio::time::timeout(GOAWAY, connection).await;
            None
        }
        result = connection.as_mut() => Some(result),
    }
}

/// Serves the websocket that a connection has become, if any. It still counts as open.
async fn serve_upgraded(
    client: &Connection,
    open: &OpenConnection,
    stop: &mut watch::Receiver<Option<String>>,
) {
    let Some(mut websocket) = client.after_upgrade.lock().take() else {
        return;
    };
    tokio::select! {
        () = &mut websocket => {}
        () = open.must_close() => {}
        // A stream ends at the same signal, with an error for the client.
        () = stopped(stop) => drop(tokio::time::timeout(FLUSH, websocket).await),
    }
}

/// Whether `h2` closed the connection because the client reached one of the limits above.
fn is_over_limit(error: &(dyn Error + 'static)) -> bool {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(error) = error.downcast_ref::<h2::Error>() {
            return error.is_library() && error.reason() == Some(h2::Reason::ENHANCE_YOUR_CALM);
        }
        next = error.source();
    }
    false
}

/// Returns when the member stops.
async fn stopped(stop: &mut watch::Receiver<Option<String>>) {
    let _ = stop.wait_for(Option::is_some).await;
}
