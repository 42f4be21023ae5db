//! The controllers of `QuorateBackup` and `QuorateBackupSchedule`.
//!
//! ```text
//! QuorateBackupSchedule ─┬─ Pod <schedule>-archive
//!                        ├─ Pod <schedule>-check
//!                        └╌ QuorateBackup ─┬─ Pod <backup>-save, or -check for a copy
//!                            (by a label)  └─ Pod <backup>-delete
//! ```
//!
//! The operator reads neither the data nor the credentials of a store. It creates the Pods, polls
//! their progress, and copies their results into the statuses. The reconcile of a cluster never waits
//! for these controllers, so clusters are managed even if the two kinds are not installed.

mod backup;
mod check;
mod findings;
mod placement;
mod plan;
mod record;
pub(crate) mod restore;
mod retention;
mod schedule;
mod shared;
mod silences;
mod state;
mod task;
mod times;

use std::sync::Arc;
use std::time::Duration;

use crd::{QuorateBackup, QuorateBackupSchedule, QuorateCluster, Reason};
use futures::future::{BoxFuture, ready};
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use kube::ResourceExt as _;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::watcher;

use self::shared::{Backups, Kind, POLL, RETRY};
use self::silences::Silences;
use crate::context::{Context, NamespaceLimits};
use crate::intervals::AT_REST;
use crate::isolation::Fault;
use crate::kubernetes::by_cluster::{ByCluster, ClusterOf};
use crate::kubernetes::namespaces::Terminating;
use crate::kubernetes::queue::{self, Action};
use crate::kubernetes::requests::answer;
use crate::kubernetes::{changes, unreadable};
use crate::status::faults;

/// A reconcile that takes longer is abandoned and repeated.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(30);

/// Objects of one kind and namespace that are reconciled at the same time.
const CONCURRENCY: usize = 16;

/// Returns the time until the next reconcile, or `None` to wait for a change.
type Reconcile<K> = for<'a> fn(&'a Backups, &'a K) -> BoxFuture<'a, kube::Result<Option<Duration>>>;

/// Reconciles both kinds in one namespace, or in all.
pub(crate) async fn run(context: Arc<Context>, namespace: Option<&str>) {
    context.caches.filled().await;
    let (by_cluster, backup_changes) = watch(&context, namespace, cluster_of);
    let (schedules, schedule_changes) =
        watch::<QuorateBackupSchedule>(&context, namespace, |_| None);
    let backups = by_cluster.store.clone();
    let schedules = schedules.store;
    // A change of a backup also concerns its schedule. The controller drains this channel into its
    // queue, which has one entry for each schedule.
    let (sender, concerned) = futures::channel::mpsc::unbounded();
    let backup_keys = backup_changes.map(move |backup| {
        if let Some((name, namespace)) = backup.schedule().zip(backup.namespace()) {
            // Both controllers end together.
            let _ = sender.unbounded_send(ObjectRef::new(name).within(&namespace));
        }
        ObjectRef::from_obj(backup.as_ref())
    });
    let ending = in_terminating_namespaces(context.caches.terminating.clone(), backups.clone());
    let backup_keys = futures::stream::select(backup_keys, ending);
    let schedule_keys = schedule_changes.map(|schedule| ObjectRef::from_obj(schedule.as_ref()));
    let schedule_keys = futures::stream::select(schedule_keys, concerned);
    let shared = Arc::new(Backups { context, backups: by_cluster, silences: Silences::default() });
    let metrics = &shared.context.http_state.metrics.schedules;
    futures::join!(
        control(
            &shared,
            backups,
            backup_keys.boxed(),
            |shared, object| backup::reconcile(shared, object).boxed(),
            |_, _| (),
            |_, _| (),
        ),
        control(
            &shared,
            schedules,
            schedule_keys.boxed(),
            |shared, object| schedule::reconcile(shared, object).boxed(),
            |namespace, name| metrics.forget(namespace, name),
            |schedule, reason| metrics.fail(schedule, reason),
        ),
    );
}

