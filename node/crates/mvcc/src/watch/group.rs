//! Watchers by key: finds the watchers of a changed key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::interval::{End, IntervalTree};

/// An estimate for a watcher and its entries in the maps of the hub.
pub const OVERHEAD_BYTES: usize = 512;

/// Identifies a watcher of the store; never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct WatcherKey(pub(super) u64);

/// The key or range of a watcher. It is small, since a store may have a million watchers of single keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Watched {
    Key(Arc<[u8]>),
    Range(Box<Range>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Range {
    from: Bytes,
    end: End,
}

impl Watched {
    /// Converts a client's key and range end; `None` for an empty range.
    pub(super) fn from_request(key: &Bytes, range_end: &Bytes) -> Option<Self> {
        // The keys are copied, because a slice would keep the whole request in memory.
        // The empty key stands for the smallest key.
        let key: &[u8] = if key.is_empty() { b"\0" } else { key };
        let range = |end| {
            let from = Bytes::copy_from_slice(key);
            Self::Range(Box::new(Range { from, end }))
        };
        match &range_end[..] {
            b"" => Some(Self::Key(key.into())),
            b"\0" => Some(range(None)),
            end => (key < end).then(|| range(Some(Bytes::copy_from_slice(end)))),
        }
    }

    /// The key and the range end of a request for these keys.
    pub(super) fn as_request(&self) -> (&[u8], &[u8]) {
        match self {
            Self::Key(key) => (key, b""),
            Self::Range(range) => (&range.from, range.end.as_deref().unwrap_or(b"\0")),
        }
    }

    /// The memory of a watcher of these keys.
    pub(super) fn watcher_bytes(&self) -> usize {
        OVERHEAD_BYTES
            + match self {
                Self::Key(key) => key.len(),
                Self::Range(range) => range.from.len() + range.end.as_ref().map_or(0, Bytes::len),
            }
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(own) => **own == *key,
            Self::Range(range) => {
                range.from <= key && range.end.as_ref().is_none_or(|end| key < &end[..])
            }
        }
    }
}

/// Watchers by key or range: single keys in a map, ranges in an interval tree.
#[derive(Debug, Default)]
pub(super) struct Group {
    keys: BTreeMap<Arc<[u8]>, Watchers>,
    ranges: IntervalTree<Watchers>,
    len: usize,
}

/// The watchers of one key or range. Most have one, which needs no allocation.
#[derive(Debug, Default)]
struct Watchers {
    /// Below all others.
    first: Option<WatcherKey>,
    others: BTreeSet<WatcherKey>,
}

impl Group {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn add(&mut self, watched: &Watched, watcher: WatcherKey) {
        let added = match watched {
            Watched::Key(key) => self.keys.entry(key.clone()).or_default().insert(watcher),
            Watched::Range(range) => self.ranges.entry(&range.from, &range.end).insert(watcher),
        };
        self.len += usize::from(added);
    }

    pub(super) fn remove(&mut self, watched: &Watched, watcher: WatcherKey) {
        let set = match watched {
            Watched::Key(key) => self.keys.get_mut(key),
            Watched::Range(range) => self.ranges.get_mut(&range.from, &range.end),
        };
        let Some(set) = set else { return };
        self.len -= usize::from(set.remove(watcher));
        if set.first.is_none() {
            match watched {
                Watched::Key(key) => drop(self.keys.remove(key)),
                Watched::Range(range) => self.ranges.remove(&range.from, &range.end),
            }
        }
    }

    /// Visits the watchers of a key.
    pub(super) fn visit(&self, key: &[u8], visitor: &mut dyn FnMut(WatcherKey)) {
        let mut visit = |set: &Watchers| {
            set.first.iter().chain(&set.others).for_each(|watcher| visitor(*watcher));
        };
        self.keys.get(key).into_iter().for_each(&mut visit);
        self.ranges.stab(key, &mut visit);
    }
}

impl Watchers {
    fn insert(&mut self, watcher: WatcherKey) -> bool {
        let Some(first) = self.first else {
            self.first = Some(watcher);
            return true;
        };
        self.first = Some(first.min(watcher));
        first != watcher && self.others.insert(first.max(watcher))
    }

    fn remove(&mut self, watcher: WatcherKey) -> bool {
        if self.first != Some(watcher) {
            return self.others.remove(&watcher);
        }
        self.first = self.others.pop_first();
        true
    }
}
