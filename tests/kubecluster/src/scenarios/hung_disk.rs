//! The disk of a member hangs while an API server depends on its cluster.
//!
//! ```text
//! kubectl ─▶ second API server ─▶ store-0, store-1, store-2 ◀─ operator
//!                                 (the leader's syncs do not return)
//! ```
//!
//! A library in the members holds their syncs back. A frozen file system would do that too, but its
//! processes cannot be killed, so an interrupted run would leave them on the machine.

use std::fs::{self, File};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::writes::Writer;
use super::{CLUSTER, NODE_TIMEOUT, TIMEOUT, TestCluster, VERSION, cluster, items, node_of};
use crate::process::{run, until, workspace};

const NAMESPACE: &str = "hung-disk";

const MEMBERS: [&str; 3] = ["store-0", "store-1", "store-2"];

/// The member that replaces one of them.
const SUCCESSOR: &str = "store-3";

/// The directory with the library and the delays, on each node and in the members.
const DELAYS: &str = "/var/sync-delays";

/// A delay that outlasts the scenario.
const HANGS_MS: i64 = 3_600_000;

/// From this time of the fault on, no request may fail. It is twice the member's goal, because one
/// machine runs all nodes.
const GRACE: Duration = Duration::from_secs(10);

/// How long requests are checked, and how long the operator is tempted to act.
const OBSERVED: Duration = Duration::from_secs(20);

pub(super) fn hang_a_disk(test: &TestCluster) -> Result<String> {
    let disks = Disks::install(test)?;
    create_store(test)?;
    let api = ApiServer::start(test)?;
    let before = pods(test)?;
    let sick = until_ready(test)?;

    disks.delay(&sick, HANGS_MS)?;
    let requests = api.keep_busy()?;
    let named = until_named(test, &sick)?;
    disks.delay(&sick, 0)?;
    until_ready(test)?;
    ensure!(pods(test)? == before, "a member was restarted; the Pods were {before:?}");
    test.kube.node(&["guest", "stop"])?;

    disks.delay(&sick, HANGS_MS)?;
    until_named(test, &sick)?;
    healthy_members_stay(test, &sick)?;
    disks.delay(&sick, 0)?;
    delete_store(test)?;
    Ok(format!("{requests}; {named}"))
}

/// The disk of a follower hangs for good, and nobody comes. A client of that member loses writes
/// until the member leaves the Service; the replacement itself must cost none.
pub(super) fn replace_a_hung_disk(test: &TestCluster) -> Result<String> {
    let disks = Disks::install(test)?;
    create_store(test)?;
    let soon = json!({ "spec": { "membership": { "replaceFailedAfter": "20s" } } }).to_string();
    test.kube.kubectl(&["patch", "qc", "-n", NAMESPACE, CLUSTER, "--type=merge", "-p", &soon])?;
    let url = format!("http://{CLUSTER}.{NAMESPACE}.svc:2379");
    let mut writer = Writer::start_at(test, &url, &[])?;
    let leader = until_ready(test)?;
    let sick = MEMBERS.into_iter().find(|member| *member != leader).context("no follower")?;
    let mut healthy = pods(test)?;
    healthy.retain(|pod| pod.name != sick);

    disks.delay(sick, HANGS_MS)?;
    let start = Instant::now();
    until_named(test, sick)?;
    writer.excuse_failures()?;
    until("replacement", NODE_TIMEOUT, || {
        let status = status(test)?;
        let is_listed = items(&status["members"]).any(|member| member["name"] == sick);
        ensure!(!is_listed, "{sick} is a member; the operator waits for {}", status["waiting"]);
        Ok(())
    })?;
    let took = start.elapsed();
    until_ready(test)?;
    let mut now = pods(test)?;
    now.retain(|pod| pod.name != SUCCESSOR);
    ensure!(now == healthy, "next to {SUCCESSOR} the Pods are {now:?}, expected {healthy:?}");
    let writes = writer.finish()?;

    // The next scenarios expect a client of their own cluster.
    Writer::start(test, &[])?;
    delete_store(test)?;
    Ok(format!("{sick} was replaced {took:.0?} after its disk began to hang; {writes}"))
}

fn delete_store(test: &TestCluster) -> Result<()> {
    test.kube.kubectl(&["delete", "qc", "-n", NAMESPACE, CLUSTER, "--timeout=120s"])?;
    test.kube.kubectl(&["delete", "namespace", NAMESPACE, "--timeout=120s"])?;
    Ok(())
}

