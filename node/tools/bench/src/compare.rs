//! `quorate bench compare`: the same load on three members of etcd and on three of Quorate.
//!
//! ```text
//!   round 1: etcd  rows …  memory  rows at a fixed rate │ quorate  the same │ round 2: etcd … │ …
//! ```
//!
//! The other rows follow after these, each [`Mode`] on a cluster of its own.
//!
//! The two clusters run one after the other, each with new data directories, because on a small
//! machine they would compete for the CPU. Other load on the machine differs between rounds.
//! Therefore there are three rounds, throughput and latency are evaluated only if etcd's own rounds
//! agree, and the most important figure is CPU time per operation, which varies least.
//!
//! The responses must have similar sizes on both sides. Otherwise the two did different work, and
//! the command fails.

mod control_plane;
mod figures;
mod measure;
mod mode;
mod page;
mod rows;
mod show;
mod slow_disk;
mod targets;
mod verdict;

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use api::etcdserverpb::{
    MoveLeaderRequest, MoveLeaderResponse, PutRequest, PutResponse, StatusRequest, StatusResponse,
};
use clap::Args;
use clap::builder::PossibleValue;
use local::cluster::{self, Cluster, Options};

use crate::load::{self, Access, Outcome};
use crate::methods::PUT;
use control_plane::ControlPlane;
use measure::{Memory, Sample, Usage};
use mode::{Mode, Setup};
use rows::{QUICK_DIVISOR, ROWS, Row, Unit};
pub(crate) use show::{machine, short};

const STATUS: &str = "/etcdserverpb.Maintenance/Status";
const MOVE_LEADER: &str = "/etcdserverpb.Maintenance/MoveLeader";

/// Compares three members of Quorate with three of etcd
///
/// Runs the same load on three members of etcd and then on three of Quorate, and prints the ratios of
/// the figures. Exits with an error if a target is missed. Targets for throughput and latency are
/// evaluated only if etcd's own rounds agree within 15 %.
#[derive(Debug, Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Flags {
    /// Number of rounds
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = cli::number(1..=99_usize))]
    rounds: usize,
    /// One round with a fifth of the requests; the memory target is not evaluated
    #[arg(long)]
    quick: bool,
    /// Run only these rows, separated by commas; the memory target needs all rows up to txn-mixed
    #[arg(long, value_name = "ROW", value_delimiter = ',', value_parser = row_names())]
    only: Vec<String>,
    /// etcd's executable [default: $QUORATE_TOOLS/etcd or target/tools/etcd]
    #[arg(long, value_name = "FILE")]
    etcd: Option<PathBuf>,
    /// The executable to compare with etcd [default: this one]
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Where to create the data directories [default: target/bench]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// First of six ports; if one is in use, the next free block
    #[arg(long, value_name = "PORT", default_value_t = 23790, value_parser = cli::number(1..=u16::MAX))]
    base_port: u16,
    /// Print the result as a JSON object
    #[arg(long)]
    json: bool,
    /// Also write the result to this directory, as tables (results.md) and as a chart (ratios.svg)
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
}

/// The rows, with their descriptions for the help text.
fn row_names() -> Vec<PossibleValue> {
    let rows = ROWS.iter();
    rows.map(|row| PossibleValue::new(row.name).help(row.about)).collect()
}

/// A quota of 8 GiB, so that no database reaches it.
const MEMBER_FLAGS: [&str; 1] = ["--quota-backend-bytes=8589934592"];
const MEMBERS: usize = 3;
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

/// The two compared programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Etcd,
    Quorate,
}

impl Side {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Quorate => "quorate",
        }
    }
}

/// The measurements of one program. Each inner list has one entry per round.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    /// Full load, by row.
    pub(crate) full: Vec<Vec<Sample>>,
    /// Load at a fixed rate, by row; empty for rows without it.
    pub(crate) rated: Vec<Vec<Sample>>,
    pub(crate) memory: Vec<Memory>,
}

struct Settings {
    rows: Vec<&'static Row>,
    /// The rows that this machine cannot run, each with the reason.
    skipped: Vec<String>,
    rounds: usize,
    quick: bool,
    etcd: PathBuf,
    quorate: PathBuf,
    dir: PathBuf,
    base_port: u16,
}

