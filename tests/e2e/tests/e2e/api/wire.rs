//! A gRPC and HTTP/1 client that shows the bytes on the wire, including what client libraries hide.

use std::convert::Infallible;
use std::io::{Read as _, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use http::{HeaderMap, Request};
use http_body::Frame;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::sync::mpsc;

/// Time limit for an expected frame, on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The response headers that are compared.
const COMPARED: &[&str] = &[
    "content-type",
    "grpc-encoding",
    "grpc-status",
    "grpc-message",
    "grpc-status-details-bin",
    "date",
];

/// A request body, sent in the given chunks.
pub(crate) struct Chunks(mpsc::UnboundedReceiver<Bytes>);

impl http_body::Body for Chunks {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(cx).map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk))))
    }
}

/// One step of a call.
#[derive(Debug, Clone)]
pub(crate) enum Step {
    /// Send these bytes of the request body, including the message prefix.
    Send(Bytes),
    /// Wait for this number of messages.
    Expect(usize),
    /// End the request body.
    Close,
}

/// A response. Two responses are equal if a client cannot distinguish them.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Response {
    pub http_status: u16,
    pub headers: Vec<String>,
    /// Flag and payload of each message, decompressed.
    pub messages: Vec<(u8, Bytes)>,
    /// `None` if the stream was still open after the last step.
    pub trailers: Option<Vec<String>>,
}

/// An HTTP/2 connection with prior knowledge.
#[derive(Clone)]
pub(crate) struct Wire {
    sender: SendRequest<Chunks>,
    endpoint: String,
}

impl Wire {
    pub(crate) async fn connect(endpoint: &str) -> Self {
        let socket = tokio::net::TcpStream::connect(endpoint).await.expect("the member listens");
        socket.set_nodelay(true).expect("the socket is open");
        let (sender, connection) = handshake(TokioExecutor::new(), TokioIo::new(socket))
            .await
            .expect("the HTTP/2 handshake succeeds");
        tokio::spawn(connection);
        Self { sender, endpoint: endpoint.to_owned() }
    }

    /// Carries out the steps. Returns when the stream ends, or when nothing has arrived for
    /// `silence` after the last step.
    pub(crate) async fn call(
        &self,
        path: &str,
        headers: &[(&str, &[u8])],
        steps: &[Step],
        silence: Duration,
    ) -> Response {
        let (chunks, body) = mpsc::unbounded_channel();
        let mut request =
            Request::post(format!("http://{}{path}", self.endpoint)).header("te", "trailers");
        if !headers.iter().any(|(name, _)| *name == "content-type") {
            request = request.header("content-type", "application/grpc");
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Chunks(body)).expect("the request is valid");
        let pending = self.sender.clone().send_request(request);
        let mut pending = Some(tokio::spawn(pending));
        let mut body: Option<Incoming> = None;
        let mut chunks = Some(chunks);
        // A script that ends with `Close` waits for the end of the stream.
        let ends = matches!(steps.last(), Some(Step::Close));
        let mut steps = steps.iter();
        let mut expected = 0;
        let mut done = false;
        let mut response = Response::default();
        let mut buffer = BytesMut::new();
        loop {
            while !done && response.messages.len() >= expected {
                match steps.next() {
                    Some(Step::Send(bytes)) => {
                        // If the call has already ended, this is detected below.
                        let _ = chunks.as_ref().map(|chunks| chunks.send(bytes.clone()));
                    }
                    Some(Step::Expect(count)) => expected += count,
                    Some(Step::Close) => chunks = None,
                    None => done = true,
                }
            }
            let idle = done && response.messages.len() >= expected && !ends;
            let timeout = tokio::time::sleep(if idle { silence } else { TIMEOUT });
            let Some(reading) = &mut body else {
                tokio::select! {
                    started = pending.as_mut().expect("no response yet") => match started {
                        Ok(Ok(started)) => {
                            response.http_status = started.status().as_u16();
                            response.headers = compared(started.headers());
                            body = Some(started.into_body());
                        }
                        other => {
                            response.headers = vec![format!("failed: {other:?}")];
                            return response;
                        }
                    },
                    () = timeout => {
                        if !idle {
                            response.headers = vec!["no response".to_owned()];
                        }
                        return response;
                    }
                }
                continue;
            };
            tokio::select! {
                frame = reading.frame() => match frame {
                    Some(Ok(frame)) => match frame.into_data() {
                        Ok(data) => {
                            buffer.extend_from_slice(&data);
                            take_messages(&mut buffer, &mut response.messages);
                        }
                        Err(frame) => {
                            response.trailers = frame.trailers_ref().map(compared);
                        }
                    },
                    Some(Err(error)) => {
                        response.trailers = Some(vec![format!("failed: {error:?}")]);
                        return response;
                    }
                    None => {
                        response.trailers.get_or_insert_default();
                        return response;
                    }
                },
                () = timeout => {
                    if !idle {
                        response.headers.push("no further message".to_owned());
                    }
                    return response;
                }
            }
        }
    }
}

