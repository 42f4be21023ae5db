//! The snapshot directory: `.snap` files and received databases, with etcd's formats and file
//! names.
//!
//! ```text
//!  member/snap/
//!    db                                          the database; belongs to `backend`
//!    0000000000000005-000000000000a3f1.snap      <term>-<index>: a raft snapshot without the data
//!    000000000000a3f1.snap.db                    <index>: a database received from a leader
//!    tmp<n>                                      being written; removed at the next start
//!    db.tmp.<n>                                  left by a defragmentation; removed likewise
//!    ….snap.broken                               a damaged file, renamed
//! ```
//!
//! A `.snap` file marks that the log up to its index is no longer needed. It also holds the
//! membership in the JSON of etcd's v2 store, for releases that still read it. The state itself is
//! in the database.
//!
//! Every file is written under a temporary name, synced and renamed, and then the directory is
//! synced, so a file with its final name is always complete. A file that [`Snapshotter::save`] or
//! [`DatabaseReceiver::finish`] has acknowledged survives a power failure; any other file is
//! complete or absent.
//!
//! This crate removes and renames only files with exactly these names; other files in the
//! directory, such as a backup copy, stay.
//!
//! This crate does not use the log: the caller must save the file first and the log's record after
//! it. It does not interpret the contents of a snapshot, and uses no network or logging.
//! `docs/internals/member-files.md` has the assumptions about the disk.
//!
//! # Format
//!
//! The numbers in the names are 16 lower-case hexadecimal digits. A `.snap` file is a proto2
//! message:
//!
//! ```text
//! file              { uint32 crc = 1; bytes data = 2 }    crc is the CRC-32C of data
//! its data          raftpb.Snapshot { bytes data = 1; SnapshotMetadata metadata = 2 }
//! SnapshotMetadata  { ConfState conf_state = 1; uint64 index = 2; uint64 term = 3 }
//! ```
//!
//! The inner `data` is the JSON of the v2 store. etcd 3.5 reads it, 3.6 can read it, and 3.7 only
//! writes it; a start of Quorate reads it to correct the members of the database. A file without
//! data or with a `crc` of 0 is damaged. The newest snapshot is the one with the last name for
//! which the log has a valid record.
//!
//! etcd writes `.snap` files under their final name and does not sync the directory; the result is
//! the same.
//!
//! A member takes a snapshot in this order: it commits the index in the database, writes the
//! `.snap` file, writes the snapshot record to the log, and only then removes segments and older
//! `.snap` and `.snap.db` files. When it receives a snapshot, it first saves the `.snap.db` file
//! and then passes the message to raft; to install the file, it renames it to `db`.
#![forbid(unsafe_code)]

mod database;
#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;

pub use database::DatabaseReceiver;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use platform::{Disk, DiskFile, OpenMode};
use prost::Message;
use raftpb::{Snapshot, SnapshotMetadata};

/// Largest `.snap` file that is read: etcd's limit for a snapshot message between peers
/// (`snapshotLimitByte`). Most files have a few kilobytes; one from a cluster with old v2 keys may
/// be large.
pub const SNAP_BYTES_MAX: u64 = 512 << 20;

/// Why a snapshot file cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {operation} {path}: {source}")]
    Io { operation: &'static str, path: PathBuf, source: io::Error },
    #[error("{file} is damaged: expected {expected}, found {found}")]
    Corrupt { file: PathBuf, expected: String, found: String },
}

impl Error {
    pub(crate) fn io(operation: &'static str, path: &Path, source: io::Error) -> Error {
        Error::Io { operation, path: path.to_owned(), source }
    }
}

/// The result of [`Snapshotter::load_newest_available`].
#[derive(Debug, Default)]
pub struct Newest {
    /// The newest snapshot that the log has a valid record of.
    pub snapshot: Option<Snapshot>,
    /// The errors of damaged files, which were renamed to `.broken`.
    pub broken: Vec<Error>,
}

/// The snapshot directory. Clones refer to the same directory and may be used from any thread.
#[derive(Debug, Clone)]
pub struct Snapshotter {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    temporaries: Arc<AtomicU64>,
}

/// snappb.snapshot.
#[derive(Clone, PartialEq, Message)]
struct SnapFile {
    #[prost(uint32, optional, tag = "1")]
    crc: Option<u32>,
    #[prost(bytes = "bytes", optional, tag = "2")]
    data: Option<Bytes>,
}

