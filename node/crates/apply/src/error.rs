//! Errors: those that are returned to the client, and those that stop the member.

/// An error after which this member must stop: its data are damaged, its disk has failed, or it is
/// too old for the cluster. The current entry is not ended, so no part of it is committed.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// An error of the key-value store.
    #[error("apply entry {index}: {error}")]
    Mvcc {
        /// The index of the entry; 0 at start.
        index: u64,
        error: mvcc::Error,
    },
    #[error("cannot read the database: {0}")]
    Backend(#[from] backend::Error),
    /// Invalid leases in the database.
    #[error(transparent)]
    Lease(#[from] lease::Error),
    /// Invalid users or roles in the database.
    #[error(transparent)]
    Auth(#[from] auth::Error),
    /// Invalid members in the database of a snapshot.
    #[error("members in the database: {0}")]
    Membership(#[from] membership::Error),
    /// An invalid record in the bucket `alarm`.
    #[error("alarm record {key:02x?} is damaged: {reason}")]
    Alarm { key: Vec<u8>, reason: String },
    /// The cluster version is newer than this program.
    #[error(
        "entry {index} sets the cluster version to {cluster}, but this server is {server}: {way_back}"
    )]
    TooOld {
        index: u64,
        /// The cluster version set by this entry.
        cluster: String,
        server: String,
        way_back: String,
    },
    /// A member has started whose addition this member has rejected.
    #[error(
        "failed to update; member unknown: entry {index} publishes member {id}, which the cluster has added and this member has not. Give all members the same --max-learners, and start this member again: it adds the member if its log still has the addition. Otherwise remove this member, delete its data directory and add it again"
    )]
    UnknownMember { index: u64, id: membership::MemberId },
    /// etcd members either stop at such a change too, or accept it.
    #[error(
        "entry {index} is a membership change that cannot be read: {error}. Skipping it could leave this member with other voters than its cluster: remove this member, delete its data directory and add it again"
    )]
    ConfChange { index: u64, error: membership::Error },
    /// An entry that this program does not support, but must not skip.
    #[error("entry {index} has a type that this server does not support: {what}")]
    Unsupported { index: u64, what: &'static str },
}

/// The reason why a request failed: an error for the client, or one that stops the member.
#[derive(Debug)]
pub(crate) enum Failure {
    Client(api::Error),
    Node(mvcc::Error),
}

impl From<api::Error> for Failure {
    fn from(error: api::Error) -> Failure {
        Failure::Client(error)
    }
}

impl From<mvcc::Error> for Failure {
    fn from(error: mvcc::Error) -> Failure {
        match mvcc_error(&error) {
            Some(error) => Failure::Client(error),
            None => Failure::Node(error),
        }
    }
}

/// Converts an error of the store to the client's error, if it is one.
#[must_use]
pub fn mvcc_error(error: &mvcc::Error) -> Option<api::Error> {
    match error {
        mvcc::Error::Compacted => Some(api::Error::Compacted),
        mvcc::Error::Future => Some(api::Error::FutureRevision),
        mvcc::Error::TooLarge => Some(api::Error::ResponseTooLarge),
        _ => None,
    }
}

/// Converts an error of the membership to the client's error.
#[must_use]
pub fn membership_error(error: &membership::Error) -> api::Error {
    match error {
        membership::Error::IdRemoved | membership::Error::IdNotFound => api::Error::MemberNotFound,
        membership::Error::IdExists => api::Error::MemberExists,
        membership::Error::PeerUrlExists => api::Error::PeerUrlExists,
        membership::Error::NotLearner => api::Error::MemberNotLearner,
        membership::Error::TooManyLearners => api::Error::TooManyLearners,
        membership::Error::LastVoter => api::Error::MemberNotEnoughStarted,
        membership::Error::BadUrl { .. } => api::Error::MemberBadUrls,
        other => api::Error::Other(other.to_string().into()),
    }
}

/// Converts an error of the lessor to the client's error.
pub(crate) fn lease_error(error: &lease::Error) -> api::Error {
    match error {
        lease::Error::NotFound => api::Error::LeaseNotFound,
        lease::Error::Exists => api::Error::LeaseExists,
        lease::Error::TtlTooLarge => api::Error::LeaseTtlTooLarge,
        lease::Error::NotPrimary => api::Error::NotPrimary,
        other => api::Error::Other(other.to_string().into()),
    }
}
