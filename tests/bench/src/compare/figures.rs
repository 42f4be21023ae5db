//! The figures of a row: their names, as the output shows them, and their values in a [`Sample`].

use bench::kubernetes::{EVENT, READ, traffic};

use super::measure::Sample;
use super::mode::Mode;
use super::rows::{Row, Unit};

pub(crate) const CPU: &str = "CPU µs/op";
pub(crate) const THROUGHPUT: &str = "op/s";
pub(crate) const P50: &str = "p50 ms";
pub(crate) const P99: &str = "p99 ms";
pub(crate) const WRITTEN: &str = "written B/op";
/// Shows whether both programs did the same work.
pub(crate) const ANSWER_BYTES: &str = "answer B/op";
/// The difference to the same load without auth.
pub(crate) const ADDED_BY_AUTH: &str = "µs/op by auth";

pub(crate) const CPU_AT_RATE: &str = "CPU µs/op at 70 %";
pub(crate) const P50_AT_RATE: &str = "p50 ms at 70 %";
pub(crate) const P99_AT_RATE: &str = "p99 ms at 70 %";

pub(crate) const CPU_PER_WRITE: &str = "CPU µs/write";
pub(crate) const WRITE_P50: &str = "write p50 ms";
pub(crate) const WRITE_P99: &str = "write p99 ms";
pub(crate) const READ_P50: &str = "read p50 ms";
pub(crate) const READ_P99: &str = "read p99 ms";
pub(crate) const WATCH_P50: &str = "watch p50 ms";
pub(crate) const WATCH_P99: &str = "watch p99 ms";
pub(crate) const NODES_PER_CORE: &str = "nodes per core";
pub(crate) const NODES: &str = "nodes carried";

pub(crate) const CPU_PER_EVENT: &str = "CPU µs/event";
pub(crate) const CPU_PER_SECOND: &str = "CPU ms/s";
pub(crate) const WRITTEN_PER_SECOND: &str = "written kB/s";

pub(crate) const ANONYMOUS: &str = "anonymous MB";
pub(crate) const RESIDENT: &str = "resident MB";

/// What a figure shows about which program is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Less is better, and other load on the machine changes it little.
    Cost,
    /// Less is better, and one stall of the machine can multiply it.
    Latency,
    /// More is better, and one stall of the machine can divide it.
    Speed,
    /// Neither: both programs write and answer the same bytes, and the rest is derived from a cost.
    Neutral,
}

pub(crate) fn kind(figure: &str) -> Kind {
    match figure {
        CPU | CPU_AT_RATE | CPU_PER_WRITE | CPU_PER_EVENT | CPU_PER_SECOND => Kind::Cost,
        ANONYMOUS | RESIDENT => Kind::Cost,
        P50 | P99 | P50_AT_RATE | P99_AT_RATE => Kind::Latency,
        WRITE_P50 | WRITE_P99 | READ_P50 | READ_P99 | WATCH_P50 | WATCH_P99 => Kind::Latency,
        THROUGHPUT | NODES => Kind::Speed,
        _ => Kind::Neutral,
    }
}

/// A name, and the function that returns the value.
pub(crate) type Figure = (&'static str, fn(&Sample) -> f64);

/// The figures of the run at a part of etcd's throughput; see [`Row::at_rate`].
pub(crate) const AT_RATE: &[Figure] = &[
    (P50_AT_RATE, |sample| sample.p50),
    (P99_AT_RATE, |sample| sample.p99),
    (CPU_AT_RATE, |sample| sample.cpu_us),
];

const PER_RESPONSE: &[Figure] = &[
    (CPU, |sample| sample.cpu_us),
    (THROUGHPUT, |sample| sample.per_second),
    (P50, |sample| sample.p50),
    (P99, |sample| sample.p99),
    ("p99.9 ms", |sample| sample.p999),
    (WRITTEN, |sample| sample.written),
    (ANSWER_BYTES, |sample| sample.answer),
];

const PER_WRITE: &[Figure] = &[
    (CPU_PER_WRITE, |sample| sample.cpu_us),
    (WRITE_P50, |sample| sample.p50),
    (WRITE_P99, |sample| sample.p99),
    (READ_P50, |sample| sample.kinds[READ].p50),
    (READ_P99, |sample| sample.kinds[READ].p99),
    (WATCH_P50, |sample| sample.kinds[EVENT].p50),
    (WATCH_P99, |sample| sample.kinds[EVENT].p99),
    (WRITTEN, |sample| sample.written),
    (ANSWER_BYTES, |sample| sample.answer),
];

const PER_EVENT: &[Figure] = &[
    (CPU_PER_EVENT, |sample| sample.cpu_us),
    (WATCH_P50, |sample| sample.p50),
    (WATCH_P99, |sample| sample.p99),
    (ANSWER_BYTES, |sample| sample.answer),
];

const PER_SECOND: &[Figure] = &[
    (CPU_PER_SECOND, |sample| sample.cpu_us / 1e3),
    (WRITTEN_PER_SECOND, |sample| sample.written / 1e3),
];

const PER_NODE: &[Figure] = &[(NODES, |sample| sample.nodes as f64)];

/// The nodes whose writes would cost all members together one second of CPU time per second.
///
/// It is derived, not searched for. A write costs less at a higher rate, so a result above the
/// row's number of nodes is too low, and one below it too high.
const CAPACITY: Figure =
    (NODES_PER_CORE, |sample| 1e6 / (sample.cpu_us * traffic::writes_per_node()));

/// The figures of a row's own load.
pub(crate) fn of(row: &Row) -> impl Iterator<Item = Figure> {
    let figures = match row.unit {
        Unit::Response => PER_RESPONSE,
        Unit::Write => PER_WRITE,
        Unit::Event => PER_EVENT,
        Unit::Second => PER_SECOND,
        Unit::Node => PER_NODE,
    };
    let capacity = row.nodes_per_core.then_some(CAPACITY);
    let is_reported = |figure: &Figure| row.mode != Mode::Benchmark || figure.0 != ANSWER_BYTES;
    figures.iter().copied().filter(is_reported).chain(capacity)
}
