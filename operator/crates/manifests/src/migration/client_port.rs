//! The flags with which the check of a source compares its clients with the members' client port.

use crd::QuorateCluster;
use kube::ResourceExt as _;

use super::name_matches;
use crate::Settings;
use crate::names::{CLIENT_PORT, TLS_PATH};
use crate::pod::require_certificates;

/// For a cluster with TLS. Without it there is no file to compare, and the report suffices.
pub(super) fn flags(cluster: &QuorateCluster, settings: &Settings) -> Vec<String> {
    let tls = &cluster.spec.tls;
    let mut urls = format!("https://0.0.0.0:{CLIENT_PORT}");
    if tls.allow_plaintext {
        urls += &format!(",http://0.0.0.0:{CLIENT_PORT}");
    }
    let mut flags =
        vec![format!("--listen-client-urls={urls}"), format!("--cert-file={TLS_PATH}/tls.crt")];
    if !tls.allow_without_client_certificate {
        flags.extend(require_certificates(""));
    }
    let names = service_names(cluster, &settings.cluster_domain);
    if !names.is_empty() {
        flags.push(format!("--client-names={}", names.join(",")));
    }
    flags
}

/// Each way to write the names of the Services that follow the members, unless it is listed as unused.
fn service_names(cluster: &QuorateCluster, domain: &str) -> Vec<String> {
    let namespace = cluster.namespace().unwrap_or_default();
    let services = cluster.spec.migration.iter().flat_map(|migration| &migration.services);
    let names = services.flat_map(|service| {
        [
            service.clone(),
            format!("{service}.{namespace}"),
            format!("{service}.{namespace}.svc"),
            format!("{service}.{namespace}.svc.{domain}"),
        ]
    });
    let unused = cluster.migration_source().map_or(&[][..], |source| &source.unused_names);
    names.filter(|name| !unused.iter().any(|pattern| name_matches(pattern, name))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_service_has_each_of_its_names_that_is_in_use() {
        let from = json!({"endpoints": ["https://etcd:2379"], "unusedNames": ["etcd.n", "*.svc"]});
        let spec = json!({"version": "0.1.0", "storage": {"size": "1Gi"},
            "migration": {"from": from, "services": ["etcd"]}});
        let mut cluster = QuorateCluster::new("q", serde_json::from_value(spec).unwrap());
        cluster.metadata.namespace = Some("n".to_owned());
        assert_eq!(service_names(&cluster, "k8s"), ["etcd", "etcd.n.svc.k8s"]);
    }
}
