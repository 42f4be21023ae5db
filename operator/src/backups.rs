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
mod cron;
mod plan;
mod record;
pub(crate) mod restore;
mod retention;
mod schedule;
pub(crate) mod task;

use std::convert::Infallible;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use crd::{
    Condition, ConditionStatus, ConditionType, QuorateBackup, QuorateBackupSchedule,
    QuorateCluster, Reason, Time,
};
use futures::future::{BoxFuture, ready};
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::jiff::Timestamp;
use kube::runtime::controller::{self, Action, Config, applier};
use kube::runtime::events::{Event, EventType};
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;

use crate::cluster::objects::ClusterObjects;
use crate::context::{Context, NamespaceLimits};
use crate::isolation::Fault;
use crate::kubernetes::namespaces::Terminating;
use crate::kubernetes::unreadable;
use crate::reconcile::AT_REST;
use crate::status::faults;

/// Time between two reconciles while a Pod is expected to change.
const POLL: Duration = Duration::from_secs(1);

/// Time until the next reconcile after an error, and while a user has to act.
const RETRY: Duration = Duration::from_secs(5);

/// A reconcile that takes longer is abandoned and repeated.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(30);

/// Objects of one kind and namespace that are reconciled at the same time.
const CONCURRENCY: usize = 16;

/// The API server accepts Events with 1024 bytes of text. Longer messages are cut.
const MESSAGE_BYTES_MAX: usize = 1000;

/// The two kinds.
trait Kind:
    Resource<Scope = NamespaceResourceScope, DynamicType = ()>
    + Clone
    + Debug
    + DeserializeOwned
    + Send
    + Sync
    + 'static
{
}
impl Kind for QuorateBackup {}
impl Kind for QuorateBackupSchedule {}

/// Returns the time until the next reconcile, or `None` to wait for a change.
type Reconcile<K> = for<'a> fn(&'a Backups, &'a K) -> BoxFuture<'a, kube::Result<Option<Duration>>>;

/// The state that both controllers share.
struct Backups {
    context: Arc<Context>,
    backups: Store<QuorateBackup>,
    silences: task::Silences,
}

/// Reconciles both kinds in one namespace, or in all.
pub(crate) async fn run(context: Arc<Context>, namespace: Option<&str>) {
    context.caches.filled().await;
    let (backups, backup_changes) = watch::<QuorateBackup>(&context, namespace);
    let (schedules, schedule_changes) = watch::<QuorateBackupSchedule>(&context, namespace);
    // A change of a backup also concerns its schedule. The controller drains this channel into its
    // queue, which has one entry for each schedule.
    let (sender, concerned) = futures::channel::mpsc::unbounded();
    let backup_keys = backup_changes.map(move |backup| {
        if let Some((name, namespace)) = backup.schedule().zip(backup.namespace()) {
            // Both controllers end together.
            let _ = sender.unbounded_send(ObjectRef::new(name).within(&namespace));
        }
        ObjectRef::from_obj(&backup)
    });
    let ending = in_terminating_namespaces(context.caches.terminating.clone(), backups.clone());
    let backup_keys = futures::stream::select(backup_keys, ending);
    let schedule_keys = schedule_changes.map(|schedule| ObjectRef::from_obj(&schedule));
    let schedule_keys = futures::stream::select(schedule_keys, concerned);
    let shared = Arc::new(Backups {
        context,
        backups: backups.clone(),
        silences: task::Silences::default(),
    });
    let metrics = &shared.context.http_state.metrics.schedules;
    futures::join!(
        control(
            &shared,
            backups,
            backup_keys.boxed(),
            |shared, one| backup::reconcile(shared, one).boxed(),
            |_, _| (),
            |_, _| (),
        ),
        control(
            &shared,
            schedules,
            schedule_keys.boxed(),
            |shared, one| schedule::reconcile(shared, one).boxed(),
            |namespace, name| metrics.forget(namespace, name),
            |schedule, reason| metrics.fail(schedule, reason),
        ),
    );
}

