//! The index: all keys and the revisions at which they changed.
//!
//! It is kept in memory and is loaded from its cache or from the records at start. A read first finds the records of
//! its keys at a revision here, then fetches them from the backend.
//!
//! ```text
//! put, tombstone ──► tree of keys ──► get, visit      at any revision
//!             └────► changes      ──► count           at the current revision: two ranks;
//!                                                     shortly before it: corrected by the
//!                                                     changes since then; else by a scan
//! ```
//!
//! It contains no locks and no records; the store guards it by a lock.

mod bulk;
mod changes;
mod entry;
mod history;
mod keys;
mod runs;
mod tree;

use std::ops::ControlFlow;

pub(crate) use bulk::{Decoder, Encoded};
pub(crate) use entry::{Located, Origin, Prior, Standing};
pub(crate) use runs::Runs;

use crate::{RecordKey, Revision};
use changes::Changes;
use entry::{Entry, Put};
use tree::{Node, Retain};

/// All keys in order, each with its revisions.
#[derive(Debug)]
pub(crate) struct Index {
    root: Node,
    changes: Changes,
    /// The highest main revision.
    last_main: i64,
}

impl Default for Index {
    fn default() -> Self {
        Self { root: Node::new(), changes: Changes::default(), last_main: 0 }
    }
}

/// The result of [`Index::put`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Inserted {
    pub origin: Origin,
    /// The record that was replaced, if the key was live.
    pub prior: Option<Prior>,
}

/// The result of [`Index::compact_leaf`].
#[derive(Debug)]
pub(crate) struct CompactedLeaf {
    /// The key at which to continue; `None` at the end.
    pub next: Option<Box<[u8]>>,
    /// Number of keys that were visited.
    pub keys_visited: usize,
}

/// A range of keys.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Keys<'a> {
    pub from: &'a [u8],
    /// The first key after the range; `None` for no end.
    pub end: Option<&'a [u8]>,
}

impl Index {
    /// Records a put. Revisions must be ascending.
    pub(crate) fn put(&mut self, key: &[u8], revision: Revision, leased: bool) -> Inserted {
        let put = Put { main: revision.main, sub: sub_of(revision), leased };
        let mut inserted =
            Inserted { origin: Origin { created: put.main, version: 1 }, prior: None };
        let (live, split) = self.root.upsert(
            key,
            &mut |entry| {
                inserted = Inserted { origin: entry.next_origin(put.main), prior: entry.current() };
                entry.put(put, inserted.origin);
                isize::from(inserted.prior.is_none())
            },
            &mut || Some(Entry::create(put)),
        );
        self.root.grow(split);
        self.changed(key, revision.main, live);
        inserted
    }

    /// Records the deletion of a key. Returns `None` and changes nothing if the key is not live.
    pub(crate) fn tombstone(&mut self, key: &[u8], revision: Revision) -> Option<Prior> {
        let sub = sub_of(revision);
        let mut prior = None;
        let (live, split) = self.root.upsert(
            key,
            &mut |entry| {
                prior = entry.current();
                if prior.is_none() {
                    return 0;
                }
                entry.tombstone(revision.main, sub);
                -1
            },
            &mut || None,
        );
        assert!(split.is_none(), "a tombstone adds no key");
        if prior.is_some() {
            self.changed(key, revision.main, live);
        }
        prior
    }

    /// Restores a put from its record at start. Records must come in the order of their revisions;
    /// one that the index has already is skipped.
    pub(crate) fn restore_put(
        &mut self,
        key: &[u8],
        revision: Revision,
        origin: Origin,
        leased: bool,
    ) {
        let put = Put { main: revision.main, sub: sub_of(revision), leased };
        let (_, split) = self.root.upsert(
            key,
            &mut |entry| {
                if entry.modified() >= revision {
                    return 0;
                }
                let live = isize::from(!entry.is_live());
                entry.put(put, origin);
                live
            },
            &mut || Some(Entry::restore(put, origin)),
        );
        self.root.grow(split);
        self.restored(revision.main);
    }

    /// Restores a deletion from its record at start. A tombstone that follows another is skipped.
    pub(crate) fn restore_tombstone(&mut self, key: &[u8], revision: Revision) {
        let sub = sub_of(revision);
        let (_, split) = self.root.upsert(
            key,
            &mut |entry| {
                let live = -isize::from(entry.is_live() && entry.modified() < revision);
                if live != 0 {
                    entry.tombstone(revision.main, sub);
                }
                live
            },
            &mut || Some(Entry::restore_tombstone(revision.main, sub)),
        );
        self.root.grow(split);
        self.restored(revision.main);
    }

    /// Finds the record of a key's value at revision `at`.
    pub(crate) fn get(&self, key: &[u8], at: i64) -> Option<Located> {
        self.root.get(key)?.locate(at)
    }

