//! A server that responds to every HTTP request with the same document: the progress, or the metrics.

use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use hyper::Response;
use hyper::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use replica::wait;
use tokio::net::TcpListener;

/// A connection is closed after this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// A longer request gets the status 431.
const REQUEST_BYTES_MAX: usize = 8 << 10;

/// Serves the result of `body` in the background.
pub(crate) fn serve(
    address: SocketAddr,
    content_type: &'static str,
    body: impl Fn() -> String + Send + Sync + 'static,
) -> Result<()> {
    // As for a member, 0.0.0.0 includes the addresses of IPv6, if the node supports it.
    let both = SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port()));
    let both = address.ip().is_unspecified().then_some(both);
    let addresses: Vec<SocketAddr> = both.into_iter().chain([address]).collect();
    let listener = wait(TcpListener::bind(addresses.as_slice()))
        .with_context(|| format!("cannot listen on {address}"))?;
    tokio::spawn(accept(listener, content_type, body));
    Ok(())
}

async fn accept(
    listener: TcpListener,
    content_type: &'static str,
    body: impl Fn() -> String + Send + Sync + 'static,
) {
    let body = Arc::new(body);
    let service = service_fn(move |_| {
        std::future::ready(Response::builder().header(CONTENT_TYPE, content_type).body(body()))
    });
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            // There are too many connections; they end within this time.
            tokio::time::sleep(REQUEST_TIMEOUT).await;
            continue;
        };
        let connection = http1::Builder::new()
            .keep_alive(false)
            .half_close(true)
            .max_buf_size(REQUEST_BYTES_MAX)
            .title_case_headers(true)
            .serve_connection(TokioIo::new(stream), service.clone());
        tokio::spawn(tokio::time::timeout(REQUEST_TIMEOUT, connection));
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn a_silent_client_delays_no_other_and_a_long_request_is_rejected() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(accept(listener, "text/plain", || "page".to_owned()));
        let silent = TcpStream::connect(address).await.unwrap();
        let response_to = async |request: String| {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            response
        };
        let page = response_to("GET / HTTP/1.0\r\n\r\n".to_owned()).await;
        assert!(page.starts_with("HTTP/1.0 200 OK\r\nContent-Type: text/plain\r\n"), "{page}");
        assert!(page.ends_with("\r\n\r\npage"), "{page}");
        let still_open = silent.try_read(&mut [0]).unwrap_err();
        assert_eq!(still_open.kind(), std::io::ErrorKind::WouldBlock);
        let long = format!("{:a<REQUEST_BYTES_MAX$}", "GET / HTTP/1.1\r\nX: ");
        let rejection = response_to(long).await;
        assert!(rejection.starts_with("HTTP/1.1 431 "), "{rejection}");
    }
}
