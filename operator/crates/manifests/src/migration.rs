//! The objects of a migration: the Pod that checks the source, the backup, and the changes of the
//! source's Services.

mod client_port;

use core::net::SocketAddr;
use std::collections::BTreeMap;

use crd::{QuorateBackup, QuorateBackupSpec, QuorateCluster, Store, Transport};
use k8s_openapi::api::core::v1::{Container, Pod, Service, ServicePort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::backup::{login, secret_variable};
use crate::names::{
    CLIENT_PORT, CLUSTER_LABEL, TLS_PATH, member_labels, operator_secret_name, voters,
};
use crate::owner::owned_by_cluster;
use crate::pod::{read_only, secret_volume};
use crate::{Begin, Settings, member_object, template};

/// The container of the Pod that checks the source.
pub const CHECK_CONTAINER: &str = "check";

/// Annotation on that Pod: the generation of the spec that it checks.
pub const GENERATION_ANNOTATION: &str = "quorate.dev/generation";

/// Annotation on a Service that selects the members: its selector and its ports from before, as JSON.
pub const FORMER_SPEC_ANNOTATION: &str = "quorate.dev/former-spec";

const OPERATOR_TLS_PATH: &str = "/etc/quorate/operator";

/// The Pod that checks the source.
pub fn check_pod_name(cluster: &str) -> String {
    format!("{cluster}-migration-check")
}

/// Runs `quorate migrate check` with what decides whether a member reaches its peers: its labels, its
/// DNS name, its nodes, its sidecars and its certificate. The kubelet repeats a check that fails.
pub fn check_pod(cluster: &QuorateCluster, settings: &Settings) -> Pod {
    let tls = &cluster.spec.tls;
    let cluster_name = cluster.name_any();
    let name = check_pod_name(&cluster_name);
    let transport = if tls.enabled { Transport::Tls } else { Transport::Plain };
    let mut template = template(cluster, transport);
    template.storage.kind = crd::StorageType::EmptyDir;
    template.storage.set_owner = false;
    let mut member = member_object(cluster, 0, false, template);
    member.metadata.name = Some(name.clone());
    let mut pod = crate::pod(cluster, &member, settings, &Begin::New, false);
    pod.metadata.owner_references = Some(owned_by_cluster(cluster));
    pod.labels_mut().extend(member_labels(&cluster_name, &name));
    let generation = cluster.metadata.generation.unwrap_or_default();
    pod.annotations_mut().insert(GENERATION_ANNOTATION.to_owned(), generation.to_string());

    let namespace = cluster.namespace();
    let domain = cluster.spec.membership.domain.as_deref();
    let first = crate::member_name(&cluster_name, 0);
    let host =
        settings.member_host.host(&namespace.unwrap_or_default(), &cluster_name, &first, domain);
    let endpoints = cluster.migration_source().map(|source| source.endpoints.join(","));
    let mut arguments = vec![
        "migrate".to_owned(),
        "check".to_owned(),
        format!("--endpoints={}", endpoints.unwrap_or_default()),
        format!("--name={first}"),
        format!(
            "--initial-advertise-peer-urls={}",
            host.peer_url(tls.enabled && !tls.allow_plaintext)
        ),
        "--summary-file=/dev/termination-log".to_owned(),
    ];
    let spec = pod.spec.get_or_insert_default();
    spec.restart_policy = Some("OnFailure".to_owned());
    let own = spec.containers.remove(0);
    let mut env = cluster.spec.pod_template.env.clone();
    let mut mounts = own.volume_mounts.unwrap_or_default();
    if tls.enabled {
        let secret = secret_volume("quorate-operator", &operator_secret_name(&cluster_name));
        mounts.push(read_only(&secret.name, OPERATOR_TLS_PATH));
        spec.volumes.get_or_insert_default().push(secret);
        arguments.extend([
            format!("--cacert={OPERATOR_TLS_PATH}/ca.crt"),
            format!("--cert={OPERATOR_TLS_PATH}/tls.crt"),
            format!("--key={OPERATOR_TLS_PATH}/tls.key"),
            format!("--peer-trusted-ca-file={TLS_PATH}/ca.crt"),
            format!("--peer-cert-file={TLS_PATH}/tls.crt"),
            format!("--peer-key-file={TLS_PATH}/tls.key"),
        ]);
        arguments.extend(client_port::flags(cluster, settings));
    }
    if let Some((secret, key)) = login(cluster) {
        arguments.push("--user=root".to_owned());
        env.push(secret_variable("ETCDCTL_PASSWORD", secret, key, false));
    }
    let check = Container {
        name: CHECK_CONTAINER.to_owned(),
        args: Some(arguments),
        env: Some(env),
        volume_mounts: Some(mounts),
        ports: None,
        startup_probe: None,
        liveness_probe: None,
        readiness_probe: None,
        ..own
    };
    spec.containers.insert(0, check);
    pod
}

/// The backup of the migration that began with this generation of the spec.
pub fn backup_name(cluster: &QuorateCluster, generation: i64) -> String {
    let uid = cluster.uid().unwrap_or_default();
    format!("{}-before-{uid:.5}-{}", cluster.name_any(), generation % 1000)
}

/// It has no owner, so that it outlasts a cluster that is deleted after a failed migration.
pub fn backup(cluster: &QuorateCluster, name: &str, store: &Store) -> QuorateBackup {
    let members = &cluster.spec.pod_template;
    let spec = QuorateBackupSpec {
        cluster_name: cluster.name_any(),
        store: store.clone(),
        timeout: "1h".into(),
        deletion_policy: crd::DeletionPolicy::Retain,
        // The policies of the source may select its clients by these.
        pod_template: crd::PodTemplate {
            labels: members.labels.clone(),
            node_selector: members.node_selector.clone(),
            tolerations: members.tolerations.clone(),
            service_account_name: members.service_account_name.clone(),
            ..crd::PodTemplate::default()
        },
    };
    QuorateBackup::new(name, spec)
}

/// Whether the Service selects the voters of the cluster. `peer_urls` are those of members of etcd
/// that the cluster has not recorded yet.
///
/// # Errors
/// The reason why its selector cannot be changed to the other side.
pub fn selects_members(
    service: &Service,
    cluster: &QuorateCluster,
    peer_urls: &[&str],
) -> Result<bool, String> {
    let name = service.name_any();
    let selector = selector(service);
    let is_taken = has_voters(service, cluster);
    // Such as NAME, NAME.NAMESPACE.svc and POD.NAME.NAMESPACE.svc.
    let names_it = |url: &&str| crd::url_host(url).split('.').take(2).any(|label| label == name);
    let is_headless = service.spec.iter().any(|spec| spec.cluster_ip.as_deref() == Some("None"));
    let is_used_by_peers = |url: &&str| {
        let host = crd::url_host(url);
        host.split('.').next() == Some(&name) || is_headless && names_it(url)
    };
    let other = selector.get(CLUSTER_LABEL).filter(|other| **other != cluster.name_any());
    if let Some(other) = other {
        return Err(format!(
            "the Service {name} selects the members of the QuorateCluster {other}, and the operator \
             takes no Service from another one; remove it from spec.migration.services"
        ));
    }
    let problem = if selector.is_empty() {
        "it has no selector; point it to the new members yourself"
    } else if is_taken && former_spec(service).is_none() {
        "its selector from before the migration is unknown; change it yourself"
    } else if cluster.etcd_peer_urls().iter().chain(peer_urls).any(is_used_by_peers) {
        "the members of etcd reach each other through it; give its clients another Service"
    } else if !ports(service).iter().any(is_for_clients) {
        "none of its ports is 2379 or has client in its name; rename the port for clients"
    } else {
        return Ok(is_taken);
    };
    Err(format!(
        "the operator cannot route the Service {name}: {problem}, and remove it from spec.migration.services"
    ))
}

/// Whether the selector has the labels of the cluster's voters, perhaps next to others.
pub fn has_voters(service: &Service, cluster: &QuorateCluster) -> bool {
    let selector = selector(service);
    let voters = voters(&cluster.name_any());
    voters.iter().all(|(key, value)| selector.get(key) == Some(value))
}

/// Whether the former selector was merged into that of the voters, as Helm and `kubectl apply` do.
pub fn is_torn(service: &Service, cluster: &QuorateCluster) -> bool {
    has_voters(service, cluster) && selector(service) != voters(&cluster.name_any())
}

/// The selector of a Service from before the migration.
pub fn former_selector(service: &Service) -> BTreeMap<String, String> {
    let former = former_spec(service).map(|mut spec| spec["selector"].take());
    let former = former.and_then(|json| serde_json::from_value(json).ok());
    former.unwrap_or_else(|| selector(service))
}

/// [`former_selector`] as a label selector of a request.
pub fn former_selector_text(service: &Service) -> String {
    let terms = former_selector(service).into_iter().map(|(key, value)| format!("{key}={value}"));
    terms.collect::<Vec<_>>().join(",")
}

/// The address at which the Service would reach this Pod for its clients, with its ports from before
/// the migration. `None`: the Pod has no address, or no port with the name of the target port.
pub fn former_address(service: &Service, pod: &Pod) -> Option<SocketAddr> {
    let former = former_spec(service).map(|mut spec| spec["ports"].take());
    let former = former.and_then(|json| serde_json::from_value(json).ok());
    let ports: Vec<ServicePort> = former.unwrap_or_else(|| ports(service).to_vec());
    let port = ports.into_iter().find(is_for_clients)?;
    let number = match &port.target_port {
        None => port.port,
        Some(IntOrString::Int(number)) => *number,
        Some(IntOrString::String(name)) => {
            let containers = pod.spec.as_ref()?.containers.iter();
            let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
            ports.find(|port| port.name.as_ref() == Some(name))?.container_port
        }
    };
    let address = pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()?;
    Some(SocketAddr::new(address, u16::try_from(number).ok()?))
}

/// Whether a name matches a pattern, which may have one `*`.
pub fn name_matches(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => pattern == name,
    }
}

