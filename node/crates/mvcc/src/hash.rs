//! `HashKV`: the hash that members compare to detect differences between their data.
//!
//! The hash covers the bytes of the bucket `key`. It must depend neither on how many records a
//! running compaction has already deleted, nor on the etcd version that ran it, so it follows
//! etcd's rules ([`Hashing::rule`]). It is computed outside the applier's thread, from a view, in
//! chunks of records; only records at or below the compaction need a lookup in the index.
//!
//! If no key is live, etcd's hash includes the records that a running compaction has yet to delete.
//! Ours is the one that etcd has when that compaction has finished.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use backend::{Bucket, View};
use marks::Limit;
use parking_lot::RwLock;

use crate::index::{Index, Keys, Standing};
use crate::indexed::read_record;
use crate::state::State;
use crate::{Error, RecordKey, Revision};

/// Records hashed per lookup phase: the index's lock is held for one chunk of lookups, about 100
/// µs.
pub(crate) static CHUNK_RECORDS: Limit = Limit::new("mvcc::CHUNK_RECORDS", 512);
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
    /// Whether any key is live at `revision`.
    pub has_keys: bool,
}

impl KeyValueHash {
    /// Whether every member with the same history has this hash for these two revisions. That is
    /// not so if no key is live at `revision` and an earlier compaction has removed history: the
    /// hash of etcd and of earlier versions of Quorate then depends on the progress of compactions.
    pub fn is_comparable(&self) -> bool {
        // The first record has revision 2.
        self.has_keys || self.compact_revision < 2
    }
}

/// A hash that is being computed.
#[derive(Debug)]
pub(crate) struct Hashing {
    pub(crate) compact_revision: i64,
    revision: i64,
    phase: Phase,
    /// Whether any key is live at `revision`.
    has_keys: bool,
    /// Of the records at or below `compact_revision`, those are hashed that are live at this revision.
    live_at: i64,
    crc: u32,
    /// For the hash of a compaction: the records at or below `compact_revision` that the index does
    /// not name. Another hash cannot distinguish them from those that a compaction is about to delete.
    stale: Option<BTreeSet<RecordKey>>,
    /// The memory of the last chunk. A new megabyte for each would be copied and faulted in again.
    spare: Vec<u8>,
}

/// What the next step does, and the key at which it begins.
#[derive(Debug)]
enum Phase {
    /// Searches the index for a live key.
    Keys(Box<[u8]>),
    /// Hashes records.
    Records(Box<[u8]>),
    /// Searches the index for the stale records. One that it has under another key is damaged, and
    /// must stay.
    Stale(Box<[u8]>),
    Done,
}

/// Records that wait for a lookup in the index, and their bytes.
#[derive(Default)]
struct Chunk {
    bytes: Vec<u8>,
    /// The lengths of the key and of the value of each record.
    records: Vec<(usize, usize)>,
    /// The record key at which the next chunk begins.
    next: Option<Box<[u8]>>,
}

impl Hashing {
    pub(crate) fn new(compact_revision: i64, revision: i64) -> Self {
        Self {
            compact_revision,
            revision,
            phase: Phase::Keys(Box::default()),
            has_keys: false,
            live_at: revision,
            crc: crc32c::crc32c(Bucket::Key.name()),
            stale: None,
            spare: Vec::new(),
        }
    }

    /// The hash of the compaction at `revision`. The one at `previous` must have finished.
    pub(crate) fn of_compaction(previous: i64, revision: i64) -> Self {
        Self { stale: Some(BTreeSet::new()), ..Self::new(previous, revision) }
    }

    /// Hashes up to `records_max` records and returns whether more steps are left. Returns `None` if
    /// `valid` reports that the index no longer covers the revision.
    pub(crate) fn step(
        &mut self,
        lock: &RwLock<State>,
        records_max: usize,
        valid: impl Fn(&State, &Self) -> bool,
    ) -> Result<Option<bool>, Error> {
        let mut chunk = Chunk { bytes: std::mem::take(&mut self.spare), ..Chunk::default() };
        if let Phase::Records(from) = &self.phase {
            self.read(&view_of(lock), &from.clone(), records_max, &mut chunk)?;
        }
        let state = lock.read();
        if !valid(&state, self) {
            return Ok(None);
        }
        self.phase = match std::mem::replace(&mut self.phase, Phase::Done) {
            Phase::Keys(from) => {
                let next = self.search_live_key(&state.index, &from);
                drop(state);
                match next {
                    Some(next) => Phase::Keys(next),
                    None => {
                        self.live_at = self.revision_of_kept(lock)?;
                        Phase::Records(Box::default())
                    }
                }
            }
            Phase::Records(_) => self.hash_chunk(&state.index, chunk)?,
            Phase::Stale(from) => {
                let stale = self.stale.get_or_insert_default();
                let next = state.index.visit_records(&from, -1, &mut |_, record| {
                    stale.remove(&record);
                });
                next.map_or(Phase::Done, Phase::Stale)
            }
            Phase::Done => Phase::Done,
        };
        Ok(Some(!matches!(self.phase, Phase::Done)))
    }

