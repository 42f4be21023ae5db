//! Deterministic simulation of a whole cluster.
//!
//! Each member is the program `quorate`, unmodified, on a machine of `simkernel`. The simulation
//! knows about it only what a user could: its responses, its files, its log lines and its exit code.
//!
//! ```text
//!   workloads ─▶ clients ── gRPC ──▶ members ◀── faults, operator
//!                   │                   │ writes of the WAL
//!                   ▼                   ▼
//!              properties ◀── model ◀── logs
//! ```
//!
//! Clients, faults and the operator are tasks of one `executor`, and `run` alternates between them
//! and the kernel. For 90 seconds faults occur; then the cluster must recover (`healing`).
//! `tests/sim/README.md` lists the workloads, the faults and the properties.
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]
#![forbid(unsafe_code)]

mod calls;
pub mod campaign;
mod clients;
mod cluster;
mod executor;
mod faults;
mod healing;
mod liveness;
mod logs;
mod members;
mod model;
mod operator;
mod overload;
mod patience;
mod promptness;
mod properties;
mod repairs;
mod report;
mod run;
mod settings;
mod subject;
mod trace;
mod violation;
mod withdrawal;
mod workloads;
mod world;

pub use faults::Scenario;
pub use report::{Failure, Report};
pub use run::run;
pub use subject::Subject;
pub use violation::Violation;

/// Simulated time is counted in microseconds.
const MILLISECOND_US: u64 = 1000;
const SECOND_US: u64 = 1_000_000;

/// Faults end here, and the cluster recovers.
const FAULTS_TO_US: u64 = 90 * SECOND_US;

/// The workloads end here.
const CLIENTS_TO_US: u64 = FAULTS_TO_US + 3 * SECOND_US;

/// A deliberate fault that no cluster can tolerate, to prove that the simulation detects it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Breakage {
    #[default]
    Nothing,
    /// The disks ignore syncs, and all lose power.
    NoSync,
    /// Linearizable reads are sent as serializable ones.
    StaleRead,
    /// The clocks of the members run at twice the speed.
    FastClock,
    /// Reads are sent with the token of root.
    ReadWithoutPermission,
    /// Watchers miss a response.
    DroppedEvents,
    /// A value changes in a database that has no checksums.
    ChangedRecord,
    /// Somebody raises NOSPACE.
    FalseAlarm,
    /// A member that counts as healthy does not run.
    Stuck,
    /// A member that is cut off has `--auto-withdraw=false`.
    NoWithdrawal,
    /// A member whose disk hangs has `--auto-withdraw=false`.
    NoRelay,
    /// A client runs away, and the members have `--auto-limit=false`.
    NoLimit,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    pub breakage: Breakage,
    /// Repeated in place of the kinds of faults that the seed would draw.
    pub scenario: Option<Scenario>,
    /// Print each line of the trace to standard error.
    pub print: bool,
    /// Properties that are not checked, so that a deliberate fault reaches another one.
    pub unchecked: &'static [&'static str],
}
