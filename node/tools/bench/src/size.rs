//! `quorate bench size`: what a large database costs one member of etcd and one of Quorate.

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use api::etcdserverpb as pb;
use clap::Args;
use client::{Connection, framed};
use local::cluster::{Cluster, Member, Options, free_block};
use prost::Message;

use crate::cases::{self, Random};
use crate::compare::{Side, TemporaryDir, machine, short, target, tools};
use crate::load::{self, Access, Call, Plan, Workload};
use crate::proc;

const PUT: &str = "/etcdserverpb.KV/Put";
const STATUS: &str = "/etcdserverpb.Maintenance/Status";

/// Single puts before each stop, so that the log ends as that of a real member does.
const UPDATES: u64 = 25_000;

/// The bytes and puts of one transaction that fills the database, within etcd's limits.
const FILL_BYTES: usize = 1 << 20;
const FILL_PUTS_MAX: usize = 128;

const POLL: Duration = Duration::from_millis(5);
const STEP_TIMEOUT: Duration = Duration::from_secs(3600);

/// Each figure with its goal, as a ratio to etcd's.
const FIGURES: [(&str, Option<f64>); 7] = [
    ("database, MB", None),
    ("start after a clean stop, s", Some(0.1)),
    ("anonymous memory after that start, MB", Some(0.2)),
    ("start after kill -9, s", Some(0.25)),
    ("a new learner has caught up, s", Some(0.5)),
    ("defragmentation, s", None),
    ("slowest put during it, ms", None),
];

/// Compares Quorate with etcd on one large database
///
/// Fills one member of each, and measures its starts, its memory, a new learner and a
/// defragmentation. Needs three times the size of the database on the disk.
#[derive(Debug, Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Flags {
    /// Number of keys
    #[arg(long, value_name = "N", default_value_t = 2_000_000, value_parser = cli::number(1..=10_000_000_000_u64))]
    keys: u64,
    /// Size of each value
    #[arg(long, value_name = "BYTES", default_value_t = 1024, value_parser = cli::number(0..=FILL_BYTES))]
    val_size: usize,
    /// etcd's executable [default: $QUORATE_TOOLS/etcd or target/tools/etcd]
    #[arg(long, value_name = "FILE")]
    etcd: Option<PathBuf>,
    /// The executable to compare with etcd [default: this one]
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Where to create the data directories [default: target/bench]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

struct Run<'a> {
    flags: &'a Flags,
    side: Side,
    runtime: tokio::runtime::Runtime,
    options: Options,
    cluster: Cluster,
}

pub(crate) fn main(flags: &Flags) -> Result<()> {
    let etcd = flags.etcd.clone().unwrap_or_else(|| tools().join("etcd"));
    ensure!(
        etcd.is_file(),
        "{} does not exist; build it with `make tools` or specify another executable with --etcd",
        etcd.display()
    );
    let quorate = flags
        .program
        .clone()
        .map_or_else(std::env::current_exe, Ok)?;
    let dir = flags.dir.clone().unwrap_or_else(|| target().join("bench"));
    let etcd = measure(flags, Side::Etcd, etcd, &dir)?;
    let quorate = measure(flags, Side::Quorate, quorate, &dir)?;
    let mut text = format!("{} keys of {} bytes\n", flags.keys, flags.val_size);
    for (name, value) in machine(&dir) {
        writeln!(text, "{name}: {value}")?;
    }
    writeln!(
        text,
        "\n{:40}{:>9}{:>9}{:>8}  goal",
        "", "quorate", "etcd", "ratio"
    )?;
    for ((name, goal), (own, theirs)) in FIGURES.into_iter().zip(quorate.into_iter().zip(etcd)) {
        let (ratio, own, theirs) = (own / theirs, short(own), short(theirs));
        let verdict = goal.map_or_else(String::new, |goal| match ratio <= goal {
            true => format!("  {goal}x, met"),
            false => format!("  {goal}x, MISSED"),
        });
        writeln!(text, "{name:40}{own:>9}{theirs:>9}{ratio:>7.2}x{verdict}")?;
    }
    Ok(io::stdout().write_all(text.as_bytes())?)
}

