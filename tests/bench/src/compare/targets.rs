//! The targets of the comparison: bounds on the ratio of Quorate's figure to etcd's.
//!
//! A missed goal fails the comparison. A goal that Quorate has not reached yet has a limit a little
//! above today's ratio, and only a missed limit fails. Remove the limit when the goal is met.
//! The limits are for `cargo build --release`; a member that is optimised by a profile (`make pgo`)
//! needs less CPU time, and meets more goals.
//!
//! What stands in the way of the goals that have a limit:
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
use Bound::{AtLeast, AtMost, Microseconds};

#[rustfmt::skip]
pub(crate) const TARGETS: &[Target] = &[
    //     row           figure          goal               limit until the goal is met
    target("capacity",   NODES,          AtLeast(8.0),      Some(AtLeast(1.8))),
    target("go-kube-2k", CPU_PER_WRITE,  AtMost(0.3),       Some(AtMost(0.55))),
    target("go-kube-2k", WRITE_P50,      AtMost(0.4),       Some(AtMost(0.75))),
    target("go-put-one", CPU,            AtMost(0.27),      Some(AtMost(0.55))),
    target("go-put",     CPU,            AtMost(0.17),      Some(AtMost(0.3))),
    target("go-put-1k",  CPU,            AtMost(0.24),      Some(AtMost(0.42))),
    target("go-range-l", CPU,            AtMost(0.15),      Some(AtMost(0.26))),
    target("go-range-s", CPU,            AtMost(0.1),       Some(AtMost(0.16))),
    target("go-memory",  ANONYMOUS,      AtMost(0.22),      Some(AtMost(0.42))),
    target("kube-20k",   CPU_PER_WRITE,  AtMost(0.35),      Some(AtMost(0.9))),
    target("kube-2k",    CPU_PER_WRITE,  AtMost(0.35),      Some(AtMost(0.52))),
    target("kube-idle",  CPU_PER_SECOND, AtMost(0.2),       Some(AtMost(0.35))),
    target("put-one",    CPU,            AtMost(0.35),      Some(AtMost(0.5))),
    target("put",        CPU,            AtMost(0.15),      Some(AtMost(0.24))),
    target("put-1k",     CPU,            AtMost(0.22),      None),
    target("range-l",    CPU,            AtMost(0.15),      None),
    target("range-s",    CPU,            AtMost(0.1),       Some(AtMost(0.16))),
    target("memory",     ANONYMOUS,      AtMost(0.25),      Some(AtMost(0.45))),
    target("lock",       CPU,            AtMost(0.25),      Some(AtMost(0.33))),
    target("txn-mixed",  CPU,            AtMost(0.3),       None),
    target("put-json",   CPU,            AtMost(0.25),      None),
    target("range-json", CPU,            AtMost(0.25),      None),
    target("put-tls",    CPU,            AtMost(0.35),      None),
    target("range-tls",  CPU,            AtMost(0.35),      None),
    target("put-mtls",   CPU,            AtMost(0.35),      None),
    target("range-mtls", CPU,            AtMost(0.35),      None),
    target("put-auth",   CPU,            AtMost(0.5),       None),
    target("range-auth", CPU,            AtMost(0.5),       None),
    target("put-auth",   ADDED_BY_AUTH,  Microseconds(1.0), None),
    target("range-auth", ADDED_BY_AUTH,  Microseconds(1.0), None),
    target("put-one",    P50,            AtMost(1.0),       None),
    target("put",        THROUGHPUT,     AtLeast(1.2),      None),
    target("put",        P99,            AtMost(0.8),       None),
];

/// The bounds of one figure of one row.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Target {
    pub(crate) row: &'static str,
    pub(crate) figure: &'static str,
    pub(crate) goal: Bound,
    /// Applies in place of a goal that has not been met yet.
    pub(crate) limit: Option<Bound>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Bound {
    AtMost(f64),
    AtLeast(f64),
    /// On Quorate's own figure, in microseconds.
    Microseconds(f64),
}

pub(crate) const fn target(
    row: &'static str,
    figure: &'static str,
    goal: Bound,
    limit: Option<Bound>,
) -> Target {
    Target { row, figure, goal, limit }
}

impl Bound {
    /// `own` is Quorate's figure, and `ratio` its ratio to etcd's.
    pub(crate) fn holds(self, ratio: f64, own: f64) -> bool {
        match self {
            Microseconds(most) => own <= most,
            AtMost(most) => ratio <= most,
            AtLeast(least) => ratio >= least,
        }
    }
}

impl fmt::Display for Bound {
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

    /// A target with a wrong name would never be evaluated.
    #[test]
    fn every_target_names_a_figure_of_its_row() {
        let mut unused = vec![("memory", ANONYMOUS), ("go-memory", ANONYMOUS)];
        for row in ROWS {
            let at_rate = AT_RATE.iter().copied().filter(|_| row.at_rate);
            let names = figures::of(row).chain(at_rate).map(|figure| figure.0);
            let names = names.chain(row.without_auth.map(|_| ADDED_BY_AUTH));
            unused.extend(names.map(|name| (row.name, name)));
        }
        for target in TARGETS {
            let found = unused.iter().position(|pair| *pair == (target.row, target.figure));
            unused.remove(found.unwrap_or_else(|| panic!("unknown or repeated: {target:?}")));
        }
    }
}
