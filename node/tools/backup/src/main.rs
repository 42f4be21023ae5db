//! `quorate-backup`: saves snapshots and revisions of a cluster, and restores them.
//!
//! ```text
//!   save      member ── Snapshot ──▶ DIRECTORY/snapshots/NAME.ATTEMPT.db.gz, then its manifest
//!   archive   member ── Watch ─────▶ DIRECTORY/revisions/FIRST-LAST.gz, then head.json
//!   restore   a snapshot, and the revisions after it ──▶ the data directory of a new cluster
//!   check     whether the store still has snapshots
//!   delete    a snapshot, and the revisions that no other snapshot needs
//!   schedule  runs save, archive and delete at their times, as a service without the operator
//!   list      the backups that schedule has saved
//!   undo      earlier keys, from the cluster's history or from a backup ──▶ the running cluster
//! ```
//!
//! The operator runs the first five in Pods. The program does not use the API server: it serves its
//! progress over HTTP, and writes its result to a file. Every command may be killed and run again.
//!
//! The commands are synchronous, because compression and the database are. One more thread drives
//! the connections. `README.md` specifies the objects.
#![forbid(unsafe_code)]

mod advice;
mod archive;
mod audit;
mod catalog;
mod check;
mod choice;
mod codec;
mod comparison;
mod config_file;
mod delete;
mod download;
mod encryption;
#[cfg(test)]
mod faults;
#[cfg(test)]
mod fuzz;
mod head;
mod history;
mod http;
mod inventory;
mod layout;
mod leases;
mod list;
mod progress;
mod replay;
mod restore;
mod save;
mod service;
mod signed;
mod snapshot;
mod store;
mod target;
mod undo;
mod users;
mod variables;

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::{CommandFactory as _, Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

use crate::progress::Progress;

/// The exit code of a process that SIGTERM has ended.
const TERMINATED: i32 = 143;

/// Saves snapshots and revisions of a cluster to an object store or to a directory, and restores them or single keys.
#[derive(Debug, Parser)]
#[command(name = "quorate-backup", version, args_override_self = true)]
struct Flags {
    #[command(subcommand)]
    command: Command,
    /// Read settings from this file of lines NAME=VALUE [default: /etc/quorate/backup.conf, unless a flag or a variable names the store]
    #[arg(long, global = true, value_name = "FILE")]
    config_file: Option<PathBuf>,
    /// Serve the progress as JSON over HTTP at this address; for schedule, the metrics
    #[arg(long, global = true, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// Write the result or the error also to this file
    #[arg(long, global = true, value_name = "FILE")]
    result_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Save a snapshot, and verify it by a restore
    Save(save::Flags),
    /// Save all revisions continuously
    Archive(archive::Flags),
    /// Create the data directory of a new cluster with one member
    Restore(restore::Flags),
    /// Delete a snapshot, and the revisions that no other snapshot needs
    Delete(delete::Flags),
    /// List those of the given snapshots that the store has lost
    Check(check::Flags),
    /// Save backups at the times of a schedule, delete old ones, and archive the revisions between them
    #[command(after_help = variables::HELP)]
    Schedule(service::Flags),
    /// List the backups of a schedule
    #[command(after_help = variables::HELP)]
    List(list::Flags),
    /// Find deleted and overwritten keys, and put them back into the running cluster
    #[command(mut_arg("store", |store| store.required(false)), after_help = undo::EXAMPLES)]
    Undo(Box<undo::Flags>),
    #[command(hide = true)]
    Idle { seconds: u64 },
}

#[expect(clippy::print_stdout, reason = "the output of the command")]
fn main() -> ExitCode {
    let program = Flags::command();
    let arguments: Vec<_> = std::env::args_os().collect();
    // The hidden command from which xtask writes `docs/reference/`.
    if arguments.iter().skip(1).eq(["reference", "limits"]) {
        println!("backup::KEY_BYTES_MIN {}", encryption::KEY_BYTES_MIN);
        return ExitCode::SUCCESS;
    }
    // Before the file of settings is read, on which the reference must not depend.
    if arguments.iter().skip(1).eq(["reference", "metrics"]) {
        print!("{}", service::metrics_reference());
        return ExitCode::SUCCESS;
    }
    config_file::load(&program, &arguments).unwrap_or_else(|error| error.exit());
    let arguments = variables::insert(&program, arguments, std::env::vars_os());
    let flags = Flags::parse_from(arguments.unwrap_or_else(|error| error.exit()));
    // Other errors, such as an unreadable certificate, are retried with the connection.
    if let Command::Save(save::Flags { member, .. })
    | Command::Archive(archive::Flags { member, .. })
    | Command::Schedule(service::Flags { member, .. }) = &flags.command
        && let Err(error) = member.target()
        && let Some(usage) = error.downcast_ref::<clap::Error>()
    {
        usage.exit();
    }
    let result = run(flags.command, flags.listen).map_err(|error| {
        if let Some(usage) = error.downcast_ref::<clap::Error>() {
            usage.exit();
        }
        variables::with_their_names(one_line(&error))
    });
    let (Ok(text) | Err(text)) = &result;
    if let Some(file) = &flags.result_file
        && let Err(error) = std::fs::write(file, text)
    {
        eprintln!("error: cannot write {}: {error}; the result was: {text}", file.display());
        return ExitCode::FAILURE;
    }
    if result.is_err() {
        eprintln!("error: {text}");
        return ExitCode::FAILURE;
    }
    // The result of an undo has the command that takes it back, which a closed pipe must not lose.
    if writeln!(std::io::stdout(), "{text}").is_err() {
        eprintln!("{text}");
    }
    ExitCode::SUCCESS
}

fn run(command: Command, listen: Option<SocketAddr>) -> Result<String> {
    hide_files_from_others();
    tls::install_for_libraries();
    let runtime = replica::runtime()?;
    let _entered = runtime.enter();
    // An undo has its own handlers of signals.
    if !matches!(command, Command::Undo(_)) {
        exit_on_sigterm()?;
    }
    let progress = Progress::default();
    if let Some(address) =
        listen.filter(|_| !matches!(command, Command::Schedule(_) | Command::Undo(_)))
    {
        progress.serve(address)?;
    }
    match command {
        Command::Save(flags) => save::run(&flags, &progress),
        Command::Archive(flags) => archive::run(&flags, &progress),
        Command::Restore(flags) => restore::run(&flags, &progress),
        Command::Delete(flags) => delete::run(&flags),
        Command::Check(flags) => check::run(&flags),
        Command::Schedule(flags) => service::run(flags, listen, &progress),
        Command::List(flags) => list::run(&flags),
        Command::Undo(flags) => undo::run(&flags),
        Command::Idle { seconds } => Ok(undo::idle(seconds)),
    }
}

/// The first process of a container ignores signals that it does not handle.
fn exit_on_sigterm() -> Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("cannot handle SIGTERM")?;
    tokio::spawn(async move {
        terminate.recv().await;
        eprintln!("error: terminated by SIGTERM");
        std::process::exit(TERMINATED);
    });
    Ok(())
}

/// The library creates the files of a volume with the default mode. The group keeps its access,
/// because the Pod of a restore may run as another user.
fn hide_files_from_others() {
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o027));
}

/// An error with its causes, for the status of an object.
fn one_line(error: &anyhow::Error) -> String {
    let mut text = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        // Some libraries repeat the cause in their own message.
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
