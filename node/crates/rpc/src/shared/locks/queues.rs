//! The queues of the locks for which calls wait on this member, by the prefixes of their keys.
//!
//! Each queue has a task that keeps it up to date. Only that task removes it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::queue::{Queue, Ticket, Turn};
use crate::status::Status;

/// Receives the end of a wait.
pub(crate) type Waiter = oneshot::Sender<Result<Turn, Status>>;

/// The queues of one member.
#[derive(Default)]
pub(crate) struct Queues {
    by_prefix: Mutex<BTreeMap<Bytes, Followed>>,
    next_waiter: AtomicU64,
}

struct Followed {
    queue: Queue<Waiter>,
    /// Notifies the task that the last waiter has left.
    emptied: Arc<Notify>,
}

/// The place of a waiter in a queue, which it leaves when this value is dropped.
pub(crate) struct Place<'a> {
    queues: &'a Queues,
    prefix: &'a Bytes,
    ticket: Ticket,
}

impl Queues {
    /// A place for a waiter whose key has this create revision.
    pub(crate) fn place<'a>(&'a self, prefix: &'a Bytes, created: i64) -> Place<'a> {
        let id = self.next_waiter.fetch_add(1, Ordering::Relaxed);
        Place { queues: self, prefix, ticket: Ticket { created, id } }
    }

    /// Changes a queue, and wakes the waiters whose turn is decided. Returns the memory of its keys;
    /// `None` if there is no such queue.
    pub(crate) fn update(
        &self,
        prefix: &Bytes,
        change: impl FnOnce(&mut Queue<Waiter>) -> Vec<(Waiter, Turn)>,
    ) -> Option<usize> {
        let mut queues = self.by_prefix.lock();
        let queue = &mut queues.get_mut(prefix)?.queue;
        let decided = change(queue);
        let key_bytes = queue.key_bytes();
        drop(queues);
        for (waiter, turn) in decided {
            let _ = waiter.send(Ok(turn));
        }
        Some(key_bytes)
    }

    /// Removes a queue, and ends the waits in it with this error.
    pub(crate) fn fail(&self, prefix: &Bytes, status: &Status) {
        let Some(followed) = self.by_prefix.lock().remove(prefix) else {
            return;
        };
        for waiter in followed.queue.into_waiters() {
            let _ = waiter.send(Err(status.clone()));
        }
    }

    /// Removes a queue in which no call waits. Returns whether it has done so.
    pub(crate) fn remove_if_empty(&self, prefix: &Bytes) -> bool {
        let mut queues = self.by_prefix.lock();
        if !queues.get(prefix).is_some_and(|followed| followed.queue.is_empty()) {
            return false;
        }
        let removed = queues.remove(prefix);
        // Its keys are freed without the lock.
        drop(queues);
        drop(removed);
        true
    }
}

impl Place<'_> {
    /// Adds the waiter, or returns its turn if that is decided already. If the lock has no queue yet,
    /// `start_task` must start its task, which is notified when the last waiter has left.
    pub(crate) fn join(
        &self,
        key: Bytes,
        waiter: Waiter,
        start_task: impl FnOnce(Arc<Notify>),
    ) -> Option<Turn> {
        let mut queues = self.queues.by_prefix.lock();
        let followed = queues.entry(self.prefix.clone()).or_insert_with(|| {
            let emptied = Arc::new(Notify::new());
            start_task(emptied.clone());
            Followed { queue: Queue::default(), emptied }
        });
        followed.queue.join(self.ticket, key, waiter)
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        if let Some(followed) = self.queues.by_prefix.lock().get_mut(self.prefix) {
            followed.queue.leave(self.ticket);
            if followed.queue.is_empty() {
                followed.emptied.notify_one();
            }
        }
    }
}
