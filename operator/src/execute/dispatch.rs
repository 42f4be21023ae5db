//! The requests of each kind of action.

use api::etcdserverpb as pb;
use crd::{CLUSTER_FINALIZER, LEAD_ANNOTATION, QuorateMember, STOP_ACCEPTED, STOP_ANNOTATION};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use planner::{Action, AlarmKind, PodPhase, Role};
use serde_json::json;

use super::act::{Act, Clients, Done};
use super::client_service::leave_service;
use super::error::Error;
use super::member_objects::{annotate_member, delete_member, ensure_member_object};
use super::migration;
use super::pods::{ensure_pod, name_of};
use crate::cluster::reconciliation::Reconciliation;
use crate::cluster::responses::client_url;
use crate::cluster::volume_size;
use crate::kubernetes::requests::{apply, set_finalizer};

/// Executes the action.
///
/// # Errors
/// The action failed, or its result is unknown; the next reconcile shows which.
pub(crate) async fn dispatch(
    clients: Clients<'_>,
    current: &Reconciliation,
    action: &Action,
) -> Result<Done, Error> {
    let objects = &current.objects;
    let act = &Act {
        clients,
        objects,
        responses: &current.responses,
        observed: &current.observed,
        action,
        namespace: objects.cluster.namespace().unwrap_or_default(),
    };
    match action {
        Action::RecordTarget(_)
        | Action::RecordClusterId(_)
        | Action::RecordMigration(_)
        | Action::RecordOperation { .. }
        | Action::FinishOperation { .. } => Err(act.missing("records are written with the status")),
        Action::UpdateBudget { min_available } => update_budget(act, *min_available).await,
        Action::EnsureMemberObject { name, number, seed, revision } => {
            ensure_member_object(act, name, *number, *seed, revision).await
        }
        Action::EnsureVolume { name } => {
            let member = act.member(name)?;
            act.create(&manifests::volume_claim(&objects.cluster, member)).await
        }
        Action::GrowVolume { name, uid, .. } => {
            let patch =
                volume_size::grow(uid, &objects.cluster.spec.storage, current.observed.now_ms);
            act.patch::<PersistentVolumeClaim>(&manifests::volume_claim_name(name), &patch).await
        }
        Action::EnsurePod { name, start, membership, .. } => {
            ensure_pod(act, name, *start, membership.clone()).await
        }
        Action::LabelPod { name, uid, voter } => {
            let mut labels = manifests::member_labels(&objects.cluster.name_any(), name);
            labels.insert(manifests::VOTER_LABEL.to_owned(), voter.to_string());
            let patch = json!({"metadata": {"uid": uid, "labels": labels}});
            act.patch::<Pod>(name, &patch).await
        }
        Action::DeletePod { name, uid, .. } => act.delete(objects.pod(name), uid).await,
        Action::DeleteVolume { name, uid } => act.delete(objects.claim(name), uid).await,
        Action::ReleaseVolume { name, uid } => {
            let patch = json!({
                "metadata": {
                    "uid": uid,
                    "ownerReferences": null,
                    "labels": {manifests::RELEASED_LABEL: "true"},
                }
            });
            act.patch::<PersistentVolumeClaim>(&manifests::volume_claim_name(name), &patch).await
        }
        Action::DeleteMemberObject { name, uid } => delete_member(act, name, uid).await,
        Action::AcceptStop { name } => {
            annotate_member(act, name, STOP_ANNOTATION, Some(STOP_ACCEPTED)).await
        }
        Action::ClearLeadRequest { name } => {
            annotate_member(act, name, LEAD_ANNOTATION, None).await
        }
        Action::MemberAddLearner { peer_url, expected, .. } => {
            let url = act.leader_url()?;
            act.member_result(clients.members.add_learner(&url, peer_url, expected).await)
        }
        Action::MemberPromote { id, expected, .. } => {
            let url = act.leader_url()?;
            act.member_result(clients.members.promote(&url, id.0, expected).await)
        }
        Action::MemberUpdate { id, peer_url, expected, .. } => {
            let url = act.leader_url()?;
            let update = clients.members.update(&url, id.0, peer_url, expected);
            act.member_result(update.await)
        }
        Action::MemberRemove { name, id, expected } => {
            let url = act.leader_url()?;
            if serves_clients(act, name)
                && let Some(pod) = objects.pod(name)
            {
                leave_service(clients.client, &objects.cluster.name_any(), pod).await;
            }
            act.member_result(clients.members.remove(&url, id.0, expected).await)
        }
        Action::MoveLeader { from, to } => {
            let url = act.url_of(*from)?;
            act.member_result(clients.members.move_leader(&url, to.0).await)
        }
        Action::Compact { revision } => {
            let url = act.leader_url()?;
            act.member_result(clients.members.compact(&url, *revision).await)
        }
        Action::Defragment { name, .. } => {
            let url = client_url(&clients.settings.member_host, objects, name);
            act.member_result(clients.members.defragment(&url).await)
        }
        Action::Disarm { member, kind } => {
            let url = act.leader_url()?;
            let alarm = match kind {
                AlarmKind::NoSpace => pb::AlarmType::Nospace,
                AlarmKind::Corrupt => pb::AlarmType::Corrupt,
            };
            act.member_result(clients.members.disarm(&url, member.0, alarm).await)
        }
        Action::StartCheck => migration::start_check(act).await,
        Action::DeleteCheck => migration::delete_check(act).await,
        Action::StartBackup => migration::start_backup(act).await,
        Action::CompareMembers { digest, hashed } => {
            migration::compare_members(act, digest, hashed).await
        }
        Action::RouteService { name, to } => migration::route_service(act, name, *to).await,
        Action::ScaleStatefulSet { name, from, to } => {
            migration::scale_down(act, name, *from, *to).await
        }
        Action::ReleaseCluster => release_cluster(act).await,
    }
}