/// Returns the [`FIGURES`].
fn measure(flags: &Flags, side: Side, program: PathBuf, dir: &Path) -> Result<[f64; 7]> {
    let dir = TemporaryDir(dir.join(format!("size-{}-{}", side.name(), std::process::id())));
    let options = Options {
        program,
        members: 1,
        base_port: free_block(23_790, 2)?,
        dir: dir.0.clone(),
        flags: vec!["--quota-backend-bytes=1099511627776".to_owned()],
        tls: false,
    };
    let mut run = Run {
        flags,
        side,
        runtime: load::runtime()?,
        cluster: Cluster::prepare(&options)?,
        options,
    };
    run.start("first start")?;
    run.fill()?;
    run.update()?;
    run.cluster.stop();
    let clean_start = run.start("start after a clean stop")?;
    let status: pb::StatusResponse = run.call(&run.endpoint(), STATUS, &pb::StatusRequest {})?;
    let pid = run.cluster.members[0].pid().context("the member ended")?;
    let (memory, _) = proc::memory(&pid.to_string())?;
    run.update()?;
    run.cluster.members[0].kill();
    let start_after_kill = run.start("start after kill -9")?;
    let learner = run.add_learner()?;
    let (defragmentation, slowest_put) = run.defragment()?;
    Ok([
        status.db_size as f64 / 1e6,
        clean_start.as_secs_f64(),
        memory as f64 / 1e6,
        start_after_kill.as_secs_f64(),
        learner.as_secs_f64(),
        defragmentation.as_secs_f64(),
        slowest_put.as_secs_f64() * 1e3,
    ])
}

