//! A read-only view of a disk.

use std::io;
use std::path::Path;
use std::sync::Arc;

use platform::{Disk, DiskFile, Mapping, OpenMode};

/// Opens every file of another disk for reading and rejects every change. Locks are tested but not
/// kept, so that a survey never prevents a member from starting.
#[derive(Debug)]
pub(crate) struct ReadOnly {
    pub(crate) disk: Arc<dyn Disk>,
    /// The caller holds the lock of the database, so the lock is not tested.
    pub(crate) caller_has_lock: bool,
}

#[derive(Debug)]
struct File {
    file: Arc<dyn DiskFile>,
    /// Opens a second handle to test the lock; `None` if the caller holds it.
    probe: Option<Probe>,
}

#[derive(Debug)]
struct Probe {
    disk: Arc<dyn Disk>,
    path: std::path::PathBuf,
}

/// Part of the name of the file that an interrupted defragmentation leaves next to the database. It
/// is hidden because opening the database would try to remove it.
const TEMPORARY_FILE: &str = ".tmp.";

fn read_only_error() -> io::Error {
    io::Error::new(io::ErrorKind::ReadOnlyFilesystem, "the disk is opened read-only")
}

impl Disk for ReadOnly {
    fn open(&self, path: &Path, _: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(File {
            file: self.disk.open(path, OpenMode::Read)?,
            probe: (!self.caller_has_lock)
                .then(|| Probe { disk: self.disk.clone(), path: path.to_owned() }),
        }))
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        Err(read_only_error())
    }

    fn remove_file(&self, _: &Path) -> io::Result<()> {
        Err(read_only_error())
    }

    fn remove_dir(&self, _: &Path) -> io::Result<()> {
        Err(read_only_error())
    }

    fn remove_dir_all(&self, _: &Path) -> io::Result<()> {
        Err(read_only_error())
    }

    fn create_dir_all(&self, _: &Path) -> io::Result<()> {
        Err(read_only_error())
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        let mut names = self.disk.read_dir(path)?;
        names.retain(|name| !name.contains(TEMPORARY_FILE));
        Ok(names)
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Err(read_only_error())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.disk.exists(path)
    }
}

impl DiskFile for File {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(read_only_error())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(read_only_error())
    }

    fn allocate(&self, _: u64, _: u64) -> io::Result<()> {
        Err(read_only_error())
    }

    fn sync_data(&self) -> io::Result<()> {
        Err(read_only_error())
    }

    fn sync_all(&self) -> io::Result<()> {
        Err(read_only_error())
    }

    fn try_lock_exclusive(&self) -> io::Result<bool> {
        let Some(Probe { disk, path }) = &self.probe else {
            return Ok(true);
        };
        // The handle is dropped immediately, which releases the lock.
        disk.open(path, OpenMode::Read)?.try_lock_exclusive()
    }

    fn map(&self, len: u64) -> io::Result<Arc<dyn Mapping>> {
        self.file.map(len)
    }
}
