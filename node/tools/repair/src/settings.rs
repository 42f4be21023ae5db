//! The settings of the member, as the program passes them.

use std::net::SocketAddr;
use std::path::PathBuf;

/// What a repair needs of the settings of its member.
pub struct Settings {
    pub member: server::config::Config,
    /// The TCP addresses of `--listen-peer-urls`.
    pub peer_addresses: Vec<SocketAddr>,
    /// Those of the client port, then those of the peer port.
    pub certificates: [Certificates; 2],
}

/// The files with which one port of the member could call the other members.
pub struct Certificates {
    pub authority: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
}
