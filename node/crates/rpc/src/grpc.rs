//! The server side of gRPC over HTTP/2, as a [`Front`] of the methods. hyper implements HTTP/2.
//!
//! ```text
//! request  = headers (path, content-type) · message* · end
//! message  = 1 byte compressed? · 4 bytes length, big endian · protobuf
//! response = headers · message* · trailers (grpc-status, grpc-message)
//! ```
//!
//! The texts of framing errors are grpc-go's, as clients get them from etcd.

pub(crate) mod headers;
mod messages;
pub(crate) mod response;

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use hyper::body::Incoming;
use prost::Message;
use server::reconfig_check::digest::Digest;
use telemetry::trace::Span;

use self::messages::Messages;
use self::response::{ReplyBody, error_response};
use crate::config::Config;
use crate::connections::Connection;
use crate::context::{ChangeOptions, Context};
use crate::counted::Counted;
use crate::invoke::Front;
use crate::memory::Held;
use crate::rules::Rules;
use crate::stats::Counters;
use crate::status::Status;
use crate::stream::Responses;
use crate::{metadata, methods, spans};

/// Answers a gRPC request within its `grpc-timeout`, and counts it. `content_type` is that of the
/// response.
pub(crate) async fn answer(
    context: &Arc<Context>,
    connection: &Connection,
    request: Request<Incoming>,
    content_type: HeaderValue,
) -> Response<ReplyBody> {
    let (head, body) = request.into_parts();
    let timeout = match headers::timeout(&head.headers) {
        Ok(timeout) => timeout,
        Err(status) => {
            let mut response = error_response(&status);
            *response.status_mut() = StatusCode::BAD_REQUEST;
            return response;
        }
    };
    let encoding = head.headers.get("grpc-encoding");
    let gzip = encoding.is_some_and(|value| value == "gzip");
    let path = head.uri.path();
    let names = methods::names(path);
    let counters = names.and_then(|(service, name)| methods::counters(service, name));
    let began = Instant::now();
    let mut counted = counters.map(|counters| {
        let version = metadata::client_version(&head.headers);
        Counted::start(counters, version, connection.remote, &context.config)
    });
    let span = (counted.as_mut()).map_or_else(Span::default, |counted| {
        counted.trace(&head.headers, connection.local)
    });
    let mut response = {
        // Pinned, since every move copies some kilobytes.
        let answer = pin!(async {
            let logged = counted.as_ref().map(|counted| &counted.request);
            let common_name = connection.common_name.clone();
            let call = metadata::read_call(&head.headers, common_name, span.clone())?;
            let front = open(&context.config, &head, body, counters, logged)?;
            let (service, name) = names.ok_or_else(|| headers::malformed_path(path))?;
            let response = methods::dispatch(context.clone(), call, service, name, front).await?;
            response::begin_stream(response).await
        });
        let too_late = || Err(api::Error::ContextDeadlineExceeded.into());
        let result = match timeout {
            None => answer.await,
            // The timer is too coarse for the shortest timeouts.
            Some(timeout) if began.elapsed() >= timeout => too_late(),
            // Dropping a handler is safe; only its proposal may still be applied.
            Some(timeout) => {
                let in_time = tokio::time::timeout(timeout, answer).await;
                in_time.unwrap_or_else(|_| too_late())
            }
        };
        result.unwrap_or_else(|status| {
            spans::describe_error(&span, &status);
            error_response(&status)
        })
    };
    response
        .headers_mut()
        .insert(http::header::CONTENT_TYPE, content_type);
    if let ReplyBody::Stream { call, deadline, .. } = response.body_mut() {
        *call = counted.and_then(Counted::into_stream);
        *deadline = timeout.map(|timeout| {
            let left = timeout.saturating_sub(began.elapsed());
            Box::pin(tokio::time::sleep(left))
        });
    } else if let Some(mut counted) = counted {
        counted.end(response::code(&response), response::message(&response));
    }
    if gzip {
        // As in grpc-go, the response to a compressed request is compressed.
        response::compress(&mut response).await;
    }
    response
}

/// The response to a request whose content type is not gRPC's.
pub(crate) fn bad_content_type(headers: &HeaderMap) -> Response<ReplyBody> {
    let given = headers
        .get(http::header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    let text = format!(
        "invalid gRPC request content-type {:?}",
        given.unwrap_or_default()
    );
    let mut response = error_response(&Status::new(api::Code::InvalidArgument, text));
    *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    response
}

/// Prepares the reading of the messages of a call.
fn open<'a>(
    config: &Config,
    head: &'a Parts,
    body: Incoming,
    counters: Option<&'static Counters>,
    logged: Option<&'a OnceLock<Bytes>>,
) -> Result<Grpc<'a>, Status> {
    let headers = &head.headers;
    let encoding = headers.get("grpc-encoding");
    let mut messages = Messages::new(body, encoding, config.message_bytes_max())?;
    if let Some(counters) = counters {
        messages.count_for(counters);
    }
    Ok(Grpc {
        headers,
        messages,
        logged: logged.filter(|_| counters.is_some_and(Counters::is_unary)),
    })
}

/// A gRPC call whose messages are not read yet.
struct Grpc<'a> {
    headers: &'a HeaderMap,
    messages: Messages,
    /// See [`Counted::request`].
    logged: Option<&'a OnceLock<Bytes>>,
}

impl Front for Grpc<'_> {
    type Response = Response<ReplyBody>;
    type Requests = Messages;

    fn change_options(&self) -> Result<ChangeOptions, Status> {
        metadata::read_change_options(self.headers)
    }

    async fn request<Q: Message + Default>(
        self,
        rules: &Rules<Q>,
        config: &Config,
    ) -> Result<Q, Status> {
        let check = |payload: &Bytes| (rules.check_encoded)(payload, config);
        let (request, payload) = self.messages.only(check, rules.explain_undecodable).await?;
        if let Some(logged) = self.logged {
            let _ = logged.set(payload);
        }
        Ok(request)
    }

    fn requests(self) -> Messages {
        self.messages
    }

    fn unary_response<R: Message + 'static>(
        message: R,
        is_write: bool,
    ) -> impl Future<Output = Self::Response> + Send {
        response::unary_response(message, is_write)
    }

    fn add_digest(response: &mut Self::Response, digest: Digest) {
        metadata::write_digest(response.headers_mut(), digest);
    }

    fn encode<R: Message>(message: &R, length: usize, held: Held) -> Bytes {
        response::encode(message, length, held)
    }

    fn stream_response(responses: Responses) -> Self::Response {
        response::stream_response(responses)
    }
}