/// The merge patch after which the Service selects the voters of the cluster.
pub fn take_service(service: &Service, cluster: &QuorateCluster) -> Value {
    let former = former_spec(service).filter(|_| has_voters(service, cluster));
    let former =
        former.unwrap_or_else(|| json!({"selector": selector(service), "ports": ports(service)}));
    let mut new = ports(service).to_vec();
    for port in new.iter_mut().filter(|port| is_for_clients(port)) {
        port.target_port = Some(IntOrString::String("client".to_owned()));
    }
    let spec = json!({"selector": voters(&cluster.name_any()), "ports": new});
    patch(service, spec, former.to_string().into())
}

/// The merge patch that undoes [`take_service`].
pub fn restore_service(service: &Service) -> Option<Value> {
    Some(patch(service, former_spec(service)?, Value::Null))
}

fn patch(service: &Service, mut spec: Value, annotation: Value) -> Value {
    // A merge keeps the keys that it does not set to null.
    for key in selector(service).keys() {
        spec["selector"][key] = spec["selector"][key].take();
    }
    json!({
        "metadata": {
            "resourceVersion": service.resource_version(),
            "annotations": {FORMER_SPEC_ANNOTATION: annotation},
        },
        "spec": spec,
    })
}

fn former_spec(service: &Service) -> Option<Value> {
    let text = service.annotations().get(FORMER_SPEC_ANNOTATION)?;
    let former: Value = serde_json::from_str(text).ok()?;
    let selector = former["selector"].as_object()?;
    let ports = former["ports"].as_array()?;
    Some(json!({"selector": selector, "ports": ports}))
}

