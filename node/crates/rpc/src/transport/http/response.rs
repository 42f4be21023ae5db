//! The responses of plain HTTP, with the headers that Go's `net/http` sets.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};

const PLAIN: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
pub(crate) const JSON: HeaderValue = HeaderValue::from_static("application/json");
pub(super) const NO_SNIFF: HeaderValue = HeaderValue::from_static("nosniff");

pub(super) fn plain(status: StatusCode, body: String) -> Response<Bytes> {
    let mut response = Response::new(Bytes::from(body));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, PLAIN);
    response
}

/// Go's `http.Error`: the text, a newline, and `nosniff`.
pub(crate) fn error(status: StatusCode, text: &str) -> Response<Bytes> {
    let mut response = plain(status, format!("{text}\n"));
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, NO_SNIFF);
    response
}

pub(super) fn method_not_allowed() -> Response<Bytes> {
    let mut response = error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET"));
    response
}
