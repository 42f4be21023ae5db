//! The memory of all events that wait for their streams, and its limit.
//!
//! An event counts once, however many queues refer to it.
//!
//! | memory | effect |
//! |---|---|
//! | above half of the limit | stalled streams lose their queued events (`shed.rs`), and sync steps wait |
//! | above the limit | only empty queues accept events |

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use super::Wake;

/// The counter of one store.
pub(super) struct Budget {
    bytes: AtomicUsize,
    bytes_max: AtomicUsize,
    /// A sync step has found the memory short, and must be woken when it no longer is.
    is_awaited: AtomicBool,
    pub(super) sync_waker: OnceLock<Wake>,
}

/// Bytes that count in a [`Budget`] until this value is dropped.
#[derive(Debug)]
pub(super) struct Charge {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Budget {
    /// A budget without a limit.
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            bytes: AtomicUsize::new(0),
            bytes_max: AtomicUsize::new(usize::MAX),
            is_awaited: AtomicBool::new(false),
            sync_waker: OnceLock::new(),
        })
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::SeqCst)
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max.load(Ordering::Relaxed)
    }

    pub(super) fn set_bytes_max(&self, bytes_max: usize) {
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    pub(super) fn is_short(&self) -> bool {
        self.bytes() > self.bytes_max() / 2
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.bytes() > self.bytes_max()
    }

    /// Whether a sync step must wait. The sync waker is then called when it may continue.
    pub(super) fn delays_sync(&self) -> bool {
        if !self.is_short() {
            return false;
        }
        self.is_awaited.store(true, Ordering::SeqCst);
        // Memory that was released before the store has woken nobody.
        self.is_short()
    }

    pub(super) fn wake_sync(&self) {
        if let Some(wake) = self.sync_waker.get() {
            wake();
        }
    }

    pub(super) fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        let mut charge = Charge { budget: self.clone(), bytes: 0 };
        charge.resize(bytes);
        charge
    }

    fn release(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::SeqCst);
        if self.is_awaited.load(Ordering::SeqCst)
            && !self.is_short()
            && self.is_awaited.swap(false, Ordering::SeqCst)
        {
            self.wake_sync();
        }
    }
}

impl Charge {
    pub(super) fn budget(&self) -> &Arc<Budget> {
        &self.budget
    }

    /// Counts `bytes` in total.
    pub(super) fn resize(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes > before {
            let counter = &self.budget.bytes;
            counter.fetch_add(bytes - before, Ordering::SeqCst);
        } else if bytes < before {
            self.budget.release(before - bytes);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}

impl fmt::Debug for Budget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} bytes", self.bytes(), self.bytes_max())
    }
}
