//! Nodes: pages in memory before they are split and written.
//!
//! A leaf or branch larger than a page is split where it reaches 90 % of a page in the bucket
//! `key`, and 50 % elsewhere (bbolt's fill percent, as set by etcd). A node that falls below half
//! of that after deletions is merged with a neighbour.

use std::borrow::Cow;
use std::ops::Range;

use crate::checksum::{Link, PageSum, trailer_bytes};
use crate::key::Key;
use crate::page::{ELEMENT_BYTES, FLAG_BRANCH, FLAG_LEAF, PAGE_HEADER_BYTES, PageHeader};

/// A leaf entry of this many pages gets a leaf of its own, so that changes to its neighbours do not
/// rewrite it.
const LARGE_ENTRY_PAGES: usize = 8;

/// Maximum number of elements in a page: one below the number that bbolt rejects.
const ELEMENTS_MAX: usize = 0xFFFE;

/// An entry of a leaf, either in an old page or from the batch.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Entry<'b> {
    /// `page` is an index in the list of old pages.
    Old {
        page: u32,
        flags: u32,
        start: usize,
        key: u32,
        value: u32,
        /// For a bucket, that of its root page.
        child_sum: Option<PageSum>,
    },
    New {
        flags: u32,
        key: &'b [u8],
        value: &'b [u8],
        child_sum: Option<PageSum>,
    },
}

impl<'b> Entry<'b> {
    fn bytes(&self) -> usize {
        ELEMENT_BYTES
            + match self {
                Entry::Old { key, value, .. } => *key as usize + *value as usize,
                Entry::New { key, value, .. } => key.len() + value.len(),
            }
    }

    pub(crate) fn flags(&self) -> u32 {
        match self {
            Entry::Old { flags, .. } | Entry::New { flags, .. } => *flags,
        }
    }

