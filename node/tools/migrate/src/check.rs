//! `quorate migrate check`: whether and how a running etcd cluster can move to Quorate, or a
//! cluster with Quorate members to etcd.
//!
//! ```text
//!   access ─▶ clients ─┬▶ clients (from the lists) ─┬▶ Observed ─▶ migration::assess ─┬▶ text
//!             (given)  └▶ peers ────────────────────┤                                 └▶ json
//!   new_member, disk ───────────────────────────────┘
//! ```
//!
//! The requests of one step run concurrently, so the command ends after four timeouts at most. All of
//! them only read; `access` names those that pass through the raft log.
//!
//! | from | what is read |
//! |---|---|
//! | the given endpoints | whether auth is on and the history is compacted; with auth, the roles |
//! | each client URL | `Status`, `MemberList`, `/version`, `/metrics`, `/debug/vars`, `/v2/keys/` |
//! | each peer URL | `/members`, `/version`, `/downgrade/enabled` |
//!
//! The round-trip time is that of the fastest TCP handshake. A member's command line comes from
//! `/debug/vars`, and is read by the parser of `quorate` itself. The report has only those values
//! of flags that cannot be secrets, and escapes control characters from the cluster.

mod access;
mod client_ports;
mod clients;
mod history;
mod json;
mod new_member;
pub(crate) mod observe;
mod peers;
mod summary;
mod text;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use connect::{Defaults, Variables};
use migration::way_out::{self, WayOut};
use migration::{Method, Observed, Report, Target, Verdict};

use crate::Review;

/// The timeouts without a flag or a variable.
const DEFAULTS: Defaults = Defaults::with_timeout(Duration::from_secs(5));

/// Checks whether and how a running etcd cluster can move to Quorate, or back.
///
/// The command changes nothing. Each finding has its next step.
/// It also queries the members that the endpoints list. With auth, the user needs the role root.
///
/// Exit codes: 0 the cluster can move or has moved, 1 it could not be examined, 2 invalid flags,
/// 3 not yet, 4 only from a snapshot.
#[derive(Args)]
#[command(args_override_self = true, verbatim_doc_comment)]
pub(crate) struct Flags {
    #[command(flatten)]
    connect: connect::Flags,
    /// Check only one method, in-place or join
    /// [default: join if a flag of the new member is given, otherwise both]
    #[arg(long, value_name = "METHOD", value_parser = method)]
    method: Option<Method>,
    /// Check the way back to this version of etcd, such as 3.7 or 3.5.37, and print its flags
    #[arg(long, value_name = "VERSION", value_parser = to_etcd)]
    to_etcd: Option<Target>,
    /// An existing directory on the file system that will have Quorate's data
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Timeout for each step in milliseconds [default: 5000]
    #[arg(long, value_name = "MS", default_value = "", hide_default_value = true, value_parser = connect::milliseconds)]
    timeout: connect::Milliseconds,
    /// Print the report as JSON; docs/migrate/check.md describes it
    #[arg(long)]
    json: bool,
    /// Also write a short report for the operator to this file
    #[arg(long, value_name = "FILE")]
    summary_file: Option<PathBuf>,
    #[command(flatten)]
    new_member: new_member::Flags,
    #[command(flatten)]
    new_client_port: client_ports::Flags,
}

pub(crate) fn run(flags: Flags, review: Review) -> Result<ExitCode> {
    let is_join = flags.new_member.is_given() || flags.new_client_port.is_given();
    let wanted = flags.method.or(is_join.then_some(Method::Join));
    let to_etcd = flags.to_etcd;
    let as_json = flags.json;
    let summary_file = flags.summary_file.clone();
    let target = target(flags, review)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot create the tokio runtime")?;
    let observed = runtime.block_on(observe::all(target));
    // Does not wait for a pending name resolution, which cannot be cancelled.
    runtime.shutdown_background();
    let observed = observed?;
    let (report, way_out) = assess(&observed, wanted, to_etcd);
    if let Some(file) = summary_file {
        std::fs::write(&file, summary::render(&report, &observed))
            .with_context(|| format!("--summary-file: cannot write {}", file.display()))?;
    }
    let output = match &way_out {
        way_out if as_json => json::render(&report, way_out.as_ref(), &observed),
        Some(way_out) if to_etcd.is_some() => text::render_way_out(way_out, &observed),
        way_out => text::render(&report, way_out.as_ref(), &observed),
    };
    crate::output::print(&output)?;
    Ok(ExitCode::from(match report.verdict {
        Verdict::Ready(_) | Verdict::Moved => 0,
        Verdict::Unknown => 1,
        Verdict::NotYet => 3,
        Verdict::SnapshotOnly => 4,
    }))
}

/// Returns the report that decides the exit code, and the way out if it was requested. A cluster that
/// has moved gets that to the etcd of its version unasked.
fn assess(
    observed: &Observed,
    wanted: Option<Method>,
    to_etcd: Option<Target>,
) -> (Report, Option<WayOut>) {
    if let Some(target) = to_etcd {
        let way_out = way_out::assess(observed, wanted, target);
        return (way_out.report.clone(), Some(way_out));
    }
    let report = migration::assess(observed, wanted);
    let moved = report.cluster.as_ref().filter(|_| report.verdict == Verdict::Moved);
    let target = moved.and_then(|cluster| Target::parse(&cluster.version?.major_minor()));
    (report, target.map(|target| way_out::assess(observed, wanted, target)))
}

/// Completes the flags with etcdctl's variables, and reads the files.
fn target(mut flags: Flags, review: Review) -> Result<observe::Target> {
    flags.connect.set_timeout(flags.timeout);
    let cluster = flags.connect.resolve(&Variables::of_process(), DEFAULTS)?;
    Ok(observe::Target {
        timeout: cluster.dial_timeout.max(cluster.command_timeout),
        new_client_port: client_ports::read(flags.new_client_port, &cluster.security)?,
        cluster,
        new_member: new_member::read(flags.new_member)?,
        data_dir: flags.data_dir,
        review,
    })
}

fn method(text: &str) -> Result<Method, &'static str> {
    let mut methods = [Method::InPlace, Method::Join].into_iter();
    let found = methods.find(|method| method.as_str() == text);
    found.ok_or("expected in-place or join")
}

fn to_etcd(text: &str) -> Result<Target, &'static str> {
    Target::parse(text).ok_or("expected 3.5, 3.6 or 3.7, or a release of these")
}
