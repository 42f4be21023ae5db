//! The search for snapshots and segments that the store has lost, so that a new snapshot is saved before a restore
//! needs them.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Result;
use jiff::Timestamp;

use crate::layout::{Directory, Gap, Head};
use crate::progress::Progress;
use crate::store::Store;

/// A search lists the archive, which takes 17 requests for each day of it.
const INTERVAL: Duration = Duration::from_secs(3600);

/// A search that has failed is repeated after this time.
const RETRY: Duration = Duration::from_secs(60);

/// Searches run on another thread, so that they delay no upload.
pub(crate) struct Audit {
    store: Arc<Store>,
    directory: Directory,
    due: Instant,
    running: Option<JoinHandle<Result<Findings>>>,
    found: Option<Findings>,
}

struct Findings {
    started: Instant,
    /// When the newest snapshot was taken that has both its objects.
    snapshot_time: Option<Timestamp>,
    /// The last gap after that snapshot.
    gap: Option<Gap>,
}

impl Audit {
    pub(crate) fn new(store: Arc<Store>, directory: Directory) -> Self {
        Self {
            store,
            directory,
            due: Instant::now(),
            running: None,
            found: None,
        }
    }

    /// Starts a search if one is due, and returns a gap that `head` does not have. All revisions of
    /// `head` must be stored.
    pub(crate) fn poll(&mut self, head: &Head, progress: &Progress) -> Option<Gap> {
        if self.running.is_none() && Instant::now() >= self.due {
            self.due = Instant::now() + INTERVAL;
            let (store, directory, head) =
                (self.store.clone(), self.directory.clone(), head.clone());
            let runtime = tokio::runtime::Handle::current();
            self.running = Some(std::thread::spawn(move || {
                let _entered = runtime.enter();
                search(&store, &directory, &head)
            }));
        }
        let ended = self.running.take_if(|thread| thread.is_finished());
        match ended.and_then(|thread| thread.join().ok()) {
            Some(Ok(found)) => {
                progress.audited(found.started, found.snapshot_time);
                self.found = Some(found);
            }
            Some(Err(error)) => {
                eprintln!("cannot check the archive for lost objects: {error:#}");
                self.due = Instant::now() + RETRY;
            }
            None => {}
        }
        // The gap is kept, because the write of the head may fail.
        self.found
            .as_ref()?
            .gap
            .clone()
            .filter(|gap| gap.last_revision > head.start_revision)
    }
}

fn search(store: &Store, directory: &Directory, head: &Head) -> Result<Findings> {
    // The retention deletes a manifest before its segments, so in this order they never seem lost.
    let segments = directory.segment_revisions(store)?;
    let started = Instant::now();
    let manifests = directory.manifests(store)?.into_iter().flatten();
    let complete: Vec<_> = manifests
        .filter_map(|(manifest, is_complete)| is_complete.then_some(manifest))
        .collect();
    let newest = complete.iter().map(|manifest| manifest.revision).max();
    Ok(Findings {
        started,
        snapshot_time: complete.iter().map(|manifest| manifest.time).max(),
        gap: newest
            .and_then(|newest| last_gap(segments, newest.max(head.start_revision), head.revision)),
    })
}

/// The last revisions between `covered` and `last` that are in none of the sorted segments.
fn last_gap(
    segments: impl IntoIterator<Item = RangeInclusive<i64>>,
    mut covered: i64,
    last: i64,
) -> Option<Gap> {
    let (mut gap, next) = (None, last.saturating_add(1));
    // A listing may skip segments that are written while it runs.
    let stored = segments.into_iter().filter(|one| *one.start() <= last);
    for revisions in stored.chain([next..=next]) {
        if *revisions.start() > covered.saturating_add(1) {
            gap = Some(Gap {
                first_revision: covered + 1,
                last_revision: revisions.start() - 1,
            });
        }
        covered = covered.max(*revisions.end());
    }
    gap
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_revisions_between_the_snapshot_and_the_head_are_a_gap() {
        let gap = |after, last| {
            let gap = last_gap([3..=9, 4..=5, 10..=12, 15..=16], after, last)?;
            Some(gap.first_revision..=gap.last_revision)
        };
        assert_eq!(gap(2, 12), None);
        assert_eq!(gap(14, 16), None);
        assert_eq!(gap(20, 18), None);
        assert_eq!(gap(1, 12), Some(2..=2));
        assert_eq!(gap(1, 16), Some(13..=14));
        assert_eq!(gap(14, 18), Some(17..=18));
    }
}
