//! The reception of a database for a repair, by a member that runs or by one that cannot start.
//!
//! No route returns a database. The member asks a peer for one, with a random token, and the peer
//! posts the token and the database to the URL that the membership has for that member. So only a
//! process that could also receive a raft snapshot gets the data, and only the asked peer can send it.
//!
//! The path is not that of raft's snapshots: a member that runs must not step such a transfer.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::config::{ClusterId, Timeouts};
use crate::request::next_piece;
use crate::response::{Answer, empty, text, with_cluster_id};

pub(crate) const DATABASE_PATH: &str = "/quorate/repair/database";

/// Accepts the database that this member has requested. Cheap to clone.
#[derive(Clone)]
pub struct RepairInbox(Arc<Shared>);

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
