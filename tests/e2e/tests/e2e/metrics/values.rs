//! Compares the values of metrics with etcd's after the same history.
//!
//! Each series must have the same value; an absent series counts as zero. Durations differ between
//! runs, so a histogram of durations must have the same number of observations and the same
//! buckets, and a plausible sum. [`RULES`] lists the exceptions with their reasons.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use testkit::{Kind, eventually, metrics, report_skipped_test};

use super::history::{self, History};
use crate::api;
use crate::load::runtime;

/// How a metric is compared with etcd's.
enum Rule {
    /// All series must be equal.
    Equal,
    /// The numbers of observations and the buckets must be equal.
    Durations,
    /// The larger value may be at most this many times the smaller one.
    Within(f64),
    /// etcd's value must be larger by this number.
    Fewer(f64),
    /// Both must be zero, or both above it.
    Present,
    /// Quorate's value must be zero.
    Empty,
    /// Not compared.
    Differs,
}

/// Series that do not follow the rule of their metric's type, by a prefix of name and labels, with
/// the reason.
const RULES: &[(&str, Rule, &str)] = &[
    ("go_", Rule::Differs, "quorate has no Go runtime"),
    (
        "promhttp_metric_handler_requests_total{code=\"200\"",
        Rule::Differs,
        "the test polls the metrics",
    ),
    ("etcd_server_go_version", Rule::Differs, "quorate has no Go runtime"),
    ("process_", Rule::Differs, "the processes differ"),
    ("os_fd_used", Rule::Differs, "etcd reads it every ten minutes"),
    ("etcd_mvcc_db_open_read_transactions", Rule::Differs, "etcd always has one open"),
    ("etcd_debugging_disk_backend_commit_", Rule::Empty, "not measured separately"),
    ("etcd_debugging_mvcc_index_compaction_pause", Rule::Empty, "not measured separately"),
    ("etcd_debugging_server_watch_send_loop_", Rule::Empty, "not measured separately"),
    (
        "etcd_disk_backend_commit_duration_seconds",
        Rule::Present,
        "the number of commits depends on the time",
    ),
    (
        "etcd_debugging_mvcc_db_compaction_pause_duration",
        Rule::Present,
        "the batches differ in size",
    ),
    ("etcd_disk_wal_fsync_duration_seconds", Rule::Present, "the batches differ"),
    ("etcd_disk_wal_write_duration_seconds", Rule::Present, "the batches differ"),
    (
        "etcd_disk_wal_write_bytes_total",
        Rule::Within(2.0),
        "hard states are written at other times",
    ),
    ("etcd_mvcc_db_total_size_in_bytes", Rule::Present, "the file grows in different steps"),
    ("etcd_mvcc_db_total_size_in_use_in_bytes", Rule::Within(3.0), "pages are filled differently"),
    ("etcd_debugging_mvcc_db_compaction_last", Rule::Within(1.001), "a timestamp"),
    ("etcd_debugging_lease_ttl_total", Rule::Equal, "its values are not durations of requests"),
    ("etcd_mvcc_range_total", Rule::Fewer(1.0), "etcd also reads a key for each compaction"),
    (
        "etcd_network_peer_sent_failures_total",
        Rule::Differs,
        "the learner is removed while the first message to it is sent",
    ),
    (
        "etcd_network_client_grpc_received_bytes_total",
        Rule::Within(1.01),
        "it contains an ID of random length",
    ),
    (
        "etcd_network_client_grpc_sent_bytes_total",
        Rule::Within(2.0),
        "it contains the database, and an ID of random length",
    ),
    (
        "grpc_server_msg_sent_total{grpc_method=\"Snapshot\"",
        Rule::Present,
        "it depends on the size of the database",
    ),
    (
        "grpc_server_msg_sent_total{grpc_method=\"Watch\"",
        Rule::Present,
        "events may be sent in one message or in several",
    ),
];

/// The series of a metric by their labels, and for histograms by the suffix of the name too.
type Series = BTreeMap<String, f64>;

/// Type and series by name.
type Metrics = BTreeMap<String, (String, Series)>;

fn parse(text: &str) -> Metrics {
    let mut metrics = Metrics::new();
    let mut name = "";
    for line in text.lines() {
        if let Some(typed) = line.strip_prefix("# TYPE ") {
            let (metric, kind) = typed.split_once(' ').expect("a name and a type");
            name = metric;
            metrics.insert(name.to_owned(), (kind.to_owned(), Series::new()));
        } else if !name.is_empty()
            && let Some(series) = line.strip_prefix(name)
            && let Some((labels, value)) = series.rsplit_once(' ')
        {
            let value = value.parse().expect("a number");
            let (_, series) = metrics.get_mut(name).expect("the type precedes the series");
            series.insert(with_plain_bound(labels), value);
        }
    }
    metrics
}

