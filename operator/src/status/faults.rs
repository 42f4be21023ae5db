//! Reports a fault on its object, and removes the finalizers that would keep the object forever.
//!
//! This runs outside of the isolation, and for objects that the types of `crd` cannot represent. It
//! therefore reads the object as plain JSON, and interprets only names and flags.

use std::fmt::Debug;

use crd::{
    BACKUP_FINALIZER, CLUSTER_FINALIZER, ConditionStatus, ConditionType, MEMBER_FINALIZER,
    QuorateCluster, QuorateMember, Reason, Time,
};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::jiff::Timestamp;
use kube::api::{GetParams, Patch, PostParams};
use kube::core::Request;
use kube::runtime::events::{Event, EventType};
use kube::runtime::reflector::ObjectRef;
use kube::{Api, Resource, ResourceExt as _};
use serde_json::{Value, json};

use crate::context::Context;
use crate::flags::ACT;
use crate::isolation::{Failure, Fault};
use crate::kubernetes::queue::Action;
use crate::kubernetes::requests::{MANAGER, answer, merging};
use crate::kubernetes::unreadable::{self, Lenient};

/// The API server accepts Events with 1024 bytes of text.
const MESSAGE_BYTES_MAX: usize = 1000;

/// A kind of the group `quorate.dev`.
pub(crate) trait Kind:
    Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Debug
{
}

impl<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Debug> Kind for K {}

/// Reports the failure, and returns when the object is reconciled again.
pub(crate) async fn failure(context: &Context, object: &impl Kind, failure: &Failure) -> Action {
    context.http_state.metrics.failure();
    if let Some(fault) = &failure.fault {
        let report = async {
            let current = read(context, object).await?;
            // The fault was that of an earlier spec.
            if !is_same(object, &current) {
                return Ok(());
            }
            if !release(context, object, &current, &fault.to_string()).await? {
                write_conditions(context, object, current, fault).await?;
            }
            Ok(())
        };
        attempt(context, "report the fault on its object", report).await;
    }
    Action::requeue(failure.retry_after)
}

/// Releases a cluster that is being deleted, after an error that no retry resolves.
pub(crate) async fn release_after(context: &Context, cluster: &QuorateCluster, error: &str) {
    let work = async {
        let current = read(context, cluster).await?;
        if is_same(cluster, &current) {
            release(context, cluster, &current, error).await?;
        }
        Ok(())
    };
    attempt(context, "release the cluster", work).await;
}

/// Releases the deleted members of a cluster that no reconcile handles: all if the cluster does not
/// exist, otherwise those that cannot be read. Returns whether none is left.
pub(crate) async fn release_members(context: &Context, namespace: &str, cluster: &str) -> bool {
    let mut members = held_members(context, namespace, cluster);
    members.retain(|member| member.metadata.deletion_timestamp.is_some());
    if members.is_empty() {
        return true;
    }
    let work = async {
        let clusters =
            Api::<Lenient<QuorateCluster>>::namespaced(context.client.clone(), namespace);
        // `spec.clusterName` is any text, and becomes a part of the request's path.
        let is_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        let may_exist = !cluster.is_empty() && cluster.chars().all(is_name);
        let exists = may_exist && clusters.get_opt(cluster).await?.is_some();
        for member in &members {
            if !exists || unreadable::check(member.as_ref()).is_err() {
                remove_finalizers(context, member.as_ref()).await?;
            }
        }
        Ok(())
    };
    attempt(context, "release the members", work).await
}

async fn attempt(
    context: &Context,
    what: &str,
    work: impl Future<Output = kube::Result<()>>,
) -> bool {
    if !context.leadership.may_act() {
        return false;
    }
    let error = match tokio::time::timeout(ACT, work).await {
        Ok(Ok(())) => return true,
        // The change of the object causes another reconcile.
        Ok(Err(kube::Error::Api(status))) if matches!(status.code, 404 | 409) => return false,
        Ok(Err(error)) => answer(&error),
        Err(elapsed) => elapsed.to_string(),
    };
    tracing::warn!(error, "cannot {what}");
    false
}

