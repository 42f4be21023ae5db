//! Reads the objects that only a migration needs.

use crd::{MigrationStage, QuorateBackup, QuorateCluster};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt as _;

use crate::cluster::migration::{Found, MigrationObjects, Scale};
use crate::cluster::objects::ClusterObjects;
use crate::context::Scope;
use crate::flags::ACT;
use crate::kubernetes::requests::answer;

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
        let service = read("Service", name, scope.api::<Service>().get(name)).await;
        let missing = format!("there is no Service {name}; correct spec.migration.services");
        (name.clone(), service.and_then(|found| found.ok_or(missing)))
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
    MigrationObjects {
        services,
        stateful_set,
        backup,
        has_rival: has_rival(scope, objects),
        allowed_hosts: scope.context.settings.migration_hosts.clone(),
    }
}

/// The name of the backup of a migration that has begun, if its spec has a store.
pub(crate) fn backup_name(cluster: &QuorateCluster) -> Option<String> {
    cluster.spec.migration.as_ref()?.backup.as_ref()?;
    let generation = cluster.migration_record()?.generation;
    Some(manifests::migration::backup_name(cluster, generation))
}

async fn read<T>(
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

/// Whether another `QuorateCluster`, of any namespace, has members in the source or is about to add
/// some. Of two that have none yet, the older one goes ahead.
fn has_rival(scope: &Scope<'_>, objects: &ClusterObjects) -> bool {
    let own = &objects.cluster;
    let Some(id) = objects.etcd_cluster_id().filter(|_| objects.members.is_empty()) else {
        return false;
    };
    let age = |cluster: &QuorateCluster| (cluster.creation_timestamp(), cluster.uid());
    scope.context.caches.clusters.state().iter().any(|other| {
        let Some(status) = other.status.as_ref().filter(|_| other.uid() != own.uid()) else {
            return false;
        };
        let joins = other.is_mixed() && (!own.is_mixed() || age(other) < age(own));
        let has_id = status.cluster_id.iter().any(|recorded| recorded.number() == Ok(id));
        has_id && (joins || !status.members.is_empty())
    })
}
