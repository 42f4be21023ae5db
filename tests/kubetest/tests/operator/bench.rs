//! Measures the operator's resource use and the write outages that it causes: `make
//! bench-operator`.
//!
//! ```text
//! ready    from the creation of a cluster's object to its condition Ready
//! outages  longest time without an acknowledged write, for each kind of change
//! rest     API requests, CPU and memory of an idle operator with one cluster of three members
//! many     the same with many clusters of one member each, and the cost of creating them
//! ```
//!
//! This takes minutes and asserts no targets. `cargo xtask bench-operator` builds release programs,
//! runs it, prints what it has written to `QUORATE_FIGURES`, and compares that with the targets.
//!
//! Requests are counted in the proxy between the operator and the API server. Members are processes
//! of this machine, so no image is pulled and no volume is attached. With many clusters too, every
//! member is a real process.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kubetest::process;
use serde_json::{Value, json};
use testkit::{eventually, report_skipped_test};

use crate::api_proxy::ProxiedRequest;
use crate::cluster::{Cluster, STEP, condition, spec};
use crate::operator::{Operator, Options};
use crate::plugin::User;
use crate::world::{World, world};
use crate::writer::Writer;

/// Timeout of a write, after which the client uses another member.
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);

/// Number of writes to wait for before and after a change, so that the client is running.
const WRITES: u64 = 200;

/// An operator that sends no request for this long is idle, because it polls every cluster more
/// often.
const IDLE_TIME: Duration = Duration::from_secs(20);

/// Interval of the reads of an object whose change is timed.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The kubelet's default probe interval.
const PROBE_INTERVAL_MANY: Duration = Duration::from_secs(10);

/// The measurements to run, from `QUORATE_BENCH` as JSON.
struct Settings {
    only: Option<String>,
    rounds: usize,
    clusters: usize,
    rest: Duration,
}

impl Settings {
    fn read() -> Self {
        let text = std::env::var("QUORATE_BENCH").unwrap_or_else(|_| "{}".to_owned());
        let value: Value = serde_json::from_str(&text)
            .unwrap_or_else(|error| panic!("QUORATE_BENCH is not valid JSON: {text:?}: {error}"));
        let number = |name: &str, default: usize| {
            value[name].as_u64().and_then(|number| usize::try_from(number).ok()).unwrap_or(default)
        };
        Self {
            only: value["only"].as_str().map(str::to_owned),
            rounds: number("rounds", 3),
            clusters: number("clusters", 200),
            rest: Duration::from_secs(number("rest_s", 120) as u64),
        }
    }

    fn includes(&self, part: &str) -> bool {
        self.only.as_deref().is_none_or(|only| only == part)
    }
}

#[test]
#[ignore = "takes minutes; run `make bench-operator`"]
fn figures() {
    let Some(world) = world("bench::figures") else {
        return;
    };
    let Some(path) = std::env::var_os("QUORATE_FIGURES") else {
        report_skipped_test(
            "bench::figures",
            "QUORATE_FIGURES is not set; run `make bench-operator`",
        );
        return;
    };
    let settings = Settings::read();
    let mut figures = json!({});
    if settings.includes("ready") {
        figures["ready"] = ready(world, settings.rounds);
    }
    if settings.includes("outages") {
        figures["outages"] = outages(world, settings.rounds);
    }
    if settings.includes("rest") {
        figures["rest"] = idle_single_cluster(world, settings.rest);
    }
    if settings.includes("many") {
        figures["many"] = many(world, settings.clusters, settings.rest);
    }
    std::fs::write(path, figures.to_string()).expect("QUORATE_FIGURES names a file to write");
}

/// A spec with the default membership settings.
fn spec_with_defaults(replicas: u32) -> Value {
    let mut spec = spec(replicas);
    spec.as_object_mut().expect("the value is an object").remove("membership");
    spec
}

pub(crate) fn create(world: &World, namespace: &str, name: &str, spec: &Value) {
    let object = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateCluster",
        "metadata": {"name": name, "namespace": namespace},
        "spec": spec,
    });
    let uri = format!("/apis/quorate.dev/v1alpha1/namespaces/{namespace}/quorateclusters");
    let request = http::Request::post(uri)
        .header(http::header::CONTENT_TYPE, "application/json")
        .body(object.to_string().into_bytes())
        .expect("the request is valid");
    let _: Value = world.wait(world.client.request(request)).expect("the spec is accepted");
}

