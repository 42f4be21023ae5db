//! Executes one action, conditional on the objects that the plan is based on.
//!
//! | action | fails if |
//! |---|---|
//! | a record in the cluster's status | the object has another resource version (records.rs, status.rs) |
//! | create | the object exists; an object of another owner is not changed |
//! | change, delete | the object has another UID or resource version |
//! | membership call | the member list has another digest |
//!
//! Every action may be repeated. On a conflict the result is [`Done::Stale`], and the cluster is
//! reconciled again.

pub(crate) mod client_service;
mod error;

use std::fmt::Debug;
use std::sync::Arc;

use api::etcdserverpb as pb;
use crd::{
    CLUSTER_FINALIZER, MEMBER_FINALIZER, MemberIdText, MemberTemplate, QuorateCluster,
    QuorateMember, Transport,
};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, Client, Resource, ResourceExt as _};
use manifests::{Begin, Settings};
use planner::{Action, AlarmKind, MemberId, Observed, PodPhase, Role, Start};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

pub(crate) use self::error::{Error, answer};
use self::error::{advice, explained, is_conflict, is_rejection, message};
use crate::backups::restore;
use crate::cluster::objects::ClusterObjects;
use crate::cluster::reconciliation::Reconciliation;
use crate::cluster::responses::{MemberResponses, client_url, peer_url};
use crate::cluster::volume_size;
use crate::execute::client_service::leave_service;
use crate::kubernetes::ownership::name_conflict;
use crate::kubernetes::pod_user::settings_in;
use crate::member_client::{self, Members};

/// Field manager in managed fields.
pub(crate) const MANAGER: &str = "quorate-operator";

pub(crate) fn merging() -> PatchParams {
    PatchParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PatchParams::default()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Done {
    /// the change was made, now or before
    Yes,
    /// the objects have changed since they were read; the API server's error
    Stale(String),
}

/// The clients and settings that actions need.
#[derive(Clone, Copy)]
pub(crate) struct Clients<'a> {
    pub client: &'a Client,
    pub members: &'a Members,
    /// for the Pods' manifests
    pub settings: &'a Settings,
}

/// The template of a revision: from the spec, the recorded target, or another member.
pub(crate) fn template_of(objects: &ClusterObjects, revision: &str) -> Option<MemberTemplate> {
    let spec = &objects.cluster.spec;
    let transports = Transport::ALL;
    let target = objects
        .cluster
        .status
        .as_ref()
        .and_then(|status| status.target.as_ref());
    transports
        .into_iter()
        .map(|transport| manifests::template(spec, transport))
        .chain(target.map(|target| target.template.clone()))
        .chain(
            objects
                .members
                .iter()
                .map(|member| member.spec.template.clone()),
        )
        .find(|template| manifests::revision(template) == revision)
}

