//! Direct delivery: after a batch of entries, the applier sends the events of a few streams itself.
//!
//! Waking a serving thread costs more than sending one event. So if a stream has a `Sink` and its
//! task is idle, the end of a transaction does not wake the task, and the events stay in the queue
//! until `Mvcc::flush_watches`. The limits below bound the applier's work; the tasks send the rest.

use std::sync::Arc;

use parking_lot::Mutex;

use super::queue::Queue;

/// Streams for each batch. Each may cost a system call, during which nothing is applied.
pub(super) const DIRECT_STREAMS_MAX: usize = 4;
/// Events for each of these streams. Each may cost the read of a previous value.
pub(super) const DIRECT_EVENTS_MAX: usize = 32;
/// Bytes for each of these streams: a large Node of Kubernetes with its previous value.
pub(super) const DIRECT_BYTES_MAX: usize = 128 << 10;

/// The queues that wait for `Mvcc::flush_watches`.
#[derive(Debug, Default)]
pub(super) struct Deferred(Mutex<Vec<Arc<Queue>>>);

impl Deferred {
    /// Removes and returns all queues.
    pub(super) fn take(&self) -> Vec<Arc<Queue>> {
        std::mem::take(&mut *self.0.lock())
    }

    /// Removes those of the due queues that can wait. The caller wakes the others.
    pub(super) fn take_from(&self, due: &mut Vec<Arc<Queue>>) {
        if due.is_empty() {
            return;
        }
        let mut deferred = self.0.lock();
        due.retain(|queue| {
            let is_listed = deferred.iter().any(|listed| Arc::ptr_eq(listed, queue));
            let defers = (is_listed || deferred.len() < DIRECT_STREAMS_MAX)
                && queue.sink.is_some()
                && queue.defer(DIRECT_EVENTS_MAX, DIRECT_BYTES_MAX);
            if defers && !is_listed {
                deferred.push(queue.clone());
            }
            !defers
        });
    }
}
