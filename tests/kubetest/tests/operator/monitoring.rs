//! The chart's alerts and dashboard, with a real Prometheus and real faults.
//!
//! To add an alert, add its rule to the chart's `files/alerts.yaml`, a row to docs/kubernetes/monitoring.md, and
//! `prometheus.assert_fires(&["Name"], || cause the fault)` to a test in this file.

use std::fs;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use health::{Cause, Level};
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
use crate::slow_disks::{HANGS_MS, SlowDisks};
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
    let mut wanted = spec(1);
    let disks = SlowDisks::install(world, "slow-disk", &mut wanted);
    let (cluster, operator) = start(world, "alerts-disk", &wanted);
    let _client = write(&cluster, 1, 1, STEP);
    let prometheus = Prometheus::start(&cluster, &operator);
    let alerts = ["etcdHighFsyncDurations", "etcdHighCommitDurations", "etcdGRPCRequestsSlow"];
    prometheus.assert_fires(&alerts, || disks.delay("q-0", 1100));
}

#[test]
fn the_verdicts_of_members_fire_alerts() {
    let Some(world) = world_with_prometheus("the_verdicts_of_members_fire_alerts") else {
        return;
    };
    let mut wanted = spec(3);
    let disks = SlowDisks::install(world, "verdicts", &mut wanted);
    let (cluster, operator) = start(world, "alerts-verdicts", &wanted);
    let _client = write(&cluster, 1, 1, Duration::from_secs(1));
    let prometheus = Prometheus::start(&cluster, &operator);
    let of_one = ["QuorateMemberUnhealthy", "QuorateMemberWithdraws"];
    prometheus.assert_fires(&of_one, || disks.delay("q-2", HANGS_MS));
    prometheus.until_description(
        of_one[0],
        &format!("q-2 reports DiskHangs: {}.", Cause::DiskHangs.next_step()),
    );
    prometheus.until_data(r#"quorate_wal_write_running_seconds{pod="q-2"} > 1"#);
    assert_panels_have_data(&prometheus, &cluster.ns.name, |title| title.starts_with("Health"));
    prometheus.assert_fires(&["QuorateNothingCommits"], || {
        disks.delay("q-0", HANGS_MS);
        disks.delay("q-1", HANGS_MS);
    });
    for member in ["q-0", "q-1", "q-2"] {
        disks.delay(member, 0);
    }
    prometheus.until_inactive(&["QuorateMemberUnhealthy", "QuorateNothingCommits"]);
    prometheus.assert_fires(&["QuorateMemberWarning"], || use_up_files(&cluster, "q-0"));
}

/// The rules and the dashboard repeat the table of causes, because a metric has no text.
#[test]
fn every_cause_has_an_alert_and_its_next_step() {
    let alerts = chart_file("alerts.yaml");
    let rules = || items(&alerts["groups"]).flat_map(|group| items(&group["rules"]));
    let dashboard = chart_file("dashboard.json");
    let panel = items(&dashboard["panels"]).find(|panel| panel["title"] == "Health findings");
    let legend = text(&panel.expect("the panel exists")["description"]);
    for &cause in Cause::ALL {
        let name = cause.name();
        assert!(legend.contains(&format!("{name}: {}", cause.next_step())), "{name} in the panel");
        let alert = match (cause, cause.level()) {
            // etcdNoLeader reports it.
            (Cause::NoQuorum, _) => continue,
            (Cause::NothingCommits, _) => "QuorateNothingCommits",
            (_, Level::Warning) => "QuorateMemberWarning",
            _ => "QuorateMemberUnhealthy",
        };
        let rule = rules().find(|rule| rule["alert"] == alert).expect("the rule exists");
        assert!(text(&rule["expr"]).contains(name), "{alert} does not select {name}");
        let description = text(&rule["annotations"]["description"]);
        assert!(description.contains(cause.next_step()), "{alert} lacks the next step of {name}");
    }
}

#[test]
fn a_full_database_fires_alerts() {
    let test = "a_full_database_fires_alerts";
    let Some(world) = world_with_prometheus(test) else {
        return;
    };
    let mut wanted = spec(1);
    wanted["options"] = json!({"quotaBackendBytes": "16Mi", "autoDefrag": false,
        "prefixBudgets": [{"prefix": "/registry/events/", "size": "1k"}]});
    let (cluster, operator) = start(world, "alerts-full", &wanted);
    // Otherwise the operator would compact and defragment it at once.
    cluster.patch(&json!({"paused": true}));
    let etcdctl = cluster.etcdctl();
    let prometheus = Prometheus::start(&cluster, &operator);
    let full =
        ["etcdDatabaseQuotaLowSpace", "QuorateAlarmRaised", "etcdHighNumberOfFailedGRPCRequests"];
    prometheus.assert_fires(&["QuoratePrefixFillsDatabase"], || {
        etcdctl.ok(&["put", "/registry/events/a", &"x".repeat(1000)]);
    });
    etcdctl.ok(&["del", "/registry/events/a"]);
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

/// Lowers the limit of a member's open files to a few more than it has, and opens more connections.
fn use_up_files(cluster: &Cluster, member: &str) -> Vec<TcpStream> {
    let processes = cluster.world().kubelet.processes(&cluster.ns.name);
    let (_, pid) = processes.iter().find(|(name, _)| name == member).expect("the member runs");
    let open = fs::read_dir(format!("/proc/{pid}/fd")).expect("the member runs").count();
    run(Command::new("prlimit").args([format!("--pid={pid}"), format!("--nofile={}:", open + 8)]));
    let address = format!("{}:2379", cluster.address(member));
    (0..32).map(|_| TcpStream::connect(&address).expect("the member listens")).collect()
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
