//! The side of a healthy member in a relay: it accepts the tunnels of a sick peer, and passes them
//! to its serving threads.

use bytes::Bytes;
use rafthttp::ServeTunnel;
use sha2::{Digest as _, Sha256};
use tokio::sync::{Mutex, mpsc};

use crate::member::Member;
use crate::peers::relay::{AcceptedTunnel, PADDING_BYTES, Request};

/// Tunnels that wait for a serving thread. Further ones are refused, and their calls wait at their own
/// member.
const TUNNELS_WAITING_MAX: usize = 128;

/// The queue of accepted tunnels, which all serving threads read.
pub(crate) struct Tunnels {
    sender: mpsc::Sender<AcceptedTunnel>,
    receiver: Mutex<mpsc::Receiver<AcceptedTunnel>>,
}

impl Default for Tunnels {
    fn default() -> Tunnels {
        let (sender, receiver) = mpsc::channel(TUNNELS_WAITING_MAX);
        Tunnels { sender, receiver: Mutex::new(receiver) }
    }
}

impl Member {
    /// Waits for the next connection that a peer relays.
    pub async fn next_tunnel(&self) -> AcceptedTunnel {
        let next = self.tunnels.receiver.lock().await.recv().await;
        next.expect("the member has the sender")
    }

    /// A digest of what the audit log records, and of what happens if it cannot; `None` without one.
    pub fn audit_rules(&self) -> Option<u64> {
        let config = &self.audit.as_ref()?.config;
        let digest = Sha256::digest(format!("{:?} {:?}", config.policy, config.on_failure));
        digest.first_chunk().copied().map(u64::from_be_bytes)
    }

    /// Answers the check of a peer that looks for a relay.
    pub(crate) async fn check_relay(&self, request: &Bytes) -> Result<Bytes, &'static str> {
        self.admit_relay(request).await?;
        let mut response = b"{}".to_vec();
        response.resize(PADDING_BYTES, b' ');
        Ok(response.into())
    }

    /// Answers the request for a tunnel.
    pub(crate) async fn accept_tunnel(&self, request: &Bytes) -> Result<ServeTunnel, &'static str> {
        let client = self.admit_relay(request).await?.client;
        let place = self.tunnels.sender.clone().try_reserve_owned();
        let place = place.map_err(|_| "too many tunnels wait for a serving thread")?;
        Ok(Box::new(move |socket| drop(place.send(AcceptedTunnel { client, socket }))))
    }

    async fn admit_relay(&self, request: &Bytes) -> Result<Request, &'static str> {
        let request = self.peers.verify_relay(request).await?;
        if request.audit_rules.is_some() && request.audit_rules != self.audit_rules() {
            return Err("the sender has an audit log, and this member none with the same rules");
        }
        if !self.lifecycle.is_published() || self.lifecycle.is_stopping() {
            return Err(crate::peers::STARTING_OR_STOPPING);
        }
        Ok(request)
    }
}
