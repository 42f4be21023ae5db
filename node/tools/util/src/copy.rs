//! Copies a member's data directory, completely or not at all.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use platform::{Disk, DiskFile, OpenMode};

use crate::survey::Paths;

/// Files are copied in chunks of this size. Chunks of zeros are not written: WAL files are
/// allocated in advance and partly empty.
const CHUNK_BYTES: usize = 1 << 16;

/// Limit for the depth of directories. A data directory needs two, as in `member/snap`.
const DEPTH_MAX: usize = 8;

/// Why the copy failed. A partial copy has been removed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(
        "not enough space for the copy: {from} needs {needed} bytes, {free} are free in {to}; free some space or choose another location with --copy-to"
    )]
    NoSpace { from: PathBuf, to: PathBuf, needed: u64, free: u64 },
    #[error("{0} already exists; choose another location with --copy-to")]
    Exists(PathBuf),
    #[error("cannot {action} {path}: {source}")]
    Io { action: &'static str, path: PathBuf, source: io::Error },
}

fn failed<'a>(action: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> Error + 'a {
    move |source| Error::Io { action, path: path.to_owned(), source }
}

/// The files to copy.
pub(crate) struct Copy {
    disk: Arc<dyn Disk>,
    /// The path of each file, and its path relative to the copy.
    files: Vec<(PathBuf, PathBuf)>,
    folders: Vec<PathBuf>,
    /// Disk space that the copy needs.
    pub(crate) bytes: u64,
    from: PathBuf,
}

impl Copy {
    /// Lists the files in the data directory. A WAL directory outside of it becomes `member/wal` of
    /// the copy.
    pub(crate) fn of(disk: &Arc<dyn Disk>, paths: &Paths) -> Result<Copy, Error> {
        let mut copy = Copy {
            disk: disk.clone(),
            files: Vec::new(),
            folders: Vec::new(),
            bytes: 0,
            from: paths.data_dir.clone(),
        };
        copy.add(&paths.data_dir, Path::new(""), DEPTH_MAX)?;
        if let Some(wal) = &paths.wal_dir
            && !wal.starts_with(&paths.data_dir)
        {
            copy.add(wal, Path::new("member/wal"), DEPTH_MAX)?;
        }
        Ok(copy)
    }

    fn add(&mut self, from: &Path, to: &Path, depth: usize) -> Result<(), Error> {
        let names = match self.disk.read_dir(from) {
            Ok(names) if depth > 0 => names,
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
                let file = self.disk.open(from, OpenMode::Read);
                let bytes = file.and_then(|file| nonzero_chunks(&*file, |_, _| Ok(())));
                self.bytes += bytes.map_err(failed("read", from))?;
                self.files.push((from.to_owned(), to.to_owned()));
                return Ok(());
            }
            Ok(_) => {
                let error = io::Error::other(
                    "expected a data directory, found too many nested directories",
                );
                return Err(failed("copy", from)(error));
            }
            Err(error) => return Err(failed("list", from)(error)),
        };
        self.folders.push(to.to_owned());
        for name in names {
            self.add(&from.join(&name), &to.join(&name), depth - 1)?;
        }
        Ok(())
    }

    /// Copies the files to `to`, which must not exist. The copy is complete and durable when this
    /// returns. `free` returns the free space of the file system that contains a path.
    pub(crate) fn to(
        &self,
        to: &Path,
        free: &dyn Fn(&Path) -> io::Result<u64>,
    ) -> Result<(), Error> {
        let above = match to.parent() {
            Some(above) if above != Path::new("") => above,
            _ => Path::new("."),
        };
        if self.disk.exists(to).map_err(failed("access", to))? {
            return Err(Error::Exists(to.to_owned()));
        }
        let free = free(above).map_err(failed("read the free space of", above))?;
        if free < self.bytes {
            return Err(Error::NoSpace {
                from: self.from.clone(),
                to: above.to_owned(),
                needed: self.bytes,
                free,
            });
        }
        let mut partial = to.as_os_str().to_owned();
        partial.push(".partial");
        let partial = PathBuf::from(partial);
        if self.disk.exists(&partial).map_err(failed("access", &partial))? {
            return Err(Error::Exists(partial));
        }
        let copied = self.copy(&partial).and_then(|()| {
            self.disk
                .rename(&partial, to)
                .and_then(|()| self.disk.sync_dir(above))
                .map_err(failed("finish the copy", to))
        });
        if copied.is_err() {
            // The first error is returned.
            let _ = self.disk.remove_dir_all(&partial);
        }
        copied
    }

    fn copy(&self, to: &Path) -> Result<(), Error> {
        let disk = &*self.disk;
        for folder in &self.folders {
            let folder = to.join(folder);
            platform::create_durable_dir(disk, &folder).map_err(failed("create", &folder))?;
        }
        for (from, below) in &self.files {
            copy_file(disk, from, &to.join(below))?;
        }
        for folder in self.folders.iter().rev() {
            let folder = to.join(folder);
            disk.sync_dir(&folder).map_err(failed("sync", &folder))?;
        }
        Ok(())
    }
}

