//! `quorate audit`: searches the audit logs of members, for example for the deletion of a key.
//!
//! - `entry`: a line of the log, parsed.
//! - `query`: the flags, and which lines they select.
//! - `report`: the lines that were found, in order, and what limits the result.
//! - `search`: finds the lines.
//! - `source`: the files of the logs, in order.
//!
//! `kubectl quorate audit` runs the command in each Pod, and joins the outputs in a [`Report`].
#![forbid(unsafe_code)]

mod entry;
mod query;
mod report;
mod search;
mod source;

use std::io::{ErrorKind, Write as _};
use std::path::PathBuf;

use anyhow::Result;
use clap::{CommandFactory as _, Parser, ValueHint};

pub use query::Query;
pub use report::Report;
pub use search::search;

/// Searches the audit logs of members, and prints the lines in the order of their times.
///
/// A member logs only the calls that it has served, so give the logs of all members. For a key that
/// was deleted with its lease, the result also shows who granted, attached and revoked the lease.
#[derive(Debug, Parser)]
#[command(name = "quorate audit", args_override_self = true)]
struct Flags {
    #[command(flatten)]
    query: Query,
    /// Print the lines as the logs have them, and each note as {"note":…}
    #[arg(long)]
    json: bool,
    /// The --audit-log-path of each member, or a copy; its rotated files are read too
    #[arg(required = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    files: Vec<PathBuf>,
}

/// The command line, from which shell completions and manual pages are generated.
pub fn definition() -> clap::Command {
    Flags::command()
}

/// Runs the command with the arguments after `audit`.
///
/// # Errors
/// An invalid command line, or a file that cannot be read.
pub fn main(arguments: &[String]) -> Result<()> {
    let flags = cli::parse::<Flags>(arguments)?;
    let text = search::search(&flags.query, &flags.files)?.finish(flags.json);
    match std::io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}
