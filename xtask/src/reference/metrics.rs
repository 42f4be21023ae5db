//! Generates `metrics.md` from the tables that the programs print from their registries.

use super::printed;
use crate::Result;

const INTRODUCTION: &str = "\
# Metrics

This page lists the metrics of Quorate's programs.
A metric with labels is served only while it has a series, such as after the first event that it counts.
[Monitoring](../kubernetes/monitoring.md) describes how to scrape them, the alerts and the dashboard.

## Member

A member serves these at `/metrics` of its client URLs and of `--listen-metrics-urls`.
It also serves [metrics with etcd's names](#metrics-with-etcds-names), whose exceptions are among [the known differences](known-differences-settings.md#metrics-and-logs).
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

pub(super) fn page() -> Result<String> {
    let mut page = String::new();
    for (introduction, program) in [
        (INTRODUCTION, "quorate"),
        (OPERATOR_INTRODUCTION, "quorate-operator"),
        (BACKUP_INTRODUCTION, "quorate-backup"),
    ] {
        page += &format!("{introduction}{}\n\n", printed(program, "metrics")?.trim_end());
    }
    Ok(page)
}