    pub(crate) fn done(&self) -> KeyValueHash {
        KeyValueHash {
            hash: self.crc,
            compact_revision: self.compact_revision,
            revision: self.revision,
            has_keys: self.has_keys,
        }
    }

    pub(crate) fn into_stale(self) -> BTreeSet<RecordKey> {
        self.stale.unwrap_or_default()
    }

    /// Sets `has_keys`, or returns the key at which the search continues.
    fn search_live_key(&mut self, index: &Index, from: &[u8]) -> Option<Box<[u8]>> {
        let walked_max = CHUNK_RECORDS.size();
        let mut walked = 0;
        let mut next = None;
        let keys = Keys { from, end: None };
        index.visit(keys, self.revision, &mut |key, located| {
            walked += 1;
            if located.is_some() {
                self.has_keys = true;
            } else if walked > walked_max {
                next = Some(key.into());
            } else {
                return ControlFlow::Continue(());
            }
            ControlFlow::Break(())
        });
        next
    }

    /// The value for `live_at`. etcd hashes the old records that a compaction at `revision` would
    /// keep, and all that are left if it would keep nothing. For the hash of a compaction, and only
    /// for that, a tombstone at its revision counts as kept.
    fn revision_of_kept(&self, lock: &RwLock<State>) -> Result<i64, Error> {
        let mut keeps_any = self.has_keys;
        if !keeps_any && self.stale.is_some() {
            // A revision that has records and leaves no key has a tombstone.
            let from = Revision::new(self.revision, 0).to_bytes();
            let view = view_of(lock);
            view.scan(Bucket::Key, &from, Some(&self.end()), &mut |_, _| {
                keeps_any = true;
                ControlFlow::Break(())
            })?;
        }
        Ok(if keeps_any { self.revision } else { self.compact_revision })
    }

    /// A key between the records of `revision` and the later ones.
    fn end(&self) -> [u8; 8] {
        self.revision.saturating_add(1).max(0).to_be_bytes()
    }

    /// Hashes the records after the compaction where they are, because they need no lookup. The
    /// others go into the chunk.
    fn read(
        &mut self,
        view: &View,
        from: &[u8],
        records_max: usize,
        chunk: &mut Chunk,
    ) -> Result<(), Error> {
        let is_newer = |key: &[u8]| {
            RecordKey::from_bytes(key).is_ok_and(|key| key.revision.main > self.compact_revision)
        };
        let mut records = 0;
        let mut bytes = 0;
        view.scan(Bucket::Key, from, Some(&self.end()), &mut |key, value| {
            if records == records_max || bytes >= CHUNK_BYTES {
                chunk.next = Some(key.into());
                return ControlFlow::Break(());
            }
            records += 1;
            bytes += key.len() + value.len();
            if chunk.records.is_empty() && is_newer(key) {
                self.crc = crc32c::crc32c_append(crc32c::crc32c_append(self.crc, key), value);
                return ControlFlow::Continue(());
            }
            chunk.bytes.extend_from_slice(key);
            chunk.bytes.extend_from_slice(value);
            chunk.records.push((key.len(), value.len()));
            ControlFlow::Continue(())
        })?;
        Ok(())
    }

    /// Returns the next phase.
    fn hash_chunk(&mut self, index: &Index, mut chunk: Chunk) -> Result<Phase, Error> {
        let mut rest = &chunk.bytes[..];
        for (key_len, value_len) in chunk.records {
            let (record, later) = rest.split_at(key_len + value_len);
            rest = later;
            let (key, value) = record.split_at(key_len);
            if self.rule(index, key, value)? {
                self.crc = crc32c::crc32c_append(self.crc, record);
            }
        }
        chunk.bytes.clear();
        self.spare = chunk.bytes;
        let has_stale = self.stale.as_ref().is_some_and(|stale| !stale.is_empty());
        Ok(match chunk.next {
            Some(next) => Phase::Records(next),
            None if has_stale => Phase::Stale(Box::default()),
            None => Phase::Done,
        })
    }

    /// Returns whether a record is part of the hash, and notes it if it is stale.
    ///
    /// etcd's rules (`storage/mvcc/hash.go`): all records above the compaction, and of the others
    /// the live ones. That excludes a tombstone at the compact revision itself, which old versions
    /// removed and new ones keep.
    fn rule(&mut self, index: &Index, key: &[u8], value: &[u8]) -> Result<bool, Error> {
        if RecordKey::from_bytes(key)?.revision.main > self.compact_revision {
            return Ok(true);
        }
        let (record, head) = read_record(key, value)?;
        let live = index.get(head.key, self.live_at);
        if !record.tombstone && live.is_some_and(|live| live.modified == record.revision) {
            return Ok(true);
        }
        if let Some(stale) = &mut self.stale
            && index.standing(head.key, record, self.compact_revision) == Standing::Unknown
        {
            stale.insert(record);
        }
        Ok(false)
    }
}

/// Holds the lock only while it takes the view.
fn view_of(lock: &RwLock<State>) -> View {
    lock.read().backend.view()
}
