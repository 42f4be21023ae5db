//! The check of a file that is opened: finds the pages in use and checks all of them. The records
//! in the leaves are verified when they are used.
//!
//! The pages of each level of the tree are read in file order and in large chunks. On a cold disk,
//! this also fills the page cache for later reads.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::arrival::Leaves;
use crate::checksum::{self, Link};
use crate::error::{Damage, Error};
use crate::freelist::{PageSet, Run};
use crate::meta::{Meta, NO_FREELIST};
use crate::page::{FLAG_FREELIST, Page, PageHeader, read_u64};
use crate::pages::Pages;
use crate::tree::Tree;

/// Maximum bytes in one read.
const READ_BYTES: u64 = 1 << 20;
/// Maximum gap between two pages that are read together: a seek takes longer than reading this.
const READ_GAP_BYTES: u64 = 64 << 10;

/// The check that an open has deferred. It can run on any thread while commits continue; until its
/// result reaches [`Committer::add_free`](crate::Committer::add_free), they extend the file.
#[derive(Debug)]
pub struct PageCheck(pub(crate) Arc<Tree>);

/// The pages that were free when the file was opened.
#[derive(Debug)]
pub struct FreePages {
    pub(crate) tree: Arc<Tree>,
    pub(crate) found: Found,
}

/// What a walk has found.
#[derive(Debug, Default)]
pub(crate) struct Found {
    /// The pages that are neither in the tree, nor meta pages, nor the freelist.
    pub(crate) free: PageSet,
    /// The number of pages in the tree that no checksum covers.
    pub(crate) uncovered: u64,
}

impl PageCheck {
    /// Reads all pages in use, and keeps their bytes so far in `read_bytes`.
    pub fn run(self, read_bytes: &AtomicU64) -> Result<FreePages, Error> {
        self.run_after(&Arc::default(), read_bytes)
    }

    /// [`PageCheck::run`], without reading the leaves again that were read at their arrival.
    pub fn run_after(
        self,
        arrived: &Arc<Leaves>,
        read_bytes: &AtomicU64,
    ) -> Result<FreePages, Error> {
        let PageCheck(tree) = self;
        let free = match arrived.tree(&tree)? {
            Some(outlined) => free_pages(&outlined.pages, &tree.meta, arrived, read_bytes),
            None => free_pages(&tree.pages, &tree.meta, &Leaves::default(), read_bytes),
        };
        let found = free.map_err(|damage| tree.pages.explain(damage))?;
        Ok(FreePages { tree, found })
    }
}

/// Visits all pages of a tree.
pub(crate) fn free_pages(
    pages: &Pages,
    meta: &Meta,
    arrived: &Leaves,
    read_bytes: &AtomicU64,
) -> Result<Found, Damage> {
    let mut used = PageSet::with_capacity(meta.high_water);
    let _ = used.insert(Run { start: 0, len: 2 });
    if let Some(run) = freelist_run(pages, meta)? {
        let _ = used.insert(run);
    }
    let mut reader = Reader { pages, arrived, buffer: Vec::new(), start: 0 };
    let mut uncovered = 0;
    let mut level = vec![meta.root_link()];
    // Terminates, because a second visit of the same page is an error.
    while !level.is_empty() {
        level.sort_unstable();
        // Those in memory first, so that no read from the file includes them.
        let (known, unknown): (Vec<_>, Vec<_>) =
            level.iter().partition(|link| arrived.get(link.id).is_some());
        level = [known, unknown].concat();
        let mut below = Vec::new();
        for at in 0..level.len() {
            let page = reader.page(level[at], &level[at..])?;
            visit(&page, &mut used, &mut |_, link| below.push(link))?;
            uncovered += if level[at].sum.is_none() { page.run().len } else { 0 };
            read_bytes.store(used.count() * pages.page_size as u64, Ordering::Relaxed);
        }
        level = below;
    }
    Ok(Found { free: used.complement(2, meta.high_water), uncovered })
}

