//! Finds the control groups of this process.

use std::path::{Path, PathBuf};

use procfs::{FromRead as _, ProcessCGroups};

/// The directories of this process's control group for a controller, such as `cpu`, and of all groups
/// above it, because the limits of each of them apply. `root` is the root directory.
///
/// In a container only the last one may exist: its own group is the root of the mounted hierarchy.
pub fn cgroup_directories(root: &Path, controller: &str) -> Option<Vec<PathBuf>> {
    let ProcessCGroups(groups) = ProcessCGroups::from_file(root.join("proc/self/cgroup")).ok()?;
    let mounts = root.join("sys/fs/cgroup");
    // Version 1 has a hierarchy for each controller, and version 2 one for all, with the number 0.
    let own = groups.iter().find(|group| group.controllers.iter().any(|name| name == controller));
    let (mount, group) = match own {
        Some(group) => (mounts.join(controller), group),
        None => (mounts, groups.iter().find(|group| group.hierarchy == 0)?),
    };
    let path = group.pathname.trim_start_matches('/');
    Some(Path::new(path).ancestors().map(|group| mount.join(group)).collect())
}
