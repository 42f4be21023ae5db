//! A real Prometheus with the chart's rules, which scrapes the operator and the members of one test.
//!
//! This module does the work of the Prometheus operator: it turns the chart's ServiceMonitors into
//! targets. The rules keep their thresholds, but their minutes and hours become seconds.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use testkit::{eventually, ports, report_skipped_test, tool};

use crate::charts::switches::rendered;
use crate::charts::world_with_helm;
use crate::cluster::{Cluster, STEP};
use crate::control::{kill_with_thread, program};
use crate::operator::{Operator, get};
use crate::world::{World, run_on_spawner};

/// Replaces every range of the rules, and the horizon of a prediction.
const WINDOW_S: u32 = 15;

/// The time between two scrapes, and between two evaluations.
const INTERVAL: &str = "1s";

/// The control plane, if helm and Prometheus are available too. Otherwise the test is skipped.
pub(crate) fn world_with_prometheus(test: &str) -> Option<&'static World> {
    if tool("prometheus").is_none() {
        report_skipped_test(test, "prometheus is missing; run `make tools`");
        return None;
    }
    world_with_helm(test)
}

/// It is killed when dropped.
pub(crate) struct Prometheus<'a> {
    cluster: &'a Cluster,
    /// The spec of the ServiceMonitor for members.
    monitor: Value,
    address: String,
    dir: PathBuf,
    child: Child,
}

impl<'a> Prometheus<'a> {
    /// Returns when the rules have been evaluated with several samples of every target.
    pub(crate) fn start(cluster: &'a Cluster, operator: &Operator) -> Self {
        let world = cluster.world();
        let n = &cluster.ns.name;
        let values = format!(
            "metrics.serviceMonitor.enabled=true,metrics.prometheusRule.enabled=true,crds.install=false,watchNamespaces={{other,{n}}}"
        );
        let objects = rendered(world, "quorate-operator", &[&values]);
        let spec = |kind: &str, number: usize| {
            let mut of_kind = objects.iter().filter(|object| object["kind"] == kind);
            of_kind.nth(number).expect("the chart has the object")["spec"].clone()
        };
        let endpoint = &spec("ServiceMonitor", 0)["endpoints"][0];
        let added = &endpoint["relabelings"][0];
        operator.until_first_reconcile();
        let config = json!({
            "global": {"scrape_interval": INTERVAL, "evaluation_interval": INTERVAL},
            "rule_files": ["rules.json"],
            "scrape_configs": [
                {"job_name": "members", "file_sd_configs": [{"files": ["members.json"], "refresh_interval": INTERVAL}]},
                {"job_name": "operator", "honor_labels": endpoint["honorLabels"], "static_configs": [{
                    "targets": [operator.metrics_address()],
                    "labels": {"namespace": "default", "pod": "operator", text(&added["targetLabel"]): added["replacement"]},
                }]},
            ],
        });
        let dir = world.dir().join(format!("prometheus-{n}"));
        fs::create_dir_all(&dir).expect("the test directory is writable");
        let rules = shortened(spec("PrometheusRule", 0));
        for (name, content) in [("prometheus.yml", config), ("rules.json", rules)] {
            fs::write(dir.join(name), content.to_string()).expect("the test directory is writable");
        }
        let address = format!("127.0.0.1:{}", ports::free());
        let mut command = Command::new(program("prometheus"));
        command
            .current_dir(&dir)
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"])
            .arg(format!("--web.listen-address={address}"))
            .stdin(Stdio::null())
            .stderr(File::create(dir.join("log")).expect("the test directory is writable"));
        let child = run_on_spawner(move || kill_with_thread(&mut command).spawn());
        let prometheus = Self {
            cluster,
            monitor: spec("ServiceMonitor", 1),
            address,
            dir,
            child: child.expect("Prometheus can be started"),
        };
        let targets = prometheus.update_targets() + 1;
        prometheus.until_data(&format!("count(sum_over_time(up[1m]) >= 3) == {targets}"));
        prometheus
    }

    /// Asserts that the rules with these names are inactive before the fault, and that each fires after
    /// it has begun. Returns the result of `fault`, which may be a guard that ends it.
    pub(crate) fn assert_fires<T>(&self, alerts: &[&str], fault: impl FnOnce() -> T) -> T {
        self.until_inactive(alerts);
        let result = fault();
        // The alerts need not fire at the same time.
        let mut remaining = self.rules(alerts);
        self.until("firing alerts", || {
            let rules = self.rules(alerts);
            for rule in rules.iter().filter(|rule| rule["state"] == "firing") {
                assert_description_is_complete(rule);
                remaining.retain(|other| other["query"] != rule["query"]);
            }
            none_of(&remaining)
        });
        result
    }

    /// Waits until the rules with these names, or all if there is none, are neither pending nor firing.
    pub(crate) fn until_inactive(&self, alerts: &[&str]) {
        self.until("inactive alerts", || {
            let mut rules = self.rules(alerts);
            rules.retain(|rule| rule["state"] != "inactive" || rule["health"] != "ok");
            none_of(&rules)
        });
    }

