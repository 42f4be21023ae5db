//! `quorate migrate verify`: whether all members of a cluster have the same keys and auth revision.
//!
//! ```text
//!   member list ─▶ an endpoint for each member ─▶ migration::agreement ─▶ report: text or JSON
//! ```

pub(crate) mod members;
mod report;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use connect::{Defaults, Target, Variables};
use migration::agreement::{self, Agreement};

use self::members::Cluster;
use self::report::Report;
use crate::output;

/// A hash reads the whole database.
const DEFAULTS: Defaults = Defaults {
    has_endpoint: true,
    dial_timeout: Duration::from_secs(5),
    command_timeout: Duration::from_secs(60),
};

/// Compares the keys of all members, also of learners, by their hashes, and their auth revisions.
///
/// The command changes nothing, and waits for members that lag.
/// It hashes one member after the other; an etcd member applies no write meanwhile.
/// It skips an etcd member whose hash would take so long that a lease could expire.
/// With auth, the user needs the role root.
///
/// Exit codes: 0 the members are equal, 1 that is unknown, 2 invalid flags, 3 they differ.
#[derive(Args)]
#[command(args_override_self = true, verbatim_doc_comment)]
pub(crate) struct Flags {
    #[command(flatten)]
    connect: connect::Flags,
    /// Timeout in milliseconds for a status [default: 5000],
    /// and for a hash and for members that lag [default: 60000]
    #[arg(long, value_name = "MS", default_value = "", hide_default_value = true, value_parser = connect::milliseconds)]
    timeout: connect::Milliseconds,
    /// Hash an etcd member also if that takes so long that leases can expire
    #[arg(long)]
    allow_lease_expiry: bool,
    /// Print the report as JSON; docs/migrate/verify.md describes it
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(mut flags: Flags) -> Result<ExitCode> {
    flags.connect.set_timeout(flags.timeout);
    let target = flags.connect.resolve(&Variables::of_process(), DEFAULTS)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot create the tokio runtime")?;
    let report = runtime.block_on(compare(target, flags.allow_lease_expiry));
    // Does not wait for a pending name resolution, which cannot be cancelled.
    runtime.shutdown_background();
    output::print(&if flags.json { report.json() } else { report.text() })?;
    Ok(ExitCode::from(match report.comparison.agreement {
        Agreement::Equal { .. } => 0,
        Agreement::Unknown(_) => 1,
        Agreement::Differ(_) => 3,
    }))
}

async fn compare(target: Target, allows_expiry: bool) -> Report {
    let mut cluster = match Cluster::find(target, allows_expiry).await {
        Ok(cluster) => cluster,
        Err(error) => return Report::without_members(format!("{error:#}")),
    };
    let ids: Vec<_> = cluster.members.iter().map(|member| member.id).collect();
    let comparison = agreement::compare(&ids, &mut cluster).await;
    Report::new(cluster.id, cluster.members, comparison)
}
