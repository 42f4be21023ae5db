//! The store as shared by all threads.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use backend::View;
use parking_lot::{Mutex, RwLock};

use crate::compaction_queue::Queue;
use crate::hash::KeyValueHash;
use crate::operations::Counters;
use crate::state::State;
use crate::watch::WatchHub;
use crate::{Error, Observer, Operations, Revision};

/// The store. Any thread may read it; only the one [`MvccWriter`](crate::MvccWriter)
/// changes it.
#[derive(Debug)]
pub struct Mvcc {
    pub(crate) state: RwLock<State>,
    /// Copies of the revisions in `state`, to be read without its lock.
    current: AtomicI64,
    compacted: AtomicI64,
    pub(crate) compactions: Mutex<Queue>,
    pub(crate) hashes: Mutex<VecDeque<KeyValueHash>>,
    /// The first record that the index names and a read has not found.
    pub(crate) missing_record: Mutex<Option<Revision>>,
    hub: WatchHub,
    /// Total bytes of keys and values put since the start.
    pub(crate) put_bytes: AtomicU64,
    pub(crate) operations: Counters,
    pub(crate) observer: OnceLock<Arc<dyn Observer>>,
}

impl Mvcc {
    /// `finished`: the revision of the last finished compaction.
    pub(crate) fn new(state: State, finished: i64) -> Self {
        let mut queue = Queue::default();
        queue.restart(finished, state.compacted);
        Self {
            current: AtomicI64::new(state.current),
            compacted: AtomicI64::new(state.compacted),
            hub: WatchHub::new(state.current),
            put_bytes: AtomicU64::new(0),
            operations: Counters::default(),
            observer: OnceLock::new(),
            state: RwLock::new(state),
            compactions: Mutex::new(queue),
            missing_record: Mutex::default(),
            hashes: Mutex::default(),
        }
    }

    /// The revision of the last transaction.
    pub fn revision(&self) -> i64 {
        self.current.load(Ordering::Acquire)
    }

    /// The revision of the last compaction, running or finished; -1 if there was none. Reads below
    /// it fail, reads at it do not.
    pub fn compact_revision(&self) -> i64 {
        self.compacted.load(Ordering::Acquire)
    }

    /// Total bytes of keys and values put since the start.
    pub fn put_bytes(&self) -> u64 {
        self.put_bytes.load(Ordering::Relaxed)
    }

    /// The number of operations since the start, including reads by transactions.
    pub fn operations(&self) -> Operations {
        self.operations.get()
    }

    /// The number of live keys.
    pub fn keys(&self) -> usize {
        let state = self.state.read();
        state.index.count(crate::index::Keys { from: &[], end: None }, i64::MAX).unwrap_or_default()
    }

    /// The error of the first read that has not found a record. It proves that the index and the
    /// database differ, so other reads may be wrong too.
    pub fn contradiction(&self) -> Option<Error> {
        let at = (*self.missing_record.lock())?;
        Some(Error::MissingRecord { at })
    }

    pub fn watch_hub(&self) -> &WatchHub {
        &self.hub
    }

    pub(crate) fn view(&self) -> View {
        self.state.read().backend.view()
    }

    /// Copies the revisions of the locked state to where they can be read without its lock.
    pub(crate) fn publish(&self, state: &State) {
        self.compacted.store(state.compacted, Ordering::Release);
        self.current.store(state.current, Ordering::Release);
    }

    /// Replaces the database, after this member has received a snapshot. Watchers are kept and
    /// continue at their revisions.
    ///
    /// `finished`: the revision of its last finished compaction.
    pub(crate) fn replace(&self, new: State, finished: i64) {
        let mut state = self.state.write();
        self.compactions.lock().restart(finished, new.compacted);
        self.hashes.lock().clear();
        *self.missing_record.lock() = None;
        let old = std::mem::replace(&mut *state, new);
        self.publish(&state);
        self.hub.rebase(state.current);
        // Readers need not wait while a large index is freed.
        drop(state);
        drop(old);
    }
}
