//! The member as a child process, while it catches up. It cannot outlive the command.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use crate::owner::Owner;
use crate::record::{RECORD_FILE, create_private};

/// A member waits seven seconds for its clients. After this time it is killed, which loses nothing.
const STOP_TIME_MAX: Duration = Duration::from_secs(15);
const STOP_PAUSE: Duration = Duration::from_millis(20);

pub(crate) struct Learner {
    child: Child,
    log: PathBuf,
}

/// The file with the output of the member.
pub(crate) fn log_path(data_dir: &Path) -> PathBuf {
    data_dir.join(RECORD_FILE).with_added_extension("log")
}

impl Learner {
    /// Runs this program with the member's flags and the variables of the command. Call it on the main
    /// thread, see [`local::die_with_parent`].
    pub(crate) fn start(flags: &[String], data_dir: &Path, owner: Owner) -> Result<Learner> {
        let log = log_path(data_dir);
        let output = owner.run(|| {
            create_private(&log).with_context(|| format!("cannot create {}", log.display()))
        })?;
        let program = std::env::current_exe().context("cannot find this program")?;
        let mut command = Command::new(&program);
        command.args(flags).stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        // The member's user must not see the password of the command, and systemd has not started it.
        connect::remove_variables(&mut command).env_remove("NOTIFY_SOCKET");
        owner.apply_to(&mut command);
        local::die_with_parent(&mut command);
        let child = command.spawn().with_context(|| {
            format!("cannot run {} as the member; start the member as usual", program.display())
        })?;
        Ok(Learner { child, log })
    }

    /// Why the process has ended; `None` while it runs.
    pub(crate) fn ended(&mut self) -> Result<Option<String>> {
        let Some(status) = self.child.try_wait().context("cannot wait for the member")? else {
            return Ok(None);
        };
        let output = fs::read(&self.log).unwrap_or_default();
        let output = String::from_utf8_lossy(&output);
        let error = output.lines().rev().find_map(|line| line.strip_prefix("quorate: "));
        Ok(Some(format!(
            "the member has ended with {status} ({}); its output is in {}",
            error.unwrap_or("no message"),
            self.log.display()
        )))
    }
}

impl Drop for Learner {
    fn drop(&mut self) {
        let is_running = |child: &mut Child| matches!(child.try_wait(), Ok(None));
        if is_running(&mut self.child) {
            let _ = local::terminate(&self.child);
        }
        let deadline = Instant::now() + STOP_TIME_MAX;
        while is_running(&mut self.child) && Instant::now() < deadline {
            std::thread::sleep(STOP_PAUSE);
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
