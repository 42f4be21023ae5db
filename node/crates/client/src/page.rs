//! One `GET` over HTTP/1.1, on a connection that the caller has opened. The caller limits the time.

use std::error::Error;
use std::io;

use http::header::{CONNECTION, HOST};
use http::{HeaderMap, Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::Security;

/// A longer response is cut off. The largest page of a member, `/metrics`, has a few hundred
/// kilobytes.
pub const PAGE_BYTES_MAX: u64 = 16 << 20;

/// An HTTP response.
#[derive(Debug)]
pub struct Page {
    pub status: u16,
    headers: HeaderMap,
    pub body: String,
}

impl Page {
    /// Requests `path` on a new connection to `endpoint`, which is `host:port` or a URL without a path.
    ///
    /// # Errors
    /// The connection fails, or the response is not HTTP.
    pub async fn get(
        socket: impl AsyncRead + AsyncWrite + Unpin,
        endpoint: &str,
        path: &str,
    ) -> io::Result<Page> {
        Page::get_start(socket, endpoint, path, PAGE_BYTES_MAX).await
    }

    /// As [`Page::get`], with only the start of the body.
    pub async fn get_start(
        socket: impl AsyncRead + AsyncWrite + Unpin,
        endpoint: &str,
        path: &str,
        body_bytes_max: u64,
    ) -> io::Result<Page> {
        Page::request(socket, endpoint, path, "", body_bytes_max).await
    }

    /// As [`Page::get`], with a body in the request, as `/members/hashkv` needs it.
    pub async fn get_with_body(
        socket: impl AsyncRead + AsyncWrite + Unpin,
        endpoint: &str,
        path: &str,
        body: &str,
    ) -> io::Result<Page> {
        Page::request(socket, endpoint, path, body, PAGE_BYTES_MAX).await
    }

    async fn request(
        socket: impl AsyncRead + AsyncWrite + Unpin,
        endpoint: &str,
        path: &str,
        body: &str,
        body_bytes_max: u64,
    ) -> io::Result<Page> {
        let host = endpoint.split_once("://").map_or(endpoint, |(_, host)| host);
        let request = Request::get(path).header(HOST, host).header(CONNECTION, "close");
        let request = request.body(body.to_owned()).map_err(io::Error::other)?;
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(socket)).await.map_err(io_error)?;
        // It is not a task of its own, so the socket is closed as soon as the caller gives up.
        let drive = async {
            // The response receives the error of the connection.
            let _ = connection.await;
            std::future::pending().await
        };
        let read = async { Page::read(sender.send_request(request).await?, body_bytes_max).await };
        tokio::select! {
            biased;
            page = read => page.map_err(io_error),
            never = drive => never,
        }
    }

    async fn read(response: Response<Incoming>, body_bytes_max: u64) -> hyper::Result<Page> {
        let bytes_max = usize::try_from(body_bytes_max).unwrap_or(usize::MAX);
        let (head, mut frames) = response.into_parts();
        let mut body = Vec::new();
        while body.len() < bytes_max
            && let Some(frame) = frames.frame().await
        {
            body.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
        body.truncate(bytes_max);
        let body = String::from_utf8_lossy(&body).into_owned();
        Ok(Page { status: head.status.as_u16(), headers: head.headers, body })
    }

    /// The first value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

/// hyper's own text omits the error of the socket, by which callers recognize an alert of TLS.
fn io_error(error: hyper::Error) -> io::Error {
    let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
    if let Some(cause) = causes.find_map(|cause| cause.downcast_ref::<io::Error>()) {
        io::Error::new(cause.kind(), cause.to_string())
    } else if error.is_parse() {
        io::Error::other(format!("the response is not HTTP: {error}"))
    } else {
        let text = "the connection was closed without an HTTP response";
        io::Error::new(io::ErrorKind::UnexpectedEof, text)
    }
}

/// Reads a page of an endpoint of [`Security::endpoint`].
pub async fn get(endpoint: &str, security: &Security, path: &str) -> io::Result<Page> {
    let socket = security.connect_http1(endpoint).await?;
    Page::get(socket, endpoint, path).await
}

/// Reads `/metrics`.
pub async fn metrics(endpoint: &str, security: &Security) -> io::Result<Page> {
    get(endpoint, security, "/metrics").await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    async fn get(response: &str, is_closed: bool, body_bytes_max: u64) -> io::Result<Page> {
        let (client, mut server) = tokio::io::duplex(1024);
        let respond = async {
            let expected = b"GET / HTTP/1.1\r\nhost: a:1\r\nconnection: close\r\n\r\n";
            let mut request = vec![0; expected.len()];
            server.read_exact(&mut request).await.unwrap();
            assert_eq!(request, expected);
            server.write_all(response.as_bytes()).await.unwrap();
            if is_closed {
                server.shutdown().await.unwrap();
            }
        };
        let page = Page::get_start(client, "https://a:1", "/", body_bytes_max);
        let both = async { tokio::join!(page, respond).0 };
        tokio::time::timeout(Duration::from_secs(60), both).await.expect("the request ends")
    }

    #[tokio::test]
    async fn a_body_ends_with_its_length_its_last_chunk_the_limit_or_the_connection() {
        let page = get("HTTP/1.0 404 No\r\ncontent-length: 2\r\n\r\nabc", false, 9).await.unwrap();
        assert_eq!((page.status, page.body.as_str()), (404, "ab"));
        assert_eq!(page.header("Content-Length"), Some("2"));
        let chunks =
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n1\r\nb\r\n0\r\n\r\n";
        assert_eq!(get(chunks, false, 9).await.unwrap().body, "ab");
        let endless = "HTTP/1.0 200 OK\r\n\r\nabc";
        assert_eq!(get(endless, false, 1).await.unwrap().body, "a");
        assert_eq!(get(endless, true, 9).await.unwrap().body, "abc");
    }

    #[tokio::test]
    async fn another_response_is_an_error() {
        for (other, expected) in [
            ("", "closed without an HTTP response"),
            ("HTTP/1.0 200 OK\r\n", "closed without an HTTP response"),
            ("SSH-2.0 200\r\n\r\n", "not HTTP"),
            ("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\na", "end of file"),
        ] {
            let error = get(other, true, 9).await.expect_err(other).to_string();
            assert!(error.contains(expected), "{other:?}: {error}");
        }
    }
}
