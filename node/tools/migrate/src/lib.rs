//! `quorate migrate`: the commands that move a cluster from etcd to Quorate.
//!
//! `check` observes a running cluster; its rules are those of the crate `migration`. `mirror` copies
//! a cluster that no member can join. `verify` compares the keys of the members.
#![forbid(unsafe_code)]

mod check;
mod mirror;
mod output;
mod verify;

use std::process::ExitCode;

use anyhow::Result;
use clap::{CommandFactory as _, Parser, Subcommand};

pub use crate::mirror::{NewMember, Place, ReadMember};

// For `quorate reference limits`.
pub use check::observe::LISTED_URLS_MAX;
pub use output::{CELL_CHARACTERS_MAX, LINE_CHARACTERS_MAX};
pub use verify::members::{MEMBERS_MAX, URLS_MAX};

/// Reads the command line of another member, without its program. The parser of the member's flags
/// is in the program, which therefore passes this function.
pub type Review = fn(&[String]) -> migration::Flags;

/// Moves a cluster from etcd to Quorate.
#[derive(Parser)]
#[command(name = "quorate migrate", arg_required_else_help = true)]
struct Flags {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Check(Box<check::Flags>),
    Mirror(Box<mirror::Flags>),
    Verify(Box<verify::Flags>),
}

/// The command line, from which shell completions and manual pages are generated.
pub fn definition() -> clap::Command {
    Flags::command()
}

/// Runs the command with the arguments after `migrate`, and returns its exit code.
///
/// # Errors
/// Invalid flags, or a file that cannot be used. A problem of the cluster is part of the report.
pub fn main(arguments: &[String], review: Review, read_member: ReadMember) -> Result<ExitCode> {
    match cli::parse::<Flags>(arguments)?.command {
        Command::Check(flags) => check::run(*flags, review),
        Command::Mirror(flags) => {
            mirror::run(flags.into(), read_member).map(|()| ExitCode::SUCCESS)
        }
        Command::Verify(flags) => verify::run(*flags),
    }
}
