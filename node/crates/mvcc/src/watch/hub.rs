//! The watch hub: all streams and watchers, under one lock.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use api::etcdserverpb as pb;
use marks::mark;
use parking_lot::{Mutex, MutexGuard};
use pb::watch_create_request::FilterType;

use super::Wake;
use super::budget::Budget;
use super::direct::Deferred;
use super::event::{Cancellation, Change, Event, Events, Response};
use super::group::{Group, Watched, WatcherKey};
use super::permit::{Permit, Permitted, denial};
use super::queue::{Pushed, Queue};

/// Transactions kept while any watcher is unsynced: a watcher that has almost caught up gets the
/// rest from here, so that it becomes synced however fast writes arrive.
const RECENT_MAX: usize = 128;
/// Bytes of their changes.
const RECENT_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct StreamKey(u64);

/// All watchers of a store.
pub struct WatchHub {
    hub: Mutex<Hub>,
    pub(super) budget: Arc<Budget>,
    pub(super) deferred: Deferred,
    has_streams: AtomicBool,
}

/// How far the watchers of one stream are behind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamLag {
    pub watchers: usize,
    pub unsynced: usize,
    /// Of the watcher that is furthest behind.
    pub revisions: u64,
}

/// Numbers for the metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchCounts {
    pub streams: usize,
    pub watchers: usize,
    /// Unsynced watchers.
    pub slow: usize,
    /// Events in the queues of the streams.
    pub pending_events: usize,
}

#[derive(Debug)]
pub(super) struct Hub {
    /// The last revision whose events have been pushed to all synced watchers.
    pub(super) current: i64,
    /// Incremented when the store is replaced: records read from the old one are then dropped.
    pub(super) epoch: u64,
    pub(super) streams: HashMap<StreamKey, Stream>,
    /// The streams that can be shed. May contain streams that are no longer stalled.
    pub(super) stalled: BTreeSet<StreamKey>,
    /// The streams whose progress request is examined before the hub is unlocked.
    pub(super) progress_due: BTreeSet<StreamKey>,
    pub(super) budget: Arc<Budget>,
    /// Not a hash map: the growth of one with a million entries would stop all writes.
    pub(super) watchers: BTreeMap<WatcherKey, Box<Watcher>>,
    /// The memory of `watchers`.
    pub(super) watcher_bytes: usize,
    pub(super) synced: Group,
    /// Unsynced watchers, by the next revision they need.
    pub(super) unsynced: BTreeSet<(i64, WatcherKey)>,
    /// The unsynced watchers that wait for a sync step, the longest waiting first. May contain
    /// watchers that no longer wait.
    pub(super) sync_queue: VecDeque<WatcherKey>,
    /// The latest transactions, while any watcher is unsynced.
    pub(super) recent: Recent,
    next_key: u64,
}

/// The latest transactions, without gaps up to the current revision.
#[derive(Debug, Default)]
pub(super) struct Recent {
    transactions: VecDeque<(i64, Vec<Change>)>,
    bytes: usize,
}

impl Recent {
    fn push(&mut self, revision: i64, changes: &[Change]) {
        self.bytes += bytes_of(changes);
        self.transactions.push_back((revision, changes.to_vec()));
        while self.transactions.len() > RECENT_MAX || self.bytes > RECENT_BYTES_MAX {
            let Some((_, dropped)) = self.transactions.pop_front() else {
                break;
            };
            self.bytes -= bytes_of(&dropped);
        }
    }

    /// Returns the transactions from a revision on, or `None` if one of them was dropped.
    pub(super) fn since(&self, revision: i64) -> Option<impl Iterator<Item = &(i64, Vec<Change>)>> {
        let first = self.transactions.front()?.0;
        let skip = usize::try_from(revision - first).ok()?;
        Some(self.transactions.iter().skip(skip))
    }
}

fn bytes_of(changes: &[Change]) -> usize {
    changes
        .iter()
        .map(|change| size_of::<Change>() + change.kv.key.len() + change.kv.value.len())
        .sum()
}

#[derive(Debug)]
pub(super) struct Stream {
    pub(super) queue: Arc<Queue>,
    pub(super) watchers: BTreeMap<i64, WatcherKey>,
    /// Whether a progress request waits for its answer.
    pub(super) wants_progress: bool,
    pub(super) permit: Option<Arc<dyn Permit>>,
    next_id: i64,
    blocked: Vec<WatcherKey>,
}

