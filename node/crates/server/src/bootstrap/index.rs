//! The index of a database that is opened: from its cache, or from all records.
//!
//! ```text
//! cache wanted, lineage matches, cache loads ── no ──────────────────────────▶ read all records
//!      │ yes                                                                         ▲
//!      ▼                                                                             │
//! database small or touched ── yes ──▶ compare with the records ── contradiction ────┘
//!      │ no                                 │ none
//!      ▼                                    ▼
//! serve; compare in the background     delete stale records; serve
//! ```
//!
//! "Small" means at most 256 MiB in use, and "touched" that the database was modified more than 2 s
//! after `index.lineage`. The comparison covers the key and the revision of each record.
//!
//! - A contradiction is a record that is missing, has another key, or is unknown and above the last
//!   compaction. If the background finds one, the member stops and removes the cache.
//! - A stale record is unknown, and at or below the last compaction. If the background finds one,
//!   it is logged, and the next compaction deletes it.
//!
//! A cache of the first format is compared before the member serves, whatever the flags and the
//! size, also after a later compaction or `etcdutl defrag`. If the consistent index or its term is
//! in neither fingerprint of the lineage, its stale records are only logged.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Instant;

use backend::{Bucket, Committer, Leaves, View, Writer};
use marks::{Limit, mark};
use mvcc::{Arrived, CacheHeader, Difference, IndexPart, Indexed, RecordKey};
use platform::Disk;

use crate::bootstrap::database::quota;
use crate::bootstrap::error::Error;
use crate::bootstrap::progress::{LARGE_BYTES, with_progress};
use crate::bootstrap::stale_records;
use crate::config::Config;
use crate::index_cache::{self, Files, LoadedCache};

/// The parts are merged on one thread, so more would not be faster.
const THREADS_MAX: usize = 16;

/// Up to this many bytes in use, the start compares an index from the cache with the records, which
/// takes a few tenths of a second at most. A larger database is compared while the member serves.
static COMPARED_BYTES_MAX: Limit = Limit::new("server::COMPARED_BYTES_MAX", 256 << 20);

/// Also returns the cache, if that was used. The pages are then checked later, unless the file is
/// near its limit. Nothing may have been committed since the database was opened.
pub(super) fn load(
    disk: &Arc<dyn Disk>,
    config: &Config,
    writer: &mut Writer,
    committer: &mut Committer,
) -> Result<(Indexed, Option<LoadedCache>), Error> {
    let began = Instant::now();
    let files = Files::new(disk.clone(), config.storage.clone());
    let backend = committer.backend();
    // Before the repair, whose commits would change the times of the files.
    let compares =
        backend.size_in_use_bytes() <= COMPARED_BYTES_MAX.get() || files.is_database_touched();
    // Before any index is built: one from the records would take stale records for live keys.
    stale_records::repair_with_old_cache(&files, writer, committer)?;
    if index_cache::is_wanted(&config.storage, &backend) {
        match from_cache(&files, committer, compares) {
            Ok((indexed, header, stale)) => {
                mark!("key index is loaded from its cache");
                stale_records::delete(&stale, writer, committer)?;
                let took = began.elapsed();
                tracing::info!(
                    revision = header.revision,
                    ?took,
                    "loaded the key index from its cache"
                );
                // Each start in a test compares both ways.
                debug_assert!(!compares || !indexed.differs_from_records().unwrap_or(false));
                // Until the free pages are known, commits extend the file.
                let size = backend.size_bytes();
                if quota(config).file_bytes_max() < size + size / 5 {
                    check_pages(committer, &Arc::default())?;
                }
                let loaded = LoadedCache { header, is_compared: compares };
                return Ok((indexed, Some(loaded)));
            }
            Err(reason) => tracing::info!(
                reason,
                "the cache of the key index is not used; reading the whole database"
            ),
        }
    }
    Ok((rebuild(committer, Arrived::default())?, None))
}

