//! The activity of the WAL writer, for other threads: a write that hangs cannot report itself.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use health::{Cause, Finding, PEER_CHECK_TIME_MAX};
use parking_lot::Mutex;
use quorum::LOG_STALL_MIN;

/// For how long a slow write counts after it has returned.
const SLOW_WRITE_MEMORY: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct WalActivity {
    /// The start of the current batch of writes.
    began: Mutex<Option<Instant>>,
    /// The end of the last batch that was slow.
    slow_write_ended: Mutex<Option<Instant>>,
    /// Why the next segment could not be created in advance.
    preallocation_error: Mutex<Option<String>>,
    /// A test waits in the queue. One is enough, and more would pile up before a disk that hangs.
    is_test_queued: AtomicBool,
}

impl WalActivity {
    /// The reason why the log cannot be written now or soon, if there is one.
    pub(crate) fn failure(&self) -> Option<Finding> {
        if let Some(took) = self.running_for().filter(|took| *took >= LOG_STALL_MIN) {
            let text = format!(
                "a write of the log has not returned for {} s: its disk does not answer",
                took.as_secs()
            );
            return Some(Finding::new(Cause::DiskHangs, text));
        }
        let error = self.preallocation_error.lock().clone()?;
        let text = format!("the next log segment cannot be created: {error}");
        Some(Finding::new(Cause::DiskFails, text))
    }

    /// The age of the current batch of writes.
    pub(crate) fn running_for(&self) -> Option<Duration> {
        self.began.lock().map(|began| began.elapsed())
    }

    /// Whether the current batch, or a recent one, has taken longer than a peer waits for a read.
    pub(crate) fn is_slow(&self) -> bool {
        self.running_for() >= Some(PEER_CHECK_TIME_MAX)
            || self.slow_write_ended.lock().is_some_and(|ended| ended.elapsed() < SLOW_WRITE_MEMORY)
    }

    /// Returns whether the caller must queue a test; false if one already waits.
    pub(crate) fn request_test(&self) -> bool {
        !self.is_test_queued.swap(true, Ordering::AcqRel)
    }

    /// Called by the WAL writer before the write of a test.
    pub(super) fn test_began(&self) {
        self.is_test_queued.store(false, Ordering::Release);
    }

    /// Called by the WAL writer with a time before it uses the disk, and with `None` before it
    /// waits for jobs.
    pub(super) fn set_began(&self, began: Option<Instant>) {
        let mut running = self.began.lock();
        if running.is_some_and(|began| began.elapsed() >= PEER_CHECK_TIME_MAX) {
            *self.slow_write_ended.lock() = Some(Instant::now());
        }
        *running = began;
    }

    /// Records the result of creating the next segment.
    pub(super) fn set_preallocation_error(&self, error: Option<String>) {
        *self.preallocation_error.lock() = error;
    }

    pub(super) fn has_preallocation_error(&self) -> bool {
        self.preallocation_error.lock().is_some()
    }
}
