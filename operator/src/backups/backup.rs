//! The reconcile of a `QuorateBackup`.
//!
//! ```text
//! Pending ── record the source ─▶ Running ── create the Pod, record its result ─▶ Completed
//!    └──────────── timeout ──────────┴─────────────────────────────────────────▶ Failed
//! ```
//!
//! The source is recorded before the Pod exists, so a deletion knows where data may be. The result
//! is recorded before the Pod is deleted. A Pod that is lost is created again, and reports the
//! snapshot of its predecessor if that one is complete.
//!
//! A backup that returns without its status takes over its earlier snapshot; see record.rs.

use std::time::Duration;

use crd::{
    BACKUP_FINALIZER, BackupAccounts, BackupPhase, BackupSource, DeletionPolicy, QuorateBackup,
    QuorateBackupSchedule, QuorateBackupStatus, QuorateCluster, Reason, RestoreFrom, Snapshot,
};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use kube::api::{ListParams, Patch};
use manifests::backup::{Task, check_pod, delete_pod, save_pod, source};
use serde_json::json;

use super::findings::findings;
use super::plan::started;
use super::record::{self, Origin, Record};
use super::shared::{Backups, POLL, RETRY};
use super::state::{State, created, has_passed, is_available, is_hibernated};
use super::task::{self, creation_message};
use crate::kubernetes::changes::matching;
use crate::kubernetes::requests::{merging, posting, set_finalizer};
use crate::observe::backup_pods;

/// A deletion that has failed is repeated after this time. One that takes longer is reported.
const DELETION_RETRY: SignedDuration = SignedDuration::from_mins(5);

/// A copy looks for its snapshot again after this time, until its timeout.
const TAKE_OVER_RETRY: SignedDuration = SignedDuration::from_mins(1);

/// The limit of the schema for `status.accounts.users`.
const USERS_MAX: usize = 512;

pub(super) async fn reconcile(
    shared: &Backups,
    backup: &QuorateBackup,
) -> kube::Result<Option<Duration>> {
    let has_finalizer = has_finalizer(backup);
    let context = &shared.context;
    let namespace = backup.namespace().unwrap_or_default();
    // The deletion of a namespace must neither hang nor destroy the backups.
    let deletes_data = backup.spec.deletion_policy == DeletionPolicy::Delete
        && !context.caches.terminating.contains(&context.client, &namespace).await?;
    match &backup.metadata.deletion_timestamp {
        Some(_) if !has_finalizer => return Ok(None),
        Some(since) if deletes_data => return delete(shared, backup, since.0).await,
        _ if has_finalizer != deletes_data => {
            return update_finalizer(shared, backup, deletes_data).await;
        }
        _ => {}
    }
    let mut status = backup.status.clone().unwrap_or_default();
    let state = match (status.phase, backup.source()) {
        (BackupPhase::Unknown, _) => return Ok(None),
        (BackupPhase::Completed | BackupPhase::Failed, _) => {
            // The Pod would keep its scratch volume, and protect the claim of the store.
            for task in [Task::Save, Task::Check] {
                if let Some(pod) = task::own_pod(shared, backup, task).await? {
                    task::delete_pod(shared, backup, &pod).await?;
                }
            }
            let reason = match status.phase {
                BackupPhase::Completed if backup.is_lost() => Reason::SnapshotLost,
                BackupPhase::Completed => Reason::BackupCompleted,
                _ => Reason::BackupFailed,
            };
            write(shared, backup, status, &State::new(reason, backup.message())).await?;
            return Ok(None);
        }
        (_, source) => match (record::origin(backup), source) {
            (Origin::Returned(record, snapshot), _) => {
                take_over(shared, backup, *record, *snapshot, &mut status).await?
            }
            (Origin::Unusable(message), _) => failed(message),
            (Origin::New, None) if is_older_than_its_object(backup) => failed(format!(
                "this is a copy of an old backup without its status; {}",
                record::search_advice(backup)
            )),
            (Origin::New, None) => start(shared, backup, &mut status),
            (Origin::New, Some(source)) => follow(shared, backup, source, &mut status).await?,
        },
    };
    let timeout = &backup.spec.timeout;
    let is_final = matches!(state.reason, Reason::BackupCompleted | Reason::BackupFailed);
    let state = if !is_final && has_passed(timeout, created(backup), Timestamp::now()) {
        failed(format!("not completed within the timeout of {}: {}", timeout.0, state.message))
    } else {
        state
    };
    status.phase = match state.reason {
        Reason::BackupPending => BackupPhase::Pending,
        Reason::BackupRunning | Reason::StoreNodeCordoned => BackupPhase::Running,
        Reason::BackupCompleted => BackupPhase::Completed,
        _ => BackupPhase::Failed,
    };
    write(shared, backup, status, &state).await?;
    Ok(Some(POLL))
}

