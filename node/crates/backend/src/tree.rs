//! The tree of one committed transaction, for reading.

use bytes::Bytes;

use crate::bucket::{BUCKETS, Bucket};
use crate::checksum::{self, Link, PageSum};
use crate::cursor::Cursor;
use crate::error::{Damage, Error};
use crate::freelist::Run;
use crate::meta::Meta;
use crate::page::{BUCKET_HEADER_BYTES, ELEMENT_BUCKET, Page, read_u64};
use crate::pages::{DEPTH_MAX, Pages};
use crate::{Applied, CONSISTENT_INDEX_KEY, TERM_KEY};

/// Maximum number of buckets. etcd has eleven; a file with more than this is not an etcd database,
/// and all entries are kept in memory.
const ROOT_ENTRIES_MAX: usize = 4096;

/// A tree with the meta page that refers to it. It is immutable: its pages are not reused while it
/// exists.
#[derive(Debug)]
pub(crate) struct Tree {
    pub(crate) pages: Pages,
    pub(crate) meta: Meta,
    /// All entries of the root bucket, sorted by name.
    pub(crate) entries: Vec<RootEntry>,
    /// The pages of the root bucket itself, which each commit replaces.
    pub(crate) root_pages: Vec<Replaced>,
    roots: [Option<Root>; BUCKETS],
    pub(crate) applied: Applied,
}

/// The leaf in which a read has found its record, or 0.
#[derive(Debug, Clone, Copy, Default)]
pub struct Near(u32);

/// Pages that a commit takes out of the tree.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Replaced {
    pub(crate) run: Run,
    pub(crate) is_covered: bool,
}

