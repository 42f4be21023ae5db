//! `quorate explain`: diagnoses a cluster and suggests what to do.
//!
//! The command queries all members that it can reach, reads the data directories that it is given,
//! and prints a report for an operator.
//!
//! ```text
//!   endpoints ─▶ poll ─────┐                    ┌─▶ text   for people
//!                          ├▶ Observed ▶ report ┤
//!   data dirs ─▶ offline ──┘    (data)   (pure) └─▶ json   for programs
//!                                    │
//!                                  quorum: whether the strict reconfiguration check allows each step
//! ```
//!
//! It works while members are down and without a quorum: no request goes through the raft log (a
//! member's own member list, its status, its metrics), and each endpoint has its own deadline. The
//! client URLs in the member lists are queried too. Data directories are only read; for that
//! of a running member, the report has only its IDs. The crate changes nothing, neither in a cluster
//! nor on a disk.
//!
//! A report is a pure function of the observations, so that each scenario can be a test.
#![forbid(unsafe_code)]

mod findings;
mod json;
mod observed;
mod poll;
mod report;
#[cfg(test)]
mod tests;
mod text;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use client::Security;
use platform::{Disk, RealDisk};

pub use observed::{Alarm, Answer, Listed, Program};
pub use poll::poll;
pub use text::{bytes, columns};

/// etcdctl's default endpoint.
pub const ENDPOINT_DEFAULT: &str = "127.0.0.1:2379";

/// The largest value of `--timeout`.
pub const TIMEOUT_MS_MAX: u64 = 60_000;

/// Diagnoses a cluster and suggests what to do.
///
/// Shows the state of each member, how many failures the cluster tolerates, which membership
/// changes are allowed, what is wrong, and what to do. The command changes nothing.
#[derive(Debug, Parser)]
#[command(
    name = "quorate explain",
    args_override_self = true,
    verbatim_doc_comment
)]
struct Flags {
    /// Client endpoints, host:port or https://host:port, separated by commas; the members that they
    /// list are queried too
    /// [default: 127.0.0.1:2379 if there is no --data-dir]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    endpoints: Vec<String>,
    /// Data directories of stopped members, separated by commas; they are not changed
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    data_dir: Vec<String>,
    /// The WAL directory, if it is not inside the data directory; requires exactly one --data-dir
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<String>,
    /// Timeout for each endpoint in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 2000, value_parser = cli::number(1..=TIMEOUT_MS_MAX))]
    timeout: u64,
    /// Print the report as JSON; docs/explain.md describes it
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    tls: cli::TlsFlags,
}

/// Runs the command with the arguments after `explain`.
///
/// # Errors
/// Invalid flags. A problem of the cluster is part of the report, not an error.
pub fn main(arguments: &[String]) -> Result<()> {
    let flags: Flags = cli::parse(arguments)?;
    let data_dirs = cli::items(&flags.data_dir);
    let mut endpoints = cli::items(&flags.endpoints);
    if endpoints.is_empty() && data_dirs.is_empty() {
        endpoints.push(ENDPOINT_DEFAULT.to_owned());
    }
    let wal_dir = flags
        .wal_dir
        .filter(|dir| !dir.is_empty())
        .map(PathBuf::from);
    ensure!(
        wal_dir.is_none() || data_dirs.len() == 1,
        "--wal-dir requires exactly one --data-dir"
    );

    let tls = flags.tls;
    let security = Security::new(tls.cacert, tls.cert, tls.key, tls.insecure_skip_tls_verify)?;

    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let disks = data_dirs
        .iter()
        .map(|dir| {
            let paths = offline::Paths {
                data_dir: dir.into(),
                wal_dir: wal_dir.clone(),
            };
            observed::Disk::of(dir, offline::survey(&disk, &paths))
        })
        .collect();
    print(&create_report(
        &endpoints,
        &security,
        disks,
        Duration::from_millis(flags.timeout),
        flags.json,
    )?);
    Ok(())
}

/// Returns the output of `quorate explain --endpoints=…` as text or JSON, for other commands.
///
/// # Errors
/// The tokio runtime cannot be created. A problem of the cluster is part of the report, not an
/// error.
pub fn diagnose(
    endpoints: &[String],
    security: &Security,
    timeout: Duration,
    json: bool,
) -> Result<String> {
    create_report(endpoints, security, Vec::new(), timeout, json)
}

/// The JSON report for the console, with a token of `Authenticate` if there is one. The answer of each
/// member also has `connected`, the IDs of the peers to which it has a link.
pub async fn observe(
    endpoints: &[String],
    security: &Security,
    token: Option<&str>,
    timeout: Duration,
) -> serde_json::Value {
    let endpoints = poll::all(endpoints, security, token, timeout).await;
    let disks = Vec::new();
    json::with_links(&report::report(&observed::Observed { endpoints, disks }))
}

fn create_report(
    endpoints: &[String],
    security: &Security,
    disks: Vec<observed::Disk>,
    timeout: Duration,
    json: bool,
) -> Result<String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot create the tokio runtime")?;
    let endpoints = runtime.block_on(poll::all(endpoints, security, None, timeout));
    // Does not wait for a pending name resolution, which cannot be cancelled.
    runtime.shutdown_background();
    let report = report::report(&observed::Observed { endpoints, disks });
    Ok(if json {
        json::render(&report)
    } else {
        text::render(&report)
    })
}

#[expect(clippy::print_stdout, reason = "the output of the command")]
fn print(text: &str) {
    print!("{text}");
}
