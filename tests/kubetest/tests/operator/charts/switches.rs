//! Tests that every value of both charts changes the rendered objects as intended.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use serde_json::{Value, json};

use super::{chart, ok, world_with_helm};
use crate::world::World;

/// A value in the format of `--set`, other values that it requires, the kind and a JSON pointer of
/// the affected field, and the expected values of this field in all rendered objects that have it.
/// `[]` means that no object has it.
type Switch = (&'static str, &'static [&'static str], &'static str, &'static str, &'static str);

const CONTAINER: &str = "/spec/template/spec/containers/0";
const POD: &str = "/spec/template/spec";
const MONITORED: &[&str] = &["metrics.serviceMonitor.enabled=true"];
const ALERTING: &[&str] = &["metrics.prometheusRule.enabled=true"];
const TO_VIEW: &str = "/metadata/labels/rbac.authorization.k8s.io~1aggregate-to-view";
const TO_EDIT: &str = "/metadata/labels/rbac.authorization.k8s.io~1aggregate-to-edit";
const SCHEDULE: &str = "QuorateBackupSchedule";
const CLAIM: &str = "PersistentVolumeClaim";
const ON_CLAIM: &[&str] = &["backup.enabled=true", "backup.claim.create=true"];
const SHOWN: &[&str] = &["dashboard.enabled=true"];

/// The values of the operator's chart. `CONTAINER` and `POD` in a JSON pointer stand for these
/// paths in the Deployment.
const OPERATOR: &[Switch] = &[
    ("nameOverride=ops", &[], "Deployment", "/metadata/name", r#"["q-ops"]"#),
    ("fullnameOverride=all", &[], "Deployment", "/metadata/name", r#"["all"]"#),
    (
        "image.repository=r.example/op",
        &["image.tag=v1"],
        "Deployment",
        "CONTAINER/image",
        r#"["r.example/op:v1"]"#,
    ),
    (
        "image.tag=1.2.3",
        &["image.repository=op"],
        "Deployment",
        "CONTAINER/image",
        r#"["op:1.2.3"]"#,
    ),
    (
        "image.pullPolicy=Always",
        &["image.repository=r.example/op"],
        "Deployment",
        "CONTAINER/imagePullPolicy",
        r#"["Always"]"#,
    ),
    (
        "image.pullSecrets={a,b}",
        &[],
        "Deployment",
        "POD/imagePullSecrets",
        r#"[[{"name":"a"},{"name":"b"}]]"#,
    ),
    (
        "image.pullSecrets={a,b}",
        &[],
        "Pod",
        "/spec/imagePullSecrets",
        r#"[[{"name":"a"},{"name":"b"}]]"#,
    ),
    (
        "memberImage.repository=r.example/q",
        &[],
        "Deployment",
        "CONTAINER/args/0",
        r#"["--image-repository=r.example/q"]"#,
    ),
    ("watchNamespace=shop", &[], "Deployment", "CONTAINER/args/0", r#"["--namespace=shop"]"#),
    ("watchNamespace=shop", &["rbac.clusterReads=false"], "ClusterRole", "/metadata/name", "[]"),
    ("watchNamespaces={a,b}", &[], "Role", "/metadata/namespace", r#"["default","a","a","b","b"]"#),
    ("watchNamespace=a\\,b", &[], "Deployment", "CONTAINER/args/0", r#"["--namespace=a,b"]"#),
    (
        "watchNamespaces={a,b}",
        MONITORED,
        "ServiceMonitor",
        "/spec/namespaceSelector",
        r#"[{"matchNames":["a","b"]}]"#,
    ),
    (
        "global.imageRegistry=r.example/m",
        &["image.tag=v1"],
        "Deployment",
        "CONTAINER/image",
        r#"["r.example/m/quorate/quorate-operator:v1"]"#,
    ),
    (
        "global.imageRegistry=r.example/m",
        &["image.tag=v1"],
        "Deployment",
        "CONTAINER/args/0",
        r#"["--image-repository=r.example/m/quorate/quorate"]"#,
    ),
    (
        "global.imagePullSecrets={a}",
        &["image.pullSecrets[0].name=b"],
        "Deployment",
        "POD/imagePullSecrets",
        r#"[[{"name":"a"},{"name":"b"}]]"#,
    ),
    (
        "imagePullSecrets[0].name=a",
        &["image.pullSecrets={b,a}"],
        "Deployment",
        "POD/imagePullSecrets",
        r#"[[{"name":"a"},{"name":"b"}]]"#,
    ),
    ("replicas=3", &[], "Deployment", "/spec/replicas", "[3]"),
    ("replicas=1", &[], "PodDisruptionBudget", "/metadata/name", "[]"),
    ("podDisruptionBudget.enabled=false", &[], "PodDisruptionBudget", "/metadata/name", "[]"),
    ("rbac.create=false", &[], "PodDisruptionBudget", "/metadata/name", "[]"),
    ("priorityClass.create=false", &[], "PriorityClass", "/metadata/name", "[]"),
    ("priorityClass.create=false", &[], "Deployment", "POD/priorityClassName", "[]"),
    ("priorityClassName=high", &[], "PriorityClass", "/metadata/name", "[]"),
    ("rbac.aggregate=false", &[], "ClusterRole", TO_VIEW, "[]"),
    ("rbac.aggregate=false", &[], "ClusterRole", TO_EDIT, "[]"),
    ("migration.allowedHosts={10.1.*}", &[], "ClusterRole", TO_EDIT, "[]"),
    (
        "tolerations[0].key=node.kubernetes.io/unreachable",
        &[],
        "Deployment",
        "POD/tolerations/1/key",
        r#"["node.kubernetes.io/not-ready"]"#,
    ),
    ("tolerations[0].key=pool", &[], "Deployment", "POD/tolerations/2/tolerationSeconds", "[20]"),
    (
        "affinity.podAntiAffinity.any=a",
        &["affinity.nodeAffinity.any=a"],
        "Deployment",
        "POD/affinity/podAntiAffinity/preferredDuringSchedulingIgnoredDuringExecution",
        "[]",
    ),
    ("log.format=text", &[], "Deployment", "CONTAINER/args/5", r#"["--log-format=text"]"#),
    (
        "log.level=debug",
        &[],
        "Deployment",
        "CONTAINER/env/0",
        r#"[{"name":"QUORATE_LOG","value":"debug"}]"#,
    ),
    (
        "migration.allowedHosts={10.1.*}",
        &[],
        "Deployment",
        "CONTAINER/args/5",
        r#"["--migration-host=10.1.*"]"#,
    ),
    (
        "migration.clusterDomain=k8s.example",
        &[],
        "Deployment",
        "CONTAINER/args/5",
        r#"["--cluster-domain=k8s.example"]"#,
    ),
    (
        "extraArgs={--concurrency=2}",
        &[],
        "Deployment",
        "CONTAINER/args/6",
        r#"["--concurrency=2"]"#,
    ),
    ("crds.install=false", &[], "CustomResourceDefinition", "/metadata/name", "[]"),
    ("rbac.create=false", &[], "Role", "/metadata/name", "[]"),
    ("rbac.create=false", &[], "ClusterRole", "/metadata/name", "[]"),
    ("rbac.clusterReads=false", &["watchNamespace=shop"], "ClusterRole", "/metadata/name", "[]"),
    (
        "rbac.clusterReads=false",
        &["watchNamespace=shop"],
        "ClusterRoleBinding",
        "/metadata/name",
        "[]",
    ),
    ("serviceAccount.create=false", &[], "ServiceAccount", "/metadata/name", "[]"),
    ("serviceAccount.create=false", &[], "Deployment", "POD/serviceAccountName", r#"["default"]"#),
    ("serviceAccount.name=other", &[], "ServiceAccount", "/metadata/name", r#"["other"]"#),
    ("serviceAccount.name=other", &[], "Deployment", "POD/serviceAccountName", r#"["other"]"#),
    (
        "serviceAccount.name=other",
        &["watchNamespace=shop", "rbac.clusterReads=false"],
        "RoleBinding",
        "/subjects/0/name",
        r#"["other","other"]"#,
    ),
    (
        "serviceAccount.annotations.role=a",
        &[],
        "ServiceAccount",
        "/metadata/annotations/role",
        r#"["a"]"#,
    ),
    (
        "resources.requests.cpu=250m",
        &[],
        "Deployment",
        "CONTAINER/resources/requests/cpu",
        r#"["250m"]"#,
    ),
    (
        "resources.requests.memory=64Mi",
        &[],
        "Deployment",
        "CONTAINER/resources/requests/memory",
        r#"["64Mi"]"#,
    ),
    (
        "resources.limits.memory=1Gi",
        &[],
        "Deployment",
        "CONTAINER/resources/limits/memory",
        r#"["1Gi"]"#,
    ),
    ("podLabels.team=a", &[], "Deployment", "/spec/template/metadata/labels/team", r#"["a"]"#),
    (
        "podAnnotations.note=a",
        &[],
        "Deployment",
        "/spec/template/metadata/annotations/note",
        r#"["a"]"#,
    ),
    ("nodeSelector.disk=fast", &[], "Deployment", "POD/nodeSelector", r#"[{"disk":"fast"}]"#),
    (
        "tolerations[0].operator=Exists",
        &[],
        "Deployment",
        "POD/tolerations",
        r#"[[{"operator":"Exists"}]]"#,
    ),
    (
        "affinity.podAntiAffinity.any=a",
        &[],
        "Deployment",
        "POD/affinity",
        r#"[{"podAntiAffinity":{"any":"a"}}]"#,
    ),
    ("priorityClassName=high", &[], "Deployment", "POD/priorityClassName", r#"["high"]"#),
    ("networkPolicy.enabled=false", &[], "NetworkPolicy", "/metadata/name", "[]"),
    (
        "imagePolicy.allowedRepositories={a}",
        &[],
        "ValidatingAdmissionPolicy",
        "/spec/variables/0/name",
        r#"["allowed"]"#,
    ),
    ("deletionPolicy.enabled=false", &[], "ValidatingAdmissionPolicy", "/metadata/name", "[]"),
    (
        "deletionPolicy.enabled=false",
        &[],
        "ValidatingAdmissionPolicyBinding",
        "/metadata/name",
        "[]",
    ),
    (
        "watchNamespace=shop",
        &[],
        "ValidatingAdmissionPolicy",
        "/spec/matchConstraints/namespaceSelector/matchExpressions/0/values",
        r#"[["shop"]]"#,
    ),
    (
        "fullnameOverride=all",
        &[],
        "ValidatingAdmissionPolicyBinding",
        "/spec/policyName",
        r#"["default-all-crds", "default-all-deletion"]"#,
    ),
    ("metrics.service.enabled=false", &[], "Service", "/metadata/name", "[]"),
    ("metrics.service.enabled=false", &[], "Pod", "/metadata/name", "[]"),
    ("metrics.service.port=9090", &[], "Service", "/spec/ports/0/port", "[9090]"),
    (
        "metrics.service.port=9090",
        &[],
        "Pod",
        "/spec/containers/0/args/1",
        r#"["http://q-quorate-operator-metrics.default.svc:9090/readyz"]"#,
    ),
    (
        "metrics.serviceMonitor.enabled=true",
        &[],
        "ServiceMonitor",
        "/metadata/name",
        r#"["q-quorate-operator","q-quorate-operator-members"]"#,
    ),
    (
        "metrics.serviceMonitor.interval=5s",
        MONITORED,
        "ServiceMonitor",
        "/spec/endpoints/0/interval",
        r#"["5s","5s"]"#,
    ),
    (
        "metrics.serviceMonitor.labels.release=a",
        MONITORED,
        "ServiceMonitor",
        "/metadata/labels/release",
        r#"["a","a"]"#,
    ),
    (
        "metrics.serviceMonitor.members=false",
        MONITORED,
        "ServiceMonitor",
        "/metadata/name",
        r#"["q-quorate-operator"]"#,
    ),
    (
        "watchNamespace=shop",
        MONITORED,
        "ServiceMonitor",
        "/spec/namespaceSelector",
        r#"[{"matchNames":["shop"]}]"#,
    ),
    (
        "metrics.prometheusRule.enabled=true",
        &[],
        "PrometheusRule",
        "/metadata/name",
        r#"["q-quorate-operator"]"#,
    ),
    (
        "metrics.prometheusRule.labels.release=a",
        ALERTING,
        "PrometheusRule",
        "/metadata/labels/release",
        r#"["a"]"#,
    ),
    (
        "metrics.prometheusRule.alertLabels.team=a",
        ALERTING,
        "PrometheusRule",
        "/spec/groups/0/rules/0/labels",
        r#"[{"severity":"warning","team":"a"}]"#,
    ),
    (
        "metrics.prometheusRule.disabled={etcdMembersDown}",
        ALERTING,
        "PrometheusRule",
        "/spec/groups/0/rules/0/alert",
        r#"["etcdInsufficientMembers"]"#,
    ),
    (
        "dashboard.enabled=true",
        &[],
        "ConfigMap",
        "/metadata/name",
        r#"["q-quorate-operator-dashboard"]"#,
    ),
    (
        "dashboard.labels.grafana_dashboard=yes",
        SHOWN,
        "ConfigMap",
        "/metadata/labels/grafana_dashboard",
        r#"["yes"]"#,
    ),
    ("dashboard.labels.folder=a", SHOWN, "ConfigMap", "/metadata/labels/folder", r#"["a"]"#),
];

/// The values of the cluster's chart.
const CLUSTER: &[Switch] = &[
    (
        "rollout.haltAfterFirst=true",
        &[],
        "QuorateCluster",
        "/spec/rollout/haltAfterFirst",
        "[true]",
    ),
    ("placement.spread=Zones", &[], "QuorateCluster", "/spec/placement/spread", r#"["Zones"]"#),
    (
        "backup.enabled=true",
        &["backup.claim.create=true"],
        SCHEDULE,
        "/spec/clusterName",
        r#"["q"]"#,
    ),
    ("backup.schedule=@hourly", ON_CLAIM, SCHEDULE, "/spec/schedule", r#"["@hourly"]"#),
    ("backup.retention.count=3", ON_CLAIM, SCHEDULE, "/spec/retention/count", "[3]"),
    (
        "backup.claim.create=true",
        &["backup.enabled=true", "backup.store.volume.claimName=mine"],
        CLAIM,
        "/metadata/name",
        r#"["mine"]"#,
    ),
    ("backup.claim.size=1Ti", ON_CLAIM, CLAIM, "/spec/resources/requests/storage", r#"["1Ti"]"#),
    ("backup.claim.className=slow", ON_CLAIM, CLAIM, "/spec/storageClassName", r#"["slow"]"#),
    (
        "backup.claim.accessMode=ReadWriteMany",
        ON_CLAIM,
        CLAIM,
        "/spec/accessModes/0",
        r#"["ReadWriteMany"]"#,
    ),
    ("backup.claim.accessMode=ReadWriteMany", ON_CLAIM, SCHEDULE, "/spec/podTemplate", "[]"),
    (
        "podTemplate.runtimeClassName=a",
        ON_CLAIM,
        SCHEDULE,
        "/spec/podTemplate/runtimeClassName",
        r#"["a"]"#,
    ),
    (
        "backup.podTemplate.schedulerName=own",
        &["backup.enabled=true", "backup.claim.create=true", "podTemplate.schedulerName=a"],
        SCHEDULE,
        "/spec/podTemplate/schedulerName",
        r#"["own"]"#,
    ),
    ("service.type=NodePort", &[], "QuorateCluster", "/spec/service/type", r#"["NodePort"]"#),
    ("peerService.labels.a=b", &[], "QuorateCluster", "/spec/peerService/labels/a", r#"["b"]"#),
    ("storage.size=8589934592", &[], "QuorateCluster", "/spec/storage/size", "[8589934592]"),
    ("name=orders", &[], "QuorateCluster", "/metadata/name", r#"["orders"]"#),
    ("labels.team=a", &[], "QuorateCluster", "/metadata/labels/team", r#"["a"]"#),
    ("annotations.note=a", &[], "QuorateCluster", "/metadata/annotations/note", r#"["a"]"#),
    (
        "global.imageRegistry=r.example",
        &[],
        "QuorateCluster",
        "/spec/image/repository",
        r#"["r.example/quorate/quorate"]"#,
    ),
    (
        "global.imageRegistry=r.example/",
        &["image.repository=old:5000/a/q"],
        "QuorateCluster",
        "/spec/image/repository",
        r#"["r.example/a/q"]"#,
    ),
    (
        "global.imagePullSecrets={a}",
        &["image.pullSecrets[0].name=b"],
        "QuorateCluster",
        "/spec/image/pullSecrets",
        r#"[[{"name":"a"},{"name":"b"}]]"#,
    ),
    (
        "imagePullSecrets[0].name=a",
        &["image.pullSecrets={b,a}"],
        "QuorateCluster",
        "/spec/image/pullSecrets",
        r#"[[{"name":"a"},{"name":"b"}]]"#,
    ),
    ("replicas=5", &[], "QuorateCluster", "/spec/replicas", "[5]"),
    ("version=9.8.7", &[], "QuorateCluster", "/spec/version", r#"["9.8.7"]"#),
    ("storage.size=9Gi", &[], "QuorateCluster", "/spec/storage/size", r#"["9Gi"]"#),
    ("storage.retention=Delete", &[], "QuorateCluster", "/spec/storage/retention", r#"["Delete"]"#),
    ("storage.className=fast", &[], "QuorateCluster", "/spec/storage/className", r#"["fast"]"#),
    ("deletionProtection=true", &[], "QuorateCluster", "/spec/deletionProtection", "[true]"),
    (
        "networkPolicy.enabled=false",
        &[],
        "QuorateCluster",
        "/spec/networkPolicy/enabled",
        "[false]",
    ),
    ("tls.enabled=true", &[], "QuorateCluster", "/spec/tls/enabled", "[true]"),
    ("auth.enabled=true", &["tls.enabled=true"], "QuorateCluster", "/spec/auth/enabled", "[true]"),
    ("paused=true", &[], "QuorateCluster", "/spec/paused", "[true]"),
    (
        "migration.from.endpoints={http://etcd:2379}",
        &[],
        "QuorateCluster",
        "/spec/migration/from/endpoints/0",
        r#"["http://etcd:2379"]"#,
    ),
    ("bootstrap.adopt=true", &[], "QuorateCluster", "/spec/bootstrap/adopt", "[true]"),
    (
        "image.repository=r.example/q",
        &[],
        "QuorateCluster",
        "/spec/image/repository",
        r#"["r.example/q"]"#,
    ),
    (
        "membership.allowEvenReplicas=true",
        &[],
        "QuorateCluster",
        "/spec/membership/allowEvenReplicas",
        "[true]",
    ),
    ("options.snapshotCount=5000", &[], "QuorateCluster", "/spec/options/snapshotCount", "[5000]"),
    (
        "podDisruptionBudget.enabled=false",
        &[],
        "QuorateCluster",
        "/spec/podDisruptionBudget/enabled",
        "[false]",
    ),
    (
        "podTemplate.priorityClassName=high",
        &[],
        "QuorateCluster",
        "/spec/podTemplate/priorityClassName",
        r#"["high"]"#,
    ),
];

/// A value that only helm reads, as the condition of a parent chart; gitops.rs tests it.
const HELM_VALUE: &str = "enabled";

type Documents = Vec<Value>;

pub(super) fn documents(text: &str) -> Documents {
    text.split("\n---")
        .map(|document| {
            serde_yaml::from_str(document).unwrap_or_else(|error| panic!("{error}: {document}"))
        })
        .filter(|document: &Value| !document.is_null())
        .collect()
}

/// Renders a chart with these values.
pub(crate) fn rendered(world: &World, name: &str, values: &[&str]) -> Documents {
    let path = chart(name);
    let mut words = vec!["template", "q", path.to_str().expect("the path is valid UTF-8")];
    let set: Vec<String> = values.iter().map(|value| format!("--set={value}")).collect();
    words.extend(set.iter().map(String::as_str));
    documents(&ok(world, &words))
}

/// The values of a field in all objects of a kind that have it.
fn at(documents: &Documents, kind: &str, pointer: &str) -> Value {
    let pointer = pointer.replace("CONTAINER", CONTAINER).replace("POD", POD);
    let objects = documents.iter().filter(|object| object["kind"] == kind);
    objects.filter_map(|object| object.pointer(&pointer)).cloned().collect()
}

/// Collects the paths of all values in a file, including empty maps and lists.
fn paths(value: &Value, path: &str, into: &mut BTreeSet<String>) {
    match value.as_object().filter(|fields| !fields.is_empty()) {
        None => {
            into.insert(path.to_owned());
        }
        Some(fields) => {
            for (name, field) in fields {
                let path = match path {
                    "" => name.clone(),
                    _ => format!("{path}.{name}"),
                };
                paths(field, &path, into);
            }
        }
    }
}

fn assert_every_value_has_a_switch(name: &str, switches: &[Switch]) {
    let read =
        |file: &str| fs::read_to_string(chart(name).join(file)).expect("the file is readable");
    let values: Value = serde_yaml::from_str(&read("values.yaml")).expect("the text is valid YAML");
    let schema: Value =
        serde_json::from_str(&read("values.schema.json")).expect("the text is valid JSON");
    let mut required = BTreeSet::new();
    paths(&values, "", &mut required);
    // Add those that only the schema has.
    let properties = schema["properties"].as_object().expect("the schema has properties");
    required.extend(properties.keys().filter(|key| values[*key].is_null()).cloned());
    required.remove(HELM_VALUE);
    let set: Vec<&str> =
        switches.iter().filter_map(|(set, ..)| set.split_once('=').map(|(path, _)| path)).collect();
    let missing: Vec<&String> = required
        .iter()
        .filter(|path| {
            !set.iter().any(|set| {
                let rest = set.strip_prefix(path.as_str());
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
            })
        })
        .collect();
    assert!(missing.is_empty(), "no switch of {name} sets {missing:?}");
}

#[test]
fn every_chart_value_changes_the_rendered_objects() {
    let Some(world) = world_with_helm("every_chart_value_changes_the_rendered_objects") else {
        return;
    };
    for (name, switches) in [("quorate-operator", OPERATOR), ("quorate", CLUSTER)] {
        assert_every_value_has_a_switch(name, switches);
        let mut before: BTreeMap<Vec<&str>, Documents> = BTreeMap::new();
        let mut after: BTreeMap<Vec<&str>, Documents> = BTreeMap::new();
        for (set, others, kind, pointer, expected) in switches {
            let expected: Value = serde_json::from_str(expected).expect("the table has valid JSON");
            let mut others = others.to_vec();
            // The CRDs take most of the time of a rendering.
            if name == "quorate-operator" && *kind != "CustomResourceDefinition" {
                others.insert(0, "crds.install=false");
            }
            let without =
                before.entry(others.clone()).or_insert_with(|| rendered(world, name, &others));
            let unset_value = at(without, kind, pointer);
            assert_ne!(unset_value, expected, "{name}: without {set}, {kind}{pointer}");
            let all = [&[*set][..], &others].concat();
            let with = after.entry(all.clone()).or_insert_with(|| rendered(world, name, &all));
            let set_value = at(with, kind, pointer);
            assert_eq!(set_value, expected, "{name}: with {set}, {kind}{pointer}");
        }
    }
}

#[test]
fn the_dashboard_is_valid() {
    let Some(world) = world_with_helm("the_dashboard_is_valid") else {
        return;
    };
    let documents = rendered(world, "quorate-operator", SHOWN);
    let texts = at(&documents, "ConfigMap", "/data/quorate.json");
    let text = texts[0].as_str().expect("one ConfigMap with one dashboard");
    let dashboard: Value = serde_json::from_str(text).expect("the dashboard is JSON");
    let panels = dashboard["panels"].as_array().expect("the dashboard has panels");
    assert!(panels.iter().any(|panel| panel["targets"][0]["expr"] != json!(null)), "{dashboard}");
    assert!(dashboard["title"].is_string() && dashboard["uid"].is_string());
}
