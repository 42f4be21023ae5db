//! Snapshots: this member's own, so that old log entries can be deleted; one for a slow peer; one
//! that was received from the leader.
//!
//! Raft waits for none of them:
//!
//! - **Own.** After `--snapshot-count` entries, or fewer large ones, the applier requests a commit of
//!   the database. When it has finished, the snapshot writer writes the `.snap` file, and then the
//!   WAL writer its record.
//! - **For a peer.** The committed state of the database is pinned, and sent as it is.
//! - **Received.** Its file is complete and checked before the raft core requests the installation.
//!   The applier takes all stores from it, and then renames it to the path of the database. See
//!   [`received_databases`](crate::loops::received_databases).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use backend::Backend;
/// A committed state of the database. Its pages are not reused until this value is dropped.
pub use backend::Snapshot as Pinned;
use failpoint::failpoint;
use marks::mark;
use membership::Membership;
use parking_lot::Mutex;
use raftpb::{MemberId, Snapshot, SnapshotMetadata};

use crate::bootstrap;
use crate::config;
use crate::loops::committer::{CommitterThread, free_later};
use crate::loops::log_hold::LogHold;
use crate::loops::raft_inbox::RaftInbox;
use crate::loops::received_databases::ReceivedDatabases;
use crate::loops::snapshot_writer::{OwnSnapshot, SnapshotInbox};
use crate::state::{CurrentState, State};

/// How long a database is pinned for a peer until raft sends its message. Raft does that within a
/// heartbeat, unless the peer is down; it then requests another snapshot when the peer is back.
const PINNED_MAX: Duration = Duration::from_secs(30);

/// A start holds all entries since the last snapshot, so these may take only this part of the memory.
const MEMORY_DIVISOR: u64 = 8;

/// As in etcd, a snapshot drops at least this entry. A new member then gets the present database,
/// while a follower that lags still gets entries.
const FIRST_INDEX: u64 = 1;

/// The size of the entries that the database contains, but that a start still reads.
pub(crate) fn applied_bytes(recovered: &raftnode::Recovered) -> u64 {
    let entries = recovered.entries.iter();
    let applied = entries.filter(|entry| entry.index <= recovered.applied);
    applied.map(|entry| entry.data.len() as u64).sum()
}

/// Returns the snapshot message for a committed database: its metadata, and etcd's v2 store in
/// `data`.
pub(crate) fn of_committed(
    database: &Pinned,
    cluster_id: u64,
    local: MemberId,
) -> Result<Snapshot, bootstrap::Error> {
    let applied = database.applied();
    let membership = Membership::load(&database.view(), cluster_id, local, 0)?;
    Ok(Snapshot {
        data: membership::v2store::encode(&membership).into(),
        metadata: Some(SnapshotMetadata {
            conf_state: Some(membership.conf_state().clone()),
            index: applied.index,
            term: applied.term,
        }),
    })
}

/// The databases that this leader has pinned for slow peers. Each is kept until it is sent, the
/// leadership is lost, or [`PINNED_MAX`] has passed.
#[derive(Default)]
pub(crate) struct PinnedSnapshots(Mutex<PinnedByPeer>);

#[derive(Default)]
struct PinnedByPeer {
    is_leader: bool,
    databases: BTreeMap<MemberId, (Instant, Pinned)>,
}

impl PinnedSnapshots {
    /// Called by the raft loop when the role has changed. Only a leader sends snapshots.
    pub(super) fn set_leader(&self, is_leader: bool) {
        let mut pinned = self.0.lock();
        pinned.is_leader = is_leader;
        if !is_leader {
            pinned.databases.clear();
        }
    }

    /// Called by the raft loop at each tick.
    pub(super) fn drop_expired(&self) {
        let databases = &mut self.0.lock().databases;
        databases.retain(|_, (pinned, _)| pinned.elapsed() < PINNED_MAX);
    }

    /// Returns false if this member is not the leader; the database is then not kept.
    pub(super) fn pin(&self, peer: MemberId, database: Pinned) -> bool {
        let mut pinned = self.0.lock();
        if pinned.is_leader {
            pinned.databases.insert(peer, (Instant::now(), database));
        }
        pinned.is_leader
    }

    /// The database that belongs to a snapshot message for this peer.
    pub(crate) fn take(&self, peer: MemberId) -> Option<Pinned> {
        let (_, database) = self.0.lock().databases.remove(&peer)?;
        Some(database)
    }
}

/// The applier's part: creates the own snapshots, and installs received ones.
pub(crate) struct Snapshots {
    pub config: config::Storage,
    pub writer: Arc<SnapshotInbox>,
    /// Restarted with each received database.
    pub committer: CommitterThread,
    pub received: Arc<ReceivedDatabases>,
    pub(crate) hold: Arc<LogHold>,
    pub(crate) raft_inbox: Arc<RaftInbox>,
    /// The index of the last own snapshot.
    pub last: u64,
    /// The size of the entries that were applied since an own snapshot began.
    pub applied_bytes: u64,
    /// The next own snapshot waits until the database has committed this index.
    pub wanted: Option<u64>,
    /// The next step starts a snapshot, even after fewer than `--snapshot-count` entries.
    pub forced: bool,
    /// The last own snapshot has left segments for a follower, which only the next one releases.
    pub holds_segments: bool,
}

