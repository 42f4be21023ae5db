//! The record of the last commit, which is written to the file of a lineage (`lineage.rs`).

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use platform::DiskFile;

use crate::tree::Tree;

pub(crate) type Fingerprint = [u64; 5];

/// The last announced commit, and where it is written.
#[derive(Debug, Default)]
pub(crate) struct CommitRecord {
    last: Mutex<(u64, [Fingerprint; 2])>,
    pub(crate) file: OnceLock<(u64, Arc<dyn DiskFile>)>,
}

impl CommitRecord {
    /// To be called before the meta page of `next` can be read from the database.
    pub(crate) fn announce(&self, current: &Tree, next: &Tree, free_pages: u64) {
        *self.last.lock() = (free_pages, [fingerprint(current), fingerprint(next)]);
        self.write();
    }

    pub(crate) fn write(&self) {
        let Some((id, file)) = self.file.get() else {
            return;
        };
        let last = self.last.lock();
        let words = [*id, last.0].into_iter().chain(last.1.into_iter().flatten());
        let bytes: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
        let _ = file.write_all_at(&bytes, 0);
    }
}

pub(crate) fn fingerprint(tree: &Tree) -> Fingerprint {
    let meta = tree.meta;
    let applied = tree.applied;
    [meta.txid, meta.root, meta.high_water, applied.index, applied.term]
}
