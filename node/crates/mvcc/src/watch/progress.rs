//! Progress notifications: responses without events, which state that a watcher has received all
//! events up to a revision.

use super::event::{NO_WATCH_ID, Response};
use super::hub::{Hub, StreamKey, Wakes, WatchHub, WatcherState};

impl WatchHub {
    pub(super) fn request_progress(&self, key: StreamKey) {
        self.with(|hub, wakes| hub.answer_progress(key, wakes));
    }

    pub(super) fn progress_tick(&self, key: StreamKey) {
        self.with(|hub, wakes| {
            let Some(stream) = hub.streams.get(&key) else {
                return;
            };
            for (watch_id, key) in &stream.watchers {
                let watcher =
                    hub.watchers.get_mut(key).expect("the hub has all watchers of a stream");
                if !watcher.progress_notify {
                    continue;
                }
                let is_synced = watcher.state == WatcherState::Synced;
                let revision = watcher.complete_through(hub.current);
                if watcher.quiet && is_synced && watcher.start <= revision {
                    wakes.push(&stream.queue, Response::Progress { watch_id: *watch_id, revision });
                }
                watcher.quiet = true;
            }
        });
    }

    pub(super) fn announce_progress(&self, key: StreamKey) {
        self.with(|hub, wakes| {
            let Some(stream) = hub.streams.get(&key) else {
                return;
            };
            for (watch_id, key) in &stream.watchers {
                let watcher = &hub.watchers[key];
                let revision = match watcher.state {
                    WatcherState::Synced => watcher.complete_through(hub.current),
                    WatcherState::Compacted => continue,
                    _ => watcher.filter.min_revision - 1,
                };
                if watcher.start <= revision {
                    wakes.push(&stream.queue, Response::Progress { watch_id: *watch_id, revision });
                }
            }
        });
    }
}

impl Hub {
    /// Notes that a progress request of this stream, if one waits, may be answered now.
    pub(super) fn review_progress(&mut self, key: StreamKey) {
        let stream = self.streams.get(&key);
        if stream.is_some_and(|stream| stream.wants_progress) {
            self.progress_due.insert(key);
        }
    }

    /// Answers the requests that [`Hub::review_progress`] has noted.
    pub(super) fn answer_due_progress(&mut self, wakes: &mut Wakes) {
        while let Some(key) = self.progress_due.pop_first() {
            self.answer_progress(key, wakes);
        }
    }

    /// Answers a progress request, or keeps it while a watcher is behind or the queue is full. As in
    /// etcd, there is no answer without a watcher, or with one that starts in the future. Nor is there
    /// one while another member has supplied the watchers up to different revisions: a client that
    /// resumes at the lowest would get events twice.
    fn answer_progress(&mut self, key: StreamKey, wakes: &mut Wakes) {
        let Some(stream) = self.streams.get_mut(&key) else {
            return;
        };
        let mut latest_start = None;
        let mut lowest = i64::MAX;
        let mut revision = self.current;
        // The newest watchers are the last to catch up.
        for watcher in stream.watchers.values().rev() {
            let watcher = &self.watchers[watcher];
            match watcher.state {
                WatcherState::Synced => {
                    latest_start = latest_start.max(Some(watcher.start));
                    let through = watcher.complete_through(self.current);
                    lowest = lowest.min(through);
                    revision = revision.max(through);
                }
                WatcherState::Compacted => {}
                WatcherState::Waiting | WatcherState::Syncing | WatcherState::Blocked => {
                    stream.wants_progress = true;
                    return;
                }
            }
        }
        let progress = Response::Progress { watch_id: NO_WATCH_ID, revision };
        let has_answer = lowest == revision && latest_start.is_some_and(|start| start <= revision);
        stream.wants_progress = has_answer && !wakes.push(&stream.queue, progress);
    }
}
