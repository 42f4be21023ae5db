//! The members of a cluster.
//!
//! Each member has an ID, peer URLs, a learner flag and, once it has started, a name and client
//! URLs. The members change only through the log: a conf change is validated against the members as
//! of its entry ([`Membership::validate`]) and then applied ([`Membership::apply`]), with the same
//! result on every member. The ID of a removed member is never used again.
//!
//! ```text
//!   --initial-cluster ──► seed ──► bootstrap entries ──► log
//!                                                         │ conf change
//!   database ──────────► load ──► Membership ◄── validate, apply ──► buckets
//!                                     │                              members, members_removed,
//!                       members, versions, conf state                cluster, meta
//! ```
//!
//! The buckets of a database from another program may be wrong; [`Membership::reconcile`] corrects
//! them by the snapshot and the log.
//!
//! [`Membership`] is a plain value. [`Cluster`] shares it between threads: serving threads get an
//! immutable snapshot, the applier replaces it.
//!
//! All formats are exactly those of etcd: the JSON of members in the log and in the database
//! (module [`json`]), member and cluster IDs as prefixes of a SHA-1 over URLs and token, and the v2
//! store in `.snap` files (module [`v2store`]).
//!
//! Not in this crate: raft's progress and the health of members (the strict reconfiguration check
//! is in `quorum`), the network (comparing URLs may need DNS, so the caller passes that function),
//! the gRPC codes of errors, and the time.
#![forbid(unsafe_code)]

mod bootstrap;
mod change;
mod cluster;
mod force_new_cluster;
pub mod json;
pub mod legacy;
mod member;
pub mod newer;
mod reconcile;
pub mod store;
mod url;
mod v2keys;
pub mod v2store;
mod version;

pub use bootstrap::{adopt_ids, bootstrap_entries};
pub use change::{Applied, Change, update_conf_state};
pub use cluster::{Cluster, LEARNERS_MAX_DEFAULT, Membership};
pub use force_new_cluster::{ForcedLog, Log, Uncommitted, force_new_cluster};
pub use member::{cluster_id, is_started, member_id, new_member};
pub use raftpb::MemberId;
pub use raftpb::conf::Member;
pub use reconcile::{History, Reconciled};
pub use url::{format_initial_cluster, parse_initial_cluster, parse_urls};
pub use v2keys::V2Keys;
pub use version::{DowngradeInfo, Version};

/// Errors of the membership.
///
/// The first seven are results of validating a conf change. Their texts are part of the protocol,
/// because etcd members compare them. The others are caused by invalid data or configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The member was removed; its ID cannot be used again.
    #[error("membership: ID removed")]
    IdRemoved,
    /// A member with this ID already exists.
    #[error("membership: ID exists")]
    IdExists,
    #[error("membership: ID not found")]
    IdNotFound,
    #[error("membership: peerURL exists")]
    PeerUrlExists,
    /// The member to promote is already a voter.
    #[error("membership: can only promote a learner member")]
    NotLearner,
    /// Another learner would exceed `--max-learners`.
    #[error("membership: too many learner members in cluster")]
    TooManyLearners,

    /// A removal that would leave raft without a voter. etcd stops at it.
    #[error("membership: the last voter cannot be removed")]
    LastVoter,
    /// The database and the log have no member in common.
    #[error(
        "the database lists the members [{database}], but the log has [{log}]: they belong to different clusters"
    )]
    OtherMembers { database: String, log: String },
    /// Neither the database nor a v2 store has the URLs of a voter.
    #[error(
        "the snapshot has the voter {0}, which the database lists neither as member nor as removed"
    )]
    MemberMissing(MemberId),
    /// A conf change with a type that etcd does not have.
    #[error("unknown conf change type {0}")]
    UnknownChange(i32),
    /// The entry and its context have different member IDs.
    #[error("conf change for member {entry} carries member {context}")]
    IdMismatch { entry: MemberId, context: MemberId },
    /// Attributes for a member that never existed.
    #[error("member {0} unknown")]
    UnknownMember(MemberId),
    /// Invalid JSON, or JSON with unexpected content.
    #[error("cannot read {what}: {reason}")]
    BadJson {
        /// The kind of document.
        what: &'static str,
        reason: String,
    },
    /// A URL that etcd rejects.
    #[error("{reason}: {url:?}")]
    BadUrl { url: String, reason: &'static str },
    #[error("{text:?} is not a version of the form major.minor.patch")]
    BadVersion { text: String },
    /// A key in a membership bucket that is not a hexadecimal member ID.
    #[error("key {key:?} in bucket {bucket} is not a member ID")]
    BadMemberKey { bucket: &'static str, key: String },
    /// Two members of an initial cluster have the same computed ID.
    #[error("member {name} has the same ID {id} as another member of the initial cluster")]
    SameId {
        /// The name of the second member.
        name: String,
        id: MemberId,
    },
    /// The initial cluster and the running cluster have different numbers of members.
    #[error(
        "member count is unequal: {local} in the initial cluster, {remote} in the running cluster"
    )]
    CountUnequal {
        /// In `--initial-cluster`.
        local: usize,
        /// In the cluster to join.
        remote: usize,
    },
    /// The initial cluster lacks a member of the running cluster.
    #[error(
        "PeerURLs: no match found for existing member ({id}, {urls:?}), last resolver error ({reason})"
    )]
    NoMatch {
        /// The ID in the running cluster.
        id: MemberId,
        urls: Vec<String>,
        /// The error of the last comparison.
        reason: String,
    },
    /// The storage version cannot be changed as requested.
    #[error("cannot migrate storage: {0}")]
    Migration(String),
    /// The data is that of a newer etcd; the text has the way back.
    #[error("{0}")]
    Newer(String),
    /// Committed entries are missing from the log.
    #[error("the log ends at index {last}, but {committed} was committed: log files are missing")]
    LogEndsEarly {
        /// The last index in the log.
        last: u64,
        /// The commit index.
        committed: u64,
    },
    #[error("cannot read the database: {0}")]
    Backend(String),
}
