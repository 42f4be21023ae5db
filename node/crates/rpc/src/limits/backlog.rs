//! The bytes of stream messages that a client has not received yet.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Mutex, MutexGuard, Notify};

/// While memory is short, a stream or a connection with more unsent bytes waits for its client. A
/// client that reads its streams has hardly any.
pub const UNSENT_BYTES_MAX: usize = 64 * 1024;

/// The unsent bytes of one stream, or of all streams of a connection.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    bytes: AtomicUsize,
    shrunk: Notify,
    turn: Mutex<()>,
}

impl Backlog {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether it is above [`UNSENT_BYTES_MAX`].
    pub(crate) fn is_long(&self) -> bool {
        self.bytes() > UNSENT_BYTES_MAX
    }

    /// Waits for the earlier streams that wait for this backlog.
    pub(crate) async fn turn(&self) -> MutexGuard<'_, ()> {
        self.turn.lock().await
    }

    /// Returns when the backlog has ceased to be long since the last call. For one caller at a time.
    pub(crate) async fn shrunk(&self) {
        self.shrunk.notified().await;
    }

    /// Counts bytes until [`Backlog::release`].
    pub(crate) fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Removes bytes that the client has received.
    pub(crate) fn release(&self, bytes: usize) {
        let before = self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        if before > UNSENT_BYTES_MAX && before - bytes <= UNSENT_BYTES_MAX {
            self.shrunk.notify_one();
        }
    }
}
