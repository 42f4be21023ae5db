//! Polling with a deadline.

use std::time::{Duration, Instant};

/// Pause between two attempts. Short, because most conditions hold at the second one.
pub(crate) const INTERVAL: Duration = Duration::from_millis(20);

/// Calls `attempt` until it returns a value, and returns that value. Panics with the last error at
/// the deadline.
pub fn eventually<T>(
    description: &str,
    timeout: Duration,
    mut attempt: impl FnMut() -> Result<T, String>,
) -> T {
    let deadline = Instant::now() + timeout;
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(reason) => assert!(
                Instant::now() < deadline,
                "{description} did not happen within {timeout:?}: {reason}"
            ),
        }
        std::thread::sleep(INTERVAL);
    }
}
