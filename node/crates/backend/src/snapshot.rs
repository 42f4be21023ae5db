//! A copy of the file as of one commit.
//!
//! It consists of the pages of one transaction up to its high water mark. Both meta pages refer to
//! that transaction: page 0 with its ID, page 1 with the ID before it. The content of free pages is
//! undefined.

use std::sync::Arc;

use crate::Applied;
use crate::error::Error;
use crate::page::read_u64;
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
}

impl Snapshot {
    pub(crate) fn new(tree: Arc<Tree>) -> Snapshot {
        Snapshot { tree }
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

    /// Fills `buffer` with the bytes from `offset` on and returns their number; 0 at the end. Lets other
    /// threads run in between.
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
