//! A call over a websocket (etcd's `wsproxy`): the client's messages are the body of the request, and
//! each line of the response is one text frame.
//!
//! tungstenite reads the frames. It only formats the header of those that are sent, because it would
//! copy each into a buffer that no limit of memory covers and that never shrinks.

use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Poll, ready};
use std::time::Duration;

use api::Code;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures::StreamExt as _;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use sha1::{Digest as _, Sha1};
use tokio::io::{AsyncRead, AsyncWriteExt as _, ReadBuf, ReadHalf, WriteHalf};
use tokio::sync::{Mutex, mpsc};
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use super::call::{self, Client, Reply};
use super::requests::{Reader, Source};
use super::routes::{self, Route};
use super::{headers, split, to_json};
use crate::call::context::Context;
use crate::limits::arrival::{self, REQUEST_ARRIVAL_MAX};
use crate::limits::connections::{Activity, Connection};
use crate::limits::delivery::Delivery;
use crate::limits::intake::Intake;
use crate::limits::memory::{Held, Memory};
use crate::limits::unread::Recipient;
use crate::status::Status;
use crate::transport::http::response::error;
use crate::transport::metadata::Metadata;

/// RFC 6455, section 1.3
const ACCEPT_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// The size of one read; each websocket has a buffer of this size.
const READ_BYTES: usize = 4096;

/// The memory of larger messages is counted.
const UNCOUNTED_BYTES_MAX: usize = 4 * READ_BYTES;

/// The header of a client's ping or pong.
const CONTROL_HEADER_BYTES: usize = 6;

/// The time for the last frames in each direction, after the call or the client has ended.
const LINGER: Duration = Duration::from_secs(1);

/// The time for a client to receive the end of a finite response, which may be large, and to close
/// the connection.
const RECEIPT_MAX: Duration = Duration::from_secs(10);

type Input = ReadHalf<TokioIo<Upgraded>>;
type Output = Mutex<WriteHalf<TokioIo<Upgraded>>>;

/// Whether a request asks for a websocket.
pub(super) fn is_requested(headers: &HeaderMap) -> bool {
    has_token(headers, header::UPGRADE, "websocket")
        && has_token(headers, header::CONNECTION, "upgrade")
}

/// Answers the handshake, and passes the call to the connection, which runs it after the response.
pub(super) fn accept(
    context: &Arc<Context>,
    connection: &Connection,
    route: Option<&'static Route>,
    head: &mut Parts,
) -> Response<Bytes> {
    if head.method != Method::GET {
        return failed_handshake(StatusCode::METHOD_NOT_ALLOWED);
    }
    let is_key = |key: &&HeaderValue| BASE64_STANDARD.decode(key).is_ok_and(|key| key.len() == 16);
    let (true, Some(key), Some(upgrade)) = (
        has_token(&head.headers, header::SEC_WEBSOCKET_VERSION, "13"),
        head.headers.get(header::SEC_WEBSOCKET_KEY).filter(is_key),
        head.extensions.remove::<OnUpgrade>(),
    ) else {
        return failed_handshake(StatusCode::BAD_REQUEST);
    };
    let mut metadata = headers::metadata(&head.headers);
    if let Some(token) = token(&head.headers) {
        metadata.insert(header::AUTHORIZATION, token);
    }
    let client = Client {
        origin: connection.origin.clone(),
        local: connection.local,
        activity: connection.activity.clone(),
        metadata: Metadata::of(&metadata, &context.shared.call_metrics.versions),
        timeout: None,
    };
    let session = serve(context.clone(), client, route, upgrade);
    *connection.after_upgrade.lock() = Some(Box::pin(session));

    let hash = Sha1::new().chain_update(key).chain_update(ACCEPT_SUFFIX);
    let mut response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::UPGRADE, "websocket")
        .header(header::CONNECTION, "Upgrade")
        .header(header::SEC_WEBSOCKET_ACCEPT, BASE64_STANDARD.encode(hash.finalize()));
    let protocol = head.headers.get(header::SEC_WEBSOCKET_PROTOCOL);
    if protocol.is_some_and(|protocol| protocol.as_bytes().starts_with(b"Bearer")) {
        response = response.header(header::SEC_WEBSOCKET_PROTOCOL, "Bearer");
    }
    response.body(Bytes::new()).expect("the headers are valid")
}

fn failed_handshake(status: StatusCode) -> Response<Bytes> {
    let mut response = error(status, status.canonical_reason().unwrap_or_default());
    let version = HeaderValue::from_static("13");
    response.headers_mut().insert(header::SEC_WEBSOCKET_VERSION, version);
    response
}

