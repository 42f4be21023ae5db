//! What the controllers of both kinds share: their state, and access to clusters and Events.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use crd::{
    Condition, QuorateBackup, QuorateBackupSchedule, QuorateBackupScheduleStatus, QuorateCluster,
};
use k8s_openapi::NamespaceResourceScope;
use kube::runtime::events::{Event, EventType};
use kube::runtime::reflector::ObjectRef;
use kube::{Api, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;

use super::silences::Silences;
use super::state::State;
use crate::context::Context;
use crate::intervals::AT_REST;
use crate::kubernetes::by_cluster::ByCluster;
use crate::kubernetes::requests::posting;
use crate::observe::objects::cached_objects;

/// Time between two reconciles while a Pod is expected to change.
pub(super) const POLL: Duration = Duration::from_secs(1);

/// Time until the next reconcile after an error, and while a user has to act.
pub(super) const RETRY: Duration = Duration::from_secs(5);

/// The two kinds.
pub(super) trait Kind:
    Resource<Scope = NamespaceResourceScope, DynamicType = ()>
    + Clone
    + Debug
    + DeserializeOwned
    + Send
    + Sync
    + 'static
{
    /// The longest time between two polls if many objects are stuck.
    const POLL_MAX: Duration;
}

impl Kind for QuorateBackup {
    const POLL_MAX: Duration = AT_REST;
}

impl Kind for QuorateBackupSchedule {
    // Its wait may end at the time of the next backup, and is never longer.
    const POLL_MAX: Duration = Duration::ZERO;
}

/// The state that both controllers share.
pub(super) struct Backups {
    pub(super) context: Arc<Context>,
    pub(super) backups: ByCluster<QuorateBackup>,
    pub(super) silences: Silences,
}

impl Backups {
    /// The API of a kind in the namespace of an object.
    pub(super) fn api<K>(&self, neighbor: &impl Kind) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.context.client.clone(), &neighbor.namespace().unwrap_or_default())
    }

    /// A cluster in the namespace of an object, and whether all its members accept TLS.
    pub(super) fn cluster(
        &self,
        neighbor: &impl Kind,
        name: &str,
    ) -> Option<(Arc<QuorateCluster>, bool)> {
        let key = ObjectRef::new(name).within(&neighbor.namespace()?);
        let objects = cached_objects(&self.context.caches, &key)?;
        Some((Arc::clone(&objects.cluster), objects.keeps_tls()))
    }

    /// Replaces the status of a schedule, conditional on the resource version that was read.
    pub(super) async fn write_status(
        &self,
        schedule: &QuorateBackupSchedule,
        status: QuorateBackupScheduleStatus,
    ) -> kube::Result<()> {
        let new = QuorateBackupSchedule { status: Some(status), ..schedule.clone() };
        let api = self.api::<QuorateBackupSchedule>(schedule);
        api.replace_status(&schedule.name_any(), &posting(), &new).await?;
        Ok(())
    }

    /// Publishes an Event if the reason differs from that in the previous conditions.
    pub(super) async fn publish(&self, object: &impl Kind, previous: &[Condition], state: &State) {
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
            type_: if state.is_failure() { EventType::Warning } else { EventType::Normal },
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
