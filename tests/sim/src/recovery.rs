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

/// An arbitrary cluster ID.
const CLUSTER_ID: u64 = 0xc1;

/// Segment size of the WAL: small, so that a run writes many segments.
const WAL_SEGMENT_BYTES: u64 = 64 << 10;

/// Entries between two snapshots (etcd: 10,000), so that a run takes many snapshots.
const SNAPSHOT_ENTRIES: u64 = 200;

/// Entries that stay in the log behind a snapshot (etcd: 5,000).
const CATCH_UP_ENTRIES: u64 = 40;

/// The configuration of all simulated members.
pub(crate) fn config() -> Config {
    let storage = Storage {
        data_dir: PathBuf::from("/data"),
        snapshot_count: SNAPSHOT_ENTRIES,
        snapshot_catchup_entries: CATCH_UP_ENTRIES,
        backend_batch_limit: 500,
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
) -> Result<Bootstrapped, bootstrap::Error> {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let config = config();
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
    bootstrapped.wal.set_segment_bytes(WAL_SEGMENT_BYTES);
    Ok(bootstrapped)
}