/// The items of all headers with this name.
fn items(headers: &HeaderMap, name: HeaderName, separator: char) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter();
    let texts = values.filter_map(|value| value.to_str().ok());
    texts.flat_map(move |text| text.split(separator).map(str::trim))
}

fn has_token(headers: &HeaderMap, name: HeaderName, token: &str) -> bool {
    items(headers, name, ',').any(|item| item.eq_ignore_ascii_case(token))
}

/// The token of a client that cannot set `Authorization`: the cookie `token`, or else the protocol
/// after `Bearer`.
fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    let cookie = items(headers, header::COOKIE, ';').find_map(|pair| pair.strip_prefix("token="));
    let protocols = items(headers, header::SEC_WEBSOCKET_PROTOCOL, ',');
    let protocol = || protocols.skip_while(|item| *item != "Bearer").nth(1);
    let token = cookie.map(|value| value.trim_matches('"')).or_else(protocol)?;
    HeaderValue::try_from(format!("Bearer {token}")).ok()
}

/// Runs the call until it ends or the client closes the websocket.
async fn serve(
    context: Arc<Context>,
    client: Client,
    route: Option<&'static Route>,
    upgrade: OnUpgrade,
) {
    let Ok(socket) = upgrade.await else {
        return;
    };
    let _in_use = client.activity.upgrade().as_deref().map(Activity::stream);
    let is_finite = route.is_some_and(|route| !route.method.is_endless());
    let connection = client.activity.upgrade().filter(|_| is_finite);
    let _delivery = connection.map(Delivery::on);
    let (mut input, output) = tokio::io::split(TokioIo::new(socket));
    let output = Mutex::new(output);
    let (queue, messages) = mpsc::channel(1);
    let receiving = async {
        let bytes_max = split::json_bytes_max(&context.config);
        let received = receive(
            &mut input,
            &output,
            &queue,
            bytes_max,
            &client.activity,
            &context.shared.intake,
        )
        .await;
        if let Err(status) = received {
            // The call ends with this error, unless its client reads nothing.
            let reported = async {
                let _ = queue.send(Err(status)).await;
                std::future::pending::<()>().await;
            };
            // A client that has disconnected must not get a lock meanwhile.
            tokio::select! {
                _ = timeout(LINGER, reported) => {}
                _ = discard(&mut input) => {}
            }
        }
    };
    tokio::select! {
        biased;
        () = receiving => {}
        _ = respond(&context, &client, route, Source::Messages(messages), &output) => {}
    }
    // Closing a socket with unread input would reset it, and the last frames might be lost.
    let closing = async {
        output.lock().await.shutdown().await?;
        discard(&mut input).await
    };
    let linger = if is_finite { RECEIPT_MAX } else { LINGER };
    let _ = timeout(linger, closing).await;
}

/// Drops the input until the client has closed the connection.
async fn discard(input: &mut Input) -> io::Result<u64> {
    tokio::io::copy(input, &mut tokio::io::sink()).await
}

async fn respond(
    context: &Arc<Context>,
    client: &Client,
    route: Option<&'static Route>,
    source: Source,
    output: &Output,
) -> io::Result<()> {
    let reply = match route {
        Some(route) => {
            let reader = Reader::new(source, route, &context.config);
            // Boxed, so that an open websocket does not keep the memory.
            Box::pin(call::run(context, client, route, reader)).await
        }
        None => Reply::Failed(routes::not_found()),
    };
    match reply {
        Reply::Stream(mut lines) => {
            while let Some(line) = lines.next().await {
                send_line(output, &line).await?;
            }
        }
        Reply::Message(json, _) => {
            let text = json.whole("", "", &client.activity, &context.shared.memory).await;
            send_line(output, &text).await?;
        }
        Reply::Failed(status) => send_line(output, to_json::error(&status).as_bytes()).await?,
        Reply::StreamFailed(status) => send_line(output, &to_json::error_line(&status)).await?,
    }
    send_close(output, CloseCode::Normal).await
}

