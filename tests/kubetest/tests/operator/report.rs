//! Tests of `kubectl quorate report`, with the command of docs/on-call/support-report.md.
//!
//! No kubelet serves logs or forwards ports here, so a script in front of kubectl does that.
//! Everything that must not be in a report has the word `canary`.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::backup::assert_contains;
use crate::cluster::{Cluster, STEP, spec};
use crate::existing_data::schedule_on_volume;
use crate::fake_kubelet::IGNORED_LABEL;
use crate::operator::{Operator, Options};
use crate::pages::Page;
use crate::world::world;

/// In its directory, `POD.log` is a log, `POD.address` serves metrics, and `POD.hangs` is a node
/// that never responds.
const KUBECTL: &str = r#"#!/bin/sh
dir=${0%/*}
verb= pod= container=
for word in "$@"; do
    case $word in
        logs | exec | port-forward) verb=${verb:-$word} ;;
        --container=*) container=${word#*=} ;;
        -*) ;;
        *) [ -n "$verb" ] && pod=${pod:-${word#pod/}} ;;
    esac
done
[ -e "$dir/$pod.hangs" ] && exec sleep 600
case $verb-$container in
    logs-quorate | logs-quorate-backup | logs-operator) exec cat "$dir/$pod.log" ;;
    logs-*) exec echo canary-in-the-log-of-a-sidecar ;;
    port-forward-) exec echo "Forwarding from $(cat "$dir/$pod.address") -> 0" ;;
esac
PATH=${PATH#*"$dir":} exec kubectl "$@"
"#;

#[test]
fn a_report_has_the_evidence_and_no_secret_and_lists_what_it_lacks() {
    let Some(world) = world("a_report_has_the_evidence_and_no_secret_and_lists_what_it_lacks")
    else {
        return;
    };
    let mut cluster = Cluster::planned(world, "report");
    cluster.name = "orders".to_owned();
    let namespace = cluster.ns.name.as_str();
    let operator = Operator::start(world, &Options::of(namespace));
    let mut page = Page::open(world, namespace, "on-call/support-report.md");
    plant_canaries(&cluster, &page);
    let dir = serve_pods(&cluster, &operator);
    let with_pods = format!("PATH='{}':$PATH\n", dir.display());
    let terminal = PathBuf::from(page.shell("pwd").trim());

    page.replace("kubectl quorate", &format!("{with_pods}kubectl-quorate"));
    let summary = page.run("Write a support report");
    world.kubectl(&["delete", "node", namespace]);
    // The nodes of the fake kubelet have no objects.
    let gaps = summary.lines().skip_while(|line| *line != "Not collected:").skip(1);
    let gaps = gaps.take_while(|line| !line.is_empty());
    let gaps: Vec<&str> = gaps.filter(|gap| !gap.starts_with("  the node n")).collect();
    assert_eq!(gaps, ["  logs/manual-save/quorate-backup.log: the Pod has no node"]);
    let files = read_files(&terminal);
    for (file, part) in [
        ("objects/cluster.json", "\"name\": \"TOKEN\""),
        ("objects/members.json", "--distributed-tracing-instance-id=[removed]"),
        ("objects/pods.json", "--name=orders-2"),
        ("objects/claims.json", "\"name\": \"backups\""),
        ("objects/services.json", "orders-peers"),
        ("objects/budget.json", "PodDisruptionBudget"),
        ("objects/schedules.json", "nightly"),
        ("objects/backups.json", "manual"),
        ("objects/events.json", "https://[removed]@disks.invalid/a?[removed] with [removed]"),
        ("objects/events.json", "QuorateCluster"),
        ("objects/nodes.json", "kubernetes.io/hostname"),
        ("explain.txt", "the largest prefixes are [removed]"),
        ("metrics/orders-1.txt", "etcd_server_has_leader 1"),
        ("logs/orders-0/quorate.log", "put:<key:[removed]"),
        ("logs/orders-1/quorate.previous.log", "became"),
        ("logs/nightly-archive/quorate-backup.log", ""),
        (&format!("metrics/operator/operator-a.{namespace}.txt"), "cluster=\"orders\""),
        (&format!("logs/operator/operator-a.{namespace}/operator.log"), "orders-2"),
        (&format!("logs/operator/operator-b.{namespace}/operator.log"), "QuorateBackupSchedule"),
    ] {
        assert_contains(files.get(file).unwrap_or_else(|| panic!("{file}: {summary}")), part);
    }
    // The sources have them, so the report has removed them.
    assert_contains(&world.kubelet.log(namespace, "orders-0"), "/canary-key");
    assert_contains(&operator.log(), "canary-neighbor");
    assert_contains(&operator.metrics(), "canary-neighbor");

    // No quorum, a node that hangs, and a user who may read only the cluster and its Pods.
    for member in ["orders-0", "orders-2"] {
        world.kubelet.stop(namespace, member);
    }
    cluster.until("no quorum", STEP, |object| {
        crate::cluster::condition(object, "Available") == "False"
    });
    fs::write(dir.join("orders-0.hangs"), "").expect("the test directory is writable");
    let resources = "--resource=quorateclusters,quoratemembers,pods";
    cluster.kubectl(&["create", "role", "reader", "--verb=get,list", resources]);
    cluster.kubectl(&["create", "rolebinding", "reader", "--role=reader", "--user=reader"]);
    let began = Instant::now();
    page.shell(&format!(
        "{with_pods}rm -r quorate-report-*; kubectl-quorate report orders --as=reader --timeout=60; tar -xzf quorate-report-*"
    ));
    assert!(began.elapsed() < Duration::from_secs(70), "{:?}", began.elapsed());
    let files = read_files(&terminal);
    for gap in [
        "logs/orders-0/quorate.log: kubectl did not finish within 15s",
        "metrics/orders-0.txt: `kubectl port-forward pod/orders-0` opened no local port",
        "metrics/orders-2.txt: Connection refused",
        "objects/events.json: Error from server (Forbidden)",
        "the node n1: Error from server (Forbidden)",
    ] {
        assert_contains(&files["summary.txt"], gap);
    }
    assert_contains(&files["explain.txt"], "no quorum");
    assert_contains(&files["logs/orders-2/quorate.log"], "became");
    assert!(files.contains_key(&format!("logs/operator/operator-a.{namespace}/operator.log")));

    for (arguments, error) in [
        ("missing", "\"missing\" not found"),
        ("orders,a", "is not the name of a cluster"),
        ("orders --file=report.tar.gz", "report.tar.gz exists"),
    ] {
        assert_contains(&page.shell(&format!("! kubectl quorate report {arguments} 2>&1")), error);
    }
    page.finish();
}

/// Creates a cluster with secrets in every place, whose database is full, and a neighbor.
fn plant_canaries(cluster: &Cluster, page: &Page) {
    let container = json!({"name": "ship", "image": "ship", "command": ["canary-command"],
        "args": ["--token", "canary-argument"], "env": [{"name": "PIN", "value": "canary"}],
        "livenessProbe": {"exec": {"command": ["canary-probe"]}}});
    let template = json!({"env": [{"name": "TOKEN", "value": "canary-variable"}],
        "annotations": {"vault.example/token": "canary-annotation"}, "sidecars": [container],
        "volumes": [{"name": "share", "csi": {"driver": "a", "volumeAttributes": {"password": "canary-option"}}}]});
    let mut cluster_spec = spec(3);
    cluster_spec["membership"]["replaceFailedAfter"] = json!("10m");
    cluster_spec["podTemplate"] = template;
    cluster_spec["storage"]["annotations"] = json!({"disks.example/key": "canary-claim"});
    cluster_spec["options"] = json!({"quotaBackendBytes": "16Mi", "logLevel": "debug",
        "audit": {"maxSize": "64Mi", "writes": ["/canary-audited/"]},
        "extraArgs": ["--distributed-tracing-instance-id=canary-flag"]});
    crate::auth::set_password(cluster, "root", "canary-password");
    let permission = json!({"prefix": "/canary-permitted/", "access": "Read"});
    cluster_spec["auth"] = json!({"enabled": false, "allowWithoutTLS": true, "rootPasswordSecretName": "root",
        "roles": [{"name": "shop", "permissions": [permission]}]});
    // Without `--server-side`, so that the objects have a copy in an annotation.
    let apply = |kind: &str, name: &str, spec: &Value| {
        let object = json!({"apiVersion": "quorate.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        page.shell(&format!("kubectl apply -f - <<'JSON'\n{object}\nJSON"));
    };
    apply("QuorateCluster", "orders", &cluster_spec);
    apply("QuorateCluster", "canary-neighbor", &spec(0));
    cluster.until_ready(3, STEP * 3);
    schedule_on_volume(
        cluster,
        &json!({"env": [{"name": "HTTPS_PROXY", "value": "me:canary@proxy.invalid"}]}),
    );
    cluster.kubectl(&["wait", "--for=condition=Ready", "--timeout=90s", "qbs/nightly"]);
    let message = "cannot mount https://me:canary@disks.invalid/a?sig=canary with canary-option";
    let event = json!({"apiVersion": "v1", "kind": "Event", "message": message,
        "metadata": {"name": "mount", "namespace": cluster.ns.name},
        "involvedObject": {"kind": "Pod", "name": "orders-7", "namespace": cluster.ns.name}});
    cluster.world().apply(&event).expect("the Event is accepted");
    let store = json!({"volume": {"claimName": "backups"}});
    let never = json!({"labels": {IGNORED_LABEL: "true"}});
    apply(
        "QuorateBackup",
        "manual",
        &json!({"clusterName": "orders", "store": store, "podTemplate": never}),
    );
    cluster.kubectl(&["wait", "--for=create", "pod/manual-save"]);

    cluster.world().kubelet.kill(&cluster.ns.name, "orders-1");
    let restarted = "--for=jsonpath={.status.containerStatuses[0].restartCount}=1";
    cluster.kubectl(&["wait", restarted, "--timeout=60s", "pod/orders-1"]);
    cluster.kubectl(&["wait", "--for=condition=Ready", "--timeout=60s", "pod/orders-1"]);
    cluster.until_ready(3, STEP);
    let etcdctl = cluster.etcdctl();
    assert!(!etcdctl.run(&["put", "--lease=1", "/canary-key", "canary-value"]).status.success());
    let value = "canary-value".repeat(10_000);
    for number in 0.. {
        let output = etcdctl.run(&["put", &format!("/canary-prefix/{number}"), &value]);
        if crate::plugin::stderr(&output).contains("database space exceeded") {
            break;
        }
        assert!(number < 1000, "the database never fills: {output:?}");
    }
}

/// Gives the operator two Pods, creates a node for a claim, and returns the directory of [`KUBECTL`].
fn serve_pods(cluster: &Cluster, operator: &Operator) -> PathBuf {
    let world = cluster.world();
    let namespace = &cluster.ns.name;
    let dir = world.dir().join(format!("pods-{namespace}"));
    fs::create_dir_all(&dir).expect("the test directory is writable");
    let write = |file: String, text: &str| fs::write(dir.join(file), text).expect("it is writable");
    write("kubectl".to_owned(), KUBECTL);
    fs::set_permissions(dir.join("kubectl"), fs::Permissions::from_mode(0o755)).expect("it exists");
    for pod in ["orders-0", "orders-1", "orders-2", "nightly-archive"] {
        let log = world.dir().join(format!("kubelet/{namespace}.{pod}.log"));
        symlink(log, dir.join(format!("{pod}.log"))).expect("the test directory is writable");
        write(format!("{pod}.address"), &format!("{}:2381", cluster.address(pod)));
    }
    for pod in ["operator-a", "operator-b"] {
        let container = json!({"name": "operator", "image": "operator", "args": [format!("--namespace={namespace}")],
            "ports": [{"name": "metrics", "containerPort": 8080}]});
        let labels = json!({"app.kubernetes.io/name": "quorate-operator", IGNORED_LABEL: "true"});
        let object = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": pod, "namespace": namespace, "labels": labels},
            "spec": {"nodeName": "n1", "terminationGracePeriodSeconds": 0, "containers": [container]}});
        world.apply(&object).expect("the Pod is accepted");
        cluster.kubectl(&[
            "patch",
            "pod",
            pod,
            "--subresource=status",
            "-p",
            r#"{"status": {"phase": "Running"}}"#,
        ]);
        write(format!("{pod}.log"), &operator.log());
        write(format!("{pod}.address"), &operator.metrics_address());
    }
    let labels = json!({"kubernetes.io/hostname": namespace});
    let metadata = json!({"name": namespace, "labels": labels, "annotations": {"cloud.example/data": "canary"}});
    world
        .apply(&json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata}))
        .expect("the node is accepted");
    cluster.kubectl(&[
        "annotate",
        "pvc",
        "data-orders-0",
        &format!("volume.kubernetes.io/selected-node={namespace}"),
    ]);
    dir
}

/// The files of the report that was unpacked in a directory. None may have a canary.
fn read_files(dir: &Path) -> BTreeMap<String, String> {
    let mut files = BTreeMap::new();
    for entry in walkdir::WalkDir::new(dir).into_iter().flatten() {
        let path = entry.path().strip_prefix(dir).expect("it is below").to_string_lossy();
        let file = path.split_once('/').filter(|(top, _)| top.starts_with("quorate-report-"));
        if let Some((_, file)) = file.filter(|_| entry.file_type().is_file()) {
            let text = fs::read_to_string(entry.path()).expect("it is text");
            let leak = text.lines().find(|line| line.contains("canary"));
            assert_eq!(leak, None, "{file}");
            files.insert(file.to_owned(), text);
        }
    }
    files
}
