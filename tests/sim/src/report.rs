//! The results of a run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::SECOND_US;
use crate::violation::Violation;

/// What the tasks of a run count.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub completed: u64,
    pub events: u64,
    pub faults: u64,
    pub reached: BTreeMap<&'static str, u64>,
}

impl Counters {
    /// Counts a rare path of a client, a fault or a change. `campaign::PATHS` lists them.
    pub(crate) fn reach(&mut self, path: &'static str) {
        *self.reached.entry(path).or_default() += 1;
    }
}

/// The result of a run in which all properties held.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub seed: u64,
    /// Voters at the start of the run.
    pub members: usize,
    pub simulated_ms: u64,
    /// Calls that succeeded.
    pub completed: u64,
    /// Events that watchers received.
    pub events: u64,
    pub faults: u64,
    /// Number of committed entries.
    pub committed: u64,
    pub system_calls: u64,
    /// The marks of the program, and the rare paths of the simulation.
    pub reached: BTreeSet<String>,
    /// Of the trace, and of all system calls.
    pub fingerprint: u64,
}

/// The result of a run that violated a property.
#[derive(Debug, Clone)]
pub struct Failure {
    pub seed: u64,
    /// Simulated time of the violation.
    pub at_us: u64,
    pub violation: Violation,
    /// The faults of the run, and the last lines of its trace.
    pub timeline: Vec<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.timeline {
            writeln!(f, "{line}")?;
        }
        let seconds = self.at_us as f64 / SECOND_US as f64;
        write!(f, "seed {} violates at {seconds:.6} s: {}", self.seed, self.violation)
    }
}

impl std::error::Error for Failure {}
