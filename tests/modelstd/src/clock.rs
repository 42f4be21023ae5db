//! The clock. It moves only when the scenario moves it, so no timeout can hide a lost wake-up.

use std::cell::{Cell, RefCell};
use std::ops::Add;
use std::task::Waker;
use std::time::Duration;

use crate::steps::step;

// All threads of a scenario run on one real thread.
thread_local! {
    static NOW: Cell<Instant> = const { Cell::new(Instant(Duration::ZERO)) };
    static SLEEPERS: RefCell<Vec<(Instant, Waker)>> = const { RefCell::new(Vec::new()) };
}

/// `std::time::Instant`
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant(Duration);

impl Instant {
    #[track_caller]
    pub fn now() -> Instant {
        step("now");
        now()
    }

    #[track_caller]
    pub fn elapsed(&self) -> Duration {
        Instant::now().saturating_duration_since(*self)
    }

    pub fn saturating_duration_since(&self, earlier: Instant) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;

    fn add(self, duration: Duration) -> Instant {
        Instant(self.0 + duration)
    }
}

/// The time, without a step.
pub(crate) fn now() -> Instant {
    NOW.get()
}

/// Whether the deadline has come. If not, `waker` is woken when it comes.
pub(crate) fn has_reached(deadline: Instant, waker: &Waker) -> bool {
    if now() < deadline {
        SLEEPERS.with_borrow_mut(|sleepers| sleepers.push((deadline, waker.clone())));
    }
    now() >= deadline
}

pub(crate) fn advance(duration: Duration) {
    NOW.set(now() + duration);
    SLEEPERS.with_borrow_mut(|sleepers| {
        let due = sleepers.extract_if(.., |(deadline, _)| *deadline <= now());
        due.for_each(|(_, waker)| waker.wake());
    });
}

pub(crate) fn reset() {
    NOW.set(Instant(Duration::ZERO));
    SLEEPERS.take();
}
