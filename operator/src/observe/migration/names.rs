//! The names of a source that end with its members.
//!
//! No member shows by which name a client has reached it. So each name counts as used until the owner
//! lists it in `unusedNames`: the hosts of the client URLs, and the Services that select the Pods.

use std::collections::BTreeMap;
use std::net::IpAddr;

use api::etcdserverpb as pb;
use crd::url_host;
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt as _;
use manifests::migration::name_matches;

use crate::cluster::objects::ClusterObjects;

/// More would not fit into the status. The others are shown when these are resolved.
const SHOWN_MAX: usize = 10;

/// Lists the names that end and are not declared unused.
pub(super) fn obstacle(objects: &ClusterObjects, members: &[pb::Member]) -> Option<String> {
    let unused = &objects.cluster.migration_source()?.unused_names;
    let mut ending = ending(objects, members);
    ending.retain(|name, _| !unused.iter().any(|pattern| name_matches(pattern, name)));
    let shown = ending.iter().take(SHOWN_MAX).map(|(name, pod)| match pod {
        Some(pod) => format!("{name} (with the names of its Pods, such as {pod}.{name})"),
        None => name.clone(),
    });
    let shown: Vec<String> = shown.collect();
    (!shown.is_empty()).then(|| {
        format!(
            "these names end with the members of the source: {}; add a Service for clients to \
             spec.migration.services; give the clients of other names such a Service, or the address \
             in status.endpoints before the replacement, and list those names in \
             spec.migration.from.unusedNames",
            shown.join(", ")
        )
    })
}

/// Repeats the owner's statement until the step that depends on it.
pub(super) fn reminder(objects: &ClusterObjects) -> Option<String> {
    let unused = &objects.cluster.migration_source()?.unused_names;
    (!unused.is_empty()).then(|| {
        format!(
            "the replacement ends the names {}; make sure before it that no client uses them",
            unused.join(", ")
        )
    })
}

/// Services and hosts; a Service has an example if it gives names to Pods.
fn ending(objects: &ClusterObjects, members: &[pb::Member]) -> BTreeMap<String, Option<String>> {
    let cluster = &objects.cluster;
    let namespace = cluster.namespace().unwrap_or_default();
    let services = &objects.migration.surroundings.services;
    let routed = cluster.spec.migration.as_ref().map_or(&[][..], |migration| &migration.services);
    let mut ending = BTreeMap::new();
    for service in services.iter().filter(|service| leads_to_source(objects, service)) {
        let name = service.name_any();
        let pod = members.first().filter(|_| is_headless(service));
        if !routed.contains(&name) {
            ending.insert(name, pod.map(|member| member.name.clone()));
        }
    }
    let endpoints = cluster.migration_source().into_iter().flat_map(|source| &source.endpoints);
    let urls = members.iter().flat_map(|member| &member.client_urls).chain(endpoints);
    for host in urls.map(|url| url_host(url)).filter(|host| !is_local(host)) {
        let exists = |name: &str| services.iter().any(|service| service.name_any() == name);
        match in_namespace(host, &namespace).filter(|(_, service)| exists(service)) {
            // The names of Pods end also if their Service follows the members.
            Some((Some(pod), service)) => {
                ending.insert(service.to_owned(), Some(pod.to_owned()));
            }
            Some((None, service)) if routed.iter().any(|name| name == service) => {}
            Some((None, service)) => {
                ending.entry(service.to_owned()).or_default();
            }
            None => {
                ending.entry(host.to_owned()).or_default();
            }
        }
    }
    ending
}

/// Whether a Service selects the Pods of the source, and not only for their metrics or their peers.
fn leads_to_source(objects: &ClusterObjects, service: &Service) -> bool {
    let labels = objects.source_labels();
    let selector = service.spec.as_ref().and_then(|spec| spec.selector.clone()).unwrap_or_default();
    let is_part = |part: &BTreeMap<String, String>, whole: &BTreeMap<String, String>| {
        !part.is_empty() && part.iter().all(|(key, value)| whole.get(key) == Some(value))
    };
    // Without a Pod, only some of its labels are known.
    let has_pod = objects.migration.surroundings.pod.is_some();
    let selects = is_part(&selector, &labels) || !has_pod && is_part(&labels, &selector);
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    let mut names = ports.map(|port| port.name.as_deref().unwrap_or_default());
    let may_serve = names.any(|name| !name.contains("metrics") && !name.contains("peer"));
    selects && (may_serve || is_headless(service))
}

