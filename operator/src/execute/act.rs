//! One action in progress: what it is based on, its conditional requests, and their results.

use std::fmt::Debug;
use std::sync::Arc;

use crd::QuorateMember;
use k8s_openapi::NamespaceResourceScope;
use kube::api::{DeleteParams, Patch, Preconditions};
use kube::{Api, Client, Resource, ResourceExt as _};
use manifests::Settings;
use planner::{Action, MemberId, Observed};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{Error, advice, explained, is_conflict, is_rejection};
use crate::cluster::objects::{ClusterObjects, template_of};
use crate::cluster::responses::{MemberResponses, member_id};
use crate::kubernetes::ownership::name_conflict;
use crate::kubernetes::requests::{answer, merging, message, posting};
use crate::member_client::{self, Members};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Done {
    /// the change was made, now or before
    Yes,
    /// the objects have changed since they were read; the API server's error
    Stale(String),
    /// the members that were compared have different data; the proof
    Differs(String),
}

/// The clients and settings that actions need.
#[derive(Clone, Copy)]
pub(crate) struct Clients<'a> {
    pub client: &'a Client,
    pub members: &'a Members,
    /// for the Pods' manifests
    pub settings: &'a Settings,
}

/// An action, and the observations that its plan is based on.
pub(super) struct Act<'a> {
    pub clients: Clients<'a>,
    pub objects: &'a ClusterObjects,
    pub responses: &'a MemberResponses,
    pub observed: &'a Observed,
    pub action: &'a Action,
    pub namespace: String,
}

impl Act<'_> {
    pub(super) fn api<K>(&self) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.clients.client.clone(), &self.namespace)
    }

    pub(super) fn missing(&self, missing: &'static str) -> Error {
        Error::Missing { act: self.action.to_string(), missing }
    }

    pub(super) fn member(&self, name: &str) -> Result<&QuorateMember, Error> {
        self.objects
            .member(name)
            .map(AsRef::as_ref)
            .ok_or_else(|| self.missing("the member has no object"))
    }

    /// [`Done::Stale`] for a conflict, otherwise an error.
    pub(super) fn api_result(&self, error: kube::Error) -> Result<Done, Error> {
        let makes_pod = matches!(self.action, Action::EnsurePod { .. });
        match &error {
            kube::Error::Api(status) if is_conflict(status) => Ok(Done::Stale(answer(&error))),
            kube::Error::Api(status) if makes_pod && is_rejection(status) => {
                Err(self.rejected(status))
            }
            _ => Err(Error::Api { act: self.action.to_string(), source: Box::new(error) }),
        }
    }

    pub(super) fn rejected(&self, status: &kube::core::Status) -> Error {
        let revision = match self.action {
            Action::EnsurePod { revision, .. } | Action::EnsureMemberObject { revision, .. } => {
                revision
            }
            _ => "",
        };
        let template = template_of(self.objects, revision);
        let is_bare = template.is_some_and(|template| template.pod_template.resources.is_none());
        Error::Rejected {
            act: self.action.to_string(),
            why: format!("{}; {}", message(status), advice(status, is_bare)),
        }
    }

    /// A membership call is conditional on the member list. If the list has changed, the next plan
    /// makes another call.
    pub(super) fn member_result(
        &self,
        answer: Result<(), member_client::Error>,
    ) -> Result<Done, Error> {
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

    pub(super) async fn create<K>(&self, object: &K) -> Result<Done, Error>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + Debug
            + DeserializeOwned
            + Serialize,
    {
        let params = posting();
        let error = match self.api::<K>().create(&params, object).await {
            Ok(_) => return Ok(Done::Yes),
            Err(error) => error,
        };
        let there = matches!(&error, kube::Error::Api(status) if status.code == 409);
        if there && let Some(name_conflict) = name_conflict(&self.api(), object).await {
            return Err(Error::NameConflict { act: self.action.to_string(), name_conflict });
        }
        self.api_result(error)
    }

    /// A merge patch that contains the object's UID.
    pub(super) async fn patch<K>(
        &self,
        name: &str,
        patch: &serde_json::Value,
    ) -> Result<Done, Error>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + Debug
            + DeserializeOwned,
    {
        match self.api::<K>().patch(name, &merging(), &Patch::Merge(patch)).await {
            Ok(_) => Ok(Done::Yes),
            Err(error) => self.api_result(error),
        }
    }

    /// Deletes an object if it has not changed since it was read.
    pub(super) async fn delete<K>(&self, object: Option<&Arc<K>>, uid: &str) -> Result<Done, Error>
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

    /// The leader takes membership calls. If an unknown member leads, no call is planned.
    pub(super) fn leader_url(&self) -> Result<String, Error> {
        self.responses
            .leader_url
            .clone()
            .ok_or_else(|| self.missing("the leader has not responded"))
    }

    pub(super) fn url_of(&self, id: MemberId) -> Result<String, Error> {
        let mut responses = self.responses.by_member.iter();
        responses
            .find(|(_, response)| member_id(response) == id.0)
            .and_then(|(name, _)| self.responses.urls.get(name).cloned())
            .ok_or_else(|| self.missing("the member has not responded"))
    }
}
