//! The completed backups that the retention of a schedule deletes.

use crd::{BackupRetention, QuorateBackup};
use k8s_openapi::jiff::Timestamp;

use super::state::has_passed;

/// A completed backup.
pub(super) struct Completed<'a> {
    pub(super) backup: &'a QuorateBackup,
    pub(super) taken: Timestamp,
    pub(super) is_lost: bool,
}

/// The backups that are beyond the limits at `now`. Both lists have the newest first.
///
/// A lost backup does not count and replaces no other. It is deleted like a good one in its place.
pub(super) fn expired<'a>(
    retention: &BackupRetention,
    backups: impl Iterator<Item = Completed<'a>>,
    has_archive: bool,
    now: Timestamp,
) -> Vec<&'a QuorateBackup> {
    let mut expired = Vec::new();
    let mut next_good = None::<&QuorateBackup>;
    let mut newer = 0;
    let mut successor = now;
    for candidate in backups {
        // A cluster that is created again, perhaps empty, must not displace the last backup of the old one.
        // Neither must a recovered one: the writes that it has lost may be in the old archive.
        let is_replaced = next_good.is_some_and(|next| continues(next, candidate.backup));
        // With an archive, a backup is needed for all times until the next one.
        let covers_until = if has_archive { successor } else { candidate.taken };
        let mut ages = retention.max_age.iter();
        let is_old = ages.any(|age| has_passed(age, covers_until, now));
        if is_replaced && (is_old || retention.count.is_some_and(|count| newer >= count)) {
            expired.push(candidate.backup);
        }
        if !candidate.is_lost {
            next_good = Some(candidate.backup);
            newer += 1;
            successor = candidate.taken;
        }
    }
    expired
}

/// Only neighbors are compared, because the count of recoveries starts again if a status is lost.
/// A lower revision shows a rollback that an older `quorate-backup` has not noticed.
fn continues(next: &QuorateBackup, earlier: &QuorateBackup) -> bool {
    let revision = |backup: &QuorateBackup| backup.snapshot().map(|snapshot| snapshot.revision);
    next.history() == earlier.history() && revision(next) >= revision(earlier)
}
