//! The cache of the index, with which a start reads only the newest records.
//!
//! It is written block by block while transactions continue, so it has all revisions up to the one
//! at its beginning, and some later ones. A start replays the records from that revision on and
//! skips those that it has. It also repeats a later compaction in memory, unless that has removed
//! records that it would have to replay.
//!
//! The caller ensures that the database continues the one of the cache, by the ID of their
//! [`backend::Lineage`].
//!
//! ```text
//! revisions  ───────┬──────────────────────┬───────────────┬────────────────┬──────▶
//!            header.compacted       header.revision     newest         the database
//! the cache         │◀────── complete ────▶│◀─ some keys ─▶│
//! the replay                               │◀─────────── all records ──────▶│
//! ```
//!
//! # Invariants
//!
//! Reads must have the same results after a start from the cache as after one from the records. A
//! cache is therefore written and used only if all of this holds:
//!
//! 1. All blocks are from one compaction and one lineage, and that compaction had finished. The
//!    index then names exactly the records that exist. Otherwise: [`CacheError::Changing`].
//! 2. The database has everything that the cache has. The cache is written from memory, so a crash
//!    can leave it ahead of the last commit. Otherwise: [`CacheError::Newer`].
//! 3. No compaction, finished or not, is above `header.revision`. It could have removed a tombstone
//!    that the replay needs, and the key would stay live. Otherwise: [`CacheError::Compacted`].
//! 4. The file is whole. Otherwise: [`CacheError::Damaged`].
//!
//! # The file
//!
//! Numbers of a fixed size are little-endian. The file is a sequence of blocks: a 32-bit length, the
//! CRC-32C of the content of all blocks so far, and the content. The first block has four 64-bit
//! numbers: the bytes `qindex02`, the ID of the lineage, the revision up to which the cache is
//! complete, and that of the last compaction. The last block is empty. The others have keys in
//! ascending order, each with these varints and bytes:
//!
//! 1. the length of the prefix that it shares with the previous key of the block, the length of the
//!    rest, and the rest;
//! 2. of its last record: the revision, the sub-revision, the create revision, and four times the
//!    version, plus 1 if it has a lease or 2 for a tombstone;
//! 3. the number of older records, and for each: the revision, the sub-revision, and twice the
//!    version, or 1 for a tombstone;
//! 4. if it has a lease: the ID, in 64 bits.
//!
//! # The first format
//!
//! The first format, `qindex01`, has the same layout and is still loaded. The version that wrote it
//! could finish compactions out of order, and then drop records from the index that it had not
//! deleted (decision 51). Only its cache shows which those are: [`compare_old_cache`].

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::ops::ControlFlow;
use std::sync::atomic::AtomicU64;

use backend::{Backend, Bucket, View, Visit};
use bytes::Bytes;

use crate::comparison::compare_fixed;
use crate::index::{Decoder, Encoded, Index, Origin};
use crate::indexed::{compactions, read_records};
use crate::record::RecordHead;
use crate::{Difference, Error, Indexed, Mvcc, Revision};

/// The first number of the header. Another format gets another one, and is rebuilt.
const FORMAT: i64 = i64::from_le_bytes(*b"qindex02");
const FORMAT_OLD: i64 = i64::from_le_bytes(*b"qindex01");

/// The first block of a cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CacheHeader {
    /// Whether it has the first format, next to which a database may have stale records.
    pub is_old: bool,
    /// The ID of its [`backend::Lineage`].
    pub lineage: u64,
    /// The revision up to which it is complete.
    pub revision: i64,
    /// The revision of the last compaction before it was written; -1 for none.
    pub compacted: i64,
}

/// Why a cache is not written or not used.
#[derive(Debug, thiserror::Error)]
pub enum CacheError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Store(#[from] Error),
    #[error("it is damaged, or has another format")]
    Damaged,
    #[error("it belongs to another database")]
    OtherDatabase,
    #[error("it is newer than the database")]
    Newer,
    #[error("it is older than the compaction at revision {0}")]
    Compacted(i64),
    #[error("a compaction or a snapshot is changing the index")]
    Changing,
}

