//! A migration from a StatefulSet of etcd 3.5 that behaves like Bitnami's chart.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::{
    CLUSTER, NAMESPACE, NODE_TIMEOUT, TIMEOUT, TestCluster, VERSION, cluster, node_of, restricted,
};
use crate::kube::archive;
use crate::process::until;

const START: &str = include_str!("../../manifests/etcd-start.sh");
const KEY: &str = include_str!("../../../../node/crates/jwt/testdata/rsa.pem");
const PASSWORD: &str = "s3cret";

/// The dry run, a join, a cut link, the chart's hook, the replacement and the finish, while a client
/// writes through the Service of the source.
pub(super) fn migrate_from_etcd(test: &TestCluster) -> Result<String> {
    let kube = &test.kube;
    let kubectl = |words: &[&str]| kube.kubectl(&[&["-n", NAMESPACE], words].concat());
    let migrate = |words: &[&str]| {
        let command = ["migrate", CLUSTER, "-n", NAMESPACE];
        kube.plugin(&[&command, words, &["--wait", "--timeout=300"]].concat())
    };
    // The new members have a node of their own, which can be cut off.
    let operator = test.leading_operator()?;
    let old_node = node_of(&operator)?;
    let nodes = test.nodes()?;
    let new_node = nodes.iter().find(|node| *node != old_node);
    let new_node = new_node.context("the migration needs two nodes")?.as_str();
    start_source(test, old_node)?;
    let url = format!("http://etcd.{NAMESPACE}.svc:2379");
    test.start_writer(&url, 1, &[new_node])?;

    let mut object = cluster(3, VERSION);
    let spec = &mut object["spec"];
    spec["podTemplate"] = json!({"nodeSelector": {"kubernetes.io/hostname": new_node}});
    spec["options"] = json!({"extraArgs": ["--bcrypt-cost=4"]});
    spec["auth"] = json!({
        "enabled": true, "allowWithoutTLS": true,
        "rootPasswordSecretName": "etcd", "rootPasswordSecretKey": "etcd-root-password",
        "jwt": {"secretName": "etcd-jwt-token", "secretKey": "jwt-token.pem", "ttl": "10m"},
    });
    spec["migration"] = json!({
        "from": {"endpoints": ["http://etcd:2379"], "statefulSetName": "etcd", "unusedNames": ["etcd-headless"]},
        "services": ["etcd"],
        "backup": {"volume": {"claimName": "backups"}},
    });
    kube.apply(&object)?;
    let shown = migrate(&[])?;
    ensure!(shown.contains("stop and remove etcd-0"), "{shown}");
    migrate(&["join"])?;
    until_served_by(test, CLUSTER)?;
    let gap_of_join = test.written()?.longest_gap_ms;

    kube.node(&["cut", new_node])?;
    until_served_by(test, "etcd")?;
    kube.node(&["heal", new_node])?;
    until_served_by(test, CLUSTER)?;

    let removed = test.members()?;
    run_hook(test)?;
    until("other members", 2 * NODE_TIMEOUT, || {
        let members = test.members()?;
        let are_new = members.iter().all(|member| !removed.contains(member));
        ensure!(are_new && members.len() == 3, "the members are {members:?}");
        Ok(())
    })?;
    until_served_by(test, CLUSTER)?;

    migrate(&["replace"])?;
    test.until_ready(3)?;
    until_source_is_stopped(test)?;
    kube.plugin(&["migrate", CLUSTER, "-n", NAMESPACE, "finish"])?;
    test.until_ready(3)?;
    until_served_by(test, CLUSTER)?;
    let count = test.written()?.acknowledged;
    test.client(&["check", &url, "1", &count.to_string()])?;

    kubectl(&["delete", "qb", "--all", "--timeout=120s"])?;
    kubectl(&["delete", "qc", CLUSTER, "--timeout=120s"])?;
    kube.kubectl(&["delete", "namespace", NAMESPACE, "--timeout=120s"])?;
    Ok(format!(
        "{count} writes verified, longest time without an acknowledged write in the join {gap_of_join} ms"
    ))
}

/// Waits until the Service of the source leads to Pods whose names have this beginning, and writes continue.
fn until_served_by(test: &TestCluster, name: &str) -> Result<()> {
    until(&format!("endpoints of {name}"), NODE_TIMEOUT, || {
        let of_service = "kubernetes.io/service-name=etcd";
        let path = "jsonpath={.items[*].endpoints[?(@.conditions.ready==true)].targetRef.name}";
        let words = ["get", "endpointslices", "-n", NAMESPACE, "-l", of_service];
        let pods = test.kube.kubectl(&[&words[..], &["-o", path]].concat())?;
        let mut names = pods.split(' ');
        ensure!(names.all(|pod| pod.starts_with(name)), "they are {pods:?}");
        Ok(())
    })?;
    let before = test.written()?.acknowledged;
    until("further writes", TIMEOUT, || {
        let now = test.written()?.acknowledged;
        ensure!(now > before + 100, "{now} writes");
        Ok(())
    })
}

