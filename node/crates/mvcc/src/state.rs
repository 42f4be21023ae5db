//! The state that is under the lock of the store, and the revisions at which it can be read.

use backend::Backend;

use crate::Error;
use crate::index::Index;

/// The parts of the store that change together. The writer holds the lock for a whole transaction,
/// so readers see the index exactly as of `current`.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) backend: Backend,
    pub(crate) index: Index,
    /// The revision of the last transaction; 1 in a new store.
    pub(crate) current: i64,
    /// The revision of the last compaction, running or finished; -1 if there was none.
    pub(crate) compacted: i64,
}

/// Checks the revision of a read: a revision above the current one is `Future`, one below the
/// compact revision is `Compacted`; the compact revision itself can be read.
pub(crate) fn check_revision(requested: i64, current: i64, compacted: i64) -> Result<i64, Error> {
    let revision = if requested <= 0 { current } else { requested };
    if revision > current {
        return Err(Error::Future);
    }
    if revision < compacted {
        return Err(Error::Compacted);
    }
    Ok(revision)
}
