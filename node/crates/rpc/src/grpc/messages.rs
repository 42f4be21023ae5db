//! Reads the messages of a request: framing, decompression, decoding, and the limits on their size
//! and on the time that they take to arrive.

use std::time::Duration;

use api::Code;
use bytes::{Buf as _, Bytes, BytesMut};
use http::HeaderValue;
use http_body::Body as _;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use prost::Message;

use super::response::PREFIX_BYTES;
use crate::arrival::{self, REFUSED_READ, REQUEST_ARRIVAL_MAX};
use crate::memory::{self, Held};
use crate::stats::Counters;
use crate::status::Status;
use crate::stream::Requests;

/// A message that is still arriving gets memory for what it has, and at least this much more.
const RECEIVE_STEP_BYTES: usize = 64 * 1024;

/// Reads the messages of a request body.
pub(crate) struct Messages {
    body: Incoming,
    buffer: BytesMut,
    gzip: bool,
    message_bytes_max: usize,
    /// [`REQUEST_ARRIVAL_MAX`], shorter in tests.
    arrival_max: Duration,
    /// The memory of `buffer`.
    held: Held,
    stats: Option<&'static Counters>,
}

impl Messages {
    /// `encoding` is the request's `grpc-encoding`.
    pub(crate) fn new(
        body: Incoming,
        encoding: Option<&HeaderValue>,
        message_bytes_max: usize,
    ) -> Result<Self, Status> {
        let gzip = match encoding.map(HeaderValue::as_bytes) {
            None | Some(b"identity" | b"") => false,
            Some(b"gzip") => true,
            Some(other) => {
                return Err(Status::new(
                    Code::Unimplemented,
                    format!(
                        "grpc: Decompressor is not installed for grpc-encoding {:?}",
                        String::from_utf8_lossy(other)
                    ),
                ));
            }
        };
        Ok(Self {
            body,
            buffer: BytesMut::new(),
            gzip,
            message_bytes_max,
            arrival_max: REQUEST_ARRIVAL_MAX,
            held: Held::default(),
            stats: None,
        })
    }

    /// Counts the messages of this method.
    pub(crate) fn count_for(&mut self, stats: &'static Counters) {
        self.stats = Some(stats);
    }

