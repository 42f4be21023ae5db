//! Builds the planner's input, `Observed`.
//!
//! ```text
//! ClusterObjects   ─┐
//! MemberResponses  ─┼─▶ Observed
//! Memory (since …) ─┘
//! ```
//!
//! Nothing is assumed: an object that could not be read is Unknown, a member that did not respond
//! is Silent, and no response of an earlier reconcile replaces a missing one. Only the times since
//! when a state has lasted are kept.

pub(crate) mod default_image;
pub(crate) mod pod_facts;
pub(crate) mod pod_warnings;
pub(crate) mod volume_nodes;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use api::etcdserverpb as pb;
use crd::{Health, QuorateCluster, QuorateMember, RECOVER_FROM_ANNOTATION, Transport};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt as _;
use manifests::HostTemplate;
use planner::{
    Alarm, AlarmKind, Answer, Budget, ClusterId, ClusterMember, DesiredState, KeptVolume, MemberId,
    MemberObject, Membership, Observed, PodPhase, Probe, RecoverOrder, Role, Version, VolumeFacts,
    VolumePhase,
};

use crate::cluster::memory::{Memory, Times};
use crate::cluster::objects::{ClusterObjects, Nodes};
use crate::cluster::records::{self, ms};
use crate::cluster::responses::{MemberResponses, cluster_id, host, member_id, peer_url, revision};
use crate::cluster::tls_switch::with_scheme;
use crate::cluster::volume_size;
use crate::member_client::MemberStatus;
use crate::observe::pod_facts::{pod_facts, running_version};

/// All members are started with this `--max-learners`.
const LEARNERS_MAX: u32 = 2;

/// Member numbers whose peer URLs are recognised as this cluster's, from the newest down. The URLs
/// are built in every reconcile.
const NUMBERS_MAX: u64 = 1000;

/// The default of `--quota-backend-bytes`, 2 GiB.
const QUOTA: u64 = 2 << 30;

/// Builds the planner's input.
///
/// # Errors
/// The cluster's object has an unknown or invalid record.
pub(crate) fn observed(
    objects: &ClusterObjects,
    responses: &MemberResponses,
    memory: &mut Memory,
    template: &HostTemplate,
    now_ms: u64,
) -> Result<Observed, records::Error> {
    let cluster = &objects.cluster;
    let recorded = records::recorded(&cluster.status.clone().unwrap_or_default())?;
    memory.update(objects, responses, recorded.cluster_id, now_ms);
    let goal = objects.transport_goal(responses.member_list.as_ref());
    let members = objects
        .members
        .iter()
        .filter_map(|member| {
            let tls_urls = goal.tls_urls;
            member_object(
                objects, member, responses, memory, template, tls_urls, now_ms,
            )
        })
        .collect();
    let name = cluster.name_any();
    let kept = |claims: &Vec<Arc<PersistentVolumeClaim>>| {
        let kept = claims.iter().filter_map(|claim| {
            let claim_name = claim.name_any();
            let member = manifests::member_of_volume_claim(&claim_name)?;
            let number = manifests::member_number(&name, member)?;
            // A claim that is being deleted is not kept.
            let kept =
                objects.member(member).is_none() && claim.metadata.deletion_timestamp.is_none();
            kept.then(|| KeptVolume {
                member: member.to_owned(),
                number,
                uid: claim.uid().unwrap_or_default(),
                released: is_released(claim),
                cluster_uid: cluster_uid(claim),
            })
        });
        kept.collect()
    };
    let kept_volumes = objects.claims.as_ref().map(kept);
    let membership = membership(objects, responses, template, recorded.member_number_next);
    let conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    let available = crd::ConditionType::Available.as_str();
    let available = conditions.filter(|one| one.type_ == available && one.status == "True");
    let quorum_since_ms = available.map(|one| ms(&one.last_transition_time)).next();
    Ok(Observed {
        now_ms,
        desired: desired_state(cluster, goal.transport)?,
        recorded,
        members,
        kept_volumes,
        membership,
        quorum_since_ms,
        budget: match &objects.budget {
            None => Budget::Unknown,
            Some(None) => Budget::Absent,
            Some(Some(budget)) => {
                let min = budget
                    .spec
                    .as_ref()
                    .and_then(|spec| spec.min_available.clone());
                match min {
                    Some(IntOrString::Int(min)) => {
                        Budget::Present(u32::try_from(min).unwrap_or_default())
                    }
                    // A percentage, set by hand.
                    _ => Budget::Absent,
                }
            }
        },
        failed: memory.failed.clone(),
    })
}

