//! The revisions of one key of the index.
//!
//! The last revision is stored in the entry itself, together with the create revision and version,
//! which the next put needs. The older ones are in its [`History`]:
//!
//! ```text
//! older: [put 3 v1] [put 5 v2] [tombstone 9] [put 12 v1]    last: put 20 v2, created 12
//!        `------- generation 1 -----------'  `------------ generation 2 -------------'
//! ```
//!
//! A tombstone ends a generation. Compaction removes revisions from the left. If it removes the
//! beginning of a generation that has ended, the entry can no longer derive the create revision
//! (see [`Located::origin`]).

use prost::encoding::{decode_varint, encode_varint};

use super::history::{History, Older};
use crate::{RecordKey, Revision};

/// The position of the record that holds a key's value at some revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Located {
    /// The revision of the record.
    pub modified: Revision,
    /// The create revision and version of the key at that record. `None` if the record is in an
    /// ended generation whose beginning was removed by a compaction or is missing after a restart;
    /// the record itself contains both.
    pub origin: Option<Origin>,
    /// False if the record has no lease. The index has this only for the last revision of a key.
    pub may_have_lease: bool,
}

/// Create revision and version of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    /// The revision at which the current generation began.
    pub created: i64,
    /// 1 at creation, incremented by each put.
    pub version: i64,
}

/// The record that a put or a tombstone replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Prior {
    pub modified: Revision,
    /// Whether that record has a lease.
    pub leased: bool,
}

/// What a record of the database is to the index, given the revision of a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// The compaction keeps it.
    Needed,
    /// The compaction has yet to remove it.
    Obsolete,
    /// The index does not have it under its key.
    Unknown,
}

/// The low 62 bits hold the version; at one put per nanosecond they last 146 years.
const VERSION_MASK: u64 = (1 << 62) - 1;
const LEASED: u64 = 1 << 62;
const TOMBSTONE: u64 = 1 << 63;

/// The largest version stored in the state of an older revision; above it, the record must be read.
const OLDER_VERSION_MAX: u32 = u32::MAX >> 1;
const OLDER_TOMBSTONE: u32 = 1 << 31;

/// An entry has 40 bytes. Including its share of the node above and the unused capacity of the leaf,
/// a key takes less than 62 bytes in addition to its own (tested).
#[derive(Debug)]
pub(super) struct Entry {
    /// Also has the sub-revision of the last revision. That numbers the changes of one transaction,
    /// which are in memory together: 32 bits are enough. Larger ones are rejected at start.
    history: History,
    main: i64,
    /// Create revision of the last revision; 0 for a tombstone.
    created: i64,
    /// Version (0 for a tombstone), whether leased, whether a tombstone.
    state: u64,
}

/// The part of a put that the index stores.
#[derive(Clone, Copy, Debug)]
pub(super) struct Put {
    pub(super) main: i64,
    pub(super) sub: u32,
    pub(super) leased: bool,
}

impl Entry {
    /// A key with its first put.
    pub(super) fn create(put: Put) -> Self {
        Self::restore(put, Origin { created: put.main, version: 1 })
    }

    /// A key that has this put as its first record.
    pub(super) fn restore(put: Put, origin: Origin) -> Self {
        let mut entry = Self::restore_tombstone(put.main, put.sub);
        entry.set_last(put, origin);
        entry
    }

    /// A key that has this tombstone as its first record.
    pub(super) fn restore_tombstone(main: i64, sub: u32) -> Self {
        Self { history: History::with_capacity(0, sub), main, created: 0, state: TOMBSTONE }
    }

    pub(super) fn is_live(&self) -> bool {
        self.state & TOMBSTONE == 0
    }

    /// The last revision, if the key is live.
    pub(super) fn current(&self) -> Option<Prior> {
        self.is_live()
            .then(|| Prior { modified: self.modified(), leased: self.state & LEASED != 0 })
    }

    /// The create revision and version that a put at revision `main` gets.
    pub(super) fn next_origin(&self, main: i64) -> Origin {
        if self.is_live() {
            Origin { created: self.created, version: self.version() + 1 }
        } else {
            Origin { created: main, version: 1 }
        }
    }

    pub(super) fn put(&mut self, put: Put, origin: Origin) {
        self.push_older();
        self.set_last(put, origin);
    }

    pub(super) fn tombstone(&mut self, main: i64, sub: u32) {
        self.push_older();
        self.main = main;
        self.created = 0;
        self.state = TOMBSTONE;
        self.history.set_last_sub(sub);
    }

    /// Finds the record of the key's value at revision `at`.
    pub(super) fn locate(&self, at: i64) -> Option<Located> {
        if self.main <= at {
            return self.is_live().then(|| Located {
                modified: self.modified(),
                origin: Some(Origin { created: self.created, version: self.version() }),
                may_have_lease: self.state & LEASED != 0,
            });
        }
        let older = self.history.revisions();
        let place = older.partition_point(|revision| revision.main <= at).checked_sub(1)?;
        let found = older[place];
        (!found.is_tombstone()).then(|| Located {
            modified: found.revision(),
            origin: self.origin_of(place),
            may_have_lease: true,
        })
    }

    /// Removes the revisions that no read at `at` or later needs and appends them to `removed`,
    /// oldest first. Returns whether any revision is left.
    pub(super) fn compact(&mut self, at: i64, removed: &mut Vec<RecordKey>) -> bool {
        let cut = self.obsolete(at);
        removed.extend((0..cut).map(|place| self.record(place)));
        if cut > self.history.revisions().len() {
            return false;
        }
        self.history.remove_first(cut);
        true
    }

