//! The hashes of a store: computed on request, or kept from its last compactions.

use marks::mark;

use crate::hash::{CHUNK_RECORDS, Hashing, KeyValueHash};
use crate::state::check_revision;
use crate::{Error, Mvcc};

/// Number of stored hashes of finished compactions, as in etcd.
pub(crate) const HASHES_MAX: usize = 10;

impl Mvcc {
    /// Returns the hash at a revision (0 for the current one), and the current revision.
    ///
    /// If a compaction at this revision finished since the start, this is the hash computed at that
    /// time: it covers what that compaction removed, so that members can be compared even though
    /// they compacted at different times. Reads the whole bucket, so it must not run on the
    /// applier's thread.
    pub fn hash_by_revision(&self, revision: i64) -> Result<(KeyValueHash, i64), Error> {
        if let Some(stored) = self.hashes.lock().iter().find(|hash| hash.revision == revision) {
            return Ok((*stored, self.revision()));
        }
        self.compute_hash(revision)
    }

    /// Like [`Mvcc::hash_by_revision`], but always of the records as they are now.
    pub fn compute_hash(&self, revision: i64) -> Result<(KeyValueHash, i64), Error> {
        // A compaction in the meantime removes revisions from the index: start again.
        loop {
            let (current, hash) = {
                let state = self.state.read();
                // etcd checks positive revisions only; a hash at a negative one covers nothing.
                let revision = match revision {
                    0 => state.current,
                    1.. => check_revision(revision, state.current, state.compacted)?,
                    _ => revision,
                };
                (state.current, Hashing::new(state.compacted, revision))
            };
            let mut hash = hash;
            let mut more = true;
            while more {
                match hash.step(&self.state, CHUNK_RECORDS.size(), |state, hash| {
                    state.compacted == hash.compact_revision
                })? {
                    Some(more_left) => more = more_left,
                    None => break,
                }
            }
            if !more {
                return Ok((hash.done(), current));
            }
            mark!("requested hash restarts after a compaction");
        }
    }

    /// The hashes of the last finished compactions, by revision; at most 10.
    pub fn stored_hashes(&self) -> Vec<KeyValueHash> {
        self.hashes.lock().iter().copied().collect()
    }

    pub(crate) fn store_hash(&self, hash: KeyValueHash) {
        let mut hashes = self.hashes.lock();
        hashes.push_back(hash);
        if hashes.len() > HASHES_MAX {
            hashes.pop_front();
        }
    }
}