#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) stream: StreamKey,
    queue: Arc<Queue>,
    pub(super) id: i64,
    pub(super) watched: Watched,
    pub(super) filter: Filter,
    pub(super) start: i64,
    /// The last revision that another member has reported for it, see `supply.rs`; 0 if there is none.
    pub(super) supplied: i64,
    /// See [`Permitted::version`].
    pub(super) permitted_version: u64,
    pub(super) prev_kv: bool,
    fragment: bool,
    pub(super) progress_notify: bool,
    /// Whether it got no event since the last progress tick.
    pub(super) quiet: bool,
    pub(super) state: WatcherState,
    /// Whether `sync_queue` contains it.
    pub(super) in_sync_queue: bool,
    /// The sync steps that could not read its events.
    pub(super) failed_syncs: u8,
}

/// The changes that a watcher wants, among those of its keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct Filter {
    /// Changes below this revision are skipped: they are before the start revision, or were already
    /// sent.
    pub(super) min_revision: i64,
    pub(super) no_put: bool,
    pub(super) no_delete: bool,
}

impl Filter {
    pub(super) fn passes(&self, revision: i64, tombstone: bool) -> bool {
        let filtered = if tombstone { self.no_delete } else { self.no_put };
        revision >= self.min_revision && !filtered
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WatcherState {
    /// In `synced`: has received everything up to `current`.
    Synced,
    /// In `unsynced` and `sync_queue`.
    Waiting,
    /// In `unsynced`; a sync step is reading records for it.
    Syncing,
    /// In `unsynced`; the queue of its stream was full.
    Blocked,
    /// The response `Compacted` was sent; the client has not cancelled the watcher yet.
    Compacted,
}

/// Why a watcher is not created.
pub(super) enum Refusal<'a> {
    NegativeStart,
    EmptyRange,
    DuplicateId,
    Other(&'a str),
}

impl Refusal<'_> {
    /// The text that etcd sends.
    fn reason(&self) -> &str {
        match self {
            Refusal::NegativeStart => "etcdserver: mvcc: required revision has been compacted",
            Refusal::EmptyRange => "mvcc: watcher range is empty",
            Refusal::DuplicateId => "mvcc: duplicate watch ID provided on the WatchStream",
            Refusal::Other(reason) => reason,
        }
    }
}

/// The locked hub while a transaction ends. Dropping it releases the lock, then wakes or defers
/// the streams.
pub(crate) struct HubGuard<'a> {
    hub: Option<MutexGuard<'a, Hub>>,
    wakes: Wakes,
    owner: &'a WatchHub,
}

/// Wake-ups to do after the lock is released.
#[derive(Debug, Default)]
pub(super) struct Wakes {
    queues: Vec<Arc<Queue>>,
    pub(super) sync: bool,
}

impl WatchHub {
    pub(crate) fn new(current: i64) -> Self {
        let budget = Budget::new();
        let hub = Hub {
            current,
            epoch: 0,
            streams: HashMap::new(),
            stalled: BTreeSet::new(),
            progress_due: BTreeSet::new(),
            budget: budget.clone(),
            watchers: BTreeMap::new(),
            watcher_bytes: 0,
            synced: Group::default(),
            unsynced: BTreeSet::new(),
            sync_queue: VecDeque::new(),
            recent: Recent::default(),
            next_key: 0,
        };
        Self {
            hub: Mutex::new(hub),
            budget,
            deferred: Deferred::default(),
            has_streams: AtomicBool::new(false),
        }
    }

    /// Sets the function that is called when [`crate::Mvcc::sync_watchers`] has work. It can be set
    /// once; it may be called from any thread and must not call the hub.
    pub fn set_sync_waker(&self, wake: Wake) {
        // A second call is a mistake that must not replace the working one.
        let _ = self.budget.sync_waker.set(wake);
    }

    /// Limits the memory of the events that wait for their streams; without this call it has no limit.
    pub fn set_event_bytes_max(&self, bytes_max: usize) {
        self.budget.set_bytes_max(bytes_max);
    }

    /// The memory of the events that wait for their streams.
    pub fn event_bytes(&self) -> usize {
        self.budget.bytes()
    }

    pub fn counts(&self) -> WatchCounts {
        let hub = self.hub.lock();
        WatchCounts {
            streams: hub.streams.len(),
            watchers: hub.watchers.len(),
            slow: hub.unsynced.len(),
            pending_events: hub.streams.values().map(|stream| stream.queue.events()).sum(),
        }
    }