fn desired_state(
    cluster: &QuorateCluster,
    transport: Transport,
) -> Result<DesiredState, records::Error> {
    let spec = &cluster.spec;
    let order = cluster.annotations().get(RECOVER_FROM_ANNOTATION);
    Ok(DesiredState {
        generation: cluster.metadata.generation.unwrap_or_default(),
        cluster: cluster.name_any(),
        uid: cluster.uid().unwrap_or_default(),
        replicas: u32::try_from(spec.replicas).unwrap_or_default(),
        version: records::version("spec.version", &spec.version)?,
        revision: manifests::revision(&manifests::template(spec, transport)),
        paused: spec.paused,
        deletion_requested: cluster.metadata.deletion_timestamp.is_some(),
        deletion_protection: spec.deletion_protection,
        retention: match spec.storage.retention {
            crd::Retention::Retain => planner::Retention::Retain,
            crd::Retention::Delete => planner::Retention::Delete,
        },
        storage: volume_size::desired(&spec.storage),
        adopt: spec.bootstrap.adopt,
        recover: order.and_then(|order| recover_order(order)),
        recover_malformed: order
            .filter(|order| recover_order(order).is_none())
            .cloned(),
    })
}

/// `<cluster ID>/<member name>`, optionally followed by `/others-are-gone`.
fn recover_order(text: &str) -> Option<RecoverOrder> {
    let mut parts = text.split('/');
    let cluster_id = u64::from_str_radix(parts.next()?.trim(), 16).ok()?;
    let survivor = parts.next()?.trim().to_owned();
    let others_are_gone = match parts.next().map(str::trim) {
        None => false,
        Some("others-are-gone") => true,
        Some(_) => return None,
    };
    (parts.next().is_none() && !survivor.is_empty()).then(|| RecoverOrder {
        id: text.to_owned(),
        cluster_id: ClusterId(cluster_id),
        survivor,
        others_are_gone,
    })
}

