//! The HTTP clients of the transport. All are created here.
//!
//! | client | for | connections |
//! |---|---|---|
//! | [`Client::for_streams`] | the two endless GETs of each peer | one each, driven by the task that reads it, never reused |
//! | [`Client::for_pipeline`] | POST of one message | reused while the listener cannot have timed them out |
//! | [`Client::for_snapshots`] | POST of a database | one each |
//! | [`Client::for_requests`] | `/version`, `/members`, probes … | reused by [`Client::exchange`], else one each |
//!
//! A peer's listener closes connections that are idle for its read timeout (5 s in etcd and here).
//! A request that is sent at that moment fails, and a healthy peer appears to be unreachable. An
//! idle connection is therefore reused only in the first half of that time. A request that fails on
//! a reused connection is sent again on a new one if nothing of it was written, or if it may arrive
//! twice ([`Resend`]).

use std::collections::HashMap;
use std::os::fd::{AsFd as _, OwnedFd};
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Request, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Empty, Full};
use hyper::body::Incoming;
use hyper::client::conn::TrySendError;
use hyper::client::conn::http1::{self, Connection, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tls::{Connector, Socket, Stream};
use tokio::time::Instant;
use workers::Workers;

use crate::config::Timeouts;
use crate::deadline::DeadlineStream;
use crate::dial::dial;
use crate::error::{Error, chain};
use crate::url::PeerUrl;

/// Idle connections of one peer: as many as the pipeline has POSTs in flight.
const IDLE_PER_PEER_MAX: usize = 4;

/// The kernel probes an idle connection this often. Only a probe shows the sender of a snapshot that
/// its response will never come, and until then raft sends that peer no entries.
const KEEPALIVE: Duration = Duration::from_secs(5);

/// A connection to or from a peer.
pub(crate) type PeerStream = TokioIo<tls::Stream<DeadlineStream>>;

/// The transport's own HTTP client.
#[derive(Clone)]
pub(crate) struct Client {
    inner: Arc<Inner>,
    /// If set, its threads wait for the connections, and not the runtime.
    workers: Option<Workers>,
    /// See [`Client::sharing_socket`].
    shared_socket: Option<Arc<OnceLock<OwnedFd>>>,
}

struct Inner {
    dial: Duration,
    /// For https and unixs URLs; it also has the source address of connections.
    tls: Connector,
    write: Duration,
    /// How long an idle connection may be reused; zero: never.
    reuse: Duration,
    /// The kernel closes the connection if the peer does not acknowledge bytes for this time.
    user_timeout: Option<Duration>,
    idle: Mutex<HashMap<PeerUrl, Vec<Idle>>>,
}

/// Which requests are sent again on a new connection when a reused one fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resend {
    /// Those of which nothing was written. The peer may have processed any other without its
    /// response arriving, and a proposal that arrives twice is applied twice.
    Unsent,
    /// All: the request may arrive twice without harm.
    Always,
}

struct Idle {
    sender: SendRequest<Full<Bytes>>,
    since: Instant,
}

impl Client {
    /// For streams; connections are never reused.
    pub(crate) fn for_streams(timeouts: &Timeouts, tls: &Connector, workers: &Workers) -> Client {
        Client {
            workers: Some(workers.clone()),
            ..Client::new(timeouts, tls, timeouts.write, Duration::ZERO, None)
        }
    }

    /// For POSTs of single messages.
    pub(crate) fn for_pipeline(timeouts: &Timeouts, tls: &Connector) -> Client {
        Client::new(timeouts, tls, timeouts.write, timeouts.reuse(), Some(timeouts.post))
    }

    /// For databases. Their timeouts are longer, since the receiver may wait for its disk.
    pub(crate) fn for_snapshots(timeouts: &Timeouts, tls: &Connector) -> Client {
        let stall = timeouts.snapshot_stall;
        Client::new(timeouts, tls, stall, Duration::ZERO, Some(stall))
    }

    /// For single requests.
    pub(crate) fn for_requests(timeouts: &Timeouts, tls: &Connector) -> Client {
        Client::new(timeouts, tls, timeouts.write, timeouts.reuse(), None)
    }