/// Without TLS, because the certificates have no addresses and the API server resolves no names of Pods.
fn create_store(test: &TestCluster) -> Result<()> {
    let namespace = json!({ "name": NAMESPACE });
    test.kube.apply(&json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": namespace }))?;
    let mut store = cluster(3, VERSION);
    store["metadata"]["namespace"] = json!(NAMESPACE);
    store["spec"]["podTemplate"] = json!({
        "env": [
            { "name": "MEMBER", "valueFrom": { "fieldRef": { "fieldPath": "metadata.name" } } },
            { "name": "LD_PRELOAD", "value": format!("{DELAYS}/sync.so") },
            { "name": "SYNC_DELAY_FILE", "value": format!("{DELAYS}/$(MEMBER)") },
            { "name": "SYNC_DELAY_OF", "value": "" },
        ],
        "volumes": [{ "name": "delays", "hostPath": { "path": DELAYS } }],
        "volumeMounts": [{ "name": "delays", "mountPath": DELAYS, "readOnly": true }],
    });
    test.kube.apply(&store)?;
    until_ready(test).map(drop)
}

/// Waits for three healthy members, and returns the leader.
fn until_ready(test: &TestCluster) -> Result<String> {
    until("three healthy members", NODE_TIMEOUT, || {
        let status = status(test)?;
        ensure!(
            status["readyReplicas"] == 3 && status["operation"].is_null(),
            "the operator waits for {}",
            status["waiting"]
        );
        status["leader"].as_str().map(str::to_owned).context("the status has no leader")
    })
}

/// Waits until a condition and an Event name the disk, and returns the message.
fn until_named(test: &TestCluster, sick: &str) -> Result<String> {
    let pod = test.kube.get(&["pod", "-n", NAMESPACE, sick])?;
    let disk = format!("the volume claim data-{sick} on node {}: DiskHangs: ", node_of(&pod)?);
    until("name of the disk", TIMEOUT, || {
        let status = status(test)?;
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        let ready = conditions.find(|condition| condition["type"] == "Ready");
        let message = ready.and_then(|ready| ready["message"].as_str()).unwrap_or_default();
        ensure!(message.contains(&disk), "the condition Ready is {ready:?}");
        ensure!(status["readyReplicas"] == 2, "the operator waits for {}", status["waiting"]);
        // It is no Warning, because the operator will replace the member without anybody's help.
        let selector = "--field-selector=type=Normal,reason=DiskFailing";
        let events = test.kube.get(&["events", "-n", NAMESPACE, selector])?.to_string();
        ensure!(events.contains(&disk), "the Events are {events}");
        Ok(message.to_owned())
    })
}

/// Requests the eviction, the replacement and the restart of healthy members. None may take place.
fn healthy_members_stay(test: &TestCluster, sick: &str) -> Result<()> {
    let healthy_pods = || -> Result<Vec<PodState>> {
        let mut pods = pods(test)?;
        pods.retain(|pod| pod.name != sick);
        Ok(pods)
    };
    let before = healthy_pods()?;
    let healthy = &before.first().context("there is no healthy member")?.name;
    until("disruption budget without allowed disruptions", TIMEOUT, || {
        let budget = test.kube.get(&["pdb", "-n", NAMESPACE, CLUSTER])?;
        ensure!(budget["status"]["disruptionsAllowed"] == 0, "the budget is {budget}");
        Ok(())
    })?;
    test.must_not_evict(NAMESPACE, healthy)?;
    test.kube.kubectl(&["delete", "qm", "-n", NAMESPACE, healthy, "--wait=false"])?;
    let qc = ["qc", "-n", NAMESPACE, CLUSTER];
    test.kube.wait_for_fields(&qc, "{.status.blocked.reason}", "QuorumUnsafe", TIMEOUT)?;
    let change = json!({ "spec": { "options": { "logLevel": "warn" } } }).to_string();
    test.kube.kubectl(&[&["patch"], &qc[..], &["--type=merge", "--patch", &change]].concat())?;
    // The restart of the sick member costs nothing, and may repair it.
    test.kube.wait_for_fields(&qc, "{.status.operation.member}", sick, TIMEOUT)?;
    let end = Instant::now() + OBSERVED;
    while Instant::now() < end {
        let now = healthy_pods()?;
        ensure!(now == before, "the healthy members were {before:?} and are {now:?}");
        std::thread::sleep(Duration::from_secs(1));
    }
    let quorum = &status(test)?["quorum"];
    ensure!(quorum["voters"] == 3 && quorum["healthyVoters"] == 2, "the quorum is {quorum}");
    Ok(())
}

fn status(test: &TestCluster) -> Result<Value> {
    Ok(test.kube.get(&["qc", "-n", NAMESPACE, CLUSTER])?["status"].take())
}

/// What changes with a restart of a member.
#[derive(Debug, PartialEq, Eq)]
struct PodState {
    name: String,
    uid: Value,
    restarts: Value,
    is_deleted: bool,
}

fn pods(test: &TestCluster) -> Result<Vec<PodState>> {
    let list = test.kube.get(&["pods", "-n", NAMESPACE])?;
    let state = |pod: &Value| PodState {
        name: pod["metadata"]["name"].as_str().unwrap_or_default().to_owned(),
        uid: pod["metadata"]["uid"].clone(),
        restarts: pod["status"]["containerStatuses"][0]["restartCount"].clone(),
        is_deleted: !pod["metadata"]["deletionTimestamp"].is_null(),
    };
    Ok(list["items"].as_array().into_iter().flatten().map(state).collect())
}

/// The directory [`DELAYS`] of each node, on this machine.
struct Disks(Vec<PathBuf>);

impl Disks {
    fn install(test: &TestCluster) -> Result<Self> {
        let nodes = test.kube.nodes.as_ref().context("the nodes are not on this machine")?;
        let source = workspace().join("tests/testkit/src/sync.c");
        let mut folders = Vec::new();
        for node in fs::read_dir(nodes.join("nodes"))? {
            let folder = node?.path().join(DELAYS.replace("/var/", "disk/"));
            fs::create_dir_all(&folder)?;
            let library = folder.join("sync.so");
            run(Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]))?;
            for member in MEMBERS.into_iter().chain([SUCCESSOR]) {
                fs::write(folder.join(member), [0; 8])?;
            }
            folders.push(folder);
        }
        Ok(Self(folders))
    }

    /// Each sync of this member takes so long, including one that is running.
    fn delay(&self, member: &str, ms: i64) -> Result<()> {
        for folder in &self.0 {
            // In place, because the member has mapped the file.
            let file = File::options().write(true).open(folder.join(member))?;
            file.write_all_at(&ms.to_ne_bytes(), 0)?;
        }
        Ok(())
    }
}