impl Mvcc {
    /// Writes the cache. Writers wait for one block at most.
    pub fn write_cache(
        &self,
        lineage: u64,
        file: &mut dyn Write,
    ) -> Result<CacheHeader, CacheError> {
        // Before the first block, so that every block has all changes up to this revision.
        let revision = self.revision();
        let compacted = self.compact_revision();
        // A running compaction has reached only a part of the index. A start repeats only a
        // compaction that is later than the header's, so the rest would keep revisions whose
        // records are deleted.
        if compactions(&self.view())?.0 != compacted {
            return Err(CacheError::Changing);
        }
        let header = [FORMAT, lineage as i64, revision, compacted];
        let mut sum = 0;
        write_block(file, &mut sum, header.map(i64::to_le_bytes).as_flattened())?;
        let mut next = Some(Vec::new());
        // The position is a key and not a place in the tree, which changes between two blocks. A
        // key that is created below the position has a later revision, so the replay adds it.
        while let Some(from) = next {
            let (mut block, view) = {
                let state = self.state.read();
                // Under the lock of each block: a compaction sets `compacted` before it changes the
                // index, and a snapshot replaces the backend together with the index.
                if state.compacted != compacted || state.backend.lineage() != Some(lineage) {
                    return Err(CacheError::Changing);
                }
                // A view from under the same lock has the records that the block names.
                (state.index.encode_block(&from), state.backend.view())
            };
            // Without the lock, because it may read from the disk.
            fill_in_leases(&mut block, &view)?;
            // A view keeps the pages of its tree from being reused, and the write may take long.
            drop(view);
            // An empty block marks the end, so a file that was cut between two blocks is not valid.
            if !block.bytes.is_empty() {
                write_block(file, &mut sum, &block.bytes)?;
            }
            next = block.next;
        }
        write_block(file, &mut sum, &[])?;
        Ok(CacheHeader { is_old: false, lineage, revision, compacted })
    }
}

impl Indexed {
    /// Reads a cache and the records after it.
    pub fn from_cache(
        backend: Backend,
        lineage: u64,
        file: &mut dyn Read,
    ) -> Result<(Indexed, CacheHeader), CacheError> {
        let reader = Reader::open(file, lineage)?;
        let header = reader.header;
        let (finished, scheduled) = compactions(&backend.view())?;
        if finished < header.compacted {
            // The end of the compaction was not committed, so the database may have records that
            // the cache lacks.
            return Err(CacheError::Newer);
        } else if finished.max(scheduled) > header.revision {
            // A compaction that is only scheduled may have deleted records too.
            return Err(CacheError::Compacted(finished.max(scheduled)));
        }
        // Only a finished compaction is repeated. The store restarts an unfinished one, which needs
        // the old revisions in the index to find their records.
        let (index, newest, leases) = reader.decode(finished)?.finish();
        // From the revision itself and not the next one: its records prove that the database has
        // reached it, and give the current revision if nothing follows.
        let from = Revision::new(header.revision, 0).to_bytes();
        let indexed = replay(backend, index, leases, &from)?;
        // Blocks may have revisions above that of the header, and a crash may have lost those too.
        if indexed.state.current < newest.max(header.revision) {
            return Err(CacheError::Newer);
        }
        Ok((indexed, header))
    }

    /// Whether this index differs from one that gets the records one by one; for tests.
    pub fn differs_from_records(&self) -> Result<bool, Error> {
        let backend = self.state.backend.clone();
        let (finished, _) = compactions(&backend.view())?;
        let read = replay(backend, Index::default(), Vec::new(), &[])?;
        if self.state.current != read.state.current || self.restored.leases != read.restored.leases
        {
            return Ok(true);
        }
        // During a compaction the cache still has revisions whose records are deleted.
        if finished < self.state.compacted {
            return Ok(self.compare(&AtomicU64::new(0))? != Difference::default());
        }
        let content = |index: &Index| {
            let mut bytes = Vec::new();
            let mut next = Some(Vec::new());
            while let Some(from) = next {
                let block = index.encode_block(&from);
                bytes.extend(block.bytes);
                next = block.next;
            }
            bytes
        };
        Ok(content(&self.state.index) != content(&read.state.index))
    }
}

/// Compares a cache in the first format with the records up to its revision. Returns `None`, having
/// read only the header, for the current format.
///
/// This also works for a cache that [`Indexed::from_cache`] rejects because of a compaction. Records
/// became stale only at a start from a cache with their revision, so this cache or an earlier one
/// covers them: it either lacks them, or has the later revision that has replaced them. If a
/// compaction has passed the cache, the contradictions include the records that it has deleted.
pub fn compare_old_cache(
    view: &View,
    lineage: u64,
    file: &mut dyn Read,
    read_bytes: &AtomicU64,
) -> Result<Option<Difference>, CacheError> {
    let reader = Reader::open(file, lineage)?;
    let header = reader.header;
    if !header.is_old {
        return Ok(None);
    }
    // `finishedCompactRev` may have gone backwards, below the compaction of the cache.
    let (finished, scheduled) = compactions(view)?;
    let compacted = finished.max(scheduled);
    if compacted < header.compacted {
        return Err(CacheError::Newer);
    }
    let (index, ..) = reader.decode(finished)?.finish();
    let difference = compare_fixed(&index, view, compacted, header.revision, read_bytes)?;
    Ok(Some(difference))
}

