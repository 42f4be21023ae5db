//! The chart's alerts and dashboard, with a real Prometheus and real faults.
//!
//! To add an alert, add its rule to the chart's `files/alerts.yaml`, a row to docs/kubernetes/monitoring.md, and
//! `prometheus.assert_fires(&["Name"], || cause the fault)` to a test in this file.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::process::Command;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use serde_json::{Value, json};
use testkit::Signal;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::transport::Endpoint;

use crate::charts::{chart, world_with_helm};
use crate::cluster::{Cluster, STEP, spec};
use crate::control::run;
use crate::namespaces::hibernate;
use crate::operator::{Operator, Options};
use crate::pages::Page;
use crate::prometheus::{Prometheus, items, text, world_with_prometheus};
use crate::world::{Ns, World, workspace};

#[test]
fn every_alert_has_a_fault_and_is_documented() {
    let page = fs::read_to_string(workspace().join("docs/kubernetes/monitoring.md"))
        .expect("the page exists");
    let alerts = alert_names(&chart_file("alerts.yaml"));
    assert!(alerts.len() > 20, "{alerts:?}");
    for alert in alerts {
        let has_fault = include_str!("monitoring.rs").contains(&format!("{alert:?}"));
        assert!(has_fault, "no test in this file causes {alert}");
        assert!(
            page.contains(&format!("| `{alert}`")),
            "docs/kubernetes/monitoring.md lacks {alert}"
        );
    }
}

