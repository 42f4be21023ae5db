//! Groups the deletions and overwrites of a scope into bursts, each of which is probably one action.
//!
//! - Revisions that change one key each belong together if they follow each other closely.
//! - A revision that changes several keys is an action of its own, unless the one before it has changed
//!   as many, as the batches of a script do.
//! - A burst that changes a key has begun after the last write of that key. Otherwise its undo would
//!   bring back an outdated value, or none.
//! - The deletion of a Namespace or a definition lasts from its mark until its key is deleted.

use std::collections::{BTreeMap, VecDeque};

use api::mvccpb::event::EventType;
use api::mvccpb::{Event, KeyValue};

use crate::kubernetes::Object;
use crate::listing::{Burst, GAP_REVISIONS_MAX};
use crate::scope::Scope;

/// A longer pause ends a burst.
const GAP_US_MAX: i64 = 10_000_000;

/// Of the deletions, this many of the largest and this many of the latest are kept.
const DELETIONS_KEPT: usize = 8;

/// The same for overwrites, most of which are the usual work of clients.
const OVERWRITES_KEPT: usize = 4;

/// With the writes of more keys, the older half is forgotten.
const WRITES_KEPT: usize = 200_000;

/// An open burst can be divided between its last revisions, up to this many.
const PARTS_MAX: usize = 1000;

/// Receives events in the order of their revisions. Its memory does not depend on their number.
pub struct Bursts<'a> {
    scope: &'a Scope,
    /// Whether the store is known to be that of Kubernetes.
    is_kubernetes: bool,
    overwrites: Series,
    deletions: Series,
    /// The deletions of containers, by key.
    marks: BTreeMap<Vec<u8>, Mark>,
    /// The revision and the lease of the last write of each key.
    writes: BTreeMap<Vec<u8>, (i64, i64)>,
}

struct Mark {
    group: Group,
    /// False if the value is encrypted, so that any update may be the mark.
    is_certain: bool,
}

/// The bursts of one kind.
#[derive(Default)]
struct Series {
    ended: Vec<Group>,
    /// The parts of the burst that may still continue.
    open: VecDeque<Group>,
    /// The changes of the last revision, which the next event may continue.
    last: Option<Group>,
}

struct Group {
    first: i64,
    last: i64,
    first_us: Option<i64>,
    last_us: Option<i64>,
    changes: u64,
    /// The last revision at which one of its keys was written before; 0 if that is unknown.
    written: i64,
    /// All its keys are known to have had a lease.
    is_leased: bool,
    /// The common prefix of its keys.
    prefix: Vec<u8>,
    is_one_key: bool,
    /// The name of the container, if this is its deletion.
    title: Option<String>,
}

impl<'a> Bursts<'a> {
    /// Has no events yet.
    pub fn new(scope: &'a Scope) -> Self {
        Self {
            scope,
            is_kubernetes: scope.is_kubernetes(),
            overwrites: Series::default(),
            deletions: Series::default(),
            marks: BTreeMap::new(),
            writes: BTreeMap::new(),
        }
    }

    /// Adds an event, with its time in microseconds since 1970 if that is known.
    pub fn add(&mut self, event: &Event, time_us: Option<i64>) {
        let Some(pair) = event.kv.as_ref().filter(|pair| self.scope.contains(&pair.key)) else {
            return;
        };
        let is_deletion = event.r#type() == EventType::Delete;
        let (written, lease) = self.writes.get(&pair.key[..]).copied().unwrap_or_default();
        let change = Group {
            written,
            is_leased: lease != 0,
            ..Group::new(&pair.key, pair.mod_revision, time_us)
        };
        let registry = &self.scope.registry;
        let place = registry.place(&pair.key);
        self.is_kubernetes |= place.is_some() && pair.value.starts_with(b"k8s");
        if let Some(place) = place.filter(|_| self.is_kubernetes) {
            if place.is_generated() || place.is("pods") || place.is("leases") && !is_deletion {
                return;
            }
            if is_deletion && let Some(mut mark) = self.marks.remove(&pair.key[..]) {
                mark.group.join(&change);
                return self.deletions.end(mark.group, DELETIONS_KEPT);
            }
            let object = place.is_container().then(|| Object::parse(&pair.value)).flatten();
            if let Some(object) = object
                .filter(|object| object.is_terminating || object.is_opaque() && pair.version > 1)
            {
                let group =
                    Group { changes: 0, title: Some(place.describe(&object.kind)), ..change };
                let mark = Mark { group, is_certain: object.is_terminating };
                self.marks.entry(pair.key.to_vec()).or_insert(mark);
                return;
            }
            for key in registry.containers_of(&place) {
                match self.marks.get_mut(&key) {
                    Some(mark) if is_deletion => return mark.group.join(&change),
                    // Nothing can be created in a container that is being deleted.
                    Some(Mark { is_certain: false, group })
                        if pair.version == 1 && group.changes == 0 =>
                    {
                        self.marks.remove(&key);
                    }
                    Some(Mark { is_certain: true, .. }) => return,
                    _ => {}
                }
            }
        }
        if is_deletion {
            self.writes.remove(&pair.key[..]);
            return self.deletions.add(change, DELETIONS_KEPT);
        }
        if pair.version > 1 {
            self.overwrites.add(change, OVERWRITES_KEPT);
        }
        // The mark of an object is part of its deletion.
        let object = place.and_then(|_| Object::parse(&pair.value));
        if pair.version == 1
            || object.is_none_or(|object| !object.is_terminating && !object.is_opaque())
        {
            self.note_write(pair);
        }
    }

