//! The window of proposed bytes, and fair queuing of the writes that do not fit.
//!
//! The log cannot be reordered, so a write waits for all that were proposed before it. Each member
//! therefore proposes only as much as the cluster applies within a short time. Small and large writes
//! have a lane each, so a small one never waits for a turn behind a large one. Within a lane, flows
//! take turns by their bytes (self-clocked fair queuing). The first waiting writes of the flows in one
//! folder share one flow's turns, so a client gains nothing by giving each key a prefix of its own.
//!
//! A proposal can be lost, and its client can leave. So a write that is applied also ends the turns
//! before it, and a lane in which nothing moves sends one write more.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use usage::prefix;

use crate::WAIT_MAX;

/// How often a waiting write must call [`Window::next`], and how long a lane waits for a lost proposal.
pub const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Leases and most other objects of Kubernetes are smaller.
const SMALL_BYTES_MAX: u64 = 8 << 10;

/// Enough for the batches of about 2,000 small writes.
const LANE_BYTES_MIN: u64 = 1 << 20;

/// The lanes of three members fit the 64 MiB that a leader queues for a peer.
const LANE_BYTES_MAX: u64 = 10 << 20;

/// A lane grows while its writes take less than this plus twice the time of a lone write.
const QUEUE_TIME_MAX: Duration = Duration::from_millis(20);

/// If single large writes are too slow and delay another flow, the next one rests for this part of
/// their time. Disks and processors are then idle at times, and the flood loses about a quarter.
const REST_DIVISOR: u32 = 3;
const REST_MAX: Duration = QUEUE_TIME_MAX;

/// After this time without an applied write, the cluster is stalled and not overloaded.
const STALL_MIN: Duration = Duration::from_millis(500);

/// For how long a write of another flow shows that a refusal would help somebody.
const SHARED_MEMORY: Duration = Duration::from_secs(10);

/// The writes of one user to one prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Flow {
    prefix: u64,
    /// The same for the first folder.
    folder: u64,
}

/// The permission to propose one write.
#[derive(Debug)]
pub struct Turn {
    lane: usize,
    number: u64,
    flow: Flow,
    /// The write must not be proposed earlier.
    pub begins: Duration,
    /// No other write of this member was under way, so its time is that of disks and network.
    is_alone: bool,
}

/// The position of a waiting write.
#[derive(Debug, Clone, Copy)]
pub struct Place {
    lane: usize,
    order: Order,
}

/// The virtual time at which the write ends, and its number.
type Order = (u64, u64);

/// See the documentation of this module. `T` wakes a waiting write.
#[derive(Debug)]
pub struct Window<T> {
    lanes: [Lane<T>; 2],
    last_number: u64,
    lone_latency: Option<Duration>,
    /// The last write that was applied.
    applied: Option<(Duration, Flow)>,
    /// The end of the last stall.
    moves_since: Duration,
    /// When a write of a second flow, which had none waiting, was last applied.
    shared_at: Option<Duration>,
}

#[derive(Debug)]
struct Lane<T> {
    bytes_max: u64,
    /// The numbers and sizes of the turns, in order.
    proposed: VecDeque<(u64, u64)>,
    proposed_bytes: u64,
    moved_at: Duration,
    rests_until: Duration,
    waiting: BTreeMap<Order, Waiter<T>>,
    /// The waiting writes of each prefix.
    prefixes: Backlogs,
    /// For each folder, the count of those that were the first of their prefix.
    folders: BTreeMap<u64, u64>,
    virtual_time: u64,
}

/// The count of some waiting writes, and the virtual time of the last one.
#[derive(Debug, Default)]
struct Backlogs(BTreeMap<u64, (usize, u64)>);

#[derive(Debug)]
struct Waiter<T> {
    flow: Flow,
    is_first: bool,
    bytes: u64,
    waker: T,
}

impl Flow {
    /// The flow of a user's write. Flows whose hashes collide only share their turns.
    pub fn of(user: &str, key: &[u8]) -> Flow {
        let hash = |name: &[u8]| {
            let mut hasher = DefaultHasher::new();
            (user, name).hash(&mut hasher);
            hasher.finish()
        };
        let name = prefix::of(key);
        let prefix = hash(name);
        // Kubernetes has few resource types, and each deserves its own turns.
        let is_type = key.starts_with(prefix::KUBERNETES.as_bytes());
        Flow { prefix, folder: if is_type { prefix } else { hash(prefix::folders(name, 1)) } }
    }
}

