//! Faults of members that are connected and answer, but cannot store entries.
//!
//! A follower answers heartbeats without its disk, so contact proves nothing about it. Every
//! observer therefore collects the same two facts and passes them to [`Fault::of`]: the errors that
//! the member reports about itself, and whether its log advances.

use std::fmt::{Display, Formatter, Result};
use std::time::Duration;

/// A log that does not advance for this long, while there is something to write, has stalled. One
/// sync of a slow disk takes less, and the client of a membership change still gets the refusal:
/// etcd's clients time out after five seconds.
pub const LOG_STALL_MIN: Duration = Duration::from_secs(2);

/// The same for one commit of the database, which has two syncs and more to write.
pub const DATABASE_STALL_MIN: Duration = Duration::from_secs(3);

/// How long an observer waits for a member that tests its disks: the longer stall, and a margin.
pub const DISK_TEST_TIME_MAX: Duration = Duration::from_secs(4);

/// Request metadata of `Status`; with `true` the member tests its disks before it responds.
pub const TEST_DISKS_METADATA: &str = "quorate-test-disks";

/// Why a member that answers does not count as healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fault {
    /// It reports a fault of its own: a disk that hangs, is full or slow, or that it makes no progress.
    Disk,
    /// Its log has stalled, see [`LOG_STALL_MIN`].
    Log,
    /// The entry that should have tested it was not committed.
    Untested,
}

impl Fault {
    /// Returns the fault of a member, if it has one. `errors` are those of its `Status`.
    /// `log_is_stalled` is false if the observer has not seen an entry wait for this member.
    pub fn of(errors: &[String], log_is_stalled: bool) -> Option<Fault> {
        if errors.iter().any(|error| is_own_error(error)) {
            Some(Fault::Disk)
        } else {
            log_is_stalled.then_some(Fault::Log)
        }
    }
}

/// Returns whether an error of `Status` is about the member itself. Alarms, the lack of a leader and
/// the lack of commits are about the cluster. An unknown error counts against the member.
pub fn is_own_error(error: &str) -> bool {
    let is_alarm = error.starts_with("memberID:") || error.starts_with("alarm:");
    !is_alarm && error != "etcdserver: no leader" && !error.starts_with("NothingCommits:")
}

impl Display for Fault {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Fault::Disk => f.write_str("has a disk that hangs or is full"),
            Fault::Log => write!(f, "has not stored a new entry within {LOG_STALL_MIN:?}"),
            Fault::Untested => f.write_str("could not be tested because no entry was committed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_about_the_member_itself_are_faults() {
        let fault = |error: &str| Fault::of(&[error.to_owned()], false);
        assert_eq!(fault("etcdserver: no leader"), None);
        assert_eq!(fault("memberID:7  alarm:NOSPACE "), None);
        assert_eq!(fault("alarm:CORRUPT"), None);
        assert_eq!(fault("no space left on the disk"), Some(Fault::Disk));
        assert_eq!(fault("an error of a later version"), Some(Fault::Disk));
    }

    #[test]
    fn a_stalled_log_is_a_fault_without_any_error() {
        assert_eq!(Fault::of(&[], false), None);
        assert_eq!(Fault::of(&[], true), Some(Fault::Log));
    }
}
