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
    /// It reports a disk that hangs or fails.
    Disk,
    /// It reports that its log trails those of a quorum.
    SlowDisk,
    /// It reports that it has no leader, although the others may have one.
    CutOff,
    /// It reports that its reads stall, or did so repeatedly, while the others serve theirs.
    Behind,
    /// It reports that its database is damaged, or differs from those of the others.
    Damaged,
    /// It reports another cause, such as one that a later version has added.
    Other,
    /// Its log has stalled, see [`LOG_STALL_MIN`].
    Log,
    /// The entry that should have tested it was not committed.
    Untested,
}

impl Fault {
    /// Returns the fault of a member, if it has one. `errors` are those of its `Status`.
    /// `log_is_stalled` is false if the observer has not seen an entry wait for this member.
    pub fn of(errors: &[String], log_is_stalled: bool) -> Option<Fault> {
        // A member lists causes before their effects.
        let first = errors.iter().find(|error| is_own_error(error));
        first.map(|error| Fault::of_error(error)).or(log_is_stalled.then_some(Fault::Log))
    }

    /// An error begins with the name of a `health::Cause` and a colon. Earlier versions have no
    /// names, and report only their disks.
    fn of_error(error: &str) -> Fault {
        let cause = error.split_once(':').map(|(cause, _)| cause);
        match cause.filter(|cause| !cause.contains(' ')) {
            None | Some("DiskHangs" | "DiskFails") => Fault::Disk,
            Some("DiskSlow") => Fault::SlowDisk,
            Some("CutOff") => Fault::CutOff,
            Some("FallsBehind" | "Unstable") => Fault::Behind,
            Some("Damaged") => Fault::Damaged,
            Some(_) => Fault::Other,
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
            Fault::SlowDisk => f.write_str("has a disk that is slower than those of the others"),
            Fault::CutOff => f.write_str("is cut off from the leader"),
            Fault::Behind => f.write_str("falls behind the others"),
            Fault::Damaged => f.write_str("has a damaged database"),
            Fault::Other => f.write_str("reports an error in its status"),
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
        assert_eq!(fault("NothingCommits: for 3 s"), None);
        assert_eq!(fault("CauseOfALaterVersion: seen"), Some(Fault::Other));
    }

    #[test]
    fn the_first_error_names_the_fault() {
        for (errors, fault) in [
            (["DiskHangs: for 2 s", "FallsBehind: for 2 s"], Fault::Disk),
            (["DiskSlow: by 1 s", "FallsBehind: for 2 s"], Fault::SlowDisk),
            (["etcdserver: no leader", "CutOff: 2 of 2 serve"], Fault::CutOff),
            (["FallsBehind: for 2 s", "NothingCommits: for 3 s"], Fault::Behind),
            (["a write has not returned: its disk does not answer", "alarm:"], Fault::Disk),
        ] {
            assert_eq!(Fault::of(&errors.map(str::to_owned), true), Some(fault), "{errors:?}");
        }
    }

    #[test]
    fn a_stalled_log_is_a_fault_without_any_error() {
        assert_eq!(Fault::of(&[], false), None);
        assert_eq!(Fault::of(&[], true), Some(Fault::Log));
    }
}
