//! Selects the backup that a restore starts from.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use crd::{Reach, Restorable, RestorePoint};
use k8s_openapi::jiff::Timestamp;

use crate::backup::name_of;

/// The request of the user.
pub(super) struct Request<'a> {
    /// The backup, if the user has named one.
    pub(super) backup: Option<&'a str>,
    pub(super) point: Option<RestorePoint>,
    pub(super) time: Timestamp,
}

fn name<'a>(restorable: &Restorable<'a>) -> &'a str {
    name_of(&restorable.backup.metadata)
}

/// The newest backup that leads to the point, of a cluster's backups with the newest first.
///
/// # Errors
/// Why there is none, and what can be restored.
pub(super) fn select<'a>(
    request: &Request<'_>,
    all: &[Restorable<'a>],
) -> Result<(Restorable<'a>, Reach)> {
    let mut suitable = all.to_vec();
    suitable.retain(|candidate| match request.backup {
        Some(backup) => name(candidate) == backup,
        None => !candidate.backup.is_lost(),
    });
    let Some(newest) = suitable.first().copied() else {
        bail!(
            "found no completed backup whose snapshot is in the store; see `kubectl get quoratebackups`"
        );
    };
    let Some(point) = request.point else {
        check_one_history(&suitable)?;
        return Ok((newest, Reach::Yes));
    };
    let ranges = Restorable::describe(all);
    ensure!(
        !point.is_future(request.time),
        "{point} is in the future, it is {:.0} now; check its time zone; {ranges}",
        request.time
    );
    suitable.retain(|candidate| candidate.may_have_archive);
    let Some(oldest) = suitable.last().map(name) else {
        bail!("{point} needs a backup of a schedule with an archive; {ranges}");
    };
    suitable.retain(|candidate| match point {
        // The status has whole seconds.
        RestorePoint::Time(time) => candidate.snapshot.time.0.as_second() < time.as_second(),
        point => !point.is_before(candidate.snapshot),
    });
    let Some(history) = suitable.first().map(|newest| newest.backup.history()) else {
        bail!("{point} is before the backup {oldest}; {ranges}");
    };
    match point {
        RestorePoint::Time(_) => suitable.retain(|candidate| candidate.backup.history() == history),
        _ => check_one_history(&suitable)?,
    }
    // Of several schedules, one may have been deleted or suspended before that point.
    let rank = |candidate: &Restorable<'_>| {
        let reach = candidate.reach(point, request.time);
        let end = (reach != Reach::Yes).then(|| candidate.end());
        (reach, end, candidate.snapshot.time.0, candidate.snapshot.revision)
    };
    let best = suitable.into_iter().max_by_key(rank).unwrap_or(newest);
    let reach = best.reach(point, request.time);
    ensure!(reach != Reach::Future, "the cluster has not made {point} yet; {ranges}");
    // A status may lag behind the store, so the user has the last word.
    if request.backup.is_some() {
        return Ok((best, reach));
    }
    let insist = format!("to try nevertheless, use --backup={}", name(&best));
    ensure!(
        reach != Reach::No,
        "the archive has a gap or has ended before {point}; {ranges}; {insist}"
    );
    let is_later = |other: &&Restorable<'_>| {
        point == RestorePoint::Latest
            && !other.backup.is_lost()
            && other.backup.history() == history
            && best.ends_before(other.snapshot)
    };
    if let Some(later) = all.iter().find(is_later).map(name) {
        bail!(
            "the archive has ended before the backup {later}, so restore that one without --latest; {ranges}; {insist}"
        );
    }
    Ok((best, reach))
}

