//! `bench-etcd size`: what a large database, or many of something, costs etcd and Quorate.
//!
//! The command prints the goals of single runs. One more goal needs two runs: from 1.6 to 16 GB no
//! time should grow more than elevenfold. That holds with memory for a quarter of the database.
//! Without a limit, the hash and the learner miss it if only the smaller file stays in the page
//! cache. `docs/reference/large-databases.md` has the figures.

mod backup;
mod cluster;
mod device;
mod growth;
mod large;
mod many;
mod overload;
mod store;

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};

use crate::compare::{NOISE, Side, machine, program, short, target, tools};
use store::Store;

/// The default of `--heartbeat-interval`, which no request should wait longer than.
const HEARTBEAT_MS: f64 = 100.0;

/// Seconds or MB by which a figure may exceed etcd's in addition to [`NOISE`]. With a small
/// database, a start or a learner mostly waits for an election or a retry, for one to seven seconds.
const SLACK: f64 = 10.0;

/// Compares Quorate with etcd on a large database, and with many watchers, leases and keys
///
/// Measures the starts of a member and its memory, and then each kind of maintenance under
/// the traffic of Kubernetes. The disk needs the size of the database for each member, and once more.
/// Fails for a wrong result, or if a start, a learner or the memory is clearly worse than with etcd.
#[derive(Debug, Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Flags {
    /// Number of keys in the large database
    #[arg(long, value_name = "N", default_value_t = 2_000_000, value_parser = cli::number(1..=10_000_000_000_u64))]
    keys: u64,
    /// Size of each value
    #[arg(long, value_name = "BYTES", default_value_t = 1024, value_parser = cli::number(0..=store::TXN_BYTES))]
    val_size: usize,
    /// Number of members
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = cli::number(1..=7_usize))]
    members: usize,
    /// Number of nodes whose traffic runs during the maintenance
    #[arg(long, value_name = "N", default_value_t = 5000, value_parser = cli::number(1..=100_000_usize))]
    nodes: usize,
    /// Number of watchers and of listed keys; there are a tenth as many leases
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = cli::number(100..=10_000_000_u64))]
    many: u64,
    /// Size of each member in the part `cluster`
    #[arg(long, value_name = "GB", default_value_t = 8.0, value_parser = cli::number(0.01..=1000.0))]
    cluster_gb: f64,
    /// Of the part `overload`, only the cases whose names begin with this, such as `flood`
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    case: String,
    /// The parts to run
    #[arg(
        long,
        value_name = "PART",
        value_delimiter = ',',
        default_value = "starts,maintenance,many,growth"
    )]
    only: Vec<Part>,
    /// Measure only Quorate
    #[arg(long)]
    without_etcd: bool,
    /// etcd's executable [default: $QUORATE_TOOLS/etcd or target/tools/etcd]
    #[arg(long, value_name = "FILE")]
    etcd: Option<PathBuf>,
    /// The executable to compare with etcd [default: quorate next to this one]
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// The executable of quorate-backup; with it, the maintenance includes a backup and a restore
    #[arg(long, value_name = "FILE")]
    backup_program: Option<PathBuf>,
    /// Where to create the data directories [default: target/bench]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Where to create the data directory of a learner, such as another disk [default: --dir]
    #[arg(long, value_name = "DIR")]
    learner_dir: Option<PathBuf>,
    /// Give the learner that joins under traffic the lowest priority, as if it had its own processor
    #[arg(long)]
    nice_learner: bool,
    /// Where to create the logs of the members, such as a disk of their own [default: --dir]
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    Starts,
    Maintenance,
    Many,
    /// A runaway, floods and a quiet store, always with three members
    Overload,
    /// Each call and command with a tenth of --many keys, and with all
    Growth,
    /// Three members with --cluster-gb of Pods and their history; needs five times that much disk
    Cluster,
}

#[derive(Debug)]
struct Figure {
    name: String,
    /// NaN if the measurement has failed.
    value: f64,
    goal: Goal,
}

#[derive(Clone, Copy, Debug)]
enum Goal {
    None,
    /// At most this part of etcd's figure.
    Ratio(f64),
    AtMost(f64),
}

