//! Tests of the plan of a schedule.

use serde_json::{Value, json};

use super::*;

fn at(time: &str) -> Timestamp {
    format!("2027-01-10T{time}:00Z").parse().unwrap()
}

/// An hourly schedule that was created at midnight.
fn hourly(mut spec: Value) -> QuorateBackupSchedule {
    spec["clusterName"] = json!("a");
    spec["store"] = json!({"s3": {"bucket": "b"}});
    spec.as_object_mut().unwrap().entry("schedule").or_insert(json!("@hourly"));
    let mut schedule = QuorateBackupSchedule::new("s", serde_json::from_value(spec).unwrap());
    schedule.metadata.creation_timestamp = Some(crd::Time(at("00:00")));
    schedule.metadata.generation = Some(1);
    schedule
}

/// A backup such as `01:00 Completed`, whose snapshot has revision 5. A third word is `lost`,
/// `recovered`, or the ID of another cluster.
fn backup(text: &&str) -> QuorateBackup {
    let (time, phase) = text.split_once(' ').unwrap();
    let (phase, word) = phase.split_once(' ').unwrap_or((phase, ""));
    let recoveries = i32::from(word == "recovered");
    let reason = if word == "lost" { "SnapshotLost" } else { "" };
    let cluster = word.trim_end_matches("recovered").trim_end_matches("lost");
    let snapshot = json!({"key": "", "sizeBytes": 1, "sha256": "", "databaseBytes": 1,
        "revision": 5, "hash": 1, "storageVersion": "", "time": at(time)});
    let since = at(time) + SignedDuration::from_secs(1);
    let status = json!({"phase": phase, "snapshot": (phase == "Completed").then_some(snapshot),
        "source": {"clusterID": cluster, "recoveries": recoveries, "version": "", "directory": "d"},
        "conditions": [{"type": "Ready", "status": "", "reason": reason, "message": "", "lastTransitionTime": since}]});
    let mut backup = hourly(json!({})).backup(at(time));
    backup.metadata.name = Some(time.to_owned());
    backup.metadata.creation_timestamp = Some(crd::Time(at(time)));
    backup.status = serde_json::from_value(status).unwrap();
    backup
}

fn with_status(mut schedule: QuorateBackupSchedule, status: Value) -> QuorateBackupSchedule {
    schedule.status = serde_json::from_value(status).unwrap();
    schedule
}

/// The reason and the actions. A schedule without a status has just checked its store. The archiver
/// `"hibernated"` stands for such a cluster.
fn plan_of(
    schedule: &QuorateBackupSchedule,
    backups: &[QuorateBackup],
    archiver: Value,
    now: &str,
) -> String {
    let completed = backups.iter().filter(|backup| backup.snapshot().is_some());
    let newest = completed.map(|backup| backup.name_any()).max().unwrap_or_default();
    let checked = json!({"lastCheck": {"time": at(now), "backup": newest, "generation": 1}});
    let schedule = match schedule.status {
        Some(_) => schedule.clone(),
        None => with_status(schedule.clone(), checked),
    };
    let is_hibernated = archiver == "hibernated";
    let archiver: Option<Progress> =
        archiver.is_object().then(|| serde_json::from_value(archiver).unwrap());
    let plan = plan(Observed {
        schedule: &schedule,
        backups: backups.iter().collect(),
        directory: Some("d"),
        archiver: archiver.as_ref(),
        is_hibernated,
        now: at(now),
    });
    let mut words = vec![plan.state.reason.as_str().to_owned()];
    words.extend(plan.is_for_users.then(|| "for-users".to_owned()));
    words.extend(plan.creates.then(|| "create".to_owned()));
    words.extend((!plan.checks.is_empty()).then(|| "check".to_owned()));
    words.extend(plan.expired.iter().map(|backup| format!("-{}", backup.name_any())));
    words.join(" ")
}

fn planned(
    schedule: &QuorateBackupSchedule,
    backups: &[&str],
    archiver: Value,
    now: &str,
) -> String {
    let backups: Vec<_> = backups.iter().map(backup).collect();
    plan_of(schedule, &backups, archiver, now)
}

