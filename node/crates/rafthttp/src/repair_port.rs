//! The peer port of a member that cannot start, and waits for a database to repair its own.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use http::Request;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tls::Serving;
use tokio::task::JoinSet;

use crate::config::{ClusterId, Timeouts};
use crate::listener::serve_single_requests;
use crate::repair::{DATABASE_PATH, RepairInbox, receive};
use crate::request::number_in;
use crate::response::Answer;
use crate::version::header;

/// Further URLs that peers announce are ignored.
const ANNOUNCED_URLS_MAX: usize = 32;

/// Serves the peer port until it is dropped. It closes a connection at any other request than a
/// database, as a member does that has not started yet.
pub struct RepairPort {
    inbox: RepairInbox,
    announced: Arc<Mutex<BTreeSet<String>>>,
    _listeners: JoinSet<()>,
}

impl RepairPort {
    /// Starts to serve in the current runtime.
    pub fn open(cluster_id: ClusterId, timeouts: Timeouts, listeners: Vec<Serving>) -> RepairPort {
        let inbox = RepairInbox::new(cluster_id, timeouts.clone());
        let announced: Arc<Mutex<BTreeSet<String>>> = Arc::default();
        let mut tasks = JoinSet::new();
        for listener in listeners {
            let inbox = inbox.clone();
            let announced = announced.clone();
            let respond =
                move |request| answer(cluster_id, inbox.clone(), announced.clone(), request);
            tasks.spawn(serve_single_requests(listener, timeouts.clone(), respond));
        }
        RepairPort { inbox, announced, _listeners: tasks }
    }

    /// The inbox of this port.
    pub fn inbox(&self) -> RepairInbox {
        self.inbox.clone()
    }

    /// The peer URLs of the members of this cluster that have dialled this port.
    pub fn announced_urls(&self) -> Vec<String> {
        self.announced.lock().iter().cloned().collect()
    }
}

/// An error closes the connection without a response.
async fn answer(
    cluster_id: ClusterId,
    inbox: RepairInbox,
    announced: Arc<Mutex<BTreeSet<String>>>,
    request: Request<Incoming>,
) -> io::Result<Answer> {
    if request.uri().path() == DATABASE_PATH {
        return receive(&inbox, request).await;
    }
    let headers = request.headers();
    if number_in(headers, header::CLUSTER_ID) == Some(cluster_id.0)
        && let Some(Ok(urls)) = headers.get(header::PEER_URLS).map(|urls| urls.to_str())
    {
        let mut announced = announced.lock();
        let room = ANNOUNCED_URLS_MAX.saturating_sub(announced.len());
        announced
            .extend(urls.split(',').filter(|url| !url.is_empty()).take(room).map(str::to_owned));
    }
    Err(io::ErrorKind::ConnectionRefused.into())
}
