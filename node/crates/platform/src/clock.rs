//! The [`Clock`] trait, so that code receives the time as an argument.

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
