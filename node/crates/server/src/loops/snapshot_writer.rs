//! The snapshot writer: the task that writes the files of this member's own snapshots, and removes
//! old ones.
//!
//! These files are next to the database, whose file system may be busy for a second while the log's
//! is not. So this is not work for the WAL writer, for which all writes wait.

use std::sync::Arc;
use std::time::Instant;

use raftpb::Snapshot;
use snap::Snapshotter;
use workers::Timer;

use crate::loops::inbox::Inbox;
use crate::loops::lifecycle::Lifecycle;
use crate::loops::wal_writer::{PURGE_INTERVAL, WalInbox, WalJob, WalMetrics};

/// A snapshot of this member. The database has already committed its index.
pub(crate) struct OwnSnapshot {
    /// Its metadata, and etcd's v2 store.
    pub snapshot: Snapshot,
    /// The log's files with the entries after this index stay. At most the index of the snapshot.
    pub keep_after: u64,
    /// Raft may drop its entries up to this index.
    pub compact_to: u64,
}

/// The newest snapshot that is not written yet; it makes an older one unnecessary. After
/// [`Inbox::stop`] the writer still writes it.
pub(crate) type SnapshotInbox = Inbox<Option<OwnSnapshot>>;

pub(crate) struct SnapshotWriter {
    pub snapshotter: Snapshotter,
    /// `--max-snapshots`
    pub max_snapshots: usize,
    pub metrics: Arc<WalMetrics>,
}

impl SnapshotWriter {
    /// Writes the file, and returns the job that makes it valid.
    pub(crate) fn write(&self, own: OwnSnapshot) -> Result<WalJob, snap::Error> {
        let index = own.snapshot.index();
        // A restart applies the entries after the snapshot, so their segments must stay.
        assert!(
            own.keep_after <= index,
            "the snapshot at {index} would release the log up to {}",
            own.keep_after
        );
        self.metrics.save_file(&self.snapshotter, &own.snapshot)?;
        // A received database that still waits for its installation is ahead of all that is applied,
        // so it is not among these.
        self.snapshotter.release_databases(index)?;
        Ok(WalJob::Snapshot(own))
    }

    /// Writes snapshots until the inbox requests a stop or an error stops the member.
    pub(crate) async fn run(
        self,
        inbox: Arc<SnapshotInbox>,
        wal: Arc<WalInbox>,
        lifecycle: Arc<Lifecycle>,
        mut timer: Timer,
    ) {
        let mut purge_at = Instant::now();
        let mut last_index = 0;
        loop {
            inbox.wait(&mut timer, purge_at).await;
            let mut own = None;
            let is_stopping = inbox.take(&mut own);
            if let Some(index) = own.as_ref().map(|own: &OwnSnapshot| own.snapshot.index()) {
                // The inbox keeps only the later of two snapshots, which must include the earlier.
                assert!(index >= last_index, "snapshot {index} follows snapshot {last_index}");
                last_index = index;
            }
            // etcd does this in intervals and not with each snapshot; doing the same keeps the same
            // files at the same time.
            if Instant::now() >= purge_at {
                purge_at = Instant::now() + PURGE_INTERVAL;
                if let Err(error) = self.snapshotter.purge(self.max_snapshots) {
                    tracing::warn!(%error, "old snapshot files cannot be removed; trying again");
                }
            }
            match own.map(|own| self.write(own)) {
                Some(Ok(job)) => wal.push(job),
                Some(Err(error)) => {
                    return lifecycle.fatal(format!(
                        "writing a snapshot file failed: {error}; all acknowledged writes are in the log. Free disk space or repair the disk, then start this member again"
                    ));
                }
                None => {}
            }
            if is_stopping {
                return;
            }
        }
    }
}
