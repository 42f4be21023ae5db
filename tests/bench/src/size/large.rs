//! A large database: its starts, and its maintenance under the traffic of Kubernetes.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use api::etcdserverpb as pb;
use bench::kubernetes;
use bench::random::{self, Random};
use client::framed;

use super::backup::Backup;
use super::store::{self, PUT, Store, TXN_OPERATIONS};
use super::{Figure, Flags, Goal, HEARTBEAT_MS};
use crate::compare::Side;

/// Single puts before each stop, so that the log ends as that of a real member does.
const UPDATES: u64 = 25_000;

/// The traffic alone is measured for this long with 1,000,000 keys or more.
const BASELINE: Duration = Duration::from_secs(15);

/// The memory that a member may use in addition while it sends its database: 64 MiB.
const SENDER_MB: f64 = 67.0;

/// A member does not defragment a smaller file by itself at once.
const AUTOMATIC_BYTES_MIN: i64 = 256 << 20;

pub(super) fn fill(store: &Store, flags: &Flags) -> Result<Figure> {
    store.announce("writing the keys");
    store.fill(flags.keys, flags.val_size, 0)?;
    update(store, flags)?;
    let megabytes = store.status()?.db_size as f64 / 1e6;
    Ok(Figure::new("database, MB", megabytes, Goal::None))
}

pub(super) fn starts(store: &mut Store, flags: &Flags) -> Result<[Figure; 4]> {
    store.announce("start after a clean stop");
    store.cluster.stop();
    let clean = store.start()?.as_secs_f64();
    let ((), memory) = store.with_memory(|| ());
    store.announce("start after kill -9");
    update(store, flags)?;
    store.cluster.members.iter_mut().for_each(|member| member.kill());
    let killed = store.start()?.as_secs_f64();
    store.announce("a learner of an idle cluster");
    let began = Instant::now();
    let learner = match store.add_learner(flags.learner_dir.as_deref(), false) {
        Ok(_learner) => began.elapsed().as_secs_f64(),
        Err(error) => {
            store.announce(&format!("{error:#}"));
            f64::NAN
        }
    };
    Ok([
        Figure::new("start after a clean stop, s", clean, Goal::Ratio(0.1)),
        Figure::new("  anonymous memory after it, MB", memory, Goal::Ratio(0.2)),
        Figure::new("start after kill -9, s", killed, Goal::Ratio(0.25)),
        Figure::new("a new learner has caught up, s", learner, Goal::Ratio(0.5)),
    ])
}

fn update(store: &Store, flags: &Flags) -> Result<()> {
    let value = random::value(flags.val_size);
    let mut random = Random::default();
    store.load(PUT, UPDATES.min(flags.keys), 100, &mut |_| {
        framed(&store::put(random.next_u64() % flags.keys, &value, 0))
    })
}