    async fn next_payload(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(payload) = self.take_buffered()? {
                return Ok(Some(payload));
            }
            match self.body.frame().await {
                Some(Ok(frame)) => {
                    let Ok(data) = frame.into_data() else {
                        continue;
                    };
                    // Usually a frame contains exactly one message, which then needs no copy.
                    if self.buffer.is_empty()
                        && let Some(payload) = self.whole(&data)?
                    {
                        return Ok(Some(payload));
                    }
                    self.buffer.extend_from_slice(&data);
                    if self.buffer.len() > memory::SMALL_BYTES_MAX {
                        self.held.grow_to(self.buffer.len())?;
                    }
                }
                Some(Err(error)) => {
                    return Err(Status::new(
                        Code::Canceled,
                        format!("context canceled: {error}"),
                    ));
                }
                None if self.buffer.is_empty() => return Ok(None),
                // The texts of grpc-go for an end within the prefix and within the message.
                None if self.buffer.len() < PREFIX_BYTES => {
                    return Err(Status::new(Code::Unknown, "EOF"));
                }
                None => return Err(Status::new(Code::Unknown, "unexpected EOF")),
            }
        }
    }

    /// Reads the message of a request that has only one, and also returns its bytes. `check` may reject
    /// it before it is decoded; `explain` may return a better error if it cannot be decoded.
    ///
    /// If the request is rejected before its end, the rest is read and dropped. Otherwise `h2`
    /// would answer each further frame with a reset, and close the connection after too many of
    /// them (`RESET_AFTER_CLOSE_MAX` in the module `serve`).
    pub(crate) async fn only<M: Message + Default>(
        mut self,
        check: impl FnOnce(&Bytes) -> Result<(), Status>,
        explain: fn(&Bytes) -> Option<Status>,
    ) -> Result<(M, Bytes), Status> {
        let arrival_max = self.arrival_max;
        let payload = {
            let reading = std::pin::pin!(self.read_only());
            arrival::in_time(reading, arrival_max).await
        };
        let payload = match payload {
            Err(status) if !self.body.is_end_stream() => {
                (self.buffer, self.held) = (BytesMut::new(), Held::default());
                tokio::spawn(self.read_rest());
                return Err(status);
            }
            payload => payload?,
        };
        check(&payload)?;
        let message = self
            .decode(payload.clone())
            .map_err(|status| explain(&payload).unwrap_or(status))?;
        Ok((message, payload))
    }

    /// Reads at most the size of the largest request, for at most [`REFUSED_READ`].
    async fn read_rest(mut self) {
        let mut bytes = 0;
        let rest = async {
            while let Some(Ok(frame)) = self.body.frame().await {
                bytes += frame.data_ref().map_or(0, Bytes::len);
                if bytes > self.message_bytes_max {
                    return;
                }
            }
        };
        let _ = tokio::time::timeout(REFUSED_READ, rest).await;
    }

    /// Reads the request to its end. It stays encoded meanwhile, because only these bytes are counted.
    async fn read_only(&mut self) -> Result<Bytes, Status> {
        let Some(payload) = self.next_payload().await? else {
            return Err(Status::new(Code::Unknown, "EOF"));
        };
        // Further messages are ignored, as by grpc-go.
        while !self.body.is_end_stream() {
            match self.body.frame().await {
                Some(Ok(_)) => {}
                Some(Err(error)) => {
                    return Err(Status::new(
                        Code::Canceled,
                        format!("context canceled: {error}"),
                    ));
                }
                None => break,
            }
        }
        Ok(payload)
    }

    /// The payload of `data` if it is exactly one message.
    fn whole(&self, data: &Bytes) -> Result<Option<Bytes>, Status> {
        if data.len() < PREFIX_BYTES {
            return Ok(None);
        }
        let length = self.checked_length(&data[..PREFIX_BYTES])?;
        if data.len() != PREFIX_BYTES + length {
            return Ok(None);
        }
        self.payload(data[0], data.slice(PREFIX_BYTES..)).map(Some)
    }

    fn take_buffered(&mut self) -> Result<Option<Bytes>, Status> {
        if self.buffer.len() < PREFIX_BYTES {
            return Ok(None);
        }
        let length = self.checked_length(&self.buffer[..PREFIX_BYTES])?;
        let missing = (PREFIX_BYTES + length).saturating_sub(self.buffer.len());
        if missing > 0 {
            // Not everything at once, because a client may announce more than it sends.
            let step = self.buffer.len().max(RECEIVE_STEP_BYTES);
            self.buffer.reserve(missing.min(step));
            return Ok(None);
        }
        let compressed = self.buffer[0];
        self.buffer.advance(PREFIX_BYTES);
        let payload = self.buffer.split_to(length).freeze();
        self.held = Held::default();
        self.payload(compressed, payload).map(Some)
    }

    fn checked_length(&self, mut prefix: &[u8]) -> Result<usize, Status> {
        prefix.advance(1);
        let length = prefix.get_u32() as usize;
        if length > self.message_bytes_max {
            return Err(Status::too_large(length, self.message_bytes_max));
        }
        Ok(length)
    }

    fn payload(&self, compressed: u8, payload: Bytes) -> Result<Bytes, Status> {
        let payload = match (compressed, self.gzip) {
            (0, _) => payload,
            (1, true) => self.gunzip(&payload)?,
            (1, false) => {
                return Err(Status::new(
                    Code::Internal,
                    "grpc: compressed flag set with identity or empty encoding",
                ));
            }
            (other, _) => {
                return Err(Status::new(
                    Code::Internal,
                    format!("grpc: received unexpected payload format {other}"),
                ));
            }
        };
        if let Some(stats) = self.stats {
            stats.receive(payload.len());
        }
        if payload.len() <= memory::SMALL_BYTES_MAX {
            return Ok(payload);
        }
        // The request takes memory until its handler has ended.
        let mut held = Held::default();
        held.grow_to(payload.len())?;
        Ok(held.attach_to(payload))
    }

    fn decode<M: Message + Default>(&self, payload: Bytes) -> Result<M, Status> {
        M::decode(payload).map_err(|error| {
            tracing::debug!(%error, "a request could not be decoded");
            match self.stats {
                Some(stats) if !stats.is_unary() => Status::undecodable_in_stream(),
                _ => Status::undecodable(),
            }
        })
    }

    fn gunzip(&self, payload: &[u8]) -> Result<Bytes, Status> {
        use std::io::Read as _;
        let mut out = Vec::new();
        // One byte more than the limit shows that the message is too large.
        let limit = self.message_bytes_max as u64 + 1;
        flate2::read::GzDecoder::new(payload)
            .take(limit)
            .read_to_end(&mut out)
            .map_err(|error| {
                // Go's texts where they are known.
                let text = match error.kind() {
                    std::io::ErrorKind::UnexpectedEof => "unexpected EOF".to_owned(),
                    std::io::ErrorKind::InvalidInput => "gzip: invalid header".to_owned(),
                    _ => error.to_string(),
                };
                let text = format!("grpc: failed to decompress the message: {text}");
                Status::new(Code::Internal, text)
            })?;
        if out.len() > self.message_bytes_max {
            return Err(Status::new(
                Code::ResourceExhausted,
                format!(
                    "grpc: received message after decompression larger than max {}",
                    self.message_bytes_max
                ),
            ));
        }
        Ok(out.into())
    }
}

