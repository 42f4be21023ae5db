//! Three large members as Kubernetes fills them: half live Pods and half their history, under
//! traffic and compactions, while a backup runs and while a member is replaced.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use api::etcdserverpb as pb;
use bench::{cpu, kubernetes, random};
use bytes::Bytes;
use local::cluster::Member;

use super::backup::Backup;
use super::store::{self, Store};
use super::{Figure, Flags, Goal};

const POD_BYTES: std::ops::Range<u64> = 10_000..20_000;

/// What a Pod takes of the file, with the unused end of its last page.
const STORED_BYTES: u64 = 16_500;

/// More would keep gigabytes of the log in the memory of etcd.
const PODS_PER_TRANSACTION: u64 = 4;

/// Each step begins with a compaction of this part of the history.
const COMPACTED_DIVISOR: i64 = 8;

const TRAFFIC_TIME: Duration = Duration::from_secs(30);

pub(super) fn run(store: &Store, flags: &Flags) -> Result<Vec<Figure>> {
    let pods = (flags.cluster_gb * 1e9) as u64 / STORED_BYTES / 2;
    store.announce("writing the Pods");
    let began = Instant::now();
    let first = write_pods(store, pods, 0)?;
    store.announce("writing their history");
    let last = write_pods(store, pods, 1)?;
    let status = store.status()?;
    let mut figures = vec![
        Figure::new("cluster: database, MB", status.db_size as f64 / 1e6, Goal::None),
        Figure::new("cluster: filled in, s", began.elapsed().as_secs_f64(), Goal::None),
    ];
    let mut compactions = (1..).map(|part| first + (last - first) * part / COMPACTED_DIVISOR);
    let mut step = |name, is_compacting: bool, work: &dyn Fn() -> Result<()>| {
        let compaction = if is_compacting { compactions.next() } else { None };
        measure(store, flags.nodes, name, compaction, work).map(|more| figures.extend(more))
    };
    let wait = || {
        std::thread::sleep(TRAFFIC_TIME);
        Ok(())
    };
    step("traffic alone", false, &wait)?;
    step("compaction", true, &wait)?;
    if let Some(program) = &flags.backup_program {
        step("backup", true, &|| Backup::save(program, store).map(drop))?;
    }
    let learner = || store.add_learner(flags.learner_dir.as_deref(), flags.nice_learner).map(drop);
    step("new member", true, &learner)?;
    let elections = store.status()?.raft_term.saturating_sub(status.raft_term) as f64;
    figures.push(Figure::new("cluster: elections", elections, Goal::AtMost(0.0)));
    Ok(figures)
}

/// Writes each Pod once, with a value of its own. Returns the revision after the last one.
fn write_pods(store: &Store, pods: u64, round: u64) -> Result<i64> {
    // Words of a small vocabulary, because a backup compresses real Pods too.
    let words = random::value(1 << 12);
    let choices = random::value(1 << 20);
    let text = choices.iter().flat_map(|choice| &words[usize::from(*choice) * 16..][..16]);
    let text: Bytes = text.copied().collect();
    store.in_transactions(pods, PODS_PER_TRANSACTION, &|number| {
        let mixed = (number + round * pods).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16;
        let length = POD_BYTES.start + mixed % (POD_BYTES.end - POD_BYTES.start);
        let start = mixed % (text.len() as u64 - length);
        let value = text.slice(start as usize..(start + length) as usize);
        pb::request_op::Request::RequestPut(store::put(number, &value, 0))
    })?;
    Ok(store.status()?.header.context("a status has no header")?.revision)
}

/// A step that fails, or whose traffic does, has no figures, and the next one still runs.
fn measure(
    store: &Store,
    nodes: usize,
    name: &str,
    compaction: Option<i64>,
    work: &dyn Fn() -> Result<()>,
) -> Result<[Figure; 5]> {
    store.announce(name);
    // The file system may still be freeing the files of the last step.
    std::process::Command::new("sync").status()?;
    let used = || {
        let pids = store.cluster.members.iter().filter_map(Member::pid);
        pids.map(cpu::of).sum::<Result<Duration>>()
    };
    let ((timed, memory), traffic) = kubernetes::during(&store.plan(), nodes, || {
        store.with_memory(|| {
            let before = used()?;
            let began = Instant::now();
            if let Some(revision) = compaction {
                let request = pb::CompactionRequest { revision, physical: false };
                store.download("/etcdserverpb.KV/Compact", &request)?;
            }
            work()?;
            anyhow::Ok((began.elapsed().as_secs_f64(), (used()? - before).as_secs_f64()))
        })
    })?;
    let report = |error: anyhow::Error| store.announce(&format!("  {error:#}"));
    let (seconds, cpu_seconds) = timed.map_err(report).unwrap_or((f64::NAN, f64::NAN));
    let writes =
        traffic.map_err(report).map(|mut outcome| outcome.kinds.remove(kubernetes::WRITE).1);
    let [p99_ns, slowest_ns, count] = writes.map_or([f64::NAN; 3], |writes| {
        [writes.value_at_quantile(0.99), writes.max(), writes.len()].map(|value| value as f64)
    });
    let figure =
        |what: &str, value, goal| Figure::new(format!("cluster, {name}: {what}"), value, goal);
    Ok([
        figure("duration, s", seconds, Goal::None),
        figure("p99 of writes, ms", p99_ns / 1e6, Goal::Ratio(0.1)),
        figure("slowest write, ms", slowest_ns / 1e6, Goal::None),
        figure("CPU per write, us", cpu_seconds * 1e6 / count, Goal::Ratio(0.35)),
        figure("most memory, MB", memory, Goal::None),
    ])
}
