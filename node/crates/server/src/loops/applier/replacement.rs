//! The database of a peer on its way to replace the damaged one of a running member.
//!
//! It has an applier of its own, which reads the entries that it lacks from this member's log. The
//! member changes to it only at the index that it has reached itself, so no reader, watcher or peer
//! sees its state go back, and raft is not involved at all.

use std::sync::Weak;
use std::time::Duration;

use apply::Applier;
use backend::Committer;
use parking_lot::Mutex;
use snap::DatabaseReceiver;
use tokio::sync::oneshot;

use crate::state::State;

/// Bytes of entries that are read from the log at a time.
const READ_BYTES: u64 = 4 << 20;

/// A fetched database that has passed all checks.
pub(crate) struct Replacement {
    pub applier: Applier,
    pub committer: Committer,
    pub file: DatabaseReceiver,
}

/// A replacement that waits for the applier.
pub(crate) struct Offer {
    pub replacement: Replacement,
    /// The state that it replaces. A snapshot may come first.
    pub damaged: Weak<State>,
    /// Receives the index at which the member has changed to it, or why it has not.
    pub done: oneshot::Sender<Result<u64, String>>,
}

/// The way from the task that fetches a database to the applier.
pub(crate) struct Replacements {
    pub log: wal::Reader,
    pub offer: Mutex<Option<Offer>>,
}

impl Replacement {
    /// Applies and commits the entries up to `index`, all of which must be committed. It needs a
    /// stack of [`apply::STACK_BYTES`].
    pub(crate) fn catch_up(&mut self, log: &wal::Reader, index: u64) -> Result<(), String> {
        while self.applier.applied().index < index {
            let next = self.applier.applied().index + 1;
            let entries = log.entries(next, index + 1, READ_BYTES).map_err(|error| {
                format!("its database needs entry {next} from the log of this member: {error}")
            })?;
            for entry in &entries {
                let applied = self.applier.apply_entry(entry, &|_| false, Duration::ZERO);
                applied.map_err(|error| format!("its database cannot apply the log: {error}"))?;
            }
            self.committer.commit_all(Duration::ZERO).map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}
