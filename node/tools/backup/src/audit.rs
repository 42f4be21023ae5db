//! The search for snapshots and segments that the store has lost, so that a new snapshot is saved before a restore
//! needs them.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use jiff::Timestamp;

use crate::history::History;
use crate::inventory::Inventory;
use crate::layout::{Directory, Gap, Head};
use crate::progress::Progress;
use crate::store::Store;

/// A search lists the archive, which takes 17 requests for each day of it.
const INTERVAL: Duration = Duration::from_secs(3600);

/// A search that has failed is repeated after this time.
const RETRY: Duration = Duration::from_secs(60);

/// The head has this many older gaps, the last ones. The status of a schedule has the same limit.
const OLDER_GAPS_MAX: usize = 16;

/// Searches run on another thread, so that they delay no upload.
pub(crate) struct Audit {
    store: Arc<Store>,
    base: Directory,
    /// The number of the history that is searched.
    history: u32,
    due: Instant,
    running: Option<JoinHandle<Result<Findings>>>,
    found: Option<Findings>,
}

struct Findings {
    started: Instant,
    last_history: u32,
    /// When the newest snapshot was taken that has both its objects, in any history.
    snapshot_time: Option<Timestamp>,
    /// The last gap after the newest snapshot of this history.
    gap: Option<Gap>,
    older_gaps: Vec<Gap>,
}

impl Audit {
    pub(crate) fn new(store: Arc<Store>, base: Directory) -> Self {
        Self { store, base, history: 0, due: Instant::now(), running: None, found: None }
    }

    /// Starts a search if one is due, and adds the gaps of the last one to `head`. All revisions of
    /// `head` must be stored. Fails if a backup has begun a later history.
    pub(crate) fn poll(
        &mut self,
        history: &History,
        head: &mut Head,
        progress: &Progress,
    ) -> Result<()> {
        if history.number != self.history {
            *self = Self::new(self.store.clone(), self.base.clone());
            self.history = history.number;
        }
        if self.running.is_none() && Instant::now() >= self.due {
            self.due = Instant::now() + INTERVAL;
            let store = self.store.clone();
            let base = self.base.clone();
            let history = history.clone();
            let head = head.clone();
            let runtime = tokio::runtime::Handle::current();
            self.running = Some(std::thread::spawn(move || {
                let _entered = runtime.enter();
                search(&store, &base, &history, &head)
            }));
        }
        let ended = self.running.take_if(|thread| thread.is_finished());
        match ended.and_then(|thread| thread.join().ok()) {
            Some(Ok(found)) => {
                ensure!(found.last_history <= history.number, "a backup has begun a later history");
                progress.audited(found.started, found.snapshot_time);
                self.found = Some(found);
            }
            Some(Err(error)) => {
                eprintln!("cannot check the archive for lost objects: {error:#}");
                self.due = Instant::now() + RETRY;
            }
            None => {}
        }
        // The findings are kept, because the write of the head may fail.
        let Some(found) = &self.found else {
            return Ok(());
        };
        head.older_gaps.clone_from(&found.older_gaps);
        if let Some(gap) = &found.gap
            && gap.last_revision > head.start_revision
        {
            eprintln!(
                "the store has lost the revisions {} to {}; save a new snapshot",
                gap.first_revision, gap.last_revision
            );
            head.start_revision = gap.last_revision;
            head.last_gap = Some(gap.clone());
        }
        Ok(())
    }
}

fn search(store: &Store, base: &Directory, own: &History, head: &Head) -> Result<Findings> {
    // The retention deletes a manifest before its segments, so in this order they never seem lost.
    let mut segments = own.directory.segment_revisions(store)?;
    let started = Instant::now();
    let mut complete = Vec::new();
    let mut snapshot_time = None;
    let mut last_history = 0;
    for history in History::all(store, base)? {
        let inventory = Inventory::read(store, &history.directory)?;
        let manifests = inventory.manifests(store)?.into_iter().flatten();
        for (manifest, _) in manifests.filter(|(_, is_complete)| *is_complete) {
            snapshot_time = snapshot_time.max(Some(manifest.time));
            complete.extend((history.number == own.number).then_some(manifest));
        }
        last_history = history.number;
    }
    let revisions = || complete.iter().map(|manifest| manifest.revision);
    let mut older_gaps = Vec::new();
    let mut gap = None;
    if let Some((oldest, newest)) = revisions().min().zip(revisions().max()) {
        // One listing does not show that a segment is lost.
        if !gaps(segments.iter().cloned(), oldest, head.revision).is_empty() {
            segments.extend(own.directory.segment_revisions(store)?);
            segments.sort_by_key(|revisions| (*revisions.start(), *revisions.end()));
        }
        older_gaps = gaps(segments, oldest, head.revision);
        let needs_snapshot = |gap: &mut Gap| gap.last_revision > newest.max(head.start_revision);
        gap = older_gaps.pop_if(needs_snapshot).map(|gap| Gap {
            first_revision: gap.first_revision.max(head.start_revision.saturating_add(1)),
            ..gap
        });
        // These revisions are the head's last gap, or were made before the archive began.
        older_gaps.retain(|gap| gap.last_revision != head.start_revision);
        older_gaps.drain(..older_gaps.len().saturating_sub(OLDER_GAPS_MAX));
    }
    Ok(Findings { started, last_history, snapshot_time, gap, older_gaps })
}

/// The revisions between `covered` and `last` that are in none of the sorted segments.
fn gaps(
    segments: impl IntoIterator<Item = RangeInclusive<i64>>,
    mut covered: i64,
    last: i64,
) -> Vec<Gap> {
    let mut gaps = Vec::new();
    let next = last.saturating_add(1);
    // A listing may skip segments that are written while it runs.
    let stored = segments.into_iter().filter(|segment| *segment.start() <= last);
    for revisions in stored.chain(std::iter::once(next..=next)) {
        if *revisions.start() > covered.saturating_add(1) {
            gaps.push(Gap { first_revision: covered + 1, last_revision: revisions.start() - 1 });
        }
        covered = covered.max(*revisions.end());
    }
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_revisions_between_the_snapshot_and_the_head_are_a_gap() {
        let missing = |after, last| -> Vec<_> {
            let gaps = gaps([3..=9, 4..=5, 10..=12, 15..=16], after, last).into_iter();
            gaps.map(|gap| (gap.first_revision, gap.last_revision)).collect()
        };
        assert_eq!(missing(2, 12), []);
        assert_eq!(missing(14, 16), []);
        assert_eq!(missing(20, 18), []);
        assert_eq!(missing(1, 12), [(2, 2)]);
        assert_eq!(missing(1, 16), [(2, 2), (13, 14)]);
        assert_eq!(missing(14, 18), [(17, 18)]);
    }
}
