//! What the readers of requests work with, in any protocol.

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::limits::LimitCounts;
use crate::limits::memory::Memory;
use crate::observation::call_metrics::CallMetrics;

/// Large requests in JSON that are converted at the same time; further ones wait. So they cannot take
/// all cores.
const CONVERSIONS: usize = 2;

/// The requests of plain HTTP that may have an HTTP/2 window for their whole body at a time, since
/// these cannot wait for memory. The others arrive through the usual window.
const LARGE_WINDOWS: usize = 4;

/// The memory, the counters and the permits for the requests that arrive at a member.
pub(crate) struct Intake {
    pub memory: Arc<Memory>,
    pub limits: Arc<LimitCounts>,
    pub metrics: Arc<CallMetrics>,
    /// See [`CONVERSIONS`].
    pub conversions: Arc<Semaphore>,
    /// See [`LARGE_WINDOWS`].
    pub large_windows: Semaphore,
}

/// The reader of a stream of requests. A handler moves it into a task, so it cannot borrow the
/// [`Intake`], as the reader of a single request does.
pub(crate) struct RequestStream<R> {
    pub reader: R,
    pub intake: Arc<Intake>,
}

impl Intake {
    pub(crate) fn new(
        memory: Arc<Memory>,
        limits: Arc<LimitCounts>,
        metrics: Arc<CallMetrics>,
    ) -> Self {
        Self {
            memory,
            limits,
            metrics,
            conversions: Arc::new(Semaphore::new(CONVERSIONS)),
            large_windows: Semaphore::new(LARGE_WINDOWS),
        }
    }

    /// An intake with the default memory, which shares nothing.
    #[cfg(test)]
    pub(crate) fn for_test() -> Self {
        Self::new(Arc::new(Memory::new(None, Arc::default())), Arc::default(), Arc::default())
    }
}
