//! The decisions of the service, as pure functions of the catalog and the time.
//!
//! As in the operator, a backup is due if a time of the schedule has passed since the newest one, so
//! any number of missed times causes one backup. Unlike the operator, the service has no second
//! clock, so it distrusts its own.

use jiff::{SignedDuration, Timestamp};
use schedule::{AHEAD_OF_CLOCK_MAX, Completed, Cron, LAG_S_MAX, Retention};

use crate::catalog::{Backup, Catalog};

/// The reason for a backup that the retention does not count with the others.
pub(super) const USERS_CHANGED: &str = "users, roles or auth have changed";

pub(super) struct Rules {
    pub(super) cron: Cron,
    pub(super) retention: Retention,
}

impl Rules {
    /// Why a backup is due, if one is.
    pub(super) fn due(&self, catalog: &Catalog, now: Timestamp) -> Option<&'static str> {
        let Some(newest) = catalog.backups.first() else {
            return Some("the store has none of this cluster");
        };
        if newest.is_lost && is_plausible(newest.manifest.time, now) {
            return Some("the store has lost the newest snapshot");
        }
        if catalog.heads.keys().any(|history| *history > newest.history) {
            return Some("the cluster has lost revisions");
        }
        // An archive that is stuck may start after the cluster's revision, so no backup would help.
        let head = catalog.last_head().filter(|_| is_archived(catalog));
        if head.is_some_and(|head| head.start_revision > newest.manifest.revision) {
            return Some("the archive does not continue the newest snapshot");
        }
        // A backup for users expires earlier, so it must not take the place of one of the schedule.
        let regular = catalog.good().filter(|backup| !backup.manifest.is_for_users);
        let next = last_time(regular, now).map_or(Some(now), |last| self.cron.next(last));
        if next.is_some_and(|next| next <= now) {
            return Some("it is due by the schedule");
        }
        let changed = head.and_then(|head| head.auth_changes.last_time());
        let times = catalog.backups.iter().map(|backup| backup.manifest.time);
        schedule::is_due_for_users(changed, times, now).then_some(USERS_CHANGED)
    }

    /// The backups to delete, oldest first.
    pub(super) fn expired<'a>(&self, catalog: &'a Catalog, now: Timestamp) -> Vec<&'a Backup> {
        let backups = with_ordered_times(catalog, now);
        let mut retention = self.retention;
        let time = self.time_for_age(&backups, now);
        retention.age_max_ms = retention.age_max_ms.filter(|_| time.is_some());
        let continues = |next: &Backup, earlier: &Backup| next.history == earlier.history;
        let mut expired = retention.expired(backups, continues, time.unwrap_or(now));
        expired.reverse();
        expired
    }

    /// The time at which ages are judged, or `None` if no backup may expire by its age.
    ///
    /// After a jump of the clock or a long outage, all backups but one would be too old. So the
    /// limit leaves as many as the schedule makes in its time.
    fn time_for_age(&self, backups: &[Completed<&Backup>], now: Timestamp) -> Option<Timestamp> {
        let age = SignedDuration::from_millis(self.retention.age_max_ms?.try_into().ok()?);
        let first = self.cron.next(now.checked_sub(age).ok()?);
        let times = std::iter::successors(first, |time| self.cron.next(*time));
        let mut good = backups.iter().filter(|backup| !backup.is_lost && !backup.is_for_users);
        let mut time = now;
        for _ in times.take_while(|time| *time <= now) {
            time = time.min(good.next()?.taken.checked_add(age).ok()?);
        }
        Some(time)
    }
}

/// The time of the newest good backup. One from the future must neither postpone the next nor hide
/// its absence from the metrics.
pub(super) fn last_success(catalog: &Catalog, now: Timestamp) -> Option<Timestamp> {
    last_time(catalog.good(), now)
}

