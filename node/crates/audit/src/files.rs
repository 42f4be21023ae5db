//! The files of the log.
//!
//! ```text
//! audit.log ── full ──▶ audit.log.1.full, audit.log.2.full, … ── the oldest ──▶ removed
//! ```
//!
//! The numbers grow, so a file is renamed only once, and the order does not depend on a clock. A path
//! that is not a regular file, such as `/dev/stdout`, is neither rotated nor locked.

use std::fs::{self, DirBuilder, File, Metadata, Permissions, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{
    DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
};
use std::path::PathBuf;
use std::time::Duration;

use crate::output_lock::OutputLock;
use crate::rotated::{directory_of, rotate};

/// The size of the log is divided among this many files.
const FILES_MAX: usize = 8;

/// The pause before the next write to a full pipe that the parent has made non-blocking.
const FULL_PAUSE: Duration = Duration::from_millis(10);

/// The writing end of the log.
pub(crate) struct Files {
    path: PathBuf,
    file_bytes_max: u64,
    open: Option<Open>,
    /// That of the last file, which the next one gets.
    mode: Option<u32>,
    /// A failed write may have left a part of a line in a file that must not be truncated.
    is_torn: bool,
    /// An output that cannot be synced is an error.
    needs_sync: bool,
}

struct Open {
    file: File,
    /// The path is a regular file and no link.
    is_own: bool,
    can_sync: bool,
    inode: u64,
    lock: OutputLock,
}

impl Files {
    pub(crate) fn new(path: PathBuf, bytes_max: u64) -> Self {
        let file_bytes_max = bytes_max / FILES_MAX as u64;
        Self { path, file_bytes_max, open: None, mode: None, is_torn: false, needs_sync: false }
    }

    /// Accepts only a regular file from now on. The path is tested before it is opened, since a pipe
    /// without a reader would block that.
    pub(crate) fn require_sync(&mut self) -> io::Result<()> {
        self.needs_sync = true;
        fs::metadata(&self.path).map_or(Ok(()), |found| self.check_kind(&found))
    }

    fn check_kind(&self, output: &Metadata) -> io::Result<()> {
        if self.needs_sync && !output.is_file() {
            return Err(io::Error::other(
                "it is not a regular file, so it cannot be synced as --audit-on-failure=refuse requires; name a file, or use drop",
            ));
        }
        Ok(())
    }

    /// Appends whole lines. After an error the file has none of them, and is closed, so that its owner
    /// can free its space.
    pub(crate) fn append(&mut self, lines: &[u8], syncs: bool) -> io::Result<()> {
        let (open, bytes) = self.with_room(lines.len() as u64)?;
        if self.is_torn {
            open.write(b"\n")?;
        }
        let mut written = open.write(lines);
        self.is_torn = written.is_err() && !open.is_own;
        if syncs && open.can_sync {
            written = written.and_then(|()| open.file.sync_data());
        }
        if written.is_ok() {
            self.open = Some(open);
        } else if open.is_own {
            // If this fails too, the next `open` ends the torn line.
            let _ = open.file.set_len(bytes);
        }
        written
    }

    /// Takes the file to append to, with its size.
    fn with_room(&mut self, needed: u64) -> io::Result<(Open, u64)> {
        // Lines in a file that was moved or removed would be lost without an error.
        let is_at_path = |open: &Open| {
            !open.is_own || fs::metadata(&self.path).is_ok_and(|found| found.ino() == open.inode)
        };
        let open = match self.open.take().filter(is_at_path) {
            Some(open) => open,
            None => self.open_file()?,
        };
        let metadata = open.file.metadata()?;
        if !open.is_own || metadata.len() == 0 || metadata.len() + needed <= self.file_bytes_max {
            return Ok((open, metadata.len()));
        }
        self.mode = Some(metadata.mode());
        rotate(&self.path, FILES_MAX - 1)?;
        Ok((self.open_file()?, 0))
    }

    fn open_file(&mut self) -> io::Result<Open> {
        let directory = directory_of(&self.path);
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let is_own = fs::symlink_metadata(&self.path).map_or(true, |found| found.is_file());
        let mut options = File::options();
        // Under systemd these are sockets, which cannot be opened by a path.
        let mut file = match self.path.to_str() {
            Some("/dev/stdout") => io::stdout().as_fd().try_clone_to_owned()?.into(),
            Some("/dev/stderr") => io::stderr().as_fd().try_clone_to_owned()?.into(),
            _ => options.read(is_own).append(true).create(true).mode(0o600).open(&self.path)?,
        };
        if is_own {
            // Other errors mean that the file system has no locks.
            if let Err(TryLockError::WouldBlock) = file.try_lock() {
                return Err(io::Error::other(
                    "another process writes it; each member needs its own",
                ));
            }
            if let Some(mode) = self.mode.take() {
                file.set_permissions(Permissions::from_mode(mode))?;
            }
            end_torn_line(&mut file)?;
            File::open(directory)?.sync_all()?;
        }
        let metadata = file.metadata()?;
        self.check_kind(&metadata)?;
        let lock = OutputLock::of(&metadata);
        Ok(Open { file, is_own, can_sync: metadata.is_file(), inode: metadata.ino(), lock })
    }
}

impl Open {
    /// Unlike `write_all`, this waits for a non-blocking output, whose error would tear a line.
    fn write(&self, mut rest: &[u8]) -> io::Result<()> {
        if rest.is_empty() {
            return Ok(());
        }
        self.lock.hold(|| {
            while !rest.is_empty() {
                match (&self.file).write(rest) {
                    Ok(0) => return Err(ErrorKind::WriteZero.into()),
                    Ok(written) => rest = &rest[written..],
                    Err(error) if error.kind() == ErrorKind::Interrupted => {}
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {
                        std::thread::sleep(FULL_PAUSE);
                    }
                    Err(error) => return Err(error),
                }
            }
            Ok(())
        })
    }
}

/// After a crash, the next line must not continue a part of the last one.
fn end_torn_line(file: &mut File) -> io::Result<()> {
    let Some(offset) = file.metadata()?.len().checked_sub(1) else {
        return Ok(());
    };
    let mut last = [0];
    file.read_exact_at(&mut last, offset)?;
    if last == *b"\n" { Ok(()) } else { file.write_all(b"\n") }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::rotated::rotated_files;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o777
    }

    #[test]
    fn rotation_keeps_the_newest_lines_and_the_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/audit.log");
        let mut files = Files::new(path.clone(), 80);
        files.append(b"first\n", true).unwrap();
        assert_eq!((mode(&path), mode(directory_of(&path))), (0o600, 0o700));
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        fs::write(path.with_extension("log.old"), "").unwrap();
        for number in 100..130 {
            files.append(format!("{number}.\n").as_bytes(), false).unwrap();
        }
        let rotated = rotated_files(&path).unwrap().into_iter().map(|file| file.path);
        let all: String =
            rotated.chain([path.clone()]).map(|path| fs::read_to_string(path).unwrap()).collect();
        assert_eq!(all, (114..130).map(|number| format!("{number}.\n")).collect::<String>());
        assert_eq!(mode(&path), 0o640);
        assert!(path.with_extension("log.old").exists());
    }

    #[test]
    fn a_torn_line_is_ended_and_a_removed_file_is_created_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        fs::write(&path, "{\"ti").unwrap();
        let mut files = Files::new(path.clone(), 1 << 20);
        files.append(b"a\n", false).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "{\"ti\na\n");
        let second = Files::new(path.clone(), 1 << 20).append(b"x\n", false);
        assert!(second.unwrap_err().to_string().contains("another process"));
        fs::remove_file(&path).unwrap();
        files.append(b"b\n", false).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "b\n");
    }

    #[test]
    fn an_output_that_cannot_be_synced_is_an_error_if_calls_depend_on_it() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("audit.log");
        let mut files = Files::new(link.clone(), 1 << 20);
        files.require_sync().unwrap();
        std::os::unix::fs::symlink("/dev/null", &link).unwrap();
        assert!(files.append(b"line\n", true).is_err());
        assert!(files.require_sync().is_err());
    }

    #[test]
    fn a_link_is_not_renamed() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("stdout");
        std::os::unix::fs::symlink("target", &link).unwrap();
        let mut files = Files::new(link.clone(), 8);
        (0..3).for_each(|_| files.append(b"line\n", true).unwrap());
        assert_eq!(fs::read_to_string(link).unwrap().lines().count(), 3);
    }

    #[test]
    fn after_a_failure_behind_a_link_the_next_line_continues_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("audit.log");
        std::os::unix::fs::symlink("/dev/full", &link).unwrap();
        let mut files = Files::new(link.clone(), 1 << 20);
        files.append(b"line\n", false).unwrap_err();
        fs::remove_file(&link).unwrap();
        fs::write(dir.path().join("target"), "li").unwrap();
        std::os::unix::fs::symlink("target", &link).unwrap();
        files.append(b"line\n", false).unwrap();
        assert_eq!(fs::read_to_string(link).unwrap(), "li\nline\n");
    }
}
