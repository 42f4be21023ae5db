//! A child process of the service: this program with the same flags, and one for its task.
//!
//! Unlike a thread it can be ended at any time, and returns the memory of a database's index.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Instant;

use anyhow::{Context as _, Result};
use tempfile::TempDir;

use crate::save;

/// Starts tasks.
pub(super) struct Launcher {
    /// Read once, because the link in `/proc` is useless after an upgrade has replaced the file.
    program: PathBuf,
}

/// The process is killed when this is dropped.
pub(super) struct Task {
    child: Child,
    pub(super) started: Instant,
    /// Removed by the service, because a killed task cannot do that.
    _scratch: Option<TempDir>,
}

impl Launcher {
    pub(super) fn new() -> Result<Self> {
        Ok(Self { program: std::env::current_exe().context("cannot find this program")? })
    }

    pub(super) fn archive(&self, cluster_id: &str) -> Result<Task> {
        self.start(&["--archive-of"], cluster_id, None)
    }

    pub(super) fn backup(
        &self,
        cluster_id: &str,
        scratch_dir: Option<&Path>,
        is_for_users: bool,
    ) -> Result<Task> {
        let scratch = save::scratch_in(scratch_dir)?;
        let flags: &[&str] =
            if is_for_users { &["--for-users", "--backup-of"] } else { &["--backup-of"] };
        self.start(flags, cluster_id, Some(scratch))
    }

    /// The ID is the value of the last of `flags`.
    fn start(&self, flags: &[&str], cluster_id: &str, scratch: Option<TempDir>) -> Result<Task> {
        let mut command = Command::new(&self.program);
        command.args(std::env::args_os().skip(1));
        // The task inherits the settings of the service, whose file may have changed since.
        command.arg("--config-file=/dev/null");
        command.args(flags).args([cluster_id, "--cluster-id", cluster_id]).stdin(Stdio::piped());
        if let Some(scratch) = &scratch {
            command.arg("--scratch-dir").arg(scratch.path());
        }
        let child = command.spawn();
        let child = child.with_context(|| format!("cannot start {}", self.program.display()))?;
        Ok(Task { child, started: Instant::now(), _scratch: scratch })
    }
}

impl Task {
    pub(super) fn exited(&mut self) -> Option<ExitStatus> {
        // This fails only for a process that is no child.
        self.child.try_wait().ok().flatten()
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Ends this process when the service has ended, which closes the pipe to its standard input.
pub(super) fn exit_with_parent() {
    std::thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        std::process::exit(1);
    });
}
