//! The writer: fills the pending batch. Used by the applier.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::Applied;
use crate::bucket::Bucket;
use crate::error::Error;
use crate::shared::{Backend, Shared};
use crate::view::{Layers, View, Visit};

/// The only writer of a database.
#[derive(Debug)]
pub struct Writer {
    shared: Arc<Shared>,
    /// The layers as of the first change of the current entry; `None` between entries, so that an
    /// idle writer does not keep an old tree in use.
    entry: Option<Arc<Layers>>,
}

impl Writer {
    pub(crate) fn new(shared: Arc<Shared>) -> Writer {
        Writer { shared, entry: None }
    }

    /// Puts a key. The key must not be empty: bbolt does not support that, so callers reject it
    /// earlier. `value` stays in memory until the batch is committed, together with the buffer that
    /// it is a slice of.
    pub fn put(&mut self, bucket: Bucket, key: &[u8], value: Bytes) {
        assert!(!key.is_empty(), "the key for bucket {bucket:?} must not be empty");
        self.entry().pending.insert(bucket, key, Some(value));
    }

    /// Deletes a key; without effect if it does not exist.
    pub fn delete(&mut self, bucket: Bucket, key: &[u8]) {
        assert!(!key.is_empty(), "the key for bucket {bucket:?} must not be empty");
        self.entry().pending.insert(bucket, key, None);
    }

    /// Returns the value of a key, including uncommitted changes.
    pub fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.view().get(bucket, key)
    }

    /// Like [`View::scan`], including uncommitted changes.
    pub fn scan(
        &self,
        bucket: Bucket,
        from: &[u8],
        to: Option<&[u8]>,
        f: &mut Visit<'_>,
    ) -> Result<(), Error> {
        self.view().scan(bucket, from, to, f)
    }

    /// Returns a view that includes all changes of the writer.
    pub fn view(&self) -> View {
        View::new(match &self.entry {
            Some(layers) => Arc::clone(layers),
            None => self.shared.layers(),
        })
    }

    /// Returns a handle for readers.
    pub fn backend(&self) -> Backend {
        Backend::new(Arc::clone(&self.shared))
    }

    /// The last entry that ended.
    pub fn applied(&self) -> Applied {
        self.shared.handover.lock().applied
    }

    /// Ends an entry of the log: a batch may end here, and is committed with this index and term.
    ///
    /// Hands the batch over if it is due and the committer is idle. Never blocks: a caller that may
    /// be faster than the disk checks [`Backend::has_room`] before the next entry. As in etcd, an
    /// index below the last one is ignored, because that entry was applied before.
    pub fn end_entry(&mut self, index: u64, term: u64) {
        self.end(Some(Applied { index, term }));
    }

    /// Ends changes that do not belong to an entry of the log: at start, or steps of a compaction.
    pub fn end_local(&mut self) {
        self.end(None);
    }

    fn entry(&mut self) -> &Layers {
        self.entry.get_or_insert_with(|| {
            let mut handover = self.shared.handover.lock();
            handover.entry_open = true;
            self.shared.layers()
        })
    }

    fn end(&mut self, applied: Option<Applied>) {
        self.entry = None;
        let options = &self.shared.options;
        let mut handover = self.shared.handover.lock();
        handover.entry_open = false;
        if let Some(applied) = applied
            && applied.index > handover.applied.index
        {
            handover.applied = applied;
        }
        let layers = self.shared.layers();
        let changes = layers.pending.changes();
        let bytes = layers.pending.bytes();
        let due =
            changes >= options.batch_changes || bytes >= options.batch_bytes || handover.requested;
        if changes > 0 && std::mem::take(&mut handover.is_idle) {
            self.shared.work.notify_one();
        }
        if !due {
            return;
        }
        if layers.frozen.is_some() {
            let full = bytes >= options.pending_bytes_max;
            self.shared.full.store(full, Ordering::Relaxed);
            return;
        }
        if changes > 0 || handover.must_write_index() {
            self.shared.freeze(&mut handover);
            self.shared.work.notify_one();
        }
        handover.requested = false;
    }
}
