//! The log in memory, which implements the storage interface of raft-rs.
//!
//! ```text
//!   compacted      memory_first            last
//!       │ only in the WAL │  in memory      │
//!       ▼─────────────────▼─────────────────▼
//!   terms are in memory for all of it, as runs
//! ```
//!
//! Unapplied entries are always in memory. Applied entries stay in memory while connected followers
//! need them, and otherwise up to [`LOG_BYTES_MAX`]. Of older entries only the terms are kept. When
//! a peer needs them, they are read from the WAL: this storage returns `LogTemporarilyUnavailable`,
//! and raft-rs repeats the request when the entries have been read.
//!
//! Snapshots for peers are requested and delivered in the same way.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use marks::mark;
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

/// Default limit for the applied entries that stay in memory although no connected follower needs
/// them. A follower that reconnects after a short time then gets its entries without a disk read.
pub const LOG_BYTES_MAX: u64 = 8 << 20;

/// Entries that connected followers still need may use this many times the limit. Beyond it, slow
/// followers get their entries from the WAL.
const NEEDED_FACTOR: u64 = 16;

/// Limit for one read from the WAL: four full messages.
const FETCH_BYTES_MAX: u64 = 4 << 20;

/// Number of peers that can wait for the same range. Further ones request it again after the next
/// heartbeat.
const FETCH_WAITERS_MAX: usize = 8;

/// Memory used by an entry in addition to its data.
const ENTRY_OVERHEAD_BYTES: u64 = 96;

/// A range of the log that is no longer in memory, to read from the WAL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fetch {
    pub from: u64,
    /// The index after the last entry.
    pub to: u64,
    /// The limit for the result, which has at least one entry.
    pub max_bytes: u64,
}

/// The entries from `first` up to the next run have this term.
#[derive(Debug, Clone, Copy)]
struct TermRun {
    first: u64,
    term: u64,
}

/// The log. raft-rs owns it; the node accesses it through `RawNode::store`.
pub(crate) struct Log {
    initial: RaftState,
    compacted: u64,
    compacted_term: u64,
    runs: VecDeque<TermRun>,
    entries: VecDeque<Entry>,
    memory_first: u64,
    bytes: u64,
    bytes_max: u64,
    /// The applied index.
    applied: u64,
    /// Size of the entries after `applied`.
    unapplied_bytes: u64,
    pending: RefCell<Pending>,
}

/// Requests of raft-rs that are not served yet. In a cell because raft-rs reads its storage through
/// a shared reference.
#[derive(Default)]
struct Pending {
    /// Reads from the WAL that have no result yet, by first index.
    fetching: BTreeMap<u64, Fetching>,
    /// New reads, not yet returned to the caller.
    fetches: Vec<Fetch>,
    /// The result of a read, while raft-rs sends it.
    fetched: Vec<Entry>,
    /// Peers for which a snapshot was requested and not delivered yet.
    snapshots_requested: BTreeSet<u64>,
    /// New snapshot requests, not yet returned to the caller.
    snapshots_wanted: Vec<u64>,
    /// Snapshots for peers that raft-rs has not sent yet.
    snapshots_ready: BTreeMap<u64, Snapshot>,
}

#[derive(Default)]
struct Fetching {
    waiting: Vec<GetEntriesContext>,
}

impl Log {
    /// Creates a log that begins after `compacted` with `entries`, which follow without gaps.
    pub(crate) fn new(
        hard_state: HardState,
        conf_state: ConfState,
        compacted: u64,
        compacted_term: u64,
        entries: Vec<Entry>,
        bytes_max: u64,
    ) -> Log {
        let mut log = Log {
            initial: RaftState::new(hard_state, conf_state),
            compacted,
            compacted_term,
            runs: VecDeque::new(),
            entries: VecDeque::new(),
            memory_first: compacted + 1,
            bytes: 0,
            bytes_max,
            applied: compacted,
            unapplied_bytes: 0,
            pending: RefCell::default(),
        };
        log.append(entries);
        log
    }

