//! [`RealDisk`], the file system of the operating system.

use std::borrow::Cow;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{
    DirBuilderExt, FileExt, MetadataExt as _, OpenOptionsExt, PermissionsExt as _,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use crate::cold::{self, WarmPages};
use crate::disk::{Disk, DiskFile, FileMetadata, MapSlice, Mapping, OpenMode, outside_mapping};
use crate::file_calls;
use crate::mmap::{self, MappedRegion};

/// As in etcd, only the owner has access.
const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;

/// Files and directories of the operating system.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).mode(FILE_MODE);
        match mode {
            OpenMode::Read => &mut options,
            OpenMode::ReadWrite => options.write(true),
            OpenMode::Create => options.write(true).create(true),
            OpenMode::CreateNew => options.write(true).create_new(true),
        };
        let file = options.open(path)?;
        Ok(Arc::new(RealFile {
            file: Arc::new(file),
            path: path.to_owned(),
            writable: mode != OpenMode::Read,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(path)? {
            if let Ok(name) = entry?.file_name().into_string() {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all()
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists()
    }

    fn metadata(&self, path: &Path) -> io::Result<Option<FileMetadata>> {
        let metadata = match fs::metadata(path) {
            Ok(metadata) => metadata,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let modified = metadata.modified()?.duration_since(UNIX_EPOCH);
        Ok(Some(FileMetadata {
            is_dir: metadata.is_dir(),
            mode: metadata.permissions().mode(),
            modified: modified.unwrap_or_default(),
        }))
    }
}

#[derive(Debug)]
struct RealFile {
    file: Arc<File>,
    /// The path when the file was opened; used only in messages.
    path: PathBuf,
    writable: bool,
}

impl DiskFile for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn write_all_at(&self, buffer: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(buffer, offset)
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        if len == 0 {
            return Ok(());
        }
        match file_calls::fallocate(&self.file, offset, len) {
            // As in etcd: if the file system cannot reserve space, only extend the file.
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                let end = offset + len;
                if self.len()? < end { self.file.set_len(end) } else { Ok(()) }
            }
            result => result,
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn write_back(&self) -> io::Result<()> {
        match file_calls::write_back(&self.file) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(()),
            result => result,
        }
    }

    fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    /// Takes two kinds of lock, because they do not conflict with each other on Linux: etcd locks
    /// its WAL files with an open file description lock (fcntl), and bbolt locks its database with
    /// flock. A read-only descriptor cannot hold an exclusive fcntl lock, and takes only the flock.
    fn try_lock_exclusive(&self) -> io::Result<bool> {
        match self.file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(false),
            Err(TryLockError::Error(error)) => return Err(error),
        }
        if !self.writable {
            return Ok(true);
        }
        let locked = file_calls::try_lock_description(&self.file);
        if !matches!(locked, Ok(true)) {
            self.file.unlock()?;
        }
        locked
    }

    fn is_unlinked(&self) -> bool {
        self.file.metadata().is_ok_and(|metadata| metadata.nlink() == 0)
    }

    fn may_be_open_elsewhere(&self) -> bool {
        !file_calls::is_only_open_file(&self.file)
    }

    fn map(&self, len: u64) -> io::Result<Arc<dyn Mapping>> {
        let region = Arc::new(MappedRegion::new(&self.file, &self.path, len)?);
        let file = Arc::clone(&self.file);
        Ok(Arc::new(RealMapping { region, file, warm: WarmPages::default() }))
    }
}

#[derive(Debug)]
struct RealMapping {
    region: Arc<MappedRegion>,
    file: Arc<File>,
    warm: WarmPages,
}

impl RealMapping {
    fn check(&self, offset: u64, len: usize) -> io::Result<usize> {
        let mapped = self.region.len() as u64;
        match offset.checked_add(len as u64) {
            Some(end) if end <= mapped => Ok(offset as usize),
            _ => Err(outside_mapping(offset, len, mapped)),
        }
    }
}

impl Mapping for RealMapping {
    fn len(&self) -> u64 {
        self.region.len() as u64
    }

    fn peek(&self, offset: u64, len: usize) -> io::Result<Cow<'_, [u8]>> {
        let offset = self.check(offset, len)?;
        self.warm.admit(&self.region, offset..offset + len)?;
        Ok(Cow::Borrowed(self.region.bytes(offset, len)))
    }

    fn slice(self: Arc<Self>, offset: u64, len: usize) -> io::Result<MapSlice> {
        let offset = self.check(offset, len)?;
        Ok(MapSlice::mapped(self.region.clone(), offset, len))
    }

    fn read_ahead(&self, offset: u64, len: usize) {
        self.region.read_ahead(offset..offset.saturating_add(len as u64));
    }

    fn missing(&self, bytes: Range<u64>) -> Vec<Range<u64>> {
        self.region.missing(bytes)
    }

    fn evict(&self, bytes: Range<u64>) {
        self.region.evict(&self.file, bytes);
        cold::forget_warm_pages();
    }

    fn lock(&self, offset: u64, len: usize) -> io::Result<()> {
        let offset = self.check(offset, len)?;
        mmap::lock(self.region.bytes(offset, len))
    }
}
