//! The queue from the raft loop and the repair to the applier.

use std::collections::VecDeque;

use marks::Limit;
use raftpb::{Entry, Snapshot};

use crate::loops::inbox::Inbox;

/// Queued jobs of the applier. With more of them, the raft loop keeps the rest in its own queue.
pub(in crate::loops) static JOBS_MAX: Limit = Limit::new("server::JOBS_MAX", 1024);

/// Work for the applier, in this order.
#[derive(Debug)]
pub(crate) enum Job {
    /// Apply committed entries.
    Entries(Vec<Entry>),
    /// Install a snapshot of the leader. Its database has been received.
    Install(Box<Snapshot>),
    /// Change to the database of a peer that waits for a repair.
    Replace,
    /// Reply to a read round when `index` is applied.
    Read {
        /// The index of the raft client.
        raft_client: u8,
        round: u64,
        index: u64,
    },
}

/// The queue of the applier. After [`Inbox::stop`] the applier finishes the queued jobs, unless the
/// database accepts no changes; the other entries are in the log.
pub(crate) type ApplierInbox = Inbox<VecDeque<Job>>;

impl ApplierInbox {
    /// Queues a job, or returns it if the queue is full. Only the raft loop calls this.
    pub(crate) fn try_push(&self, job: Job) -> Result<(), Job> {
        if self.len() >= JOBS_MAX.size() {
            return Err(job);
        }
        self.change(|jobs| jobs.push_back(job));
        Ok(())
    }

    pub(in crate::loops) fn len(&self) -> usize {
        self.quietly(|jobs| jobs.len())
    }
}