/// Executes the action.
///
/// # Errors
/// The action failed, or its result is unknown; the next reconcile shows which.
pub(crate) async fn execute(
    clients: Clients<'_>,
    current: &Reconciliation,
    action: &Action,
) -> Result<Done, Error> {
    let objects = &current.objects;
    let act = Act {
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
        | Action::RecordOperation { .. }
        | Action::FinishOperation { .. } => Err(act.missing("records are written with the status")),
        Action::UpdateBudget { min_available } => act.budget(*min_available).await,
        Action::EnsureMemberObject {
            name,
            number,
            seed,
            revision,
        } => act.member_object(name, *number, *seed, revision).await,
        Action::EnsureVolume { name } => {
            let member = act.member(name)?;
            act.create(&manifests::volume_claim(&objects.cluster, member))
                .await
        }
        Action::GrowVolume { name, uid, .. } => {
            let patch =
                volume_size::grow(uid, &objects.cluster.spec.storage, current.observed.now_ms);
            act.patch::<PersistentVolumeClaim>(&manifests::volume_claim_name(name), &patch)
                .await
        }
        Action::EnsurePod {
            name,
            start,
            membership,
            ..
        } => act.pod(name, *start, membership.clone()).await,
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
            act.patch::<PersistentVolumeClaim>(&manifests::volume_claim_name(name), &patch)
                .await
        }
        Action::DeleteMemberObject { name, uid } => act.delete_member(name, uid).await,
        Action::MemberAddLearner {
            peer_url, expected, ..
        } => {
            let url = act.leader_url()?;
            act.member_result(clients.members.add_learner(&url, peer_url, expected).await)
        }
        Action::MemberPromote { id, expected, .. } => {
            let url = act.leader_url()?;
            act.member_result(clients.members.promote(&url, id.0, expected).await)
        }
        Action::MemberUpdate {
            id,
            peer_url,
            expected,
            ..
        } => {
            let url = act.leader_url()?;
            let update = clients.members.update(&url, id.0, peer_url, expected);
            act.member_result(update.await)
        }
        Action::MemberRemove { name, id, expected } => {
            let url = act.leader_url()?;
            if act.serves_clients(name)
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
        Action::ReleaseCluster => set_finalizer::<QuorateCluster>(
            &act.api(),
            objects.cluster.as_ref(),
            CLUSTER_FINALIZER,
            false,
        )
        .await
        .map_or_else(|error| act.api_result(error), |()| Ok(Done::Yes)),
    }
}

struct Act<'a> {
    clients: Clients<'a>,
    objects: &'a ClusterObjects,
    responses: &'a MemberResponses,
    observed: &'a Observed,
    action: &'a Action,
    namespace: String,
}

