//! A copy of the file as of one commit.
//!
//! It consists of the pages of one transaction up to its high water mark. Both meta pages refer to
//! that transaction: page 0 with its ID, page 1 with the ID before it. The content of free pages is
//! undefined. Each page in use is verified before its first byte is returned.

use std::sync::{Arc, OnceLock};

use crate::Applied;
use crate::check::{self, Report};
use crate::checksum::{self, Link};
use crate::error::{Damage, Error};
use crate::page::{Page, PageHeader, read_u64};
use crate::tree::Tree;
use crate::view::{Layers, View};

/// Copying this many bytes takes about 50 µs, for which a request on the same core may wait.
const TURN_BYTES: usize = 64 << 10;

/// A file that does not fit into memory is read this far ahead, in windows of the second size.
const AHEAD_BYTES: u64 = 2 << 20;
const WINDOW_BYTES: u64 = 256 << 10;

/// The bytes of one committed transaction, in the format of bolt's `Tx.WriteTo`: both meta pages
/// refer to it (the second one with the previous transaction ID), followed by all pages up to the
/// highest. bbolt, etcd and etcdutl can open the result.
///
/// The pages of the transaction are not reused while the snapshot exists; commits continue.
#[derive(Debug)]
pub struct Snapshot {
    tree: Arc<Tree>,
    /// The pages in use, from the first read on.
    links: OnceLock<Vec<Link>>,
}

impl Snapshot {
    pub(crate) fn new(tree: Arc<Tree>) -> Snapshot {
        Snapshot { tree, links: OnceLock::new() }
    }

    /// Length in bytes.
    #[expect(clippy::len_without_is_empty, reason = "never empty: there are always two meta pages")]
    pub fn len(&self) -> u64 {
        self.tree.pages.bytes()
    }

    /// Index and term of the last entry in the copy.
    pub fn applied(&self) -> Applied {
        self.tree.applied
    }

    /// Returns a view of the content of the copy.
    pub fn view(&self) -> View {
        View::new(Arc::new(Layers {
            pending: Arc::default(),
            frozen: None,
            tree: Arc::clone(&self.tree),
        }))
    }

    /// Verifies all pages in use, and lists the damaged ones.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn check(&self) -> Result<Report, Error> {
        check::check(&self.tree.pages, &self.tree.meta)
    }

    /// Fills `buffer` with the bytes from `offset` on and returns their number; 0 at the end. Lets other
    /// threads run in between.
    ///
    /// # Errors
    /// The file cannot be read, or a page that begins in these bytes is damaged.
    pub fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<usize, Error> {
        let pages = &self.tree.pages;
        let wanted = self.len().saturating_sub(offset).min(buffer.len() as u64) as usize;
        let buffer = &mut buffer[..wanted];
        let metas_end = 2 * pages.page_size as u64;
        if offset >= metas_end {
            for (at, part) in (offset..).step_by(TURN_BYTES).zip(buffer.chunks_mut(TURN_BYTES)) {
                platform::give_way();
                self.read_ahead(at, at + part.len() as u64);
                pages
                    .file
                    .read_exact_at(part, at)
                    .map_err(|source| Error::io(&pages.path, "copy a page of", source))?;
            }
            self.verify(offset, buffer).map_err(|damage| pages.explain(damage))?;
            return Ok(wanted);
        }
        if !pages.fits_in_memory() {
            pages.read_bytes_ahead(0..AHEAD_BYTES + WINDOW_BYTES);
        }
        let metas = self.metas();
        let from = offset as usize;
        let count = wanted.min(metas.len() - from);
        buffer[..count].copy_from_slice(&metas[from..from + count]);
        Ok(count)
    }

    /// Verifies the pages in use that begin in the bytes from `offset` on.
    fn verify(&self, offset: u64, bytes: &[u8]) -> Result<(), Damage> {
        let pages = &self.tree.pages;
        let size = pages.page_size as u64;
        let links = self.links()?;
        let below = |offset: u64| links.partition_point(|link| link.id < offset.div_ceil(size));
        for link in &links[below(offset)..below(offset + bytes.len() as u64)] {
            let rest = &bytes[(link.id * size - offset) as usize..];
            let len = PageHeader::read(rest).map(|header| (1 + u64::from(header.overflow)) * size);
            match len.and_then(|len| rest.get(..len as usize)) {
                Some(whole) => {
                    let mut page = Page::parse(whole.into(), link.id)?;
                    checksum::check_page(&mut page, link.sum)?;
                    checksum::check_records(&page)?;
                }
                None => _ = pages.page(*link)?,
            }
        }
        Ok(())
    }

    fn links(&self) -> Result<&[Link], Damage> {
        if let Some(links) = self.links.get() {
            return Ok(links);
        }
        let links = self.tree.links()?;
        Ok(self.links.get_or_init(|| links))
    }

    /// The kernel would read ahead by itself, but then it would be unknown which pages were in memory.
    fn read_ahead(&self, from: u64, to: u64) {
        let ahead = |offset| (offset / WINDOW_BYTES + 1) * WINDOW_BYTES + AHEAD_BYTES;
        if !self.tree.pages.fits_in_memory() {
            self.tree.pages.read_bytes_ahead(ahead(from)..ahead(to));
        }
    }

    fn metas(&self) -> Vec<u8> {
        let size = self.tree.pages.page_size;
        let mut pages = vec![0; 2 * size];
        let mut meta = self.tree.meta;
        meta.write(0, &mut pages[..size]);
        meta.txid = meta.txid.wrapping_sub(1);
        meta.write(1, &mut pages[size..]);
        debug_assert_eq!(read_u64(&pages, size), Some(1));
        pages
    }
}