fn requests<K: Kind>(object: &K) -> Request {
    Request::new(K::url_path(&(), object.meta().namespace.as_deref()))
}

async fn send(
    context: &Context,
    request: Result<http::Request<Vec<u8>>, kube::core::request::Error>,
) -> kube::Result<Value> {
    let request = request.map_err(kube::Error::BuildRequest)?;
    context.client.request(request).await
}

async fn read(context: &Context, object: &impl Kind) -> kube::Result<Value> {
    let request = requests(object).get(&object.name_any(), &GetParams::default());
    send(context, request).await
}

fn is_same(object: &impl Kind, current: &Value) -> bool {
    let meta = object.meta();
    let current = &current["metadata"];
    current["uid"].as_str() == meta.uid.as_deref()
        && current["generation"].as_i64() == meta.generation
}

/// Removes the finalizers if the object or its namespace is being deleted, and returns whether it is.
/// The garbage collector then deletes the members and the Pods. No data is deleted.
async fn release<K: Kind>(
    context: &Context,
    object: &K,
    current: &Value,
    why: &str,
) -> kube::Result<bool> {
    let namespace = object.namespace().unwrap_or_default();
    let spec = &current["spec"];
    let is_deleted = current["metadata"]["deletionTimestamp"].is_string()
        && spec["deletionProtection"] != true
        && spec["paused"] != true;
    let terminating = &context.caches.terminating;
    let is_cluster = K::kind(&()) == QuorateCluster::kind(&());
    if !terminating.contains(&context.client, &namespace).await? {
        if !is_deleted {
            return Ok(false);
        }
        let keeps_claims = is_cluster && spec["storage"]["retention"] != "Delete";
        if keeps_claims && has_deleted_claim(context, &namespace, &object.name_any()) {
            let note = "volume claims are being deleted, and would lose their data with the Pods; take a \
                        snapshot, then set spec.storage.retention to Delete";
            let reason = Reason::DataLossRefused.as_str();
            publish(context, object, reason, note.to_owned()).await;
            return Ok(false);
        }
    }
    if is_cluster {
        for member in held_members(context, &namespace, &object.name_any()) {
            remove_finalizers(context, member.as_ref()).await?;
        }
    }
    if remove_finalizers(context, object).await? && is_deleted {
        let kept = if is_cluster {
            "its volume claims are kept"
        } else {
            "its snapshot stays in the store"
        };
        let note = format!("deleted without the usual cleanup, so {kept}: {why}");
        publish(context, object, "CleanupSkipped", note).await;
    }
    Ok(true)
}

/// Only its Pod keeps such a claim. Without a plan, it is unknown whether the others have the data.
fn has_deleted_claim(context: &Context, namespace: &str, cluster: &str) -> bool {
    let key = ObjectRef::new(cluster).within(namespace);
    let mut claims = context.caches.claims.of(&key).into_iter();
    claims.any(|claim| claim.metadata.deletion_timestamp.is_some())
}

fn held_members(
    context: &Context,
    namespace: &str,
    cluster: &str,
) -> Vec<std::sync::Arc<QuorateMember>> {
    let key = ObjectRef::new(cluster).within(namespace);
    let mut members = context.caches.members.of(&key);
    members.retain(|member| member.finalizers().iter().any(|finalizer| is_ours(finalizer)));
    members
}

fn is_ours(finalizer: &str) -> bool {
    [CLUSTER_FINALIZER, MEMBER_FINALIZER, BACKUP_FINALIZER].contains(&finalizer)
}

/// Returns whether the object had one of the operator's finalizers.
async fn remove_finalizers(context: &Context, object: &impl Kind) -> kube::Result<bool> {
    let others = object.finalizers().iter().filter(|finalizer| !is_ours(finalizer));
    let others: Vec<&String> = others.collect();
    if others.len() == object.finalizers().len() {
        return Ok(false);
    }
    let patch = Patch::Merge(json!({"metadata": {
        "resourceVersion": object.resource_version(),
        "finalizers": others,
    }}));
    let request = requests(object).patch(&object.name_any(), &merging(), &patch);
    send(context, request).await.map(|_| true)
}

