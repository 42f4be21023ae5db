//! Reads the leaves of a file while its bytes arrive.
//!
//! Which pages are in the tree is known only at the end. So each page that looks like a leaf is
//! verified, its elements go to the caller, and its outline stays in memory: a leaf with only the first
//! and the last key. The check of the tree then uses the outlines, and reads only the other pages
//! from the file. An outline depends only on the bytes at its position, so those of free pages do no
//! harm.

use std::borrow::Cow;
use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use platform::{MapSlice, Mapping};

use crate::bucket::Bucket;
use crate::checksum::{self, PageSum};
use crate::error::{Damage, Error};
use crate::meta::{META_BYTES, Meta};
use crate::page::{ELEMENT_BYTES, FLAG_LEAF, PAGE_HEADER_BYTES, Page, PageHeader};
use crate::pages::{Pages, Prechecked};
use crate::tree::{Root, Tree};
use crate::view::{View, Visit};

/// A larger leaf is read from the file.
const LEAF_BYTES_MAX: u64 = 16 << 20;

/// Gets the number of a leaf, which is never 0, and one of its keys with the value. After `false` the
/// leaf is left out, including its earlier elements.
pub type TakeElement<'f> = dyn FnMut(usize, &[u8], &[u8]) -> bool + 'f;

/// A file that is arriving.
#[derive(Debug)]
pub struct Arrival {
    leaves: Leaves,
    /// The number of the current page, its bytes so far, and how many are needed.
    id: u64,
    page: Vec<u8>,
    needed: usize,
}

/// The outlines of the leaves of a file. The default has none.
#[derive(Debug, Default)]
pub struct Leaves {
    meta: Option<Meta>,
    /// In the order of their numbers.
    pages: Vec<Outline>,
}

#[derive(Debug)]
struct Outline {
    id: u64,
    /// That of the whole leaf, which the check of the tree compares with the page above.
    sum: Option<PageSum>,
    bytes: Box<[u8]>,
}

impl Default for Arrival {
    fn default() -> Arrival {
        Arrival { leaves: Leaves::default(), id: 0, page: Vec::new(), needed: META_BYTES }
    }
}

impl Arrival {
    /// Takes the next bytes. Damage is no error here: it may be in a free page.
    pub fn push(&mut self, mut bytes: &[u8], take: &mut TakeElement<'_>) {
        while !bytes.is_empty() && self.page.len() < self.needed {
            let (part, rest) = bytes.split_at(bytes.len().min(self.needed - self.page.len()));
            self.page.extend_from_slice(part);
            bytes = rest;
            if self.page.len() == self.needed {
                self.read_page(take);
            }
        }
    }

    pub fn finish(self) -> Arc<Leaves> {
        Arc::new(self.leaves)
    }

    fn read_page(&mut self, take: &mut TakeElement<'_>) {
        let Some(meta) = self.leaves.meta else {
            // Without a valid meta page no more bytes are needed.
            self.leaves.meta = Meta::read(&self.page).ok();
            self.needed = self.leaves.meta.map_or(0, |meta| meta.page_size as usize);
            return;
        };
        let size = u64::from(meta.page_size);
        if let Some(header) = PageHeader::read(&self.page)
            && self.id >= 2
            && (header.id, header.flags) == (self.id, FLAG_LEAF)
        {
            let len = (1 + u64::from(header.overflow)) * size;
            if len == self.page.len() as u64 {
                let outline = self.read_leaf(take);
                self.leaves.pages.extend(outline);
            } else if len <= LEAF_BYTES_MAX {
                self.needed = len as usize;
                return;
            }
        }
        self.id += self.page.len() as u64 / size;
        self.page.clear();
        self.needed = size as usize;
    }

    fn read_leaf(&self, take: &mut TakeElement<'_>) -> Option<Outline> {
        let mut page = Page::parse(Cow::Borrowed(&self.page), self.id).ok()?;
        let sum = checksum::check_page(&mut page, None).ok()?;
        checksum::check_records(&page).ok()?;
        let mut last: &[u8] = &[];
        for index in 0..page.count() {
            let element = page.leaf_element(index).ok()?;
            let is_sound = !element.is_bucket() && last < element.key;
            (is_sound && take(self.id as usize, element.key, element.value)).then_some(())?;
            last = element.key;
        }
        let keys = [(page.count() > 0).then(|| page.key(0))?.ok()?, last];
        let keys = &keys[..page.count().min(2)];
        let mut outline = vec![0; PAGE_HEADER_BYTES + keys.len() * ELEMENT_BYTES];
        let count = keys.len() as u16;
        PageHeader { count, ..PageHeader::read(&self.page)? }.write(&mut outline);
        for (index, key) in keys.iter().enumerate() {
            let at = PAGE_HEADER_BYTES + index * ELEMENT_BYTES;
            let fields = [0, outline.len() - at, key.len(), 0];
            let fields = fields.map(|field| (field as u32).to_le_bytes());
            outline[at..at + ELEMENT_BYTES].copy_from_slice(fields.as_flattened());
            outline.extend_from_slice(key);
        }
        Some(Outline { id: self.id, sum, bytes: outline.as_slice().into() })
    }
}

