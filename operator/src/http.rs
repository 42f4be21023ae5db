//! The operator's HTTP endpoints: `/metrics`, `/healthz`, `/readyz`.

use std::convert::Infallible;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;

use crate::metrics::Metrics;

/// A connection is closed if its request has not arrived by then.
const HEADERS_WITHIN: Duration = Duration::from_secs(10);

/// The state that the endpoints report.
#[derive(Debug, Default)]
pub(crate) struct HttpState {
    pub metrics: Metrics,
    /// The caches are filled, or another operator holds the lease and this one waits.
    pub ready: AtomicBool,
    /// The disruption budget blocks the drain of the operator's node.
    pub blocks_drain: AtomicBool,
}

/// Listens on the address until the process exits.
///
/// # Errors
/// The address cannot be bound.
pub(crate) async fn serve(
    address: SocketAddr,
    http_state: Arc<HttpState>,
) -> std::io::Result<SocketAddr> {
    let listener = bind(address).await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        loop {
            let stream = match listener.accept().await {
                Ok((stream, _)) => stream,
                Err(error) => {
                    // Probably out of file descriptors: retry, as that may pass.
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            let http_state = Arc::clone(&http_state);
            tokio::spawn(async move {
                let service = service_fn(|request| {
                    let answer = answer(&http_state, &request);
                    async move { Ok::<_, Infallible>(answer) }
                });
                // A client that disconnects is no error.
                let _ = hyper::server::conn::http1::Builder::new()
                    .timer(TokioTimer::new())
                    .header_read_timeout(HEADERS_WITHIN)
                    .serve_connection(TokioIo::new(stream), service)
                    .await;
            });
        }
    });
    Ok(address)
}

/// As for members, both `0.0.0.0` and `[::]` stand for all addresses of IPv4 and IPv6, or for those
/// of IPv4 if the kernel has no IPv6.
async fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    if !address.ip().is_unspecified() {
        return TcpListener::bind(address).await;
    }
    // In the network namespace of a Pod, an IPv6 socket also accepts IPv4, whatever the node's
    // setting `bindv6only` is.
    match TcpListener::bind((Ipv6Addr::UNSPECIFIED, address.port())).await {
        Err(error) if error.kind() != std::io::ErrorKind::AddrInUse => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
        }
        bound => bound,
    }
}

fn answer<B>(http_state: &HttpState, request: &Request<B>) -> Response<Full<Bytes>> {
    let (status, text) = match request.uri().path() {
        "/metrics" => (StatusCode::OK, http_state.metrics.text()),
        "/healthz" => (StatusCode::OK, "ok\n".to_owned()),
        "/readyz" if http_state.blocks_drain.load(Ordering::Acquire) => (
            StatusCode::SERVICE_UNAVAILABLE,
            "the node is cordoned and no other replica is ready; the operator works until it is evicted\n"
                .to_owned(),
        ),
        "/readyz" if http_state.ready.load(Ordering::Acquire) => {
            (StatusCode::OK, "ok\n".to_owned())
        }
        "/readyz" => (
            StatusCode::SERVICE_UNAVAILABLE,
            "the operator has not read all objects from the API server yet\n".to_owned(),
        ),
        _ => (StatusCode::NOT_FOUND, "not found\n".to_owned()),
    };
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    // Prometheus 3 rejects a scrape without a known content type.
    let plain = http::HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    response.headers_mut().insert(http::header::CONTENT_TYPE, plain);
    response
}
