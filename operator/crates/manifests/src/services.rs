//! The Services: one for the names of members, one for clients.

use std::collections::BTreeMap;

use crd::QuorateCluster;
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;

use crate::names::{
    CLIENT_PORT, METRICS_PORT, PEER_PORT, client_service_name, cluster_labels, peer_service_name,
    selector, voters,
};
use crate::owner::owned_by_cluster;
use crate::pod::some;

/// `appProtocol` of the ports for clients and members. They carry gRPC, HTTP/1.1 with endless
/// responses, and TLS, so a proxy must forward their bytes unchanged.
const OPAQUE: &str = "tcp";

/// The headless Service that gives each member its DNS name, ready or not: a starting member has to
/// find the others before any of them is ready.
pub fn peer_service(cluster: &QuorateCluster) -> Service {
    let name = peer_service_name(&cluster.name_any());
    let spec = &cluster.spec.peer_service;
    let mut service = service(cluster, &name, &spec.labels, &spec.annotations);
    service.spec = Some(ServiceSpec {
        cluster_ip: Some("None".to_owned()),
        publish_not_ready_addresses: Some(true),
        selector: Some(selector(&cluster.name_any())),
        ports: Some(vec![
            port("peer", PEER_PORT, OPAQUE),
            port("client", CLIENT_PORT, OPAQUE),
            port("metrics", METRICS_PORT, "http"),
        ]),
        ..ServiceSpec::default()
    });
    service
}

/// The Service for clients. It selects ready voters; a member that is about to be removed loses the
/// label first, so that no new connection goes to it.
pub fn client_service(cluster: &QuorateCluster) -> Service {
    let name = client_service_name(&cluster.name_any());
    let spec = &cluster.spec.service;
    let mut service = service(cluster, &name, &spec.labels, &spec.annotations);
    let protocol = spec.app_protocol.as_deref().unwrap_or(OPAQUE);
    service.spec = Some(ServiceSpec {
        selector: Some(voters(&cluster.name_any())),
        ports: Some(vec![ServicePort {
            node_port: spec.node_port,
            ..port("client", CLIENT_PORT, protocol)
        }]),
        type_: spec.kind.clone(),
        load_balancer_class: spec.load_balancer_class.clone(),
        load_balancer_source_ranges: some(spec.load_balancer_source_ranges.clone()),
        external_traffic_policy: spec.external_traffic_policy.clone(),
        // Always set, because the API server keeps the last value of this field if it is left out.
        ip_family_policy: Some(
            spec.ip_family_policy.as_deref().unwrap_or("SingleStack").to_owned(),
        ),
        ip_families: some(spec.ip_families.clone()),
        ..ServiceSpec::default()
    });
    service
}

fn service(
    cluster: &QuorateCluster,
    name: &str,
    labels: &BTreeMap<String, String>,
    annotations: &BTreeMap<String, String>,
) -> Service {
    let mut labels = labels.clone();
    labels.extend(cluster_labels(&cluster.name_any()));
    Service {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            namespace: cluster.namespace(),
            labels: Some(labels),
            annotations: (!annotations.is_empty()).then(|| annotations.clone()),
            owner_references: Some(owned_by_cluster(cluster)),
            ..ObjectMeta::default()
        },
        ..Service::default()
    }
}

fn port(name: &str, port: i32, app_protocol: &str) -> ServicePort {
    ServicePort {
        name: Some(name.to_owned()),
        port,
        target_port: Some(IntOrString::String(name.to_owned())),
        protocol: Some("TCP".to_owned()),
        app_protocol: Some(app_protocol.to_owned()),
        ..ServicePort::default()
    }
}