fn selector(service: &Service) -> BTreeMap<String, String> {
    let spec = service.spec.as_ref();
    spec.and_then(|spec| spec.selector.clone()).unwrap_or_default()
}

fn ports(service: &Service) -> &[ServicePort] {
    let spec = service.spec.as_ref();
    spec.and_then(|spec| spec.ports.as_deref()).unwrap_or_default()
}

fn is_for_clients(port: &ServicePort) -> bool {
    port.port == CLIENT_PORT
        || port.target_port == Some(IntOrString::Int(CLIENT_PORT))
        || port.target_port == Some(IntOrString::String("client".to_owned()))
        || port.name.iter().any(|name| name.contains("client"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(peer_url: &str) -> QuorateCluster {
        let to = json!({"members": [{"name": "a", "peerURL": peer_url}]});
        let spec = json!({"version": "0.1.0", "storage": {"size": "1Gi"},
            "migration": {"to": to, "until": "Joined"}});
        QuorateCluster::new("q", serde_json::from_value(spec).unwrap())
    }

    fn service(spec: Value) -> Service {
        serde_json::from_value(json!({"metadata": {"name": "etcd"}, "spec": spec})).unwrap()
    }

    #[test]
    fn a_service_of_the_peers_or_without_a_selector_is_not_taken() {
        let spec = json!({"selector": {"app": "etcd"}, "ports": [{"port": 2379}]});
        let mut headless = spec.clone();
        headless["clusterIP"] = json!("None");
        let selects =
            |spec: &Value, url| selects_members(&service(spec.clone()), &cluster(url), &[]);
        assert_eq!(selects(&spec, "http://etcd-0.etcd-headless.n.svc:2380"), Ok(false));
        // The second label is a namespace here.
        assert_eq!(selects(&spec, "http://peer-0.etcd.svc:2380"), Ok(false));
        for (spec, url) in
            [(&spec, "http://etcd:2380"), (&headless, "http://etcd-0.etcd.n.svc:2380")]
        {
            assert!(selects(spec, url).unwrap_err().contains("reach each other"));
        }
        let manual = json!({"ports": [{"port": 2379}]});
        assert!(selects(&manual, "http://a:1").unwrap_err().contains("no selector"));
    }

    #[test]
    fn a_service_of_another_cluster_is_not_taken() {
        let production = service(json!({"selector": voters("store"), "ports": [{"port": 2379}]}));
        let refused = selects_members(&production, &cluster("http://a:1"), &[]);
        assert!(refused.unwrap_err().contains("the QuorateCluster store"));
    }

    #[test]
    fn a_pod_is_reached_at_the_target_port_from_before_the_migration() {
        let container = json!({"name": "a", "ports": [{"name": "grpc", "containerPort": 4001}]});
        let pod = json!({"spec": {"containers": [container]}, "status": {"podIP": "fd00::1"}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let address = |target: Value| {
            let ports = json!([{"port": 2380}, {"port": 2379, "targetPort": target}]);
            let old = service(json!({"selector": {"app": "etcd"}, "ports": ports}));
            let patch = take_service(&old, &cluster("http://a:1"));
            let mut taken =
                service(json!({"selector": voters("q"), "ports": patch["spec"]["ports"]}));
            taken.metadata = serde_json::from_value(patch["metadata"].clone()).unwrap();
            assert_eq!(former_selector_text(&taken), "app=etcd");
            assert_eq!(former_address(&taken, &pod), former_address(&old, &pod));
            former_address(&taken, &pod).map(|address| address.to_string())
        };
        assert_eq!(address(json!("grpc")).unwrap(), "[fd00::1]:4001");
        assert_eq!(address(json!(7)).unwrap(), "[fd00::1]:7");
        assert_eq!(address(Value::Null).unwrap(), "[fd00::1]:2379");
        assert_eq!(address(json!("other")), None);
    }

    #[test]
    fn a_patch_replaces_the_selector_and_only_the_port_for_clients() {
        let ports = json!([{"name": "grpc", "port": 80, "targetPort": 2379}, {"name": "peer", "port": 2380}]);
        let old = service(json!({"selector": {"app": "etcd"}, "ports": ports}));
        let patch = take_service(&old, &cluster("http://a:1"));
        assert_eq!(patch["spec"]["selector"].get("app"), Some(&Value::Null));
        assert_eq!(patch["spec"]["ports"][0]["targetPort"], "client");
        assert_eq!(patch["spec"]["ports"][1], ports[1]);

        let mut taken = service(json!({"selector": voters("q"), "ports": patch["spec"]["ports"]}));
        taken.metadata = serde_json::from_value(patch["metadata"].clone()).unwrap();
        assert_eq!(selects_members(&taken, &cluster("http://a:1"), &[]), Ok(true));
        let back = restore_service(&taken).unwrap();
        let selector = back["spec"]["selector"].as_object().unwrap();
        let kept: Vec<_> = selector.iter().filter(|(_, value)| !value.is_null()).collect();
        assert_eq!((selector.len(), kept.len()), (voters("q").len() + 1, 1));
        assert_eq!(back["spec"]["ports"], ports);

        assert!(!is_torn(&taken, &cluster("http://a:1")));
        let merged = taken.spec.as_mut().and_then(|spec| spec.selector.as_mut());
        merged.unwrap().insert("app".into(), "etcd".into());
        assert!(is_torn(&taken, &cluster("http://a:1")));
        let again = take_service(&taken, &cluster("http://a:1"));
        assert_eq!(again, patch);
    }
}
