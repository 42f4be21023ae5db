//! Compares the objects as YAML with `testdata/`. `cargo xtask bless manifests` updates it.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use crd::{QuorateCluster, QuorateMember, Transport};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use serde::Serialize;
use serde_json::json;

use manifests::{
    Begin, HostTemplate, Settings, budget, certificate, client_service, member_object,
    network_policy, peer_service, pod, secret, server_names, template, volume_claim,
};

fn cluster(spec: &str) -> QuorateCluster {
    let text = format!(
        "apiVersion: quorate.dev/v1alpha1
kind: QuorateCluster
metadata: {{name: orders, namespace: shop, uid: 11111111-1111-1111-1111-111111111111}}
spec: {spec}
"
    );
    serde_yaml::from_str(&text).expect("a cluster")
}

/// A cluster without optional fields.
fn small() -> QuorateCluster {
    cluster("{version: 0.1.0, storage: {size: 1Gi}}")
}

/// A cluster with all optional fields.
fn large() -> QuorateCluster {
    cluster(
        "{replicas: 5, version: 0.1.0,
  image: {repository: registry.example/quorate, pullPolicy: Always, pullSecrets: [{name: pull}]},
  storage: {size: 20Gi, className: fast, retention: Delete},
  options: {quotaBackendBytes: 8Gi, autoCompaction: {mode: Revision, retention: '1000'}, snapshotCount: 5000,
            prefixBudgets: [{prefix: /registry/events/, size: 1Gi}, {prefix: logs/, size: 1000}],
            autoDefrag: false, heartbeatInterval: 50ms, electionTimeout: 1s500ms},
  membership: {domain: cluster.local},
  podTemplate: {labels: {team: orders, quorate.dev/cluster: other}, annotations: {note: x},
    resources: {requests: {cpu: 500m, memory: 2Gi}, limits: {memory: 2Gi}},
    affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: In, values: [ssd]}]}]}}},
    topologySpreadConstraints: [], nodeSelector: {disk: ssd}, tolerations: [{key: store, operator: Exists}],
    priorityClassName: high}}",
    )
}

fn member(cluster: &QuorateCluster, number: u64) -> QuorateMember {
    let mut member =
        member_object(cluster, number, number == 0, template(cluster, Transport::Plain));
    member.metadata.uid = Some("22222222-2222-2222-2222-222222222222".to_owned());
    member
}

fn settings(host: &str) -> Settings {
    Settings {
        image_repository: "mirror.example/quorate".to_owned(),
        member_host: HostTemplate::parse(host).expect("a template"),
        operator_namespace: "quorate-system".to_owned(),
        operator_labels: [("app".to_owned(), "operator".to_owned())].into(),
        migration_hosts: Vec::new(),
        cluster_domain: "cluster.local".to_owned(),
        pod_user: manifests::PodUser::default(),
    }
}

fn compare(name: &str, object: &impl Serialize) {
    let text = serde_yaml::to_string(object).expect("an object has a YAML form");
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(name);
    if std::env::var("QUORATE_BLESS").is_ok_and(|value| value == "1") {
        fs::create_dir_all(path.parent().expect("a folder")).expect("the workspace can be written");
        fs::write(&path, &text).expect("the workspace can be written");
    }
    let expected = fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(text, expected, "{name}; `cargo xtask bless manifests` updates it");
}

const DNS: &str = "{member}.{service}.{namespace}.svc";

#[test]
fn the_first_member_bootstraps_the_cluster_alone() {
    let cluster = small();
    let member = member(&cluster, 0);
    compare("member-0.yaml", &member);
    compare("pod-new.yaml", &pod(&cluster, &member, &settings(DNS), &Begin::New, true));
    compare("volume-retain.yaml", &volume_claim(&cluster, &member));
}

#[test]
fn a_pod_follows_the_template_and_stays_restricted() {
    let cluster = large();
    let member = member(&cluster, 7);
    let begin = Begin::Existing {
        members: vec![
            ("orders-3".to_owned(), vec!["http://a:2380".to_owned(), "http://b:2380".to_owned()]),
            ("orders-7".to_owned(), vec!["http://c:2380".to_owned()]),
        ],
        membership: Some("cdd48d4524601b8a".to_owned()),
    };
    compare("pod-existing.yaml", &pod(&cluster, &member, &settings(DNS), &begin, false));
    compare("volume-delete.yaml", &volume_claim(&cluster, &member));
}

