//! The calls of one HTTP/2 connection: futures that the connection's task polls itself.
//!
//! A task and a timer for each call would cost more than most handlers. Here a call has a slot, whose
//! waker serves all calls that use the slot, and its deadline is an entry in a set. The owner needs
//! one timer for the earliest.

use std::collections::{BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Instant;

use futures::future::BoxFuture;
use parking_lot::Mutex;

/// [`Calls::run`] reads the clock after this many polls.
const POLLS_PER_CLOCK: usize = 4;

/// Calls by their slot. A call is a `T` until its first poll, so that one which is cancelled before
/// costs little.
pub(crate) struct Calls<'a, K, T> {
    slots: Vec<Option<Slot<'a, K, T>>>,
    woken: Arc<Woken>,
    /// The slots to poll, in order.
    runnable: VecDeque<usize>,
    /// The deadlines of the calls that wait, with their slots.
    deadlines: BTreeSet<(Instant, usize)>,
    /// Cancelled calls. They are dropped in [`Calls::run`], where their owner holds no lock.
    cancelled: Vec<BoxFuture<'a, ()>>,
}

struct Slot<'a, K, T> {
    signal: Arc<Signal>,
    waker: Waker,
    call: Option<ScheduledCall<'a, K, T>>,
}

struct ScheduledCall<'a, K, T> {
    key: K,
    deadline: Option<Instant>,
    stage: Stage<'a, T>,
}

enum Stage<'a, T> {
    New(T),
    Waiting(BoxFuture<'a, ()>),
}

/// The slots that were woken since the last [`Calls::run`].
struct Woken {
    slots: Mutex<Vec<usize>>,
    task: Waker,
}

/// The waker of a slot.
struct Signal {
    slot: usize,
    /// The slot is in [`Woken::slots`] or in [`Calls::runnable`].
    is_queued: AtomicBool,
    woken: Arc<Woken>,
}

impl Signal {
    /// Returns false if the slot is queued already.
    fn queue(&self) -> bool {
        !self.is_queued.swap(true, Ordering::AcqRel)
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.queue() {
            return;
        }
        let mut slots = self.woken.slots.lock();
        slots.push(self.slot);
        let is_first = slots.len() == 1;
        drop(slots);
        if is_first {
            self.woken.task.wake_by_ref();
        }
    }
}

impl<'a, K: Copy, T> Calls<'a, K, T> {
    /// `task` is woken when [`Calls::run`] has work.
    pub(crate) fn new(task: Waker) -> Self {
        let slots = Mutex::default();
        Self {
            slots: Vec::new(),
            woken: Arc::new(Woken { slots, task }),
            runnable: VecDeque::new(),
            deadlines: BTreeSet::new(),
            cancelled: Vec::new(),
        }
    }

    /// Adds a call for the next [`Calls::run`]. It is polled again at its deadline, and must then end
    /// by itself.
    pub(crate) fn insert(&mut self, index: usize, key: K, call: T, deadline: Option<Instant>) {
        self.cancel(index);
        if self.slots.len() <= index {
            self.slots.resize_with(index + 1, || None);
        }
        let slot = self.slots[index].get_or_insert_with(|| {
            let signal = Arc::new(Signal {
                slot: index,
                is_queued: AtomicBool::new(false),
                woken: self.woken.clone(),
            });
            Slot { waker: signal.clone().into(), signal, call: None }
        });
        slot.call = Some(ScheduledCall { key, deadline, stage: Stage::New(call) });
        if slot.signal.queue() {
            self.runnable.push_back(index);
        }
    }

    /// Removes the call of a slot, if it has one.
    pub(crate) fn cancel(&mut self, index: usize) {
        let slot = self.slots.get_mut(index).and_then(Option::as_mut);
        if let Some(call) = slot.and_then(|slot| slot.call.take())
            && let Stage::Waiting(future) = call.stage
        {
            self.cancelled.push(future);
            if let Some(deadline) = call.deadline {
                self.deadlines.remove(&(deadline, index));
            }
        }
    }

    /// Removes all calls.
    pub(crate) fn cancel_all(&mut self) {
        (0..self.slots.len()).for_each(|index| self.cancel(index));
    }

    /// The earliest deadline.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Queues the calls whose deadline has passed.
    pub(crate) fn expire(&mut self, now: Instant) {
        while self.deadline().is_some_and(|deadline| deadline <= now)
            && let Some((_, index)) = self.deadlines.pop_first()
        {
            if self.slots[index].as_ref().is_some_and(|slot| slot.signal.queue()) {
                self.runnable.push_back(index);
            }
        }
    }