impl<T> Default for Window<T> {
    fn default() -> Self {
        Window {
            lanes: [Lane::new(), Lane::new()],
            last_number: 0,
            lone_latency: None,
            applied: None,
            moves_since: Duration::ZERO,
            shared_at: None,
        }
    }
}

impl<T> Window<T> {
    /// Returns a turn if the write need not wait.
    pub fn enter(&mut self, now: Duration, flow: Flow, bytes: u64) -> Option<Turn> {
        let lane = &self.lanes[lane_of(bytes)];
        if !lane.waiting.is_empty() || !lane.has_room(now, bytes) {
            return None;
        }
        let is_alone = self.lanes.iter().all(|lane| lane.proposed.is_empty());
        Some(Turn { is_alone, ..self.begin(now, flow, bytes) })
    }

    /// Queues a write, until [`Window::next`] returns its waker.
    pub fn wait(&mut self, flow: Flow, bytes: u64, waker: T) -> Place {
        self.last_number += 1;
        let lane = &mut self.lanes[lane_of(bytes)];
        let is_first = !lane.prefixes.contains(flow.prefix);
        let end = if is_first {
            let sharing = lane.folders.entry(flow.folder).or_default();
            *sharing += 1;
            lane.prefixes.push(flow.prefix, lane.virtual_time, bytes * *sharing)
        } else {
            lane.prefixes.push(flow.prefix, lane.virtual_time, bytes)
        };
        let order = (end, self.last_number);
        lane.waiting.insert(order, Waiter { flow, is_first, bytes, waker });
        Place { lane: lane_of(bytes), order }
    }

    /// Removes a write from the queue, if it is still there.
    pub fn leave(&mut self, place: Place) {
        self.lanes[place.lane].remove(place.order);
    }

    /// The next waiting write that may be proposed. To be called until it returns `None`.
    pub fn next(&mut self, now: Duration) -> Option<(T, Turn)> {
        let is_ready = |lane: &&mut Lane<T>| {
            lane.waiting.values().next().is_some_and(|first| lane.has_room(now, first.bytes))
        };
        let lane = self.lanes.iter_mut().find(is_ready)?;
        let order = *lane.waiting.first_key_value()?.0;
        let Waiter { flow, bytes, waker, .. } = lane.remove(order)?;
        lane.virtual_time = order.0;
        let begins = now.max(lane.rests_until);
        Some((waker, Turn { begins, ..self.begin(now, flow, bytes) }))
    }

    /// Ends the turn of a write that was applied.
    pub fn applied(&mut self, now: Duration, turn: &Turn) {
        if self.is_stalled(now) {
            self.moves_since = now;
        }
        let previous = self.applied.replace((now, turn.flow));
        let is_flooding = self.lanes.iter().any(|lane| {
            lane.prefixes.contains(turn.flow.prefix) || lane.folders.contains_key(&turn.flow.folder)
        });
        if !is_flooding && previous.is_some_and(|(_, flow)| flow != turn.flow) {
            self.shared_at = Some(now);
        }
        let latency = now.saturating_sub(turn.begins);
        let lone_latency = match self.lone_latency {
            Some(known) if turn.is_alone => (7 * known + latency) / 8,
            known => known.map_or(latency, |known| known.min(latency)),
        };
        self.lone_latency = Some(lone_latency);
        let is_shared = self.is_shared(now);
        let lane = &mut self.lanes[turn.lane];
        let mut ended_bytes = 0;
        while let Some((_, bytes)) =
            lane.proposed.pop_front_if(|(number, _)| *number <= turn.number)
        {
            ended_bytes += bytes;
        }
        lane.proposed_bytes -= ended_bytes;
        lane.moved_at = now;
        if latency > QUEUE_TIME_MAX + 2 * lone_latency {
            lane.bytes_max = lane.bytes_max.saturating_sub(ended_bytes / 2).max(LANE_BYTES_MIN);
            if is_shared && lane.proposed.is_empty() && ended_bytes > LANE_BYTES_MIN / 2 {
                // Distant members are idle anyway while a lone write travels.
                let rest = (latency / REST_DIVISOR).saturating_sub(2 * lone_latency);
                lane.rests_until = now + rest.min(REST_MAX);
            }
        } else if !lane.waiting.is_empty() {
            lane.bytes_max = (lane.bytes_max + ended_bytes / 4).min(LANE_BYTES_MAX);
        }
    }

