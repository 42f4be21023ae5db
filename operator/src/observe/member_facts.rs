//! The planner's facts about one member: its object, its Pod, its volume and its response.

use crd::{
    LEAD_ANNOTATION, OperationKind, QuorateMember, STOP_ACCEPTED, STOP_ANNOTATION, is_request,
};
use health::{Cause, Finding};
use k8s_openapi::api::core::v1::{Pod, Toleration};
use kube::ResourceExt as _;
use manifests::{
    CLUSTER_RESTART_ANNOTATION, HostTemplate, MEMBER_RESTART_ANNOTATION, awaits_restart,
};
use planner::{
    Answer, ClusterId, LeavingNode, MemberId, MemberObject, Place, PodPhase, Probe, RestartOf,
    Role, Stop, Version, VolumeFacts,
};

use super::pod_facts::{pod_facts, running_version};
use super::volume_facts::{Claim, volume_facts};
use crate::clock::ms;
use crate::cluster::memory::{Memory, Times};
use crate::cluster::objects::{ClusterObjects, Nodes};
use crate::cluster::responses::{MemberResponses, cluster_id, member_id, peer_url};
use crate::cluster::tls_switch::with_scheme;
use crate::cluster::volume_size;
use crate::kubernetes::nodes::Leaving;
use crate::member_client::MemberStatus;

/// Characters of one finding. A tenant chooses the image, and with it the text.
const FINDING_CHARS_MAX: usize = 400;

pub(super) fn member_object(
    objects: &ClusterObjects,
    member: &QuorateMember,
    responses: &MemberResponses,
    memory: &Memory,
    template: &HostTemplate,
    tls_urls: Option<bool>,
    now_ms: u64,
) -> Option<MemberObject> {
    let name = member.name_any();
    let number = manifests::member_number(&objects.cluster.name_any(), &name)?;
    let status = member.status.as_ref();
    let pod = match (&objects.pods, objects.pod(&name)) {
        (None, _) => planner::Pod::Unknown,
        (Some(_), None) => planner::Pod::Absent,
        (Some(_), Some(pod)) => {
            let warning = pod.uid().and_then(|uid| objects.warnings.get(&uid));
            let mut facts = pod_facts(pod, warning, now_ms);
            facts.restart = requested_restart(objects, member, pod);
            if objects.has_former_pod(member) {
                facts.phase = PodPhase::Terminating;
            }
            planner::Pod::Present(facts)
        }
    };
    let member_list = responses.member_list.as_ref();
    let storage = &objects.cluster.spec.storage;
    let volume = match (&objects.claims, objects.claim(&name)) {
        _ if storage.kind.is_ephemeral() => {
            let has_started = match member_list {
                Some(list) => list.members.iter().any(|member| member.name == name),
                None => status.is_some_and(|status| status.member_id.is_some()),
            };
            let bytes = objects.pod(&name).and_then(|pod| volume_size::limit(pod));
            planner::Volume::ephemeral(&pod, has_started, bytes)
        }
        (None, _) => planner::Volume::Unknown,
        (Some(_), None) => planner::Volume::Absent,
        (Some(_), Some(claim)) => {
            let operation = objects.cluster.status.iter().find_map(|all| all.operation.as_ref());
            let may_start = operation.is_some_and(|now| {
                matches!(now.kind, OperationKind::Adopt | OperationKind::RecoverQuorum)
            });
            let identity = if !objects.has_recreated_claim(member) {
                Claim::Known
            } else if may_start || objects.pod(&name).is_some() {
                Claim::OnTrial
            } else {
                Claim::Recreated
            };
            planner::Volume::Present(VolumeFacts {
                size: volume_size::size(claim, objects.pod(&name).map(AsRef::as_ref), storage),
                other_class: volume_size::has_other_class(claim, storage),
                ..volume_facts(claim, identity, &objects.nodes)
            })
        }
    };
    let peer_url = peer_url(template, &objects.cluster, member, member_list);
    let peer_url_next = tls_urls.map(|tls| with_scheme(&peer_url, tls));
    Some(MemberObject {
        uid: member.uid().unwrap_or_default(),
        number,
        peer_url_next: peer_url_next.filter(|next| *next != peer_url),
        peer_url,
        seed: member.spec.bootstrap,
        revision: manifests::revision(&member.spec.template),
        // When a cluster is deleted, the garbage collector marks its members for deletion, which is
        // no request to replace them.
        deletion_requested: member.metadata.deletion_timestamp.is_some()
            && objects.cluster.metadata.deletion_timestamp.is_none(),
        last_role: status.and_then(|status| match status.role {
            crd::Role::Leader | crd::Role::Voter => Some(Role::Voter),
            crd::Role::Learner => Some(Role::Learner),
            crd::Role::None | crd::Role::Unknown => None,
        }),
        last_version: status.and_then(|status| status.version.as_deref()).and_then(Version::parse),
        data_intact: status.is_some_and(|status| status.data_intact)
            && !objects.has_recreated_claim(member),
        data_differs: status.is_some_and(|status| status.data_differs),
        failed_since_ms: status.and_then(|status| status.failed_since.as_ref()).map(ms),
        place: place(objects, member),
        has_local_volume: objects.has_local_volume(member) == Some(true),
        leaving_node: leaving_node(objects, member, now_ms),
        stop: match member.annotations().get(STOP_ANNOTATION) {
            Some(value) if value == STOP_ACCEPTED => Stop::Accepted,
            Some(value) if is_request(value) => Stop::Requested,
            _ => Stop::No,
        },
        lead_requested: member
            .annotations()
            .get(LEAD_ANNOTATION)
            .is_some_and(|value| is_request(value)),
        probe: probe(
            responses.by_member.get(&name),
            memory.times.get(&name).copied().unwrap_or_default(),
            objects.pod(&name).and_then(|pod| running_version(pod)),
            now_ms,
        ),
        pod,
        volume,
        name,
    })
}

