//! The client port: gRPC, its JSON gateway, and plain HTTP.
//!
//! gRPC and HTTP are served on one port or on separate ones. This crate decodes, validates and answers
//! requests; the member (`server`) and the state crates execute them.
//!
//! Each module uses only those that come before it in this list:
//!
//! - `config`, `status`, `method`: the configuration, the error of a call, and the names of a method.
//! - `observation`: metrics, traces, the log of calls, and usage.
//! - `limits`: the file descriptors, the memory and the time that clients may use.
//! - `shared`: the state that a member has once, such as the queues of locks.
//! - `call`: the steps of a call in any protocol: admit, permit, audit, call the handler.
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
mod shared;
mod status;
mod transport;

pub use call::context::Context;
pub use config::{Config, ProcessLimits, Serves, ShownSettings};
pub use limits::memory::response_bytes_max_of;
pub use shared::Shared;
pub use transport::serve::serve;
