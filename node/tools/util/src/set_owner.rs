//! `quorate util set-owner`: gives a directory to the user of a member. The image has no `chown`.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;

/// Sets the owner of a directory and of everything in it. Symbolic links are not followed.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The directory, such as the mount point of a volume
    #[arg(long, value_name = "PATH")]
    dir: PathBuf,
    /// The new owner
    #[arg(long, value_name = "ID")]
    user: u32,
    /// The new group
    #[arg(long, value_name = "ID")]
    group: u32,
}

pub(crate) fn main(flags: Flags) -> Result<()> {
    let Flags { dir, user, group } = flags;
    let mut paths = vec![dir];
    while let Some(path) = paths.pop() {
        paths.extend(set_owner(&path, user, group).with_context(|| {
            format!(
                "cannot give {} to {user}:{group}; that needs root, and on NFS an export with no_root_squash",
                path.display()
            )
        })?);
    }
    Ok(())
}

/// Gives the files that root has created in a member's directory to the owner of that directory.
pub(crate) fn return_files(dir: &Path) -> std::io::Result<()> {
    let owner = fs::metadata(dir)?;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let file = entry.metadata()?;
        if owner.uid() != 0 && file.uid() == 0 && file.is_file() {
            lchown(entry.path(), Some(owner.uid()), Some(owner.gid()))?;
        }
    }
    Ok(())
}

/// Returns the entries of a directory, and nothing for other files.
fn set_owner(path: &Path, user: u32, group: u32) -> std::io::Result<Vec<PathBuf>> {
    let file = fs::symlink_metadata(path)?;
    if (file.uid(), file.gid()) != (user, group) {
        lchown(path, Some(user), Some(group))?;
    }
    if !file.is_dir() {
        return Ok(Vec::new());
    }
    fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect()
}
