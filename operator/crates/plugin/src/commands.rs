//! The command line, in the form of kubectl's: `-n`, `-A`, `-o json`, flags before or after the command.

use clap::{Parser, Subcommand};

use crate::flags::{Explain, Promote, Recover, Status};

/// Inspects and repairs QuorateCluster objects.
#[derive(Debug, Parser)]
#[command(
    name = "kubectl-quorate",
    bin_name = "kubectl quorate",
    version,
    args_override_self = true,
    after_help = "`kubectl quorate COMMAND --help` lists the flags of a command."
)]
pub(crate) struct Plugin {
    #[command(subcommand)]
    pub command: Option<Command>,
}

/// The subcommands of `kubectl quorate`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show members, quorum, the current operation and what it waits for; reads only the API server
    Status(Status),
    /// Show what the members report, what is wrong and what to do: runs `quorate explain` in a member's Pod
    Explain(Explain),
    /// Print the address of a read-only web page about the cluster, and serve it until Ctrl-C
    Console(crate::console::Flags),
    /// Search the audit logs of all members, such as for who deleted a key
    Audit(crate::audit::Flags),
    /// Restart one member, or all, if the quorum allows it
    Restart(crate::steer::Restart),
    /// Stop a member until `start`, if the quorum can spare it
    Stop(crate::steer::OneMember),
    /// Start a member that was stopped
    Start(crate::steer::OneMember),
    /// Make a member the leader
    MoveLeader(crate::steer::OneMember),
    /// Let a rollout that has halted after its first member go on
    Approve(crate::approve::Flags),
    /// Promote a learner if the leader's check allows it; the operator does this automatically
    Promote(Promote),
    /// Recover from a permanent loss of the quorum with the data of one surviving member
    Recover(Recover),
    /// Back up a cluster now, with the settings of its schedule, and show the progress
    Backup(crate::backup::Flags),
    /// Create a new cluster from a backup or from a point in time, and show the progress
    Restore(crate::restore::Flags),
    /// Find deleted and overwritten keys, and put them back into the running cluster
    Undo(Box<crate::undo::Flags>),
    /// Show the progress of a migration from or to etcd, or take its next step
    Migrate(crate::migrate::Flags),
    /// List the volume claims that deleted clusters and removed members have left
    Claims(crate::claims::Flags),
    /// Write objects, events, logs and metrics to one archive for support, without secrets or stored data
    Report(crate::report::Flags),
    /// Print a completion script for `kubectl-quorate`; kubectl itself completes `kubectl quorate`
    Completion { shell: Shell },
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum Shell {
    Bash,
    Zsh,
    Fish,
}
