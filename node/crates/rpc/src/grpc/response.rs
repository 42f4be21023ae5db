//! The responses of gRPC: length-prefixed messages, the status in trailers, gzip.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use api::Code;
use bytes::{BufMut as _, Bytes, BytesMut};
use futures::stream::{BoxStream, StreamExt as _};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use http_body::Frame;
use prost::Message;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::Sleep;

use crate::connections::Activity;
use crate::memory::{self, Held};
use crate::status::Status;
use crate::stream::{Outgoing, Responses};
use crate::unread::{self, Recipient};
use crate::{metadata, stats};

/// Bytes before each message.
pub(crate) const PREFIX_BYTES: usize = 5;

/// Larger messages are encoded on another thread, so that other clients and health checks do not
/// wait. Encoding a message of this size takes less than a millisecond.
const ENCODE_INLINE_BYTES_MAX: usize = 1 << 20;

/// Larger messages are compressed on another thread. Compressing a message of this size takes about
/// a millisecond.
const COMPRESS_INLINE_BYTES_MAX: usize = 32 * 1024;

const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
pub(super) const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
pub(super) const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const REASON: HeaderName = HeaderName::from_static("quorate-reason");
const GRPC_CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");

fn write_status(status: &Status, headers: &mut HeaderMap) {
    headers.insert(GRPC_STATUS, HeaderValue::from(status.code as i32));
    if !status.message.is_empty() {
        let text = percent_encode(&status.message);
        headers.insert(
            GRPC_MESSAGE,
            HeaderValue::from_str(&text).expect("percent-encoded text is printable ASCII"),
        );
    }
    if let Some(reason) = &status.reason {
        headers.insert(REASON, metadata::printable(reason));
    }
}

