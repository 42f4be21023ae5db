//! The two kinds of ports of a member.

/// Which port, for the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    Client,
    Peer,
}
