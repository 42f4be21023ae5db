//! The directories of a member: checks whether they can be used, creates them for a first start,
//! and removes them again if that start fails.

use std::io;
use std::path::{Path, PathBuf};

use platform::{Disk, OpenMode};

use crate::bootstrap::error::Error;
use crate::config;

/// A file that is created and removed to check whether a directory is writable. The name is etcd's.
const TOUCH: &str = ".touch";

/// Checks the existing directories. Without it, a missing permission would look like a missing log.
pub(super) fn check(disk: &dyn Disk, config: &config::Storage) -> Result<(), Error> {
    for dir in [Some(config.data_dir.clone()), config.wal_dir.clone()] {
        let Some(dir) = dir.filter(|dir| !dir.as_os_str().is_empty()) else {
            continue;
        };
        let Some(metadata) = disk.metadata(&dir).map_err(Error::io("use", &dir))? else {
            continue;
        };
        if !metadata.is_dir {
            let source = io::ErrorKind::NotADirectory.into();
            return Err(Error::io("use", &dir)(source));
        }
        if metadata.mode & 0o077 != 0 {
            let error = format!(
                "directory {:?} exist, but the permission is {:?}. The recommended permission is \"-rwx------\" to prevent possible unprivileged access to the data: `chmod 700 {}`",
                dir.display().to_string(),
                permission(metadata.mode),
                dir.display()
            );
            tracing::warn!(error, "check file permission");
        }
    }
    warn_of_foreign_files(disk, config)?;
    for dir in [config.member_dir(), config.snap_dir(), config.wal_dir()] {
        if disk.exists(&dir).map_err(Error::io("use", &dir))? {
            let file = dir.join(TOUCH);
            let touched = match disk.open(&file, OpenMode::CreateNew) {
                Ok(_) => disk.remove_file(&file),
                // This start did not create it.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
                Err(error) => Err(error),
            };
            touched.map_err(Error::io("write to", &dir))?;
        }
    }
    Ok(())
}

/// Logs other files in the data directory, which contains only `member` and possibly the log. They
/// are not changed.
fn warn_of_foreign_files(disk: &dyn Disk, config: &config::Storage) -> Result<(), Error> {
    /// The number of logged names. The directory may be a home directory with many files.
    const NAMED_MAX: usize = 20;
    let data_dir = &config.data_dir;
    let wal_dir = config.wal_dir();
    if !disk.exists(data_dir).map_err(Error::io("use", data_dir))? {
        return Ok(());
    }
    let mut names = disk.read_dir(data_dir).map_err(Error::io("use", data_dir))?;
    names.retain(|name| name != "member" && !wal_dir.starts_with(data_dir.join(name)));
    let data_dir = data_dir.display();
    for filename in names.iter().take(NAMED_MAX) {
        tracing::warn!(filename, %data_dir, "found invalid file under data directory");
    }
    if names.len() > NAMED_MAX {
        let more = names.len() - NAMED_MAX;
        tracing::warn!(%data_dir, "found invalid file under data directory: {more} more");
    }
    Ok(())
}

/// Formats the mode of a directory as `ls` and etcd do.
fn permission(mode: u32) -> String {
    let bits = "rwxrwxrwx".chars().zip((0..9).rev());
    let bits = bits.map(|(letter, bit)| if mode >> bit & 1 == 1 { letter } else { '-' });
    std::iter::once('d').chain(bits).collect()
}

/// The directories that a first start has created. They are removed if this value is dropped before
/// the start has succeeded, but only if they are empty: another member may use the same new parent
/// directory.
pub(super) struct CreatedDirs<'a> {
    disk: &'a dyn Disk,
    /// Each after its parent.
    dirs: Vec<PathBuf>,
    keep: bool,
}

impl<'a> CreatedDirs<'a> {
    /// Creates the directories for the database, the snapshots and the log.
    pub(super) fn create(
        disk: &'a dyn Disk,
        config: &config::Storage,
    ) -> Result<CreatedDirs<'a>, Error> {
        let mut created = CreatedDirs { disk, dirs: Vec::new(), keep: false };
        for dir in [config.snap_dir(), config.wal_dir()] {
            let missing = missing_dirs(disk, &dir)?;
            // Added first, because only some of them may exist if the disk fails.
            created.dirs.extend(missing);
            platform::create_durable_dir(disk, &dir).map_err(Error::io("create", &dir))?;
        }
        Ok(created)
    }

    /// Keeps the directories, because the start has succeeded.
    pub(super) fn keep(mut self) {
        self.keep = true;
    }
}

impl Drop for CreatedDirs<'_> {
    fn drop(&mut self) {
        if self.keep {
            return;
        }
        for dir in self.dirs.iter().rev() {
            match self.disk.remove_dir(dir) {
                Ok(()) => tracing::info!(
                    "removed the directory {}, which the failed start has created",
                    dir.display()
                ),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => {
                    tracing::warn!(%error, "cannot remove the directory {}, which the failed start has created", dir.display());
                }
            }
        }
    }
}

/// Returns `dir` and its parents that do not exist, the parents first.
fn missing_dirs(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let mut missing = Vec::new();
    for dir in dir.ancestors() {
        if dir.as_os_str().is_empty() || disk.exists(dir).map_err(Error::io("use", dir))? {
            break;
        }
        missing.push(dir.to_owned());
    }
    missing.reverse();
    Ok(missing)
}