/// gRPC's percent-encoding: the characters from space to `~` except `%` are kept.
fn percent_encode(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if (0x20..=0x7e).contains(&byte) && byte != b'%' {
            out.push(byte as char);
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}

/// The response bodies of the client port.
pub(crate) enum ReplyBody {
    /// A gRPC message and its trailers.
    Unary {
        /// Prefix and message.
        data: Option<Bytes>,
        /// `grpc-status`
        trailers: Option<HeaderMap>,
    },
    /// Plain HTTP.
    Full(Option<Bytes>),
    /// Plain HTTP of unknown length.
    Pieces(BoxStream<'static, Bytes>),
    /// A stream of gRPC messages, then the status.
    Stream {
        /// The first message, see [`begin_stream`].
        first: Option<Outgoing>,
        receiver: mpsc::Receiver<Outgoing>,
        /// Counts the messages and the end of the call.
        call: Option<stats::Call>,
        /// The client sent gzip.
        gzip: bool,
        /// The next message, while another thread compresses it.
        compressing: Option<JoinHandle<Bytes>>,
        /// See [`ReplyBody::belongs_to`].
        mark: Option<Arc<()>>,
        recipient: Recipient,
        /// From `grpc-timeout`.
        deadline: Option<Pin<Box<Sleep>>>,
    },
}

impl ReplyBody {
    /// Marks the connection as used until the client has received a stream or a large response.
    pub(crate) fn belongs_to(&mut self, connection: &Arc<Activity>) {
        match self {
            Self::Stream {
                mark, recipient, ..
            } => {
                *mark = Some(connection.stream());
                recipient.set(connection);
            }
            Self::Unary {
                data: Some(data), ..
            } if data.len() > memory::SMALL_BYTES_MAX => {
                *data = unread::until_received(std::mem::take(data), Recipient::of(connection));
            }
            _ => {}
        }
    }
}

impl From<Bytes> for ReplyBody {
    fn from(body: Bytes) -> Self {
        Self::Full(Some(body))
    }
}

impl http_body::Body for ReplyBody {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match &mut *self {
            Self::Unary { data, trailers } => Poll::Ready(match data.take() {
                Some(data) => Some(Ok(Frame::data(data))),
                None => trailers
                    .take()
                    .map(|trailers| Ok(Frame::trailers(trailers))),
            }),
            Self::Full(data) => Poll::Ready(data.take().map(|data| Ok(Frame::data(data)))),
            Self::Pieces(pieces) => pieces
                .poll_next_unpin(cx)
                .map(|piece| piece.map(|piece| Ok(Frame::data(piece)))),
            Self::Stream {
                first,
                receiver,
                call,
                gzip,
                compressing,
                deadline,
                ..
            } => {
                let late = deadline
                    .as_mut()
                    .is_some_and(|deadline| deadline.as_mut().poll(cx).is_ready());
                let next = if late {
                    Some(Outgoing::End(Err(
                        api::Error::ContextDeadlineExceeded.into()
                    )))
                } else if let Some(task) = compressing {
                    match Pin::new(task).poll(cx) {
                        Poll::Pending => return Poll::Pending,
                        Poll::Ready(Ok(data)) => {
                            *compressing = None;
                            return Poll::Ready(Some(Ok(Frame::data(data))));
                        }
                        // The runtime is stopping.
                        Poll::Ready(Err(_)) => None,
                    }
                } else if first.is_some() {
                    first.take()
                } else {
                    match receiver.poll_recv(cx) {
                        Poll::Pending => return Poll::Pending,
                        Poll::Ready(next) => next,
                    }
                };
                let result = match next {
                    Some(Outgoing::Message(data)) => {
                        if let Some(call) = call {
                            call.send(data.len() - PREFIX_BYTES);
                        }
                        if *gzip && data.len() > COMPRESS_INLINE_BYTES_MAX {
                            *compressing = Some(spawn_blocking(move || compressed(&data)));
                            return self.poll_frame(cx);
                        }
                        let data = if *gzip { compressed(&data) } else { data };
                        return Poll::Ready(Some(Ok(Frame::data(data))));
                    }
                    Some(Outgoing::End(result)) => result,
                    // The handler ended without a status: the member is stopping.
                    None => Err(api::Error::Stopped.into()),
                };
                if let Some(call) = call {
                    let code = result.as_ref().err().map_or(Code::OK, |status| status.code);
                    call.end(code);
                }
                *self = Self::Full(None);
                Poll::Ready(Some(Ok(Frame::trailers(trailers(result)))))
            }
        }
    }

    fn size_hint(&self) -> http_body::SizeHint {
        match self {
            // Only plain HTTP has a content length, as in etcd.
            Self::Full(Some(data)) => http_body::SizeHint::with_exact(data.len() as u64),
            _ => http_body::SizeHint::default(),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Unary { data, trailers } => data.is_none() && trailers.is_none(),
            Self::Full(data) => data.is_none(),
            Self::Pieces(_) | Self::Stream { .. } => false,
        }
    }
}

fn trailers(result: Result<(), Status>) -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(2);
    match result {
        Ok(()) => {
            trailers.insert(GRPC_STATUS, HeaderValue::from_static("0"));
        }
        Err(status) => write_status(&status, &mut trailers),
    }
    trailers
}

/// Encodes a message of this length with its prefix.
pub(crate) fn encode<R: Message>(message: &R, length: usize, held: Held) -> Bytes {
    let mut buffer = BytesMut::with_capacity(PREFIX_BYTES + length);
    buffer.put_u8(0);
    buffer.put_u32(length as u32);
    message
        .encode(&mut buffer)
        .expect("the buffer has the message's length");
    held.attach_to(buffer.freeze())
}

/// The response of a streaming call.
pub(super) fn stream_response(responses: Responses) -> Response<ReplyBody> {
    with_grpc_headers(ReplyBody::Stream {
        first: None,
        receiver: responses.receiver,
        call: None,
        gzip: false,
        compressing: None,
        mark: None,
        recipient: responses.recipient,
        deadline: None,
    })
}

/// The response of a unary call whose handler has succeeded.
pub(super) async fn unary_response(
    message: impl Message + 'static,
    is_write: bool,
) -> Response<ReplyBody> {
    match encode_response(message).await {
        Ok(data) => with_grpc_headers(ReplyBody::Unary {
            data: Some(data),
            trailers: Some(trailers(Ok(()))),
        }),
        Err(status) if is_write => error_response(&status.after_write()),
        Err(status) => error_response(&status),
    }
}

