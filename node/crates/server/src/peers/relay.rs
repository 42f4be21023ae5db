//! The relay between members: which peer accepts the calls of a sick member, and the tunnels to it.
//!
//! A tunnel carries the calls of one client's connection, and the peer trusts what the sick member
//! states about that client. So a request must prove that it comes from a member: it has the random
//! number of the sender's process, and the peer has that confirmed at the sender's own peer URL.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rafthttp::{Duplex, Question};
use raftpb::MemberId;
use serde::{Deserialize, Serialize};

use crate::peers::{Peers, with_deadlines};

/// A check and its response fill several packets. A link that loses only large ones would pass a small
/// check, and then lose the calls.
pub(crate) const PADDING_BYTES: usize = 20_000;

/// The time for a peer to confirm the sender of a request.
const CONFIRMATION_TIME_MAX: Duration = Duration::from_secs(1);

/// What the member that has accepted a connection knows about its client.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RelayedClient {
    /// `None` for a unix socket.
    pub address: Option<SocketAddr>,
    /// The common name of its certificate, if that may identify its user.
    pub common_name: Option<String>,
    /// The name of that certificate for the audit log.
    pub certificate: Option<String>,
}

/// The connection of a client that a peer relays.
pub struct AcceptedTunnel {
    pub client: RelayedClient,
    pub socket: Box<dyn Duplex>,
}

/// The request of a check, and of a tunnel.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    from: u64,
    process: u64,
    /// The rules of the sender's audit log, which its calls must not escape by being relayed.
    pub audit_rules: Option<u64>,
    pub client: RelayedClient,
}

impl Peers {
    /// Whether a peer would execute the calls of this member's clients, and large packets pass.
    pub(super) async fn accepts_relay(
        &self,
        url: &str,
        audit_rules: Option<u64>,
        deadline: Instant,
    ) -> bool {
        let mut body = self.relay_request(audit_rules, RelayedClient::default());
        body.resize(PADDING_BYTES, b' ');
        let peer_client = self.peer_client(deadline);
        let answer = peer_client.ask(url, self.cluster_id, Question::Relay, body.into()).await;
        answer.inspect_err(|error| tracing::debug!(%error, "a peer accepts no calls")).is_ok()
    }

    /// Opens a tunnel for a client. Also returns whether it has TLS.
    ///
    /// # Errors
    /// That of the last URL of the peer.
    pub async fn open_tunnel(
        &self,
        peer: MemberId,
        client: RelayedClient,
        audit_rules: Option<u64>,
        deadline: Instant,
    ) -> Result<(Box<dyn Duplex>, bool), rafthttp::Error> {
        let request = self.relay_request(audit_rules, client);
        let mut last = rafthttp::Error::NoUrl { what: "a tunnel" };
        for (url, deadline) in with_deadlines(&self.urls(peer), Instant::now(), deadline) {
            match self.peer_client(deadline).tunnel(&url, &request).await {
                Ok(opened) => return Ok(opened),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Decodes a request, and checks that a member has sent it.
    pub(crate) async fn verify_relay(&self, request: &Bytes) -> Result<Request, &'static str> {
        let request: Request =
            serde_json::from_slice(request).map_err(|_| "error unmarshalling request")?;
        let from = MemberId(request.from);
        if self.state.get().cluster.get().member(from).is_none() {
            return Err("the sender is not a member of this cluster");
        }
        if self.confirmed_processes.lock().get(&from) == Some(&request.process) {
            return Ok(request);
        }
        let now = Instant::now();
        for (url, deadline) in with_deadlines(&self.urls(from), now, now + CONFIRMATION_TIME_MAX) {
            let peer_client = self.peer_client(deadline);
            let confirmed =
                peer_client.is_member(&url, self.cluster_id, from, Some(request.process));
            if confirmed.await.unwrap_or(false) {
                self.confirmed_processes.lock().insert(from, request.process);
                return Ok(request);
            }
        }
        Err("the member does not confirm at its peer URL that it has sent this request")
    }

    fn relay_request(&self, audit_rules: Option<u64>, client: RelayedClient) -> Vec<u8> {
        let request = Request { from: self.id.0, process: self.process, audit_rules, client };
        serde_json::to_vec(&request).expect("it has only numbers and texts")
    }
}
