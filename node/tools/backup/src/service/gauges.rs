//! The metrics of the service. The times are those in the store, so all machines report the same.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use metrics::Text;

/// The version of Prometheus' text format.
pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4";

/// A longer turn of the service waits for a store that does not respond, such as a hard NFS mount.
const TURN_MAX: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(super) struct Gauges {
    pub(super) last_success: Option<Timestamp>,
    pub(super) archive_end: Option<Timestamp>,
    pub(super) is_active: bool,
    pub(super) is_failing: bool,
    /// When the last turn ended.
    pub(super) observed: Option<Instant>,
}

impl Gauges {
    pub(super) fn text(&self) -> String {
        let is_stuck = self.observed.is_some_and(|observed| observed.elapsed() > TURN_MAX);
        let mut text = Text::default();
        text.gauge(
            "quorate_backup_last_success_timestamp_seconds",
            "When the newest good backup of this cluster in the store was taken; 0 if none is known.",
            self.last_success.map_or(0, Timestamp::as_second),
        );
        text.gauge(
            "quorate_backup_archive_end_timestamp_seconds",
            "The latest time that can be restored, read once a minute; 0 without an archive.",
            self.archive_end.map_or(0, Timestamp::as_second),
        );
        text.gauge(
            "quorate_backup_active",
            "1 if this machine saves the backups, 0 if it stands by.",
            u8::from(self.is_active),
        );
        text.gauge(
            "quorate_backup_failing",
            "1 if this machine cannot use the cluster or the store, if its last backup has failed and none has replaced it, or if it is active and its archive is behind.",
            u8::from(self.is_failing || is_stuck),
        );
        text.finish()
    }
}
