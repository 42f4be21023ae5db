//! What a runaway or a flood does to the Leases of Kubernetes, and the disk work of a quiet store.
//!
//! The clients are in `tests/tools/go-clients/overload`.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use api::etcdserverpb as pb;
use client::Security;
use local::cluster::Member;
use serde_json::Value;

use super::device::{self, Throttle};
use super::store::Store;
use super::{Figure, Goal};
use crate::compare::{ControlPlane, Side, tools};

/// Each case runs on three new members with this quota. `--case` selects by the name.
pub(super) const CASES: [(&str, u64, Case); 11] = [
    ("runaway-create", SMALL_QUOTA, |store| runaway(store, "creates objects", &[])),
    ("runaway-rewrite", SMALL_QUOTA, |store| runaway(store, "rewrites 200", &["-objects=200"])),
    ("runaway-kubernetes", SMALL_QUOTA, runaway_in_kubernetes),
    ("flood-50", QUOTA, |store| flood(store, 50, "")),
    ("flood-200", QUOTA, |store| flood(store, 200, "")),
    ("flood-slow-disk", QUOTA, flood_on_slow_disks),
    ("lists", QUOTA, lists),
    ("quiet-2", QUOTA, |store| quiet(store, 2, None)),
    ("quiet-20", QUOTA, |store| quiet(store, 20, None)),
    ("quiet-2-flag", QUOTA, |store| quiet(store, 2, Some("5s"))),
    ("quiet-20-flag", QUOTA, |store| quiet(store, 20, Some("5s"))),
];

type Case = fn(&mut Store) -> Result<Vec<Figure>>;

const SMALL_QUOTA: u64 = 256 << 20;
const QUOTA: u64 = 16 << 30;
const SLOW_DISK_BYTES_PER_SECOND: u64 = 100_000_000;
const LOAD_TIME: &str = "-time=15s";
const VERDICT_POLL: Duration = Duration::from_millis(250);

/// The result of the Go program, and the findings that members have reported meanwhile.
struct Outcome {
    result: Value,
    findings: BTreeSet<String>,
}

fn runaway(store: &mut Store, what: &str, flags: &[&str]) -> Result<Vec<Figure>> {
    let name = format!("runaway {what}");
    let load = ["-load=runaway", "-clients=16", "-bytes=50000"];
    let outcome = Outcome::of(store, &[&load, flags].concat())?;
    let request = pb::AlarmRequest::default();
    let alarms: pb::AlarmResponse = store.call("/etcdserverpb.Maintenance/Alarm", &request)?;
    Ok(vec![
        outcome.failed(&name),
        outcome.figure(&name, "normal again, s", "RecoverySeconds", Goal::AtMost(60.0)),
        Figure::new(format!("{name}: alarms"), alarms.alarms.len() as f64, Goal::AtMost(0.0)),
    ])
}

/// The controller manager exits if it cannot renew its own Lease.
fn runaway_in_kubernetes(store: &mut Store) -> Result<Vec<Figure>> {
    let flags = ["--etcd-compaction-interval=10s"];
    let endpoints = store.cluster.endpoints();
    let mut plane = ControlPlane::start(&tools(), store.dir(), 23_890, &endpoints, &flags)?;
    let server = format!("-api-server={}", plane.url);
    let tokens = format!("-tokens={}", plane.tokens);
    let mut figures = runaway(store, "in Kubernetes", &[&server, &tokens])?;
    let exits = f64::from(u8::from(plane.check_running().is_err()));
    figures.push(Figure::new("runaway in Kubernetes: controllers exit", exits, Goal::AtMost(0.0)));
    Ok(figures)
}

fn flood(store: &mut Store, clients: usize, disk: &str) -> Result<Vec<Figure>> {
    let name = format!("{clients} clients put 1 MiB{disk}");
    let term = store.status()?.raft_term;
    let count = format!("-clients={clients}");
    let flags = ["-load=flood", "-objects=200", "-bytes=1048576", &count, LOAD_TIME];
    let outcome = Outcome::of(store, &flags)?;
    let elections = (store.status()?.raft_term - term) as f64;
    let p99_goal = if clients <= 50 { Goal::AtMost(100.0) } else { Goal::None };
    Ok(vec![
        outcome.failed(&name),
        outcome.figure(&name, "p99 of Leases, ms", "P99Ms", p99_goal),
        outcome.figure(&name, "their puts/s", "WritesPerSecond", Goal::None),
        Figure::new(format!("{name}: elections"), elections, Goal::AtMost(0.0)),
        Figure::new(format!("{name}: verdicts"), outcome.findings.len() as f64, Goal::AtMost(0.0)),
    ])
}

