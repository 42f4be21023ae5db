//! The Kubernetes operator for `QuorateCluster` objects.
//!
//! `reconcile` is the list of steps for one cluster:
//!
//! ```text
//! observe   API objects, and the members' responses
//! plan      planner: pure, at most one action, checked by independent safety rules
//! ensure    direct writes that need no plan, such as certificates, Services and users
//! status    conditions, Events, and the record of the action
//! execute   the one action, conditional on what was observed
//! ```
//!
//! Each module uses only modules above it in this list:
//!
//! - [`flags`], `clock`, `intervals`: the configuration, and times.
//! - `metrics`, `http`: the metrics, and the endpoints that serve them.
//! - `kubernetes`, `member_client`: requests to the API server and to members; watches, caches
//!   and the lease.
//! - `isolation`: runs a reconcile so that its faults affect no other object.
//! - `cluster`: the values that the steps pass to each other.
//! - `error`: why a step fails, and its time limit.
//! - `context`: the clients, and what is kept of each cluster between two reconciles.
//! - `observe`: reads objects, polls members, and builds the planner's input.
//! - `status`: computes and writes statuses and Events.
//! - `backups`: the controllers of backups and schedules, and the snapshot for a restore.
//! - `plan`, `ensure`, `execute`: the other steps. None of them uses another.
//! - `reconcile`: calls the steps in their order.
//! - `runtime`: the life of the process, and when which cluster is reconciled.
//! - [`reference`](mod@reference): prints the facts for the generated pages of the manual.
//!
//! One of several operators acts, the one that holds the lease. It stops acting before the lease
//! can expire, and exits. A new process starts from the API objects and the members' responses
//! alone, so the operator may be killed at any moment.
//!
//! This crate decides nothing about members: that is the task of `planner`. Only `manifests` contains
//! the shape of an object. The program, `main.rs`, reads the flags and calls [`run`].
// One call lowers the priority of a thread, in `isolation/executor.rs`.
#![forbid(unsafe_code)]

mod backups;
mod clock;
mod cluster;
mod context;
mod ensure;
mod error;
mod execute;
#[cfg(test)]
mod fixtures;
pub mod flags;
mod http;
mod intervals;
mod isolation;
mod kubernetes;
mod member_client;
mod metrics;
mod observe;
mod plan;
mod reconcile;
pub mod reference;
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
