//! Watches: delivery of events to watchers.
//!
//! ```text
//!                    ┌────────── notify, by the applier ──────────┐
//!                    ▼                                            │ queue is full
//! create ──► synced: gets events at once ──► queue of the stream  │
//!    │               ▲                            │               ▼
//!    │ in the past   │ caught up                  ▼            blocked: waits for space
//!    └────────► waiting ◄─────────────── space in the queue ◄─────┘
//!                 │  ▲
//!                 ▼  │  sync_watchers, on another thread: reads the records,
//!               syncing   up to 512 watchers at a time
//! ```
//!
//! The applier finds the watchers of each change and pushes to their queues. After a batch it sends
//! the events of a few streams itself, see `direct.rs`; the others have a task that does. If a queue
//! is full, its watcher becomes unsynced. Unlike a victim in etcd, it keeps no events, only the
//! next revision that it needs, and catches up from the store after its client has read. No watcher
//! waits for another. The events in all queues have one limit (`budget.rs`); near it, the streams that
//! cannot send give theirs up (`shed.rs`).
//!
//! A watcher gets the events of one revision in one response. The order in a queue is: the creation
//! of a watcher before its events, and progress after all events up to its revision. Except for
//! that of the creation, no header has a revision up to which the watcher still lacks an event.
//!
//! While the store is behind, another member can supply the events, see `supply.rs`.
//!
//! The hub has no clock and no sockets. The server calls [`Mvcc::sync_watchers`] after the function
//! set with [`WatchHub::set_sync_waker`] was called, [`Mvcc::flush_watches`] after each batch of
//! transactions, and [`WatchStream::progress_tick`] at regular intervals.

mod budget;
mod denied;
mod direct;
mod event;
mod flush;
pub(crate) mod group;
mod hub;
mod interval;
mod permit;
mod prior;
mod progress;
pub(crate) mod queue;
mod shed;
pub(crate) mod split;
mod supply;
pub(crate) mod sync;
mod wire;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use api::etcdserverpb as pb;

pub use event::{Cancellation, Change, Event, Events, PriorRecords, Response};
pub use hub::{StreamLag, WatchCounts, WatchHub};
pub use permit::{Permit, Permitted};
pub use queue::Sink;
pub use split::fragments;
pub use supply::Supplied;
pub use sync::{SYNC_STEP_RECORDS, SyncStep};

use crate::Mvcc;
use hub::{Refusal, StreamKey};
use queue::Queue;

/// Called when a queue has responses for its task. It must not call back into the hub.
pub type Wake = Box<dyn Fn() + Send + Sync>;

/// The watch stream of one client. Dropping it removes its watchers.
#[derive(Debug)]
pub struct WatchStream {
    mvcc: Arc<Mvcc>,
    key: StreamKey,
    queue: Arc<Queue>,
}

impl Mvcc {
    /// Creates a watch stream. `wake` is called when [`WatchStream::next`] has a response again
    /// after returning `None`; it may be called from any thread and must not call the hub.
    pub fn watch_stream(self: &Arc<Self>, wake: Wake) -> WatchStream {
        self.add_stream(wake, None)
    }

    /// Like [`Mvcc::watch_stream`], but [`Mvcc::flush_watches`] may pass events to `sink` instead.
    /// The caller of [`WatchStream::next`] holds a response until it calls it again.
    pub fn watch_stream_with_sink(
        self: &Arc<Self>,
        wake: Wake,
        sink: Box<dyn Sink>,
    ) -> WatchStream {
        self.add_stream(wake, Some(sink))
    }

    fn add_stream(self: &Arc<Self>, wake: Wake, sink: Option<Box<dyn Sink>>) -> WatchStream {
        let queue = Arc::new(Queue::new(wake, sink, &self.watch_hub().budget));
        let key = self.watch_hub().add_stream(queue.clone());
        WatchStream { mvcc: self.clone(), key, queue }
    }
}

impl WatchStream {
    /// Restricts the stream to the keys that `permit` allows. To be called before the first watcher.
    pub fn set_permit(&self, permit: Arc<dyn Permit>) {
        self.hub().set_permit(self.key, permit);
    }

