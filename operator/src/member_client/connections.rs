//! The connections to members. They are opened by their first call, and reused by later reconciles.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use client::Connection;
use http::Uri;
use parking_lot::Mutex;
use tls::Stream;
use tokio::net::TcpStream;

use super::ASK;
use super::credentials::Credentials;

/// When there are more connections, all are closed, and with them those of deleted members. Two for
/// every cluster of a large installation.
const CONNECTIONS_MAX: usize = 2048;

/// One connection for each URL.
#[derive(Default)]
pub(super) struct Connections(Mutex<HashMap<String, Arc<Slot>>>);

struct Slot {
    credentials: Option<Credentials>,
    /// Locked while it is opened, so that concurrent calls share one connection.
    connection: tokio::sync::Mutex<Option<Connection>>,
}

impl Connections {
    /// The connection with these credentials; a new one if the member has ended the last.
    pub(super) async fn get(
        &self,
        url: &str,
        credentials: Option<Credentials>,
    ) -> io::Result<Connection> {
        let slot = self.slot(url, credentials);
        let mut known = slot.connection.lock().await;
        if let Some(connection) = known.as_ref().filter(|connection| connection.is_open()) {
            return Ok(connection.clone());
        }
        let invalid = |why| io::Error::other(format!("it is no valid address of a member: {why}"));
        let uri: Uri = url.parse().map_err(|error| invalid(format!("{error}")))?;
        let (Some(scheme), Some(authority)) = (uri.scheme(), uri.authority()) else {
            return Err(invalid("expected http://host:port or https://host:port".to_owned()));
        };
        let late = |_| io::Error::other(format!("no answer within {ASK:?}"));
        let socket = tokio::time::timeout(ASK, open(&uri, slot.credentials.clone()));
        let socket = socket.await.map_err(late)??;
        let connection = Connection::to_untrusted(socket, &format!("{scheme}://{authority}")).await;
        Ok(known.insert(connection.map_err(io::Error::other)?).clone())
    }

    /// Drops the connection, so that the next call opens a new one.
    pub(super) fn forget(&self, url: &str) {
        self.0.lock().remove(url);
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    fn slot(&self, url: &str, credentials: Option<Credentials>) -> Arc<Slot> {
        let mut slots = self.0.lock();
        let is_same = |slot: &&Arc<Slot>| match (&slot.credentials, &credentials) {
            (Some(known), Some(credentials)) => known.is(credentials),
            (known, credentials) => known.is_none() && credentials.is_none(),
        };
        if let Some(slot) = slots.get(url).filter(is_same) {
            return Arc::clone(slot);
        }
        if slots.len() >= CONNECTIONS_MAX {
            slots.clear();
        }
        let slot = Arc::new(Slot { credentials, connection: tokio::sync::Mutex::default() });
        slots.insert(url.to_owned(), Arc::clone(&slot));
        slot
    }
}

/// Opens a socket to a member, with TLS if there are credentials.
pub(super) async fn open(
    uri: &Uri,
    credentials: Option<Credentials>,
) -> io::Result<Stream<TcpStream>> {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    if let Some(credentials) = credentials {
        let stream = credentials.connect(host, uri.port_u16().unwrap_or(443)).await?;
        return Ok(Stream::Tls(Box::new(stream.into())));
    }
    // A token or a password must not leave in plain text.
    if uri.scheme_str() == Some("https") {
        return Err(io::Error::other("it needs TLS, and the operator has no certificate for it"));
    }
    let socket = TcpStream::connect((host, uri.port_u16().unwrap_or(80))).await?;
    socket.set_nodelay(true)?;
    Ok(Stream::Plain(socket))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_connection_is_shared_until_the_member_closes_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let connections = Connections::default();
        let (first, second) =
            tokio::join!(connections.get(&url, None), connections.get(&url, None));
        let both = [first.unwrap(), second.unwrap()];
        drop(listener.accept().await.unwrap());
        let closed = async {
            while both.iter().any(Connection::is_open) {
                tokio::task::yield_now().await;
            }
        };
        let limit = Duration::from_secs(60);
        tokio::time::timeout(limit, closed).await.expect("both are the same connection");
        assert!(connections.get(&url, None).await.unwrap().is_open());
    }

    #[tokio::test]
    async fn a_url_with_tls_gets_no_plain_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let error = Connections::default().get(&url, None).await.unwrap_err();
        assert!(error.to_string().contains("needs TLS"), "{error}");
    }
}
