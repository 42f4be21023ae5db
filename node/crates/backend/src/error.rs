//! Errors of the database file.

use std::borrow::Cow;
use std::io;
use std::path::{Path, PathBuf};

/// An error of the database file. After any other than [`Error::Locked`], [`Error::Full`] and
/// [`Error::CopyTooLarge`], the member must stop.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file is locked by another process, or through another handle of this one.
    #[error(
        "database {path} is locked by another process: stop the etcd, quorate or bbolt that uses it, then start again"
    )]
    Locked { path: PathBuf },
    /// Neither meta page has bolt's magic number.
    #[error(
        "{path} is not a bolt database: magic {seen:#010x} where {expected:#010x} was expected, {len} bytes long; restore it from a snapshot, or remove it if this member is new"
    )]
    NotBolt { path: PathBuf, seen: u32, expected: u32, len: u64 },
    /// A bolt file with an unsupported format version or page size.
    #[error("database {path} cannot be read: {what}")]
    Unsupported {
        path: PathBuf,
        /// The value found, and the one expected.
        what: String,
    },
    /// Both meta pages are invalid.
    #[error("database {path} has no valid meta page: page 0: {first}; page 1: {second}")]
    BadMeta {
        path: PathBuf,
        /// The problem with meta page 0.
        first: String,
        /// The problem with meta page 1.
        second: String,
    },
    /// The file is shorter than its meta page requires.
    #[error("database {path} is truncated: it has {len} bytes, its meta page requires {needed}")]
    Truncated { path: PathBuf, len: u64, needed: u64 },
    /// A page with invalid content. Its byte offset is `page` times `page_size`.
    #[error(
        "database {file} is damaged: page {page} (offset {}): {what}",
        page.saturating_mul(*.page_size)
    )]
    DamagedPage {
        file: PathBuf,
        page: u64,
        page_size: u64,
        /// The value that was found, and the expected one.
        what: String,
    },
    /// The disk is full. All committed data is intact, the batch stays pending and visible, and the
    /// commit can be retried when there is space.
    #[error(
        "no space left on the disk: cannot {action} database {path}: {source}; free some space, the commit is retried"
    )]
    Full {
        path: PathBuf,
        /// The attempted operation.
        action: &'static str,
        source: io::Error,
    },
    /// A defragmentation that nobody has requested was given up. The database is unchanged.
    #[error(
        "the copy has reached {copy_size_bytes} bytes with {copy_in_use_bytes} in use, expected less than the {size_bytes} bytes of the file with {in_use_bytes} in use; to get more room, delete keys and compact, or raise --quota-backend-bytes"
    )]
    CopyTooLarge {
        size_bytes: u64,
        in_use_bytes: u64,
        copy_size_bytes: u64,
        copy_in_use_bytes: u64,
    },
    /// Any other I/O error.
    #[error("cannot {action} database {path}: {source}")]
    Io {
        path: PathBuf,
        /// The attempted operation.
        action: &'static str,
        source: io::Error,
    },
}

impl Error {
    /// Whether a later attempt can succeed without repairing the file.
    pub fn can_be_retried(&self) -> bool {
        matches!(self, Error::Full { .. } | Error::Locked { .. })
    }

    /// Whether it proves that the content of the file is wrong. An error of the disk does not: the
    /// file may be intact, and another one would be on the same disk.
    pub fn is_damage(&self) -> bool {
        use Error::{BadMeta, DamagedPage, NotBolt, Truncated};
        matches!(self, NotBolt { .. } | BadMeta { .. } | Truncated { .. } | DamagedPage { .. })
    }

    pub(crate) fn io(path: &Path, action: &'static str, source: io::Error) -> Error {
        let path = path.to_path_buf();
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Error::Full { path, action, source }
            }
            _ => Error::Io { path, action, source },
        }
    }
}

/// Damage found by code that does not know the file; [`crate::pages::Pages`] adds path and page
/// size.
#[derive(Debug)]
pub(crate) enum Damage {
    Page { page: u64, what: Cow<'static, str> },
    Io(io::Error),
}

impl Damage {
    pub(crate) fn new(page: u64, what: impl Into<Cow<'static, str>>) -> Damage {
        Damage::Page { page, what: what.into() }
    }
}
