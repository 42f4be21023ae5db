//! `HashKV`: the hash that members compare to detect differences between their data.
//!
//! The hash covers the bytes of the bucket `key`. It must depend neither on how many records a
//! running compaction has already deleted, nor on the etcd version that ran it, so it follows
//! etcd's rules ([`Hashing::rule`]). It is computed outside the applier's thread, from a view, in
//! chunks of records; only records at or below the compaction need a lookup in the index.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use backend::{Bucket, View};
use parking_lot::Mutex;

use crate::index::{Index, Keys};
use crate::record::RecordHead;
use crate::store::{State, check_revision};
use crate::{Error, Mvcc, RecordKey, Revision};

/// Number of stored hashes of finished compactions, as in etcd.
pub(crate) const HASHES_MAX: usize = 10;

/// Records hashed per lookup phase: the index's lock is held for one chunk of lookups, about 100
/// µs.
const CHUNK_RECORDS: usize = 512;
/// Bytes of records held in memory during the lookups.
const CHUNK_BYTES: usize = 1 << 20;

/// The hash of the store at a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyValueHash {
    /// CRC-32C.
    pub hash: u32,
    /// The compact revision from which the hash starts; -1 if there was no compaction.
    pub compact_revision: i64,
    /// The last revision that the hash covers.
    pub revision: i64,
}

impl Mvcc {
    /// Returns the hash at a revision (0 for the current one), and the current revision.
    ///
    /// If a compaction at this revision finished since the start, this is the hash computed at that
    /// time: it covers what that compaction removed, so that members can be compared even though
    /// they compacted at different times. Reads the whole bucket, so it must not run on the
    /// applier's thread.
    pub fn hash_by_revision(&self, revision: i64) -> Result<(KeyValueHash, i64), Error> {
        if let Some(stored) = self
            .hashes
            .lock()
            .iter()
            .find(|hash| hash.revision == revision)
        {
            return Ok((*stored, self.revision()));
        }
        // A compaction in the meantime removes revisions from the index: start again.
        loop {
            let (current, hash) = {
                let state = self.state.read();
                // etcd checks positive revisions only; a hash at a negative one covers nothing.
                let revision = match revision {
                    0 => state.current,
                    1.. => check_revision(revision, state.current, state.compacted)?,
                    _ => revision,
                };
                (state.current, Hashing::new(state.compacted, revision))
            };
            let mut hash = hash;
            let mut more = true;
            while more {
                match hash.step(self, CHUNK_RECORDS, |state, hash| {
                    state.compacted == hash.compact_revision
                })? {
                    Some(more_left) => more = more_left,
                    None => break,
                }
            }
            if !more {
                return Ok((hash.done(), current));
            }
        }
    }

    /// The hashes of the last finished compactions, by revision; at most 10.
    pub fn stored_hashes(&self) -> Vec<KeyValueHash> {
        self.hashes.lock().iter().copied().collect()
    }

    pub(crate) fn store_hash(hashes: &Mutex<VecDeque<KeyValueHash>>, hash: KeyValueHash) {
        let mut hashes = hashes.lock();
        let place = hashes.partition_point(|known| known.revision <= hash.revision);
        hashes.insert(place, hash);
        while hashes.len() > HASHES_MAX {
            hashes.pop_front();
        }
    }
}

/// A hash that is being computed.
#[derive(Debug)]
pub(crate) struct Hashing {
    pub(crate) compact_revision: i64,
    pub(crate) revision: i64,
    /// Whether any key is live at `revision`. If none is, etcd's hash skips nothing.
    any_live: AnyLive,
    crc: u32,
    /// The record key at which the next step continues.
    next: Option<Box<[u8]>>,
}

#[derive(Debug)]
enum AnyLive {
    /// No key below this one is live; the others are not checked yet.
    Unknown(Box<[u8]>),
    Known(bool),
}

/// Whether a record is part of the hash.
enum Rule {
    Hash,
    Skip,
    /// Hash it if a read of its key at the revision would return it.
    HashIfLive,
}

/// Records that wait for a lookup in the index, and their bytes.
#[derive(Default)]
struct Chunk {
    bytes: Vec<u8>,
    records: Vec<Pending>,
}

struct Pending {
    revision: Revision,
    tombstone: bool,
    lookup: bool,
    key_len: usize,
    value_len: usize,
}

impl Hashing {
    pub(crate) fn new(compact_revision: i64, revision: i64) -> Self {
        let crc = crc32c::crc32c(Bucket::Key.name());
        let any_live = AnyLive::Unknown(Box::default());
        Self {
            compact_revision,
            revision,
            any_live,
            crc,
            next: Some(Box::default()),
        }
    }

