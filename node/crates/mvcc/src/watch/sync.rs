//! Sync steps: unsynced watchers catch up from the records in the store.
//!
//! One step takes the watcher that has waited longest and up to 511 others that need the same
//! revisions or later ones. It reads the records from the first watcher's next revision on, without
//! the hub's lock, and then pushes the events. The batch of a watcher never splits a revision, and
//! its header has the last revision that it covers, so that a client can resume from there.
//! Watchers that have received everything become synced.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use backend::Bucket;
use bytes::Bytes;
use marks::{Limit, mark};

use super::budget::Budget;
use super::event::{Cancellation, Change, EVENT_BYTES, Event};
use super::group::{Group, Watched, WatcherKey};
use super::hub::{Filter, Hub, Wakes, WatcherState};
use crate::record::{self, RecordHead};
use crate::{Error, Mvcc, RecordKey, Revision};

/// Recommended `records_max` for [`Mvcc::sync_watchers`]: about 10 ms of reading.
pub static SYNC_STEP_RECORDS: Limit = Limit::new("mvcc::SYNC_STEP_RECORDS", 10_000);

/// Watchers in one step, as in etcd.
const WATCHERS_MAX: usize = 512;
/// Unsynced watchers examined to find them: some may be blocked by their queues.
const CANDIDATES_MAX: usize = 4 * WATCHERS_MAX;
/// Revisions in the batch of one watcher, as in etcd.
pub static BATCH_REVISIONS_MAX: Limit = Limit::new("mvcc::BATCH_REVISIONS_MAX", 1000);
/// Bytes in the batch of one watcher. A batch ends with a revision, so one transaction may exceed
/// it.
pub static BATCH_BYTES_MAX: Limit = Limit::new("mvcc::BATCH_BYTES_MAX", 1 << 20);
/// Memory of all events in one step.
const STEP_BYTES_MAX: usize = 8 << 20;
/// One step may use this share of the limit for all events, if that is less.
const STEP_SHARE: usize = 4;

/// A watcher is cancelled when this many steps could not read its events. The caller pauses after
/// each, so that a member that repairs itself has sent its clients away before.
const FAILED_SYNCS_MAX: u8 = 50;

/// The result of [`Mvcc::sync_watchers`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncStep {
    /// No watcher is waiting, or memory is short. The sync waker is called when that changes.
    Idle,
    /// There is more to do.
    More,
}

/// One sync step: its watchers and the events found for them.
pub(super) struct Round {
    chosen: Vec<Chosen>,
    /// Its watcher keys are indices in `chosen`.
    group: Group,
    from: i64,
    to: i64,
    /// The revision of the last record that was read.
    reached: i64,
    epoch: u64,
}

struct Chosen {
    key: WatcherKey,
    filter: Filter,
    batch: Batch,
}

/// The events of recent transactions that the batches of one step have.
struct SharedEvents {
    /// By revision and place in the transaction.
    events: BTreeMap<(i64, usize), Arc<Event>>,
    budget: Arc<Budget>,
}

struct Batch {
    events: Vec<Arc<Event>>,
    revisions: usize,
    revisions_max: usize,
    bytes: usize,
    bytes_max: usize,
    /// The revision of the last event.
    last: i64,
    /// Set when the batch is full: the revision at which the watcher continues next time.
    resume: Option<i64>,
}

impl Mvcc {
    /// Lets some unsynced watchers catch up, reading up to `records_max` records, and the rest of a
    /// transaction. Must not run on the applier's thread.
    pub fn sync_watchers(&self, records_max: usize) -> Result<SyncStep, Error> {
        let hub = self.watch_hub();
        if hub.shed_some() {
            return Ok(SyncStep::More);
        }
        if hub.budget.delays_sync() {
            return Ok(SyncStep::Idle);
        }
        let Some(mut round) = Round::begin(self) else {
            return Ok(SyncStep::Idle);
        };
        let read = round.read(self, records_max);
        round.finish(self, read)
    }
}

impl Round {
    /// Chooses the watchers; `None` if none is waiting.
    pub(super) fn begin(mvcc: &Mvcc) -> Option<Self> {
        mvcc.watch_hub().with(|hub, wakes| Self::choose(hub, mvcc.compact_revision(), wakes))
    }

