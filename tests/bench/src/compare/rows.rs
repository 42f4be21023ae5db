//! The rows of the comparison, in the order in which they run on one cluster.
//!
//! Without `--key-space-size`, etcd's `benchmark` writes one key, and so do these rows. The only
//! client of `put-one` uses the leader on both sides, because a forwarded put costs a third more.

use super::mode::Mode;

/// One load, which is one row of the table in `docs/reference/performance.md`.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    pub(crate) mode: Mode,
    pub(crate) unit: Unit,
    /// The arguments of `quorate bench --endpoints …`, which end with the size of the load. Empty
    /// for [`Unit::Second`].
    pub(crate) command: &'static str,
    /// A key that must exist before the row runs: none of the puts writes the key that `range`
    /// reads.
    pub(crate) key: Option<&'static str>,
    /// The row with the same load without auth, to which this one is compared.
    pub(crate) without_auth: Option<&'static str>,
    /// Whether the row also runs at a fixed rate, a part of etcd's throughput.
    pub(crate) at_rate: bool,
    /// Whether the number of nodes that one core carries is derived from this row.
    pub(crate) nodes_per_core: bool,
}

/// What a row counts as one operation. It selects the figures of the row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    /// A response, at full load.
    Response,
    /// A write of the case `kubernetes`, with its share of events, reads and compactions.
    Write,
    /// An event of the case `watch-latency`.
    Event,
    /// A second under an idle control plane of Kubernetes.
    Second,
    /// A node of Kubernetes whose traffic is carried within a bound on the latency.
    Node,
}

/// The key that the ranges read.
const KEY: &str = "00000001";
const PUT: &str =
    "put --conns=100 --clients=1000 --key-size=8 --sequential-keys --val-size=256 --total=60000";
const RANGE: &str = "range 00000001 --conns=100 --clients=1000 --consistency=l --total=100000";

const PUT_ONE: &str =
    "put --conns=1 --clients=1 --key-size=8 --sequential-keys --val-size=256 --total=2000";
const RANGE_S: &str = "range 00000001 --conns=100 --clients=1000 --consistency=s --total=100000";
const PUT_1K: &str = "put --conns=50 --clients=300 --key-size=40 --key-space-size=100000 \
                      --val-size=1024 --total=40000";
const KUBE_2K: &str = "kubernetes --nodes=2000 --compactions=2 --total=2100";

/// `--quick` divides the size of each load by this.
pub(crate) const QUICK_DIVISOR: u32 = 5;

/// A row that counts responses at full load.
const fn row(name: &'static str, about: &'static str, mode: Mode, command: &'static str) -> Row {
    Row {
        name,
        about,
        mode,
        unit: Unit::Response,
        command,
        key: Some(KEY),
        without_auth: None,
        at_rate: false,
        nodes_per_core: false,
    }
}

