//! The verdict of a member on its own health, and the policy that takes a sick member out of service.
//!
//! Health is judged by progress and not by contact: a follower answers heartbeats without its disk,
//! and small packets can pass where entries do not.
//!
//! ```text
//!   raft's indexes, own reads, reads at the peers ─▶ Monitor ─┐
//!   writes to the disks, timed while they run ────────────────┼─▶ Verdict ─▶ probes, Status, metrics,
//!   signs of the surroundings: packets, CPU, clock, files ────┘              Report, admission of calls
//! ```
//!
//! All functions are pure. `server` collects the facts, and every observer shows the same [`Verdict`].
#![forbid(unsafe_code)]

mod monitor;
mod report;
pub mod signs;
mod verdict;

pub use monitor::{Monitor, PEER_CHECK_TIME_MAX, Peers, SAMPLE_INTERVAL, Sample};
pub use quorum::{Cause, Finding, Level};
pub use report::{Event, FindingMessage, Report, Request};
pub use verdict::{Service, Verdict};

/// The gRPC method that returns a [`Report`].
pub const METHOD: &str = "/quorate.Health/Report";
