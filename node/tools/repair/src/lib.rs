//! `quorate repair`: replaces a member whose log is damaged or lost.
//!
//! The log holds the votes and acknowledgements of a member, so a member without it needs a new ID.
//! The command observes the files and the cluster, takes one step, and observes again:
//!
//! ```text
//!   begin ▶ remove ▶ keep the files ▶ add a learner ▶ create its log ▶ run it ▶ promote ▶ finish
//!
//!   run ── the loop, and the output
//!     ├── plan ────── pure: the next step, or why there is none
//!     ├── cluster ─── the members and their health; the membership changes
//!     ├── learner ─── the member as a child process
//!     ├── unit ────── or the member under systemd, with the variables from `environment`
//!     └── directory ─ the files, changed as their owner; `record` is the file of the repair
//! ```
//!
//! The next step follows from the observations and the record alone, so the command can be repeated
//! after an interruption at any point. A member with a log ignores `--initial-cluster` and its state,
//! so the new one starts with the settings of the old one.
//!
//! [`service`] runs the same loop with the settings of `etcd.service`. A join is a repair that has no
//! member to remove and no files to keep.
#![forbid(unsafe_code)]

mod cluster;
mod directory;
mod environment;
mod learner;
mod owner;
mod plan;
mod record;
mod run;
pub mod service;
mod settings;
mod unit;

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, CommandFactory as _, Parser};

pub use record::RECORD_FILE;
pub use settings::{Certificates, Settings};

/// Reads a member's flags, variables and configuration file, as its start does. That parser is in the
/// program, which therefore passes this function.
pub type ReadSettings = fn(&[String]) -> Result<Settings>;

/// Replaces a stopped member whose log is damaged or lost.
///
/// Run it on the member's machine, as its user or as root, with its variables, and with its flags after `--`.
/// The command removes the member, keeps its files, adds it as a learner with a new ID, runs it until
/// it is a voter, and stops it. Then start the member as before.
///
/// Without a healthy majority nothing is changed. Repeat the command after an interruption.
/// Without --endpoints it asks the member's peers, and without TLS flags it tries the member's certificates.
#[derive(Parser)]
#[command(name = "quorate repair", args_override_self = true, verbatim_doc_comment)]
struct Flags {
    /// Replace the member also if its log can be read, if its directories do not exist, or if the cluster does not list it
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    steps: StepFlags,
    /// The flags of the member, such as --config-file; its ETCD_ variables apply too
    #[arg(last = true, value_name = "MEMBER_FLAGS")]
    member: Vec<String>,
}

#[derive(Args)]
#[group(skip)]
struct StepFlags {
    /// How long one step may wait, such as for the learner to catch up
    #[arg(long, value_name = "SECONDS", default_value = "1800", value_parser = cli::number(1..=u32::MAX))]
    wait_seconds: u32,
    #[command(flatten)]
    connect: connect::Flags,
}

/// The command line, from which shell completions and manual pages are generated.
pub fn definition() -> clap::Command {
    Flags::command()
}

/// Runs the command with the arguments after `repair`.
///
/// # Errors
/// Invalid flags, a refusal, or a step that has failed; the text explains what to do.
pub fn main(arguments: &[String], read: ReadSettings) -> Result<()> {
    let flags: Flags = cli::parse(arguments)?;
    let settings = read(&flags.member).context("cannot use the settings of the member")?;
    let options = flags.steps.into_options();
    run::repair(
        &settings,
        run::Options { force: flags.force, member_flags: flags.member, ..options },
    )
}

impl StepFlags {
    fn into_options(self) -> run::Options {
        let wait = Duration::from_secs(self.wait_seconds.into());
        run::Options { wait, connect: self.connect, ..run::Options::default() }
    }
}