    /// Ends the turn of a write that has failed, which proves nothing about those before it.
    pub fn failed(&mut self, turn: &Turn) {
        let lane = &mut self.lanes[turn.lane];
        let index = lane.proposed.binary_search_by_key(&turn.number, |(number, _)| *number);
        if let Some((_, bytes)) = index.ok().and_then(|index| lane.proposed.remove(index)) {
            lane.proposed_bytes -= bytes;
        }
    }

    /// Whether a write that has waited since `began` should be refused now. It waits on while the
    /// cluster is stalled or its flow is the only one, because a refusal would then help nobody.
    pub fn sheds(&self, now: Duration, began: Duration) -> bool {
        self.is_shared(now)
            && !self.is_stalled(now)
            && now >= began.max(self.moves_since) + WAIT_MAX
    }

    /// Whether no write was applied recently.
    pub fn is_stalled(&self, now: Duration) -> bool {
        self.applied.is_none_or(|(at, _)| now >= at + STALL_MIN)
    }

    fn is_shared(&self, now: Duration) -> bool {
        self.shared_at.is_some_and(|at| now < at + SHARED_MEMORY)
    }

    fn begin(&mut self, now: Duration, flow: Flow, bytes: u64) -> Turn {
        self.last_number += 1;
        let lane = &mut self.lanes[lane_of(bytes)];
        lane.proposed.push_back((self.last_number, bytes));
        lane.proposed_bytes += bytes;
        lane.moved_at = now;
        Turn { lane: lane_of(bytes), number: self.last_number, flow, begins: now, is_alone: false }
    }
}

impl<T> Lane<T> {
    fn new() -> Self {
        Lane {
            bytes_max: LANE_BYTES_MIN,
            proposed: VecDeque::new(),
            proposed_bytes: 0,
            moved_at: Duration::ZERO,
            rests_until: Duration::ZERO,
            waiting: BTreeMap::new(),
            prefixes: Backlogs::default(),
            folders: BTreeMap::new(),
            virtual_time: 0,
        }
    }

    /// A write of any size fits into a lane that is nearly empty. A steady client may never leave it
    /// quite empty.
    fn has_room(&self, now: Duration, bytes: u64) -> bool {
        self.proposed_bytes < LANE_BYTES_MIN / 4
            || self.proposed_bytes + bytes <= self.bytes_max
            || now >= self.moved_at + POLL_INTERVAL
    }

    fn remove(&mut self, order: Order) -> Option<Waiter<T>> {
        let waiter = self.waiting.remove(&order)?;
        self.prefixes.pop(waiter.flow.prefix);
        if waiter.is_first
            && let Some(count) = self.folders.remove(&waiter.flow.folder)
            && count > 1
        {
            self.folders.insert(waiter.flow.folder, count - 1);
        }
        Some(waiter)
    }
}

impl Backlogs {
    fn contains(&self, name: u64) -> bool {
        self.0.contains_key(&name)
    }

    /// Adds a write that begins at `earliest` or after the last one, and returns when it ends.
    fn push(&mut self, name: u64, earliest: u64, bytes: u64) -> u64 {
        let (count, last) = self.0.entry(name).or_default();
        *count += 1;
        *last = earliest.max(*last) + bytes;
        *last
    }

    fn pop(&mut self, name: u64) {
        let Some((count, _)) = self.0.get_mut(&name) else { return };
        *count -= 1;
        if *count == 0 {
            self.0.remove(&name);
        }
    }
}

fn lane_of(bytes: u64) -> usize {
    usize::from(bytes > SMALL_BYTES_MAX)
}

#[cfg(test)]
mod tests;
