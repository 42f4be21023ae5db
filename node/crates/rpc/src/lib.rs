//! The client port: gRPC, its JSON gateway, and plain HTTP.
//!
//! gRPC and HTTP are served on one port or on separate ones. This crate decodes, validates and answers
//! requests; the member (`server`) and the state crates execute them.
//!
//! ```text
//! socket ─ serve ┬ session (HTTP/2) ┬ router ┬ grpc ────┬ methods ─ invoke ─ handlers ─ member
//!                └ hyper (HTTP/1) ──┘        ├ gateway ─┘
//!                                            └ http (health, metrics, version)
//! ```
//!
//! Each module uses only modules that come before it in this list:
//!
//! - `config`, `status`, `method`: the configuration, the error of a call, and the names of a method.
//! - `limits`, `spans`, `call_metrics`, `http_metrics`, `request_log`: the metrics, the traces and
//!   the log of calls.
//! - `client_usage`, `scans`: the calls and the watchers of each client, and the space by prefix.
//! - `backlog`, `footprint`, `connections`, `delivery`, `unread`, `memory`, `intake`, `arrival`: the
//!   file descriptors, the memory and the time that clients may use.
//! - `locks`, `relay`: the queues of locks, and the watch streams that must be woken.
//! - `cold_reads`, `read_turns`: the threads for reads that wait for the disk, and the queue of lists.
//! - `shared`: the list of all parts above that a member has once.
//! - `context`, `stream`: what a handler works with: the member, the metadata of its call, and
//!   streams of messages.
//! - `handled`, `audited`: the result of a handler, and the lines of a call in the audit log.
//! - `withdrawal`, `rules`, `admission`: how a sick member sends its clients away, what a method can
//!   require, and the checks before a handler runs.
//! - `handlers`: the services KV, Watch, Lease, Cluster, Maintenance, Auth, Lock, Election,
//!   Health and Usage.
//! - `invoke`: the steps of a call in any protocol: admit, permit, audit, call.
//! - `methods`: the table of all methods, with their rules and handlers.
//! - `metadata`, `call_observer`: the metadata of a call from its headers, and its way into the
//!   metrics, the trace, the log and the usage.
//! - `inbox`, `link`, `body`: the streams of an HTTP/2 connection, and the bodies of plain HTTP.
//! - `grpc`: gRPC's framing, deadlines and compression.
//! - `http`: the Host check, CORS, and the routes of plain HTTP.
//! - `gateway`: the methods in JSON, over HTTP and websockets.
//! - `router`: passes a request to `grpc`, `gateway` or `http`.
//! - `calls`, `session`: the task of an HTTP/2 connection, which polls its calls itself.
//! - `disconnect`, `serve`: listeners, and HTTP/1 connections.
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
mod audited;
mod backlog;
mod body;
mod call_metrics;
mod call_observer;
mod calls;
mod client_usage;
mod cold_reads;
mod config;
mod connections;
mod context;
mod delivery;
mod disconnect;
mod footprint;
#[cfg(test)]
mod fuzz;
mod gateway;
mod grpc;
mod handled;
mod handlers;
mod http;
mod http_metrics;
mod inbox;
mod intake;
mod invoke;
mod limits;
mod link;
mod locks;
mod memory;
mod metadata;
mod method;
mod methods;
mod read_turns;
mod relay;
mod request_log;
mod router;
mod rules;
mod scans;
mod serve;
mod session;
mod shared;
mod spans;
mod status;
mod stream;
mod unread;
mod withdrawal;

pub use config::{Config, ProcessLimits, Serves, ShownSettings};
pub use context::Context;
pub use memory::response_bytes_max_of;
pub use serve::serve;
pub use shared::Shared;
