//! The reconcile of a `QuorateBackupSchedule`: runs the archiver, and executes the [`plan`].

use std::time::Duration;

use crd::{
    ArchiveStatus, BACKUP_FINALIZER, BackupSource, DeletionPolicy, Gap, QuorateBackup,
    QuorateBackupSchedule, QuorateBackupScheduleStatus, QuorateCluster, Reason, SCHEDULE_LABEL,
    Time,
};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::{ListParams, Patch};
use kube::runtime::reflector::ObjectRef;
use manifests::REVISION_LABEL;
use manifests::backup::{Task, archive_pod, archive_revision, source};
use serde_json::json;

use super::backup::{mark, restoring_cluster};
use super::check::{self, Step};
use super::plan::{FOR_USERS, Observed, Plan, SCHEDULE_GENERATION, SCHEDULED_AT, plan};
use super::shared::{Backups, POLL};
use super::state::{State, is_hibernated};
use super::task::{self, creation_message, only};
use crate::intervals::AT_REST;
use crate::kubernetes::caches::filled;
use crate::kubernetes::requests::{answer, merging, posting};
use crate::metrics::schedules::Gauges;
use crate::observe::backup_pods::{self, Progress};
use crate::observe::pod_facts::is_given_up_by_its_node;

/// The end of the archive is written to the status after this many of its intervals, to spare the
/// API server. The metric is updated after each.
const STATUS_INTERVALS: i64 = 3;

pub(super) async fn reconcile(
    shared: &Backups,
    schedule: &QuorateBackupSchedule,
) -> kube::Result<Option<Duration>> {
    if schedule.metadata.deletion_timestamp.is_some() {
        return Ok(None);
    }
    filled(&shared.backups.store).await;
    let spec = &schedule.spec;
    let name = schedule.name_any();
    let cluster = shared.cluster(schedule, &spec.cluster_name);
    let target = cluster.as_ref().and_then(|(cluster, tls)| {
        Some((cluster.as_ref(), source(cluster, &spec.store, Some(&name))?, *tls))
    });
    let is_hibernated = cluster.iter().any(|(cluster, _)| is_hibernated(cluster));
    let checker = check::follow(shared, schedule).await?;
    if checker == Step::Recorded {
        return Ok(Some(POLL));
    }
    let is_enabled = schedule.archives() && !is_hibernated;
    let archiver = run_archiver(shared, schedule, target.as_ref(), is_enabled).await?;
    let source = target.as_ref().map(|(_, source, _)| source);
    let now = Timestamp::now();
    let namespace = schedule.namespace().unwrap_or_default();
    let mut cached = shared.backups.of(&ObjectRef::new(&spec.cluster_name).within(&namespace));
    cached.retain(|backup| schedule.has(backup));
    let listed;
    let observed = |backups| Observed {
        schedule,
        backups,
        directory: source.map(|source| source.directory.as_str()),
        archiver: archiver.as_ref(),
        is_hibernated,
        now,
    };
    let mut planned = plan(observed(cached.iter().map(AsRef::as_ref).collect()));
    // The cache may lack the last backup, or have one that was deleted.
    if planned.creates || !planned.expired.is_empty() {
        let own = ListParams::default().labels(&format!("{SCHEDULE_LABEL}={name}"));
        listed = crate::kubernetes::unreadable::list(shared.api::<QuorateBackup>(schedule), &own)
            .await?;
        planned = plan(observed(listed.iter().filter(|backup| schedule.has(backup)).collect()));
    }
    for backup in &planned.lost {
        mark(shared, backup, true).await?;
    }
    let mut is_checking = checker == Step::Present;
    if !is_checking && !planned.checks.is_empty() {
        let result = check::start(shared, schedule, &planned.checks, source).await;
        is_checking = result.is_ok();
        if !is_checking && !planned.state.is_failure() {
            planned.state = check::failure(&creation_message(&result));
        }
    }
    if planned.creates {
        let mut backup = schedule.backup(now);
        let generation = schedule.metadata.generation.unwrap_or_default();
        backup.annotations_mut().extend([
            (SCHEDULED_AT.to_owned(), now.to_string()),
            (SCHEDULE_GENERATION.to_owned(), generation.to_string()),
        ]);
        if planned.is_for_users {
            backup.annotations_mut().insert(FOR_USERS.to_owned(), "true".to_owned());
        }
        match shared.api::<QuorateBackup>(schedule).create(&posting(), &backup).await {
            Ok(_) => {}
            // The previous backup began in the same second.
            Err(kube::Error::Api(status)) if status.is_already_exists() => return Ok(Some(POLL)),
            Err(error) => {
                let message = format!("cannot create a QuorateBackup: {}", answer(&error));
                // Without the name, which would change the status at every attempt.
                planned.state =
                    State::new(Reason::BackupFailed, message.replace(&backup.name_any(), &name));
            }
        }
    }
    report(shared, schedule, &planned, archiver.as_ref(), source, now).await?;
    for backup in &planned.expired {
        if restoring_cluster(shared, backup).is_none() {
            expire(shared, backup).await?;
        }
    }
    let pause = match archiver {
        _ if is_checking => POLL,
        Some(_) => POLL * spec.archive.interval_seconds.unsigned_abs(),
        None => AT_REST,
    };
    let until_next =
        planned.next.and_then(|next| Duration::try_from(next.duration_since(now)).ok());
    Ok(Some(until_next.unwrap_or(pause).min(pause)))
}

