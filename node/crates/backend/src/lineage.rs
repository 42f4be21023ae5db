//! A lineage: a sequence of commits without one by another program in between.
//!
//! A cache of the database is valid only within the lineage in which it was written. The database
//! has no room for a mark of that, so a small file next to it gets the ID of the lineage and, before
//! each commit, the fingerprints of the trees before and after it. If the database has neither at
//! the next start, something else has changed or replaced it.
//!
//! The file has twelve little-endian numbers of 64 bits: a random ID, the number of free pages, and
//! two fingerprints. A fingerprint consists of the transaction ID, the root page, the high water mark,
//! the consistent index and its term. A defragmentation overwrites the file as a commit does.
//!
//! The file is never synced, and errors are ignored: outdated content only ends the lineage.

use std::sync::Arc;

use platform::DiskFile;

use crate::commit_record::fingerprint;
use crate::page::read_u64;
use crate::{Backend, Committer};

/// The file: the ID, the number of free pages, and two fingerprints, all little-endian.
const WORDS: usize = 12;

/// A lineage that the database belongs to, from [`Backend::lineage_in`].
#[derive(Debug)]
pub struct Lineage {
    pub id: u64,
    file: Arc<dyn DiskFile>,
    free_pages: u64,
}

/// The content of the file of a lineage, from [`Backend::recorded_lineage`].
#[derive(Clone, Copy, Debug)]
pub struct RecordedLineage {
    pub id: u64,
    /// Whether the database has applied the same entries as at the last recorded commit. It then
    /// belongs to the lineage, or a tool such as `etcdutl defrag` has rewritten it since.
    pub has_same_entries: bool,
}

impl Backend {
    /// The ID of the lineage, if commits are recorded.
    pub fn lineage(&self) -> Option<u64> {
        self.shared.record.file.get().map(|(id, _)| *id)
    }

    /// Records the commits in `file` from now on, unless they are recorded already. `id` must be new.
    pub fn begin_lineage(&self, id: u64, file: Arc<dyn DiskFile>) {
        let _ = self.shared.record.file.set((id, file));
        self.shared.record.write();
    }

    /// The lineage in `file`, whether or not the database belongs to it.
    pub fn recorded_lineage(&self, file: &dyn DiskFile) -> Option<RecordedLineage> {
        let [id, _, fingerprints @ ..] = read_words(file)?;
        let own = fingerprint(&self.shared.layers().tree);
        let [.., index, term] = own;
        let mut recorded = fingerprints.chunks(own.len());
        Some(RecordedLineage {
            id,
            has_same_entries: recorded.any(|recorded| recorded.ends_with(&[index, term])),
        })
    }

    /// The lineage in `file`, if the last commit belongs to it.
    pub fn lineage_in(&self, file: Arc<dyn DiskFile>) -> Option<Lineage> {
        let [id, free_pages, fingerprints @ ..] = read_words(file.as_ref())?;
        let own = fingerprint(&self.shared.layers().tree);
        let belongs = fingerprints.chunks(own.len()).any(|fingerprint| fingerprint == own);
        belongs.then_some(Lineage { id, file, free_pages })
    }
}

impl Committer {
    /// Continues the lineage of a previous process. To be called before the first commit.
    pub fn continue_lineage(&mut self, lineage: Lineage) {
        if let Some(tree) = &self.store.unchecked {
            self.store.unchecked_free = lineage.free_pages.min(tree.meta.high_water);
            self.shared.report_sizes(&self.store);
        }
        let _ = self.store.record.file.set((lineage.id, lineage.file));
    }
}

fn read_words(file: &dyn DiskFile) -> Option<[u64; WORDS]> {
    let mut bytes = [0; 8 * WORDS];
    file.read_exact_at(&mut bytes, 0).ok()?;
    Some(std::array::from_fn(|at| read_u64(&bytes, 8 * at).unwrap_or(0)))
}
