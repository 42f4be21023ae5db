//! The revisions and times that can be restored, according to the statuses of backups and schedules.
//!
//! Only the store has the whole truth: a status lags behind its archive, and a schedule reports
//! only the archive that it wrote last.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;

use crate::{ArchiveStatus, AuthStatus, QuorateBackup, QuorateBackupSchedule, Reason, Snapshot};

/// The status of a running archiver is newer than this, also if the clocks differ a little.
const STATUS_LAG: SignedDuration = SignedDuration::from_secs(60);

/// In a bucket with versioning, the archive of an idle cluster is extended less often.
const IDLE_LAG: SignedDuration = SignedDuration::from_mins(10);

/// A description has this many directories, those with the newest backups.
const DESCRIBED_MAX: usize = 4;

/// The state up to which a restore applies archived revisions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestorePoint {
    Revision(i64),
    Time(Timestamp),
    Latest,
}

/// Whether an archive leads from a snapshot to a later point, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// It has a gap, or it has ended earlier.
    No,
    Unknown,
    /// The cluster had not made this revision when the restore was requested.
    Future,
    /// The next status of the schedule will show it.
    Pending,
    Yes,
}

/// A completed backup, and the archive that follows its snapshot.
#[derive(Debug, Clone, Copy)]
pub struct Restorable<'a> {
    pub backup: &'a QuorateBackup,
    pub snapshot: &'a Snapshot,
    /// Also true if that is unknown, because the schedule was deleted.
    pub may_have_archive: bool,
    /// The extent of the archive, if a schedule reports it.
    pub archive: Option<&'a ArchiveStatus>,
    /// Whether that archive still grows.
    pub is_live: bool,
    /// The newest snapshot in the same directory.
    newest: &'a Snapshot,
}

fn base(backup: &QuorateBackup) -> Option<&str> {
    Some(&backup.source()?.directory)
}

/// The directory of the snapshot and its archive. After a rollback, it is below the base.
fn directory(backup: &QuorateBackup) -> Option<&str> {
    Some(backup.snapshot()?.key.rsplit_once("/snapshots/")?.0)
}

impl<'a> Restorable<'a> {
    /// The completed backups of a cluster, newest first. All objects are of one namespace.
    pub fn all(
        cluster: &str,
        backups: &'a [QuorateBackup],
        schedules: &'a [QuorateBackupSchedule],
        now: Timestamp,
    ) -> Vec<Self> {
        let own = backups.iter().filter(|backup| backup.spec.cluster_name == cluster);
        let mut completed: Vec<_> =
            own.filter_map(|backup| Some((backup, backup.snapshot()?))).collect();
        completed.sort_by_key(|(_, snapshot)| (snapshot.time.0, snapshot.revision));
        completed.reverse();
        let with_archive = |&(backup, snapshot): &(&'a QuorateBackup, &'a Snapshot)| {
            let schedule = schedules.iter().find(|schedule| schedule.has(backup));
            let status = schedule.and_then(|schedule| schedule.status.as_ref());
            let reported = status.and_then(|status| status.archive.as_ref());
            let archived = status.and_then(|status| status.archive_directory.as_deref());
            // An older operator has not recorded the directory.
            let last = completed.iter().find(|(other, _)| {
                other.schedule() == backup.schedule()
                    && (archived.is_none() || archived == base(other))
            });
            let is_last = last.is_some_and(|(last, _)| directory(last) == directory(backup));
            let archive = reported.filter(|_| is_last);
            let is_ready = status.is_some_and(|status| {
                let mut conditions = status.conditions.iter();
                conditions.any(|condition| condition.reason == Reason::BackupCompleted.as_str())
            });
            let lag_max = if is_ready { IDLE_LAG } else { STATUS_LAG };
            let mut all = completed.iter();
            let newest = all.find(|(other, _)| directory(other) == directory(backup));
            Self {
                backup,
                snapshot,
                may_have_archive: backup.schedule().is_some()
                    && (schedule.is_none() || reported.is_some()),
                archive,
                is_live: schedule.is_some_and(QuorateBackupSchedule::archives)
                    && archive.is_some_and(|end| now.duration_since(end.time.0) < lag_max),
                newest: newest.map_or(snapshot, |(_, newest)| newest),
            }
        };
        completed.iter().map(with_archive).collect()
    }

    /// The latest time at which the schedule is known to have written to this directory's archive.
    pub fn end(&self) -> Timestamp {
        self.archive.map_or(self.newest.time.0, |end| end.time.0)
    }

    /// Whether the archive has ended before a snapshot of the same history.
    pub fn ends_before(&self, snapshot: &Snapshot) -> bool {
        self.archive.is_some_and(|archive| {
            !self.is_live
                && snapshot.revision > archive.revision
                && snapshot.time.0.duration_since(archive.time.0) > STATUS_LAG
        })
    }