    fn new(
        timeouts: &Timeouts,
        tls: &Connector,
        write: Duration,
        reuse: Duration,
        user_timeout: Option<Duration>,
    ) -> Client {
        Client {
            inner: Arc::new(Inner {
                dial: timeouts.dial,
                tls: tls.clone(),
                write,
                reuse,
                user_timeout,
                idle: Mutex::new(HashMap::new()),
            }),
            workers: None,
            shared_socket: None,
        }
    }

    /// A client that stores a descriptor of its first TCP connection in `socket`, which keeps it open.
    pub(crate) fn sharing_socket(&self, socket: Arc<OnceLock<OwnedFd>>) -> Client {
        Client { shared_socket: Some(socket), ..self.clone() }
    }

    /// Opens a connection, with TLS if the URL requires it.
    async fn connect(&self, url: &PeerUrl, path: &str) -> Result<PeerStream, Error> {
        let dialled = dial(url, self.inner.tls.local_address());
        let socket = match tokio::time::timeout(self.inner.dial, dialled).await {
            Err(_) => {
                return Err(Error::Unreachable {
                    url: url.with(path),
                    reason: format!("no connection within {} ms", self.inner.dial.as_millis()),
                });
            }
            Ok(Err(error)) => {
                return Err(Error::Unreachable { url: url.with(path), reason: error.to_string() });
            }
            Ok(Ok(socket)) => socket,
        };
        set_options(&socket, self.inner.user_timeout);
        if let Some(shared) = &self.shared_socket
            && let Some(Ok(copy)) = socket.as_tcp().map(|tcp| tcp.as_fd().try_clone_to_owned())
        {
            shared.get_or_init(|| copy);
        }
        let stream = match &self.workers {
            None => DeadlineStream::new(socket, self.inner.write),
            Some(workers) => {
                let socket = socket.into_fd().and_then(|fd| workers::Socket::new(fd, workers));
                let socket = socket.map_err(|error| Error::Unreachable {
                    url: url.with(path),
                    reason: error.to_string(),
                })?;
                DeadlineStream::new(socket, self.inner.write)
            }
        };
        let stream = if url.is_tls() {
            let connected = self.inner.tls.connect(url.host(), stream).await;
            connected.map_err(|error| Error::Unreachable {
                url: url.with(path),
                reason: error.to_string(),
            })?
        } else {
            Stream::Plain(stream)
        };
        Ok(TokioIo::new(stream))
    }

    /// Sends a request without a body. Returns the head of the response, and its body with the
    /// connection, which is driven by reading the body.
    pub(crate) async fn open_stream(
        &self,
        url: &PeerUrl,
        request: Request<Empty<Bytes>>,
        head_within: Duration,
    ) -> Result<(Response<()>, StreamBody), Error> {
        let path = request.uri().path().to_owned();
        let broken =
            |error: &hyper::Error| Error::Broken { url: url.with(&path), reason: chain(error) };
        let io = self.connect(url, &path).await?;
        let (mut sender, connection) = http1::handshake(io).await.map_err(|e| broken(&e))?;
        let mut connection = Box::pin(connection);
        let mut ended = false;
        let answer = {
            let mut answer = pin!(sender.send_request(request));
            let head = std::future::poll_fn(|cx| {
                if !ended {
                    ended = connection.as_mut().poll(cx).is_ready();
                }
                answer.as_mut().poll(cx)
            });
            tokio::time::timeout(head_within, head)
                .await
                .map_err(|_| Error::Timeout { url: url.with(&path), waited: head_within })?
                .map_err(|e| broken(&e))?
        };
        let (head, body) = answer.into_parts();
        let stream =
            StreamBody { connection: (!ended).then_some(connection), body, _sender: sender };
        Ok((Response::from_parts(head, ()), stream))
    }