    /// Waits until the description of an alert with this name contains `part`.
    pub(crate) fn until_description(&self, alert: &str, part: &str) {
        self.until(part, || {
            let rules = self.rules(&[alert]);
            let mut alerts = rules.iter().flat_map(|rule| items(&rule["alerts"]));
            let has_it =
                alerts.any(|alert| text(&alert["annotations"]["description"]).contains(part));
            has_it.then_some(()).ok_or_else(|| json!(rules).to_string())
        });
    }

    /// Waits until a query has a result.
    pub(crate) fn until_data(&self, query: &str) {
        let encoded: Vec<String> = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        self.until(query, || {
            let data = self.api(&format!("query?query={}", encoded.concat()))?;
            let first = items(&data["result"]).next();
            first.map(|_| ()).ok_or_else(|| "no data".to_owned())
        });
    }

    fn until(&self, description: &str, mut attempt: impl FnMut() -> Result<(), String>) {
        eventually(description, STEP * 2, || {
            attempt().inspect_err(|_| {
                self.update_targets();
                std::thread::sleep(Duration::from_millis(400));
            })
        });
    }

    fn rules(&self, alerts: &[&str]) -> Vec<Value> {
        let data = self.api("rules").expect("Prometheus runs");
        let all = items(&data["groups"]).flat_map(|group| items(&group["rules"]));
        let named = all.filter(|rule| alerts.is_empty() || alerts.contains(&text(&rule["name"])));
        let rules: Vec<Value> = named.cloned().collect();
        for alert in alerts {
            assert!(rules.iter().any(|rule| rule["name"] == *alert), "no rule {alert}");
        }
        rules
    }

    fn api(&self, path: &str) -> Result<Value, String> {
        if TcpStream::connect(&self.address).is_err() {
            return Err(fs::read_to_string(self.dir.join("log")).unwrap_or_default());
        }
        let response = get(&self.address, &format!("/api/v1/{path}"));
        let (_, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        match serde_json::from_str::<Value>(body) {
            Ok(mut body) if body["status"] == "success" => Ok(body["data"].take()),
            _ => Err(response),
        }
    }

    /// Writes the Pods behind the Services that the ServiceMonitor selects, and returns their number.
    fn update_targets(&self) -> usize {
        let monitor = &self.monitor;
        let pods = self.cluster.list("pods");
        let mut targets = Vec::new();
        for service in self.cluster.list("services") {
            let port = items(&service["spec"]["ports"])
                .find(|port| port["name"] == monitor["endpoints"][0]["port"]);
            let Some(port) =
                port.filter(|_| selects(&monitor["selector"]["matchLabels"], &service))
            else {
                continue;
            };
            for pod in pods.iter().filter(|pod| selects(&service["spec"]["selector"], pod)) {
                let mut labels =
                    json!({"namespace": self.cluster.ns.name, "pod": pod["metadata"]["name"]});
                for label in items(&monitor["targetLabels"]).map(text) {
                    labels[label.replace(['.', '/'], "_")] =
                        service["metadata"]["labels"][label].clone();
                }
                if let Some(address) = pod["status"]["podIP"].as_str() {
                    targets.push(json!({"targets": [format!("{address}:{}", port["port"])], "labels": labels}));
                }
            }
        }
        let new = self.dir.join("members.new");
        fs::write(&new, json!(targets).to_string())
            .and_then(|()| fs::rename(&new, self.dir.join("members.json")))
            .expect("the test directory is writable");
        targets.len()
    }
}

impl Drop for Prometheus<'_> {
    fn drop(&mut self) {
        // The process may have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn shortened(mut file: Value) -> Value {
    let groups = file["groups"].as_array_mut().into_iter().flatten();
    for rule in groups.flat_map(|group| group["rules"].as_array_mut().into_iter().flatten()) {
        let mut query = text(&rule["expr"]).replace("4 * 3600", &WINDOW_S.to_string());
        for range in ["[5m]", "[15m]", "[4h]"] {
            query = query.replace(range, &format!("[{WINDOW_S}s]"));
        }
        rule["expr"] = json!(query);
        rule["for"] = json!(INTERVAL);
    }
    file
}

/// Prometheus expands a label that the alert does not have to nothing.
fn assert_description_is_complete(rule: &Value) {
    let alert = &rule["alerts"][0];
    for rest in text(&rule["annotations"]["description"]).split("$labels.").skip(1) {
        let label = rest.split(' ').next().unwrap_or_default();
        assert!(alert["labels"][label].is_string(), "no label {label}: {alert}");
    }
    assert!(!alert.to_string().contains("error expanding"), "{alert}");
}

fn none_of(rules: &[Value]) -> Result<(), String> {
    rules.is_empty().then_some(()).ok_or_else(|| json!(rules).to_string())
}

fn selects(selector: &Value, object: &Value) -> bool {
    let mut wanted = selector.as_object().into_iter().flatten();
    wanted.all(|(key, value)| object["metadata"]["labels"][key] == *value)
}

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().expect("the value is a string")
}