pub(crate) fn main(flags: &Flags) -> Result<()> {
    let dir = flags.dir.clone().unwrap_or_else(|| target().join("bench"));
    let etcd = flags.etcd.clone().unwrap_or_else(|| tools().join("etcd"));
    ensure!(
        flags.without_etcd || etcd.is_file(),
        "{} does not exist; build it with `make tools` or specify another executable with --etcd",
        etcd.display()
    );
    let quorate = program(flags.program.clone())?;
    let theirs =
        if flags.without_etcd { Vec::new() } else { measure(flags, Side::Etcd, &etcd, &dir)? };
    let own = measure(flags, Side::Quorate, &quorate, &dir)?;
    let mut text = format!(
        "keys: {} with values of {} bytes\nmembers: {}\nnodes: {}\n",
        flags.keys, flags.val_size, flags.members, flags.nodes
    );
    for (name, value) in machine(&dir) {
        writeln!(text, "{name}: {value}")?;
    }
    writeln!(text, "\n{:62}{:>9}{:>9}{:>8}  goal", "", "quorate", "etcd", "ratio")?;
    ensure!(!own.is_empty(), "--case={} selects nothing that can run", flags.case);
    let mut failures = Vec::new();
    for figure in &own {
        let theirs = theirs.iter().find(|other| other.name == figure.name).map(|other| other.value);
        writeln!(text, "{}", figure.row(theirs).trim_end())?;
        failures.extend(figure.failure(theirs));
    }
    io::stdout().write_all(text.as_bytes())?;
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

fn measure(flags: &Flags, side: Side, program: &Path, dir: &Path) -> Result<Vec<Figure>> {
    let store = || Store::create(side, program, flags, dir, flags.members, 1 << 40);
    let wants = |part| flags.only.contains(&part);
    let mut figures = Vec::new();
    if wants(Part::Starts) || wants(Part::Maintenance) {
        let mut store = store()?;
        figures.push(large::fill(&store, flags)?);
        if wants(Part::Starts) {
            figures.extend(large::starts(&mut store, flags)?);
        }
        if wants(Part::Maintenance) {
            figures.extend(large::maintenance(&store, flags)?);
        }
    }
    if wants(Part::Many) {
        for case in many::CASES {
            figures.extend(case(&store()?, flags.many)?);
        }
    }
    if wants(Part::Overload) {
        for (name, quota_bytes, case) in overload::CASES {
            if name.starts_with(&flags.case) {
                let mut store = Store::create(side, program, flags, dir, 3, quota_bytes)?;
                store.announce(name);
                figures.extend(case(&mut store)?);
            }
        }
    }
    if wants(Part::Growth) {
        figures.extend(growth::run(flags, &store)?);
    }
    if wants(Part::Cluster) {
        let store = Store::create(side, program, flags, dir, 3, 1 << 40)?;
        figures.extend(cluster::run(&store, flags)?);
    }
    Ok(figures)
}

impl Figure {
    fn new(name: impl Into<String>, value: f64, goal: Goal) -> Figure {
        let name = name.into();
        Figure { name, value, goal }
    }

    /// Only the figures whose goal is a ratio are compared with etcd's. The others are single
    /// requests, which one stall of the machine decides, or work that Quorate paces on purpose.
    fn failure(&self, theirs: Option<f64>) -> Option<String> {
        let name = self.name.trim_start();
        if self.value.is_nan() {
            return Some(format!("{name}: the measurement has failed; its error is above"));
        }
        let theirs = theirs.filter(|_| matches!(self.goal, Goal::Ratio(_)))?;
        (self.value > theirs * NOISE + SLACK)
            .then(|| format!("{name}: {}, and {} with etcd", short(self.value), short(theirs)))
    }

    fn row(&self, theirs: Option<f64>) -> String {
        let cell = |value: f64| if value.is_nan() { "failed".to_owned() } else { short(value) };
        let ratio = theirs.map(|theirs| self.value / theirs).filter(|ratio| ratio.is_finite());
        let verdict = |is_met| if is_met { "met" } else { "not met" };
        let goal = match (self.goal, ratio) {
            (Goal::Ratio(goal), Some(ratio)) => format!("{goal}x, {}", verdict(ratio <= goal)),
            (Goal::AtMost(goal), _) => format!("{}, {}", short(goal), verdict(self.value <= goal)),
            _ => String::new(),
        };
        format!(
            "{:62}{:>9}{:>9}{:>8}  {goal}",
            self.name,
            cell(self.value),
            theirs.map_or_else(String::new, cell),
            ratio.map_or_else(String::new, |ratio| format!("{ratio:.2}x")),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failed_measurement_or_a_figure_worse_than_etcds_fails() {
        let failure = |value, goal, theirs| Figure::new("a", value, goal).failure(theirs);
        let ratio = Goal::Ratio(0.1);
        assert_eq!(failure(23.0, ratio, Some(10.0)).unwrap(), "a: 23.0, and 10.0 with etcd");
        assert!(failure(f64::NAN, Goal::None, None).unwrap().contains("has failed"));
        assert_eq!(failure(22.0, ratio, Some(10.0)), None);
        assert_eq!(failure(7.3, ratio, Some(2.8)), None);
        assert_eq!(failure(14.0, ratio, Some(f64::NAN)), None);
        assert_eq!(failure(500.0, Goal::AtMost(100.0), Some(10.0)), None);
    }

    #[test]
    fn a_failed_measurement_misses_its_goal() {
        let row = |value, goal, theirs| {
            let row = Figure::new("a", value, goal).row(theirs);
            row.split_whitespace().collect::<Vec<_>>().join(" ")
        };
        assert_eq!(row(1.0, Goal::Ratio(0.5), Some(4.0)), "a 1.00 4.00 0.25x 0.5x, met");
        assert_eq!(row(3.0, Goal::Ratio(0.5), Some(4.0)), "a 3.00 4.00 0.75x 0.5x, not met");
        assert_eq!(row(1.0, Goal::Ratio(0.5), Some(f64::NAN)), "a 1.00 failed");
        assert_eq!(row(f64::NAN, Goal::AtMost(100.0), None), "a failed 100, not met");
    }
}
