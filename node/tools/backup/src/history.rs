//! Histories: the sequences of revisions that one cluster has had.
//!
//! ```text
//!   DIRECTORY             1 ─ 2 ─ 3 ─ 4 ─ 5 ─ 6       the volumes are rolled back to revision 3
//!   DIRECTORY/history-1           └── 4'─ 5'
//! ```
//!
//! Neither the cluster ID nor a status shows such a rollback. So `save` and `archive` compare the
//! cluster with the highest revision that the last history has, and begin the next history if the
//! cluster has had other data there.

use std::fmt;

use anyhow::Result;

use crate::codec::Codec;
use crate::inventory::Inventory;
use crate::layout::{Directory, Head, Manifest};
use crate::store::{Store, twice};

const PREFIX: &str = "history-";

/// Manifests that are read to find the highest revision. The store's times order them only roughly.
const MANIFESTS_READ: usize = 4;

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
    /// The digest of the state. Objects of format 1 have none.
    pub(crate) state: Option<String>,
}

impl From<&Head> for Point {
    fn from(head: &Head) -> Self {
        Self {
            cluster_id: head.cluster_id.clone(),
            revision: head.revision,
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
        if revision > current {
            return Err(Diverged::Behind { revision, current }.into());
        }
        if let Some(expected) = &self.state
            && let Some(sum) = sum_at(revision)?
            && codec.state_digest(sum) != *expected
        {
            return Err(Diverged::Differs { revision }.into());
        }
        Ok(())
    }
}

/// The evidence that a cluster does not continue a history.
#[derive(Debug)]
pub(crate) enum Diverged {
    Behind { revision: i64, current: i64 },
    Differs { revision: i64 },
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
        }
        f.write_str(": the cluster has lost revisions, as in a rollback of its volumes or with --force-new-cluster")
    }
}
