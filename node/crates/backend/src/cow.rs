//! Copy-on-write: applies a batch to a tree, from the leaves up.
//!
//! ```text
//!   branch  [a b c d]           b and c have changes, sorted by key
//!            │ │ │ │            a, d: unchanged
//!           ─┘ │ │ └─           b, c: read and merged with their changes, joined with a neighbour
//!              ▼ ▼              if too small, split at page size, and written to free pages;
//!           [..][..]            the new page numbers go into a new copy of the branch
//! ```
//! Only pages on the path to a change are read or written. Old pages are never overwritten.

use std::borrow::Cow;

use bytes::Bytes;

use crate::bucket::{Bucket, FILL_PERCENT_DEFAULT};
use crate::checksum::{self, Link, PageSum};
use crate::error::{Damage, Error};
use crate::freelist::Allocator;
use crate::key::Key;
use crate::node::{Child, Entry, Node};
use crate::page::{BUCKET_HEADER_BYTES, ELEMENT_BUCKET, Page};
use crate::page_writer::PageWriter;
use crate::pages::{DEPTH_MAX, Pages};
use crate::tree::{Replaced, Root, RootEntry, Tree};

/// A branch with this many changed children, as in a compaction, reads them ahead.
const READ_AHEAD_CHILDREN_MIN: usize = 8;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Change<'b> {
    pub(crate) key: &'b [u8],
    /// `None` deletes the key.
    pub(crate) value: Option<&'b [u8]>,
}

/// Changes of one bucket, sorted, at most one for each key.
#[derive(Debug)]
pub(crate) struct BucketChanges<'b> {
    pub(crate) name: &'b [u8],
    pub(crate) fill_percent: usize,
    /// If given, the new sequence in the bucket's header.
    pub(crate) sequence: Option<u64>,
    pub(crate) changes: Vec<Change<'b>>,
}

/// The children of a branch that these changes belong to. Only a hint, so damage ends the list.
fn changed_children(branch: &Page<'_>, mut changes: &[Change<'_>]) -> Vec<usize> {
    let mut children = Vec::new();
    while let [first, rest @ ..] = changes
        && let Ok(index) = branch.child_for(first.key)
    {
        children.push(index);
        let next = (index + 1 < branch.count()).then(|| branch.branch_element(index + 1));
        let Some(Ok((next, _))) = next else { break };
        changes = &rest[rest.partition_point(|change| change.key < next)..];
    }
    children
}

/// The rewrite of a tree by one transaction.
#[derive(Debug)]
pub(crate) struct Rewrite<'a, 'w> {
    pages: &'a Pages,
    /// Old pages from which entries are copied.
    old: Vec<Cow<'a, [u8]>>,
    pub(crate) allocator: Allocator<'w>,
    pub(crate) writer: PageWriter<'w>,
    /// Pages that are not part of the new tree.
    pub(crate) freed: Vec<Replaced>,
    /// Pages that were written, without their overflow pages.
    pub(crate) written: Vec<u64>,
    fill_percent: usize,
}

impl<'a, 'w> Rewrite<'a, 'w> {
    pub(crate) fn new(
        pages: &'a Pages,
        allocator: Allocator<'w>,
        writer: PageWriter<'w>,
    ) -> Rewrite<'a, 'w> {
        Rewrite {
            pages,
            old: Vec::new(),
            allocator,
            writer,
            freed: Vec::new(),
            written: Vec::new(),
            fill_percent: FILL_PERCENT_DEFAULT,
        }
    }