#[test]
fn options_and_additions_of_the_spec_reach_the_pod() {
    let cluster = cluster(
        "{version: 0.1.0, image: {tag: patched, digest: 'sha256:0123'}, storage: {size: 1073741824, type: Memory, setOwner: true},
  options: {maxRequestBytes: 10Mi, maxTxnOps: 1024, logLevel: warn, logFormat: console, watchProgressNotifyInterval: 5s,
    advertisedClientAddresses: ['{member}.orders.example:2379', '[2001:db8::1]:443'],
    extraArgs: ['--metrics=extensive', '--feature-gates=LeaseCheckpoint=true']},
  podTemplate: {annotations: {cluster-autoscaler.kubernetes.io/safe-to-evict: 'false'}, resources: {limits: {memory: 64Mi}},
    securityContext: {runAsUser: 1000}, containerSecurityContext: {readOnlyRootFilesystem: false},
    serviceAccountName: store, automountServiceAccountToken: true, env: [{name: TZ, value: UTC}],
    volumes: [{name: logs, emptyDir: {}}], volumeMounts: [{name: logs, mountPath: /logs}],
    initContainers: [{name: first, image: a, securityContext: {runAsUser: 7}}], sidecars: [{name: ship, image: b}]}}",
    );
    let pod = pod(&cluster, &member(&cluster, 0), &settings(DNS), &Begin::New, true);
    compare("pod-additions.yaml", &pod);
    let (_, names) = server_names(&cluster);
    assert_eq!(names[names.len() - 2..], ["*.orders.example", "2001:db8::1"]);
}

#[test]
fn a_survivor_recovers_before_it_starts() {
    let cluster = small();
    let begin = Begin::Recover { member_id: 0xabc.into(), cluster_id: 0xdef.into() };
    compare(
        "pod-recover.yaml",
        &pod(&cluster, &member(&cluster, 2), &settings("{loopback}"), &begin, true),
    );
}

#[test]
fn a_pod_with_tls_mounts_its_certificate() {
    let cluster = small();
    let mut member = member(&cluster, 1);
    for (transport, file) in
        [(Transport::Mixed, "pod-mixed.yaml"), (Transport::Tls, "pod-tls.yaml")]
    {
        member.spec.template.transport = transport;
        // A member that was added before the change keeps its URL.
        let url = "http://orders-1.orders-peers.shop.svc:2380".to_owned();
        let begin =
            Begin::Existing { members: vec![("orders-1".to_owned(), vec![url])], membership: None };
        let begin = if transport == Transport::Tls { Begin::New } else { begin };
        compare(file, &pod(&cluster, &member, &settings(DNS), &begin, true));
    }
}

#[test]
fn a_certificate_has_the_names_of_services_and_pods() {
    let mut cluster = small();
    let issuer = serde_json::from_value(json!({"name": "shop-ca"})).expect("an issuer");
    cluster.spec.tls.extra_names = vec!["orders.example".to_owned(), "10.0.0.7".to_owned()];
    let (required, others) = server_names(&cluster);
    let names = [required, others].concat();
    let certificate =
        certificate(&cluster, "orders-server", "orders-issued", "orders-server", &names, &issuer);
    compare("certificate.yaml", &certificate);
    // With a domain of its own, the members use names that end in it.
    cluster.spec.membership.domain = Some("example.org".to_owned());
    let (required, _) = server_names(&cluster);
    let whole = "*.orders-peers.shop.svc.example.org".to_owned();
    assert!(required.contains(&whole), "{required:?}");
    // Clients look for a name without its port and its final dot.
    let extra = ["a.example.", "b_c.example:2379", "fd00::1", "::1"];
    cluster.spec.tls.extra_names = extra.map(str::to_owned).into();
    let (_, others) = server_names(&cluster);
    let expected = ["a.example", "b_c.example", "fd00::1", "::1"];
    assert_eq!(others[others.len() - 4..], expected);
}

