//! The [`Disk`] trait, through which all other crates access files.

use std::borrow::Cow;
use std::fmt::Debug;
use std::io;
use std::ops::{Deref, Range};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::mmap::MappedRegion;

/// How [`Disk::open`] opens a file. New files have mode 0600, as in etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// The file must exist; writes fail.
    Read,
    /// The file must exist.
    ReadWrite,
    /// Creates the file if it does not exist; an existing file keeps its content.
    Create,
    /// Creates the file; fails with `AlreadyExists` if it exists.
    CreateNew,
}

/// Files and directories. Paths are absolute, or relative to the working directory.
///
/// A new, renamed or removed name is durable only after [`Disk::sync_dir`] of its directory (of
/// both directories, if a rename crosses them). Until then a power failure may undo any of these
/// changes, independently of each other; a single rename is atomic.
pub trait Disk: Send + Sync + Debug {
    /// Opens or creates a file.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;
    /// Renames a file or a directory; an existing file at `to` is replaced atomically.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file; open handles and mappings remain valid.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes an empty directory; fails with `DirectoryNotEmpty` otherwise.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory with its contents; fails with `NotFound` if it does not exist. Use it
    /// only for a directory in which this program created every file.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Creates a directory and its parents with mode 0700; succeeds if it exists.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Returns the names in a directory, sorted. Omits names that are not UTF-8, since this program
    /// creates none.
    fn read_dir(&self, path: &Path) -> io::Result<Vec<String>>;
    /// Makes the names in a directory durable, and also the directory's own name in its parent, as
    /// the journals of ext4, xfs and btrfs do.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Returns whether a file or directory exists at `path`.
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// Returns the metadata of a file or directory. `None` if it does not exist, or if this disk
    /// has no metadata.
    fn metadata(&self, _path: &Path) -> io::Result<Option<FileMetadata>> {
        Ok(None)
    }
}

/// Metadata of a file or directory. Used only in messages; no decision may depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileMetadata {
    pub is_dir: bool,
    /// Permissions, as in chmod.
    pub mode: u32,
    /// Time of the last modification, since 1970.
    pub modified: Duration,
}

