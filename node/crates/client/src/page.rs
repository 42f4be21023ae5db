//! `GET` over HTTP/1.0, whose responses are not chunked.

use std::io;

use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _};
use tokio::io::{AsyncWrite, AsyncWriteExt as _, BufReader};

use crate::Security;

/// A longer response is cut off. The largest page of a member, `/metrics`, has a few hundred
/// kilobytes.
const PAGE_BYTES_MAX: u64 = 16 << 20;

/// An HTTP response.
#[derive(Debug)]
pub struct Page {
    pub status: u16,
    head: String,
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

    /// As [`Page::get`], with only the start of the body. A long body has no length and ends with the
    /// connection, which the peer port of etcd can keep open for five more seconds.
    pub async fn get_start(
        socket: impl AsyncRead + AsyncWrite + Unpin,
        endpoint: &str,
        path: &str,
        body_bytes_max: u64,
    ) -> io::Result<Page> {
        Page::request(socket, endpoint, path, "\r\n", body_bytes_max).await
    }

    /// As [`Page::get`], with a body in the request, as `/members/hashkv` needs it.
    pub async fn get_with_body(
        socket: impl AsyncRead + AsyncWrite + Unpin,
        endpoint: &str,
        path: &str,
        body: &str,
    ) -> io::Result<Page> {
        let rest = format!("Content-Length: {}\r\n\r\n{body}", body.len());
        Page::request(socket, endpoint, path, &rest, PAGE_BYTES_MAX).await
    }

    /// `rest` is what follows the header `Host`.
    async fn request(
        mut socket: impl AsyncRead + AsyncWrite + Unpin,
        endpoint: &str,
        path: &str,
        rest: &str,
        body_bytes_max: u64,
    ) -> io::Result<Page> {
        let host = endpoint.split_once("://").map_or(endpoint, |(_, host)| host);
        let request = format!("GET {path} HTTP/1.0\r\nHost: {host}\r\n{rest}");
        socket.write_all(request.as_bytes()).await?;
        socket.flush().await?;
        let mut response = BufReader::new(socket.take(PAGE_BYTES_MAX));
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            if response.read_until(b'\n', &mut head).await? == 0 {
                let text = "the connection was closed without an HTTP response";
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, text));
            }
        }
        let head = String::from_utf8_lossy(&head).into_owned();
        let status = head.strip_prefix("HTTP/");
        let status = status.and_then(|rest| rest.split_whitespace().nth(1)?.parse().ok());
        let mut page = Page {
            status: status.ok_or_else(|| io::Error::other("the response is not HTTP"))?,
            head,
            body: String::new(),
        };
        let length = page.header("Content-Length").and_then(|text| text.parse().ok());
        let mut rest = response.take(length.unwrap_or(u64::MAX).min(body_bytes_max));
        let mut body = Vec::new();
        rest.read_to_end(&mut body).await?;
        page.body = String::from_utf8_lossy(&body).into_owned();
        Ok(page)
    }

    /// The first value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(':'));
        let (_, value) = headers.find(|(found, _)| found.eq_ignore_ascii_case(name))?;
        Some(value.trim())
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

    use super::*;

    async fn get(response: &str, is_closed: bool, body_bytes_max: u64) -> io::Result<Page> {
        let (client, mut server) = tokio::io::duplex(1024);
        server.write_all(response.as_bytes()).await?;
        if is_closed {
            server.shutdown().await?;
        }
        let page = Page::get_start(client, "https://a:1", "/", body_bytes_max);
        let page = tokio::time::timeout(Duration::from_secs(60), page).await?;
        let mut request = String::new();
        server.read_to_string(&mut request).await?;
        assert_eq!(request, "GET / HTTP/1.0\r\nHost: a:1\r\n\r\n");
        page
    }

    #[tokio::test]
    async fn a_body_ends_with_its_length_the_limit_or_the_connection() {
        let page = get("HTTP/1.0 404 No\r\ncontent-length: 2\r\n\r\nabc", false, 9).await.unwrap();
        assert_eq!((page.status, page.body.as_str()), (404, "ab"));
        let endless = "HTTP/1.0 200 OK\r\n\r\nabc";
        assert_eq!(get(endless, false, 1).await.unwrap().body, "a");
        assert_eq!(get(endless, true, 9).await.unwrap().body, "abc");
    }

    #[tokio::test]
    async fn another_response_is_an_error() {
        for other in ["", "HTTP/1.0 200 OK\r\n", "SSH-2.0 200\r\n\r\n"] {
            assert!(get(other, true, 9).await.is_err(), "{other:?}");
        }
    }
}
