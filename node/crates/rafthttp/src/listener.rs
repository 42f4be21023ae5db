//! The listeners of the peer port. All are created and served here.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tls::{Port, Remote, Socket};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;
use workers::Workers;

use crate::client::{PeerStream, set_options};
use crate::config::{Config, Timeouts};
use crate::deadline::DeadlineStream;
use crate::error::chain;
use crate::peers::Peers;
use crate::response::{Answer, PeerBody};
use crate::sender::Sender;
use crate::server::Server;
use crate::shared_socket::{SharedSocket, WeakSocket};

/// Header lines of a request; more get the status 431. etcd sends about ten, and proxies add theirs.
pub const HEADERS_MAX: usize = 1024;

/// The first byte and the handshake of a TLS connection; each has a timeout of 10 s in `tls`.
const TLS_OPEN_TIME_MAX: Duration = Duration::from_secs(20);

/// The pause after a failed accept, for example when no file descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Connections of one listener of [`serve_single_requests`]; further ones wait.
const SINGLE_REQUESTS_MAX: usize = 64;

/// What all listeners of the peer port share.
pub(crate) struct PeerPort {
    pub(crate) config: Arc<Config>,
    /// To find the member of a client certificate.
    pub(crate) peers: Arc<Peers>,
    pub(crate) server: Server,
    /// [`crate::Limits::connections_max`]
    pub(crate) connection_permits: Arc<Semaphore>,
    /// They write the streams.
    pub(crate) workers: Workers,
}

impl PeerPort {
    /// Accepts connections until `stop` is true, and then closes them.
    pub(crate) async fn serve(
        self: &Arc<Self>,
        listener: tls::Serving,
        mut stop: watch::Receiver<bool>,
    ) {
        // Dropping the set at the end closes all connections.
        let mut connections = JoinSet::new();
        loop {
            let accepted = async {
                let permits = self.connection_permits.clone();
                let permit = if listener.port.is_plain() {
                    permits.acquire_owned().await.ok()
                } else {
                    None
                };
                (listener.accept().await, permit)
            };
            // The guard that `wait_for` returns must not be held across an await.
            let stopped = async {
                let _ = stop.wait_for(|stopped| *stopped).await;
            };
            tokio::select! {
                () = stopped => return,
                Some(_) = connections.join_next() => {}
                (accepted, permit) = accepted => match accepted {
                    Ok((socket, from)) => {
                        let port = listener.port.clone();
                        connections.spawn(connection(self.clone(), port, socket, from, permit));
                        // Otherwise a flood of connections delays the messages of all peers.
                        tokio::task::yield_now().await;
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a peer's connection");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                },
            }
        }
    }
}

/// Serves one request on each connection, for a member that has no peers yet. An error of `respond`
/// closes the connection without a response.
pub(crate) async fn serve_single_requests<F>(
    listener: tls::Serving,
    timeouts: Timeouts,
    respond: impl Fn(Request<Incoming>) -> F + Clone + Send + 'static,
) where
    F: Future<Output = std::io::Result<Answer>> + Send + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        if connections.len() == SINGLE_REQUESTS_MAX {
            connections.join_next().await;
        }
        let Ok((socket, from)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        set_options(&socket, Some(timeouts.write));
        let port = listener.port.clone();
        let time_limit = timeouts.read;
        let service = service_fn(respond.clone());
        let mut builder = builder(&timeouts);
        builder.keep_alive(false);
        connections.spawn(async move {
            let opening = port.open(socket, from, |socket| socket);
            if let Ok(Some(opened)) = tokio::time::timeout(time_limit, opening).await {
                let _ = builder.serve_connection(TokioIo::new(opened.stream), service).await;
            }
        });
    }
}

fn builder(timeouts: &Timeouts) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(timeouts.read)
        .max_headers(HEADERS_MAX)
        .title_case_headers(true);
    builder
}

async fn connection(
    peer_port: Arc<PeerPort>,
    port: Port,
    socket: Socket,
    from: Remote,
    permit: Option<OwnedSemaphorePermit>,
) {
    let timeouts = &peer_port.config.timeouts;
    // Closes the connection to a peer that acknowledges nothing.
    set_options(&socket, Some(timeouts.write));
    let mut weak_socket = WeakSocket::default();
    let deadline = |socket| {
        let socket = SharedSocket::new(socket);
        weak_socket = socket.downgrade();
        DeadlineStream::new(socket, timeouts.write)
    };
    let time_limit = if port.is_plain() { timeouts.read } else { TLS_OPEN_TIME_MAX };
    let opened = tokio::time::timeout(time_limit, port.open(socket, from, deadline)).await;
    let Ok(Some(opened)) = opened else {
        return;
    };
    let permits = peer_port.connection_permits.clone();
    let Some(_permit) = permit.or_else(|| permits.try_acquire_owned().ok()) else {
        let max = peer_port.config.limits.connections_max;
        tracing::warn!(%from, max, "closed a peer's connection: the limit of open connections is reached");
        return;
    };
    let certificate = opened.stream.peer_certificate();
    let io: PeerStream = TokioIo::new(opened.stream);
    let is_stream = Arc::new(Notify::new());
    let service = service_fn({
        let peer_port = peer_port.clone();
        let is_stream = is_stream.clone();
        move |request| {
            let peer_port = peer_port.clone();
            let is_stream = is_stream.clone();
            let weak_socket = weak_socket.clone();
            let sender =
                Sender::of(&peer_port.config.peer_urls, &peer_port.peers, certificate.as_ref());
            async move {
                let answer = peer_port.server.answer(sender, request).await;
                if let PeerBody::Stream(stream) = answer.body() {
                    stream.set_socket(weak_socket);
                    is_stream.notify_one();
                }
                Ok::<_, Infallible>(answer)
            }
        }
    });
    let mut connection = Box::pin(builder(timeouts).serve_connection(io, service).with_upgrades());
    let result = tokio::select! {
        result = &mut connection => Some(result),
        // From now on, the thread that has a message for the peer writes it.
        () = is_stream.notified() => peer_port.workers.run(connection).await,
    };
    if let Some(Err(error)) = result {
        tracing::debug!(%from, error = %chain(&error), "a peer's connection ended");
    }
}
