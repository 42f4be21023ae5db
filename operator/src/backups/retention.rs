//! The retention of a schedule, applied to its `QuorateBackup` objects.

use crd::{BackupRetention, QuorateBackup};
use k8s_openapi::jiff::Timestamp;
use schedule::{Completed, Retention};

use super::times::for_schedule;

/// The backups that are beyond the limits at `now`. Both lists have the newest first.
pub(super) fn expired<'a>(
    retention: &BackupRetention,
    backups: impl Iterator<Item = Completed<&'a QuorateBackup>>,
    has_archive: bool,
    now: Timestamp,
) -> Vec<&'a QuorateBackup> {
    let retention = Retention {
        count_max: retention.count.map(|count| usize::try_from(count).unwrap_or(0)),
        // A limit that cannot be parsed never passes.
        age_max_ms: retention.max_age.as_ref().and_then(|age| age.as_ms().ok()),
        has_archive,
    };
    retention.expired(backups, continues, for_schedule(now))
}

/// Only neighbors are compared, because the count of recoveries starts again if a status is lost.
/// A lower revision shows a rollback that an older `quorate-backup` has not noticed.
fn continues(next: &QuorateBackup, earlier: &QuorateBackup) -> bool {
    let revision = |backup: &QuorateBackup| backup.snapshot().map(|snapshot| snapshot.revision);
    next.history() == earlier.history() && revision(next) >= revision(earlier)
}
