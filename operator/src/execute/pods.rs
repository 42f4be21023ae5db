//! The creation of a member's Pod, with the parameters for its start.

use crd::{MemberIdText, QuorateMember};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::PostParams;
use manifests::{Begin, NODE_TOPOLOGY, Settings, ZONE_TOPOLOGY};
use planner::{Role, Start};

use super::act::{Act, Done};
use super::error::{Error, is_rejection};
use crate::backups::restore;
use crate::cluster::responses::peer_url;
use crate::kubernetes::pod_user::settings_in;
use crate::kubernetes::requests::MANAGER;
use crate::observe::default_image::record;
use crate::observe::desired::policy;

/// The UID of an owner that does not exist yet. Only a dry run has it, so no garbage collector sees it.
const NO_UID: &str = "00000000-0000-0000-0000-000000000000";

/// Creates the Pod of a member.
pub(super) async fn ensure_pod(
    act: &Act<'_>,
    name: &str,
    start: Start,
    membership: Option<String>,
) -> Result<Done, Error> {
    let member = act.member(name)?;
    let cluster = &act.objects.cluster;
    let begin = match start {
        Start::New => Begin::New,
        Start::Existing | Start::Reserve => joins(act, name, membership),
        Start::Recover => {
            let id = |text: &Option<MemberIdText>| text.clone();
            let member_id = member.status.as_ref().and_then(|status| id(&status.member_id));
            let cluster_id = cluster.status.as_ref().and_then(|status| id(&status.cluster_id));
            let (Some(member_id), Some(cluster_id)) = (member_id, cluster_id) else {
                return Err(act.missing("the survivor's ID or the cluster's is not known"));
            };
            Begin::Recover { member_id, cluster_id }
        }
    };
    let voter = match &act.observed.membership {
        Some(membership) => membership
            .members
            .iter()
            .any(|member| member.role == Role::Voter && name_of(act, member) == name),
        None => act
            .observed
            .members
            .iter()
            .any(|member| member.name == name && member.last_role == Some(Role::Voter)),
    };
    let settings = pod_settings(act).await?;
    let mut pod = manifests::pod(cluster, member, &settings, &begin, voter);
    if let (Begin::New, Some(from)) = (&begin, &cluster.spec.bootstrap.restore_from) {
        let found = restore::find(act.clients.client, cluster, from).await;
        let found = found.map_err(|why| Error::Restore { act: act.action.to_string(), why })?;
        manifests::backup::add_restore(&mut pod, cluster, from, &found, &settings);
    }
    let placement = planner::placement(act.observed, &policy(cluster), name);
    for (topology, limit) in
        [(NODE_TOPOLOGY, placement.per_node), (ZONE_TOPOLOGY, placement.per_zone)]
    {
        if let Some(members_max) = limit {
            manifests::limit_members(&mut pod, cluster, topology, members_max);
        }
    }
    if start == Start::Reserve {
        manifests::make_reservation(&mut pod);
    }
    record(&mut pod, &settings);
    act.create(&pod).await
}

/// Validates a member's Pod by a dry run. Only templates that passed are written into a
/// member's object, so that a Pod that was lost, or is deleted for a change, can be created
/// again.
pub(super) async fn try_pod(act: &Act<'_>, member: &QuorateMember) -> Result<Done, Error> {
    let name = member.name_any();
    let begin = joins(act, &name, None);
    // Policies commonly reject Pods without an owner, and the object of a new member has no UID yet.
    let mut member = member.clone();
    member.metadata.uid.get_or_insert_with(|| NO_UID.to_owned());
    let pod =
        manifests::pod(&act.objects.cluster, &member, &pod_settings(act).await?, &begin, false);
    let params = PostParams { dry_run: true, field_manager: Some(MANAGER.to_owned()) };
    match act.api::<Pod>().create(&params, &pod).await {
        Ok(_) => Ok(Done::Yes),
        // The Pod that it replaces exists. The API server checks that last.
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(Done::Yes),
        Err(kube::Error::Api(status)) if is_rejection(&status) => Err(act.rejected(&status)),
        Err(error) => act.api_result(error),
    }
}

pub(super) async fn pod_settings(act: &Act<'_>) -> Result<Settings, Error> {
    let read = settings_in(act.clients.client, &act.namespace, act.clients.settings);
    read.await.map_err(|error| Error::Api { act: act.action.to_string(), source: Box::new(error) })
}

/// Start parameters of a member that joins the others or is one of them.
fn joins(act: &Act<'_>, name: &str, membership: Option<String>) -> Begin {
    let members = match &act.observed.membership {
        // The member has data and does not read the list.
        None => {
            let template = &act.clients.settings.member_host;
            let own = act.objects.member(name);
            let own = own.map(|own| peer_url(template, &act.objects.cluster, own, None));
            vec![(name.to_owned(), own.into_iter().collect())]
        }
        Some(membership) => membership
            .members
            .iter()
            .map(|member| (name_of(act, member), member.peer_urls.clone()))
            .collect(),
    };
    Begin::Existing { members, membership }
}

/// A member has no name in the list before its first start.
pub(super) fn name_of(act: &Act<'_>, member: &planner::ClusterMember) -> String {
    let cluster = act.objects.cluster.name_any();
    match member.number {
        Some(number) => manifests::member_name(&cluster, number),
        None if member.name.is_empty() => format!("unknown-{}", member.id),
        None => member.name.clone(),
    }
}
