//! The database: etcd's buckets in bbolt's file format.
//!
//! The file is always a valid etcd database: `etcdutl` and `bbolt` can read it, etcd can open it,
//! and a snapshot is a copy of its bytes. It contains a copy-on-write B+tree, in which the values
//! of the root bucket are the roots of the other buckets. A commit never overwrites a page of the
//! previous tree. It writes the changed paths to free pages, syncs, writes the meta page of the new
//! root over the older one of the two meta pages, and syncs again. Wherever this is interrupted,
//! one of the two meta pages is valid and refers to a complete tree.
//!
//! ```text
//!   applier thread                              serving threads
//!   Writer ── put, delete ──► pending batch ◄──┐
//!     │ end_entry                  │           │
//!     │ (when it is due)           ▼           ├── View: searches the pending batch,
//!     └────────────────────► frozen batch ◄────┤   then the frozen one, then the tree
//!   committer thread               │ commit    │
//!   Committer ─────────────────────┴► tree  ◄──┘
//! ```
//!
//! - Readers see every change at once, committed or not. While one batch is being written, the next
//!   one is filled.
//! - A [`View`] or [`Snapshot`] prevents only the pages of its own tree from being reused: a freed
//!   page is reused as soon as no tree in use contains it.
//! - A batch always ends with an entry of the log ([`Writer::end_entry`]); the entry's index and
//!   term are committed in the same transaction as its changes.
//! - Every page and every record has a checksum, in bytes that bbolt does not use. Reads, commits and
//!   snapshots use only bytes that match theirs. Pages that bbolt wrote have none until
//!   [`Committer::cover_step`] has rewritten them, so the structure of every page is checked too
//!   (number, type, counts, offsets, order of keys).
//! - Like etcd, Quorate does not store the freelist in the file (`NoFreelistSync`): open scans the
//!   trees to find the free pages.
//!
//! Not in this crate: the meaning of keys and values (except consistent index and term), revisions,
//! the log, time, threads. There is no unsafe code; `platform` maps the file into memory.
//!
//! # Format
//!
//! The format is version 2 of bbolt, and Quorate and bbolt can each continue a file of the other.
//! The file is an array of pages of one size, numbered from 0. The size is a power of two from 1
//! KiB to 64 KiB; new files have pages of 4 KiB. Pages 0 and 1 are meta pages. Every other page
//! below the high water mark is a branch, a leaf, an overflow of one of them, the freelist, or
//! free. All numbers are little-endian, except for those in etcd's keys and values.
//!
//! The modules specify the rest: `page`, `meta`, `bucket` and `checksum` the bytes, `store` and
//! `open` the order of writes and syncs, and `snapshot` a copy. `docs/internals/member-files.md` has the
//! assumptions about the disk.
#![forbid(unsafe_code)]

mod arrival;
mod bucket;
mod check;
mod checksum;
mod commit_record;
mod committer;
mod coverage;
mod cow;
mod cursor;
mod defragment;
mod error;
mod freelist;
mod key;
mod layer;
mod lineage;
mod meta;
mod node;
mod open;
mod page;
mod page_writer;
mod pages;
mod passing;
mod replaced;
mod shared;
mod snapshot;
mod store;
mod tree;
mod view;
mod walk;
mod writer;

use std::path::Path;
use std::sync::Arc;

use marks::Limit;
use platform::Disk;

pub use arrival::{Arrival, Leaves, TakeElement};
pub use bucket::Bucket;
pub use check::{DamagedPage, Place, Report, check_file};
pub use committer::Committer;
pub use coverage::CoverStep;
pub use defragment::Defragmented;
pub use error::Error;
pub use lineage::{Lineage, RecordedLineage};
pub use replaced::ReplacedFile;
pub use shared::Backend;
pub use snapshot::Snapshot;
pub use tree::Near;
pub use view::{View, Visit};
pub use walk::{FreePages, PageCheck};
pub use writer::Writer;

/// Key of the consistent index in bucket `meta`: 8 bytes, big-endian.
pub const CONSISTENT_INDEX_KEY: &[u8] = b"consistent_index";
/// Key of the term of the consistent index in bucket `meta`: 8 bytes, big-endian.
pub const TERM_KEY: &[u8] = b"term";

/// The position in the log up to which the database has applied entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Applied {
    /// 0 if no entry was applied yet.
    pub index: u64,
    pub term: u64,
}

/// The default of [`Options::pending_bytes_max`].
static PENDING_BYTES_MAX: Limit = Limit::new("backend::PENDING_BYTES_MAX", 64 << 20);

/// Options of the database.
#[derive(Debug, Clone)]
pub struct Options {
    /// A batch is due after this many changes (etcd's `--backend-batch-limit`).
    pub batch_changes: usize,
    /// A batch is due after this many bytes: a batch is in memory, and values may be large.
    pub batch_bytes: usize,
    /// Maximum size of the pending batch in bytes. Beyond it, [`Backend::has_room`] is false until
    /// the committer has written the previous batch, so that memory stays bounded if the disk is
    /// slower than the log.
    pub pending_bytes_max: usize,
    /// Page size of a new file: a power of two from 4 to 64 KiB. An existing file keeps its page
    /// size.
    pub page_bytes: usize,
    /// The file grows in steps of this size (bbolt's `AllocSize`).
    pub growth_bytes: u64,
    /// Address space to map at first. More is mapped when the file outgrows it.
    pub map_bytes: u64,
    /// Whether commits are synced to disk. False is etcd's `--unsafe-no-fsync`.
    pub sync: bool,
    /// The pages of a file of at least this size are not read at open, see [`PageCheck`].
    pub defer_check_bytes: u64,
    /// The memory of the process, including the page cache. If the file does not fit, scans, snapshots
    /// and defragmentations do not keep the pages that they have read.
    pub memory_bytes: u64,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            batch_changes: 10_000,
            batch_bytes: 16 << 20,
            pending_bytes_max: PENDING_BYTES_MAX.size(),
            page_bytes: 4096,
            growth_bytes: 16 << 20,
            map_bytes: 256 << 20,
            sync: true,
            defer_check_bytes: u64::MAX,
            memory_bytes: u64::MAX,
        }
    }
}

impl Backend {
    /// Opens the database at `path`, or creates it.
    ///
    /// Locks the file until the last [`Backend`], [`Committer`], [`View`] and [`Snapshot`] is
    /// dropped. Reads all pages, unless the options defer that. If it fails, the file is unchanged.
    pub fn open(
        disk: Arc<dyn Disk>,
        path: &Path,
        options: Options,
    ) -> Result<(Backend, Writer, Committer), Error> {
        let (store, tree) = store::Store::open(disk, path, &options)?;
        let shared = shared::Shared::new(options, tree, &store);
        Ok((
            Backend::new(Arc::clone(&shared)),
            Writer::new(Arc::clone(&shared)),
            Committer::new(shared, store),
        ))
    }
}