/// The second API server, which has the three members as its endpoints.
struct ApiServer<'a> {
    test: &'a TestCluster,
    url: String,
}

impl<'a> ApiServer<'a> {
    fn start(test: &'a TestCluster) -> Result<Self> {
        let mut stores = Vec::new();
        for member in MEMBERS {
            let pod = test.kube.get(&["pod", "-n", NAMESPACE, member])?;
            let address = pod["status"]["podIP"].as_str().context("the Pod has no address")?;
            let address: IpAddr = address.parse()?;
            stores.push(format!("http://{}", SocketAddr::new(address, 2379)));
        }
        let api = Self { test, url: test.kube.node(&["guest", "start", &stores.join(",")])? };
        until("second API server", TIMEOUT, || api.kubectl(&["get", "--raw=/readyz"]))?;
        Ok(api)
    }

    fn kubectl(&self, words: &[&str]) -> Result<String> {
        let server = ["--server", &self.url, "--request-timeout=5s"];
        self.test.kube.kubectl(&[&server, words].concat())
    }

    /// Writes and reads from the begin of the fault on, and returns the counts.
    fn keep_busy(&self) -> Result<String> {
        let start = Instant::now();
        let mut served = 0;
        let mut failed_early = 0;
        while start.elapsed() < GRACE + OBSERVED {
            let sent = start.elapsed();
            match self.write_and_read(&format!("n{}", served + failed_early)) {
                Ok(()) => served += 1,
                Err(_) if sent < GRACE => failed_early += 1,
                Err(error) => return Err(error.context(format!("{sent:.1?} into the fault"))),
            }
        }
        Ok(format!("{served} writes were read and watched, {failed_early} failed before {GRACE:?}"))
    }

    /// Writes an object, and reads it from the store and from the cache, which a watch fills.
    fn write_and_read(&self, name: &str) -> Result<()> {
        self.kubectl(&["create", "namespace", name])?;
        self.kubectl(&["get", &format!("--raw=/api/v1/namespaces/{name}")])?;
        let cached = format!("--raw=/api/v1/namespaces/{name}?resourceVersion=0");
        until("object in the cache", Duration::from_secs(5), || self.kubectl(&["get", &cached]))?;
        Ok(())
    }
}