fn requested_restart(
    objects: &ClusterObjects,
    member: &QuorateMember,
    pod: &Pod,
) -> Option<RestartOf> {
    if awaits_restart(member.annotations(), pod.annotations(), MEMBER_RESTART_ANNOTATION) {
        return Some(RestartOf::Member);
    }
    awaits_restart(objects.cluster.annotations(), pod.annotations(), CLUSTER_RESTART_ANNOTATION)
        .then_some(RestartOf::Cluster)
}

/// The zone in the status stays while the cache lacks the node, as after its deletion.
fn place(objects: &ClusterObjects, member: &QuorateMember) -> Place {
    let node = objects.node_of(member);
    let status = member.status.as_ref().filter(|status| status.node.as_ref() == node);
    let zone = node.and_then(|node| objects.zones.get(node));
    Place { node: node.cloned(), zone: zone.or_else(|| status?.zone.as_ref()).cloned() }
}

/// The time is kept in the member's status, so neither a failed read nor a restart of the operator
/// starts it again. A Node that is gone counts only if it was seen leaving: otherwise it has failed.
fn leaving_node(
    objects: &ClusterObjects,
    member: &QuorateMember,
    now_ms: u64,
) -> Option<LeavingNode> {
    let known_ms =
        member.status.as_ref().and_then(|status| status.node_leaving_since.as_ref()).map(ms);
    // After a stop the time starts again. The successor of a member that tolerates the cordon could
    // get the same node.
    let is_stopped =
        member.annotations().get(STOP_ANNOTATION).is_some_and(|stop| stop == STOP_ACCEPTED);
    if is_stopped || member.spec.template.pod_template.tolerations.iter().any(tolerates_cordon) {
        return None;
    }
    let nodes = match objects.claims {
        None => Some(&Nodes::Unread),
        Some(_) => objects.nodes_of(member),
    };
    let (since_ms, is_removed) = match nodes {
        Some(Nodes::Leaving(why)) => (known_ms.unwrap_or(now_ms), *why == Leaving::Removed),
        // Provisioners of local volumes delete the claim with its Node.
        Some(Nodes::None) | None => (known_ms?, true),
        Some(Nodes::Unread) => (known_ms?, false),
        Some(Nodes::Some | Nodes::Local | Nodes::NoneNow(_)) => return None,
    };
    Some(LeavingNode { since_ms, is_removed })
}

fn tolerates_cordon(toleration: &Toleration) -> bool {
    let key = toleration.key.as_deref().unwrap_or_default();
    let effect = toleration.effect.as_deref().unwrap_or_default();
    matches!(key, "" | "node.kubernetes.io/unschedulable") && matches!(effect, "" | "NoSchedule")
}

pub(super) fn probe(
    response: Option<&MemberStatus>,
    times: Times,
    version: Option<Version>,
    now_ms: u64,
) -> Probe {
    let Some(response) = response else {
        return Probe::Silent {
            since_ms: times.silent_ms.unwrap_or(now_ms),
            failed_since_ms: times.failed_ms().unwrap_or(now_ms),
        };
    };
    let status = &response.status;
    let errors = Finding::parse_all(&status.errors);
    let clean = |finding: &Finding| {
        finding.clone().with_texts(|text| readable::printable_within(text, FINDING_CHARS_MAX))
    };
    Probe::Answered(Answer {
        id: MemberId(member_id(response)),
        cluster_id: ClusterId(cluster_id(response)),
        good_since_ms: times.good_ms,
        bad_since_ms: times.bad_ms,
        leader: Some(MemberId(status.leader)).filter(|leader| leader.0 != 0),
        term: status.raft_term,
        raft_index: status.raft_index,
        applied_index: status.raft_applied_index,
        errors: errors.iter().filter(|error| error.is_fault()).map(clean).collect(),
        commit_stall: errors
            .iter()
            .find(|error| error.cause == Cause::NothingCommits)
            .map(|stall| Box::new(clean(stall))),
        warnings: response.warnings.iter().map(clean).collect(),
        version,
        db_size: u64::try_from(status.db_size).unwrap_or_default(),
        db_in_use: u64::try_from(status.db_size_in_use).unwrap_or_default(),
    })
}
