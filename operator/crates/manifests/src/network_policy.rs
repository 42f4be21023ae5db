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

/// The clients that the policy admits if the spec lists none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DefaultClients {
    /// Only the members, the operator and backups; other policies decide on the rest.
    Nobody,
    /// Also the Pods of the namespace. All Pods may read the metrics.
    Namespace,
    All,
}

/// Allows only the members of the cluster to connect to its peer port. Without TLS, any other client
/// could send raft messages, and thereby change the data.
///
/// If a policy selects a Pod, Kubernetes rejects every connection to it that no policy allows. So this
/// one must also allow the other ports, for the clients in `spec.networkPolicy.clients`, or else for
/// `default`. It always allows the operator and the Pods of backups, which use the client port.
pub fn network_policy(
    cluster: &QuorateCluster,
    default: DefaultClients,
    settings: &Settings,
) -> NetworkPolicy {
    let name = cluster.name_any();
    let selected =
        LabelSelector { match_labels: Some(selector(&name)), ..LabelSelector::default() };
    let members =
        NetworkPolicyPeer { pod_selector: Some(selected.clone()), ..NetworkPolicyPeer::default() };
    let listed = cluster.spec.network_policy.clients.as_ref();
    // Kubernetes would allow all clients if the list were empty, but it always has the members.
    let with = |operator, clients: &[NetworkPolicyPeer]| {
        Some([&[members.clone(), operator][..], clients, &[backups_of(&name)][..]].concat())
    };
    let clients = match (listed, default) {
        (Some(listed), _) => with(namespace(&settings.operator_namespace), listed),
        (None, DefaultClients::Nobody) => with(operator(settings), &[]),
        (None, DefaultClients::Namespace) => with(operator(settings), &[own_namespace()]),
        (None, DefaultClients::All) => None,
    };
    let mut ingress = vec![
        NetworkPolicyIngressRule {
            from: Some([members].into_iter().chain(etcd_peers(cluster)).collect()),
            ports: Some(vec![port(PEER_PORT)]),
        },
        NetworkPolicyIngressRule {
            from: clients,
            ports: Some(vec![port(CLIENT_PORT), port(METRICS_PORT)]),
        },
    ];
    if listed.is_none() && default == DefaultClients::Namespace {
        // Prometheus has a namespace of its own, and this port gives no access to the data.
        let all_pods = NetworkPolicyPeer {
            namespace_selector: Some(LabelSelector::default()),
            ..NetworkPolicyPeer::default()
        };
        ingress.push(NetworkPolicyIngressRule {
            from: Some(vec![all_pods]),
            ports: Some(vec![port(METRICS_PORT)]),
        });
    }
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
            ingress: Some(ingress),
            ..NetworkPolicySpec::default()
        }),
    }
}

/// The members of etcd, during a migration. Without its record, either no member runs yet, or the
/// record was lost and they may still be voters.
fn etcd_peers(cluster: &QuorateCluster) -> Vec<NetworkPolicyPeer> {
    let migration = cluster.spec.migration.as_ref();
    let lacks_record = cluster.migration_source().is_some() && cluster.migration_record().is_none();
    match migration.filter(|_| cluster.is_mixed() || lacks_record) {
        None => Vec::new(),
        Some(migration) if migration.peers.is_empty() => vec![own_namespace()],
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

fn own_namespace() -> NetworkPolicyPeer {
    NetworkPolicyPeer {
        pod_selector: Some(LabelSelector::default()),
        ..NetworkPolicyPeer::default()
    }
}

/// The operator may share its namespace with applications, or with the cluster.
fn operator(settings: &Settings) -> NetworkPolicyPeer {
    let labels = &settings.operator_labels;
    let pod_selector = (!labels.is_empty())
        .then(|| LabelSelector { match_labels: Some(labels.clone()), ..LabelSelector::default() });
    NetworkPolicyPeer { pod_selector, ..namespace(&settings.operator_namespace) }
}

/// All Pods of a namespace.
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
