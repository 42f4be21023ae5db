//! The handlers of the methods, one module for each service.
//!
//! A handler is an `async fn` from a decoded request to a response message or a stream of them. It
//! contains nothing about HTTP or framing, and runs after the checks that its row in the table of
//! methods asks for.

pub(crate) mod auth;
pub(crate) mod cluster;
pub(crate) mod election;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod maintenance;
pub(crate) mod mutex;
mod reader;
mod unconfirmed;
pub(crate) mod usage;
pub(crate) mod watch;
