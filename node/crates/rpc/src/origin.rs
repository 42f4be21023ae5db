//! The client of a connection, which all its calls share.

use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Instant;

use server::{MemberId, RelayedClient};
use tls::Remote;
use tokio::sync::Mutex;

/// Where the calls of a connection come from.
#[derive(Debug)]
pub(crate) struct Origin {
    pub remote: Remote,
    pub is_tls: bool,
    /// The common name of the client's certificate, which was verified; empty if it has none. `None`
    /// without `--client-cert-auth`.
    pub common_name: Option<Arc<str>>,
    /// The name of that certificate for the audit log, also without `--client-cert-auth`; `None` while that log is off.
    pub certificate: Option<Arc<str>>,
    /// Whether the connection is a tunnel of a peer. Its calls are neither rejected nor relayed again.
    pub is_relayed: bool,
    /// The highest revision that its client has seen in a response of a peer; 0 if there is none.
    pub relayed_revision: AtomicI64,
    /// Locked while it is opened, so that a connection has only one.
    pub tunnel: Mutex<Option<Box<Attempt>>>,
}

/// The last attempt to open a tunnel.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub peer: MemberId,
    pub result: Result<Tunnel, Failures>,
}

/// The first and the last of the attempts in a row that have failed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Failures {
    pub first: Instant,
    pub last: Instant,
}

/// The connection on which this member relays the calls of one client.
#[derive(Debug, Clone)]
pub(crate) struct Tunnel {
    pub connection: client::Connection,
    pub is_tls: bool,
}

impl Origin {
    /// The origin of the calls in a tunnel of a peer.
    pub(crate) fn relayed(client: RelayedClient) -> Self {
        Self {
            remote: client.address.map_or(Remote::Unix, Remote::Tcp),
            is_tls: false,
            common_name: client.common_name.map(Arc::from),
            certificate: client.certificate.map(Arc::from),
            is_relayed: true,
            relayed_revision: AtomicI64::default(),
            tunnel: Mutex::default(),
        }
    }

    /// What the peer at the other end of a tunnel must know.
    pub(crate) fn describe(&self) -> RelayedClient {
        let certificate = self.certificate.as_ref().or(self.common_name.as_ref());
        RelayedClient {
            address: match self.remote {
                Remote::Tcp(address) => Some(address),
                Remote::Unix => None,
            },
            common_name: self.common_name.as_deref().map(str::to_owned),
            certificate: certificate.map(ToString::to_string),
        }
    }
}
