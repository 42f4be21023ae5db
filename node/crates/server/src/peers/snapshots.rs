//! Snapshots from peers: decides from the message whether the database is received, and passes its
//! bytes to the disk.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use rafthttp::{BoxFuture, SnapshotStore, SnapshotWriter};
use raftpb::{MemberId, Message, Snapshot};

use crate::bootstrap;
use crate::loops::lifecycle::Lifecycle;
use crate::loops::raft_inbox::RaftInbox;
use crate::loops::received_databases::{Incoming, ReceivedDatabases, Rejected};
use crate::metrics::stats::Stats;
use crate::state::CurrentState;
use crate::state::progress::RaftProgress;

/// Receives the databases that leaders send.
pub struct ReceivedSnapshots {
    pub id: MemberId,
    pub(crate) databases: Arc<ReceivedDatabases>,
    pub(crate) inbox: Arc<RaftInbox>,
    pub state: Arc<CurrentState>,
    pub progress: Arc<RaftProgress>,
    pub stats: Arc<Stats>,
    pub lifecycle: Arc<Lifecycle>,
}

/// Why a snapshot is rejected before its database is read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Refusal {
    #[error(transparent)]
    Invalid(#[from] raftnode::Refusal),
    #[error("its sender, {0}, is not a member of this cluster")]
    NotAMember(MemberId),
    #[error("it was sent in term {theirs}, and this member is in term {ours}")]
    OldTerm { theirs: u64, ours: u64 },
    #[error("its configuration does not contain this member, {0}")]
    NotListed(MemberId),
    #[error("this member has already committed index {0}")]
    Committed(u64),
}

impl ReceivedSnapshots {
    fn check(&self, message: &Message) -> Result<u64, Refusal> {
        let snapshot = raftnode::check_snapshot(message)?;
        let from = MemberId(message.from);
        let ours = self.progress.term();
        if message.term < ours {
            let theirs = message.term;
            return Err(Refusal::OldTerm { theirs, ours });
        }
        let conf_state = snapshot.conf_state.as_ref();
        let lists = |MemberId(id)| {
            conf_state.is_some_and(|ids| ids.voters.contains(&id) || ids.learners.contains(&id))
        };
        // The membership of a new member is empty after a restart, and that of a member that was
        // down for long may not contain the present members. Such a member has received other
        // messages of the leader before the leader sends a snapshot.
        let is_followed = || self.progress.leader() == from.0 && lists(from);
        if self.state.get().cluster.get().member(from).is_none() && !is_followed() {
            return Err(Refusal::NotAMember(from));
        }
        if !lists(self.id) {
            return Err(Refusal::NotListed(self.id));
        }
        let committed = self.progress.committed();
        if snapshot.index <= committed {
            return Err(Refusal::Committed(committed));
        }
        Ok(snapshot.index)
    }
}

impl SnapshotStore for ReceivedSnapshots {
    fn receive(
        &self,
        message: &Message,
    ) -> BoxFuture<'static, io::Result<Box<dyn SnapshotWriter>>> {
        let checked = self.check(message);
        if let Err(Refusal::Committed(_)) = checked {
            // Raft needs no database to answer this message. From the answer the leader learns
            // which entry it has to send next. Not with the other messages: each snapshot among
            // them has a database, which is removed if raft ignores it.
            self.inbox.posted(message.clone());
        }
        let databases = self.databases.clone();
        let stats = self.stats.clone();
        let lifecycle = self.lifecycle.clone();
        let id = self.id;
        let snapshot = message.snapshot.clone().unwrap_or_default();
        Box::pin(async move {
            let index = checked.map_err(io::Error::other)?;
            let began = Instant::now();
            let receiver = blocking({
                let databases = databases.clone();
                move || databases.receive(index)
            });
            let receiving = Receiving {
                receiver: Some(receiver.await?),
                databases,
                snapshot,
                id,
                began,
                stats,
                lifecycle,
            };
            Ok(Box::new(receiving) as Box<dyn SnapshotWriter>)
        })
    }
}

struct Receiving {
    /// `None` only during a write.
    receiver: Option<Incoming>,
    databases: Arc<ReceivedDatabases>,
    snapshot: Snapshot,
    id: MemberId,
    began: Instant,
    stats: Arc<Stats>,
    lifecycle: Arc<Lifecycle>,
}

impl Receiving {
    fn take(&mut self) -> io::Result<Incoming> {
        self.receiver.take().ok_or_else(|| io::Error::other("an earlier write failed"))
    }
}

impl Drop for Receiving {
    /// A transfer that has failed leaves a file, which can take seconds to free. This thread serves
    /// the peers.
    fn drop(&mut self) {
        if let Some(unfinished) = self.receiver.take() {
            // If the thread cannot start, the file is freed here.
            let _ = std::thread::Builder::new().spawn(move || drop(unfinished));
        }
    }
}

impl SnapshotWriter for Receiving {
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let mut receiver = self.take()?;
            let databases = self.databases.clone();
            let written = blocking(move || {
                databases.write(&mut receiver, &bytes)?;
                Ok(receiver)
            });
            self.receiver = Some(written.await?);
            Ok(())
        })
    }

    fn finish(mut self: Box<Self>) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let receiver = self.take()?;
            let bytes = receiver.file.written();
            let syncing = Instant::now();
            let databases = self.databases.clone();
            let id = self.id;
            let snapshot = self.snapshot.clone();
            let lifecycle = self.lifecycle.clone();
            let finish = move || {
                databases.finish(receiver, &snapshot, id).inspect_err(|rejected| {
                    // As at the entry that raises the version. Otherwise the leader would send its
                    // whole database again and again.
                    if let Rejected::Unusable(bootstrap::Error::ReceivedNewer(_)) = rejected {
                        lifecycle.fatal(rejected.to_string());
                    }
                })
            };
            let path = blocking(finish).await?;
            self.stats.database_synced.observe(syncing.elapsed());
            self.stats.database_saved.observe(self.began.elapsed());
            tracing::info!(path = %path.display(), bytes, size = readable::size(bytes), "saved database snapshot to disk");
            Ok(())
        })
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Rejected> + Send + 'static,
) -> io::Result<T> {
    let done = tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?;
    done.map_err(io::Error::other)
}
