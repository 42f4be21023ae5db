//! Decides which clients the NetworkPolicy of a cluster admits.
//!
//! Kubernetes allows a connection if any policy of the Pod allows it. So the operator's policy,
//! which has to close the peer port, would override every other policy by each client that it
//! admits. Without `spec.networkPolicy.clients`, the first line that applies decides:
//!
//! ```text
//! the cluster ran before this decision existed ─▶ all, because nobody knows its clients
//! another policy selects the members           ─▶ none; that policy admits them
//! the Service is external                      ─▶ all
//! the cluster replaces an unrestricted etcd    ─▶ all
//! otherwise                                    ─▶ the Pods of the namespace
//! ```
//!
//! The reason of the condition `ClientsRestricted` stores the first and the fourth case. It is in
//! the first status that the operator writes, so a cluster that has members without it is older.
//! If the status was lost, the cluster's own policy shows that it was open.

use std::collections::BTreeMap;
use std::sync::Arc;

use crd::{ConditionType, QuorateCluster, Reason};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt as _;
use kube::core::{Selector, SelectorExt as _};
use manifests::{DefaultClients, VOTER_LABEL};

use super::objects::ClusterObjects;

type Labels = BTreeMap<String, String>;

/// The clients of a cluster, by their cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Clients {
    /// `spec.networkPolicy.enabled` is false.
    Disabled,
    Listed,
    KeptOpen,
    /// with the name of one of these policies
    OtherPolicies(String),
    ExternalService,
    OpenAsSource,
    OwnNamespace,
}

impl Clients {
    /// The decision, if it does not depend on the other policies of the namespace.
    pub(crate) fn of_cluster(cluster: &QuorateCluster) -> Option<Self> {
        let spec = &cluster.spec.network_policy;
        if !spec.enabled {
            return Some(Self::Disabled);
        }
        if spec.clients.is_some() {
            return Some(Self::Listed);
        }
        Self::stored(cluster).filter(|stored| *stored == Self::KeptOpen)
    }

    /// The decision for all other clusters.
    pub(crate) fn next_to(objects: &ClusterObjects, others: &[Arc<NetworkPolicy>]) -> Self {
        let cluster = &objects.cluster;
        if let Some(name) = policy_of_members(objects, others) {
            return Self::OtherPolicies(name);
        }
        if cluster.spec.service.kind.as_ref().is_some_and(|kind| kind != "ClusterIP") {
            return Self::ExternalService;
        }
        // Of a source outside of the namespace, the operator cannot see who may reach it.
        let has_open_source = cluster.migration_source().is_some() && {
            let labels = objects.source_labels();
            !labels.is_empty() && selecting(others, &labels).is_none()
        };
        if has_open_source || Self::stored(cluster) == Some(Self::OpenAsSource) {
            return Self::OpenAsSource;
        }
        Self::OwnNamespace
    }

    /// An earlier decision whose cause cannot be observed again.
    pub(crate) fn stored(cluster: &QuorateCluster) -> Option<Self> {
        let status = cluster.status.as_ref()?;
        let kind = ConditionType::ClientsRestricted.as_str();
        match status.conditions.iter().find(|condition| condition.type_ == kind) {
            Some(condition) => [Self::KeptOpen, Self::OpenAsSource]
                .into_iter()
                .find(|clients| clients.reason().as_str() == condition.reason),
            None => {
                (status.cluster_id.is_some() || status.next_member > 0).then_some(Self::KeptOpen)
            }
        }
    }

    pub(crate) fn reason(&self) -> Reason {
        match self {
            Self::Disabled => Reason::Disabled,
            Self::Listed => Reason::ClientsListed,
            Self::KeptOpen => Reason::KeptOpen,
            Self::OtherPolicies(_) => Reason::OtherPolicies,
            Self::ExternalService => Reason::ExternalService,
            Self::OpenAsSource => Reason::OpenAsSource,
            Self::OwnNamespace => Reason::OwnNamespace,
        }
    }

    /// What the manifest admits if the spec lists no clients.
    pub(crate) fn by_default(&self) -> DefaultClients {
        match self {
            Self::KeptOpen | Self::ExternalService | Self::OpenAsSource => DefaultClients::All,
            Self::OwnNamespace => DefaultClients::Namespace,
            Self::Disabled | Self::Listed | Self::OtherPolicies(_) => DefaultClients::Nobody,
        }
    }
}

/// Whether the status shows that a policy was applied for this cluster.
pub(crate) fn is_decided(cluster: &QuorateCluster) -> bool {
    let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|condition| {
        condition.type_ == ConditionType::ClientsRestricted.as_str()
            && condition.reason != Reason::PolicyNotApplied.as_str()
    })
}

/// Whether the policy has a rule for the client port that names no peers.
pub(crate) fn admits_all(policy: &NetworkPolicy) -> bool {
    let client_port = Some(IntOrString::Int(manifests::CLIENT_PORT));
    let mut rules = policy.spec.iter().flat_map(|spec| spec.ingress.iter().flatten());
    rules.any(|rule| {
        rule.from.as_ref().is_none_or(Vec::is_empty)
            && rule.ports.iter().flatten().any(|port| port.port == client_port)
    })
}

/// Whether no member has run yet. Such a cluster has no clients that waiting could harm.
pub(crate) fn awaits_first_pod(objects: &ClusterObjects) -> bool {
    let status = objects.cluster.status.as_ref();
    let has_run = status.is_some_and(|status| status.cluster_id.is_some());
    let mut members = objects.members.iter();
    !members.any(|member| has_run || objects.pod(&member.name_any()).is_some())
}

