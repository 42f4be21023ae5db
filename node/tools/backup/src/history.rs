//! Histories: the sequences of revisions that one cluster has had.
//!
//! ```text
//!   DIRECTORY             1 ─ 2 ─ 3 ─ 4 ─ 5 ─ 6       the volumes are rolled back to revision 3
//!   DIRECTORY/history-1           └── 4'─ 5'
//! ```
//!
//! Neither the cluster ID nor a status shows such a rollback. So `save` and `archive` compare the
//! cluster with the highest revision that the last history has, and begin the next history if the
//! cluster has had other data there. A recovery compacts that revision, so it is recognised by the
//! revision at which it continues.

use std::fmt;

use anyhow::{Result, ensure};
use jiff::Timestamp;

use crate::codec::Codec;
use crate::inventory::Inventory;
use crate::layout::{Directory, Head, Manifest};
use crate::store::{Store, twice};

const PREFIX: &str = "history-";

/// Manifests that are read to find the highest revision. The store's times order them only roughly.
const MANIFESTS_READ: usize = 4;

/// A revision that has risen faster was raised: half the speed of the clock of a recovery. A mistake
/// only keeps one more backup.
const REVISIONS_PER_S_MAX: i64 = 50_000;

/// That speed is an average over this time at least, so that a burst of writes does not exceed it.
const AVERAGED_S_MIN: i64 = 10;

#[derive(Debug, Clone)]
pub(crate) struct History {
    pub(crate) number: u32,
    pub(crate) directory: Directory,
}

impl History {
    /// The histories in a directory, in order. The first one always exists.
    pub(crate) fn all(store: &Store, base: &Directory) -> Result<Vec<Self>> {
        let names = store.directories(base.as_str())?;
        let number = |name: &String| name.strip_prefix(PREFIX)?.parse().ok();
        let mut numbers: Vec<u32> = names.iter().filter_map(number).chain([0]).collect();
        numbers.sort_unstable();
        Ok(numbers.into_iter().map(|n| Self::new(base, n)).collect())
    }

    pub(crate) fn last(store: &Store, base: &Directory) -> Result<Self> {
        let last = Self::all(store, base)?.pop();
        Ok(last.unwrap_or_else(|| Self::new(base, 0)))
    }

    /// The history for a cluster that does not continue this one.
    pub(crate) fn next(&self, base: &Directory, cause: &Diverged) -> Self {
        let next = Self::new(base, self.number.saturating_add(1));
        eprintln!(
            "{cause}; the earlier backups stay in {}, and a new history begins in {}",
            self.directory.as_str(),
            next.directory.as_str()
        );
        next
    }

    /// The snapshot with the highest revision. A damaged one must not stop later backups.
    pub(crate) fn last_snapshot(&self, store: &Store) -> Result<Option<Point>> {
        let inventory = Inventory::read(store, &self.directory)?;
        let read = |key: &String| twice(|| store.get_signed::<Manifest>(key)).ok().flatten();
        let keys = inventory.newest_manifests().into_iter();
        let manifests = keys.take(MANIFESTS_READ).filter_map(read);
        let last = manifests.max_by_key(|manifest| (manifest.revision, manifest.time));
        Ok(last.map(|manifest| Point {
            state: manifest.state.filter(|_| manifest.key_id == store.codec.key_id()),
            cluster_id: manifest.cluster_id,
            revision: manifest.revision,
            time: manifest.time,
        }))
    }

    fn new(base: &Directory, number: u32) -> Self {
        let directory = match number {
            0 => base.clone(),
            _ => format!("{}/{PREFIX}{number}", base.as_str()).as_str().into(),
        };
        Self { number, directory }
    }
}

/// A revision of a history.
#[derive(Debug, Clone)]
pub(crate) struct Point {
    pub(crate) cluster_id: String,
    pub(crate) revision: i64,
    pub(crate) time: Timestamp,
    /// The digest of the state. Objects of format 1 have none.
    pub(crate) state: Option<String>,
}

impl From<&Head> for Point {
    fn from(head: &Head) -> Self {
        Self {
            cluster_id: head.cluster_id.clone(),
            revision: head.revision,
            time: head.time,
            state: head.state.clone(),
        }
    }
}

