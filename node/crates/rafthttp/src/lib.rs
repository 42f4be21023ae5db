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
//! The modules form layers, and each uses only those below it or in its own layer. `transport`
//! builds the parts and gives each task the ones that it needs:
//!
//! ```text
//!  transport                                               `Handle`
//!  listener, server, repair                                the peer port and its routes
//!  raft_intake, member_api, snapshot_receiver, request,    its handlers
//!    response, duplicate_member, tunnel
//!  stream_writer, stream_reader, pipeline,                 the tasks of one peer
//!    snapshot_sender, prober
//!  sender, peers, peer                                     the table of peers, and the state of each
//!  stream_queue, pipeline_queue, contact, stats,           the parts of that state
//!    shared_socket
//!  caller, peer_client, client, dial                       requests to a peer
//!  codec, leases, probe, peer_status, url, config, traits  formats, settings, the member's side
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

mod caller;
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
mod peers;
mod pipeline;
mod pipeline_queue;
mod probe;
mod prober;
mod raft_intake;
mod read_buffer;
mod repair;
mod repair_port;
mod request;
mod resolver;
mod response;
mod sender;
mod server;
mod shared_socket;
mod slow_transfer;
mod snapshot_receiver;
mod snapshot_sender;
mod stats;
mod stream_queue;
mod stream_reader;
mod stream_writer;
mod traits;
mod transport;
mod tunnel;
mod url;
mod version;

pub use config::{ClusterId, Config, Limits, Timeouts};
pub use error::Error;
pub use peer_client::{PeerClient, Versions};
pub use probe::Probe;
pub use repair::{RepairInbox, Transfer};
pub use repair_port::RepairPort;
pub use slow_transfer::logging_slow_transfer;
pub use stats::{StatsView, TransfersView};
pub use traits::{
    Answer, BoxFuture, Duplex, HashKv, LeaseTimeToLive, PeerApi, Question, Raft, Refusal,
    ServeTunnel, SnapshotSource, SnapshotStore, SnapshotWriter,
};
pub use transport::{Handle, LinkView, PeerView, Transport};
pub use version::Version;

// For `quorate reference limits`.
pub use listener::HEADERS_MAX;
pub use member_api::REQUEST_BYTES_MAX;
pub use message_size::{ENTRIES_MAX, METADATA_BYTES_MAX};
