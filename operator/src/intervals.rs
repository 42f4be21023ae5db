//! The times after which an object is reconciled, or read, again.

use std::time::Duration;

/// After an action, as the next one may be possible at once.
pub(crate) const AFTER_ACTION: Duration = Duration::from_millis(50);

/// While waiting for something that no watch reports: a member that starts, a learner that catches
/// up.
pub(crate) const WAITING: Duration = Duration::from_secs(1);

/// When there is nothing to do. Members are polled, the API server is not.
pub(crate) const AT_REST: Duration = Duration::from_secs(15);

/// Whether a volume still has a node, and why a Pod does not start, is read again after this.
pub(crate) const DETAILS_MAX_AGE: Duration = Duration::from_secs(10);

/// Back-off after the n-th error in a row: 2^(n-1) of these, at most [`BACKOFF_MAX`].
pub(crate) const BACKOFF_MIN: Duration = Duration::from_millis(500);
pub(crate) const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// The time until the next attempt after this many failures in a row.
pub(crate) fn backoff(failures: u32) -> Duration {
    let doublings = failures.saturating_sub(1).min(10);
    BACKOFF_MIN.saturating_mul(1 << doublings).min(BACKOFF_MAX)
}