#[test]
fn failing_members_fire_alerts_and_the_dashboard_has_data() {
    let test = "failing_members_fire_alerts_and_the_dashboard_has_data";
    let Some(world) = world_with_prometheus(test) else {
        return;
    };
    let mut wanted = spec(3);
    wanted["membership"]["replaceFailedAfter"] = json!("0s");
    // A throttled member must not start an election.
    wanted["options"] = json!({"electionTimeout": "2s"});
    let (cluster, operator) = start(world, "alerts-members", &wanted);
    let n = cluster.ns.name.as_str();
    let prometheus = Prometheus::start(&cluster, &operator);
    prometheus.assert_fires(&["etcdHighNumberOfLeaderChanges"], || {
        for (id, _) in cluster.member_list().values().cycle().take(7) {
            testkit::eventually("another leader", STEP, || {
                let output = cluster.etcdctl().run(&["move-leader", &format!("{id:x}")]);
                output.status.success().then_some(()).ok_or(format!("{output:?}"))
            });
        }
    });
    drop(prometheus.assert_fires(&["etcdMemberCommunicationSlow"], || throttle(&cluster, "q-2")));
    world.kubelet.signal(n, "q-2", Signal::CONT);

    // A pending Pod is no target, so only the other members show that it is missing.
    let evict = |member: &str| {
        world.kubelet.make_unschedulable(n, member);
        cluster.kubectl(&["delete", "pod", member, "--wait=false", "--grace-period=1"]);
    };
    prometheus.assert_fires(&["etcdMembersDown", "QuorateClusterNotReady"], || {
        evict("q-2");
        prometheus.until_data(r#"absent(up{pod="q-2"})"#);
    });
    prometheus.assert_fires(&["QuorateClusterBlocked"], || cluster.scale(5));
    let without_quorum = [
        "etcdInsufficientMembers",
        "etcdNoLeader",
        "etcdHighNumberOfFailedProposals",
        "QuorateClusterUnavailable",
    ];
    let _clients = prometheus.assert_fires(&without_quorum, || {
        cluster.lose_volume("q-1");
        cluster.lose_volume("q-2");
        write(&cluster, 20, 1, Duration::from_millis(300))
    });

    // Tests with certificates and backups check their panels.
    assert_panels_have_data(&prometheus, n, |title| {
        !title.starts_with("Certificate") && !title.starts_with("Backup")
    });
}

/// Waits until each query of the selected panels of the dashboard has a result.
pub(crate) fn assert_panels_have_data(
    prometheus: &Prometheus<'_>,
    namespace: &str,
    by_title: fn(&str) -> bool,
) {
    let dashboard = chart_file("dashboard.json");
    let panels = items(&dashboard["panels"]).filter(|panel| by_title(text(&panel["title"])));
    let targets: Vec<_> = panels.flat_map(|panel| items(&panel["targets"])).collect();
    assert!(!targets.is_empty());
    for target in targets {
        let query = text(&target["expr"]).replace("$namespace", namespace);
        prometheus.until_data(&query.replace("$cluster", "q"));
    }
}

#[test]
fn a_slow_disk_fires_alerts() {
    let test = "a_slow_disk_fires_alerts";
    let Some(world) = world_with_prometheus(test) else {
        return;
    };
    let delay_ms = add_image_with_slow_disk(world);
    let mut wanted = spec(1);
    wanted["image"]["repository"] = json!("registry.invalid/slow-disk");
    let (cluster, operator) = start(world, "alerts-disk", &wanted);
    let _client = write(&cluster, 1, 1, STEP);
    let prometheus = Prometheus::start(&cluster, &operator);
    let alerts = ["etcdHighFsyncDurations", "etcdHighCommitDurations", "etcdGRPCRequestsSlow"];
    prometheus.assert_fires(&alerts, || {
        let written = delay_ms.write_all_at(&1100_i64.to_ne_bytes(), 0);
        written.expect("the file is writable");
    });
}

#[test]
fn a_full_database_fires_alerts() {
    let test = "a_full_database_fires_alerts";
    let Some(world) = world_with_prometheus(test) else {
        return;
    };
    let mut wanted = spec(1);
    wanted["options"] = json!({"quotaBackendBytes": "16Mi", "autoDefrag": false});
    let (cluster, operator) = start(world, "alerts-full", &wanted);
    // Otherwise the operator would compact and defragment it at once.
    cluster.patch(&json!({"paused": true}));
    let etcdctl = cluster.etcdctl();
    let prometheus = Prometheus::start(&cluster, &operator);
    let full =
        ["etcdDatabaseQuotaLowSpace", "QuorateAlarmRaised", "etcdHighNumberOfFailedGRPCRequests"];
    // These alerts must come while there is still space.
    let early = ["etcdExcessiveDatabaseGrowth", "QuorateHistoryFillsDatabase"];
    prometheus.assert_fires(&early, || {
        let endpoints = format!("--endpoints={}", cluster.endpoints()[0]);
        let load = ["bench", "put", &endpoints, "--total=100", "--val-size=100000"];
        run(Command::new(testkit::quorate()).args(load));
    });
    drop(prometheus.assert_fires(&full, || write(&cluster, 2, 200_000, STEP)));
    let fragmented = ["etcdDatabaseHighFragmentationRatio"];
    prometheus.assert_fires(&fragmented, || {
        let revision = etcdctl.json(&["get", "none"])["header"]["revision"].to_string();
        etcdctl.ok(&["compact", "--physical", &revision]);
    });
    cluster.patch(&json!({"paused": false}));
    prometheus.until_inactive(&[full[0], full[1], fragmented[0]]);
}

#[test]
fn a_failing_operator_fires_alerts_and_hibernation_fires_none() {
    let test = "a_failing_operator_fires_alerts_and_hibernation_fires_none";
    let Some(world) = world_with_prometheus(test) else {
        return;
    };
    let (cluster, mut operator) = start(world, "alerts-operator", &spec(1));
    // Prometheus 3 requires this; older versions do not.
    assert!(operator.metrics().contains("content-type: text/plain"));
    hibernate(&cluster);
    let prometheus = Prometheus::start(&cluster, &operator);
    prometheus.until_inactive(&[]);
    prometheus.assert_fires(&["QuorateBackupFailing"], || {
        let schedule = json!({"apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateBackupSchedule",
            "metadata": {"name": "daily", "namespace": cluster.ns.name},
            "spec": {"clusterName": "q", "schedule": "@daily", "timeZone": "Mars/Olympus", "store": {"s3": {"bucket": "b"}}}});
        world.apply(&schedule).expect("the schedule is valid");
    });
    prometheus.assert_fires(&["QuorateClusterStalled", "QuorateOperatorErrors"], || {
        cluster.patch(&json!({"replicas": 1, "podTemplate": {"priorityClassName": "missing"}}));
    });
    prometheus.assert_fires(&["QuorateOperatorDown"], || operator.kill());
}

#[test]
fn a_certificate_that_is_not_renewed_fires_an_alert() {
    let test = "a_certificate_that_is_not_renewed_fires_an_alert";
    let Some(world) = world_with_prometheus(test) else {
        return;
    };
    let mut wanted = spec(1);
    wanted["tls"] = json!({"enabled": true, "duration": "1m"});
    let (cluster, operator) = start(world, "alerts-tls", &wanted);
    let prometheus = Prometheus::start(&cluster, &operator);
    let alerts = ["QuorateCertificateExpiresSoon"];
    prometheus.assert_fires(&alerts, || cluster.patch(&json!({"paused": true})));
    prometheus.until_data(r#"ALERTS{secret="q-server"}"#);
    assert_panels_have_data(&prometheus, &cluster.ns.name, |title| {
        title.starts_with("Certificate")
    });
    cluster.patch(&json!({"paused": false}));
    prometheus.until_inactive(&alerts);
}

#[test]
fn the_commands_of_the_monitoring_page_work() {
    let test = "the_commands_of_the_monitoring_page_work";
    let Some(world) = world_with_helm(test) else {
        return;
    };
    for kind in ["ServiceMonitor", "PrometheusRule"] {
        let plural = format!("{}s", kind.to_lowercase());
        let name = format!("{plural}.monitoring.coreos.com");
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let crd = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": name},
            "spec": {"group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}});
        world.apply(&crd).expect("the CRD is accepted");
        testkit::eventually(kind, STEP, || world.control.kubectl(&["get", &name]));
    }
    let namespace = Ns::new(world, "monitoring");
    let mut page = Page::open(world, &namespace.name, "kubernetes/monitoring.md");
    page.install_operator_chart(&namespace.name);
    let listed = page.run("With the Prometheus operator");
    for part in ["-members", "prometheusrule.", "-dashboard"] {
        assert!(listed.contains(part), "{listed}");
    }
    page.run("With another Prometheus");
    let file = serde_yaml::from_str(&page.shell("cat quorate-rules.yaml")).expect("valid YAML");
    assert_eq!(alert_names(&file), alert_names(&chart_file("alerts.yaml")));
    page.finish();
}

fn start(world: &'static World, word: &str, spec: &Value) -> (Cluster, Operator) {
    let cluster = Cluster::create(world, word, spec);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let voters = serde_json::from_value(spec["replicas"].clone()).expect("a number");
    cluster.until_ready(voters, STEP * 2);
    (cluster, operator)
}

fn chart_file(name: &str) -> Value {
    let content = fs::read_to_string(chart("quorate-operator").join("files").join(name));
    serde_yaml::from_str(&content.expect("the file exists")).expect("valid YAML or JSON")
}

fn alert_names(file: &Value) -> Vec<String> {
    let rules = items(&file["groups"]).flat_map(|group| items(&group["rules"]));
    rules.map(|rule| text(&rule["alert"]).to_owned()).collect()
}

/// Clients that overwrite one key at the first member, until the result is dropped.
fn write(cluster: &Cluster, clients: usize, value_bytes: usize, deadline: Duration) -> JoinSet<()> {
    let url = format!("http://{}:2379", cluster.address("q-0"));
    let endpoint = Endpoint::from_shared(url).expect("the URL is valid");
    let request = pb::PutRequest {
        key: "one".into(),
        value: vec![b'x'; value_bytes].into(),
        ..pb::PutRequest::default()
    };
    let mut tasks = JoinSet::new();
    for (endpoint, request) in std::iter::repeat_n((endpoint, request), clients) {
        let client = async move {
            let mut client = KvClient::new(endpoint.connect_lazy());
            loop {
                // The metrics of the member count the failures.
                let _ = timeout(deadline, client.put(request.clone())).await;
                sleep(Duration::from_millis(100)).await;
            }
        };
        tasks.spawn_on(client, &cluster.world().handle());
    }
    tasks
}

/// Stops a member for most of the time, as a low CPU limit does, until the result is dropped.
fn throttle(cluster: &Cluster, member: &'static str) -> JoinSet<()> {
    let world = cluster.world();
    let namespace = cluster.ns.name.clone();
    let pulses = async move {
        for (signal, ms) in [(Signal::STOP, 700), (Signal::CONT, 50)].into_iter().cycle() {
            world.kubelet.signal(&namespace, member, signal);
            sleep(Duration::from_millis(ms)).await;
        }
    };
    let mut tasks = JoinSet::new();
    tasks.spawn_on(pulses, &world.handle());
    tasks
}

/// Adds the image `slow-disk`, whose syncs take as many milliseconds as the returned file contains.
fn add_image_with_slow_disk(world: &World) -> File {
    let [library, delay, program] =
        ["so", "ms", "sh"].map(|extension| world.dir().join("slow-disk").with_extension(extension));
    let source = workspace().join("tests/e2e/testdata/sync.c");
    run(Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]));
    let script = format!(
        "#!/bin/sh\nexport LD_PRELOAD='{}' SYNC_DELAY_FILE='{}' SYNC_DELAY_OF=\nexec '{}' \"$@\"\n",
        library.display(),
        delay.display(),
        testkit::quorate().display()
    );
    fs::write(&program, script)
        .and_then(|()| fs::set_permissions(&program, fs::Permissions::from_mode(0o755)))
        .expect("the test directory is writable");
    world.kubelet.add_image(concat!("slow-disk:", env!("CARGO_PKG_VERSION")), program);
    let file = File::create(delay).expect("the test directory is writable");
    file.set_len(8).expect("the file is writable");
    file
}
