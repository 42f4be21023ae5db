//! Applies committed entries.
//!
//! Raft puts the entries into the same order on every member. This crate applies each of them: it
//! changes keys, leases, alarms, members or versions, and returns the response for the client. The
//! result depends only on this entry and those before it; time matters only for the expiry of
//! leases on the leader. So members that have applied the same entries have identical data, also if
//! some of them run etcd. `HashKV` compares it.
//!
//! ```text
//!   committed entry ─► Applier ─┬─ normal ──► request ─► kv, txn, lease, alarm, versions
//!                        │      ├─ empty ───► a leader begins its term
//!                        │      └─ conf ────► membership ─► conf change for raft
//!                        │                                        │
//!                        └── end_entry: index, term and changes ──┘
//!                            are committed together
//!                     ─► Outcome: response, and what the server must do next
//! ```
//!
//! There are three kinds of errors. Errors of the client are the same on every member and are
//! returned in the response ([`api::Error`]). Entries without a meaning are skipped, also on every
//! member. After an error of this member ([`Fatal`]) it must stop, because continuing would make
//! its data differ.
//!
//! Alarms restrict requests here, equally on all members. With a `NOSPACE` alarm, requests that
//! need space are rejected. With a `CORRUPT` alarm, all changes of keys and leases and all reads
//! through the log are rejected.
//!
//! Two modules are also used before a request is proposed, and do not access the state: [`check`]
//! validates requests, [`quota`] computes the space that they need.
//!
//! Not in this crate: raft, the clock (the time is an argument), sockets, leadership.
#![forbid(unsafe_code)]

mod admission;
mod alarm;
mod applier;
pub mod check;
mod conf;
mod error;
mod etcd_readable;
mod kv;
mod outcome;
mod permission;
pub mod quota;
mod received;
mod request;
mod results;
#[cfg(test)]
mod tests;
mod txn;
mod users;

pub use admission::{KEY_BYTES_MAX, check_proposal};
pub use alarm::Alarms;
pub use applier::{Applier, Config};
pub use conf::ConfResult;
pub use error::{Fatal, membership_error, mvcc_error};
pub use outcome::{Hints, Outcome, Response};
pub use permission::PermissionCheck;
pub use received::check_database;
pub use request::request_type;
pub use txn::{clear_negative_revisions, is_read_only, is_serializable, read_only_txn};

// For `quorate reference limits`.
pub use check::{TXN_DEPTH_MAX, TXN_OPS_TOTAL_MAX, TXN_RANGES_MAX, TXN_VISITED_KEYS_MAX};
pub use quota::BYTES_DEFAULT;
pub use txn::RANGES_BYTES_MAX;

/// The stack of the thread that applies entries. An entry from an etcd member may contain up to
/// 5000 levels of transactions ([`api::nesting`]), and most functions here call themselves for each
/// level. Memory is used only for the levels that occur.
pub const STACK_BYTES: usize = 128 << 20;
