//! `quorate util`: commands for the data directory of a stopped member.
//!
//! `quorate util recover` turns the data directory of one surviving member into a cluster of one
//! after a permanent loss of the quorum. `quorate util check` verifies the checksums of a directory
//! or a snapshot. etcd's `etcdutl` has the other commands; it works on the same files.
//!
//! ```text
//!   recover ── command line, checks, output
//!     ├── survey ── reads a disk: member ID, cluster ID, log, membership
//!     ├── copy ──── copies the data directory before it is changed
//!     ├── membership::force_new_cluster ── the conf changes that remove the other members
//!     └── raise ─── applies the log, raises the revision, and appends those changes
//! ```
//!
//! A survey writes nothing: it opens files for reading, and tests the lock of a running member
//! without keeping it. `quorate explain` uses it too.
//!
//! The crate uses no network.
#![forbid(unsafe_code)]

mod check;
mod copy;
mod raise;
mod readonly;
mod recover;
mod set_owner;
pub mod survey;

use anyhow::Result;
use clap::{CommandFactory as _, Parser, Subcommand};

pub use raise::RECOVERING_FILE;
pub use survey::{Paths, Survey, survey};

/// Commands for the data directory of a stopped member.
#[derive(Debug, Parser)]
#[command(
    name = "quorate util",
    arg_required_else_help = true,
    args_override_self = true,
    after_help = "For snapshots, hashes, defragmentation and migration of stopped members use etcd's etcdutl, which works\non the same files."
)]
struct Util {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Check(check::Flags),
    Recover(recover::Flags),
    SetOwner(set_owner::Flags),
}

/// The command line, from which shell completions and manual pages are generated.
pub fn definition() -> clap::Command {
    Util::command()
}

/// Runs the command with the arguments after `util`. `check` exits the process unless it succeeds,
/// because it has two exit codes for that.
///
/// # Errors
/// An invalid command line, or a command that failed; the text explains what to do.
pub fn main(arguments: &[String]) -> Result<()> {
    let parsed = cli::parse::<Util>(arguments).inspect_err(|error| {
        // The caller exits with 1, which for this command means damage; clap exits with 2.
        if error.use_stderr() && arguments.first().is_some_and(|name| name == "check") {
            error.exit();
        }
    });
    match parsed?.command {
        Command::Check(flags) => {
            check::main(&flags);
            Ok(())
        }
        Command::Recover(flags) => recover::main(flags),
        Command::SetOwner(flags) => set_owner::main(flags),
    }
}

#[expect(clippy::print_stdout, reason = "the output of the command")]
pub(crate) fn show(text: &str) {
    print!("{text}");
}
