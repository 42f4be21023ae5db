//! Lets the watches that a member has sent away return before it applies a compaction.
//!
//! A client that has only this member asks for its watches again several times a second. When the
//! member catches up, it may apply a compaction between two of these attempts, and the watches could
//! not resume. With etcd they would have stayed open, and lost nothing.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A client that has not returned for this long has found another member.
const ABSENCE_MAX: Duration = Duration::from_secs(2);

/// The time for a client to create its watches again. etcd's Go client pauses for up to 100 ms, and may
/// have to connect and to log in.
const RETURN_TIME: Duration = Duration::from_millis(700);

/// Watches are accepted for this much longer, in which the applier passes the compaction.
const APPLY_TIME: Duration = Duration::from_millis(300);

/// See the documentation of this module.
#[derive(Debug, Default)]
pub struct ReturningWatches(Mutex<Times>);

#[derive(Debug, Default)]
struct Times {
    sent_away: Option<Instant>,
    accepted_until: Option<Instant>,
}

impl ReturningWatches {
    /// Returns whether the caller may end or reject a watch stream now, and notes that it does.
    pub fn send_away(&self) -> bool {
        let mut times = self.0.lock();
        let now = Instant::now();
        let may = times.accepted_until.is_none_or(|until| until <= now);
        times.sent_away = may.then_some(now);
        may
    }

    /// Whether a client may still be asking for its watches.
    pub(crate) fn are_expected(&self) -> bool {
        let mut times = self.0.lock();
        times.sent_away.take_if(|at| at.elapsed() > ABSENCE_MAX);
        times.sent_away.is_some()
    }

    /// Accepts watches, and blocks the applier until their clients have had the time to return.
    pub(crate) fn wait(&self) {
        let accepted_until = Some(Instant::now() + RETURN_TIME + APPLY_TIME);
        *self.0.lock() = Times { sent_away: None, accepted_until };
        std::thread::sleep(RETURN_TIME);
    }
}