    /// The first index that raft-rs can read.
    pub(crate) fn first(&self) -> u64 {
        self.compacted + 1
    }

    /// The first index that can be read without the disk.
    pub(crate) fn memory_first(&self) -> u64 {
        self.memory_first
    }

    /// The last index, or the compacted one if the log is empty.
    pub(crate) fn last(&self) -> u64 {
        self.memory_first + self.entries.len() as u64 - 1
    }

    /// Size of the entries in memory.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Size of the unapplied entries, committed or not.
    pub(crate) fn unapplied_bytes(&self) -> u64 {
        self.unapplied_bytes
    }

    /// Asserts what holds between two turns.
    pub(crate) fn assert_invariants(&self) {
        // raft-rs reads unapplied entries synchronously, and panics if they are not in memory.
        assert!(
            self.compacted < self.memory_first && self.memory_first <= self.applied + 1,
            "the log is compacted to {} and in memory from {}, but only {} is applied",
            self.compacted,
            self.memory_first,
            self.applied
        );
        // Bytes that stayed in this sum would in the end make the member reject all writes.
        assert!(
            self.unapplied_bytes <= self.bytes
                && (self.unapplied_bytes == 0) == (self.applied == self.last()),
            "{} of {} bytes count as unapplied, with {} of {} entries applied",
            self.unapplied_bytes,
            self.bytes,
            self.applied,
            self.last()
        );
    }

    /// Sets the applied index.
    pub(crate) fn set_applied(&mut self, index: u64) {
        let index = index.min(self.last());
        let from = (self.applied + 1).max(self.memory_first);
        for at in from..=index {
            self.unapplied_bytes -= cost(&self.entries[(at - self.memory_first) as usize]);
        }
        self.applied = self.applied.max(index);
    }

    /// Returns the term of an index, or `None` if it is before or after the log.
    fn term_at(&self, index: u64) -> Option<u64> {
        if index == self.compacted {
            return Some(self.compacted_term);
        }
        if index < self.compacted || index > self.last() {
            return None;
        }
        let after = self.runs.partition_point(|run| run.first <= index);
        Some(self.runs[after - 1].term)
    }

    /// Appends new entries. If the log has an entry with the index of the first one, it is
    /// truncated before it.
    pub(crate) fn append(&mut self, entries: Vec<Entry>) {
        let Some(first) = entries.first().map(|entry| entry.index) else {
            return;
        };
        // An applied entry is committed, and `admit` rejects an append that contradicts one.
        assert!(
            self.applied < first && first <= self.last() + 1,
            "appending {first} to a log that is applied up to {} and ends at {}",
            self.applied,
            self.last()
        );
        while self.last() >= first {
            mark!("conflicting entry is removed from the log");
            let cut = self.entries.pop_back().expect("the log is not empty");
            self.bytes -= cost(&cut);
            self.unapplied_bytes -= cost(&cut);
        }
        while self.runs.back().is_some_and(|run| run.first >= first) {
            self.runs.pop_back();
        }
        self.entries.reserve(entries.len());
        for entry in entries {
            // Entries are found by their position, so a gap would return others than raft asks for.
            assert_eq!(entry.index, self.last() + 1, "the entries of the log have a gap");
            if self.runs.back().is_none_or(|run| run.term != entry.term) {
                self.runs.push_back(TermRun { first: entry.index, term: entry.term });
            }
            self.bytes += cost(&entry);
            self.unapplied_bytes += cost(&entry);
            self.entries.push_back(entry);
        }
    }