    /// Pushes the events that were read.
    pub(super) fn finish(self, mvcc: &Mvcc, read: Result<i64, Error>) -> Result<SyncStep, Error> {
        // If a compaction has passed these revisions in the meantime, records may be missing. The
        // compact revision is published before the first record is deleted.
        let compacted = mvcc.compact_revision();
        mvcc.watch_hub().with(|hub, wakes| {
            if read.is_err() {
                self.count_failure(hub, wakes);
            }
            match &read {
                Ok(through) if self.epoch == hub.epoch => {
                    self.hand_out(hub, *through, compacted, wakes)
                }
                _ => self
                    .chosen
                    .iter()
                    .for_each(|chosen| hub.set_waiting(chosen.key, WatcherState::Syncing)),
            }
            read.map(|_| {
                if hub.sync_queue.is_empty() && !hub.must_shed() {
                    SyncStep::Idle
                } else {
                    SyncStep::More
                }
            })
        })
    }

    /// Counts a failed read against the watchers that cannot pass it. The others may begin after it.
    fn count_failure(&self, hub: &mut Hub, wakes: &mut Wakes) {
        for chosen in self.chosen.iter().filter(|chosen| chosen.filter.min_revision <= self.reached)
        {
            let Some(watcher) = hub.watchers.get_mut(&chosen.key) else {
                continue;
            };
            watcher.failed_syncs += 1;
            if watcher.failed_syncs == FAILED_SYNCS_MAX {
                let stream = watcher.stream;
                let watch_id = watcher.id;
                hub.cancel(stream, watch_id, Cancellation::Damaged, wakes);
            }
        }
    }

    fn choose(hub: &mut Hub, compacted: i64, wakes: &mut Wakes) -> Option<Self> {
        let (head, first) = loop {
            let key = hub.sync_queue.pop_front()?;
            let Some(watcher) = hub.watchers.get_mut(&key) else {
                continue;
            };
            watcher.in_sync_queue = false;
            let min_revision = watcher.filter.min_revision;
            if watcher.state != WatcherState::Waiting {
                continue;
            }
            if min_revision < compacted {
                if !hub.set_compacted(key, compacted, wakes) {
                    hub.set_blocked(key);
                }
            } else if min_revision > hub.current {
                // The store was replaced while the watcher was waiting for a later revision.
                hub.set_synced(key);
            } else {
                break (key, min_revision);
            }
        };
        let candidates = hub.unsynced.range((first, WatcherKey(0))..).take(CANDIDATES_MAX);
        let mut keys: Vec<_> = candidates
            .take_while(|(min_revision, _)| *min_revision <= hub.current)
            .map(|(_, key)| *key)
            .filter(|key| *key != head && hub.watchers[key].state == WatcherState::Waiting)
            .take(WATCHERS_MAX - 1)
            .collect();
        keys.push(head);
        keys.sort_unstable();
        let mut round = Self {
            chosen: Vec::with_capacity(keys.len()),
            group: Group::default(),
            from: first,
            to: hub.current,
            reached: first,
            epoch: hub.epoch,
        };
        for key in keys {
            let watcher = hub.watchers.get_mut(&key).expect("the watcher was found above");
            watcher.state = WatcherState::Syncing;
            round.group.add(&watcher.watched, WatcherKey(round.chosen.len() as u64));
            round.chosen.push(Chosen { key, filter: watcher.filter, batch: Batch::new() });
        }
        Some(round)
    }

    /// Reads records into the batches. Returns the last revision that was read completely.
    pub(super) fn read(&mut self, mvcc: &Mvcc, records_max: usize) -> Result<i64, Error> {
        let mut records = 0;
        let mut bytes = 0;
        let mut open = self.chosen.len();
        // The revision of the current record; all revisions below it are complete.
        let reading = &mut self.reached;
        let mut outcome = Ok(self.to);
        let from = Revision::new(self.from, 0).to_bytes();
        let end = (self.to + 1).to_be_bytes();
        let budget = &mvcc.watch_hub().budget;
        let bytes_max = STEP_BYTES_MAX.min(budget.bytes_max() / STEP_SHARE);
        let group = &self.group;
        let chosen = &mut self.chosen;
        mvcc.view().scan(Bucket::Key, &from, Some(&end), &mut |key, value| {
            let RecordKey { revision, tombstone } = match RecordKey::from_bytes(key) {
                Ok(key) => key,
                Err(error) => {
                    outcome = Err(error);
                    return ControlFlow::Break(());
                }
            };
            if revision.main > *reading
                && (records >= records_max || bytes >= bytes_max || open == 0)
            {
                outcome = Ok(*reading);
                return ControlFlow::Break(());
            }
            *reading = revision.main;
            records += 1;
            let found = RecordHead::decode(revision, value).and_then(|head| {
                let mut event = None;
                let mut failed = Ok(());
                group.visit(head.key, &mut |place| {
                    let Chosen { filter, batch, .. } = &mut chosen[place.0 as usize];
                    if failed.is_err()
                        || !filter.passes(revision.main, tombstone)
                        || !batch.has_space(revision.main)
                    {
                        return;
                    }
                    let event = match &event {
                        Some(event) => event,
                        None => match read_event(revision, tombstone, value, budget) {
                            Ok(read) => event.insert(read),
                            Err(error) => {
                                failed = Err(error);
                                return;
                            }
                        },
                    };
                    batch.add(event.clone(), revision.main, value.len());
                });
                if event.is_some() {
                    bytes += EVENT_BYTES + value.len();
                }
                failed
            });
            if let Err(error) = found {
                outcome = Err(error);
                return ControlFlow::Break(());
            }
            if open > 0 && records % OPEN_CHECK_RECORDS == 0 {
                open = chosen.iter().filter(|chosen| chosen.batch.resume.is_none()).count();
            }
            ControlFlow::Continue(())
        })?;
        outcome
    }

