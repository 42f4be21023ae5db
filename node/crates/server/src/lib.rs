//! The member: everything between the client API and the files.
//!
//! A request of a client enters through [`Member`] and a [`RaftClient`], passes the threads in
//! [`loops`], and returns the same way. `ARCHITECTURE.md` follows a write through the files.
//!
//! Each module uses only modules above it in this list:
//!
//! - `version_hold`, [`config`], `damage`, `log_window`, `v2_keys`, [`request_text`]: the configuration, and
//!   helpers.
//! - [`state`]: the shared state of the threads: the stores, the progress of raft, information
//!   about peers.
//! - [`metrics`]: the counters and histograms of `/metrics`, and those of the process.
//! - [`bootstrap`]: the checks before a start; creates or opens the files.
//! - [`loops`]: the threads raft loop, WAL writer, applier and committer, and the raft clients.
//! - [`reconfig_check`]: the strict check of membership changes, which raft calls on the leader.
//! - [`peers`]: requests and raft messages to and from other members.
//! - [`repair`]: replaces a damaged database by that of a peer.
//! - [`member`]: the operations that clients and peers request, such as proposals, lease renewals,
//!   membership changes and downgrades.
//! - [`background`]: tasks for the cluster version, expired leases, compactions, corruption checks.
//! - [`start`]: creates all parts, connects them, and stops them in the reverse order.
//!
//! There is no object that contains everything: [`start::start`] creates the parts, and each
//! component receives those that it uses. [`Member`] groups them for the operations of clients.
//!
//! Not in this crate: the gRPC and HTTP server for clients (`rpc`), flags (the program), the peer
//! protocol (`rafthttp`), the effect of a request on the state (`apply`). `rpc` passes the headers
//! of a request to `member/access.rs`, which reads the client's token from them and checks it.
#![forbid(unsafe_code)]

pub mod background;
pub mod bootstrap;
pub mod config;
mod damage;
mod index_cache;
mod log_window;
pub mod loops;
pub mod member;
mod metrics;
mod peers;
pub mod reconfig_check;
pub mod repair;
pub mod request_text;
pub mod start;
mod state;
mod v2_keys;
mod version_hold;

pub use self::metrics::process::{count_dropped_log_lines, observe_log};
pub use health::signs::LogOutput;
pub use loops::raft_client::RaftClient;
pub use member::{Member, from_mvcc};
pub use overload::REFUSAL_PREFIX;
pub use peers::relay::{AcceptedTunnel, RelayedClient};
pub use platform::{ColdRead, give_way, without_disk};
pub use quorum::TEST_DISKS_METADATA;
pub use rafthttp::{Duplex, logging_slow_transfer};
pub use raftpb::MemberId;

// For `quorate reference limits`.
pub use loops::raft_client::WAITERS_MAX;
pub use loops::received_databases::{BYTES_RECOMMENDED_MAX, DATABASE_QUOTAS_MAX, FREE_BYTES_MIN};
pub use member::access::PASSWORDS_WAITING_MAX;
pub use state::progress::UNAPPLIED_MAX;