    /// Removes the entries up to `index`; peers that need them get a snapshot. An index outside of
    /// the log is ignored.
    pub(crate) fn compact(&mut self, index: u64) {
        let Some(term) = self.term_at(index) else {
            return;
        };
        if index <= self.compacted {
            return;
        }
        self.drop_from_memory(index + 1);
        self.memory_first = self.memory_first.max(index + 1);
        self.compacted = index;
        self.compacted_term = term;
        while self.runs.get(1).is_some_and(|run| run.first <= index + 1) {
            self.runs.pop_front();
        }
        if self.last() == index {
            self.runs.clear();
        }
        // A peer could not continue from a snapshot that ends before the log begins.
        self.pending.get_mut().snapshots_ready.retain(|peer, snapshot| {
            let usable = snapshot.get_metadata().index >= index;
            if !usable {
                tracing::info!(
                    peer,
                    index,
                    "dropped the snapshot for a peer, because it is older than the log"
                );
            }
            usable
        });
    }

    /// Replaces the log by a snapshot.
    pub(crate) fn restore(&mut self, index: u64, term: u64) {
        self.compacted = index;
        self.compacted_term = term;
        self.runs.clear();
        self.entries.clear();
        self.memory_first = index + 1;
        self.bytes = 0;
        self.applied = index;
        self.unapplied_bytes = 0;
    }

    /// Whether [`Log::trim`] must be called.
    pub(crate) fn is_too_large(&self) -> bool {
        self.bytes > self.bytes_max
    }

    /// Removes applied entries from memory until the limit is reached. Entries from `needed_from`
    /// on are needed by connected followers, and are only removed beyond [`NEEDED_FACTOR`] times
    /// the limit.
    pub(crate) fn trim(&mut self, applied: u64, needed_from: u64) {
        while self.is_too_large() {
            let front = self.memory_first;
            let needed = front >= needed_from;
            if front > applied || (needed && self.bytes <= NEEDED_FACTOR * self.bytes_max) {
                break;
            }
            self.drop_from_memory(front + 1);
        }
    }

    fn drop_from_memory(&mut self, until: u64) {
        while self.memory_first < until
            && let Some(entry) = self.entries.pop_front()
        {
            self.bytes -= cost(&entry);
            self.memory_first += 1;
        }
    }

    /// Moves the new reads to `fetches`.
    pub(crate) fn take_fetches(&mut self, fetches: &mut Vec<Fetch>) {
        fetches.append(&mut self.pending.get_mut().fetches);
    }

    /// Stores the result of a read. Returns the contexts with which raft-rs must be called
    /// immediately.
    pub(crate) fn fetched(&mut self, from: u64, entries: Vec<Entry>) -> Vec<GetEntriesContext> {
        let pending = self.pending.get_mut();
        let Some(fetching) = pending.fetching.remove(&from) else {
            return Vec::new();
        };
        pending.fetched = entries;
        fetching.waiting
    }

    /// The WAL does not have the entries: compacts the first of them, so that the peer gets a snapshot.
    /// The later ones stay, because the snapshot may end before them.
    pub(crate) fn fetch_failed(&mut self, from: u64) -> Vec<GetEntriesContext> {
        let waiting = self.fetched(from, Vec::new());
        if (self.first()..self.memory_first).contains(&from) {
            mark!("entries for a follower cannot be read from the wal");
            self.compact(from);
        }
        waiting
    }

    /// Removes the result of the last read, which has been sent.
    pub(crate) fn drop_fetched(&mut self) {
        self.pending.get_mut().fetched = Vec::new();
    }

    /// Returns the peers that need a snapshot, each only once.
    pub(crate) fn take_snapshots_wanted(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.pending.get_mut().snapshots_wanted)
    }

    /// Stores a snapshot for a peer, or `None` if it could not be made. Returns false if it cannot
    /// be used, because there was no request or it is older than the log; raft-rs then requests it
    /// again.
    pub(crate) fn snapshot_ready(&mut self, peer: u64, snapshot: Option<Snapshot>) -> bool {
        let first = self.first();
        let pending = self.pending.get_mut();
        if !pending.snapshots_requested.remove(&peer) {
            return false;
        }
        match snapshot {
            Some(snapshot)
                if snapshot.get_metadata().index + 1 >= first
                    && snapshot.get_metadata().index > 0 =>
            {
                pending.snapshots_ready.insert(peer, snapshot);
                true
            }
            _ => false,
        }
    }

    /// Drops all requests, because this member is not the leader.
    pub(crate) fn drop_pending(&mut self) {
        let pending = self.pending.get_mut();
        if !pending.is_empty() {
            *pending = Pending::default();
        }
    }
}