    /// Writes all changes and a new root bucket, and returns its page. Creates those of etcd's
    /// buckets that the file does not have yet; etcd creates them all at start.
    pub(crate) fn run(
        &mut self,
        base: &'a Tree,
        batch: &[BucketChanges<'_>],
    ) -> Result<Link, Error> {
        let mut entries = base.entries.clone();
        let known = Bucket::ALL.iter().map(|bucket| bucket.name());
        for name in known.chain(batch.iter().map(|bucket| bucket.name)) {
            if let Err(at) = entries.binary_search_by(|entry| entry.name.as_ref().cmp(name)) {
                let value = Bytes::from(inline_value(0, &Node::Leaf(Vec::new()), &[]));
                let name = Bytes::copy_from_slice(name);
                entries.insert(at, RootEntry { name, flags: ELEMENT_BUCKET, value, sum: None });
            }
        }
        for bucket in batch {
            let entry = entries
                .iter_mut()
                .find(|entry| entry.name == bucket.name)
                .expect("every bucket of the batch was added above");
            let (root, sequence) =
                entry.bucket(base.meta.root).map_err(|damage| self.pages.explain(damage))?;
            let sequence = bucket.sequence.unwrap_or(sequence);
            // The page must live as long as the old tree, so an inline one is copied; it has at
            // most a quarter of a page.
            let page = match root {
                Root::Page(link) => self.take(link)?,
                Root::Inline(bytes) => {
                    Page::parse_inline(Cow::Owned(bytes.to_vec()), base.meta.root)
                        .map_err(|damage| self.pages.explain(damage))?
                }
            };
            self.fill_percent = bucket.fill_percent;
            let node = self.apply(page, &bucket.changes, 0)?.node;
            let (value, sum) = self.bucket_value(node, sequence)?;
            entry.value = value.into();
            entry.sum = sum;
        }
        self.freed.extend(&base.root_pages);
        self.fill_percent = FILL_PERCENT_DEFAULT;
        let root = entries
            .iter()
            .map(|entry| Entry::New {
                flags: entry.flags,
                key: &entry.name,
                value: &entry.value,
                child_sum: entry.sum,
            })
            .collect();
        let page = self.write_root(Node::Leaf(root))?;
        self.writer.flush()?;
        Ok(page)
    }

    /// Returns the value of a bucket: its header and, if the bucket is small, its contents (bbolt's
    /// rule: a single leaf of at most a quarter of a page, without nested buckets). Also returns
    /// the checksum of its root page.
    fn bucket_value(
        &mut self,
        node: Node<'_>,
        sequence: u64,
    ) -> Result<(Vec<u8>, Option<PageSum>), Error> {
        let inline = match &node {
            Node::Leaf(entries) => {
                node.bytes() <= self.pages.page_size / 4
                    && entries.iter().all(|entry| entry.flags() & ELEMENT_BUCKET == 0)
            }
            Node::Branch(children) => children.is_empty(),
        };
        if inline {
            let leaf = if node.is_empty() { Node::Leaf(Vec::new()) } else { node };
            return Ok((inline_value(sequence, &leaf, &self.old), None));
        }
        let root = self.write_root(node)?;
        let mut value = root.id.to_le_bytes().to_vec();
        value.extend_from_slice(&sequence.to_le_bytes());
        Ok((value, root.sum))
    }

    /// Writes a node that is not empty, and adds branches above it until there is a single root
    /// page.
    fn write_root(&mut self, mut node: Node<'_>) -> Result<Link, Error> {
        loop {
            // A branch with a single child is not needed.
            if let Node::Branch(children) = &node
                && let [only] = &children[..]
            {
                return Ok(only.link);
            }
            let mut above = Vec::new();
            self.write(&node, &mut above)?;
            node = Node::Branch(above);
        }
    }

    /// Reads a page of the old tree and marks it as freed, because the new tree replaces it.
    fn take(&mut self, link: Link) -> Result<Page<'a>, Error> {
        let page = self.pages.page(link).map_err(|damage| self.pages.explain(damage))?;
        self.freed.push(Replaced::of(&page));
        Ok(page)
    }

