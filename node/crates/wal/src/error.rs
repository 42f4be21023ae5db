//! Errors of the write-ahead log.

use std::io;
use std::path::{Path, PathBuf};

/// Why the log cannot be read or written. [`Error::Unavailable`] is transient; after any other
/// error the member must stop and must not answer requests.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {operation} {path}: {source}")]
    Io { operation: &'static str, path: PathBuf, source: io::Error },
    /// There is no log in the directory.
    #[error("no .wal file in {dir}")]
    NotFound { dir: PathBuf },
    /// [`crate::Wal::create`] found a log in the directory.
    #[error("{dir} already holds a log")]
    AlreadyExists { dir: PathBuf },
    /// [`crate::Wal::create`] found files in the directory that were not written by a log.
    #[error(
        "{dir} holds {}: the log needs a directory of its own, and does not remove files that it did not write. Set --wal-dir to an empty directory, or move these files away", names.join(", ")
    )]
    ForeignFiles {
        dir: PathBuf,
        /// The first few names.
        names: Vec<String>,
    },
    /// Another process has the log open.
    #[error("{file} is locked: another member runs on this directory")]
    Locked { file: PathBuf },
    /// A record is damaged.
    #[error("{file} is damaged at offset {offset}: expected {expected}, found {found}")]
    Corrupt {
        file: PathBuf,
        /// Where the frame begins.
        offset: u64,
        expected: String,
        found: String,
    },
    /// No segment begins at or before the snapshot.
    #[error("no segment in {dir} begins at or before the snapshot at index {index}")]
    SegmentNotFound { dir: PathBuf, index: u64 },
    /// The sequence numbers of the segments have a gap.
    #[error("segments in {dir} are not consecutive: {after:016x} is followed by {found:016x}")]
    SegmentMissing {
        dir: PathBuf,
        /// The last sequence number before the gap.
        after: u64,
        /// The first sequence number after the gap.
        found: u64,
    },
    /// The log has no record of the snapshot to start from.
    #[error("the log has no record of the snapshot at index {index}, term {term}")]
    SnapshotNotFound { index: u64, term: u64 },
    /// The log has a snapshot of another term at that index.
    #[error("the log has a snapshot at index {index} of term {found}, expected term {expected}")]
    SnapshotMismatch { index: u64, expected: u64, found: u64 },
    /// The directory holds segments of different members or clusters.
    #[error("{file} belongs to member {found}, the segments before it to {expected}")]
    MetadataConflict {
        /// The first segment that differs.
        file: PathBuf,
        expected: String,
        found: String,
    },
    /// The indexes of the entries have a gap.
    #[error(
        "{file} has entry {found} at offset {offset}, expected index {expected} or lower: entries are missing"
    )]
    EntryMissing {
        file: PathBuf,
        /// Where the frame begins.
        offset: u64,
        /// The highest index that would leave no gap.
        expected: u64,
        found: u64,
    },
    /// The log ends before an entry that the caller knows to be synced.
    #[error("the log ends at index {last}, expected at least {durable}: it has lost entries")]
    Behind { last: u64, durable: u64 },
    /// An earlier error stopped the log.
    #[error("the log stopped after an earlier error: {reason}")]
    Stopped { reason: String },
    /// The entries are no longer, or not yet, in the files.
    #[error("entry {from} is not in the log's files")]
    Unavailable {
        /// The first index of the request.
        from: u64,
    },
}

impl Error {
    pub(crate) fn io(operation: &'static str, path: &Path, source: io::Error) -> Error {
        Error::Io { operation, path: path.to_owned(), source }
    }
}
