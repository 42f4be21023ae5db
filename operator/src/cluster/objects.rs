//! The API objects of one cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use crd::{MemberTemplate, QuorateCluster, QuorateMember, Transport};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::{Resource, ResourceExt as _};

use super::migration::MigrationObjects;
use crate::kubernetes::nodes::Leaving;
use crate::kubernetes::ownership::controller;
use crate::kubernetes::unreadable::{self, Unreadable};

/// One kind of object; `None`: it could not be read.
pub(crate) type Part<T> = Option<T>;

/// Whether there are nodes on which a bound volume can be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Nodes {
    /// at least one that stays
    Some,
    /// the volume belongs to a node that stays
    Local,
    /// the volume belongs to a node that is cordoned or being removed
    Leaving(Leaving),
    /// there is none, and the volume belonged to one
    None,
    /// there is none at the moment; the volume belongs to this place, such as `zone b`
    NoneNow(String),
    /// the API server rejected the read or did not respond
    Unread,
}

#[derive(Debug, Clone)]
pub(crate) struct ClusterObjects {
    pub cluster: Arc<QuorateCluster>,
    pub members: Vec<Arc<QuorateMember>>,
    /// Pods with the cluster's label
    pub pods: Part<Vec<Arc<Pod>>>,
    /// volume claims with the cluster's label; before a bootstrap also others with their names
    pub claims: Part<Vec<Arc<PersistentVolumeClaim>>>,
    /// its PodDisruptionBudget
    pub budget: Part<Option<Arc<PodDisruptionBudget>>>,
    /// whether a node is left for a volume, by UID of the claim; only for claims of Pods that no
    /// node takes, or whose node is leaving
    pub nodes: BTreeMap<String, Nodes>,
    /// the zones of the members' nodes, by name of the node
    pub zones: BTreeMap<String, String>,
    /// why Pods that are scheduled do not start, by UID of the Pod; only for Pods that take long
    pub warnings: BTreeMap<String, String>,
    /// the certificates for `spec.tls` are missing or invalid, so members without TLS continue so
    pub lacks_certificates: bool,
    pub migration: MigrationObjects,
}

impl ClusterObjects {
    /// Fails if one of the cached objects is a placeholder.
    pub(crate) fn check_readable(&self) -> Result<(), Unreadable> {
        fn all<'a, K: Resource<DynamicType = ()> + 'a>(
            objects: impl IntoIterator<Item = &'a Arc<K>>,
        ) -> Result<(), Unreadable> {
            objects.into_iter().try_for_each(|object| unreadable::check(object.as_ref()))
        }
        all([&self.cluster])?;
        all(&self.members)?;
        all(self.pods.iter().flatten())?;
        all(self.claims.iter().flatten())?;
        all(self.budget.iter().flatten())
    }

    /// Whether a Pod or a volume claim that existed is missing: it was deleted, or has lost its
    /// label. Only a read from the API server shows which.
    pub(crate) fn misses_pod_or_claim(&self) -> bool {
        let mut members = self.members.iter();
        members.any(|member| {
            let name = member.name_any();
            let status = member.status.as_ref();
            let had_pod = status.is_some_and(|status| status.pod_uid.is_some());
            let had_claim = status.is_some_and(|status| status.volume_uid.is_some());
            had_pod && self.pods.is_some() && self.pod(&name).is_none()
                || had_claim && self.claims.is_some() && self.claim(&name).is_none()
        })
    }

    /// Whether the cluster is being deleted with `--cascade=orphan`. The garbage collector removes
    /// that finalizer by itself, but only after it has removed the cluster from the owners of the
    /// members. So one of the two shows, if the members were read after the cluster.
    pub(crate) fn is_orphaning(&self) -> bool {
        let mut members = self.members.iter();
        self.cluster.metadata.deletion_timestamp.is_some()
            && (self.cluster.finalizers().iter().any(|finalizer| finalizer == "orphan")
                || members.any(|member| controller(member.as_ref()).is_none()))
    }

