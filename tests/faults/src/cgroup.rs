//! The control groups of a member, of version 1 or 2, with which a fault limits its CPU and its reads.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

use crate::system::text;

const ROOT: &str = "/sys/fs/cgroup";

/// Dropping it removes the groups, which must have no process by then.
#[derive(Debug)]
pub(crate) struct Cgroup {
    /// By the controller of version 1. With version 2, all are the same folder.
    folders: BTreeMap<&'static str, PathBuf>,
    is_version_2: bool,
}

impl Cgroup {
    /// Creates groups for these controllers, and changes no other group.
    pub(crate) fn create(controllers: &[&'static str]) -> Result<Cgroup> {
        let is_version_2 = Path::new(ROOT).join("cgroup.controllers").exists();
        let mut cgroup = Cgroup { folders: BTreeMap::new(), is_version_2 };
        for &controller in controllers {
            let folder = match cgroup.folders.values().next() {
                Some(folder) if is_version_2 => folder.clone(),
                // Only the root can have both processes and children with controllers.
                None if is_version_2 => create_below(Path::new(ROOT))?,
                _ => create_below(&own_group(controller)?)?,
            };
            cgroup.folders.insert(controller, folder);
        }
        Ok(cgroup)
    }

    /// The command that executes a program in these groups.
    pub(crate) fn launcher(&self) -> Vec<String> {
        let enter = r#"echo $$ > "$0/cgroup.procs" && exec "$@""#;
        let launcher = |folder: &PathBuf| ["sh", "-c", enter, &text(folder)].map(str::to_owned);
        self.folders.values().flat_map(launcher).collect()
    }

    /// Sets the quota in per cent of a core, or removes it.
    pub(crate) fn limit_cpu(&self, percent: Option<u32>) -> Result<()> {
        let (file, unlimited) =
            if self.is_version_2 { ("cpu.max", "max") } else { ("cpu.cfs_quota_us", "-1") };
        // The default period is 100 ms.
        let quota_us = percent.map(|percent| (percent * 1000).to_string());
        self.write("cpu", file, quota_us.as_deref().unwrap_or(unlimited))
    }

    /// Limits the reads of a device to one a second, or removes the limit.
    pub(crate) fn limit_reads(&self, device: &str, is_limited: bool) -> Result<()> {
        if self.is_version_2 {
            let limit = if is_limited { "1" } else { "max" };
            return self.write("blkio", "io.max", &format!("{device} riops={limit}"));
        }
        let limit = format!("{device} {}", u8::from(is_limited));
        self.write("blkio", "blkio.throttle.read_iops_device", &limit)
    }

    /// Evicts the pages of files from the cache, also those that are mapped.
    pub(crate) fn evict(&self) -> Result<()> {
        if !self.is_version_2 {
            return self.write("memory", "memory.force_empty", "0");
        }
        match self.write("memory", "memory.reclaim", "1G") {
            // The group had less than that.
            Err(error) if error.downcast_ref().is_some_and(is_would_block) => Ok(()),
            result => result,
        }
    }

    fn write(&self, controller: &str, file: &str, value: &str) -> Result<()> {
        let path = self.folders[controller].join(file);
        fs::write(&path, value).with_context(|| {
            format!("cannot write {}; the scenario needs its controller", path.display())
        })
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        for folder in self.folders.values() {
            let _ = fs::remove_dir(folder);
        }
    }
}

fn is_would_block(error: &std::io::Error) -> bool {
    error.kind() == std::io::ErrorKind::WouldBlock
}

fn create_below(parent: &Path) -> Result<PathBuf> {
    let folder = tempfile::Builder::new().prefix("quorate-faults-").tempdir_in(parent);
    Ok(folder.context("cannot create a control group")?.keep())
}

/// The group of this process in a hierarchy of version 1.
fn own_group(controller: &str) -> Result<PathBuf> {
    let groups = fs::read_to_string("/proc/self/cgroup")?;
    let path = groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        controllers.split(',').any(|name| name == controller).then_some(path)
    });
    let path =
        path.with_context(|| format!("the scenario needs the cgroup controller {controller}"))?;
    Ok(Path::new(ROOT).join(controller).join(path))
}
