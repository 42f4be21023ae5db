//! Writes what a reconcile reports: the statuses, Events, and the annotation that requests a
//! recovery. status.rs computes them.

use std::time::{Duration, Instant};

use crd::{
    QuorateCluster, QuorateClusterStatus, QuorateMember, QuorateMemberStatus,
    RECOVER_FROM_ANNOTATION,
};
use kube::api::{Patch, PatchParams, PostParams};
use kube::runtime::events::Event;
use kube::{Resource as _, ResourceExt as _};
use planner::{Plan, RecoveryRefused, WaitingOn};
use serde_json::json;

use crate::cluster::objects::ClusterObjects;
use crate::cluster::reconciliation::Reconciliation;
use crate::execute;
use crate::reconcile::{Error, Reconciler, api_error, now_ms, within};
use crate::status::events::{ClusterEvent, new_events};
use crate::status::{self, Refused};

/// A status that differs only in the numbers of its messages is written again after this.
const NUMBERS_MIN_INTERVAL: Duration = Duration::from_secs(15);

/// Bytes in an Event's note; the API server rejects longer ones.
const EVENT_NOTE_MAX: usize = 1000;

impl Reconciler<'_> {
    /// Sets the metrics of the cluster.
    pub(crate) fn update_metrics(&self, status: &QuorateClusterStatus) {
        let mut gauges = status::gauges(status);
        self.context.with_cache(&self.key, |cache| {
            if let Some(certificates) = &cache.certificates {
                gauges.certificates.clone_from(&certificates.validities);
            }
        });
        let namespace = self.key.namespace.as_deref().unwrap_or_default();
        let metrics = &self.context.http_state.metrics;
        metrics.cluster(namespace, &self.key.name, gauges);
    }

    /// Writes why the operator takes no action; the rest of the status stays as it is.
    pub(crate) async fn write_why_stopped(&self, objects: &ClusterObjects, error: &Error) {
        let old = objects.cluster.status.clone().unwrap_or_default();
        let new = status::stopped(&objects.cluster, &Refused::of(error), now_ms());
        self.update_metrics(&new);
        if old == new {
            return;
        }
        // A patch, since the status may have values of a newer operator that this one cannot read.
        let mut patch = status::stopped_patch(&new);
        patch["metadata"] = json!({
            "uid": objects.cluster.uid(),
            "resourceVersion": objects.cluster.resource_version(),
        });
        let api = self.api::<QuorateCluster>();
        let write = async {
            api.patch_status(&self.key.name, &execute::merging(), &Patch::Merge(&patch))
                .await
                .map_err(api_error("write the cluster's status"))
        };
        match within("writing the status", write).await {
            Ok(_) => {
                for event in new_events(&old, &new, None) {
                    self.publish(objects, event).await;
                }
            }
            Err(unwritten) => {
                tracing::warn!(cluster = %self.key, error = %unwritten, "cannot write to the status why the operator takes no action");
            }
        }
    }

    /// Writes the status, conditional on the resource version that was read. Returns the new
    /// resource version; `None`: the object has changed.
    pub(crate) async fn write_status(
        &self,
        objects: &ClusterObjects,
        old: &QuorateClusterStatus,
        new: &QuorateClusterStatus,
        must: bool,
    ) -> Result<Option<String>, Error> {
        let unchanged = Ok(objects.cluster.resource_version());
        if old == new && objects.cluster.status.is_some() {
            return unchanged;
        }
        let recently = self.context.with_cache(&self.key, |cache| {
            cache
                .status_written
                .is_some_and(|at| at.elapsed() < NUMBERS_MIN_INTERVAL)
        });
        if !must && recently && status::same_but_numbers(old, new) {
            return unchanged;
        }
        let mut cluster = objects.cluster.as_ref().clone();
        cluster.status = Some(new.clone());
        let params = PostParams {
            field_manager: Some(execute::MANAGER.to_owned()),
            ..PostParams::default()
        };
        match self
            .api::<QuorateCluster>()
            .replace_status(&self.key.name, &params, &cluster)
            .await
        {
            Ok(written) => {
                self.context.with_cache(&self.key, |cache| {
                    cache.status_written = Some(Instant::now())
                });
                Ok(written.resource_version())
            }
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(None),
            Err(error) => Err(Error::Status(Box::new(error))),
        }
    }

    /// Writes each status that `differs` from the old one, and returns whether all were written. One
    /// that has changed since it was read is written in the next reconcile.
    pub(crate) async fn write_member_statuses(
        &self,
        current: &Reconciliation,
        differs: fn(&QuorateMemberStatus, &QuorateMemberStatus) -> bool,
    ) -> Result<bool, Error> {
        let memory = self
            .context
            .with_cache(&self.key, |cache| cache.memory.clone());
        let template = &self.context.settings.member_host;
        let api = self.api::<QuorateMember>();
        let mut all = true;
        for member in &current.objects.members {
            let new = status::member_status(current, member, &memory, template);
            if member.status.iter().any(|old| !differs(old, &new)) {
                continue;
            }
            let mut written = member.as_ref().clone();
            written.status = Some(new);
            let params = PostParams {
                field_manager: Some(execute::MANAGER.to_owned()),
                ..PostParams::default()
            };
            match api
                .replace_status(&member.name_any(), &params, &written)
                .await
            {
                Ok(_) => {}
                Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => all = false,
                Err(error) => return Err(Error::Status(Box::new(error))),
            }
        }
        Ok(all)
    }

    /// Corrects the annotation that requests a recovery, if necessary. `version`: the
    /// resource version after the status was written.
    pub(crate) async fn correct_order(
        &self,
        current: &Reconciliation,
        old: &QuorateClusterStatus,
        version: &str,
    ) {
        if let Some(order) = corrected_order(&current.objects, old, &current.plan) {
            self.write_order(&current.objects, version, order).await;
        }
    }

    /// Removes the annotation when its recovery is complete. A new request is handled in the next
    /// reconcile.
    pub(crate) async fn remove_done_order(
        &self,
        objects: &ClusterObjects,
        action: &planner::Action,
        version: &str,
    ) {
        if let planner::Action::FinishOperation {
            recovery_done: Some(done),
            ..
        } = action
            && order_of(objects) == Some(done)
        {
            self.write_order(objects, version, None).await;
        }
    }

    /// Writes or removes the annotation that requests a recovery. A request that was made since the
    /// object was read stays.
    async fn write_order(&self, objects: &ClusterObjects, version: &str, order: Option<String>) {
        let patch = json!({"metadata": {
            "uid": objects.cluster.uid(),
            "resourceVersion": version,
            "annotations": {RECOVER_FROM_ANNOTATION: order},
        }});
        let api = self.api::<QuorateCluster>();
        let correct = async {
            let patch = Patch::Merge(&patch);
            api.patch(&self.key.name, &PatchParams::default(), &patch)
                .await
                .map_err(api_error("write the recovery order"))
        };
        if let Err(error) = within("writing the recovery order", correct).await {
            tracing::warn!(cluster = %self.key, %error, "cannot write the annotation that requests a recovery");
        }
    }

    /// An Event that cannot be stored stops nothing.
    pub(crate) async fn publish(&self, objects: &ClusterObjects, mut event: ClusterEvent) {
        event
            .note
            .truncate(event.note.floor_char_boundary(EVENT_NOTE_MAX));
        let event = Event {
            type_: event.kind,
            reason: event.reason,
            note: Some(event.note),
            action: event.action,
            secondary: None,
        };
        let about = objects.cluster.object_ref(&());
        let publish = async {
            self.context
                .recorder
                .publish(&event, &about)
                .await
                .map_err(api_error("store an event"))
        };
        if let Err(error) = within("storing an event", publish).await {
            tracing::warn!(cluster = %self.key, %error, "cannot store an Event");
        }
    }
}

