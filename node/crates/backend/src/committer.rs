//! The committer: writes batches to the file.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use failpoint::failpoint;

use crate::defragment::Copy;
use crate::error::Error;
use crate::key::Key;
use crate::shared::Shared;
use crate::store::Store;
use crate::walk::{FreePages, PageCheck};

/// The only committer of a database. A thread loops over [`Committer::wait`] and
/// [`Committer::commit`].
#[derive(Debug)]
pub struct Committer {
    pub(crate) shared: Arc<Shared>,
    pub(crate) store: Store,
    /// The copy of a running defragmentation, or the error that has ended it during a commit.
    pub(crate) copy: Option<Result<Copy, Error>>,
    /// How far [`Committer::cover_step`] has come.
    pub(crate) covered: CoverPosition,
}

/// The place at which [`Committer::cover_step`] continues.
#[derive(Debug, Default)]
pub(crate) struct CoverPosition {
    /// An index in the entries of the root bucket.
    pub(crate) bucket: usize,
    pub(crate) from: Option<Key>,
}

impl Committer {
    pub(crate) fn new(shared: Arc<Shared>, store: Store) -> Committer {
        Committer { shared, store, copy: None, covered: CoverPosition::default() }
    }

    /// The check of the pages, if the open has deferred it and its result is still missing.
    pub fn page_check(&self) -> Option<PageCheck> {
        self.store.unchecked.clone().map(PageCheck)
    }

    /// Takes the result of [`Committer::page_check`]. After a defragmentation it is not needed.
    pub fn add_free(&mut self, free: FreePages) {
        let FreePages { tree, found } = free;
        if self.store.unchecked.as_ref().is_some_and(|own| Arc::ptr_eq(own, &tree)) {
            drop(tree);
            self.store.add_free(&found);
            self.store.release();
            self.shared.report_sizes(&self.store);
        }
    }

    /// Locks a further part of the file in memory, if one is left. To be called between commits,
    /// since the file grows and a defragmentation replaces it.
    pub fn lock_in_memory(&mut self) -> Result<(), Error> {
        self.store.lock_in_memory()
    }

    /// Records that the open file was renamed. A received database is opened before it replaces the
    /// previous one.
    pub fn renamed(&mut self, path: &Path) {
        self.store.path = Arc::new(path.to_path_buf());
    }

    /// Returns a handle for readers.
    pub fn backend(&self) -> crate::Backend {
        crate::Backend::new(Arc::clone(&self.shared))
    }

    /// Waits while there is nothing to commit and no commit is requested, at most for `timeout`.
    pub fn wait_for_changes(&self, timeout: Duration) {
        self.shared.wait_for_changes(timeout);
    }

    /// Waits until a batch is handed over or a commit is requested, at most for `timeout` (etcd's
    /// `--backend-batch-interval`). Returns whether there is anything to commit.
    pub fn wait(&self, timeout: Duration) -> bool {
        self.shared.wait(timeout)
    }

    /// Whether a batch is full, or a commit was requested.
    pub fn is_due(&self) -> bool {
        self.shared.is_due()
    }

    /// Makes the commit that the open has found durable. Until then or until the next commit, a power
    /// failure can undo it, because the previous process may have ended before its sync.
    pub fn sync_last_commit(&mut self) -> Result<(), Error> {
        let base = Arc::clone(&self.shared.layers().tree);
        self.store.sync_last_commit(&base)
    }

    /// Commits everything that is written now, including the batch behind one that was handed over
    /// earlier. Waits up to `timeout` for the writer to finish its current entry. Returns false if it
    /// has not finished, so that changes may be left.
    ///
    /// # Errors
    /// As [`Committer::commit`].
    pub fn commit_all(&mut self, timeout: Duration) -> Result<bool, Error> {
        if self.shared.layers().frozen.is_some() {
            self.commit()?;
        }
        let all = self.shared.hand_over(timeout);
        self.commit()?;
        Ok(all)
    }

    /// Commits the frozen batch, or the pending one if none is frozen and no entry is open. Returns
    /// the committed index.
    ///
    /// After an error, all committed data is intact, and the batch stays pending and visible. If
    /// [`Error::can_be_retried`], the caller may call this function again.
    pub fn commit(&mut self) -> Result<u64, Error> {
        let batch = {
            let mut handover = self.shared.handover.lock();
            let layers = self.shared.layers();
            match &layers.frozen {
                Some(frozen) => Some(Arc::clone(frozen)),
                None if handover.entry_open => None,
                None => match self.shared.pending(&handover) {
                    (0, false) => {
                        handover.requested = false;
                        None
                    }
                    _ => Some(self.shared.freeze(&mut handover)),
                },
            }
        };
        let base = Arc::clone(&self.shared.layers().tree);
        let Some(batch) = batch else {
            return Ok(base.applied.index);
        };
        failpoint!("beforeCommit");
        let tree = self.store.commit(&base, &batch)?;
        failpoint!("afterCommit");
        // Only compactions write this key, and delete records.
        failpoint!("compactAfterCommitScheduledCompact",
            if batch.get(crate::Bucket::Meta, b"scheduledCompactRev").is_some());
        failpoint!("compactAfterCommitBatch",
            if batch.map(crate::Bucket::Key).iter().any(|(_, change)| change.is_none()));
        let index = tree.applied.index;
        failpoint!("beforeStartDBTxn");
        {
            let mut handover = self.shared.handover.lock();
            self.shared.publish(&mut handover, tree, &self.store);
        }
        failpoint!("afterStartDBTxn");
        drop(base);
        self.store.release();
        self.shared.report_sizes(&self.store);
        if let Some(Ok(copy)) = &mut self.copy
            && let Err(error) = copy.follow(&batch)
        {
            self.copy = Some(Err(error));
        }
        Ok(index)
    }
}
