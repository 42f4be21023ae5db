//! The responses of the peer port, in the forms that Go's HTTP server writes.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};

use crate::client::{data_frame, exact_size};
use crate::config::ClusterId;
use crate::stream_writer::StreamWriterBody;
use crate::version::header;

/// A response body: in memory, or the endless one of a stream.
pub(crate) enum PeerBody {
    Whole(Option<Bytes>),
    Stream(Box<StreamWriterBody>),
}

impl Body for PeerBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match &mut *self {
            PeerBody::Whole(bytes) => match bytes.take() {
                Some(bytes) => data_frame(bytes),
                None => Poll::Ready(None),
            },
            PeerBody::Stream(stream_writer) => Pin::new(stream_writer.as_mut()).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, PeerBody::Whole(None))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            PeerBody::Whole(bytes) => exact_size(bytes.as_ref()),
            PeerBody::Stream(_) => SizeHint::default(),
        }
    }
}

pub(crate) type Answer = Response<PeerBody>;

/// An error response.
pub(crate) type Refused = Box<Answer>;

pub(crate) fn with_cluster_id(cluster_id: ClusterId, mut answer: Answer) -> Answer {
    let id = cluster_id.to_string();
    put(answer.headers_mut(), header::CLUSTER_ID, &id);
    answer
}

/// A line of text, as Go's `http.Error` writes it.
pub(crate) fn text(status: StatusCode, line: &str) -> Answer {
    let mut answer = whole(status, format!("{line}\n"));
    let headers = answer.headers_mut();
    put(headers, "content-type", "text/plain; charset=utf-8");
    put(headers, "x-content-type-options", "nosniff");
    answer
}

pub(crate) fn refuse(status: StatusCode, line: &str) -> Refused {
    Box::new(text(status, line))
}

pub(crate) fn json(body: Bytes) -> Answer {
    let mut answer = whole(StatusCode::OK, body);
    put(answer.headers_mut(), "content-type", "application/json");
    answer
}

pub(crate) fn empty(status: StatusCode) -> Answer {
    let mut answer = Response::new(PeerBody::Whole(None));
    *answer.status_mut() = status;
    answer
}

pub(crate) fn whole(status: StatusCode, body: impl Into<Bytes>) -> Answer {
    let mut answer = Response::new(PeerBody::Whole(Some(body.into())));
    *answer.status_mut() = status;
    answer
}

pub(crate) fn put(headers: &mut HeaderMap, name: &'static str, value: &str) {
    match HeaderValue::from_bytes(value.as_bytes()) {
        Ok(value) => {
            headers.insert(name, value);
        }
        Err(_) => tracing::warn!(name, value, "omitted a header with an invalid value"),
    }
}