impl Act<'_> {
    fn api<K>(&self) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.clients.client.clone(), &self.namespace)
    }

    fn missing(&self, missing: &'static str) -> Error {
        Error::Missing {
            act: self.action.to_string(),
            missing,
        }
    }

    fn member(&self, name: &str) -> Result<&QuorateMember, Error> {
        self.objects
            .member(name)
            .map(AsRef::as_ref)
            .ok_or_else(|| self.missing("the member has no object"))
    }

    /// [`Done::Stale`] for a conflict, otherwise an error.
    fn api_result(&self, error: kube::Error) -> Result<Done, Error> {
        let makes_pod = matches!(self.action, Action::EnsurePod { .. });
        match &error {
            kube::Error::Api(status) if is_conflict(status) => Ok(Done::Stale(answer(&error))),
            kube::Error::Api(status) if makes_pod && is_rejection(status) => {
                Err(self.rejected(status))
            }
            _ => Err(Error::Api {
                act: self.action.to_string(),
                source: Box::new(error),
            }),
        }
    }

    fn rejected(&self, status: &kube::core::Status) -> Error {
        let revision = match self.action {
            Action::EnsurePod { revision, .. } | Action::EnsureMemberObject { revision, .. } => {
                revision
            }
            _ => "",
        };
        let template = template_of(self.objects, revision);
        let is_bare = template.is_some_and(|one| one.pod_template.resources.is_none());
        Error::Rejected {
            act: self.action.to_string(),
            why: format!("{}; {}", message(status), advice(status, is_bare)),
        }
    }

    async fn pod_settings(&self) -> Result<Settings, Error> {
        let read = settings_in(self.clients.client, &self.namespace, self.clients.settings);
        read.await.map_err(|error| Error::Api {
            act: self.action.to_string(),
            source: Box::new(error),
        })
    }

    /// Validates a member's Pod by a dry run. Only templates that passed are written into a
    /// member's object, so that a Pod that was lost, or is deleted for a change, can be created
    /// again.
    async fn try_pod(&self, member: &QuorateMember) -> Result<Done, Error> {
        let name = member.name_any();
        let begin = self.joins(&name, None);
        let mut pod = manifests::pod(
            &self.objects.cluster,
            member,
            &self.pod_settings().await?,
            &begin,
            false,
        );
        // The object of a new member has no UID yet.
        pod.metadata.owner_references = None;
        let params = PostParams {
            dry_run: true,
            field_manager: Some(MANAGER.to_owned()),
        };
        match self.api::<Pod>().create(&params, &pod).await {
            Ok(_) => Ok(Done::Yes),
            // The Pod that it replaces exists. The API server checks that last.
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(Done::Yes),
            Err(kube::Error::Api(status)) if is_rejection(&status) => Err(self.rejected(&status)),
            Err(error) => self.api_result(error),
        }
    }

    /// A membership call is conditional on the member list. If the list has changed, the next plan
    /// makes another call.
    fn member_result(&self, answer: Result<(), member_client::Error>) -> Result<Done, Error> {
        answer.map_or_else(
            |error| {
                Err(Error::Member {
                    act: self.action.to_string(),
                    why: explained(&error, self.observed),
                })
            },
            |()| Ok(Done::Yes),
        )
    }

    async fn create<K>(&self, object: &K) -> Result<Done, Error>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + Debug
            + DeserializeOwned
            + Serialize,
    {
        let params = PostParams {
            field_manager: Some(MANAGER.to_owned()),
            ..PostParams::default()
        };
        let error = match self.api::<K>().create(&params, object).await {
            Ok(_) => return Ok(Done::Yes),
            Err(error) => error,
        };
        let there = matches!(&error, kube::Error::Api(status) if status.code == 409);
        if there && let Some(name_conflict) = name_conflict(&self.api(), object).await {
            return Err(Error::NameConflict {
                act: self.action.to_string(),
                name_conflict,
            });
        }
        self.api_result(error)
    }

    /// A merge patch that contains the object's UID.
    async fn patch<K>(&self, name: &str, patch: &serde_json::Value) -> Result<Done, Error>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + Debug
            + DeserializeOwned,
    {
        match self
            .api::<K>()
            .patch(name, &merging(), &Patch::Merge(patch))
            .await
        {
            Ok(_) => Ok(Done::Yes),
            Err(error) => self.api_result(error),
        }
    }

    /// Deletes an object if it has not changed since it was read.
    async fn delete<K>(&self, object: Option<&Arc<K>>, uid: &str) -> Result<Done, Error>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + Debug
            + DeserializeOwned,
    {
        let object = object.ok_or_else(|| self.missing("the object to delete was not read"))?;
        let params = DeleteParams {
            preconditions: Some(Preconditions {
                uid: Some(uid.to_owned()),
                resource_version: object.resource_version(),
            }),
            ..DeleteParams::background()
        };
        match self.api::<K>().delete(&object.name_any(), &params).await {
            Ok(_) => Ok(Done::Yes),
            Err(error) => self.api_result(error),
        }
    }

    async fn member_object(
        &self,
        name: &str,
        number: u64,
        seed: bool,
        revision: &str,
    ) -> Result<Done, Error> {
        let template = template_of(self.objects, revision)
            .ok_or_else(|| self.missing("no template has this revision"))?;
        match self.objects.member(name) {
            None => {
                let object =
                    manifests::member_object(&self.objects.cluster, number, seed, template);
                match self.try_pod(&object).await? {
                    Done::Yes => self.create(&object).await,
                    stale => Ok(stale),
                }
            }
            Some(member) => {
                let mut member = member.as_ref().clone();
                member.spec.template = template;
                match self.try_pod(&member).await? {
                    Done::Yes => {}
                    stale => return Ok(stale),
                }
                let params = PostParams {
                    field_manager: Some(MANAGER.to_owned()),
                    ..PostParams::default()
                };
                match self
                    .api::<QuorateMember>()
                    .replace(name, &params, &member)
                    .await
                {
                    Ok(_) => Ok(Done::Yes),
                    Err(error) => self.api_result(error),
                }
            }
        }
    }

    /// The deletion comes before the removal of the finalizer, so that an operator that is killed
    /// in between leaves an object that is marked for deletion.
    async fn delete_member(&self, name: &str, uid: &str) -> Result<Done, Error> {
        let member = self.member(name)?;
        if member.metadata.deletion_timestamp.is_none()
            && let Done::Stale(why) = self.delete(self.objects.member(name), uid).await?
        {
            return Ok(Done::Stale(why));
        }
        // Read again: another client may have added a finalizer.
        let api = self.api::<QuorateMember>();
        let released = match api.get(name).await {
            Ok(now) if now.uid().as_deref() == Some(uid) => {
                set_finalizer(&api, &now, MEMBER_FINALIZER, false).await
            }
            Ok(_) => return Ok(Done::Stale(format!("{name} was deleted and created again"))),
            Err(error) => Err(error),
        };
        released.map_or_else(|error| self.api_result(error), |()| Ok(Done::Yes))
    }

    async fn pod(
        &self,
        name: &str,
        start: Start,
        membership: Option<String>,
    ) -> Result<Done, Error> {
        let member = self.member(name)?;
        let cluster = &self.objects.cluster;
        let begin = match start {
            Start::New => Begin::New,
            Start::Existing => self.joins(name, membership),
            Start::Recover => {
                let id = |text: &Option<MemberIdText>| text.clone();
                let member_id = member
                    .status
                    .as_ref()
                    .and_then(|status| id(&status.member_id));
                let cluster_id = cluster
                    .status
                    .as_ref()
                    .and_then(|status| id(&status.cluster_id));
                let (Some(member_id), Some(cluster_id)) = (member_id, cluster_id) else {
                    return Err(self.missing("the survivor's ID or the cluster's is not known"));
                };
                Begin::Recover {
                    member_id,
                    cluster_id,
                }
            }
        };
        let voter = match &self.observed.membership {
            Some(membership) => membership
                .members
                .iter()
                .any(|one| one.role == Role::Voter && self.name_of(one) == name),
            None => self
                .observed
                .members
                .iter()
                .any(|one| one.name == name && one.last_role == Some(Role::Voter)),
        };
        let settings = self.pod_settings().await?;
        let mut pod = manifests::pod(cluster, member, &settings, &begin, voter);
        if let (Begin::New, Some(from)) = (&begin, &cluster.spec.bootstrap.restore_from) {
            let found = restore::find(self.clients.client, cluster, from).await;
            let found = found.map_err(|why| Error::Restore {
                act: self.action.to_string(),
                why,
            })?;
            manifests::backup::add_restore(&mut pod, cluster, from, &found, &settings);
        }
        crate::observe::default_image::record(&mut pod, &settings);
        self.create(&pod).await
    }

    /// Whether the Pod is a ready voter's, so that the Service routes clients to it.
    fn serves_clients(&self, name: &str) -> bool {
        let mut members = self.observed.members.iter();
        let ready = members.any(|one| {
            one.name == name
                && matches!(&one.pod, planner::Pod::Present(pod)
                    if pod.phase == PodPhase::Running { ready: true } && !pod.node_silent)
        });
        let votes = self.observed.membership.as_ref().is_some_and(|membership| {
            let mut members = membership.members.iter();
            members.any(|one| one.role == Role::Voter && self.name_of(one) == name)
        });
        ready && votes
    }

    /// Start parameters of a member that joins the others or is one of them.
    fn joins(&self, name: &str, membership: Option<String>) -> Begin {
        let members = match &self.observed.membership {
            // The member has data and does not read the list.
            None => {
                let template = &self.clients.settings.member_host;
                let own = self.objects.member(name);
                let own = own.map(|own| peer_url(template, &self.objects.cluster, own, None));
                vec![(name.to_owned(), own.into_iter().collect())]
            }
            Some(membership) => membership
                .members
                .iter()
                .map(|member| (self.name_of(member), member.peer_urls.clone()))
                .collect(),
        };
        Begin::Existing {
            members,
            membership,
        }
    }

    /// A member has no name in the list before its first start.
    fn name_of(&self, member: &planner::ClusterMember) -> String {
        let cluster = self.objects.cluster.name_any();
        match member.number {
            Some(number) => manifests::member_name(&cluster, number),
            None if member.name.is_empty() => format!("unknown-{}", member.id),
            None => member.name.clone(),
        }
    }

    async fn budget(&self, min_available: Option<u32>) -> Result<Done, Error> {
        let Some(min_available) = min_available else {
            let budget = self.objects.budget.as_ref().and_then(Option::as_ref);
            let Some(uid) = budget.and_then(|budget| budget.uid()) else {
                return Ok(Done::Stale("there is no disruption budget".to_owned()));
            };
            return self.delete(budget, &uid).await;
        };
        let mut budget = manifests::budget(&self.objects.cluster, min_available);
        let Some(current) = self.objects.budget.as_ref().and_then(Option::as_ref) else {
            return self.create(&budget).await;
        };
        // The number was computed for this version of the object.
        budget.metadata.uid = current.uid();
        budget.metadata.resource_version = current.resource_version();
        match apply(&self.api(), &budget).await {
            Ok(_) => Ok(Done::Yes),
            Err(error) => self.api_result(error),
        }
    }

    /// The leader takes membership calls. If an unknown member leads, no call is planned.
    fn leader_url(&self) -> Result<String, Error> {
        self.responses
            .leader_url
            .clone()
            .ok_or_else(|| self.missing("no member with a QuorateMember object leads"))
    }

    fn url_of(&self, id: MemberId) -> Result<String, Error> {
        let template = &self.clients.settings.member_host;
        self.observed
            .members
            .iter()
            .find(|member| {
                matches!(&member.probe, planner::Probe::Answered(answer) if answer.id == id)
            })
            .map(|member| client_url(template, self.objects, &member.name))
            .ok_or_else(|| self.missing("the member has not responded"))
    }
}

