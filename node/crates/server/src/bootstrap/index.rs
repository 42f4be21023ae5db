//! The index of a database that is opened: from its cache, or from all records.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Instant;

use backend::{Bucket, Committer, Leaves, View};
use mvcc::{Arrived, IndexPart, Indexed};
use platform::Disk;

use crate::bootstrap::database::quota;
use crate::bootstrap::error::Error;
use crate::bootstrap::progress::{LARGE_BYTES, with_progress};
use crate::config::Config;
use crate::index_cache;

/// The parts are merged on one thread, so more would not be faster.
const THREADS_MAX: usize = 16;

/// Also returns the revision of the cache, if that was used. The pages are then checked later,
/// unless the file is near its limit.
pub(super) fn load(
    disk: &Arc<dyn Disk>,
    config: &Config,
    committer: &mut Committer,
) -> Result<(Indexed, Option<i64>), Error> {
    let began = Instant::now();
    if index_cache::is_wanted(&config.storage, &committer.backend()) {
        match index_cache::load(disk.as_ref(), &config.storage, committer) {
            Ok((indexed, revision)) => {
                let took = began.elapsed();
                tracing::info!(revision, ?took, "loaded the key index from its cache");
                // Each start in a test compares both ways.
                debug_assert!(!indexed.differs_from_records().unwrap_or(false));
                // Until the free pages are known, commits extend the file.
                let size = indexed.backend().size_bytes();
                if quota(config).file_bytes_max() < size + size / 5 {
                    check_pages(committer, &Arc::default())?;
                }
                return Ok((indexed, Some(revision)));
            }
            Err(reason) => tracing::info!(
                reason,
                "the cache of the key index is not used; reading the whole database"
            ),
        }
    }
    Ok((rebuild(committer, Arrived::default())?, None))
}

/// Checks all pages and indexes all records. Reads only the leaves that have not `arrived`.
pub(super) fn rebuild(committer: &mut Committer, arrived: Arrived) -> Result<Indexed, Error> {
    let backend = committer.backend();
    // First, because it reads the file in its order, which is much faster on a cold disk.
    check_pages(committer, &arrived.leaves)?;
    let (has_arrived, is_large) = (
        arrived.leaves.count() > 0,
        backend.size_bytes() >= LARGE_BYTES,
    );
    let indexed = with_progress("indexing keys", &backend, |read| {
        match (has_arrived, is_large) {
            (true, _) => arrived.index(backend.clone(), read),
            (false, true) => {
                Indexed::of_parts(backend.clone(), on_all_cores(&backend.view(), read)?)
            }
            (false, false) => Indexed::read(backend.clone()),
        }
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
