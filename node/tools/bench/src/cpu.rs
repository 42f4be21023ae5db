//! The CPU time of a process.

use std::time::Duration;

use anyhow::{Context as _, Result};
use procfs::process::Process;

/// User and system time of a process with all its threads, including those that have ended. Each of
/// the two is rounded down to a [`tick`].
pub fn of(pid: u32) -> Result<Duration> {
    let stat = Process::new(pid.try_into()?).and_then(|process| process.stat());
    let stat = stat.with_context(|| format!("cannot read the CPU time of process {pid}"))?;
    Ok(tick().mul_f64((stat.utime + stat.stime) as f64))
}

/// The CPU time of this process.
pub(crate) fn own() -> Result<Duration> {
    of(std::process::id())
}

/// The unit in which the kernel reports CPU time.
pub fn tick() -> Duration {
    Duration::from_nanos(1_000_000_000 / procfs::ticks_per_second())
}