#[test]
fn backups_are_due_once_and_never_overlap() {
    for (backups, now, expected) in [
        (&[][..], "00:00", "BackupPending create"),
        (&["00:00 Completed"], "00:59", "BackupCompleted"),
        (&["00:00 Completed"], "01:00", "BackupCompleted create"),
        (&["00:00 Completed", "01:00 Running"], "02:00", "BackupCompleted"),
        (&["00:00 Completed", "01:00 Running"], "02:01", "BackupOverdue"),
        (&["00:00 Completed"], "09:30", "BackupOverdue create"),
        (&["00:00 Completed", "09:30 Completed"], "09:31", "BackupCompleted"),
        (&["00:00 Completed", "01:00 Failed"], "01:14", "BackupFailed"),
        (&["00:00 Completed", "01:00 Failed"], "01:15", "BackupFailed create"),
        (&["01:00 Failed", "01:15 Completed"], "01:40", "BackupCompleted"),
    ] {
        let found = planned(&hourly(json!({})), backups, Value::Null, now);
        assert_eq!(found, expected, "{backups:?} at {now}");
    }
}

#[test]
fn the_spec_selects_the_times() {
    for (spec, expected) in [
        (json!({"schedule": "0 3 * * sun"}), "BackupCompleted"),
        (json!({"schedule": "0 3 * * sun", "timeZone": "Europe/Berlin"}), "BackupCompleted create"),
        (json!({"suspend": true}), "Suspended"),
        (json!({"schedule": "61 * * * *"}), "InvalidSchedule"),
        (json!({"schedule": "*/0 * * * *"}), "InvalidSchedule"),
        (json!({"schedule": "0 0 30 2 *"}), "InvalidSchedule"),
        (json!({"timeZone": "Mars/Olympus"}), "InvalidSchedule"),
    ] {
        let found = planned(&hourly(spec.clone()), &["00:00 Completed"], Value::Null, "02:00");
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
        (json!({"count": 9, "maxAge": "5h30m"}), "BackupFailed -03:00 -00:00"),
        (json!({"maxAge": "1s"}), "BackupFailed -03:00 -00:00 -01:00"),
    ] {
        let schedule = hourly(json!({"retention": retention}));
        assert_eq!(planned(&schedule, &backups, Value::Null, "06:01"), expected);
    }
}

#[test]
fn retention_keeps_a_lost_cluster_and_the_base_of_the_archive() {
    let schedule = hourly(json!({"retention": {"maxAge": "30m"}}));
    let backups =
        ["00:00 Completed old", "01:00 Completed old", "02:00 Completed", "03:00 Completed"];
    assert_eq!(planned(&schedule, &backups, Value::Null, "03:01"), "BackupCompleted -00:00 -02:00");
    assert_eq!(
        planned(&schedule, &backups, json!({"message": ""}), "03:01"),
        "ArchiveBehind -00:00"
    );
    let schedule = hourly(json!({"retention": {"count": 1}}));
    let backups = ["01:00 Completed", "02:00 Completed", "03:00 Completed recovered"];
    assert_eq!(planned(&schedule, &backups, Value::Null, "03:01"), "BackupCompleted -01:00");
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
    assert_eq!(planned(&schedule, &[], silent.clone(), "00:01"), "BackupPending");
    assert_eq!(planned(&schedule, &[], silent, "00:02"), "ArchiveBehind create");
    for (start, lag, expected) in
        [(5, 10, "BackupCompleted"), (6, 11, "ArchiveBehind"), (6, 0, "ArchiveGap create")]
    {
        let archiver = json!({"message": "", "lagSeconds": lag, "archive": {
            "startRevision": start, "revision": 9, "time": at("00:30"),
            "lastGap": {"firstRevision": 2, "lastRevision": start}}});
        assert_eq!(planned(&schedule, &["00:00 Completed"], archiver, "00:30"), expected);
    }
}

#[test]
fn a_change_of_users_starts_a_backup_but_at_most_four_in_an_hour() {
    let backups = ["00:00 Completed", "00:05 Completed", "00:10 Completed", "00:15 Completed"];
    for (count, changed, creates) in [(3, "00:09", false), (3, "00:20", true), (4, "00:20", false)]
    {
        let archiver = json!({"message": "", "lagSeconds": 0, "authChangeTime": at(changed),
            "archive": {"startRevision": 1, "revision": 9, "time": at("00:30")}});
        let found = planned(&hourly(json!({})), &backups[..count], archiver, "00:30");
        assert_eq!(found.ends_with(" for-users create"), creates, "{count} {changed}: {found}");
    }
}

