//! `bench-etcd compare`: the same load on three members of etcd and on three of Quorate.
//!
//! ```text
//!   round 1: etcd  rows …  memory  rows at a fixed rate │ quorate  the same │ round 2: etcd … │ …
//! ```
//!
//! The other rows follow after these, each [`Mode`] on a cluster of its own.
//!
//! The two clusters run one after the other, each with new data directories, because on a small
//! machine they would compete for the CPU. Other load on the machine differs between rounds.
//! Therefore there are three rounds, and the most important figure is CPU time per operation, which
//! varies least.
//!
//! The responses must have similar sizes on both sides. Otherwise the two did different work, and
//! the command fails.

mod benchmark;
mod capacity;
mod control_plane;
mod figures;
mod measure;
mod mode;
mod page;
mod rows;
mod run;
mod show;
mod slow_disk;
mod targets;
mod verdict;

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use clap::builder::PossibleValue;
use local::cluster;

pub(crate) use control_plane::ControlPlane;
use measure::{Memory, Sample};
use mode::Mode;
use rows::{ROWS, Row};
use run::{MEMBERS, Run};
pub(crate) use show::{machine, short};
pub(crate) use verdict::NOISE;

/// Compares three members of Quorate with three of etcd
///
/// Runs the same load on three members of etcd and then on three of Quorate, and prints the ratios of
/// the figures next to their goals. Fails for a failed request or a wrong result, or if every round of
/// Quorate is a quarter worse than every round of etcd; latency and throughput need three rounds for that.
#[derive(Debug, Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Flags {
    /// Number of rounds
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = cli::number(1..=99_usize))]
    rounds: usize,
    /// One round with a fifth of the requests
    #[arg(long)]
    quick: bool,
    /// Run only these rows, separated by commas
    #[arg(long, value_name = "ROW", value_delimiter = ',', value_parser = row_names())]
    only: Vec<String>,
    /// Fail if this machine cannot run a row, instead of skipping it
    #[arg(long)]
    no_skip: bool,
    /// etcd's executable [default: $QUORATE_TOOLS/etcd or target/tools/etcd]
    #[arg(long, value_name = "FILE")]
    etcd: Option<PathBuf>,
    /// The executable to compare with etcd [default: quorate next to this one]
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
    /// Also write the result to this directory, as tables (results.md) and as a chart (performance.svg)
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
}

/// The rows, with their descriptions for the help text.
fn row_names() -> Vec<PossibleValue> {
    let rows = ROWS.iter();
    rows.map(|row| PossibleValue::new(row.name).help(row.about)).collect()
}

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
    /// After the rows of [`Mode::Plain`].
    pub(crate) memory: Vec<Memory>,
    /// After the rows of [`Mode::Benchmark`].
    pub(crate) go_memory: Vec<Memory>,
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
    let lines = verdict::evaluate(&settings.rows, &etcd, &quorate);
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
        for (name, text) in [("results.md", tables), ("performance.svg", page::chart(&lines))] {
            let file = dir.join(name);
            fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

impl Rounds {
    fn new(rows: usize) -> Self {
        Self { full: vec![Vec::new(); rows], rated: vec![Vec::new(); rows], ..Self::default() }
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
        let may_skip = only.is_empty() && !flags.no_skip;
        let mut rows = Vec::new();
        let mut skipped = Vec::new();
        for row in chosen {
            let available = match row.mode {
                Mode::SlowDisk => slow_disk::check_available(),
                mode => mode.tools().iter().try_for_each(|name| check_tool(name)),
            };
            match available {
                Ok(()) => rows.push(row),
                Err(error) if may_skip => skipped.push(format!("{}: {error:#}", row.name)),
                Err(error) => bail!("cannot measure {}: {error:#}", row.name),
            }
        }
        Ok(Self {
            rows,
            skipped,
            rounds: if flags.quick { 1 } else { flags.rounds },
            quick: flags.quick,
            etcd,
            quorate: program(flags.program)?,
            dir: flags.dir.unwrap_or_else(|| target().join("bench")),
            base_port: cluster::free_block(flags.base_port, MEMBERS)?,
        })
    }

    fn program(&self, side: Side) -> &Path {
        match side {
            Side::Etcd => &self.etcd,
            Side::Quorate => &self.quorate,
        }
    }
}

/// The value of `--program`, or `quorate` of the same build as this executable.
pub(crate) fn program(flag: Option<PathBuf>) -> Result<PathBuf> {
    if let Some(program) = flag {
        return Ok(program);
    }
    let own = std::env::current_exe().context("cannot find this program's own file")?;
    let program = own.with_file_name("quorate");
    ensure!(
        program.is_file(),
        "{} does not exist; build it, as `make bench` does, or specify another executable with --program",
        program.display()
    );
    Ok(program)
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

fn check_tool(name: &str) -> Result<()> {
    let program = tools().join(name);
    ensure!(
        program.is_file(),
        "{} does not exist; build it with `make tools` or set QUORATE_TOOLS to its directory",
        program.display()
    );
    Ok(())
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
