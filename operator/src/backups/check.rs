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
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::ListParams;
use manifests::backup::{Task, check_pod};

use super::findings::{CHECK_TIMEOUT, findings};
use super::shared::Backups;
use super::state::State;
use super::{backup, task};
use crate::kubernetes::unreadable;

/// Annotation on the Pod: the `status.lastCheck` that its success causes.
const ANNOTATION: &str = "quorate.dev/check";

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
    let snapshots: Vec<_> = backups.iter().filter_map(|backup| backup.snapshot()).collect();
    let build = |settings: &_| {
        let mut pod = check_pod(schedule, &schedule.backup_spec(), source, &snapshots, settings);
        let check = serde_json::json!(check).to_string();
        pod.annotations_mut().insert(ANNOTATION.to_owned(), check);
        pod
    };
    task::create_pod(shared, schedule, build).await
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
    let Some(pod) = task::own_pod(shared, schedule, Task::Check).await? else {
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
        task::delete_pod(shared, schedule, &pod).await?;
        return Ok(Step::Present);
    };
    let error = match findings(&pod) {
        Some(Ok(found)) => {
            mark_all(shared, schedule, &found, &check.time).await?;
            None
        }
        Some(Err(error)) => Some(error),
        None if Timestamp::now().duration_since(check.time.0).abs() > CHECK_TIMEOUT => {
            Some(task::describe(shared, &pod).await.message)
        }
        None => return Ok(Step::Present),
    };
    check.error = error.map(|error| failure(&error).message);
    status.last_check = Some(check);
    shared.write_status(schedule, status).await?;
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
