//! The raft state machine of a member, as a pure function.
//!
//! One call of [`RaftNode::turn`] takes a batch of [`Inputs`] and returns a batch of [`Effects`].
//! The crate has no thread, clock, file or socket: time is passed as ticks, randomness as an
//! [`Rng`](platform::Rng), and the results of writes arrive in a later turn, identified by a
//! number.
//!
//! ```text
//!   ticks ───────────┐                            ┌──▶ messages        can be sent now
//!   messages ▶ admit ┤                            ├──▶ persist(n) ───▶ WAL, one sync ─┐
//!   proposals ───────┤                            ├──▶ committed ────▶ applier ─────┐ │
//!   reads ───────────┼──▶  RaftNode::turn  ───────┼──▶ reads, dropped               │ │
//!   persisted(n) ◀───┤         raft-rs            ├──▶ install, fetches, snapshots  │ │
//!   applied ◀────────┘                            └──▶ soft state, stop             │ │
//!     ▲  ▲                                                                          │ │
//!     │  └──────────────────────────────────────────────────────────────────────────┼─┘
//!     └─────────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! `node.rs` runs the steps of a turn. These parts keep their own state, receive raft-rs as an
//! argument, and do not use the node:
//!
//! ```text
//!   own proposals ────────▶ proposals.rs ──┐               ┌──▶ writes.rs ────▶ persist, messages
//!   proposals of peers ───▶ forwarded.rs ──┼──▶ raft-rs ───┤
//!   reads ────────────────▶ reads.rs ──────┘               └──▶ delivery.rs ──▶ committed
//! ```
//!
//! The implementation is raft-rs 0.7; the interface has etcd's types and etcd's behaviour. This
//! crate adds:
//!
//! * **Admission check** (`admit.rs`). raft-rs panics on many messages that a peer can send. Every
//!   message is checked before `step`, and rejected with a reason if it is invalid.
//! * **Messages that depend on the disk** (`writes.rs`). A follower's response is sent only when
//!   the entries that it acknowledges are durable. The response is released here and not by the WAL
//!   writer, so that raft learns first that they are durable. There are two differences from
//!   raft-rs. A response to a heartbeat is sent as soon as term and vote are durable. A leader
//!   sends nothing until its vote for itself is durable: as the only voter of a cluster with
//!   learners, raft-rs would lead a term that is lost in a crash. While a write is pending, this
//!   member does not campaign and ignores votes.
//! * **Linearizable reads** (`reads.rs`): batches of reads, confirmed by raft-rs's heartbeats.
//! * **Removal.** A leader that applies its own removal steps down in the same turn, but sends the
//!   commit index for ten more ticks. A removed member votes until the caller stops it
//!   (`removed_leader.rs`).
//! * **Forwarded proposals** that arrive during a leadership transfer wait for the next leader
//!   (`forwarded.rs`). raft-rs drops them without informing their senders.
//! * **A window in bytes** (`inflight.rs`), so that the appends to a slow peer fit into its queues.
//! * **Conf changes** are returned for applying only when the commit index that includes them is
//!   durable (`delivery.rs`). Their results come back in log order, before the applied index that
//!   includes them.
//! * **The log in memory** (`log.rs`), which is limited; older entries are read from the WAL when a
//!   peer needs them.
//! * **The apply monitor** (`apply_monitor.rs`). A leader that cannot apply committed entries
//!   transfers its leadership. A follower in this state rejects transfers, and appends that would
//!   exceed its memory limit.
//! * **The commit monitor** (`commit_monitor.rs`). A leader whose disk or links keep a quorum from
//!   storing entries steps down.
//! * **The campaign delay** (`campaign_delay.rs`). Such members let the others campaign first.
//! * **Deterministic election timeouts**, drawn from the given generator after each call into
//!   raft-rs that has changed the term, the role or the leader. The same inputs return the same
//!   effects.
//!
//! Each turn ends with assertions, also in a release build. They rely on `admit.rs` for what peers
//! send and on `bootstrap.rs` for what the disk holds, so only a bug can violate them (decision 96).
//!
//! This crate does not interpret normal entries, decide who may be a member, transport messages, or
//! write files.
#![forbid(unsafe_code)]

mod ack_dedup;
mod admit;
mod apply_monitor;
mod bootstrap;
mod campaign_delay;
mod commit_monitor;
mod delivery;
mod forwarded;
mod inflight;
mod log;
mod logger;
mod node;
mod outbox;
mod probes;
mod proposals;
mod reads;
mod removed_leader;
mod status;
mod turn;
mod voters;
mod writes;

