//! The permission of a stream, which is checked when a watcher is created and when it may have been
//! lost.
//!
//! Both checks hold the lock of the hub, and the applier makes the second one before its next entry.
//! So a watcher gets no event that was written after the loss, however far its client is behind.

use std::fmt;
use std::sync::Arc;

use super::group::{Watched, WatcherKey};
use super::hub::{Hub, Stream, StreamKey, WatchHub, WatcherState};

/// Decides which keys a stream may watch. It is called under the lock of the hub, and must not call
/// the hub.
pub trait Permit: Send + Sync {
    /// The arguments are those of a range request.
    fn may_read(&self, key: &[u8], range_end: &[u8]) -> bool;
}

impl fmt::Debug for dyn Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Permit")
    }
}

impl WatchHub {
    /// Cancels the watchers that their [`Permit`] denies. It visits all watchers, except those of
    /// streams that may read all keys.
    pub fn cancel_denied(&self) {
        self.with(|hub, wakes| {
            let mut denied = Vec::new();
            for (key, stream) in &hub.streams {
                if stream.permit.as_ref().is_some_and(|permit| !permit.may_read(b"\0", b"\0")) {
                    let watchers = stream.watchers.iter();
                    let watchers = watchers.filter(|(_, watcher)| hub.is_denied(stream, **watcher));
                    denied.extend(watchers.map(|(watch_id, _)| (*key, *watch_id)));
                }
            }
            // The order of a hash map must not decide which stream is woken first.
            denied.sort_unstable();
            for (stream, watch_id) in denied {
                hub.cancel(stream, watch_id, true, wakes);
            }
        });
    }

    pub(super) fn set_permit(&self, key: StreamKey, permit: Arc<dyn Permit>) {
        self.with(|hub, _| {
            if let Some(stream) = hub.streams.get_mut(&key) {
                stream.permit = Some(permit);
            }
        });
    }
}

impl Hub {
    /// A watcher that a compaction has ended gets no second cancellation.
    fn is_denied(&self, stream: &Stream, key: WatcherKey) -> bool {
        let watcher = &self.watchers[&key];
        watcher.state != WatcherState::Compacted && !stream.permits(&watcher.watched)
    }
}

impl Stream {
    pub(super) fn permits(&self, watched: &Watched) -> bool {
        let (key, range_end) = watched.as_request();
        self.permit.as_ref().is_none_or(|permit| permit.may_read(key, range_end))
    }
}

/// The `cancel_reason` for a watcher without permission, as etcd words it.
pub(super) fn denial() -> String {
    api::Error::PermissionDenied.status_text()
}
