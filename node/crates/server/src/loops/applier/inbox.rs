//! The queue from the raft loop to the applier.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use raftpb::{Entry, Snapshot};

/// Queued jobs of the applier. With more of them, the raft loop keeps the rest in its own queue.
pub(in crate::loops) const JOBS_MAX: usize = 1024;

/// Work for the applier, in this order.
#[derive(Debug)]
pub(crate) enum Job {
    /// Apply committed entries.
    Entries(Vec<Entry>),
    /// Install a snapshot of the leader. Its database has been received.
    Install(Box<Snapshot>),
    /// Reply to a read round when `index` is applied.
    Read {
        /// The index of the raft client.
        raft_client: u8,
        round: u64,
        index: u64,
    },
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    stop: bool,
    sleeping: bool,
}

/// The queue of the applier.
#[derive(Default)]
pub struct ApplierInbox {
    queue: Mutex<Queue>,
    wake: Condvar,
}

impl ApplierInbox {
    /// Queues a job, or returns it if the queue is full.
    pub(crate) fn try_push(&self, job: Job) -> Result<(), Job> {
        let mut queue = self.queue.lock();
        if queue.jobs.len() >= JOBS_MAX {
            return Err(job);
        }
        queue.jobs.push_back(job);
        self.wake_up(queue);
        Ok(())
    }

    /// Stops the applier after the queued jobs. If the database accepts no changes, it stops
    /// earlier; the other entries are in the log.
    pub fn stop(&self) {
        let mut queue = self.queue.lock();
        queue.stop = true;
        self.wake_up(queue);
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.queue.lock().stop
    }

    fn wake_up(&self, mut queue: parking_lot::MutexGuard<'_, Queue>) {
        if queue.sleeping {
            queue.sleeping = false;
            drop(queue);
            self.wake.notify_one();
        }
    }

    #[cfg(test)]
    pub(in crate::loops) fn len(&self) -> usize {
        self.queue.lock().jobs.len()
    }

    /// Waits for jobs, at most for `timeout`. Returns false when the applier must stop.
    pub(in crate::loops) fn take(&self, jobs: &mut VecDeque<Job>, timeout: Duration) -> bool {
        let mut queue = self.queue.lock();
        if queue.jobs.is_empty() && !queue.stop {
            queue.sleeping = true;
            let _ = self.wake.wait_for(&mut queue, timeout);
            queue.sleeping = false;
        }
        std::mem::swap(&mut queue.jobs, jobs);
        !queue.stop || !jobs.is_empty()
    }
}
