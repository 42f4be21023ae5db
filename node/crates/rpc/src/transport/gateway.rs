//! The JSON gateway (etcd's grpc-gateway): the methods of gRPC as `POST /v3/…`, and over websockets.
//!
//! ```text
//! body or frames ─ split ─ from_json ─ call ─ methods ─ call ─ to_json ─ body or frames
//!                  └──── requests ────┘
//! ```
//!
//! JSON is converted to protobuf and back at the edge. In between, a call is the same as one of gRPC:
//! it has the same checks, limits and metrics, and its responses wait for the client as protobuf.

mod browser;
mod call;
pub(crate) mod from_json;
mod headers;
mod requests;
pub(crate) mod routes;
mod spelling;
pub(crate) mod split;
mod to_json;
mod websocket;

use std::sync::Arc;

use api::Code;
use bytes::Bytes;
use futures::StreamExt as _;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Version, header};

use self::call::{Client, Reply};
use self::requests::{Reader, Source};
pub(crate) use self::routes::Target;
use self::to_json::Json;
use crate::call::context::Context;
use crate::limits::connections::{Activity, Connection};
use crate::limits::memory::Memory;
use crate::status::Status;
use crate::transport::body::{ReplyBody, RequestBody};
use crate::transport::http::response::{JSON, error};
use crate::transport::metadata::Metadata;

/// etcd's text, which APISIX compares.
const COMMON_NAME_IGNORED: &str = "CommonName of client sending a request against gateway will be ignored and not used as expected";

/// The response to a client that may not use the gateway, whatever it requests.
pub(crate) fn refusal(
    context: &Context,
    connection: &Connection,
    headers: &HeaderMap,
) -> Option<Response<Bytes>> {
    let has_name = connection.origin.common_name.as_ref().is_some_and(|name| !name.is_empty());
    if has_name && context.member.state.get().auth.is_enabled() {
        return Some(error(StatusCode::BAD_REQUEST, COMMON_NAME_IGNORED));
    }
    let refused =
        browser::check(headers, &context.config.gateway_origins, &context.shared.limits).err()?;
    Some(failure(&refused))
}

/// Answers a request that has passed [`refusal`].
pub(crate) async fn answer(
    context: &Arc<Context>,
    connection: &Connection,
    target: Target,
    request: Request<RequestBody>,
) -> Response<ReplyBody> {
    let (mut head, body) = request.into_parts();
    let route = match target {
        Target::Method(route) => Some(route),
        Target::Unknown => None,
        Target::Moved(path) => {
            body.discard();
            return servemux::redirect(&head.method, &head.uri, &path).map(ReplyBody::from);
        }
    };
    if websocket::is_requested(&head.headers) {
        return websocket::accept(context, connection, route, &mut head).map(ReplyBody::from);
    }
    let checked = route.ok_or_else(routes::not_found).and_then(|route| {
        if head.method == Method::POST && !headers::overrides_method(&head.headers) {
            Ok((route, headers::timeout(&head.headers)?))
        } else {
            Err(Status::new(Code::Unimplemented, "Method Not Allowed"))
        }
    });
    let (route, timeout) = match checked {
        Ok(checked) => checked,
        Err(status) => {
            body.discard();
            return failure(&status).map(ReplyBody::from);
        }
    };
    let client = Client {
        origin: connection.origin.clone(),
        local: connection.local,
        activity: connection.activity.clone(),
        metadata: Metadata::of(
            &headers::metadata(&head.headers),
            &context.shared.call_metrics.versions,
        ),
        timeout,
    };
    let lasting = (head.version < Version::HTTP_2 && route.is_lasting())
        .then(|| connection.lasting_calls.clone());
    // A stream may wait for its first request without limit.
    drop(head);
    let reader = Reader::new(Source::Body(body), route, &context.config);
    let reply = call::run(context, &client, route, reader).await;
    respond(reply, &client, lasting, &context.shared.memory)
}

fn respond(
    reply: Reply,
    client: &Client,
    lasting: Option<Arc<()>>,
    memory: &Arc<Memory>,
) -> Response<ReplyBody> {
    let mark = || client.activity.upgrade().as_deref().map(Activity::stream);
    let (body, digest) = match reply {
        Reply::Failed(status) => return failure(&status).map(ReplyBody::from),
        Reply::StreamFailed(status) => {
            let line = to_json::error_line(&status);
            return with_status(&status, line).map(ReplyBody::from);
        }
        Reply::Message(mut json, digest) => {
            let first = json.next_piece(&client.activity, memory);
            if json.is_complete() {
                (ReplyBody::from(first), digest)
            } else {
                (in_pieces(first, json, client, mark(), memory), digest)
            }
        }

        Reply::Stream(mut lines) => {
            if lines.has_ended_empty() {
                return Response::new(Bytes::new().into());
            }
            // One line is one chunk of HTTP/1.1: etcd3gw parses each chunk on its own.
            let marks = (mark(), lasting);
            let lines = futures::stream::unfold((lines, marks), |(mut lines, marks)| async move {
                Some((lines.next().await?, (lines, marks)))
            });
            (ReplyBody::Pieces(lines.fuse().boxed()), None)
        }
    };
    let mut response = Response::new(body);
    headers::write_success(response.headers_mut(), digest);
    response
}

/// A body that converts the rest of a large message as fast as the client receives it.
fn in_pieces(
    first: Bytes,
    json: Json,
    client: &Client,
    mark: Option<Arc<()>>,
    memory: &Arc<Memory>,
) -> ReplyBody {
    let state = (json, client.activity.clone(), memory.clone(), mark);
    let rest = futures::stream::unfold(state, |(mut json, activity, memory, mark)| async move {
        if json.is_complete() {
            return None;
        }
        tokio::task::yield_now().await;
        Some((json.next_piece(&activity, &memory), (json, activity, memory, mark)))
    });
    ReplyBody::Pieces(futures::stream::iter([first]).chain(rest).fuse().boxed())
}

/// The response to a unary call that has failed, and to a request that is no call.
fn failure(status: &Status) -> Response<Bytes> {
    let mut response = with_status(status, to_json::error(status).into());
    if status.code == Code::Unauthenticated
        && let Ok(message) = HeaderValue::from_bytes(status.message.as_bytes())
    {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, message);
    }
    response
}

fn with_status(status: &Status, body: Bytes) -> Response<Bytes> {
    let mut response = Response::new(body);
    *response.status_mut() = headers::http_status(status.code);
    response.headers_mut().insert(header::CONTENT_TYPE, JSON);
    headers::write_reason(response.headers_mut(), status);
    response
}
