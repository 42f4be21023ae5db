//! The client port: gRPC, its JSON gateway, and plain HTTP.
//!
//! gRPC and HTTP are served on one port or on separate ones. This crate decodes, validates and answers
//! requests; the member (`server`) and the state crates execute them.
//!
//! ```text
//! socket ─ serve ─ router ┬ grpc ────┬ methods ─ invoke ─ handlers ─ member, raft client
//!                         ├ gateway ─┘
//!                         └ http (health, metrics, version)
//! ```
//!
//! Each module uses only modules that come before it in this list:
//!
//! - `config`, `status`: the configuration, and the error of a call.
//! - `limits`, `spans`, `stats`, `request_stats`, `counted`: the metrics, the traces and the log of
//!   calls.
//! - `connections`, `unread`, `memory`, `arrival`: the file descriptors, the memory and the time that
//!   clients may use.
//! - `context`, `stream`: what a handler works with: the member, the metadata of its call, and
//!   streams of messages.
//! - `rules`, `admission`: what a method can require, and the checks before a handler runs.
//! - `handlers`: the services KV, Watch, Lease, Cluster, Maintenance, Auth, Lock, Election and
//!   Health.
//! - `invoke`: the steps of a call in any protocol: admit, permit, call.
//! - `methods`: the table of all methods, with their rules, handlers and counters.
//! - `metadata`: converts between HTTP headers and the metadata of a call.
//! - `grpc`: gRPC's framing, deadlines and compression.
//! - `http`: the Host check, CORS, and the routes of plain HTTP.
//! - `gateway`: the methods in JSON, over HTTP and websockets.
//! - `router`: passes a request to `grpc`, `gateway` or `http`.
//! - `coalesce`, `disconnect`, `serve`: listeners, connections, and the settings of HTTP/2.
//!
//! The modules from `context` to `methods` use no type of HTTP. A protocol reaches them by
//! implementing `invoke::Front` and calling `methods::dispatch`.
//!
//! `admission` verifies the token only of methods that need any user or `root`. For requests on keys
//! the handler does it; for a `Range`, that is `read_range_from` in `handlers/kv.rs`.
//!
//! Not in this crate: raft, files and peers.
#![forbid(unsafe_code)]

mod admission;
mod arrival;
mod coalesce;
mod config;
mod connections;
mod context;
mod counted;
mod disconnect;
#[cfg(test)]
mod fuzz;
mod gateway;
mod grpc;
mod handlers;
mod http;
mod invoke;
mod limits;
mod memory;
mod metadata;
mod methods;
mod request_stats;
mod router;
mod rules;
mod serve;
mod spans;
mod stats;
mod status;
mod stream;
mod unread;

pub use config::{Config, Serves};
pub use connections::set_open_files;
pub use context::Context;
pub use memory::set_process_bytes;
pub use serve::{Connections, serve};
