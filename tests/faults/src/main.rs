//! `make bench-faults`: what each kind of client notices of a sick member, with Quorate and with etcd.
//!
//! ```text
//!   main ── for each scenario and program, several at once ──▶ figures, losses ──▶ verdict ──▶ table
//!    └── run: a process in namespaces of its own
//!         ├── site ───────── three members, each with a network namespace and a file system
//!         ├── fault ──────── begins and ends the fault
//!         ├── application ── the gRPC clients, tests/tools/go-clients/faultload ──▶ record
//!         ├── patroni ────── two clients of the JSON gateway
//!         └── diagnosis ──── `quorate explain`
//! ```
//!
//! A run is the first process of a PID namespace, so the kernel removes its processes, links and
//! mounts when it exits. The run itself must thaw its file systems and remove its control groups. It
//! therefore receives no signal from the terminal, and stops when its input closes, which happens
//! however this process ends.
#![forbid(unsafe_code)]

mod application;
mod cgroup;
mod diagnosis;
mod disk;
mod fault;
mod figures;
mod goals;
mod losses;
mod network;
mod patroni;
mod record;
mod rule;
mod run;
mod scenarios;
mod site;
mod syncs;
mod system;
mod table;
mod verdict;
mod ways;

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;

use crate::scenarios::{Program, Scenario};
use crate::verdict::Run;

/// Between the starts of the first runs. A start needs the most CPU, and would disturb the others.
const STAGGER: Duration = Duration::from_secs(5);

/// Runs faults on three members of Quorate and of etcd, and prints what each kind of client loses.
///
/// Fails for a wrong result, or if a client fares worse with Quorate than with etcd. Needs root.
/// tests/faults/README.md describes the tables.
#[derive(Debug, Parser)]
#[command(name = "bench-faults")]
struct Flags {
    /// The beginnings of the names of scenarios [default: all]
    scenarios: Vec<String>,
    /// The programs of the members, separated by commas
    #[arg(long, value_delimiter = ',', default_value = "quorate,etcd,one-etcd,two-etcd")]
    programs: Vec<Program>,
    /// How many runs share the machine
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    at_once: u8,
    /// The duration of each fault
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(15..=600))]
    seconds: u16,
    /// The directory for the logs and the record of each run
    #[arg(long, value_name = "DIR", default_value = "target/bench-faults")]
    logs: PathBuf,
    /// Print the scenarios, and run none
    #[arg(long)]
    list: bool,
    /// Check the arguments and the machine, and run nothing
    #[arg(long)]
    check: bool,
    /// Be the run of one scenario and program
    #[arg(long, hide = true)]
    inside: bool,
}

fn main() -> ExitCode {
    match execute(&Flags::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench-faults: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn execute(flags: &Flags) -> Result<()> {
    let chosen = scenarios::select(&flags.scenarios)?;
    if flags.inside {
        // Anywhere else, the run would change the mounts and the network of the machine.
        ensure!(std::process::id() == 1, "--inside is only for the runs that this program starts");
        let duration = Duration::from_secs(flags.seconds.into());
        let figures = run::run(chosen[0], flags.programs[0], duration, &flags.logs)?;
        println!("{}", serde_json::to_string(&figures)?);
        return Ok(());
    }
    if flags.list && !flags.check {
        for scenario in chosen {
            println!("{:24}{}", scenario.name, scenario.description);
        }
        return Ok(());
    }
    system::check_machine()?;
    if flags.check {
        return Ok(());
    }
    // Read once: after a build has replaced the file, the kernel returns a path that does not exist.
    let own_path = std::env::current_exe()?;
    let runs = run_all(flags, &chosen, &own_path);
    println!("{}", table::details(&runs));
    let cells = table::cells(&runs);
    fs::write(flags.logs.join("cells.md"), &cells)?;
    println!("{cells}");
    let mut failures = Vec::new();
    for miss in runs.iter().flat_map(|run| run.misses(&runs)) {
        if miss.is_failure {
            failures.push(miss.text);
        } else {
            println!("{}", miss.text);
        }
    }
    ensure!(
        failures.is_empty(),
        "results were wrong or worse than etcd's, or runs failed; the logs are in {}\n  {}",
        flags.logs.display(),
        failures.join("\n  ")
    );
    Ok(())
}

fn run_all(flags: &Flags, chosen: &[&'static Scenario], own_path: &Path) -> Vec<Run> {
    let programs = Program::ALL.into_iter().filter(|program| flags.programs.contains(program));
    let pending: Vec<(&Scenario, Program)> = chosen
        .iter()
        .flat_map(|&scenario| programs.clone().map(move |program| (scenario, program)))
        .filter(|(scenario, program)| scenario.runs_with(*program))
        .collect();
    eprintln!("{} runs, {} at once, of {} s and more", pending.len(), flags.at_once, flags.seconds);
    let next = AtomicUsize::new(0);
    let work = |worker: u8| {
        std::thread::sleep(STAGGER * worker.into());
        let mut runs = Vec::new();
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(&(scenario, program)) = pending.get(index) else { return runs };
            let began = Instant::now();
            let figures = run_inside(flags, scenario, program, own_path);
            let run = Run { scenario, program, figures };
            let result = if run.figures.is_ok() { "done" } else { "FAILED" };
            eprintln!(
                "{} with {}: {result} after {} s",
                scenario.name,
                program.name(),
                began.elapsed().as_secs()
            );
            runs.push((index, run));
        }
    };
    let mut runs: Vec<(usize, Run)> = std::thread::scope(|scope| {
        let workers: Vec<_> =
            (0..flags.at_once).map(|worker| scope.spawn(move || work(worker))).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("no worker panics")).collect()
    });
    runs.sort_by_key(|(index, _)| *index);
    runs.into_iter().map(|(_, run)| run).collect()
}

/// Starts one run in new namespaces, and returns its figures.
fn run_inside(
    flags: &Flags,
    scenario: &Scenario,
    program: Program,
    own_path: &Path,
) -> Result<figures::Figures> {
    let dir =
        std::path::absolute(flags.logs.join(format!("{}-{}", scenario.name, program.name())))?;
    replace_directory(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let log = dir.join("run.log");
    let mut child = Command::new("unshare")
        .args(system::NAMESPACES)
        .arg(own_path)
        .args(["--inside", scenario.name, "--programs", program.name()])
        .arg(format!("--seconds={}", flags.seconds))
        .arg("--logs")
        .arg(&dir)
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(File::create(&log)?)
        .spawn()
        .context("cannot start unshare")?;
    let mut output = String::new();
    child.stdout.take().context("the output is a pipe")?.read_to_string(&mut output)?;
    let status = child.wait()?;
    ensure!(status.success(), "{}", fs::read_to_string(&log)?.trim());
    Ok(serde_json::from_str(&output)?)
}

fn replace_directory(dir: &Path) -> std::io::Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    fs::create_dir_all(dir)
}