impl Snapshotter {
    /// Creates a snapshotter for `dir`, which must exist.
    pub fn new(disk: Arc<dyn Disk>, dir: &Path) -> Snapshotter {
        Snapshotter { disk, dir: dir.to_owned(), temporaries: Arc::default() }
    }

    /// Removes the temporary files of an earlier process and makes the renames that it did not sync
    /// durable. To be called at start. Returns the names of the removed files.
    pub fn clean_up(&self) -> Result<Vec<String>, Error> {
        let removed = self.names(is_temporary)?;
        for name in &removed {
            self.remove(name)?;
        }
        self.sync_dir()?;
        Ok(removed)
    }

    /// Writes `<term>-<index>.snap` and syncs it. Does nothing for an empty snapshot.
    pub fn save(&self, snapshot: &Snapshot) -> Result<(), Error> {
        let (index, term) = position(snapshot);
        if index == 0 {
            return Ok(());
        }
        let data = snapshot.encode_to_vec();
        let crc = crc32c::crc32c(&data);
        let content = SnapFile { crc: Some(crc), data: Some(data.into()) }.encode_to_vec();
        let (temporary, file) = self.temporary()?;
        let written = file
            .write_all_at(&content, 0)
            .and_then(|()| file.sync_all())
            .map_err(|source| Error::io("write", &temporary, source));
        let target = self.path(index, term);
        self.keep_or_remove(written.and_then(|()| self.publish(&temporary, &target)), &temporary)
    }

    /// Returns the snapshot of a record in the log, and changes no file. If its file is missing or
    /// damaged, the snapshot has no data.
    pub fn of_record(&self, record: SnapshotMetadata) -> Snapshot {
        let file = read(&*self.disk, &self.path(record.index, record.term)).unwrap_or_default();
        // Records before etcd 3.5 have no conf state.
        let in_file = file.metadata.and_then(|metadata| metadata.conf_state);
        Snapshot {
            data: file.data,
            metadata: Some(SnapshotMetadata {
                conf_state: record.conf_state.or(in_file),
                index: record.index,
                term: record.term,
            }),
        }
    }

    fn path(&self, index: u64, term: u64) -> PathBuf {
        self.dir.join(format!("{term:016x}-{index:016x}.snap"))
    }

