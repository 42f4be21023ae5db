//! The state shared by writer, committer and readers.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use failpoint::failpoint;
use parking_lot::{Condvar, Mutex, RwLock};

use crate::bucket::Bucket;
use crate::commit_record::CommitRecord;
use crate::layer::Layer;
use crate::snapshot::Snapshot;
use crate::store::Store;
use crate::tree::Tree;
use crate::view::{Layers, View};
use crate::{Applied, CONSISTENT_INDEX_KEY, Options, TERM_KEY};

/// A handle for reading the database. Cheap to clone, for any thread.
#[derive(Debug, Clone)]
pub struct Backend {
    pub(crate) shared: Arc<Shared>,
}

impl Backend {
    pub(crate) fn new(shared: Arc<Shared>) -> Backend {
        Backend { shared }
    }

    /// Returns a view of everything written so far. It keeps the current tree in use, so drop it
    /// soon.
    pub fn view(&self) -> View {
        View::new(self.shared.layers())
    }

    /// Returns a copy of the committed file, to be sent. It does not contain uncommitted changes:
    /// see [`Backend::request_commit`] and [`Backend::committed_index`].
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::new(Arc::clone(&self.shared.layers().tree))
    }

    /// Bytes up to the highest page of the last commit, including free pages: bolt's `Tx.Size`,
    /// which etcd reports as `dbSize` and compares with the quota.
    pub fn size_bytes(&self) -> u64 {
        self.shared.size_bytes.load(Ordering::Relaxed)
    }

    /// [`Backend::size_bytes`] without free pages: etcd's `dbSizeInUse`.
    pub fn size_in_use_bytes(&self) -> u64 {
        self.shared.size_in_use_bytes.load(Ordering::Relaxed)
    }

    /// [`Backend::size_in_use_bytes`] without the old pages that only readers still hold.
    pub fn tree_bytes(&self) -> u64 {
        self.shared.tree_bytes.load(Ordering::Relaxed)
    }

    /// About the size of the changes that [`Backend::size_in_use_bytes`] does not include yet.
    pub fn uncommitted_bytes(&self) -> u64 {
        let layers = self.shared.layers.read();
        (layers.pending.bytes() + layers.frozen.as_ref().map_or(0, |frozen| frozen.bytes())) as u64
    }

    /// The consistent index of the last commit. Entries up to it survive a power failure.
    pub fn committed_index(&self) -> u64 {
        self.shared.committed_index.load(Ordering::Acquire)
    }

    /// Index and term of the last commit.
    pub fn committed(&self) -> Applied {
        self.shared.layers().tree.applied
    }

    /// Describes the first damaged page that any reader or the committer has found in this file.
    pub fn damage(&self) -> Option<String> {
        self.shared.layers().tree.pages.damage.lock().clone()
    }

    /// Withdraws [`Backend::damage`], after a check of the whole file has found none.
    pub fn clear_damage(&self) {
        *self.shared.layers().tree.pages.damage.lock() = None;
    }

    /// The size of the pages in use that no checksum covers; `None` until the check that the open
    /// has deferred is complete.
    pub fn uncovered_bytes(&self) -> Option<u64> {
        *self.shared.uncovered_bytes.lock()
    }

    /// Returns the file, after another one has durably taken its name.
    pub fn into_replaced(self) -> crate::ReplacedFile {
        crate::ReplacedFile::new(self.shared.layers().tree.pages.clone())
    }

    /// Number of commits since open.
    pub fn commits(&self) -> u64 {
        self.shared.commits.load(Ordering::Relaxed)
    }

    /// The number of readers of committed trees, where clones of a view count as one: bolt's open
    /// read transactions. Includes snapshots that are being sent.
    pub fn open_reads(&self) -> usize {
        self.shared.open_reads()
    }

    /// Requests a commit of everything written so far, as soon as the current entry ends. Ends a
    /// wait of the committer also if there is nothing to commit.
    pub fn request_commit(&self) {
        let mut handover = self.shared.handover.lock();
        handover.requested = true;
        handover.is_called = true;
        self.shared.work.notify_one();
    }

    /// Requests a commit that writes to the file even if nothing has changed, to test the disk. It
    /// stores the consistent index again.
    pub fn request_write(&self) {
        self.shared.handover.lock().rewrites_index = true;
        self.request_commit();
    }

    /// Whether the writer may continue. False while the pending batch has reached
    /// `Options::pending_bytes_max` and the previous one is still being written: memory must stay
    /// bounded if the disk is full or slower than the log.
    pub fn has_room(&self) -> bool {
        !self.shared.full.load(Ordering::Relaxed)
    }

    /// Whether the writer may add changes that can wait, such as the deletions of a compaction. False
    /// long before [`Backend::has_room`] is, so that they never take the room of clients' writes.
    pub fn has_spare_room(&self) -> bool {
        const CHANGES_MAX: usize = 10_000;
        let layers = self.shared.layers();
        self.has_room() && (layers.frozen.is_none() || layers.pending.changes() < CHANGES_MAX)
    }

    /// Waits until [`Backend::has_room`], at most for `timeout`, and returns its result.
    pub fn wait_for_room(&self, timeout: Duration) -> bool {
        let mut handover = self.shared.handover.lock();
        let full = |_: &mut Handover| self.shared.full.load(Ordering::Relaxed);
        self.shared.room.wait_while_for(&mut handover, full, timeout);
        self.has_room()
    }
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) options: Options,
    pub(crate) record: Arc<CommitRecord>,
    /// Written only while `handover` is locked.
    layers: RwLock<Arc<Layers>>,
    /// Previous trees that readers may still use.
    previous_trees: Mutex<Vec<Weak<Tree>>>,
    pub(crate) handover: Mutex<Handover>,
    /// The committer waits here for a batch.
    pub(crate) work: Condvar,
    /// Signalled when the committer has written a batch.
    room: Condvar,
    /// Whether the pending batch has reached `Options::pending_bytes_max` but cannot be handed over
    /// yet. Written only while `handover` is locked.
    pub(crate) full: AtomicBool,
    size_bytes: AtomicU64,
    size_in_use_bytes: AtomicU64,
    tree_bytes: AtomicU64,
    uncovered_bytes: Mutex<Option<u64>>,
    committed_index: AtomicU64,
    commits: AtomicU64,
}

