//! Mutual exclusion: at most one client holds the lock at any time, and each holder has a higher
//! fencing token than the one before it.
//!
//! A client holds the lock from the response that grants it until it begins to release it, or until
//! the TTL of its lease has passed by its own clock.

use crate::violation::{Checked, Violation};

#[derive(Debug, Default)]
pub(crate) struct MutualExclusion {
    /// The create revision of the last holder's key.
    token: i64,
    until_us: u64,
}

impl MutualExclusion {
    /// The client whose key has the create revision `token` holds the lock from now on, or longer
    /// than before.
    pub(crate) fn hold(&mut self, token: i64, now_us: u64, until_us: u64) -> Checked {
        if until_us <= now_us {
            return Ok(());
        }
        if token < self.token || (token > self.token && now_us < self.until_us) {
            return Err(Violation::new(
                "mutual exclusion",
                format!(
                    "the key of revision {token} holds the lock, but that of revision {} has it until {} us",
                    self.token, self.until_us
                ),
            ));
        }
        *self = MutualExclusion { token, until_us };
        Ok(())
    }

    /// The client stops relying on the lock.
    pub(crate) fn release(&mut self, token: i64) {
        if token == self.token {
            self.until_us = 0;
        }
    }
}
