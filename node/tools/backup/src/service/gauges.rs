//! The metrics of the service. The times are those in the store, so all machines report the same.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use metrics::{Computed, Registry};

/// The version of Prometheus' text format.
pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4";

/// A longer turn of the service waits for a store that does not respond, such as a hard NFS mount.
const TURN_MAX: Duration = Duration::from_secs(120);

#[derive(Clone, Default)]
pub(super) struct Gauges {
    pub(super) last_success: Option<Timestamp>,
    pub(super) archive_end: Option<Timestamp>,
    pub(super) is_active: bool,
    pub(super) is_failing: bool,
    /// When the last turn ended.
    pub(super) observed: Option<Instant>,
}

/// Declares the metrics; each scrape calls `read`.
pub(super) fn registry(read: impl Fn() -> Gauges + Send + Sync + 'static) -> Registry {
    let mut registry = Registry::default();
    Computed::new(move || Some(read()))
        .gauge(
            "quorate_backup_last_success_timestamp_seconds",
            "When the newest good backup of this cluster in the store was taken; 0 if none is known.",
            |gauges| gauges.last_success.map_or(0, Timestamp::as_second),
        )
        .gauge(
            "quorate_backup_archive_end_timestamp_seconds",
            "The latest time that can be restored, read once a minute; 0 without an archive.",
            |gauges| gauges.archive_end.map_or(0, Timestamp::as_second),
        )
        .gauge(
            "quorate_backup_active",
            "1 if this machine saves the backups, 0 if it stands by.",
            |gauges| gauges.is_active,
        )
        .gauge(
            "quorate_backup_failing",
            "1 if this machine cannot use the cluster or the store, if its last backup has failed and none has replaced it, or if it is active and its archive is behind.",
            |gauges| {
                let is_stuck = gauges.observed.is_some_and(|end| end.elapsed() > TURN_MAX);
                gauges.is_failing || is_stuck
            },
        )
        .register(&mut registry);
    registry
}

/// The output of `quorate-backup reference metrics`: all metrics, as Markdown.
pub(crate) fn metrics_reference() -> String {
    registry(Gauges::default).reference()
}