/// The state of handing over the pending batch from the writer to the committer.
#[derive(Debug, Default)]
pub(crate) struct Handover {
    /// The writer is within an entry: the pending batch must not be frozen.
    pub(crate) entry_open: bool,
    /// A commit was requested.
    pub(crate) requested: bool,
    /// The current or the next [`Shared::wait`] ends at once.
    is_called: bool,
    /// The committer waits for the first change of a batch.
    pub(crate) is_idle: bool,
    /// The last entry that is complete in the pending batch.
    pub(crate) applied: Applied,
    /// The last entry of the frozen batch if there is one, otherwise of the tree.
    pub(crate) frozen_applied: Applied,
    /// See [`Backend::request_write`].
    rewrites_index: bool,
}

impl Handover {
    /// Whether the next batch must contain the consistent index. Before the first entry there is
    /// none.
    pub(crate) fn must_write_index(&self) -> bool {
        self.applied != self.frozen_applied || self.rewrites_index && self.applied.index > 0
    }
}

impl Shared {
    pub(crate) fn new(options: Options, tree: Arc<Tree>, store: &Store) -> Arc<Shared> {
        let applied = tree.applied;
        let layers = Layers { pending: Arc::default(), frozen: None, tree };
        let shared = Shared {
            options,
            record: Arc::clone(&store.record),
            layers: RwLock::new(Arc::new(layers)),
            previous_trees: Mutex::default(),
            handover: Mutex::new(Handover {
                applied,
                frozen_applied: applied,
                ..Handover::default()
            }),
            work: Condvar::new(),
            room: Condvar::new(),
            full: AtomicBool::new(false),
            size_bytes: AtomicU64::new(0),
            size_in_use_bytes: AtomicU64::new(0),
            tree_bytes: AtomicU64::new(0),
            uncovered_bytes: Mutex::default(),
            committed_index: AtomicU64::new(applied.index),
            commits: AtomicU64::new(0),
        };
        shared.report_sizes(store);
        Arc::new(shared)
    }

