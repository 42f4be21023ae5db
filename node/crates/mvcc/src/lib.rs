//! The key-value store: every key at every revision since the last compaction, and the watchers.
//!
//! A transaction creates one revision. Each of its changes is a record under that revision and the
//! number of the change, so the bucket `key` is a log of all changes. The index, in memory, knows
//! which record holds a key's value at some revision.
//!
//! ```text
//!   applier                       serving threads                another thread
//!   MvccWriter                    Mvcc: get, range, streams      hash, sync watchers
//!     │ txn: put, delete            │                              │
//!     ▼                             ▼                              │
//!   ┌────────────── State, under one lock ───────────────┐         │
//!   │ index: key → revisions    current and compacted    │◄────────┤
//!   └─────────────────────────────────────────────────────┘        │
//!     │ records                     │ revisions                    │
//!     ▼                             ▼                              ▼
//!   backend::Writer ──────────► backend::View: revision → record ◄─┘
//!     │ end
//!     ▼
//!   WatchHub ──► queues of the streams
//! ```
//!
//! - **Reads** hold the lock during the lookups in the index, about a thousand keys at a time, and
//!   fetch the records without it. The whole read sees one revision. Counting a range takes two
//!   walks down the tree. See `read.rs`.
//! - **Writes** hold the lock for the whole transaction, so that no reader sees half of one. They
//!   only change memory; the backend's committer writes the file.
//! - **Compaction** removes what reads at its revision do not need, in steps. See `compaction.rs`.
//!   Members compare their data by hashes, see `hash.rs`.
//! - **Watches**: the applier finds the watchers of a change and pushes to their queues. It sends a
//!   few events itself; all other work runs on other threads. See [`watch`].
//!
//! The format of the records is part of the protocol: members, also those that run etcd, compare
//! hashes of them. `tests/etcd.rs` checks it with files and hashes recorded from etcd.
//!
//! Layers, from the top; a module uses only those below it, except that the streams of `watch` read
//! the store that owns their hub:
//!
//! ```text
//!   open, compaction, write, cache, comparison, arriving   open, change and compare a store
//!   cursor, request, read, listing, hashes, records        read it
//!   store, watch                                           `Mvcc`, and its `WatchHub`
//!   compaction_queue, hash, indexed, state                 what the store holds
//!   index, record, revision                                data structures and formats
//! ```
//!
//! Lock order: state, hub, queue of a stream; and state, queue of the compactions.
//!
//! Not in this crate: validation and permissions of requests, leases (a record contains only the
//! lease's ID), the log, time, threads, sockets. Nothing in a file may cause a panic here; a
//! malformed record is an [`Error`] that stops the member.
#![forbid(unsafe_code)]

mod arriving;
mod cache;
mod compaction;
mod compaction_queue;
mod comparison;
mod cursor;
mod damage;
mod error;
mod hash;
mod hashes;
mod index;
mod indexed;
mod listing;
mod observer;
mod obsolete;
mod open;
mod operations;
mod prefixes;
mod raise;
mod read;
mod record;
mod records;
mod request;
mod revision;
mod state;
mod store;
pub mod watch;
mod write;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use arriving::{Arrived, Arriving};
pub use cache::{CacheError, CacheHeader, compare_old_cache};
pub use compaction::{COMPACT_STEP_RECORDS, CompactStep, CompactWork, HASH_STEP_RECORDS};
pub use comparison::Difference;
pub use cursor::RangeCursor;
pub use damage::describe_damage;
pub use error::Error;
pub use hash::KeyValueHash;
pub use indexed::{IndexPart, Indexed, Restored};
pub use listing::Listing;
pub use observer::Observer;
pub use operations::Operations;
pub use raise::{raise_revision, unused_revision};
pub use read::{First, Meter, MeteredView, PinnedView, RangeOptions, RangeResult, ReadView};
pub use records::RecordSize;
pub use request::{has_revision_filters, is_key_order, range_request};
pub use revision::{RecordKey, RecordKeyBytes, Revision};
pub use store::Mvcc;
pub use write::{Changes, Deleted, MvccWriter, Put, WriteTxn};

// For `quorate reference limits`.
pub use watch::group::OVERHEAD_BYTES;
pub use watch::queue::{QUEUE_BYTES_MAX, RESPONSES_MAX, RESPONSES_PER_WATCHER};
pub use watch::split::WITH_PRIORS_BYTES_MAX;
pub use watch::sync::{BATCH_BYTES_MAX, BATCH_REVISIONS_MAX};
