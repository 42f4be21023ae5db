//! Tries what later steps of a migration need from the API server, without changing anything.

use crd::{MigrationGoal, MigrationStage, QuorateCluster, Store};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret, Service};
use kube::api::Patch;
use manifests::migration::{selects_members, take_service};
use serde_json::json;

use crate::cluster::migration::MigrationObjects;
use crate::context::Scope;
use crate::flags::ACT;
use crate::kubernetes::requests::{answer, merging};

/// The obstacles that the trials show. They run before the migration begins, and the trial of the
/// StatefulSet also between the approval and the irreversible step.
pub(super) async fn try_later_steps(
    scope: &Scope<'_>,
    cluster: &QuorateCluster,
    found: &MigrationObjects,
) -> Vec<String> {
    let Some(migration) = cluster.spec.migration.as_ref().filter(|spec| !spec.rollback) else {
        return Vec::new();
    };
    let stage = cluster.migration_stage();
    let is_before = matches!(stage, None | Some(MigrationStage::RolledBack));
    let is_approved =
        stage == Some(MigrationStage::Reversible) && migration.until == MigrationGoal::Replaced;
    let mut obstacles = Vec::new();
    if is_before || is_approved {
        obstacles.extend(try_scaling(scope, cluster, found).await);
    }
    if is_before {
        obstacles.extend(try_routing(scope, cluster, found).await);
    }
    if let Some(store) = migration.backup.as_ref().filter(|_| is_before) {
        obstacles.extend(missing_for_backup(scope, store).await);
    }
    obstacles
}

async fn try_scaling(
    scope: &Scope<'_>,
    cluster: &QuorateCluster,
    found: &MigrationObjects,
) -> Option<String> {
    let name = cluster.migration_source()?.stateful_set_name.as_ref()?;
    let Some(Ok(Some(_))) = &found.stateful_set else {
        return None;
    };
    // A policy may allow some replicas and refuse none, with which the migration ends.
    let patch = Patch::Merge(json!({"spec": {"replicas": 0}}));
    let api = scope.api::<StatefulSet>();
    let why = refusal(api.patch_scale(name, &merging().dry_run(), &patch)).await?;
    Some(format!(
        "the operator may not scale the StatefulSet {name} down: {why}; allow that, or remove \
         spec.migration.from.statefulSetName"
    ))
}

async fn try_routing(
    scope: &Scope<'_>,
    cluster: &QuorateCluster,
    found: &MigrationObjects,
) -> Option<String> {
    let api = scope.api::<Service>();
    for (name, service) in &found.services {
        let Ok(Some(service)) = service else { continue };
        let patch = match selects_members(service, cluster, &[]) {
            Ok(false) => Some(take_service(service, cluster)),
            Ok(true) => manifests::migration::restore_service(service),
            Err(_) => None,
        };
        let Some(patch) = patch.map(Patch::Merge) else { continue };
        if let Some(why) = refusal(api.patch(name, &merging().dry_run(), &patch)).await {
            return Some(format!(
                "the operator may not change the selector of the Service {name}: {why}; allow that, \
                 or remove it from spec.migration.services"
            ));
        }
    }
    None
}

async fn missing_for_backup(scope: &Scope<'_>, store: &Store) -> Option<String> {
    let missing = |kind: &str, name: &str| {
        Some(format!(
            "there is no {kind} {name} for the backup; create it, or correct spec.migration.backup"
        ))
    };
    if let Some(name) = store.volume.as_ref().map(|volume| &volume.claim_name)
        && is_missing(scope.api::<PersistentVolumeClaim>().get_opt(name)).await
    {
        return missing("PersistentVolumeClaim", name);
    }
    let secrets: Vec<_> = store.secret_names().collect();
    for name in secrets {
        if is_missing(scope.api::<Secret>().get_opt(name)).await {
            return missing("Secret", name);
        }
    }
    None
}

async fn is_missing<T>(request: impl Future<Output = kube::Result<Option<T>>>) -> bool {
    matches!(tokio::time::timeout(ACT, request).await, Ok(Ok(None)))
}

/// Why the API server has not accepted a request. An object that has changed meanwhile is no reason.
async fn refusal<T>(request: impl Future<Output = kube::Result<T>>) -> Option<String> {
    match tokio::time::timeout(ACT, request).await {
        Ok(Ok(_)) => None,
        Ok(Err(kube::Error::Api(status))) if matches!(status.code, 404 | 409) => None,
        Ok(Err(error)) => Some(answer(&error)),
        Err(_) => Some(format!("no response within {ACT:?}")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::cluster::migration::Scale;
    use crate::fixtures::{api_server, context, scope};

    async fn obstacles(until: &str, stage: Option<&str>) -> Vec<String> {
        let denied =
            json!({"kind": "Status", "status": "Failure", "code": 403, "message": "a policy"});
        let (client, _) =
            api_server(move |request| (request.method == "PATCH").then(|| denied.clone()));
        let migration = json!({
            "from": {"endpoints": ["http://etcd:2379"], "statefulSetName": "etcd"},
            "until": until,
            "backup": {"volume": {"claimName": "backups"}},
        });
        let record = stage.map_or(Value::Null, |stage| json!({"stage": stage}));
        let cluster = json!({
            "metadata": {"name": "a"},
            "spec": {"version": "0.1.0", "storage": {"size": "1Gi"}, "migration": migration},
            "status": {"migration": {"record": record}},
        });
        let service = json!({"spec": {"selector": {"app": "etcd"}, "ports": [{"port": 2379}]}});
        let found = MigrationObjects {
            services: vec![("etcd".to_owned(), Ok(serde_json::from_value(service).unwrap()))],
            stateful_set: Some(Ok(Some(Scale::default()))),
            ..MigrationObjects::default()
        };
        let cluster = serde_json::from_value(cluster).unwrap();
        try_later_steps(&scope(&context(client)), &cluster, &found).await
    }

    #[tokio::test]
    async fn the_dry_run_finds_what_the_api_server_would_refuse_later() {
        let found = obstacles("Checked", None).await;
        assert_eq!(found.len(), 3, "{found:?}");
        assert!(found[0].contains("scale the StatefulSet etcd down: a policy"), "{found:?}");
        assert!(found[1].contains("selector of the Service etcd"), "{found:?}");
        assert!(found[2].contains("no PersistentVolumeClaim backups"), "{found:?}");
        assert_eq!(obstacles("Joined", Some("Reversible")).await, [""; 0]);
        assert_eq!(obstacles("Replaced", Some("Reversible")).await, found[..1]);
    }
}
