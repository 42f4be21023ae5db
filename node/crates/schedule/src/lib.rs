//! The rules of a schedule of backups: when one is due, and which ones expire.
//!
//! The operator applies them to its custom resources, and `quorate-backup schedule` to the objects
//! in a store.
#![forbid(unsafe_code)]

mod cron;
mod retention;

use jiff::SignedDuration;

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
