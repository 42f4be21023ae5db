//! The server side of gRPC over HTTP/2, as a [`Front`] of the methods.
//!
//! ```text
//! request  = headers (path, content-type) · message* · end
//! message  = 1 byte compressed? · 4 bytes length, big endian · protobuf
//! response = headers · message* · trailers (grpc-status, grpc-message)
//! ```
//!
//! The texts of framing errors are grpc-go's, as clients get them from etcd.

pub(crate) mod gunzip;
pub(crate) mod headers;
mod messages;
pub(crate) mod response;
mod streaming;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Instant;

use api::Code;
use bytes::Bytes;
use prost::Message;
use server::reconfig_check::digest::Digest;
use telemetry::trace::Span;

use self::headers::{Encoding, Head, Path};
use self::messages::Messages;
use self::response::PREFIX_BYTES;
use crate::call::context::{ChangeOptions, Context};
use crate::call::invoke::Front;
use crate::call::relay::Encoded;
use crate::call::rules::Rules;
use crate::call::stream::{Outgoing, Responses};
use crate::call::withdrawal;
use crate::config::Config;
use crate::limits::connections::{Activity, Connection};
use crate::limits::delivery::Delivery;
use crate::limits::intake::{Intake, RequestStream};
use crate::limits::memory::{self, Held, Memory};
use crate::limits::unread::Recipient;
use crate::methods;
use crate::observation::spans;
use crate::status::Status;
use crate::transport::call_observer::CallObserver;
use crate::transport::link::Outbound;
use crate::transport::metadata::Metadata;

/// Answers a gRPC request within its `grpc-timeout`, and counts it. The connection's task polls the
/// future, also at the deadline. `activity` marks the connection as used.
pub(crate) async fn answer(
    context: &Arc<Context>,
    connection: &Connection,
    activity: Arc<Activity>,
    head: Head,
    to: Outbound,
) {
    if !connection.origin.is_relayed
        && withdrawal::retires_connection(context, || to.connection_age())
    {
        to.shut_down_connection();
    }
    let metadata = &head.metadata;
    let method = head.path.method();
    let mut observer = method.map(|method| {
        CallObserver::start(context, method, metadata, connection.origin.remote, head.began)
    });
    let span = observer
        .as_mut()
        .map_or_else(Span::default, |observer| observer.trace(metadata, connection.local));
    let result = {
        // Pinned, since every move copies some kilobytes.
        let answer = pin!(async {
            let origin = &connection.origin;
            let call =
                metadata.call(origin.common_name.as_ref(), origin, head.deadline, span.clone())?;
            if let Some(observer) = &observer {
                observer.identify(context, &call);
            }
            let logged = observer.as_ref().map(|observer| &observer.request);
            let front = Grpc {
                metadata,
                messages: Messages::new(to.inbound(), &head.encoding, &context.config, method)?,
                logged,
            };
            let (service, name) = match &head.path {
                Path::Known(method) => (method.service, method.name),
                Path::Unknown(path) => {
                    methods::names(path).ok_or_else(|| headers::malformed_path(path))?
                }
            };
            let mut reply = methods::dispatch(context, call, service, name, front).await??;
            // As in grpc-go, a call that fails before its first message has its status in the headers.
            if let Reply::Stream(responses, first) = &mut reply {
                responses.recipient.set(&activity);
                match responses.receiver.recv().await {
                    Some(Outgoing::End(Err(status))) => return Err(status),
                    received => *first = received,
                }
            }
            Ok(reply)
        });
        before(head.deadline, answer).await
    };
    // As in grpc-go, the response to a compressed request is compressed.
    let gzip = head.encoding == Encoding::Gzip;
    let shared = &context.shared;
    let subtype = head.subtype.as_deref();
    match result {
        Ok(Reply::Unary(mut data, digest)) => {
            if let Some(observer) = &mut observer {
                observer.end(Code::OK, Some(&data[PREFIX_BYTES..]));
            }
            if gzip {
                data = Box::pin(response::compress(data, &shared.memory)).await;
            }
            if data.len() > memory::SMALL_BYTES_MAX {
                data = shared.memory.unread.until_received(data, Recipient::of(&activity));
            }
            let headers = response::headers(subtype, gzip, digest);
            to.respond(&headers, data, &response::trailers(&Ok(())), activity);
        }
        Ok(Reply::Stream(responses, first)) => {
            let _mark = activity.stream();
            let is_finite = method.is_some_and(|method| !method.is_endless());
            let _delivery = is_finite.then(|| Delivery::on(activity.clone()));
            drop(activity);
            let mut call = observer.and_then(CallObserver::into_stream);
            // As in grpc-go, a stream without messages has its status in the headers.
            if let Some(Outgoing::End(Ok(()))) = first {
                if let Some(call) = &mut call {
                    call.end(Code::OK);
                }
                let success = Status::new(Code::OK, "");
                let only = response::trailers_only(http::StatusCode::OK, &success, subtype);
                return to.headers(&only, true);
            }
            to.headers(&response::headers(subtype, gzip, None), false);
            let mut sending = Box::pin(streaming::send(
                &to,
                responses,
                first,
                method,
                gzip,
                &shared.call_metrics,
                &shared.memory,
            ));
            let result = before(head.deadline, sending.as_mut()).await;
            if let Some(call) = &mut call {
                call.end(result.as_ref().err().map_or(Code::OK, |status| status.code));
            }
            send_away(context, &to, &head, result.as_ref().err());
            to.headers(&response::trailers(&result), true);
        }
        Err(status) => {
            spans::describe_error(&span, &status);
            if let Some(observer) = &mut observer {
                observer.end(status.code, None);
            }
            let only = response::trailers_only(http::StatusCode::OK, &status, subtype);
            send_away(context, &to, &head, Some(&status));
            if method.is_some_and(|method| withdrawal::refuses_stream(method.name, &status)) {
                return to.refuse();
            }
            to.headers(&only, true);
        }
    }
}

