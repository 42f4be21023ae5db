//! One program in one round: starts its clusters, and runs the rows on them.

use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use api::etcdserverpb::{
    MoveLeaderRequest, MoveLeaderResponse, PutRequest, PutResponse, StatusRequest, StatusResponse,
};
use bench::kubernetes::go_client::Overloaded;
use bench::kubernetes::traffic::writes_per_node;
use bench::load::{self, Access, Outcome};
use bench::methods::PUT;
use local::cluster::{Cluster, Options};

use super::control_plane::ControlPlane;
use super::measure::{Memory, Sample, Seen, Usage};
use super::mode::{BENCHMARK, KUBE_TRAFFIC, Mode, Setup};
use super::rows::{self, QUICK_DIVISOR, Row, Unit};
use super::{Rounds, Settings, Side, TemporaryDir, benchmark, capacity, slow_disk, tools};

const STATUS: &str = "/etcdserverpb.Maintenance/Status";
const MOVE_LEADER: &str = "/etcdserverpb.Maintenance/MoveLeader";

/// A quota of 8 GiB, so that no database reaches it.
const MEMBER_FLAGS: [&str; 1] = ["--quota-backend-bytes=8589934592"];
pub(super) const MEMBERS: usize = 3;
/// Time until all members must serve.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Time after a load, before its cost is measured: the backend commits a batch every 100 ms, and
/// followers catch up.
const SETTLE_TIME: Duration = Duration::from_millis(300);
/// Duration of the measurement under an idle API server.
const IDLE_DURATION: Duration = Duration::from_secs(30);
/// The fixed rate as a part of etcd's throughput. Below the maximum, the latency does not include
/// the time that requests wait for a free client.
const RATE_FRACTION: f64 = 0.7;
/// Duration of a load at a fixed rate.
const RATE_DURATION: Duration = Duration::from_secs(5);
/// Duration of each load in the search for the capacity.
const CAPACITY_DURATION: Duration = Duration::from_secs(10);

/// One program in one round.
#[derive(Clone, Copy)]
pub(super) struct Run<'a> {
    pub(super) settings: &'a Settings,
    pub(super) round: usize,
    pub(super) side: Side,
}

/// A cluster that serves. Dropping it kills the members and then removes their data: that is not
/// needed, and etcd takes seconds to stop in an orderly way.
struct Running {
    cluster: Cluster,
    setup: Setup,
    endpoints: Vec<String>,
    dir: TemporaryDir,
}