impl Run<'_> {
    /// The time until a linearizable read succeeds.
    fn start(&mut self, step: &str) -> Result<Duration> {
        self.announce(step);
        let began = Instant::now();
        self.cluster.start()?;
        let read = pb::RangeRequest {
            key: key(0).into(),
            ..Default::default()
        };
        loop {
            let path = "/etcdserverpb.KV/Range";
            if self.cluster.all_ready()?
                && (self.call::<pb::RangeResponse>(&self.endpoint(), path, &read)).is_ok()
            {
                return Ok(began.elapsed());
            }
            ensure!(began.elapsed() < STEP_TIMEOUT, "the {step} does not end");
            std::thread::sleep(POLL);
        }
    }

    fn fill(&self) -> Result<()> {
        self.announce("writing the keys");
        let (keys, value) = (self.flags.keys, cases::value(self.flags.val_size));
        let at_once = (FILL_BYTES / value.len().max(1)).min(FILL_PUTS_MAX) as u64;
        let operation = |number| pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(put(number, &value))),
        };
        let total = keys.div_ceil(at_once);
        self.load("/etcdserverpb.KV/Txn", total, 4, &mut |number| {
            let numbers = number * at_once..keys.min((number + 1) * at_once);
            framed(&pb::TxnRequest {
                success: numbers.map(operation).collect(),
                ..Default::default()
            })
        })
    }

    fn update(&self) -> Result<()> {
        self.announce("updating keys");
        let (keys, value) = (self.flags.keys, cases::value(self.flags.val_size));
        let mut random = Random::new();
        self.load(PUT, UPDATES.min(keys), 100, &mut |_| {
            framed(&put(random.next() % keys, &value))
        })
    }

    /// The time from its start until it has applied what the leader had. It is stopped afterwards.
    fn add_learner(&self) -> Result<Duration> {
        self.announce("a new learner");
        let dir = TemporaryDir(self.options.dir.join("learner"));
        let url = |port: u16| format!("http://127.0.0.1:{}", self.options.base_port + port);
        let request = pb::MemberAddRequest {
            peer_urls: vec![url(3)],
            is_learner: true,
        };
        let path = "/etcdserverpb.Cluster/MemberAdd";
        self.call::<pb::MemberAddResponse>(&self.endpoint(), path, &request)?;
        let applied = |endpoint: &str| {
            let status = self.call::<pb::StatusResponse>(endpoint, STATUS, &pb::StatusRequest {});
            status.map(|status| status.raft_applied_index)
        };
        let goal = applied(&self.endpoint())?;
        let own = [
            "--name=m2".to_owned(),
            format!("--data-dir={}", dir.0.display()),
            format!("--listen-client-urls={}", url(2)),
            format!("--advertise-client-urls={}", url(2)),
            format!("--listen-peer-urls={}", url(3)),
            format!("--initial-advertise-peer-urls={}", url(3)),
            format!("--initial-cluster=m1={},m2={}", url(1), url(3)),
            "--initial-cluster-state=existing".to_owned(),
        ];
        let (program, flags) = (
            &self.options.program,
            [&own, &self.options.flags[..]].concat(),
        );
        let members = vec![Member::new("m2", program.clone(), flags, &self.options.dir)];
        let (mut learner, began) = (Cluster { members }, Instant::now());
        learner.start()?;
        let endpoint = format!("127.0.0.1:{}", self.options.base_port + 2);
        while !(learner.all_ready()? && applied(&endpoint).is_ok_and(|index| index >= goal)) {
            ensure!(began.elapsed() < STEP_TIMEOUT, "the learner stays behind");
            std::thread::sleep(POLL);
        }
        Ok(began.elapsed())
    }

    /// Its duration, and the slowest put of one client until the old file is freed.
    fn defragment(&self) -> Result<(Duration, Duration)> {
        self.announce("defragmentation");
        self.runtime.block_on(async {
            let mut writer = Connection::open(&self.endpoint()).await?;
            let (mut other, mut slowest) = (writer.clone(), Duration::ZERO);
            let request = put(0, &cases::value(self.flags.val_size));
            let write = async {
                loop {
                    let began = Instant::now();
                    // etcd lets puts time out meanwhile.
                    let _ = writer.unary::<pb::PutResponse>(PUT, &request).await;
                    slowest = slowest.max(began.elapsed());
                    tokio::time::sleep(POLL).await;
                }
            };
            let defragment = async {
                let (path, began) = ("/etcdserverpb.Maintenance/Defragment", Instant::now());
                let _: pb::DefragmentResponse =
                    other.unary(path, &pb::DefragmentRequest {}).await?;
                let took = began.elapsed();
                tokio::time::sleep(Duration::from_secs(2) + took / 2).await;
                Ok::<_, anyhow::Error>(took)
            };
            let took = tokio::select! {
                took = defragment => took?,
                () = write => unreachable!("the loop has no end"),
            };
            Ok((took, slowest))
        })
    }

    fn load(
        &self,
        method: &'static str,
        total: u64,
        clients: usize,
        request: &mut dyn FnMut(u64) -> bytes::Bytes,
    ) -> Result<()> {
        let plan = Plan {
            endpoints: vec![self.endpoint()],
            access: Access::default(),
            conns: 2,
            clients,
            total,
            rate: None,
        };
        let workload = Workload {
            name: "write",
            methods: &[method],
            kinds: &["write"],
            next: &mut |number, _| Call {
                method: 0,
                kind: 0,
                request: request(number),
            },
        };
        match load::run(&plan, workload, true)?.errors.pop_first() {
            Some((error, count)) => bail!("{count} writes failed: {error}"),
            None => Ok(()),
        }
    }

    fn call<T: Message + Default>(
        &self,
        endpoint: &str,
        path: &'static str,
        request: &impl Message,
    ) -> Result<T> {
        let call = async { Connection::open(endpoint).await?.unary(path, request).await };
        Ok(self.runtime.block_on(call)?)
    }

    fn endpoint(&self) -> String {
        self.cluster.members[0].endpoint.clone()
    }

    fn announce(&self, step: &str) {
        // Standard error may be closed.
        let _ = writeln!(io::stderr(), "{}: {step}", self.side.name());
    }
}

/// Keys of 40 bytes, which are not written in their order.
fn key(number: u64) -> String {
    let scattered = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    format!("/bench/size/objects/key-{scattered:016x}")
}

fn put(number: u64, value: &bytes::Bytes) -> pb::PutRequest {
    pb::PutRequest {
        key: key(number).into(),
        value: value.clone(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn every_figure_is_measured() {
        let Some(etcd) = testkit::tool("etcd") else {
            return testkit::report_skipped_test("bench::size", "etcd is not built; make tools");
        };
        let crate::Command::Size(flags) =
            crate::Bench::parse_from(["", "size", "--keys=300"]).command
        else {
            panic!("expected the command size");
        };
        let dir = tempfile::tempdir().unwrap();
        let figures = measure(&flags, Side::Etcd, etcd, dir.path()).unwrap();
        assert!(figures.iter().all(|figure| *figure > 0.0), "{figures:?}");
        assert!((0.3..10.0).contains(&figures[0]), "{figures:?}");
    }
}
