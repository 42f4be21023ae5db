//! The write-ahead log, in etcd's format.
//!
//! Raft sends no promise to another member before the log holds it durably. The log is a sequence
//! of files, *segments*; a segment is a sequence of *frames*; a frame holds one record. One running
//! checksum covers all records:
//!
//! ```text
//!  0000000000000000-0000000000000000.wal   0000000000000001-000000000000a3f1.wal   0.tmp
//!  ┌─────┬──────┬───────┬──────┬───────┐   ┌─────┬──────┬──────┬──────┬───┬─ ─ ┐   ┌─ ─ ─ ─ ┐
//!  │ crc │ meta │ snap  │entry │ state…│   │ crc │ meta │state │entry │ … │ 0      │ 0       
//!  │  0  │      │ {0,0} │      │       │   │ run │      │      │      │   │    │   │        │
//!  └─────┴──────┴───────┴──────┴───────┘   └─────┴──────┴──────┴──────┴───┴─ ─ ┘   └─ ─ ─ ─ ┘
//!   full: truncated at its last byte        the tail: preallocated zeros after      next segment,
//!                                           the last record                         preallocated
//! ```
//!
//! **Writing.** [`Wal::save`] encodes into one buffer; [`Wal::sync`] writes that buffer with one
//! pwrite and makes it durable with one fdatasync, however many saves went before. The return value
//! of `save` says whether raft needs a sync before it continues.
//!
//! **Torn writes.** Frames begin at multiples of eight bytes, so a length never crosses a sector
//! boundary: it was written or it is zero, and zero means the end of the log. If a record has a
//! wrong checksum and one of its 512-byte sectors is all zeros, the power failed while it was being
//! written: the record and everything after it are cut off, and a copy of the segment is kept as
//! `.broken`. This applies only to the part of the last segment that is not known to be synced.
//! Anywhere else, and for any other wrong checksum, the file is damaged and [`Wal::open`] returns the
//! file and the offset.
//!
//! **Overwriting.** The log is append-only. An entry replaces an earlier one with the same index
//! and all entries after it; a reader applies the records in order.
//!
//! **After an I/O error** the log rejects all further calls ([`Error::Stopped`]): after a failed
//! fdatasync the state of the disk is unknown, and after a failed write the tail is torn. Records
//! that were synced before stay readable.
//!
//! This crate contains no raft rules, does not decide when to take a snapshot, and uses no threads,
//! clock or logging.
//!
//! The same calls write the same bytes as etcd's package `wal`. The modules specify the format:
//! `names` the files, `record` their bytes, `write` the order of writes and syncs, `open` the
//! recovery, and `synced` the one file that etcd does not have.
//! `docs/internals/member-files.md` has the assumptions about the disk.
#![forbid(unsafe_code)]

mod decode;
mod error;
#[cfg(test)]
mod fuzz;
mod index;
mod names;
mod open;
mod record;
mod spare;
mod synced;
#[cfg(test)]
mod tests;
mod write;
mod zeros;

pub use error::Error;
pub use index::Reader;
pub use open::{Recovered, Repair, is_complete, read, start_snapshot, valid_snapshots};
pub use record::{Metadata, SnapshotRecord};
pub use spare::Preallocation;
pub use write::Wal;

use std::path::Path;

use marks::Limit;
use platform::Disk;

/// Size at which a segment is full: the first save that begins beyond it is the last one in this
/// segment. Also the space that is preallocated. The value is etcd's `SegmentSizeBytes`.
pub(crate) static SEGMENT_BYTES: Limit = Limit::new("wal::SEGMENT_BYTES", 64 * 1000 * 1000);

/// Returns whether `dir` holds a log: any file with the extension `.wal`, as in etcd's `wal.Exist`.
pub fn exists(disk: &dyn Disk, dir: &Path) -> Result<bool, Error> {
    if !disk.exists(dir).map_err(|source| Error::io("look for", dir, source))? {
        return Ok(false);
    }
    let names = disk.read_dir(dir).map_err(|source| Error::io("list", dir, source))?;
    Ok(names.iter().any(|name| name.ends_with(".wal")))
}