/// A cache, and its changed objects. The objects of a list follow when the cache has all of them.
fn watch<K: Kind>(context: &Context, namespace: Option<&str>) -> (Store<K>, BoxStream<'static, K>) {
    let (store, writer) = reflector::store();
    let cache = store.clone();
    let changes = unreadable::watch::<K>(&context.client, namespace, watcher::Config::default())
        .default_backoff()
        .reflect(writer)
        .flat_map(move |event| {
            futures::stream::iter(match event {
                Ok(watcher::Event::Apply(object) | watcher::Event::Delete(object)) => vec![object],
                Ok(watcher::Event::InitDone) => cache
                    .state()
                    .into_iter()
                    .map(Arc::unwrap_or_clone)
                    .collect(),
                Ok(_) => Vec::new(),
                Err(error) => {
                    tracing::warn!(kind = %K::kind(&()), %error, "the watch was interrupted");
                    Vec::new()
                }
            })
        });
    (store, changes.boxed())
}

/// The backups whose finalizer must be removed before the operator loses its Role; see namespaces.rs.
fn in_terminating_namespaces(
    terminating: Terminating,
    backups: Store<QuorateBackup>,
) -> BoxStream<'static, ObjectRef<QuorateBackup>> {
    let ticks = futures::stream::repeat(POLL).then(tokio::time::sleep);
    let names = ticks
        .map(move |()| terminating.reported())
        .filter(|names| ready(!names.is_empty()));
    let held = names.flat_map(move |names| {
        futures::stream::iter(crate::kubernetes::caches::matching(&backups, |backup| {
            !backup.finalizers().is_empty()
                && backup.namespace().is_some_and(|name| names.contains(&name))
        }))
    });
    held.map(|backup| ObjectRef::from_obj(backup.as_ref()))
        .boxed()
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
    let (limits, fail) = (&NamespaceLimits::new(CONCURRENCY), &fail);
    let start = |object: Arc<K>, shared: Arc<Backups>| {
        let (namespace, name) = (object.namespace().unwrap_or_default(), object.name_any());
        let others = shared.context.own_operators.as_ref();
        let is_foreign = others.is_some_and(|others| others.manage(&namespace));
        if is_foreign {
            forget(&namespace, &name);
        }
        async move {
            let _permit = limits.wait(&namespace).await;
            let context = &shared.context;
            if is_foreign || !context.leadership.may_act() {
                return Ok(Action::requeue(AT_REST));
            }
            let work = {
                let (shared, object) = (Arc::clone(&shared), Arc::clone(&object));
                async move {
                    let result = reconcile(&shared, &object).await;
                    let fault = result.as_ref().err().and_then(Fault::of_request);
                    fault.map_or(Ok(result), Err)
                }
            };
            let error = match context
                .isolation
                .run(object.as_ref(), RECONCILE_TIMEOUT, work)
                .await
            {
                Ok(Ok(after)) => {
                    return Ok(after.map_or_else(Action::await_change, Action::requeue));
                }
                // The cache was stale.
                Ok(Err(kube::Error::Api(status))) if matches!(status.code, 404 | 409) => {
                    return Ok(Action::requeue(POLL));
                }
                Ok(Err(error)) => crate::execute::answer(&error),
                Err(failure) => {
                    if let Some(fault) = &failure.fault {
                        fail(&object, fault.reason());
                    }
                    return Ok(faults::failure(context, object.as_ref(), &failure).await);
                }
            };
            shared.context.http_state.metrics.failure();
            tracing::warn!(kind = %K::kind(&()), namespace, name, error, "the reconcile failed");
            Ok(Action::requeue(RETRY))
        }
        .boxed()
    };
    applier(
        start,
        |_, never: &Infallible, _| match *never {},
        Arc::clone(shared),
        store,
        keys.map(Ok::<_, Infallible>),
        // A status with new progress causes the next reconcile.
        Config::default().debounce(POLL / 5),
    )
    .for_each(|done| {
        if let Err(controller::Error::ObjectNotFound(gone)) = done {
            let namespace = gone.namespace.as_deref().unwrap_or_default();
            shared.context.isolation.forget::<K>(namespace, &gone.name);
            forget(namespace, &gone.name);
        }
        ready(())
    })
    .await;
}

