//! Discovery: finds the members of a new cluster, in place of `--initial-cluster`.
//!
//! ```text
//!   --discovery-endpoints   service ─▶ registry    every member registers at a running etcd or Quorate
//!                                                  cluster, and waits until all have done so
//!   --discovery-srv         srv                     SRV records list the members
//! ```
//!
//! Both return names and peer URLs, and write nothing to this host. A member with data never uses
//! them.
#![forbid(unsafe_code)]

mod registry;
pub mod service;
pub mod srv;

/// A peer URL of a member, as in `--initial-cluster`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub name: String,
    pub url: String,
}

/// The member that searches its cluster.
#[derive(Debug, Clone, Copy)]
pub struct Own<'a> {
    /// `--name`
    pub name: &'a str,
    /// `--initial-advertise-peer-urls`
    pub peer_urls: &'a [String],
}

/// The reason why the members cannot be determined, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl Error {
    /// An error of the discovery service: etcd's text, then the details.
    fn service(cause: &str, details: &str) -> Error {
        Error(format!("failed to join discovery cluster ({cause}): {details}"))
    }

    /// An error of the SRV records: etcd's text, then the details.
    fn srv(text: &str) -> Error {
        Error(format!("error setting up initial cluster: {text}"))
    }
}