/// A cache whose header was read.
struct Reader<'a> {
    header: CacheHeader,
    file: &'a mut dyn Read,
    sum: u32,
}

impl<'a> Reader<'a> {
    fn open(file: &'a mut dyn Read, lineage: u64) -> Result<Self, CacheError> {
        let mut block = Vec::new();
        let mut sum = 0;
        read_block(file, &mut sum, &mut block)?;
        let numbers = block.as_chunks().0.iter().copied().map(i64::from_le_bytes);
        // The checksum has passed, so a mismatch is another format. A store starts at revision 1.
        let [format @ (FORMAT | FORMAT_OLD), written_in, revision @ (1..), compacted] =
            numbers.collect::<Vec<_>>()[..]
        else {
            return Err(CacheError::Damaged);
        };
        if written_in as u64 != lineage {
            return Err(CacheError::OtherDatabase);
        }
        let header = CacheHeader { is_old: format == FORMAT_OLD, lineage, revision, compacted };
        Ok(Reader { header, file, sum })
    }

    /// Decodes the keys, and repeats the compaction at `finished` if it is later than the cache's.
    fn decode(mut self, finished: i64) -> Result<Decoder, CacheError> {
        let mut decoder = Decoder::new((finished > self.header.compacted).then_some(finished));
        let mut block = Vec::new();
        while read_block(self.file, &mut self.sum, &mut block)? {
            decoder.block(&block).ok_or(CacheError::Damaged)?;
        }
        Ok(decoder)
    }
}

/// Adds the records from `from` on to an index and its keys with a lease.
fn replay(
    backend: Backend,
    mut index: Index,
    leases: Vec<(Bytes, i64)>,
    from: &[u8],
) -> Result<Indexed, Error> {
    let view = backend.view();
    let mut leases = BTreeMap::from_iter(leases);
    let mut last = 0;
    let scan = |visit: &mut Visit<'_>| view.scan(Bucket::Key, from, None, visit);
    read_records(scan, &AtomicU64::new(0), |at, head| {
        // The index skips a record that its block already had.
        if at.tombstone {
            index.restore_tombstone(head.key, at.revision);
        } else {
            let created = head.created;
            let version = head.version;
            let origin = Origin { created, version };
            index.restore_put(head.key, at.revision, origin, head.lease != 0);
        }
        // Also for a skipped record: all later ones of its key follow, and the last one decides.
        if !at.tombstone && head.lease != 0 {
            leases.insert(Bytes::copy_from_slice(head.key), head.lease);
        } else {
            leases.remove(head.key);
        }
        last = at.revision.main;
    })?;
    Indexed::new(backend, index, last, leases.into_iter().collect())
}

/// The index knows only whether a key has a lease.
fn fill_in_leases(block: &mut Encoded, view: &View) -> Result<(), CacheError> {
    for (offset, revision) in &block.leases {
        let record_key = revision.to_bytes();
        // The scan stops at its first record, which is a later one if this one is missing.
        let mut lease = None;
        let scanned = view.scan(Bucket::Key, &record_key, None, &mut |key, record| {
            lease = (key == &record_key[..])
                .then(|| RecordHead::decode(*revision, record).map(|head| head.lease));
            ControlFlow::Break(())
        });
        scanned.map_err(Error::from)?;
        // Without the record the ID is unknown, and a wrong one would change when the key expires.
        let lease = lease.ok_or(CacheError::Changing)??;
        block.bytes[*offset..offset + 8].copy_from_slice(&lease.to_le_bytes());
    }
    Ok(())
}

/// `sum` covers all blocks so far, so that none can be missing or come from another file.
fn write_block(file: &mut dyn Write, sum: &mut u32, block: &[u8]) -> io::Result<()> {
    let len = u32::try_from(block.len()).map_err(io::Error::other)?;
    *sum = crc32c::crc32c_append(*sum, block);
    file.write_all([len, *sum].map(u32::to_le_bytes).as_flattened())?;
    file.write_all(block)
}

/// Returns false for the empty block at the end.
fn read_block(file: &mut dyn Read, sum: &mut u32, block: &mut Vec<u8>) -> Result<bool, CacheError> {
    let mut head = [[0; 4]; 2];
    match file.read_exact(head.as_flattened_mut()) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(CacheError::Damaged),
        read => Ok(read?),
    }?;
    let [len, expected] = head.map(u32::from_le_bytes);
    block.clear();
    // The length is not verified yet, so the buffer grows only with the bytes that exist.
    file.take(len.into()).read_to_end(block)?;
    *sum = crc32c::crc32c_append(*sum, block);
    if *sum == expected && block.len() as u64 == u64::from(len) {
        Ok(len > 0)
    } else {
        Err(CacheError::Damaged)
    }
}

#[cfg(test)]
mod tests;
