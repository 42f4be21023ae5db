//! The protocols of a port: plain, TLS, or both. A client that uses the wrong one gets an answer
//! that it can show to its user.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::acceptor::{Acceptor, Failed};
use crate::endpoint::Endpoint;
use crate::handshakes::count_aborted;
use crate::socket::{Remote, Socket};
use crate::stream::Stream;

/// The first byte of a TLS connection: the type of a handshake record.
const TLS_HANDSHAKE: u8 = 0x16;

/// Rejected connections that are logged as warnings within [`LOG_WINDOW`]; a client that repeats its
/// attempts without pause must not fill the disk. The others are logged at the debug level.
const LOG_WARNINGS_MAX: u32 = 50;
const LOG_WINDOW: Duration = Duration::from_secs(10);

/// How long the answer to a client with the wrong protocol may take.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(1);

/// The answer to TLS on a plain port. A TLS client recognizes that it is no TLS record.
const USE_HTTP: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\nClient sent an HTTPS request to an HTTP server.\n";

/// The answer to a plain connection on a TLS port, with the text of Go's server. A gRPC client
/// reports that it looks like HTTP/1.1, and waits before the next attempt.
const USE_HTTPS: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

/// The protocols of a port. Clones share the state of the acceptor.
#[derive(Clone)]
pub struct Port {
    endpoint: Endpoint,
    plain: bool,
    acceptor: Option<Acceptor>,
    logged: Arc<Mutex<Logged>>,
}

impl fmt::Debug for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Port")
            .field("endpoint", &self.endpoint)
            .field("plain", &self.plain)
            .field("tls", &self.acceptor)
            .finish()
    }
}

struct Logged {
    since: Instant,
    count: u32,
}

/// An accepted connection whose protocol is known.
#[derive(Debug)]
pub struct Opened<S> {
    pub stream: Stream<S>,
    /// The common name of the verified client certificate, if `client_cert_auth` is set. It is
    /// empty if the certificate has none.
    pub common_name: Option<Arc<str>>,
}

impl Port {
    /// A port without TLS.
    pub fn plain(endpoint: Endpoint) -> Port {
        Port::new(endpoint, true, None)
    }

    /// A port that accepts plain connections, TLS connections with an acceptor, or both.
    pub fn new(endpoint: Endpoint, plain: bool, acceptor: Option<Acceptor>) -> Port {
        assert!(plain || acceptor.is_some(), "a port without a protocol");
        Port {
            endpoint,
            plain,
            acceptor,
            logged: Arc::new(Mutex::new(Logged { since: Instant::now(), count: 0 })),
        }
    }

    /// Whether every connection is plain.
    pub fn is_plain(&self) -> bool {
        self.acceptor.is_none()
    }

    /// Detects the protocol and does the TLS handshake. `wrap` adds a layer below TLS. Returns
    /// `None` if the connection was rejected; the reason is logged.
    pub async fn open<S>(
        &self,
        socket: Socket,
        remote: Remote,
        wrap: impl FnOnce(Socket) -> S,
    ) -> Option<Opened<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let address = match remote {
            Remote::Tcp(address) => Some(address.ip()),
            Remote::Unix => None,
        };
        let first = match &self.acceptor {
            // The timeout and the limit of handshakes must also cover the wait for this byte. Only plain
            // connections of clients may be idle, and the client port counts them itself.
            Some(acceptor) if !self.plain || self.endpoint == Endpoint::Peer => {
                let waited = acceptor.first_byte(&socket, address).await;
                match waited {
                    Ok(first) => first,
                    Err(failed) => return self.rejected(remote, failed),
                }
            }
            _ => socket.first_byte().await.ok()?,
        };
        let is_tls = first.map(|first| first == TLS_HANDSHAKE);
        match &self.acceptor {
            Some(acceptor) if is_tls.unwrap_or(!self.plain) => {
                match acceptor.accept(wrap(socket), address).await {
                    Ok((stream, common_name)) => {
                        Some(Opened { stream: Stream::Tls(Box::new(stream.into())), common_name })
                    }
                    Err(failed) => self.rejected(remote, failed),
                }
            }
            None if is_tls == Some(true) => {
                answer(socket, USE_HTTP).await;
                self.rejected(remote, Failed::new("tls: the client uses TLS on a plain port: use http:// or set --cert-file and an https:// URL"))
            }
            _ if !self.plain => {
                answer(socket, USE_HTTPS).await;
                self.rejected(
                    remote,
                    Failed::new("tls: first record does not look like a TLS handshake"),
                )
            }
            _ => Some(Opened { stream: Stream::Plain(wrap(socket)), common_name: None }),
        }
    }

    /// Logs a rejected connection with etcd's message.
    fn rejected<T>(&self, remote_addr: Remote, failed: Failed) -> Option<T> {
        let Failed { server_name, reason: error, is_eof, aborted } = failed;
        if let Some(reason) = aborted {
            count_aborted(self.endpoint, reason);
        }
        let message = match self.endpoint {
            Endpoint::Client => "rejected connection on client endpoint",
            Endpoint::Peer => "rejected connection on peer endpoint",
        };
        if is_eof || !self.may_warn() {
            tracing::debug!(%remote_addr, server_name, error, "{message}");
        } else {
            tracing::warn!(%remote_addr, server_name, error, "{message}");
        }
        None
    }

    fn may_warn(&self) -> bool {
        let mut logged = self.logged.lock();
        if logged.since.elapsed() > LOG_WINDOW {
            *logged = Logged { since: Instant::now(), count: 0 };
        }
        logged.count = logged.count.saturating_add(1);
        logged.count <= LOG_WARNINGS_MAX
    }
}

/// Reads what has arrived, since closing a socket with unread bytes would discard the answer, then
/// answers and closes the connection.
async fn answer(mut socket: Socket, text: &[u8]) {
    let answer = async {
        let mut request = [0; 4096];
        if socket.read(&mut request).await? == 0 {
            return Ok(());
        }
        socket.write_all(text).await?;
        socket.shutdown().await?;
        // Until the client closes its side.
        while socket.read(&mut request).await? > 0 {}
        std::io::Result::Ok(())
    };
    // The client may be gone already.
    let _ = tokio::time::timeout(ANSWER_TIME_MAX, answer).await;
}
