//! Sends the events that `direct.rs` has deferred until the end of a batch.

use super::direct::{DIRECT_BYTES_MAX, DIRECT_EVENTS_MAX};
use super::queue::Queue;
use crate::Mvcc;

impl Mvcc {
    /// Sends the events that wait for the end of a batch. The thread that writes must call this,
    /// outside a transaction, before it waits for anything.
    pub fn flush_watches(&self) {
        let mut queues = self.watch_hub().deferred.take();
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
