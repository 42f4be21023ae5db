//! The check whether a store still has the snapshots of a schedule.
//!
//! ```text
//! create the Pod ─▶ mark the lost backups ─▶ write status.lastCheck ─▶ delete the Pod
//! ```
//!
//! The marks come first, because `lastCheck` permits the retention to delete. The plan decides when
//! a check begins.

use std::collections::HashMap;

use crd::{
    BackupSource, QuorateBackup, QuorateBackupSchedule, Reason, SCHEDULE_LABEL, StoreCheck, Time,
};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use kube::api::ListParams;
use manifests::backup::{Task, check_pod, checked_keys};
use serde::Deserialize;

use super::task::{self, posting};
use super::{Backups, State, backup};
use crate::kubernetes::unreadable;

/// Annotation on the Pod: the `status.lastCheck` that its success causes.
const ANNOTATION: &str = "quorate.dev/check";

/// A check that has not ended after this time has failed.
pub(super) const TIMEOUT: SignedDuration = SignedDuration::from_mins(10);

/// Whether the store has each checked key, once the Pod has ended. The map is empty if the image is
/// so old that it cannot check.
pub(super) fn findings(pod: &Pod) -> Option<Result<HashMap<&str, bool>, String>> {
    #[derive(Deserialize)]
    struct Output {
        lost: Vec<usize>,
    }
    Some(match task::result(pod)? {
        Ok(text) => serde_json::from_str::<Output>(&text)
            .map_err(|error| format!("the result of the Pod is invalid: {error}: {text:?}"))
            .map(|output| {
                let keys = checked_keys(pod).enumerate();
                keys.map(|(at, key)| (key, !output.lost.contains(&at)))
                    .collect()
            }),
        Err(error) if task::is_usage_error(&error) => Ok(HashMap::new()),
        Err(error) => Err(error),
    })
}

/// Creates the Pod for these backups, newest first. `source` is the cluster, if it exists.
pub(super) async fn start(
    shared: &Backups,
    schedule: &QuorateBackupSchedule,
    backups: &[&QuorateBackup],
    source: Option<&BackupSource>,
) -> kube::Result<()> {
    let Some(newest) = backups.first() else {
        return Ok(());
    };
    let Some(source) = source.or(newest.source()) else {
        return Ok(());
    };
    let check = StoreCheck {
        time: Time(Timestamp::now()),
        backup: newest.name_any(),
        generation: schedule.metadata.generation.unwrap_or_default(),
        error: None,
    };
    let snapshots: Vec<_> = backups.iter().filter_map(|one| one.snapshot()).collect();
    let build = |settings: &_| {
        let mut pod = check_pod(
            schedule,
            &schedule.backup_spec(),
            source,
            &snapshots,
            settings,
        );
        let check = serde_json::json!(check).to_string();
        pod.annotations_mut().insert(ANNOTATION.to_owned(), check);
        pod
    };
    shared.create_pod(schedule, build).await
}

/// The state of the schedule's Pod.
#[derive(PartialEq)]
pub(super) enum Step {
    Absent,
    /// It runs or terminates.
    Present,
    /// Its result was just written to the status, so the schedule in hand is stale.
    Recorded,
}

/// Records the result of a Pod that has ended, or deletes the Pod if that is done.
pub(super) async fn follow(
    shared: &Backups,
    schedule: &QuorateBackupSchedule,
) -> kube::Result<Step> {
    let Some(pod) = shared.pod(schedule, Task::Check).await? else {
        return Ok(Step::Absent);
    };
    let mut status = schedule.status.clone().unwrap_or_default();
    let began = pod.annotations().get(ANNOTATION);
    let began = began.and_then(|text| serde_json::from_str::<StoreCheck>(text).ok());
    let is_open = |began: &StoreCheck| {
        let mut recorded = status.last_check.iter();
        pod.metadata.deletion_timestamp.is_none()
            && schedule.metadata.generation == Some(began.generation)
            && !recorded.any(|last| {
                (&last.time, &last.backup, last.generation)
                    == (&began.time, &began.backup, began.generation)
            })
    };
    let Some(mut check) = began.filter(is_open) else {
        shared.delete_pod(schedule, &pod).await?;
        return Ok(Step::Present);
    };
    let error = match findings(&pod) {
        Some(Ok(found)) => {
            mark_all(shared, schedule, &found, &check.time).await?;
            None
        }
        Some(Err(error)) => Some(error),
        None if Timestamp::now().duration_since(check.time.0).abs() > TIMEOUT => {
            Some(shared.describe(&pod).await.message)
        }
        None => return Ok(Step::Present),
    };
    check.error = error.map(|error| failure(&error).message);
    status.last_check = Some(check);
    let new = QuorateBackupSchedule {
        status: Some(status),
        ..schedule.clone()
    };
    let api = shared.api::<QuorateBackupSchedule>(schedule);
    api.replace_status(&schedule.name_any(), &posting(), &new)
        .await?;
    Ok(Step::Recorded)
}

pub(super) fn failure(error: &str) -> State {
    State::new(
        Reason::CheckFailed,
        format!("cannot check that the store has the snapshots, so none is deleted: {error}"),
    )
}

async fn mark_all(
    shared: &Backups,
    schedule: &QuorateBackupSchedule,
    found: &HashMap<&str, bool>,
    began: &Time,
) -> kube::Result<()> {
    // The cache may lack a backup.
    let own = ListParams::default().labels(&format!("{SCHEDULE_LABEL}={}", schedule.name_any()));
    let backups = unreadable::list(shared.api::<QuorateBackup>(schedule), &own).await?;
    for backup in backups.iter().filter(|backup| schedule.has(backup)) {
        let key = backup.snapshot().map(|snapshot| snapshot.key.as_str());
        if let Some(is_stored) = key.and_then(|key| found.get(key))
            && backup.spec.store == schedule.spec.store
            // The archiver may have found a loss after this check.
            && (!is_stored || backup.ready().is_none_or(|ready| ready.last_transition_time < *began))
        {
            backup::mark(shared, backup, !is_stored).await?;
        }
    }
    Ok(())
}
