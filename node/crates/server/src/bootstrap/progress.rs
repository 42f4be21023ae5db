//! The progress of a step that reads the whole database, for the log and the metrics port.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use backend::Backend;
use marks::Limit;
use parking_lot::Mutex;

/// A smaller database is read within a tenth of a second, and without further threads.
pub(super) static LARGE_BYTES: Limit = Limit::new("server::LARGE_BYTES", 64 << 20);

const INTERVAL: Duration = Duration::from_secs(2);

/// Like the log, it belongs to the process.
static LAST: Mutex<Option<String>> = Mutex::new(None);

/// The last progress that was logged; `None` if no step has taken long.
pub fn progress() -> Option<String> {
    LAST.lock().clone()
}

/// Sets the result of [`progress`].
pub(crate) fn set_progress(text: String) {
    *LAST.lock() = Some(text);
}

/// Logs the number of bytes that `work` reports, while it runs.
pub(super) fn with_progress<T>(
    step: &str,
    backend: &Backend,
    work: impl FnOnce(&AtomicU64) -> T,
) -> T {
    let read = &AtomicU64::new(0);
    let total_bytes = backend.size_in_use_bytes().max(1);
    if total_bytes < LARGE_BYTES.get() {
        return work(read);
    }
    std::thread::scope(|scope| {
        let (_running, ended) = channel::<()>();
        // Without this thread, only the lines are missing.
        let _ = std::thread::Builder::new().spawn_scoped(scope, move || {
            while ended.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let percent = read.load(Ordering::Relaxed) * 100 / total_bytes;
                // A step may read the records twice.
                let percent = percent.min(100);
                tracing::info!(step, percent, total_bytes, "reading the database");
                set_progress(format!("{step}: {percent}%"));
            }
        });
        work(read)
    })
}