pub(crate) fn main(flags: Flags) -> Result<()> {
    let json = flags.json;
    let report = flags.report.clone();
    let settings = Settings::of(flags)?;
    // Before the run, which takes minutes.
    if let Some(dir) = &report {
        fs::create_dir_all(dir)
            .with_context(|| format!("cannot create the directory {}", dir.display()))?;
    }
    let mut etcd = Rounds::new(settings.rows.len());
    let mut quorate = Rounds::new(settings.rows.len());
    for round in 1..=settings.rounds {
        let run = Run { settings: &settings, round, side: Side::Etcd };
        run.run(&mut etcd, None)?;
        let run = Run { side: Side::Quorate, ..run };
        run.run(&mut quorate, Some(&etcd))?;
    }
    let lines =
        verdict::evaluate(&settings.rows, targets::TARGETS, &etcd, &quorate, settings.is_whole());
    let failures = show::failures(&settings.rows, &lines, &quorate);
    // etcd may fail requests on a busy machine. That does not fail the comparison, but is reported.
    let notes = show::errors(&settings.rows, &etcd);
    let text = if json {
        format!("{:#}\n", show::json(&settings, &lines, &quorate, &notes, &failures))
    } else {
        show::text(&settings, &lines, &quorate, &notes)
    };
    io::stdout().write_all(text.as_bytes())?;
    if let Some(dir) = report {
        let tables = page::tables(&show::machine(&settings.dir), settings.rounds, &lines);
        for (name, text) in [("results.md", tables), ("ratios.svg", page::chart(&lines))] {
            let file = dir.join(name);
            fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
        }
    }
    end(&failures)
}

/// Returns an error if there are failures.
fn end(failures: &[String]) -> Result<()> {
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

impl Rounds {
    fn new(rows: usize) -> Self {
        Self { full: vec![Vec::new(); rows], rated: vec![Vec::new(); rows], memory: Vec::new() }
    }
}

impl Settings {
    fn of(flags: Flags) -> Result<Self> {
        let only = &flags.only;
        let chosen =
            ROWS.iter().filter(|row| only.is_empty() || only.iter().any(|only| row.name == only));
        let etcd = flags.etcd.unwrap_or_else(|| tools().join("etcd"));
        ensure!(
            etcd.is_file(),
            "{} does not exist; build it with `make tools` or specify another executable with --etcd",
            etcd.display()
        );
        let mut rows = Vec::new();
        let mut skipped = Vec::new();
        for row in chosen {
            let available = match row.mode {
                Mode::SlowDisk => slow_disk::check_available(),
                Mode::ControlPlane => control_plane::check_available(&tools()),
                _ => Ok(()),
            };
            match available {
                Ok(()) => rows.push(row),
                Err(error) if only.is_empty() => skipped.push(format!("{}: {error:#}", row.name)),
                Err(error) => bail!("cannot measure {}: {error:#}", row.name),
            }
        }
        Ok(Self {
            rows,
            skipped,
            rounds: if flags.quick { 1 } else { flags.rounds },
            quick: flags.quick,
            etcd,
            quorate: match flags.program {
                None => std::env::current_exe().context("cannot find this program's own file")?,
                Some(program) => program,
            },
            dir: flags.dir.unwrap_or_else(|| target().join("bench")),
            base_port: cluster::free_block(flags.base_port, MEMBERS)?,
        })
    }

    /// Whether the whole load runs on the cluster whose memory is measured. The memory target
    /// applies only after that.
    fn is_whole(&self) -> bool {
        let mut needed = ROWS.iter().filter(|row| row.mode == Mode::Plain);
        !self.quick && needed.all(|row| self.rows.iter().any(|measured| measured.name == row.name))
    }

    fn program(&self, side: Side) -> &Path {
        match side {
            Side::Etcd => &self.etcd,
            Side::Quorate => &self.quorate,
        }
    }
}

/// Cargo's target directory: the one that contains this executable, otherwise `target` in the
/// working directory.
pub(crate) fn target() -> PathBuf {
    let program = std::env::current_exe().unwrap_or_default();
    let above =
        program.ancestors().find(|folder| folder.file_name().is_some_and(|name| name == "target"));
    above.map_or_else(|| PathBuf::from("target"), Path::to_owned)
}

pub(crate) fn tools() -> PathBuf {
    std::env::var_os("QUORATE_TOOLS").map_or_else(|| target().join("tools"), PathBuf::from)
}

/// One program in one round.
#[derive(Clone, Copy)]
struct Run<'a> {
    settings: &'a Settings,
    round: usize,
    side: Side,
}