fn get(world: &World, uri: &str) -> Value {
    let request = http::Request::get(uri).body(Vec::new()).expect("the request is valid");
    world.wait(world.client.request(request)).expect("the read succeeds")
}

fn is_ready(object: &Value) -> bool {
    condition(object, "Ready") == "True"
        && object["status"]["observedGeneration"] == object["metadata"]["generation"]
}

fn ready(world: &'static World, rounds: usize) -> Value {
    let mut rows = Vec::new();
    for (word, without_delay) in [("defaults", false), ("fast", true)] {
        for members in [1, 3, 5] {
            let mut seconds = Vec::new();
            let mut requests = Vec::new();
            for round in 0..rounds {
                let cluster = Cluster::planned(world, &format!("{word}-{members}-{round}"));
                let namespace = &cluster.ns.name;
                let operator = Operator::start(world, &Options::installed(namespace));
                operator.until_first_reconcile();
                let before = operator.proxy.seen().len();
                let spec = if without_delay { spec(members) } else { spec_with_defaults(members) };
                let uri = format!(
                    "/apis/quorate.dev/v1alpha1/namespaces/{namespace}/quorateclusters/{}",
                    cluster.name
                );
                let began = Instant::now();
                create(world, namespace, &cluster.name, &spec);
                let took = loop {
                    if is_ready(&get(world, &uri)) {
                        break began.elapsed();
                    }
                    assert!(
                        began.elapsed() < STEP * (members + 1),
                        "not ready: {}",
                        cluster.status()
                    );
                    std::thread::sleep(POLL_INTERVAL);
                };
                let object = cluster.until_ready(members, STEP);
                assert_eq!(object["status"]["quorum"]["voters"], members);
                eprintln!("ready: {word}, {members} members: {took:?}");
                seconds.push(took.as_secs_f64());
                let counted = RequestCounts::of(&operator.proxy.seen().split_off(before));
                requests.push(counted.others);
            }
            rows.push(json!({
                "min_healthy_s": if without_delay { 0 } else { 10 }, "members": members,
                "seconds": seconds, "requests": requests,
            }));
        }
    }
    Value::Array(rows)
}

/// Results by kind of change, measured by a client that writes.
struct Outages {
    world: &'static World,
    rows: BTreeMap<String, (Vec<f64>, Vec<f64>)>,
    order: Vec<String>,
}

impl Outages {
    fn during(&mut self, cluster: &Cluster, operation: &str, act: impl FnOnce(&Cluster)) {
        let writer = Writer::start_with(self.world, cluster, WRITE_TIMEOUT);
        writer.until_more_writes(WRITES);
        let began = Instant::now();
        act(cluster);
        let took = began.elapsed();
        writer.until_more_writes(WRITES);
        let (written, _) = writer.check(self.world, cluster);
        eprintln!("outages: {operation}: {:?} in {took:?}", written.longest_gap);
        if !self.order.iter().any(|known| known == operation) {
            self.order.push(operation.to_owned());
        }
        let (gaps, spans) = self.rows.entry(operation.to_owned()).or_default();
        gaps.push(written.longest_gap.as_secs_f64() * 1000.0);
        spans.push(took.as_secs_f64());
    }

    fn json(&self) -> Value {
        let row = |operation: &String| {
            let (gaps, spans) = &self.rows[operation];
            json!({"operation": operation, "longest_ms": gaps, "took_s": spans})
        };
        Value::Array(self.order.iter().map(row).collect())
    }
}

