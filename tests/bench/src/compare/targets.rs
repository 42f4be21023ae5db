//! The goals of the comparison, most of them for the ratio of Quorate's figure to etcd's.
//!
//! They are printed next to the ratios. A missed goal does not fail the comparison, because other load
//! on the machine moves a ratio by more than most changes of the code do.
//!
//! What stands in the way of the goals that are not met:
//!
//! - `capacity`: the Go client and the three members share the cores. Once those are busy, a write
//!   waits for one at each of its steps.
//! - `kube-20k`, `kube-2k`, `put-one`: a write that arrives alone needs three syncs and six or
//!   seven messages between the members, and about half of its time is in the kernel. A member does
//!   not wait for more requests to fill a batch, because that would add latency.
//! - The rows of Go clients: as those of the same name, with smaller batches.
//! - `lock`: a hand-over is two such writes and a read index.
//! - `kube-idle`: ten heartbeats a second, each of which wakes five threads.
//! - `put`, `range-s`: no single part; the kernel takes about a third, and the allocator a tenth.
//! - `memory`: besides the key index and the newest entries of the log, the allocator keeps freed
//!   memory for each thread.

use std::fmt;

use super::figures::{
    ADDED_BY_AUTH, ANONYMOUS, CPU, CPU_PER_SECOND, CPU_PER_WRITE, NODES, P50, P99, THROUGHPUT,
    WRITE_P50,
};
use Goal::{AtLeast, AtMost, Microseconds};

/// Row, figure and goal.
#[rustfmt::skip]
const GOALS: &[(&str, &str, Goal)] = &[
    ("capacity",   NODES,          AtLeast(8.0)),
    ("go-kube-2k", CPU_PER_WRITE,  AtMost(0.3)),
    ("go-kube-2k", WRITE_P50,      AtMost(0.4)),
    ("go-put-one", CPU,            AtMost(0.27)),
    ("go-put",     CPU,            AtMost(0.17)),
    ("go-put-1k",  CPU,            AtMost(0.24)),
    ("go-range-l", CPU,            AtMost(0.15)),
    ("go-range-s", CPU,            AtMost(0.1)),
    ("go-memory",  ANONYMOUS,      AtMost(0.22)),
    ("kube-20k",   CPU_PER_WRITE,  AtMost(0.35)),
    ("kube-2k",    CPU_PER_WRITE,  AtMost(0.35)),
    ("kube-idle",  CPU_PER_SECOND, AtMost(0.2)),
    ("put-one",    CPU,            AtMost(0.35)),
    ("put",        CPU,            AtMost(0.15)),
    ("put-1k",     CPU,            AtMost(0.22)),
    ("range-l",    CPU,            AtMost(0.15)),
    ("range-s",    CPU,            AtMost(0.1)),
    ("memory",     ANONYMOUS,      AtMost(0.25)),
    ("lock",       CPU,            AtMost(0.25)),
    ("txn-mixed",  CPU,            AtMost(0.3)),
    ("put-json",   CPU,            AtMost(0.25)),
    ("range-json", CPU,            AtMost(0.25)),
    ("put-tls",    CPU,            AtMost(0.35)),
    ("range-tls",  CPU,            AtMost(0.35)),
    ("put-mtls",   CPU,            AtMost(0.35)),
    ("range-mtls", CPU,            AtMost(0.35)),
    ("put-auth",   CPU,            AtMost(0.5)),
    ("range-auth", CPU,            AtMost(0.5)),
    ("put-auth",   ADDED_BY_AUTH,  Microseconds(1.0)),
    ("range-auth", ADDED_BY_AUTH,  Microseconds(1.0)),
    ("put-one",    P50,            AtMost(1.0)),
    ("put",        THROUGHPUT,     AtLeast(1.2)),
    ("put",        P99,            AtMost(0.8)),
];

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Goal {
    AtMost(f64),
    AtLeast(f64),
    /// On Quorate's own figure, in microseconds.
    Microseconds(f64),
}

impl Goal {
    pub(crate) fn of(row: &str, figure: &str) -> Option<Goal> {
        GOALS.iter().find(|goal| (goal.0, goal.1) == (row, figure)).map(|goal| goal.2)
    }

    /// `own` is Quorate's figure, and `ratio` its ratio to etcd's.
    pub(crate) fn is_met(self, ratio: f64, own: f64) -> bool {
        match self {
            Microseconds(most) => own <= most,
            AtMost(most) => ratio <= most,
            AtLeast(least) => ratio >= least,
        }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AtMost(most) => write!(f, "≤ {most}"),
            AtLeast(least) => write!(f, "≥ {least}"),
            Microseconds(most) => write!(f, "≤ {most} µs"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::figures::{self, AT_RATE};
    use super::super::rows::ROWS;
    use super::*;

    /// A goal with a wrong name would never be printed.
    #[test]
    fn every_goal_names_a_figure_of_its_row() {
        let mut unused = vec![("memory", ANONYMOUS), ("go-memory", ANONYMOUS)];
        for row in ROWS {
            let at_rate = AT_RATE.iter().copied().filter(|_| row.at_rate);
            let names = figures::of(row).chain(at_rate).map(|figure| figure.0);
            let names = names.chain(row.without_auth.map(|_| ADDED_BY_AUTH));
            unused.extend(names.map(|name| (row.name, name)));
        }
        for (row, figure, _) in GOALS {
            let found = unused.iter().position(|pair| *pair == (*row, *figure));
            unused.remove(found.unwrap_or_else(|| panic!("unknown or repeated: {row} {figure}")));
        }
    }
}
