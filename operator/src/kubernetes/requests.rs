//! Requests that several steps send in the same way, and the text of the API server's errors.

use std::fmt::Debug;

use kube::api::{Patch, PatchParams, PostParams};
use kube::core::Status;
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

/// Field manager in managed fields.
pub(crate) const MANAGER: &str = "quorate-operator";

/// The parameters of a merge patch.
pub(crate) fn merging() -> PatchParams {
    PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() }
}

/// The parameters of a creation or a replacement.
pub(crate) fn posting() -> PostParams {
    PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() }
}

/// The API of a kind, in one namespace or in all.
pub(crate) fn api<K>(client: &Client, namespace: Option<&str>) -> Api<K>
where
    K: Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
{
    match namespace {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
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
    api.patch(&object.name_any(), &merging(), &Patch::Merge(&patch)).await.map(|_| ())
}

fn others<K: Resource>(object: &K, finalizer: &str) -> Vec<String> {
    object.meta().finalizers.iter().flatten().filter(|name| *name != finalizer).cloned().collect()
}

/// The API server's message, or why there is none.
pub(crate) fn answer(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => message(status),
        error => error.to_string(),
    }
}

/// The message of a status, or else its code and reason.
pub(crate) fn message(status: &Status) -> String {
    match &*status.message {
        "" => format!("status {} {}", status.code, status.reason),
        message => message.to_owned(),
    }
}