    pub(crate) fn layers(&self) -> Arc<Layers> {
        Arc::clone(&self.layers.read())
    }

    /// Returns what a commit of the pending batch would write: the number of changes, and whether
    /// it writes the index.
    pub(crate) fn pending(&self, handover: &Handover) -> (usize, bool) {
        let changes = self.layers.read().pending.changes();
        (changes, handover.must_write_index())
    }

    /// Freezes the pending batch. The caller holds the lock on `handover`, and must ensure that no
    /// entry is open and no other batch is frozen.
    pub(crate) fn freeze(&self, handover: &mut Handover) -> Arc<Layer> {
        assert!(
            !handover.entry_open,
            "a batch must not be frozen within an entry, after {:?}",
            handover.applied
        );
        let mut layers = self.layers.write();
        assert!(
            layers.frozen.is_none(),
            "a batch must not be frozen while another is being written"
        );
        let batch = Arc::clone(&layers.pending);
        failpoint!("commitBeforePreCommitHook");
        if handover.must_write_index() {
            let number = |number: u64| Some(Bytes::copy_from_slice(&number.to_be_bytes()));
            batch.insert(Bucket::Meta, CONSISTENT_INDEX_KEY, number(handover.applied.index));
            batch.insert(Bucket::Meta, TERM_KEY, number(handover.applied.term));
            handover.frozen_applied = handover.applied;
            handover.rewrites_index = false;
        }
        failpoint!("commitAfterPreCommitHook");
        handover.requested = false;
        *layers = Arc::new(Layers {
            pending: Arc::default(),
            frozen: Some(Arc::clone(&batch)),
            tree: Arc::clone(&layers.tree),
        });
        batch
    }

    /// Publishes a committed tree, which contains the frozen batch if there was one. The caller
    /// holds the lock on `handover`.
    pub(crate) fn publish(&self, handover: &mut Handover, tree: Arc<Tree>, store: &Store) {
        self.committed_index.store(tree.applied.index, Ordering::Release);
        let before = {
            let mut layers = self.layers.write();
            let pending = Arc::clone(&layers.pending);
            std::mem::replace(&mut *layers, Arc::new(Layers { pending, frozen: None, tree }))
        };
        self.commits.fetch_add(1, Ordering::Relaxed);
        self.report_sizes(store);
        debug_assert!(
            handover.frozen_applied.index >= self.committed_index.load(Ordering::Relaxed)
        );
        self.full.store(false, Ordering::Relaxed);
        self.room.notify_all();
        self.track_previous(&before.tree);
        // Dropped without the lock, because the old batch may be large.
        drop(before);
    }

    pub(crate) fn report_sizes(&self, store: &Store) {
        let (size, in_use) = store.sizes();
        self.size_bytes.store(size, Ordering::Relaxed);
        self.size_in_use_bytes.store(in_use, Ordering::Relaxed);
        self.tree_bytes.store(in_use.saturating_sub(store.held_bytes()), Ordering::Relaxed);
        let uncovered = store.uncovered_pages().map(|pages| pages * store.page_size as u64);
        *self.uncovered_bytes.lock() = uncovered;
    }

    /// Replaces the tree by one with the same content in other pages. The caller holds the lock on
    /// `handover`.
    pub(crate) fn replace_tree(&self, _handover: &mut Handover, tree: Arc<Tree>) {
        let mut layers = self.layers.write();
        let pending = Arc::clone(&layers.pending);
        let frozen = layers.frozen.clone();
        self.track_previous(&layers.tree);
        *layers = Arc::new(Layers { pending, frozen, tree });
    }

    /// Keeps track of a replaced tree as long as readers use it.
    fn track_previous(&self, tree: &Arc<Tree>) {
        let mut trees = self.previous_trees.lock();
        trees.retain(|tree| tree.strong_count() > 0);
        trees.push(Arc::downgrade(tree));
    }

