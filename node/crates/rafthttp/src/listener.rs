//! The listeners of the peer port. All are created and served here.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tls::{Port, Remote, Socket};
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::task::JoinSet;

use crate::client::set_options;
use crate::deadline::DeadlineStream;
use crate::error::chain;
use crate::response::PeerBody;
use crate::sender::Sender;
use crate::server;
use crate::transport::{Handle, Shared};

/// Header lines of a request; more get the status 431. etcd sends about ten, and proxies add theirs.
const HEADERS_MAX: usize = 1024;

/// The first byte and the handshake of a TLS connection; each has a timeout of 10 s in `tls`.
const TLS_OPEN_TIME_MAX: Duration = Duration::from_secs(20);

/// The pause after a failed accept, for example when no file descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A connection to or from a peer.
pub(crate) type PeerStream = TokioIo<tls::Stream<DeadlineStream>>;

impl Handle {
    /// Serves the peer port on `listener` until [`Handle::stop`]. Call it once for each listener,
    /// on the runtime of the transport.
    ///
    /// A connection that is idle, or does not complete the head of its request, is closed after the
    /// read timeout. When the limit of connections is reached, further ones wait. A TLS connection
    /// is counted after its handshake, so that callers without a certificate cannot use up the
    /// limit; beyond it, the connection is closed.
    pub async fn serve(&self, listener: tls::Serving) {
        let mut stop = self.shared.stop.subscribe();
        // Dropping the set at the end closes all connections.
        let mut connections = JoinSet::new();
        loop {
            let accepted = async {
                let permits = self.shared.connection_permits.clone();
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
                        connections.spawn(connection(self.shared.clone(), port, socket, from, permit));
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

async fn connection(
    shared: Arc<Shared>,
    port: Port,
    socket: Socket,
    from: Remote,
    permit: Option<OwnedSemaphorePermit>,
) {
    let timeouts = &shared.config.timeouts;
    // Closes the connection to a peer that acknowledges nothing.
    set_options(&socket, Some(timeouts.write));
    let deadline = |socket| DeadlineStream::new(socket, timeouts.write);
    let time_limit = if port.is_plain() { timeouts.read } else { TLS_OPEN_TIME_MAX };
    let opened = tokio::time::timeout(time_limit, port.open(socket, from, deadline)).await;
    let Ok(Some(opened)) = opened else {
        return;
    };
    let permits = shared.connection_permits.clone();
    let Some(_permit) = permit.or_else(|| permits.try_acquire_owned().ok()) else {
        let max = shared.config.limits.connections_max;
        tracing::warn!(%from, max, "closed a peer's connection: the limit of open connections is reached");
        return;
    };
    let certificate = opened.stream.peer_certificate();
    let io: PeerStream = TokioIo::new(opened.stream);
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(timeouts.read)
        .max_headers(HEADERS_MAX)
        .title_case_headers(true)
        .keep_alive(true);
    let is_stream = Arc::new(Notify::new());
    let service = service_fn({
        let shared = shared.clone();
        let is_stream = is_stream.clone();
        move |request| {
            let shared = shared.clone();
            let is_stream = is_stream.clone();
            let sender = Sender::of(&shared, certificate.as_ref());
            async move {
                let answer = server::answer(shared, sender, request).await;
                if let PeerBody::Stream(_) = answer.body() {
                    is_stream.notify_one();
                }
                Ok::<_, Infallible>(answer)
            }
        }
    });
    let mut connection = Box::pin(builder.serve_connection(io, service));
    let result = tokio::select! {
        result = &mut connection => Some(result),
        // From now on, the thread that has a message for the peer writes it.
        () = is_stream.notified() => shared.workers.run(connection).await,
    };
    if let Some(Err(error)) = result {
        tracing::debug!(%from, error = %chain(&error), "a peer's connection ended");
    }
}
