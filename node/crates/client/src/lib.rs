//! The gRPC client of all programs, over one HTTP/2 connection, and their HTTP client ([`Page`]).
//!
//! It uses little CPU time: a load generator on the same machine competes with the servers for it.
//!
//! ```text
//!   Connection ── cloned per client ── unary(path, request) ─▶ response
//!        │                             call(method, framed request) ─▶ Reply{message, bytes}
//!        │                             exchange(path) ─▶ Exchange ── send, next
//!        └── a task that drives the socket; small writes are coalesced (see `gather`)
//! ```
//!
//! It has no load balancing and no retries: after an error the caller opens a new connection.
#![forbid(unsafe_code)]

mod frame;
mod gather;
mod page;
mod security;

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use api::etcdserverpb::{AuthenticateRequest, AuthenticateResponse};
use bytes::{Buf as _, Bytes};
use h2::client::SendRequest;
use h2::{Ping, PingPong, RecvStream, SendStream};
use http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, TE, USER_AGENT};
use http::{Method, Request, Uri};
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;

use frame::Messages;
pub use frame::framed;
use gather::Gather;
pub use page::{Page, get, metrics};
use security::Protocol;
pub use security::Security;

// For `quorate reference limits`.
pub use page::PAGE_BYTES_MAX;

/// HTTP/2 flow-control window of a stream: enough for a page of ten thousand values.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// HTTP/2 flow-control window of a connection, shared by its streams.
const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;

/// The window of a connection to an untrusted server, and so the most data that it can have unread.
const UNTRUSTED_WINDOW_BYTES: u32 = 4 << 20;
/// The headers or the trailers of its response, which contain the text of an error.
const UNTRUSTED_HEADERS_BYTES_MAX: u32 = 16 << 10;

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The server answered with a gRPC status other than OK.
    #[error("{text} (code {code})")]
    Status {
        code: u32,
        /// The server's message. A Quorate member appends the reason if the text itself is etcd's.
        text: String,
    },
    /// The connection or the stream broke, or the response is not valid gRPC. Open a new
    /// connection.
    #[error("{0}")]
    Broken(String),
}

impl Error {
    /// Whether other calls on this connection are likely to fail too.
    pub fn is_broken(&self) -> bool {
        matches!(self, Self::Broken(_))
    }

    /// Whether the server has returned this error. etcd's protocol distinguishes errors by their
    /// texts, and a Quorate member may add a reason.
    pub fn is(&self, error: &api::Error) -> bool {
        let Self::Status { text, .. } = self else { return false };
        let rest = text.strip_prefix(error.text());
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(": "))
    }

    fn unconnected(endpoint: &str, error: impl fmt::Display) -> Self {
        Self::broken(&format!("cannot connect to {endpoint}"), error)
    }

    fn broken(what: &str, error: impl fmt::Display) -> Self {
        Self::Broken(format!("{what}: {error}"))
    }
}

/// A status other than OK, as the server has sent it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub code: u32,
    pub message: String,
    /// What a Quorate member adds to a message of etcd.
    pub reason: Option<String>,
}

impl From<Failure> for Error {
    fn from(Failure { code, message, reason }: Failure) -> Self {
        let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
        Self::Status { code, text: message + &reason }
    }
}

/// The response to a call.
#[derive(Debug, Default)]
pub struct Reply {
    /// The first message; empty if the caller did not request it.
    pub message: Bytes,
    /// Size of all messages, with their frames.
    pub bytes: u64,
}

/// One HTTP/2 connection; clones share it.
#[derive(Debug, Clone)]
pub struct Connection {
    sender: SendRequest<Bytes>,
    template: Request<()>,
    response_bytes_max: u64,
    /// Notified of received data, if the connection responds to it with a ping.
    received: Option<Arc<Notify>>,
}

impl Connection {
    /// Connects to `host:port` without TLS settings; see [`Connection::open_with`].
    pub async fn open(endpoint: &str) -> Result<Self, Error> {
        Self::open_with(endpoint, &Security::default()).await
    }

    /// Connects to an endpoint of [`Security::endpoint`] and spawns a task that drives the socket on
    /// the current tokio runtime. Without TLS, this succeeds before the server has sent anything.
    pub async fn open_with(endpoint: &str, security: &Security) -> Result<Self, Error> {
        Ok(Self::handshake(endpoint, security).await?.0)
    }

    /// As [`Connection::open_with`], and waits until the server responds to a ping: the kernel also
    /// accepts connections for a process that is paused or hangs.
    pub async fn open_within(
        endpoint: &str,
        security: &Security,
        limit: Duration,
    ) -> Result<Self, Error> {
        Ok(Self::handshake_within(endpoint, security, limit).await?.0)
    }