    /// Only a hint: it takes no lock.
    pub fn has_streams(&self) -> bool {
        self.has_streams.load(Ordering::Relaxed)
    }

    pub(crate) fn lock(&self) -> HubGuard<'_> {
        HubGuard { hub: Some(self.hub.lock()), wakes: Wakes::default(), owner: self }
    }

    /// The store was replaced: all synced watchers catch up from the new one.
    pub(crate) fn rebase(&self, current: i64) {
        self.with(|hub, wakes| {
            hub.epoch += 1;
            let has = std::mem::replace(&mut hub.current, current);
            hub.recent = Recent::default();
            hub.synced = Group::default();
            for (key, watcher) in &mut hub.watchers {
                if watcher.state == WatcherState::Synced {
                    mark!("snapshot makes a watcher unsynced");
                    watcher.filter.min_revision = watcher.filter.min_revision.max(has + 1);
                    watcher.state = WatcherState::Waiting;
                    hub.unsynced.insert((watcher.filter.min_revision, *key));
                }
                watcher.in_sync_queue = watcher.state == WatcherState::Waiting;
            }
            let waiting = hub
                .unsynced
                .iter()
                .filter(|(_, key)| hub.watchers[key].state == WatcherState::Waiting);
            hub.sync_queue = waiting.map(|(_, key)| *key).collect();
            wakes.sync = !hub.sync_queue.is_empty();
        });
    }

    pub(super) fn add_stream(&self, queue: Arc<Queue>) -> StreamKey {
        let mut hub = self.hub.lock();
        let key = StreamKey(hub.new_key());
        hub.streams.insert(
            key,
            Stream {
                queue,
                watchers: BTreeMap::new(),
                wants_progress: false,
                permit: None,
                next_id: 0,
                blocked: Vec::new(),
            },
        );
        self.has_streams.store(true, Ordering::Relaxed);
        key
    }

    pub(super) fn lag(&self, key: StreamKey) -> StreamLag {
        let hub = self.hub.lock();
        let mut lag = StreamLag::default();
        let Some(stream) = hub.streams.get(&key) else {
            return lag;
        };
        lag.watchers = stream.watchers.len();
        if hub.unsynced.is_empty() {
            return lag;
        }
        let watchers = stream.watchers.values().filter_map(|key| hub.watchers.get(key));
        for watcher in watchers.filter(|watcher| {
            use WatcherState::{Blocked, Syncing, Waiting};
            matches!(watcher.state, Waiting | Syncing | Blocked)
        }) {
            let behind = hub.current + 1 - watcher.filter.min_revision;
            lag.unsynced += 1;
            lag.revisions = lag.revisions.max(behind.try_into().unwrap_or(0));
        }
        lag
    }

    pub(super) fn remove_stream(&self, key: StreamKey) {
        let mut hub = self.hub.lock();
        let Some(stream) = hub.streams.remove(&key) else {
            return;
        };
        hub.stalled.remove(&key);
        self.has_streams.store(!hub.streams.is_empty(), Ordering::Relaxed);
        for watcher in stream.watchers.into_values() {
            hub.remove_watcher(watcher);
        }
    }

    pub(super) fn create(
        &self,
        stream: StreamKey,
        request: &pb::WatchCreateRequest,
        permitted: Option<Permitted>,
    ) -> bool {
        self.with(|hub, wakes| {
            let refusal = match (
                Watched::from_request(&request.key, &request.range_end),
                request.start_revision,
            ) {
                (_, ..0) => Refusal::NegativeStart,
                (None, _) => Refusal::EmptyRange,
                (Some(watched), _) => {
                    let own = hub.streams.get(&stream).filter(|_| permitted.is_none());
                    if own.is_some_and(|own| !own.permits(&watched)) {
                        hub.refuse(stream, &Refusal::Other(&denial()), wakes);
                        return false;
                    }
                    if hub.add_watcher(
                        stream,
                        request,
                        watched,
                        permitted.unwrap_or_default(),
                        wakes,
                    ) {
                        return true;
                    }
                    Refusal::DuplicateId
                }
            };
            hub.refuse(stream, &refusal, wakes);
            false
        })
    }

    pub(super) fn refuse(&self, stream: StreamKey, refusal: Refusal<'_>) {
        self.with(|hub, wakes| hub.refuse(stream, &refusal, wakes));
    }

    pub(super) fn cancel(&self, stream: StreamKey, watch_id: i64) {
        self.with(|hub, wakes| hub.cancel(stream, watch_id, Cancellation::Requested, wakes));
    }

    /// Lets the blocked watchers of a stream continue, now that its queue has space again.
    pub(super) fn unblock(&self, stream: StreamKey) {
        self.with(|hub, wakes| {
            hub.review_progress(stream);
            let Some(stream) = hub.streams.get_mut(&stream) else {
                return;
            };
            for key in std::mem::take(&mut stream.blocked) {
                hub.set_waiting(key, WatcherState::Blocked);
            }
            wakes.sync |= !hub.sync_queue.is_empty();
        });
    }

    /// Runs `work` under the lock, then wakes streams without it.
    pub(super) fn with<T>(&self, work: impl FnOnce(&mut Hub, &mut Wakes) -> T) -> T {
        let mut wakes = Wakes::default();
        let mut hub = self.hub.lock();
        let result = work(&mut hub, &mut wakes);
        hub.answer_due_progress(&mut wakes);
        drop(hub);
        self.wake(wakes);
        result
    }

    fn wake(&self, wakes: Wakes) {
        for queue in wakes.queues {
            queue.wake();
        }
        if wakes.sync {
            self.budget.wake_sync();
        }
    }
}

