//! The kubectl plugin: `kubectl quorate`.
//!
//! ```text
//! kubectl quorate status  ──▶ kubectl get           QuorateCluster, QuorateMember, Pod
//!                 explain ──▶ kubectl exec          quorate explain, in a member's Pod
//!                 console ──▶ kubectl exec          quorate console, and kubectl port-forward to it
//!                 audit   ──▶ kubectl exec          quorate audit, in the Pod of each member
//!                 restart ──▶ kubectl patch         an annotation, as for stop, start, move-leader and approve
//!                 promote ──▶ kubectl port-forward  MemberPromote; the leader checks it
//!                 recover ──▶ kubectl annotate      quorate.dev/recover-from; the operator executes it
//!                 backup  ──▶ kubectl create        QuorateBackup
//!                 restore ──▶ kubectl create        QuorateCluster with bootstrap.restoreFrom
//!                 undo    ──▶ kubectl create, exec  quorate-backup undo, in a Pod of its own
//!                 migrate ──▶ kubectl get, patch    spec.migration, and its status
//!                 claims  ──▶ kubectl get           PersistentVolumeClaim
//!                 report  ──▶ kubectl get, logs     an archive for support, with exec and port-forward
//! ```
//!
//! It runs kubectl to reach the API server, so that all of kubectl's ways to authenticate work, and errors are
//! kubectl's. It reaches members through their Pods, or directly with `--endpoints`.
//!
//! The leader checks a promotion, and the operator rejects a recovery that is not needed. Before that, the plugin
//! checks the state itself and shows which data would be lost.
//!
//! The output is a function of the objects and the time, so that tests can cover every situation.
#![forbid(unsafe_code)]

mod approve;
mod audit;
mod backup;
mod claims;
mod commands;
mod complete;
mod console;
mod flags;
mod kubectl;
mod migrate;
mod outdated;
mod promote;
mod query;
mod recover;
mod report;
mod restore;
mod status;
mod steer;
#[cfg(test)]
mod tests;
mod undo;
mod words;

use std::io::Write as _;
use std::process::ExitCode;

use anyhow::Result;
use clap::CommandFactory as _;

use crate::commands::{Command, Plugin};
use crate::kubectl::KubectlError;
use crate::steer::Goal;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // kubectl's own message.
            if let Some(error) = error.downcast_ref::<KubectlError>() {
                eprint!("{error}");
                return ExitCode::from(error.code);
            }
            // Invalid flags, or the text of `--help`.
            if let Some(usage) = error.downcast_ref::<clap::Error>() {
                // The output may be closed.
                let _ = usage.print();
                return if usage.use_stderr() { ExitCode::FAILURE } else { ExitCode::SUCCESS };
            }
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &[String]) -> Result<()> {
    if let [first, rest @ ..] = arguments
        && first == complete::WORD
    {
        return complete::candidates(rest);
    }
    match cli::parse::<Plugin>(arguments)?.command {
        Some(Command::Status(flags)) => status::command(&flags),
        Some(Command::Explain(flags)) => query::explain(&flags),
        Some(Command::Console(flags)) => console::command(&flags),
        Some(Command::Audit(flags)) => audit::command(&flags),
        Some(Command::Restart(flags)) => steer::restart(&flags),
        Some(Command::Stop(flags)) => steer::one_member(&flags, Goal::Stopped),
        Some(Command::Start(flags)) => steer::one_member(&flags, Goal::Started),
        Some(Command::MoveLeader(flags)) => steer::one_member(&flags, Goal::Leads),
        Some(Command::Approve(flags)) => approve::command(&flags),
        Some(Command::Promote(flags)) => promote::command(&flags),
        Some(Command::Recover(flags)) => recover::command(&flags),
        Some(Command::Backup(flags)) => backup::command(&flags),
        Some(Command::Restore(flags)) => restore::command(&flags),
        Some(Command::Undo(flags)) => undo::command(&flags),
        Some(Command::Migrate(flags)) => migrate::command(&flags),
        Some(Command::Claims(flags)) => claims::command(&flags),
        Some(Command::Report(flags)) => report::command(&flags),
        Some(Command::Completion { shell }) => complete::script(shell),
        None => print(&Plugin::command().render_help().to_string()),
    }
}

/// Writes to standard output. A closed pipe is not an error.
fn print(text: &str) -> Result<()> {
    match std::io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}
