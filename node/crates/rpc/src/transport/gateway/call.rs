//! One call through the gateway, as a [`Front`] of the methods. HTTP and websockets share it.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use api::Code;
use bytes::Bytes;
use prost::Message;
use server::reconfig_check::digest::Digest;
use telemetry::trace::Span;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::requests::Reader;
use super::routes::Route;
use super::to_json::{self, Json};
use crate::call::audited;
use crate::call::context::{ChangeOptions, Context};
use crate::call::invoke::Front;
use crate::call::relay::Encoded;
use crate::call::rules::Rules;
use crate::call::stream::{Outgoing, Responses};
use crate::config::Config;
use crate::limits::connections::Activity;
use crate::limits::intake::{Intake, RequestStream};
use crate::limits::memory::{self, Held, Memory};
use crate::limits::unread::Recipient;
use crate::methods;
use crate::observation::call_metrics::CountedCall;
use crate::observation::spans;
use crate::origin::Origin;
use crate::status::Status;
use crate::transport::call_observer::CallObserver;
use crate::transport::grpc::response::{self, PREFIX_BYTES};
use crate::transport::metadata::Metadata;

/// The client of a call, and what its headers request.
pub(super) struct Client {
    pub origin: Arc<Origin>,
    pub local: Option<SocketAddr>,
    pub activity: Weak<Activity>,
    pub metadata: Metadata,
    pub timeout: Option<Duration>,
}

/// The beginning of a call's response.
pub(super) enum Reply {
    Message(Json, Option<Digest>),
    Stream(Box<Lines>),
    /// A unary call has failed, or the request was not valid.
    Failed(Status),
    /// A streaming call has failed before its first message.
    StreamFailed(Status),
}

/// Runs and counts a call until its response begins. Dropping the future cancels the call.
pub(super) async fn run(
    context: &Arc<Context>,
    client: &Client,
    route: &'static Route,
    mut reader: Reader,
) -> Reply {
    let deadline = client.timeout.map(|timeout| Instant::now() + timeout);
    // A certificate never identifies the user of the gateway.
    let call_info =
        |span| client.metadata.call(None, &client.origin, deadline.map(Instant::into_std), span);
    // As in etcd, invalid JSON is no call, and is not counted.
    let payload = if route.streams_requests {
        Bytes::new()
    } else {
        match reader.only(&context.shared.intake).await {
            Ok(payload) => payload,
            Err(status) => {
                if let Ok(call) = call_info(Span::default()) {
                    audited::unread(context, &call, route.name, status.code);
                }
                return Reply::Failed(status);
            }
        }
    };
    let metadata = &client.metadata;
    let memory = &context.shared.memory;
    let began = std::time::Instant::now();
    let mut observer =
        CallObserver::start(context, route.method, metadata, client.origin.remote, began);
    let span = observer.trace(metadata, client.local);
    let result = {
        let front = Gateway { metadata, reader, payload, logged: &observer.request };
        let answer = pin!(async {
            let call = call_info(span.clone())?;
            observer.identify(context, &call);
            let service = route.service;
            let name = route.name;
            match methods::dispatch(context, call, service, name, front).await?? {
                Answer::Stream(mut responses, _) => {
                    responses.recipient.set_weak(&client.activity);
                    match responses.receiver.recv().await {
                        Some(Outgoing::End(Err(status))) => Err(status),
                        first => Ok(Answer::Stream(responses, first)),
                    }
                }
                unary @ Answer::Unary(..) => Ok(unary),
            }
        });
        before(deadline, answer).await.flatten()
    };
    let result = result.inspect_err(|status| spans::describe_error(&span, status));
    match result {
        Ok(Answer::Unary(mut message, digest)) => {
            observer.end(Code::OK, Some(&message));
            if message.len() > memory::SMALL_BYTES_MAX {
                message = memory.unread.until_received(message, Recipient::from(&client.activity));
            }
            Reply::Message(Json::new(&route.response, message), digest)
        }
        Ok(Answer::Stream(responses, first)) => Reply::Stream(Box::new(Lines {
            route,
            first,
            receiver: Some(responses.receiver),
            call: observer.into_stream().map(CountedCall::into_owned),
            memory: memory.clone(),
            client: client.activity.clone(),
            deadline,
        })),
        Err(status) => {
            observer.end(status.code, None);
            if route.streams_responses {
                Reply::StreamFailed(status)
            } else {
                Reply::Failed(status)
            }
        }
    }
}