/// Sends GOAWAY if the member stops or has withdrawn. A handler can notice the stop before its
/// connection does, and a client whose call ends without GOAWAY repeats it on the same connection.
fn send_away(context: &Context, to: &Outbound, head: &Head, error: Option<&Status>) {
    let ends_connection = |status| {
        let name = head.path.method().map_or("", |method| method.name);
        withdrawal::ends_connection(context, name, status)
    };
    if context.member.lifecycle.is_stopping() || error.is_some_and(ends_connection) {
        to.shut_down_connection();
    }
}

/// Fails with `DeadlineExceeded` if it is polled after the deadline. It sets no timer.
///
/// Dropping a handler is safe; only its proposal may still be applied.
fn before<T>(
    deadline: Option<Instant>,
    mut work: Pin<&mut impl Future<Output = Result<T, Status>>>,
) -> impl Future<Output = Result<T, Status>> {
    poll_fn(move |cx| match deadline {
        Some(deadline) if deadline <= Instant::now() => {
            Poll::Ready(Err(api::Error::ContextDeadlineExceeded.into()))
        }
        _ => work.as_mut().poll(cx),
    })
}

/// A gRPC call whose messages are not read yet.
struct Grpc<'a> {
    metadata: &'a Metadata,
    messages: Messages,
    /// See [`CallObserver::request`].
    logged: Option<&'a OnceLock<Bytes>>,
}

/// The result of a handler. Its messages have their prefix.
enum Reply {
    Unary(Bytes, Option<Digest>),
    /// With the first item, once it is received.
    Stream(Responses, Option<Outgoing>),
}

impl Front for Grpc<'_> {
    type Response = Result<Reply, Status>;
    type Requests = RequestStream<Messages>;

    fn change_options(&self) -> Result<ChangeOptions, Status> {
        self.metadata.change_options()
    }

    async fn request<Q: Message + Default>(
        mut self,
        rules: &Rules<Q>,
        config: &Config,
        intake: &Intake,
    ) -> Result<(Q, Encoded), Status> {
        let payload = self.messages.only(intake).await?;
        (rules.check_encoded)(&payload, config, &intake.limits)?;
        let request = self.messages.decode(payload.clone()).map_err(|status| {
            (rules.explain_undecodable)(&payload, &intake.limits).unwrap_or(status)
        })?;
        if let Some(logged) = self.logged {
            let _ = logged.set(payload.clone());
        }
        Ok((request, Encoded(payload)))
    }

    fn requests(self, intake: &Arc<Intake>) -> Self::Requests {
        RequestStream { reader: self.messages, intake: intake.clone() }
    }

    async fn unary_response<R: Message + 'static>(
        message: R,
        is_write: bool,
        memory: &Arc<Memory>,
    ) -> Self::Response {
        let data = response::encode_response(message, is_write, memory).await?;
        Ok(Reply::Unary(data, None))
    }

    fn add_digest(response: &mut Self::Response, digest: Digest) {
        if let Ok(Reply::Unary(_, added)) = response {
            *added = Some(digest);
        }
    }

    fn encode<R: Message>(message: &R, length: usize, held: Held) -> Bytes {
        response::encode(message, length, held)
    }

    fn stream_response(responses: Responses) -> Self::Response {
        Ok(Reply::Stream(responses, None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The future of each call is allocated and copied with room for the largest handler. Box what
    /// only some calls need.
    #[test]
    fn the_future_of_a_call_stays_small() {
        type Handler<F> =
            fn(&'static Arc<Context>, &'static Connection, Arc<Activity>, Head, Outbound) -> F;
        fn size<F>(_: Handler<F>) -> usize {
            size_of::<F>()
        }
        let size = size(answer);
        assert!(size <= 4 * 1024, "{size} bytes");
    }
}