/// Returns the index and the stale records, or why the cache is not used.
fn from_cache(
    files: &Files,
    committer: &mut Committer,
    compares: bool,
) -> Result<(Indexed, CacheHeader, Vec<RecordKey>), String> {
    let backend = committer.backend();
    let mut file = files.open_index()?;
    // First, because the cache itself cannot show that another program has committed.
    let lineage = backend
        .lineage_in(files.open_lineage()?)
        .ok_or("another program or a snapshot has changed the database, or the power has failed")?;
    let loaded = Indexed::from_cache(backend.clone(), lineage.id, &mut file);
    let (indexed, header) = loaded.map_err(|error| {
        mark!("index cache of the right lineage cannot be loaded");
        error.to_string()
    })?;
    let mut difference = Difference::default();
    if compares {
        let step = "comparing the records with the cache";
        let compared = with_progress(step, &backend, |read_bytes| indexed.compare(read_bytes));
        difference = compared.map_err(|error| error.to_string())?;
    }
    if difference.contradictions > 0 {
        // The lineage still matches, so a later start without a comparison would accept the file.
        files.remove_index();
        return Err(format!(
            "it differs from the database in {} records, so the database was edited or is damaged",
            difference.contradictions
        ));
    }
    // Before the first commit, such as the deletion of stale records: an unrecorded commit ends the
    // lineage.
    committer.continue_lineage(lineage);
    Ok((indexed, header, difference.stale))
}

/// Checks all pages and indexes all records. Reads only the leaves that have not `arrived`.
pub(super) fn rebuild(committer: &mut Committer, arrived: Arrived) -> Result<Indexed, Error> {
    let backend = committer.backend();
    // First, because it reads the file in its order, which is much faster on a cold disk.
    check_pages(committer, &arrived.leaves)?;
    let has_arrived = arrived.leaves.count() > 0;
    let is_large = backend.size_bytes() >= LARGE_BYTES.get();
    let indexed = with_progress("indexing keys", &backend, |read| match (has_arrived, is_large) {
        (true, _) => arrived.index(backend.clone(), read),
        (false, true) => Indexed::of_parts(backend.clone(), on_all_cores(&backend.view(), read)?),
        (false, false) => Indexed::read(backend.clone()),
    });
    let indexed = indexed.map_err(|error| apply::Fatal::Mvcc { index: 0, error })?;
    // Each snapshot in a test compares both ways.
    debug_assert!(!has_arrived || !indexed.differs_from_records().unwrap_or(false));
    if is_large {
        platform::release_unused_memory();
    }
    Ok(indexed)
}

fn check_pages(committer: &mut Committer, arrived: &Arc<Leaves>) -> Result<(), Error> {
    if let Some(check) = committer.page_check() {
        let backend = committer.backend();
        committer.add_free(with_progress("checking pages", &backend, |read| {
            check.run_after(arrived, read)
        })?);
    }
    Ok(())
}

fn on_all_cores(view: &View, read_bytes: &AtomicU64) -> Result<Vec<IndexPart>, mvcc::Error> {
    mark!("key index is built on all cores");
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let keys = view.split_keys(Bucket::Key, cores.min(THREADS_MAX))?;
    let read = |part: usize| {
        let from = part.checked_sub(1).map_or(&[][..], |at| &keys[at]);
        IndexPart::read(view, from, keys.get(part).map(Vec::as_slice), read_bytes)
    };
    std::thread::scope(|scope| {
        let spawn = |part| std::thread::Builder::new().spawn_scoped(scope, move || read(part));
        let threads: Vec<_> = (0..=keys.len()).map(spawn).collect();
        let join = |(part, thread): (usize, std::io::Result<std::thread::ScopedJoinHandle<_>>)| {
            match thread.map(std::thread::ScopedJoinHandle::join) {
                Ok(joined) => joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
                Err(_) => read(part),
            }
        };
        let parts = threads.into_iter().enumerate().map(join);
        parts.collect::<Result<Vec<_>, _>>()
    })
}
