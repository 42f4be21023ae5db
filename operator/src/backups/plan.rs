//! The decisions of a schedule, as a pure function of its backups, its archiver and the time.
//!
//! A schedule keeps no record of its runs: a backup is due if a time of the schedule has passed since
//! the newest one. So any number of missed times causes one backup, and a restart of the operator
//! causes none.
//!
//! The retention deletes a snapshot only after a check of the store that began when it had expired.
//! Otherwise it might keep backups whose snapshots are gone, and delete the last good one.

#[cfg(test)]
mod tests;

use crd::{BackupPhase, QuorateBackup, QuorateBackupSchedule, Reason, StoreCheck};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use schedule::{Completed, Cron, LAG_S_MAX, SettingNames};

use super::findings::CHECK_TIMEOUT;
use super::retention;
use super::state::{State, created, has_passed};
use super::times::{self, for_object, for_schedule};
use crate::observe::backup_pods::Progress;

const AHEAD_OF_CLOCK_MAX: SignedDuration = times::duration(schedule::AHEAD_OF_CLOCK_MAX);
const ARCHIVER_START: SignedDuration = times::duration(schedule::ARCHIVER_START);
const RETRY_AFTER: SignedDuration = times::duration(schedule::RETRY_AFTER);

/// Annotation on a backup: the operator's time at its creation. With the API server's time alone, a
/// difference between the clocks could cause several backups for one time of the schedule.
pub(super) const SCHEDULED_AT: &str = "quorate.dev/scheduled-at";

/// That annotation is ignored if it is further ahead of the API server's clock at the creation. It
/// would postpone all backups.
const AHEAD_OF_CREATION_MAX: SignedDuration = SignedDuration::from_hours(24);

/// Annotation on a backup: the generation of the schedule that created it.
pub(super) const SCHEDULE_GENERATION: &str = "quorate.dev/schedule-generation";

/// Annotation on a backup that is saved only because users, roles or auth have changed.
pub(super) const FOR_USERS: &str = "quorate.dev/for-users";

/// Failed backups that are kept for their messages.
const FAILED_KEPT: usize = 3;

/// Backups of a schedule that are deleted at the same time; each has a Pod.
const DELETIONS_MAX: usize = 5;

const NAMES: SettingNames = SettingNames { schedule: "spec.schedule", time_zone: "spec.timeZone" };

/// An audit counts for backups that were completed this long before it. Both times are rounded to
/// seconds, and the archiver's response may be two seconds old.
const AUDIT_MARGIN_S: i64 = 5;

/// The time between two checks of the store, and that after one that has failed.
const CHECK_INTERVAL: SignedDuration = SignedDuration::from_hours(1);
const CHECK_RETRY: SignedDuration = SignedDuration::from_mins(5);

/// A check that began earlier permits no deletion. It may have taken [`CHECK_TIMEOUT`].
const CHECK_AGE_MAX: SignedDuration = SignedDuration::from_mins(CHECK_TIMEOUT.as_mins() + 5);

pub(super) struct Observed<'a> {
    pub(super) schedule: &'a QuorateBackupSchedule,
    pub(super) backups: Vec<&'a QuorateBackup>,
    /// The directory of new backups, if the cluster has one now.
    pub(super) directory: Option<&'a str>,
    /// Present if the archive is enabled.
    pub(super) archiver: Option<&'a Progress>,
    pub(super) is_hibernated: bool,
    pub(super) now: Timestamp,
}

pub(super) struct Plan<'a> {
    pub(super) creates: bool,
    /// Whether the new backup gets [`FOR_USERS`].
    pub(super) is_for_users: bool,
    pub(super) expired: Vec<&'a QuorateBackup>,
    /// The backups for a check of the store, newest first; empty if none is due.
    pub(super) checks: Vec<&'a QuorateBackup>,
    /// The backups whose loss the archiver has found.
    pub(super) lost: Vec<&'a QuorateBackup>,
    pub(super) next: Option<Timestamp>,
    pub(super) resumed: Option<Timestamp>,
    pub(super) last_success: Option<&'a QuorateBackup>,
    pub(super) state: State,
}

