//! The cost of a load: resources that the members used, and the clients' latencies and errors.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use bench::load::Outcome;
use bench::{cpu, kubernetes, watch};
use hdrhistogram::Histogram;
use local::cluster::Cluster;

use super::rows::Unit;
use crate::proc::{self, ThreadUse};

/// The sum of all members' counters at one moment.
#[derive(Debug, Clone)]
pub(crate) struct Usage {
    members: u32,
    cpu: Duration,
    written: u64,
    threads: BTreeMap<String, ThreadUse>,
}

/// Cost per operation of the threads with one name, in all members.
#[derive(Debug, Clone)]
pub(crate) struct Stage {
    pub(crate) name: String,
    pub(crate) cpu_us: f64,
    pub(crate) wakes: f64,
}

/// Percentiles in milliseconds.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Latency {
    pub(crate) p50: f64,
    pub(crate) p99: f64,
}

/// What the clients of one load saw. etcd's `benchmark` reports no kinds, bytes or CPU time.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    pub(crate) operations: f64,
    pub(crate) elapsed: Duration,
    pub(crate) latency: Latency,
    pub(crate) p999: f64,
    pub(crate) kinds: Vec<Latency>,
    pub(crate) bytes: u64,
    pub(crate) client_cpu: Duration,
    pub(crate) errors: BTreeMap<String, u64>,
}

/// The measurements of one load on one cluster. An operation is the [`Unit`] of the row.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sample {
    /// CPU time of all members per operation, in microseconds.
    pub(crate) cpu_us: f64,
    pub(crate) per_second: f64,
    /// CPU time by thread: each thread is one stage of processing a request.
    pub(crate) stages: Vec<Stage>,
    /// Milliseconds.
    pub(crate) p50: f64,
    pub(crate) p99: f64,
    pub(crate) p999: f64,
    /// The latency of each kind of the [`Outcome`].
    pub(crate) kinds: Vec<Latency>,
    /// Bytes that all members wrote to disk per operation.
    pub(crate) written: f64,
    /// Bytes received per operation.
    pub(crate) answer: f64,
    /// CPU time of the load generator per operation, in microseconds.
    pub(crate) client_us: f64,
    pub(crate) errors: u64,
    /// The most frequent error.
    pub(crate) error: Option<String>,
    /// The result of the search, for [`Unit::Node`].
    pub(crate) nodes: usize,
}

/// Mean memory of the members, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Memory {
    pub(crate) anonymous: f64,
    pub(crate) resident: f64,
}

fn pids(cluster: &Cluster) -> impl Iterator<Item = Result<u32>> {
    cluster
        .members
        .iter()
        .map(|member| member.pid().with_context(|| format!("{} has exited", member.name)))
}

impl Usage {
    pub(crate) fn of(cluster: &Cluster) -> Result<Self> {
        let mut sum =
            Self { members: 0, cpu: Duration::ZERO, written: 0, threads: BTreeMap::new() };
        for pid in pids(cluster) {
            let pid = pid?;
            sum.members += 1;
            sum.cpu += cpu::of(pid)?;
            sum.written += proc::written(pid)?;
            for (name, used) in proc::threads(pid)? {
                let all = sum.threads.entry(name).or_default();
                all.cpu += used.cpu;
                all.wakes += used.wakes;
            }
        }
        Ok(sum)
    }

    /// The times of processes are rounded to ticks, which is too coarse for idle members. Those of
    /// threads are exact, but lack the threads that have ended.
    fn cpu_until(&self, after: &Self) -> Duration {
        let of_threads =
            |usage: &Self| usage.threads.values().map(|thread| thread.cpu).sum::<Duration>();
        let rounded = after.cpu.saturating_sub(self.cpu);
        let exact = of_threads(after).saturating_sub(of_threads(self));
        // Each member has a user time and a system time.
        let complete = exact.abs_diff(rounded) <= 2 * cpu::tick() * self.members;
        if complete { exact } else { rounded }
    }

    /// The cost of a load that ran between the measurements `self` and `after`.
    pub(crate) fn cost(&self, after: &Self, seen: Seen) -> Sample {
        let operations = seen.operations;
        let stages = after.threads.iter().map(|(name, used)| {
            let before = self.threads.get(name).copied().unwrap_or_default();
            Stage {
                name: name.clone(),
                cpu_us: used.cpu.saturating_sub(before.cpu).as_secs_f64() * 1e6 / operations,
                wakes: used.wakes.saturating_sub(before.wakes) as f64 / operations,
            }
        });
        let most_frequent = seen.errors.iter().max_by_key(|(_, count)| **count);
        Sample {
            stages: stages.collect(),
            cpu_us: self.cpu_until(after).as_secs_f64() * 1e6 / operations,
            per_second: operations / seen.elapsed.as_secs_f64().max(1e-9),
            p50: seen.latency.p50,
            p99: seen.latency.p99,
            p999: seen.p999,
            written: after.written.saturating_sub(self.written) as f64 / operations,
            answer: seen.bytes as f64 / operations,
            client_us: seen.client_cpu.as_secs_f64() * 1e6 / operations,
            errors: seen.errors.values().sum(),
            error: most_frequent.map(|(text, _)| text.clone()),
            kinds: seen.kinds,
            nodes: 0,
        }
    }
}

impl Seen {
    pub(crate) fn of(outcome: Outcome, unit: Unit) -> Self {
        let latency = match unit {
            Unit::Response | Unit::Second => outcome.latency(),
            Unit::Write | Unit::Node => outcome.kinds[kubernetes::WRITE].1.clone(),
            Unit::Event => outcome.kinds[watch::EVENT].1.clone(),
        };
        Self {
            operations: match unit {
                Unit::Second => outcome.elapsed.as_secs_f64(),
                _ => latency.len().max(1) as f64,
            },
            elapsed: outcome.elapsed,
            latency: Latency::of(&latency),
            p999: milliseconds(&latency, 99.9),
            kinds: outcome.kinds.iter().map(|(_, latency)| Latency::of(latency)).collect(),
            bytes: outcome.bytes,
            client_cpu: outcome.client_cpu,
            errors: outcome.errors,
        }
    }
}

impl Latency {
    fn of(latency: &Histogram<u64>) -> Self {
        Self { p50: milliseconds(latency, 50.0), p99: milliseconds(latency, 99.0) }
    }
}

fn milliseconds(latency: &Histogram<u64>, percentile: f64) -> f64 {
    latency.value_at_percentile(percentile) as f64 / 1e6
}

impl Memory {
    pub(crate) fn of(cluster: &Cluster) -> Result<Self> {
        let mut sum = Self { anonymous: 0.0, resident: 0.0 };
        for pid in pids(cluster) {
            let (anonymous, resident) = proc::memory(pid?)?;
            sum.anonymous += anonymous as f64;
            sum.resident += resident as f64;
        }
        let members = cluster.members.len() as f64;
        Ok(Self { anonymous: sum.anonymous / members, resident: sum.resident / members })
    }
}