    /// Sends a request on a new connection, which a separate task drives.
    pub(crate) async fn send_once<B>(
        &self,
        url: &PeerUrl,
        request: Request<B>,
    ) -> Result<Response<Incoming>, Error>
    where
        B: Body + Send + 'static,
        B::Data: Send,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let path = request.uri().path().to_owned();
        let mut sender = self.handshake(url, &path).await?;
        sender
            .send_request(request)
            .await
            .map_err(|error| Error::Broken { url: url.with(&path), reason: chain(&error) })
    }

    /// Opens a connection for one request, so that the caller can measure the round trip without
    /// the time to connect.
    pub(crate) async fn handshake<B>(
        &self,
        url: &PeerUrl,
        path: &str,
    ) -> Result<SendRequest<B>, Error>
    where
        B: Body + Send + 'static,
        B::Data: Send,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let io = self.connect(url, path).await?;
        let (sender, connection) = http1::handshake(io)
            .await
            .map_err(|error| Error::Broken { url: url.with(path), reason: chain(&error) })?;
        tokio::spawn(async move {
            if let Err(error) = connection.with_upgrades().await {
                tracing::debug!(error = %chain(&error), "a connection to a peer ended");
            }
        });
        Ok(sender)
    }

    /// Sends a request and reads the whole response. Reuses an idle connection if possible, and
    /// keeps the connection afterwards.
    pub(crate) async fn exchange(
        &self,
        url: &PeerUrl,
        request: Request<Full<Bytes>>,
        resend: Resend,
        answer_bytes_max: usize,
    ) -> Result<Whole, Error> {
        let path = request.uri().path().to_owned();
        let broken =
            |error: &hyper::Error| Error::Broken { url: url.with(&path), reason: chain(error) };
        let mut request = request;
        if let Some(mut sender) = self.take_idle(url) {
            let copy = (resend == Resend::Always).then(|| request.clone());
            match sender.try_send_request(request).await {
                Ok(answer) => {
                    return self.finish(url, &path, sender, answer, answer_bytes_max).await;
                }
                Err(mut failed) => {
                    let Some(again) = failed.take_message().or(copy) else {
                        return Err(broken(failed.error()));
                    };
                    tracing::debug!(
                        url = url.with(&path),
                        reason = chain(failed.error()),
                        "an idle connection was closed"
                    );
                    request = again;
                }
            }
        }
        let mut sender = self.handshake(url, &path).await?;
        let answer = sender
            .try_send_request(request)
            .await
            .map_err(|failed: TrySendError<_>| broken(failed.error()))?;
        self.finish(url, &path, sender, answer, answer_bytes_max).await
    }

    /// Reads a response and keeps its connection.
    async fn finish(
        &self,
        url: &PeerUrl,
        path: &str,
        sender: SendRequest<Full<Bytes>>,
        answer: Response<Incoming>,
        answer_bytes_max: usize,
    ) -> Result<Whole, Error> {
        let (head, body) = answer.into_parts();
        let body = read_whole(body, answer_bytes_max, url, path).await?;
        self.keep(url, sender).await;
        Ok(Whole { status: head.status, headers: head.headers, body })
    }

    fn take_idle(&self, url: &PeerUrl) -> Option<SendRequest<Full<Bytes>>> {
        let mut idle = self.inner.idle.lock();
        let waiting = idle.get_mut(url)?;
        waiting.retain(|idle| idle.since.elapsed() < self.inner.reuse && idle.sender.is_ready());
        let youngest = waiting.pop().map(|idle| idle.sender);
        if waiting.is_empty() {
            idle.remove(url);
        }
        youngest
    }

    async fn keep(&self, url: &PeerUrl, mut sender: SendRequest<Full<Bytes>>) {
        if self.inner.reuse.is_zero() || sender.ready().await.is_err() {
            return;
        }
        let mut idle = self.inner.idle.lock();
        let reuse = self.inner.reuse;
        idle.retain(|_, waiting| {
            waiting.retain(|idle| idle.since.elapsed() < reuse);
            !waiting.is_empty()
        });
        let waiting = idle.entry(url.clone()).or_default();
        if waiting.len() < IDLE_PER_PEER_MAX {
            waiting.push(Idle { sender, since: Instant::now() });
        }
    }

    /// Closes all idle connections.
    pub(crate) fn close_idle(&self) {
        self.inner.idle.lock().clear();
    }
}

