//! The Secrets of a cluster with TLS, and the names in its certificates.

use core::net::IpAddr;
use std::collections::BTreeMap;

use crd::{IssuerRef, QuorateCluster};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::host::scheme;
use crate::names::{
    CLIENT_PORT, CLUSTER_UID_ANNOTATION, client_service_name, cluster_labels, peer_service_name,
};
use crate::owner::owned_by_cluster;

/// The DNS domain of most Kubernetes clusters, for clients that use the whole name of a Service.
const DEFAULT_DOMAIN: &str = "cluster.local";

/// The webhook of cert-manager rejects a shorter `duration`.
const CERT_MANAGER_LIFETIME_MIN_S: u64 = 3600;

/// The lifetime of the certificates that the operator issues or requests.
pub fn certificate_lifetime_s(cluster: &QuorateCluster) -> u64 {
    let tls = &cluster.spec.tls;
    match tls.issuer_ref {
        Some(_) => tls.duration.as_s().max(CERT_MANAGER_LIFETIME_MIN_S),
        None => tls.duration.as_s(),
    }
}

/// A Secret with a certificate. Its type requires the keys `tls.crt` and `tls.key`.
pub fn secret(
    cluster: &QuorateCluster,
    name: &str,
    annotations: BTreeMap<String, String>,
    data: BTreeMap<String, String>,
) -> Secret {
    let data = data.into_iter().map(|(key, value)| (key, ByteString(value.into_bytes())));
    Secret {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            namespace: cluster.namespace(),
            labels: Some(cluster_labels(&cluster.name_any())),
            annotations: (!annotations.is_empty()).then_some(annotations),
            owner_references: Some(owned_by_cluster(cluster)),
            ..ObjectMeta::default()
        },
        type_: Some("kubernetes.io/tls".to_owned()),
        data: Some(data.collect()),
        ..Secret::default()
    }
}

/// A Secret with the keys `username` and `password`.
pub fn password_secret(cluster: &QuorateCluster, name: &str, user: &str, password: &str) -> Secret {
    let data = [("username", user), ("password", password)];
    let data = data.map(|(key, value)| (key.to_owned(), value.to_owned()));
    Secret {
        type_: Some("kubernetes.io/basic-auth".to_owned()),
        ..secret(cluster, name, BTreeMap::new(), data.into())
    }
}

/// A `Certificate` of cert-manager, which stores what it issues in the Secret `secret_name`.
pub fn certificate(
    cluster: &QuorateCluster,
    name: &str,
    secret_name: &str,
    common_name: &str,
    names: &[String],
    issuer: &IssuerRef,
) -> Value {
    let is_address = |name: &&String| name.parse::<IpAddr>().is_ok();
    let duration = match certificate_lifetime_s(cluster) {
        seconds if seconds.is_multiple_of(3600) => format!("{}h", seconds / 3600),
        seconds => format!("{seconds}s"),
    };
    let (addresses, names): (Vec<_>, Vec<_>) = names.iter().partition(is_address);
    let usages: &[&str] = if names.is_empty() {
        &["digital signature", "client auth"]
    } else {
        &["digital signature", "client auth", "server auth"]
    };
    json!({
        "apiVersion": "cert-manager.io/v1",
        "kind": "Certificate",
        "metadata": {
            "name": name,
            "namespace": cluster.namespace(),
            "labels": cluster_labels(&cluster.name_any()),
            "ownerReferences": owned_by_cluster(cluster),
        },
        "spec": {
            "secretName": secret_name,
            "secretTemplate": {"annotations": {CLUSTER_UID_ANNOTATION: cluster.uid()}},
            "commonName": common_name,
            "dnsNames": names,
            "ipAddresses": addresses,
            "duration": duration,
            "privateKey": {"algorithm": "ECDSA", "size": 256, "rotationPolicy": "Always"},
            "usages": usages,
            "issuerRef": issuer,
        },
    })
}

/// The URL of the client Service.
pub fn client_url(cluster: &QuorateCluster, tls: bool) -> String {
    let service = client_service_name(&cluster.name_any());
    let domain = cluster.spec.membership.domain.as_deref();
    let domain = domain.map(|domain| format!(".{domain}")).unwrap_or_default();
    let name = in_namespace(cluster, &service);
    format!("{}://{name}{domain}:{CLIENT_PORT}", scheme(tls))
}

/// The name of a Service in every namespace.
fn in_namespace(cluster: &QuorateCluster, service: &str) -> String {
    format!("{service}.{}.svc", cluster.namespace().unwrap_or_default())
}

/// The name that only the certificate of the members has.
pub(crate) fn peer_name(cluster: &QuorateCluster) -> String {
    in_namespace(cluster, &peer_service_name(&cluster.name_any()))
}

/// The names in the certificate of the members. The first ones are required also of a certificate that
/// a user provides: the client Service, the peer Service and the Pods.
pub fn server_names(cluster: &QuorateCluster) -> (Vec<String>, Vec<String>) {
    let name = cluster.name_any();
    let namespace = cluster.namespace().unwrap_or_default();
    let clients = in_namespace(cluster, &client_service_name(&name));
    let peers = peer_name(cluster);
    let mut required = vec![clients.clone(), peers.clone(), format!("*.{peers}")];
    let domain = cluster.spec.membership.domain.as_deref();
    let whole = [clients, format!("*.{peers}")]
        .map(|name| format!("{name}.{}", domain.unwrap_or(DEFAULT_DOMAIN)));
    let mut others = vec![
        client_service_name(&name),
        format!("{}.{namespace}", client_service_name(&name)),
        // For `kubectl port-forward`.
        "localhost".to_owned(),
        "127.0.0.1".to_owned(),
    ];
    match domain {
        Some(_) => required.extend(whole),
        None => others.extend(whole),
    }
    let advertised = cluster.spec.options.advertised_client_addresses.iter();
    let advertised = advertised.filter_map(|address| {
        let (host, _) = address.rsplit_once(':')?;
        Some(host.trim_matches(['[', ']']).replace("{member}", "*"))
    });
    let extra = cluster.spec.tls.extra_names.iter().map(|name| host_of(name));
    for extra in extra.chain(advertised) {
        if !required.contains(&extra) && !others.contains(&extra) {
            others.push(extra);
        }
    }
    (required, others)
}

/// A name without the port and the final dot, which clients do not look for in a certificate.
fn host_of(name: &str) -> String {
    let host = match name.split_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        _ => name,
    };
    host.trim_end_matches('.').to_owned()
}
