//! The handlers of the methods, one module for each service.

pub(crate) mod auth;
pub(crate) mod cluster;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod maintenance;
mod unconfirmed;
pub(crate) mod watch;
