//! Errors of requests to peers. Each text names the URL, what failed, and what to do.

use std::time::Duration;

/// The reason why a request to a peer failed.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum Error {
    #[error(
        "invalid peer URL {url:?}: {reason}; expected http://HOST:PORT or https://HOST:PORT without a path"
    )]
    BadUrl { url: String, reason: &'static str },
    #[error("no peer URL for {what}; specify at least one")]
    NoUrl { what: &'static str },
    #[error(
        "cannot connect to {url}: {reason}; check that the member runs and that its \
         --listen-peer-urls covers this address"
    )]
    Unreachable { url: String, reason: String },
    #[error(
        "no response from {url} within {}; the member may be stopped, overloaded or disconnected: \
         check its log and the network", millis(*.waited)
    )]
    Timeout { url: String, waited: Duration },
    /// The connection ended before the response was complete.
    #[error(
        "connection to {url} failed before the response was complete: {reason}; if this \
         address uses TLS or is not a peer port, correct the peer URL"
    )]
    Broken { url: String, reason: String },
    /// A response with an unexpected HTTP status.
    #[error("{url} answered {status}: {body}")]
    Status {
        url: String,
        status: u16,
        /// Without the newline at its end.
        body: String,
    },
    #[error(
        "{url} sent an invalid response: {reason}; check that it is the peer \
         port of an etcd 3 member"
    )]
    Unreadable { url: String, reason: String },
    #[error("{url} sent a response of more than {limit} bytes")]
    TooLarge { url: String, limit: usize },
    /// The response lacks this cluster's ID.
    #[error(
        "{url} responded with status {status} ({body:?}), but without the ID of this cluster; \
         expected a member there: check the peer URL, and any proxy in front of it"
    )]
    Foreign { url: String, status: u16, body: String },
    /// The peer's cluster ID differs from this member's.
    #[error(
        "{url} belongs to another cluster ({theirs}, expected {ours}); check the peer URLs \
         and --initial-cluster-token of both"
    )]
    ClusterIdMismatch { url: String, theirs: String, ours: String },
    #[error(
        "{url} is not compatible with version {ours} of this member; upgrade the older of the two"
    )]
    IncompatibleVersion { url: String, ours: String },
    /// According to the peer, this member was removed from the cluster.
    #[error(
        "{url} reports that this member was removed from the cluster ({reason}); stop it, remove its \
         data directory, and add it as a new member if it is still needed"
    )]
    Removed {
        url: String,
        /// The text of the response; a Quorate member adds the time of the removal.
        reason: String,
    },
    /// According to the peer, another process runs as this member.
    #[error("{url} reports that another process runs as this member: {reason}")]
    Duplicate { url: String, reason: String },
    /// The peer's membership does not contain this member yet.
    #[error("{url} does not have this member in its membership yet; it will when it has caught up")]
    Unknown { url: String },
    /// The database to send could not be read to its end.
    #[error("reading the database to send to {url} failed: {reason}")]
    Source { url: String, reason: String },
    /// The peer's stream violates the framing.
    #[error("stream from {url}: {error}")]
    Codec { url: String, error: crate::codec::Error },
}

impl Error {
    /// Whether nothing shows that the peer's machine was reached. One that refuses the connection
    /// was reached, and the member there is down.
    pub fn is_silence(&self) -> bool {
        match self {
            Error::Timeout { .. } => true,
            Error::Unreachable { reason, .. } => !reason.contains("Connection refused"),
            _ => false,
        }
    }
}

fn millis(time: Duration) -> String {
    format!("{} ms", time.as_millis())
}

/// An error with its causes in one line. hyper's text does not contain the cause.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        source = cause.source();
    }
    text
}