pub use admit::{Refusal, check_snapshot};
pub use log::{Fetch, LOG_BYTES_MAX};
pub use node::RaftNode;
pub use status::{MemberStatus, Replication, Role, Status};
pub use turn::{
    ConfChangeChecker, ConfResult, Config, DropReason, Dropped, Effects, Fetched, Inputs, Payload,
    Persist, PersistNumber, Proposal, ReadFailure, ReadResult, Recovered, Refused, SnapshotReady,
    SnapshotSent, SoftState, Stop,
};

/// Size limit of the entries in one MsgApp, and of the proposals in one step (etcd's
/// `maxSizePerMsg`). A larger entry is sent alone.
pub const MESSAGE_BYTES_MAX: u64 = 1 << 20;

/// Unacknowledged appends to one peer. At this limit the leader waits for acknowledgements of that
/// peer, and sends the entries that arrive meanwhile together.
///
/// Half of etcd's `maxInflightMsgs`: if only the acknowledgements are lost, an etcd member falls
/// behind after 512 messages, because it keeps the broken connection. Here a new connection replaces
/// it after five seconds. etcd's tests of snapshots cut off a member in this way, write slowly, and
/// wait until it is behind.
pub(crate) const INFLIGHT_MESSAGES_MAX: usize = 256;

/// Uncommitted bytes in the log of a leader. Beyond this limit, proposals are dropped with
/// [`DropReason::TooManyUncommitted`]. etcd has no such limit; this one is about what a fast disk
/// writes in a second.
pub const UNCOMMITTED_BYTES_MAX: u64 = 256 << 20;

/// Unapplied bytes in the log of a leader. Beyond this limit, proposals are dropped with
/// [`DropReason::TooManyUnapplied`]: the applier has stopped, or is much slower than the log.
pub const UNAPPLIED_BYTES_MAX: u64 = UNCOMMITTED_BYTES_MAX;

/// Unapplied bytes in the log of a follower. Beyond this limit, it drops appends. The leader sends
/// them again with each heartbeat, and reads them from the WAL if they are no longer in memory, so
/// the follower loses nothing and its limit can be lower.
pub const FOLLOWER_UNAPPLIED_BYTES_MAX: u64 = 64 << 20;

/// Size limit of a proposal, or of a forwarded batch. A client's request is limited earlier
/// (`--max-request-bytes`, 1.5 MiB by default), by a flag that may differ between members. An entry
/// must fit into a message of the peer protocol, which has at most 512 MiB.
pub const PROPOSAL_BYTES_MAX: usize = 500 << 20;

/// The reason why a member cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// raft-rs rejected the configuration.
    #[error("raft configuration: {0}")]
    Config(#[from] raft::Error),
    /// raft-rs cannot represent an entry of the log.
    #[error(transparent)]
    Entry(#[from] raftpb::Error),
    /// The log has a gap, or a term that is lower than the one before.
    #[error(
        "entry {index} of term {term} follows entry {after_index} of term {after_term} in the WAL"
    )]
    LogGap {
        index: u64,
        term: u64,
        /// Index of the entry or snapshot before it.
        after_index: u64,
        after_term: u64,
    },
    /// A term or an index that raft could not increment.
    #[error(
        "the WAL has term {term} and ends at index {last_index}, expected at most {} for both: it is damaged; replace this member by running `quorate repair --force` with its settings",
        bootstrap::STORED_MAX
    )]
    OutOfRange { term: u64, last_index: u64 },
    /// Voters and learners that raft-rs cannot represent.
    #[error(
        "the voters are {voters:x?} and the learners {learners:x?}, expected no ID 0 and no ID in both lists: the database is damaged; replace this member by running `quorate repair --force` with its settings"
    )]
    Members { voters: Vec<u64>, learners: Vec<u64> },
    /// The database is behind the snapshot at which the log begins.
    #[error(
        "the database has applied {applied}, but the log begins after the snapshot at {snapshot_index}: restore the database of that snapshot"
    )]
    AppliedBeforeLog {
        /// The database's consistent index.
        applied: u64,
        /// Index of the snapshot after which the log begins.
        snapshot_index: u64,
    },
    /// The WAL lost entries that were committed.
    #[error(
        "the WAL ends at {last_index}, but {committed} was committed and the database has applied {applied}: the WAL has lost entries; replace this member by running `quorate repair --force` with its settings"
    )]
    LogEndsEarly {
        last_index: u64,
        /// The commit index in the hard state.
        committed: u64,
        /// The database's consistent index.
        applied: u64,
    },
}
