//! Deterministic simulation of a whole cluster.
//!
//! The production crates (raftnode, wal, snap, backend, mvcc, lease, auth, membership, apply, and
//! from `server` the bootstrap, the writers of the WAL and of snapshots, the index cache and the
//! reception of databases) run on a disk that loses what was not synced. A simulated network loses,
//! delays, duplicates and reorders their messages. There is one event queue and one random number
//! generator, so a seed determines every line of the trace.
//!
//! ```text
//!   workloads ── calls ──▶ members ◀──▶ network     faults: power cuts, kills, partitions, slow
//!       │                    │  ▲                           disks, pauses, loss, transfers,
//!       │ replies            ▼  │                           membership changes
//!       ▼                  MemDisk
//!   properties ◀── model ◀── committed log          settings: drawn from the seed
//! ```
//!
//! A run has two phases. For a minute, faults occur every few seconds and the properties must hold.
//! Then the faults end, every member is restarted, the cluster must serve clients, and all members
//! must have the same state.
//!
//! Not covered: sockets, threads, real time, and the event loops of `server`; the queues in
//! `member.rs` take their place. Only `world` uses that module. `tests/sim/README.md` lists the
//! workloads and the properties.
#![forbid(unsafe_code)]

mod calls;
mod faults;
mod member;
mod model;
mod network;
mod properties;
mod recovery;
mod report;
mod settings;
mod trace;
mod workloads;
mod world;

pub use properties::Violation;
pub use report::{Counters, Failure, Report};

/// Simulated time is counted in microseconds.
const MILLISECOND_US: u64 = 1000;
const SECOND_US: u64 = 1_000_000;

/// Faults end here, and the cluster recovers.
const FAULTS_TO_US: u64 = 60 * SECOND_US;

/// Clients renew their leases until here, so that all leases expire before the run ends.
const LEASES_TO_US: u64 = 66 * SECOND_US;

/// Clients send requests until here.
const CLIENTS_TO_US: u64 = 72 * SECOND_US;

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
    /// The clock of leases runs at twice the speed.
    FastLeaseClock,
    /// A transaction that only reads or compares gets no read index.
    StaleTxn,
    /// Tokens and permissions of reads are not checked.
    ReadWithoutPermission,
    /// A watch stream drops events while its client does not read.
    DroppedEvents,
    /// A compaction deletes a record that it must keep.
    LostRecord,
    /// A compaction changes a value on one member.
    ChangedRecord,
    /// The applier raises NOSPACE after any transaction.
    FalseAlarm,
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
    /// Properties of leases and stores that are not checked, so that a deliberate bug reaches
    /// another one.
    pub unchecked: &'static [&'static str],
}

/// Runs one seed.
///
/// # Errors
///
/// A property was violated.
pub fn run(seed: u64, options: Options) -> Result<Report, Failure> {
    world::World::new(seed, options).run()
}