impl Replaced {
    pub(crate) fn of(page: &Page<'_>) -> Replaced {
        Replaced { run: page.run(), is_covered: page.is_covered }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct RootEntry {
    pub(crate) name: Bytes,
    pub(crate) flags: u32,
    pub(crate) value: Bytes,
    /// That of the bucket's root page.
    pub(crate) sum: Option<PageSum>,
}

/// The root of a bucket.
#[derive(Debug, Clone)]
pub(crate) enum Root {
    Page(Link),
    /// A whole leaf, stored in the bucket's value.
    Inline(Bytes),
}

impl RootEntry {
    /// Returns the root and sequence of the bucket. Entries of the root bucket must be buckets.
    pub(crate) fn bucket(&self, page: u64) -> Result<(Root, u64), Damage> {
        if self.flags & ELEMENT_BUCKET == 0 {
            return Err(Damage::new(
                page,
                format!("root bucket: entry {} is not a bucket", self.name.escape_ascii()),
            ));
        }
        bucket_header(&self.value, self.sum, page)
    }
}

/// Decodes the root and sequence from a bucket's value.
fn bucket_header(value: &Bytes, sum: Option<PageSum>, page: u64) -> Result<(Root, u64), Damage> {
    match (read_u64(value, 0), read_u64(value, 8)) {
        (Some(0), Some(sequence)) => {
            Ok((Root::Inline(value.slice(BUCKET_HEADER_BYTES..)), sequence))
        }
        (Some(id), Some(sequence)) => Ok((Root::Page(Link { id, sum }), sequence)),
        _ => Err(Damage::new(
            page,
            format!(
                "a bucket's value of {} bytes, expected {BUCKET_HEADER_BYTES} or more",
                value.len()
            ),
        )),
    }
}

impl Tree {
    /// Reads the root bucket of a transaction, which refers to the roots of all buckets.
    pub(crate) fn load(pages: Pages, meta: Meta) -> Result<Tree, Error> {
        Tree::load_inner(&pages, &meta).map_err(|damage| pages.explain(damage)).and_then(
            |(entries, root_pages, roots)| {
                let mut tree =
                    Tree { pages, meta, entries, root_pages, roots, applied: Applied::default() };
                tree.applied = tree.read_applied()?;
                Ok(tree)
            },
        )
    }

    #[expect(clippy::type_complexity, reason = "three parts of a Tree, used only here")]
    fn load_inner(
        pages: &Pages,
        meta: &Meta,
    ) -> Result<(Vec<RootEntry>, Vec<Replaced>, [Option<Root>; BUCKETS]), Damage> {
        let mut entries: Vec<RootEntry> = Vec::new();
        let mut runs = Vec::new();
        let mut todo = vec![(meta.root_link(), 0)];
        while let Some((link, depth)) = todo.pop() {
            let id = link.id;
            let page = pages.page(link)?;
            runs.push(Replaced::of(&page));
            if depth > DEPTH_MAX || runs.len() > ROOT_ENTRIES_MAX {
                return Err(Damage::new(id, "the pages of the root bucket form a cycle"));
            }
            if !page.is_leaf() {
                // In reverse order, because `todo` is a stack.
                for index in (0..page.count()).rev() {
                    todo.push((page.link(index)?, depth + 1));
                }
                continue;
            }
            for index in 0..page.count() {
                let element = page.leaf_element(index)?;
                if entries.last().is_some_and(|last| last.name >= element.key) {
                    return Err(Damage::new(
                        id,
                        format!("root bucket: element {index} is out of order"),
                    ));
                }
                if entries.len() == ROOT_ENTRIES_MAX {
                    return Err(Damage::new(id, format!("more than {ROOT_ENTRIES_MAX} buckets")));
                }
                entries.push(RootEntry {
                    name: Bytes::copy_from_slice(element.key),
                    flags: element.flags,
                    value: Bytes::copy_from_slice(element.value),
                    sum: page.child_sum(index),
                });
            }
        }
        let mut roots = [const { None }; BUCKETS];
        for entry in &entries {
            let (root, _) = entry.bucket(meta.root)?;
            if let Root::Inline(page) = &root {
                Page::parse_inline(page.as_ref().into(), meta.root)?;
            }
            if let Some(bucket) = Bucket::from_name(&entry.name) {
                roots[bucket.index()] = Some(root);
            }
        }
        Ok((entries, runs, roots))
    }

    /// The root of a bucket; `None` if the file does not have it yet.
    pub(crate) fn root(&self, bucket: Bucket) -> Option<&Root> {
        self.roots[bucket.index()].as_ref()
    }

    /// Reads the first page of a bucket.
    pub(crate) fn root_page<'a>(&'a self, root: &'a Root) -> Result<Page<'a>, Damage> {
        match root {
            Root::Page(link) => self.pages.page(*link),
            Root::Inline(bytes) => Page::parse_inline(bytes.as_ref().into(), self.meta.root),
        }
    }

    /// Returns a copy of the value of a key.
    pub(crate) fn get(
        &self,
        bucket: Bucket,
        key: &[u8],
        near: &mut Near,
    ) -> Result<Option<Bytes>, Error> {
        let Some(root) = self.root(bucket) else {
            return Ok(None);
        };
        if let (Bucket::Key, Root::Page(link)) = (bucket, root) {
            for first in [u64::from(near.0), link.id].into_iter().filter(|id| *id != 0) {
                match self.get_revision(first, key) {
                    Ok(Some((value, leaf))) => {
                        *near = Near(u32::try_from(leaf).unwrap_or(0));
                        return Ok(Some(value));
                    }
                    // `platform::without_disk` discards the result after a rejected read, so a
                    // second attempt must not succeed: its caller may already have sent it.
                    Err(error @ Damage::Io(_)) => return Err(self.pages.explain(error)),
                    Ok(None) | Err(Damage::Page { .. }) => {}
                }
            }
        }
        self.get_below(root, key).map_err(|damage| self.pages.explain(damage))
    }

    /// The fast way to a record of the bucket `key` and its leaf, which verifies only that record. A
    /// revision is written once, so an intact record with this key is the right one, however it was
    /// reached. `None` and a damaged page prove nothing.
    fn get_revision(&self, first: u64, key: &[u8]) -> Result<Option<(Bytes, u64)>, Damage> {
        let mut page = self.pages.unchecked(first)?;
        for _ in 0..DEPTH_MAX {
            if page.is_leaf() {
                let Ok(index) = page.search(key)? else { break };
                let value = page.leaf_element(index)?.value;
                let is_intact = checksum::is_intact_record(&page, index);
                return Ok(is_intact.then(|| (Bytes::copy_from_slice(value), page.id())));
            }
            let (_, child) = page.branch_element(page.child_for(key)?)?;
            page = self.pages.unchecked(child)?;
        }
        Ok(None)
    }

    fn get_below(&self, root: &Root, key: &[u8]) -> Result<Option<Bytes>, Damage> {
        let mut page = self.root_page(root)?;
        for _ in 0..DEPTH_MAX {
            if page.is_leaf() {
                let Ok(index) = page.search(key)? else {
                    return Ok(None);
                };
                let element = page.leaf_element(index)?;
                return Ok((!element.is_bucket()).then(|| Bytes::copy_from_slice(element.value)));
            }
            page = self.pages.child(&page, page.child_for(key)?)?;
        }
        Err(Damage::new(page.id(), format!("more than {DEPTH_MAX} levels: the pages form a cycle")))
    }

    /// The keys of the highest level of branches that has `count` of them, or of the lowest one.
    pub(crate) fn upper_keys(&self, bucket: Bucket, count: usize) -> Result<Vec<Vec<u8>>, Damage> {
        let Some(Root::Page(root)) = self.root(bucket) else {
            return Ok(Vec::new());
        };
        let mut level = vec![(Vec::new(), *root)];
        for _ in 0..DEPTH_MAX {
            let mut below = Vec::new();
            for (_, link) in level.iter().take_while(|_| level.len() < count) {
                let page = self.pages.page(*link)?;
                for index in (0..page.count()).filter(|_| !page.is_leaf()) {
                    below.push((page.key(index)?.to_vec(), page.link(index)?));
                }
            }
            if below.is_empty() {
                break;
            }
            level = below;
        }
        Ok(level.into_iter().map(|(key, _)| key).collect())
    }

    /// The links to the pages of all buckets, in the order of the file. It reads only the branches,
    /// because all leaves of a bucket have the same depth.
    pub(crate) fn links(&self) -> Result<Vec<Link>, Damage> {
        let mut links = Vec::new();
        let roots = self.entries.iter().map(|entry| entry.bucket(self.meta.root));
        let mut levels = vec![vec![self.meta.root_link()]];
        for root in roots {
            if let (Root::Page(link), _) = root? {
                levels.push(vec![link]);
            }
        }
        while let Some(mut level) = levels.pop() {
            level.sort_unstable();
            let mut below = Vec::new();
            for link in &level {
                let page = self.pages.page_without_records(*link)?;
                if page.is_leaf() {
                    break;
                }
                for index in 0..page.count() {
                    below.push(page.link(index)?);
                }
                if (links.len() + below.len()) as u64 > self.meta.high_water {
                    return Err(Damage::new(link.id, "the pages form a cycle"));
                }
            }
            links.append(&mut level);
            levels.extend((!below.is_empty()).then_some(below));
        }
        links.sort_unstable();
        Ok(links)
    }

    /// Returns a cursor at the first key of a bucket that is not below `from`.
    pub(crate) fn cursor<'a>(
        &'a self,
        root: Option<&'a Root>,
        from: &[u8],
    ) -> Result<Cursor<'a>, Damage> {
        match root {
            Some(root) => Cursor::seek(&self.pages, self.root_page(root)?, from),
            None => Ok(Cursor::empty(&self.pages)),
        }
    }

    fn read_applied(&self) -> Result<Applied, Error> {
        let number = |key: &[u8]| -> Result<u64, Error> {
            // As in etcd, a missing key means 0.
            let Some(value) = self.get(Bucket::Meta, key, &mut Near::default())? else {
                return Ok(0);
            };
            match value.first_chunk() {
                Some(bytes) if value.len() == 8 => Ok(u64::from_be_bytes(*bytes)),
                _ => Err(self.pages.explain(Damage::new(
                    self.meta.root,
                    format!("meta/{} has {} bytes, expected 8", key.escape_ascii(), value.len()),
                ))),
            }
        };
        Ok(Applied { index: number(CONSISTENT_INDEX_KEY)?, term: number(TERM_KEY)? })
    }
}