/// The newest cluster of a name may have been created empty after an accident, and a recovered one
/// may have other data at the same revision.
fn check_one_history(backups: &[Restorable<'_>]) -> Result<()> {
    let mut histories = BTreeMap::new();
    for restorable in backups.iter().rev() {
        let name = name(restorable);
        let revision = restorable.snapshot.revision;
        let time = restorable.snapshot.time.0;
        let line = format!("\n  {name}: revision {revision} at {time}");
        histories.insert(restorable.backup.history(), line);
    }
    ensure!(
        histories.len() <= 1,
        "found backups of several histories, because the cluster was created again, rolled back or recovered; select one with --backup:{}",
        histories.into_values().collect::<String>()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use crd::{QuorateBackup, QuorateBackupSchedule};
    use serde_json::{Value, json};

    use super::*;

    fn at(hour: i64) -> Timestamp {
        format!("2027-01-10T{hour:02}:00:00Z").parse().unwrap()
    }

    /// The cluster makes 100 revisions in an hour.
    fn backup(schedule: &str, hour: i64, recoveries: i32) -> QuorateBackup {
        let directory = format!("{recoveries}/{schedule}");
        let backup = json!({
            "metadata": {"name": format!("{schedule}-{hour}"), "labels": {crd::SCHEDULE_LABEL: schedule}},
            "spec": {"clusterName": "a", "store": {}},
            "status": {
                "source": {"clusterID": "7", "recoveries": recoveries, "version": "", "directory": directory},
                "snapshot": {"key": format!("{directory}/snapshots/x"), "sizeBytes": 1, "sha256": "", "databaseBytes": 1,
                    "revision": hour * 100, "hash": 1, "storageVersion": "", "time": at(hour)},
            },
        });
        serde_json::from_value(backup).unwrap()
    }

    fn schedule(name: &str, end_hour: i64, gaps: Value) -> QuorateBackupSchedule {
        let schedule = json!({
            "metadata": {"name": name},
            "spec": {"clusterName": "a", "store": {}, "schedule": "", "archive": {"enabled": true}},
            "status": {"archive": {"startRevision": 1, "revision": end_hour * 100, "time": at(end_hour),
                "olderGaps": gaps}},
        });
        serde_json::from_value(schedule).unwrap()
    }

    /// At noon.
    #[track_caller]
    fn assert_selects(
        backups: &[QuorateBackup],
        schedules: &[QuorateBackupSchedule],
        cases: &[(RestorePoint, &str)],
    ) {
        for (point, expected) in cases {
            let all = Restorable::all("a", backups, schedules, at(12));
            let backup = None;
            let point = Some(*point);
            let time = at(12);
            let found = match select(&Request { backup, point, time }, &all) {
                Ok((selected, reach)) => format!("{} {reach:?}", name(&selected)),
                Err(error) => error.to_string(),
            };
            assert!(found.contains(expected), "{point:?}: {found}");
        }
    }

    use RestorePoint::{Latest, Revision, Time};

    #[test]
    fn a_revision_that_exists_before_and_after_a_recovery_is_rejected() {
        let backups = [backup("s", 1, 0), backup("s", 2, 1)];
        let cases = [
            (Revision(120), "s-1 Unknown"),
            (Revision(900), "s-1: revision 100"),
            (Time(at(3)), "s-2 Unknown"),
        ];
        assert_selects(&backups, &[], &cases);
        // The status describes only the archive of the new history.
        let cases = [(Revision(120), "s-1 Unknown"), (Time(at(3)), "s-2 Yes")];
        assert_selects(&backups, &[schedule("s", 12, json!([]))], &cases);
    }

    #[test]
    fn an_archive_that_has_ended_is_not_chosen_for_a_later_point() {
        let backups = [backup("kept", 1, 0), backup("other", 5, 0)];
        let kept = || schedule("kept", 12, json!([]));
        let cases = [
            (Time(at(9)), "kept-1 Yes"),
            (Revision(900), "kept-1 Yes"),
            (Revision(1201), "kept-1 Pending"),
            (Latest, "kept-1"),
        ];
        assert_selects(&backups, &[kept()], &cases);
        assert_selects(&backups, &[kept(), schedule("other", 7, json!([]))], &cases);

        let cases = [(Time(at(9)), "other-5 Unknown"), (Latest, "other-5")];
        assert_selects(&backups, &[schedule("kept", 2, json!([]))], &cases);
        let gap = json!([{"firstRevision": 300, "lastRevision": 400}]);
        let cases = [(Revision(299), "kept-1"), (Revision(900), "other-5")];
        assert_selects(&backups, &[schedule("kept", 12, gap)], &cases);
    }

    #[test]
    fn a_point_that_cannot_be_restored_is_rejected_with_the_range() {
        let backups = [backup("s", 2, 0), backup("s", 5, 0)];
        let range = "from s-2 at 2027-01-10T02:00:00Z (revision 200) to 2027-01-10T07:00:00Z (revision 700)";
        for (point, cause) in [
            (Time(at(1)), "before the backup s-2"),
            (Revision(199), "before the backup s-2"),
            (Time(at(9)), "has ended before"),
            (Revision(701), "has ended before"),
            (Time(at(13)), "in the future"),
        ] {
            let schedules = [schedule("s", 7, json!([]))];
            assert_selects(&backups, &schedules, &[(point, cause), (point, range)]);
        }
        let cases = [(Latest, "ended before the backup s-5")];
        assert_selects(&backups, &[schedule("s", 3, json!([]))], &cases);
        let cases = [(Revision(9000), "has not made revision 9000")];
        assert_selects(&backups, &[schedule("s", 13, json!([]))], &cases);
    }

    #[test]
    fn a_lost_backup_is_not_chosen() {
        let mut backups = [backup("s", 2, 0), backup("s", 5, 0)];
        let lost = json!([{"type": "Ready", "status": "False", "reason": "SnapshotLost",
            "message": "", "lastTransitionTime": at(6)}]);
        backups[1].status.as_mut().unwrap().conditions = serde_json::from_value(lost).unwrap();
        let cases = [(Latest, "s-2"), (Time(at(9)), "s-2 Yes")];
        assert_selects(&backups, &[schedule("s", 12, json!([]))], &cases);
    }
}
