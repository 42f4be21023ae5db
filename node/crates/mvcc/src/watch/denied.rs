//! Cancels the watchers that have lost their [`Permit`].

use std::sync::Arc;

use super::event::Cancellation;
use super::group::WatcherKey;
use super::hub::{Hub, Stream, StreamKey, WatchHub, WatcherState};
use super::permit::Permit;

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
                hub.cancel(stream, watch_id, Cancellation::Denied, wakes);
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
        let version = stream.permit.as_ref().map_or(0, |permit| permit.version());
        watcher.state != WatcherState::Compacted
            && version >= watcher.permitted_version
            && !stream.permits(&watcher.watched)
    }
}
