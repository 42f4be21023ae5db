//! The queue of one lock: its keys in the order of their creation, and the calls that wait with them.
//!
//! It is a function of the events of these keys. An event costs a logarithm of their number, and
//! concerns only the waiters of its own key and of the oldest one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use api::mvccpb::KeyValue;
use bytes::Bytes;
use mvcc::watch::Change;

/// The memory of a key in [`Keys`], in addition to the key itself.
const KEY_OVERHEAD_BYTES: usize = 192;

/// How a wait ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// No key of the lock is older than that of the waiter.
    First,
    /// The key was deleted. It may exist again, with another create revision.
    Gone,
}

/// Identifies a waiter. Several can wait with the same key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket {
    /// The create revision of its key.
    pub created: i64,
    pub id: u64,
}

/// The keys of a lock at one revision.
#[derive(Default)]
pub(crate) struct Keys {
    /// 0 until the keys have been read.
    revision: i64,
    created: BTreeMap<Bytes, i64>,
    by_age: BTreeSet<(i64, Bytes)>,
    bytes: usize,
}

/// The keys of a lock, and its waiters of type `W`.
pub(crate) struct Queue<W> {
    keys: Keys,
    waiters: BTreeMap<Ticket, (Bytes, W)>,
}

impl Keys {
    /// `kvs` are all keys of the lock at `revision`.
    pub(crate) fn new(revision: i64, kvs: &[KeyValue]) -> Self {
        let mut keys = Self { revision, ..Self::default() };
        for kv in kvs {
            keys.insert(kv);
        }
        keys
    }

    /// Returns the create revision, unless the key is known already.
    fn insert(&mut self, kv: &KeyValue) -> Option<i64> {
        if self.created.contains_key(&kv.key) {
            return None;
        }
        // A slice would keep the whole log entry in memory.
        let key = Bytes::copy_from_slice(&kv.key);
        self.bytes += key.len() + KEY_OVERHEAD_BYTES;
        self.created.insert(key.clone(), kv.create_revision);
        self.by_age.insert((kv.create_revision, key));
        Some(kv.create_revision)
    }

    /// Returns the create revision that the key had.
    fn remove(&mut self, key: &Bytes) -> Option<i64> {
        let (key, created) = self.created.remove_entry(key)?;
        self.bytes -= key.len() + KEY_OVERHEAD_BYTES;
        self.by_age.remove(&(created, key));
        Some(created)
    }

    fn oldest(&self) -> Option<i64> {
        self.by_age.first().map(|(created, _)| *created)
    }

    /// `None` while the key must wait, also if its creation has not been applied here yet.
    fn turn(&self, key: &Bytes, created: i64) -> Option<Turn> {
        if created > self.revision {
            None
        } else if self.created.get(key) != Some(&created) {
            Some(Turn::Gone)
        } else {
            (self.oldest() == Some(created)).then_some(Turn::First)
        }
    }
}

impl<W> Default for Queue<W> {
    fn default() -> Self {
        Self { keys: Keys::default(), waiters: BTreeMap::new() }
    }
}

impl<W> Queue<W> {
    /// Adds a waiter, or returns its turn if that is decided already.
    pub(crate) fn join(&mut self, ticket: Ticket, key: Bytes, waiter: W) -> Option<Turn> {
        let turn = self.keys.turn(&key, ticket.created);
        if turn.is_none() {
            self.waiters.insert(ticket, (key, waiter));
        }
        turn
    }

    /// Removes a waiter. Its key keeps its place until it is deleted.
    pub(crate) fn leave(&mut self, ticket: Ticket) {
        self.waiters.remove(&ticket);
    }

    /// Replaces the keys. Removes and returns the waiters whose turn is decided.
    pub(crate) fn replace(&mut self, keys: Keys) -> Vec<(W, Turn)> {
        self.keys = keys;
        self.take_decided(0..=i64::MAX).collect()
    }