#[test]
fn only_an_anti_affinity_of_the_user_replaces_the_default_one() {
    let affinity = |set: &str| {
        let cluster = cluster(&format!(
            "{{version: 0.1.0, storage: {{size: 1Gi}}, podTemplate: {{affinity: {set}}}}}"
        ));
        let pod = pod(&cluster, &member(&cluster, 0), &settings(DNS), &Begin::New, false);
        json!(pod.spec.and_then(|spec| spec.affinity))
    };
    let default = &affinity("null")["podAntiAffinity"];
    assert!(default.to_string().contains("kubernetes.io/hostname"), "{default}");
    for other in ["nodeAffinity", "podAffinity"] {
        let both = json!({other: {}, "podAntiAffinity": default});
        assert_eq!(affinity(&format!("{{{other}: {{}}}}")), both);
    }
    assert_eq!(affinity("{podAntiAffinity: {}}"), json!({"podAntiAffinity": {}}));
}

/// The scheduler must ignore the member that is replaced. Otherwise it could place the new member
/// next to another one.
#[test]
fn a_new_member_avoids_the_nodes_of_the_remaining_members() {
    let mut cluster = small();
    let selectors = |cluster: &QuorateCluster| {
        let one = member(cluster, 3);
        let pod = pod(cluster, &one, &settings(DNS), &Begin::New, false);
        let spec = serde_json::to_value(pod.spec).expect("a Pod has a JSON form");
        let preferred = "/affinity/podAntiAffinity/preferredDuringSchedulingIgnoredDuringExecution/0/podAffinityTerm/labelSelector";
        let spread = "/topologySpreadConstraints/0/labelSelector";
        [preferred, spread].map(|path| spec.pointer(path).cloned().expect("a selector"))
    };
    let all = json!({"matchLabels": {"quorate.dev/cluster": "orders"}});
    assert_eq!(selectors(&cluster), [all.clone(), all.clone()]);
    let operation = |kind: &str| {
        let status =
            json!({"operation": {"type": kind, "member": "orders-1", "joining": ["orders-3"]}});
        serde_json::from_value(status).expect("a status")
    };
    cluster.status = Some(operation("ReplaceMember"));
    let others = json!({
        "matchLabels": {"quorate.dev/cluster": "orders"},
        "matchExpressions": [{"key": "quorate.dev/member", "operator": "NotIn", "values": ["orders-1"]}],
    });
    assert_eq!(selectors(&cluster), [others.clone(), others]);
    cluster.status = Some(operation("RollMember"));
    assert_eq!(selectors(&cluster), [all.clone(), all]);
}

fn policy(cluster: &QuorateCluster) -> NetworkPolicy {
    network_policy(cluster, manifests::DefaultClients::Namespace, &settings(DNS))
}

#[test]
fn only_members_reach_the_peer_port() {
    compare("network-policy.yaml", &policy(&small()));
}

/// Policies are additive: a rule for everyone would override those that restrict clients.
#[test]
fn the_network_policy_allows_only_the_clients_of_the_spec() {
    let mut cluster = small();
    let allowed = |cluster: &QuorateCluster| {
        let policy = policy(cluster);
        let rules = policy.spec.and_then(|spec| spec.ingress);
        let rule = rules.and_then(|rules| rules.into_iter().nth(1));
        json!(rule.and_then(|rule| rule.from))
    };
    let members = json!({"podSelector": {"matchLabels": {"quorate.dev/cluster": "orders"}}});
    let operator = json!({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "quorate-system"}}});
    let backups = json!({"podSelector": {"matchLabels": {"quorate.dev/backup-of": "orders"}}});
    cluster.spec.network_policy.clients = Some(Vec::new());
    assert_eq!(allowed(&cluster), json!([members, operator, backups]));
    let client = json!({"podSelector": {"matchLabels": {"app": "shop"}}});
    cluster.spec.network_policy.clients =
        serde_json::from_value(json!([client])).expect("a list of peers");
    assert_eq!(allowed(&cluster), json!([members, operator, client, backups]));
}

