//! Counts the requests that fail at a limit of docs/reference/limits.md, which their gRPC code does
//! not identify.

use std::sync::atomic::{AtomicU64, Ordering};

use metrics::Text;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Limit {
    /// Levels, operations or ranges of a transaction.
    TxnSize,
    TxnKeys,
    TxnResults,
    ArrivalTime,
    PeerUrls,
    Watchers,
    Locks,
    Headers,
    JsonSize,
    JsonDepth,
    JsonValues,
    /// A request to the gateway from a web page that `--cors` does not list.
    WebPage,
}

/// The values of the label `limit`, in the order of [`Limit`].
const LABELS: [&str; 12] = [
    "txn_size",
    "txn_keys",
    "txn_results",
    "arrival_time",
    "peer_urls",
    "watchers",
    "locks",
    "headers",
    "json_size",
    "json_depth",
    "json_values",
    "web_page",
];

static EXCEEDED: [AtomicU64; LABELS.len()] = [const { AtomicU64::new(0) }; LABELS.len()];

impl Limit {
    /// Counts a request that has exceeded this limit.
    pub(crate) fn count(self) {
        EXCEEDED[self as usize].fetch_add(1, Ordering::Relaxed);
    }
}

/// Writes the metrics.
pub(crate) fn write(text: &mut Text) {
    let values: Vec<(String, u64)> = LABELS
        .iter()
        .zip(&EXCEEDED)
        .map(|(label, count)| (format!("limit=\"{label}\""), count.load(Ordering::Relaxed)))
        .collect();
    text.labelled(
        "quorate_client_requests_over_limit_total",
        "counter",
        "Requests of clients that failed at a limit.",
        &values,
    );
}