/// Server-side apply of an object that only the operator writes.
///
/// # Errors
/// The API server's error.
pub(crate) async fn apply<K>(api: &Api<K>, object: &K) -> Result<K, kube::Error>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Serialize,
{
    let mut params = PatchParams::apply(MANAGER);
    // An object without a UID is to be created. If another client creates it at the same time, the
    // operator does not take it over.
    params.force = object.uid().is_some();
    let name = object.name_any();
    let mut value = serde_json::to_value(object).map_err(kube::Error::SerdeError)?;
    value["apiVersion"] = json!(K::api_version(&()));
    value["kind"] = json!(K::kind(&()));
    api.patch(&name, &params, &Patch::Apply(&value)).await
}

/// Adds or removes a finalizer.
///
/// # Errors
/// The API server's error; a conflict if the object has changed since it was read.
pub(crate) async fn set_finalizer<K>(
    api: &Api<K>,
    object: &K,
    finalizer: &str,
    there: bool,
) -> Result<(), kube::Error>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    let mut finalizers = others(object, finalizer);
    if there {
        finalizers.push(finalizer.to_owned());
    }
    let patch = json!({"metadata": {
        "uid": object.uid(),
        "resourceVersion": object.resource_version(),
        "finalizers": finalizers,
    }});
    api.patch(&object.name_any(), &merging(), &Patch::Merge(&patch))
        .await
        .map(|_| ())
}

fn others<K: Resource>(object: &K, finalizer: &str) -> Vec<String> {
    object
        .meta()
        .finalizers
        .iter()
        .flatten()
        .filter(|one| *one != finalizer)
        .cloned()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{Fixture, api_server, settings};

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
            let (members, settings) = (Members::default(), settings());
            let clients = Clients {
                client: &client,
                members: &members,
                settings: &settings,
            };
            let done = execute(clients, &current, &delete).await;
            assert_eq!(done.expect("no error"), result);
            let requests = requests.take();
            assert_eq!(requests.len(), 1);
            assert_eq!(requests[0].line(), "DELETE pods/a-0");
            let read = json!({"uid": "pod", "resourceVersion": "3"});
            assert_eq!(requests[0].body["preconditions"], read);
        }
    }
}