    /// Applies the changes of whole revisions, in order, except for those that the keys already
    /// include. Removes and returns the waiters whose turn is decided.
    pub(crate) fn apply<'a>(
        &mut self,
        changes: impl Iterator<Item = &'a Change>,
    ) -> Vec<(W, Turn)> {
        let included = self.keys.revision;
        let mut affected = BTreeSet::new();
        for change in changes.filter(|change| change.kv.mod_revision > included) {
            self.keys.revision = change.kv.mod_revision;
            affected.extend(if change.tombstone {
                self.keys.remove(&change.kv.key)
            } else {
                self.keys.insert(&change.kv)
            });
        }
        affected.extend(self.keys.oldest());
        let mut decided = Vec::new();
        for created in affected {
            decided.extend(self.take_decided(created..=created));
        }
        decided
    }

    /// Whether no call waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// The memory of the keys.
    pub(crate) fn key_bytes(&self) -> usize {
        self.keys.bytes
    }

    /// All waiters, the oldest first.
    pub(crate) fn into_waiters(self) -> impl Iterator<Item = W> {
        self.waiters.into_values().map(|(_, waiter)| waiter)
    }

    fn take_decided(&mut self, created: RangeInclusive<i64>) -> impl Iterator<Item = (W, Turn)> {
        let ticket = |created, id| Ticket { created, id };
        let tickets = ticket(*created.start(), 0)..=ticket(*created.end(), u64::MAX);
        let decided: Vec<(Ticket, Turn)> = self
            .waiters
            .range(tickets)
            .filter_map(|(ticket, (key, _))| Some((*ticket, self.keys.turn(key, ticket.created)?)))
            .collect();
        decided
            .into_iter()
            .filter_map(|(ticket, turn)| Some((self.waiters.remove(&ticket)?.1, turn)))
    }
}

#[cfg(test)]
mod tests {
    use super::Turn::{First, Gone};
    use super::*;

    fn kv(key: &'static str, created: i64, modified: i64) -> KeyValue {
        KeyValue {
            key: key.into(),
            create_revision: created,
            mod_revision: modified,
            ..KeyValue::default()
        }
    }

    fn put(key: &'static str, created: i64, modified: i64) -> Change {
        Change { kv: kv(key, created, modified), tombstone: false, ..Change::default() }
    }

    fn delete(key: &'static str, revision: i64) -> Change {
        Change { kv: kv(key, 0, revision), tombstone: true, ..Change::default() }
    }

    fn join(queue: &mut Queue<&'static str>, key: &'static str, created: i64) -> Option<Turn> {
        queue.join(Ticket { created, id: 0 }, key.into(), key)
    }

    /// At revision 5, `z` holds the lock, and `c`, `b` and `a` wait in this order.
    fn queue() -> Queue<&'static str> {
        let mut queue = Queue::default();
        for (key, created) in [("c", 3), ("b", 4), ("a", 5)] {
            assert_eq!(join(&mut queue, key, created), None);
        }
        let kvs = [kv("a", 5, 5), kv("b", 4, 4), kv("c", 3, 3), kv("z", 2, 2)];
        assert_eq!(queue.replace(Keys::new(5, &kvs)), []);
        queue
    }

    #[test]
    fn only_the_successor_or_the_owner_of_a_deleted_key_is_woken() {
        let mut queue = queue();
        assert_eq!(queue.apply([put("z", 2, 6)].iter()), []);
        assert_eq!(queue.apply([delete("b", 7)].iter()), [("b", Gone)]);
        assert_eq!(queue.apply([delete("z", 8)].iter()), [("c", First)]);
        assert_eq!(queue.apply([delete("c", 9)].iter()), [("a", First)]);
        assert_eq!(queue.apply([delete("a", 10)].iter()), []);
        assert!(queue.is_empty() && queue.key_bytes() == 0);
    }

    #[test]
    fn a_key_that_is_deleted_with_its_predecessor_or_created_again_does_not_win() {
        let changes = [delete("z", 6), delete("c", 6), put("c", 7, 7)];
        assert_eq!(queue().apply(changes.iter()), [("c", Gone), ("b", First)]);
    }

    #[test]
    fn a_waiter_may_join_before_or_after_the_events_of_its_key() {
        let mut queue = queue();
        assert_eq!(join(&mut queue, "z", 2), Some(First));
        assert_eq!(join(&mut queue, "d", 6), None);
        let changes = [put("d", 6, 6), delete("d", 7)];
        assert_eq!(queue.apply(changes.iter()), [("d", Gone)]);
        assert_eq!(join(&mut queue, "d", 6), Some(Gone));
    }

    #[test]
    fn keys_that_are_read_again_replace_the_events_up_to_their_revision() {
        let mut queue = queue();
        let keys = Keys::new(9, &[kv("a", 5, 5), kv("b", 4, 4), kv("c", 9, 9)]);
        assert_eq!(queue.replace(keys), [("c", Gone), ("b", First)]);
        assert_eq!(queue.apply([put("y", 1, 8), delete("b", 9)].iter()), []);
        assert_eq!(queue.apply([delete("b", 10)].iter()), [("a", First)]);
    }
}
