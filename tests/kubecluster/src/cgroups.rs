//! Control groups: one for the cluster, and in it one per node, below which its kubelet creates
//! further ones.
//!
//! Control groups remain when their processes exit. Therefore `up` removes them at its end, and at
//! its start also those of clusters that were killed.
//!
//! Version 1 has a hierarchy per controller, version 2 a single one.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};

use crate::process::until;

const ROOT: &str = "/sys/fs/cgroup";

/// Prefix of the names of all control groups that this program creates.
const PREFIX: &str = "quorate-kube-";

/// The control group of the cluster that was started by process `pid`.
pub(crate) fn name(pid: u32) -> String {
    format!("{PREFIX}{pid}")
}

/// The roots of the hierarchies in which this program creates control groups.
fn trees() -> Result<Vec<PathBuf>> {
    let mut trees = all_trees()?;
    // A version 2 hierarchy next to version 1 has no controllers, so it is not needed.
    trees.retain(|tree| !tree.ends_with("unified"));
    Ok(trees)
}

/// The roots of all hierarchies. runc uses the version 2 hierarchy too.
fn all_trees() -> Result<Vec<PathBuf>> {
    let root = Path::new(ROOT);
    if root.join("cgroup.controllers").exists() {
        return Ok(vec![root.to_path_buf()]);
    }
    let mut trees = Vec::new();
    for entry in fs::read_dir(root).context("this machine has no control groups")? {
        let path = entry?.path();
        // Symbolic links are aliases.
        if path.is_dir() && !path.is_symlink() {
            trees.push(path);
        }
    }
    Ok(trees)
}

/// Creates the control groups of a node. Removes old ones first, because the remains of a killed
/// node would delay the start of the kubelet.
pub(crate) fn make(cluster: &str, node: &str) -> Result<()> {
    for tree in trees()? {
        let cluster_folder = tree.join(cluster);
        let folder = cluster_folder.join(node);
        remove(&folder)?;
        fs::create_dir_all(&folder)
            .with_context(|| format!("cannot create the control group {}", folder.display()))?;
        for (parent, child) in [(&tree, &cluster_folder), (&cluster_folder, &folder)] {
            // In version 1 a new cpuset is empty and must be filled.
            for file in ["cpuset.cpus", "cpuset.mems"] {
                if child.join(file).exists() && !tree.join("cgroup.controllers").exists() {
                    let value = fs::read_to_string(parent.join(file))?;
                    fs::write(child.join(file), value.trim())?;
                }
            }
            // In version 2 a control group must enable controllers for its children.
            let control = parent.join("cgroup.subtree_control");
            if control.exists() {
                for controller in ["cpu", "cpuset", "io", "memory", "pids"] {
                    // A controller that the machine does not have is not needed.
                    let _ = fs::write(&control, format!("+{controller}"));
                }
            }
        }
    }
    Ok(())
}

/// The existing control groups of a cluster.
pub(crate) fn of(cluster: &str) -> Result<Vec<PathBuf>> {
    let mut folders: Vec<PathBuf> = all_trees()?;
    for folder in &mut folders {
        folder.push(cluster);
    }
    folders.retain(|folder| folder.exists());
    Ok(folders)
}

/// Removes the control groups of a cluster whose processes have exited.
pub(crate) fn clear(cluster: &str) -> Result<()> {
    for tree in all_trees()? {
        remove(&tree.join(cluster))?;
    }
    Ok(())
}

/// Removes the control groups of clusters whose first process no longer exists.
pub(crate) fn remove_abandoned() -> Result<()> {
    for tree in all_trees()? {
        let Ok(entries) = fs::read_dir(&tree) else {
            continue;
        };
        for entry in entries.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let abandoned =
                name.strip_prefix(PREFIX).is_some_and(|pid| !Path::new("/proc").join(pid).exists());
            if abandoned {
                remove(&entry.path())?;
            }
        }
    }
    Ok(())
}

/// Removes a control group with its children. Processes that are being killed stay in theirs for a
/// moment.
fn remove(folder: &Path) -> Result<()> {
    if !folder.exists() {
        return Ok(());
    }
    until("empty control group", Duration::from_secs(10), || {
        for child in fs::read_dir(folder)?.flatten() {
            if child.path().is_dir() {
                remove_once(&child.path())?;
            }
        }
        fs::remove_dir(folder).with_context(|| format!("cannot remove {}", folder.display()))
    })
}

fn remove_once(folder: &Path) -> Result<()> {
    for child in fs::read_dir(folder)?.flatten() {
        if child.path().is_dir() {
            remove_once(&child.path())?;
        }
    }
    fs::remove_dir(folder).with_context(|| format!("cannot remove {}", folder.display()))
}