    fn hand_out(self, hub: &mut Hub, through: i64, compacted: i64, wakes: &mut Wakes) {
        let current = hub.current;
        let mut shared = SharedEvents { events: BTreeMap::new(), budget: hub.budget.clone() };
        for Chosen { key, filter, mut batch } in self.chosen {
            let Some(watcher) = hub.watchers.get_mut(&key) else {
                continue;
            };
            // Its stream was shed in the meantime.
            if watcher.state != WatcherState::Syncing
                || watcher.filter.min_revision != filter.min_revision
            {
                continue;
            }
            if filter.min_revision < compacted {
                mark!("compaction passes a watcher during its sync step");
                if !hub.set_compacted(key, compacted, wakes) {
                    hub.set_blocked(key);
                }
                continue;
            }
            let mut next = batch.resume.unwrap_or(through + 1).max(filter.min_revision);
            // Almost synced: the rest is still in memory. This leaves `next` as it is for a full
            // batch, and never lowers it, because `choose` takes no watcher of a future revision.
            if let Some(rest) = hub.recent.since(next) {
                next = batch
                    .add_recent(rest, &watcher.watched, filter, &mut shared)
                    .unwrap_or(current + 1);
            }
            if !batch.events.is_empty()
                && !watcher.push(next - 1, batch.events.into_iter().collect(), wakes)
            {
                mark!("full queue rejects the past events of a watcher");
                hub.set_blocked(key);
                continue;
            }
            hub.set_min_revision(key, next);
            if next > current {
                hub.set_synced(key);
            } else {
                hub.set_waiting(key, WatcherState::Syncing);
            }
        }
    }
}

/// Records between two checks whether all batches are full.
const OPEN_CHECK_RECORDS: usize = 256;

impl Batch {
    fn new() -> Self {
        Self {
            events: Vec::new(),
            revisions: 0,
            revisions_max: BATCH_REVISIONS_MAX.size(),
            bytes: 0,
            bytes_max: BATCH_BYTES_MAX.size(),
            last: 0,
            resume: None,
        }
    }

    /// Whether a change at this revision still fits into the batch.
    fn has_space(&mut self, revision: i64) -> bool {
        let full = self.revisions >= self.revisions_max || self.bytes >= self.bytes_max;
        if self.resume.is_none() && full && revision > self.last {
            mark!("batch of past events is full");
            self.resume = Some(revision);
        }
        self.resume.is_none()
    }

    fn add(&mut self, event: Arc<Event>, revision: i64, bytes: usize) {
        self.revisions += usize::from(revision > self.last);
        self.last = revision;
        self.bytes += bytes;
        self.events.push(event);
    }

    /// Adds recent transactions; returns the revision at which the batch is full, if any.
    fn add_recent<'a>(
        &mut self,
        rest: impl Iterator<Item = &'a (i64, Vec<Change>)>,
        watched: &Watched,
        filter: Filter,
        shared: &mut SharedEvents,
    ) -> Option<i64> {
        for (revision, changes) in rest {
            for (place, change) in changes.iter().enumerate() {
                if watched.contains(&change.kv.key)
                    && filter.passes(*revision, change.tombstone)
                    && self.has_space(*revision)
                {
                    let event = shared.events.entry((*revision, place));
                    let event = event.or_insert_with(|| Event::new(change.clone(), &shared.budget));
                    self.add(event.clone(), *revision, change.kv.value.len());
                }
            }
        }
        self.resume
    }
}

fn read_event(
    revision: Revision,
    tombstone: bool,
    value: &[u8],
    budget: &Arc<Budget>,
) -> Result<Arc<Event>, Error> {
    let mut encoded = Bytes::copy_from_slice(value);
    let mut kv = record::decode(revision, encoded.clone())?;
    if tombstone {
        // The record of a deletion contains only the key.
        kv.mod_revision = revision.main;
        encoded.clear();
    }
    let change = Change { kv, tombstone, encoded, replaced: None };
    Ok(Event::new(change, budget))
}
