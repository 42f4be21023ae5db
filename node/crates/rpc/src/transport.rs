//! The protocols of the client port, from the socket to the table of methods.
//!
//! ```text
//! socket ─ serve ┬ session (HTTP/2) ┬ router ┬ grpc ────┬ methods
//!                └ hyper (HTTP/1) ──┘        ├ gateway ─┘
//!                                            └ http (health, metrics, version)
//! ```
//!
//! The task of a `session` polls its `calls` itself, and shares its socket with them through a
//! `link`.

pub(crate) mod body;
pub(crate) mod call_observer;
pub(crate) mod calls;
pub(crate) mod disconnect;
pub(crate) mod gateway;
pub(crate) mod grpc;
pub(crate) mod http;
pub(crate) mod inbox;
pub(crate) mod link;
pub(crate) mod metadata;
pub(crate) mod router;
pub(crate) mod serve;
pub(crate) mod session;
