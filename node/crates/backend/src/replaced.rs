//! A database file whose name another one has taken, after a defragmentation or a snapshot.
//!
//! Two kinds of other programs may still have it open, and the kernel does not distinguish them:
//!
//! - `cp`, `tar` or a backup agent reads it without a lock. It needs the file unchanged, and reads the
//!   meta pages first.
//! - `etcdutl defrag` waits for its lock, and would then put these outdated data in place of the
//!   database.
//!
//! So the file keeps its length while it is open elsewhere, and loses its meta pages before its lock
//! is released, unless it has another name.

use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};

use crate::pages::Pages;

/// One step frees this much. A sync of the log on the same disk may have to wait for it.
const SHRINK_BYTES: u64 = 8 << 20;

/// Keeps a replaced file open and locked. The thread that drops its last user waits until the file
/// system has freed it, which can take seconds.
#[derive(Debug)]
pub struct ReplacedFile(Pages);

impl ReplacedFile {
    /// The new name must be durable.
    pub(crate) fn new(pages: Pages) -> ReplacedFile {
        ReplacedFile(pages)
    }

    /// Whether a view, a snapshot or a backend of this process still uses the file.
    pub fn is_in_use(&self) -> bool {
        let is_in_use = Arc::strong_count(&self.0.file) > 1;
        // As in `Store::release`: the reads of the last reader come first.
        fence(Ordering::Acquire);
        is_in_use
    }

    /// Whether the file has no name, and another program may have it open.
    pub fn may_have_other_readers(&self) -> bool {
        self.0.file.is_unlinked() && self.0.file.may_be_open_elsewhere()
    }

    /// Makes the file unusable for a program that waits for its lock. Readers of this process have
    /// their meta page in memory.
    pub fn invalidate(&self) {
        if self.may_have_other_readers() {
            let _ = self.0.file.write_all_at(&vec![0; 2 * self.0.page_size], 0);
        }
    }

    /// Frees the end of the file, if it has no other user or name. Returns whether it has.
    pub fn shrink(&self) -> bool {
        let file = &self.0.file;
        if self.is_in_use() || !file.is_unlinked() || file.may_be_open_elsewhere() {
            return false;
        }
        let Some(kept) = file.len().ok().and_then(|len| len.checked_sub(SHRINK_BYTES)) else {
            return false;
        };
        // Without the sync, the next one of the log would pay for all steps since the last.
        file.set_len(kept).and_then(|()| file.sync_all()).is_ok()
    }
}

impl Drop for ReplacedFile {
    fn drop(&mut self) {
        self.invalidate();
    }
}
