//! The Usage service, which etcd does not have, and its metrics.

use std::sync::Arc;
use std::time::Duration;

use api::Code;
use metrics::Text;
use server::member::access::Credentials;
use usage::{Rate, Report, Request};

use crate::call::context::Context;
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
    let mut report = Report::default();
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

/// Writes the metrics. Everybody may read them, also a web page, so they name no client, and no
/// prefix except the built-in resource types of Kubernetes.
pub(crate) fn write(context: &Context, text: &mut Text) {
    if !context.config.has_usage {
        return;
    }
    let space = context.shared.scans.last_space();
    let prefixes = space.unwrap_or_default().prefixes;
    let of_space = |amount: fn(&usage::Prefix) -> u64| {
        by_prefix(prefixes.iter().map(|row| (&*row.prefix, amount(row))))
    };
    text.labelled(
        "quorate_usage_keys",
        "gauge",
        "Live keys by resource type of Kubernetes, at the last scan that a client has asked for.",
        &of_space(|row| row.keys),
    );
    text.labelled(
        "quorate_usage_live_bytes",
        "gauge",
        "Bytes of live keys and values by resource type of Kubernetes, at the last scan.",
        &of_space(|row| row.live_bytes),
    );
    text.labelled(
        "quorate_usage_history_bytes",
        "gauge",
        "Bytes of older revisions by resource type of Kubernetes, at the last scan.",
        &of_space(|row| row.history_bytes),
    );
    fn per_minute(rate: &Rate) -> (&str, u64) {
        (&rate.name, (rate.requests_per_second * 60.0).round() as u64)
    }
    let load = context.shared.usage.load(METRICS_WINDOW_SECONDS);
    text.labelled(
        "quorate_usage_prefix_requests_per_minute",
        "gauge",
        "Requests of the last minute by resource type of Kubernetes.",
        &by_prefix(load.prefixes.iter().map(per_minute)),
    );
    let of_clients: u64 = load.clients.iter().map(|rate| per_minute(rate).1).sum();
    text.labelled(
        "quorate_usage_client_requests_per_minute",
        "gauge",
        "Requests of the last minute from all clients; the label names none.",
        &[(format!("client=\"{}\"", usage::OTHER), of_clients)],
    );
}

/// The first rows that may be named, and the sum of the rest.
fn by_prefix<'a>(rows: impl Iterator<Item = (&'a str, u64)>) -> Vec<(String, u64)> {
    let labels = |name: &str| format!("prefix=\"{name}\"");
    let mut series = Vec::new();
    let mut rest = 0;
    for (name, amount) in rows {
        if series.len() < LABELS_MAX && usage::is_kubernetes(name) {
            series.push((labels(name), amount))
        } else {
            rest += amount
        }
    }
    series.push((labels(usage::OTHER), rest));
    series
}