fn last_time<'a>(backups: impl Iterator<Item = &'a Backup>, now: Timestamp) -> Option<Timestamp> {
    let times = backups.map(|backup| backup.manifest.time);
    times.filter(|time| is_plausible(*time, now)).max()
}

/// Whether an archiver was running when the store was read.
pub(super) fn is_archived(catalog: &Catalog) -> bool {
    catalog.last_head().is_some_and(|head| {
        let lag_max = SignedDuration::from_secs(LAG_S_MAX as i64) + head.pause();
        catalog.time.duration_since(head.time) <= lag_max && is_plausible(head.time, catalog.time)
    })
}

fn is_plausible(time: Timestamp, now: Timestamp) -> bool {
    time.duration_since(now) <= AHEAD_OF_CLOCK_MAX
}

/// The backups, newest first, with times that agree with this order. A time from the future becomes
/// that of the next backup, and one from before the previous backup becomes that one's.
fn with_ordered_times(catalog: &Catalog, now: Timestamp) -> Vec<Completed<&Backup>> {
    let mut taken = now;
    let mut backups = Vec::new();
    for backup in &catalog.backups {
        if is_plausible(backup.manifest.time, now) {
            taken = backup.manifest.time;
        }
        let is_for_users = backup.manifest.is_for_users;
        backups.push(Completed { backup, taken, is_lost: backup.is_lost, is_for_users });
    }
    let mut previous = Timestamp::MIN;
    for backup in backups.iter_mut().rev() {
        backup.taken = backup.taken.max(previous);
        previous = backup.taken;
    }
    backups
}

#[cfg(test)]
mod tests {
    use schedule::SettingNames;

    use super::*;
    use crate::layout::Head;

    fn nightly(count_max: Option<usize>, days: Option<u64>, has_archive: bool) -> Rules {
        let names = SettingNames { schedule: "", time_zone: "" };
        let age_max_ms = days.map(|days| days * 86_400_000);
        Rules {
            cron: Cron::parse("0 3 * * *", None, names).unwrap(),
            retention: Retention { count_max, age_max_ms, has_archive },
        }
    }

    fn time(text: &str) -> Timestamp {
        text.parse().unwrap()
    }

    /// Backups from the first to the fifth of January, whose revision is their day.
    fn five_nights() -> Catalog {
        let times = [5, 4, 3, 2, 1].map(|day| (day, format!("2027-01-0{day}T03:00:10Z")));
        Catalog::example(&times.each_ref().map(|(day, time)| (0, *day, time.as_str())))
    }

    fn expired(rules: &Rules, catalog: &Catalog, now: &str) -> Vec<i64> {
        let expired = rules.expired(catalog, time(now)).into_iter();
        expired.map(|backup| backup.manifest.revision).collect()
    }

    #[test]
    fn any_number_of_missed_times_causes_one_backup() {
        let rules = nightly(None, None, false);
        let mut catalog = five_nights();
        assert_eq!(rules.due(&catalog, time("2027-01-06T02:59Z")), None);
        assert!(rules.due(&catalog, time("2027-01-06T03:00Z")).is_some());
        let late = time("2027-01-20T12:00Z");
        assert!(rules.due(&catalog, late).is_some());
        catalog.backups[0].manifest.time = late;
        assert_eq!(rules.due(&catalog, late), None);
    }

    #[test]
    fn a_loss_a_rollback_and_a_gap_cause_a_backup() {
        let now = time("2027-01-05T12:00Z");
        let due = |change: &dyn Fn(&mut Catalog)| {
            let mut catalog = Catalog { time: now, ..five_nights() };
            change(&mut catalog);
            nightly(None, None, true).due(&catalog, now).unwrap_or("none")
        };
        let head = |start_revision, time| Some(Head { start_revision, time, ..Head::default() });
        assert!(due(&|catalog| catalog.backups[0].is_lost = true).contains("has lost the newest"));
        assert!(due(&|catalog| catalog.heads.extend([(1, None)])).contains("lost revisions"));
        assert!(due(&|catalog| catalog.heads.extend([(0, head(6, now))])).contains("archive"));
        assert_eq!(due(&|catalog| catalog.heads.extend([(0, head(5, now))])), "none");
        let stuck = time("2027-01-05T11:00Z");
        assert_eq!(due(&|catalog| catalog.heads.extend([(0, head(6, stuck))])), "none");
    }