fn compared(headers: &HeaderMap) -> Vec<String> {
    let mut compared: Vec<String> = headers
        .iter()
        .filter(|(name, _)| COMPARED.contains(&name.as_str()))
        .map(|(name, value)| format!("{name}: {}", String::from_utf8_lossy(value.as_bytes())))
        .collect();
    compared.sort();
    compared
}

fn take_messages(buffer: &mut BytesMut, messages: &mut Vec<(u8, Bytes)>) {
    while buffer.len() >= 5 {
        let length = (&buffer[1..5]).get_u32() as usize;
        if buffer.len() < 5 + length {
            return;
        }
        let flag = buffer[0];
        buffer.advance(5);
        let mut payload = buffer.split_to(length).freeze();
        if flag == 1 {
            let mut plain = Vec::new();
            flate2::read::GzDecoder::new(payload.as_ref())
                .read_to_end(&mut plain)
                .expect("the payload is valid gzip");
            payload = plain.into();
        }
        messages.push((flag, payload));
    }
}

/// A gRPC message with its prefix.
pub(crate) fn framed(message: &impl prost::Message) -> Bytes {
    framed_bytes(0, &message.encode_to_vec())
}

/// A payload with any flag.
pub(crate) fn framed_bytes(flag: u8, payload: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(5 + payload.len());
    out.put_u8(flag);
    out.put_u32(payload.len() as u32);
    out.put_slice(payload);
    out.freeze()
}

/// Sends one HTTP/1.1 request. Returns the status line, the sorted headers and the body.
pub(crate) fn http1(endpoint: &str, method: &str, target: &str) -> String {
    http1_with(endpoint, method, target, &format!("Host: {endpoint}"), &[])
}

/// As [`http1`], with these header lines and a body.
pub(crate) fn http1_with(
    endpoint: &str,
    method: &str,
    target: &str,
    headers: &str,
    body: &[u8],
) -> String {
    let mut socket = std::net::TcpStream::connect(endpoint).expect("the member listens");
    socket.set_read_timeout(Some(TIMEOUT)).expect("the timeout is valid");
    write!(
        socket,
        "{method} {target} HTTP/1.1\r\n{headers}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    )
    .expect("the request is sent");
    socket.write_all(body).expect("the body is sent");
    let mut bytes = Vec::new();
    let _ = socket.read_to_end(&mut bytes);
    let split = bytes.windows(4).position(|window| window == b"\r\n\r\n");
    let (head, body) = bytes.split_at(split.map_or(bytes.len(), |at| at + 4));
    let head = String::from_utf8_lossy(head).into_owned();
    let body = if head.to_lowercase().contains("transfer-encoding: chunked") {
        without_chunks(body)
    } else {
        body.to_vec()
    };
    let body = String::from_utf8_lossy(&body).into_owned();
    let mut lines = head.lines();
    let status = lines.next().unwrap_or_default().to_owned();
    let mut headers: Vec<String> = lines
        .filter_map(|line| line.split_once(": "))
        .map(|(name, value)| format!("{}: {value}", name.to_lowercase()))
        .filter(|line| !line.starts_with("date: ") && !line.starts_with("connection: "))
        .collect();
    headers.sort();
    format!("{status}\n{}\n\n{body}", headers.join("\n"))
}

/// Decodes a chunked body.
fn without_chunks(mut body: &[u8]) -> Vec<u8> {
    let mut whole = Vec::new();
    while let Some(end) = body.windows(2).position(|window| window == b"\r\n") {
        let length = std::str::from_utf8(&body[..end]).expect("hexadecimal digits");
        let length = usize::from_str_radix(length, 16).expect("a chunk begins with its length");
        if length == 0 {
            break;
        }
        whole.extend_from_slice(&body[end + 2..end + 2 + length]);
        body = &body[end + 2 + length + 2..];
    }
    whole
}