/// Creates, replaces or deletes the archiver's Pod. Returns its progress if the archive is enabled.
async fn run_archiver(
    shared: &Backups,
    schedule: &QuorateBackupSchedule,
    target: Option<&(&QuorateCluster, BackupSource, bool)>,
    is_enabled: bool,
) -> kube::Result<Option<Progress>> {
    let spec = &schedule.spec;
    let pod = task::own_pod(shared, schedule, Task::Archive).await?;
    let progress = match (pod, target.filter(|_| is_enabled)) {
        (None, None) => {
            format!("QuorateCluster {} does not exist or is not available", spec.cluster_name)
                .into()
        }
        (None, Some((cluster, source, tls))) => {
            let build = |settings: &_| archive_pod(schedule, source, cluster, *tls, settings);
            creation_message(&task::create_pod(shared, schedule, build).await).into()
        }
        (Some(pod), Some((cluster, source, tls)))
            if pod.labels().get(REVISION_LABEL)
                == Some(&archive_revision(schedule, source, cluster, *tls))
                && pod.metadata.deletion_timestamp.is_none()
                && !is_given_up_by_its_node(&pod)
                && !crate::observe::default_image::needs_new_one(
                    &pod,
                    &shared.context.settings,
                )
                && !backup_pods::has_failed(&pod) =>
        {
            task::describe(shared, &pod).await
        }
        (Some(pod), _) => {
            // At once, because its node may be lost. Two archivers write the same revisions.
            let api = shared.api::<Pod>(schedule);
            api.delete(&pod.name_any(), &only(&pod).grace_period(0)).await?;
            "stopping the Pod".to_owned().into()
        }
    };
    Ok(is_enabled.then_some(progress))
}

/// Deletes a backup with its data. Until now its policy was `Retain`, so that nothing but the
/// retention deletes data.
async fn expire(shared: &Backups, backup: &QuorateBackup) -> kube::Result<()> {
    let mut finalizers = backup.finalizers().to_vec();
    finalizers.retain(|finalizer| finalizer != BACKUP_FINALIZER);
    finalizers.push(BACKUP_FINALIZER.to_owned());
    let patch = json!({
        "metadata": {"resourceVersion": backup.resource_version(), "finalizers": finalizers},
        "spec": {"deletionPolicy": DeletionPolicy::Delete},
    });
    let api = shared.api::<QuorateBackup>(backup);
    let name = backup.name_any();
    api.patch(&name, &merging(), &Patch::Merge(&patch)).await?;
    api.delete(&name, &only(backup)).await?;
    tracing::info!(
        namespace = backup.namespace(),
        name,
        "deleting a backup by the retention of its schedule"
    );
    Ok(())
}

