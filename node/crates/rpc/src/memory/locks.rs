//! The memory of locks and elections, which has a limit of its own.

use std::sync::atomic::{AtomicUsize, Ordering};

use api::Code;

use super::process_bytes;
use crate::limits::Limit;
use crate::status::Status;

/// Calls of locks and elections may have this share of the memory. They last, as watchers do.
const LOCKS_SHARE: usize = 8;

/// The memory of a waiting call of `Lock`, `Campaign` or `Observe`, with its HTTP/2 stream.
const LOCK_CALL_BYTES: usize = 16 * 1024;

/// Such a call holds its name this often: in its request, its key, and both ends of its range.
const LOCK_NAME_COPIES: usize = 4;

pub(super) static LOCKS_HELD: AtomicUsize = AtomicUsize::new(0);

/// Memory of locks and elections, until this value is dropped.
#[derive(Debug, Default)]
pub(crate) struct LockMemory(usize);

impl LockMemory {
    /// Counts a call whose name and value have this size. The last quarter of the limit is for calls
    /// that need not wait, so that the waiters of one lock do not make all others unusable.
    pub(crate) fn for_call(bytes: usize, must_wait: impl FnOnce() -> bool) -> Result<Self, Status> {
        let bytes = LOCK_CALL_BYTES + LOCK_NAME_COPIES * bytes;
        let held = LOCKS_HELD.load(Ordering::Relaxed);
        let max = locks_bytes_max() / 4 * 3;
        if held + bytes > max && must_wait() {
            return Err(too_many_waiters(held, bytes, max));
        }
        let mut memory = Self::default();
        memory.resize(bytes)?;
        Ok(memory)
    }

    /// Counts `bytes` in total. Only growth can fail.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), Status> {
        if bytes <= self.0 {
            LOCKS_HELD.fetch_sub(self.0 - bytes, Ordering::Relaxed);
        } else {
            let more = bytes - self.0;
            let max = locks_bytes_max();
            let add = |held| Some(held + more).filter(|held| *held <= max);
            LOCKS_HELD
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, add)
                .map_err(|held| too_many_waiters(held, more, max))?;
        }
        self.0 = bytes;
        Ok(())
    }
}

impl Drop for LockMemory {
    fn drop(&mut self) {
        LOCKS_HELD.fetch_sub(self.0, Ordering::Relaxed);
    }
}

fn locks_bytes_max() -> usize {
    process_bytes() / LOCKS_SHARE
}

fn too_many_waiters(held: usize, more: usize, max: usize) -> Status {
    Limit::Locks.count();
    let text = format!(
        "quorate: the locks and elections of this member use {held} bytes and need {more} more, at most {max} are allowed: wait with fewer calls, keep other keys out of the prefix of a lock, or give the member more memory"
    );
    Status::new(Code::ResourceExhausted, text)
}