    fn apply<'b>(
        &mut self,
        page: Page<'a>,
        changes: &[Change<'b>],
        depth: usize,
    ) -> Result<Applied<'b>, Error> {
        let pages = self.pages;
        if depth > DEPTH_MAX {
            return Err(
                pages.explain(Damage::new(page.id(), format!("more than {DEPTH_MAX} levels")))
            );
        }
        if page.is_leaf() {
            self.apply_to_leaf(page, changes).map_err(|damage| pages.explain(damage))
        } else {
            self.apply_to_branch(&page, changes, depth)
        }
    }

    fn apply_to_leaf<'b>(
        &mut self,
        page: Page<'a>,
        changes: &[Change<'b>],
    ) -> Result<Applied<'b>, Damage> {
        let at = self.old.len() as u32;
        let mut entries = Vec::with_capacity(page.count() + changes.len());
        let mut shrunk = false;
        let mut changes = changes.iter().peekable();
        let new = |change: &Change<'b>| {
            change.value.map(|value| Entry::New {
                flags: 0,
                key: change.key,
                value,
                child_sum: None,
            })
        };
        for index in 0..page.count() {
            let element = page.leaf_element(index)?;
            if index > 0 && page.key(index - 1)? >= element.key {
                return Err(Damage::new(page.id(), format!("element {index} is out of order")));
            }
            while let Some(change) = changes.next_if(|change| change.key < element.key) {
                entries.extend(new(change));
            }
            if let Some(change) = changes.next_if(|change| change.key == element.key) {
                if element.is_bucket() {
                    let key = element.key.escape_ascii().to_string();
                    return Err(Damage::new(
                        page.id(),
                        format!("a bucket where a value is expected, under key {key}"),
                    ));
                }
                shrunk |= change.value.is_none();
                entries.extend(new(change));
            } else {
                let (flags, start, key, value) = page.leaf_range(index)?;
                entries.push(Entry::Old {
                    page: at,
                    flags,
                    start,
                    key: key as u32,
                    value: value as u32,
                    child_sum: element.is_bucket().then(|| page.child_sum(index)).flatten(),
                });
            }
        }
        entries.extend(changes.filter_map(new));
        self.old.push(page.into_bytes());
        Ok(Applied { node: Node::Leaf(entries), shrunk })
    }

    fn apply_to_branch<'b>(
        &mut self,
        page: &Page<'a>,
        mut changes: &[Change<'b>],
        depth: usize,
    ) -> Result<Applied<'b>, Error> {
        let pages = self.pages;
        let explain = |damage| pages.explain(damage);
        let changed = changed_children(page, changes);
        if changed.len() >= READ_AHEAD_CHILDREN_MIN {
            pages.read_ahead(page, changed.into_iter());
        }
        let mut out = Vec::with_capacity(page.count() + 8);
        // The last changed child, not written yet because it may have to be joined with the next
        // one.
        let mut held: Option<Applied<'b>> = None;
        // Whether the last child in `out` is unchanged from the old tree.
        let mut untouched = false;
        let mut shrunk = false;
        for index in 0..page.count() {
            let (key, id) = page.branch_element(index).map_err(explain)?;
            let next = if index + 1 < page.count() {
                Some(page.branch_element(index + 1).map_err(explain)?.0)
            } else {
                None
            };
            if next.is_some_and(|next| next <= key) {
                return Err(explain(Damage::new(
                    page.id(),
                    format!("element {} is out of order", index + 1),
                )));
            }
            let mine = match (changes.first(), next) {
                (None, _) => &[],
                (Some(first), Some(next)) if first.key >= next => &[],
                (Some(_), Some(next)) => {
                    let (mine, rest) =
                        changes.split_at(changes.partition_point(|change| change.key < next));
                    changes = rest;
                    mine
                }
                (Some(_), None) => std::mem::take(&mut changes),
            };
            let join = held.as_ref().is_some_and(|held| self.is_underfull(held));
            if mine.is_empty() && !join {
                if let Some(held) = held.take() {
                    self.write(&held.node, &mut out)?;
                }
                let link = Link { id, sum: page.child_sum(index) };
                out.push(Child { key: Key::new(key), link });
                untouched = true;
                continue;
            }
            let child = self.apply_to_child(page, index, next, mine, depth)?;
            shrunk |= child.shrunk;
            if child.node.is_empty() {
                continue;
            }
            held = Some(match held {
                None => child,
                Some(before) if join || self.is_underfull(&child) => self.join(before, child)?,
                Some(before) => {
                    self.write(&before.node, &mut out)?;
                    untouched = false;
                    child
                }
            });
        }
        if let Some(mut last) = held {
            // If its left neighbour was changed too, that one is already written, and a page is
            // never written twice. The last child then stays small; the neighbour was not
            // underfull.
            if self.is_underfull(&last)
                && untouched
                && let Some(before) = out.pop()
            {
                let neighbour = self.take(before.link)?;
                let neighbour = self.apply(neighbour, &[], depth + 1)?;
                last = self.join(neighbour, last)?;
            }
            self.write(&last.node, &mut out)?;
        }
        shrunk |= out.len() < page.count();
        Ok(Applied { node: Node::Branch(out), shrunk })
    }

    fn apply_to_child<'b>(
        &mut self,
        page: &Page<'a>,
        index: usize,
        next: Option<&[u8]>,
        changes: &[Change<'b>],
        depth: usize,
    ) -> Result<Applied<'b>, Error> {
        let pages = self.pages;
        let explain = |damage| pages.explain(damage);
        let child = pages.child(page, index).map_err(explain)?;
        if child.count() > 0
            && let Some(next) = next
            && child.key(child.count() - 1).map_err(explain)? >= next
        {
            let what =
                format!("its last key is not below the next one in branch page {}", page.id());
            return Err(explain(Damage::new(child.id(), what)));
        }
        self.freed.push(Replaced::of(&child));
        self.apply(child, changes, depth + 1)
    }

    fn is_underfull(&self, applied: &Applied<'_>) -> bool {
        applied.shrunk && applied.node.is_underfull(self.pages.page_size, self.fill_percent)
    }

    fn join<'b>(&self, mut left: Applied<'b>, right: Applied<'b>) -> Result<Applied<'b>, Error> {
        match (&mut left.node, right.node) {
            (Node::Leaf(left), Node::Leaf(right)) => left.extend(right),
            (Node::Branch(left), Node::Branch(right)) => left.extend(right),
            _ => {
                let what = "the leaves below a branch are at different depths";
                return Err(self.pages.explain(Damage::new(
                    self.freed.last().map_or(0, |freed| freed.run.start),
                    what,
                )));
            }
        }
        left.shrunk |= right.shrunk;
        Ok(left)
    }

    /// Splits a node into pages, writes them, and adds them to the children of the branch above.
    fn write(&mut self, node: &Node<'_>, above: &mut Vec<Child>) -> Result<(), Error> {
        let page_size = self.pages.page_size;
        for range in node.split(page_size, self.fill_percent) {
            let count = node.range_bytes(&range).div_ceil(page_size) as u64;
            let run = self.allocator.take(count);
            let old = &self.old;
            let sum = self.writer.page(run, |page| {
                node.write(&range, run.start, (count - 1) as u32, old, page);
                checksum::write_trailer(page, run.start, |at| node.child_sum(range.start + at))
            })?;
            self.written.push(run.start);
            let key = Key::new(node.key(range.start, old));
            if above.last().is_some_and(|last| last.key >= key) {
                let what = format!("key {key:?} is out of order between two pages below a branch");
                return Err(self.pages.explain(Damage::new(
                    self.freed.last().map_or(0, |freed| freed.run.start),
                    what,
                )));
            }
            above.push(Child { key, link: Link { id: run.start, sum: Some(sum) } });
        }
        Ok(())
    }
}

/// A node after its changes were applied.
#[derive(Debug)]
struct Applied<'b> {
    node: Node<'b>,
    /// Whether the node, or one below it, lost entries.
    shrunk: bool,
}

fn inline_value(sequence: u64, leaf: &Node<'_>, old: &[Cow<'_, [u8]>]) -> Vec<u8> {
    let count = match leaf {
        Node::Leaf(entries) => entries.len(),
        Node::Branch(children) => children.len(),
    };
    let mut value = vec![0; BUCKET_HEADER_BYTES + leaf.bytes()];
    value[8..16].copy_from_slice(&sequence.to_le_bytes());
    leaf.write(&(0..count), 0, 0, old, &mut value[BUCKET_HEADER_BYTES..]);
    value
}
