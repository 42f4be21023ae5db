//! Bootstrap: creates or opens the files of a member, and returns its parts.
//!
//! Nothing is written before [`startup_check`] has checked the flags and the running members, and
//! has decided how the member starts ([`Start`]).
//!
//! ```text
//! new      computed IDs      ┐
//! join     IDs of the cluster┴▶ directories ▶ WAL (metadata, first entries) ▶ database
//! restart  version of the database ▶ snapshot records of the WAL ▶ WAL after the last snapshot
//!          ▶ rename a received database, if necessary ▶ database ▶ index ▶ members, corrected by the log
//! ```
//!
//! This module uses no sockets, and threads only for a large database.

mod bootstrapped;
mod database;
mod dirs;
mod error;
mod first_start;
mod force_new_cluster;
mod index;
mod install_database;
mod members;
mod progress;
mod restart;
mod stale_records;
pub mod startup_check;
#[cfg(test)]
pub(crate) mod testing;

use std::sync::Arc;

use membership::Membership;
use platform::Disk;

pub use crate::bootstrap::bootstrapped::{Bootstrapped, Source};
pub(crate) use crate::bootstrap::database::apply_config;
pub use crate::bootstrap::database::quota;
pub use crate::bootstrap::error::Error;
pub(crate) use crate::bootstrap::install_database::{
    CheckedDatabase, check_received, install_database, install_received, keep_database,
    open_fetched,
};
pub use crate::bootstrap::progress::progress;
pub(crate) use crate::bootstrap::progress::set_progress;
use crate::config::Config;
pub use crate::index_cache::LoadedCache;

/// How a member starts.
#[derive(Debug)]
pub enum Start {
    /// A start with an existing log.
    Restart,
    /// The same for a removed member, which [`Start::Restart`] rejects. The others may still need
    /// its vote, see [`crate::member::removed_member`].
    Removed,
    /// The first start of a member of a new cluster. The IDs are computed.
    New(Membership),
    /// The first start of a member that was added to a running cluster. The IDs are those of the
    /// cluster.
    Join(Membership),
}

/// Whether the data directory contains a log.
///
/// # Errors
/// A directory cannot be used, or there is a database without a log.
pub fn has_log(disk: &dyn Disk, config: &Config) -> Result<bool, Error> {
    dirs::check(disk, &config.storage)?;
    let has_log = wal::exists(disk, &config.storage.wal_dir())?;
    if !has_log {
        first_start::check_no_database(disk, config)?;
    }
    Ok(has_log)
}

/// Opens or creates the files of a member.
pub fn bootstrap(
    disk: &Arc<dyn Disk>,
    config: &Config,
    start: Start,
) -> Result<Bootstrapped, Error> {
    let bootstrapped = match start {
        Start::Restart => restart::restart(disk, config, false),
        Start::Removed => restart::restart(disk, config, true),
        Start::New(membership) => first_start::first_start(disk, config, membership, true),
        Start::Join(membership) => first_start::first_start(disk, config, membership, false),
    };
    bootstrapped.map_err(|error| match error {
        // The same text with a remedy.
        Error::Wal(wal::Error::Io { operation: what, path, source }) => {
            Error::Io { what, path, error: source }
        }
        Error::Wal(
            damage @ (wal::Error::Corrupt { .. }
            | wal::Error::SegmentNotFound { .. }
            | wal::Error::SegmentMissing { .. }
            | wal::Error::SnapshotNotFound { .. }
            | wal::Error::SnapshotMismatch { .. }
            | wal::Error::MetadataConflict { .. }
            | wal::Error::EntryMissing { .. }),
        ) => Error::LogDamaged { error: Box::new(damage), remedy: error::log_replacement(config) },
        error => error,
    })
}