/// Members are left only by a deletion that orphans them. The garbage collector misses one that was
/// created at that moment, and would delete it with the cluster.
async fn release_cluster(act: &Act<'_>) -> Result<Done, Error> {
    let cluster = act.objects.cluster.as_ref();
    for member in &act.objects.members {
        let mut owners = member.owner_references().to_vec();
        owners.retain(|owner| Some(&owner.uid) != cluster.metadata.uid.as_ref());
        if owners.len() == member.owner_references().len() {
            continue;
        }
        let patch = json!({"metadata": {"uid": member.uid(), "ownerReferences": owners}});
        if let Done::Stale(why) = act.patch::<QuorateMember>(&member.name_any(), &patch).await? {
            return Ok(Done::Stale(why));
        }
    }
    let released = set_finalizer(&act.api(), cluster, CLUSTER_FINALIZER, false).await;
    released.map_or_else(|error| act.api_result(error), |()| Ok(Done::Yes))
}

/// Creates or changes the disruption budget, or deletes it for `None`.
async fn update_budget(act: &Act<'_>, min_available: Option<u32>) -> Result<Done, Error> {
    let Some(min_available) = min_available else {
        let budget = act.objects.budget.as_ref().and_then(Option::as_ref);
        let Some(uid) = budget.and_then(|budget| budget.uid()) else {
            return Ok(Done::Stale("there is no disruption budget".to_owned()));
        };
        return act.delete(budget, &uid).await;
    };
    let mut budget = manifests::budget(&act.objects.cluster, min_available);
    let Some(current) = act.objects.budget.as_ref().and_then(Option::as_ref) else {
        return act.create(&budget).await;
    };
    // The number was computed for this version of the object.
    budget.metadata.uid = current.uid();
    budget.metadata.resource_version = current.resource_version();
    match apply(&act.api(), &budget).await {
        Ok(_) => Ok(Done::Yes),
        Err(error) => act.api_result(error),
    }
}

/// Whether the Pod is a ready voter's, so that the Service routes clients to it.
fn serves_clients(act: &Act<'_>, name: &str) -> bool {
    let mut members = act.observed.members.iter();
    let ready = members.any(|member| {
        member.name == name
            && matches!(&member.pod, planner::Pod::Present(pod)
                if pod.phase == PodPhase::Running { ready: true } && !pod.node_silent)
    });
    let votes = act.observed.membership.as_ref().is_some_and(|membership| {
        let mut members = membership.members.iter();
        members.any(|member| member.role == Role::Voter && name_of(act, member) == name)
    });
    ready && votes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{Fixture, api_server, settings};
    use crate::member_client::Members;

    #[tokio::test]
    async fn a_deletion_is_conditional_on_the_uid_and_the_resource_version() {
        let changed = json!({"kind": "Status", "status": "Failure", "code": 409, "reason": "Conflict",
            "message": "the object has been modified"});
        let delete = Action::DeletePod {
            name: "a-0".to_owned(),
            uid: "pod".to_owned(),
            why: planner::Why::Outdated,
        };
        let stale = Done::Stale("the object has been modified".to_owned());
        for (refusal, result) in [(None, Done::Yes), (Some(changed), stale)] {
            let (client, requests) = api_server(move |_| refusal.clone());
            let mut fixture = Fixture::settled();
            let current = fixture.plan(fixture.responses(), 1000);
            let members = Members::default();
            let settings = settings();
            let clients = Clients { client: &client, members: &members, settings: &settings };
            let done = dispatch(clients, &current, &delete).await;
            assert_eq!(done.expect("no error"), result);
            let requests = requests.take();
            assert_eq!(requests.len(), 1);
            assert_eq!(requests[0].line(), "DELETE pods/a-0");
            let read = json!({"uid": "pod", "resourceVersion": "3"});
            assert_eq!(requests[0].body["preconditions"], read);
        }
    }
}