impl Run<'_> {
    /// Runs all rows. Fixed rates are derived from etcd's first round: from `etcd`, or from `rounds`
    /// itself if this program is etcd.
    fn run(self, rounds: &mut Rounds, etcd: Option<&Rounds>) -> Result<()> {
        Mode::ALL.into_iter().try_for_each(|mode| match mode {
            Mode::SlowDisk if self.settings.rows.iter().any(|row| row.mode == mode) => {
                slow_disk::run(|| self.run_mode(mode, rounds, etcd))
            }
            _ => self.run_mode(mode, rounds, etcd),
        })
    }

    /// Starts a new cluster, runs the rows of this mode, stops it and removes its data.
    fn run_mode(self, mode: Mode, rounds: &mut Rounds, etcd: Option<&Rounds>) -> Result<()> {
        let settings = self.settings;
        let rows = settings.rows.iter().enumerate();
        let rows: Vec<(usize, &Row)> =
            rows.filter(|(_, row)| row.mode == mode).map(|(index, row)| (index, *row)).collect();
        // An API server takes long to start, and one round already averages many seconds.
        if rows.is_empty() || (mode == Mode::ControlPlane && self.round > 1) {
            return Ok(());
        }
        let dir = settings.dir.join(format!(
            "{}-{}-{}",
            std::process::id(),
            self.round,
            self.side.name()
        ));
        let data = TemporaryDir(dir.clone());
        let mut setup = mode.set_up(&dir.join("certificates"))?;
        let flags = MEMBER_FLAGS.map(str::to_owned).into_iter();
        let mut cluster = Cluster::prepare(&Options {
            program: settings.program(self.side).to_owned(),
            members: MEMBERS,
            base_port: settings.base_port,
            dir: dir.clone(),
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
        for (index, row) in &rows {
            let sample = match row.unit {
                Unit::Second => self.idle(&mut cluster, &dir, row)?,
                _ => self.row(&mut cluster, &setup, &endpoints, row, &[])?,
            };
            if mode == Mode::SlowDisk {
                slow_disk::check_delayed(&sample).with_context(|| self.place(row))?;
            }
            self.log_sample(row.name, &sample);
            rounds.full[*index].push(sample);
        }
        if mode == Mode::Plain {
            rounds.memory.push(Memory::of(&cluster)?);
        }
        for (index, row) in rows {
            if !row.at_rate || settings.quick {
                continue;
            }
            let rate = etcd.unwrap_or(rounds).full[index][0].per_second * RATE_FRACTION;
            let total = (rate * RATE_DURATION.as_secs_f64()).ceil().max(1.0);
            let arguments = [format!("--rate={rate:.1}"), format!("--total={total}")];
            let sample = self.row(&mut cluster, &setup, &endpoints, row, &arguments)?;
            self.log_sample(&format!("{} at {rate:.0}/s", row.name), &sample);
            rounds.rated[index].push(sample);
        }
        // The data is not needed, and etcd takes seconds to stop in an orderly way.
        drop(cluster);
        drop(data);
        Ok(())
    }

    /// Runs the command of a row with additional flags, which override those of the row.
    fn row(
        self,
        cluster: &mut Cluster,
        setup: &Setup,
        endpoints: &[String],
        row: &Row,
        more: &[String],
    ) -> Result<Sample> {
        if let Some(key) = row.key {
            put_key(endpoints, &setup.access, key)?;
        }
        let mut arguments = row.arguments(self.settings.quick);
        arguments.extend_from_slice(&setup.client_flags);
        arguments.push(format!("--endpoints={}", endpoints.join(",")));
        arguments.extend_from_slice(more);
        let mut before = None;
        let mut ready = || {
            if row.unit != Unit::Response {
                std::thread::sleep(SETTLE_TIME);
            }
            before = Some(Usage::of(cluster)?);
            Ok(())
        };
        let outcome = crate::case(&arguments)?.run(false, &mut ready);
        std::thread::sleep(SETTLE_TIME);
        self.check_running(cluster, row)?;
        let outcome = outcome.with_context(|| self.place(row))?;
        let before = before.context("the load did not start")?;
        Ok(before.cost(&Usage::of(cluster)?, &outcome, row.unit))
    }

    /// Measures the members under an idle control plane, whose files are in `dir`.
    fn idle(self, cluster: &mut Cluster, dir: &Path, row: &Row) -> Result<Sample> {
        let settings = self.settings;
        let started = ControlPlane::start(&tools(), dir, settings.base_port, &cluster.endpoints());
        let mut control_plane = started.with_context(|| self.place(row))?;
        let before = Usage::of(cluster)?;
        let start = Instant::now();
        std::thread::sleep(IDLE_DURATION / if settings.quick { QUICK_DIVISOR } else { 1 });
        self.check_running(cluster, row)?;
        control_plane.check_running().with_context(|| self.place(row))?;
        let mut outcome = Outcome::new(row.name, &[]);
        outcome.elapsed = start.elapsed();
        Ok(before.cost(&Usage::of(cluster)?, &outcome, row.unit))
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

/// A directory that is removed when this is dropped.
pub(crate) struct TemporaryDir(pub(crate) PathBuf);

impl Drop for TemporaryDir {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0)
            && error.kind() != io::ErrorKind::NotFound
        {
            let _ = writeln!(io::stderr(), "cannot remove {}: {error}", self.0.display());
        }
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
