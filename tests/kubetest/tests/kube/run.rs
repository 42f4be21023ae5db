//! One run: starts the members and the control plane, writes objects, kills the leader, and checks
//! the log and the metrics of the API server.

use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kubetest::process;
use serde_json::Value;
use testkit::{Cluster, Kind, Spec, eventually};

use crate::control::{self, Cache, Control, until};
use crate::figures::{self, Figures};
use crate::klog;
use crate::writer::Writer;

/// The size of the load.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Size {
    objects: u32,
    /// Writes that must be acknowledged before the leader is killed, while it is down, and after
    /// its restart.
    writes: u64,
}

impl Size {
    /// For `make test-all`: more than two pages of a list.
    pub(crate) const SLICE: Self = Self { objects: 1_200, writes: 800 };
    /// For `make more`.
    pub(crate) const WHOLE: Self = Self { objects: 5_000, writes: 4_000 };
}

/// The namespaces: one for the Deployment and the objects, one for the writes during the failover.
const OBJECTS: &str = "objects";
const WRITES: &str = "writes";
const REPLICAS: &str = "3";

/// How long after the kill the API server may log errors about the store. A request that waits for
/// a new leader fails after etcd's request timeout, which is five seconds plus two election
/// timeouts, and the API server may retry it once.
const FAILOVER_MAX: Duration = Duration::from_secs(10);

/// Runs the load on three members of this program.
pub(crate) fn run(kind: Kind, cache: Cache, size: Size) -> Figures {
    let mut cluster = Cluster::start(&Spec::of(kind, 3)).expect("the tools were found before");
    let mut control = Control::start(&cluster, cache);
    deploy(&control);
    let objects = load_objects(&control, size);
    let (resident_kib, anonymous_kib): (Vec<u64>, Vec<u64>) =
        cluster.members.iter().filter_map(testkit::Member::pid).map(process::memory).unzip();
    let cpu_s = cluster.members.iter().filter_map(testkit::Member::pid).map(process::cpu).sum();
    let failover = fail_over(&mut cluster, &control, size);
    control.assert_running();
    let metrics = control.metrics();
    assert_streams(&metrics, &control.api_log(), cache);
    assert_compacted(&cluster, &control.api_log());
    let warnings = assert_quiet(&cluster, &control.api_log(), &failover);
    drop(control);
    assert_same_everywhere(&cluster);
    Figures {
        resident_kib,
        anonymous_kib,
        cpu_s,
        objects,
        writes: failover.result,
        store_calls: figures::store_calls(&metrics),
        warnings,
    }
}

/// Creates a Deployment and waits for its Pods. They stay Pending, because no scheduler runs.
fn deploy(control: &Control) {
    let ok = |words: &[&str]| control.kubectl(words).unwrap_or_else(|error| panic!("{error}"));
    ok(&["create", "namespace", OBJECTS]);
    ok(&["create", "namespace", WRITES]);
    let replicas = format!("--replicas={REPLICAS}");
    ok(&["-n", OBJECTS, "create", "deployment", "web", "--image=web.invalid/web", &replicas]);
    let of = |path: &'static str| ["-n", OBJECTS, "get", "deployment", "web", "-o", path];
    until(control, &of("jsonpath={.status.unavailableReplicas}"), REPLICAS);
    let phases =
        ["-n", OBJECTS, "get", "pods", "-l", "app=web", "-o", "jsonpath={.items[*].status.phase}"];
    until(control, &phases, "Pending Pending Pending");
}

fn load(control: &Control, word: &str, flags: &[&str]) -> Command {
    let mut command = Command::new(control::program("kubeload"));
    command.arg(word).arg(&control.kubeconfig).arg(format!("--namespace={word}")).args(flags);
    command
}

fn load_objects(control: &Control, size: Size) -> Value {
    let count = format!("--objects={}", size.objects);
    let output = control::run(&mut load(control, OBJECTS, &[&count, "--bytes=1024", "--expire"]));
    serde_json::from_str(&output).expect("kubeload prints JSON")
}

/// The result of the failover.
struct Failover {
    result: Value,
    killed_at_ms: u64,
    /// `127.0.0.1:port` of the member that was killed.
    lost: String,
}