impl Run<'_> {
    /// Runs all rows. Fixed rates are derived from etcd's first round: from `etcd`, or from `rounds`
    /// itself if this program is etcd.
    pub(super) fn run(self, rounds: &mut Rounds, etcd: Option<&Rounds>) -> Result<()> {
        Mode::ALL.into_iter().try_for_each(|mode| match mode {
            Mode::SlowDisk if self.settings.rows.iter().any(|row| row.mode == mode) => {
                slow_disk::run(|| self.run_mode(mode, rounds, etcd))
            }
            _ => self.run_mode(mode, rounds, etcd),
        })
    }

    /// Runs the rows of this mode on a new cluster.
    fn run_mode(self, mode: Mode, rounds: &mut Rounds, etcd: Option<&Rounds>) -> Result<()> {
        let settings = self.settings;
        let rows = settings.rows.iter().enumerate();
        let rows: Vec<(usize, &Row)> =
            rows.filter(|(_, row)| row.mode == mode).map(|(index, row)| (index, *row)).collect();
        if rows.is_empty() {
            return Ok(());
        }
        if mode == Mode::Capacity {
            for (index, row) in rows {
                rounds.full[index].push(self.search(row)?);
            }
            return Ok(());
        }
        let mut running = self.start(mode)?;
        for (index, row) in &rows {
            let sample = match row.unit {
                Unit::Second => self.idle(&mut running, row)?,
                _ => self.row(&mut running, row, &[])?,
            };
            if mode == Mode::SlowDisk {
                slow_disk::check_delayed(&sample).with_context(|| self.place(row))?;
            }
            self.log_sample(row.name, &sample);
            rounds.full[*index].push(sample);
        }
        match mode {
            Mode::Plain => rounds.memory.push(Memory::of(&running.cluster)?),
            Mode::Benchmark => rounds.go_memory.push(Memory::of(&running.cluster)?),
            _ => {}
        }
        for (index, row) in rows {
            if !row.at_rate || settings.quick {
                continue;
            }
            let rate = etcd.unwrap_or(rounds).full[index][0].per_second * RATE_FRACTION;
            let total = (rate * RATE_DURATION.as_secs_f64()).ceil().max(1.0);
            let arguments = [format!("--rate={rate:.1}"), format!("--total={total}")];
            let sample = self.row(&mut running, row, &arguments)?;
            self.log_sample(&format!("{} at {rate:.0}/s", row.name), &sample);
            rounds.rated[index].push(sample);
        }
        Ok(())
    }

    fn start(self, mode: Mode) -> Result<Running> {
        let settings = self.settings;
        let name = format!("{}-{}-{}", std::process::id(), self.round, self.side.name());
        let dir = TemporaryDir(settings.dir.join(name));
        let mut setup = mode.set_up(&dir.0.join("certificates"))?;
        let flags = MEMBER_FLAGS.map(str::to_owned).into_iter();
        let mut cluster = Cluster::prepare(&Options {
            program: settings.program(self.side).to_owned(),
            members: MEMBERS,
            base_port: settings.base_port,
            dir: dir.0.clone(),
            flags: flags.chain(setup.member_flags.iter().cloned()).collect(),
            tls: mode.has_tls(),
        })?;
        let start = Instant::now();
        cluster.start()?;
        while !cluster.all_ready()? {
            ensure!(
                start.elapsed() < START_TIMEOUT,
                "{}: not all members serve after {START_TIMEOUT:?}",
                self.side.name()
            );
            std::thread::sleep(Duration::from_millis(20));
        }
        let endpoints = cluster.endpoints();
        let security = &setup.access.target.security;
        let endpoints: Vec<String> =
            endpoints.iter().map(|endpoint| security.endpoint(endpoint)).collect();
        lead_from_first(&endpoints, &setup.access, start)?;
        setup.enable_auth(&endpoints)?;
        Ok(Running { cluster, setup, endpoints, dir })
    }

    /// Searches the capacity. Each load has a new cluster, so that it inherits no backlog.
    fn search(self, row: &Row) -> Result<Sample> {
        let duration = CAPACITY_DURATION / if self.settings.quick { QUICK_DIVISOR } else { 1 };
        let nodes = capacity::search(|nodes| {
            let total = (nodes as f64 * writes_per_node() * duration.as_secs_f64()).ceil();
            let arguments = [format!("--nodes={nodes}"), format!("--total={total}")];
            match self.row(&mut self.start(row.mode)?, row, &arguments) {
                Ok(sample) => {
                    self.log_sample(&format!("{} of {nodes} nodes", row.name), &sample);
                    Ok(capacity::is_carried(&sample))
                }
                Err(error) if error.is::<Overloaded>() => {
                    // Standard error may be closed.
                    let _ =
                        writeln!(io::stderr(), "{}: {nodes} nodes are too many", self.place(row));
                    Ok(false)
                }
                Err(error) => Err(error),
            }
        })?;
        Ok(Sample { nodes, ..Sample::default() })
    }

    /// Runs the command of a row with additional flags, which override those of the row.
    fn row(self, running: &mut Running, row: &Row, more: &[String]) -> Result<Sample> {
        let Running { cluster, setup, endpoints, .. } = running;
        if let Some(key) = row.key {
            put_key(endpoints, &setup.access, key)?;
        }
        let mut arguments = row.arguments(self.settings.quick);
        arguments.extend_from_slice(&setup.client_flags);
        arguments.push(format!("--endpoints={}", endpoints.join(",")));
        arguments.extend_from_slice(more);
        if row.mode.tools().contains(&KUBE_TRAFFIC) {
            arguments.push(format!("--go-client={}", tools().join(KUBE_TRAFFIC).display()));
        }
        let mut before = None;
        let mut ready = || {
            if row.unit != Unit::Response {
                std::thread::sleep(SETTLE_TIME);
            }
            before = Some(Usage::of(cluster)?);
            Ok(())
        };
        let seen = if row.mode == Mode::Benchmark {
            ready()?;
            benchmark::run(&tools().join(BENCHMARK), &arguments)
        } else {
            let outcome = bench::run(&arguments, &mut ready);
            outcome.map(|outcome| Seen::of(outcome, row.unit))
        };
        std::thread::sleep(SETTLE_TIME);
        self.check_running(cluster, row)?;
        let seen = seen.with_context(|| self.place(row))?;
        let before = before.context("the load did not start")?;
        Ok(before.cost(&Usage::of(cluster)?, seen))
    }

    /// Measures the members under an idle control plane.
    fn idle(self, running: &mut Running, row: &Row) -> Result<Sample> {
        let settings = self.settings;
        let Running { cluster, dir, .. } = running;
        let started =
            ControlPlane::start(&tools(), &dir.0, settings.base_port, &cluster.endpoints(), &[]);
        let mut control_plane = started.with_context(|| self.place(row))?;
        let before = Usage::of(cluster)?;
        let start = Instant::now();
        std::thread::sleep(IDLE_DURATION / if settings.quick { QUICK_DIVISOR } else { 1 });
        self.check_running(cluster, row)?;
        control_plane.check_running().with_context(|| self.place(row))?;
        let mut outcome = Outcome::new(row.name, &[]);
        outcome.elapsed = start.elapsed();
        Ok(before.cost(&Usage::of(cluster)?, Seen::of(outcome, row.unit)))
    }

    fn check_running(self, cluster: &mut Cluster, row: &Row) -> Result<()> {
        for member in &mut cluster.members {
            if let Some(end) = member.ended()? {
                bail!("{}: {end}", self.place(row));
            }
        }
        Ok(())
    }

    /// The start of an error message.
    fn place(self, row: &Row) -> String {
        format!("{} in row {}", self.side.name(), row.name)
    }

    fn log_sample(self, load: &str, sample: &Sample) {
        let text = format!(
            "round {}/{} {} {load}: {:.1} µs of CPU per op, {:.0}/s, p50 {:.2} ms, p99 {:.2} ms, {} errors, client {:.1} µs",
            self.round,
            self.settings.rounds,
            self.side.name(),
            sample.cpu_us,
            sample.per_second,
            sample.p50,
            sample.p99,
            sample.errors,
            sample.client_us,
        );
        // Standard error may be closed.
        let _ = writeln!(io::stderr(), "{text}");
    }
}

