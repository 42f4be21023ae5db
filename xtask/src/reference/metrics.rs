//! Generates `metrics.md` from the calls that write the `quorate_*` metrics.

use std::collections::BTreeMap;

use super::markdown::{code, prose, table};
use super::source::{File, Source, literals};
use crate::Result;

const INTRODUCTION: &str = "\
# Metrics

This page lists the metrics that Quorate adds to those of etcd.
[Monitoring](../kubernetes/monitoring.md) describes how to scrape them, the alerts and the dashboard.

## Member

A member serves these at `/metrics` of its client URLs and of `--listen-metrics-urls`.
It also serves `etcd_*` and `grpc_*` metrics, with etcd's names and meanings.
[Limits](limits.md) describes the limits that some of the metrics refer to.

";

const OPERATOR_INTRODUCTION: &str = "\
## Operator

The operator serves these at `/metrics` of `--metrics-bind-address`.

";

const BACKUP_INTRODUCTION: &str = "\
## Backups on machines

[`quorate-backup schedule`](../machines/backup.md) serves these at the address of `--listen`.

";

/// The labels of each metric that has some, without the prefix `quorate_`. The code formats labels
/// at run time, so they cannot be read from a call; each must occur in the file of its metric.
const LABELS: &[(&str, &str)] = &[
    ("build_info", "version"),
    ("client_http2_limits_reached_total", "limit"),
    ("client_requests_over_limit_total", "limit"),
    ("health_finding", "cause"),
    ("membership_checks_total", "answer reason forwarded"),
    ("operator_actions_total", "action"),
    ("operator_backup_archive_lag_seconds", "namespace cluster schedule"),
    ("operator_backup_last_success_timestamp_seconds", "namespace cluster schedule"),
    ("operator_backup_schedule_failing", "namespace cluster schedule reason"),
    ("operator_certificate_not_after_timestamp_seconds", "namespace cluster secret"),
    ("operator_certificate_not_before_timestamp_seconds", "namespace cluster secret"),
    ("operator_cluster_available", "namespace cluster"),
    ("operator_cluster_blocked", "namespace cluster reason"),
    ("operator_cluster_healthy_voters", "namespace cluster"),
    ("operator_cluster_ready", "namespace cluster"),
    ("operator_cluster_stalled", "namespace cluster reason"),
    ("operator_cluster_voters", "namespace cluster"),
    ("peer_requests_rejected_total", "status"),
    ("tls_handshakes_aborted_total", "port reason"),
    ("usage_client_requests_per_minute", "client"),
    ("usage_history_bytes", "prefix"),
    ("usage_keys", "prefix"),
    ("usage_live_bytes", "prefix"),
    ("usage_prefix_requests_per_minute", "prefix"),
];

pub(super) fn page() -> Result<String> {
    let source = Source::read()?;
    let mut rows = BTreeMap::new();
    // The benchmark has JSON keys with the same prefix, and `explain` and `top` read metrics.
    let writes = |file: &&File| !matches!(file.folder(), "bench" | "explain" | "top");
    for file in source.files.iter().filter(writes) {
        for (at, _) in file.text.match_indices("\"quorate_") {
            let (name, row) = row(file, at).map_err(|error| format!("{}: {error}", file.path))?;
            rows.insert(name, row);
        }
    }
    let (operator, member): (Vec<_>, Vec<_>) =
        rows.into_values().partition(|row| row[0].starts_with("`quorate_operator_"));
    let (backup, member): (Vec<_>, Vec<_>) =
        member.into_iter().partition(|row| row[0].starts_with("`quorate_backup_"));
    let head = ["metric", "type", "labels", "meaning"];
    let sections =
        [(INTRODUCTION, member), (OPERATOR_INTRODUCTION, operator), (BACKUP_INTRODUCTION, backup)];
    Ok(sections
        .map(|(introduction, rows)| format!("{introduction}{}", table(head, &rows)))
        .concat())
}

/// Parses the call whose first argument begins at `at`. Returns the name without its prefix, and
/// the row of the table.
fn row(file: &File, at: usize) -> Result<(String, [String; 4])> {
    let (before, arguments) = file.text.split_at(at);
    let function = before.split_whitespace().next_back().unwrap_or_default();
    let function = &function[function.rfind('.').unwrap_or(0)..];
    let arguments = literals(arguments);
    let (name, kind, help, has_labels) = match (function, &arguments[..]) {
        (".counter(", [name, help]) => (name, "counter", help, false),
        (".gauge(", [name, help]) => (name, "gauge", help, false),
        (".histogram(", [name, help]) => (name, "histogram", help, false),
        (".labelled(", [name, kind, help]) => (name, kind.as_str(), help, true),
        // A closure that adds the labels of an object.
        ("gauge(", [name, help]) => (name, "gauge", help, true),
        _ => {
            return Err(format!("cannot parse the metric in `{function}{arguments:?}`"));
        }
    };
    let short = name.trim_start_matches("quorate_");
    let labels = LABELS.iter().find(|(metric, _)| *metric == short);
    let labels: Vec<&str> = labels.map_or(Vec::new(), |(_, labels)| labels.split(' ').collect());
    let is_written = |label: &&str| file.text.contains(&format!("{label}=\\\""));
    if has_labels == labels.is_empty() || !labels.iter().all(is_written) {
        return Err(format!(
            "{name} does not have the labels {labels:?}; update LABELS in xtask/src/reference/metrics.rs"
        ));
    }
    let labels: Vec<String> = labels.into_iter().map(code).collect();
    let row = [code(name), kind.to_owned(), labels.join(", "), prose(help)];
    Ok((short.to_owned(), row))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<[String; 4]> {
        let at = text.find("\"quorate_").unwrap();
        let path = String::new();
        let text = text.to_owned();
        row(&File { path, text }, at).map(|(_, row)| row)
    }

    #[test]
    fn a_call_has_a_type_labels_and_a_help_text() {
        let plain = parse("text.counter(\n\"quorate_a\",\n\"B.\",\n1);");
        assert_eq!(plain.unwrap(), ["`quorate_a`", "counter", "", "B."]);
        let call = r#"text.labelled("quorate_build_info", "gauge", "B.", &["version=\"1\""])"#;
        assert_eq!(parse(call).unwrap()[1..3], ["gauge", "`version`"]);
        assert!(parse(&call.replace("version", "commit")).is_err());
        assert!(parse(&call.replace("build_info", "new")).is_err());
        assert!(parse("let name = \"quorate_a\";").is_err());
    }
}
