//! Saves and restores a large database next to etcd's tools, and prints the figures of
//! docs/reference/operator-performance.md: `make bench-backup`. The long form has 1 GB.

use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use kubetest::process::{anonymous_memory, cpu};
use testkit::Kind;

use super::data::Data;
use super::tool::{Tool, spawn};
use crate::cluster::STEP;
use crate::control::program;
use crate::world::whole;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// Memory of a command for this data, however large the database is.
const MEMORY_KIB_MAX: u64 = 100 << 10;

/// The archiver reads and hashes all keys before its first head. This allows for a build without
/// optimization that shares its cores with other tests.
const READ_PER_MEGABYTE_MAX: Duration = Duration::from_millis(300);

/// Runs a command and prints its figures. Returns its peak of anonymous memory in KiB.
fn measure(name: &str, megabytes: f64, command: &mut Command) -> u64 {
    let start = Instant::now();
    let mut process = spawn(command.stdout(Stdio::null()).stderr(Stdio::null()));
    let pid = process.id();
    let mut peak = 0;
    loop {
        peak = peak.max(anonymous_memory(pid).unwrap_or_default());
        let cpu = cpu(pid);
        if let Some(status) = process.try_wait().expect("the process exists") {
            assert!(status.success(), "{command:?}");
            let speed = megabytes / start.elapsed().as_secs_f64();
            eprintln!("{name}: {speed:.0} MB/s, {cpu:.1} s of CPU, {} MiB", peak >> 10);
            return peak;
        }
        std::thread::sleep(SAMPLE_INTERVAL);
    }
}

/// Prints the latency of one client that writes during some work.
fn with_puts<T>(name: &str, tool: &Tool, work: impl FnOnce() -> T) -> T {
    let data = Data::of(&tool.cluster.members[0].endpoint());
    let (running, ended) = mpsc::channel::<()>();
    let writer = std::thread::spawn(move || {
        let mut latencies = Vec::new();
        loop {
            let start = Instant::now();
            data.put("latency", &"v".repeat(256));
            latencies.push(start.elapsed());
            if ended.recv_timeout(SAMPLE_INTERVAL / 2) != Err(RecvTimeoutError::Timeout) {
                return latencies;
            }
        }
    });
    let result = work();
    drop(running);
    let mut latencies = writer.join().expect("the writes succeed");
    latencies.sort();
    let at = |percent: usize| latencies[latencies.len() * percent / 100];
    eprintln!("{} puts {name}: p50 {:.1?}, p99 {:.1?}", latencies.len(), at(50), at(99));
    result
}

#[test]
fn a_large_database_is_saved_and_restored_in_little_memory() {
    let Some(mut tool) = Tool::start("a_large_database", Kind::Quorate) else {
        return;
    };
    let (megabytes, samples) = if whole() { (1000, 1500) } else { (4, 10) };
    tool.s3.url = tool.s3.direct_url.clone();
    tool.encrypt_with('a');
    tool.data.fill(megabytes);
    let status = tool.cluster.etcdctl().json(&["endpoint", "status"]);
    let size = status[0]["Status"]["dbSize"].as_f64().unwrap() / 1e6;
    eprintln!("database: {size:.0} MB");
    with_puts("alone", &tool, || std::thread::sleep(SAMPLE_INTERVAL * samples));

    let dir = tempfile::tempdir().unwrap();
    let etcd = |name: &str, verb: &str| {
        let mut command = Command::new(program(name));
        command.current_dir(&dir).env("ETCDCTL_ENDPOINTS", tool.cluster.members[0].endpoint());
        measure(&format!("{name} snapshot {verb}"), size, command.args(["snapshot", verb, "db"]));
    };
    with_puts("during etcdctl", &tool, || etcd("etcdctl", "save"));
    etcd("etcdutl", "restore");
    drop(dir);

    let interval = (!whole()).then_some("--interval-ms=100");
    let _archiver = spawn(tool.command("archive").args(interval).stderr(Stdio::null()));
    let start = Instant::now();
    tool.until_archived_within(STEP + READ_PER_MEGABYTE_MAX.mul_f64(size));
    eprintln!("start of the archiver: {:.1?}", start.elapsed());
    let lag = with_puts("with the archiver", &tool, || {
        let sample = |_| {
            std::thread::sleep(SAMPLE_INTERVAL);
            Some(Timestamp::now().duration_since(tool.head()?.1).as_millis())
        };
        (0..samples).filter_map(sample).max().unwrap()
    });
    eprintln!("longest lag of the archive: {lag} ms");
    assert!(lag <= 10_000);
    let saving = with_puts("during the backup", &tool, || {
        measure("quorate-backup save", size, tool.command("save").arg("--name=one"))
    });
    tool.until_archived();
    let manifest = tool.save("one").unwrap();
    eprintln!("stored: {} bytes", manifest["sizeBytes"]);
    let (mut member, mut restore) = tool.prepare(&manifest);
    let restoring = measure("quorate-backup restore", size, restore.arg("--latest"));
    assert!(saving.max(restoring) < MEMORY_KIB_MAX);
    member.start();
    tool.assert_same_data(&member);
}