    pub(crate) fn key<'p>(&self, old: &'p [Cow<'_, [u8]>]) -> &'p [u8]
    where
        'b: 'p,
    {
        match self {
            Entry::Old { page, start, key, .. } => {
                &old[*page as usize][*start..*start + *key as usize]
            }
            Entry::New { key, .. } => key,
        }
    }

    fn value<'p>(&self, old: &'p [Cow<'_, [u8]>]) -> &'p [u8]
    where
        'b: 'p,
    {
        match self {
            Entry::Old { page, start, key, value, .. } => {
                let start = *start + *key as usize;
                &old[*page as usize][start..start + *value as usize]
            }
            Entry::New { value, .. } => value,
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Child {
    pub(crate) key: Key,
    pub(crate) link: Link,
}

impl Child {
    fn bytes(&self) -> usize {
        ELEMENT_BYTES + self.key.as_ref().len()
    }
}

/// A node that will be written as one page, as several, or not at all.
#[derive(Debug)]
pub(crate) enum Node<'b> {
    Leaf(Vec<Entry<'b>>),
    Branch(Vec<Child>),
}

impl Node<'_> {
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn len(&self) -> usize {
        match self {
            Node::Leaf(entries) => entries.len(),
            Node::Branch(children) => children.len(),
        }
    }

    /// The size of the node if it were written as a single page.
    pub(crate) fn bytes(&self) -> usize {
        PAGE_HEADER_BYTES
            + match self {
                Node::Leaf(entries) => entries.iter().map(Entry::bytes).sum::<usize>(),
                Node::Branch(children) => children.iter().map(Child::bytes).sum(),
            }
    }

    /// Whether a node that has lost entries should be joined with its neighbour: if it is smaller
    /// than half of a newly filled page (bbolt's rule), or a branch with a single child.
    pub(crate) fn is_underfull(&self, page_size: usize, fill_percent: usize) -> bool {
        self.bytes() < page_size * fill_percent / 200
            || (matches!(self, Node::Branch(_)) && self.len() < 2)
    }

    /// Splits the node into pages: returns the entries of each.
    pub(crate) fn split(&self, page_size: usize, fill_percent: usize) -> Vec<Range<usize>> {
        match self {
            Node::Leaf(entries) => split(entries, Entry::bytes, page_size, fill_percent, 1, true),
            Node::Branch(children) => {
                split(children, Child::bytes, page_size, fill_percent, 2, false)
            }
        }
    }

    pub(crate) fn key<'p>(&'p self, index: usize, old: &'p [Cow<'_, [u8]>]) -> &'p [u8] {
        match self {
            Node::Leaf(entries) => entries[index].key(old),
            Node::Branch(children) => children[index].key.as_ref(),
        }
    }

    /// The checksum of the page that a child or a bucket refers to.
    pub(crate) fn child_sum(&self, index: usize) -> Option<PageSum> {
        match self {
            Node::Leaf(entries) => {
                let (Entry::Old { child_sum, .. } | Entry::New { child_sum, .. }) = entries[index];
                child_sum
            }
            Node::Branch(children) => children[index].link.sum,
        }
    }

    /// The size of a page with these entries, including its trailer.
    pub(crate) fn range_bytes(&self, range: &Range<usize>) -> usize {
        PAGE_HEADER_BYTES
            + trailer_bytes(range.len())
            + match self {
                Node::Leaf(entries) => {
                    entries[range.clone()].iter().map(Entry::bytes).sum::<usize>()
                }
                Node::Branch(children) => children[range.clone()].iter().map(Child::bytes).sum(),
            }
    }

    /// Encodes the entries of `range` as page `id`. `page` must be zeroed and large enough.
    pub(crate) fn write(
        &self,
        range: &Range<usize>,
        id: u64,
        overflow: u32,
        old: &[Cow<'_, [u8]>],
        page: &mut [u8],
    ) {
        let flags = if matches!(self, Node::Leaf(_)) { FLAG_LEAF } else { FLAG_BRANCH };
        // `split` returns no range longer than ELEMENTS_MAX.
        let count = range.len() as u16;
        PageHeader { id, flags, count, overflow }.write(page);
        let mut at = PAGE_HEADER_BYTES;
        let mut data = PAGE_HEADER_BYTES + range.len() * ELEMENT_BYTES;
        let word = |page: &mut [u8], at: usize, word: u32| {
            page[at..at + 4].copy_from_slice(&word.to_le_bytes())
        };
        match self {
            Node::Leaf(entries) => {
                for entry in &entries[range.clone()] {
                    let key = entry.key(old);
                    let value = entry.value(old);
                    word(page, at, entry.flags());
                    word(page, at + 4, (data - at) as u32);
                    word(page, at + 8, key.len() as u32);
                    word(page, at + 12, value.len() as u32);
                    page[data..data + key.len()].copy_from_slice(key);
                    data += key.len();
                    page[data..data + value.len()].copy_from_slice(value);
                    data += value.len();
                    at += ELEMENT_BYTES;
                }
            }
            Node::Branch(children) => {
                for child in &children[range.clone()] {
                    let key = child.key.as_ref();
                    word(page, at, (data - at) as u32);
                    word(page, at + 4, key.len() as u32);
                    page[at + 8..at + 16].copy_from_slice(&child.link.id.to_le_bytes());
                    page[data..data + key.len()].copy_from_slice(key);
                    data += key.len();
                    at += ELEMENT_BYTES;
                }
            }
        }
    }
}

/// Fills one page after the other up to `fill_percent`, but does not split what fits into one page.
/// Each page gets at least `keys_min` entries (two in a branch, otherwise the tree would not
/// converge).
fn split<T>(
    entries: &[T],
    bytes: impl Fn(&T) -> usize,
    page_size: usize,
    fill_percent: usize,
    keys_min: usize,
    leaf: bool,
) -> Vec<Range<usize>> {
    let total: usize = PAGE_HEADER_BYTES + entries.iter().map(&bytes).sum::<usize>();
    if entries.is_empty() {
        return Vec::new();
    }
    if total + trailer_bytes(entries.len()) <= page_size && entries.len() <= ELEMENTS_MAX {
        return vec![Range { start: 0, end: entries.len() }];
    }
    let threshold = page_size * fill_percent / 100;
    // The trailer takes the room that the fill percent leaves, so it rarely makes a file larger.
    let bytes_max = |count| threshold.min(page_size.saturating_sub(trailer_bytes(count)));
    let large = LARGE_ENTRY_PAGES * page_size;
    let mut ranges = Vec::with_capacity(total / threshold + 1);
    let mut start = 0;
    let mut filled = PAGE_HEADER_BYTES;
    for (index, entry) in entries.iter().enumerate() {
        let entry_bytes = bytes(entry);
        let here = index - start;
        let left = entries.len() - index;
        // Like bbolt, at least two keys per leaf even if they need overflow pages: this wastes less
        // space.
        let full = here >= 2 && filled + entry_bytes > bytes_max(here + 1) || here >= ELEMENTS_MAX;
        let apart = leaf && (filled >= large || entry_bytes >= large);
        if here >= keys_min && left >= keys_min && (full || apart) {
            ranges.push(start..index);
            start = index;
            filled = PAGE_HEADER_BYTES;
        }
        filled += entry_bytes;
    }
    ranges.push(start..entries.len());
    ranges
}
