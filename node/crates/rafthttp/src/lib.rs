//! The transport for raft messages between members.
//!
//! Raft messages are sent over HTTP/1.1, exactly as between etcd members, so that both can be
//! members of one cluster. The type of a message determines its route:
//!
//! ```text
//!            member A                                         member B
//!            ────────                                         ────────
//!  MsgApp ─▶ stream msgapp ◀── GET /raft/stream/msgapp/b ─── reader ─▶ raft
//!  others ─▶ stream message ◀─ GET /raft/stream/message/b ── reader ─▶ raft
//!            (no stream yet) ─── POST /raft ────────────────▶ 204
//!  MsgSnap + database ────────── POST /raft/snapshot ───────▶ save, step, 204
//! ```
//!
//! Connections and messages go in opposite directions: the *receiver* of a stream dials, and the
//! endless body of the response is the stream. A member therefore cannot send on a stream until its
//! peer has dialled, and sends each message by its own POST until then. A member that has no
//! membership yet records which members dial it, and answers them by POST.
//!
//! A stream is used until its connection ends. Each end sends a link heartbeat every third of the
//! read timeout. If nothing arrives for longer than the read timeout, the connection ends, and with
//! it the state of the codec.
//!
//! The peer port also serves the requests between members that are not raft messages:
//!
//! ```text
//!  listener.rs ─▶ server.rs ─┬─ /raft… ───────────────────────▶ raft_intake.rs ─▶ Raft
//!                 (routes)   └─ /members, /leases, /version… ─▶ member_api.rs ──▶ PeerApi
//! ```
//!
//! [`Limits`] lists every bound and what happens when it is reached. A message may be lost, because
//! raft sends it again. But a queue must not grow without bound, and the raft loop must not wait:
//! [`Handle::send`] pushes to queues and wakes their tasks.
//!
//! Not in this crate: the validation of messages (`raftnode`), the membership (provided by the
//! caller), the storage of databases (see [`SnapshotStore`], [`SnapshotSource`]), and TLS (`tls`,
//! used by the one function that opens connections and the one that accepts them).
#![forbid(unsafe_code)]

mod client;
pub mod codec;
mod config;
mod contact;
mod deadline;
mod dial;
mod duplicate_member;
mod error;
#[cfg(test)]
mod fuzz;
mod leases;
mod listener;
mod member_api;
mod message_size;
mod peer;
mod peer_client;
mod peer_status;
mod pipeline;
mod probe;
mod raft_intake;
mod read_buffer;
mod request;
mod resolver;
mod response;
mod sender;
mod server;
mod slow_transfer;
mod snapshot;
mod stats;
mod stream_reader;
mod stream_writer;
mod traits;
mod transport;
mod url;
mod version;

pub use config::{ClusterId, Config, Limits, Timeouts};
pub use error::Error;
pub use peer_client::{PeerClient, Versions};
pub use probe::Probe;
pub use slow_transfer::logging_slow_transfer;
pub use stats::{StatsView, TransfersView};
pub use traits::{
    Answer, BoxFuture, HashKv, LeaseTimeToLive, PeerApi, Raft, Refusal, SnapshotSource,
    SnapshotStore, SnapshotWriter,
};
pub use transport::{Handle, PeerView, Transport};
pub use version::Version;
