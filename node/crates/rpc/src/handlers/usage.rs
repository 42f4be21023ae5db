//! The Usage service, which etcd does not have, and its metrics.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::Code;
use metrics::{Computed, Registry, Series};
use server::Member;
use server::member::access::Credentials;
use usage::{PrefixStage, Rate, Report, Request};

use crate::call::context::Context;
use crate::shared::Shared;
use crate::status::Status;

/// Series of each metric, in addition to the one for the rest.
const LABELS_MAX: usize = 20;
const METRICS_WINDOW_SECONDS: u32 = 60;

/// `Usage.Usage`
pub(crate) async fn report(
    context: Arc<Context>,
    _: Credentials,
    request: Request,
) -> Result<Report, Status> {
    if !context.config.has_usage {
        let text = "quorate: this member runs with --usage=false; remove the flag to see its usage";
        return Err(Status::new(Code::FailedPrecondition, text));
    }
    let mut report = Report { stages: stages(&context.member), ..Report::default() };
    if request.wants_space {
        let wait = Duration::from_millis(request.wait_ms.into());
        context.shared.scans.report(&context.member, wait, &mut report).await?;
    }
    if request.window_seconds > 0 {
        let clients = context.shared.usage.clone();
        let collect = move || (Some(clients.load(request.window_seconds)), clients.watchers());
        let collected = tokio::task::spawn_blocking(collect).await;
        (report.load, report.watchers) = collected.map_err(|_| api::Error::Stopped)?;
    }
    Ok(report)
}

/// Declares the metrics. Everybody may read them, also a web page, so they name no client, and no
/// prefix except the built-in resource types of Kubernetes.
pub(crate) fn declare_metrics(shared: &Shared, registry: &mut Registry) {
    let scans = shared.scans.clone();
    Computed::new(move || Some(scans.last_space().unwrap_or_default().prefixes))
        .gauges(
            "quorate_usage_keys",
            "Live keys by resource type of Kubernetes, at the last scan that a client has asked for.",
            ["prefix"],
            |prefixes, series| {
                by_prefix(prefixes.iter().map(|row| (&*row.prefix, row.keys)), series)
            },
        )
        .gauges(
            "quorate_usage_live_bytes",
            "Bytes of live keys and values by resource type of Kubernetes, at the last scan.",
            ["prefix"],
            |prefixes, series| {
                by_prefix(prefixes.iter().map(|row| (&*row.prefix, row.live_bytes)), series)
            },
        )
        .gauges(
            "quorate_usage_history_bytes",
            "Bytes of older revisions by resource type of Kubernetes, at the last scan.",
            ["prefix"],
            |prefixes, series| {
                by_prefix(prefixes.iter().map(|row| (&*row.prefix, row.history_bytes)), series)
            },
        )
        .register(registry);
    let clients = shared.usage.clone();
    Computed::new(move || Some(clients.load(METRICS_WINDOW_SECONDS)))
        .gauges(
            "quorate_usage_prefix_requests_per_minute",
            "Requests of the last minute by resource type of Kubernetes.",
            ["prefix"],
            |load, series| by_prefix(load.prefixes.iter().map(per_minute), series),
        )
        .gauges(
            "quorate_usage_client_requests_per_minute",
            "Requests of the last minute from all clients; the label names none.",
            ["client"],
            |load, series| {
                let requests: u64 = load.clients.iter().map(|rate| per_minute(rate).1).sum();
                series.add([&usage::OTHER], requests);
            },
        )
        .register(registry);
}

/// Declares the metric for alerts about limits. It also names custom resource types, which are the
/// usual cause, but only while one fills the database.
pub(crate) fn declare_stages(member: &Weak<Member>, registry: &mut Registry) {
    Computed::via(member, |member| (stages(&member), is_of_kubernetes(&member)))
        .gauges(
            "quorate_prefix_stage",
            "1 for a prefix that is filling the database, limited, or over its budget; only resource types of Kubernetes are named.",
            ["prefix", "stage"],
            |(stages, is_of_kubernetes), series| {
                let mut shown = BTreeSet::new();
                for PrefixStage { prefix, stage } in stages {
                    let is_public = *is_of_kubernetes && usage::prefix::is_resource_type(prefix);
                    let prefix = if is_public { prefix.as_str() } else { usage::OTHER };
                    if shown.insert((prefix, stage)) {
                        series.add([&prefix, stage], 1);
                    }
                }
            },
        )
        .register(registry);
}

/// Other programs have keys below `/registry/` too.
fn is_of_kubernetes(member: &Member) -> bool {
    member.state.get().mvcc.contains(b"/registry/namespaces/kube-system")
}

fn stages(member: &Member) -> Vec<PrefixStage> {
    let mut stages = Vec::new();
    for (prefix, stage) in member.prefix_stages() {
        stages.push(PrefixStage { prefix: readable::escape(&prefix), stage: stage.name().into() });
    }
    stages
}

fn per_minute(rate: &Rate) -> (&str, u64) {
    (&rate.name, (rate.requests_per_second * 60.0).round() as u64)
}

/// Adds the first rows that may be named, and the sum of the rest.
fn by_prefix<'a>(rows: impl Iterator<Item = (&'a str, u64)>, series: &mut Series<'_, '_, 1>) {
    let mut named = 0;
    let mut rest = 0;
    for (name, amount) in rows {
        if named < LABELS_MAX && usage::prefix::is_kubernetes(name) {
            named += 1;
            series.add([&name], amount);
        } else {
            rest += amount;
        }
    }
    series.add([&usage::OTHER], rest);
}
