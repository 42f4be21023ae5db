//! Removes or restores the annotation that requests a recovery.

use crd::{QuorateCluster, QuorateClusterStatus, RECOVER_FROM_ANNOTATION};
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams};
use planner::{Plan, RecoveryRefused, WaitingOn};
use serde_json::json;

use crate::cluster::objects::ClusterObjects;
use crate::cluster::reconciliation::Reconciliation;
use crate::context::Scope;
use crate::error::{api_error, within};

/// Corrects the annotation that requests a recovery, if necessary. `version`: the
/// resource version after the status was written.
pub(crate) async fn correct_order(
    scope: &Scope<'_>,
    current: &Reconciliation,
    old: &QuorateClusterStatus,
    version: &str,
) {
    if let Some(order) = corrected_order(&current.objects, old, &current.plan) {
        write_order(scope, &current.objects, version, order).await;
    }
}

/// Removes the annotation when its recovery is complete. A new request is handled in the next
/// reconcile.
pub(crate) async fn remove_done_order(
    scope: &Scope<'_>,
    objects: &ClusterObjects,
    action: &planner::Action,
    version: &str,
) {
    if let planner::Action::FinishOperation { recovery_done: Some(done), .. } = action
        && order_of(objects) == Some(done)
    {
        write_order(scope, objects, version, None).await;
    }
}

/// Writes or removes the annotation that requests a recovery. A request that was made since the
/// object was read stays.
async fn write_order(
    scope: &Scope<'_>,
    objects: &ClusterObjects,
    version: &str,
    order: Option<String>,
) {
    let patch = json!({"metadata": {
        "uid": objects.cluster.uid(),
        "resourceVersion": version,
        "annotations": {RECOVER_FROM_ANNOTATION: order},
    }});
    let api = scope.api::<QuorateCluster>();
    let correct = async {
        let patch = Patch::Merge(&patch);
        api.patch(&scope.key.name, &PatchParams::default(), &patch)
            .await
            .map_err(api_error("write the recovery order"))
    };
    if let Err(error) = within("writing the recovery order", correct).await {
        tracing::warn!(cluster = %scope.key, %error, "cannot write the annotation that requests a recovery");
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
        waiting.any(|wait| matches!(wait, WaitingOn::RecoveryRefused(why) if wanted(why)))
    };
    if refused(|why| matches!(why, RecoveryRefused::UnderWay { .. })) {
        let operation = status.operation.as_ref()?;
        return operation.order.clone().map(Some);
    }
    let done = status.recovery.as_ref().and_then(|recovery| recovery.order.as_ref());
    (Some(order) == done || refused(|why| *why == RecoveryRefused::NotLost)).then_some(None)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::Value;

    use super::*;
    use crate::cluster::responses::MemberResponses;
    use crate::fixtures::{Fixture, api_server, context, scope};
    use crate::reconcile::report_and_execute;

    /// Reconciles a cluster of three with this request to recover, and returns what was written to
    /// the annotation, and the request of the operation in the status.
    async fn after_request(
        request: &str,
        status: Value,
        has_quorum: bool,
    ) -> (Vec<Value>, Option<String>) {
        let mut fixture = Fixture::settled_with(3);
        let cluster = Arc::make_mut(&mut fixture.objects.cluster);
        cluster.annotations_mut().insert(RECOVER_FROM_ANNOTATION.to_owned(), request.to_owned());
        cluster.status = Some(serde_json::from_value(status).expect("a status"));
        let (client, requests) = api_server(|request| {
            let mut written = request.body.clone();
            written["metadata"]["resourceVersion"] = json!("after the status");
            (request.line() == "PUT quorateclusters/a/status").then_some(written)
        });
        let context = context(client);
        let responses = if has_quorum { fixture.responses() } else { MemberResponses::default() };
        let current = fixture.plan(responses, 1000);
        let done = report_and_execute(&scope(&context), &current, None).await;
        done.expect("no error");
        let written = requests.take();
        fixture.store(&written);
        let annotations = written.iter().filter_map(|request| {
            let metadata = &request.body["metadata"];
            let annotation = metadata["annotations"].get(RECOVER_FROM_ANNOTATION)?;
            if request.line() != "PATCH quorateclusters/a" {
                return None;
            }
            // A request that was made in the meantime stays.
            assert_eq!(metadata["resourceVersion"], "after the status");
            Some(annotation.clone())
        });
        let status = fixture.objects.cluster.status.clone();
        let operation = status.and_then(|status| status.operation);
        (annotations.collect(), operation.and_then(|operation| operation.order))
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