/// A policy that restricts the clients of the etcd that the cluster is about to join. Every default
/// would either cut off some of them, or admit more.
pub(crate) fn policy_of_source(
    objects: &ClusterObjects,
    others: &[Arc<NetworkPolicy>],
) -> Option<String> {
    objects.cluster.migration_source().filter(|_| awaits_first_pod(objects))?;
    let labels = objects.source_labels();
    selecting(others, &labels).filter(|_| !labels.is_empty())
}

/// A policy that selects every voter. One for a single member does not count: it protects no data,
/// and must not cut off the clients of the others.
fn policy_of_members(objects: &ClusterObjects, others: &[Arc<NetworkPolicy>]) -> Option<String> {
    let cluster = &objects.cluster;
    let mut planned = cluster.spec.pod_template.labels.clone();
    planned.extend(manifests::member_labels(&cluster.name_any(), ""));
    planned.extend(manifests::voters(&cluster.name_any()));
    selecting(others, &planned).or_else(|| {
        // A webhook may have added labels.
        let labels = objects.pods.iter().flatten().map(|pod| pod.labels());
        let voters = labels.filter(|labels| labels.get(VOTER_LABEL).is_some_and(|is| is == "true"));
        let names: Option<Vec<String>> = voters.map(|labels| selecting(others, labels)).collect();
        names?.into_iter().min()
    })
}

/// The first policy that restricts incoming connections of a Pod with these labels. A selector that
/// cannot be read counts as one that does.
fn selecting(policies: &[Arc<NetworkPolicy>], labels: &Labels) -> Option<String> {
    let selects = |policy: &&Arc<NetworkPolicy>| {
        policy.spec.as_ref().is_some_and(|spec| {
            let types = spec.policy_types.as_ref();
            let selector = Selector::try_from(spec.pod_selector.clone().unwrap_or_default());
            types.is_none_or(|types| types.iter().any(|kind| kind == "Ingress"))
                && selector.ok().is_none_or(|selector| selector.matches(labels))
        })
    };
    policies.iter().filter(selects).map(|policy| policy.name_any()).min()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::migration::Scale;
    use crate::fixtures::Fixture;

    fn policy(selector: &Value, kind: &str) -> Vec<Arc<NetworkPolicy>> {
        let spec = json!({"podSelector": selector, "policyTypes": [kind]});
        let policy = json!({"metadata": {"name": "theirs"}, "spec": spec});
        vec![Arc::new(serde_json::from_value(policy).expect("a policy"))]
    }

    #[test]
    fn only_an_ingress_policy_for_all_voters_takes_over() {
        let mut objects = Fixture::settled_with(3).objects;
        for pod in objects.pods.iter_mut().flatten() {
            Arc::make_mut(pod).labels_mut().insert("injected".to_owned(), "yes".to_owned());
        }
        let label = |key: &str, value: &str| json!({"matchLabels": {key: value}});
        let not_web =
            json!({"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["web"]}]});
        for (selector, kind, takes_over) in [
            (json!({}), "Ingress", true),
            (json!({}), "Egress", false),
            (not_web, "Ingress", true),
            (label("quorate.dev/cluster", "a"), "Ingress", true),
            (label("quorate.dev/cluster", "b"), "Ingress", false),
            (label("injected", "yes"), "Ingress", true),
            (label("quorate.dev/member", "a-1"), "Ingress", false),
        ] {
            let expected = if takes_over {
                Clients::OtherPolicies("theirs".to_owned())
            } else {
                Clients::OwnNamespace
            };
            assert_eq!(
                Clients::next_to(&objects, &policy(&selector, kind)),
                expected,
                "{selector}"
            );
        }
    }

    #[test]
    fn a_migration_keeps_the_clients_of_its_source_or_waits_for_a_list() {
        let mut objects = Fixture::new().objects;
        objects.members.clear();
        let from = json!({"from": {"endpoints": ["http://etcd:2379"]}});
        let cluster = Arc::make_mut(&mut objects.cluster);
        cluster.spec.migration = serde_json::from_value(from).expect("a migration");
        assert_eq!(Clients::next_to(&objects, &[]), Clients::OwnNamespace);

        let labels = Labels::from([("app".to_owned(), "etcd".to_owned())]);
        let of_source = policy(&json!({"matchLabels": labels}), "Ingress");
        objects.migration.stateful_set = Some(Ok(Some(Scale { replicas: 3, labels })));
        assert_eq!(Clients::next_to(&objects, &[]), Clients::OpenAsSource);
        assert_eq!(policy_of_source(&objects, &[]), None);
        assert_eq!(policy_of_source(&objects, &of_source).as_deref(), Some("theirs"));

        let cluster = Arc::make_mut(&mut objects.cluster);
        cluster.spec.migration = None;
        let condition = json!({"type": "ClientsRestricted", "status": "False", "message": "",
            "reason": "OpenAsSource", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        cluster.status = serde_json::from_value(json!({"conditions": [condition]})).unwrap();
        assert_eq!(Clients::next_to(&objects, &[]), Clients::OpenAsSource);
        let deny = policy(&json!({}), "Ingress");
        assert_eq!(Clients::next_to(&objects, &deny).by_default(), DefaultClients::Nobody);
    }
}
