//! The bodies of requests and responses of plain HTTP, in HTTP/1 and HTTP/2.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Weak;
use std::task::{Context, Poll};

use api::Code;
use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt as _};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

use crate::limits::arrival::REFUSED_READ;
use crate::limits::connections::Activity;
use crate::limits::delivery::Delivery;
use crate::limits::memory::SMALL_BYTES_MAX;
use crate::status::Status;
use crate::transport::link::Inbound;

/// The body of a request.
pub(crate) enum RequestBody {
    Http1(Incoming),
    Http2(Inbound),
}

impl RequestBody {
    /// The next part; `None` after the last.
    ///
    /// # Errors
    /// `Canceled` if the client has cancelled the request or has disconnected.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        match self {
            Self::Http1(body) if body.is_end_stream() => Ok(None),
            Self::Http1(body) => match body.frame().await.transpose() {
                Ok(frame) => Ok(frame.map(|frame| frame.into_data().unwrap_or_default())),
                Err(error) => {
                    Err(Status::new(Code::Canceled, format!("context canceled: {error}")))
                }
            },
            Self::Http2(body) => body.next().await,
        }
    }

    /// Reads and drops the body of a request that is answered without it. Otherwise an HTTP/1
    /// connection would be reset, and a client that is still sending might never see the response.
    pub(crate) fn discard(self) {
        if let Self::Http1(mut body) = self
            && !body.is_end_stream()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(async move {
                let rest = async { while let Some(Ok(_)) = body.frame().await {} };
                let _ = tokio::time::timeout(REFUSED_READ, rest).await;
            });
        }
    }
}

/// The body of a response.
pub(crate) enum ReplyBody {
    /// `None` once hyper has taken it.
    Full(Option<Bytes>),
    /// Of unknown length.
    Pieces(BoxStream<'static, Bytes>),
}

impl ReplyBody {
    /// Makes a large body a [`Delivery`] on `connection`.
    pub(crate) fn delivered_on(self, connection: &Weak<Activity>) -> Self {
        let begin = || connection.upgrade().map(Delivery::on);
        match self {
            Self::Full(Some(data)) if data.len() > SMALL_BYTES_MAX => match begin() {
                Some(delivery) => delivery.attach_to(data).into(),
                None => data.into(),
            },
            Self::Pieces(pieces) => {
                let delivery = begin();
                let keep_delivery = move |_: &Bytes| {
                    let _kept = &delivery;
                };
                Self::Pieces(pieces.inspect(keep_delivery).boxed())
            }
            small @ Self::Full(_) => small,
        }
    }
}

impl From<Bytes> for ReplyBody {
    fn from(body: Bytes) -> Self {
        Self::Full(Some(body))
    }
}

impl Body for ReplyBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let next = match &mut *self {
            Self::Full(data) => Poll::Ready(data.take()),
            Self::Pieces(pieces) => pieces.poll_next_unpin(cx),
        };
        next.map(|data| data.map(|data| Ok(Frame::data(data))))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Full(Some(data)) => SizeHint::with_exact(data.len() as u64),
            _ => SizeHint::default(),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Full(None))
    }
}