    /// As [`Connection::open_within`], for a connection that costs a server what one of etcd's Go
    /// client does. It has that client's headers, and sends a ping whenever data arrives while no
    /// ping is in flight, as grpc-go does to estimate the bandwidth.
    pub async fn open_as_go_client(
        endpoint: &str,
        security: &Security,
        limit: Duration,
    ) -> Result<Self, Error> {
        let (mut connection, pings) = Self::handshake_within(endpoint, security, limit).await?;
        connection.set_header("user-agent", HeaderValue::from_static("grpc-go/1.82.1"));
        connection.set_header("client-api-version", HeaderValue::from_static("3.7"));
        if let Some(mut pings) = pings {
            let received = Arc::clone(connection.received.insert(Arc::default()));
            tokio::spawn(async move {
                received.notified().await;
                while pings.ping(Ping::opaque()).await.is_ok() {
                    received.notified().await;
                }
            });
        }
        Ok(connection)
    }

    /// A connection on a socket that the caller has opened, to a server that must not be able to
    /// fill this program's memory. Also call [`Connection::limit_responses`].
    pub async fn to_untrusted(
        socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        endpoint: &str,
    ) -> Result<Self, Error> {
        let mut settings = h2::client::Builder::new();
        settings
            .initial_connection_window_size(UNTRUSTED_WINDOW_BYTES)
            .max_header_list_size(UNTRUSTED_HEADERS_BYTES_MAX);
        Ok(Self::start(socket, endpoint, settings).await?.0)
    }

    /// A connection on a socket that the caller has opened. It works while the caller polls the
    /// returned future, which ends with the last clone and call. A stream holds at most
    /// `window_bytes` that the caller has not read, and one that is not read delays no other.
    pub async fn driven_by_caller(
        socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        window_bytes: u32,
    ) -> Result<(Self, impl Future<Output = ()> + Send), Error> {
        const ENDPOINT: &str = "peer";
        let (sender, driver) = h2::client::Builder::new()
            .initial_connection_window_size(i32::MAX.cast_unsigned())
            .initial_window_size(window_bytes)
            .enable_push(false)
            .handshake(Gather::new(socket))
            .await
            .map_err(|error| Error::unconnected(ENDPOINT, error))?;
        let template = template(ENDPOINT)?;
        let connection = Self { sender, template, response_bytes_max: u64::MAX, received: None };
        Ok((connection, async { drop(driver.await) }))
    }

    async fn handshake_within(
        endpoint: &str,
        security: &Security,
        limit: Duration,
    ) -> Result<(Self, Option<PingPong>), Error> {
        let open = async {
            let (connection, mut pings) = Self::handshake(endpoint, security).await?;
            if let Some(pings) = &mut pings {
                let pong = pings.ping(Ping::opaque()).await;
                pong.map_err(|error| Error::unconnected(endpoint, error))?;
            }
            Ok((connection, pings))
        };
        let late = |_| Error::unconnected(endpoint, format!("no answer within {limit:?}"));
        tokio::time::timeout(limit, open).await.map_err(late)?
    }

    async fn handshake(
        endpoint: &str,
        security: &Security,
    ) -> Result<(Self, Option<PingPong>), Error> {
        let socket = security.connect(endpoint, Protocol::Grpc).await;
        let socket = socket.map_err(|error| Error::unconnected(endpoint, error))?;
        let mut settings = h2::client::Builder::new();
        settings.initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        Self::start(socket, endpoint, settings).await
    }

    async fn start(
        socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        endpoint: &str,
        mut settings: h2::client::Builder,
    ) -> Result<(Self, Option<PingPong>), Error> {
        let (sender, mut driver) = settings
            .initial_window_size(STREAM_WINDOW_BYTES)
            .enable_push(false)
            .handshake(Gather::new(socket))
            .await
            .map_err(|error| Error::unconnected(endpoint, error))?;
        let pings = driver.ping_pong();
        // If the driver ends, each stream of the connection returns an error.
        tokio::spawn(driver);
        let template = template(endpoint)?;
        let connection = Self { sender, template, response_bytes_max: u64::MAX, received: None };
        Ok((connection, pings))
    }

    /// Whether it accepts further calls: it has neither ended nor received a GOAWAY.
    pub fn is_open(&self) -> bool {
        let ready = self.sender.clone().poll_ready(&mut Context::from_waker(Waker::noop()));
        !matches!(ready, Poll::Ready(Err(_)))
    }