fn outages(world: &'static World, rounds: usize) -> Value {
    let mut outages = Outages { world, rows: BTreeMap::new(), order: Vec::new() };
    let cluster = Cluster::create(world, "outages", &spec(3));
    let _operator = Operator::start(world, &Options::installed(&cluster.ns.name));
    cluster.until_ready(3, STEP * 3);
    for round in 0..rounds {
        outages.during(&cluster, "nothing, for 10 s", |_| {
            std::thread::sleep(Duration::from_secs(10));
        });
        outages.during(&cluster, "leader killed", kill_leader);
        cluster.until_ready(3, STEP);
        outages.during(&cluster, "leader's Pod deleted", |cluster| {
            recreate_pod(cluster, &leader(cluster).0);
        });
        outages.during(&cluster, "follower's Pod deleted", |cluster| {
            recreate_pod(cluster, &follower(cluster));
        });
        outages.during(&cluster, "follower replaced, its volume lost", replace_follower);
        outages.during(&cluster, "options changed, all Pods rolled", |cluster| {
            let before = pods(cluster);
            cluster.patch(&json!({"options": {"snapshotCount": 5000 + round}}));
            until_rolled(cluster, &before);
        });
        for (from, to) in [(3, 5), (5, 3), (3, 1), (1, 3)] {
            outages.during(&cluster, &format!("scaled {from} to {to}"), |cluster| {
                cluster.scale(to);
                cluster.until_ready(to, STEP * 3);
            });
        }
    }
    outages.during(&cluster, "upgraded", |cluster| {
        let before = pods(cluster);
        cluster.patch(&json!({"version": testkit::later_version(1)}));
        until_rolled(cluster, &before);
    });
    outages.json()
}

/// The leader's Pod and its term, when all members agree.
fn find_leader(cluster: &Cluster) -> Result<(String, u64), String> {
    let output =
        cluster.etcdctl().run(&["endpoint", "status", "-w", "json", "--command-timeout=2s"]);
    let text = String::from_utf8_lossy(&output.stdout);
    let all: Vec<Value> =
        serde_json::from_str(&text).map_err(|error| format!("{error}: {text}"))?;
    let reported: Vec<(u64, u64)> = all
        .iter()
        .map(|endpoint| {
            let number = |name: &str| endpoint["Status"][name].as_u64().unwrap_or_default();
            (number("leader"), number("raftTerm"))
        })
        .collect();
    let voters = cluster.list("pods").len();
    if reported.len() != voters
        || reported.iter().any(|report| *report != reported[0])
        || reported[0].0 == 0
    {
        return Err(format!("{voters} Pods, leader and term: {reported:?}"));
    }
    let address = all
        .iter()
        .find(|endpoint| endpoint["Status"]["header"]["member_id"].as_u64() == Some(reported[0].0))
        .and_then(|endpoint| endpoint["Endpoint"].as_str()?.split(':').next().map(str::to_owned))
        .ok_or("no member reports itself as the leader")?;
    let pod = cluster
        .list("pods")
        .iter()
        .find(|pod| pod["status"]["podIP"] == address.as_str())
        .and_then(|pod| pod["metadata"]["name"].as_str().map(str::to_owned))
        .ok_or_else(|| format!("no Pod has the address {address}"))?;
    Ok((pod, reported[0].1))
}

fn leader(cluster: &Cluster) -> (String, u64) {
    eventually("one leader", STEP, || find_leader(cluster))
}

fn follower(cluster: &Cluster) -> String {
    let (leader, _) = leader(cluster);
    cluster.members().into_iter().find(|name| *name != leader).expect("the cluster has a follower")
}

/// kill -9. The process is restarted as fast as by a kubelet.
fn kill_leader(cluster: &Cluster) {
    let (pod, term) = leader(cluster);
    cluster.world().kubelet.kill(&cluster.ns.name, &pod);
    eventually("a new leader", STEP, || match find_leader(cluster)? {
        (_, new) if new > term => Ok(()),
        (pod, new) => Err(format!("{pod} leads in term {new}")),
    });
}

/// UIDs of Pods by name.
fn pods(cluster: &Cluster) -> BTreeMap<String, String> {
    cluster
        .list("pods")
        .iter()
        .map(|pod| {
            let text = |field: &str| pod["metadata"][field].as_str().unwrap_or_default().to_owned();
            (text("name"), text("uid"))
        })
        .collect()
}

/// Deletes a Pod, as an eviction does, and waits for its successor.
fn recreate_pod(cluster: &Cluster, pod: &str) {
    let before = pods(cluster);
    cluster.kubectl(&["delete", "pod", pod, "--wait=false"]);
    cluster.until("a new Pod with the same name", STEP, |_| {
        let now = pods(cluster);
        now.len() == 3 && now.get(pod) != before.get(pod)
    });
    cluster.until_ready(3, STEP);
}

