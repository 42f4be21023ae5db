//! The Kubernetes operator for `QuorateCluster` objects.
//!
//! ```text
//! observe → Observed      API objects, and the members' responses
//! plan    → Plan          planner: pure, at most one action
//! check                   planner: safety rules that do not depend on the plan's code
//! status                  conditions, Events, and the record of the action
//! execute                 the one action, conditional on what was observed
//! ```
//!
//! One of several operators acts, the one that holds the lease. It stops acting before the lease
//! can expire, and exits. A new process starts from the API objects and the members' responses
//! alone, so the operator may be killed at any moment.
//!
//! This crate decides nothing about members: that is the task of `planner`. Only `manifests` contains
//! the shape of an object. The program, `main.rs`, reads the flags and calls [`run`].
// One call lowers the priority of a thread, in `isolation/executor.rs`.
#![deny(unsafe_code)]

mod backups;
mod cluster;
mod context;
mod ensure;
mod execute;
#[cfg(test)]
mod fixtures;
pub mod flags;
mod http;
mod isolation;
mod kubernetes;
mod member_client;
mod metrics;
mod observe;
mod reconcile;
mod runtime;
mod status;

pub use runtime::helm_test::check;
pub use runtime::run;

/// Quorate's version. A build may set a higher one, to test an upgrade with a second build of the
/// same source.
pub const QUORATE_VERSION: &str = match option_env!("QUORATE_VERSION") {
    Some(version) => version,
    None => env!("CARGO_PKG_VERSION"),
};
