//! The rows of the comparison, in the order in which they run on one cluster, with their targets.

use super::mode::Mode;

/// One load, which is one row of the table in `docs/performance.md`.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    pub(crate) mode: Mode,
    pub(crate) unit: Unit,
    /// The arguments of `quorate bench --endpoints …`.
    pub(crate) command: &'static str,
    /// A key that must exist before the row runs: none of the puts writes the key that `range`
    /// reads.
    pub(crate) key: Option<&'static str>,
    /// The row with the same load without auth, to which this one is compared.
    pub(crate) without_auth: Option<&'static str>,
    /// Whether the row also runs at a fixed rate, a part of etcd's throughput.
    pub(crate) at_rate: bool,
    pub(crate) targets: &'static [Target],
}

/// What a row counts as one operation. It selects the figures of the row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    /// A response, at full load.
    Response,
    /// A write of the case `kubernetes`, with its share of events, reads and compactions.
    Write,
}

/// A bound on the ratio of Quorate's figure to etcd's.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Target {
    pub(crate) figure: Figure,
    pub(crate) bound: Bound,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Figure {
    Cpu,
    Throughput,
    P50,
    P99,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Bound {
    AtMost(f64),
    AtLeast(f64),
    /// On Quorate's own figure, in microseconds.
    Microseconds(f64),
}

/// Anonymous memory of a member after all rows of [`Mode::Plain`].
pub(crate) const MEMORY: Bound = Bound::AtMost(0.5);

/// CPU time that auth adds to an operation.
pub(crate) const AUTH: Bound = Bound::Microseconds(1.0);

const fn at_most(figure: Figure, ratio: f64) -> Target {
    Target {
        figure,
        bound: Bound::AtMost(ratio),
    }
}

/// The key that the ranges read.
const KEY: &str = "00000001";
const PUT: &str =
    "put --conns=100 --clients=1000 --key-size=8 --sequential-keys --val-size=256 --total=60000";
const RANGE: &str = "range 00000001 --conns=100 --clients=1000 --consistency=l --total=100000";

const TLS_TARGETS: &[Target] = &[at_most(Figure::Cpu, 0.35)];
const SERVICE_TARGETS: &[Target] = &[at_most(Figure::Cpu, 0.25)];

/// One of the two loads above with TLS or auth.
const fn secure_row(
    name: &'static str,
    about: &'static str,
    mode: Mode,
    command: &'static str,
) -> Row {
    Row {
        name,
        about,
        mode,
        unit: Unit::Response,
        command,
        key: Some(KEY),
        without_auth: None,
        at_rate: false,
        targets: TLS_TARGETS,
    }
}

/// A load on the gateway or the Lock service.
const fn service_row(name: &'static str, about: &'static str, command: &'static str) -> Row {
    Row {
        targets: SERVICE_TARGETS,
        ..secure_row(name, about, Mode::Services, command)
    }
}

/// A load of the case `kubernetes`.
const fn kubernetes_row(name: &'static str, about: &'static str, command: &'static str) -> Row {
    Row {
        unit: Unit::Write,
        key: None,
        targets: &[],
        ..secure_row(name, about, Mode::Kubernetes, command)
    }
}

pub(crate) const ROWS: &[Row] = &[
    Row {
        name: "put-one",
        about: "put, one client",
        mode: Mode::Plain,
        unit: Unit::Response,
        command: "put --conns=1 --clients=1 --key-size=8 --sequential-keys --val-size=256 --total=2000",
        key: None,
        without_auth: None,
        at_rate: false,
        targets: &[at_most(Figure::Cpu, 0.7), at_most(Figure::P50, 1.0)],
    },
    Row {
        name: "put",
        about: "put, 100 connections, 1000 clients",
        mode: Mode::Plain,
        unit: Unit::Response,
        command: PUT,
        key: None,
        without_auth: None,
        at_rate: true,
        targets: &[
            at_most(Figure::Cpu, 0.5),
            Target {
                figure: Figure::Throughput,
                bound: Bound::AtLeast(1.2),
            },
            at_most(Figure::P99, 0.8),
        ],
    },
    Row {
        name: "range-l",
        about: "linearizable range of one key, same clients",
        mode: Mode::Plain,
        unit: Unit::Response,
        command: RANGE,
        key: Some(KEY),
        without_auth: None,
        at_rate: true,
        targets: &[at_most(Figure::Cpu, 0.5)],
    },
    Row {
        name: "range-s",
        about: "serializable range of one key, same clients",
        mode: Mode::Plain,
        unit: Unit::Response,
        command: "range 00000001 --conns=100 --clients=1000 --consistency=s --total=100000",
        key: Some(KEY),
        without_auth: None,
        at_rate: true,
        targets: &[at_most(Figure::Cpu, 0.5)],
    },
    Row {
        name: "put-1k",
        about: "put of 1 KiB to random keys of 40 bytes, 300 clients",
        mode: Mode::Plain,
        unit: Unit::Response,
        command: "put --conns=50 --clients=300 --key-size=40 --key-space-size=100000 --val-size=1024 --total=40000",
        key: None,
        without_auth: None,
        at_rate: true,
        targets: &[at_most(Figure::Cpu, 0.5)],
    },
    Row {
        name: "txn-mixed",
        about: "txn-mixed, 300 clients, range with limit 10 over all keys",
        mode: Mode::Plain,
        unit: Unit::Response,
        command: "txn-mixed k --conns=50 --clients=300 --key-size=32 --key-space-size=10000 --val-size=512 \
                  --rw-ratio=2 --limit=10 --total=40000",
        key: None,
        without_auth: None,
        at_rate: false,
        targets: &[at_most(Figure::Cpu, 0.3)],
    },
    service_row(
        "put-json",
        "put through the JSON gateway, 300 clients",
        "put --gateway --clients=300 --key-size=8 --sequential-keys --val-size=256 --total=30000",
    ),
    service_row(
        "range-json",
        "linearizable range of one key through the JSON gateway, same clients",
        "range 00000001 --gateway --clients=300 --consistency=l --total=40000",
    ),
    service_row(
        "lock",
        "hand-over of a lock among 100 waiters",
        "lock --conns=100 --clients=100 --total=2000",
    ),
    secure_row("put-tls", "put over TLS", Mode::Tls, PUT),
    secure_row("range-tls", "linearizable range over TLS", Mode::Tls, RANGE),
    secure_row(
        "put-mtls",
        "put with client certificates",
        Mode::MutualTls,
        PUT,
    ),
    secure_row(
        "range-mtls",
        "linearizable range with client certificates",
        Mode::MutualTls,
        RANGE,
    ),
    Row {
        without_auth: Some("put"),
        targets: &[at_most(Figure::Cpu, 0.5)],
        ..secure_row("put-auth", "put by a user with a role", Mode::Auth, PUT)
    },
    Row {
        without_auth: Some("range-l"),
        targets: &[at_most(Figure::Cpu, 0.5)],
        ..secure_row(
            "range-auth",
            "linearizable range by a user with a role",
            Mode::Auth,
            RANGE,
        )
    },
    kubernetes_row(
        "kube-2k",
        "the traffic of Kubernetes with 2,000 nodes",
        "kubernetes --nodes=2000 --compactions=2 --total=2100",
    ),
    kubernetes_row(
        "kube-20k",
        "the traffic of Kubernetes with 20,000 nodes",
        "kubernetes --nodes=20000 --compactions=2 --total=21000",
    ),
];

/// Size of the value of [`Row::key`].
pub(crate) const KEY_VALUE_BYTES: usize = 256;

impl Row {
    pub(crate) fn arguments(&self) -> Vec<String> {
        self.command.split_whitespace().map(str::to_owned).collect()
    }

    /// Number of requests without `--quick`.
    pub(crate) fn total(&self) -> u64 {
        let total = self
            .command
            .split_once("--total=")
            .and_then(|(_, total)| total.trim().parse().ok());
        total.expect("every command in the table ends with --total=N")
    }

    pub(crate) fn bound(&self, figure: Figure) -> Option<Bound> {
        self.targets
            .iter()
            .find(|target| target.figure == figure)
            .map(|target| target.bound)
    }
}

impl Bound {
    /// `own` is Quorate's figure, and `ratio` its ratio to etcd's.
    pub(crate) fn holds(self, ratio: f64, own: f64) -> bool {
        match self {
            Self::Microseconds(most) => own <= most,
            Self::AtMost(most) => ratio <= most,
            Self::AtLeast(least) => ratio >= least,
        }
    }
}

impl std::fmt::Display for Bound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::AtMost(most) => write!(f, "≤ {most}"),
            Self::AtLeast(least) => write!(f, "≥ {least}"),
            Self::Microseconds(most) => write!(f, "≤ {most} µs"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_in_the_table_is_valid() {
        for row in ROWS {
            let case = crate::case(&row.arguments()).unwrap();
            assert_eq!(case.plan().unwrap().total, row.total(), "{}", row.name);
            let other = row.without_auth.map(|name| {
                let mut rows = ROWS.iter();
                rows.find(|row| row.name == name).expect("it exists")
            });
            assert!(other.is_none_or(|other| other.command == row.command));
        }
    }
}