    /// Polls the calls that are new or were woken. `start` makes the future of a new one; `ended` is
    /// called for each that has returned or panicked.
    ///
    /// Returns false if calls are left because `until` has passed, or because the task has used up
    /// tokio's budget.
    pub(crate) fn run(
        &mut self,
        until: Instant,
        mut start: impl FnMut(K, T) -> BoxFuture<'a, ()>,
        mut ended: impl FnMut(K),
    ) -> bool {
        for future in self.cancelled.drain(..) {
            let _ = catch_unwind(AssertUnwindSafe(|| drop(future)));
        }
        self.runnable.extend(self.woken.slots.lock().drain(..));
        let mut polls = 0;
        while let Some(index) = self.runnable.pop_front() {
            if let Some(key) = self.poll(index, &mut start) {
                ended(key);
            }
            polls += 1;
            if !tokio::task::coop::has_budget_remaining()
                || polls % POLLS_PER_CLOCK == 0 && Instant::now() >= until
            {
                break;
            }
        }
        self.runnable.is_empty()
    }

    /// Frees the memory of slots that are not in use.
    pub(crate) fn shrink(&mut self) {
        for slot in &mut self.slots {
            slot.take_if(|slot| slot.call.is_none());
        }
        while self.slots.pop_if(|slot| slot.is_none()).is_some() {}
        self.slots.shrink_to_fit();
        self.runnable.shrink_to_fit();
        self.cancelled.shrink_to_fit();
        self.woken.slots.lock().shrink_to_fit();
    }

    /// Returns the key of the call if it has ended.
    fn poll(&mut self, index: usize, start: impl FnOnce(K, T) -> BoxFuture<'a, ()>) -> Option<K> {
        let slot = self.slots.get_mut(index)?.as_mut()?;
        slot.signal.is_queued.swap(false, Ordering::AcqRel);
        let ScheduledCall { key, deadline, stage } = slot.call.take()?;
        let (mut future, is_new) = match stage {
            Stage::New(call) => (start(key, call), true),
            Stage::Waiting(future) => (future, false),
        };
        let mut cx = Context::from_waker(&slot.waker);
        // A panic ends only its call, as it would in a task.
        let poll = move || future.as_mut().poll(&mut cx).is_pending().then_some(future);
        let Ok(Some(future)) = catch_unwind(AssertUnwindSafe(poll)) else {
            if let Some(deadline) = deadline.filter(|_| !is_new) {
                self.deadlines.remove(&(deadline, index));
            }
            return Some(key);
        };
        if let Some(deadline) = deadline.filter(|_| is_new) {
            self.deadlines.insert((deadline, index));
        }
        slot.call = Some(ScheduledCall { key, deadline, stage: Stage::Waiting(future) });
        None
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;

    type Boxed = Calls<'static, char, BoxFuture<'static, ()>>;

    fn later() -> Instant {
        Instant::now() + Duration::from_secs(3600)
    }

    /// The keys of the calls that end.
    fn run(calls: &mut Boxed, until: Instant) -> String {
        let mut ended = String::new();
        calls.run(until, |_, future| future, |key| ended.push(key));
        ended
    }

    #[test]
    fn a_panic_ends_only_its_call() {
        let mut calls = Boxed::new(Waker::noop().clone());
        let (sender, receiver) = oneshot::channel::<()>();
        calls.insert(0, 'a', receiver.map(drop).boxed(), Some(later()));
        calls.insert(1, 'b', async { panic!("a handler fails") }.boxed(), None);
        calls.insert(2, 'c', async {}.boxed(), Some(Instant::now()));
        assert_eq!(run(&mut calls, later()), "bc");
        drop(sender);
        assert_eq!(run(&mut calls, later()), "a");
        assert_eq!(calls.deadline(), None);
    }

    #[test]
    fn a_call_is_polled_at_its_deadline_and_dropped_when_it_is_cancelled() {
        let mut calls = Boxed::new(Waker::noop().clone());
        let mut polls = 0;
        let twice = std::future::poll_fn(move |_| {
            polls += 1;
            match polls {
                1 => std::task::Poll::Pending,
                _ => std::task::Poll::Ready(()),
            }
        });
        let (sender, receiver) = oneshot::channel::<()>();
        let deadline = later();
        calls.insert(0, 'a', twice.boxed(), Some(deadline));
        calls.insert(5, 'b', receiver.map(drop).boxed(), Some(later()));
        assert_eq!(run(&mut calls, later()), "");
        calls.cancel(5);
        calls.expire(Instant::now());
        assert_eq!(run(&mut calls, later()), "");
        assert!(sender.is_closed());
        calls.expire(deadline);
        assert_eq!(calls.deadline(), None);
        assert_eq!(run(&mut calls, later()), "a");
        calls.shrink();
        assert!(calls.slots.is_empty());
    }

    #[test]
    fn calls_that_exceed_the_time_of_a_run_stay_in_order() {
        let mut calls = Boxed::new(Waker::noop().clone());
        for (index, key) in "abcdef".chars().enumerate() {
            calls.insert(index, key, async {}.boxed(), None);
        }
        assert_eq!(run(&mut calls, Instant::now()), "abcd");
        assert_eq!(run(&mut calls, Instant::now()), "ef");
    }
}