/// For a backup of a schedule that has no record.
fn is_older_than_its_object(backup: &QuorateBackup) -> bool {
    let started = started(backup, Timestamp::now());
    has_passed(&backup.spec.timeout, started, created(backup))
}

pub(super) fn has_finalizer(backup: &QuorateBackup) -> bool {
    backup.finalizers().iter().any(|finalizer| finalizer == BACKUP_FINALIZER)
}

/// Records the source when the cluster has a quorum.
fn start(shared: &Backups, backup: &QuorateBackup, status: &mut QuorateBackupStatus) -> State {
    let name = &backup.spec.cluster_name;
    let Some((cluster, _)) = shared.cluster(backup, name) else {
        return State::new(
            Reason::BackupPending,
            format!("there is no QuorateCluster {name} in this namespace"),
        );
    };
    status.source =
        source(&cluster, &backup.spec.store, backup.schedule()).filter(|_| is_available(&cluster));
    status.accounts = accounts(&cluster);
    match status.source {
        Some(_) => State::new(Reason::BackupRunning, creation_message(&Ok(()))),
        None if is_hibernated(&cluster) => State::new(
            Reason::BackupPending,
            format!("QuorateCluster {name} is hibernated; raise its spec.replicas to back it up"),
        ),
        None => State::new(
            Reason::BackupPending,
            format!("waiting until QuorateCluster {name} is available"),
        ),
    }
}

/// The users and roles that the operator maintains in a cluster.
fn accounts(cluster: &QuorateCluster) -> Option<BackupAccounts> {
    let auth = cluster.auth_status()?;
    let users = auth.users.iter().chain([&auth.client_user]);
    let users = users.chain(auth.former_client_users.keys());
    let users = users.filter(|user| !user.is_empty());
    Some(BackupAccounts {
        users: users.take(USERS_MAX).cloned().collect(),
        roles: auth.roles.clone(),
    })
}

/// Creates the Pod, and reads its progress or its result.
async fn follow(
    shared: &Backups,
    backup: &QuorateBackup,
    recorded: &BackupSource,
    status: &mut QuorateBackupStatus,
) -> kube::Result<State> {
    let name = &backup.spec.cluster_name;
    let cluster = shared.cluster(backup, name).filter(|(cluster, _)| {
        source(cluster, &backup.spec.store, backup.schedule())
            .is_some_and(|now| now.directory == recorded.directory)
    });
    let pod = task::own_pod(shared, backup, Task::Save).await?;
    let is_evicted = |pod: &Pod| pod.metadata.deletion_timestamp.is_some();
    let running = |message| State::new(Reason::BackupRunning, message);
    let result = pod.as_ref().and_then(backup_pods::result);
    Ok(match (result, &pod, cluster) {
        (Some(Ok(manifest)), ..) => completed(backup, &manifest, status),
        // A Pod that has received its snapshot does not need the cluster.
        (None, Some(pod), cluster) if cluster.is_some() || backup_pods::is_running(pod) => {
            let progress = task::describe(shared, pod).await;
            if progress.is_cordoned {
                State::new(Reason::StoreNodeCordoned, progress.message)
            } else {
                running(progress.message)
            }
        }
        (result, _, None) => failed(without_cluster(name, result.and_then(Result::err))),
        (Some(Err(error)), Some(pod), _) if !is_evicted(pod) => failed(error),
        (_, Some(_), _) => running("the Pod was deleted; another one follows".to_owned()),
        (_, None, Some((cluster, tls))) => {
            let build = |settings: &_| save_pod(backup, recorded, &cluster, tls, settings);
            let creation = task::create_pod(shared, backup, build).await;
            running(creation_message(&creation))
        }
    })
}