/// Passes the client's messages to `queue` and answers its pings, until it closes the websocket.
async fn receive(
    input: &mut Input,
    output: &Output,
    queue: &mpsc::Sender<Result<Bytes, Status>>,
    bytes_max: usize,
    client: &Weak<Activity>,
    intake: &Intake,
) -> Result<(), Status> {
    let unfinished = AtomicUsize::new(0);
    let metered = Metered {
        input,
        unfinished: &unfinished,
        memory: &intake.memory,
        held: Held::default(),
        client,
        closable: None,
    };
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BYTES)
        .write_buffer_size(0)
        .max_frame_size(Some(bytes_max))
        .max_message_size(Some(bytes_max));
    let socket = tokio::io::join(metered, tokio::io::sink());
    let mut frames = WebSocketStream::from_raw_socket(socket, Role::Server, Some(config)).await;
    loop {
        // The time limit begins with the first byte of a message.
        let mut next = pin!(async { Ok(frames.next().await) });
        let begun = std::future::poll_fn(|cx| match next.as_mut().poll(cx) {
            Poll::Pending if unfinished.load(Ordering::Relaxed) > 0 => Poll::Ready(None),
            polled => polled.map(Some),
        });
        let message = match begun.await {
            Some(message) => message?,
            None => arrival::in_time(intake, next, REQUEST_ARRIVAL_MAX).await?,
        };
        let message = match message {
            Some(Ok(message)) => message,
            Some(Err(Error::Capacity(_))) => {
                return Err(split::too_large(bytes_max, &intake.limits));
            }
            Some(Err(Error::Io(error))) if error.kind() == io::ErrorKind::OutOfMemory => {
                return Err(Status::new(Code::ResourceExhausted, error.to_string()));
            }
            Some(Err(error)) => {
                let text = format!("quorate: reading the websocket failed: {error}");
                return Err(Status::new(Code::Canceled, text));
            }
            None => return Ok(()),
        };
        // A ping may arrive between the frames of a message.
        let left = if message.is_ping() || message.is_pong() {
            unfinished.load(Ordering::Relaxed).saturating_sub(CONTROL_HEADER_BYTES + message.len())
        } else {
            0
        };
        unfinished.store(left, Ordering::Relaxed);
        match message {
            // It is dropped if the call takes no more requests.
            Message::Text(_) | Message::Binary(_) => {
                drop(queue.send(Ok(message.into_data())).await)
            }
            Message::Ping(data) => drop(send(output, OpCode::Control(Control::Pong), &data).await),
            Message::Close(frame) => {
                let code = frame.map_or(CloseCode::Normal, |frame| frame.code);
                let _ = timeout(LINGER, send_close(output, code)).await;
                return Ok(());
            }
            Message::Pong(_) | Message::Frame(_) => tokio::task::consume_budget().await,
        }
    }
}

async fn send_line(output: &Output, line: &[u8]) -> io::Result<()> {
    send(output, OpCode::Data(Data::Text), line.trim_ascii_end()).await
}

async fn send_close(output: &Output, code: CloseCode) -> io::Result<()> {
    let code = u16::from(code).to_be_bytes();
    send(output, OpCode::Control(Control::Close), &code).await
}

async fn send(output: &Output, opcode: OpCode, payload: &[u8]) -> io::Result<()> {
    let header = FrameHeader { opcode, ..FrameHeader::default() };
    let mut formatted = Vec::new();
    header.format(payload.len() as u64, &mut formatted).map_err(io::Error::other)?;
    // One write for both, and so one TLS record.
    let mut frame = bytes::Buf::chain(&formatted[..], payload);
    let mut output = output.lock().await;
    output.write_all_buf(&mut frame).await?;
    output.flush().await
}

/// Counts the memory of tungstenite's read buffer, which keeps the size of the largest message.
struct Metered<'a> {
    input: &'a mut Input,
    /// Bytes that were read since the end of the last message.
    unfinished: &'a AtomicUsize,
    memory: &'a Arc<Memory>,
    held: Held,
    client: &'a Weak<Activity>,
    /// Like an unread response, this lets the connection be closed when others need its memory.
    closable: Option<Bytes>,
}

impl AsyncRead for Metered<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unfinished.load(Ordering::Relaxed) > UNCOUNTED_BYTES_MAX {
            ready!(self.held.poll_room(cx));
        } else {
            self.held.end_arrival();
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut *self.input).poll_read(cx, buffer))?;
        let read = buffer.filled().len() - before;
        let unfinished = self.unfinished.fetch_add(read, Ordering::Relaxed) + read;
        if unfinished > UNCOUNTED_BYTES_MAX {
            let memory = self.memory;
            let grown = self.held.grow_to(memory, unfinished);
            grown.map_err(|status| io::Error::new(io::ErrorKind::OutOfMemory, status.message))?;
            let client = Recipient::from(self.client);
            self.closable.get_or_insert_with(|| memory.unread.until_received(Bytes::new(), client));
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cookie_precedes_the_protocol() {
        let mut headers = HeaderMap::new();
        let mut add = |name, value| {
            headers.append(name, HeaderValue::from_static(value));
            token(&headers)
        };
        assert_eq!(add(header::COOKIE, "my_token=a.1"), None);
        assert_eq!(add(header::SEC_WEBSOCKET_PROTOCOL, "Bearer, b.2").unwrap(), "Bearer b.2");
        assert_eq!(add(header::COOKIE, "x=y; token=c.3").unwrap(), "Bearer c.3");
    }
}
