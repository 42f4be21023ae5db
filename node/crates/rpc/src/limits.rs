//! The file descriptors (`connections`), the memory (`memory`, `footprint`) and the time (`arrival`)
//! that clients may use.
//!
//! This file counts the requests that fail at a limit of docs/reference/limits.md, which their gRPC
//! code does not identify, and how often connections reach the limits of HTTP/2.

pub(crate) mod arrival;
pub(crate) mod backlog;
pub(crate) mod connections;
pub(crate) mod delivery;
pub(crate) mod footprint;
pub(crate) mod huge;
pub(crate) mod intake;
pub(crate) mod memory;
pub(crate) mod unread;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::{Computed, Registry};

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
    /// The memory of connections and calls.
    Calls,
}

/// The values of the label `limit`, in the order of [`Limit`].
const LABELS: [&str; 13] = [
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
    "calls",
];

/// How often the clients of a member have reached each limit.
#[derive(Debug, Default)]
pub(crate) struct LimitCounts {
    exceeded: [AtomicU64; LABELS.len()],
    /// In the order of [`http2::Limit::ALL`].
    http2_reached: [AtomicU64; http2::Limit::ALL.len()],
    closed_connections: AtomicU64,
}

impl LimitCounts {
    /// Counts a request that has exceeded this limit.
    pub(crate) fn count(&self, limit: Limit) {
        self.exceeded[limit as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Counts that a connection has reached a limit of HTTP/2.
    pub(crate) fn count_http2(&self, limit: http2::Limit) {
        if let Some(index) = http2::Limit::ALL.iter().position(|other| *other == limit) {
            self.http2_reached[index].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts a connection that was closed at a limit of HTTP/2.
    pub(crate) fn count_closed_connection(&self) {
        self.closed_connections.fetch_add(1, Ordering::Relaxed);
    }

    /// Declares the metrics.
    pub(crate) fn declare_metrics(self: &Arc<Self>, registry: &mut Registry) {
        Computed::of(self)
            .counters(
                "quorate_client_requests_over_limit_total",
                "Requests of clients that failed at a limit.",
                ["limit"],
                |counts, series| {
                    for (limit, count) in LABELS.iter().zip(&counts.exceeded) {
                        series.add([limit], count.load(Ordering::Relaxed));
                    }
                },
            )
            .counters(
                "quorate_client_http2_limits_reached_total",
                "Times that a client connection reached a limit of HTTP/2.",
                ["limit"],
                |counts, series| {
                    for (limit, count) in http2::Limit::ALL.iter().zip(&counts.http2_reached) {
                        series.add([&limit.name()], count.load(Ordering::Relaxed));
                    }
                },
            )
            .counter(
                "quorate_client_connections_over_limit_total",
                "Client connections closed because they reached a limit of HTTP/2: too many pings, or a header block that is too large.",
                |counts| counts.closed_connections.load(Ordering::Relaxed),
            )
            .register(registry);
    }
}
