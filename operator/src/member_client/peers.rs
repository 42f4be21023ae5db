//! The peers that a member cannot reach.
//!
//! A member that only the others can reach still replicates and counts as healthy. When it leads,
//! they cannot forward renewals to it, and leases expire. Only a metric shows this beforehand.

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{CALL, Members};

/// The page of etcd has less than a tenth of this.
const PAGE_BYTES_MAX: u64 = 4 << 20;

impl Members {
    /// Their IDs. A member that serves no metrics at this URL has none.
    pub(super) async fn unreached_peers(&self, url: &str) -> Vec<u64> {
        let page = async {
            let uri: http::Uri = url.parse().ok()?;
            let address = uri.authority()?.to_string();
            match self.credentials_for(url) {
                Some(credentials) => {
                    let stream = credentials.for_http1().connect(uri).await.ok()?;
                    metrics(stream.into_inner(), &address).await
                }
                None => metrics(TcpStream::connect(&address).await.ok()?, &address).await,
            }
        };
        let page = tokio::time::timeout(CALL, page).await.ok().flatten();
        page.iter().flat_map(|text| text.lines()).filter_map(inactive_peer).collect()
    }
}

/// With HTTP/1.0 the response has no chunks, and ends with the connection.
async fn metrics(mut stream: impl AsyncRead + AsyncWrite + Unpin, host: &str) -> Option<String> {
    let request = format!("GET /metrics HTTP/1.0\r\nHost: {host}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut page = Vec::new();
    // A server may close a connection with TLS without announcing it.
    let _ = stream.take(PAGE_BYTES_MAX).read_to_end(&mut page).await;
    Some(String::from_utf8_lossy(&page).into_owned())
}

fn inactive_peer(line: &str) -> Option<u64> {
    let labels = line.strip_prefix("etcd_network_active_peers{")?;
    let (_, id) = labels.strip_suffix("\"} 0")?.split_once("Remote=\"")?;
    u64::from_str_radix(id, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_inactive_peers_are_read_from_the_metrics() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
            let page = "HTTP/1.0 200 OK\r\n\r\n\
                etcd_network_active_peers{Local=\"a\",Remote=\"b\"} 1\n\
                etcd_network_active_peers{Local=\"a\",Remote=\"8e9e05c52164694d\"} 0\n";
            stream.write_all(page.as_bytes()).await.unwrap();
        });
        let unreached = Members::default().unreached_peers(&url).await;
        assert_eq!(unreached, [0x8e9e_05c5_2164_694d]);
    }
}
