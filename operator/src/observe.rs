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

pub(crate) mod backup_pods;
pub(crate) mod default_image;
pub(crate) mod desired;
mod disk_test;
mod leftovers;
mod member_facts;
mod membership;
pub(crate) mod migration;
pub(crate) mod objects;
pub(crate) mod pod_facts;
pub(crate) mod pod_warnings;
pub(crate) mod poll;
pub(crate) mod velero;
mod volume_facts;
pub(crate) mod volume_nodes;

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use manifests::HostTemplate;
use planner::{Budget, Observed};

use self::desired::desired_state;
use self::member_facts::member_object;
use self::membership::membership;
use crate::clock::ms;
use crate::cluster::memory::Memory;
use crate::cluster::objects::ClusterObjects;
use crate::cluster::records;
use crate::cluster::responses::MemberResponses;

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
            member_object(objects, member, responses, memory, template, tls_urls, now_ms)
        })
        .collect();
    let membership = membership(objects, responses, template, recorded.member_number_next);
    let conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    let available = crd::ConditionType::Available.as_str();
    let available =
        conditions.filter(|condition| condition.type_ == available && condition.status == "True");
    let quorum_since_ms = available.map(|condition| ms(&condition.last_transition_time)).next();
    Ok(Observed {
        now_ms,
        desired: desired_state(objects, goal.transport)?,
        recorded,
        members,
        kept_volumes: leftovers::kept_volumes(objects),
        kept_pods: leftovers::kept_pods(objects),
        origin: leftovers::origin(objects),
        membership,
        quorum_since_ms,
        budget: match &objects.budget {
            None => Budget::Unknown,
            Some(None) => Budget::Absent,
            Some(Some(budget)) => {
                let min = budget.spec.as_ref().and_then(|spec| spec.min_available.clone());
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
        migration: migration::migration(objects, responses, memory, now_ms)?,
        has_lost_migration: objects.has_lost_migration(),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use kube::ResourceExt as _;
    use parking_lot::Mutex;
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{Fixture, api_server, context, scope};
    use crate::reconcile::reconcile;

    /// The first member of a new cluster could start on the volume of a deleted one.
    #[tokio::test]
    async fn no_cluster_is_bootstrapped_while_volume_claims_cannot_be_listed() {
        let mut fixture = Fixture::settled();
        let objects = &mut fixture.objects;
        Arc::make_mut(&mut objects.cluster).status = None;
        objects.members.clear();
        objects.pods = Some(Vec::new());
        let claims = objects.claims.as_mut().expect("the claims were read");
        Arc::make_mut(&mut claims[0])
            .annotations_mut()
            .insert(manifests::CLUSTER_UID_ANNOTATION.to_owned(), "deleted".to_owned());
        let cluster = Arc::new(Mutex::new(json!(objects.cluster.as_ref())));
        let listed = Arc::new(AtomicBool::new(false));
        let (client, requests) = api_server({
            let cluster = Arc::clone(&cluster);
            let listed = Arc::clone(&listed);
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
        let scope = scope(&context);
        // The first reconcile records the target.
        for (lists, adopts) in [(false, None), (false, None), (true, Some("deleted"))] {
            listed.store(lists, Ordering::Relaxed);
            let done = reconcile(&scope, fixture.objects.clone()).await;
            done.expect("no error");
            fixture.store(&requests.take());
            *cluster.lock() = json!(fixture.objects.cluster.as_ref());
            let status = fixture.objects.cluster.status.clone().expect("a status");
            let adopted = status.operation.map(|operation| operation.cluster_uid);
            assert_eq!(adopted, adopts.map(|uid| Some(uid.to_owned())));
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
        assert!(waiting.any(|wait| wait.reason() == "Unreadable"));
    }
}
