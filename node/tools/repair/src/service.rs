//! `quorate service`: restores, adds or replaces the member that systemd runs as `etcd.service`.
//!
//! The commands take the settings from the unit, and leave the member running under it. The learner
//! is therefore never stopped after its promotion, which lets one voter grow to two.

mod restore;

use anyhow::{Context as _, Result, ensure};
use clap::{CommandFactory as _, Parser};

use crate::run::{self, Options};
use crate::unit::Unit;
use crate::{ReadSettings, StepFlags, environment};

/// Restores, adds or replaces the member that systemd runs as etcd.service.
///
/// Run it as root on the member's machine. It takes the member's settings from the unit, and the
/// store, the endpoints and the certificates from /etc/quorate/backup.conf. It enables and starts the
/// unit. Repeat the command after an interruption.
#[derive(Parser)]
#[command(name = "quorate service", args_override_self = true)]
enum Command {
    /// Restore a backup as a new cluster of one, on the first machine
    ///
    /// Without --time, --revision or --latest, it restores the last snapshot. Nothing is overwritten,
    /// and the member does not start while another one of --initial-cluster or of the endpoints runs.
    Restore(restore::Flags),
    /// Add this machine to the cluster as a voter, after a restore or a recovery
    ///
    /// The member must be stopped and have no data. It is added as a learner, and promoted when it has
    /// caught up. If several machines join at once, one waits for the other.
    Join(StepFlags),
    /// Replace the stopped member if its log is damaged or lost, like `quorate repair`
    Repair {
        /// Replace the member also if its log can be read, if its directories do not exist, or if the cluster does not list it
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        steps: StepFlags,
    },
}

/// The command line, from which shell completions and manual pages are generated.
pub fn definition() -> clap::Command {
    Command::command()
}

/// Runs the command with the arguments after `service`. No other thread may run yet.
///
/// # Errors
/// Invalid flags, a refusal, or a step that has failed; the text explains what to do.
pub fn main(arguments: &[String], read: ReadSettings) -> Result<()> {
    let command: Command = cli::parse(arguments)?;
    let unit = Unit::read()?;
    environment::enter(&unit.variables)?;
    let settings = read(&unit.flags).context("cannot use the settings of etcd.service")?;
    let storage = &settings.member.storage;
    for dir in [storage.data_dir.clone(), storage.wal_dir()] {
        ensure!(
            dir.is_absolute(),
            "etcd.service has the relative directory {}; set ETCD_DATA_DIR, and ETCD_WAL_DIR if you use it, to absolute paths",
            dir.display()
        );
    }
    // The files would otherwise be created below the mount point of a missing volume.
    if let Some(parent) = storage.data_dir.parent() {
        ensure!(
            parent.exists(),
            "{} does not exist; mount its volume, create it, or correct ETCD_DATA_DIR",
            parent.display()
        );
    }
    if let Some(parent) = storage.wal_dir.as_deref().and_then(std::path::Path::parent) {
        ensure!(
            parent.exists() || parent == storage.data_dir || parent == storage.member_dir(),
            "{} does not exist; mount its volume, create it, or correct ETCD_WAL_DIR",
            parent.display()
        );
    }
    let options = match command {
        Command::Restore(flags) => return restore::run(&flags, &settings, &unit),
        Command::Join(steps) => Options { is_join: true, ..steps.into_options() },
        Command::Repair { force, steps } => Options { force, ..steps.into_options() },
    };
    run::repair(&settings, Options { unit: Some(unit), ..options })
}
