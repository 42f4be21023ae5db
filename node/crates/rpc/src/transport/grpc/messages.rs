//! Reads the messages of a request: framing, decompression, decoding, and the limits on their size
//! and on the time that they take to arrive.

use std::ops::ControlFlow;

use api::Code;
use bytes::{Buf as _, Bytes, BytesMut};
use prost::Message;

use super::gunzip::gunzip;
use super::headers::Encoding;
use super::response::PREFIX_BYTES;
use crate::call::stream::Requests;
use crate::config::Config;
use crate::limits::arrival::{self, REQUEST_ARRIVAL_MAX};
use crate::limits::intake::{Intake, RequestStream};
use crate::limits::memory::{self, Held};
use crate::method::Method;
use crate::status::Status;
use crate::transport::link::Inbound;

/// A message that is still arriving gets memory for what it has, and at least this much more.
const RECEIVE_STEP_BYTES: usize = 64 * 1024;

/// Reads the messages of a request body.
pub(crate) struct Messages {
    body: Inbound,
    buffer: BytesMut,
    gzip: bool,
    message_bytes_max: usize,
    /// The memory of `buffer`.
    held: Held,
    method: Option<&'static Method>,
}

impl Messages {
    /// The messages count for `method`, if that is known.
    pub(super) fn new(
        body: Inbound,
        encoding: &Encoding,
        config: &Config,
        method: Option<&'static Method>,
    ) -> Result<Self, Status> {
        if let Encoding::Unknown(name) = encoding {
            let text = format!("grpc: Decompressor is not installed for grpc-encoding {name:?}");
            return Err(Status::new(Code::Unimplemented, text));
        }
        Ok(Self {
            body,
            buffer: BytesMut::new(),
            gzip: *encoding == Encoding::Gzip,
            message_bytes_max: config.message_bytes_max(),
            held: Held::default(),
            method,
        })
    }

    /// Reads the request of a method that has only one. As in grpc-go, a unary call begins after its
    /// first message and ignores further ones, while a stream of responses needs the end of the
    /// request. The message stays encoded meanwhile, because only these bytes are counted.
    pub(super) async fn only(&mut self, intake: &Intake) -> Result<Bytes, Status> {
        let reading = std::pin::pin!(async {
            let payload = self.next_payload(intake).await?;
            if self.is_unary() {
                return payload.ok_or_else(|| Status::new(Code::Unknown, "EOF"));
            }
            let payload = payload.ok_or_else(|| wrong_count("no request message from"))?;
            match self.next_payload(intake).await? {
                None => Ok(payload),
                Some(_) => Err(wrong_count("multiple request messages for")),
            }
        });
        arrival::in_time(intake, reading, REQUEST_ARRIVAL_MAX).await
    }

    fn is_unary(&self) -> bool {
        self.method.is_none_or(Method::is_unary)
    }

    /// A stream may pause between its messages, but not within one that holds memory.
    async fn next_in_time(&mut self, intake: &Intake) -> Result<Option<Bytes>, Status> {
        while self.held.bytes() == 0 {
            if let ControlFlow::Break(payload) = self.step(intake).await? {
                return Ok(payload);
            }
        }
        arrival::in_time(intake, std::pin::pin!(self.next_payload(intake)), REQUEST_ARRIVAL_MAX)
            .await
    }

    async fn next_payload(&mut self, intake: &Intake) -> Result<Option<Bytes>, Status> {
        loop {
            if let ControlFlow::Break(payload) = self.step(intake).await? {
                return Ok(payload);
            }
        }
    }

    /// Receives one part, unless a message is complete. Breaks with that message, or at the end.
    async fn step(&mut self, intake: &Intake) -> Result<ControlFlow<Option<Bytes>>, Status> {
        let was_counted = self.held.bytes() > 0;
        if let Some(payload) = self.take_buffered(intake)? {
            return Ok(ControlFlow::Break(Some(payload)));
        }
        // The time limit begins before the next wait.
        if !was_counted && self.held.bytes() > 0 {
            return Ok(ControlFlow::Continue(()));
        }
        // A message whose memory is reserved need not wait.
        if self.held.bytes() <= self.buffer.len() {
            self.held.room().await;
        }
        match self.body.next().await? {
            // Usually a part is exactly one message, which then needs no copy.
            Some(mut data) if self.buffer.is_empty() && self.is_whole(&data)? => {
                let compressed = data[0];
                data.advance(PREFIX_BYTES);
                Ok(ControlFlow::Break(Some(self.payload(intake, compressed, data)?)))
            }
            Some(data) => {
                self.buffer.extend_from_slice(&data);
                if self.buffer.len() > memory::SMALL_BYTES_MAX {
                    self.held.grow_to(&intake.memory, self.buffer.len())?;
                }
                Ok(ControlFlow::Continue(()))
            }
            // grpc-go takes an end within a prefix for a regular one.
            None if self.buffer.len() < PREFIX_BYTES => Ok(ControlFlow::Break(None)),
            None if self.is_unary() => Err(Status::new(Code::Unknown, "unexpected EOF")),
            None => Err(Status::new(Code::Internal, "unexpected EOF")),
        }
    }