/// Checks the structure of a page, and passes each link in it to `below`, with its element.
pub(crate) fn visit(
    page: &Page<'_>,
    used: &mut PageSet,
    below: &mut dyn FnMut(usize, Link),
) -> Result<(), Damage> {
    let id = page.id();
    if !used.insert(page.run()) {
        let overflow = page.run().len - 1;
        return Err(Damage::new(
            id,
            format!("it, or one of its {overflow} overflow pages, is in the tree twice"),
        ));
    }
    let mut before: &[u8] = &[];
    for index in 0..page.count() {
        let key = if page.is_leaf() {
            let element = page.leaf_element(index)?;
            if element.is_bucket() {
                match read_u64(element.value, 0) {
                    Some(0) => check_inline(element.value, id)?,
                    Some(root) => below(index, Link { id: root, sum: page.child_sum(index) }),
                    None => {
                        return Err(Damage::new(
                            id,
                            format!("element {index}: a bucket of {} bytes", element.value.len()),
                        ));
                    }
                }
            }
            element.key
        } else {
            let (key, child) = page.branch_element(index)?;
            below(index, Link { id: child, sum: page.child_sum(index) });
            key
        };
        if before >= key {
            return Err(Damage::new(id, format!("element {index} is out of order")));
        }
        before = key;
    }
    Ok(())
}

/// Checks a bucket stored in its value: a header of 16 bytes, then a leaf.
fn check_inline(value: &[u8], at: u64) -> Result<(), Damage> {
    let page = Page::parse_inline(Cow::Borrowed(value.get(16..).unwrap_or_default()), at)?;
    for index in 0..page.count() {
        if page.leaf_element(index)?.is_bucket() {
            return Err(Damage::new(at, "an inline bucket contains a nested bucket"));
        }
        if index > 0 && page.key(index - 1)? >= page.key(index)? {
            return Err(Damage::new(at, format!("inline bucket: element {index} is out of order")));
        }
    }
    Ok(())
}

/// Returns the pages of the freelist. The list itself is not needed, because this check finds the
/// free pages. Its pages are in use until the first commit, which writes no freelist.
pub(crate) fn freelist_run(pages: &Pages, meta: &Meta) -> Result<Option<Run>, Damage> {
    let page = match meta.freelist {
        NO_FREELIST => return Ok(None),
        page => page,
    };
    let bytes =
        pages.mapping.peek(page * pages.page_size as u64, pages.page_size).map_err(Damage::Io)?;
    let header =
        PageHeader::read(&bytes).ok_or_else(|| Damage::new(page, "too short for a page"))?;
    if header.id != page || header.flags != FLAG_FREELIST {
        let what = format!(
            "its header has page number {} and flags {:#06x}, expected the freelist",
            header.id, header.flags
        );
        return Err(Damage::new(page, what));
    }
    let len = 1 + u64::from(header.overflow);
    if len > pages.high_water - page {
        return Err(Damage::new(
            page,
            format!("a freelist of {len} pages reaches beyond {}", pages.high_water),
        ));
    }
    Ok(Some(Run { start: page, len }))
}

/// Reads pages in ascending order through a buffer.
struct Reader<'p> {
    pages: &'p Pages,
    arrived: &'p Leaves,
    buffer: Vec<u8>,
    /// Offset of the buffer in the file.
    start: u64,
}

impl Reader<'_> {
    /// Reads the first page of `ahead`, which lists the next pages in ascending order.
    fn page(&mut self, link: Link, ahead: &[Link]) -> Result<Page<'_>, Damage> {
        let id = link.id;
        if !(2..self.pages.high_water).contains(&id) {
            return Err(Damage::new(id, format!("outside 2..{}", self.pages.high_water)));
        }
        if self.arrived.get(id).is_some() {
            return self.pages.page_without_records(link);
        }
        let size = self.pages.page_size as u64;
        let offset = id * size;
        if offset < self.start || offset + size > self.start + self.buffer.len() as u64 {
            self.fill(offset, ahead)?;
        }
        let at = (offset - self.start) as usize;
        let bytes = &self.buffer[at..at + size as usize];
        if PageHeader::read(bytes).is_some_and(|header| header.overflow > 0) {
            // Large values are not read, only the elements and the trailer.
            return self.pages.page_without_records(link);
        }
        let mut page = Page::parse(Cow::Borrowed(bytes), id)?;
        checksum::check_page(&mut page, link.sum)?;
        Ok(page)
    }

    fn fill(&mut self, offset: u64, ahead: &[Link]) -> Result<(), Damage> {
        let size = self.pages.page_size as u64;
        let mut end = offset + size;
        for Link { id, .. } in ahead {
            let Some(next) = id.checked_add(1).and_then(|id| id.checked_mul(size)) else {
                break;
            };
            if *id >= self.pages.high_water
                || next > end + READ_GAP_BYTES + size
                || next - offset > READ_BYTES.max(size)
            {
                break;
            }
            end = end.max(next);
        }
        self.buffer.resize((end - offset) as usize, 0);
        self.start = offset;
        self.pages.file.read_exact_at(&mut self.buffer, offset).map_err(Damage::Io)
    }
}