/// The bound of a bucket as Rust writes the number: Go writes large ones with an exponent.
fn with_plain_bound(labels: &str) -> String {
    let Some((others, bound)) = labels.split_once("le=\"") else {
        return labels.to_owned();
    };
    let bound: f64 = bound.trim_end_matches("\"}").parse().expect("a bound");
    format!("{others}le=\"{bound}\"}}")
}

/// Whether both histograms have this bucket, or one of them does not exist.
fn has_same_bucket(labels: &str, etcd: &Series, quorate: &Series) -> bool {
    let (others, _) = labels.split_once("le=").expect("a bucket has a bound");
    let others = others.trim_start_matches("_bucket{").trim_end_matches(',');
    let count = match others {
        "" => "_count".to_owned(),
        others => format!("_count{{{others}}}"),
    };
    let has_both = etcd.contains_key(&count) && quorate.contains_key(&count);
    !has_both || etcd.contains_key(labels) == quorate.contains_key(labels)
}

/// All differences, one line each.
fn differences(etcd: &Metrics, quorate: &Metrics, elapsed: Duration) -> Vec<String> {
    let mut differences = Vec::new();
    for (name, (kind, etcd)) in etcd {
        let nothing = Series::new();
        let quorate = quorate.get(name).map_or(&nothing, |(_, series)| series);
        let labels: BTreeSet<&String> = etcd.keys().chain(quorate.keys()).collect();
        for labels in labels {
            let series = format!("{name}{labels}");
            let rule = match RULES.iter().find(|(prefix, _, _)| series.starts_with(prefix)) {
                Some((_, Rule::Differs, _)) => continue,
                Some((_, rule, _)) => rule,
                None if kind == "histogram" => &Rule::Durations,
                None => &Rule::Equal,
            };
            let bucket = labels.starts_with("_bucket") && kind == "histogram";
            if bucket && !has_same_bucket(labels, etcd, quorate) {
                differences.push(format!("{series}: only one has the bucket"));
            }
            let value = |series: &Series| series.get(labels).copied().unwrap_or_default();
            let etcd = value(etcd);
            let quorate = value(quorate);
            let equal = match rule {
                Rule::Equal => etcd == quorate,
                // Go's value may be rounded down to zero.
                Rule::Present if labels == "_sum" && etcd == 0.0 => true,
                Rule::Durations if labels.starts_with("_sum") => {
                    let unit = if name.ends_with("_milliseconds") { 1000.0 } else { 1.0 };
                    // Go's value may be rounded down to zero.
                    quorate <= elapsed.as_secs_f64() * unit && (quorate > 0.0 || etcd == 0.0)
                }
                Rule::Durations if bucket => true,
                Rule::Durations => etcd == quorate,
                Rule::Within(times) => quorate <= etcd * times && etcd <= quorate * times,
                Rule::Fewer(number) => quorate + number == etcd,
                Rule::Present if bucket => true,
                Rule::Present => (quorate > 0.0) == (etcd > 0.0),
                Rule::Empty => quorate == 0.0,
                Rule::Differs => true,
            };
            if !equal {
                differences.push(format!("{series}: {etcd} in etcd, {quorate} in quorate"));
            }
        }
    }
    differences
}

#[test]
fn metrics_have_etcds_values_after_the_same_history() {
    let began = Instant::now();
    let run = |kind| {
        // So short that every request is slow.
        let cluster = api::start(kind, &["--warning-apply-duration=1ns"])?;
        let history = runtime().block_on(history::run(&cluster.members[0].endpoint()));
        Some((cluster, history))
    };
    let (etcd, quorate) = std::thread::scope(|scope| {
        let etcd = scope.spawn(|| run(Kind::Etcd));
        let quorate = scope.spawn(|| run(Kind::Quorate));
        (
            etcd.join().expect("the history of etcd finishes"),
            quorate.join().expect("the history of quorate finishes"),
        )
    });
    let (Some(etcd), Some(quorate)) = (etcd, quorate) else {
        return report_skipped_test(
            "metrics_values",
            "etcd or etcdctl is missing; run `make tools`",
        );
    };
    let read = |(cluster, history): &(testkit::Cluster, History)| {
        let learner = format!("{:x}", history.learner);
        parse(&metrics::of(&cluster.members[0].endpoint()).replace(&learner, "LEARNER"))
    };
    // The lease has to expire, and the end of a stream is counted a moment later.
    eventually("equal metrics", Duration::from_secs(10), || {
        let differences = differences(&read(&etcd), &read(&quorate), began.elapsed());
        if differences.is_empty() { Ok(()) } else { Err(format!("\n{}", differences.join("\n"))) }
    });
}