/// An open file. Every call takes an offset from the start of the file; there is no cursor, so
/// threads can share a handle.
pub trait DiskFile: Send + Sync + Debug {
    /// Returns the length in bytes.
    fn len(&self) -> io::Result<u64>;
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Truncates the file, or extends it with zeros that take no space yet.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Reads up to `buffer.len()` bytes at `offset`; returns 0 at the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Fills `buffer` from `offset`; fails with `UnexpectedEof` if the file ends before.
    fn read_exact_at(&self, mut buffer: &mut [u8], mut offset: u64) -> io::Result<()> {
        while !buffer.is_empty() {
            match self.read_at(buffer, offset) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(n) => {
                    buffer = &mut buffer[n..];
                    offset += n as u64;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
    /// Writes all of `buffer` at `offset`. After an error any part of it may have been written.
    fn write_all_at(&self, buffer: &[u8], offset: u64) -> io::Result<()>;
    /// Reserves space for `offset..offset + len` and extends the file if it is shorter. Bytes that
    /// were never written read as zeros. After an error the file may be partly extended.
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()>;
    /// Makes written data and the length durable (fdatasync). After an error, none of the data
    /// written since the last success can be relied on, even if a later call succeeds.
    fn sync_data(&self) -> io::Result<()>;
    /// Waits for the writes to the disk that the last call began, and begins those of the data written
    /// since. It makes nothing durable, but keeps a later sync short. An error is one of a sync.
    fn write_back(&self) -> io::Result<()> {
        Ok(())
    }
    /// As [`DiskFile::sync_data`], and also makes times and permissions durable (fsync).
    fn sync_all(&self) -> io::Result<()>;
    /// Takes an exclusive lock on the file, or returns false at once if another handle has it. The
    /// lock is released when this handle is dropped. It also excludes etcd and bbolt (see
    /// `RealDisk`).
    fn try_lock_exclusive(&self) -> io::Result<bool>;
    /// Whether the file is known to have no name any more.
    fn is_unlinked(&self) -> bool {
        false
    }
    /// Whether another process or handle may have the file open. Call it only for a file without a
    /// name: it could delay an `open`.
    fn may_be_open_elsewhere(&self) -> bool {
        false
    }
    /// Returns a read-only, shared mapping of the first `len` bytes. It may be longer than the
    /// file, which may grow into it, but callers must not read beyond the end of the file.
    fn map(&self, len: u64) -> io::Result<Arc<dyn Mapping>>;
}

/// A mapped file. While a caller holds bytes of a mapping, nothing may write to them in the file.
/// The backend ensures this by copy-on-write: it never writes to a page that a reader can see.
pub trait Mapping: Send + Sync + Debug {
    /// Returns the mapped length in bytes; it may exceed the length of the file.
    fn len(&self) -> u64;
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// Borrows bytes `offset..offset + len`. On the real disk this copies nothing and changes no
    /// reference count. Fails with `InvalidInput` outside the mapping, and within
    /// [`without_disk`](crate::without_disk) with `WouldBlock` if they are not in memory.
    fn peek(&self, offset: u64, len: usize) -> io::Result<Cow<'_, [u8]>>;
    /// Returns bytes `offset..offset + len` that keep the mapping alive. Fails with `InvalidInput`
    /// outside the mapping.
    fn slice(self: Arc<Self>, offset: u64, len: usize) -> io::Result<MapSlice>;
    /// Begins to read these bytes of the file into memory, without waiting. Only a hint: bytes outside
    /// the mapping are ignored.
    fn read_ahead(&self, _offset: u64, _len: usize) {}
    /// The parts of these bytes that are not in memory, in whole pages of the system.
    fn missing(&self, _bytes: Range<u64>) -> Vec<Range<u64>> {
        Vec::new()
    }
    /// Frees the memory of the pages within these bytes; a later access reads them from the disk. Only a
    /// hint: pages stay if they are locked, or not written to the disk yet.
    fn evict(&self, _bytes: Range<u64>) {}
    /// Reads bytes `offset..offset + len` of the file into memory, and keeps them there as long as
    /// the mapping exists (mlock). A disk in memory has nothing to do.
    fn lock(&self, _offset: u64, _len: usize) -> io::Result<()> {
        Ok(())
    }
}

/// Bytes of a mapping, which stays mapped while they exist.
#[derive(Clone)]
pub struct MapSlice(Slice);

#[derive(Clone)]
enum Slice {
    Mapped { region: Arc<MappedRegion>, offset: usize, len: usize },
    Copied(Bytes),
}

impl MapSlice {
    /// Creates a slice of a real mapping. The caller has checked that it lies within the mapping.
    pub(crate) fn mapped(region: Arc<MappedRegion>, offset: usize, len: usize) -> MapSlice {
        MapSlice(Slice::Mapped { region, offset, len })
    }

    /// Creates a slice that owns its bytes, for disks without real mappings.
    pub fn copied(bytes: Bytes) -> MapSlice {
        MapSlice(Slice::Copied(bytes))
    }

    /// Converts the slice into [`Bytes`] without a copy.
    pub fn into_bytes(self) -> Bytes {
        match self.0 {
            Slice::Copied(bytes) => bytes,
            Slice::Mapped { .. } => Bytes::from_owner(self),
        }
    }
}

impl Deref for MapSlice {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            Slice::Mapped { region, offset, len } => region.bytes(*offset, *len),
            Slice::Copied(bytes) => bytes,
        }
    }
}

impl AsRef<[u8]> for MapSlice {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Debug for MapSlice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "MapSlice({} bytes)", self.len())
    }
}

/// Reads a whole file. Fails with `FileTooLarge` if it has more than `bytes_max` bytes, so that an
/// unexpected file in the data directory cannot exhaust the memory.
pub fn read_all(disk: &dyn Disk, path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let file = disk.open(path, OpenMode::Read)?;
    let len = file.len()?;
    if len > bytes_max {
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("{} has {len} bytes, expected at most {bytes_max}", path.display()),
        ));
    }
    let mut content = vec![0; len as usize];
    file.read_exact_at(&mut content, 0)?;
    Ok(content)
}

/// Creates a directory and its parents, and makes their names durable. By POSIX, a name is durable
/// only after a sync of the directory that contains it.
pub fn create_durable_dir(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    let mut parents = Vec::new();
    for (dir, parent) in path.ancestors().zip(path.ancestors().skip(1)) {
        if disk.exists(dir)? {
            break;
        }
        let is_working_directory = parent.as_os_str().is_empty();
        parents.push(if is_working_directory { Path::new(".") } else { parent });
    }
    disk.create_dir_all(path)?;
    for parent in parents {
        match disk.sync_dir(parent) {
            // A directory that is writable but not readable cannot be opened for a sync.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
            synced => synced?,
        }
    }
    Ok(())
}

/// Returns the error for a slice outside a mapping.
pub fn outside_mapping(offset: u64, len: usize, mapped: u64) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidInput,
        format!("bytes {offset}+{len} lie outside the mapping of {mapped} bytes"),
    )
}
