//! The results of a run.

use std::collections::BTreeMap;
use std::fmt;

use crate::properties::Violation;

/// The counters of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counters {
    pub completed: u64,
    /// Those of `completed` after the faults had ended.
    pub completed_after_faults: u64,
    /// The puts among those.
    pub puts_after_faults: u64,
    /// Requests that timed out: they may have been applied or not.
    pub unknown: u64,
    /// Requests that were rejected.
    pub failed: u64,
    pub elections: u64,
    pub snapshots_written: u64,
    pub snapshots_sent: u64,
    pub snapshots_installed: u64,
    /// Those of `snapshots_installed` that end inside the member's own log: the entries after them
    /// were never committed.
    pub snapshots_inside_log: u64,
    /// Leases that were granted or renewed.
    pub leases_renewed: u64,
    /// Reads of the WAL to send its entries to a peer.
    pub fetches: u64,
    /// Messages that `raftnode` rejected before raft saw them.
    pub refused: u64,
    pub lost: u64,
    /// Faults by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Completed membership changes by kind.
    pub changes: BTreeMap<&'static str, u64>,
    /// Leaders that could not write their database and were replaced.
    pub leaders_replaced: u64,
    /// Events that watchers received.
    pub events: u64,
    /// How often each rare path was taken.
    pub reached: BTreeMap<&'static str, u64>,
}

impl Counters {
    /// Counts a rare path. `tests/seeds.rs` lists them.
    pub(crate) fn reach(&mut self, path: &'static str) {
        *self.reached.entry(path).or_default() += 1;
    }
}

/// The result of a run in which all properties held.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    pub seed: u64,
    /// Members at the start of the run.
    pub members: u64,
    pub simulated_ms: u64,
    pub counters: Counters,
    /// Number of committed entries.
    pub committed: u64,
    /// Fingerprint of the trace.
    pub fingerprint: u64,
    /// Number of lines in the trace.
    pub lines: u64,
}

/// The result of a run that violated a property.
#[derive(Debug, Clone)]
pub struct Failure {
    pub seed: u64,
    /// Simulated time of the violation.
    pub at_ms: u64,
    pub violation: Violation,
    /// The last lines of the trace.
    pub tail: Vec<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.tail {
            writeln!(f, "{line}")?;
        }
        writeln!(f, "{:>10} ms: {}", self.at_ms, self.violation)?;
        write!(f, "to repeat it: QUORATE_SEED={} cargo test -p sim seeds -- --nocapture", self.seed)
    }
}

impl std::error::Error for Failure {}
