//! The memory of locks and elections, which has a limit of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use api::Code;

use crate::limits::{Limit, LimitCounts};
use crate::status::Status;

/// Calls of locks and elections may have this share of the memory. They last, as watchers do.
pub const LOCKS_SHARE: usize = 8;

/// The memory of a waiting call of `Lock`, `Campaign` or `Observe`, with its HTTP/2 stream.
pub const LOCK_CALL_BYTES: usize = 16 * 1024;

/// Such a call holds its name this often: in its request, its key, and both ends of its range.
const LOCK_NAME_COPIES: usize = 4;

/// The memory of all locks and elections of a member, and its limit.
#[derive(Debug)]
pub(crate) struct LockBudget {
    held: AtomicUsize,
    bytes_max: usize,
    limits: Arc<LimitCounts>,
}

/// Memory of locks and elections, until this value is dropped.
#[derive(Debug)]
pub(crate) struct LockMemory {
    budget: Arc<LockBudget>,
    bytes: usize,
}

impl LockBudget {
    pub(super) fn new(process_bytes: usize, limits: Arc<LimitCounts>) -> Self {
        Self { held: AtomicUsize::new(0), bytes_max: process_bytes / LOCKS_SHARE, limits }
    }

    pub(super) fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }

    fn too_many_waiters(&self, held: usize, more: usize, max: usize) -> Status {
        self.limits.count(Limit::Locks);
        let text = format!(
            "quorate: the locks and elections of this member use {held} bytes and need {more} more, at most {max} are allowed: wait with fewer calls, keep other keys out of the prefix of a lock, or give the member more memory"
        );
        Status::new(Code::ResourceExhausted, text)
    }
}

impl LockMemory {
    /// Counts nothing until [`LockMemory::resize`].
    pub(crate) fn new(budget: &Arc<LockBudget>) -> Self {
        Self { budget: budget.clone(), bytes: 0 }
    }

    /// Counts a call whose name and value have this size. The last quarter of the limit is for calls
    /// that need not wait, so that the waiters of one lock do not make all others unusable.
    pub(crate) fn for_call(
        budget: &Arc<LockBudget>,
        bytes: usize,
        must_wait: impl FnOnce() -> bool,
    ) -> Result<Self, Status> {
        let bytes = LOCK_CALL_BYTES + LOCK_NAME_COPIES * bytes;
        let held = budget.held();
        let max = budget.bytes_max / 4 * 3;
        if held + bytes > max && must_wait() {
            return Err(budget.too_many_waiters(held, bytes, max));
        }
        let mut memory = Self::new(budget);
        memory.resize(bytes)?;
        Ok(memory)
    }

    /// Counts `bytes` in total. Only growth can fail.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), Status> {
        if bytes <= self.bytes {
            self.budget.held.fetch_sub(self.bytes - bytes, Ordering::Relaxed);
        } else {
            let more = bytes - self.bytes;
            let max = self.budget.bytes_max;
            let add = |held| Some(held + more).filter(|held| *held <= max);
            self.budget
                .held
                .try_update(Ordering::Relaxed, Ordering::Relaxed, add)
                .map_err(|held| self.budget.too_many_waiters(held, more, max))?;
        }
        self.bytes = bytes;
        Ok(())
    }
}

impl Drop for LockMemory {
    fn drop(&mut self) {
        self.budget.held.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
