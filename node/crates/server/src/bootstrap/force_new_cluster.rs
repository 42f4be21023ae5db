//! `--force-new-cluster`: as in etcd, turns the disk of one member into a cluster with this member
//! only.
//!
//! ```text
//!   log on disk   … ── committed ──┬── uncommitted ──
//!   after         … ── committed ──┴── remove b ── remove c      all committed
//! ```
//!
//! Entries after the known commit index are dropped and replaced by conf changes that remove all
//! other members. These are then applied as usual. If this member is a learner, it is promoted
//! first. The lost members may have acknowledged the dropped entries; `quorate util recover` shows
//! these entries before it changes the log, and keeps them.

use membership::{Member, Membership, Uncommitted, force_new_cluster};
use raftpb::MemberId;
use wal::{Recovered, SnapshotRecord, Wal};

use crate::bootstrap::error::Error;
use crate::config::Config;

/// Changes the log on disk, and the entries that were read from it.
pub(crate) fn new_cluster(
    config: &Config,
    wal: &mut Wal,
    on_disk: &mut Recovered,
    last: &SnapshotRecord,
    applied: u64,
    membership: &Membership,
) -> Result<(), Error> {
    let id = MemberId(on_disk.metadata.node_id);
    let members: Vec<Member> = membership.members().cloned().collect();
    let log = membership::Log {
        members: &members,
        begin: (last.index, last.term),
        hard_state: on_disk.hard_state,
        entries: &on_disk.entries,
        applied,
    };
    let alone = force_new_cluster(&log, id, Uncommitted::Drop).map_err(|error| match error {
        membership::Error::IdNotFound => Error::NotListed { id, wal: config.storage.wal_dir() },
        membership::Error::Newer(reason) => {
            Error::Newer { db: config.storage.database_path(), reason }
        }
        error => Error::Membership(error),
    })?;
    tracing::warn!(
        cluster_id = format!("{:x}", on_disk.metadata.cluster_id),
        local_member_id = %id,
        wal_commit_index = on_disk.hard_state.commit,
        commit_index = alone.hard_state.commit,
        dropped_entries = on_disk.entries.len() - alone.kept,
        conf_changes = alone.forced.len(),
        "forcing restart member: it will be alone in its cluster; never start the other members' disks again"
    );
    if let Some(own) = membership.member(id)
        && !own.peer_urls.iter().any(|url| config.cluster.advertise_peer_urls.contains(url))
    {
        tracing::warn!(
            "the cluster lists this member at {}: if it has moved, run `etcdctl member update {id} --peer-urls={}` with the endpoint of this member",
            own.peer_urls.join(","),
            config.cluster.advertise_peer_urls.join(",")
        );
    }
    wal.save(Some(&alone.hard_state), &alone.forced)?;
    wal.sync()?;
    on_disk.hard_state = alone.hard_state;
    on_disk.entries.truncate(alone.kept);
    on_disk.entries.extend(alone.forced);
    Ok(())
}