impl Point {
    /// Fails with [`Diverged`] if a cluster that is at the revision `current` has not passed this
    /// point. `sum_at` returns its state at a revision, unless that is compacted. The point must
    /// have been read before `current`.
    pub(crate) fn check(
        &self,
        codec: &Codec,
        current: i64,
        sum_at: impl FnOnce(i64) -> Result<Option<u64>>,
    ) -> Result<()> {
        let revision = self.revision;
        ensure!(revision <= current, Diverged::Behind { revision, current });
        match (sum_at(revision)?, &self.state) {
            (Some(sum), Some(expected)) => {
                ensure!(codec.state_digest(sum) == *expected, Diverged::Differs { revision });
            }
            (Some(_), None) => {}
            (None, _) => ensure!(
                !self.is_raised_to(current, Timestamp::now()),
                Diverged::Raised { revision, current }
            ),
        }
        Ok(())
    }

    /// Whether the revision has risen to `current` in a recovery, and not by writes.
    ///
    /// A recovery after this point continues at least where one at this point would have, however long
    /// ago it was. Half of that rise suffices, because the survivor has its own clock and revision. If
    /// its clock is of no use, only the speed shows the recovery.
    fn is_raised_to(&self, current: i64, now: Timestamp) -> bool {
        let time = self.time.min(now);
        let rise = current.saturating_sub(self.revision);
        let recovered = mvcc::unused_revision(self.revision, time.as_microsecond());
        let seconds = now.duration_since(time).as_secs().max(AVERAGED_S_MIN);
        rise > recovered.saturating_sub(self.revision) / 2 || rise / seconds > REVISIONS_PER_S_MAX
    }
}

/// The evidence that a cluster does not continue a history.
#[derive(Debug)]
pub(crate) enum Diverged {
    Behind { revision: i64, current: i64 },
    Differs { revision: i64 },
    Raised { revision: i64, current: i64 },
}

impl std::error::Error for Diverged {}

impl fmt::Display for Diverged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Behind { revision, current } => {
                write!(f, "the store has revision {revision}, the cluster only {current}")?
            }
            Self::Differs { revision } => {
                write!(f, "revision {revision} differs from the stored one")?;
            }
            Self::Raised { revision, current } => {
                return write!(
                    f,
                    "revision {revision} is compacted, and the cluster has jumped to {current}, as in a recovery of its quorum: it may have lost revisions"
                );
            }
        }
        f.write_str(": the cluster has lost revisions, as in a rollback of its volumes or with --force-new-cluster")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_S: i64 = 86_400;

    /// Seconds since the beginning of 2027.
    fn time(second: i64) -> Timestamp {
        Timestamp::from_second(1_798_761_600 + second).unwrap()
    }

    fn recovered(revision: i64, second: i64) -> i64 {
        mvcc::unused_revision(revision, time(second).as_microsecond())
    }

    #[test]
    fn a_recovery_is_recognised_at_any_later_time_and_writes_are_not() {
        let is_raised = |revision, current, second| {
            let point = Point { cluster_id: String::new(), revision, time: time(0), state: None };
            point.is_raised_to(current, time(second))
        };
        // Never raised; raised just before, long before, to microseconds, and by a clock that was ahead.
        let in_us = time(-DAY_S).as_microsecond();
        let ahead = recovered(1, 3000 * DAY_S);
        for revision in [9, recovered(1, -2), recovered(1, -30 * DAY_S), in_us, ahead] {
            for second in [1, DAY_S, 1000 * DAY_S] {
                assert!(is_raised(revision, recovered(revision - 5, 1), second), "{revision}");
                assert!(!is_raised(revision, revision + 50_000, second), "{revision}");
            }
        }
        // The clock of the survivor is an hour behind, or shows 1970.
        assert!(is_raised(9, recovered(5, -3600), 1000 * DAY_S));
        assert!(is_raised(9, mvcc::unused_revision(5, 0), 3600));
        // Weekly backups of a busy cluster stay in one history, so that they expire.
        for revision in [9, recovered(1, -30 * DAY_S), in_us] {
            assert!(!is_raised(revision, revision + 7 * DAY_S * 20_000, 7 * DAY_S), "{revision}");
        }
    }
}
