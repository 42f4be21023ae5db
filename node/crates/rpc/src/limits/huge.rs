//! Keeps responses of many megabytes from delaying small calls.
//!
//! Their buffers are mapped for each response, so most of their cost is in the kernel: a fault for each
//! page when they are filled, and tens of milliseconds when they are freed.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, spawn_blocking};

/// A smaller response takes a few milliseconds.
pub(crate) const BYTES_MIN: usize = 16 << 20;

/// After this time a response is encoded without a turn, because the holders may wait for a disk.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The turns to encode such a response. Half of the cores stay free for raft and for other calls.
#[derive(Debug)]
pub(crate) struct Turns(Arc<Semaphore>);

impl Turns {
    pub(crate) fn new() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self(Arc::new(Semaphore::new(cores.div_ceil(2))))
    }

    /// Runs `encode` on another thread when it has a turn. Its result is also freed on another thread.
    pub(crate) async fn encode(
        &self,
        encode: impl FnOnce() -> Bytes + Send + 'static,
    ) -> Result<Bytes, JoinError> {
        let turn = tokio::time::timeout(WAIT_MAX, self.0.clone().acquire_owned()).await;
        let work = move || {
            // A cancelled call keeps its turn for as long as it uses a core.
            let _turn = turn;
            Bytes::from_owner(FreedElsewhere(encode(), Handle::current()))
        };
        spawn_blocking(work).await
    }
}

struct FreedElsewhere(Bytes, Handle);

impl AsRef<[u8]> for FreedElsewhere {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for FreedElsewhere {
    fn drop(&mut self) {
        let bytes = std::mem::take(&mut self.0);
        self.1.spawn_blocking(move || drop(bytes));
    }
}