fn member_object(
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
                Some(list) => list.members.iter().any(|one| one.name == name),
                None => status.is_some_and(|status| status.member_id.is_some()),
            };
            let bytes = objects.pod(&name).and_then(|pod| volume_size::limit(pod));
            planner::Volume::ephemeral(&pod, has_started, bytes)
        }
        (None, _) => planner::Volume::Unknown,
        (Some(_), None) => planner::Volume::Absent,
        (Some(_), Some(claim)) => {
            let known = status.and_then(|status| status.volume_uid.as_deref());
            planner::Volume::Present(VolumeFacts {
                size: volume_size::size(claim, objects.pod(&name).map(AsRef::as_ref), storage),
                other_class: volume_size::has_other_class(claim, storage),
                ..volume_facts(claim, known, &objects.nodes)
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
        last_version: status
            .and_then(|status| status.version.as_deref())
            .and_then(Version::parse),
        data_intact: status.is_some_and(|status| status.data_intact),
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

fn probe(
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
    Probe::Answered(Answer {
        id: MemberId(member_id(response)),
        cluster_id: ClusterId(cluster_id(response)),
        good_since_ms: times.good_ms,
        bad_since_ms: times.bad_ms,
        leader: Some(MemberId(status.leader)).filter(|leader| leader.0 != 0),
        term: status.raft_term,
        raft_index: status.raft_index,
        applied_index: status.raft_applied_index,
        version,
        db_size: u64::try_from(status.db_size).unwrap_or_default(),
        db_in_use: u64::try_from(status.db_size_in_use).unwrap_or_default(),
    })
}

fn is_released(claim: &PersistentVolumeClaim) -> bool {
    claim
        .labels()
        .get(manifests::RELEASED_LABEL)
        .is_some_and(|value| value == "true")
}

/// The cluster whose data is on a claim, see `claims.rs`.
fn cluster_uid(claim: &PersistentVolumeClaim) -> String {
    let annotations = claim.annotations();
    let uid = annotations.get(manifests::CLUSTER_UID_ANNOTATION);
    uid.cloned().unwrap_or_default()
}

/// `known` is the UID of the claim with the member's data. A claim of the same name and another UID
/// is empty.
fn volume_facts(
    claim: &PersistentVolumeClaim,
    known: Option<&str>,
    nodes: &BTreeMap<String, Nodes>,
) -> VolumeFacts {
    let uid = claim.uid().unwrap_or_default();
    let phase = claim
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    let place = match nodes.get(&uid) {
        Some(Nodes::NoneNow(place)) => Some(place.clone()),
        _ => None,
    };
    let phase = if claim.metadata.deletion_timestamp.is_some() {
        VolumePhase::Terminating
    } else if known.is_some_and(|known| known != uid) || phase == Some("Lost") {
        VolumePhase::Lost
    } else if phase == Some("Bound") && nodes.get(&uid) == Some(&Nodes::None) {
        VolumePhase::Stranded
    } else if phase == Some("Bound") && place.is_some() {
        VolumePhase::NoNodeNow
    } else if phase == Some("Bound") {
        VolumePhase::Bound
    } else {
        VolumePhase::Pending
    };
    VolumeFacts {
        nodes_unread: nodes.get(&uid) == Some(&Nodes::Unread),
        node_needed_in: place.filter(|_| phase == VolumePhase::NoNodeNow),
        uid,
        phase,
        size: None,
        other_class: false,
        released: is_released(claim),
        cluster_uid: cluster_uid(claim),
    }
}

fn membership(
    objects: &ClusterObjects,
    responses: &MemberResponses,
    template: &HostTemplate,
    number_next: u64,
) -> Option<Membership> {
    let member_list = responses.member_list.as_ref()?;
    let leader = responses
        .by_member
        .values()
        .max_by_key(|response| response.status.raft_term)
        .map(|response| response.status.leader)
        .filter(|leader| *leader != 0)?;
    let quota = responses
        .by_member
        .values()
        .filter_map(|response| u64::try_from(response.status.db_size_quota).ok())
        .find(|quota| *quota > 0)
        .unwrap_or(QUOTA);
    let numbers = numbers(objects, template, number_next);
    Some(Membership {
        cluster_id: ClusterId(member_list.header.cluster_id),
        leader: MemberId(leader),
        digest: member_list.digest.clone(),
        members: member_list
            .members
            .iter()
            .map(|member| ClusterMember {
                id: MemberId(member.id),
                name: member.name.clone(),
                peer_urls: member.peer_urls.clone(),
                role: if member.is_learner {
                    Role::Learner
                } else {
                    Role::Voter
                },
                number: match &member.peer_urls[..] {
                    [url] => numbers.get(url).copied(),
                    _ => None,
                },
            })
            .collect(),
        committed: responses.committed,
        learners_max: LEARNERS_MAX,
        alarms: member_list
            .alarms
            .iter()
            .filter_map(|alarm| {
                let kind = match alarm.alarm() {
                    pb::AlarmType::Nospace => AlarmKind::NoSpace,
                    pb::AlarmType::Corrupt => AlarmKind::Corrupt,
                    pb::AlarmType::None => return None,
                };
                Some(Alarm {
                    member: MemberId(alarm.member_id),
                    kind,
                })
            })
            .collect(),
        store_revision: revision(&responses.by_member),
        compacted_revision: responses.compacted,
        quota,
    })
}

/// Peer URLs of this cluster's members, including deleted ones, and their numbers.
fn numbers(
    objects: &ClusterObjects,
    template: &HostTemplate,
    number_next: u64,
) -> HashMap<String, u64> {
    let cluster = objects.cluster.name_any();
    let newest = number_next.saturating_sub(NUMBERS_MAX)..number_next;
    let made = newest.flat_map(|number| {
        let name = manifests::member_name(&cluster, number);
        let host = host(template, &objects.cluster, &name);
        [false, true].map(|tls| (host.peer_url(tls), number))
    });
    let mut numbers: HashMap<String, u64> = made.collect();
    // An object keeps the URL of its creation.
    let known = objects.members.iter().filter_map(|member| {
        let number = manifests::member_number(&cluster, &member.name_any())?;
        let url = peer_url(template, &objects.cluster, member, None);
        Some([false, true].map(|tls| (with_scheme(&url, tls), number)))
    });
    numbers.extend(known.flatten());
    numbers
}

pub(crate) fn policy(cluster: &QuorateCluster) -> planner::Policy {
    let spec = &cluster.spec;
    let defaults = planner::Policy::default();
    let membership = &spec.membership;
    // A single member cannot restart without an outage (docs/decisions/0019). The recorded target
    // counts, so that a restart that has begun is completed if the spec changes.
    let target = cluster
        .status
        .as_ref()
        .and_then(|status| status.target.as_ref());
    let is_single = target.map_or(spec.replicas, |target| target.replicas) == 1;
    // Without a volume claim, its eviction would lose all data.
    let may_evict = is_single && !spec.storage.kind.is_ephemeral();
    let evictions = spec.pod_disruption_budget.without_tolerance;
    planner::Policy {
        allow_even_replicas: membership.allow_even_replicas,
        min_healthy_ms: u64::try_from(membership.min_healthy_seconds).unwrap_or_default() * 1000,
        // The API server's validation accepts no other values.
        operation_timeout_ms: membership
            .operation_timeout
            .as_ms()
            .unwrap_or(defaults.operation_timeout_ms),
        replace_failed_after_ms: match membership.replace_failed_after.as_ms() {
            Ok(0) => None,
            Ok(ms) => Some(ms),
            Err(_) => defaults.replace_failed_after_ms,
        },
        replacements_per_hour_max: u32::try_from(membership.max_replacements_per_hour)
            .unwrap_or_default(),
        accept_outage: membership.accept_outage.unwrap_or(is_single),
        budget: spec.pod_disruption_budget.enabled,
        evict_with_outage: evictions.map_or(may_evict, |set| set == crd::WithoutTolerance::Allow),
        ..defaults
    }
}

pub(crate) fn health(probe: &Probe) -> Health {
    match probe {
        Probe::Unknown | Probe::Silent { .. } => Health::Unknown,
        Probe::Answered(answer) if answer.good_since_ms.is_some() => Health::Healthy,
        Probe::Answered(_) => Health::Unhealthy,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use parking_lot::Mutex;
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{Fixture, api_server, context, reconciler};

    #[test]
    fn by_default_only_a_single_member_with_a_claim_is_evicted_with_an_outage() {
        let may_evict = |replicas: u32, storage| {
            let spec = json!({"replicas": replicas, "version": "0.1.0", "storage": storage});
            let spec = serde_json::from_value(spec).expect("a spec");
            policy(&QuorateCluster::new("a", spec)).evict_with_outage
        };
        assert!(may_evict(1, json!({"size": "1Gi"})));
        assert!(!may_evict(2, json!({"size": "1Gi"})));
        assert!(!may_evict(1, json!({"size": "1Gi", "type": "EmptyDir"})));
    }

    #[test]
    fn a_volume_is_stranded_if_no_node_can_use_it() {
        let claim = |phase: &str| -> PersistentVolumeClaim {
            serde_json::from_value(
                json!({"metadata": {"uid": "u1"}, "spec": {}, "status": {"phase": phase}}),
            )
            .expect("a claim")
        };
        let facts = |phase: &str, nodes: Option<Nodes>| {
            let nodes = nodes.map(|nodes| ("u1".to_owned(), nodes));
            let facts = volume_facts(&claim(phase), Some("u1"), &nodes.into_iter().collect());
            (facts.phase, facts.nodes_unread)
        };
        assert_eq!(facts("Bound", None), (VolumePhase::Bound, false));
        assert_eq!(
            facts("Bound", Some(Nodes::Some)),
            (VolumePhase::Bound, false)
        );
        assert_eq!(
            facts("Bound", Some(Nodes::None)),
            (VolumePhase::Stranded, false)
        );
        assert_eq!(
            facts("Bound", Some(Nodes::Unread)),
            (VolumePhase::Bound, true)
        );
        assert_eq!(facts("Lost", Some(Nodes::None)), (VolumePhase::Lost, false));
    }

    #[test]
    fn an_order_to_recover_names_cluster_and_survivor() {
        let order = recover_order("00000000000000ab/a-2/others-are-gone").expect("an order");
        assert_eq!(order.cluster_id, ClusterId(0xab));
        assert_eq!(order.survivor, "a-2");
        assert!(order.others_are_gone);
        assert!(recover_order("ab/a-2").is_some_and(|order| !order.others_are_gone));
        for wrong in [
            "",
            "a-2",
            "xyz/a-2",
            "ab/",
            "ab/a-2/really",
            "ab/a-2/others-are-gone/x",
        ] {
            assert_eq!(recover_order(wrong), None, "{wrong}");
        }
    }

    /// The first member of a new cluster could start on the volume of a deleted one.
    #[tokio::test]
    async fn no_cluster_is_bootstrapped_while_volume_claims_cannot_be_listed() {
        let mut fixture = Fixture::settled();
        let objects = &mut fixture.objects;
        Arc::make_mut(&mut objects.cluster).status = None;
        objects.members.clear();
        objects.pods = Some(Vec::new());
        let claims = objects.claims.as_mut().expect("the claims were read");
        Arc::make_mut(&mut claims[0]).annotations_mut().insert(
            manifests::CLUSTER_UID_ANNOTATION.to_owned(),
            "deleted".to_owned(),
        );
        let cluster = Arc::new(Mutex::new(json!(objects.cluster.as_ref())));
        let listed = Arc::new(AtomicBool::new(false));
        let (client, requests) = api_server({
            let (cluster, listed) = (Arc::clone(&cluster), Arc::clone(&listed));
            let claim = json!(claims[0].as_ref());
            move |request| {
                let list = |items: &[&Value]| json!({"metadata": {}, "items": items});
                match &*request.line() {
                    "GET quorateclusters/a" => Some(cluster.lock().clone()),
                    "GET quoratemembers" | "GET pods" => Some(list(&[])),
                    "GET persistentvolumeclaims" if listed.load(Ordering::Relaxed) => {
                        Some(list(&[&claim]))
                    }
                    "GET persistentvolumeclaims" => {
                        Some(json!({"kind": "Status", "status": "Failure", "code": 500}))
                    }
                    _ => None,
                }
            }
        });
        let context = context(client);
        let reconciler = reconciler(&context);
        // The first reconcile records the target.
        for (lists, bootstraps) in [(false, None), (false, None), (true, Some("a-1"))] {
            listed.store(lists, Ordering::Relaxed);
            let done = reconciler.run(fixture.objects.clone()).await;
            done.expect("no error");
            fixture.store(&requests.take());
            *cluster.lock() = json!(fixture.objects.cluster.as_ref());
            let status = fixture.objects.cluster.status.clone().expect("a status");
            let member = status.operation.and_then(|operation| operation.member);
            assert_eq!(member.as_deref(), bootstraps);
            assert!(status.target.is_some());
        }
    }

    #[test]
    fn no_pod_is_created_while_volume_claims_cannot_be_listed() {
        let mut fixture = Fixture::settled();
        fixture.objects.pods = Some(Vec::new());
        let current = fixture.plan(MemberResponses::default(), 1000);
        let action = current.plan.action.map(|action| action.name());
        assert_eq!(action, Some("EnsurePod"));
        fixture.objects.claims = None;
        let current = fixture.plan(MemberResponses::default(), 1000);
        assert_eq!(current.observed.kept_volumes, None);
        assert_eq!(current.observed.members[0].volume, planner::Volume::Unknown);
        assert_eq!(current.plan.action, None);
        let mut waiting = current.plan.waiting.iter();
        assert!(waiting.any(|one| one.reason() == "Unreadable"));
    }
}