#[test]
fn a_backup_for_users_replaces_none_of_the_schedule() {
    let schedule = hourly(json!({"retention": {"count": 2}}));
    for (last, is_for_users, now, expected) in [
        ("01:10 Completed", true, "01:30", "BackupCompleted for-users create"),
        ("01:10 Completed", false, "01:30", "BackupCompleted for-users create -00:00"),
        ("01:10 Completed", true, "02:00", "BackupCompleted create"),
        ("01:10 Failed", true, "01:30", "BackupFailed for-users create"),
        ("01:10 Failed", false, "01:30", "BackupFailed create"),
    ] {
        let mut backups = ["00:00 Completed", "01:00 Completed", last].map(|text| backup(&text));
        if is_for_users {
            backups[2].annotations_mut().insert(FOR_USERS.to_owned(), "true".to_owned());
        }
        let archiver = json!({"message": "", "lagSeconds": 0, "authChangeTime": at("01:20"),
            "archive": {"startRevision": 1, "revision": 9, "time": at(now)}});
        assert_eq!(plan_of(&schedule, &backups, archiver, now), expected, "{last} {is_for_users}");
    }
}

#[test]
fn a_time_that_was_never_due_before_is_overdue() {
    for (spec, last) in [
        (json!({"schedule": "0 3 L * *"}), "2026-12-01T00:00:00Z"),
        (json!({"schedule": "30 2 29 3 *", "timeZone": "Europe/Berlin"}), "2026-01-01T00:00:00Z"),
    ] {
        let mut old = backup(&"00:00 Completed");
        old.metadata.creation_timestamp = Some(crd::Time(last.parse().unwrap()));
        let found = plan_of(&hourly(spec), &[old], Value::Null, "00:30");
        assert_eq!(found, "BackupOverdue create");
    }
}

#[test]
fn a_wrong_annotation_neither_stops_the_backups_nor_changes_their_order() {
    let schedule = hourly(json!({"retention": {"count": 1}}));
    for time in [
        "9998-01-01T00:00:00Z",
        "9999-12-30T22:00:00Z",
        "2027-01-10T09:00:00Z",
        "0001-01-01T00:00:00Z",
        "-009999-01-02T02:00:00Z",
        "soon",
    ] {
        for position in [0, 1] {
            let mut backups = ["00:00 Completed", "01:00 Completed"].map(|text| backup(&text));
            let annotations = backups[position].annotations_mut();
            annotations.insert(SCHEDULED_AT.to_owned(), time.to_owned());
            let found = plan_of(&schedule, &backups, Value::Null, "02:00");
            assert!(found.ends_with(" create -00:00"), "{time} on {position}: {found}");
        }
    }
}

#[test]
fn a_copy_has_the_age_of_its_snapshot() {
    let mut backups = ["00:00 Completed", "01:00 Completed"].map(|text| backup(&text));
    backups[0].metadata.creation_timestamp = Some(crd::Time(at("01:20")));
    let schedule = hourly(json!({"retention": {"count": 1}}));
    let found = plan_of(&schedule, &backups, Value::Null, "01:30");
    assert_eq!(found, "BackupCompleted -00:00");
}

#[test]
fn extreme_limits_are_computed_without_overflow() {
    let backups = ["00:00 Completed", "01:00 Completed"];
    for (duration, expected) in [
        ("999999999w999999999w999999999w", "BackupCompleted create"),
        ("0s", "BackupOverdue create -00:00"),
    ] {
        let spec = json!({"timeout": duration, "retention": {"maxAge": duration, "count": 10_000}});
        assert_eq!(planned(&hourly(spec), &backups, Value::Null, "02:01"), expected);
    }
}

