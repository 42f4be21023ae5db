//! The decisions of a schedule, as a pure function of its backups, its archiver and the time.
//!
//! A schedule keeps no record of its runs: a backup is due if a time of the schedule has passed since
//! the newest one. So any number of missed times causes one backup, and a restart of the operator
//! causes none.

use std::collections::HashSet;

use crd::{BackupPhase, ConditionType, QuorateBackup, QuorateBackupSchedule, Reason};
use cronexpr::Crontab;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;

use super::task::Progress;
use super::{State, created, has_passed};

/// Annotation on a backup: the operator's time at its creation. With the API server's time alone, a
/// difference between the clocks could cause several backups for one time of the schedule.
pub(super) const SCHEDULED_AT: &str = "quorate.dev/scheduled-at";

/// Annotation on a backup: the generation of the schedule that created it.
pub(super) const SCHEDULE_GENERATION: &str = "quorate.dev/schedule-generation";

/// Failed backups that are kept for their messages.
const FAILED_KEPT: usize = 3;

/// Backups of a schedule that are deleted at the same time; each has a Pod.
const DELETIONS_MAX: usize = 5;

/// A failed backup is repeated after this time, or at once if the settings have changed.
const RETRY_AFTER: SignedDuration = SignedDuration::from_mins(15);

/// An archive with a longer lag is reported.
const LAG_S_MAX: u64 = 10;

/// The first backup waits this long for the archiver, because only a snapshot from after its start
/// can be continued. An archiver that needs longer is reported.
const ARCHIVER_START: SignedDuration = SignedDuration::from_mins(2);

/// An audit counts for backups that were completed this long before it. Both times are rounded to
/// seconds, and the archiver's response may be two seconds old.
const AUDIT_MARGIN_S: i64 = 5;

pub(super) struct Observed<'a> {
    pub(super) schedule: &'a QuorateBackupSchedule,
    pub(super) backups: Vec<&'a QuorateBackup>,
    /// The directory of new backups, if the cluster has one now.
    pub(super) directory: Option<&'a str>,
    /// Present if the archive is enabled.
    pub(super) archiver: Option<&'a Progress>,
    pub(super) now: Timestamp,
}

pub(super) struct Plan<'a> {
    pub(super) creates: bool,
    pub(super) expired: Vec<&'a QuorateBackup>,
    pub(super) next: Option<Timestamp>,
    pub(super) last_success: Option<&'a QuorateBackup>,
    pub(super) state: State,
}

