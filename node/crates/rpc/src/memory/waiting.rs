//! How streams, reads and requests wait until clients hold less memory.
//!
//! Each proceeds while the memory in use is below its level, whatever its own size. So a large one
//! cannot starve, and the level is exceeded by one message for each serving thread at most.

use std::cell::Cell;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use tokio::sync::{Mutex, MutexGuard, Notify};
use tokio::time::Sleep;

use super::{HELD, Level};
use crate::unread;

/// How often a waiter looks for connections that do not receive their responses.
pub(crate) const UNREAD_POLL: Duration = Duration::from_secs(1);

/// How often a paused request checks the memory.
const PAUSE_POLL: Duration = Duration::from_millis(20);

/// The request that may exceed the limit waits at most this long for [`Level::Overdraft`]. The
/// memory may all belong to paused requests, one of which must then end.
const OVERDRAFT_DELAY_MAX: Duration = Duration::from_secs(2);

/// Messages of streams above [`UNSENT_BYTES_MAX`](crate::backlog::UNSENT_BYTES_MAX).
pub(crate) static LARGE_MESSAGES: Line = Line::new(Level::LargeMessages);
/// The other messages of streams.
pub(crate) static MESSAGES: Line = Line::new(Level::All);
/// Reads whose results are not small.
pub(crate) static READS: Line = Line::new(Level::Reads);

pub(super) static WAITS: AtomicU64 = AtomicU64::new(0);
static RELEASED: Notify = Notify::const_new();
/// The right to exceed the limit, with the memory in use when a request last began to use it.
static OVERDRAFT: Mutex<usize> = Mutex::const_new(0);

tokio::task_local! {
    /// Set when a request is paused, so that its slowness is not taken for that of its client.
    pub(crate) static WAS_PAUSED: Cell<bool>;
}

/// Waiters for the same level, in the order of their arrival.
#[derive(Debug)]
pub(crate) struct Line {
    level: Level,
    waiters: AtomicUsize,
    first: Mutex<()>,
}

/// The first place in a [`Line`]. The others wait until it is dropped, so its owner counts its memory
/// before that.
#[derive(Debug)]
pub(crate) struct Turn {
    line: &'static Line,
    first: Option<MutexGuard<'static, ()>>,
}

/// The state of a request that has been paused.
#[derive(Debug)]
pub(super) struct Pause {
    timer: Pin<Box<Sleep>>,
    /// The right to exceed the limit, and since when this request has it.
    overdraft: Option<(MutexGuard<'static, usize>, Instant)>,
    is_overdrawing: bool,
}

/// Wakes the first waiter of each line, after memory was released.
pub(super) fn notify() {
    if [&LARGE_MESSAGES, &MESSAGES, &READS].iter().any(|line| line.has_waiters() && line.has_room())
    {
        RELEASED.notify_waiters();
    }
}

impl Line {
    const fn new(level: Level) -> Self {
        Self { level, waiters: AtomicUsize::new(0), first: Mutex::const_new(()) }
    }

    /// Whether the memory in use is below the level of this line.
    pub(crate) fn has_room(&self) -> bool {
        !self.level.is_reached()
    }

    /// Whether a newcomer would overtake others.
    pub(crate) fn has_waiters(&self) -> bool {
        self.waiters.load(Ordering::SeqCst) > 0
    }

    /// Waits for all earlier waiters, and then for room.
    pub(crate) async fn wait(&'static self) -> Turn {
        WAITS.fetch_add(1, Ordering::Relaxed);
        self.waiters.fetch_add(1, Ordering::SeqCst);
        let mut turn = Turn { line: self, first: None };
        turn.first = Some(self.first.lock().await);
        loop {
            let released = RELEASED.notified();
            if self.has_room() {
                return turn;
            }
            unread::close_connections();
            let _ = tokio::time::timeout(UNREAD_POLL, released).await;
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.line.waiters.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Pause {
    pub(super) fn new() -> Self {
        WAITS.fetch_add(1, Ordering::Relaxed);
        Self {
            timer: Box::pin(tokio::time::sleep(PAUSE_POLL)),
            overdraft: None,
            is_overdrawing: false,
        }
    }

    /// Ready when the request may receive its next part. Unfinished requests could together take all
    /// the memory and wait for each other, so one at a time may exceed the limit.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while !self.is_overdrawing && Level::All.is_reached() {
            if self.overdraft.is_none() {
                let right = OVERDRAFT.try_lock().ok();
                self.overdraft = right.map(|right| (right, Instant::now()));
            }
            if let Some((held_before, since)) = &mut self.overdraft {
                // Less than before means that the previous request has ended, and none pile up.
                let held = HELD.load(Ordering::Relaxed);
                if !Level::Overdraft.is_reached()
                    || held < **held_before
                    || since.elapsed() > OVERDRAFT_DELAY_MAX
                {
                    **held_before = held;
                    self.is_overdrawing = true;
                    break;
                }
            }
            let _ = WAS_PAUSED.try_with(|was_paused| was_paused.set(true));
            ready!(self.timer.as_mut().poll(cx));
            unread::close_connections();
            let next = Instant::now() + PAUSE_POLL;
            self.timer.as_mut().reset(next.into());
        }
        Poll::Ready(())
    }
}
