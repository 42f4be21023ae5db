//! The index cache of a running member: when it is written, and when it is removed.
//!
//! `member/index` has the key index (see `mvcc`), and `member/index.lineage` proves that no other
//! program has changed the database since (see `backend`). Both can be deleted at any time.
//!
//! ```text
//!            wanted: a new ID                        index.tmp is complete: rename
//! no files ────────────────────▶ lineage only ─────────────────────────────────▶ lineage and index
//!                                      ▲                                            │    ▲    │
//!                                      └────────────────────────────────────────────┘    └────┘
//!                                  not wanted, a read has missed a record,           not recent:
//!                                  or outdated and it cannot be replaced             written again
//! ```
//!
//! A failure of the member removes both files. A snapshot replaces the backend by one without a
//! lineage, so the next update removes them too.
//!
//! # Invariants
//!
//! - A crash may leave any combination of the files, because the start checks them against the
//!   database (`bootstrap/index.rs`). So the directory is never synced for them.
//! - `index` is replaced only by a complete file.
//! - A backend keeps its lineage file open and cannot get another one. While it has one, only a
//!   member that stops removes the file.
//! - `index` contains keys, so it is replaced or removed after a compaction: the name of a deleted
//!   key must not stay on the disk.

mod files;

use std::time::Instant;

use backend::Backend;
use marks::Limit;
use mvcc::{CacheError, CacheHeader};
use parking_lot::Mutex;
use platform::{RealRng, Rng as _};

pub(crate) use self::files::Files;
use crate::config::Storage;
use crate::state::State;

/// A start replays this many records in about a tenth of a second.
static LAG_MIN: Limit = Limit::new("server::LAG_MIN", 100_000);

/// The cache is written again after one change for this many keys. Replaying a record takes about
/// as long as loading that many.
const KEYS_PER_CHANGE: u64 = 20;

/// The cache from which a start has loaded the index.
#[derive(Clone, Copy, Debug)]
pub struct LoadedCache {
    pub(crate) header: CacheHeader,
    /// Whether the start has compared the index with the records.
    pub(crate) is_compared: bool,
}

/// Writes the cache of a running member.
pub(crate) struct IndexCache {
    files: Files,
    /// The lineage of the cache that the start has used without a comparison with the records.
    pub(crate) uncompared: Option<u64>,
    /// The cache on the disk; locked during a write.
    written: Mutex<Option<Position>>,
}

#[derive(Clone, Copy)]
struct Position {
    header: CacheHeader,
    /// The number of puts of this process, since a revision can have many.
    puts: u64,
}

/// Whether a database is large enough for a cache.
pub(crate) fn is_wanted(config: &Storage, backend: &Backend) -> bool {
    config.index_cache_bytes_min.is_some_and(|min| backend.size_bytes() >= min)
}

impl IndexCache {
    /// Touches no file yet.
    pub(crate) fn new(files: Files, loaded: Option<LoadedCache>) -> IndexCache {
        let uncompared = loaded.filter(|loaded| !loaded.is_compared);
        let written = loaded.map(|loaded| Position { header: loaded.header, puts: 0 });
        IndexCache {
            files,
            uncompared: uncompared.map(|loaded| loaded.header.lineage),
            written: Mutex::new(written),
        }
    }

    /// Whether there is no cache and none is wanted. Does not wait for a write.
    pub(crate) fn is_idle(&self, backend: &Backend) -> bool {
        let written = self.written.try_lock();
        written.is_some_and(|written| written.is_none()) && !is_wanted(&self.files.config, backend)
    }

    /// Writes the cache if a start would otherwise be much slower, or if it has keys that a
    /// compaction has removed. Removes it if it is wrong or not wanted.
    pub(crate) fn update(&self, state: &State) -> Result<(), CacheError> {
        // Held to the end: the background task and the stop of the member both call this, and would
        // write the same `index.tmp`.
        let mut written = self.written.lock();
        let backend = &state.backend;
        let mvcc = &state.mvcc;
        // An index that contradicts the database must not outlive this process.
        if !is_wanted(&self.files.config, backend) || mvcc.contradiction().is_some() {
            *written = None;
            self.discard(backend);
            return Ok(());
        }
        if written.is_some_and(|last| last.is_recent(state)) {
            return Ok(());
        }
        let lineage = match backend.lineage() {
            Some(id) => id,
            None => {
                // Any files belong to a lineage that this backend does not continue. A random ID
                // keeps a cache that survives their removal from matching the new lineage.
                *written = None;
                self.files.remove_all();
                let id = RealRng::new().next_u64();
                backend.begin_lineage(id, self.files.create_lineage()?);
                id
            }
        };
        let began = Instant::now();
        // Before the write, like the revision in the header: a start replays what comes later.
        let puts = mvcc.operations().puts;
        let result = self.files.write_index(|file| {
            let header = mvcc.write_cache(lineage, file)?;
            // A cache that is newer than the last commit is not used.
            backend.request_commit();
            Ok(header)
        });
        let header = result.inspect_err(|error| {
            self.files.remove_unfinished();
            // The write may fail for good, and deleted keys must not stay in the old file.
            let is_outdated =
                |last: &mut Position| last.header.compacted != mvcc.compact_revision();
            // `Changing` ends with the compaction or the snapshot, and a later update replaces the
            // file.
            if !matches!(error, CacheError::Changing) && written.take_if(is_outdated).is_some() {
                self.files.remove_index();
            }
        })?;
        *written = Some(Position { header, puts });
        tracing::info!(revision = header.revision, took = ?began.elapsed(), "wrote the cache of the key index");
        Ok(())
    }

    /// Removes the files that the start has not used, and that of an interrupted write.
    pub(crate) fn clean_up(&self, backend: &Backend) {
        match *self.written.lock() {
            Some(_) => self.files.remove_unfinished(),
            None => self.discard(backend),
        }
    }

    /// Makes the next start read and check the whole database. For a member that stops.
    pub(crate) fn remove(&self) {
        self.files.remove_all();
    }

    /// The file of a lineage that the database continues stays, because the next cache needs it.
    fn discard(&self, backend: &Backend) {
        if backend.lineage().is_some() {
            self.files.remove_index();
        } else {
            self.files.remove_all();
        }
    }
}

impl Position {
    fn is_recent(&self, state: &State) -> bool {
        let mvcc = &state.mvcc;
        let revisions = mvcc.revision().abs_diff(self.header.revision);
        // A start replays records. Revisions miss the many puts of one transaction, and puts miss
        // deletions, so the larger number is the better estimate.
        let lag = revisions.max(mvcc.operations().puts - self.puts);
        let is_near = lag < LAG_MIN.get() || lag < mvcc.keys() as u64 / KEYS_PER_CHANGE;
        // Each start next to a cache in the first format reads all records.
        is_near
            && !self.header.is_old
            && mvcc.compact_revision() == self.header.compacted
            && state.backend.lineage() == Some(self.header.lineage)
    }
}
