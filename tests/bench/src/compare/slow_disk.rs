//! The slow disk of a comparison, and the checks that it is slow.
//!
//! A seccomp filter delays each `fdatasync` and `fsync` of the members, and no other system call.
//! This needs Linux 5.5 or later, and no privileges. The command fails if the median write is
//! faster than the delay.

use std::fs::File;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use local::slow_sync;

use super::measure::Sample;

/// About the time of a network disk under load.
const DELAY: Duration = Duration::from_millis(10);

/// Runs `work`, and delays each sync of the members that it starts.
pub(crate) fn run(work: impl FnOnce() -> Result<()> + Send) -> Result<()> {
    slow_sync::run(DELAY, work)
        .context("cannot delay fdatasync; this needs Linux 5.5 and seccomp notifications")?
}

/// Returns an error if this machine cannot delay the calls.
pub(crate) fn check_available() -> Result<()> {
    run(|| {
        // The call is delayed before the kernel rejects it for this file.
        let _ = File::open("/dev/null")?.sync_data();
        Ok(())
    })
}

/// Returns an error unless the writes have waited for the disk.
pub(crate) fn check_delayed(sample: &Sample) -> Result<()> {
    ensure!(
        sample.p50 >= DELAY.as_secs_f64() * 1e3,
        "half of the writes took at most {:.1} ms, expected {DELAY:?} or more; the program does not wait for fdatasync or fsync",
        sample.p50
    );
    Ok(())
}