    /// Creates a watcher or rejects the request; both responses are sent through the queue.
    ///
    /// etcd's rules: start revision 0 means now, a future one is allowed, and a negative one is
    /// rejected as compacted. An empty key means the smallest key. Watch ID 0 lets the server
    /// choose one. A watch ID in use and an empty range are rejected. If the start revision is not
    /// negative, the caller checks the permission first, see [`WatchStream::refuse`].
    ///
    /// Returns whether the request was valid.
    pub fn create(&self, request: &pb::WatchCreateRequest) -> bool {
        self.hub().create(self.key, request, None)
    }

    /// [`WatchStream::create`] for a request that another member has permitted.
    pub fn create_permitted(&self, request: &pb::WatchCreateRequest, permitted: Permitted) -> bool {
        self.hub().create(self.key, request, Some(permitted))
    }

    /// Returns requests for the events that the watchers still need, to be sent to another member.
    /// Their IDs are positive numbers that grow with each watcher; only those above `after` are returned.
    pub fn needs(&self, after: i64) -> Vec<pb::WatchCreateRequest> {
        self.hub().needs(self.key, after)
    }

    /// Passes on the events that the watcher with this number of [`WatchStream::needs`] lacks.
    /// `events` are all that it has from revision `from` up to `through`.
    pub fn supply(
        &self,
        number: i64,
        from: i64,
        through: i64,
        events: &[api::mvccpb::Event],
    ) -> Supplied {
        self.hub().supply(number, from, through, events)
    }

    /// Cancels a watcher that needs what the other member has compacted. With `waits`, one that has no
    /// later revision than this store stays, and gets its events if the store catches up.
    ///
    /// Returns whether the watcher has ended.
    pub fn supply_compacted(&self, number: i64, compact_revision: i64, waits: bool) -> bool {
        self.hub().supply_compacted(number, compact_revision, waits)
    }

    /// Sends each watcher a progress notification, so that its client can resume it from there.
    pub fn announce_progress(&self) {
        self.hub().announce_progress(self.key);
    }

    /// Rejects a watch request without permission; `reason` is the text that etcd sends.
    pub fn refuse(&self, reason: &str) {
        self.hub().refuse(self.key, Refusal::Other(reason));
    }

    /// Cancels a watcher. As in etcd, an unknown ID gets no response.
    pub fn cancel(&self, watch_id: i64) {
        self.hub().cancel(self.key, watch_id);
    }

    /// Sends a progress notification for the whole stream as soon as all its watchers are synced.
    /// Requests that wait for that get one answer.
    pub fn request_progress(&self) {
        self.hub().request_progress(self.key);
    }

    /// Sends a progress notification to each watcher that requested them, is synced and got no
    /// event since the last call. Called at regular intervals; a watcher's first interval counts
    /// too.
    pub fn progress_tick(&self) {
        self.hub().progress_tick(self.key);
    }

    /// Returns the next response, or `None` until `wake` is called.
    pub fn next(&self) -> Option<Response> {
        let (response, unblock) = self.queue.pop();
        if unblock {
            self.hub().unblock(self.key);
        }
        let mut response = response?;
        if let Some(rest) = response.split_off(&self.mvcc) {
            self.queue.push_front(rest);
        }
        Some(response)
    }

    /// Takes back the last response, which the caller cannot send yet. The caller calls
    /// [`WatchStream::next`] again when it can, without a wake-up. Until then, the hub may drop the
    /// events of the stream, and reads them again afterwards.
    pub fn put_back(&self, response: Response) {
        self.hub().stall(self.key, Some(response));
    }

    /// Like [`WatchStream::put_back`], for a caller that keeps the rest of the last response.
    pub fn stall(&self) {
        self.hub().stall(self.key, None);
    }

    /// The number of responses to requests in the queue. The queue accepts any number, so the
    /// caller stops reading requests while there are too many (etcd's limit is 16).
    pub fn waiting_answers(&self) -> usize {
        self.queue.controls()
    }

    /// The memory of the watchers of all streams. The hub has no limit; the caller refuses watchers.
    pub fn all_watchers_bytes(&self) -> usize {
        self.hub().with(|hub, _| hub.watcher_bytes)
    }

    /// Its watchers, and those that are behind.
    pub fn lag(&self) -> StreamLag {
        self.hub().lag(self.key)
    }

    /// The number of responses in the queue.
    pub fn waiting(&self) -> usize {
        self.queue.len()
    }

    pub fn mvcc(&self) -> &Arc<Mvcc> {
        &self.mvcc
    }

    fn hub(&self) -> &WatchHub {
        self.mvcc.watch_hub()
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.hub().remove_stream(self.key);
    }
}