fn flood_on_slow_disks(store: &mut Store) -> Result<Vec<Figure>> {
    let pids = store.cluster.members.iter().filter_map(Member::pid);
    let throttles = pids.map(|pid| Throttle::new(pid, store.dir(), SLOW_DISK_BYTES_PER_SECOND));
    let _throttles = match throttles.collect::<Result<Vec<_>>>() {
        Ok(throttles) => throttles,
        Err(error) => {
            store.announce(&format!("skipped: {error:#}"));
            return Ok(Vec::new());
        }
    };
    let figures = flood(store, 200, ", 100 MB/s");
    // A group can be removed only without processes.
    store.cluster.members.iter_mut().for_each(Member::kill);
    figures
}

fn lists(store: &mut Store) -> Result<Vec<Figure>> {
    let name = "12 clients list 100 MB";
    store.fill(10_000, 10_000, 0)?;
    let outcome = Outcome::of(store, &["-load=lists", "-clients=12", LOAD_TIME])?;
    Ok(vec![
        outcome.figure(name, "p99 of Leases, ms", "P99Ms", Goal::AtMost(100.0)),
        outcome.figure(name, "their lists/s", "WritesPerSecond", Goal::None),
    ])
}

/// The figures are those of the device for each member, so nothing else may write to it.
fn quiet(store: &mut Store, rate: u32, interval: Option<&str>) -> Result<Vec<Figure>> {
    let mut name = format!("{rate} writes a second");
    let mut goal = Goal::Ratio(0.45);
    if let Some(interval) = interval {
        store.restart_with(&format!("--backend-batch-interval={interval}"))?;
        name += &format!(", commits after {interval}");
        goal = Goal::None;
    }
    store.fill(10_000, 1000, 0)?;
    let rate = format!("-rate={rate}");
    // Until the keys above are committed.
    Outcome::of(store, &[&rate, "-time=6s"])?;
    Command::new("sync").status()?;
    let before = device::written(store.dir())?;
    let began = Instant::now();
    Outcome::of(store, &[&rate, LOAD_TIME])?;
    let after = device::written(store.dir())?;
    let divisor = began.elapsed().as_secs_f64() * store.cluster.members.len() as f64;
    let flushes = (after.flushes - before.flushes) as f64 / divisor;
    let kilobytes = (after.bytes - before.bytes) as f64 / divisor / 1e3;
    Ok(vec![
        Figure::new(format!("{name}: flushes/s"), flushes, goal),
        Figure::new(format!("{name}: kB/s"), kilobytes, goal),
    ])
}

impl Outcome {
    fn of(store: &Store, flags: &[&str]) -> Result<Outcome> {
        let program = tools().join("overload");
        let endpoints = format!("-endpoints={}", store.cluster.endpoints().join(","));
        let mut command = Command::new(&program);
        let child = command.arg(endpoints).args(flags).stdout(Stdio::piped()).spawn();
        let mut child = child.with_context(|| {
            format!("cannot run {}; build it with `make tools`", program.display())
        })?;
        let mut findings = BTreeSet::new();
        while store.side == Side::Quorate && child.try_wait()?.is_none() {
            findings.extend(current_findings(store));
            std::thread::sleep(VERDICT_POLL);
        }
        let output = child.wait_with_output()?;
        ensure!(output.status.success(), "{} has failed; its error is above", program.display());
        let result: Value = serde_json::from_slice(&output.stdout)?;
        let errors = ["LoadError", "LeaseError"].map(|name| result[name].as_str().unwrap_or(""));
        for text in errors.into_iter().chain(findings.iter().map(String::as_str)) {
            if !text.is_empty() {
                store.announce(&format!("  {text}"));
            }
        }
        Ok(Outcome { result, findings })
    }

    fn failed(&self, name: &str) -> Figure {
        self.figure(name, "failed Leases, %", "FailedPercent", Goal::AtMost(0.0))
    }

    fn figure(&self, name: &str, what: &str, field: &str, goal: Goal) -> Figure {
        let value = self.result[field].as_f64().unwrap_or(f64::NAN);
        Figure::new(format!("{name}: {what}"), value, goal)
    }
}

/// The lines of the members' metrics that call one of them sick. No answer counts too.
fn current_findings(store: &Store) -> Vec<String> {
    let mut findings = Vec::new();
    for endpoint in store.cluster.endpoints() {
        let page = store.runtime.block_on(client::metrics(&endpoint, &Security::default()));
        match page {
            Ok(page) => {
                let lines = page.body.lines().filter(|line| {
                    let names = ["quorate_health_finding", "quorate_withdrawn"];
                    names.iter().any(|name| line.starts_with(name)) && !line.ends_with(" 0")
                });
                findings.extend(lines.map(str::to_owned));
            }
            Err(error) => findings.push(format!("no metrics: {error}")),
        }
    }
    findings
}
