//! The clock of leases and tokens. It stands still while the process does, or leads without a quorum.
//!
//! No client can renew a lease at a leader that is frozen. If the others were frozen too, it is still
//! the leader afterwards, and would revoke every lease at once.

use std::sync::Arc;
use std::time::Duration;

use platform::Clock;

use crate::state::progress::RaftProgress;

pub(crate) struct RunningClock {
    pub(crate) progress: Arc<RaftProgress>,
    pub(crate) wall: Arc<dyn Clock>,
}

impl Clock for RunningClock {
    fn now(&self) -> Duration {
        self.progress.running_time()
    }

    fn unix(&self) -> Duration {
        self.wall.unix()
    }
}