/// Updates the metrics and the status, and publishes an Event.
async fn report(
    shared: &Backups,
    schedule: &QuorateBackupSchedule,
    planned: &Plan<'_>,
    archiver: Option<&Progress>,
    source: Option<&BackupSource>,
    now: Timestamp,
) -> kube::Result<()> {
    let state = &planned.state;
    let old = schedule.status.clone().unwrap_or_default();
    let success_time =
        planned.last_success.and_then(|backup| Some(backup.snapshot()?.time.clone()));
    let age_s =
        |archive: &ArchiveStatus| u64::try_from(now.duration_since(archive.time.0).as_secs()).ok();
    let gauges = Gauges {
        cluster: schedule.spec.cluster_name.clone(),
        failure: state.is_failure().then_some(state.reason),
        last_success_s: success_time.as_ref().and_then(|time| time.0.as_second().try_into().ok()),
        archive_lag_s: archiver
            .and_then(|archiver| archiver.lag_seconds.or_else(|| age_s(old.archive.as_ref()?))),
    };
    let metrics = &shared.context.http_state.metrics.schedules;
    metrics.set(schedule.namespace().unwrap_or_default(), schedule.name_any(), gauges);

    let status_interval_s = STATUS_INTERVALS * i64::from(schedule.spec.archive.interval_seconds);
    let directory = source.map(|source| source.directory.clone());
    let has_moved = directory != old.archive_directory;
    let is_news = |new: &ArchiveStatus| {
        old.archive.as_ref().is_none_or(|old| {
            has_moved
                || old.start_revision != new.start_revision
                || old.older_gaps != new.older_gaps
                || new.time.0.duration_since(old.time.0).as_secs().abs() >= status_interval_s
        })
    };
    let archive = archiver.and_then(|archiver| archiver.archive.clone()).filter(is_news);
    let mut status = QuorateBackupScheduleStatus {
        observed_generation: schedule.metadata.generation,
        next_schedule_time: planned.next.map(Time),
        last_successful_backup: planned.last_success.map(|backup| backup.name_any()),
        last_successful_time: success_time,
        archive_directory: archive
            .as_ref()
            .and(directory)
            .or_else(|| old.archive_directory.clone()),
        archive: archive.or_else(|| old.archive.clone()),
        last_check: old.last_check.clone(),
        resume_time: planned.resumed.map(Time),
        conditions: old.conditions.clone(),
    };
    state.write(&mut status.conditions, schedule.metadata.generation);
    if status != old {
        let gaps = new_older_gaps(&old, &status);
        shared.write_status(schedule, status).await?;
        shared.publish(schedule, &old.conditions, state).await;
        if let Some(gaps) = gaps {
            shared.publish(schedule, &[], &gaps).await;
        }
    }
    Ok(())
}

/// The Event for older gaps. They do not affect the condition, because no backup would end them.
fn new_older_gaps(
    old: &QuorateBackupScheduleStatus,
    new: &QuorateBackupScheduleStatus,
) -> Option<State> {
    // The retention moves the start of a gap.
    let is_known = |gap: &Gap| {
        let mut known =
            old.archive.iter().flat_map(|old| old.older_gaps.iter().chain(&old.last_gap));
        known.any(|known| known.last_revision == gap.last_revision)
    };
    let gaps = new.archive.as_ref()?.older_gaps.iter().filter(|gap| !is_known(gap));
    let gaps: Vec<String> =
        gaps.map(|gap| format!("{} to {}", gap.first_revision, gap.last_revision)).collect();
    let message = format!(
        "the archive lacks the older revisions {}, so the points from there to the next snapshot cannot be restored; check what deletes objects in the store, such as a lifecycle rule",
        gaps.join(", ")
    );
    (!gaps.is_empty()).then(|| State::new(Reason::ArchiveGap, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_gap_is_reported_once() {
        let status = |gaps: &[(i64, i64)]| -> QuorateBackupScheduleStatus {
            let gaps = gaps
                .iter()
                .map(|(first, last)| json!({"firstRevision": first, "lastRevision": last}));
            let archive = json!({"startRevision": 1, "revision": 9, "time": "2027-01-10T00:00:00Z",
                "olderGaps": gaps.collect::<Vec<_>>()});
            serde_json::from_value(json!({"archive": archive})).unwrap()
        };
        let old = status(&[(2, 4)]);
        assert_eq!(new_older_gaps(&old, &status(&[(3, 4)])), None);
        let state = new_older_gaps(&old, &status(&[(2, 4), (6, 7)])).unwrap();
        assert!(state.is_failure() && state.message.contains("revisions 6 to 7,"), "{state:?}");
    }
}
