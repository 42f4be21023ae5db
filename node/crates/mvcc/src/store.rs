//! The store as shared by all threads.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use backend::{Backend, View, Writer};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use crate::compaction::Compactions;
use crate::hash::KeyValueHash;
use crate::index::Index;
use crate::operations::Counters;
use crate::watch::WatchHub;
use crate::{Error, Indexed, MvccWriter, Operations};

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
    pub(crate) compactions: Mutex<Compactions>,
    pub(crate) hashes: Mutex<VecDeque<KeyValueHash>>,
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
        let Indexed {
            state,
            scheduled,
            restored,
        } = indexed;
        let mvcc = Arc::new(Self {
            current: AtomicI64::new(state.current),
            compacted: AtomicI64::new(state.compacted),
            hub: WatchHub::new(state.current),
            put_bytes: AtomicU64::new(0),
            operations: Counters::default(),
            state: RwLock::new(state),
            compactions: Mutex::default(),
            hashes: Mutex::default(),
        });
        let mut mvcc_writer = MvccWriter::new(mvcc.clone());
        mvcc_writer.resume_compaction(writer, scheduled)?;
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
        state
            .index
            .count(
                crate::index::Keys {
                    from: &[],
                    end: None,
                },
                i64::MAX,
            )
            .unwrap_or_default()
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
    pub(crate) fn replace(&self, new: State) {
        self.compactions.lock().clear();
        self.hashes.lock().clear();
        let mut state = self.state.write();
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
