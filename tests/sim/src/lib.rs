//! Deterministic simulation of a whole cluster.
//!
//! The production crates (raftnode, wal, snap, backend, mvcc, membership, apply, and from `server`
//! the bootstrap from a disk and the WAL writer) run on a disk that loses what was not synced. A
//! simulated network loses, delays, duplicates and reorders their messages. There is one event
//! queue and one random number generator, so a seed determines every line of the trace.
//!
//! ```text
//!   clients ──▶ members ◀──▶ network        faults: power cuts, kills, partitions, slow disks,
//!                 │  ▲                              pauses, loss, transfers, membership changes
//!                 ▼  │
//!               MemDisk                     properties: observe all members
//! ```
//!
//! A run has two phases. For a minute, faults occur every few seconds and the properties must hold.
//! Then the faults end, every member is restarted, the cluster must serve clients, and all members
//! must have the same state.
//!
//! Not covered: sockets, threads, real time, and the event loops of `server`; the queues in
//! `member.rs` take their place.
#![forbid(unsafe_code)]

mod faults;
mod member;
mod network;
mod properties;
mod recovery;
mod report;
mod trace;
mod world;

pub use properties::Violation;
pub use report::{Counters, Failure, Report};

/// Simulated time is counted in microseconds.
const MILLISECOND_US: u64 = 1000;
const SECOND_US: u64 = 1_000_000;

/// A deliberate bug, to prove that the simulation detects it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Breakage {
    #[default]
    Nothing,
    /// The WAL does not sync.
    NoSync,
    /// Writes are reported as durable when they are queued.
    PersistedTooEarly,
    /// A member responds to reads from its applied state, without a read index from the leader.
    StaleRead,
    /// The transport sends a follower's proposal twice, as after a lost acknowledgement.
    RepeatedProposal,
    /// The revoke of an expired lease is sent to the current leader, which may have renewed it.
    LateRevoke,
}

/// The faults of a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Scenario {
    /// All kinds, chosen by the seed.
    #[default]
    Random,
    /// Only a full disk or a hanging disk under the leader's database. Another member must lead
    /// before they end.
    DatabasesFail,
    /// One of three members is cut off during two membership changes. It then receives both at once,
    /// and loses power while it writes them. Random faults lead there in few seeds.
    TornChanges,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    pub breakage: Breakage,
    /// Print each line of the trace to standard error.
    pub print: bool,
    pub scenario: Scenario,
}

/// Runs one seed.
///
/// # Errors
///
/// A property was violated.
pub fn run(seed: u64, options: Options) -> Result<Report, Failure> {
    world::World::new(seed, options).run()
}
