//! The condition `ClientsRestricted`, which reports whom the NetworkPolicy admits, and its Event.

use crd::{Condition, ConditionStatus, ConditionType, QuorateClusterStatus, Reason};
use kube::runtime::events::EventType;
use manifests::DefaultClients;

use super::events::ClusterEvent;
use crate::clock::time;
use crate::cluster::clients::Clients;
use crate::cluster::reconciliation::Reconciliation;
use crate::context::Scope;

const KIND: ConditionType = ConditionType::ClientsRestricted;

/// Sets the condition. Every status must have it, because its absence marks an older cluster.
pub(crate) fn report_clients(
    scope: &Scope<'_>,
    current: &Reconciliation,
    new: &mut QuorateClusterStatus,
) {
    let cluster = &current.objects.cluster;
    let applied = scope.with_cache(|cache| {
        let last = cache.network_policy.as_ref().filter(|last| last.failure.is_none());
        let last = last.filter(|last| last.cluster_uid == cluster.metadata.uid)?;
        last.wanted.as_ref().map(|(clients, _)| clients.clone())
    });
    // A failed update leaves the former policy in force, so what is stored still holds.
    let (status, reason, message) = match applied.or_else(|| Clients::stored(cluster)) {
        Some(clients) => {
            let is_open =
                clients == Clients::Disabled || clients.by_default() == DefaultClients::All;
            ((!is_open).into(), clients.reason(), message(&clients))
        }
        None => (
            ConditionStatus::Unknown,
            Reason::PolicyNotApplied,
            "the NetworkPolicy has not been applied; see status.waiting".to_owned(),
        ),
    };
    let now = time(current.observed.now_ms);
    let condition =
        crd::condition(KIND, status, reason, message, cluster.metadata.generation, &now);
    crd::set_condition(&mut new.conditions, condition);
}

/// The Event for a default that changes, or that the owner may not expect.
pub(super) fn clients_event(
    old: &QuorateClusterStatus,
    new: &QuorateClusterStatus,
) -> Option<ClusterEvent> {
    let new = condition(new)?;
    let old = condition(old).map(|old| old.reason.as_str());
    let is = |reason: Reason| new.reason == reason.as_str();
    let is_usual = old.is_none() && is(Reason::OwnNamespace);
    let is_no_default =
        [Reason::Disabled, Reason::ClientsListed, Reason::PolicyNotApplied].into_iter().any(is);
    (old != Some(new.reason.as_str()) && !is_usual && !is_no_default).then(|| ClusterEvent {
        kind: if is(Reason::KeptOpen) { EventType::Warning } else { EventType::Normal },
        reason: new.reason.clone(),
        note: new.message.clone(),
        action: "Reconcile".to_owned(),
    })
}

fn condition(status: &QuorateClusterStatus) -> Option<&Condition> {
    status.conditions.iter().find(|condition| condition.type_ == KIND.as_str())
}

fn message(clients: &Clients) -> String {
    let admitted = match clients {
        Clients::Disabled => return "spec.networkPolicy.enabled is false".to_owned(),
        Clients::Listed => return "spec.networkPolicy.clients lists the clients".to_owned(),
        Clients::KeptOpen => {
            "every client of every namespace may connect, even if your own NetworkPolicies deny \
             it, because the cluster was open before the operator was upgraded or took it over"
        }
        Clients::OtherPolicies(name) => &format!(
            "the NetworkPolicy {name} selects the members, so clients and Prometheus may connect \
             only if one of your NetworkPolicies allows it"
        ),
        Clients::ExternalService => "every client may connect, because the Service is external",
        Clients::OpenAsSource => {
            "every client may connect, as to the etcd that this cluster replaces"
        }
        Clients::OwnNamespace => "only clients in this namespace may connect",
    };
    format!("{admitted}; to choose the clients, list them in spec.networkPolicy.clients")
}