pub(super) fn plan(mut observed: Observed<'_>) -> Plan<'_> {
    observed
        .backups
        .sort_by_key(|backup| std::cmp::Reverse((started(backup), backup.name_any())));
    let last_success = observed.in_phase(&[BackupPhase::Completed]).next();
    let idle = |state| Plan {
        creates: false,
        expired: Vec::new(),
        next: None,
        last_success,
        state,
    };
    if observed.schedule.spec.suspend {
        return idle(State::new(Reason::Suspended, "spec.suspend is true"));
    }
    let last = observed
        .backups
        .first()
        .map_or(observed.now, |backup| started(backup));
    let next = crontab(observed.schedule)
        .and_then(|crontab| Ok((crontab.find_next(last)?.timestamp(), crontab)));
    match next {
        Ok((next, crontab)) => Plan {
            creates: observed.active().is_none()
                && (next <= observed.now || observed.needs_extra_backup()),
            expired: observed.expired(),
            next: Some(next),
            last_success,
            state: observed.state(&crontab, last_success),
        },
        Err(error) => idle(State::new(
            Reason::InvalidSchedule,
            format!("correct spec.schedule or spec.timeZone: {error}"),
        )),
    }
}

fn crontab(schedule: &QuorateBackupSchedule) -> Result<Crontab, cronexpr::Error> {
    let fields = match schedule.spec.schedule.as_str() {
        "@hourly" => "0 * * * *",
        "@daily" => "0 0 * * *",
        "@weekly" => "0 0 * * 0",
        "@monthly" => "0 0 1 * *",
        fields => fields,
    };
    let zone = schedule.spec.time_zone.as_deref().unwrap_or("UTC");
    cronexpr::parse_crontab(&format!("{} {zone}", fields.to_uppercase()))
}

pub(super) fn started(backup: &QuorateBackup) -> Timestamp {
    let annotated = backup.annotations().get(SCHEDULED_AT);
    annotated
        .and_then(|time| time.parse().ok())
        .unwrap_or_else(|| created(backup))
}

impl<'a> Observed<'a> {
    /// Newest first, without those that are being deleted.
    fn in_phase(&self, phases: &'static [BackupPhase]) -> impl Iterator<Item = &'a QuorateBackup> {
        let backups = self.backups.iter().copied();
        backups.filter(move |backup| {
            backup.metadata.deletion_timestamp.is_none() && phases.contains(&backup.phase())
        })
    }

    fn active(&self) -> Option<&'a QuorateBackup> {
        self.in_phase(&[BackupPhase::Pending, BackupPhase::Running])
            .next()
    }

    /// The last backup that has ended, if it has failed.
    fn failed(&self) -> Option<&'a QuorateBackup> {
        let last = self
            .in_phase(&[BackupPhase::Completed, BackupPhase::Failed])
            .next();
        last.filter(|backup| backup.phase() == BackupPhase::Failed)
    }

    fn is_archiver_starting(&self) -> bool {
        self.archiver
            .is_some_and(|archiver| archiver.archive.is_none())
            && self.now.duration_since(created(self.schedule)) < ARCHIVER_START
    }

    /// Whether the current store has a snapshot of the current cluster that the archive continues.
    fn has_base(&self) -> bool {
        // An archive that is stuck may start after the cluster's revision, so no backup would help.
        let archiver = self
            .archiver
            .filter(|archiver| archiver.lag_seconds <= Some(LAG_S_MAX));
        let archive = archiver.and_then(|archiver| archiver.archive.as_ref());
        let first = archive.map_or(0, |archive| archive.start_revision);
        self.lost().is_none()
            && self.current().any(|backup| {
                backup
                    .snapshot()
                    .is_some_and(|snapshot| snapshot.revision >= first)
            })
    }

    /// The completed backups of the current cluster in the current store, newest first.
    fn current(&self) -> impl Iterator<Item = &'a QuorateBackup> {
        self.in_phase(&[BackupPhase::Completed]).filter(|backup| {
            let directory = backup.source().map(|source| source.directory.as_str());
            backup.spec.store == self.schedule.spec.store
                && (self.directory.is_none() || self.directory == directory)
        })
    }

    /// The newest backup, if the archiver has found neither its snapshot nor a later one.
    fn lost(&self) -> Option<&'a QuorateBackup> {
        let (audit, backup) = (self.archiver?.audit.as_ref()?, self.current().next()?);
        let mut conditions = backup.status.as_ref()?.conditions.iter();
        let ready = conditions.find(|one| one.type_ == ConditionType::Ready.as_str())?;
        let age_s = self
            .now
            .duration_since(ready.last_transition_time.0)
            .as_secs();
        let is_checked = age_s - AUDIT_MARGIN_S >= audit.age_seconds;
        let is_missing = audit.snapshot_time.as_ref() < Some(&backup.snapshot()?.time);
        (is_checked && is_missing).then_some(backup)
    }

    /// Whether a backup is needed before the next time of the schedule.
    fn needs_extra_backup(&self) -> bool {
        match self.failed() {
            Some(failed) => {
                let generation = failed.annotations().get(SCHEDULE_GENERATION);
                self.now.duration_since(started(failed)) >= RETRY_AFTER
                    || generation
                        .is_some_and(|text| text.parse().ok() < self.schedule.metadata.generation)
            }
            None => !self.has_base() && !self.is_archiver_starting(),
        }
    }

    /// Oldest first.
    fn expired(&self) -> Vec<&'a QuorateBackup> {
        let retention = &self.schedule.spec.retention;
        let (mut expired, mut histories, mut successor) = (Vec::new(), HashSet::new(), self.now);
        for (newer, backup) in (0..).zip(self.in_phase(&[BackupPhase::Completed])) {
            // A cluster that is created again, perhaps empty, must not displace the last backup of the old one.
            // Neither must a recovered one: the writes that it has lost may be in the old archive.
            let is_newest = histories.insert(backup.history());
            // With an archive, a backup is needed for all times until the next one.
            let covers_until = if self.archiver.is_some() {
                successor
            } else {
                started(backup)
            };
            let is_old = retention
                .max_age
                .iter()
                .any(|age| has_passed(age, covers_until, self.now));
            if !is_newest && (is_old || retention.count.is_some_and(|count| newer >= count)) {
                expired.push(backup);
            }
            successor = started(backup);
        }
        expired.extend(self.in_phase(&[BackupPhase::Failed]).skip(FAILED_KEPT));
        expired.reverse();
        let deleting = self
            .backups
            .iter()
            .filter_map(|backup| backup.metadata.deletion_timestamp.as_ref())
            // Deletions that are stuck must not block the others.
            .filter(|since| !has_passed(&self.schedule.spec.timeout, since.0, self.now));
        expired.truncate(DELETIONS_MAX.saturating_sub(deleting.count()));
        expired
    }

    /// The most serious problem, if there is one.
    fn state(&self, crontab: &Crontab, last_success: Option<&QuorateBackup>) -> State {
        let about = |backup: &QuorateBackup| format!("{}: {}", backup.name_any(), backup.message());
        if let Some(failed) = self.failed() {
            return State::new(Reason::BackupFailed, about(failed));
        }
        let timeout = &self.schedule.spec.timeout;
        let active = self
            .active()
            .map_or("no backup is running yet".to_owned(), about);
        let due = match last_success {
            Some(backup) => crontab
                .find_next(started(backup))
                .ok()
                .map(|due| due.timestamp()),
            None => Some(created(self.schedule)),
        };
        if let Some(due) = due.filter(|due| has_passed(timeout, *due, self.now)) {
            return State::new(
                Reason::BackupOverdue,
                format!("a backup was due at {due}; {active}"),
            );
        }
        if let Some(state) = self
            .archiver
            .and_then(|archiver| self.archive_problem(archiver))
        {
            return state;
        }
        let is_stuck = |backup: &&&QuorateBackup| {
            backup
                .metadata
                .deletion_timestamp
                .iter()
                .any(|since| has_passed(timeout, since.0, self.now))
        };
        if let Some(stuck) = self.backups.iter().find(is_stuck) {
            return State::new(Reason::DeletionFailed, about(stuck));
        }
        match last_success.filter(|_| self.has_base()) {
            Some(backup) => State::new(Reason::BackupCompleted, about(backup)),
            None => State::new(Reason::BackupPending, active),
        }
    }

    fn archive_problem(&self, archiver: &Progress) -> Option<State> {
        let message = &archiver.message;
        if self.is_archiver_starting() {
            return Some(State::new(
                Reason::BackupPending,
                format!("waiting for the archiver: {message}"),
            ));
        }
        let Some(archive) = &archiver.archive else {
            return Some(State::new(
                Reason::ArchiveBehind,
                format!("the archiver has not reported: {message}"),
            ));
        };
        if archiver.lag_seconds > Some(LAG_S_MAX) {
            let message = format!("the archive ends at {:.0}: {message}", archive.time.0);
            return Some(State::new(Reason::ArchiveBehind, message));
        }
        if let Some(lost) = self.lost() {
            return Some(State::new(
                Reason::SnapshotLost,
                format!(
                    "the snapshot of {} or its manifest is missing or damaged, so a new backup follows; check what deletes objects in the store, such as a lifecycle rule",
                    lost.name_any()
                ),
            ));
        }
        let gap = archive.last_gap.as_ref().filter(|_| !self.has_base())?;
        Some(State::new(
            Reason::ArchiveGap,
            format!(
                "the revisions {} to {} are missing, because the cluster was compacted before they were archived, or the store has lost them; later ones can be restored after the next backup",
                gap.first_revision, gap.last_revision
            ),
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn at(time: &str) -> Timestamp {
        format!("2027-01-10T{time}:00Z").parse().unwrap()
    }

    /// An hourly schedule that was created at midnight.
    fn hourly(mut spec: Value) -> QuorateBackupSchedule {
        spec["clusterName"] = json!("a");
        spec["store"] = json!({"s3": {"bucket": "b"}});
        spec.as_object_mut()
            .unwrap()
            .entry("schedule")
            .or_insert(json!("@hourly"));
        let mut schedule = QuorateBackupSchedule::new("s", serde_json::from_value(spec).unwrap());
        schedule.metadata.creation_timestamp = Some(crd::Time(at("00:00")));
        schedule
    }

    /// Plans for backups such as `01:00 Completed`, whose snapshots have revision 5.
    fn planned(
        schedule: &QuorateBackupSchedule,
        backups: &[&str],
        archiver: Value,
        now: &str,
    ) -> String {
        let backup = |text: &&str| {
            let (time, phase) = text.split_once(' ').unwrap();
            let (phase, cluster) = phase.split_once(' ').unwrap_or((phase, ""));
            let recoveries = i32::from(cluster == "recovered");
            let cluster = cluster.trim_end_matches("recovered");
            let snapshot = json!({"key": "", "sizeBytes": 1, "sha256": "", "databaseBytes": 1,
                "revision": 5, "hash": 1, "storageVersion": "", "time": at(time)});
            let status = json!({"phase": phase, "snapshot": (phase == "Completed").then_some(snapshot),
                "source": {"clusterID": cluster, "recoveries": recoveries, "version": "", "directory": "d"},
                "conditions": [{"type": "Ready", "status": "", "reason": "", "message": "", "lastTransitionTime": at(time)}]});
            let mut backup = hourly(json!({})).backup(at(time));
            backup.metadata.name = Some(time.to_owned());
            backup.metadata.creation_timestamp = Some(crd::Time(at(time)));
            backup.status = serde_json::from_value(status).unwrap();
            backup
        };
        let backups: Vec<QuorateBackup> = backups.iter().map(backup).collect();
        let archiver: Option<Progress> = serde_json::from_value(archiver).unwrap();
        let plan = plan(Observed {
            schedule,
            backups: backups.iter().collect(),
            directory: Some("d"),
            archiver: archiver.as_ref(),
            now: at(now),
        });
        let mut words = vec![plan.state.reason.as_str().to_owned()];
        words.extend(plan.creates.then(|| "create".to_owned()));
        words.extend(
            plan.expired
                .iter()
                .map(|backup| format!("-{}", backup.name_any())),
        );
        words.join(" ")
    }

    #[test]
    fn backups_are_due_once_and_never_overlap() {
        for (backups, now, expected) in [
            (&[][..], "00:00", "BackupPending create"),
            (&["00:00 Completed"], "00:59", "BackupCompleted"),
            (&["00:00 Completed"], "01:00", "BackupCompleted create"),
            (
                &["00:00 Completed", "01:00 Running"],
                "02:00",
                "BackupCompleted",
            ),
            (
                &["00:00 Completed", "01:00 Running"],
                "02:01",
                "BackupOverdue",
            ),
            (&["00:00 Completed"], "09:30", "BackupOverdue create"),
            (
                &["00:00 Completed", "09:30 Completed"],
                "09:31",
                "BackupCompleted",
            ),
            (
                &["00:00 Completed", "01:00 Failed"],
                "01:14",
                "BackupFailed",
            ),
            (
                &["00:00 Completed", "01:00 Failed"],
                "01:15",
                "BackupFailed create",
            ),
            (
                &["01:00 Failed", "01:15 Completed"],
                "01:40",
                "BackupCompleted",
            ),
        ] {
            let found = planned(&hourly(json!({})), backups, Value::Null, now);
            assert_eq!(found, expected, "{backups:?} at {now}");
        }
    }

    #[test]
    fn the_spec_selects_the_times() {
        for (spec, expected) in [
            (json!({"schedule": "0 3 * * sun"}), "BackupCompleted"),
            (
                json!({"schedule": "0 3 * * sun", "timeZone": "Europe/Berlin"}),
                "BackupCompleted create",
            ),
            (json!({"suspend": true}), "Suspended"),
            (json!({"schedule": "61 * * * *"}), "InvalidSchedule"),
            (json!({"schedule": "*/0 * * * *"}), "InvalidSchedule"),
            (json!({"schedule": "0 0 30 2 *"}), "InvalidSchedule"),
            (json!({"timeZone": "Mars/Olympus"}), "InvalidSchedule"),
        ] {
            let found = planned(
                &hourly(spec.clone()),
                &["00:00 Completed"],
                Value::Null,
                "02:00",
            );
            assert_eq!(found, expected, "{spec}");
        }
    }

    #[test]
    fn retention_keeps_the_newest_completed_backup() {
        let backups = [
            "00:00 Completed",
            "01:00 Completed",
            "02:00 Completed",
            "03:00 Failed",
            "04:00 Failed",
            "05:00 Failed",
            "06:00 Failed",
        ];
        for (retention, expected) in [
            (json!({}), "BackupFailed -03:00"),
            (json!({"count": 2}), "BackupFailed -03:00 -00:00"),
            (
                json!({"count": 9, "maxAge": "5h30m"}),
                "BackupFailed -03:00 -00:00",
            ),
            (json!({"maxAge": "1s"}), "BackupFailed -03:00 -00:00 -01:00"),
        ] {
            let schedule = hourly(json!({"retention": retention}));
            assert_eq!(planned(&schedule, &backups, Value::Null, "06:01"), expected);
        }
    }

    #[test]
    fn retention_keeps_a_lost_cluster_and_the_base_of_the_archive() {
        let schedule = hourly(json!({"retention": {"maxAge": "30m"}}));
        let backups = [
            "00:00 Completed old",
            "01:00 Completed old",
            "02:00 Completed",
            "03:00 Completed",
        ];
        assert_eq!(
            planned(&schedule, &backups, Value::Null, "03:01"),
            "BackupCompleted -00:00 -02:00"
        );
        assert_eq!(
            planned(&schedule, &backups, json!({"message": ""}), "03:01"),
            "ArchiveBehind -00:00"
        );
        let schedule = hourly(json!({"retention": {"count": 1}}));
        let backups = [
            "01:00 Completed",
            "02:00 Completed",
            "03:00 Completed recovered",
        ];
        assert_eq!(
            planned(&schedule, &backups, Value::Null, "03:01"),
            "BackupCompleted -01:00"
        );
    }

    #[test]
    fn a_lost_snapshot_is_reported_and_replaced() {
        let backups = ["00:00 Completed", "00:10 Completed"];
        for (age_s, newest, expected) in [
            (60, Some("00:10"), "BackupCompleted"),
            (60, Some("00:00"), "SnapshotLost create"),
            (60, None, "SnapshotLost create"),
            // The audit may be older than the backup.
            (1198, None, "BackupCompleted"),
        ] {
            let archiver = json!({"message": "", "lagSeconds": 0,
                "archive": {"startRevision": 1, "revision": 9, "time": at("00:30")},
                "audit": {"ageSeconds": age_s, "snapshotTime": newest.map(at)}});
            let found = planned(&hourly(json!({})), &backups, archiver, "00:30");
            assert_eq!(found, expected, "{age_s} {newest:?}");
        }
    }

    #[test]
    fn the_archive_gets_a_snapshot_that_it_continues() {
        let schedule = hourly(json!({}));
        let silent = json!({"message": ""});
        assert_eq!(
            planned(&schedule, &[], silent.clone(), "00:01"),
            "BackupPending"
        );
        assert_eq!(
            planned(&schedule, &[], silent, "00:02"),
            "ArchiveBehind create"
        );
        for (start, lag, expected) in [
            (5, 10, "BackupCompleted"),
            (6, 11, "ArchiveBehind"),
            (6, 0, "ArchiveGap create"),
        ] {
            let archiver = json!({"message": "", "lagSeconds": lag, "archive": {
                "startRevision": start, "revision": 9, "time": at("00:30"),
                "lastGap": {"firstRevision": 2, "lastRevision": start}}});
            assert_eq!(
                planned(&schedule, &["00:00 Completed"], archiver, "00:30"),
                expected
            );
        }
    }
}
