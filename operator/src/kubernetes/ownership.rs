//! The owner of an existing object that has the name of one of a cluster's objects.

use std::fmt::Debug;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Api, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;

/// An object that has the name of one of this cluster's and another owner. It is neither changed nor
/// deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NameConflict {
    pub kind: String,
    pub name: String,
    /// the controlling owner, if there is one
    pub owner: Option<String>,
}

impl std::fmt::Display for NameConflict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { kind, name, owner } = self;
        write!(f, "there is a {kind} {name} that is not this cluster's")?;
        if let Some(owner) = owner {
            write!(f, " (it belongs to {owner})")?;
        }
        f.write_str("; it stays unchanged: delete it, or give the cluster another name")
    }
}

/// The owner of an existing object that has the name of one of this cluster's.
pub(crate) enum Ownership {
    /// the cluster
    Ours,
    /// a deleted cluster of the same name; the garbage collector will delete the object
    DeletedCluster,
    /// another owner, or none
    Others(NameConflict),
}

/// Decided by the controlling owner, whatever the labels are. Without an owner, as after an
/// orphaning deletion, the label decides.
pub(crate) fn ownership<K: Resource<DynamicType = ()>>(there: &K, ours: &K) -> Ownership {
    let cluster = |object: &K| {
        let labels = object.meta().labels.as_ref()?;
        labels.get(manifests::CLUSTER_LABEL).cloned()
    };
    let (is_ours, former) = match (controller(there), controller(ours)) {
        (Some(owner), Some(own)) => {
            (owner.uid == own.uid, owner.kind == own.kind && owner.name == own.name)
        }
        (Some(_), None) => (false, false),
        (None, _) => (cluster(there) == cluster(ours), false),
    };
    if is_ours {
        Ownership::Ours
    } else if former || there.meta().deletion_timestamp.is_some() {
        Ownership::DeletedCluster
    } else {
        Ownership::Others(NameConflict {
            kind: K::kind(&()).into_owned(),
            name: there.name_any(),
            owner: controller(there).map(|owner| format!("{} {}", owner.kind, owner.name)),
        })
    }
}

/// An object of another owner that has the name of the new one. `None`: it belongs to this cluster or
/// is about to be deleted, or it could not be read.
pub(crate) async fn name_conflict<K>(api: &Api<K>, ours: &K) -> Option<NameConflict>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    let there = api.get(&ours.name_any()).await.ok()?;
    match ownership(&there, ours) {
        Ownership::Others(name_conflict) => Some(name_conflict),
        Ownership::Ours | Ownership::DeletedCluster => None,
    }
}

/// Whether the object has no controlling owner, and is not being deleted.
pub(crate) fn is_ownerless<K: Resource>(object: &K) -> bool {
    controller(object).is_none() && object.meta().deletion_timestamp.is_none()
}

/// The controlling owner.
pub(crate) fn controller<K: Resource>(object: &K) -> Option<&OwnerReference> {
    let mut owners = object.meta().owner_references.iter().flatten();
    owners.find(|owner| owner.controller == Some(true))
}