fn replace_follower(cluster: &Cluster) {
    let lost = follower(cluster);
    cluster.lose_volume(&lost);
    cluster
        .until("the replacement of the member", STEP * 2, |_| !cluster.members().contains(&lost));
    cluster.until_ready(3, STEP * 2);
}

fn until_rolled(cluster: &Cluster, before: &BTreeMap<String, String>) {
    cluster.until("the replacement of all Pods", STEP * 3, |object| {
        let now = pods(cluster);
        now.len() == 3
            && now.values().all(|uid| before.values().all(|old| old != uid))
            && condition(object, "VersionCurrent") == "True"
    });
    cluster.until_ready(3, STEP);
}

/// Requests of an operator by purpose.
#[derive(Debug, Default)]
pub(crate) struct RequestCounts {
    watches: usize,
    leases: usize,
    pub others: usize,
    /// Other requests by method and resource.
    pub kinds: BTreeMap<String, usize>,
}

impl RequestCounts {
    pub(crate) fn of(seen: &[ProxiedRequest]) -> Self {
        let mut counted = Self::default();
        for request in seen.iter().filter(|request| request.is_to_the_api_server()) {
            if request.is_watch {
                counted.watches += 1;
            } else if request.path.contains("/leases") {
                counted.leases += 1;
            } else {
                counted.others += 1;
                let kind = format!("{} {}", request.method, resource(&request.path));
                *counted.kinds.entry(kind).or_default() += 1;
            }
        }
        counted
    }

    fn json(&self) -> Value {
        json!({"watches": self.watches, "leases": self.leases, "others": self.others, "kinds": self.kinds})
    }
}

/// Parses `/apis/GROUP/VERSION/namespaces/NAME/RESOURCE/...`, also without a namespace: the
/// resource and its subresource.
fn resource(path: &str) -> String {
    let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
    let rest = match parts.iter().position(|part| *part == "namespaces") {
        Some(at) => parts.get(at + 2..).unwrap_or_default(),
        None => parts.get(2..).unwrap_or_default(),
    };
    match rest {
        [resource, _, sub, ..] => format!("{resource}/{sub}"),
        [resource, ..] => (*resource).to_owned(),
        [] => path.to_owned(),
    }
}

/// Waits until an operator sends no requests except those for its lease and its watches.
fn until_idle(operator: &Operator, within: Duration) {
    let deadline = Instant::now() + within;
    loop {
        let before = operator.proxy.seen().len();
        std::thread::sleep(IDLE_TIME);
        let new = RequestCounts::of(&operator.proxy.seen().split_off(before));
        if new.others == 0 {
            return;
        }
        assert!(Instant::now() < deadline, "the operator is not idle: {:?}", new.kinds);
    }
}

/// Memory, threads and open files of an operator.
fn process_usage(operator: &Operator) -> Value {
    let pid = operator.pid();
    let (resident_kib, anonymous_kib) = process::memory(pid);
    json!({
        "resident_kib": resident_kib, "anonymous_kib": anonymous_kib,
        "threads": process::threads(pid), "descriptors": process::descriptors(pid),
    })
}

/// Measures an idle operator for this time.
fn measure_idle(operator: &Operator, span: Duration) -> Value {
    let before = operator.proxy.seen().len();
    let reconciles = operator.reconciles();
    let cpu = process::cpu(operator.pid());
    let began = Instant::now();
    std::thread::sleep(span);
    let seconds = began.elapsed().as_secs_f64();
    json!({
        "seconds": seconds,
        "requests": RequestCounts::of(&operator.proxy.seen().split_off(before)).json(),
        "reconciles": operator.reconciles() - reconciles,
        "cpu_s": process::cpu(operator.pid()) - cpu,
        "resources": process_usage(operator),
    })
}

fn idle_single_cluster(world: &'static World, span: Duration) -> Value {
    let cluster = Cluster::create(world, "rest", &spec(3));
    let operator = Operator::start(world, &Options::installed(&cluster.ns.name));
    cluster.until_ready(3, STEP * 3);
    until_idle(&operator, STEP * 3);
    let rest = measure_idle(&operator, span);
    json!({"clusters": 1, "members": 3, "rest": rest})
}