fn copy_file(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), Error> {
    let source = disk.open(from, OpenMode::Read).map_err(failed("read", from))?;
    let target = disk.open(to, OpenMode::CreateNew).map_err(failed("create", to))?;
    let len = source.len().map_err(failed("read", from))?;
    target.set_len(len).map_err(failed("write", to))?;
    let mut wrong_write = None;
    let copied = nonzero_chunks(&*source, |offset, chunk| {
        target.write_all_at(chunk, offset).map_err(|error| {
            let kind = error.kind();
            wrong_write = Some(error);
            kind.into()
        })
    });
    match (wrong_write, copied) {
        (Some(error), _) => return Err(failed("write", to)(error)),
        (None, Err(error)) => return Err(failed("read", from)(error)),
        (None, Ok(_)) => {}
    }
    target.sync_all().map_err(failed("sync", to))
}

/// Calls `each` for all chunks of a file that contain more than zeros, and returns the sum of their
/// lengths.
fn nonzero_chunks(
    file: &dyn DiskFile,
    mut each: impl FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<u64> {
    let len = file.len()?;
    let mut buffer = vec![0; CHUNK_BYTES];
    let mut offset = 0;
    let mut bytes = 0;
    while offset < len {
        let wanted =
            usize::try_from(len - offset).map_or(CHUNK_BYTES, |left| left.min(CHUNK_BYTES));
        let chunk = &mut buffer[..wanted];
        file.read_exact_at(chunk, offset)?;
        if chunk.iter().any(|byte| *byte != 0) {
            each(offset, chunk)?;
            bytes += wanted as u64;
        }
        offset += wanted as u64;
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use platform::read_all;
    use testplatform::{Fault, FaultOperation, MemDisk};

    use super::*;

    const SPACE: u64 = 1 << 30;

    fn disk() -> Arc<dyn Disk> {
        let disk = MemDisk::new();
        write(&disk, "/d/member/snap/db", &[7; 100_000]);
        let mut log = vec![0; 200_000];
        log[..3].copy_from_slice(b"log");
        log[199_999] = 1;
        write(&disk, "/w/0.wal", &log);
        Arc::new(disk)
    }

    fn write(disk: &MemDisk, path: &str, bytes: &[u8]) {
        let path = Path::new(path);
        disk.create_dir_all(path.parent().expect("the path has a parent")).expect("created");
        let file = disk.open(path, OpenMode::CreateNew).expect("created");
        file.write_all_at(bytes, 0).expect("written");
    }

    fn paths() -> Paths {
        Paths { data_dir: "/d".into(), wal_dir: Some("/w".into()) }
    }

    #[test]
    fn a_copy_has_all_bytes_of_the_files() {
        let disk = disk();
        let copy = Copy::of(&disk, &paths()).expect("the files can be listed");
        // Of the log only the first and the last chunk, as the others are empty.
        assert_eq!(copy.bytes, 100_000 + 65_536 + 200_000 - 3 * 65_536);
        copy.to(Path::new("/c"), &|_| Ok(SPACE)).expect("enough space");
        for (from, to) in
            [("/d/member/snap/db", "/c/member/snap/db"), ("/w/0.wal", "/c/member/wal/0.wal")]
        {
            let read = |path| read_all(&*disk, Path::new(path), SPACE).expect("a file");
            assert!(read(from) == read(to), "{to} differs");
        }
        let again = copy.to(Path::new("/c"), &|_| Ok(SPACE));
        assert!(matches!(again, Err(Error::Exists(_))));
    }

    #[test]
    fn a_copy_without_enough_space_creates_no_file() {
        let disk = disk();
        let copy = Copy::of(&disk, &paths()).expect("the files can be listed");
        let refused =
            copy.to(Path::new("/c"), &|_| Ok(copy.bytes - 1)).expect_err("not enough space");
        let text = refused.to_string();
        assert!(text.contains("needs 168928 bytes, 168927 are free"), "{text}");
        assert_eq!(disk.read_dir(Path::new("/")).expect("the root"), ["d", "w"]);
    }

    #[test]
    fn a_failed_copy_is_removed() {
        let real = MemDisk::new();
        write(&real, "/d/member/snap/db", &[7; 100_000]);
        real.inject(Fault {
            operation: FaultOperation::Write,
            after: 1,
            forever: true,
            os_error: 28, // ENOSPC
        });
        let disk: Arc<dyn Disk> = Arc::new(real);
        let paths = Paths { data_dir: "/d".into(), wal_dir: None };
        let copy = Copy::of(&disk, &paths).expect("the files can be listed");
        let refused = copy.to(Path::new("/c"), &|_| Ok(SPACE)).expect_err("full");
        assert!(refused.to_string().contains("cannot write"), "{refused}");
        assert_eq!(disk.read_dir(Path::new("/")).expect("the root"), ["d"]);
    }
}
