//! The queue of responses between the hub and one stream.
//!
//! All responses of a stream pass it, so it alone determines their order. Either the stream's task
//! or the applier takes them, never both at once:
//!
//! ```text
//!               push            defer             claim
//!   Waiting ──────────► Due ◄─────────► Deferred ───────► Applier ──► Waiting, or Due
//!      ▲                 │      push                           release
//!      │ empty           ▼ pop
//!      └─────────────── Task
//! ```

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use marks::Limit;
use parking_lot::Mutex;

use super::Wake;
use super::budget::{Budget, Charge};
use super::event::{Event, PriorRecords, Response};

/// Maximum number of responses. If a client does not read fast enough to stay below it, its
/// watchers become unsynced and catch up from the store.
pub const RESPONSES_MAX: usize = 1024;
/// A stream with many watchers may queue this many responses for each instead, so that one change
/// of a key that all of them watch does not make them unsynced.
pub const RESPONSES_PER_WATCHER: usize = 2;
/// Maximum bytes of events. Streams share events, but a slow stream may be the last one to hold
/// them. An empty queue accepts a single larger response.
pub static QUEUE_BYTES_MAX: Limit = Limit::new("mvcc::QUEUE_BYTES_MAX", 2 << 20);
/// An empty queue keeps room for this many responses, which is part of the fixed cost of a stream.
const KEPT_RESPONSES: usize = 32;
/// References to events are counted in steps of this number, so that few pushes change the budget.
const COUNTED_EVENTS_STEP: usize = 256;

/// Sends the events of a stream on the applier's thread. Its methods are called without a lock, and
/// only while the stream's task holds no response. They must not wait for the client.
pub trait Sink: Send + Sync {
    /// Sends events after all responses that the task has taken, and returns their size. Returns
    /// `None` if it sends nothing, for example because they are larger than `bytes_max`; the task
    /// then gets the response.
    fn send(
        &self,
        store: &dyn PriorRecords,
        response: &Response,
        bytes_max: usize,
    ) -> Option<usize>;

    /// Called once after the responses of a batch, if any was sent.
    fn flush(&self);
}

pub(super) struct Queue {
    state: Mutex<State>,
    wake: Wake,
    pub(super) sink: Option<Box<dyn Sink>>,
}

#[derive(Debug)]
struct State {
    /// Each with its part of `bytes`.
    responses: VecDeque<(Response, usize)>,
    bytes: usize,
    bytes_max: usize,
    events: usize,
    /// Responses to requests of the client. They are always accepted.
    controls: usize,
    watchers: usize,
    /// Whether a response was rejected: the blocked watchers of the stream wait for space.
    rejected: bool,
    turn: Turn,
    flow: Flow,
    /// The memory of `responses`, without the events.
    charge: Charge,
}

/// Whether the task can send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flow {
    Sending,
    /// The task waits for its client or for memory, and has taken no response since.
    Stalled,
    /// The queue was shed while it was stalled, and accepts no events.
    Shed,
}

/// Which thread takes the next response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Turn {
    /// The queue is empty, and the task holds no response.
    #[default]
    Waiting,
    /// The thread that has pushed wakes the task, or defers the queue.
    Due,
    /// The applier will claim the queue after its batch.
    Deferred,
    /// The task has taken a response, and will take the next without a wake-up.
    Task,
    Applier,
}

/// The result of a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pushed {
    /// The caller must wake or defer the queue.
    Due,
    Queued,
    Full,
}

impl Queue {
    pub(super) fn new(wake: Wake, sink: Option<Box<dyn Sink>>, budget: &Arc<Budget>) -> Self {
        let state = State {
            responses: VecDeque::new(),
            bytes: 0,
            bytes_max: QUEUE_BYTES_MAX.size(),
            events: 0,
            controls: 0,
            watchers: 0,
            rejected: false,
            turn: Turn::default(),
            flow: Flow::Sending,
            charge: budget.charge(0),
        };
        Self { state: Mutex::new(state), wake, sink }
    }

    pub(super) fn wake(&self) {
        (self.wake)();
    }

    pub(super) fn set_watchers(&self, watchers: usize) {
        self.state.lock().watchers = watchers;
    }

    /// Adds events or progress, unless the queue is full.
    pub(super) fn push(&self, response: Response) -> Pushed {
        let mut state = self.state.lock();
        let bytes = match state.responses.back() {
            Some((last, _)) if last.has_the_event_of(&response) => 0,
            _ => response.bytes(),
        };
        let is_full = !state.responses.is_empty()
            && (state.responses.len() >= state.responses_max()
                || state.bytes + bytes > state.bytes_max
                || bytes > 0 && state.charge.budget().is_exhausted());
        if is_full || state.flow == Flow::Shed {
            state.rejected = true;
            return Pushed::Full;
        }
        state.add(response, bytes)
    }

    /// Adds the response to a request of the client.
    pub(super) fn push_control(&self, response: Response) -> Pushed {
        self.state.lock().add(response, 0)
    }

    /// Adds a part of the response that the task has just taken, to be taken next.
    pub(super) fn push_front(&self, response: Response) {
        self.state.lock().add_first(response);
    }

