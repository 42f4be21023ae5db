//! Starts a member from its simulated disk with the server's own bootstrap code.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use membership::{Member, Membership};
use platform::Disk;
use raftpb::MemberId;
use server::bootstrap::{self, Bootstrapped, Start};
use server::config::{Config, Storage};
use testplatform::MemDisk;

use crate::settings::Settings;

/// An arbitrary cluster ID.
const CLUSTER_ID: u64 = 0xc1;

/// The configuration of all simulated members.
pub(crate) fn config(settings: &Settings) -> Config {
    let storage = Storage {
        // The index cache reads the free space of this path from the host, where it must not exist.
        data_dir: PathBuf::from("/simulated-disk"),
        snapshot_count: settings.snapshot_entries,
        snapshot_catchup_entries: settings.catch_up_entries,
        backend_batch_limit: settings.batch_changes,
        quota_bytes: settings.quota_bytes,
        auto_defrag: settings.auto_defrag,
        index_cache_bytes_min: settings.index_cache_bytes_min,
        max_snapshots: 2,
        max_wals: 2,
        ..Storage::default()
    };
    Config { storage, ..Config::default() }
}

/// How a member with an empty disk starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// As one of the first members of the cluster.
    New,
    /// As a member that was added to a running cluster.
    Join,
}

/// Starts a member from its disk, or as a new one with `members`. With `removed` it starts as a
/// removed member that may still vote.
pub(crate) fn start(
    disk: &MemDisk,
    id: MemberId,
    members: &BTreeMap<MemberId, Member>,
    origin: Origin,
    removed: bool,
    settings: &Settings,
) -> Result<Bootstrapped, bootstrap::Error> {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let config = config(settings);
    let start = if removed {
        Start::Removed
    } else if bootstrap::has_log(disk.as_ref(), &config)? {
        Start::Restart
    } else {
        let members = members.values().cloned().collect();
        let mut membership = Membership::of_remote(CLUSTER_ID, members);
        membership.set_ids(id, CLUSTER_ID);
        match origin {
            Origin::New => Start::New(membership),
            Origin::Join => Start::Join(membership),
        }
    };
    let mut bootstrapped = bootstrap::bootstrap(&disk, &config, start)?;
    bootstrapped.wal.set_segment_bytes(settings.wal_segment_bytes);
    Ok(bootstrapped)
}

/// Whether the disk has a cache of the index. A start removes only one that contradicts the records.
pub(crate) fn has_index_cache(disk: &MemDisk, settings: &Settings) -> bool {
    let path = config(settings).storage.data_dir.join("member/index");
    disk.exists(&path).unwrap_or(false)
}