impl Leaves {
    /// The number of leaves that are not read again.
    pub fn count(&self) -> usize {
        self.pages.len()
    }

    /// Scans a bucket of the committed file. Returns for each page number whether it is one of these
    /// leaves and in the bucket; `others` gets the elements of the remaining leaves.
    pub fn scan(
        self: &Arc<Self>,
        view: &View,
        bucket: Bucket,
        others: &mut Visit<'_>,
    ) -> Result<Vec<bool>, Error> {
        let outlined = self.tree(view.tree())?;
        let tree = outlined.as_ref().unwrap_or(view.tree());
        let mut is_used = vec![false; self.pages.last().map_or(0, |last| last.id as usize + 1)];
        let root = tree.root(bucket);
        let has_outlines = outlined.is_some() && matches!(root, Some(Root::Page(_)));
        let mut scan = || -> Result<(), Damage> {
            let mut cursor = tree.cursor(root, &[])?;
            while let Some(element) = cursor.peek()? {
                let leaf = cursor.leaf().filter(|_| has_outlines);
                match leaf.filter(|id| self.get(*id).is_some()) {
                    Some(id) => is_used[id as usize] = true,
                    None if others(element.key, element.value) == ControlFlow::Break(()) => break,
                    None => {}
                }
                cursor.advance()?;
            }
            Ok(())
        };
        scan().map_err(|damage| tree.pages.explain(damage))?;
        Ok(is_used)
    }

    pub(crate) fn get(&self, id: u64) -> Option<&[u8]> {
        Some(&self.outline(id)?.bytes)
    }

    fn outline(&self, id: u64) -> Option<&Outline> {
        let at = self.pages.binary_search_by_key(&id, |outline| outline.id).ok()?;
        Some(&self.pages[at])
    }

    /// `tree` with these leaves in the place of its own. `None`: it is not the tree that has arrived.
    pub(crate) fn tree(self: &Arc<Self>, tree: &Tree) -> Result<Option<Tree>, Error> {
        if self.meta != Some(tree.meta) {
            return Ok(None);
        }
        let mapping = Arc::new(Outlined {
            leaves: self.clone(),
            file: tree.pages.mapping.clone(),
            page_size: tree.pages.page_size as u64,
        });
        let pages = Pages { mapping, prechecked: Some(self.clone()), ..tree.pages.clone() };
        Tree::load(pages, tree.meta).map(Some)
    }
}

impl Prechecked for Leaves {
    fn sum_of(&self, id: u64) -> Option<Option<PageSum>> {
        Some(self.outline(id)?.sum)
    }
}

/// The mapping of a file, in which pages are replaced by their outlines.
#[derive(Debug)]
struct Outlined {
    leaves: Arc<Leaves>,
    file: Arc<dyn Mapping>,
    page_size: u64,
}

impl Mapping for Outlined {
    fn len(&self) -> u64 {
        self.file.len()
    }

    fn peek(&self, offset: u64, len: usize) -> io::Result<Cow<'_, [u8]>> {
        match self.leaves.get(offset / self.page_size) {
            Some(outline) => Ok(Cow::Borrowed(outline)),
            None => self.file.peek(offset, len),
        }
    }

    fn slice(self: Arc<Self>, offset: u64, len: usize) -> io::Result<MapSlice> {
        self.file.clone().slice(offset, len)
    }

    fn read_ahead(&self, offset: u64, len: usize) {
        if self.leaves.get(offset / self.page_size).is_none() {
            self.file.read_ahead(offset, len);
        }
    }

    fn missing(&self, bytes: Range<u64>) -> Vec<Range<u64>> {
        match self.leaves.get(bytes.start / self.page_size) {
            Some(_) => Vec::new(),
            None => self.file.missing(bytes),
        }
    }

    fn evict(&self, bytes: Range<u64>) {
        self.file.evict(bytes);
    }
}