    /// Returns the newest snapshot that is in `valid`, the indexes and terms of the valid snapshots
    /// in the log. Renames damaged files to `.broken` and continues with the next older one.
    pub fn load_newest_available(
        &self,
        valid: impl IntoIterator<Item = (u64, u64)>,
    ) -> Result<Newest, Error> {
        let valid: Vec<(u64, u64)> = valid.into_iter().collect();
        let mut newest = Newest::default();
        for name in self.names(is_snapshot)?.into_iter().rev() {
            let path = self.dir.join(&name);
            match read(&*self.disk, &path) {
                Ok(snapshot) if valid.contains(&position(&snapshot)) => {
                    newest.snapshot = Some(snapshot);
                    break;
                }
                Ok(_) => {}
                Err(error @ Error::Corrupt { .. }) => {
                    let broken = self.dir.join(format!("{name}.broken"));
                    self.disk
                        .rename(&path, &broken)
                        .map_err(|source| Error::io("rename", &path, source))?;
                    newest.broken.push(error);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(newest)
    }

    /// Removes the oldest `.snap` files and the oldest `.snap.db` files while there are more than
    /// `files_max` of each; 0 means no limit. Returns the names of the removed files.
    pub fn purge(&self, files_max: usize) -> Result<Vec<String>, Error> {
        let mut removed = Vec::new();
        if files_max == 0 {
            return Ok(removed);
        }
        let kinds: [fn(&str) -> bool; 2] = [is_snapshot, |name| database_index(name).is_some()];
        for kind in kinds {
            let names = self.names(kind)?;
            let excess = names.len().saturating_sub(files_max);
            for name in names.into_iter().take(excess) {
                self.remove(&name)?;
                removed.push(name);
            }
        }
        Ok(removed)
    }

    /// Returns the matching names in the directory, sorted by term and index, so oldest first.
    fn names(&self, filter: impl Fn(&str) -> bool) -> Result<Vec<String>, Error> {
        let mut names =
            self.disk.read_dir(&self.dir).map_err(|source| Error::io("list", &self.dir, source))?;
        names.retain(|name| filter(name));
        Ok(names)
    }

    /// Removes a file. Succeeds if another thread has already removed it.
    fn remove(&self, name: &str) -> Result<(), Error> {
        let path = self.dir.join(name);
        match self.disk.remove_file(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(Error::io("remove", &path, source))
            }
            _ => Ok(()),
        }
    }

    fn temporary(&self) -> Result<(PathBuf, Arc<dyn DiskFile>), Error> {
        loop {
            let number = self.temporaries.fetch_add(1, Ordering::Relaxed);
            let path = self.dir.join(format!("tmp{number}"));
            match self.disk.open(&path, OpenMode::CreateNew) {
                Ok(file) => return Ok((path, file)),
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(source) => return Err(Error::io("create", &path, source)),
            }
        }
    }

    /// Renames a synced temporary file to its final name and syncs the directory.
    fn publish(&self, temporary: &Path, target: &Path) -> Result<(), Error> {
        self.disk
            .rename(temporary, target)
            .map_err(|source| Error::io("rename", temporary, source))?;
        failpoint::failpoint!("snapDBRenameBeforeDirSync",
            if target.extension().is_some_and(|extension| extension == "db"));
        self.sync_dir()
    }

    fn keep_or_remove<T>(&self, result: Result<T, Error>, temporary: &Path) -> Result<T, Error> {
        if result.is_err() {
            // Best effort: otherwise the next start removes it.
            let _ = self.disk.remove_file(temporary);
        }
        result
    }

    fn sync_dir(&self) -> Result<(), Error> {
        self.disk.sync_dir(&self.dir).map_err(|source| Error::io("sync", &self.dir, source))
    }
}

/// Parses a number in a file name: 16 hexadecimal digits.
fn number(digits: &str) -> Option<u64> {
    let is_one = digits.len() == 16 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_one.then(|| u64::from_str_radix(digits, 16).ok())?
}

/// Returns whether the name has the form `<term>-<index>.snap`.
fn is_snapshot(name: &str) -> bool {
    let numbers = name.strip_suffix(".snap");
    let numbers = numbers.and_then(|numbers| numbers.split_once('-'));
    numbers.is_some_and(|(term, index)| number(term).is_some() && number(index).is_some())
}

/// Returns the index in `<index>.snap.db`.
fn database_index(name: &str) -> Option<u64> {
    number(name.strip_suffix(".snap.db")?)
}

/// Returns whether the name has the form `tmp<n>` or `db.tmp.<n>`. etcd uses the same forms, with
/// random numbers.
fn is_temporary(name: &str) -> bool {
    let number = name.strip_prefix("db.tmp.").or_else(|| name.strip_prefix("tmp"));
    number.is_some_and(|digits| {
        !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit())
    })
}

/// Reads one `.snap` file.
pub fn read(disk: &dyn Disk, path: &Path) -> Result<Snapshot, Error> {
    let corrupt = |expected: &str, found: String| Error::Corrupt {
        file: path.to_owned(),
        expected: expected.to_owned(),
        found,
    };
    let content = match platform::read_all(disk, path, SNAP_BYTES_MAX) {
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
            return Err(corrupt("a file of at most 512 MiB", error.to_string()));
        }
        content => Bytes::from(content.map_err(|source| Error::io("read", path, source))?),
    };
    let file =
        SnapFile::decode(content).map_err(|error| corrupt("a snapshot file", error.to_string()))?;
    let crc = file.crc.unwrap_or_default();
    let data = file.data.unwrap_or_default();
    // As in etcd: a checksum of zero means that the content was never written.
    if crc == 0 || data.is_empty() {
        return Err(corrupt("a checksum and data", format!("{crc:08x} and {} bytes", data.len())));
    }
    let found = crc32c::crc32c(&data);
    if found != crc {
        return Err(corrupt(&format!("data with checksum {crc:08x}"), format!("{found:08x}")));
    }
    Snapshot::decode(data).map_err(|error| corrupt("a raft snapshot", error.to_string()))
}

/// Returns index and term of a snapshot.
fn position(snapshot: &Snapshot) -> (u64, u64) {
    snapshot.metadata.as_ref().map_or((0, 0), |metadata| (metadata.index, metadata.term))
}