fn order_of(objects: &ClusterObjects) -> Option<&String> {
    objects.cluster.annotations().get(RECOVER_FROM_ANNOTATION)
}

/// The correct value of the annotation that requests a recovery, if it differs. It is removed when
/// the recovery is done, or while there is a quorum: it must not start a recovery at the next loss
/// of the quorum. The request of a recovery in progress is restored if another one has replaced it,
/// since its absence would end the recovery.
fn corrected_order(
    objects: &ClusterObjects,
    status: &QuorateClusterStatus,
    plan: &Plan,
) -> Option<Option<String>> {
    let order = order_of(objects)?;
    let refused = |wanted: fn(&RecoveryRefused) -> bool| {
        let mut waiting = plan.waiting.iter();
        waiting.any(|one| matches!(one, WaitingOn::RecoveryRefused(why) if wanted(why)))
    };
    if refused(|why| matches!(why, RecoveryRefused::UnderWay { .. })) {
        let operation = status.operation.as_ref()?;
        return operation.order.clone().map(Some);
    }
    let done = status
        .recovery
        .as_ref()
        .and_then(|recovery| recovery.order.as_ref());
    (Some(order) == done || refused(|why| *why == RecoveryRefused::NotLost)).then_some(None)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::Value;

    use super::*;
    use crate::cluster::responses::MemberResponses;
    use crate::fixtures::{Fixture, api_server, context, reconciler};

    /// Reconciles a cluster of three with this request to recover, and returns what was written to
    /// the annotation, and the request of the operation in the status.
    async fn after_request(
        request: &str,
        status: Value,
        has_quorum: bool,
    ) -> (Vec<Value>, Option<String>) {
        let mut fixture = Fixture::settled_with(3);
        let cluster = Arc::make_mut(&mut fixture.objects.cluster);
        cluster
            .annotations_mut()
            .insert(RECOVER_FROM_ANNOTATION.to_owned(), request.to_owned());
        cluster.status = Some(serde_json::from_value(status).expect("a status"));
        let (client, requests) = api_server(|request| {
            let mut written = request.body.clone();
            written["metadata"]["resourceVersion"] = json!("after the status");
            (request.line() == "PUT quorateclusters/a/status").then_some(written)
        });
        let context = context(client);
        let responses = if has_quorum {
            fixture.responses()
        } else {
            MemberResponses::default()
        };
        let current = fixture.plan(responses, 1000);
        let done = reconciler(&context).finish(&current, Ok(())).await;
        done.expect("no error");
        let written = requests.take();
        fixture.store(&written);
        let annotations = written.iter().filter_map(|one| {
            let metadata = &one.body["metadata"];
            let annotation = metadata["annotations"].get(RECOVER_FROM_ANNOTATION)?;
            if one.line() != "PATCH quorateclusters/a" {
                return None;
            }
            // A request that was made in the meantime stays.
            assert_eq!(metadata["resourceVersion"], "after the status");
            Some(annotation.clone())
        });
        let status = fixture.objects.cluster.status.clone();
        let operation = status.and_then(|status| status.operation);
        (
            annotations.collect(),
            operation.and_then(|operation| operation.order),
        )
    }

    /// A recovery from `a-0` is in progress.
    fn recovers() -> Value {
        json!({"clusterID": "0000000000000007", "operation": {
            "id": 1, "type": "RecoverQuorum", "member": "a-0", "order": "7/a-0",
        }})
    }

    /// The plugin advises to repeat the request with `others-are-gone`.
    #[tokio::test]
    async fn a_repeated_request_to_recover_stays_and_continues_the_recovery() {
        let repeated = "7/a-0/others-are-gone";
        let (annotation, operation) = after_request(repeated, recovers(), false).await;
        assert_eq!(annotation, [] as [Value; 0]);
        assert_eq!(operation.as_deref(), Some(repeated));
    }

    /// Without its request the recovery would end.
    #[tokio::test]
    async fn the_request_of_a_recovery_replaces_one_for_another_member() {
        for other in ["7/a-1", "malformed"] {
            let (annotation, operation) = after_request(other, recovers(), false).await;
            assert_eq!(annotation, ["7/a-0"], "{other}");
            assert_eq!(operation.as_deref(), Some("7/a-0"), "{other}");
        }
    }

    /// It would start a recovery at the next loss of the quorum.
    #[tokio::test]
    async fn a_request_to_recover_is_removed_when_it_is_done_or_there_is_a_quorum() {
        let done = json!({"clusterID": "0000000000000007", "recovery": {"order": "7/a-0"}});
        let none = json!({"clusterID": "0000000000000007"});
        for (status, has_quorum) in [(done, false), (none, true)] {
            let (annotation, operation) = after_request("7/a-0", status, has_quorum).await;
            assert_eq!(annotation, [Value::Null], "{has_quorum}");
            assert_eq!(operation, None);
        }
    }
}
