//! The program `sim`: runs seeds on all cores, and sums up what they have reached.
//!
//! A process has one simulation at a time, so each job is a process, which prints one line of JSON for
//! each seed.

mod summary;

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::rc::Rc;
use std::sync::mpsc;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Parser;
use serde::{Deserialize, Serialize};

pub use self::summary::Summary;
use crate::{Options, Report, Scenario, Subject, run};

/// One in this many seeds runs twice.
const SEEDS_PER_REPETITION: u64 = 50;

/// Runs members of Quorate on simulated machines with faults, and checks their guarantees.
#[derive(Parser)]
#[command(name = "sim")]
struct Arguments {
    /// Run only this seed
    #[arg(long, conflicts_with_all = ["first", "seeds", "days"])]
    seed: Option<u64>,
    /// Print every call, log line and fault of --seed
    #[arg(long, requires = "seed")]
    trace: bool,
    /// The first of several seeds
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// The number of seeds
    #[arg(long, default_value_t = 200)]
    seeds: u64,
    /// Run seeds for this many simulated days instead
    #[arg(long, conflicts_with = "seeds")]
    days: Option<f64>,
    /// Repeat this sequence of faults, in place of the kinds that a seed would draw
    #[arg(long)]
    scenario: Option<Scenario>,
    /// Continue after a failure, and print only its last line
    #[arg(long)]
    keep_going: bool,
    /// Measure which lines of this crate run, such as `server`; uses one core, and needs a release build
    #[arg(long, value_name = "CRATE")]
    coverage: Option<String>,
    /// The number of processes [default: one for each core]
    #[arg(long)]
    jobs: Option<u64>,
    /// The member's program [default: `quorate` next to this one]
    #[arg(long)]
    program: Option<PathBuf>,
    /// A variable for the members, such as RUST_BACKTRACE=1
    #[arg(long = "env", value_name = "NAME=VALUE")]
    environment: Vec<String>,
    /// Be a job: run every nth seed, and print JSON
    #[arg(long, hide = true)]
    stride: Option<usize>,
}

/// The result of a seed.
#[derive(Serialize, Deserialize)]
pub struct Outcome {
    /// The error is the timeline, and then the violation.
    pub result: Result<Report, String>,
    pub seed: u64,
    pub cpu_seconds: f64,
}

/// Reads the command line, and runs what it asks for.
pub fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let own_path = std::env::current_exe().context("the path of this program is unknown")?;
    let program = arguments.program.clone().unwrap_or(own_path.with_file_name("quorate"));
    let mut subject = Subject::read(&program)?;
    subject.environment = arguments.environment.clone();
    let subject = Rc::new(subject);
    // The arguments on which a trace depends, besides its seed.
    let mut common = vec![format!("--program={}", program.display())];
    common.extend(subject.environment.iter().map(|variable| format!("--env={variable}")));
    common.extend(arguments.scenario.map(Scenario::argument));
    let options =
        Options { scenario: arguments.scenario, print: arguments.trace, ..Options::default() };
    let count = if arguments.days.is_some() { u64::MAX } else { arguments.seeds };
    let seeds = arguments.first..arguments.first.saturating_add(count);
    if let Some(stride) = arguments.stride {
        for seed in seeds.step_by(stride) {
            let outcome = serde_json::to_string(&run_seed(&subject, seed, options))?;
            writeln!(std::io::stdout(), "{outcome}")?;
        }
        return Ok(());
    }

    let mut summary = Summary::default();
    let mut failed = Vec::new();
    // Returns whether more seeds are wanted.
    let mut take = |outcome: Outcome| {
        summary.add(&outcome);
        if let Err(failure) = &outcome.result {
            let shown = if arguments.keep_going { failure.lines().last() } else { None };
            eprintln!("{}", shown.unwrap_or(failure));
            failed.push(outcome.seed);
        }
        (failed.is_empty() || arguments.keep_going)
            && arguments.days.is_none_or(|days| summary.days() < days)
    };
    let mut coverage = String::new();
    if let Some(seed) = arguments.seed {
        take(run_seed(&subject, seed, options));
    } else if let Some(name) = &arguments.coverage {
        let folder = format!("node/crates/{name}/src/");
        subject.measure_coverage(&folder);
        ensure!(
            !subject.coverage(&folder).is_empty(),
            "{} has no lines of {folder}; use a release build",
            program.display()
        );
        seeds.into_iter().all(|seed| take(run_seed(&subject, seed, options)));
        coverage = summary::coverage(&subject, &folder);
    } else {
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
        run_jobs(&own_path, &common, seeds, arguments.jobs.unwrap_or(cores).max(1), &mut take)?;
    }
    writeln!(std::io::stdout(), "{coverage}{summary}")?;
    let reached = summary.check_reached(&subject);
    if let Some(seed) = failed.first() {
        let command = format!("{} {} --seed={seed} --trace", own_path.display(), common.join(" "));
        bail!("{} of the seeds failed; to repeat the first: {command}", failed.len());
    }
    reached
}

/// Runs a seed, and some seeds twice.
pub fn run_seed(subject: &Rc<Subject>, seed: u64, options: Options) -> Outcome {
    let began = summary::cpu_seconds();
    let mut result = run(subject, seed, options).map_err(|failure| failure.to_string());
    let cpu_seconds = summary::cpu_seconds() - began;
    if let Ok(report) = &result
        && seed.is_multiple_of(SEEDS_PER_REPETITION)
        && run(subject, seed, Options { print: false, ..options }).ok().as_ref() != Some(report)
    {
        result = Err(format!("seed {seed} has another trace when it runs again"));
    }
    Outcome { result, seed, cpu_seconds }
}

/// Passes the outcomes of the seeds to `take`, until that returns false.
fn run_jobs(
    own_path: &Path,
    common: &[String],
    seeds: std::ops::Range<u64>,
    count: u64,
    take: &mut dyn FnMut(Outcome) -> bool,
) -> Result<()> {
    let (sender, outcomes) = mpsc::channel();
    let mut jobs: Vec<Child> = Vec::new();
    for first in seeds.clone().take(count as usize) {
        let mut job = Command::new(own_path)
            .args(common)
            .args([format!("--first={first}"), format!("--seeds={}", seeds.end - first)])
            .arg(format!("--stride={count}"))
            .stdout(Stdio::piped())
            .spawn()
            .context("a job cannot start")?;
        let lines = BufReader::new(job.stdout.take().expect("it is a pipe")).lines();
        let mut lines = lines.map_while(Result::ok);
        let sender = sender.clone();
        let seeds = (first..seeds.end).step_by(count as usize);
        std::thread::spawn(move || {
            for seed in seeds {
                let Some(outcome) = lines.next().and_then(|line| serde_json::from_str(&line).ok())
                else {
                    let result = Err(format!("seed {seed} has ended the simulation's own process"));
                    return drop(sender.send(Outcome { result, seed, cpu_seconds: 0.0 }));
                };
                if sender.send(outcome).is_err() {
                    return;
                }
            }
        });
        jobs.push(job);
    }
    drop(sender);
    outcomes.into_iter().all(take);
    for mut job in jobs {
        job.kill().and_then(|()| job.wait()).context("a job cannot be ended")?;
    }
    Ok(())
}
