//! The NetworkPolicy of a cluster.

use crd::QuorateCluster;
use k8s_openapi::api::networking::v1::{
    NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort,
    NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;

use crate::Settings;
use crate::backup::BACKUP_OF_LABEL;
use crate::names::{
    CLIENT_PORT, METRICS_PORT, PEER_PORT, cluster_labels, network_policy_name, selector,
};
use crate::owner::owned_by_cluster;

/// Allows only the members of the cluster to connect to its peer port. Without TLS, any other client
/// could send raft messages, and thereby change the data.
///
/// If a policy selects a Pod, Kubernetes rejects every connection to it that no policy allows. So this
/// one must also allow the other ports, for the clients in `spec.networkPolicy.clients`. It always
/// allows the operator and the Pods of backups, which use the client port.
pub fn network_policy(cluster: &QuorateCluster, settings: &Settings) -> NetworkPolicy {
    let name = cluster.name_any();
    let selected =
        LabelSelector { match_labels: Some(selector(&name)), ..LabelSelector::default() };
    let members =
        NetworkPolicyPeer { pod_selector: Some(selected.clone()), ..NetworkPolicyPeer::default() };
    let clients = cluster.spec.network_policy.clients.as_ref();
    // Kubernetes would allow all clients if the list were empty, but it always has the members.
    let clients = clients.map(|clients| {
        let mut allowed = vec![members.clone(), namespace(&settings.operator_namespace)];
        allowed.extend(clients.iter().cloned());
        allowed.push(backups_of(&name));
        allowed
    });
    NetworkPolicy {
        metadata: ObjectMeta {
            name: Some(network_policy_name(&name)),
            namespace: cluster.namespace(),
            labels: Some(cluster_labels(&name)),
            owner_references: Some(owned_by_cluster(cluster)),
            ..ObjectMeta::default()
        },
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(selected),
            policy_types: Some(vec!["Ingress".to_owned()]),
            ingress: Some(vec![
                NetworkPolicyIngressRule {
                    from: Some([members].into_iter().chain(etcd_peers(cluster)).collect()),
                    ports: Some(vec![port(PEER_PORT)]),
                },
                NetworkPolicyIngressRule {
                    from: clients,
                    ports: Some(vec![port(CLIENT_PORT), port(METRICS_PORT)]),
                },
            ]),
            ..NetworkPolicySpec::default()
        }),
    }
}

/// The members of etcd, during a migration.
fn etcd_peers(cluster: &QuorateCluster) -> Vec<NetworkPolicyPeer> {
    let migration = cluster.spec.migration.as_ref();
    match migration.filter(|_| cluster.is_mixed()) {
        None => Vec::new(),
        Some(migration) if migration.peers.is_empty() => vec![NetworkPolicyPeer {
            pod_selector: Some(LabelSelector::default()),
            ..NetworkPolicyPeer::default()
        }],
        Some(migration) => migration.peers.clone(),
    }
}

fn backups_of(cluster: &str) -> NetworkPolicyPeer {
    NetworkPolicyPeer {
        pod_selector: Some(LabelSelector {
            match_labels: Some([(BACKUP_OF_LABEL.to_owned(), cluster.to_owned())].into()),
            ..LabelSelector::default()
        }),
        ..NetworkPolicyPeer::default()
    }
}

/// All Pods of a namespace. The labels of the operator's Pods depend on how it was installed.
fn namespace(name: &str) -> NetworkPolicyPeer {
    let label = ("kubernetes.io/metadata.name".to_owned(), name.to_owned());
    NetworkPolicyPeer {
        namespace_selector: Some(LabelSelector {
            match_labels: Some([label].into()),
            ..LabelSelector::default()
        }),
        ..NetworkPolicyPeer::default()
    }
}

fn port(port: i32) -> NetworkPolicyPort {
    NetworkPolicyPort {
        port: Some(IntOrString::Int(port)),
        protocol: Some("TCP".to_owned()),
        ..NetworkPolicyPort::default()
    }
}