    /// For a point that is not before the snapshot, and the time of the request to restore it.
    pub fn reach(&self, point: RestorePoint, requested: Timestamp) -> Reach {
        let first = self.snapshot.revision;
        if point == RestorePoint::Revision(first) {
            return Reach::Yes;
        }
        let Some(archive) = self.archive else {
            return Reach::Unknown;
        };
        let gaps = archive.older_gaps.iter().chain(&archive.last_gap);
        let mut gaps = gaps.filter(|gap| gap.last_revision > first);
        let is_whole = first >= archive.start_revision && gaps.clone().next().is_none();
        match point {
            RestorePoint::Revision(last) if gaps.any(|gap| gap.first_revision <= last) => Reach::No,
            RestorePoint::Revision(last) if last > archive.revision => {
                if archive.time.0 > requested {
                    Reach::Future
                } else if self.is_live {
                    Reach::Pending
                } else {
                    Reach::No
                }
            }
            RestorePoint::Time(time) if time > archive.time.0 && !self.is_live => {
                if time.duration_since(archive.time.0) > STATUS_LAG {
                    Reach::No
                } else {
                    Reach::Unknown
                }
            }
            RestorePoint::Latest => Reach::Unknown,
            _ if is_whole => Reach::Yes,
            _ => Reach::Unknown,
        }
    }

    /// What these backups, newest first, can restore; for the end of an error message.
    pub fn describe(all: &[Self]) -> String {
        let mut directories: Vec<(&Self, &Self)> = Vec::new();
        for restorable in all.iter().filter(|restorable| !restorable.backup.is_lost()) {
            let mut known = directories.iter_mut();
            match known.find(|(newest, _)| directory(newest.backup) == directory(restorable.backup))
            {
                Some((_, oldest)) => *oldest = restorable,
                None => directories.push((restorable, restorable)),
            }
        }
        let ranges = directories.iter().take(DESCRIBED_MAX);
        let ranges: Vec<String> = ranges.map(|(newest, oldest)| oldest.range(newest)).collect();
        if ranges.is_empty() {
            "there is no completed backup".to_owned()
        } else {
            format!("these can be restored: {}", ranges.join("; "))
        }
    }

    fn range(&self, newest: &Self) -> String {
        let point = |time: Timestamp, revision: i64| format!("{time:.0} (revision {revision})");
        let [first, last] = [self, newest].map(|restorable| {
            let snapshot = restorable.snapshot;
            let name = restorable.backup.name_any();
            format!("{name} at {}", point(snapshot.time.0, snapshot.revision))
        });
        match self.archive {
            Some(archive) => {
                let gaps = archive.older_gaps.iter().chain(&archive.last_gap);
                let gap = gaps
                    .filter(|gap| gap.last_revision > self.snapshot.revision)
                    .map(|_| ", except for the gaps that `kubectl quorate status` lists")
                    .next();
                let end = point(archive.time.0, archive.revision);
                format!("from {first} to {end}{}", gap.unwrap_or_default())
            }
            None if self.may_have_archive => {
                format!("from {first} to the unknown end of an archive that is no longer written")
            }
            None if first == last => format!("without an archive, {first}"),
            None => format!("without an archive, the snapshots from {first} to {last}"),
        }
    }
}

impl RestorePoint {
    /// Whether this is a time after the request to restore it, by more than clocks may differ.
    pub fn is_future(self, requested: Timestamp) -> bool {
        matches!(self, Self::Time(time) if time.duration_since(requested) > STATUS_LAG)
    }

    /// Whether this is certainly before a snapshot, whose time is rounded down to seconds.
    pub fn is_before(self, snapshot: &Snapshot) -> bool {
        match self {
            Self::Revision(revision) => revision < snapshot.revision,
            Self::Time(time) => time < snapshot.time.0,
            Self::Latest => false,
        }
    }
}

impl AuthStatus {
    /// The warning about users that a restore has brought back, if there are any.
    pub fn restored_users_warning(&self) -> Option<String> {
        let names = self.restored_users.join(", ");
        (!names.is_empty()).then(|| {
            format!(
                "the snapshot has users that spec.auth does not list, with their passwords of that time: {names:.200}; see status.auth.restoredUsers, and delete unwanted ones with `etcdctl user delete`"
            )
        })
    }
}

impl std::fmt::Display for RestorePoint {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Revision(revision) => write!(to, "revision {revision}"),
            Self::Time(time) => write!(to, "{time}"),
            Self::Latest => to.write_str("the end of the archive"),
        }
    }
}
