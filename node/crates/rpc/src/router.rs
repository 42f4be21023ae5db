//! Passes each request of the client port to its protocol: gRPC, the gateway or plain HTTP.

use std::sync::Arc;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, Version};
use hyper::body::Incoming;

use crate::config::Serves;
use crate::connections::{self, Connection};
use crate::context::Context;
use crate::grpc::headers::{self, ContentType};
use crate::grpc::response::{ReplyBody, error_response};
use crate::{gateway, grpc, http as plain_http};

/// Answers a request on a listener that serves these protocols.
pub(crate) async fn answer(
    context: &Arc<Context>,
    serves: Serves,
    connection: &Connection,
    request: Request<Incoming>,
) -> Response<ReplyBody> {
    if let Err(status) = connections::check_headers(&request) {
        let too_large = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
        return match headers::content_type(request.headers()) {
            ContentType::Grpc(_) => error_response(&status),
            _ => full(plain_http::response::error(too_large, &status.message)),
        };
    }
    // Plain HTTP is boxed, so that the tasks of gRPC calls stay small.
    let as_http = |request| Box::pin(answer_http(context, serves, connection, request));
    let content_type = match (serves, headers::content_type(request.headers())) {
        (Serves::Metrics, _) => {
            return full(Box::pin(plain_http::metrics_or_health(context, request)).await);
        }
        (Serves::Http, _) => return as_http(request).await,
        // gRPC needs HTTP/2, which browsers do not use without TLS. Over HTTP/1.1 a web page
        // could send such a request, past the check of the Host header.
        (Serves::All, _) if request.version() < Version::HTTP_2 => {
            return as_http(request).await;
        }
        (_, ContentType::Grpc(content_type)) => content_type,
        (Serves::All, ContentType::Other) => return as_http(request).await,
        (_, ContentType::Bad | ContentType::Other) => {
            return grpc::bad_content_type(request.headers());
        }
    };
    grpc::answer(context, connection, request, content_type).await
}

/// Answers a request that is not gRPC, in the order of etcd's `accessController`.
async fn answer_http(
    context: &Arc<Context>,
    serves: Serves,
    connection: &Connection,
    request: Request<Incoming>,
) -> Response<ReplyBody> {
    let config = &context.config;
    let target =
        (config.enable_gateway.then_some(request.uri().path())).and_then(gateway::Target::of);
    let refusal = plain_http::refusal(config, connection, &request).or_else(|| {
        (target.as_ref()).and_then(|_| gateway::refusal(context, connection, request.headers()))
    });
    // hyper omits the body of a response to HEAD only in HTTP/1.
    let omits_body = request.method() == Method::HEAD && request.version() == Version::HTTP_2;
    let finish = |response: Response<ReplyBody>| match omits_body {
        true => full(response.map(|_| Bytes::new())),
        false => response,
    };
    if let Some(refusal) = refusal {
        gateway::discard(request.into_body());
        return finish(full(refusal));
    }
    let origin = plain_http::allowed_origin(config, serves, &request);
    let mut response = match target {
        _ if request.method() == Method::OPTIONS => full(Response::new(Bytes::new())),
        Some(target) => gateway::answer(context, connection, target, request).await,
        None => full(plain_http::route(context, request.map(gateway::discard)).await),
    };
    if let Some(origin) = origin {
        plain_http::allow_origin(response.headers_mut(), origin);
    }
    finish(response)
}

fn full(response: Response<Bytes>) -> Response<ReplyBody> {
    response.map(ReplyBody::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The task of each request is allocated and copied with room for the largest handler. Box what
    /// only some requests need.
    #[test]
    fn the_task_of_a_request_stays_small() {
        type Handler<F> =
            fn(&'static Arc<Context>, Serves, &'static Connection, Request<Incoming>) -> F;
        fn size<F>(_: Handler<F>) -> usize {
            size_of::<F>()
        }
        let size = size(answer);
        assert!(size <= 5 * 1024, "{size} bytes");
    }
}
