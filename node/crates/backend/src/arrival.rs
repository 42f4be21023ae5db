//! Reads the leaves of a file while its bytes arrive.
//!
//! Which pages are in the tree is known only at the end. So each page that looks like a leaf is
//! checked, and kept in memory with shortened values. The check of the tree and a scan then use these
//! copies, and read only the other pages from the file. A copy depends only on the bytes at its
//! position, so those of free pages do no harm.

use std::borrow::Cow;
use std::io;
use std::sync::Arc;

use platform::{MapSlice, Mapping};

use crate::error::Error;
use crate::meta::{META_BYTES, Meta};
use crate::page::{ELEMENT_BYTES, FLAG_LEAF, PAGE_HEADER_BYTES, Page, PageHeader};
use crate::pages::Pages;
use crate::tree::Tree;

/// A copy is kept if it is this many times smaller than its leaf, which limits the memory of all.
const SHORTER_MIN: usize = 8;
/// A larger leaf is read from the file.
const LEAF_BYTES_MAX: u64 = 16 << 20;

/// Appends the short form of the value of a key. `None`: the leaf is not kept.
pub type Shorten = fn(key: &[u8], value: &[u8], short: &mut Vec<u8>) -> Option<()>;

/// A file that is arriving.
#[derive(Debug)]
pub struct Arrival {
    shorten: Shorten,
    leaves: Leaves,
    /// The number of the current page, its bytes so far, and how many are needed.
    id: u64,
    page: Vec<u8>,
    needed: usize,
}

/// The shortened leaves of a file. The default has none.
#[derive(Debug, Default)]
pub struct Leaves {
    meta: Option<Meta>,
    /// In the order of their numbers.
    pages: Vec<(u64, Box<[u8]>)>,
}

impl Arrival {
    pub fn new(shorten: Shorten) -> Arrival {
        Arrival {
            shorten,
            leaves: Leaves::default(),
            id: 0,
            page: Vec::new(),
            needed: META_BYTES,
        }
    }

    /// Takes the next bytes. Damage is no error here: it may be in a free page.
    pub fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() && self.page.len() < self.needed {
            let (part, rest) = bytes.split_at(bytes.len().min(self.needed - self.page.len()));
            self.page.extend_from_slice(part);
            bytes = rest;
            if self.page.len() == self.needed {
                self.read_page();
            }
        }
    }

    pub fn finish(self) -> Arc<Leaves> {
        Arc::new(self.leaves)
    }

    fn read_page(&mut self) {
        let Some(meta) = self.leaves.meta else {
            // Without a valid meta page no more bytes are needed.
            self.leaves.meta = Meta::read(&self.page).ok();
            self.needed = self.leaves.meta.map_or(0, |meta| meta.page_size as usize);
            return;
        };
        let size = u64::from(meta.page_size);
        if let Some(header) = PageHeader::read(&self.page)
            && (header.id, header.flags) == (self.id, FLAG_LEAF)
        {
            let len = (1 + u64::from(header.overflow)) * size;
            if len == self.page.len() as u64 {
                let short = self.shortened().map(|short| (self.id, short));
                self.leaves.pages.extend(short);
            } else if len <= LEAF_BYTES_MAX {
                self.needed = len as usize;
                return;
            }
        }
        self.id += self.page.len() as u64 / size;
        self.page.clear();
        self.needed = size as usize;
    }

    fn shortened(&self) -> Option<Box<[u8]>> {
        let page = Page::parse(Cow::Borrowed(&self.page), self.id).ok()?;
        let bytes_max = self.page.len() / SHORTER_MIN;
        let mut short = Vec::with_capacity(bytes_max.min(1 << 10));
        short.extend_from_slice(&self.page[..PAGE_HEADER_BYTES]);
        short.resize(PAGE_HEADER_BYTES + page.count() * ELEMENT_BYTES, 0);
        for index in 0..page.count() {
            let element = page.leaf_element(index).ok().filter(|it| !it.is_bucket())?;
            let (at, start) = (PAGE_HEADER_BYTES + index * ELEMENT_BYTES, short.len());
            short.extend_from_slice(element.key);
            (self.shorten)(element.key, element.value, &mut short)?;
            if short.len() > bytes_max {
                return None;
            }
            let key = element.key.len();
            let fields = [0, start - at, key, short.len() - start - key];
            let fields = fields.map(|field| (field as u32).to_le_bytes());
            short[at..at + ELEMENT_BYTES].copy_from_slice(fields.as_flattened());
        }
        Some(short.as_slice().into())
    }
}

impl Leaves {
    /// The number of leaves that are not read again.
    pub fn count(&self) -> usize {
        self.pages.len()
    }

    pub(crate) fn get(&self, id: u64) -> Option<&[u8]> {
        let at = self.pages.binary_search_by_key(&id, |(id, _)| *id).ok()?;
        Some(&self.pages[at].1)
    }

    /// `tree` with these leaves in the place of its own. `None`: it is not the tree that has arrived.
    pub(crate) fn tree(self: &Arc<Self>, tree: &Tree) -> Result<Option<Tree>, Error> {
        if self.meta != Some(tree.meta) {
            return Ok(None);
        }
        let mapping = Arc::new(Shortened {
            leaves: self.clone(),
            file: tree.pages.mapping.clone(),
            page_size: tree.pages.page_size as u64,
        });
        let pages = Pages {
            mapping,
            ..tree.pages.clone()
        };
        Tree::load(pages, tree.meta).map(Some)
    }
}

/// The mapping of a file, in which pages are replaced by their copies.
#[derive(Debug)]
struct Shortened {
    leaves: Arc<Leaves>,
    file: Arc<dyn Mapping>,
    page_size: u64,
}

impl Mapping for Shortened {
    fn len(&self) -> u64 {
        self.file.len()
    }

    fn peek(&self, offset: u64, len: usize) -> io::Result<Cow<'_, [u8]>> {
        match self.leaves.get(offset / self.page_size) {
            Some(short) => Ok(Cow::Borrowed(short)),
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
}