impl Requests for Messages {
    async fn next<Q: Message + Default>(&mut self) -> Result<Option<Q>, Status> {
        match self.next_payload().await? {
            Some(payload) => self.decode(payload).map(Some),
            None => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::response::{GRPC_MESSAGE, GRPC_STATUS, error_response};
    use super::*;

    #[test]
    fn a_unary_request_must_arrive_in_time() {
        const ARRIVAL: Duration = Duration::from_millis(20);
        let (client, server) = tokio::io::duplex(1 << 16);
        let serve = async {
            let service = hyper::service::service_fn(|request: http::Request<Incoming>| async {
                let mut messages = Messages::new(request.into_body(), None, 1000)
                    .map_err(|status| status.message)?;
                messages.arrival_max = ARRIVAL;
                let received = messages
                    .only::<api::etcdserverpb::PutRequest>(|_| Ok(()), |_| None)
                    .await;
                let status = received.expect_err("the request does not end");
                Ok::<_, String>(error_response(&status))
            });
            let executor = hyper_util::rt::TokioExecutor::new();
            let io = hyper_util::rt::TokioIo::new(server);
            hyper::server::conn::http2::Builder::new(executor)
                .serve_connection(io, service)
                .await
        };
        let call = async {
            let (mut sender, connection) = h2::client::handshake(client).await.expect("HTTP/2");
            tokio::spawn(connection);
            let request = http::Request::post("http://x/")
                .body(())
                .expect("a request");
            let (response, mut body) = sender.send_request(request, false).expect("a stream");
            body.send_data(Bytes::from_static(&[0, 0, 0, 0, 9, 1]), false)
                .expect("a part of the message");
            response.await.expect("a response")
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        let response = runtime.block_on(async {
            tokio::select! {
                response = call => response,
                ended = serve => panic!("the connection ended: {ended:?}"),
            }
        });
        let code = Code::DeadlineExceeded as i32;
        assert_eq!(response.headers()[GRPC_STATUS], code.to_string());
        let text = response.headers()[GRPC_MESSAGE].to_str().expect("a text");
        assert_eq!(text, "quorate: the request did not arrive within 20ms");
    }
}
