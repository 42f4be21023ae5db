//! Objects that the API server accepts and the Rust types cannot represent, such as one with a time
//! on the last day of the year 9999.
//!
//! One such object would fail the list or the watch of its whole kind. A placeholder takes its place
//! instead: it has the object's identity and the error, and a spec that requests nothing. The
//! controllers report a placeholder and never reconcile with one.

use std::borrow::Cow;
use std::fmt::Debug;

use futures::{Stream, TryStreamExt as _};
use k8s_openapi::NamespaceResourceScope;
use kube::api::{ListParams, ObjectMeta};
use kube::runtime::watcher::{self, Event};
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use super::requests::api;

/// The annotation of a placeholder with the error. No stored object has it, because a key must not
/// contain a space.
const ERROR_ANNOTATION: &str = "cannot read";

/// Characters of the parser's error, which quotes the value.
const ERROR_MAX: usize = 400;

/// An object, or its placeholder.
#[derive(Debug, Clone)]
pub(crate) struct Lenient<K>(pub K);

/// The error for a placeholder: the object, and why it cannot be read.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the operator cannot read {0}; correct this value, or delete that object")]
pub(crate) struct Unreadable(String);

/// Watches a kind in one namespace or in all.
pub(crate) fn watch<K>(
    client: &Client,
    namespace: Option<&str>,
    config: watcher::Config,
) -> impl Stream<Item = watcher::Result<Event<K>>> + Send + use<K>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    K: Clone + Debug + DeserializeOwned + Send + 'static,
{
    let events = watcher::watcher(api::<Lenient<K>>(client, namespace), config);
    events.map_ok(|event| match event {
        Event::Apply(object) => Event::Apply(object.0),
        Event::Delete(object) => Event::Delete(object.0),
        Event::Init => Event::Init,
        Event::InitApply(object) => Event::InitApply(object.0),
        Event::InitDone => Event::InitDone,
    })
}

/// Lists objects, with placeholders as in the caches.
///
/// # Errors
/// The API server's error.
pub(crate) async fn list<K>(api: Api<K>, params: &ListParams) -> kube::Result<Vec<K>>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    K: Clone + Debug + DeserializeOwned,
{
    let namespace = api.namespace().map(str::to_owned);
    let api = self::api::<Lenient<K>>(&api.into_client(), namespace.as_deref());
    let items = api.list(params).await?.items;
    Ok(items.into_iter().map(|object| object.0).collect())
}

/// Fails for a placeholder.
pub(crate) fn check<K: Resource<DynamicType = ()>>(object: &K) -> Result<(), Unreadable> {
    match object.annotations().get(ERROR_ANNOTATION) {
        Some(error) => {
            let kind = K::kind(&());
            let name = object.name_any();
            Err(Unreadable(format!("{kind} {name}: {error}")))
        }
        None => Ok(()),
    }
}

impl<'de, K: DeserializeOwned> Deserialize<'de> for Lenient<K> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(from)?;
        let object = K::deserialize(&value).or_else(|error| {
            let error: String = error.to_string().chars().take(ERROR_MAX).collect();
            let place = wrong_field::<K>(&value).map(|field| format!("in {field}: "));
            let error = format!("{}{error}", place.unwrap_or_default());
            serde_json::from_value(placeholder(&value, &error))
        });
        object.map(Self).map_err(D::Error::custom)
    }
}

/// The field, such as `status.quorum`, without which the object can be read.
fn wrong_field<K: DeserializeOwned>(object: &Value) -> Option<String> {
    /// More than any kind has, so that no object causes more work.
    const FIELDS_MAX: usize = 64;
    ["metadata", "spec", "status"].into_iter().find_map(|part| {
        let mut fields = object.get(part)?.as_object()?.keys().take(FIELDS_MAX);
        let field = fields.find(|field| {
            let mut rest = object.clone();
            let removed = rest[part].as_object_mut().map(|all| all.remove(*field));
            removed.is_some() && K::deserialize(&rest).is_ok()
        })?;
        Some(format!("{part}.{field}"))
    })
}