#[test]
fn services_and_disruption_budget() {
    compare("service-peers.yaml", &peer_service(&small()));
    compare("service-clients.yaml", &client_service(&small()));
    compare("budget.yaml", &budget(&small(), 2));
}

/// The start arguments differ between Pods of the same revision, so they are not part of it.
#[test]
fn a_pod_has_the_label_of_its_revision() {
    let cluster = small();
    let label = |begin: &Begin| {
        let pod = pod(&cluster, &member(&cluster, 0), &settings(DNS), begin, true);
        pod.metadata.labels.expect("labels")[manifests::REVISION_LABEL].clone()
    };
    let joins = Begin::Existing { members: Vec::new(), membership: None };
    assert_eq!(label(&Begin::New), label(&joins));
    assert_eq!(label(&Begin::New), manifests::revision(&template(&cluster, Transport::Plain)));
}

/// An owner reference that blocks the deletion of its owner requires a permission on
/// `*/finalizers`, which the operator does not have.
#[test]
fn owner_references_do_not_block_the_deletion_of_the_owner() {
    let cluster = small();
    let one = member(&cluster, 0);
    let pod = pod(&cluster, &one, &settings(DNS), &Begin::New, true);
    let owned = [
        one.metadata,
        pod.metadata,
        peer_service(&cluster).metadata,
        client_service(&cluster).metadata,
        budget(&cluster, 2).metadata,
        policy(&cluster).metadata,
        secret(&cluster, "orders-ca", BTreeMap::new(), BTreeMap::new()).metadata,
    ];
    for object in owned {
        let owners = object.owner_references.unwrap_or_default();
        assert_eq!(owners.len(), 1, "{:?}", object.name);
        assert_eq!(owners[0].controller, Some(true), "{:?}", object.name);
        assert_eq!(owners[0].block_owner_deletion, None, "{:?}", object.name);
    }
}

/// A panel with a metric that no longer exists would stay empty.
#[test]
fn the_metrics_of_the_dashboard_exist() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let text = fs::read_to_string(workspace.join("charts/quorate-operator/files/dashboard.json"))
        .expect("a file of the workspace");
    let mut sources = String::new();
    for folder in ["node/crates/server/src", "node/crates/rpc/src", "operator/src"] {
        for entry in walkdir::WalkDir::new(workspace.join(folder)) {
            let entry = entry.expect("a folder of the workspace");
            let path = entry.path();
            if path.extension().is_some_and(|extension| extension == "rs") {
                sources.push_str(&fs::read_to_string(path).expect("a file of the workspace"));
            }
        }
    }
    let word = |c: char| !(c.is_ascii_alphanumeric() || c == '_');
    let prefixes = ["etcd_", "grpc_server_", "process_", "quorate_operator_"];
    let mut seen = 0;
    for name in
        text.split(word).filter(|word| prefixes.iter().any(|prefix| word.starts_with(prefix)))
    {
        let name = name.strip_suffix("_bucket").unwrap_or(name);
        assert!(sources.contains(&format!("\"{name}\"")), "the metric {name} does not exist");
        seen += 1;
    }
    assert!(seen > 15, "only {seen} metrics were found");
}

#[test]
fn the_peer_port_admits_a_source_until_the_record_shows_that_it_has_left() {
    for (stage, peers) in [(None, 2), (Some("Reversible"), 2), (Some("Replaced"), 1)] {
        let mut cluster = small();
        let from = serde_json::json!({"from": {"endpoints": ["http://etcd:2379"]}});
        cluster.spec.migration = serde_json::from_value(from).expect("a migration");
        let record = stage.map(|stage| serde_json::json!({"stage": stage}));
        let status = serde_json::json!({"migration": {"record": record}});
        cluster.status = serde_json::from_value(status).expect("a status");
        let default = manifests::DefaultClients::Nobody;
        let policy = manifests::network_policy(&cluster, default, &settings(DNS));
        let rules = policy.spec.and_then(|spec| spec.ingress).expect("rules");
        assert_eq!(rules[0].from.as_ref().map(Vec::len), Some(peers), "{stage:?}");
    }
}
