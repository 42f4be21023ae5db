//! Events from another member, for the watchers of a store that is behind.
//!
//! ```text
//!   another member ── supply(from, through, events) ──┐
//!                                                     ├──▶ the revisions that the watcher still needs
//!   this store ────── notify, sync ───────────────────┘
//! ```
//!
//! A watcher never leaves its hub. Whichever source has a revision first delivers it, and the other
//! one is ignored up to there. So the supply can begin, fail and end at any time without a loss.

use api::etcdserverpb as pb;
use api::mvccpb;
use bytes::Bytes;
use pb::watch_create_request::FilterType;

use super::event::Event;
use super::group::WatcherKey;
use super::hub::{StreamKey, WatchHub, Watcher, WatcherState};

/// The result of [`WatchStream::supply`](super::WatchStream::supply).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Supplied {
    Done,
    /// The queue of the stream has no room now.
    Full,
    /// The watcher needs earlier revisions, because its queued events were dropped.
    Gap,
    /// The watcher has ended.
    Gone,
}

impl WatchHub {
    pub(super) fn needs(&self, stream: StreamKey, after: i64) -> Vec<pb::WatchCreateRequest> {
        self.with(|hub, _| {
            let keys: Vec<WatcherKey> = if after == 0 {
                let own = hub.streams.get(&stream).into_iter();
                own.flat_map(|own| own.watchers.values().copied()).collect()
            } else {
                let newer = hub.watchers.range(key_of(after + 1)..);
                newer.filter(|(_, watcher)| watcher.stream == stream).map(|(key, _)| *key).collect()
            };
            let watchers = keys.into_iter().map(|key| (key, &hub.watchers[&key]));
            watchers
                .filter(|(_, watcher)| watcher.state != WatcherState::Compacted)
                .map(|(key, watcher)| watcher.request(key, hub.current))
                .collect()
        })
    }

    pub(super) fn supply(
        &self,
        number: i64,
        from: i64,
        through: i64,
        events: &[mvccpb::Event],
    ) -> Supplied {
        self.with(|hub, wakes| {
            let key = key_of(number);
            let watcher = hub.watchers.get_mut(&key);
            let Some(watcher) = watcher.filter(|watcher| watcher.state != WatcherState::Compacted)
            else {
                return Supplied::Gone;
            };
            let next = watcher.next_revision(hub.current);
            if next < from {
                return Supplied::Gap;
            }
            let is_new = |event: &&mvccpb::Event| {
                event.kv.as_ref().is_some_and(|kv| (next..=through).contains(&kv.mod_revision))
            };
            let new = events.iter().filter(is_new);
            let new: Vec<_> = new.map(|event| Event::received(event, &hub.budget)).collect();
            if !new.is_empty() && !watcher.push(through, new.into_iter().collect(), wakes) {
                return Supplied::Full;
            }
            watcher.supplied = watcher.supplied.max(through);
            if through < next {
                return Supplied::Done;
            }
            let next = through.saturating_add(1);
            if watcher.state == WatcherState::Synced {
                watcher.filter.min_revision = next;
                return Supplied::Done;
            }
            hub.set_min_revision(key, next);
            if next > hub.current {
                hub.set_synced(key);
            } else {
                // A step that is reading for it has begun at an earlier revision.
                hub.enqueue_sync(key);
                wakes.sync = true;
            }
            Supplied::Done
        })
    }

    pub(super) fn supply_compacted(&self, number: i64, compact_revision: i64, waits: bool) -> bool {
        self.with(|hub, wakes| {
            let key = key_of(number);
            let watcher = hub.watchers.get(&key);
            let Some(watcher) = watcher.filter(|watcher| watcher.state != WatcherState::Compacted)
            else {
                return true;
            };
            let is_ahead = watcher.complete_through(hub.current) > hub.current;
            if waits && !is_ahead || watcher.next_revision(hub.current) >= compact_revision {
                return false;
            }
            let synced = (watcher.state == WatcherState::Synced).then(|| watcher.watched.clone());
            let is_cancelled = hub.set_compacted(key, compact_revision, wakes);
            if let Some(watched) = synced.filter(|_| is_cancelled) {
                hub.synced.remove(&watched, key);
            }
            is_cancelled
        })
    }
}

impl Watcher {
    /// The first revision that it lacks.
    fn next_revision(&self, current: i64) -> i64 {
        match self.state {
            WatcherState::Synced => self.filter.min_revision.max(current + 1),
            _ => self.filter.min_revision,
        }
    }

    /// The request for its remaining events. It has no fragments, which would split a revision.
    fn request(&self, key: WatcherKey, current: i64) -> pb::WatchCreateRequest {
        let (start, end) = self.watched.as_request();
        let filters = [
            (self.filter.no_put, FilterType::Noput),
            (self.filter.no_delete, FilterType::Nodelete),
        ];
        let filters = filters.into_iter().filter(|(is_set, _)| *is_set);
        pb::WatchCreateRequest {
            key: Bytes::copy_from_slice(start),
            range_end: Bytes::copy_from_slice(end),
            start_revision: self.next_revision(current),
            filters: filters.map(|(_, filter)| filter.into()).collect(),
            prev_kv: self.prev_kv,
            watch_id: key.0.cast_signed(),
            ..Default::default()
        }
    }
}

fn key_of(number: i64) -> WatcherKey {
    WatcherKey(number.cast_unsigned())
}