impl HubGuard<'_> {
    /// Whether [`HubGuard::notify`] has any use for the changes of these keys.
    pub(crate) fn needs<'k>(&self, mut keys: impl Iterator<Item = &'k [u8]>) -> bool {
        self.hub.as_ref().is_some_and(|hub| {
            !hub.unsynced.is_empty()
                || keys.any(|key| {
                    let mut is_watched = false;
                    hub.synced.visit(key, &mut |_| is_watched = true);
                    is_watched
                })
        })
    }

    /// Pushes the events of a transaction to the synced watchers.
    pub(crate) fn notify(&mut self, revision: i64, changes: &[Change]) {
        if let Some(hub) = &mut self.hub {
            hub.notify(revision, changes, &mut self.wakes);
            self.wakes.sync |= hub.must_shed();
        }
    }
}

impl Drop for HubGuard<'_> {
    fn drop(&mut self) {
        self.hub = None;
        self.owner.deferred.take_from(&mut self.wakes.queues);
        self.owner.wake(std::mem::take(&mut self.wakes));
    }
}

impl Wakes {
    /// Pushes a response; returns `false` if the queue is full.
    pub(super) fn push(&mut self, queue: &Arc<Queue>, response: Response) -> bool {
        self.note(queue, queue.push(response))
    }

    fn note(&mut self, queue: &Arc<Queue>, pushed: Pushed) -> bool {
        if pushed == Pushed::Due {
            self.queues.push(queue.clone());
        }
        pushed != Pushed::Full
    }
}

impl Hub {
    fn new_key(&mut self) -> u64 {
        self.next_key += 1;
        self.next_key
    }

    /// Returns `false` if the stream already has a watcher with that ID.
    fn add_watcher(
        &mut self,
        stream_key: StreamKey,
        request: &pb::WatchCreateRequest,
        watched: Watched,
        permitted: Permitted,
        wakes: &mut Wakes,
    ) -> bool {
        let key = WatcherKey(self.new_key());
        let Some(stream) = self.streams.get_mut(&stream_key) else {
            return true;
        };
        let id = match request.watch_id {
            0 => {
                while stream.watchers.contains_key(&stream.next_id) {
                    stream.next_id += 1;
                }
                stream.next_id += 1;
                stream.next_id - 1
            }
            id if stream.watchers.contains_key(&id) => return false,
            id => id,
        };
        stream.watchers.insert(id, key);
        stream.queue.set_watchers(stream.watchers.len());
        self.watcher_bytes += watched.watcher_bytes();
        let start = request.start_revision;
        let is_filtered = |filter| request.filters().any(|requested| requested == filter);
        let synced = start == 0 || start > self.current;
        let now = self.current.max(permitted.revision);
        let watcher = Box::new(Watcher {
            stream: stream_key,
            queue: stream.queue.clone(),
            id,
            watched,
            filter: Filter {
                min_revision: if start == 0 { now.saturating_add(1) } else { start },
                no_put: is_filtered(FilterType::Noput),
                no_delete: is_filtered(FilterType::Nodelete),
            },
            start,
            supplied: permitted.revision,
            permitted_version: permitted.version,
            prev_kv: request.prev_kv,
            fragment: request.fragment,
            progress_notify: request.progress_notify,
            quiet: true,
            state: WatcherState::Synced,
            in_sync_queue: false,
            failed_syncs: 0,
        });
        self.answer(stream_key, Response::Created { watch_id: id, revision: now }, wakes);
        if synced {
            self.synced.add(&watcher.watched, key);
            self.watchers.insert(key, watcher);
        } else {
            self.unsynced.insert((watcher.filter.min_revision, key));
            self.watchers.insert(key, watcher);
            self.enqueue_sync(key);
            wakes.sync = true;
        }
        true
    }