    /// See [`Backend::open_reads`].
    fn open_reads(&self) -> usize {
        let previous: usize = self.previous_trees.lock().iter().map(Weak::strong_count).sum();
        let layers = self.layers.read();
        // Subtract the reference held here, and that of the layers to the tree.
        previous + Arc::strong_count(&layers) - 1 + Arc::strong_count(&layers.tree) - 1
    }

    /// Whether a batch is due to be committed.
    pub(crate) fn is_due(&self) -> bool {
        self.due(&mut self.handover.lock())
    }

    /// Waits while there is nothing to commit, at most for `timeout`.
    pub(crate) fn wait_for_changes(&self, timeout: Duration) {
        let mut handover = self.handover.lock();
        let is_idle = |handover: &mut Handover| {
            handover.is_idle =
                !handover.is_called && self.pending(handover).0 == 0 && !self.due(handover);
            handover.is_idle
        };
        self.work.wait_while_for(&mut handover, is_idle, timeout);
        handover.is_idle = false;
    }

    /// Waits until a batch is due, at most for `timeout`. Returns whether there is anything to
    /// commit.
    pub(crate) fn wait(&self, timeout: Duration) -> bool {
        let mut handover = self.handover.lock();
        let waits = |handover: &mut Handover| !handover.is_called && !self.due(handover);
        self.work.wait_while_for(&mut handover, waits, timeout);
        handover.is_called = false;
        self.due(&mut handover) || (!handover.entry_open && self.pending(&handover).0 > 0)
    }

    /// Makes the pending batch the frozen one as soon as no entry is open; a batch that is frozen
    /// meanwhile will do. False: the entry has not ended within `timeout`.
    pub(crate) fn hand_over(&self, timeout: Duration) -> bool {
        let mut handover = self.handover.lock();
        handover.requested = true;
        let is_frozen = || self.layers.read().frozen.is_some();
        self.work.wait_while_for(
            &mut handover,
            |handover| handover.entry_open && !is_frozen(),
            timeout,
        );
        if is_frozen() {
            return true;
        }
        if handover.entry_open {
            return false;
        }
        if self.pending(&handover) != (0, false) {
            self.freeze(&mut handover);
        }
        handover.requested = false;
        true
    }

    fn due(&self, handover: &mut Handover) -> bool {
        if self.layers.read().frozen.is_some() {
            return true;
        }
        if handover.entry_open {
            return false;
        }
        let (changes, index) = self.pending(handover);
        if changes >= self.options.batch_changes {
            return true;
        }
        if !handover.requested {
            return false;
        }
        handover.requested = changes > 0 || index;
        handover.requested
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn a_requested_write_commits_once_without_a_change() {
        let disk = Arc::new(testplatform::MemDisk::new());
        let (backend, mut writer, mut committer) =
            Backend::open(disk, Path::new("/db"), Options::default()).expect("a database");
        writer.end_entry(7, 1);
        let mut commit = || {
            let before = Arc::clone(&backend.shared.layers().tree);
            assert_eq!(committer.commit().expect("a commit"), 7);
            !Arc::ptr_eq(&before, &backend.shared.layers().tree)
        };
        assert_eq!([commit(), commit()], [true, false]);
        backend.request_write();
        assert_eq!([commit(), commit()], [true, false]);
    }

    #[test]
    fn open_reads_counts_the_readers_of_all_trees() {
        let disk = Arc::new(testplatform::MemDisk::new());
        let options = Options::default();
        let (backend, mut writer, mut committer) =
            Backend::open(disk, Path::new("/db"), options).expect("a database");
        let mut write = |index| {
            writer.put(Bucket::Key, b"k", Bytes::from_static(b"v"));
            writer.end_entry(index, 1);
        };
        assert_eq!(backend.open_reads(), 0);
        let view = backend.view();
        let snapshot = backend.snapshot();
        assert_eq!(backend.open_reads(), 2);
        // Readers of previous trees count too.
        for index in 1..4 {
            write(index);
            committer.commit().expect("a commit");
        }
        assert_eq!(backend.open_reads(), 2);
        let other = backend.view();
        assert_eq!(backend.open_reads(), 3);
        drop((view, other));
        assert_eq!(backend.open_reads(), 1);
        drop(snapshot);
        assert_eq!(backend.open_reads(), 0);
    }
}