/// The error of the Pod may have another cause than the missing cluster.
fn without_cluster(name: &str, error: Option<String>) -> String {
    let error = error.map(|error| format!("; the Pod reported: {error}"));
    format!(
        "QuorateCluster {name} was deleted or recovered during the backup; create a new backup when it is available{}",
        error.unwrap_or_default()
    )
}

fn completed(backup: &QuorateBackup, manifest: &str, status: &mut QuorateBackupStatus) -> State {
    let mut snapshot: Snapshot = match serde_json::from_str(manifest) {
        Ok(snapshot) => snapshot,
        Err(error) => {
            return failed(format!(
                "the result of the Pod is not a manifest: {error}: {manifest:?}"
            ));
        }
    };
    snapshot.uri = backup.spec.store.uri(&snapshot.key);
    saved(status.snapshot.insert(snapshot))
}

fn saved(snapshot: &Snapshot) -> State {
    let limit = match snapshot.verification.as_deref() {
        Some("Checksum") => " by its checksum; the member no longer had a hash of that revision",
        Some("Disputed") => {
            " by its checksum only: the voters have different hashes, so it may have damaged values; compare them with `etcdctl endpoint hashkv --cluster`"
        }
        _ => "",
    };
    let message = format!("saved and verified revision {}{limit}", snapshot.revision);
    State::new(Reason::BackupCompleted, message)
}

fn lost(snapshot: &Snapshot) -> State {
    let message = format!("{} or its manifest is missing or damaged", snapshot.uri);
    State::new(Reason::SnapshotLost, message)
}

/// Records whether the store has lost the snapshot of a completed backup.
pub(super) async fn mark(
    shared: &Backups,
    backup: &QuorateBackup,
    is_lost: bool,
) -> kube::Result<()> {
    let Some(snapshot) = backup.snapshot().filter(|_| backup.is_lost() != is_lost) else {
        return Ok(());
    };
    let state = if is_lost { lost(snapshot) } else { saved(snapshot) };
    let status = backup.status.clone().unwrap_or_default();
    write(shared, backup, status, &state).await
}

/// Completes a copy with the snapshot of its original, if the store still has that.
async fn take_over(
    shared: &Backups,
    backup: &QuorateBackup,
    record: Record,
    snapshot: Snapshot,
    status: &mut QuorateBackupStatus,
) -> kube::Result<State> {
    let pending = |step: String| {
        let message = format!("looking for its earlier snapshot {}: {step}", snapshot.uri);
        State::new(Reason::BackupPending, message)
    };
    let Some(pod) = task::own_pod(shared, backup, Task::Check).await? else {
        let build =
            |settings: &_| check_pod(backup, &backup.spec, &record.source, &[&snapshot], settings);
        return Ok(pending(creation_message(&task::create_pod(shared, backup, build).await)));
    };
    let state = match findings(&pod) {
        None => return Ok(pending(task::describe(shared, &pod).await.message)),
        // The Secret or the store may be restored later than this object.
        Some(Err(error)) => {
            if Timestamp::now().duration_since(created(&pod)) > TAKE_OVER_RETRY {
                task::delete_pod(shared, backup, &pod).await?;
            }
            return Ok(pending(error));
        }
        Some(Ok(found)) if found.values().any(|is_stored| !is_stored) => {
            return Ok(failed(format!(
                "this is a copy of an earlier backup, but {}",
                lost(&snapshot).message
            )));
        }
        Some(Ok(_)) => State::new(
            Reason::BackupCompleted,
            format!(
                "took over the snapshot of revision {} from {}",
                snapshot.revision, snapshot.time.0
            ),
        ),
    };
    status.source = Some(record.source);
    status.accounts = record.accounts;
    status.snapshot = Some(snapshot);
    Ok(state)
}

