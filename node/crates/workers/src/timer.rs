//! A timer that wakes a thread of the pool directly.

use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::task::{Context, Poll, ready};
use std::time::Instant;

use crate::events::Watched;
use crate::pool::Workers;
use crate::{not_created, sys};

/// The timer of one task.
#[derive(Debug)]
pub struct Timer {
    timer: OwnedFd,
    watched: Watched,
    /// When the timer expires, if it is set.
    set_to: Option<Instant>,
}

impl Timer {
    pub fn new(workers: &Workers) -> io::Result<Timer> {
        let timer = sys::timerfd().map_err(not_created("a timer", "open files"))?;
        Ok(Timer { watched: workers.events().add(timer.as_fd(), false)?, timer, set_to: None })
    }

    /// Waits until `deadline`. A deadline that moves later with each call costs no system call: the
    /// task is woken at the earlier one in vain, unless [`Timer::set`] has moved it.
    pub fn poll_until(&mut self, cx: &Context<'_>, deadline: Instant) -> Poll<()> {
        loop {
            // Only the clock decides. An event may belong to an earlier setting.
            if Instant::now() >= deadline {
                return Poll::Ready(());
            }
            // The task waits only with a timer that expires at the deadline or before it.
            if self.set_to.is_none_or(|set_to| set_to > deadline) {
                self.set(deadline);
            }
            let event = ready!(self.watched.input().poll(cx));
            self.watched.input().use_up(event);
            // The timer expires once, so the next round must set it again. If the event was an old
            // one, that costs only a system call.
            self.set_to = None;
        }
    }

    /// Replaces the time at which the task is woken.
    pub fn set(&mut self, deadline: Instant) {
        let after = deadline.saturating_duration_since(Instant::now());
        sys::set_timer(self.timer.as_fd(), after);
        self.set_to = Some(deadline);
    }
}
