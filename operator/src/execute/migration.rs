//! The actions of a migration that are no membership changes.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt as _;
use kube::api::Patch;
use manifests::migration::{backup, check_pod, restore_service, take_service};
use planner::{MemberId, Role, Side};
use serde_json::json;

use super::act::{Act, Done};
use super::error::Error;
use super::pods::{name_of, pod_settings};
use crate::kubernetes::requests::merging;
use crate::member_client::compare::Reached;
use crate::observe::migration::objects::backup_name;

pub(super) async fn start_check(act: &Act<'_>) -> Result<Done, Error> {
    let pod = check_pod(&act.objects.cluster, &pod_settings(act).await?);
    act.create(&pod).await
}

pub(super) async fn delete_check(act: &Act<'_>) -> Result<Done, Error> {
    let pod = act.objects.check_pod();
    match pod.filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
        Some(pod) => {
            // Only the UID counts: the status of a check that fails changes with each restart.
            let mut pod = pod.as_ref().clone();
            pod.metadata.resource_version = None;
            let uid = pod.uid().unwrap_or_default();
            act.delete(Some(&Arc::new(pod)), &uid).await
        }
        None => Ok(Done::Yes),
    }
}

pub(super) async fn start_backup(act: &Act<'_>) -> Result<Done, Error> {
    let cluster = &act.objects.cluster;
    let store = cluster.spec.migration.as_ref().and_then(|migration| migration.backup.as_ref());
    let (Some(name), Some(store)) = (backup_name(cluster), store) else {
        return Err(act.missing("the migration has no store"));
    };
    act.create(&backup(cluster, &name, store)).await
}

pub(super) async fn compare_members(
    act: &Act<'_>,
    digest: &str,
    hashed: &[MemberId],
) -> Result<Done, Error> {
    let mut voters = Vec::new();
    let mut to_hash = Vec::new();
    let leader = act.observed.membership.as_ref().map(|membership| membership.leader);
    let migration = act.objects.cluster.spec.migration.as_ref();
    let allows_expiry = migration.is_some_and(|migration| migration.allow_lease_expiry);
    for member in act.observed.membership.iter().flat_map(|membership| &membership.members) {
        let reached = || -> Result<Reached, Error> {
            Ok(Reached {
                name: name_of(act, member),
                id: member.id,
                url: act.url_of(member.id)?,
                is_leader: leader == Some(member.id),
                guards_leases: member.number.is_none()
                    && member.role == Role::Voter
                    && !allows_expiry,
            })
        };
        if member.role == Role::Voter {
            voters.push(reached()?);
        }
        if hashed.contains(&member.id) {
            to_hash.push(reached()?);
        }
    }
    let client = act.clients.members;
    let failed = |why| Error::Member { act: act.action.to_string(), why };
    client.compare_lists(&voters, digest).await.map_err(failed)?;
    let difference = client.compare_data(&to_hash).await.map_err(failed)?;
    Ok(difference.map_or(Done::Yes, Done::Differs))
}

pub(super) async fn route_service(act: &Act<'_>, name: &str, to: Side) -> Result<Done, Error> {
    let mut services = act.objects.migration.services.iter();
    let service = services.find_map(|(of, service)| service.as_ref().ok().filter(|_| of == name));
    let patch = service.and_then(Option::as_ref).and_then(|service| match to {
        Side::Own => Some(take_service(service, &act.objects.cluster)),
        Side::Etcd => restore_service(service),
    });
    let patch = patch.ok_or_else(|| act.missing("the Service was not read"))?;
    act.patch::<Service>(name, &patch).await
}

pub(super) async fn scale_down(
    act: &Act<'_>,
    name: &str,
    from: u32,
    to: u32,
) -> Result<Done, Error> {
    let api = act.api::<StatefulSet>();
    let scaled = async {
        let scale = api.get_scale(name).await?;
        let replicas = scale.spec.and_then(|spec| spec.replicas).unwrap_or(0);
        if i64::from(replicas) != i64::from(from) {
            return Ok(Done::Stale(format!("it has {replicas} replicas now")));
        }
        let metadata = json!({"resourceVersion": scale.metadata.resource_version});
        let patch = Patch::Merge(json!({"metadata": metadata, "spec": {"replicas": to}}));
        api.patch_scale(name, &merging(), &patch).await.map(|_| Done::Yes)
    };
    scaled.await.or_else(|error| act.api_result(error))
}
