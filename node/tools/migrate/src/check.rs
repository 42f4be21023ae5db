//! `quorate migrate check`: whether and how a running etcd cluster can move to Quorate.
//!
//! ```text
//!   access ─▶ clients ─┬▶ clients (from the lists) ─┬▶ Observed ─▶ migration::assess ─┬▶ text
//!             (given)  └▶ peers ────────────────────┤                                 └▶ json
//!   new_member, disk ───────────────────────────────┘
//! ```
//!
//! The requests of one step run concurrently, so the command ends after four timeouts at most. All of
//! them only read; `access` names those that pass through the raft log.

mod access;
mod clients;
mod json;
mod new_member;
mod observe;
mod peers;
mod summary;
mod text;

use std::io::{ErrorKind, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use client::Security;
use migration::{Method, Verdict};

use crate::Review;

/// Checks whether and how a running etcd cluster can move to Quorate.
///
/// The command changes nothing. Each finding has its next step.
/// Like etcdctl, it also reads ETCDCTL_ENDPOINTS, ETCDCTL_USER, ETCDCTL_PASSWORD, ETCDCTL_CACERT,
/// ETCDCTL_CERT and ETCDCTL_KEY.
///
/// Exit codes: 0 the cluster can move or has moved, 1 it could not be examined, 2 invalid flags,
/// 3 not yet, 4 only from a snapshot.
#[derive(Args)]
#[command(args_override_self = true, verbatim_doc_comment)]
pub(crate) struct Flags {
    /// Client endpoints, host:port or https://host:port, separated by commas; the members that they
    /// list are queried too
    /// [default: 127.0.0.1:2379]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    endpoints: Vec<String>,
    /// A user with the role root, if auth is enabled
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    user: Option<String>,
    /// The password of the user; ETCDCTL_PASSWORD keeps it out of the list of processes
    #[arg(long, value_name = "PASSWORD")]
    password: Option<String>,
    #[command(flatten)]
    tls: cli::TlsFlags,
    /// Check only one method, in-place or join
    /// [default: join if a flag of the new member is given, otherwise both]
    #[arg(long, value_name = "METHOD", value_parser = method)]
    method: Option<Method>,
    /// An existing directory on the file system that will have Quorate's data
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Timeout for each step in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 5000, value_parser = cli::number(1..=explain::TIMEOUT_MS_MAX))]
    timeout: u64,
    /// Print the report as JSON; docs/migrate-check.md describes it
    #[arg(long)]
    json: bool,
    /// Also write a short report for the operator to this file
    #[arg(long, value_name = "FILE")]
    summary_file: Option<PathBuf>,
    #[command(flatten)]
    new_member: new_member::Flags,
}

pub(crate) fn run(flags: Flags, review: Review) -> Result<ExitCode> {
    let is_join = flags.new_member.is_given();
    let wanted = flags.method.or(is_join.then_some(Method::Join));
    let (as_json, summary_file) = (flags.json, flags.summary_file.clone());
    let target = target(flags, review)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot create the tokio runtime")?;
    let observed = runtime.block_on(observe::all(target));
    // Does not wait for a pending name resolution, which cannot be cancelled.
    runtime.shutdown_background();
    let observed = observed?;
    let report = migration::assess(&observed, wanted);
    if let Some(file) = summary_file {
        std::fs::write(&file, summary::render(&report, &observed))
            .with_context(|| format!("--summary-file: cannot write {}", file.display()))?;
    }
    let output = match as_json {
        true => json::render(&report, &observed),
        false => text::render(&report, &observed),
    };
    match std::io::stdout().write_all(output.as_bytes()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => {}
        written => written.context("cannot print the report")?,
    }
    Ok(ExitCode::from(match report.verdict {
        Verdict::Ready(_) | Verdict::Moved => 0,
        Verdict::Unknown => 1,
        Verdict::NotYet => 3,
        Verdict::SnapshotOnly => 4,
    }))
}

/// Completes the flags with etcdctl's variables, and reads the files.
fn target(flags: Flags, review: Review) -> Result<observe::Target> {
    let mut endpoints = cli::items(&flags.endpoints);
    if endpoints.is_empty() {
        let list = variable("ETCDCTL_ENDPOINTS").unwrap_or_default();
        endpoints = cli::items(&list.split(',').map(str::to_owned).collect::<Vec<_>>());
    }
    if endpoints.is_empty() {
        endpoints.push(explain::ENDPOINT_DEFAULT.to_owned());
    }
    if endpoints.iter().any(|endpoint| endpoint.contains('@')) {
        return Err(cli::usage("an endpoint contains no user; use --user and --password").into());
    }
    let user = flags.user.or_else(|| variable("ETCDCTL_USER"));
    let password = flags.password.or_else(|| variable("ETCDCTL_PASSWORD"));
    let user = access::User::new(user, password)?;
    let file = |flag: Option<PathBuf>, name| flag.or_else(|| variable(name).map(PathBuf::from));
    let cacert = file(flags.tls.cacert, "ETCDCTL_CACERT");
    let cert = file(flags.tls.cert, "ETCDCTL_CERT");
    let key = file(flags.tls.key, "ETCDCTL_KEY");
    let has_certificate = cert.is_some();
    let security = Security::new(cacert, cert, key, flags.tls.insecure_skip_tls_verify)?;
    Ok(observe::Target {
        endpoints,
        credentials: access::Credentials {
            security,
            has_certificate,
            user,
        },
        new_member: new_member::read(flags.new_member)?,
        data_dir: flags.data_dir,
        timeout: Duration::from_millis(flags.timeout),
        review,
    })
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn method(text: &str) -> Result<Method, &'static str> {
    let mut methods = [Method::InPlace, Method::Join].into_iter();
    let found = methods.find(|method| method.as_str() == text);
    found.ok_or("expected in-place or join")
}
