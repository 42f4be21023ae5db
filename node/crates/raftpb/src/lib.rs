//! The raft messages of etcd, and their conversion to and from the types of raft-rs.
//!
//! raft-rs (crate `raft`) is derived from etcd's raft, but the two have diverged. Their messages
//! look the same, yet differ in meaning: a `ConfChange` that updates a node in etcd adds a learner
//! in raft-rs, and from field 13 on a `Message` has different fields. Only this crate handles both.
//! All other crates, the network and the disk use etcd's types, which this crate exports.
//!
//! ```text
//!   network, WAL, proposals                               raft-rs
//!   ───────────────────                                   ───────────────────
//!   Entry ConfChange ──── convert::entry_to_raft ───────▶  Entry ConfChange
//!     data = etcd's bytes                                   data = stub, raft-rs's encoding
//!                                                           context = etcd's bytes
//!   Entry ConfChange ◀─── convert::entry_from_raft ──────  (data comes back from context)
//!
//!   Message, 1 to 12 ──── convert::message_to_raft ─────▶  Message, 13 to 16 unset
//!                    ◀─── convert::message_from_raft ────  13 to 16 dropped
//! ```
//!
//! The stub is needed because the leader in raft-rs decodes every proposed conf change itself. It
//! does not have etcd's type 3 (add learner) and would drop the proposal; and it would read etcd's
//! type 2 (update) as "add learner" and demote a voter. So raft-rs gets a stub that it can decode,
//! while the log, the network and the disk keep etcd's bytes.
//!
//! The module [`conf`] encodes and decodes the context of a conf change, the JSON of a member. It
//! also checks each conf change before it is proposed, since an etcd member panics when it applies
//! a context that it cannot decode.
//!
//! This crate uses no sockets or files, does not run raft, and does not store the membership.
#![forbid(unsafe_code)]

pub mod conf;
pub mod convert;

// `cargo xtask bless raftpb` generates it from `proto/raftpb.proto`.
#[rustfmt::skip]
mod generated;
pub use generated::*;

use serde::{Deserialize, Serialize};

/// The ID of a member, as raft uses it (`from`, `to`, voters).
///
/// `Display` writes lower-case hexadecimal without padding, as etcd does. In JSON it is a number.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct MemberId(pub u64);

impl MemberId {
    /// Parses the output of `Display`: 1 to 16 hexadecimal digits without a prefix.
    pub fn from_hex(text: &str) -> Option<MemberId> {
        let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !digits {
            return None;
        }
        u64::from_str_radix(text, 16).ok().map(MemberId)
    }
}

impl std::fmt::Display for MemberId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl std::fmt::LowerHex for MemberId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::LowerHex::fmt(&self.0, f)
    }
}

impl From<u64> for MemberId {
    fn from(id: u64) -> MemberId {
        MemberId(id)
    }
}

impl Snapshot {
    /// Returns the index of the last entry that the snapshot covers; 0 for an empty snapshot.
    pub fn index(&self) -> u64 {
        self.metadata.as_ref().map_or(0, |metadata| metadata.index)
    }

    /// Returns the term of that entry.
    pub fn term(&self) -> u64 {
        self.metadata.as_ref().map_or(0, |metadata| metadata.term)
    }

    /// Returns whether the snapshot is empty: its index is 0, as in etcd and raft-rs.
    pub fn is_empty(&self) -> bool {
        self.index() == 0
    }
}

/// Why an entry or a message was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("entry {index} has type {entry_type}, expected 0 (normal) or 1 (conf change)")]
    EntryType { index: u64, entry_type: i32 },
    /// A joint consensus change. etcd never writes one, and stops if it reads one.
    #[error("entry {index} is a conf change of version 2, which etcd does not use")]
    ConfChangeV2 { index: u64 },
    /// The data of a conf change entry cannot be decoded as a `ConfChange`.
    #[error("entry {index} is a conf change of {length} bytes that cannot be decoded: {reason}")]
    ConfChangeBytes {
        /// Index of the entry; 0 in a proposal.
        index: u64,
        length: usize,
        reason: String,
    },
    #[error("conf change has type {0}, expected 0 to 3")]
    ConfChangeType(i32),
    /// A message type that members never send to each other, or that raft-rs does not have.
    #[error("message from {from:x} has type {msg_type}, expected 0 to 18")]
    MessageType { msg_type: i32, from: u64 },
    /// A conf change of node 0, which raft reads as "no node".
    #[error("conf change {id:x} is for node 0, expected the ID of a member")]
    NoNode {
        /// ID of the conf change.
        id: u64,
    },
    /// The context is not the JSON that etcd expects for this type of change.
    #[error(
        "conf change of node {node_id:x} has a context of {length} bytes that etcd cannot apply: {reason}"
    )]
    Context { node_id: u64, length: usize, reason: String },
    /// The context is that of another member. etcd panics when it applies such a change.
    #[error("conf change of node {node_id:x} has a context for member {context_id:x}")]
    IdsDiffer { node_id: u64, context_id: u64 },
}
