//! Metrics of etcd for things that a member does not do, or does not measure separately.
//!
//! They are always zero, so that queries for them still work.
//! `docs/reference/known-differences-settings.md` lists them.

use std::time::Duration;

use metrics::{Histogram, Registry};

const EMPTY: &str = "Not measured apart; always empty.";
const ZERO: &str = "Not measured apart; always zero.";

/// Declares the metrics.
pub(crate) fn declare(registry: &mut Registry) {
    registry.histogram(
        "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
        EMPTY,
        Histogram::doubling(Duration::from_micros(500), 14),
    );
    for name in [
        "etcd_debugging_disk_backend_commit_rebalance_duration_seconds",
        "etcd_debugging_disk_backend_commit_spill_duration_seconds",
        "etcd_debugging_disk_backend_commit_write_duration_seconds",
        "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds",
        "etcd_debugging_server_watch_send_loop_progress_duration_seconds",
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds",
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds",
        "etcd_debugging_snap_save_marshalling_duration_seconds",
    ] {
        registry.histogram(name, EMPTY, Histogram::default());
    }
    for name in [
        "etcd_debugging_store_expires_total",
        "etcd_debugging_store_watch_requests_total",
        "etcd_grpc_proxy_events_coalescing_total",
    ] {
        registry.counter(name, ZERO);
    }
    for name in [
        "etcd_debugging_store_watchers",
        "etcd_grpc_proxy_cache_hits_total",
        "etcd_grpc_proxy_cache_keys_total",
        "etcd_grpc_proxy_cache_misses_total",
        "etcd_grpc_proxy_watchers_coalescing_total",
    ] {
        registry.gauge(name, ZERO);
    }
    for (name, action) in [
        ("etcd_debugging_store_reads_total", "getRecursive"),
        ("etcd_debugging_store_writes_total", "create"),
    ] {
        // The lookup creates the series.
        registry.counters(name, ZERO, &["action"]).with_label_values(&[action]);
    }
}