    /// Later calls, except for an [`Exchange`], fail as soon as their response exceeds this size.
    pub fn limit_responses(&mut self, bytes_max: u64) {
        self.response_bytes_max = bytes_max;
    }

    /// Sends a header with every later call. `name` must be in lower case.
    pub fn set_header(&mut self, name: &'static str, value: HeaderValue) {
        self.template.headers_mut().insert(name, value);
    }

    /// Calls `Authenticate`, and returns the token; `None` if auth is not enabled.
    pub async fn log_in(&mut self, name: &str, password: &str) -> Result<Option<String>, Error> {
        let request = AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
        let path = "/etcdserverpb.Auth/Authenticate";
        match self.unary::<AuthenticateResponse>(path, &request).await {
            Ok(response) => Ok(Some(response.token)),
            Err(Error::Status { text, .. }) if text.contains("authentication is not enabled") => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Sends a token of `Authenticate` with every later call.
    pub fn authorize(&mut self, token: &str) -> Result<(), Error> {
        // Not marked as sensitive, as in grpc-go: HPACK then sends it once, and not with every call.
        let token = HeaderValue::from_str(token)
            .map_err(|error| Error::broken("invalid token of Authenticate", error))?;
        self.set_header("token", token);
        Ok(())
    }

    /// A template for requests to `/package.Service/Method`, to be cloned for each call.
    pub fn method(&self, path: &'static str) -> Result<Request<()>, Error> {
        let mut request = self.template.clone();
        let mut parts = request.uri().clone().into_parts();
        parts.path_and_query = Some(http::uri::PathAndQuery::from_static(path));
        *request.uri_mut() =
            Uri::from_parts(parts).map_err(|error| Error::broken("invalid method path", error))?;
        Ok(request)
    }

    /// Sends one request and reads its response, or its stream of responses, to the end.
    ///
    /// `request` is [`framed`]. With `keep` the first message is returned, otherwise only its size.
    pub async fn call(
        &mut self,
        method: Request<()>,
        request: Bytes,
        keep: bool,
    ) -> Result<Reply, Error> {
        let (mut send, answer) = self.begin(method).await?;
        // A server may respond and reset the stream before it has the request.
        let _ = send.send_data(request, true);
        let (head, mut body) =
            answer.await.map_err(|error| Error::broken("no response", error))?.into_parts();
        if head.status != http::StatusCode::OK {
            return Err(Error::Broken(format!("HTTP status {}, expected 200", head.status)));
        }
        let mut reply = Reply::default();
        let mut messages = Messages::default();
        let mut awaits_message = keep;
        while let Some(data) = body.data().await {
            let data =
                data.map_err(|error| Error::broken("the response was interrupted", error))?;
            reply.bytes += data.len() as u64;
            if reply.bytes > self.response_bytes_max {
                let text = format!("the response has more than {} bytes", self.response_bytes_max);
                return Err(Error::Broken(text));
            }
            release(&mut body, data.len(), self.received.as_deref())?;
            if awaits_message {
                messages.push(data);
                if let Some(message) = messages.next()? {
                    reply.message = message;
                    awaits_message = false;
                }
            }
        }
        finish(&head.headers, &mut body).await??;
        // No bytes are a valid message of every type, such as a member list without members.
        if awaits_message {
            return Err(Error::Broken("the response has no complete message".to_owned()));
        }
        Ok(reply)
    }

    /// A unary call: [`Connection::call`] with typed messages.
    pub async fn unary<Answer: Message + Default>(
        &mut self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<Answer, Error> {
        let method = self.method(path)?;
        let reply = self.call(method, framed(request), true).await?;
        Answer::decode(reply.message).map_err(|error| Error::broken(path, error))
    }

    /// Opens a bidirectional stream.
    pub async fn exchange(&mut self, path: &'static str) -> Result<Exchange, Error> {
        let method = self.method(path)?;
        let (send, answer) = self.begin(method).await?;
        Ok(Exchange {
            send,
            receive: Receive::Waiting(answer),
            messages: Messages::default(),
            received: self.received.clone(),
            is_refused: false,
        })
    }

    async fn begin(
        &mut self,
        method: Request<()>,
    ) -> Result<(SendStream<Bytes>, h2::client::ResponseFuture), Error> {
        poll_fn(|cx| self.sender.poll_ready(cx))
            .await
            .map_err(|error| Error::broken("the connection ended", error))?;
        let (answer, send) = self
            .sender
            .send_request(method, false)
            .map_err(|error| Error::broken("cannot send", error))?;
        Ok((send, answer))
    }
}

/// A bidirectional stream of messages.
#[derive(Debug)]
pub struct Exchange {
    send: SendStream<Bytes>,
    receive: Receive,
    messages: Messages,
    received: Option<Arc<Notify>>,
    is_refused: bool,
}

#[derive(Debug)]
enum Receive {
    Waiting(h2::client::ResponseFuture),
    Open { headers: HeaderMap, body: RecvStream },
}

impl Exchange {
    /// Sends one message; it is buffered in memory while the server's flow-control window is full.
    pub fn send(&mut self, message: &impl Message) -> Result<(), Error> {
        self.send
            .send_data(framed(message), false)
            .map_err(|error| Error::broken("cannot send", error))
    }

    /// Sends the last message, or the only request of a call whose response is a stream.
    pub fn send_last(&mut self, message: &impl Message) -> Result<(), Error> {
        self.send
            .send_data(framed(message), true)
            .map_err(|error| Error::broken("cannot send", error))
    }

    /// Receives the next message; `None` if the server ended the stream without an error.
    pub async fn next<Answer: Message + Default>(&mut self) -> Result<Option<Answer>, Error> {
        let message = self.next_encoded().await??.map(Answer::decode);
        message.transpose().map_err(|error| Error::broken("cannot decode the response", error))
    }

    /// [`Exchange::next`] for a caller that passes messages and statuses on as they are. The outer
    /// error is always [`Error::Broken`].
    pub async fn next_encoded(&mut self) -> Result<Result<Option<Bytes>, Failure>, Error> {
        loop {
            if let Some(message) = self.messages.next()? {
                return Ok(Ok(Some(message)));
            }
            if !self.receive_data().await? {
                let Receive::Open { headers, body } = &mut self.receive else {
                    unreachable!("it has ended")
                };
                return Ok(finish(headers, body).await?.map(|()| None));
            }
        }
    }

    /// Waits for the beginning of the next message, and returns its length; 0 if there is none. The
    /// server sends no more than the stream's window until the caller goes on.
    pub async fn next_length(&mut self) -> Result<usize, Error> {
        while self.messages.next_length().is_none() && self.receive_data().await? {}
        Ok(self.messages.next_length().unwrap_or(0))
    }

    /// After an error: whether the server has stated that it has not begun the call (RFC 9113, 8.7).
    pub fn is_refused(&self) -> bool {
        self.is_refused
    }

    /// Returns false if there is no more data.
    async fn receive_data(&mut self) -> Result<bool, Error> {
        if let Receive::Waiting(answer) = &mut self.receive {
            let answer = answer.await.map_err(|error| {
                // h2 returns a GOAWAY only for the streams after the last one that it names.
                self.is_refused = error.is_remote()
                    && (error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM));
                Error::broken("no response", error)
            });
            let (head, body) = answer?.into_parts();
            self.receive = Receive::Open { headers: head.headers, body };
        }
        let Receive::Open { body, .. } = &mut self.receive else { unreachable!("opened just now") };
        let Some(data) = body.data().await else { return Ok(false) };
        let data = data.map_err(|error| Error::broken("the stream was interrupted", error))?;
        release(body, data.len(), self.received.as_deref())?;
        self.messages.push(data);
        Ok(true)
    }
}

fn template(endpoint: &str) -> Result<Request<()>, Error> {
    const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
    const TRAILERS: HeaderValue = HeaderValue::from_static("trailers");
    // A member adds its findings to the errors of `Status` for an agent with this prefix.
    const AGENT: HeaderValue =
        HeaderValue::from_static(concat!("quorate/", env!("CARGO_PKG_VERSION")));
    Request::builder()
        .method(Method::POST)
        .uri(if endpoint.contains("://") {
            format!("{endpoint}/")
        } else {
            format!("http://{endpoint}/")
        })
        .header(CONTENT_TYPE, GRPC)
        .header(TE, TRAILERS)
        .header(USER_AGENT, AGENT)
        .body(())
        .map_err(|error| {
            Error::broken(&format!("invalid endpoint {endpoint:?}, expected host:port"), error)
        })
}

fn release(body: &mut RecvStream, bytes: usize, received: Option<&Notify>) -> Result<(), Error> {
    if let Some(received) = received {
        received.notify_waiters();
    }
    body.flow_control()
        .release_capacity(bytes)
        .map_err(|error| Error::broken("flow control", error))
}

/// Reads the gRPC status, which is in the trailers, or in the headers if there was no message.
async fn finish(headers: &HeaderMap, body: &mut RecvStream) -> Result<Result<(), Failure>, Error> {
    const STATUS: HeaderName = HeaderName::from_static("grpc-status");
    const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
    const REASON: HeaderName = HeaderName::from_static("quorate-reason");
    let trailers = body
        .trailers()
        .await
        .map_err(|error| Error::broken("the response was interrupted", error))?;
    let trailers = trailers.as_ref().unwrap_or(headers);
    let Some(code) = trailers.get(STATUS) else {
        return Err(Error::Broken("the response has no grpc-status".to_owned()));
    };
    if code == "0" {
        return Ok(Ok(()));
    }
    let code = code
        .to_str()
        .ok()
        .and_then(|code| code.parse().ok())
        .ok_or_else(|| Error::Broken(format!("grpc-status {code:?}, expected a number")))?;
    let message = trailers.get(MESSAGE).map(|text| unescaped(text.as_bytes())).unwrap_or_default();
    let reason = trailers.get(REASON).and_then(|reason| reason.to_str().ok()).map(str::to_owned);
    Ok(Err(Failure { code, message, reason }))
}

/// Decodes the `%xx` escapes of a `grpc-message`; an invalid escape is kept as it is.
fn unescaped(mut text: &[u8]) -> String {
    let mut plain = Vec::with_capacity(text.len());
    while text.has_remaining() {
        let escape = text
            .strip_prefix(b"%")
            .and_then(|rest| std::str::from_utf8(rest.get(..2)?).ok())
            .and_then(|hex| u8::from_str_radix(hex, 16).ok());
        plain.push(escape.unwrap_or(text[0]));
        text.advance(if escape.is_some() { 3 } else { 1 });
    }
    String::from_utf8_lossy(&plain).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_server_that_accepts_and_does_not_respond_is_reported() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let endpoint = silent.local_addr().expect("an address").to_string();
        let limit = Duration::from_millis(100);
        let opened = Connection::open_within(&endpoint, &Security::default(), limit).await;
        let expected = format!("cannot connect to {endpoint}: no answer within 100ms");
        assert_eq!(opened.expect_err("no response").to_string(), expected);
    }

    /// A connection to a server that responds to one call with this data and the status OK, and closes it.
    async fn responding_with(data: &'static [u8]) -> Connection {
        let (socket, other_end) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move {
            let mut server = h2::server::handshake(other_end).await.unwrap();
            let (_request, mut respond) = server.accept().await.unwrap().unwrap();
            let mut body = respond.send_response(http::Response::new(()), false).unwrap();
            body.send_data(Bytes::from_static(data), false).unwrap();
            let status = (HeaderName::from_static("grpc-status"), HeaderValue::from(0));
            body.send_trailers(HeaderMap::from_iter([status])).unwrap();
            server.graceful_shutdown();
            while server.accept().await.is_some() {}
        });
        Connection::to_untrusted(socket, "a:1").await.unwrap()
    }

