//! Finds another `QuorateCluster` that has members in the same source, or is about to add some.
//!
//! Equal IDs do not show that. etcd computes the IDs of a new cluster and of its members from their
//! configuration, so one manifest gives the same IDs in every namespace.

use crd::{MemberIdText, QuorateCluster};
use kube::ResourceExt as _;

use crate::cluster::migration::{MigrationObjects, hosts};
use crate::cluster::objects::ClusterObjects;

/// The obstacle, if one of `clusters` is a rival. Of two that have no members yet, the older one goes
/// ahead.
pub(super) fn rival<'a>(
    objects: &ClusterObjects,
    found: &MigrationObjects,
    mut clusters: impl Iterator<Item = &'a QuorateCluster>,
) -> Option<String> {
    let own = &objects.cluster;
    let id = objects.etcd_cluster_id().filter(|_| objects.members.is_empty())?;
    let source_members = source_members(objects);
    let age = |cluster: &QuorateCluster| (cluster.creation_timestamp(), cluster.uid());
    let rival = clusters.find(|other| {
        let Some(status) = other.status.as_ref().filter(|_| other.uid() != own.uid()) else {
            return false;
        };
        if !status.cluster_id.iter().any(|recorded| recorded.number() == Ok(id)) {
            return false;
        }
        // The ID of a member that was added to a running cluster depends on the time.
        let mut ids = status.members.iter().filter_map(|member| member.member_id.as_ref());
        let has_member_there = ids.any(|id| source_members.contains(id));
        let goes_ahead = !own.is_mixed() || !status.members.is_empty() || age(other) < age(own);
        has_member_there || other.is_mixed() && goes_ahead && may_share_source(own, other, found)
    })?;
    // The names of other namespaces are not for this one's users.
    let name = if rival.namespace() == own.namespace() {
        rival.name_any()
    } else {
        "in another namespace".to_owned()
    };
    Some(format!(
        "another QuorateCluster ({name}) has members in the source or is joining it; complete or roll \
         back that migration, or delete this cluster"
    ))
}

fn source_members(objects: &ClusterObjects) -> Vec<MemberIdText> {
    let checked = objects.check_report().into_iter().flat_map(|report| report.member_ids);
    let record = objects.cluster.migration_record();
    let recorded = record.into_iter().flat_map(|record| &record.members);
    checked.chain(recorded.filter_map(|member| member.member_id.clone())).collect()
}

/// Whether both are in one namespace, or reach a member of etcd at the same address.
fn may_share_source(
    own: &QuorateCluster,
    other: &QuorateCluster,
    found: &MigrationObjects,
) -> bool {
    let addresses = |cluster: &QuorateCluster| -> Vec<String> {
        let endpoints = cluster.migration_source().into_iter().flat_map(|source| &source.endpoints);
        let members = cluster.migration_record().into_iter().flat_map(|record| &record.members);
        let urls = endpoints.chain(members.flat_map(|member| &member.client_urls));
        let namespace = cluster.namespace().unwrap_or_default();
        urls.filter_map(|url| {
            hosts::for_operator(url, &namespace, &found.cluster_domain, &found.allowed_hosts)
        })
        .collect()
    };
    let reached = addresses(own);
    other.namespace() == own.namespace() || addresses(other).iter().any(|url| reached.contains(url))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::fixtures::Fixture;

    /// It has recorded a source with the cluster ID 7 and the members 1 and 2.
    fn cluster(namespace: &str, uid: &str, host: &str, stage: &str, own: &[u64]) -> QuorateCluster {
        let url = format!("http://{host}:2379");
        let etcd =
            [1, 2].map(|id| json!({"memberID": MemberIdText::from(id), "clientURLs": [url]}));
        let own = own.iter().map(|id| json!({"name": "m", "memberID": MemberIdText::from(*id)}));
        let object = json!({
            "metadata": {"name": format!("store-{uid}"), "namespace": namespace, "uid": uid},
            "spec": {"version": "0.1.0", "storage": {"size": "1Gi"},
                "migration": {"from": {"endpoints": [url]}}},
            "status": {"clusterID": MemberIdText::from(7), "members": own.collect::<Vec<_>>(),
                "migration": {"record": {"stage": stage, "members": etcd}}},
        });
        serde_json::from_value(object).unwrap()
    }

    #[test]
    fn a_cluster_with_the_same_id_is_a_rival_only_if_it_can_have_the_same_source() {
        let rival_of = |host: &str, other: QuorateCluster| {
            let mut objects = Fixture::settled().objects;
            objects.members.clear();
            objects.migration.allowed_hosts = vec!["etcd.shared.svc".to_owned()];
            objects.cluster = Arc::new(cluster("n", "b", host, "Reversible", &[]));
            rival(&objects, &objects.migration, [&other].into_iter())
        };
        for stage in ["Reversible", "Replaced"] {
            assert_eq!(rival_of("etcd", cluster("other", "a", "etcd", stage, &[9])), None);
        }
        assert_eq!(rival_of("etcd", cluster("n", "a", "restored", "Replaced", &[9])), None);
        assert_eq!(rival_of("etcd", cluster("n", "c", "etcd", "Reversible", &[])), None);

        let older = rival_of("etcd", cluster("n", "a", "etcd", "Reversible", &[]));
        assert!(older.unwrap().contains("(store-a)"));
        let faster = rival_of("etcd", cluster("n", "c", "etcd", "Reversible", &[9]));
        assert!(faster.unwrap().contains("(store-c)"));
        let shared = "etcd.shared.svc";
        for (host, other) in [
            (shared, cluster("other", "a", shared, "Reversible", &[])),
            ("etcd", cluster("other", "a", "etcd", "Replaced", &[2])),
        ] {
            let message = rival_of(host, other).unwrap();
            assert!(message.contains("another namespace") && !message.contains("store-a"));
        }
    }
}
