//! The block device of a directory: what is written to it, and a limit for one process.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

const GROUPS: &str = "/sys/fs/cgroup";

/// The unit of `/proc/diskstats`, whatever the device has.
const SECTOR_BYTES: u64 = 512;

/// Since the start of the machine.
pub(super) struct Written {
    pub flushes: u64,
    pub bytes: u64,
}

/// A control group with one process. It can be dropped when that has ended.
pub(super) struct Throttle(PathBuf);

pub(super) fn written(dir: &Path) -> Result<Written> {
    let number = number(dir)?;
    let mut devices = procfs::diskstats()?.into_iter();
    let device = devices.find(|device| (device.major as u32, device.minor as u32) == number);
    let device = device.with_context(|| format!("{dir:?} is on no block device; use --dir"))?;
    let bytes = device.sectors_written * SECTOR_BYTES;
    Ok(Written { flushes: device.flushes.unwrap_or(0), bytes })
}

impl Throttle {
    pub(super) fn new(pid: u32, dir: &Path, bytes_per_second: u64) -> Result<Throttle> {
        let (major, minor) = number(dir)?;
        let root = Path::new(GROUPS);
        let (parent, file, key) = if root.join("cgroup.controllers").exists() {
            (root.to_owned(), "io.max", "wbps=")
        } else {
            (root.join("blkio"), "blkio.throttle.write_bps_device", "")
        };
        let group = Throttle(parent.join(format!("quorate-bench-{pid}")));
        let limit = format!("{major}:{minor} {key}{bytes_per_second}");
        fs::create_dir(&group.0)
            .and_then(|()| fs::write(group.0.join(file), limit))
            .and_then(|()| fs::write(group.0.join("cgroup.procs"), pid.to_string()))
            .context("a limit for the disk needs root, and --dir on a whole block device")?;
        Ok(group)
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        // An empty group that stays has no effect.
        let _ = fs::remove_dir(&self.0);
    }
}

fn number(dir: &Path) -> Result<(u32, u32)> {
    let device = fs::metadata(dir)?.dev();
    Ok((rustix::fs::major(device), rustix::fs::minor(device)))
}