fn failed(message: String) -> State {
    State::new(Reason::BackupFailed, message)
}

/// Deletes the snapshot, and then releases the object.
async fn delete(
    shared: &Backups,
    backup: &QuorateBackup,
    since: Timestamp,
) -> kube::Result<Option<Duration>> {
    let Some(source) = backup.source() else {
        return update_finalizer(shared, backup, false).await;
    };
    let is_old = |time| Timestamp::now().duration_since(time) > DELETION_RETRY;
    if let Some(pod) = task::own_pod(shared, backup, Task::Save).await? {
        task::delete_pod(shared, backup, &pod).await?;
        if !pod.metadata.deletion_timestamp.iter().any(|time| is_old(time.0)) {
            return Ok(Some(POLL));
        }
        let problem = format!(
            "Pod {} does not terminate and may still upload; if its node is lost, delete the Node",
            pod.name_any()
        );
        return report_deletion(shared, backup, &problem).await;
    }
    let pod = task::own_pod(shared, backup, Task::Delete).await?;
    // A restore that is requested after the start of this Pod may never finish.
    if pod.is_none()
        && let Some(cluster) = restoring_cluster(shared, backup)
    {
        if is_old(since) {
            let problem = format!("QuorateCluster {cluster} is still being restored from it");
            return report_deletion(shared, backup, &problem).await;
        }
        return Ok(Some(RETRY));
    }
    let problem = match pod {
        None => {
            let directory = &source.directory;
            let abandoned = !is_saving(shared, backup, directory)
                && !is_archived(shared, backup, directory).await?;
            let build = |settings: &_| delete_pod(backup, source, abandoned, settings);
            match task::create_pod(shared, backup, build).await {
                Ok(()) => return Ok(Some(POLL)),
                // The operator may lack the permission to watch namespaces.
                Err(error) if is_namespace_deleted(&error) => {
                    return update_finalizer(shared, backup, false).await;
                }
                error => creation_message(&error),
            }
        }
        Some(pod) => match backup_pods::result(&pod) {
            Some(Ok(_)) => return update_finalizer(shared, backup, false).await,
            Some(Err(error)) => {
                if is_old(created(&pod)) {
                    task::delete_pod(shared, backup, &pod).await?;
                }
                error
            }
            None if is_old(since) => {
                // The next Pod gets the corrections of `spec.podTemplate`.
                if is_old(created(&pod)) && !backup_pods::is_running(&pod) {
                    task::delete_pod(shared, backup, &pod).await?;
                }
                task::describe(shared, &pod).await.message
            }
            None => return Ok(Some(POLL)),
        },
    };
    // The cause of a failed backup, such as a wrong bucket, usually prevents its deletion too.
    if backup.phase() == BackupPhase::Failed {
        tracing::warn!(
            backup = backup.name_any(),
            problem,
            "cannot delete the data that a failed backup may have left"
        );
        return update_finalizer(shared, backup, false).await;
    }
    report_deletion(shared, backup, &problem).await
}

/// Whether another backup is being saved to the directory. Its snapshot will need the archive, but
/// has no manifest yet.
fn is_saving(shared: &Backups, backup: &QuorateBackup, directory: &str) -> bool {
    let saves = |other: &QuorateBackup| {
        other.metadata.namespace == backup.metadata.namespace
            && other.metadata.name != backup.metadata.name
            && other.phase() == BackupPhase::Running
            && other.source().is_some_and(|source| source.directory == directory)
    };
    !matching(&shared.backups.store, saves).is_empty()
}