    fn note_write(&mut self, pair: &KeyValue) {
        if self.writes.len() >= WRITES_KEPT {
            let mut revisions: Vec<i64> =
                self.writes.values().map(|(revision, _)| *revision).collect();
            let median = *revisions.select_nth_unstable(WRITES_KEPT / 2).1;
            self.writes.retain(|_, (revision, _)| *revision > median);
        }
        self.writes.insert(pair.key.to_vec(), (pair.mod_revision, pair.lease));
    }

    /// The largest and the latest bursts, in the order of their revisions.
    pub fn finish(mut self) -> Vec<Burst> {
        for Mark { mut group, is_certain } in std::mem::take(&mut self.marks).into_values() {
            if is_certain {
                group.title = group.title.map(|title| format!("{title}, still running"));
                self.deletions.end(group, DELETIONS_KEPT);
            } else if group.changes > 0 {
                self.deletions.end(Group { title: None, ..group }, DELETIONS_KEPT);
            }
        }
        let deletions =
            self.deletions.finish(DELETIONS_KEPT).into_iter().map(|group| (true, group));
        let overwrites =
            self.overwrites.finish(OVERWRITES_KEPT).into_iter().map(|group| (false, group));
        let describe = |(is_deletion, group): (bool, Group)| {
            let place = self.scope.registry.place(&group.prefix).filter(|_| self.is_kubernetes);
            let keys = match place {
                Some(place) if group.is_one_key => place.describe(""),
                _ => readable::escape(&group.prefix) + if group.is_one_key { "" } else { "…" },
            };
            Burst {
                is_deletion,
                first: group.first,
                last: group.last,
                changes: group.changes,
                is_leased: group.is_leased,
                keys: group.title.unwrap_or(keys),
                time_us: group.first_us,
                user: None,
            }
        };
        let mut bursts: Vec<Burst> = deletions.chain(overwrites).map(describe).collect();
        bursts.sort_by_key(|burst| burst.first);
        bursts
    }
}

impl Series {
    fn add(&mut self, change: Group, kept: usize) {
        match &mut self.last {
            Some(last) if last.last == change.last => last.join(&change),
            _ => {
                self.end_revision(kept);
                self.last = Some(change);
            }
        }
    }

    fn end_revision(&mut self, kept: usize) {
        let Some(revision) = self.last.take() else { return };
        let is_continued = self.open.back().is_some_and(|last| last.is_continued_by(&revision));
        self.end_parts(if is_continued { revision.written } else { i64::MAX }, kept);
        self.open.push_back(revision);
        if self.open.len() > PARTS_MAX
            && let Some(second) = self.open.remove(1)
        {
            self.open[0].join(&second);
        }
    }

    /// Makes one burst of the open parts that have begun by a revision.
    fn end_parts(&mut self, revision: i64, kept: usize) {
        let count = self.open.partition_point(|part| part.first <= revision);
        let joined = self.open.drain(..count).reduce(|mut burst, part| {
            burst.join(&part);
            burst
        });
        if let Some(burst) = joined {
            self.end(burst, kept);
        }
    }

    fn end(&mut self, group: Group, kept: usize) {
        self.ended.push(group);
        self.ended.sort_by_key(|group| group.last);
        let older = &self.ended[..self.ended.len().saturating_sub(kept)];
        let smallest = older.iter().enumerate().min_by_key(|(_, group)| group.changes);
        if let Some((place, _)) = smallest.filter(|_| older.len() > kept) {
            self.ended.remove(place);
        }
    }

    fn finish(&mut self, kept: usize) -> Vec<Group> {
        self.end_revision(kept);
        self.end_parts(i64::MAX, kept);
        std::mem::take(&mut self.ended)
    }
}

impl Group {
    fn new(key: &[u8], revision: i64, time_us: Option<i64>) -> Self {
        Self {
            first: revision,
            last: revision,
            first_us: time_us,
            last_us: time_us,
            changes: 1,
            written: 0,
            is_leased: false,
            prefix: key.to_vec(),
            is_one_key: true,
            title: None,
        }
    }

    /// Both are single revisions.
    fn is_continued_by(&self, revision: &Self) -> bool {
        let is_close = match self.last_us.zip(revision.first_us) {
            Some((last, next)) => next.saturating_sub(last) <= GAP_US_MAX,
            None => revision.first.saturating_sub(self.last) <= GAP_REVISIONS_MAX,
        };
        is_close && revision.changes == self.changes
    }

    fn join(&mut self, later: &Self) {
        self.is_one_key &= later.is_one_key && self.prefix == later.prefix;
        let common = self.prefix.iter().zip(&later.prefix).take_while(|(own, other)| own == other);
        self.prefix.truncate(common.count());
        self.changes += later.changes;
        self.written = self.written.max(later.written);
        self.is_leased &= later.is_leased;
        self.last = later.last;
        self.last_us = later.last_us;
    }
}