pub(crate) const ROWS: &[Row] = &[
    Row { key: None, ..row("put-one", "put, one client", Mode::Plain, PUT_ONE) },
    Row {
        key: None,
        at_rate: true,
        ..row("put", "put, 100 connections, 1000 clients", Mode::Plain, PUT)
    },
    Row {
        at_rate: true,
        ..row("range-l", "linearizable range of one key, same clients", Mode::Plain, RANGE)
    },
    Row {
        at_rate: true,
        ..row("range-s", "serializable range of one key, same clients", Mode::Plain, RANGE_S)
    },
    Row {
        key: None,
        at_rate: true,
        ..row("put-1k", "put of 1 KiB to random keys of 40 bytes, 300 clients", Mode::Plain, PUT_1K)
    },
    // Few requests, because etcd serves only some hundred of them a second. With fewer still, the
    // first ranges of `--quick`, which may find no keys, would change the mean size of a response.
    Row {
        key: None,
        ..row(
            "txn-mixed",
            "txn-mixed, 300 clients, range with limit 10 over all keys",
            Mode::Plain,
            "txn-mixed k --conns=50 --clients=300 --key-size=32 --key-space-size=10000 \
             --val-size=512 --rw-ratio=2 --limit=10 --total=12000",
        )
    },
    row(
        "put-json",
        "put through the JSON gateway, 300 clients",
        Mode::Services,
        "put --gateway --clients=300 --key-size=8 --sequential-keys --val-size=256 --total=30000",
    ),
    row(
        "range-json",
        "linearizable range of one key through the JSON gateway, same clients",
        Mode::Services,
        "range 00000001 --gateway --clients=300 --consistency=l --total=40000",
    ),
    row(
        "lock",
        "hand-over of a lock among 100 waiters",
        Mode::Services,
        "lock --conns=100 --clients=100 --total=2000",
    ),
    Row {
        unit: Unit::Event,
        key: None,
        ..row(
            "watch-10k",
            "one key with 10,000 watchers",
            Mode::Services,
            "watch-latency --conns=100 --streams=100 --watchers-per-stream=100 --val-size=256 \
             --put-rate=5 --put-total=30",
        )
    },
    row("put-tls", "put over TLS", Mode::Tls, PUT),
    row("range-tls", "linearizable range over TLS", Mode::Tls, RANGE),
    row("put-mtls", "put with client certificates", Mode::MutualTls, PUT),
    row("range-mtls", "linearizable range with client certificates", Mode::MutualTls, RANGE),
    Row {
        without_auth: Some("put"),
        ..row("put-auth", "put by a user with a role", Mode::Auth, PUT)
    },
    Row {
        without_auth: Some("range-l"),
        ..row("range-auth", "linearizable range by a user with a role", Mode::Auth, RANGE)
    },
    Row {
        unit: Unit::Write,
        key: None,
        ..row("kube-2k", "the traffic of Kubernetes with 2,000 nodes", Mode::Kubernetes, KUBE_2K)
    },
    Row {
        unit: Unit::Write,
        key: None,
        nodes_per_core: true,
        ..row(
            "kube-20k",
            "the traffic of Kubernetes with 20,000 nodes",
            Mode::Kubernetes,
            "kubernetes --nodes=20000 --compactions=2 --total=21000",
        )
    },
    Row {
        unit: Unit::Write,
        key: None,
        ..row(
            "slow-disk",
            "linearizable reads among the writes of 2,000 nodes, on a slow disk",
            Mode::SlowDisk,
            "kubernetes --nodes=2000 --rw-ratio=1 --total=1050",
        )
    },
    Row {
        unit: Unit::Second,
        key: None,
        ..row(
            "kube-idle",
            "an idle kube-apiserver with its controller manager",
            Mode::ControlPlane,
            "",
        )
    },
    Row {
        key: None,
        ..row("go-put-one", "put-one from etcd's benchmark", Mode::Benchmark, PUT_ONE)
    },
    Row { key: None, ..row("go-put", "put from etcd's benchmark", Mode::Benchmark, PUT) },
    row("go-range-l", "range-l from etcd's benchmark", Mode::Benchmark, RANGE),
    row("go-range-s", "range-s from etcd's benchmark", Mode::Benchmark, RANGE_S),
    Row { key: None, ..row("go-put-1k", "put-1k from etcd's benchmark", Mode::Benchmark, PUT_1K) },
    Row {
        unit: Unit::Write,
        key: None,
        ..row("go-kube-2k", "kube-2k from etcd's Go client", Mode::GoKubernetes, KUBE_2K)
    },
    Row {
        unit: Unit::Write,
        key: None,
        ..row(
            "go-1.38-2k",
            "the same as Kubernetes 1.38 sends it",
            Mode::GoKubernetes,
            "kubernetes --nodes=2000 --reads-from-cache --compactions=2 --total=2100",
        )
    },
    Row {
        unit: Unit::Write,
        key: None,
        ..row(
            "go-1.38-10k",
            "the same with 10,000 nodes",
            Mode::GoKubernetes,
            "kubernetes --nodes=10000 --reads-from-cache --compactions=2 --total=10500",
        )
    },
    // The search replaces the size.
    Row {
        unit: Unit::Node,
        key: None,
        ..row(
            "capacity",
            "the most nodes of go-kube-2k's traffic with a p99 of 50 ms for writes and events",
            Mode::Capacity,
            KUBE_2K,
        )
    },
];

/// Size of the value of [`Row::key`].
pub(crate) const KEY_VALUE_BYTES: usize = 256;

impl Row {
    /// The words of the command, with a smaller load if `quick`.
    pub(crate) fn arguments(&self, quick: bool) -> Vec<String> {
        let split = self.command.rsplit_once('=');
        let split = split.and_then(|(start, size)| Some((start, size.parse::<u32>().ok()?)));
        let (start, size) = split.expect("the command ends with the size of the load");
        let size = if quick { size / QUICK_DIVISOR } else { size };
        let command = format!("{start}={size}");
        command.split_whitespace().map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_in_the_table_is_valid() {
        for row in ROWS.iter().filter(|row| row.unit != Unit::Second) {
            let [whole, quick] = [false, true].map(|quick| {
                let mut arguments = row.arguments(quick);
                if row.mode == Mode::GoKubernetes {
                    arguments.push("--go-client=kubetraffic".to_owned());
                }
                bench::total(&arguments).unwrap()
            });
            assert_eq!(whole, quick * u64::from(QUICK_DIVISOR), "{}", row.name);
            let other = row.without_auth.map(|name| {
                let mut rows = ROWS.iter();
                rows.find(|row| row.name == name).expect("it exists")
            });
            assert!(other.is_none_or(|other| other.command == row.command));
        }
    }
}
