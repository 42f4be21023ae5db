//! The reception of a database for a repair, by a member that runs or by one that cannot start.
//!
//! No route returns a database. The member asks a peer for one, with a random token, and the peer
//! posts the token and the database to the URL that the membership has for that member. So only a
//! process that could also receive a raft snapshot gets the data, and only the asked peer can send it.
//!
//! The path is not that of raft's snapshots: a member that runs must not step such a transfer.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tls::Serving;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::config::{ClusterId, Timeouts};
use crate::listener::serve_single_requests;
use crate::request::{next_piece, number_in};
use crate::response::{Answer, empty, text, with_cluster_id};
use crate::version::header;

pub(crate) const DATABASE_PATH: &str = "/quorate/repair/database";

/// Further URLs that peers announce are ignored.
const ANNOUNCED_URLS_MAX: usize = 32;

/// Accepts the database that this member has requested. Cheap to clone.
#[derive(Clone)]
pub struct RepairInbox(Arc<Shared>);

/// Serves the peer port until it is dropped. It closes a connection at any other request than a
/// database, as a member does that has not started yet.
pub struct RepairPort {
    inbox: RepairInbox,
    announced: Arc<Mutex<BTreeSet<String>>>,
    _listeners: JoinSet<()>,
}

struct Shared {
    cluster_id: ClusterId,
    timeouts: Timeouts,
    expected: Mutex<Option<(u64, oneshot::Sender<Transfer>)>>,
}

/// A database that is arriving. If it is dropped before its end, the sender gets an error.
pub struct Transfer {
    body: Incoming,
    /// The bytes that have arrived with the token.
    first: Option<Bytes>,
    stall: Duration,
    complete: Option<oneshot::Sender<()>>,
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
            let respond = move |request| answer(inbox.clone(), announced.clone(), request);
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

impl RepairInbox {
    pub(crate) fn new(cluster_id: ClusterId, timeouts: Timeouts) -> RepairInbox {
        RepairInbox(Arc::new(Shared { cluster_id, timeouts, expected: Mutex::default() }))
    }

    /// Accepts one database with this token from now on, and none with an earlier one.
    pub fn expect(&self, token: u64) -> oneshot::Receiver<Transfer> {
        let (sender, receiver) = oneshot::channel();
        *self.0.expected.lock() = Some((token, sender));
        receiver
    }
}

impl Transfer {
    /// The next bytes, or `None` after the last ones.
    ///
    /// # Errors
    /// The connection breaks or stalls.
    pub async fn next(&mut self) -> Result<Option<Bytes>, String> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        let piece = next_piece(&mut self.body, self.stall).await?;
        if let Some(complete) = self.complete.take_if(|_| piece.is_none()) {
            let _ = complete.send(());
        }
        Ok(piece)
    }
}

/// An error closes the connection without a response.
async fn answer(
    inbox: RepairInbox,
    announced: Arc<Mutex<BTreeSet<String>>>,
    request: Request<Incoming>,
) -> io::Result<Answer> {
    if request.uri().path() == DATABASE_PATH {
        return receive(&inbox, request).await;
    }
    let headers = request.headers();
    if number_in(headers, header::CLUSTER_ID) == Some(inbox.0.cluster_id.0)
        && let Some(Ok(urls)) = headers.get(header::PEER_URLS).map(|urls| urls.to_str())
    {
        let mut announced = announced.lock();
        let room = ANNOUNCED_URLS_MAX.saturating_sub(announced.len());
        announced
            .extend(urls.split(',').filter(|url| !url.is_empty()).take(room).map(str::to_owned));
    }
    Err(io::ErrorKind::ConnectionRefused.into())
}

/// Passes the body to the caller of [`RepairInbox::expect`], if it has the token.
pub(crate) async fn receive(inbox: &RepairInbox, request: Request<Incoming>) -> io::Result<Answer> {
    let RepairInbox(shared) = inbox;
    let mut body = request.into_body();
    let time_limit = shared.timeouts.read;
    let (token, first) = timeout(time_limit, read_token(&mut body, time_limit)).await??;
    let expected = shared.expected.lock().take_if(|(expected, _)| *expected == token);
    let Some((_, receiver)) = expected else {
        return Ok(text(StatusCode::CONFLICT, "this member has not requested this database"));
    };
    let (complete, is_complete) = oneshot::channel();
    let stall = shared.timeouts.snapshot_stall;
    let _ = receiver.send(Transfer { body, first: Some(first), stall, complete: Some(complete) });
    let answer = match is_complete.await {
        Ok(()) => empty(StatusCode::NO_CONTENT),
        Err(_) => text(StatusCode::INTERNAL_SERVER_ERROR, "the database was not saved"),
    };
    Ok(with_cluster_id(shared.cluster_id, answer))
}

/// Returns the token, and the bytes that have arrived after it.
async fn read_token(body: &mut Incoming, stall: Duration) -> io::Result<(u64, Bytes)> {
    let mut head = Vec::new();
    loop {
        if let Some((token, rest)) = head.split_first_chunk() {
            return Ok((u64::from_be_bytes(*token), Bytes::copy_from_slice(rest)));
        }
        let piece = next_piece(body, stall).await.map_err(io::Error::other)?;
        head.extend_from_slice(&piece.ok_or(io::ErrorKind::UnexpectedEof)?);
    }
}
