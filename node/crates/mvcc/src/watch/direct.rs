//! Direct delivery: after a batch of entries, the applier sends the events of a few streams itself.
//!
//! Waking a serving thread costs more than sending one event. So if a stream has a [`Sink`] and its
//! task is idle, the end of a transaction does not wake the task, and the events stay in the queue
//! until [`Mvcc::flush_watches`]. The limits below bound the applier's work; the tasks send the rest.

use std::sync::Arc;

use parking_lot::Mutex;

use super::event::Response;
use super::queue::Queue;
use crate::Mvcc;

/// Streams for each batch. Each may cost a system call, during which nothing is applied.
pub(super) const DIRECT_STREAMS_MAX: usize = 4;
/// Events for each of these streams. Each may cost the read of a previous value.
pub(super) const DIRECT_EVENTS_MAX: usize = 32;
/// Bytes for each of these streams: a large Node of Kubernetes with its previous value.
pub(super) const DIRECT_BYTES_MAX: usize = 128 << 10;

/// Sends the events of a stream on the applier's thread. Its methods are called without a lock, and
/// only while the stream's task holds no response. They must not wait for the client.
pub trait Sink: Send + Sync {
    /// Sends events after all responses that the task has taken, and returns their size. Returns
    /// `None` if it sends nothing, for example because they are larger than `bytes_max`; the task
    /// then gets the response.
    fn send(&self, mvcc: &Mvcc, response: &Response, bytes_max: usize) -> Option<usize>;

    /// Called once after the responses of a batch, if any was sent.
    fn flush(&self);
}

/// The queues that wait for [`Mvcc::flush_watches`].
#[derive(Debug, Default)]
pub(super) struct Deferred(Mutex<Vec<Arc<Queue>>>);

impl Deferred {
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

impl Mvcc {
    /// Sends the events that wait for the end of a batch. The thread that writes must call this,
    /// outside a transaction, before it waits for anything.
    pub fn flush_watches(&self) {
        let mut queues = std::mem::take(&mut *self.watch_hub().deferred.0.lock());
        queues.retain(|queue| self.send_events(queue));
        // Last, so that streams of one connection share a system call.
        for sink in queues.iter().filter_map(|queue| queue.sink.as_ref()) {
            sink.flush();
        }
    }

    /// Returns whether anything was sent.
    fn send_events(&self, queue: &Queue) -> bool {
        let Some(sink) = &queue.sink else {
            return false;
        };
        let mut events = 0;
        let mut bytes = 0;
        queue.claim(|response| {
            // A sync step may add to the queue meanwhile.
            events += response.event_count();
            events <= DIRECT_EVENTS_MAX
                && sink
                    .send(self, response, DIRECT_BYTES_MAX.saturating_sub(bytes))
                    .inspect(|sent| bytes += sent)
                    .is_some()
        });
        bytes > 0
    }
}