impl Snapshots {
    /// Whether an own snapshot is forced, or waits for the database.
    pub(crate) fn is_waiting(&self) -> bool {
        self.forced || self.wanted.is_some()
    }

    /// Starts an own snapshot at the next step, because the log has entries that etcd cannot apply.
    /// A new member gets a snapshot in their place from now on, without waiting for the disk.
    pub(crate) fn force(&mut self) {
        self.forced = true;
        self.raft_inbox.compact_to(FIRST_INDEX);
    }

    /// Starts an own snapshot when it is due, and finishes one when the database is committed.
    pub(crate) fn step(&mut self, applier: &apply::Applier) -> Result<(), String> {
        let backend = applier.backend();
        let applied = applier.applied().index;
        self.hold.update(self.config.snapshot_catchup_entries);
        let has_hold_ended = self.holds_segments && self.hold.needed_after().is_none();
        let is_due = applied > self.last + self.config.snapshot_count
            || has_hold_ended && applied > self.last
            || self.applied_bytes > self.config.memory_bytes / MEMORY_DIVISOR;
        match self.wanted {
            None if self.forced || is_due => {
                tracing::info!(
                    local_member_id = %applier.cluster().get().local_id(),
                    local_member_applied_index = applied,
                    local_member_snapshot_index = self.last,
                    local_member_snapshot_count = self.config.snapshot_count,
                    snapshot_forced = self.forced,
                    "triggering snapshot"
                );
                self.forced = false;
                self.applied_bytes = 0;
                backend.request_commit();
                self.wanted = Some(applied);
            }
            Some(wanted) if backend.committed_index() >= wanted => {
                self.wanted = None;
                self.save(backend, &applier.cluster().get())?;
            }
            _ => {}
        }
        Ok(())
    }

    fn save(&mut self, backend: &Backend, cluster: &Membership) -> Result<(), String> {
        let database = backend.snapshot();
        let snapshot = of_committed(&database, cluster.cluster_id(), cluster.local_id())
            .map_err(|error| format!("making a snapshot failed: {error}"))?;
        // The snapshot releases the log before it, so the database on the disk must have its index.
        // `last` was checked against the database at the start, or at its installation.
        let index = database.applied().index;
        assert!(index >= self.last, "the database has {index} after a snapshot at {}", self.last);
        self.last = index;
        let keep_after = self.hold.needed_after().unwrap_or(u64::MAX).min(self.last);
        self.holds_segments = keep_after < self.last;
        if self.holds_segments {
            mark!("snapshot keeps the log for a follower that catches up");
        }
        let for_followers = self.last.saturating_sub(self.config.snapshot_catchup_entries);
        let compact_to = for_followers.min(keep_after).max(FIRST_INDEX);
        let own = OwnSnapshot { snapshot, keep_after, compact_to };
        self.writer.change(|next| *next = Some(own));
        Ok(())
    }

    /// Replaces the database by a received one; returns its index.
    pub(crate) fn install(
        &mut self,
        applier: &mut apply::Applier,
        snapshot: &Snapshot,
        state: &CurrentState,
    ) -> Result<u64, String> {
        let index = snapshot.metadata.as_ref().map_or(0, |metadata| metadata.index);
        let term = snapshot.metadata.as_ref().map_or(0, |metadata| metadata.term);
        let last_before = self.last;
        let applied_before = applier.applied().index;
        let log = |message: &str| {
            tracing::info!(
                current_snapshot_index = last_before,
                current_applied_index = applied_before,
                incoming_leader_snapshot_index = index,
                incoming_leader_snapshot_term = term,
                "{message}"
            );
        };
        // Raft accepts only a snapshot beyond its commit index. An older database would undo writes
        // that clients have seen.
        assert!(index > applied_before, "snapshot {index} is installed after {applied_before}");
        log("applying snapshot");
        failpoint!("raftAfterWALRelease");
        // The old committer must not write, or rename a defragmented file, after the new database
        // has taken the path.
        self.committer.stop();
        failpoint!("applyBeforeOpenSnapshot");
        let previous = applier.backend().clone();
        let is_evidence = state.get().finding().is_some();
        if is_evidence {
            self.received.keep_database().map_err(|error| error.to_string())?;
        }
        let committer = self.received.install(snapshot, applier).map_err(|error| {
            format!("applying snapshot {index} failed: {error}. The previous database is unchanged")
        })?;
        tracing::info!("applySnapshot: opened snapshot backend");
        failpoint!("applyAfterOpenSnapshot");
        if !is_evidence {
            free_later(previous.into_replaced());
        }
        // First, because a request that the new committer answers then reads the current state.
        state.replace(State::of(applier));
        self.committer.restart(committer);
        state.membership_changed();
        // The received snapshot has its record in the log, so it replaces an own one that was due.
        self.last = index;
        self.applied_bytes = 0;
        self.wanted = None;
        log("applied snapshot");
        Ok(index)
    }
}