/// Writes the conditions if they differ, and then publishes an Event.
async fn write_conditions(
    context: &Context,
    object: &impl Kind,
    mut current: Value,
    fault: &Fault,
) -> kube::Result<()> {
    let status = status_with(&current["status"], fault, object.meta().generation);
    let Some(fields) = current.as_object_mut() else {
        return Ok(());
    };
    if fields.insert("status".to_owned(), status.clone()) == Some(status) {
        return Ok(());
    }
    let params = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
    let name = object.name_any();
    let body = current.to_string().into_bytes();
    let request = requests(object).replace_subresource("status", &name, &params, body);
    match send(context, request).await {
        // The Event is then the only report.
        Err(error) if Fault::of_request(&error).is_some() => {}
        written => drop(written?),
    }
    publish(context, object, fault.reason().as_str(), fault.to_string()).await;
    Ok(())
}

/// The status with the conditions of a fault. The next successful reconcile replaces them.
fn status_with(old: &Value, fault: &Fault, generation: Option<i64>) -> Value {
    let mut conditions = old["conditions"].as_array().cloned().unwrap_or_default();
    conditions.retain(|condition| condition["type"] != ConditionType::Reconciling.as_str());
    // `Ready` of a backup that has ended is the only record of its result.
    let has_ended = old["phase"] == "Completed" || old["phase"] == "Failed";
    let ready = (!has_ended).then_some((ConditionType::Ready, ConditionStatus::Unknown));
    let stalled = (ConditionType::Stalled, ConditionStatus::True);
    let message = bounded(fault.to_string());
    let now = Time(Timestamp::now());
    for (kind, holds) in ready.into_iter().chain([stalled]) {
        let mut new = crd::condition(kind, holds, fault.reason(), &message, generation, &now);
        match conditions.iter_mut().find(|condition| condition["type"] == new.type_) {
            Some(old) => {
                let since = serde_json::from_value(old["lastTransitionTime"].clone()).ok();
                if let Some(since) = since.filter(|_| old["status"] == new.status) {
                    new.last_transition_time = since;
                }
                *old = json!(new);
            }
            None => conditions.push(json!(new)),
        }
    }
    let mut status = old.as_object().cloned().unwrap_or_default();
    status.insert("conditions".to_owned(), conditions.into());
    status.insert("observedGeneration".to_owned(), json!(generation));
    status.into()
}

async fn publish(context: &Context, object: &impl Kind, reason: &str, note: String) {
    let event = Event {
        type_: EventType::Warning,
        reason: reason.to_owned(),
        note: Some(bounded(note)),
        action: "Reconcile".to_owned(),
        secondary: None,
    };
    let about = object.object_ref(&());
    if let Err(error) = context.recorder.publish(&event, &about).await {
        tracing::warn!(error = answer(&error), "cannot store an Event");
    }
}