    #[test]
    fn the_retention_keeps_what_the_archive_needs_and_the_last_good_backup_of_each_history() {
        let now = "2027-01-05T03:01Z";
        let mut catalog = five_nights();
        assert_eq!(expired(&nightly(None, None, true), &catalog, now), [0; 0]);
        assert_eq!(expired(&nightly(None, Some(2), false), &catalog, now), [1, 2, 3]);
        assert_eq!(expired(&nightly(None, Some(2), true), &catalog, now), [1, 2]);
        catalog.backups[0].is_lost = true;
        assert_eq!(expired(&nightly(Some(1), None, true), &catalog, now), [1, 2, 3]);
        catalog.backups[..2].iter_mut().for_each(|backup| backup.history = 1);
        assert_eq!(expired(&nightly(Some(1), None, true), &catalog, now), [1, 2]);
    }

    #[test]
    fn a_backup_for_users_replaces_none_of_the_schedule() {
        let mut catalog = five_nights();
        // As format 3 stores it.
        let manifest = r#"{"key": "k", "sizeBytes": 1, "sha256": "", "databaseBytes": 1, "revision": 5,
            "hash": 1, "storageVersion": "", "clusterID": "a", "time": "2027-01-05T03:00:10Z", "forUsers": true}"#;
        catalog.backups[0].manifest = serde_json::from_str(manifest).unwrap();
        let now = "2027-01-05T03:01Z";
        let rules = nightly(Some(2), None, true);
        assert_eq!(expired(&rules, &catalog, now), [1, 2]);
        assert_eq!(rules.due(&catalog, time(now)), Some("it is due by the schedule"));
    }

    #[test]
    fn a_clock_that_jumps_forward_deletes_no_more_than_a_night_would() {
        let rules = nightly(None, Some(4), false);
        let mut catalog = five_nights();
        assert_eq!(expired(&rules, &catalog, "2027-01-05T03:01Z"), [1]);
        catalog.backups[0].manifest.time = time("2040-01-01T12:00Z");
        assert_eq!(expired(&rules, &catalog, "2040-01-01T12:01Z"), [1]);
        assert_eq!(expired(&nightly(None, Some(30), false), &catalog, "2040-01-01T12:01Z"), [0; 0]);

        // The clock is corrected.
        let now = time("2027-01-05T12:00Z");
        assert_eq!(last_success(&catalog, now), Some(time("2027-01-04T03:00:10Z")));
        assert!(rules.due(&catalog, now).is_some());
    }

    #[test]
    fn a_backup_from_a_wrong_time_expires_in_its_place() {
        for wrong in ["1999-01-01T00:00Z", "2040-01-01T00:00Z"] {
            let mut catalog = five_nights();
            catalog.backups[1].manifest.time = time(wrong);
            let now = "2027-01-05T03:01Z";
            assert_eq!(expired(&nightly(None, Some(3), false), &catalog, now), [1, 2], "{wrong}");
            assert_eq!(expired(&nightly(Some(1), None, false), &catalog, now), [1, 2, 3, 4]);
        }
        // The clock is still behind.
        let mut catalog = five_nights();
        catalog.backups[0].manifest.time = time("1999-01-01T00:00Z");
        let rules = nightly(None, Some(1), false);
        assert_eq!(expired(&rules, &catalog, "1999-01-01T00:01Z"), [0; 0]);
        assert_eq!(rules.due(&catalog, time("1999-01-01T00:01Z")), None);
    }
}