/// A complete response.
pub(crate) struct Whole {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

/// Reads a response body to its end.
pub(crate) async fn read_whole(
    mut body: Incoming,
    bytes_max: usize,
    url: &PeerUrl,
    path: &str,
) -> Result<Bytes, Error> {
    let mut whole = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame =
            frame.map_err(|error| Error::Broken { url: url.with(path), reason: chain(&error) })?;
        if let Ok(data) = frame.into_data() {
            if whole.len() + data.len() > bytes_max {
                return Err(Error::TooLarge { url: url.with(path), limit: bytes_max });
            }
            whole.extend_from_slice(&data);
        }
    }
    Ok(whole.freeze())
}

type StreamConnection = Connection<PeerStream, Empty<Bytes>>;

/// The body of a stream with its connection. Reading also drives the connection, so that no other
/// task has to be woken for each piece.
pub(crate) struct StreamBody {
    connection: Option<Pin<Box<StreamConnection>>>,
    body: Incoming,
    _sender: SendRequest<Empty<Bytes>>,
}

impl StreamBody {
    /// The next bytes, or `None` at the end.
    pub(crate) fn poll_data(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, hyper::Error>>> {
        loop {
            if let Some(connection) = &mut self.connection
                && connection.as_mut().poll(cx).is_ready()
            {
                self.connection = None;
            }
            match Pin::new(&mut self.body).poll_frame(cx) {
                Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) => return Poll::Ready(Some(Ok(data))),
                    Err(_trailers) => {}
                },
                Poll::Ready(Some(Err(error))) => return Poll::Ready(Some(Err(error))),
                Poll::Ready(None) => return Poll::Ready(None),
                Poll::Pending => return Poll::Pending,
            }
        }
    }

    /// Reads the rest of the body as text, for a response that is not a stream: at most `bytes_max`
    /// bytes, for at most the time `within`.
    pub(crate) async fn text(&mut self, bytes_max: usize, within: Duration) -> String {
        let mut text = Vec::new();
        let read = async {
            while let Some(Ok(data)) = std::future::poll_fn(|cx| self.poll_data(cx)).await {
                text.extend_from_slice(&data);
                if text.len() > bytes_max {
                    break;
                }
            }
        };
        // An incomplete text is good enough for a log line.
        let _ = tokio::time::timeout(within, read).await;
        text.truncate(bytes_max);
        String::from_utf8_lossy(&text).trim_end().to_owned()
    }
}

/// Sets the socket options of a peer connection. A socket works without them too.
pub(crate) fn set_options(socket: &Socket, user_timeout: Option<Duration>) {
    let Some(tcp) = socket.as_tcp() else {
        return;
    };
    let socket = socket2::SockRef::from(tcp);
    let keepalive = socket2::TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
    let outcome = tcp
        .set_nodelay(true)
        .and_then(|()| socket.set_tcp_keepalive(&keepalive))
        .and_then(|()| socket.set_tcp_user_timeout(user_timeout));
    if let Err(error) = outcome {
        tracing::debug!(%error, "cannot set a socket option");
    }
}

/// A [`Frame`] of data.
pub(crate) fn data_frame<E>(bytes: Bytes) -> Poll<Option<Result<Frame<Bytes>, E>>> {
    Poll::Ready(Some(Ok(Frame::data(bytes))))
}

/// The size of a body that is in memory.
pub(crate) fn exact_size(bytes: Option<&Bytes>) -> SizeHint {
    SizeHint::with_exact(bytes.map_or(0, Bytes::len) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Loopback loses nothing, so only the simulation shows the effect.
    #[tokio::test]
    async fn a_connection_that_waits_for_a_response_is_probed_as_soon_as_a_stream_times_out() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let tcp = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let socket = Socket::Tcp(tcp);
        set_options(&socket, None);
        let options = socket2::SockRef::from(socket.as_tcp().unwrap());
        assert!(options.keepalive().unwrap());
        assert!(options.tcp_keepalive_time().unwrap() <= Timeouts::default().read);
        assert!(options.tcp_keepalive_interval().unwrap() <= Timeouts::default().read);
    }
}
