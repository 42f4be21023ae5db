//! The loops of a member: raft loop, WAL writer, applier and committer, and the raft clients that
//! connect requests with them.
//!
//! ```text
//!             raft clients (one per serving runtime)
//!  rpc ── propose, read ──▶ ┌───────────┐ ── messages ──▶ peers
//!      ◀── replies ──┐      │ raft loop │ ── persist ───▶ WAL writer ─┐
//!                    │      └───────────┘ ◀── persisted ──────────────┘
//!                    │            │ committed entries
//!                    │            ▼
//!                    └──────── applier ──▶ batch of the database ──▶ committer
//! ```
//!
//! Between two batches of entries the applier also runs the steps of compactions, of [`snapshots`]
//! and of migrations of the database; `applier.rs` lists its parts. The files of own snapshots
//! are written by the [`snapshot_writer`].
//!
//! The committer has a thread. The other loops are tasks of [`workers`], where the thread that has
//! finished a turn of one loop continues with the next loop.
//!
//! A loop passes work on without waiting for the next loop, except that the applier waits for
//! the committer when the batch is full. See "Why there is no deadlock" in `ARCHITECTURE.md`.

pub(crate) mod applier;
pub(crate) mod background_pool;
pub(crate) mod committer;
pub(crate) mod disks;
pub mod inbox;
pub(crate) mod lifecycle;
pub(crate) mod log_hold;
pub(crate) mod raft_client;
pub(crate) mod raft_inbox;
pub(crate) mod raft_loop;
pub(crate) mod received_databases;
pub(crate) mod snapshot_writer;
pub mod snapshots;
#[cfg(test)]
mod tests;
mod wal_activity;
pub(crate) mod wal_writer;
