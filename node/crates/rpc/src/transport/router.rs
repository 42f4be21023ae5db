//! Passes each request of the client port to its protocol: gRPC, the gateway or plain HTTP.
//!
//! gRPC needs HTTP/2, which browsers do not use without TLS. Over HTTP/1.1 a web page could send
//! such a request, past the check of the Host header.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::StreamExt as _;
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, Version, header};
use http2::{Code, Stream};
use hyper::body::Incoming;

use crate::call::context::Context;
use crate::config::Serves;
use crate::limits::connections::{Activity, Connection, Connections};
use crate::limits::footprint;
use crate::limits::memory::SMALL_BYTES_MAX;
use crate::observation::call_metrics::ClientVersions;
use crate::status::Status;
use crate::transport::body::{ReplyBody, RequestBody};
use crate::transport::grpc::headers::{self, Head, Refusal};
use crate::transport::http::over_http2;
use crate::transport::link::Outbound;
use crate::transport::{gateway, http as plain_http};

/// The headers of a request of HTTP/2 that needs a call.
pub(crate) enum Accepted {
    Grpc(Head),
    /// Or the error for headers that are too large, or for a lack of memory.
    Http(Result<Box<Parts>, Status>),
}

impl Accepted {
    /// The end of the call's `grpc-timeout`. The gateway has its own timer.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Grpc(head) => head.deadline,
            Self::Http(_) => None,
        }
    }
}

/// Parses the headers that `protocol` has just received. Returns the call, and the memory that it
/// needs in addition to [`footprint::CALL_BYTES`]; `None` if it has ended the stream.
pub(crate) fn accept(
    protocol: &mut http2::Connection,
    stream: Stream,
    serves: Serves,
    client: &Connection,
    now: Instant,
    connections: &Connections,
    versions: &ClientVersions,
) -> Option<(Accepted, usize)> {
    let size = connections.check_headers(protocol.fields());
    let size = size.and_then(|size| client.footprint.admit_call().map(|()| size));
    let headers_bytes = size.as_ref().copied().map_or(0, footprint::headers_bytes);
    let is_grpc_type = |(name, value)| name == b"content-type" && headers::is_grpc(value);
    if serves == Serves::Grpc || serves == Serves::All && protocol.fields().any(is_grpc_type) {
        let head =
            size.map_err(|status| Refusal::status(StatusCode::OK, &status, None)).and_then(|_| {
                Head::parse(
                    protocol.fields(),
                    serves.is_grpc_go(client.origin.is_tls),
                    now,
                    versions,
                )
            });
        match head {
            Ok(head) => {
                let mut bytes = headers_bytes;
                if !head.is_simple() {
                    bytes += footprint::STREAMING_BYTES;
                }
                return Some((Accepted::Grpc(head), bytes));
            }
            Err(Refusal::Response(block)) => protocol.send_headers(stream, &block, true),
            Err(Refusal::Malformed) => protocol.reset(stream, Code::PROTOCOL_ERROR),
        }
        return None;
    }
    if !protocol.check_http(stream) {
        return None;
    }
    let head = size.map(|_| http_head(protocol.fields())).transpose();
    if head.is_none() {
        protocol.reset(stream, Code::PROTOCOL_ERROR);
    }
    Some((Accepted::Http(head?), headers_bytes + footprint::HTTP_CALL_BYTES))
}

/// `None` if a field is invalid.
fn http_head<'a>(fields: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> Option<Box<Parts>> {
    let (mut head, ()) = Request::new(()).into_parts();
    head.version = Version::HTTP_2;
    let mut authority = None;
    for (name, value) in fields {
        match name {
            b":method" => head.method = Method::from_bytes(value).ok()?,
            b":path" => head.uri = over_http2::target(value)?.into(),
            b":authority" => authority = Some(HeaderValue::from_bytes(value).ok()?),
            [b':', ..] => {}
            _ => {
                let name = HeaderName::from_bytes(name).ok()?;
                head.headers.append(name, HeaderValue::from_bytes(value).ok()?);
            }
        }
    }
    if let Some(authority) = authority {
        head.headers.entry(header::HOST).or_insert(authority);
    }
    // The Host check would take a name that is not text for a missing one.
    let host = head.headers.get(header::HOST);
    host.is_none_or(|host| host.to_str().is_ok()).then(|| Box::new(head))
}

