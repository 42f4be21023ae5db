//! Opens the database, and derives the configuration of the applier from the flags.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use apply::quota::Quota;
use backend::{Backend, Bucket, Committer, Writer};
use bytes::Bytes;
use marks::Limit;
use platform::Disk;

use crate::bootstrap::error::Error;
use crate::config::{self, ANNOUNCED_VERSION, AuthToken, Config};

/// How often the remaining time of long leases is checkpointed, if that is enabled.
static LEASE_CHECKPOINT_SECONDS: Limit = Limit::new("server::LEASE_CHECKPOINT_SECONDS", 300);

/// Refuses the directory of a newer etcd. To be called before any file is interpreted or changed:
/// the other files have no version, and what is new in them would look like damage.
///
/// Returns the applied index of the database, or 0 if it cannot be opened.
pub(super) fn check_version_and_read_applied(
    disk: &Arc<dyn Disk>,
    config: &config::Storage,
) -> Result<u64, Error> {
    let db = config.database_path();
    if !exists(disk, &db)? {
        return Ok(0);
    }
    let options = backend::Options { defer_check_bytes: 0, ..backend::Options::default() };
    let backend = match Backend::open(disk.clone(), &db, options) {
        Ok((backend, _, _)) => backend,
        // It may be that of a sync, which a second attempt would not report.
        Err(error @ backend::Error::Io { .. }) => return Err(error.into()),
        // The restart reports damage and a running process, after those of the log.
        Err(_) => return Ok(0),
    };
    match membership::store::check_not_newer(&backend.view()) {
        Err(membership::Error::Newer(reason)) => Err(Error::Newer { db, reason }),
        _ => Ok(backend.committed_index()),
    }
}

/// Opens the database at the start. The pages of a large one are not checked yet.
pub(super) fn open_backend(
    disk: &Arc<dyn Disk>,
    config: &config::Storage,
) -> Result<(Backend, Writer, Committer), Error> {
    open_backend_at(disk, config, &config.database_path())
}

pub(super) fn open_backend_at(
    disk: &Arc<dyn Disk>,
    config: &config::Storage,
    path: &Path,
) -> Result<(Backend, Writer, Committer), Error> {
    let options = backend::Options {
        batch_changes: config.backend_batch_limit,
        sync: !config.unsafe_no_fsync,
        defer_check_bytes: config.index_cache_bytes_min.unwrap_or(u64::MAX),
        memory_bytes: config.memory_bytes,
        ..backend::Options::default()
    };
    let (backend, mut writer, committer) = Backend::open(disk.clone(), path, options)?;
    // An etcd with disabled auth writes the same at its start. Without it, hashes of the whole
    // database would differ.
    if writer.get(Bucket::Auth, AUTH_REVISION_KEY)?.is_none() {
        let first = Bytes::copy_from_slice(&1u64.to_be_bytes());
        writer.put(Bucket::Auth, AUTH_REVISION_KEY, first);
        writer.end_local();
    }
    Ok((backend, writer, committer))
}

/// The key of the revision of users and roles in the bucket `auth`.
const AUTH_REVISION_KEY: &[u8] = b"authRevision";

/// The configuration of the applier.
pub(crate) fn apply_config(config: &Config) -> Result<apply::Config, Error> {
    let server_version = ANNOUNCED_VERSION
        .parse()
        .map_err(|error: membership::Error| Error::Version(error.to_string()))?;
    Ok(apply::Config {
        quota: quota(config),
        lease: lease::Config {
            ttl_seconds_min: lease::ttl_seconds_min(config.raft.tick, config.raft.election_ticks),
            checkpoint_interval: config
                .features
                .lease_checkpoint
                .then_some(Duration::from_secs(LEASE_CHECKPOINT_SECONDS.get())),
        },
        auth: auth::Config {
            simple_token_ttl: matches!(config.auth.auth_token, AuthToken::Simple)
                .then_some(config.auth.auth_token_ttl),
            bcrypt_cost: config.auth.bcrypt_cost,
        },
        persist_checkpoints: config.features.lease_checkpoint_persist,
        results_bytes_max: config.storage.results_bytes_max,
        server_version,
    })
}

/// The space quota of `--quota-backend-bytes`. While the way back to etcd is held open, the file
/// must stay within it, because etcd would raise an alarm.
pub fn quota(config: &Config) -> Quota {
    let quota = Quota::from_flag(config.storage.quota_bytes.map_or(-1, |bytes| bytes as i64));
    if config.storage.auto_defrag && config.cluster.version_hold.is_none() {
        quota.without_free_pages()
    } else {
        quota
    }
}

pub(super) fn exists(disk: &Arc<dyn Disk>, path: &Path) -> Result<bool, Error> {
    disk.exists(path).map_err(Error::io("access", path))
}
