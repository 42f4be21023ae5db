//! How streams, reads and requests wait until clients hold less memory.
//!
//! Each proceeds while the memory in use is below its level, whatever its own size. So a large one
//! cannot starve, and the level is exceeded by one message for each serving thread at most.

use std::cell::Cell;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use tokio::sync::{Mutex, MutexGuard, Notify, OwnedMutexGuard};
use tokio::time::Sleep;

use super::{Level, Memory};

/// How often a waiter looks for connections that do not receive their responses.
pub(crate) const UNREAD_POLL: Duration = Duration::from_secs(1);

/// How often a paused request checks the memory.
const PAUSE_POLL: Duration = Duration::from_millis(20);

/// The request that may exceed the limit waits at most this long for [`Level::Overdraft`]. The
/// memory may all belong to paused requests, one of which must then end.
const OVERDRAFT_DELAY_MAX: Duration = Duration::from_secs(2);

tokio::task_local! {
    /// Set when a request is paused, so that its slowness is not taken for that of its client.
    pub(crate) static WAS_PAUSED: Cell<bool>;
}

/// Waiters for the same level, in the order of their arrival.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Line {
    /// Messages of streams above [`UNSENT_BYTES_MAX`](crate::limits::backlog::UNSENT_BYTES_MAX).
    LargeMessages,
    /// The other messages of streams.
    Messages,
    /// Reads whose results are not small.
    Reads,
}

/// Everything that waits for the memory of one member.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    /// By [`Line`].
    lines: [Waiters; Line::ALL.len()],
    pub waits: AtomicU64,
    released: Notify,
    /// The right to exceed the limit, with the memory in use when a request last began to use it.
    overdraft: Arc<Mutex<usize>>,
}

#[derive(Debug, Default)]
struct Waiters {
    count: AtomicUsize,
    first: Mutex<()>,
}

/// The first place in a [`Line`]. The others wait until it is dropped, so its owner counts its memory
/// before that.
#[derive(Debug)]
pub(crate) struct Turn<'a> {
    waiters: &'a Waiters,
    first: Option<MutexGuard<'a, ()>>,
}

/// The state of a request that has been paused.
#[derive(Debug)]
pub(super) struct Pause {
    timer: Pin<Box<Sleep>>,
    /// The right to exceed the limit, and since when this request has it.
    overdraft: Option<(OwnedMutexGuard<usize>, Instant)>,
    is_overdrawing: bool,
}

impl Line {
    const ALL: [Self; 3] = [Self::LargeMessages, Self::Messages, Self::Reads];

    fn level(self) -> Level {
        match self {
            Self::LargeMessages => Level::LargeMessages,
            Self::Messages => Level::All,
            Self::Reads => Level::Reads,
        }
    }
}

impl Memory {
    /// Whether the memory in use is below the level of this line.
    pub(crate) fn has_room(&self, line: Line) -> bool {
        !self.has_reached(line.level())
    }

    /// Whether a newcomer would overtake others.
    pub(crate) fn has_waiters(&self, line: Line) -> bool {
        self.waiting.lines[line as usize].count.load(Ordering::SeqCst) > 0
    }

    /// Waits for all earlier waiters of this line, and then for room.
    pub(crate) async fn wait(&self, line: Line) -> Turn<'_> {
        let waiters = &self.waiting.lines[line as usize];
        self.waiting.waits.fetch_add(1, Ordering::Relaxed);
        waiters.count.fetch_add(1, Ordering::SeqCst);
        let mut turn = Turn { waiters, first: None };
        turn.first = Some(waiters.first.lock().await);
        loop {
            let released = self.waiting.released.notified();
            if self.has_room(line) {
                return turn;
            }
            self.unread.close_connections();
            let _ = tokio::time::timeout(UNREAD_POLL, released).await;
        }
    }

    /// Wakes the first waiter of each line, after memory was released.
    pub(super) fn notify(&self) {
        if Line::ALL.into_iter().any(|line| self.has_waiters(line) && self.has_room(line)) {
            self.waiting.released.notify_waiters();
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.waiters.count.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Pause {
    pub(super) fn new(memory: &Memory) -> Self {
        memory.waiting.waits.fetch_add(1, Ordering::Relaxed);
        Self {
            timer: Box::pin(tokio::time::sleep(PAUSE_POLL)),
            overdraft: None,
            is_overdrawing: false,
        }
    }

    /// Ready when the request may receive its next part. Unfinished requests could together take all
    /// the memory and wait for each other, so one at a time may exceed the limit.
    pub(super) fn poll(&mut self, memory: &Memory, cx: &mut Context<'_>) -> Poll<()> {
        while !self.is_overdrawing && memory.has_reached(Level::All) {
            if self.overdraft.is_none() {
                let right = memory.waiting.overdraft.clone().try_lock_owned().ok();
                self.overdraft = right.map(|right| (right, Instant::now()));
            }
            if let Some((held_before, since)) = &mut self.overdraft {
                // Less than before means that the previous request has ended, and none pile up.
                let held = memory.held();
                if !memory.has_reached(Level::Overdraft)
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
            memory.unread.close_connections();
            let next = Instant::now() + PAUSE_POLL;
            self.timer.as_mut().reset(next.into());
        }
        Poll::Ready(())
    }
}