/// Answers a request of HTTP/2 that is not gRPC. `activity` marks the connection as used.
pub(crate) async fn answer_http2(
    context: &Arc<Context>,
    serves: Serves,
    connection: &Connection,
    activity: Arc<Activity>,
    head: Result<Box<Parts>, Status>,
    to: Outbound,
) {
    let omits_body = head.as_ref().is_ok_and(|head| head.method == Method::HEAD);
    let response = match head {
        Ok(head) => {
            let bytes_max = gateway::split::json_bytes_max(&context.config);
            let (body, _window) =
                over_http2::invite_body(&to, &head.headers, bytes_max, &context.shared.intake);
            let request = Request::from_parts(*head, RequestBody::Http2(body));
            answer(context, serves, connection, request).await
        }
        Err(status) => not_accepted(&status),
    };
    drop(activity);
    let (head, body) = response.into_parts();
    let block = head
        .headers
        .iter()
        .fold(over_http2::begin_response(head.status), |block, field| block.with(field.0, field.1));
    match body {
        ReplyBody::Full(data) => {
            let data = data.unwrap_or_default();
            let block = block.with(header::CONTENT_LENGTH, data.len().to_string());
            to.headers(&block, omits_body || data.is_empty());
            to.data(data, true);
        }
        ReplyBody::Pieces(mut pieces) => {
            to.headers(&block, omits_body);
            while !omits_body && let Some(piece) = pieces.next().await {
                to.data(piece, false);
                to.drained().await;
            }
            to.data(Bytes::new(), true);
        }
    }
}

/// Answers a request of HTTP/1.
pub(crate) async fn answer_http1(
    context: &Arc<Context>,
    serves: Serves,
    connection: &Connection,
    request: Request<Incoming>,
) -> Response<ReplyBody> {
    let uri = request.uri();
    let target = uri.path_and_query().map_or("", PathAndQuery::as_str);
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    let line = [(":path", target), (":authority", authority)];
    let line = line.map(|(name, value)| (name.as_bytes(), value.as_bytes()));
    let headers = request.headers().iter();
    let headers = headers.map(|(name, value)| (name.as_str().as_bytes(), value.as_bytes()));
    if let Err(status) = context.shared.connections.check_headers(headers.chain(line)) {
        return not_accepted(&status);
    }
    answer(context, serves, connection, request.map(RequestBody::Http1)).await
}

/// Answers a request that is not gRPC, in the order of etcd's `accessController`.
async fn answer(
    context: &Arc<Context>,
    serves: Serves,
    connection: &Connection,
    request: Request<RequestBody>,
) -> Response<ReplyBody> {
    // A metrics port has no gateway, no Host check and no CORS (etcd `serveMetrics`).
    if serves == Serves::Metrics {
        let response = plain(context, serves, connection, request).await;
        return response.map(|body| body.delivered_on(&connection.activity));
    }
    let config = &context.config;
    let target =
        config.enable_gateway.then_some(request.uri().path()).and_then(gateway::Target::of);
    let refusal = plain_http::refusal(config, connection, &request).or_else(|| {
        target.as_ref().and_then(|_| gateway::refusal(context, connection, request.headers()))
    });
    if let Some(refusal) = refusal {
        request.into_body().discard();
        return full(refusal);
    }
    let origin = plain_http::allowed_origin(config, serves, &request);
    let is_endless =
        matches!(target, Some(gateway::Target::Method(route)) if route.method.is_endless());
    let mut response = match target {
        _ if request.method() == Method::OPTIONS => full(Response::new(Bytes::new())),
        Some(target) => gateway::answer(context, connection, target, request).await,
        None => plain(context, serves, connection, request).await,
    };
    if let Some(origin) = origin {
        plain_http::allow_origin(response.headers_mut(), origin);
    }
    if is_endless {
        return response;
    }
    response.map(|body| body.delivered_on(&connection.activity))
}

/// Answers a request of plain HTTP. A large response is memory of the connection until it is sent.
async fn plain(
    context: &Context,
    serves: Serves,
    connection: &Connection,
    request: Request<RequestBody>,
) -> Response<ReplyBody> {
    let response = plain_http::route(context, serves, request.map(RequestBody::discard)).await;
    if response.body().len() <= SMALL_BYTES_MAX {
        return full(response);
    }
    let footprint = &connection.footprint;
    match footprint.admit_call() {
        Ok(()) => full(response.map(|body| footprint.attach_to(body))),
        Err(status) => not_accepted(&status),
    }
}

/// The response to headers that are too large, or to a request for which there is no memory.
fn not_accepted(status: &Status) -> Response<ReplyBody> {
    let code = match status.code {
        api::Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
    };
    full(plain_http::response::error(code, &status.message))
}

fn full(response: Response<Bytes>) -> Response<ReplyBody> {
    response.map(ReplyBody::from)
}
