//! The peers that a member cannot reach.
//!
//! A member that only the others can reach still replicates and counts as healthy. When it leads,
//! they cannot forward renewals to it, and leases expire. Only a metric shows this beforehand.

use client::Page;

use super::credentials::Credentials;
use super::{CALL, Members, connections};

/// The page of etcd has less than a tenth of this.
const PAGE_BYTES_MAX: u64 = 4 << 20;

impl Members {
    /// Their IDs. A member that serves no metrics at this URL has none.
    pub(super) async fn unreached_peers(&self, url: &str) -> Vec<u64> {
        let page = async {
            let uri = url.parse().ok()?;
            let credentials = self.credentials_for(url).map(Credentials::for_http1);
            let socket = connections::open(&uri, credentials).await.ok()?;
            let host = uri.authority()?.as_str();
            Page::get_start(socket, host, "/metrics", PAGE_BYTES_MAX).await.ok()
        };
        let page = tokio::time::timeout(CALL, page).await.ok().flatten();
        page.iter().flat_map(|page| page.body.lines()).filter_map(inactive_peer).collect()
    }
}

fn inactive_peer(line: &str) -> Option<u64> {
    let labels = line.strip_prefix("etcd_network_active_peers{")?;
    let (_, id) = labels.strip_suffix("\"} 0")?.split_once("Remote=\"")?;
    u64::from_str_radix(id, 16).ok()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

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
