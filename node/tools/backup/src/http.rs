//! A server that responds to every HTTP request with the same document: the progress, or the metrics.

use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, Result};
use replica::wait;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// A connection is closed after this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The rest of a longer request is not read.
const REQUEST_BYTES_MAX: u64 = 8 << 10;

/// Serves the result of `body` in the background.
pub(crate) fn serve(
    address: SocketAddr,
    content_type: &'static str,
    body: impl Fn() -> String + Send + 'static,
) -> Result<()> {
    // As for a member, 0.0.0.0 includes the addresses of IPv6, if the node supports it.
    let both = SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port()));
    let both = address.ip().is_unspecified().then_some(both);
    let addresses: Vec<SocketAddr> = both.into_iter().chain([address]).collect();
    let listener = wait(TcpListener::bind(addresses.as_slice()))
        .with_context(|| format!("cannot listen on {address}"))?;
    tokio::spawn(async move {
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                // There are too many connections; they end within this time.
                tokio::time::sleep(REQUEST_TIMEOUT).await;
                continue;
            };
            let response = respond(stream, content_type, body());
            tokio::spawn(tokio::time::timeout(REQUEST_TIMEOUT, response));
        }
    });
    Ok(())
}

async fn respond(mut stream: TcpStream, content_type: &str, body: String) -> io::Result<()> {
    let mut lines = BufReader::new((&mut stream).take(REQUEST_BYTES_MAX)).lines();
    while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
    let response = format!("HTTP/1.0 200 OK\r\nContent-Type: {content_type}\r\n\r\n{body}");
    stream.write_all(response.as_bytes()).await
}