/// The operator removes a member when it no longer serves. Its Pod can last longer, because etcd
/// waits for its open connections before it exits.
fn until_source_is_stopped(test: &TestCluster) -> Result<()> {
    let pods = test.kube.get(&["pods", "-n", NAMESPACE, "-l", "app=etcd"])?;
    for pod in pods["items"].as_array().into_iter().flatten() {
        let metadata = &pod["metadata"];
        ensure!(!metadata["deletionTimestamp"].is_null(), "{} is not deleted", metadata["name"]);
    }
    until("end of the Pods of etcd", TIMEOUT, || {
        let left =
            test.kube.kubectl(&["get", "pods", "-n", NAMESPACE, "-l", "app=etcd", "-o", "name"])?;
        ensure!(left.is_empty(), "still there: {left}");
        Ok(())
    })
}

fn etcdctl(test: &TestCluster, words: &[&str]) -> Result<String> {
    let user = format!("--user=root:{PASSWORD}");
    let exec = ["exec", "-n", NAMESPACE, "etcd-0", "--", "etcdctl", &user];
    let endpoint = ["--endpoints=127.0.0.1:2379"];
    test.kube.kubectl(&[&exec[..], &endpoint, words].concat())
}

/// What `helm upgrade` does: it removes every member that is not a Pod of the StatefulSet.
fn run_hook(test: &TestCluster) -> Result<()> {
    let members = etcdctl(test, &["member", "list"])?;
    for line in members.lines().filter(|line| !line.contains(", etcd-")) {
        let id = line.split(',').next().context("the line is empty")?;
        until("the removal by the hook", TIMEOUT, || {
            match etcdctl(test, &["member", "remove", id]) {
                Err(error) if !format!("{error:#}").contains("not found") => Err(error),
                _ => Ok(()),
            }
        })?;
    }
    Ok(())
}

/// Three members on one node, with a root password and JSON Web Tokens.
fn start_source(test: &TestCluster, node: &str) -> Result<()> {
    let kube = &test.kube;
    kube.node(&["image", &archive("old-etcd", "1")?.display().to_string()])?;
    kube.apply(&restricted(NAMESPACE))?;
    let labels = json!({"app": "etcd"});
    let port = |name, port| json!({"name": name, "port": port, "targetPort": name});
    let ports = json!([port("client", 2379), port("peer", 2380)]);
    let claim =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let set = json!({
        "replicas": 3, "serviceName": "etcd-headless", "podManagementPolicy": "Parallel",
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": source_pod(node)},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    });
    let headless = json!({"selector": labels, "ports": ports, "clusterIP": "None", "publishNotReadyAddresses": true});
    #[rustfmt::skip]
    let objects = [
        ("v1", "Secret", "etcd", "stringData", json!({"etcd-root-password": PASSWORD})),
        ("v1", "Secret", "etcd-jwt-token", "stringData", json!({"jwt-token.pem": KEY})),
        ("v1", "Service", "etcd", "spec", json!({"selector": labels, "ports": ports})),
        ("v1", "Service", "etcd-headless", "spec", headless),
        ("v1", "PersistentVolumeClaim", "backups", "spec", claim),
        ("apps/v1", "StatefulSet", "etcd", "spec", set),
    ];
    for (version, kind, name, field, value) in objects {
        let metadata = json!({"name": name, "namespace": NAMESPACE});
        kube.apply(
            &json!({"apiVersion": version, "kind": kind, "metadata": metadata, field: value}),
        )?;
    }
    let set = ["statefulset", "-n", NAMESPACE, "etcd"];
    kube.wait_for_fields(&set, "{.status.readyReplicas}", "3", NODE_TIMEOUT)?;
    etcdctl(test, &["user", "add", &format!("root:{PASSWORD}")])?;
    etcdctl(test, &["user", "grant-role", "root", "root"])?;
    etcdctl(test, &["auth", "enable"]).map(drop)
}

fn source_pod(node: &str) -> Value {
    let password = json!({"secretKeyRef": {"name": "etcd", "key": "etcd-root-password"}});
    json!({
        "nodeSelector": {"kubernetes.io/hostname": node},
        "securityContext": {"runAsNonRoot": true, "runAsUser": 1001, "fsGroup": 1001, "seccompProfile": {"type": "RuntimeDefault"}},
        "volumes": [{"name": "token", "secret": {"secretName": "etcd-jwt-token"}}],
        "containers": [{
            "name": "etcd",
            "image": "localhost/quorate-test-old-etcd:1",
            "command": ["bash", "-c", START],
            "env": [{"name": "NAMESPACE", "value": NAMESPACE}, {"name": "ROOT_PASSWORD", "valueFrom": password}],
            "ports": [{"name": "client", "containerPort": 2379}, {"name": "peer", "containerPort": 2380}],
            "readinessProbe": {"httpGet": {"path": "/readyz", "port": 2379}, "periodSeconds": 2},
            "volumeMounts": [{"name": "data", "mountPath": "/data"}, {"name": "token", "mountPath": "/token"}],
            "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
        }],
    })
}
