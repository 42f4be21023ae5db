//! The completed backups that the retention of a schedule deletes.

use jiff::Timestamp;

/// Limits for completed backups. A backup that exceeds one of them is deleted.
#[derive(Debug, Clone, Copy)]
pub struct Retention {
    pub count_max: Option<usize>,
    pub age_max_ms: Option<u64>,
    pub has_archive: bool,
}

/// A completed backup.
pub struct Completed<T> {
    pub backup: T,
    pub taken: Timestamp,
    pub is_lost: bool,
}

impl Retention {
    /// The backups that are beyond the limits at `now`. Both lists have the newest first.
    /// `continues` returns whether its first backup is a later state of the history of its second.
    ///
    /// A lost backup does not count and replaces no other. It is deleted like a good one in its place.
    pub fn expired<T: Copy>(
        &self,
        backups: impl IntoIterator<Item = Completed<T>>,
        continues: impl Fn(T, T) -> bool,
        now: Timestamp,
    ) -> Vec<T> {
        let mut expired = Vec::new();
        let mut next_good = None;
        let mut newer = 0;
        let mut successor = now;
        for candidate in backups {
            // A cluster that is created again, perhaps empty, must not displace the last backup of the old one.
            // Neither must a recovered one: the writes that it has lost may be in the old archive.
            let is_replaced = next_good.is_some_and(|next| continues(next, candidate.backup));
            // With an archive, a backup is needed for all times until the next one.
            let covers_until = if self.has_archive { successor } else { candidate.taken };
            let age_ms = now.duration_since(covers_until).as_millis();
            let is_old = self.age_max_ms.is_some_and(|limit| age_ms > i128::from(limit));
            if is_replaced && (is_old || self.count_max.is_some_and(|count| newer >= count)) {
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
}