fn is_headless(service: &Service) -> bool {
    service.spec.iter().any(|spec| spec.cluster_ip.as_deref() == Some("None"))
}

/// No client in another Pod can use such a host.
fn is_local(host: &str) -> bool {
    let address = host.parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified())
}

/// The Pod, if any, and the Service that a host would mean in this namespace.
fn in_namespace<'a>(host: &'a str, namespace: &str) -> Option<(Option<&'a str>, &'a str)> {
    let labels: Vec<&str> = host.trim_end_matches('.').split('.').collect();
    match labels[..] {
        [service] => Some((None, service)),
        [service, label] | [service, label, "svc", ..] if label == namespace => {
            Some((None, service))
        }
        [pod, service] => Some((Some(pod), service)),
        [pod, service, label] | [pod, service, label, "svc", ..] if label == namespace => {
            Some((Some(pod), service))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::migration::Scale;
    use crate::fixtures::Fixture;

    /// The obstacle for a source with these advertised hosts, and further Services that select it.
    fn found(hosts: &[&str], services: &[(&str, Value)], unused: &[&str]) -> String {
        let mut objects = Fixture::settled().objects;
        let cluster = Arc::make_mut(&mut objects.cluster);
        cluster.metadata.namespace = Some("n".to_owned());
        let from = json!({"endpoints": ["http://etcd:2379"], "unusedNames": unused});
        let migration = json!({"from": from, "services": ["etcd"]});
        cluster.spec.migration = serde_json::from_value(migration).unwrap();
        let labels = [("app".to_owned(), "etcd".to_owned())].into();
        objects.migration.stateful_set = Some(Ok(Some(Scale { labels, ..Scale::default() })));
        for (name, change) in [("etcd", json!({}))].iter().chain(services) {
            let mut spec = json!({"selector": {"app": "etcd"}, "ports": [{"port": 2379}]});
            spec.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
            let service = json!({"metadata": {"name": name}, "spec": spec});
            objects.migration.surroundings.services.push(serde_json::from_value(service).unwrap());
        }
        let member = pb::Member {
            name: "etcd-0".to_owned(),
            client_urls: hosts.iter().map(|host| format!("http://{host}:2379")).collect(),
            ..pb::Member::default()
        };
        let text = obstacle(&objects, &[member]).unwrap_or_default();
        text.split([':', ';']).nth(1).unwrap_or_default().trim().to_owned()
    }

    #[test]
    fn a_name_that_ends_blocks_until_it_is_declared_unused() {
        let headless = [("all", json!({"clusterIP": "None"}))];
        let of_pods = "all (with the names of its Pods, such as etcd-0.all)";
        let pod = "etcd-0.all.n.svc.cluster.local";
        assert_eq!(found(&["etcd.n.svc.k8s", "etcd.n", "localhost", "[::1]"], &[], &[]), "");
        assert_eq!(found(&[pod], &headless, &[]), of_pods);
        assert_eq!(found(&[], &headless, &[]), of_pods);
        assert_eq!(found(&[pod], &headless, &["all"]), "");
        assert!(found(&["etcd-0.etcd"], &[], &[]).starts_with("etcd (with"));
        let outside = ["10.1.0.7", "a.example", "etcd.other.svc"];
        assert_eq!(found(&outside, &[], &[]), outside.join(", "));
        assert_eq!(found(&outside, &[], &["10.1.*", "a.example"]), "etcd.other.svc");
    }

    #[test]
    fn only_a_service_that_leads_clients_to_the_source_ends() {
        let services = [
            ("external", json!({})),
            ("metrics", json!({"ports": [{"name": "http-metrics", "port": 2381}]})),
            ("postgres", json!({"selector": {"app": "postgres"}})),
            ("manual", json!({"selector": null})),
        ];
        assert_eq!(found(&[], &services, &[]), "external");
    }
}