    /// Whether the member's claim is neither the one that it last ran on, nor bound to the same
    /// volume.
    pub(crate) fn has_recreated_claim(&self, member: &QuorateMember) -> bool {
        let (Some(status), Some(claim)) = (&member.status, self.claim(&member.name_any())) else {
            return false;
        };
        let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_ref());
        let is_same_volume = volume.is_some() && volume == status.volume_name.as_ref();
        status.volume_uid.is_some() && status.volume_uid != claim.metadata.uid && !is_same_volume
    }

    pub(crate) fn member(&self, name: &str) -> Option<&Arc<QuorateMember>> {
        self.members.iter().find(|member| member.name_any() == name)
    }

    pub(crate) fn pod(&self, name: &str) -> Option<&Arc<Pod>> {
        self.pods.iter().flatten().find(|pod| pod.name_any() == name)
    }

    /// The node on which a member runs or has run last.
    pub(crate) fn node_of<'a>(&'a self, member: &'a QuorateMember) -> Option<&'a String> {
        let pod = self.pod(member.metadata.name.as_ref()?);
        let node = pod.and_then(|pod| pod.spec.as_ref()?.node_name.as_ref());
        node.or_else(|| member.status.as_ref()?.node.as_ref())
    }

    /// What was read of the nodes for a member's volume.
    pub(crate) fn nodes_of(&self, member: &QuorateMember) -> Option<&Nodes> {
        self.nodes.get(self.claim(member.metadata.name.as_ref()?)?.metadata.uid.as_ref()?)
    }

    /// Whether a member's volume belongs to a node; `None` if that was never read.
    pub(crate) fn has_local_volume(&self, member: &QuorateMember) -> Option<bool> {
        match self.nodes_of(member) {
            Some(Nodes::Local | Nodes::Leaving(_) | Nodes::None) => Some(true),
            Some(Nodes::Some | Nodes::NoneNow(_)) => Some(false),
            Some(Nodes::Unread) | None => member.status.as_ref()?.local_volume,
        }
    }

    /// Whether the Pod belongs to a deleted member of the same name. The garbage collector deletes
    /// it.
    pub(crate) fn has_former_pod(&self, member: &QuorateMember) -> bool {
        let pod = self.pod(&member.name_any());
        let owner = pod.and_then(|pod| controller(pod.as_ref()));
        owner.is_some_and(|owner| Some(&owner.uid) != member.metadata.uid.as_ref())
    }

    /// The volume claim of a member.
    pub(crate) fn claim(&self, member: &str) -> Option<&Arc<PersistentVolumeClaim>> {
        let name = manifests::volume_claim_name(member);
        self.claims.iter().flatten().find(|claim| claim.name_any() == name)
    }
}

/// The template of a revision: from the spec, the recorded target, or another member.
pub(crate) fn template_of(objects: &ClusterObjects, revision: &str) -> Option<MemberTemplate> {
    let transports = Transport::ALL;
    let target = objects.cluster.status.as_ref().and_then(|status| status.target.as_ref());
    transports
        .into_iter()
        .map(|transport| manifests::template(&objects.cluster, transport))
        .chain(target.map(|target| target.template.clone()))
        .chain(objects.members.iter().map(|member| member.spec.template.clone()))
        .find(|template| manifests::revision(template) == revision)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_belongs_to_the_member_that_owns_it_whatever_its_name() {
        let spec = json!({"replicas": 1, "version": "0.1.0", "storage": {"size": "1Gi"}});
        let spec = serde_json::from_value(spec).expect("a spec");
        let mut objects = ClusterObjects {
            cluster: Arc::new(QuorateCluster::new("a", spec)),
            members: Vec::new(),
            pods: None,
            claims: None,
            budget: None,
            nodes: BTreeMap::new(),
            zones: BTreeMap::new(),
            warnings: BTreeMap::new(),
            lacks_certificates: false,
            migration: Default::default(),
        };
        let spec = json!({"clusterName": "a", "number": 0, "template": {"version": "0.1.0"}});
        let mut member =
            QuorateMember::new("a-0", serde_json::from_value(spec).expect("a member's spec"));
        member.metadata.uid = Some("new".to_owned());
        for (owner, former) in [(Some("new"), false), (Some("old"), true), (None, false)] {
            let owners = owner.map(|uid| {
                json!([{"apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateMember",
                    "name": "a-0", "uid": uid, "controller": true}])
            });
            let pod = json!({"metadata": {"name": "a-0", "ownerReferences": owners}});
            let pod = serde_json::from_value(pod).expect("a Pod");
            objects.pods = Some(vec![Arc::new(pod)]);
            assert_eq!(objects.has_former_pod(&member), former, "{owner:?}");
        }
    }
}