fn cluster_of(backup: &QuorateBackup) -> Option<ObjectRef<QuorateCluster>> {
    Some(ObjectRef::new(&backup.spec.cluster_name).within(&backup.namespace()?))
}

fn watch<K: Kind>(
    context: &Context,
    namespace: Option<&str>,
    cluster_of: ClusterOf<K>,
) -> (ByCluster<K>, BoxStream<'static, Arc<K>>) {
    let events = unreadable::watch(&context.client, namespace, watcher::Config::default());
    changes::cached(events, cluster_of)
}

/// The backups whose finalizer must be removed before the operator loses its Role; see
/// `kubernetes/namespaces.rs`.
fn in_terminating_namespaces(
    terminating: Terminating,
    backups: Store<QuorateBackup>,
) -> BoxStream<'static, ObjectRef<QuorateBackup>> {
    let ticks = futures::stream::repeat(POLL).then(tokio::time::sleep);
    let names =
        ticks.map(move |()| terminating.reported()).filter(|names| ready(!names.is_empty()));
    let held = names.flat_map(move |names| {
        futures::stream::iter(changes::matching(&backups, |backup| {
            !backup.finalizers().is_empty()
                && backup.namespace().is_some_and(|name| names.contains(&name))
        }))
    });
    held.map(|backup| ObjectRef::from_obj(backup.as_ref())).boxed()
}

/// `forget` is called for an object that is deleted, or that another operator manages, and `fail` for
/// one with a fault.
async fn control<K: Kind>(
    shared: &Arc<Backups>,
    store: Store<K>,
    keys: BoxStream<'static, ObjectRef<K>>,
    reconcile: Reconcile<K>,
    forget: impl Fn(&str, &str),
    fail: impl Fn(&K, Reason) + Sync,
) {
    let limits = &NamespaceLimits::new(CONCURRENCY);
    let fail = &fail;
    let start = |object: Arc<K>| {
        let namespace = object.namespace().unwrap_or_default();
        let name = object.name_any();
        let others = shared.context.own_operators.as_ref();
        let is_foreign = others.is_some_and(|others| others.manage(&namespace));
        if is_foreign {
            forget(&namespace, &name);
        }
        async move {
            let _permit = limits.wait(&namespace).await;
            let context = &shared.context;
            if is_foreign || !context.leadership.may_act() {
                return Action::requeue(AT_REST);
            }
            let work = {
                let shared = Arc::clone(shared);
                let object = Arc::clone(&object);
                async move {
                    let result = reconcile(&shared, &object).await;
                    let fault = result.as_ref().err().and_then(Fault::of_request);
                    fault.map_or(Ok(result), Err)
                }
            };
            let error = match context.isolation.run(object.as_ref(), RECONCILE_TIMEOUT, work).await
            {
                Ok(Ok(after)) => {
                    let poll = |after| Action::poll(after, K::POLL_MAX);
                    return after.map_or_else(Action::await_change, poll);
                }
                // The cache was stale.
                Ok(Err(kube::Error::Api(status))) if matches!(status.code, 404 | 409) => {
                    return Action::requeue(POLL);
                }
                Ok(Err(error)) => answer(&error),
                Err(failure) => {
                    if let Some(fault) = &failure.fault {
                        fail(&object, fault.reason());
                    }
                    return faults::failure(context, object.as_ref(), &failure).await;
                }
            };
            shared.context.http_state.metrics.failure();
            tracing::warn!(kind = %K::kind(&()), namespace, name, error, "the reconcile failed");
            Action::requeue(RETRY)
        }
    };
    let gone = |namespace: &str, name: &str| {
        shared.context.isolation.forget::<K>(namespace, name);
        forget(namespace, name);
    };
    // A status with new progress causes the next reconcile.
    queue::run(&store, keys, POLL / 5, start, gone).await;
}