fn many(world: &'static World, clusters: usize, span: Duration) -> Value {
    let home = Cluster::planned(world, "many");
    let namespace = home.ns.name.as_str();
    let mut options = Options::installed(namespace);
    let operator = Operator::start(world, &options);
    operator.until_first_reconcile();
    let alone = process_usage(&operator);
    world.kubelet.probe_ready_every(PROBE_INTERVAL_MANY);

    let before = operator.proxy.seen().len();
    let cpu = process::cpu(operator.pid());
    let began = Instant::now();
    for number in 0..clusters {
        create(world, namespace, &format!("c{number:03}"), &spec(1));
    }
    let within = STEP + Duration::from_secs(2) * u32::try_from(clusters).expect("the number fits");
    let uri = format!("/apis/quorate.dev/v1alpha1/namespaces/{namespace}/quorateclusters");
    eventually("readiness of all clusters", within, || {
        let list = get(world, &uri);
        let items = list["items"].as_array().expect("the value is a list");
        let ready = items.iter().filter(|item| is_ready(item)).count();
        if ready == clusters {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(500));
        Err(format!("{ready} of {clusters}"))
    });
    let created = json!({
        "seconds": began.elapsed().as_secs_f64(),
        "cpu_s": process::cpu(operator.pid()) - cpu,
        "requests": RequestCounts::of(&operator.proxy.seen().split_off(before)).json(),
        "resources": process_usage(&operator),
    });
    eprintln!("many: {clusters} clusters: {created}");

    until_idle(&operator, STEP * 5);
    let members = world.kubelet.processes(namespace);
    assert_eq!(members.len(), clusters, "one process for each cluster");
    let members_cpu = || -> f64 { members.iter().map(|(_, pid)| process::cpu(*pid)).sum() };
    let cpu = members_cpu();
    let rest = measure_idle(&operator, span);
    let members = json!({
        "cpu_s": members_cpu() - cpu,
        "resident_kib": members.iter().map(|(_, pid)| process::memory(*pid).0).sum::<u64>(),
    });
    eprintln!("many: idle: {rest}, members: {members}");

    let plugin = time_the_plugin(world, namespace);

    // Start another operator while all clusters exist. With another lease it does not wait until
    // the old one expires.
    drop(operator);
    options.flags.push(format!("--leader-elect-name={namespace}-again"));
    let began = Instant::now();
    let operator = Operator::start(world, &options);
    eventually("a reconcile of each cluster", STEP * 2, || {
        let reconciles =
            if operator.log().contains("\"metrics\"") { operator.reconciles() } else { 0 };
        if reconciles >= clusters as u64 { Ok(()) } else { Err(format!("{reconciles} reconciles")) }
    });
    let reconciled_s = began.elapsed().as_secs_f64();
    until_idle(&operator, STEP * 2);
    let restart = json!({
        "reconciled_s": reconciled_s,
        "cpu_s": process::cpu(operator.pid()),
        "requests": RequestCounts::of(&operator.proxy.seen()).json(),
        "resources": process_usage(&operator),
    });
    operator.assert_permissions_suffice();
    json!({
        "clusters": clusters, "members": 1, "alone": alone, "created": created, "rest": rest,
        "members_at_rest": members, "restart": restart, "plugin_s": plugin,
    })
}

/// The seconds of each command that only reads. The others mostly wait for the operator.
fn time_the_plugin(world: &World, namespace: &str) -> BTreeMap<&'static str, f64> {
    let user = User::of(world, namespace);
    let file = format!("--file={}", world.dir().join("report.tar.gz").display());
    let commands: [(&str, &[&str]); 4] = [
        ("status", &["c000"]),
        ("explain", &["c000"]),
        ("claims", &[]),
        ("report", &["c000", &file]),
    ];
    let times = commands.map(|(name, arguments)| {
        let began = Instant::now();
        user.ok(&[&["quorate", name], arguments].concat());
        (name, began.elapsed().as_secs_f64())
    });
    BTreeMap::from(times)
}