    /// Removes a watcher. The events that are already queued for it precede the response.
    pub(super) fn cancel(
        &mut self,
        stream: StreamKey,
        watch_id: i64,
        cause: Cancellation,
        wakes: &mut Wakes,
    ) {
        let Some(own) = self.streams.get_mut(&stream) else {
            return;
        };
        let Some(found) = own.watchers.remove(&watch_id) else {
            return;
        };
        own.queue.set_watchers(own.watchers.len());
        let watcher = &self.watchers[&found];
        let revision = match watcher.state {
            WatcherState::Synced => watcher.complete_through(self.current),
            _ => self.current.min(watcher.filter.min_revision - 1),
        };
        self.remove_watcher(found);
        self.answer(stream, Response::Canceled { watch_id, revision, cause }, wakes);
        self.review_progress(stream);
    }

    fn remove_watcher(&mut self, key: WatcherKey) {
        let Some(watcher) = self.watchers.remove(&key) else {
            return;
        };
        self.watcher_bytes -= watcher.watched.watcher_bytes();
        match watcher.state {
            WatcherState::Synced => self.synced.remove(&watcher.watched, key),
            WatcherState::Compacted => {}
            WatcherState::Waiting | WatcherState::Syncing | WatcherState::Blocked => {
                self.unsynced.remove(&(watcher.filter.min_revision, key));
                self.forget_recent();
            }
        }
    }

    fn refuse(&mut self, stream: StreamKey, refusal: &Refusal<'_>, wakes: &mut Wakes) {
        let response =
            Response::Refused { revision: self.current, reason: refusal.reason().to_owned() };
        self.answer(stream, response, wakes);
    }

    fn answer(&self, stream: StreamKey, response: Response, wakes: &mut Wakes) {
        if let Some(stream) = self.streams.get(&stream) {
            wakes.note(&stream.queue, stream.queue.push_control(response));
        }
    }

    fn notify(&mut self, revision: i64, changes: &[Change], wakes: &mut Wakes) {
        self.current = revision;
        if !self.unsynced.is_empty() {
            self.recent.push(revision, changes);
        }
        if self.synced.len() == 0 {
            return;
        }
        let mut full = Vec::new();
        let synced = &self.synced;
        let watchers = &mut self.watchers;
        let budget = &self.budget;
        match changes {
            [change] => {
                let mut event = None;
                synced.visit(&change.kv.key, &mut |key| {
                    let watcher =
                        watchers.get_mut(&key).expect("the hub has all watchers of a group");
                    if watcher.filter.passes(revision, change.tombstone) {
                        let event = event.get_or_insert_with(|| Event::new(change.clone(), budget));
                        if !watcher.push(revision, Events::One([event.clone()]), wakes) {
                            full.push(key);
                        }
                    }
                });
            }
            _ => {
                let mut matches = Vec::new();
                for (place, change) in changes.iter().enumerate() {
                    synced.visit(&change.kv.key, &mut |key| {
                        if watchers[&key].filter.passes(revision, change.tombstone) {
                            matches.push((key, place));
                        }
                    });
                }
                matches.sort_unstable();
                let mut events = vec![None; changes.len()];
                for own in matches.chunk_by(|a, b| a.0 == b.0) {
                    let own_events = own.iter().map(|(_, place)| {
                        events[*place]
                            .get_or_insert_with(|| Event::new(changes[*place].clone(), budget))
                            .clone()
                    });
                    let watcher =
                        watchers.get_mut(&own[0].0).expect("the hub has all watchers of a group");
                    if !watcher.push(revision, own_events.collect(), wakes) {
                        full.push(own[0].0);
                    }
                }
            }
        }
        for key in full {
            mark!("full queue makes a watcher unsynced");
            let watcher = self.watchers.get_mut(&key).expect("the watcher was found above");
            watcher.filter.min_revision = revision;
            self.synced.remove(&watcher.watched, key);
            self.unsynced.insert((revision, key));
            self.set_blocked(key);
        }
    }

