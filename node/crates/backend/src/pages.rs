//! Access to the pages of a tree.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use platform::{DiskFile, Mapping};

use crate::checksum::{self, Link, PageSum};
use crate::error::{Damage, Error};
use crate::page::{Page, PageHeader};
use crate::passing::Passing;

/// Maximum depth of a tree. With two keys per branch, 64 levels have more pages than a file can; a
/// deeper tree means that the pages form a cycle.
pub(crate) const DEPTH_MAX: usize = 64;

/// Pages that are this near are read ahead together with those between them, which usually are their
/// overflow pages.
const READ_AHEAD_GAP_BYTES: u64 = 64 << 10;

/// The records of a leaf of this size are read ahead before they are checked.
const LARGE_LEAF_BYTES: usize = 32 << 10;

/// Pages that were checked before they were written to the file, see `arrival`.
pub(crate) trait Prechecked: std::fmt::Debug + Send + Sync {
    /// `None` for another page; otherwise the checksum of the page, if it has one.
    fn sum_of(&self, id: u64) -> Option<Option<PageSum>>;
}

/// The pages below the high water mark of one transaction, read through a memory mapping.
#[derive(Debug, Clone)]
pub(crate) struct Pages {
    pub(crate) path: Arc<PathBuf>,
    /// Kept open for snapshots, and because closing it would release the lock.
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) mapping: Arc<dyn Mapping>,
    pub(crate) passing: Arc<Passing>,
    /// The first damage that a read of this file has found.
    pub(crate) damage: Arc<Mutex<Option<String>>>,
    pub(crate) prechecked: Option<Arc<dyn Prechecked>>,
    pub(crate) page_size: usize,
    pub(crate) high_water: u64,
}

impl Pages {
    /// Reads a leaf or branch page, and verifies all of it.
    pub(crate) fn page(&self, link: Link) -> Result<Page<'_>, Damage> {
        let page = self.page_without_records(link)?;
        if page.bytes().len() >= LARGE_LEAF_BYTES {
            let start = link.id * self.page_size as u64;
            self.read_bytes_ahead(start..start + page.bytes().len() as u64);
        }
        checksum::check_records(&page)?;
        Ok(page)
    }

    /// Reads a page for its place in the tree. The keys and values of its records are not verified.
    pub(crate) fn page_without_records(&self, link: Link) -> Result<Page<'_>, Damage> {
        let mut page = self.unchecked(link.id)?;
        match self.prechecked.as_ref().and_then(|pages| pages.sum_of(link.id)) {
            Some(sum) => checksum::compare_with_link(link.id, sum, link.sum)?,
            None => _ = checksum::check_page(&mut page, link.sum)?,
        }
        page.is_covered = link.sum.is_some();
        Ok(page)
    }

    /// Reads a page without its checksums. The caller must verify what it uses.
    pub(crate) fn unchecked(&self, id: u64) -> Result<Page<'_>, Damage> {
        if !(2..self.high_water).contains(&id) {
            return Err(Damage::new(id, format!("outside 2..{}", self.high_water)));
        }
        let bytes = self.peek(id, 1)?;
        let overflow = PageHeader::read(&bytes).map_or(0, |header| u64::from(header.overflow));
        if overflow == 0 {
            return Page::parse(bytes, id);
        }
        if overflow >= self.high_water - id {
            return Err(Damage::new(
                id,
                format!("{overflow} overflow pages reach beyond {}", self.high_water),
            ));
        }
        Page::parse(self.peek(id, 1 + overflow)?, id)
    }

    /// Reads the child at `index` of a branch. Its first key must be within the range given by the
    /// branch. So no page can be reached on two paths, and a cycle of pages ends in an error.
    pub(crate) fn child(&self, branch: &Page<'_>, index: usize) -> Result<Page<'_>, Damage> {
        let (lower, id) = branch.branch_element(index)?;
        let child = self.page(Link { id, sum: branch.child_sum(index) })?;
        if child.count() > 0 {
            let first = child.key(0)?;
            let below_next =
                index + 1 >= branch.count() || first < branch.branch_element(index + 1)?.0;
            if first < lower || !below_next {
                return Err(Damage::new(
                    id,
                    format!(
                        "its first key {} is outside its range in branch page {}",
                        first.escape_ascii(),
                        branch.id()
                    ),
                ));
            }
        }
        Ok(child)
    }

    /// Asks the disk for these children of a branch, with one request for pages that are near each
    /// other.
    pub(crate) fn read_ahead(&self, branch: &Page<'_>, children: impl Iterator<Item = usize>) {
        let ids = children.filter_map(|index| Some(branch.branch_element(index).ok()?.1));
        let mut ids: Vec<u64> = ids.filter(|id| *id < self.high_water).collect();
        ids.sort_unstable();
        let size = self.page_size as u64;
        for run in ids.chunk_by(|id, next| (next - id) * size <= READ_AHEAD_GAP_BYTES) {
            let first = run[0];
            let last = run[run.len() - 1];
            self.read_bytes_ahead(first * size..(last + 1) * size);
        }
    }

    /// Asks the disk for bytes that a pass over the file will need once.
    pub(crate) fn read_bytes_ahead(&self, bytes: Range<u64>) {
        let bytes = bytes.start..bytes.end.min(self.bytes());
        if !self.fits_in_memory() {
            self.passing.read_ahead(&*self.mapping, bytes);
        } else if !bytes.is_empty() {
            self.mapping.read_ahead(bytes.start, (bytes.end - bytes.start) as usize);
        }
    }

    pub(crate) fn fits_in_memory(&self) -> bool {
        self.passing.fits(self.bytes())
    }

    fn peek(&self, id: u64, count: u64) -> Result<std::borrow::Cow<'_, [u8]>, Damage> {
        // No overflow: `id` is below the high water mark, whose product with the page size was
        // checked with the meta page.
        let size = self.page_size as u64;
        self.mapping.peek(id * size, (count * size) as usize).map_err(Damage::Io)
    }

    /// Converts damage to an error with the path of the file, and records it.
    pub(crate) fn explain(&self, damage: Damage) -> Error {
        if let Damage::Page { page, what } = &damage {
            let file = self.path.display();
            let offset = page.saturating_mul(self.page_size as u64);
            self.damage.lock().get_or_insert_with(|| {
                format!("database {file} is damaged: page {page} (offset {offset}): {what}")
            });
        }
        explain(&self.path, self.page_size, damage)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.high_water * self.page_size as u64
    }
}

pub(crate) fn explain(path: &Path, page_size: usize, damage: Damage) -> Error {
    match damage {
        Damage::Page { page, what } => Error::DamagedPage {
            file: path.to_path_buf(),
            page,
            page_size: page_size as u64,
            what: what.into_owned(),
        },
        Damage::Io(source) => Error::io(path, "read", source),
    }
}
