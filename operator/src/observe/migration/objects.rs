//! Reads the objects that only a migration needs.

use std::collections::BTreeMap;

use crd::{MigrationStage, QuorateBackup, QuorateCluster};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt as _;
use kube::api::ListParams;
use manifests::migration::{former_address, former_selector_text};

use super::rival::rival;
use super::surroundings::read_surroundings;
use super::trials::try_later_steps;
use crate::cluster::migration::{Endpoint, Found, MigrationObjects, Scale};
use crate::cluster::objects::ClusterObjects;
use crate::context::Scope;
use crate::flags::ACT;
use crate::kubernetes::requests::answer;

/// Pods of one Service that are read and asked for their IDs. No cluster has more members.
const SELECTED_PODS_MAX: u32 = 32;

/// An object that cannot be read is an error in the result, and delays only the steps that need it.
pub(crate) async fn read_migration(
    scope: &Scope<'_>,
    objects: &ClusterObjects,
) -> MigrationObjects {
    let cluster = &objects.cluster;
    let Some(migration) = &cluster.spec.migration else {
        return MigrationObjects::default();
    };
    let services = migration.services.iter().map(|name| async move {
        (name.clone(), read("Service", name, scope.api::<Service>().get(name)).await)
    });
    let stateful_set = async {
        let name = cluster.migration_source()?.stateful_set_name.as_ref()?;
        let scale = read("StatefulSet", name, scope.api::<StatefulSet>().get_scale(name)).await;
        Some(scale.map(|scale| {
            let scale = scale?;
            let replicas = scale.spec.and_then(|spec| spec.replicas).unwrap_or(0);
            let selector = scale.status.and_then(|status| status.selector).unwrap_or_default();
            let labels = selector.split(',').filter_map(|term| term.split_once('='));
            Some(Scale {
                replicas: u32::try_from(replicas).unwrap_or(0),
                labels: labels.map(|(a, b)| (a.to_owned(), b.to_owned())).collect(),
            })
        }))
    };
    let backup = async {
        let is_awaited = cluster.migration_stage() == Some(MigrationStage::Reversible);
        let name = backup_name(cluster).filter(|_| is_awaited)?;
        Some(read("QuorateBackup", &name, scope.api::<QuorateBackup>().get(&name)).await)
    };
    let (services, stateful_set, backup) =
        futures::join!(futures::future::join_all(services), stateful_set, backup);
    let mut endpoints = BTreeMap::new();
    for (name, service) in services.iter().filter(|_| objects.awaits_source() || cluster.is_mixed())
    {
        if let Ok(Some(service)) = service {
            endpoints.insert(name.clone(), read_endpoints(scope, service).await);
        }
    }
    let mut found = MigrationObjects {
        services,
        endpoints,
        refusals: Vec::new(),
        stateful_set,
        backup,
        rival: None,
        allowed_hosts: scope.context.settings.migration_hosts.clone(),
        cluster_domain: scope.context.settings.cluster_domain.clone(),
        surroundings: read_surroundings(scope, objects).await,
    };
    if !objects.has_lost_migration() {
        found.refusals = try_later_steps(scope, cluster, &found).await;
    }
    let clusters = scope.context.caches.clusters.state();
    found.rival = rival(objects, &found, clusters.iter().map(AsRef::as_ref));
    found
}

/// The name of the backup of a migration that has begun, if its spec has a store.
pub(crate) fn backup_name(cluster: &QuorateCluster) -> Option<String> {
    cluster.spec.migration.as_ref()?.backup.as_ref()?;
    let generation = cluster.migration_record()?.generation;
    Some(manifests::migration::backup_name(cluster, generation))
}

pub(super) async fn read<T>(
    kind: &str,
    name: &str,
    request: impl Future<Output = kube::Result<T>>,
) -> Found<Option<T>> {
    let why = match tokio::time::timeout(ACT, request).await {
        Ok(Ok(object)) => return Ok(Some(object)),
        Ok(Err(kube::Error::Api(status))) if status.code == 404 => return Ok(None),
        Ok(Err(error)) => answer(&error),
        Err(_) => format!("no response within {ACT:?}"),
    };
    Err(format!("the operator cannot read the {kind} {name}: {why}"))
}

/// The Pods that a Service selects on the side of etcd.
async fn read_endpoints(scope: &Scope<'_>, service: &Service) -> Found<Vec<Endpoint>> {
    let selector = former_selector_text(service);
    if selector.is_empty() {
        return Ok(Vec::new());
    }
    let selected = ListParams::default().labels(&selector).limit(SELECTED_PODS_MAX);
    let name = service.name_any();
    let list = read("Pods of the Service", &name, scope.api::<Pod>().list(&selected)).await?;
    Ok(list.into_iter().flatten().filter_map(|pod| endpoint(service, &pod)).collect())
}

fn endpoint(service: &Service, pod: &Pod) -> Option<Endpoint> {
    // A Pod that has ended keeps its IP address in the status, but any other Pod may have it.
    let status = pod.status.as_ref().filter(|status| status.phase.as_deref() == Some("Running"))?;
    let publishes_all =
        service.spec.iter().any(|spec| spec.publish_not_ready_addresses == Some(true));
    let mut conditions = status.conditions.iter().flatten();
    let is_ready = pod.metadata.deletion_timestamp.is_none()
        && conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True");
    let address = former_address(service, pod)?;
    Some(Endpoint { pod: pod.name_any(), address, is_ready: is_ready || publishes_all })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_a_running_pod_is_an_endpoint() {
        let service = from_value(json!({"spec": {"ports": [{"port": 2379}]}})).unwrap();
        for phase in ["Pending", "Running", "Succeeded", "Failed"] {
            let pod =
                from_value(json!({"status": {"phase": phase, "podIP": "127.0.0.1"}})).unwrap();
            assert_eq!(endpoint(&service, &pod).is_some(), phase == "Running", "{phase}");
        }
    }
}