    /// Marks an unsynced watcher as blocked by its full queue.
    pub(super) fn set_blocked(&mut self, key: WatcherKey) {
        let Some(watcher) = self.watchers.get_mut(&key) else {
            return;
        };
        watcher.state = WatcherState::Blocked;
        if let Some(stream) = self.streams.get_mut(&watcher.stream) {
            stream.blocked.push(key);
        }
    }

    /// Queues an unsynced watcher for a sync step, if it is still in state `from`.
    pub(super) fn set_waiting(&mut self, key: WatcherKey, from: WatcherState) {
        if self.watchers.get(&key).is_some_and(|watcher| watcher.state == from) {
            self.enqueue_sync(key);
        }
    }

    pub(super) fn enqueue_sync(&mut self, key: WatcherKey) {
        let Some(watcher) = self.watchers.get_mut(&key) else {
            return;
        };
        watcher.state = WatcherState::Waiting;
        if !std::mem::replace(&mut watcher.in_sync_queue, true) {
            self.sync_queue.push_back(key);
        }
    }

    /// Moves a watcher that has caught up to the synced ones.
    pub(super) fn set_synced(&mut self, key: WatcherKey) {
        let Some(watcher) = self.watchers.get_mut(&key) else {
            return;
        };
        self.unsynced.remove(&(watcher.filter.min_revision, key));
        watcher.state = WatcherState::Synced;
        self.synced.add(&watcher.watched, key);
        let stream = watcher.stream;
        self.review_progress(stream);
        self.forget_recent();
    }

    /// Cancels an unsynced watcher whose next revision is compacted. Returns `false` if its queue
    /// is full.
    pub(super) fn set_compacted(
        &mut self,
        key: WatcherKey,
        compact_revision: i64,
        wakes: &mut Wakes,
    ) -> bool {
        let Some(watcher) = self.watchers.get_mut(&key) else {
            return true;
        };
        if !wakes
            .push(&watcher.queue, Response::Compacted { watch_id: watcher.id, compact_revision })
        {
            return false;
        }
        self.unsynced.remove(&(watcher.filter.min_revision, key));
        watcher.state = WatcherState::Compacted;
        let stream = watcher.stream;
        self.review_progress(stream);
        self.forget_recent();
        true
    }

    /// Sets the next revision of an unsynced watcher.
    pub(super) fn set_min_revision(&mut self, key: WatcherKey, min_revision: i64) {
        let Some(watcher) = self.watchers.get_mut(&key) else {
            return;
        };
        self.unsynced.remove(&(watcher.filter.min_revision, key));
        watcher.filter.min_revision = min_revision;
        self.unsynced.insert((min_revision, key));
    }

    fn forget_recent(&mut self) {
        if self.unsynced.is_empty() {
            self.recent = Recent::default();
        }
    }
}

impl Stream {
    pub(super) fn permits(&self, watched: &Watched) -> bool {
        let (key, range_end) = watched.as_request();
        self.permit.as_ref().is_none_or(|permit| permit.may_read(key, range_end))
    }
}

impl Watcher {
    /// The last revision up to which a synced watcher has all its events.
    pub(super) fn complete_through(&self, current: i64) -> i64 {
        current.max(self.supplied.min(self.filter.min_revision - 1))
    }

    /// Returns `false` if the queue is full.
    pub(super) fn push(&mut self, revision: i64, events: Events, wakes: &mut Wakes) -> bool {
        let watch_id = self.id;
        let prev_kv = self.prev_kv;
        let fragment = self.fragment;
        let pushed = wakes
            .push(&self.queue, Response::Events { watch_id, revision, events, prev_kv, fragment });
        self.quiet &= !pushed;
        pushed
    }
}

impl FromIterator<Arc<Event>> for Events {
    fn from_iter<T: IntoIterator<Item = Arc<Event>>>(events: T) -> Self {
        let events: Vec<_> = events.into_iter().collect();
        match <[Arc<Event>; 1]>::try_from(events) {
            Ok(one) => Events::One(one),
            Err(events) => Events::Many(events),
        }
    }
}

impl fmt::Debug for WatchHub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchHub").field("hub", &self.hub).finish_non_exhaustive()
    }
}