#[test]
fn the_retention_does_not_count_a_lost_backup() {
    let backups = ["00:00 Completed", "01:00 Completed lost", "01:10 Completed"];
    for (retention, known, expected) in [
        (json!({"count": 2}), 3, "BackupCompleted"),
        (json!({"count": 1}), 3, "BackupCompleted -00:00 -01:00"),
        (json!({"count": 1}), 2, "SnapshotLost create"),
        (json!({"maxAge": "1s"}), 2, "SnapshotLost create"),
    ] {
        let schedule = hourly(json!({"retention": retention}));
        let found = planned(&schedule, &backups[..known], Value::Null, "01:11");
        assert_eq!(found, expected, "{retention}");
    }
    // The archiver has just found the loss, and the backup is not marked yet.
    let archiver = json!({"message": "", "lagSeconds": 0,
        "archive": {"startRevision": 1, "revision": 9, "time": at("01:30")},
        "audit": {"ageSeconds": 1, "snapshotTime": at("00:00")}});
    let schedule = hourly(json!({"retention": {"count": 1}}));
    let found = planned(&schedule, &["00:00 Completed", "01:00 Completed"], archiver, "01:30");
    assert_eq!(found, "SnapshotLost create");
}

/// All combinations of five backups that are good, lost or failed, with several limits.
#[test]
fn the_retention_keeps_the_newest_good_backups() {
    let times = ["00:00", "01:00", "02:00", "03:00", "04:00"];
    for combination in 0..3_usize.pow(5) {
        let kind =
            |at| ["Completed", "Completed lost", "Failed"][combination / 3_usize.pow(at) % 3];
        let texts: Vec<String> =
            (0..).zip(times).map(|(at, time)| format!("{time} {}", kind(at))).collect();
        let backups: Vec<_> = texts.iter().map(|text| backup(&text.as_str())).collect();
        let good = texts.iter().rev().filter_map(|text| text.strip_suffix(" Completed"));
        for (retention, kept) in [(json!({"count": 2}), 2), (json!({"maxAge": "1s"}), 1)] {
            let schedule = hourly(json!({"retention": retention}));
            let found = plan_of(&schedule, &backups, Value::Null, "04:30");
            for (newer, name) in good.clone().enumerate() {
                assert_eq!(found.contains(name), newer >= kept, "{texts:?} {retention}: {found}");
            }
        }
    }
}

#[test]
fn the_retention_waits_for_a_check_that_began_after_the_expiry() {
    let backups = ["00:00 Completed", "01:00 Completed"];
    for (check, now, expected) in [
        (json!(null), "01:01", "BackupCompleted check"),
        (json!({"time": at("01:01")}), "01:30", "BackupCompleted"),
        (json!({"time": at("01:29")}), "01:31", "BackupCompleted check"),
        (json!({"time": at("01:31")}), "01:32", "BackupCompleted -00:00"),
        (json!({"time": at("01:31")}), "01:50", "BackupCompleted check"),
        (json!({"time": at("09:00")}), "01:32", "BackupCompleted check"),
        (json!({"backup": "00:00"}), "01:32", "BackupCompleted check"),
        (json!({"generation": 0}), "01:32", "BackupCompleted check"),
        (json!({"error": "denied"}), "01:32", "CheckFailed"),
        (json!({"error": "denied"}), "01:36", "CheckFailed check"),
    ] {
        let mut last = json!({"time": at("01:31"), "backup": "01:00", "generation": 1});
        match check.as_object() {
            Some(changes) => last.as_object_mut().unwrap().extend(changes.clone()),
            None => last = Value::Null,
        }
        let schedule = hourly(json!({"retention": {"maxAge": "90m"}}));
        let schedule = with_status(schedule, json!({"lastCheck": last}));
        assert_eq!(planned(&schedule, &backups, Value::Null, now), expected, "{check} at {now}");
    }
}

#[test]
fn backups_without_a_pause_do_not_stop_the_retention() {
    let mut backups = ["00:00 Completed", "01:00 Completed"].map(|text| backup(&text));
    let status = backups[1].status.as_mut().unwrap();
    status.conditions[0].last_transition_time = crd::Time(at("01:07"));
    let spec = json!({"schedule": "*/5 * * * *", "retention": {"count": 1}});
    let schedule = with_status(hourly(spec), json!({}));
    let found = plan_of(&schedule, &backups, Value::Null, "01:07");
    assert_eq!(found, "BackupCompleted create check");

    let check = json!({"lastCheck": {"time": at("01:07"), "backup": "01:00", "generation": 1}});
    let backups = ["00:00 Completed", "01:00 Completed", "01:07 Running"];
    let schedule = with_status(schedule, check);
    let found = planned(&schedule, &backups, Value::Null, "01:08");
    assert_eq!(found, "BackupCompleted -00:00");
}

