//! The entries of the log that some releases of etcd apply differently from Quorate.
//!
//! After such an entry the members have different data, and no request fails for that. The list is
//! the result of comparing the appliers, `mvcc`, `lease`, `auth` and the quota of etcd 3.5.16 to
//! 3.5.37, 3.6.0 to 3.6.18 and 3.7.0 to 3.7.5. `docs/reference/known-differences.md` has it as a table.

use crate::version::Version;

/// The state of a cluster in which a client can cause a [`Difference`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    /// Auth is enabled.
    Auth,
    /// An alarm is active.
    Alarm,
    /// Any, but only with a rare request, which also splits a cluster without Quorate or crashes etcd.
    Request,
}

/// One decision of the applier.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Difference {
    pub(crate) entry: &'static str,
    pub(crate) reach: Reach,
    /// The first release of each series that decides like Quorate, in ascending order. Later series
    /// all do; no release does if this is empty.
    pub(crate) ends_with: &'static [Version],
}

const fn release(minor: u64, patch: u64) -> Version {
    Version::new(3, minor, patch)
}

pub(crate) const DIFFERENCES: &[Difference] = &[
    // etcd checks neither the permissions nor the age of the token.
    Difference {
        entry: "a nested transaction without permission or with an outdated token",
        reach: Reach::Auth,
        ends_with: &[release(5, 28), release(6, 9)],
    },
    // etcd checks only the permission to write the key.
    Difference {
        entry: "a put in a transaction without permission for its lease or its previous value",
        reach: Reach::Auth,
        ends_with: &[release(5, 30), release(6, 11)],
    },
    // They cost no space, so the alarm does not reject them.
    Difference {
        entry: "a transaction with only nested puts during the alarm NOSPACE",
        reach: Reach::Alarm,
        ends_with: &[release(5, 33), release(6, 14), release(7, 1)],
    },
    // The applier for an alarm replaces the one for auth, until the member restarts. An alarm can
    // come at any time, and ordinary clients have outdated tokens, so auth alone counts.
    Difference {
        entry: "a request without permission or with an outdated token during an alarm",
        reach: Reach::Auth,
        ends_with: &[release(5, 36)],
    },
    // Only the last change of the alarms counts, until the member restarts.
    Difference {
        entry: "a write after NOSPACE and CORRUPT were active together",
        reach: Reach::Request,
        ends_with: &[release(6, 0)],
    },
    // etcd lists the learner as a voter.
    Difference {
        entry: "`member update` of a learner",
        reach: Reach::Request,
        ends_with: &[release(5, 31), release(6, 12)],
    },
    // The members that have not received the request remove its ranges, and apply the rest.
    Difference {
        entry: "a write in a transaction whose range fails",
        reach: Reach::Request,
        ends_with: &[release(7, 0)],
    },
    // The next compaction of etcd removes the key.
    Difference {
        entry: "a put into a range without an end that its transaction deletes",
        reach: Reach::Request,
        ends_with: &[],
    },
];

impl Difference {
    /// Whether this release decides differently from Quorate.
    pub(crate) fn affects(&self, version: Version) -> bool {
        self.first_without(version) != Some(version)
    }

    /// The first release from `version` on that decides like Quorate.
    fn first_without(&self, version: Version) -> Option<Version> {
        let last = self.ends_with.last()?;
        let mut ends = self.ends_with.iter();
        let end = ends.find(|end| end.series() >= version.series()).unwrap_or(last);
        Some(version.max(*end))
    }
}

/// The first release from `version` on that has none of the differences with one of these reaches.
pub(crate) fn first_without(reaches: &[Reach], version: Version) -> Version {
    let differences = DIFFERENCES.iter().filter(|difference| reaches.contains(&difference.reach));
    let ends = differences.filter_map(|difference| difference.first_without(version));
    ends.max().unwrap_or(version)
}

/// The release to advise in place of `version`: the first of its series that agrees with Quorate in
/// every state of a cluster.
pub(crate) fn advised(version: Version) -> Version {
    first_without(&[Reach::Auth, Reach::Alarm], version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advised_release_is_of_the_same_series() {
        let oldest = [release(5, 16), release(6, 0), release(7, 0), release(7, 3)];
        let expected = [release(5, 36), release(6, 14), release(7, 1), release(7, 3)];
        assert_eq!(oldest.map(advised), expected);
    }

    #[test]
    fn the_page_lists_each_difference_with_its_releases() {
        let page = include_str!("../../../../docs/reference/known-differences.md");
        for difference in DIFFERENCES {
            let ends: Vec<String> = difference.ends_with.iter().map(Version::to_string).collect();
            let ends = if ends.is_empty() { "none".to_owned() } else { ends.join(", ") };
            let row = format!("| {} | {ends} |", difference.entry);
            assert!(page.contains(&row), "{row}");
        }
    }
}