/// One form serves all kinds, because each ignores the fields of the others.
fn placeholder(object: &Value, error: &str) -> Value {
    let meta = &object["metadata"];
    // A grace period can move the deletion of a Pod beyond the last time.
    let deleted = serde_json::from_value::<crd::Time>(meta["deletionTimestamp"].clone());
    json!({
        "metadata": {
            "name": meta["name"],
            "namespace": meta["namespace"],
            "uid": meta["uid"],
            "resourceVersion": meta["resourceVersion"],
            "generation": meta["generation"],
            "deletionTimestamp": deleted.ok(),
            "labels": meta["labels"],
            "finalizers": meta["finalizers"],
            "ownerReferences": meta["ownerReferences"],
            "annotations": {ERROR_ANNOTATION: error},
        },
        "spec": {
            "clusterName": object["spec"]["clusterName"].as_str().unwrap_or_default(),
            "paused": true, "version": "", "storage": {"size": "0"},
            "number": 0, "template": {"version": ""},
            "suspend": true, "schedule": "", "store": {},
        },
        "status": {"phase": "Unknown"},
    })
}

impl<K: Resource> Resource for Lenient<K> {
    type DynamicType = K::DynamicType;
    type Scope = K::Scope;

    fn kind(of: &K::DynamicType) -> Cow<'_, str> {
        K::kind(of)
    }

    fn group(of: &K::DynamicType) -> Cow<'_, str> {
        K::group(of)
    }

    fn version(of: &K::DynamicType) -> Cow<'_, str> {
        K::version(of)
    }

    fn plural(of: &K::DynamicType) -> Cow<'_, str> {
        K::plural(of)
    }

    fn meta(&self) -> &ObjectMeta {
        self.0.meta()
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.0.meta_mut()
    }
}

#[cfg(test)]
mod tests {
    use crd::{QuorateBackup, QuorateBackupSchedule, QuorateCluster, QuorateMember};
    use k8s_openapi::api::coordination::v1::Lease;
    use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
    use k8s_openapi::api::policy::v1::PodDisruptionBudget;

    use super::*;
    use crate::fixtures::Fixture;

    const LAST_SECOND: &str = "9999-12-31T23:59:59Z";

    fn read<K: Resource<DynamicType = ()> + DeserializeOwned>(object: &Value) -> K {
        let read = serde_json::from_str::<Lenient<K>>(&object.to_string());
        read.expect("an object or its placeholder").0
    }

    #[test]
    fn every_watched_kind_has_a_placeholder() {
        fn has_one<K: Resource<DynamicType = ()> + DeserializeOwned>() {
            let metadata = json!({"name": "a", "deletionTimestamp": "33715-01-01T00:00:00Z"});
            let object: K = read(&json!({"metadata": metadata, "spec": 1}));
            assert_eq!(object.name_any(), "a");
            assert!(check(&object).is_err(), "{}", K::kind(&()));
        }
        has_one::<QuorateCluster>();
        has_one::<QuorateMember>();
        has_one::<QuorateBackup>();
        has_one::<QuorateBackupSchedule>();
        has_one::<Pod>();
        has_one::<PersistentVolumeClaim>();
        has_one::<PodDisruptionBudget>();
        has_one::<Service>();
        has_one::<Lease>();
    }

    #[test]
    fn the_error_names_the_object_and_the_field() {
        let cluster = Fixture::settled().objects.cluster;
        assert_eq!(read::<QuorateCluster>(&json!(*cluster)), *cluster);
        for (part, field, value) in [
            ("status", "quorum", json!({"since": LAST_SECOND})),
            ("spec", "replicas", json!(1_u64 << 40)),
        ] {
            let mut object = json!(*cluster);
            object[part][field] = value;
            let placeholder: QuorateCluster = read(&object);
            assert_eq!(placeholder.finalizers(), cluster.finalizers());
            let error = check(&placeholder).expect_err("unreadable").to_string();
            let expected = format!("cannot read QuorateCluster a: in {part}.{field}: ");
            assert!(error.contains(&expected), "{error}");
        }
    }
}
