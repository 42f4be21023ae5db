//! Finds the control groups of this process.

use std::fs;
use std::path::{Path, PathBuf};

/// The directories of this process's control group for a controller, such as `cpu`, and of all groups
/// above it, because the limits of each of them apply. `root` is the root directory.
///
/// In a container only the last one may exist: its own group is the root of the mounted hierarchy.
pub fn cgroup_directories(root: &Path, controller: &str) -> Option<Vec<PathBuf>> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    let group = |controller: &str| {
        groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            controllers.split(',').any(|name| name == controller).then_some(path)
        })
    };
    let mounts = root.join("sys/fs/cgroup");
    // Version 1 has a hierarchy for each controller, and version 2 one without a name.
    let (mount, path) = match group(controller) {
        Some(path) => (mounts.join(controller), path),
        None => (mounts, group("")?),
    };
    Some(Path::new(path).ancestors().map(|group| mount.join(group)).collect())
}
