//! Faults of members that are connected and answer, but cannot store entries.
//!
//! A follower answers heartbeats without its disk, so contact proves nothing about it. Every
//! observer therefore collects the same two facts and passes them to [`Fault::of`]: the findings that
//! the member reports about itself, and whether its log advances.

use std::fmt::{Display, Formatter, Result};
use std::time::Duration;

use crate::{Cause, Finding};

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
    /// It reports this cause about itself.
    Reported(Cause),
    /// It still sends its clients to the others, although it reports no cause of its own.
    Withdrawn,
    /// Its log has stalled, see [`LOG_STALL_MIN`].
    Log,
    /// The entry that should have tested it was not committed.
    Untested,
}

impl Fault {
    /// Returns the fault of a member, if it has one. `log_is_stalled` is false if the observer has
    /// not seen an entry wait for this member.
    ///
    /// The result is [damage](Fault::is_damage) only if the member has no other fault, because the
    /// rule then relies on its vote.
    pub fn of(findings: &[Finding], log_is_stalled: bool) -> Option<Fault> {
        let reported = findings.iter().filter(|finding| finding.is_fault());
        let reported = reported.map(|finding| Fault::Reported(finding.cause));
        // A member lists causes before their effects, so the first of equal faults is taken.
        reported.chain(log_is_stalled.then_some(Fault::Log)).min_by_key(|fault| fault.is_damage())
    }

    /// Whether it concerns only the content of the database: `Damaged` or `Diverged`. Such a member
    /// votes and stores entries, but is not known to have a good copy of the data.
    pub fn is_damage(self) -> bool {
        matches!(self, Fault::Reported(Cause::Damaged | Cause::Diverged))
    }
}

impl Display for Fault {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Fault::Reported(cause) => f.write_str(match cause {
                Cause::DiskHangs | Cause::DiskFails => "has a disk that hangs or is full",
                Cause::DiskSlow => "has a disk that is slower than those of the others",
                Cause::CutOff => "is cut off from the leader",
                Cause::FallsBehind | Cause::Unstable => "falls behind the others",
                Cause::Damaged => "has a damaged database",
                Cause::Diverged => "has other data than the others",
                _ => "reports an error in its status",
            }),
            Fault::Withdrawn => f.write_str("sends its clients to the other members"),
            Fault::Log => write!(f, "has not stored a new entry within {LOG_STALL_MIN:?}"),
            Fault::Untested => f.write_str("could not be tested because no entry was committed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_error_about_the_member_itself_names_the_fault() {
        for (errors, cause) in [
            (["DiskHangs: for 2 s", "FallsBehind: for 2 s"], Some(Cause::DiskHangs)),
            (["etcdserver: no leader", "CutOff: 2 of 2 serve"], Some(Cause::CutOff)),
            (["NothingCommits: for 3 s", "LaterCause: seen"], Some(Cause::Unknown)),
            (["NothingCommits: for 3 s", "alarm:CORRUPT"], None),
        ] {
            let findings = Finding::parse_all(&errors.map(str::to_owned));
            assert_eq!(Fault::of(&findings, false), cause.map(Fault::Reported), "{errors:?}");
            assert_eq!(Fault::of(&findings, true), Some(cause.map_or(Fault::Log, Fault::Reported)));
        }
    }

    #[test]
    fn damage_hides_no_other_fault() {
        for damage in [Cause::Damaged, Cause::Diverged] {
            let with = |other| [damage, other].map(|cause| Finding::new(cause, "seen"));
            assert_eq!(Fault::of(&with(Cause::ColdReads), false), Some(Fault::Reported(damage)));
            assert_eq!(Fault::of(&with(Cause::ColdReads), true), Some(Fault::Log));
            for other in [Cause::DiskHangs, Cause::FallsBehind, Cause::Unknown] {
                assert_eq!(Fault::of(&with(other), false), Some(Fault::Reported(other)));
            }
        }
    }

    #[test]
    fn a_stalled_log_is_a_fault_without_any_error() {
        assert_eq!(Fault::of(&[], false), None);
        assert_eq!(Fault::of(&[], true), Some(Fault::Log));
    }
}