fn bounded(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(MESSAGE_BYTES_MAX));
    text
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use k8s_openapi::api::core::v1::PersistentVolumeClaim;
    use kube::runtime::{reflector, watcher};

    use super::*;
    use crate::fixtures::{Fixture, Request, api_server, context};
    use crate::kubernetes::by_cluster::ByCluster;
    use crate::kubernetes::caches::of_label;

    /// The changes that the report of a panic makes, if the API server has the cluster with this patch.
    async fn changes(change: impl FnOnce(&mut Value)) -> Vec<Request> {
        changes_with(None, change).await
    }

    async fn changes_with(
        claim: Option<PersistentVolumeClaim>,
        change: impl FnOnce(&mut Value),
    ) -> Vec<Request> {
        let cluster = Arc::unwrap_or_clone(Fixture::settled().objects.cluster);
        let mut stored = json!(cluster);
        change(&mut stored);
        let (client, requests) = api_server(move |request| {
            (request.method == http::Method::GET).then(|| stored.clone())
        });
        let panic = Failure {
            fault: Some(Fault::Panic("overflow".to_owned())),
            retry_after: Duration::ZERO,
        };
        let (claims, mut writer) = reflector::store::<PersistentVolumeClaim>();
        let claims = ByCluster::new(claims, of_label);
        if let Some(event) = claim.map(watcher::Event::Apply) {
            writer.apply_watcher_event(&event);
            claims.update(&event);
        }
        let mut context = context(client);
        context.caches.claims = claims;
        failure(&context, &cluster, &panic).await;
        requests.take().split_off(1)
    }

    fn lines(requests: &[Request]) -> Vec<String> {
        requests.iter().map(Request::line).collect()
    }

    #[tokio::test]
    async fn a_fault_is_reported_once_and_the_rest_of_the_status_stays() {
        let first = changes(|stored| stored["status"]["later"] = json!(1e30)).await;
        assert_eq!(lines(&first), ["PUT quorateclusters/a/status", "POST events"]);
        let status = first[0].body["status"].clone();
        assert_eq!(status["later"], 1e30);
        let stalled = &status["conditions"][1];
        assert_eq!(stalled["type"], "Stalled");
        assert_eq!(stalled["reason"], "InternalError");
        assert!(stalled["message"].to_string().contains("overflow"));
        assert!(changes(|stored| stored["status"] = status).await.is_empty());
        let corrected = changes(|stored| stored["metadata"]["generation"] = json!(2));
        assert!(corrected.await.is_empty());
    }

    #[tokio::test]
    async fn a_deleted_object_is_released_unless_it_is_protected() {
        for (flag, first) in [
            ("none", "PATCH quorateclusters/a"),
            ("deletionProtection", "PUT quorateclusters/a/status"),
            ("paused", "PUT quorateclusters/a/status"),
        ] {
            let requests = changes(|stored| {
                stored["metadata"]["deletionTimestamp"] = json!("2027-01-01T00:00:00Z");
                stored["spec"][flag] = json!(true);
            });
            let requests = requests.await;
            assert_eq!(lines(&requests), [first, "POST events"]);
            let is_released = requests[0].body["metadata"]["finalizers"] == json!([]);
            assert_eq!(is_released, flag == "none");
        }
    }

    #[tokio::test]
    async fn a_cluster_is_not_released_while_only_its_pods_keep_its_claims() {
        let deleted = "2027-01-01T00:00:00Z";
        for (cluster, since, retention, is_released) in [
            ("a", Some(deleted), "Retain", false),
            ("a", Some(deleted), "Delete", true),
            ("a", None, "Retain", true),
            ("b", Some(deleted), "Retain", true),
        ] {
            let claim = json!({"metadata": {
                "namespace": "n", "name": "data", "deletionTimestamp": since,
                "labels": {manifests::CLUSTER_LABEL: cluster},
            }});
            let claim = serde_json::from_value(claim).expect("a claim");
            let requests = changes_with(Some(claim), |stored| {
                stored["metadata"]["deletionTimestamp"] = json!(deleted);
                stored["spec"]["storage"]["retention"] = json!(retention);
            });
            let lines = lines(&requests.await);
            let is_patched = lines.iter().any(|line| line == "PATCH quorateclusters/a");
            assert_eq!(is_patched, is_released, "{cluster} {retention}: {lines:?}");
        }
    }

    #[test]
    fn a_backup_that_has_ended_keeps_its_result() {
        let ready = json!({"type": "Ready", "status": "True", "message": "saved"});
        let old = json!({"phase": "Completed", "conditions": [ready]});
        let new = status_with(&old, &Fault::TooManyLoops, Some(1));
        assert_eq!(new["conditions"][0], ready);
        assert_eq!(new["conditions"][1]["type"], "Stalled");
    }
}