    /// Notes that the task cannot send, and takes back the response that it has just taken.
    pub(super) fn stall(&self, response: Option<Response>) {
        let mut state = self.state.lock();
        if let Some(response) = response {
            state.add_first(response);
        }
        if state.flow == Flow::Sending {
            state.flow = Flow::Stalled;
        }
    }

    /// If the queue is stalled, passes its responses to `visit` in order, and keeps only the answers
    /// to requests.
    pub(super) fn shed(&self, mut visit: impl FnMut(&mut Response)) {
        let mut state = self.state.lock();
        if state.flow != Flow::Stalled {
            return;
        }
        state.responses.retain_mut(|(response, _)| {
            visit(response);
            response.is_control()
        });
        state.responses.shrink_to(KEPT_RESPONSES);
        state.bytes = 0;
        state.events = 0;
        state.rejected = true;
        state.flow = Flow::Shed;
        state.count_memory();
    }

    /// Returns the next response to the task, and whether blocked watchers can continue because the
    /// queue has space again.
    pub(super) fn pop(&self) -> (Option<Response>, bool) {
        let mut state = self.state.lock();
        if state.turn == Turn::Applier {
            return (None, false);
        }
        state.flow = Flow::Sending;
        let response = state.remove();
        let responses_max = state.responses_max();
        if response.is_some() {
            state.turn = Turn::Task;
        } else {
            state.turn = Turn::Waiting;
        }
        let has_space =
            state.responses.len() <= responses_max / 2 && state.bytes <= state.bytes_max / 2;
        let unblock = state.rejected && has_space;
        if unblock {
            state.rejected = false;
        }
        (response, unblock)
    }

    /// Reserves a queue that is due for [`Queue::claim`], unless it has more events or bytes than
    /// these. If it returns false, the caller wakes the task.
    pub(super) fn defer(&self, events_max: usize, bytes_max: usize) -> bool {
        let mut state = self.state.lock();
        let defers =
            state.turn == Turn::Due && state.events <= events_max && state.bytes <= bytes_max;
        if defers {
            state.turn = Turn::Deferred;
        }
        defers
    }

    /// Passes the responses of a deferred queue to `send`, without a lock, until it returns false.
    /// That response and the rest are left to the task.
    pub(super) fn claim(&self, mut send: impl FnMut(&Response) -> bool) {
        let mut state = self.state.lock();
        if state.turn != Turn::Deferred {
            return;
        }
        state.turn = Turn::Applier;
        while let Some((response @ Response::Events { .. }, _)) = state.responses.front() {
            let response = response.clone();
            drop(state);
            let is_sent = send(&response);
            state = self.state.lock();
            if !is_sent {
                break;
            }
            state.remove();
        }
        // The task also unblocks watchers.
        let is_due = !state.responses.is_empty() || state.rejected;
        state.turn = if is_due { Turn::Due } else { Turn::Waiting };
        drop(state);
        if is_due {
            self.wake();
        }
    }

    pub(super) fn controls(&self) -> usize {
        self.state.lock().controls
    }

    /// The number of events in the queue.
    pub(super) fn events(&self) -> usize {
        self.state.lock().events
    }

    pub(super) fn len(&self) -> usize {
        self.state.lock().responses.len()
    }
}

impl State {
    fn responses_max(&self) -> usize {
        RESPONSES_MAX.max(RESPONSES_PER_WATCHER * self.watchers)
    }

    fn add(&mut self, response: Response, bytes: usize) -> Pushed {
        self.count(&response, bytes);
        self.responses.push_back((response, bytes));
        self.count_memory();
        match self.turn {
            Turn::Waiting | Turn::Deferred => {
                self.turn = Turn::Due;
                Pushed::Due
            }
            Turn::Due | Turn::Task | Turn::Applier => Pushed::Queued,
        }
    }

    /// Only for the task, which has the turn.
    fn add_first(&mut self, response: Response) {
        let bytes = response.bytes();
        self.count(&response, bytes);
        self.responses.push_front((response, bytes));
        self.count_memory();
    }

    fn count(&mut self, response: &Response, bytes: usize) {
        self.controls += usize::from(response.is_control());
        self.bytes += bytes;
        self.events += response.event_count();
    }

    fn remove(&mut self) -> Option<Response> {
        let (response, bytes) = self.responses.pop_front()?;
        self.controls -= usize::from(response.is_control());
        self.bytes -= bytes;
        self.events -= response.event_count();
        if self.responses.is_empty() {
            self.responses.shrink_to(KEPT_RESPONSES);
        }
        self.count_memory();
        Some(response)
    }

    fn count_memory(&mut self) {
        let slots = self.responses.capacity().saturating_sub(KEPT_RESPONSES);
        let references = self.events - self.events % COUNTED_EVENTS_STEP;
        let bytes = slots * size_of::<(Response, usize)>() + references * size_of::<Arc<Event>>();
        self.charge.resize(bytes);
    }
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").field("state", &self.state).finish_non_exhaustive()
    }
}
