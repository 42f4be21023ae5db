//! The planner's input for the Services of a migration.

use k8s_openapi::api::core::v1::Service;
use manifests::migration::{former_selector_text, has_voters, is_torn, selects_members};
use planner::{SelectedPod, Side, Unidentified};

use super::obstacles;
use crate::cluster::objects::ClusterObjects;
use crate::cluster::responses::MemberResponses;

pub(super) fn services(
    objects: &ClusterObjects,
    responses: &MemberResponses,
) -> Vec<planner::Service> {
    let cluster = &objects.cluster;
    let services = objects.migration.services.iter().map(|(name, found)| {
        let service = found.as_ref().ok().and_then(Option::as_ref);
        let side = match found {
            Ok(Some(service)) => side(objects, responses, service),
            Ok(None) => Err(format!("there is no Service {name}; correct spec.migration.services")),
            Err(why) => Err(why.clone()),
        };
        planner::Service {
            name: name.clone(),
            is_torn: side.is_ok() && service.is_some_and(|service| is_torn(service, cluster)),
            may_select_own: service.map_or(found.is_err(), |service| has_voters(service, cluster)),
            etcd_selector: service.map(former_selector_text).unwrap_or_default(),
            etcd_pods: etcd_pods(objects, responses, name),
            side,
        }
    });
    services.collect()
}

fn side(
    objects: &ClusterObjects,
    responses: &MemberResponses,
    service: &Service,
) -> Result<Side, String> {
    // A dry run has no record of the source's members yet.
    let list = responses.member_list.iter().filter(|_| objects.awaits_source());
    let listed = list.flat_map(|list| &list.members).flat_map(|member| &member.peer_urls);
    let peer_urls: Vec<&str> = listed.map(String::as_str).collect();
    if selects_members(service, &objects.cluster, &peer_urls)? {
        return Ok(Side::Own);
    }
    obstacles::of_service(objects, service).map(|()| Side::Etcd)
}

fn etcd_pods(
    objects: &ClusterObjects,
    responses: &MemberResponses,
    service: &str,
) -> Result<Vec<SelectedPod>, String> {
    let found = objects.migration.endpoints.get(service).cloned().unwrap_or(Ok(Vec::new()))?;
    let pods = found.into_iter().map(|endpoint| {
        let ids = responses.by_address.get(&endpoint.address);
        SelectedPod {
            name: endpoint.pod,
            is_ready: endpoint.is_ready,
            answers_as: ids.cloned().unwrap_or_else(|| {
                Err(Unidentified::Silent("the operator has not asked it yet".to_owned()))
            }),
        }
    });
    Ok(pods.collect())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kube::ResourceExt as _;
    use serde_json::json;

    use super::*;
    use crate::fixtures::Fixture;

    #[test]
    fn the_dry_run_refuses_the_service_through_which_the_listed_members_reach_each_other() {
        let mut fixture = Fixture::settled();
        let mut responses = fixture.responses();
        let list = responses.member_list.as_mut().unwrap();
        list.members[0].peer_urls = vec!["http://etcd-0.etcd-headless.n.svc:2380".to_owned()];
        let objects = &mut fixture.objects;
        objects.members.clear();
        let cluster = Arc::make_mut(&mut objects.cluster);
        cluster.status = None;
        let migration = json!({"from": {"endpoints": ["http://etcd:2379"]}});
        cluster.spec.migration = serde_json::from_value(migration).unwrap();
        let spec =
            json!({"clusterIP": "None", "selector": {"app": "etcd"}, "ports": [{"port": 2379}]});
        let service = json!({"metadata": {"name": "etcd-headless"}, "spec": spec});
        let service: Service = serde_json::from_value(service).unwrap();
        objects.migration.services = vec![(service.name_any(), Ok(Some(service)))];
        let side = services(objects, &responses).remove(0).side;
        assert!(side.unwrap_err().contains("reach each other"));
    }
}
