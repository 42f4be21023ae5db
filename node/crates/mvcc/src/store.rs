//! The store as shared by all threads.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use backend::{Backend, View, Writer};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use crate::compaction::Queue;
use crate::hash::KeyValueHash;
use crate::index::Index;
use crate::indexed::compactions;
use crate::operations::Counters;
use crate::watch::WatchHub;
use crate::{Error, Indexed, MvccWriter, Operations, Revision};

/// Key in the bucket `meta`: the revision of the last compaction that was started.
pub(crate) const SCHEDULED_COMPACT: &[u8] = b"scheduledCompactRev";
/// Key in the bucket `meta`: the revision of the last compaction that finished.
pub(crate) const FINISHED_COMPACT: &[u8] = b"finishedCompactRev";

/// The store. Any thread may read it; only the one [`MvccWriter`] changes it.
#[derive(Debug)]
pub struct Mvcc {
    pub(crate) state: RwLock<State>,
    /// Copies of the revisions in `state`, to be read without its lock.
    current: AtomicI64,
    compacted: AtomicI64,
    pub(crate) compactions: Mutex<Queue>,
    pub(crate) hashes: Mutex<VecDeque<KeyValueHash>>,
    /// The first record that the index names and a read has not found.
    pub(crate) missing_record: OnceLock<Revision>,
    hub: WatchHub,
    /// Total bytes of keys and values put since the start.
    pub(crate) put_bytes: AtomicU64,
    pub(crate) operations: Counters,
}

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

/// Leases found by [`Mvcc::open`].
#[derive(Debug, Default)]
pub struct Restored {
    /// The keys with a lease, and its ID, in key order. The lessor attaches them; a key whose lease
    /// does not exist stays without one.
    pub leases: Vec<(Bytes, i64)>,
}

impl Mvcc {
    /// Opens the store and resumes an interrupted compaction.
    ///
    /// Reads the whole bucket `key`, so the time is linear in its size.
    pub fn open(
        backend: Backend,
        writer: &mut Writer,
    ) -> Result<(Arc<Self>, MvccWriter, Restored), Error> {
        Self::open_indexed(Indexed::read(backend)?, writer)
    }

    /// [`Mvcc::open`] for a database whose index the caller has built.
    pub fn open_indexed(
        indexed: Indexed,
        writer: &mut Writer,
    ) -> Result<(Arc<Self>, MvccWriter, Restored), Error> {
        let Indexed { state, restored } = indexed;
        let (finished, _) = compactions(&writer.view())?;
        let mut queue = Queue::default();
        queue.restart(finished, state.compacted);
        let mvcc = Arc::new(Self {
            current: AtomicI64::new(state.current),
            compacted: AtomicI64::new(state.compacted),
            hub: WatchHub::new(state.current),
            put_bytes: AtomicU64::new(0),
            operations: Counters::default(),
            state: RwLock::new(state),
            compactions: Mutex::new(queue),
            missing_record: OnceLock::new(),
            hashes: Mutex::default(),
        });
        let mvcc_writer = MvccWriter::new(mvcc.clone());
        Ok((mvcc, mvcc_writer, restored))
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
    /// database differ, so the member must stop, and build the index again.
    pub fn contradiction(&self) -> Option<Error> {
        let at = *self.missing_record.get()?;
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
        let old = std::mem::replace(&mut *state, new);
        self.publish(&state);
        self.hub.rebase(state.current);
        // Readers need not wait while a large index is freed.
        drop(state);
        drop(old);
    }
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
