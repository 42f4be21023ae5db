//! The [`Clock`] trait, so that code receives the time as an argument.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A source of time.
pub trait Clock: Send + Sync {
    /// Monotonic time since a fixed moment in the life of this process.
    fn now(&self) -> Duration;
    /// Wall time since 1970-01-01 UTC; may jump forward or backward.
    fn unix(&self) -> Duration;
}

/// The clocks of the operating system.
#[derive(Debug)]
pub struct RealClock {
    start: Instant,
}

impl RealClock {
    /// Creates a clock whose [`Clock::now`] starts at zero.
    pub fn new() -> RealClock {
        RealClock { start: Instant::now() }
    }
}

impl Default for RealClock {
    fn default() -> RealClock {
        RealClock::new()
    }
}

impl Clock for RealClock {
    fn now(&self) -> Duration {
        self.start.elapsed()
    }

    fn unix(&self) -> Duration {
        // The wall clock is before 1970 on a machine that lost its time; zero is the closest value.
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}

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
