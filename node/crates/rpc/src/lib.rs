//! The client port: gRPC, its JSON gateway, and plain HTTP.
//!
//! gRPC and HTTP are served on one port or on separate ones. This crate decodes, validates and answers
//! requests; the member (`server`) and the state crates execute them.
//!
//! Each module uses only those that come before it in this list:
//!
//! - `config`, `status`, `method`, `origin`: the configuration, the error of a call, the names of a
//!   method, and the client of a connection.
//! - `observation`: metrics, traces, the log of calls, and usage.
//! - `limits`: the file descriptors, the memory and the time that clients may use.
//! - `shared`: the state that a member has once, such as the queues of locks.
//! - `call`: the steps of a call in any protocol: admit, permit, audit, call the handler, or relay it.
//! - `handlers`: the services KV, Watch, Lease, Cluster, Maintenance, Auth, Lock, Election,
//!   Health and Usage.
//! - `methods`: the table of all methods, with their rules and handlers.
//! - `transport`: listeners, connections, gRPC, the JSON gateway and plain HTTP.
//!
//! `call`, `handlers` and `methods` use no type of HTTP. A protocol reaches them by implementing
//! `call::invoke::Front` and calling `methods::dispatch`.
//!
//! `admission` verifies the token only of methods that need any user or `root`. For requests on keys
//! the handler does it; for a `Range`, that is `read_range_from` in `handlers/kv.rs`.
//!
//! Not in this crate: raft, files and peers.
#![forbid(unsafe_code)]

mod call;
mod config;
#[cfg(test)]
mod fuzz;
mod handlers;
mod limits;
mod method;
mod methods;
mod observation;
mod origin;
mod shared;
mod status;
mod transport;

pub use call::context::Context;
pub use config::{Config, ProcessLimits, Serves, ShownSettings};
pub use limits::memory::response_bytes_max_of;
pub use shared::Shared;
pub use transport::http::scrape::metrics_reference;
pub use transport::serve::{serve, serve_tunnels};

// For `quorate reference limits`.
pub use call::audited::CHANGE_BYTES;
pub use config::GRPC_OVERHEAD_BYTES;
pub use handlers::cluster::PEER_URLS_MAX;
pub use handlers::mutex::ENQUEUE_TIMEOUTS;
pub use limits::arrival::{ARRIVAL_MIN, REQUEST_ARRIVAL_MAX};
pub use limits::backlog::UNSENT_BYTES_MAX;
pub use limits::connections::{
    HEADERS_BYTES_MAX, METRICS_CONNECTIONS_MAX, RESERVED_FILES, TURNS_MAX,
};
pub use limits::footprint::{
    CALL_BYTES, CONNECTION_BYTES, GUARANTEED_BYTES, HEAVY_SHARE, HTTP_CALL_BYTES, HTTP1_BYTES,
    STREAMING_BYTES, TLS_BYTES,
};
pub use limits::memory::locks::{LOCK_CALL_BYTES, LOCKS_SHARE};
pub use limits::memory::{
    CLIENTS_SHARE, CONNECTIONS_SHARE, EVENTS_SHARE, GRPC_MESSAGE_BYTES_MAX, RESPONSE_SHARE,
    SMALL_BYTES_MAX, WATCHERS_SHARE,
};
pub use limits::unread::RECEIPT_MIN;
pub use shared::CANCELLED_CHANGES_MAX;
pub use shared::locks::LOCK_WRITES_MAX;
pub use transport::gateway::split::{JSON_DEPTH_MAX, JSON_VALUES_PER_OPERATION};
pub use transport::grpc::gunzip::GZIP_MEMBERS_MAX;
pub use transport::serve::{HTTP1_BUFFER_BYTES_MAX, HTTP1_HEADERS_MAX, HTTP1_HEADERS_TIME_MAX};
pub use transport::session::{
    CONNECTION_WINDOW_BYTES, HEADER_LIST_BYTES_MAX, STREAM_WINDOW_BYTES, STREAMS_DEFAULT,
    TURN_READ_BYTES_MAX,
};
