//! Deletes stale records at a start: those that a compaction has removed from the index, but not
//! from the database.
//!
//! Only the cache of the index shows which they are. Whatever builds an index from the records takes
//! them for live keys, so they are deleted before the member reads, sends or copies its database, and
//! before it discards or rewrites the cache.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use backend::{Bucket, Committer, Writer};
use mvcc::{CacheError, RecordKey};

use crate::bootstrap::error::Error;
use crate::bootstrap::progress::with_progress;
use crate::index_cache::Files;

/// Deletions in one commit, which take about 10 MB of memory.
const COMMIT_RECORDS: usize = 100_000;

/// Repairs a database next to a cache in the first format, whose writer could leave stale records.
/// For any other cache, this reads only its header.
///
/// The cache need not be fit for this start: the flags may have turned it off, and a compaction may
/// have passed it. It stays until the deletions are on disk, so a crash only repeats the repair.
pub(super) fn repair_with_old_cache(
    files: &Files,
    writer: &mut Writer,
    committer: &mut Committer,
) -> Result<(), Error> {
    let backend = committer.backend();
    let (Ok(mut index), Ok(lineage)) = (files.open_index(), files.open_lineage()) else {
        return Ok(());
    };
    let Some(recorded) = backend.recorded_lineage(lineage.as_ref()) else {
        return Ok(());
    };
    let compare = |read_bytes: &AtomicU64| {
        mvcc::compare_old_cache(&backend.view(), recorded.id, &mut index, read_bytes)
    };
    let step = "comparing the records with the cache of an earlier version";
    let difference = match with_progress(step, &backend, compare) {
        Ok(Some(difference)) if !difference.stale.is_empty() => difference,
        Ok(_) => return Ok(()),
        Err(CacheError::Store(error)) => return Err(apply::Fatal::Mvcc { index: 0, error }.into()),
        Err(error) => {
            tracing::warn!(%error, "the cache of the key index cannot show whether the database has records of deleted keys");
            return Ok(());
        }
    };
    if let Some(lineage) = backend.lineage_in(lineage) {
        committer.continue_lineage(lineage);
    } else if !recorded.has_same_entries || difference.contradictions > 0 {
        // This may be another member's database, with live records that this member never had.
        tracing::warn!(
            records = difference.stale.len(),
            "the database has old records that the cache of the key index lacks, but another program, a snapshot or a power failure has changed it since, so they are kept. Deleted keys may have returned: compare the members with `etcdctl endpoint hashkv --cluster`, and replace one that differs"
        );
        return Ok(());
    }
    delete(&difference.stale, writer, committer)
}

/// Deletes the records in their order, and commits. The lineage must have been continued, or the
/// commit would end it.
pub(super) fn delete(
    stale: &[RecordKey],
    writer: &mut Writer,
    committer: &mut Committer,
) -> Result<(), Error> {
    for records in stale.chunks(COMMIT_RECORDS) {
        for record in records {
            writer.delete(Bucket::Key, &record.to_bytes());
        }
        writer.end_local();
        committer.commit_all(Duration::ZERO)?;
    }
    if !stale.is_empty() {
        tracing::warn!(
            records = stale.len(),
            "deleted stale records that a compaction had left in the database; backups and snapshots taken from this member before now may contain deleted keys, so take a new backup"
        );
    }
    Ok(())
}