pub(super) fn plan(mut observed: Observed<'_>) -> Plan<'_> {
    let spec = &observed.schedule.spec;
    let now = observed.now;
    observed
        .backups
        .sort_by_cached_key(|backup| std::cmp::Reverse((taken(backup, now), backup.name_any())));
    let last_success = observed.completed().find(|backup| !observed.is_lost(backup));
    let idle = |state| Plan {
        creates: false,
        is_for_users: false,
        expired: Vec::new(),
        checks: Vec::new(),
        lost: Vec::new(),
        next: None,
        resumed: observed.recorded_resume(),
        last_success,
        state,
    };
    if spec.suspend {
        return idle(State::new(Reason::Suspended, "spec.suspend is true"));
    }
    let starts = observed.backups.iter().map(|backup| started(backup, now));
    let last = starts.max().unwrap_or(now);
    let times = Cron::parse(&spec.schedule, spec.time_zone.as_deref(), NAMES).and_then(|cron| {
        let never = "correct spec.schedule: it matches no date in eight years";
        Ok((cron.next(for_schedule(last)).and_then(for_object).ok_or(never)?, cron))
    });
    let (next, cron) = match times {
        Ok(times) => times,
        Err(message) => return idle(State::new(Reason::InvalidSchedule, message)),
    };
    // No backup could replace one that turns out to be damaged, so none is deleted.
    if observed.is_hibernated {
        return Plan { checks: observed.checks(false), ..idle(observed.hibernated_state()) };
    }
    let creates = observed.active().is_none() && (next <= now || observed.needs_extra_backup());
    let (expired, needs_check) = observed.expired();
    // A check waits for the new backup, unless backups follow each other without a pause.
    let ended = observed.completed().next().and_then(QuorateBackup::ready);
    let has_overrun = ended.is_some_and(|ended| ended.last_transition_time.0 >= next);
    Plan {
        creates,
        // A repetition is of the same kind as the backup that has failed.
        is_for_users: creates
            && next > now
            && observed.has_base()
            && observed.failed().is_none_or(is_for_users),
        expired,
        checks: if creates && !has_overrun { Vec::new() } else { observed.checks(needs_check) },
        lost: observed.completed().filter(|backup| observed.is_missed(backup)).collect(),
        next: Some(next),
        resumed: observed.resumed(),
        last_success,
        state: observed.state(&cron, last_success),
    }
}

/// When the schedule has started a backup.
pub(super) fn started(backup: &QuorateBackup, now: Timestamp) -> Timestamp {
    let annotated = backup.annotations().get(SCHEDULED_AT);
    let is_plausible = |time: &Timestamp| {
        time.duration_since(now) <= AHEAD_OF_CLOCK_MAX
            && time.duration_since(created(backup)) <= AHEAD_OF_CREATION_MAX
    };
    let annotated = annotated.and_then(|time| time.parse().ok());
    annotated.filter(is_plausible).unwrap_or_else(|| created(backup))
}

fn is_for_users(backup: &QuorateBackup) -> bool {
    backup.annotations().contains_key(FOR_USERS)
}

/// The age of a backup's data: its creation, unless the object is a copy of an older one. A wrong
/// annotation alone, or the wrong clock of a node, does not change the order of a schedule's backups.
fn taken(backup: &QuorateBackup, now: Timestamp) -> Timestamp {
    let saved = backup.recorded_snapshot().map(|snapshot| snapshot.time.0);
    let is_annotated = backup.annotations().contains_key(SCHEDULED_AT);
    let started = is_annotated.then(|| started(backup, now));
    let time = saved.max(started).unwrap_or(Timestamp::MAX);
    time.min(created(backup))
}

impl<'a> Observed<'a> {
    /// Newest first, without those that are being deleted.
    fn in_phase(&self, phases: &'static [BackupPhase]) -> impl Iterator<Item = &'a QuorateBackup> {
        let backups = self.backups.iter().copied();
        backups.filter(move |backup| {
            backup.metadata.deletion_timestamp.is_none() && phases.contains(&backup.phase())
        })
    }

    fn completed(&self) -> impl Iterator<Item = &'a QuorateBackup> {
        self.in_phase(&[BackupPhase::Completed])
    }

    fn active(&self) -> Option<&'a QuorateBackup> {
        self.in_phase(&[BackupPhase::Pending, BackupPhase::Running]).next()
    }

    /// The last backup that has ended, if it has failed.
    fn failed(&self) -> Option<&'a QuorateBackup> {
        let last = self.in_phase(&[BackupPhase::Completed, BackupPhase::Failed]).next();
        last.filter(|backup| backup.phase() == BackupPhase::Failed)
    }

    fn recorded_resume(&self) -> Option<Timestamp> {
        let recorded = self.schedule.status.as_ref()?.resume_time.as_ref()?;
        Some(recorded.0.min(self.now))
    }

    /// When the schedule was last suspended, or its cluster hibernated.
    fn resumed(&self) -> Option<Timestamp> {
        let mut conditions = self.schedule.status.iter().flat_map(|status| &status.conditions);
        let idle = [Reason::Suspended, Reason::Hibernated].map(Reason::as_str);
        if conditions.any(|condition| idle.contains(&condition.reason.as_str())) {
            Some(self.now)
        } else {
            self.recorded_resume()
        }
    }

    fn is_archiver_starting(&self) -> bool {
        let is_recent = |since| self.now.duration_since(since) < ARCHIVER_START;
        self.archiver.is_some_and(|archiver| match archiver.archive {
            None => is_recent(self.resumed().unwrap_or_else(|| created(self.schedule))),
            // At first it reports where the archive has ended before the pause.
            Some(_) => {
                archiver.lag_seconds > Some(LAG_S_MAX) && self.resumed().is_some_and(is_recent)
            }
        })
    }

    /// Whether the current store has a snapshot of the current cluster that the archive continues.
    fn has_base(&self) -> bool {
        // An archive that is stuck may start after the cluster's revision, so no backup would help.
        let archiver = self.archiver.filter(|archiver| archiver.lag_seconds <= Some(LAG_S_MAX));
        let archive = archiver.and_then(|archiver| archiver.archive.as_ref());
        let first = archive.map_or(0, |archive| archive.start_revision);
        self.lost().is_none()
            && !self.is_rolled_back()
            && self.current().any(|backup| {
                let mut snapshot = backup.snapshot().into_iter();
                !self.is_lost(backup) && snapshot.any(|snapshot| snapshot.revision >= first)
            })
    }

    /// Whether a change of users needs a backup now.
    fn has_old_users(&self) -> bool {
        let changed = self.archiver.and_then(|archiver| archiver.auth_change_time.as_ref());
        let times = self.current().filter_map(|backup| Some(backup.snapshot()?.time.0));
        let changed = changed.map(|time| for_schedule(time.0));
        schedule::is_due_for_users(changed, times.map(for_schedule), for_schedule(self.now))
    }

    /// Whether the archiver has begun a history after the newest backup.
    fn is_rolled_back(&self) -> bool {
        let newest = self.current().next().zip(self.archiver);
        newest.is_some_and(|(newest, archiver)| newest.rollbacks() < archiver.history)
    }

    fn is_current(&self, backup: &QuorateBackup) -> bool {
        let directory = backup.source().map(|source| source.directory.as_str());
        backup.spec.store == self.schedule.spec.store
            && (self.directory.is_none() || self.directory == directory)
    }

    /// The completed backups of the current cluster in the current store, newest first.
    fn current(&self) -> impl Iterator<Item = &'a QuorateBackup> {
        self.completed().filter(|backup| self.is_current(backup))
    }

    /// Whether the archiver has found neither the snapshot of a backup nor a later one.
    fn is_missed(&self, backup: &QuorateBackup) -> bool {
        let audit = self.archiver.and_then(|archiver| archiver.audit.as_ref());
        let (Some(audit), Some(ready), Some(snapshot)) = (audit, backup.ready(), backup.snapshot())
        else {
            return false;
        };
        let age = self.now.duration_since(ready.last_transition_time.0);
        age.as_secs() - AUDIT_MARGIN_S >= audit.age_seconds
            && audit.snapshot_time.as_ref() < Some(&snapshot.time)
            && self.is_current(backup)
    }

    fn is_lost(&self, backup: &QuorateBackup) -> bool {
        backup.is_lost() || self.is_missed(backup)
    }

    /// The newest backup, if it is lost.
    fn lost(&self) -> Option<&'a QuorateBackup> {
        self.current().next().filter(|backup| self.is_lost(backup))
    }

    /// Whether a backup is needed before the next time of the schedule.
    fn needs_extra_backup(&self) -> bool {
        let may_repeat = |backup: &QuorateBackup| {
            let generation = backup.annotations().get(SCHEDULE_GENERATION);
            self.now.duration_since(started(backup, self.now)) >= RETRY_AFTER
                || generation
                    .is_some_and(|text| text.parse().ok() < self.schedule.metadata.generation)
        };
        // A store that keeps nothing must not cause one backup after the other.
        let lost_replacement = self.lost().filter(|newest| {
            let previous = self.current().nth(1).filter(|previous| previous.is_lost());
            let found = previous.and_then(QuorateBackup::ready);
            found.is_some_and(|found| found.last_transition_time.0 <= started(newest, self.now))
        });
        match self.failed().or(lost_replacement) {
            Some(backup) => may_repeat(backup),
            None => (!self.has_base() || self.has_old_users()) && !self.is_archiver_starting(),
        }
    }

    /// The backups that a Pod with the schedule's settings can check, newest first.
    fn checkable(&self) -> impl Iterator<Item = &'a QuorateBackup> {
        self.completed().filter(|backup| {
            backup.spec.store == self.schedule.spec.store
                && backup.snapshot().is_some()
                && backup.source().is_some()
        })
    }

    /// The last check with the current settings.
    fn last_check(&self) -> Option<&'a StoreCheck> {
        let check = self.schedule.status.as_ref()?.last_check.as_ref()?;
        let is_valid =
            Some(check.generation) == self.schedule.metadata.generation && check.time.0 <= self.now;
        is_valid.then_some(check)
    }

    /// The backups for a check, if one is due. `is_needed`: the retention waits for it.
    fn checks(&self, is_needed: bool) -> Vec<&'a QuorateBackup> {
        let is_due = self.last_check().is_none_or(|last| {
            let age = self.now.duration_since(last.time.0);
            match last.error {
                Some(_) => age >= CHECK_RETRY,
                None => is_needed || age >= CHECK_INTERVAL,
            }
        });
        // A running backup may hold the volume of the store, and is checked next anyway.
        let is_saving = self.in_phase(&[BackupPhase::Running]).next().is_some();
        if is_due && !is_saving { self.checkable().collect() } else { Vec::new() }
    }

    /// The backups to delete, oldest first, and whether others wait for a check.
    fn expired(&self) -> (Vec<&'a QuorateBackup>, bool) {
        let at = |time| {
            let backups = self.completed().map(|backup| Completed {
                backup,
                taken: for_schedule(taken(backup, self.now)),
                is_lost: self.is_lost(backup),
                is_for_users: is_for_users(backup),
            });
            let retention = &self.schedule.spec.retention;
            retention::expired(retention, backups, self.archiver.is_some(), time)
        };
        // After a change of the store, nothing is deleted before the new one has a snapshot.
        let newest = self.checkable().next().map(|backup| backup.name_any());
        let check = self.last_check().filter(|check| {
            check.error.is_none()
                && newest.as_ref() == Some(&check.backup)
                && self.now.duration_since(check.time.0) <= CHECK_AGE_MAX
        });
        let mut expired = check.map(|check| at(check.time.0)).unwrap_or_default();
        let needs_check = at(self.now).len() > expired.len();
        expired.extend(self.in_phase(&[BackupPhase::Failed]).skip(FAILED_KEPT));
        expired.reverse();
        let deleting = self
            .backups
            .iter()
            .filter_map(|backup| backup.metadata.deletion_timestamp.as_ref())
            // Deletions that are stuck must not block the others.
            .filter(|since| !has_passed(&self.schedule.spec.timeout, since.0, self.now));
        expired.truncate(DELETIONS_MAX.saturating_sub(deleting.count()));
        (expired, needs_check)
    }

    fn hibernated_state(&self) -> State {
        let sleeps = format!(
            "QuorateCluster {} is hibernated; backups and deletions continue when it wakes",
            self.schedule.spec.cluster_name
        );
        match self.lost() {
            Some(lost) => State::new(Reason::SnapshotLost, format!("{}; {sleeps}", about(lost))),
            None => self.check_problem().unwrap_or_else(|| State::new(Reason::Hibernated, sleeps)),
        }
    }

    fn check_problem(&self) -> Option<State> {
        self.checkable().next()?;
        let error = self.last_check()?.error.as_ref()?;
        Some(State::new(Reason::CheckFailed, error))
    }

    /// The most serious problem, if there is one.
    fn state(&self, cron: &Cron, last_success: Option<&QuorateBackup>) -> State {
        // First, because it is the cause of the failures that follow.
        if let Some(message) = self.cordon() {
            return State::new(Reason::StoreNodeCordoned, message);
        }
        if let Some(failed) = self.failed() {
            return State::new(Reason::BackupFailed, about(failed));
        }
        if let Some(lost) = self.lost() {
            return State::new(
                Reason::SnapshotLost,
                format!(
                    "the snapshot of {} or its manifest is missing or damaged, so a new backup follows; check what deletes objects in the store, such as a lifecycle rule",
                    lost.name_any()
                ),
            );
        }
        let timeout = &self.schedule.spec.timeout;
        let active = self.active().map_or("no backup is running yet".to_owned(), about);
        let due = match last_success {
            Some(backup) => cron.next(for_schedule(started(backup, self.now))).and_then(for_object),
            None => Some(created(self.schedule)),
        };
        let due = due.map(|due| self.resumed().map_or(due, |resumed| due.max(resumed)));
        if let Some(due) = due.filter(|due| has_passed(timeout, *due, self.now)) {
            return State::new(
                Reason::BackupOverdue,
                format!("a backup was due at {due}; {active}"),
            );
        }
        if let Some(state) = self.archiver.and_then(|archiver| self.archive_problem(archiver)) {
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
        if let Some(state) = self.check_problem() {
            return state;
        }
        match last_success.filter(|_| self.has_base()) {
            Some(backup) => State::new(Reason::BackupCompleted, about(backup)),
            None => State::new(Reason::BackupPending, active),
        }
    }

    /// The message of the archiver or of the running backup, if it waits for a cordoned node.
    fn cordon(&self) -> Option<String> {
        let archiver = self.archiver.filter(|archiver| archiver.is_cordoned);
        let backup = self.active().filter(|backup| backup.waits_for_cordoned_node());
        archiver.map(|archiver| archiver.message.clone()).or(backup.map(about))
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
        if self.is_rolled_back() {
            return Some(State::new(
                Reason::ArchiveGap,
                "the cluster has lost archived revisions, as in a rollback of its volumes; the last backup from before that is kept with its archive, and later revisions can be restored after the next backup",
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

fn about(backup: &QuorateBackup) -> String {
    format!("{}: {}", backup.name_any(), backup.message())
}