    #[tokio::test]
    async fn a_unary_response_has_a_complete_message_within_the_limit() {
        let log_in = async |data, bytes_max| {
            let mut connection = responding_with(data).await;
            connection.limit_responses(bytes_max);
            connection.log_in("a", "b").await.map_err(|error| error.to_string())
        };
        let token = b"\0\0\0\0\x03\x12\x01t";
        assert_eq!(log_in(token, 8).await, Ok(Some("t".to_owned())));
        assert_eq!(log_in(token, 7).await.unwrap_err(), "the response has more than 7 bytes");
        assert_eq!(log_in(&[0; 5], 8).await, Ok(Some(String::new())));
        for incomplete in [&token[..0], &token[..7]] {
            let error = log_in(incomplete, 8).await.unwrap_err();
            assert_eq!(error, "the response has no complete message");
        }
    }

    #[tokio::test]
    async fn a_connection_is_open_until_the_server_ends_it() {
        let mut connection = responding_with(&[0; 5]).await;
        assert!(connection.is_open());
        connection.log_in("a", "b").await.unwrap();
        let ended = async {
            while connection.is_open() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), ended).await.expect("GOAWAY is noticed");
    }

    #[test]
    fn an_error_of_etcd_is_no_other_one_with_or_without_a_reason() {
        for sent in api::Error::ALL {
            for reason in ["", ": why"] {
                let error = Error::Status { code: 2, text: format!("{}{reason}", sent.text()) };
                for other in api::Error::ALL {
                    assert_eq!(error.is(other), other.text() == sent.text(), "{error}, {other}");
                }
            }
        }
    }

    #[test]
    fn a_status_message_is_unescaped() {
        assert_eq!(unescaped(b"etcdserver: too many requests"), "etcdserver: too many requests");
        assert_eq!(unescaped(b"100%25 of %C3%A9, %zz, %"), "100% of \u{e9}, %zz, %");
    }
}