    /// The records that a compaction at `at` keeps, oldest first.
    pub(super) fn records(&self, at: i64) -> impl Iterator<Item = RecordKey> {
        (self.obsolete(at)..=self.history.revisions().len()).map(|place| self.record(place))
    }

    /// Whether the key has this record, and whether a compaction at `at` keeps it.
    pub(super) fn standing(&self, record: RecordKey, at: i64) -> Standing {
        let older = self.history.revisions();
        let place = older.partition_point(|older| older.revision() < record.revision);
        if self.record(place) != record {
            Standing::Unknown
        } else if place < self.obsolete(at) {
            Standing::Obsolete
        } else {
            Standing::Needed
        }
    }

    /// The number of revisions, from the oldest on, that no read at `at` or later needs.
    fn obsolete(&self, at: i64) -> usize {
        let older = self.history.revisions();
        let below = if self.main <= at {
            older.len() + 1
        } else {
            older.partition_point(|revision| revision.main <= at)
        };
        let Some(newest_below) = below.checked_sub(1) else {
            return 0;
        };
        // The newest record at or below `at` stays, unless it is a tombstone below `at`.
        let newest = self.record(newest_below);
        let dead = newest.tombstone && newest.revision.main < at;
        if dead { below } else { newest_below }
    }

    /// Appends the form for the cache: all numbers as varints.
    pub(super) fn encode(&self, bytes: &mut Vec<u8>) {
        // The flags are moved to the lowest bits, so that the numbers stay short.
        let state = self.state.rotate_left(2);
        let main = self.main as u64;
        let created = self.created as u64;
        let older = self.history.revisions();
        let sub = self.history.last_sub();
        for number in [main, sub.into(), created, state, older.len() as u64] {
            encode_varint(number, bytes);
        }
        for older in older.iter() {
            let state = older.state.rotate_left(1);
            for number in [older.main as u64, older.sub.into(), state.into()] {
                encode_varint(number, bytes);
            }
        }
    }

    /// Reads the result of [`Entry::encode`].
    pub(super) fn decode(bytes: &mut &[u8]) -> Option<Entry> {
        let bytes_max = bytes.len() as u64;
        let mut number = || decode_varint(bytes).ok();
        let main = number()? as i64;
        let sub = number()? as u32;
        let created = number()? as i64;
        let state = number()?.rotate_right(2);
        let older_len = u32::try_from(number().filter(|len| *len <= bytes_max)?).ok()?;
        let mut history = History::with_capacity(older_len as usize, sub);
        for _ in 0..older_len {
            history.push(Older {
                main: number()? as i64,
                sub: number()? as u32,
                state: (number()? as u32).rotate_right(1),
            });
        }
        let older = history.revisions();
        let mains = older.iter().map(|older| older.main).chain([main]);
        let is_sorted = [1].into_iter().chain(mains).is_sorted();
        is_sorted.then_some(Entry { history, main, created, state })
    }

    #[cfg(test)]
    pub(super) fn older_bytes(&self) -> usize {
        self.history.heap_bytes()
    }

    pub(super) fn modified(&self) -> Revision {
        Revision { main: self.main, sub: i64::from(self.history.last_sub()) }
    }

    fn version(&self) -> i64 {
        (self.state & VERSION_MASK) as i64
    }

    /// The record at `place`; the last revision follows the older ones.
    fn record(&self, place: usize) -> RecordKey {
        match self.history.revisions().get(place) {
            Some(older) => {
                RecordKey { revision: older.revision(), tombstone: older.is_tombstone() }
            }
            None => RecordKey { revision: self.modified(), tombstone: !self.is_live() },
        }
    }

    fn set_last(&mut self, put: Put, origin: Origin) {
        let leased = if put.leased { LEASED } else { 0 };
        self.state = (origin.version as u64 & VERSION_MASK) | leased;
        self.main = put.main;
        self.created = origin.created;
        self.history.set_last_sub(put.sub);
    }

    fn push_older(&mut self) {
        let last = Older {
            main: self.main,
            sub: self.history.last_sub(),
            state: if self.is_live() {
                (self.version() as u64).min(u64::from(OLDER_VERSION_MAX)) as u32
            } else {
                OLDER_TOMBSTONE
            },
        };
        self.history.push(last);
    }

    fn origin_of(&self, place: usize) -> Option<Origin> {
        let older = self.history.revisions();
        let version = older[place].state;
        // No put has version 0, except in a damaged file.
        if version == 0 || version == OLDER_VERSION_MAX {
            return None;
        }
        let version = i64::from(version);
        // The first put of the generation, if it is still in the list.
        if let Some(start) = (place as i64).checked_sub(version - 1).filter(|start| *start >= 0) {
            return Some(Origin { created: older[start as usize].main, version });
        }
        // Otherwise take it from the last revision, if that belongs to the same generation. It does
        // exactly if the version grew by one with every revision in between.
        let distance = (older.len() - place) as i64;
        (self.is_live() && self.version() - version == distance)
            .then_some(Origin { created: self.created, version })
    }
}

impl Older {
    fn is_tombstone(self) -> bool {
        self.state & OLDER_TOMBSTONE != 0
    }

    fn revision(self) -> Revision {
        Revision { main: self.main, sub: i64::from(self.sub) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_has_40_bytes() {
        assert_eq!(size_of::<Entry>(), 40);
        assert_eq!(size_of::<Older>(), 16);
    }
}