#[test]
fn the_store_is_checked_every_hour() {
    let check = json!({"lastCheck": {"time": at("00:01"), "backup": "00:00", "generation": 1}});
    let schedule = with_status(hourly(json!({"schedule": "@daily"})), check);
    let at = |now| planned(&schedule, &["00:00 Completed"], Value::Null, now);
    assert_eq!([at("01:00"), at("01:01")], ["BackupCompleted", "BackupCompleted check"]);
}

#[test]
fn a_store_that_loses_every_snapshot_gets_no_backup_after_the_other() {
    let backups = ["00:00 Completed lost", "00:10 Completed lost"];
    let at = |now| planned(&hourly(json!({})), &backups, Value::Null, now);
    assert_eq!([at("00:24"), at("00:25")], ["SnapshotLost", "SnapshotLost create"]);
}

#[test]
fn a_hibernation_stops_the_schedule_and_its_end_causes_no_warning() {
    let schedule = hourly(json!({"retention": {"maxAge": "1s"}}));
    let backups = ["00:00 Completed", "01:00 Completed"];
    assert_eq!(planned(&schedule, &backups, json!("hibernated"), "09:00"), "Hibernated");
    let lost = ["00:00 Completed", "01:00 Completed lost"];
    assert_eq!(planned(&schedule, &lost, json!("hibernated"), "09:00"), "SnapshotLost");

    let behind = json!({"message": "", "lagSeconds": 28_000,
        "archive": {"startRevision": 1, "revision": 9, "time": at("01:10")}});
    let after = |reason| {
        json!({"conditions": [{"type": "Ready", "status": "True", "reason": reason,
        "message": "", "lastTransitionTime": at("00:00")}]})
    };
    let resumed = json!({"resumeTime": at("09:00")});
    for (status, now, expected) in [
        (after("Hibernated"), "09:00", "BackupPending create"),
        (after("Suspended"), "09:00", "BackupPending create"),
        (resumed.clone(), "09:01", "BackupPending create"),
        (resumed.clone(), "09:02", "ArchiveBehind create"),
        (resumed, "10:01", "BackupOverdue create"),
    ] {
        let schedule = with_status(schedule.clone(), status);
        assert_eq!(planned(&schedule, &backups, behind.clone(), now), expected, "{now}");
    }
}

/// A completed backup with this key and revision.
fn saved_as(time: &str, key: &str, revision: i64) -> QuorateBackup {
    let mut backup = backup(&format!("{time} Completed").as_str());
    let snapshot = backup.status.as_mut().unwrap().snapshot.as_mut().unwrap();
    snapshot.key = key.to_owned();
    snapshot.revision = revision;
    backup
}

#[test]
fn retention_keeps_the_last_backup_before_a_rollback_or_a_lost_status() {
    let schedule = hourly(json!({"retention": {"count": 1}}));
    for later in [
        vec![saved_as("02:00", "d/history-1/snapshots/a", 9)],
        vec![saved_as("02:00", "d/snapshots/a", 4)],
        vec![backup(&"01:30 Completed recovered"), backup(&"02:00 Completed")],
    ] {
        let earlier = ["00:00 Completed", "01:00 Completed"];
        let backups: Vec<_> = earlier.iter().map(backup).chain(later).collect();
        let found = plan_of(&schedule, &backups, Value::Null, "02:01");
        assert_eq!(found, "BackupCompleted -00:00");
    }
}

#[test]
fn a_rollback_is_reported_and_gets_a_backup() {
    let archiver = json!({"message": "", "lagSeconds": 0, "history": 1,
        "archive": {"startRevision": 1, "revision": 9, "time": at("00:30")}});
    for (key, expected) in [
        ("d/snapshots/a", "ArchiveGap create"),
        ("d/history-1/snapshots/a", "BackupCompleted"),
        ("d/history-2/snapshots/a", "BackupCompleted"),
    ] {
        let backups = [saved_as("00:10", key, 5)];
        let found = plan_of(&hourly(json!({})), &backups, archiver.clone(), "00:30");
        assert_eq!(found, expected, "{key}");
    }
}