impl Backups {
    /// The API of a kind in the namespace of an object.
    fn api<K>(&self, neighbor: &impl Kind) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(
            self.context.client.clone(),
            &neighbor.namespace().unwrap_or_default(),
        )
    }

    /// A cluster in the namespace of an object, and whether all its members accept TLS.
    fn cluster(&self, neighbor: &impl Kind, name: &str) -> Option<(Arc<QuorateCluster>, bool)> {
        let key = ObjectRef::new(name).within(&neighbor.namespace()?);
        let objects = ClusterObjects::cached(&self.context.caches, &key)?;
        Some((Arc::clone(&objects.cluster), objects.keeps_tls()))
    }

    /// Publishes an Event if the reason differs from that in the previous conditions.
    async fn publish(&self, object: &impl Kind, previous: &[Condition], state: &State) {
        let reason = state.reason.as_str();
        if previous.iter().any(|condition| condition.reason == reason) {
            return;
        }
        let about = object.object_ref(&());
        tracing::info!(
            kind = about.kind,
            namespace = about.namespace,
            name = about.name,
            reason,
            "{}",
            state.message
        );
        let event = Event {
            type_: if state.is_failure() {
                EventType::Warning
            } else {
                EventType::Normal
            },
            reason: reason.to_owned(),
            note: Some(state.message.clone()),
            action: "Backup".to_owned(),
            secondary: None,
        };
        if let Err(error) = self.context.recorder.publish(&event, &about).await {
            tracing::warn!(%error, "cannot store an Event");
        }
    }
}

/// The reason and the message of the condition `Ready`.
#[derive(Debug, Clone, PartialEq)]
struct State {
    reason: Reason,
    message: String,
}

impl State {
    fn new(reason: Reason, message: impl Into<String>) -> Self {
        let mut message: String = message.into();
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        Self { reason, message }
    }

    /// A suspended schedule is as its spec requests, and so is that of a hibernated cluster.
    fn is_ready(&self) -> bool {
        matches!(
            self.reason,
            Reason::BackupCompleted | Reason::Suspended | Reason::Hibernated
        )
    }

    fn is_failure(&self) -> bool {
        !self.is_ready() && !matches!(self.reason, Reason::BackupPending | Reason::BackupRunning)
    }

    fn write(&self, conditions: &mut Vec<Condition>, generation: Option<i64>) {
        for (kind, holds) in [
            (ConditionType::Ready, self.is_ready()),
            (ConditionType::Stalled, self.is_failure()),
        ] {
            let status = if holds {
                ConditionStatus::True
            } else {
                ConditionStatus::False
            };
            let now = Time(Timestamp::now());
            crd::set_condition(
                conditions,
                crd::condition(kind, status, self.reason, &self.message, generation, &now),
            );
        }
    }
}

fn is_available(cluster: &QuorateCluster) -> bool {
    let mut status = cluster.status.iter();
    status.any(|status| crd::is_true(&status.conditions, ConditionType::Available))
}

/// Not while the operator delays or refuses the hibernation, and the members still serve.
fn is_hibernated(cluster: &QuorateCluster) -> bool {
    cluster.spec.replicas == 0 && !is_available(cluster)
}

fn created(object: &impl Resource) -> Timestamp {
    object
        .creation_timestamp()
        .map(|time| time.0)
        .unwrap_or_default()
}

/// Whether more than `limit` has passed. A limit that cannot be parsed never passes.
fn has_passed(limit: &crd::DurationText, since: Timestamp, now: Timestamp) -> bool {
    limit
        .as_ms()
        .is_ok_and(|ms| now.duration_since(since).as_millis() > i128::from(ms))
}
