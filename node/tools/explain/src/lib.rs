//! `quorate explain`: diagnoses a cluster and suggests what to do.
//!
//! The command queries all members that it can reach, reads the data directories that it is given,
//! and prints a report for an operator.
//!
//! ```text
//!   endpoints ─▶ poll ─────┐                    ┌─▶ text   for people
//!                          ├▶ Observed ▶ report ┤
//!   data dirs ─▶ util ─────┘    (data)   (pure) └─▶ json   for programs
//!                                    │
//!                                  quorum: whether the strict reconfiguration check allows each step
//! ```
//!
//! It works while members are down and without a quorum: the requests for the report do not go through
//! the raft log (a member's own member list, its status, its health, its metrics), and each endpoint has
//! its own deadline. A login does; without one, `access` reports what the metrics show. The
//! client URLs in the member lists are queried too. Data directories are only read; for that
//! of a running member, the report has only its IDs. The crate changes nothing, neither in a cluster
//! nor in a data directory; a Quorate member writes unchanged values to test its disks.
//!
//! A report is a pure function of the observations, so that each scenario can be a test.
#![forbid(unsafe_code)]

mod access;
mod finding;
mod findings;
mod format;
mod glimpse;
mod json;
mod login;
mod observed;
mod poll;
mod report;
mod silence;
mod storage;
#[cfg(test)]
mod tests;
mod text;
mod verdict;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::{CommandFactory as _, Parser};
use connect::{Defaults, Session, Target, Variables};
use platform::{Disk, RealDisk};

pub use finding::{ClusterFinding, Diagnosis, Severity};
pub use format::columns;
pub use health::Cause;
pub use observed::{Alarm, Answer, HealthReport, Listed, Program};
pub use poll::{Unanswered, poll};
pub use silence::Silence;

/// The timeouts without a flag or a variable.
pub const DEFAULTS: Defaults = Defaults::with_timeout(Duration::from_secs(2));

/// Diagnoses a cluster and suggests what to do.
///
/// Shows the state of each member, how many failures the cluster tolerates, which membership
/// changes are allowed, what is wrong, and what to do. The command changes nothing.
/// It also queries the members that the endpoints list. With --data-dir, only a flag names endpoints.
#[derive(Debug, Parser)]
#[command(name = "quorate explain", args_override_self = true, verbatim_doc_comment)]
struct Flags {
    /// Data directories of stopped members, separated by commas; they are not changed
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    data_dir: Vec<String>,
    /// The WAL directory, if it is not inside the data directory; requires exactly one --data-dir
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<String>,
    /// Timeout for each endpoint in milliseconds [default: 2000]
    #[arg(long, value_name = "MS", default_value = "", hide_default_value = true, value_parser = connect::milliseconds)]
    timeout: connect::Milliseconds,
    /// Print the report as JSON; docs/on-call/explain.md describes it
    #[arg(long)]
    json: bool,
    /// Read the value of --user from the first line of standard input
    #[arg(long, conflicts_with = "user")]
    user_from_input: bool,
    #[command(flatten)]
    connect: connect::Flags,
}

/// The command line, from which shell completions and manual pages are generated.
pub fn definition() -> clap::Command {
    Flags::command()
}

/// Runs the command with the arguments after `explain`.
///
/// # Errors
/// Invalid flags. A problem of the cluster is part of the report, not an error.
pub fn main(arguments: &[String]) -> Result<()> {
    let mut flags: Flags = cli::parse(arguments)?;
    let data_dirs = cli::items(&flags.data_dir);
    let wal_dir = flags.wal_dir.filter(|dir| !dir.is_empty()).map(PathBuf::from);
    ensure!(wal_dir.is_none() || data_dirs.len() == 1, "--wal-dir requires exactly one --data-dir");

    if flags.user_from_input {
        flags.connect.read_user_from_input()?;
    }
    flags.connect.set_timeout(flags.timeout);
    let is_online = data_dirs.is_empty() || flags.connect.names_endpoints();
    let target = is_online.then(|| flags.connect.resolve(&Variables::of_process(), DEFAULTS));
    let target = target.transpose()?;

    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let disks = data_dirs
        .iter()
        .map(|dir| {
            let paths = util::Paths { data_dir: dir.into(), wal_dir: wal_dir.clone() };
            observed::Disk::of(dir, util::survey(&disk, &paths))
        })
        .collect();
    print(&create_report(target, disks, flags.json)?);
    Ok(())
}

/// Returns the output of `quorate explain --endpoints=…` as text or JSON, for other commands.
///
/// # Errors
/// The tokio runtime cannot be created. A problem of the cluster is part of the report, not an
/// error.
pub fn diagnose(target: Target, json: bool) -> Result<String> {
    create_report(Some(target), Vec::new(), json)
}

/// The state of a cluster, for the console and `top`.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// The JSON report. Each member also has `health`, as in the table of the text, and its answer
    /// has `connected`, the IDs of the peers to which it has a link.
    pub report: serde_json::Value,
    /// The findings of that report.
    pub findings: Vec<ClusterFinding>,
}

/// Queries the members once.
pub async fn observe(session: &Session, timeout: Duration) -> Observation {
    let (endpoints, access) = login::poll(session, timeout).await;
    let disks = Vec::new();
    let mut report = report::report(&observed::Observed { endpoints, disks });
    access::amend(&mut report, access);
    Observation { report: json::with_links(&report), findings: report.findings }
}

fn create_report(target: Option<Target>, disks: Vec<observed::Disk>, json: bool) -> Result<String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot create the tokio runtime")?;
    let polled = target.map(|target| runtime.block_on(login::poll_once(target)));
    let (endpoints, access) = polled.unwrap_or_default();
    // Does not wait for a pending name resolution, which cannot be cancelled.
    runtime.shutdown_background();
    let mut observed = observed::Observed { endpoints, disks };
    if !json {
        observed.make_printable();
    }
    let mut report = report::report(&observed);
    access::amend(&mut report, access);
    Ok(if json { json::render(&report) } else { text::render(&report) })
}

#[expect(clippy::print_stdout, reason = "the output of the command")]
fn print(text: &str) {
    print!("{text}");
}