/// Moves the leadership to the first member. The only client of `put-one` connects to this member,
/// and a put that a follower forwards costs a third more: without the transfer, the result would
/// depend on the outcome of the election.
fn lead_from_first(endpoints: &[String], access: &Access, start: Instant) -> Result<()> {
    load::runtime()?.block_on(async {
        let mut connections = load::connect(endpoints, access, endpoints.len()).await?;
        loop {
            let status: StatusResponse =
                connections[0].unary(STATUS, &StatusRequest::default()).await?;
            let first = status.header.map_or(0, |header| header.member_id);
            if first != 0 && status.leader == first {
                return Ok(());
            }
            ensure!(
                start.elapsed() < START_TIMEOUT,
                "the first member did not become leader within {START_TIMEOUT:?}"
            );
            for connection in &mut connections[1..] {
                // Only the leader accepts the request; the others return an error.
                let request = MoveLeaderRequest { target_id: first };
                let _: Result<MoveLeaderResponse, _> =
                    connection.unary(MOVE_LEADER, &request).await;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
}

/// Creates the key that a row reads.
fn put_key(endpoints: &[String], access: &Access, key: &'static str) -> Result<()> {
    let put = PutRequest {
        key: key.into(),
        value: vec![b'v'; rows::KEY_VALUE_BYTES].into(),
        ..Default::default()
    };
    load::runtime()?.block_on(async {
        let mut connection = load::connect(endpoints, access, 1).await?.remove(0);
        let _: PutResponse = connection.unary(PUT, &put).await?;
        Ok(())
    })
}
