//! The client port: gRPC and plain HTTP.
//!
//! Both are served on one port or on separate ones. This crate decodes, validates and answers
//! requests; the member (`server`) and the state crates execute them.
//!
//! ```text
//! socket ─ coalesce ─ hyper ─ router ┬ kv, watch, lease, cluster, maintenance ─ member, raft client
//!                                    └ health (HTTP)
//! ```
//!
//! This crate contains nothing about raft, files or peers. Handlers contain nothing about HTTP;
//! only `grpc` does the framing.
#![forbid(unsafe_code)]

mod admission;
mod coalesce;
mod connections;
mod grpc;
mod handlers;
mod health;
mod limits;
mod memory;
mod request_stats;
mod router;
mod rules;
mod serve;
mod stats;
mod unread;

pub use connections::set_open_files;
pub use memory::set_process_bytes;
pub use router::{Config, Connection, Router};
pub use serve::{Connections, Serves, serve};
