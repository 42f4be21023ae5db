//! [`ManualClock`], a clock that a test controls.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use platform::Clock;

/// A clock that moves only by [`ManualClock::advance`], for simulations and tests.
#[derive(Debug, Default)]
pub struct ManualClock {
    now_ns: AtomicU64,
    unix_start_ns: u64,
}

impl ManualClock {
    /// Creates a clock at zero whose wall time starts at `unix`.
    pub fn new(unix: Duration) -> ManualClock {
        ManualClock { now_ns: AtomicU64::new(0), unix_start_ns: unix.as_nanos() as u64 }
    }

    /// Moves monotonic time and wall time forward.
    pub fn advance(&self, by: Duration) {
        self.now_ns.fetch_add(by.as_nanos() as u64, Ordering::Relaxed);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Duration {
        Duration::from_nanos(self.now_ns.load(Ordering::Relaxed))
    }

    fn unix(&self) -> Duration {
        Duration::from_nanos(self.unix_start_ns) + self.now()
    }
}
