//! The sockets of the client port and the peer port: TCP and unix sockets, plain and TLS.
//!
//! ```text
//!  Settings ──▶ Acceptor ──┐
//!                          ▼
//!  bind ──▶ Listener ──▶ Port::open ──▶ Stream + common name of the client certificate
//!
//!  Settings ──▶ Connector::connect ──▶ Stream
//! ```
//!
//! The settings and their effects are those of etcd's `transport.TLSInfo`. The files are read again
//! when they were replaced, so that new connections use them; an invalid replacement is logged, and
//! the previous content stays in use. TLS is rustls with the cryptography of ring and a
//! post-quantum key exchange; certificates and keys are those of the crate `x509`.
//!
//! Not in this crate: the flags (`quorate`), and what a connection carries (`rpc`, `rafthttp`).
#![forbid(unsafe_code)]

mod acceptor;
mod connector;
mod endpoint;
mod error;
mod files;
mod handshakes;
pub mod in_memory;
mod key;
mod key_exchange;
mod listener;
mod lookups;
mod offer;
mod port;
mod provider;
mod self_signed;
mod settings;
mod socket;
mod stream;
mod trusted;
mod verify;

pub use acceptor::{Acceptor, Protocols};
pub use connector::Connector;
pub use endpoint::Endpoint;
pub use error::Error;
pub use handshakes::{Aborted, aborted_handshakes, set_open_files, sockets_max};
pub use listener::{Address, Listener, Serving, bind};
pub use offer::Offer;
pub use port::{Opened, Port};
pub use provider::install_for_libraries;
pub use self_signed::self_signed;
pub use settings::{AllowedNames, CipherSuites, KeyPairFiles, Settings, Version, Versions};
pub use socket::{Remote, Socket};
pub use stream::{PeerCertificate, Stream};

// For `quorate reference limits`.
pub use acceptor::HANDSHAKE_TIMEOUT;
pub use files::FILES_CHECK_TIMEOUT;
pub use handshakes::HANDSHAKES_MAX;