pub(super) fn maintenance(store: &Store, flags: &Flags) -> Result<Vec<Figure>> {
    let term = store.status()?.raft_term;
    let mut run =
        Maintenance { store, nodes: flags.nodes, p99_ms_alone: f64::NAN, figures: Vec::new() };
    let baseline = BASELINE.mul_f64((flags.keys as f64 / 1e6).min(1.0));
    let alone = run.step("traffic alone", &[], || {
        std::thread::sleep(baseline);
        Ok(())
    });
    run.p99_ms_alone = alone?.0;
    run.step("hash", &[], || {
        store.download("/etcdserverpb.Maintenance/HashKV", &pb::HashKvRequest::default())
    })?;
    run.step("snapshot", &[Limit::P99, Limit::Memory], || {
        store.download("/etcdserverpb.Maintenance/Snapshot", &pb::SnapshotRequest {})
    })?;
    if let Some(program) = &flags.backup_program {
        let (_, backup) = run.step("backup", &[], || Backup::save(program, store))?;
        run.step("restore", &[], || backup.restore())?;
    }
    run.step("learner", &[Limit::P99, Limit::Memory], || {
        store.add_learner(flags.learner_dir.as_deref(), flags.nice_learner)
    })?;
    run.step("defragmentation", &[], || {
        store.download("/etcdserverpb.Maintenance/Defragment", &pb::DefragmentRequest {})
    })?;
    store.announce("deleting two thirds of the keys");
    store.in_transactions(flags.keys / 3 * 2, TXN_OPERATIONS as u64, &|number| {
        pb::request_op::Request::RequestDeleteRange(pb::DeleteRangeRequest {
            key: store::key(number),
            ..Default::default()
        })
    })?;
    let status = store.status()?;
    let compaction = pb::CompactionRequest {
        revision: status.header.map_or(0, |header| header.revision),
        physical: true,
    };
    run.step("compaction of two thirds", &[], || {
        store.download("/etcdserverpb.KV/Compact", &compaction)
    })?;
    let has_shrunk = || anyhow::Ok(store.status()?.db_size < status.db_size / 2);
    // After a long compaction it has ended already, and counts for the requests of that step.
    if store.side == Side::Quorate && status.db_size >= AUTOMATIC_BYTES_MIN && !has_shrunk()? {
        store.announce("waiting for the automatic defragmentation");
        let is_copying = || {
            Ok(std::fs::read_to_string(&store.cluster.members[0].log)?
                .contains("starting automatic"))
        };
        store.wait("the member defragments", is_copying)?;
        run.step("automatic defragmentation", &[Limit::P99], || {
            store.wait("the file shrinks", has_shrunk)
        })?;
    }
    let elections = store.status()?.raft_term.saturating_sub(term) as f64;
    run.figures.push(Figure::new("elections", elections, Goal::AtMost(0.0)));
    Ok(run.figures)
}

/// What is limited during a step, in addition to the slowest request.
#[derive(PartialEq, Eq)]
enum Limit {
    P99,
    Memory,
}

struct Maintenance<'a> {
    store: &'a Store,
    nodes: usize,
    p99_ms_alone: f64,
    figures: Vec<Figure>,
}

impl Maintenance<'_> {
    /// Runs `work` under the traffic. Returns the p99 of the writes, and the result, which is thus
    /// dropped after the measurement.
    fn step<T>(
        &mut self,
        name: &str,
        limits: &[Limit],
        work: impl FnOnce() -> Result<T>,
    ) -> Result<(f64, T)> {
        let store = self.store;
        store.announce(name);
        // The file system may still be freeing the files of the last step.
        let _ = std::process::Command::new("sync").status();
        let (((result, took), memory), traffic) =
            kubernetes::during(&store.plan(), self.nodes, || {
                let ((), before) = store.with_memory(|| ());
                let began = Instant::now();
                let (result, most) = store.with_memory(|| {
                    let result = work();
                    let took = began.elapsed();
                    // Files are synced and freed after the response.
                    std::thread::sleep(took / 2 + (2 * took).min(Duration::from_secs(2)));
                    (result, took)
                });
                (result, most - before)
            })?;
        let result = result?;
        let [p99_ms, slowest_ms] = match traffic {
            Ok(outcome) => {
                let (_, writes) = &outcome.kinds[kubernetes::WRITE];
                let (_, reads) = &outcome.kinds[kubernetes::READ];
                [writes.value_at_quantile(0.99), writes.max().max(reads.max())]
                    .map(|ns| ns as f64 / 1e6)
            }
            Err(error) => {
                ensure!(!self.figures.is_empty(), error);
                store.announce(&format!("the traffic has failed: {error:#}"));
                [f64::NAN; 2]
            }
        };
        let mut add = |what: &str, value, goal| {
            self.figures.push(Figure::new(format!("{name}: {what}"), value, goal));
        };
        add("duration, s", took.as_secs_f64(), Goal::None);
        let p99_goal = limits.contains(&Limit::P99).then_some(2.0 * self.p99_ms_alone);
        add("p99 of writes, ms", p99_ms, p99_goal.map_or(Goal::None, Goal::AtMost));
        add("slowest request, ms", slowest_ms, Goal::AtMost(HEARTBEAT_MS));
        if limits.contains(&Limit::Memory) {
            add("additional memory, MB", memory, Goal::AtMost(SENDER_MB));
        }
        Ok((p99_ms, result))
    }
}
