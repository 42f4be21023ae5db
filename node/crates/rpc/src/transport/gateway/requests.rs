//! Reads the requests of a call from its body or its websocket, and returns them as protobuf.

use std::pin::pin;

use api::Code;
use bytes::Bytes;
use prost::Message;
use tokio::sync::mpsc;

use super::from_json;
use super::routes::Route;
use super::split::{self, Object, Rejected, Splitter};
use crate::call::stream::Requests;
use crate::config::Config;
use crate::limits::arrival::{self, REQUEST_ARRIVAL_MAX};
use crate::limits::intake::{Intake, RequestStream};
use crate::limits::memory::{self, Held};
use crate::status::Status;
use crate::transport::body::RequestBody;

/// Where the text of the requests comes from.
pub(super) enum Source {
    Body(RequestBody),
    /// The messages of a websocket.
    Messages(mpsc::Receiver<Result<Bytes, Status>>),
    Ended,
}

/// The requests of one call.
pub(super) struct Reader {
    source: Source,
    route: &'static Route,
    splitter: Splitter,
    /// Received, and not passed to the splitter yet.
    part: Bytes,
    /// The bytes that a call with one request may still send, also before and after its object.
    bytes_left: usize,
    json_bytes_max: usize,
    message_bytes_max: usize,
    has_read_one: bool,
}

impl Reader {
    pub(super) fn new(source: Source, route: &'static Route, config: &Config) -> Self {
        let json_bytes_max = split::json_bytes_max(config);
        Self {
            source,
            route,
            splitter: Splitter::new(json_bytes_max, split::json_values_max(config)),
            part: Bytes::new(),
            bytes_left: json_bytes_max,
            json_bytes_max,
            message_bytes_max: config.message_bytes_max(),
            has_read_one: false,
        }
    }

    /// Reads the request of a method that has only one. As in etcd, an empty body is an empty message,
    /// and text after the first object is ignored.
    pub(super) async fn only(&mut self, intake: &Intake) -> Result<Bytes, Status> {
        let object = {
            let reading = pin!(async {
                let object = self.next_object(intake).await?;
                // hyper notices that a client disconnects only after the end of its body.
                while matches!(self.source, Source::Body(_)) && self.receive(intake).await? {}
                Ok(object)
            });
            arrival::in_time(intake, reading, REQUEST_ARRIVAL_MAX).await?
        };
        self.part = Bytes::new();
        match object {
            Some(object) => Ok(from_json::convert(&self.route.request, object, intake).await?),
            None => Ok(Bytes::new()),
        }
    }

    /// Applies gRPC's size limit to a request, and counts it and its memory.
    pub(super) fn admit(&self, payload: Bytes, intake: &Intake) -> Result<Bytes, Status> {
        if payload.len() > self.message_bytes_max {
            return Err(Status::too_large(payload.len(), self.message_bytes_max));
        }
        intake.metrics.receive(self.route.method, payload.len());
        let mut held = Held::default();
        if payload.len() > memory::SMALL_BYTES_MAX {
            held.grow_to(&intake.memory, payload.len())?;
        }
        Ok(held.attach_to(payload))
    }

    async fn next_payload(&mut self, intake: &Intake) -> Result<Option<Bytes>, Rejected> {
        // A stream may pause between its requests, but not within one.
        let object = loop {
            if let Some(object) = self.splitter.take(&mut self.part, intake)? {
                break Some(object);
            }
            if self.splitter.is_within_object() {
                let rest = pin!(async { Ok(self.next_object(intake).await) });
                break arrival::in_time(intake, rest, REQUEST_ARRIVAL_MAX).await??;
            }
            if !self.receive(intake).await? {
                break None;
            }
        };
        match object {
            Some(object) => from_json::convert(&self.route.request, object, intake).await.map(Some),
            None => Ok(None),
        }
    }

    async fn next_object(&mut self, intake: &Intake) -> Result<Option<Object>, Rejected> {
        loop {
            if let Some(object) = self.splitter.take(&mut self.part, intake)? {
                return Ok(Some(object));
            }
            if self.receive(intake).await? {
                continue;
            }
            return if self.splitter.is_within_object() {
                // Go's text.
                Err(Rejected::Invalid(Status::new(Code::InvalidArgument, "unexpected EOF")))
            } else {
                Ok(None)
            };
        }
    }

    /// Replaces `part` with the next one. Returns false at the end.
    async fn receive(&mut self, intake: &Intake) -> Result<bool, Status> {
        // Even when it is empty, it keeps the memory of the whole part.
        self.part = Bytes::new();
        // A websocket has waited already, and must not wait for itself.
        if matches!(self.source, Source::Body(_)) {
            self.splitter.room().await;
        }
        let next = match &mut self.source {
            Source::Body(body) => body.next().await.transpose(),
            Source::Messages(messages) => messages.recv().await,
            Source::Ended => None,
        };
        let Some(part) = next.transpose()? else {
            self.source = Source::Ended;
            return Ok(false);
        };
        if !self.route.streams_requests {
            let left = self.bytes_left.checked_sub(part.len());
            self.bytes_left =
                left.ok_or_else(|| split::too_large(self.json_bytes_max, &intake.limits))?;
        }
        self.part = part;
        Ok(true)
    }
}

impl Requests for RequestStream<Reader> {
    async fn next<Q: Message + Default>(&mut self) -> Result<Option<Q>, Status> {
        let Self { reader, intake } = self;
        // Requests that have arrived together must not delay other clients.
        tokio::task::consume_budget().await;
        match reader.next_payload(intake).await {
            Ok(Some(payload)) => {
                reader.has_read_one = true;
                let request = Q::decode(reader.admit(payload, intake)?);
                request.map(Some).map_err(|_| Status::undecodable_in_stream())
            }
            Ok(None) => Ok(None),
            // As in etcd, the watches of the stream continue: clients send text to keep it open.
            Err(Rejected::Invalid(status)) if reader.has_read_one => {
                tracing::debug!(error = status.message, "ignoring the rest of a stream's requests");
                reader.splitter = Splitter::default();
                // A watch outlasts its requests, and hyper reports only to the reader of an open body
                // that the client has disconnected.
                while reader.route.name == "Watch" && reader.receive(intake).await? {}
                Ok(None)
            }
            Err(rejected) => Err(rejected.into()),
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        if let Source::Body(body) = std::mem::replace(&mut self.source, Source::Ended) {
            body.discard();
        }
    }
}
