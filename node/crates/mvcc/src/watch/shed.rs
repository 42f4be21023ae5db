//! Shedding: while memory is short, a stream that cannot send loses its queued events.
//!
//! Its watchers return to the first revision that they have lost, and catch up from the store when
//! the stream can send again. So clients that do not read leave the memory to those that do.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use marks::mark;

use super::event::{NO_WATCH_ID, Response};
use super::group::WatcherKey;
use super::hub::{Hub, StreamKey, WatchHub, WatcherState};

/// Streams that are shed while the hub is locked once. Each may free some thousand events.
const SHED_STREAMS_MAX: usize = 16;

impl WatchHub {
    /// Marks a stream as stalled, and returns its last response to the front of its queue.
    pub(super) fn stall(&self, key: StreamKey, response: Option<Response>) {
        self.with(|hub, wakes| {
            let Some(stream) = hub.streams.get(&key) else {
                return;
            };
            stream.queue.stall(response);
            if hub.budget.is_short() {
                hub.shed(key);
                wakes.sync |= hub.must_shed();
            } else {
                hub.stalled.insert(key);
            }
        });
    }

    /// Sheds some stalled streams if memory is short. Returns whether more must be shed.
    pub(super) fn shed_some(&self) -> bool {
        if !self.budget.is_short() {
            return false;
        }
        self.with(|hub, _| {
            for _ in 0..SHED_STREAMS_MAX {
                if hub.must_shed()
                    && let Some(key) = hub.stalled.pop_first()
                {
                    hub.shed(key);
                }
            }
            hub.must_shed()
        })
    }
}

impl Hub {
    pub(super) fn must_shed(&self) -> bool {
        !self.stalled.is_empty() && self.budget.is_short()
    }

    /// Leaves only the answers to requests in the queue of a stream, if it is still stalled.
    fn shed(&mut self, key: StreamKey) {
        let Some(stream) = self.streams.get_mut(&key) else {
            return;
        };
        // By watch ID, the first revision that the watcher needs again.
        let mut lost: BTreeMap<i64, i64> = BTreeMap::new();
        stream.queue.shed(|response| match response {
            Response::Events { watch_id, events, .. } => {
                if let (Entry::Vacant(entry), Some(first)) = (lost.entry(*watch_id), events.first())
                {
                    entry.insert(first.change.kv.mod_revision);
                }
            }
            Response::Compacted { watch_id, .. } => {
                lost.entry(*watch_id).or_insert(i64::MAX);
            }
            Response::Progress { watch_id, .. } => {
                stream.wants_progress |= *watch_id == NO_WATCH_ID;
            }
            // Later responses with this ID belong to another watcher.
            Response::Canceled { watch_id, revision, .. } => {
                if let Some(first) = lost.remove(watch_id) {
                    *revision = (*revision).min(first - 1);
                }
            }
            Response::Created { .. } | Response::Refused { .. } => {}
        });
        let watchers: Vec<(WatcherKey, i64)> = lost
            .into_iter()
            .filter_map(|(watch_id, first)| Some((*stream.watchers.get(&watch_id)?, first)))
            .collect();
        for (watcher, first) in watchers {
            mark!("queued events of a stalled watcher are shed");
            self.rewind(watcher, first);
        }
    }

    /// Blocks a watcher, which then continues at `revision` at the latest.
    fn rewind(&mut self, key: WatcherKey, revision: i64) {
        let Some(watcher) = self.watchers.get(&key) else {
            return;
        };
        let revision = match watcher.state {
            WatcherState::Synced => {
                self.synced.remove(&watcher.watched, key);
                revision
            }
            _ => revision.min(watcher.filter.min_revision),
        };
        self.set_min_revision(key, revision);
        self.set_blocked(key);
    }
}
