//! The thread pool for work that takes too long for the raft loop: creating a snapshot for a peer,
//! reading old entries from the WAL, and removing received databases.

use std::sync::Arc;

use raftnode::{Fetch, Fetched, SnapshotReady};
use raftpb::MemberId;

use crate::loops::log_hold::LogHold;
use crate::loops::raft_inbox::RaftInbox;
use crate::loops::raft_loop::BackgroundWork;
use crate::loops::received_databases::ReceivedDatabases;
use crate::loops::snapshots::{self, PinnedSnapshots};
use crate::state::CurrentState;

/// Runs the work on the blocking threads of the peers' runtime, whose number is limited.
pub(crate) struct BackgroundPool {
    pub runtime: tokio::runtime::Handle,
    pub(crate) inbox: Arc<RaftInbox>,
    pub state: Arc<CurrentState>,
    pub pinned: Arc<PinnedSnapshots>,
    pub hold: Arc<LogHold>,
    pub wal: wal::Reader,
    pub received: Arc<ReceivedDatabases>,
}

impl BackgroundWork for BackgroundPool {
    fn make_snapshot(&self, peer: MemberId) {
        let inbox = self.inbox.clone();
        let pinned = self.pinned.clone();
        let state = self.state.clone();
        let hold = self.hold.clone();
        self.runtime.spawn_blocking(move || {
            let state = state.get();
            if state.finding().is_some() {
                return inbox.snapshot_ready(SnapshotReady { peer, snapshot: None });
            }
            let database = state.backend.snapshot();
            // If it ends before the log begins, raft requests another. Entries that have changed
            // nothing cause no commit by themselves, so that one would be the same.
            state.backend.request_commit();
            let cluster = state.cluster.get();
            let made = snapshots::of_committed(&database, cluster.cluster_id(), cluster.local_id());
            let snapshot = match made {
                Ok(snapshot) if database.applied().index > 0 => {
                    hold.begin(peer, database.applied().index, database.len());
                    pinned.pin(peer, database).then_some(snapshot)
                }
                Ok(_) => None,
                Err(error) => {
                    tracing::error!(%peer, %error, "making a snapshot for a peer failed");
                    None
                }
            };
            inbox.snapshot_ready(SnapshotReady { peer, snapshot });
        });
    }

    fn fetch(&self, fetch: Fetch) {
        let inbox = self.inbox.clone();
        let wal = self.wal.clone();
        self.runtime.spawn_blocking(move || {
            let entries = match wal.entries(fetch.from, fetch.to, fetch.max_bytes) {
                Ok(entries) => Some(entries),
                Err(error) => {
                    tracing::warn!(from = fetch.from, to = fetch.to, %error, "reading old entries failed");
                    None
                }
            };
            inbox.fetched(Fetched { from: fetch.from, entries });
        });
    }

    fn snapshot_ignored(&self, index: u64) {
        let received = self.received.clone();
        self.runtime.spawn_blocking(move || received.ignored(index));
    }
}
