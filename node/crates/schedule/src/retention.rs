//! The completed backups that the retention of a schedule deletes.

use jiff::Timestamp;

use crate::{BACKUPS_PER_HOUR_MAX, is_in_last_hour};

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
    /// It was saved only because users, roles or auth had changed.
    pub is_for_users: bool,
}

impl Retention {
    /// The backups that are beyond the limits at `now`. Both lists have the newest first.
    /// `continues` returns whether its first backup is a later state of the history of its second.
    ///
    /// A lost backup does not count and replaces no other. It is deleted like a good one in its place.
    ///
    /// Any client with the role `root` can cause backups for users, so these neither count for nor
    /// replace the others. The count limits them separately.
    pub fn expired<T: Copy>(
        &self,
        backups: impl IntoIterator<Item = Completed<T>>,
        continues: impl Fn(T, T) -> bool,
        now: Timestamp,
    ) -> Vec<T> {
        let mut expired = Vec::new();
        // The next good backup with its time, and the next such one that is not for users.
        let mut next_good: Option<(T, Timestamp)> = None;
        let mut next_regular = None;
        let mut newer_regular = 0;
        let mut newer_for_users = 0;
        for Completed { backup, taken, is_lost, is_for_users } in backups {
            let successor = if is_for_users { next_good } else { next_regular };
            // A cluster that is created again, perhaps empty, must not displace the last backup of the old one.
            // Neither must a recovered one: the writes that it has lost may be in the old archive.
            let is_replaced = [next_good, successor]
                .iter()
                .all(|next| next.is_some_and(|(next, _)| continues(next, backup)));
            // With an archive, a backup is needed for all times until the next one.
            let covers_until =
                if self.has_archive { successor.map_or(now, |(_, time)| time) } else { taken };
            let age_ms = now.duration_since(covers_until).as_millis();
            let is_old = self.age_max_ms.is_some_and(|limit| age_ms > i128::from(limit));
            let is_surplus = self.count_max.is_some_and(|count| {
                newer_regular >= count || is_for_users && newer_for_users >= count
            });
            // The limit for an hour counts the backups that exist.
            let limits_rate = is_for_users
                && newer_for_users < BACKUPS_PER_HOUR_MAX
                && is_in_last_hour(taken, now);
            if is_replaced && (is_old || is_surplus) && !limits_rate {
                expired.push(backup);
            }
            if is_lost {
                continue;
            }
            next_good = Some((backup, taken));
            if is_for_users {
                newer_for_users += 1;
            } else {
                next_regular = next_good;
                newer_regular += 1;
            }
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::is_due_for_users;

    const DAY_MINUTES: i64 = 24 * 60;

    fn time(minute: i64) -> Timestamp {
        Timestamp::from_second(minute * 60).unwrap()
    }

    /// Adds a backup, which is its minute and whether it is for users, and applies the retention.
    fn save(retention: &Retention, kept: &mut Vec<(i64, bool)>, new: (i64, bool)) {
        kept.insert(0, new);
        let completed = kept.iter().map(|&backup| Completed {
            backup,
            taken: time(backup.0),
            is_lost: false,
            is_for_users: backup.1,
        });
        let expired = retention.expired(completed, |_, _| true, time(new.0));
        kept.retain(|backup| !expired.contains(backup));
    }

    #[test]
    fn users_that_change_all_the_time_displace_no_backup_and_cause_few() {
        for (count_max, age_max_ms, total_max) in [
            (Some(1), None, 1 + 4),
            (Some(3), None, 3 + 4),
            (Some(6), None, 6 + 6),
            (None, Some(1000), 2 + 4),
            (None, Some(30 * 3_600_000), 3 + 31 * 4),
        ] {
            let retention = Retention { count_max, age_max_ms, has_archive: true };
            let mut kept = Vec::new();
            let mut without_changes = Vec::new();
            let mut for_users = 0;
            for minute in 0..8 * DAY_MINUTES {
                let times = kept.iter().map(|(minute, _)| time(*minute));
                if minute % DAY_MINUTES == 0 {
                    save(&retention, &mut kept, (minute, false));
                    save(&retention, &mut without_changes, (minute, false));
                } else if is_due_for_users(Some(time(minute)), times, time(minute)) {
                    save(&retention, &mut kept, (minute, true));
                    for_users += 1;
                }
                // Only an age may pass between two backups of the schedule.
                let is_due = |&&(taken, _): &&(i64, bool)| {
                    age_max_ms.is_none_or(|ms| (minute - taken - DAY_MINUTES) * 60_000 <= ms as i64)
                };
                let mut needed = without_changes.iter().filter(is_due);
                assert!(needed.all(|backup| kept.contains(backup)), "{retention:?} {kept:?}");
                assert!(kept.len() <= total_max, "{retention:?} {kept:?}");
            }
            assert!((8 * 24 * 3..=8 * 24 * 4).contains(&for_users), "{retention:?} {for_users}");
        }
    }
}