    /// Whether `data` is exactly one message.
    fn is_whole(&self, data: &[u8]) -> Result<bool, Status> {
        match data.get(..PREFIX_BYTES) {
            Some(prefix) => Ok(data.len() == PREFIX_BYTES + self.checked_length(prefix)?),
            None => Ok(false),
        }
    }

    fn take_buffered(&mut self, intake: &Intake) -> Result<Option<Bytes>, Status> {
        if self.buffer.len() < PREFIX_BYTES {
            return Ok(None);
        }
        let length = self.checked_length(&self.buffer[..PREFIX_BYTES])?;
        let missing = (PREFIX_BYTES + length).saturating_sub(self.buffer.len());
        if missing > 0 {
            // Not everything at once, because a client may announce more than it sends.
            let step = self.buffer.len().max(RECEIVE_STEP_BYTES);
            self.buffer.reserve(missing.min(step));
            // The client may then send all at once, so the request cannot wait for memory later.
            if missing > RECEIVE_STEP_BYTES && !intake.memory.has_reached(memory::Level::Scarce) {
                self.held.grow_to(&intake.memory, PREFIX_BYTES + length)?;
                self.body.expect(missing);
            }
            return Ok(None);
        }
        let compressed = self.buffer[0];
        self.buffer.advance(PREFIX_BYTES);
        let payload = self.buffer.split_to(length).freeze();
        // Neither a small message nor the rest after a large one may keep the whole buffer.
        let is_small = length <= memory::SMALL_BYTES_MAX;
        if !is_small || self.buffer.is_empty() {
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        let payload = if is_small { Bytes::copy_from_slice(&payload) } else { payload };
        self.held = Held::default();
        self.payload(intake, compressed, payload).map(Some)
    }

    fn checked_length(&self, mut prefix: &[u8]) -> Result<usize, Status> {
        prefix.advance(1);
        let length = prefix.get_u32() as usize;
        if length > self.message_bytes_max {
            return Err(Status::too_large(length, self.message_bytes_max));
        }
        Ok(length)
    }

    fn payload(&self, intake: &Intake, compressed: u8, payload: Bytes) -> Result<Bytes, Status> {
        let payload = match (compressed, self.gzip) {
            (0, _) => payload,
            (1, true) => gunzip(&payload, self.message_bytes_max)?,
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
        if let Some(method) = self.method {
            intake.metrics.receive(method, payload.len());
        }
        if payload.len() <= memory::SMALL_BYTES_MAX {
            return Ok(payload);
        }
        // The request takes memory until its handler has ended.
        let mut held = Held::default();
        held.grow_to(&intake.memory, payload.len())?;
        Ok(held.attach_to(payload))
    }

    /// Decodes a message of this call.
    pub(super) fn decode<M: Message + Default>(&self, payload: Bytes) -> Result<M, Status> {
        M::decode(payload).map_err(|error| {
            tracing::debug!(%error, "a request could not be decoded");
            match self.method {
                Some(method) if !method.is_unary() => Status::undecodable_in_stream(),
                _ => Status::undecodable(),
            }
        })
    }
}

/// grpc-go's error for a stream of responses that has not exactly one request.
fn wrong_count(received: &str) -> Status {
    let text = format!("cardinality violation: received {received} non-client-streaming RPC");
    Status::new(Code::Internal, text)
}

impl Requests for RequestStream<Messages> {
    async fn next<Q: Message + Default>(&mut self) -> Result<Option<Q>, Status> {
        // Requests that have arrived together must not delay other clients.
        tokio::task::consume_budget().await;
        match self.reader.next_in_time(&self.intake).await? {
            Some(payload) => self.reader.decode(payload).map(Some),
            None => Ok(None),
        }
    }
}