/// Whether a schedule archives revisions to the directory of a backup.
async fn is_archived(
    shared: &Backups,
    backup: &QuorateBackup,
    directory: &str,
) -> kube::Result<bool> {
    let Some((cluster, _)) = shared.cluster(backup, &backup.spec.cluster_name) else {
        return Ok(false);
    };
    let api = shared.api::<QuorateBackupSchedule>(backup);
    let schedules = crate::kubernetes::unreadable::list(api, &ListParams::default()).await?;
    Ok(schedules.iter().any(|schedule| {
        let source = source(&cluster, &schedule.spec.store, Some(&schedule.name_any()));
        schedule.archives() && source.is_some_and(|source| source.directory == directory)
    }))
}

async fn report_deletion(
    shared: &Backups,
    backup: &QuorateBackup,
    problem: &str,
) -> kube::Result<Option<Duration>> {
    let message = format!(
        "cannot delete the snapshot (to keep it, set spec.deletionPolicy to Retain): {problem}"
    );
    let status = backup.status.clone().unwrap_or_default();
    write(shared, backup, status, &State::new(Reason::DeletionFailed, message)).await?;
    Ok(Some(RETRY))
}

fn is_namespace_deleted(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else {
        return false;
    };
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    causes.any(|cause| cause.reason == "NamespaceTerminating")
}

/// A cluster that has no data yet and names this completed backup, or the checksum of its snapshot.
pub(super) fn restoring_cluster(shared: &Backups, backup: &QuorateBackup) -> Option<String> {
    let snapshot = backup.recorded_snapshot()?;
    let names_it = |from: &RestoreFrom| {
        from.backup_name == backup.metadata.name || from.sha256.as_ref() == Some(&snapshot.sha256)
    };
    let restores = |cluster: &QuorateCluster| {
        cluster.metadata.namespace == backup.metadata.namespace
            && cluster.status.iter().all(|status| status.cluster_id.is_none())
            && cluster.spec.bootstrap.restore_from.iter().any(names_it)
    };
    let clusters = matching(&shared.context.caches.clusters, restores);
    clusters.iter().map(|cluster| cluster.name_any()).min()
}

/// Adds or removes the finalizer.
async fn update_finalizer(
    shared: &Backups,
    backup: &QuorateBackup,
    there: bool,
) -> kube::Result<Option<Duration>> {
    set_finalizer(&shared.api(backup), backup, BACKUP_FINALIZER, there).await?;
    Ok(None)
}

