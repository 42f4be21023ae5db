//! The keys of a store at its revisions, read in pages.

use std::collections::VecDeque;
use std::fmt;
use std::ops::RangeInclusive;

use anyhow::{Result, ensure};
use api::mvccpb::KeyValue;
use bytes::Bytes;

use crate::unread::Unread;

/// The limit of a page adapts, so that it has about this size.
const PAGE_BYTES: usize = 4 << 20;
/// The limit of the first page, since values may have megabytes.
const PAGE_KEYS_FIRST: usize = 16;
/// Bounds a page in which large values follow small ones.
const PAGE_KEYS_MAX: usize = 500;

/// A cluster, or the database of a backup.
pub trait History {
    /// The first keys of a range at a revision, where 0 is the current one.
    ///
    /// # Errors
    /// [`Compacted`], or any failure to read.
    fn page(&self, range: &KeyRange, revision: i64, limit: usize) -> Result<Page>;
}

/// The running cluster.
pub trait Live: History {
    /// The current revision.
    ///
    /// # Errors
    /// Any failure to read.
    fn revision(&self) -> Result<i64>;

    /// Calls `visit` with the key and the revision of each deletion that is not compacted.
    ///
    /// # Errors
    /// Any failure to read.
    fn deletions(
        &self,
        range: &KeyRange,
        revisions: RangeInclusive<i64>,
        visit: &mut dyn FnMut(&[u8], i64),
    ) -> Result<()>;
}

/// Keys in order, and whether the range may have more.
pub struct Page {
    pub pairs: Vec<KeyValue>,
    pub has_more: bool,
}

/// The error for a revision that no source has, with what to do.
#[derive(Debug)]
pub struct Compacted(pub String);

impl std::error::Error for Compacted {}

impl fmt::Display for Compacted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A range as in etcd's requests: an empty end selects one key, and `\0` all keys from the start on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRange {
    pub start: Bytes,
    pub end: Bytes,
}

impl KeyRange {
    /// One key.
    pub fn key(key: &[u8]) -> Self {
        Self { start: Bytes::copy_from_slice(key), end: Bytes::new() }
    }

    /// The keys that begin with these bytes.
    pub fn prefix(prefix: &[u8]) -> Self {
        let start = if prefix.is_empty() { b"\0" } else { prefix };
        Self { start: Bytes::copy_from_slice(start), end: api::prefix_end(prefix).into() }
    }

    /// The part of this range after a key.
    pub(crate) fn after(&self, key: &[u8]) -> Self {
        Self { start: [key, b"\0"].concat().into(), end: self.end.clone() }
    }
}

/// A history at one revision.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub history: &'a dyn History,
    pub revision: i64,
}

impl<'a> View<'a> {
    /// The same history at another revision.
    pub(crate) fn at(self, revision: i64) -> Self {
        Self { revision, ..self }
    }

    /// Reads one key.
    ///
    /// # Errors
    /// Those of the history.
    pub fn get(self, key: &[u8]) -> Result<Option<KeyValue>> {
        self.first(&KeyRange::key(key))
    }

    pub(crate) fn first(self, range: &KeyRange) -> Result<Option<KeyValue>> {
        Ok(self.history.page(range, self.revision, 1)?.pairs.into_iter().next())
    }

    /// Reads nothing yet.
    pub(crate) fn cursor(self, range: &KeyRange) -> Cursor<'a> {
        Cursor {
            view: self,
            unread: Unread::new(range.clone()),
            pairs: VecDeque::new(),
            limit: PAGE_KEYS_FIRST,
        }
    }
}

/// The keys of a range in order, with one page in memory.
pub(crate) struct Cursor<'a> {
    view: View<'a>,
    unread: Unread,
    pairs: VecDeque<KeyValue>,
    limit: usize,
}

impl Cursor<'_> {
    pub(crate) fn next(&mut self) -> Result<Option<KeyValue>> {
        self.peek()?;
        Ok(self.pairs.pop_front())
    }

    pub(crate) fn peek(&mut self) -> Result<Option<&KeyValue>> {
        while self.pairs.is_empty()
            && let Some(range) = self.unread.next_range()
        {
            let page = self.view.history.page(&range, self.view.revision, self.limit)?;
            let pairs = &page.pairs;
            if let Some(last) = pairs.last() {
                ensure!(last.key >= range.start, "the keys of a range are not in order");
                let bytes: usize = pairs.iter().map(|pair| pair.key.len() + pair.value.len()).sum();
                let fitting = pairs.len() * PAGE_BYTES / bytes.max(1);
                self.limit = fitting.clamp(1, PAGE_KEYS_MAX.min(4 * self.limit));
            }
            self.unread.pass(&range, &page);
            self.pairs = page.pairs.into();
        }
        Ok(self.pairs.front())
    }

    /// Passes all keys up to this one, and returns it if it exists.
    pub(crate) fn seek(&mut self, key: &[u8]) -> Result<Option<KeyValue>> {
        while self.peek()?.is_some_and(|pair| *pair.key < *key) {
            self.pairs.pop_front();
        }
        Ok(self.pairs.pop_front_if(|pair| *pair.key == *key))
    }
}

/// Whether a key proves that the state `then` of a revision is not the past of the cluster. A key that
/// is missing now proves nothing.
pub fn contradicts(revision: i64, then: Option<&KeyValue>, now: &KeyValue) -> bool {
    if now.mod_revision <= revision {
        return then != Some(now);
    }
    now.create_revision <= revision
        && then.is_none_or(|then| then.create_revision != now.create_revision)
}