impl Pending {
    fn is_empty(&self) -> bool {
        self.fetching.is_empty()
            && self.fetches.is_empty()
            && self.fetched.is_empty()
            && self.snapshots_requested.is_empty()
            && self.snapshots_ready.is_empty()
    }

    fn fetched_from(&self, low: u64, high: u64, max_bytes: u64) -> Option<Vec<Entry>> {
        let first = self.fetched.first()?.index;
        let skip = usize::try_from(low.checked_sub(first)?).ok()?;
        let within = |entry: &&Entry| entry.index < high;
        let found = limited(self.fetched.iter().skip(skip).take_while(within), max_bytes);
        (!found.is_empty()).then_some(found)
    }

    fn add_fetch(&mut self, from: u64, to: u64, context: GetEntriesContext) {
        let is_new = !self.fetching.contains_key(&from);
        let fetching = self.fetching.entry(from).or_default();
        if fetching.waiting.len() < FETCH_WAITERS_MAX {
            fetching.waiting.push(context);
        }
        if is_new {
            mark!("entries for a follower are read from the wal");
            self.fetches.push(Fetch { from, to, max_bytes: FETCH_BYTES_MAX });
        }
    }
}

fn cost(entry: &Entry) -> u64 {
    entry.data.len() as u64 + entry.context.len() as u64 + ENTRY_OVERHEAD_BYTES
}

/// Returns the first entries up to `max_bytes`, but at least one.
fn limited<'a>(entries: impl Iterator<Item = &'a Entry>, max_bytes: u64) -> Vec<Entry> {
    let mut bytes = 0;
    let mut taken = Vec::new();
    for entry in entries {
        bytes += entry.data.len() as u64 + entry.context.len() as u64;
        if bytes > max_bytes && !taken.is_empty() {
            break;
        }
        taken.push(entry.clone());
    }
    taken
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let max_bytes = max_size.into().unwrap_or(u64::MAX);
        if low <= self.compacted {
            return Err(StorageError::Compacted.into());
        }
        assert!(
            high <= self.last() + 1,
            "raft reads entries up to {high}, but the log ends at {}",
            self.last()
        );
        if low >= self.memory_first {
            let start = (low - self.memory_first) as usize;
            let end = (high - self.memory_first) as usize;
            return Ok(limited(self.entries.range(start..end), max_bytes));
        }
        if !context.can_async() {
            // raft-rs reads unapplied entries synchronously, and these are always in memory.
            return Err(StorageError::Compacted.into());
        }
        let mut pending = self.pending.borrow_mut();
        if let Some(found) = pending.fetched_from(low, high, max_bytes) {
            return Ok(found);
        }
        pending.add_fetch(low, high.min(self.memory_first), context);
        Err(StorageError::LogTemporarilyUnavailable.into())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        self.term_at(index).ok_or_else(|| {
            if index < self.compacted {
                StorageError::Compacted.into()
            } else {
                StorageError::Unavailable.into()
            }
        })
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.first())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, _request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let mut pending = self.pending.borrow_mut();
        if let Some(snapshot) = pending.snapshots_ready.remove(&to) {
            return Ok(snapshot);
        }
        if pending.snapshots_requested.insert(to) {
            pending.snapshots_wanted.push(to);
        }
        Err(StorageError::SnapshotTemporarilyUnavailable.into())
    }
}
