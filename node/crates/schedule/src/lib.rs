//! The rules of a schedule of backups: when one is due, and which ones expire.
//!
//! The operator applies them to its custom resources, and `quorate-backup schedule` to the objects
//! in a store.
#![forbid(unsafe_code)]

mod cron;
mod retention;

use jiff::{SignedDuration, Timestamp};

pub use cron::{Cron, SettingNames};
pub use retention::{Completed, Retention};

/// A failed backup is repeated after this time.
pub const RETRY_AFTER: SignedDuration = SignedDuration::from_mins(15);

/// The time of a backup is ignored if it is further ahead of the clock. It would postpone all
/// backups.
pub const AHEAD_OF_CLOCK_MAX: SignedDuration = SignedDuration::from_mins(5);

/// An archive with a longer lag is behind.
pub const LAG_S_MAX: u64 = 10;

/// The first backup waits this long for the archiver, because only a snapshot from after its start
/// can be continued. An archiver that needs longer is reported.
pub const ARCHIVER_START: SignedDuration = SignedDuration::from_mins(2);

/// A change of users starts no backup while this many are younger than an hour. Otherwise a client
/// that adds users all the time would cause one after the other.
const BACKUPS_PER_HOUR_MAX: usize = 4;

/// Whether a backup is due because users, roles or auth have changed before the time `changed`. A
/// restore applies no revisions across such a change. `backups` are the times of the snapshots, newest
/// first.
pub fn is_due_for_users(
    changed: Option<Timestamp>,
    backups: impl Iterator<Item = Timestamp>,
    now: Timestamp,
) -> bool {
    let recent: Vec<Timestamp> = backups.take(BACKUPS_PER_HOUR_MAX).collect();
    changed.zip(recent.first()).is_some_and(|(changed, newest)| *newest < changed)
        && !recent.get(BACKUPS_PER_HOUR_MAX - 1).is_some_and(|time| is_in_last_hour(*time, now))
}

fn is_in_last_hour(time: Timestamp, now: Timestamp) -> bool {
    now.duration_since(time) < SignedDuration::from_hours(1)
}