/// Fails with `DeadlineExceeded` unless `work` ends before the deadline.
async fn before<T>(deadline: Option<Instant>, work: impl Future<Output = T>) -> Result<T, Status> {
    let too_late = || api::Error::ContextDeadlineExceeded.into();
    match deadline {
        None => Ok(work.await),
        Some(deadline) if deadline <= Instant::now() => Err(too_late()),
        Some(deadline) => tokio::time::timeout_at(deadline, work).await.map_err(|_| too_late()),
    }
}

/// The response of a streaming call. Dropping it cancels the call.
pub(super) struct Lines {
    route: &'static Route,
    first: Option<Outgoing>,
    /// `None` after the end.
    receiver: Option<mpsc::Receiver<Outgoing>>,
    call: Option<CountedCall<'static>>,
    memory: Arc<Memory>,
    client: Weak<Activity>,
    deadline: Option<Instant>,
}

impl Lines {
    /// Whether the call has ended without a message or an error; it is then counted.
    pub(super) fn has_ended_empty(&mut self) -> bool {
        let is_empty = matches!(self.first, Some(Outgoing::End(Ok(()))));
        if is_empty {
            self.end(Code::OK);
        }
        is_empty
    }

    /// The next `{"result":…}`, or a last `{"error":…}`, with a newline.
    pub(super) async fn next(&mut self) -> Option<Bytes> {
        let receiver = self.receiver.as_mut()?;
        let next = match self.first.take() {
            Some(first) => Ok(Some(first)),
            None => before(self.deadline, receiver.recv()).await,
        };
        let status = match next {
            Ok(Some(Outgoing::Message(message))) => {
                let message = without_prefix(message);
                if let Some(call) = &self.call {
                    call.send(message.len());
                }
                let json = Json::new(&self.route.response, message);
                return Some(json.whole(r#"{"result":"#, "}\n", &self.client, &self.memory).await);
            }
            Ok(Some(Outgoing::End(Ok(())))) => {
                self.end(Code::OK);
                return None;
            }
            Ok(Some(Outgoing::End(Err(status)))) | Err(status) => status,
            Ok(None) => api::Error::Stopped.into(),
        };
        self.end(status.code);
        Some(to_json::error_line(&status))
    }

    fn end(&mut self, code: Code) {
        self.receiver = None;
        if let Some(call) = &mut self.call {
            call.end(code);
        }
    }
}

/// Messages are encoded by the functions of gRPC, whose framing is of no use here.
fn without_prefix(mut message: Bytes) -> Bytes {
    bytes::Buf::advance(&mut message, PREFIX_BYTES);
    message
}

/// A call whose handler has not begun.
struct Gateway<'a> {
    metadata: &'a Metadata,
    reader: Reader,
    /// The request of a method that has only one.
    payload: Bytes,
    /// See [`CallObserver::request`].
    logged: &'a OnceLock<Bytes>,
}

/// The result of a handler, as protobuf.
enum Answer {
    Unary(Bytes, Option<Digest>),
    /// With the first item, once it is received.
    Stream(Responses, Option<Outgoing>),
}

impl Front for Gateway<'_> {
    type Response = Result<Answer, Status>;
    type Requests = RequestStream<Reader>;

    fn change_options(&self) -> Result<ChangeOptions, Status> {
        self.metadata.change_options()
    }

    async fn request<Q: Message + Default>(
        self,
        rules: &Rules<Q>,
        config: &Config,
        intake: &Intake,
    ) -> Result<(Q, Encoded), Status> {
        let payload = self.reader.admit(self.payload, intake)?;
        (rules.check_encoded)(&payload, config, &intake.limits)?;
        let request = Q::decode(payload.clone()).map_err(|_| {
            (rules.explain_undecodable)(&payload, &intake.limits)
                .unwrap_or_else(Status::undecodable)
        })?;
        let _ = self.logged.set(payload.clone());
        Ok((request, Encoded(payload)))
    }

    fn requests(self, intake: &Arc<Intake>) -> Self::Requests {
        RequestStream { reader: self.reader, intake: intake.clone() }
    }

    async fn unary_response<R: Message + 'static>(
        message: R,
        is_write: bool,
        memory: &Arc<Memory>,
    ) -> Self::Response {
        let message = response::encode_response(message, is_write, memory).await?;
        Ok(Answer::Unary(without_prefix(message), None))
    }

    fn add_digest(response: &mut Self::Response, digest: Digest) {
        if let Ok(Answer::Unary(_, added)) = response {
            *added = Some(digest);
        }
    }

    fn encode<R: Message>(message: &R, length: usize, held: Held) -> Bytes {
        response::encode(message, length, held)
    }

    fn stream_response(responses: Responses) -> Self::Response {
        Ok(Answer::Stream(responses, None))
    }
}