    /// Hashes up to `records_max` records and returns whether more are left. Returns `None` if
    /// `valid` reports that the index no longer covers the revision.
    pub(crate) fn step(
        &mut self,
        mvcc: &Mvcc,
        records_max: usize,
        valid: impl Fn(&State, &Self) -> bool,
    ) -> Result<Option<bool>, Error> {
        if let AnyLive::Unknown(from) = &self.any_live {
            let state = mvcc.state.read();
            if !valid(&state, self) {
                return Ok(None);
            }
            self.any_live = any_live(&state.index, from, self.revision);
            return Ok(Some(true));
        }
        let Some(from) = self.next.take() else {
            return Ok(Some(false));
        };
        let chunk = self.read(&mvcc.view(), &from, records_max)?;
        let state = mvcc.state.read();
        if !valid(&state, self) {
            return Ok(None);
        }
        let mut place = 0;
        for pending in chunk.records {
            let (key, rest) = chunk.bytes[place..].split_at(pending.key_len);
            let value = &rest[..pending.value_len];
            place += pending.key_len + pending.value_len;
            if pending.lookup && !is_live(&state.index, &pending, value, self.revision)? {
                continue;
            }
            self.crc = crc32c::crc32c_append(crc32c::crc32c_append(self.crc, key), value);
        }
        Ok(Some(self.next.is_some()))
    }

    pub(crate) fn done(&self) -> KeyValueHash {
        KeyValueHash {
            hash: self.crc,
            compact_revision: self.compact_revision,
            revision: self.revision,
        }
    }

    fn read(&mut self, view: &View, from: &[u8], records_max: usize) -> Result<Chunk, Error> {
        let mut chunk = Chunk::default();
        let mut failed = None;
        let end = self.revision.saturating_add(1).max(0).to_be_bytes();
        view.scan_values(Bucket::Key, from, Some(&end), &mut |key, value| {
            if chunk.records.len() == records_max || chunk.bytes.len() >= CHUNK_BYTES {
                self.next = Some(key.into());
                return ControlFlow::Break(());
            }
            let RecordKey {
                revision,
                tombstone,
            } = match RecordKey::from_bytes(key) {
                Ok(key) => key,
                Err(error) => {
                    failed = Some(error);
                    return ControlFlow::Break(());
                }
            };
            let lookup = match self.rule(revision, tombstone) {
                Rule::Skip => return ControlFlow::Continue(()),
                Rule::Hash => false,
                Rule::HashIfLive => true,
            };
            chunk.bytes.extend_from_slice(key);
            chunk.bytes.extend_from_slice(value);
            let (key_len, value_len) = (key.len(), value.len());
            chunk.records.push(Pending {
                revision,
                tombstone,
                lookup,
                key_len,
                value_len,
            });
            ControlFlow::Continue(())
        })?;
        failed.map_or(Ok(chunk), Err)
    }

    /// etcd's rules (`storage/mvcc/hash.go`): nothing above the revision; of the records at or
    /// below the compaction only those that are live at the revision, if any key is; and no
    /// tombstone at the compact revision itself, because old versions removed it and new ones keep
    /// it.
    fn rule(&self, revision: Revision, tombstone: bool) -> Rule {
        if revision.main > self.revision || (tombstone && revision.main == self.compact_revision) {
            Rule::Skip
        } else if revision.main <= self.compact_revision
            && !matches!(self.any_live, AnyLive::Known(false))
        {
            Rule::HashIfLive
        } else {
            Rule::Hash
        }
    }
}

fn is_live(index: &Index, pending: &Pending, value: &[u8], at: i64) -> Result<bool, Error> {
    if pending.tombstone {
        return Ok(false);
    }
    let head = RecordHead::decode(pending.revision, value)?;
    Ok(index
        .get(head.key, at)
        .is_some_and(|located| located.modified == pending.revision))
}

fn any_live(index: &Index, from: &[u8], at: i64) -> AnyLive {
    let (mut walked, mut outcome) = (0, AnyLive::Known(false));
    index.visit(Keys { from, end: None }, at, &mut |key, located| {
        walked += 1;
        if located.is_some() {
            outcome = AnyLive::Known(true);
        } else if walked > CHUNK_RECORDS {
            outcome = AnyLive::Unknown(key.into());
        } else {
            return ControlFlow::Continue(());
        }
        ControlFlow::Break(())
    });
    outcome
}