/// Encodes the message of a unary response with its prefix, and counts its memory.
pub(crate) async fn encode_response(message: impl Message + 'static) -> Result<Bytes, Status> {
    let length = message.encoded_len();
    if length <= memory::SMALL_BYTES_MAX {
        return Ok(encode(&message, length, Held::default()));
    }
    let held = Held::response(length)?;
    if length <= ENCODE_INLINE_BYTES_MAX {
        return Ok(encode(&message, length, held));
    }
    spawn_blocking(move || encode(&message, length, held))
        .await
        .map_err(|_| api::Error::Stopped.into())
}

/// A response without messages, with the status in its headers.
pub(crate) fn error_response(status: &Status) -> Response<ReplyBody> {
    let mut response = with_grpc_headers(ReplyBody::Full(None));
    write_status(status, response.headers_mut());
    response
}

/// Compresses the messages of a response with gzip.
pub(crate) async fn compress(response: &mut Response<ReplyBody>) {
    match response.body_mut() {
        ReplyBody::Unary {
            data: Some(data), ..
        } if data.len() > COMPRESS_INLINE_BYTES_MAX => {
            let message = data.clone();
            match spawn_blocking(move || compressed(&message)).await {
                Ok(compressed) => *data = compressed,
                Err(_) => return, // the runtime is stopping
            }
        }
        ReplyBody::Unary {
            data: Some(data), ..
        } => *data = compressed(data),
        ReplyBody::Stream { gzip, .. } => *gzip = true,
        _ => return,
    }
    let encoding = HeaderValue::from_static("gzip");
    response.headers_mut().insert(GRPC_ENCODING, encoding);
}

/// The message compressed with gzip; an empty message is not compressed, as in grpc-go.
fn compressed(message: &Bytes) -> Bytes {
    use std::io::Write as _;
    if message.len() <= PREFIX_BYTES {
        return message.clone();
    }
    let mut out = vec![0; PREFIX_BYTES];
    let mut encoder = flate2::write::GzEncoder::new(&mut out, flate2::Compression::default());
    let written = encoder
        .write_all(&message[PREFIX_BYTES..])
        .and_then(|()| encoder.try_finish());
    drop(encoder);
    if written.is_err() {
        return message.clone();
    }
    let length = (out.len() - PREFIX_BYTES) as u32;
    out[0] = 1;
    out[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    // The message itself was admitted, and is dropped now.
    Held::without_limit(out.len()).attach_to(out.into())
}

/// The code of a unary response.
pub(crate) fn code(response: &Response<ReplyBody>) -> Code {
    let status = response.headers().get(GRPC_STATUS);
    let number = status
        .and_then(|status| status.to_str().ok())
        .and_then(|text| text.parse().ok());
    number.map_or(Code::OK, Code::from_number)
}

/// The message of a unary response, without its prefix.
pub(crate) fn message(response: &Response<ReplyBody>) -> Option<&[u8]> {
    match response.body() {
        ReplyBody::Unary {
            data: Some(data), ..
        } => data.get(PREFIX_BYTES..),
        _ => None,
    }
}

/// Waits for the first message of a stream before the headers are sent. As in grpc-go, a call that
/// fails before its first message has its status in the headers.
pub(crate) async fn begin_stream(
    mut response: Response<ReplyBody>,
) -> Result<Response<ReplyBody>, Status> {
    if let ReplyBody::Stream {
        first, receiver, ..
    } = response.body_mut()
    {
        match receiver.recv().await {
            Some(Outgoing::End(Err(status))) => return Err(status),
            other => *first = other,
        }
    }
    Ok(response)
}

fn with_grpc_headers(body: ReplyBody) -> Response<ReplyBody> {
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::OK;
    response
        .headers_mut()
        .insert(http::header::CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_percent_encoded_as_grpc_says() {
        assert_eq!(
            percent_encode("etcdserver: key is not provided"),
            "etcdserver: key is not provided"
        );
        assert_eq!(percent_encode("50% of ü\n"), "50%25 of %C3%BC%0A");
    }
}