/// Kills and restarts the leader while kubeload writes. kubeload then reads every acknowledged
/// write.
fn fail_over(cluster: &mut Cluster, control: &Control, size: Size) -> Failover {
    let mut writer = Writer::start(load(control, WRITES, &["--bytes=1024"]));
    writer.wait_for_writes(size.writes);
    let leader = cluster.leader();
    let killed_at_ms = now_ms();
    cluster.members[leader].kill();
    writer.wait_for_writes(size.writes);
    cluster.members[leader].start();
    writer.wait_for_writes(size.writes);
    Failover { result: writer.finish(), killed_at_ms, lost: cluster.members[leader].endpoint() }
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is after 1970");
    u64::try_from(since.as_millis()).expect("the time fits into 64 bits")
}

/// Asserts that the API server reads lists as streams, and that it serves consistent reads from its
/// cache, for which it requests watch progress.
fn assert_streams(metrics: &str, log: &str, cache: Cache) {
    let streamed = figures::total(metrics, "etcd_requests_total", &[("operation", "listStream")]);
    assert!(streamed > 0.0, "no list was read as a stream");
    assert!(
        !log.contains("does not support RangeStream"),
        "the API server fell back to paged lists"
    );
    assert!(
        !log.contains("RequestWatchProgress feature is not supported"),
        "the API server does not use watch progress"
    );
    if cache == Cache::Default {
        let reads = |fallback: &str, success: &str| {
            let labels = [("fallback", fallback), ("success", success)];
            figures::total(metrics, "apiserver_watch_cache_consistent_read_total", &labels)
        };
        let fresh = reads("false", "true");
        let fallen = reads("true", "true");
        let failed = reads("true", "false");
        assert!(fresh > 0.0, "no read was served from the cache at the store's revision");
        // Only during the failover may the store not respond to a progress request.
        assert!(
            fallen + failed <= fresh / 10.0,
            "{fallen} consistent reads bypassed the cache and {failed} failed; {fresh} used the cache"
        );
    }
}

/// Asserts that the API server has requested a compaction, and that the store has executed it.
fn assert_compacted(cluster: &Cluster, log: &str) {
    assert!(log.contains("etcd: compacted rev"), "the API server has not compacted");
    let output = cluster.etcdctl().run(&["get", "/registry/none", "--rev=1"]);
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(
        stderr.contains("required revision has been compacted"),
        "revision 1 is still served: {stderr}"
    );
}

/// Asserts that all warnings and errors about the store occurred during the failover. Returns their
/// number.
fn assert_quiet(cluster: &Cluster, log: &str, failover: &Failover) -> usize {
    let until = failover.killed_at_ms + FAILOVER_MAX.as_millis() as u64;
    let warnings = klog::storage_warnings(log);
    let unexpected: Vec<&str> = warnings
        .iter()
        .filter(|warning| !klog::between(warning.second, failover.killed_at_ms, until))
        // While a member is down, connections to it are refused, which is expected.
        .filter(|warning| {
            !(warning.line.contains(&failover.lost) && warning.line.contains("connection refused"))
        })
        .map(|warning| warning.line)
        .collect();
    assert!(
        unexpected.is_empty(),
        "{} warnings about the store ({} members) outside of the failover:\n{}",
        unexpected.len(),
        cluster.members.len(),
        unexpected.join("\n")
    );
    warnings.len()
}

/// Asserts that all members have the same data, including the one that was killed.
fn assert_same_everywhere(cluster: &Cluster) {
    eventually("the same hash on all members", Duration::from_secs(20), || {
        let hashes = cluster.etcdctl().json(&["endpoint", "hashkv"]);
        let hashes: Vec<String> = hashes
            .as_array()
            .expect("the response is a list")
            .iter()
            .map(|endpoint| {
                let endpoint = &endpoint["HashKV"];
                format!(
                    "{} {} {}",
                    endpoint["hash"], endpoint["compact_revision"], endpoint["header"]["revision"]
                )
            })
            .collect();
        if hashes.iter().all(|hash| *hash == hashes[0]) { Ok(()) } else { Err(hashes.join(", ")) }
    });
}
