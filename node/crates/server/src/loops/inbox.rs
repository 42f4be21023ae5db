//! The queue in front of a loop. Nobody who adds to it waits for the loop.

use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Instant;

use parking_lot::Mutex;
use workers::Timer;

/// Collects the input `Q` of the next turn of a loop.
#[derive(Default)]
pub struct Inbox<Q>(Mutex<State<Q>>);

#[derive(Default)]
struct State<Q> {
    input: Q,
    /// The loop has a reason for a turn.
    is_due: bool,
    is_stopping: bool,
    waker: Option<Waker>,
}

impl<Q> Inbox<Q> {
    /// Changes the input, and wakes the loop.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Q)) {
        self.change_state(|state| change(&mut state.input));
    }

    /// Reads or changes the input without waking the loop.
    pub(crate) fn quietly<T>(&self, access: impl FnOnce(&mut Q) -> T) -> T {
        access(&mut self.0.lock().input)
    }

    /// Asks the loop to end.
    pub fn stop(&self) {
        self.change_state(|state| state.is_stopping = true);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.0.lock().is_stopping
    }

    fn change_state(&self, change: impl FnOnce(&mut State<Q>)) {
        let mut state = self.0.lock();
        change(&mut state);
        state.is_due = true;
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Waits for input until the deadline. The tasks that the last turn has woken run first, also if
    /// there is input already.
    pub(crate) async fn wait(&self, timer: &mut Timer, deadline: Instant) {
        let mut has_yielded = false;
        poll_fn(|cx| {
            let may_return = std::mem::replace(&mut has_yielded, true);
            if !self.is_due_or_wakes(cx.waker()) && timer.poll_until(cx, deadline).is_pending() {
                return Poll::Pending;
            }
            if may_return {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }

    fn is_due_or_wakes(&self, waker: &Waker) -> bool {
        let mut state = self.0.lock();
        let is_due = state.is_due || state.is_stopping;
        if !is_due {
            state.waker = Some(waker.clone());
        }
        is_due
    }

    /// Swaps the collected input with `input`, which is empty. Returns whether the loop must end.
    pub(crate) fn take(&self, input: &mut Q) -> bool {
        let mut state = self.0.lock();
        state.is_due = false;
        std::mem::swap(&mut state.input, input);
        state.is_stopping
    }
}