async fn write(
    shared: &Backups,
    backup: &QuorateBackup,
    mut status: QuorateBackupStatus,
    state: &State,
) -> kube::Result<()> {
    let previous = status.conditions.clone();
    status.observed_generation = backup.metadata.generation;
    state.write(&mut status.conditions, backup.metadata.generation);
    let api = shared.api::<QuorateBackup>(backup);
    let mut new = backup.clone();
    let old = backup.annotations().get(record::ANNOTATION);
    // Before the status, so that every copy of a completed backup has its snapshot in the record.
    if let Some(text) = record::annotation(backup, &status)
        && old != Some(&text)
        // A copy that has failed keeps the record of its original.
        && (status.phase == BackupPhase::Completed || backup.source().is_none() || old.is_none())
    {
        let patch = json!({"metadata": {
            "resourceVersion": backup.resource_version(),
            "annotations": {record::ANNOTATION: text},
        }});
        new = api.patch(&backup.name_any(), &merging(), &Patch::Merge(&patch)).await?;
    }
    new.status = Some(status);
    if new.status != backup.status {
        api.replace_status(&backup.name_any(), &posting(), &new).await?;
        shared.publish(backup, &previous, state).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use kube::runtime::{reflector, watcher};

    use super::*;
    use crate::backups::silences::Silences;
    use crate::fixtures::{Fixture, api_server, context};
    use crate::kubernetes::by_cluster::ByCluster;

    fn cluster_and_backup() -> (QuorateCluster, QuorateBackup) {
        let mut cluster = Fixture::settled().objects.cluster.as_ref().clone();
        let target = json!({"generation": 1, "replicas": 1, "version": "0.1.0", "revision": "r",
            "template": manifests::template(&cluster, crd::Transport::Plain)});
        cluster.status.get_or_insert_default().target =
            serde_json::from_value(target).expect("a target");
        let spec = json!({"clusterName": "a", "store": {"s3": {"bucket": "b"}}});
        let mut backup = QuorateBackup::new("one", serde_json::from_value(spec).expect("a spec"));
        backup.metadata.namespace = cluster.namespace();
        let snapshot = json!({"key": "", "sizeBytes": 1, "sha256": "", "databaseBytes": 1,
            "revision": 5, "hash": 1, "storageVersion": "", "time": Timestamp::now()});
        backup.status = Some(QuorateBackupStatus {
            source: source(&cluster, &backup.spec.store, None),
            snapshot: serde_json::from_value(snapshot).expect("a snapshot"),
            ..QuorateBackupStatus::default()
        });
        (cluster, backup)
    }

    #[tokio::test]
    async fn an_archive_is_not_abandoned_while_another_backup_is_saved() {
        let (_, backup) = cluster_and_backup();
        let directory = &backup.source().expect("a source").directory;
        let (client, _) = api_server(|_| None);
        let (backups, mut writer) = reflector::store();
        let context = context(client).into();
        let silences = Silences::default();
        let shared = Backups { context, backups: ByCluster::new(backups, |_| None), silences };
        for (name, phase, expected) in [
            ("one", BackupPhase::Running, false),
            ("two", BackupPhase::Completed, false),
            ("two", BackupPhase::Running, true),
        ] {
            let mut other = backup.clone();
            other.metadata.name = Some(name.to_owned());
            other.status.get_or_insert_default().phase = phase;
            writer.apply_watcher_event(&watcher::Event::Apply(other));
            assert_eq!(is_saving(&shared, &backup, directory), expected);
        }
        assert!(!is_saving(&shared, &backup, "another directory"));
    }

    #[tokio::test]
    async fn a_deletion_that_a_restore_blocks_for_long_names_the_cluster() {
        let (mut cluster, mut backup) = cluster_and_backup();
        cluster.status = None;
        cluster.spec.bootstrap.restore_from =
            serde_json::from_value(json!({"backupName": "one"})).expect("a source");
        let (client, requests) = api_server(|_| None);
        let mut context = context(client);
        let (clusters, mut writer) = reflector::store();
        writer.apply_watcher_event(&watcher::Event::Apply(cluster));
        context.caches.clusters = clusters;
        let shared = Backups {
            context: context.into(),
            backups: ByCluster::new(reflector::store().0, |_| None),
            silences: Silences::default(),
        };
        let changes = async |since| {
            delete(&shared, &backup, since).await.expect("no error");
            let mut changes = requests.take();
            changes.retain(|request| {
                request.method != http::Method::GET && request.line() != "POST events"
            });
            changes
        };
        assert!(changes(Timestamp::now()).await.is_empty());
        let changes = changes(Timestamp::now() - DELETION_RETRY * 2).await;
        assert_eq!(changes.len(), 1, "{changes:?}");
        let status = changes[0].body["status"].to_string();
        assert!(status.contains("QuorateCluster a is still being restored"), "{status}");

        // Without a snapshot, the restore cannot finish.
        backup.status.get_or_insert_default().snapshot = None;
        assert_eq!(restoring_cluster(&shared, &backup), None);
    }
}
