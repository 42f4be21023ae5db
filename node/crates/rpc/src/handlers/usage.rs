//! The Usage service, which etcd does not have, and its metrics.

use std::sync::Arc;
use std::time::Duration;

use api::Code;
use metrics::Text;
use server::member::access::Credentials;
use usage::{Rate, Report, Request};

use crate::context::Context;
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

/// Writes the metrics. Everybody may read them, so with auth or client certificates they name no
/// client, and no prefix except the resource types of Kubernetes.
pub(crate) fn write(context: &Context, text: &mut Text) {
    if !context.config.has_usage {
        return;
    }
    let is_open =
        !context.config.requires_certificates && !context.member.state.get().auth.is_enabled();
    let is_public = |name: &str| is_open || usage::is_kubernetes(name);
    let prefix = |name: &str| format!("prefix=\"{name}\"");
    let client = |name: &str| format!("client=\"{name}\"");
    let space = context.shared.scans.last_space();
    let prefixes = space.unwrap_or_default().prefixes;
    let of_space = |amount: fn(&usage::Prefix) -> u64| {
        let rows = prefixes.iter().map(|row| (&*row.prefix, amount(row)));
        series(prefix, rows, is_public)
    };
    text.labelled(
        "quorate_usage_keys",
        "gauge",
        "Live keys of the largest prefixes, at the last scan that a client has asked for.",
        &of_space(|row| row.keys),
    );
    text.labelled(
        "quorate_usage_live_bytes",
        "gauge",
        "Bytes of live keys and values of the largest prefixes, at the last scan.",
        &of_space(|row| row.live_bytes),
    );
    text.labelled(
        "quorate_usage_history_bytes",
        "gauge",
        "Bytes of older revisions of the largest prefixes, at the last scan.",
        &of_space(|row| row.history_bytes),
    );
    fn per_minute(rate: &Rate) -> (&str, u64) {
        (&rate.name, (rate.requests_per_second * 60.0).round() as u64)
    }
    let load = context.shared.usage.load(METRICS_WINDOW_SECONDS);
    text.labelled(
        "quorate_usage_prefix_requests_per_minute",
        "gauge",
        "Requests of the last minute for the busiest prefixes.",
        &series(prefix, load.prefixes.iter().map(per_minute), is_public),
    );
    text.labelled(
        "quorate_usage_client_requests_per_minute",
        "gauge",
        "Requests of the last minute from the busiest clients.",
        &series(client, load.clients.iter().map(per_minute), |_| is_open),
    );
}

/// The first rows that may be named, and the sum of the rest.
fn series<'a>(
    label: impl Fn(&str) -> String,
    rows: impl Iterator<Item = (&'a str, u64)>,
    is_public: impl Fn(&str) -> bool,
) -> Vec<(String, u64)> {
    let labels = |name: &str| label(&name.replace('\\', "\\\\").replace('"', "\\\""));
    let mut series = Vec::new();
    let mut rest = 0;
    for (name, amount) in rows {
        if series.len() < LABELS_MAX && name != usage::OTHER && is_public(name) {
            series.push((labels(name), amount))
        } else {
            rest += amount
        }
    }
    series.push((labels(usage::OTHER), rest));
    series
}
