//! The file descriptors for which the threads wait, and the tasks that each of them wakes.
//!
//! Descriptors are edge-triggered: the kernel reports each change once, to one thread. A
//! level-triggered one would wake idle threads again and again until its task has read it. So an
//! event must be kept until an attempt has shown that it is used up, which [`Readiness`] does:
//!
//! ```text
//!                         an event: `set` wakes the task
//! events == used_up ──────────────────────────────────────▶ events > used_up
//! `poll` stores the waker ◀──────────────────────────────── `poll` returns the number of the event
//!                         `use_up` with the latest number
//! ```
//!
//! **No event is lost.** A task takes the number before its system call, and uses up only that
//! number. An event that arrives during the call has a higher one, so the task tries again. The
//! counts and the waker are under one lock, so an event comes either before the test in `poll`, or
//! finds the waker.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

use crate::sys::{self, Epoll};

/// The token of [`Events::signal`].
const SIGNAL: u64 = 0;

/// What the idle threads wait for.
#[derive(Debug)]
pub(crate) struct Events {
    epoll: Epoll,
    signal: File,
    /// By token. Tokens are not used twice, so a late event of a closed descriptor finds nothing.
    sources: Mutex<BTreeMap<u64, Arc<Source>>>,
    next_token: AtomicU64,
}

#[derive(Debug, Default)]
struct Source {
    input: Readiness,
    output: Readiness,
}

impl Events {
    pub(crate) fn new() -> io::Result<Events> {
        let epoll = Epoll::new()?;
        let signal = File::from(sys::eventfd()?);
        epoll.add(signal.as_fd(), SIGNAL, false)?;
        Ok(Events {
            epoll,
            signal,
            sources: Mutex::default(),
            next_token: AtomicU64::new(SIGNAL + 1),
        })
    }

    /// Ends the current or the next [`Events::wait`] of one thread.
    pub(crate) fn signal(&self) {
        // The counter is never read: with edge triggering, each write is an event whatever its
        // value. Writes before the next wait merge into one event. This fails only when the counter
        // overflows, after centuries.
        let _ = (&self.signal).write(&1_u64.to_ne_bytes());
    }

    /// Waits for events and wakes their tasks. Returns whether there was a [`Events::signal`].
    pub(crate) fn wait(&self) -> bool {
        let mut is_signalled = false;
        for event in self.epoll.wait() {
            is_signalled |= event.token == SIGNAL;
            // The signal has no source, and neither has a descriptor that was dropped since the
            // event.
            let Some(source) = self.sources.lock().get(&event.token).cloned() else {
                continue;
            };
            // An end or an error wakes both directions; the next system call returns which it is.
            if event.is_readable || event.has_ended {
                source.input.set(event.has_ended);
            }
            if event.is_writable || event.has_ended {
                // The end is not kept for writes: a peer that has closed only its own direction can
                // still leave the socket full, and the writer would then spin.
                source.output.set(false);
            }
        }
        is_signalled
    }

    /// Starts to wait for the input of `fd`, and with `writes` also for room for its output.
    pub(crate) fn add(self: &Arc<Self>, fd: BorrowedFd<'_>, writes: bool) -> io::Result<Watched> {
        let watched = Watched {
            events: self.clone(),
            // Relaxed: the token must only be unique, and the lock publishes the source.
            token: self.next_token.fetch_add(1, Ordering::Relaxed),
            source: Arc::default(),
        };
        let source = watched.source.clone();
        // Before the registration, which reports at once if the descriptor is ready. Another thread
        // may take that event, and it does not come again.
        self.sources.lock().insert(watched.token, source);
        self.epoll.add(fd, watched.token, writes)?;
        Ok(watched)
    }
}

/// The state of a file descriptor for which the threads wait.
#[derive(Debug)]
pub(crate) struct Watched {
    events: Arc<Events>,
    token: u64,
    source: Arc<Source>,
}

impl Watched {
    pub(crate) fn input(&self) -> &Readiness {
        &self.source.input
    }

    pub(crate) fn output(&self) -> &Readiness {
        &self.source.output
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        self.events.sources.lock().remove(&self.token);
    }
}

/// Whether a read, or a write, is worth trying. One thread may report an event while another one
/// reads, so events are counted: an attempt only uses up those that came before it.
#[derive(Debug, Default)]
pub(crate) struct Readiness(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    events: u64,
    used_up: u64,
    /// No further event will announce the end of the input.
    has_ended: bool,
    waker: Option<Waker>,
}

impl Readiness {
    fn set(&self, has_ended: bool) {
        let waker = {
            let mut counts = self.0.lock();
            counts.events += 1;
            counts.has_ended |= has_ended;
            counts.waker.take()
        };
        // Outside the lock, which the task takes as soon as another thread polls it.
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Waits for an event that is not used up, and returns its number.
    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<u64> {
        let mut counts = self.0.lock();
        // The last bytes and the end can arrive as one event, which a short read uses up.
        if counts.events > counts.used_up || counts.has_ended {
            return Poll::Ready(counts.events);
        }
        match &mut counts.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            None => counts.waker = Some(cx.waker().clone()),
        }
        Poll::Pending
    }

    /// An attempt after this event has found that nothing more is possible.
    pub(crate) fn use_up(&self, event: u64) {
        self.0.lock().used_up = event;
    }
}
