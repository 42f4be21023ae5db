//! The Usage service, which etcd does not have, and its metrics.
//!
//! The space by prefix comes from a scan of the database that runs only when a client asks for it.
//! Writes therefore cost nothing more, and a start reads nothing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::Code;
use metrics::Text;
use mvcc::{Mvcc, Revision};
use parking_lot::Mutex;
use server::Member;
use server::member::access::Credentials;
use tokio::sync::Notify;
use usage::{Rate, Report, Request, Scan, Space};

use crate::client_usage;
use crate::context::Context;
use crate::status::Status;

/// After a scan, the next one waits this many times its duration, so that a console that stays open
/// uses at most a fiftieth of a core.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// Series of each metric, in addition to the one for the rest.
const LABELS_MAX: usize = 20;
const METRICS_WINDOW_SECONDS: u32 = 60;

static SCANS: Mutex<Scans> = Mutex::new(Scans { last: None, percent: None });
static SCAN_ENDED: Notify = Notify::const_new();

struct Scans {
    last: Option<Finished>,
    /// Of the running scan.
    percent: Option<u32>,
}

struct Finished {
    space: Result<Space, Status>,
    began: Instant,
    next: Instant,
}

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
        let ended = SCAN_ENDED.notified();
        if start_scan(&context.member) {
            let wait = Duration::from_millis(request.wait_ms.into());
            let _ = tokio::time::timeout(wait, ended).await;
        }
        let scans = SCANS.lock();
        report.scan_percent = scans.percent;
        if let Some(last) = &scans.last {
            report.space =
                Some(Space { age_seconds: last.began.elapsed().as_secs(), ..last.space.clone()? });
        }
    }
    if request.window_seconds > 0 {
        let collect =
            move || (Some(client_usage::load(request.window_seconds)), client_usage::watchers());
        let collected = tokio::task::spawn_blocking(collect).await;
        (report.load, report.watchers) = collected.map_err(|_| api::Error::Stopped)?;
    }
    Ok(report)
}

/// Starts a scan if one is due. Returns whether one runs.
fn start_scan(member: &Arc<Member>) -> bool {
    let mut scans = SCANS.lock();
    let is_due = scans.last.as_ref().is_none_or(|last| last.next <= Instant::now());
    if scans.percent.is_none() && is_due {
        scans.percent = Some(0);
        let member = member.clone();
        tokio::task::spawn_blocking(move || {
            let mvcc = member.state.get().mvcc.clone();
            let began = Instant::now();
            let space = scan(&member, &mvcc).map_err(Status::from);
            let next = Instant::now() + PAUSE_MIN.max(began.elapsed() * PAUSE_FACTOR);
            *SCANS.lock() = Scans { last: Some(Finished { space, began, next }), percent: None };
            SCAN_ENDED.notify_waiters();
        });
    }
    scans.percent.is_some()
}

fn scan(member: &Member, mvcc: &Mvcc) -> Result<Space, api::Error> {
    let at = mvcc.revision();
    let mut after = Revision::default();
    let mut scan = Scan::default();
    let keys = mvcc.keys().max(1);
    let mut seen = 0;
    while !member.lifecycle.is_stopping() {
        let records = mvcc.record_sizes(after, at);
        let records = records.map_err(|error| server::from_mvcc(&error))?;
        if records.is_empty() {
            return Ok(scan.finish(at, true));
        }
        for record in records {
            scan.add(&record.key, record.value_bytes, record.is_live);
            seen += usize::from(record.is_live);
            after = record.revision;
        }
        SCANS.lock().percent = Some((100 * seen / keys).min(99) as u32);
    }
    Err(api::Error::Stopped)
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
    let space = SCANS.lock().last.as_ref().and_then(|last| last.space.clone().ok());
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
    let load = client_usage::load(METRICS_WINDOW_SECONDS);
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
