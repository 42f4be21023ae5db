//! A copy of a cluster's database outside of the cluster: the parts that backups and mirrors share.
//!
//! ```text
//! member ── Snapshot ──▶ database ◀── apply ── watch ◀── member
//!                           └──▶ directory: the data directory of a new cluster
//! ```
//!
//! The code is synchronous, because the database is. One more thread drives the connections.
#![forbid(unsafe_code)]

pub mod database;
pub mod directory;
pub mod member;
pub mod snapshot_file;
pub mod state;
pub mod watch;

use anyhow::{Context as _, Result};
use tokio::runtime::Runtime;

/// The runtime that the caller enters before it uses a member.
///
/// # Errors
/// Its thread cannot be started.
pub fn runtime() -> Result<Runtime> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).enable_all().build();
    runtime.context("cannot start a thread")
}

/// Blocks the calling thread on a future.
pub fn wait<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Handle::current().block_on(future)
}