    /// Visits keys in order, each with its record at revision `at` if it was live then. May skip
    /// keys that were not.
    pub(crate) fn visit<'a>(
        &'a self,
        keys: Keys<'_>,
        at: i64,
        visitor: &mut dyn FnMut(&'a [u8], Option<Located>) -> ControlFlow<()>,
    ) {
        let _ = self.root.visit(keys.from, keys.end, at >= self.last_main, &mut |key, entry| {
            visitor(key, entry.locate(at))
        });
    }

    /// Whether a key has this record, and whether a compaction at `at` keeps it.
    pub(crate) fn standing(&self, key: &[u8], record: RecordKey, at: i64) -> Standing {
        let entry = self.root.get(key);
        entry.map_or(Standing::Unknown, |entry| entry.standing(record, at))
    }

    /// Visits the records that a compaction at `at` keeps, of a chunk of keys from `from` on. Returns
    /// the first key of the next chunk.
    pub(crate) fn visit_records(
        &self,
        from: &[u8],
        at: i64,
        visitor: &mut dyn FnMut(&[u8], RecordKey),
    ) -> Option<Box<[u8]>> {
        let mut visited = 0;
        let mut next = None;
        let _ = self.root.visit(from, None, false, &mut |key, entry| {
            if visited >= VISIT_CHUNK {
                next = Some(key.into());
                return ControlFlow::Break(());
            }
            visited += 1;
            for record in entry.records(at) {
                visitor(key, record);
                visited += 1;
            }
            ControlFlow::Continue(())
        });
        next
    }

    /// Counts the keys that are live at revision `at`, which must not be compacted.
    ///
    /// Takes logarithmic time at the current revision. For an earlier one, that number is corrected
    /// by the changes since then. Returns `None` if the log of changes does not reach back to `at`,
    /// or is so long that visiting the keys is cheaper; the caller then does that, in steps of its
    /// choice.
    pub(crate) fn count(&self, keys: Keys<'_>, at: i64) -> Option<usize> {
        if keys.end.is_some_and(|end| end <= keys.from) {
            return Some(0);
        }
        let above = keys.end.map_or_else(|| self.root.live(), |end| self.root.rank(end));
        let current = above - self.root.rank(keys.from);
        if at >= self.last_main {
            return Some(current);
        }
        let changes =
            self.changes.since(at).filter(|changes| changes.len() <= current.max(WALK_MIN))?;
        let corrected = changes.fold(current as i64, |count, change| {
            let inside = *change.key >= *keys.from && keys.end.is_none_or(|end| *change.key < *end);
            count - if inside { i64::from(change.live) } else { 0 }
        });
        Some(
            usize::try_from(corrected)
                .expect("the log has no more creations in the range than live keys"),
        )
    }

    /// Removes the revisions that no read at `at` or later needs from the leaf that contains
    /// `from`, and appends them to `removed`, for each key the oldest first. Stops, possibly within
    /// the leaf, once `removed` has `removed_max` records.
    pub(crate) fn compact_leaf(
        &mut self,
        at: i64,
        from: &[u8],
        removed_max: usize,
        removed: &mut Vec<RecordKey>,
    ) -> CompactedLeaf {
        let mut keys_visited = 0;
        let next = self.root.retain_in_leaf(from, &mut |entry| {
            if keys_visited > 0 && removed.len() >= removed_max {
                return Retain::Stop;
            }
            keys_visited += 1;
            if entry.compact(at, removed) { Retain::Keep } else { Retain::Remove }
        });
        self.root.shrink();
        CompactedLeaf { next, keys_visited }
    }

    fn changed(&mut self, key: &[u8], main: i64, live: isize) {
        assert!(
            main >= self.last_main,
            "revision {main} is below the last one, {}",
            self.last_main
        );
        self.last_main = main;
        if live != 0 {
            self.changes.push(key, main, live as i8);
        }
    }

    fn restored(&mut self, main: i64) {
        self.last_main = self.last_main.max(main);
        self.changes.forget_before(self.last_main);
    }

    #[cfg(test)]
    pub(crate) fn check(&self) -> usize {
        self.root.check(&[], None, true).0
    }
}

/// Keys and records after which [`Index::visit_records`] returns, so that writers wait for about
/// 100 µs. The records of one key are not divided.
const VISIT_CHUNK: usize = 4096;

/// Up to this many changes are always cheaper than visiting the keys, many of which may be deleted.
const WALK_MIN: usize = 256;

pub(crate) fn sub_of(revision: Revision) -> u32 {
    u32::try_from(revision.sub).expect("sub-revisions are below 2^32: restore rejects larger ones")
}

#[cfg(test)]
mod tests;
